<!-- A terminating gateway's linked services, their TLS settings, and its instance reports. -->
<script lang="ts">
  import { count } from '../lib/format';
  import { describeDestination, describeInstances, linkedServices, tlsState, type LinkedService, type TerminatingEntry } from '../lib/linked-services';
  import { live, type Live } from '../lib/live.svelte';
  import { worst } from '../lib/mesh';
  import { ANY } from '../lib/namespace';
  import { to, toService } from '../lib/router.svelte';
  import type { Instance, Summary } from '../lib/types';
  import GatewayReports from './GatewayReports.svelte';
  import Problem from './Problem.svelte';
  import State from './State.svelte';
  import Wait from './Wait.svelte';

  const MAX_ROWS = 200;

  let { name, entry, instances }: { name: string; entry: Live<TerminatingEntry>; instances: Instance[] | undefined } = $props();

  const services = live<Summary[]>(() => '/v1/internal/ui/services');
</script>

{#snippet serviceRow({ name: service, link, summary }: LinkedService)}
  <tr>
    <td>
      <a href={toService(service)}>{service}</a>
      {#if link.Name === ANY}<span class="quiet small">linked by <code>*</code></span>{/if}
    </td>
    <td>
      {#if summary?.Destination}
        <code>{describeDestination(summary.Destination)}</code>
      {:else if summary}
        <State state={worst(summary)} word="{describeInstances(summary)}, {worst(summary)}" />
      {:else}
        <State state={services.isPart ? 'unknown' : 'critical'} word={services.isPart ? 'not visible' : 'not registered'} />
      {/if}
    </td>
    <td>
      <State {...tlsState(link)} />
      {#if link.CAFile}
        <p class="quiet small">CA: <code>{link.CAFile}</code></p>
        <p class="quiet small">Verified name: {#if link.SNI}<code>{link.SNI}</code>{:else}the host name or IP address of each instance{/if}</p>
        {#if link.CertFile}<p class="quiet small">Client certificate: <code>{link.CertFile}</code></p>{/if}
      {/if}
    </td>
  </tr>
{/snippet}

<div class="stack">
  {#if entry.error?.status === 404}
    <p>{name} links no services. <a href={to('config', 'terminating-gateway', 'new')}>Write a terminating-gateway entry</a> with this name.</p>
  {:else if entry.error}
    <Problem error={entry.error} />
  {:else if entry.value}
    <p>This terminating gateway has the config entry <a href={to('config', 'terminating-gateway', name)}>terminating-gateway/{name}</a>.</p>
    <section>
      <h2>Linked services</h2>
      <Wait answer={services}>
        {#snippet children(summaries)}
          {const rows = $derived(entry.value ? linkedServices(entry.value, summaries) : [])}
          {#if rows.length}
            <table aria-label="Linked services">
              <thead><tr><th scope="col">Service</th><th scope="col">Endpoints</th><th scope="col">TLS to the service</th></tr></thead>
              <tbody>{#each rows.slice(0, MAX_ROWS) as row (row.name)}{@render serviceRow(row)}{/each}</tbody>
            </table>
            {#if rows.length > MAX_ROWS}<p class="quiet">{count(rows.length - MAX_ROWS)} more services are not shown.</p>{/if}
          {:else}
            <p class="quiet">No linked service is visible.</p>
          {/if}
        {/snippet}
      </Wait>
    </section>
  {/if}
  <GatewayReports {name} kind="terminating-gateway" {instances} />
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
