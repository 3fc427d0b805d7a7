<!-- The gateways that expose a service. Renders nothing if there are none. -->
<script lang="ts">
  import { keyOf } from '../lib/format';
  import { GATEWAYS_PATH, type GatewayReport } from '../lib/gateways';
  import { live, SLOW_POLL } from '../lib/live.svelte';
  import { traffic } from '../lib/live-traffic.svelte';
  import { verdictOf } from '../lib/proxy-problems';
  import { to } from '../lib/router.svelte';
  import State from './State.svelte';

  let { service }: { service: string } = $props();

  const report = live<GatewayReport>(() => ({ path: GATEWAYS_PATH, params: { service }, pollMs: SLOW_POLL }));
</script>

{#if report.value?.Gateways.length}
  <p>
    Exposed by
    {#each report.value.Gateways as { Kind: kind, Name: name, Backends: backends }, index (keyOf(kind, name))}
      {const problem = $derived(traffic.problemsOf(name)?.[0])}
      {index ? ', ' : ''}<a href={to('services', name, 'gateway')}>{name}</a>{backends[0]?.DeniedTarget ? ' (denied by intentions)' : ''}{#if problem}&nbsp;<State state={verdictOf(problem)} word="has a proxy problem" />{/if}
    {/each}
  </p>
{/if}

<style>
  p {
    margin-bottom: 8px;
  }
</style>
