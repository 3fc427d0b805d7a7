<!-- The status reports of a gateway's instances, or the command that starts one. -->
<script lang="ts">
  import { keyOf } from '../lib/format';
  import { startCommand } from '../lib/gateway-findings';
  import { isGateway } from '../lib/gateways';
  import { to, toInstance } from '../lib/router.svelte';
  import type { Instance } from '../lib/types';
  import Empty from './Empty.svelte';
  import SidecarReport from './SidecarReport.svelte';

  /** The reports of further instances are on their own pages. */
  const MAX_REPORTS = 3;

  type Props = { name: string; kind: string; instances: Instance[] | undefined; isKubernetes?: boolean };
  let { name, kind, instances, isKubernetes = false }: Props = $props();

  const own = $derived(instances?.filter((one) => isGateway(one.Service)));
</script>

{#each own?.slice(0, MAX_REPORTS) ?? [] as { Node: { Node: node }, Service: { ID: id } } (keyOf(node, id))}
  <section>
    <h2>Report of <a href={toInstance(name, node, id)}>{id}</a> on {node}</h2>
    <SidecarReport {node} {id} noun="gateway" />
  </section>
{/each}
{#if own && own.length > MAX_REPORTS}
  <p><a href={to('services', name, 'instances')}>See the other instances and their reports</a></p>
{:else if own && !own.length && !isKubernetes}
  <Empty title="No instance of {name} is visible" command={startCommand(kind, name)}>To start the gateway, run:</Empty>
{/if}
