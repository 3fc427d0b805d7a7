<!-- A failing or denied traffic row under "Needs attention". -->
<script lang="ts">
  import { describeReference } from '../lib/remote';
  import { to } from '../lib/router.svelte';
  import { destinationOf, owningService, sourceOf, type TrafficRow } from '../lib/traffic';
  import { describeFailure, STATE_OF } from '../lib/traffic-text';
  import State from './State.svelte';

  let { row }: { row: TrafficRow } = $props();

  const service = $derived(owningService(row));
  const pair = $derived([sourceOf(row), destinationOf(row)].map(describeReference).join(' → '));
</script>

<p class="line">
  <State state={STATE_OF[row.Status]} word="{row.Status} traffic" />
  {#if service}<a href={to('services', service, 'traffic')}>{pair}</a>{:else}{pair}{/if}
</p>
<p class="small">{describeFailure(row)}.</p>
