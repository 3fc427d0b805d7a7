<!-- The gateways that expose a service. Renders nothing if there are none. -->
<script lang="ts">
  import { keyOf } from '../lib/format';
  import { GATEWAYS_PATH, type GatewayReport } from '../lib/gateways';
  import { live, SLOW_POLL } from '../lib/live.svelte';
  import { to } from '../lib/router.svelte';

  let { service }: { service: string } = $props();

  const report = live<GatewayReport>(() => ({ path: GATEWAYS_PATH, params: { service }, pollMs: SLOW_POLL }));
</script>

{#if report.value?.Gateways.length}
  <p>
    Exposed by
    {#each report.value.Gateways as { Kind: kind, Name: name, Backends: backends }, index (keyOf(kind, name))}
      {index ? ', ' : ''}<a href={to('services', name, 'gateway')}>{name}</a>{backends[0]?.DeniedTarget ? ' (denied by intentions)' : ''}
    {/each}
  </p>
{/if}

<style>
  p {
    margin-bottom: 8px;
  }
</style>
