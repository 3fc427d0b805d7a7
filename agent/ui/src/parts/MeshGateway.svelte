<!-- The addresses, health and status reports of a mesh gateway's instances. -->
<script lang="ts">
  import { keyOf } from '../lib/format';
  import { isMeshGateway } from '../lib/gateways';
  import { addressOf, wanAddressOf, worstStatus } from '../lib/instance';
  import { traffic } from '../lib/live-traffic.svelte';
  import { toInstance } from '../lib/router.svelte';
  import type { Instance } from '../lib/types';
  import GatewayReports from './GatewayReports.svelte';
  import State from './State.svelte';

  let { name, instances }: { name: string; instances: Instance[] } = $props();

  const own = $derived(instances.filter((one) => isMeshGateway(one.Service)));
</script>

<div class="stack">
  <p>This mesh gateway forwards mTLS connections between datacenters without decrypting them. Other datacenters connect to its WAN address.</p>
  <table aria-label="Gateway addresses">
    <thead><tr><th scope="col">Instance</th><th scope="col">Status</th><th scope="col">LAN address</th><th scope="col">WAN address</th></tr></thead>
    <tbody>
      {#each own as { Node: node, Service: service, Checks: checks } (keyOf(node.Node, service.ID))}
        <tr>
          <td><a href={toInstance(name, node.Node, service.ID)}>{service.ID}</a> on {node.Node}</td>
          <td><State {...traffic.proxyHealth(name, node.Node, service.ID, worstStatus(checks))} /></td>
          <td><code>{addressOf(node, service)}</code></td>
          <td><code>{wanAddressOf(node, service)}</code></td>
        </tr>
      {/each}
    </tbody>
  </table>
  <GatewayReports {name} kind="mesh-gateway" {instances} />
</div>

<style>
  .stack {
    gap: 28px;
    padding-top: 8px;
  }
  td {
    padding-block: 8px;
    vertical-align: baseline;
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
