<!-- The Gateway tab of a service. The instances decide the kind of gateway, or else the config entries. -->
<script lang="ts">
  import { path } from '../lib/api';
  import { isGateway, isMeshGateway, isTerminatingGateway } from '../lib/gateways';
  import type { TerminatingEntry } from '../lib/linked-services';
  import { live, type Live } from '../lib/live.svelte';
  import type { Instance } from '../lib/types';
  import Gateway from './Gateway.svelte';
  import MeshGateway from './MeshGateway.svelte';
  import TerminatingGateway from './TerminatingGateway.svelte';

  const POLL_MS = 5000;

  let { name, answer }: { name: string; answer: Live<Instance[]> } = $props();

  const instances = $derived(answer.value);
  const service = $derived(instances?.find((one) => isGateway(one.Service))?.Service);
  const mayTerminate = $derived(service ? isTerminatingGateway(service) : !!instances);
  const entry = live<TerminatingEntry>(() => (mayTerminate ? { path: path`/v1/config/terminating-gateway/${name}`, pollMs: POLL_MS } : undefined));
  const isLoading = $derived(instances ? mayTerminate && !entry.error : !answer.error);
</script>

{#if instances && service && isMeshGateway(service)}
  <MeshGateway {name} {instances} />
{:else if mayTerminate && (service || entry.value)}
  <TerminatingGateway {name} {entry} {instances} />
{:else if !isLoading}
  <Gateway {name} {instances} />
{:else}
  <p class="quiet" role="status">Loading…</p>
{/if}
