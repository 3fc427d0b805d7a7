<!-- States why the traffic figures are missing or incomplete. -->
<script lang="ts">
  import { count, plural } from '../lib/format';
  import { traffic } from '../lib/live-traffic.svelte';
  import { fold } from '../lib/mesh';
  import { to } from '../lib/router.svelte';

  /** Only the silent proxies of `services` are named. The names are lowercase. */
  let { services }: { services: string[] } = $props();

  const MAX_NAMED = 8;

  const relevant = $derived(new Set(services));
  const silent = $derived(traffic.summary?.Coverage.SilentProxies.filter((proxy) => relevant.has(fold(proxy.Service))) ?? []);
</script>

{#if traffic.state.kind === 'failed'}
  <p class="small warn" role="note">Live traffic is unavailable, so proxy problems are unknown: {traffic.state.reason}</p>
{:else if silent.length}
  <p class="small quiet" role="note">
    {plural(silent.length, 'proxy does', 'proxies do')} not report traffic:
    {#each silent.slice(0, MAX_NAMED) as proxy, index (index)}
      {index ? ', ' : ''}<a href={to('services', proxy.Service, 'instances')}>{proxy.ProxyID}</a> on {proxy.Node}
    {/each}{silent.length > MAX_NAMED ? ` and ${count(silent.length - MAX_NAMED)} more` : ''}. Envoy, older sidecars and stopped sidecars do not report.
  </p>
{/if}
