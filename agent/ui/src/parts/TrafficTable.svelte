<!-- The inbound, outbound or forwarded traffic rows of one service, most severe first. -->
<script lang="ts">
  import { count, word } from '../lib/format';
  import { traffic } from '../lib/live-traffic.svelte';
  import { fold } from '../lib/mesh';
  import { isInDoubt } from '../lib/proxy-problems';
  import { describeReference } from '../lib/remote';
  import { toServiceTab } from '../lib/router.svelte';
  import { bySeverity, destinationOf, hasUnidentifiedSource, rowKey, sourceOf, type TrafficRow } from '../lib/traffic';
  import { latency, percent, STATE_OF, volume } from '../lib/traffic-text';
  import ServiceLink from './ServiceLink.svelte';
  import State from './State.svelte';

  type Props = { service: string; direction: 'Inbound' | 'Outbound' | 'Forwarded'; rows: TrafficRow[]; isWholePeriod: boolean };
  let { service, direction, rows, isWholePeriod }: Props = $props();

  const MAX_ROWS = 100;

  const problems = $derived([...traffic.problems, ...(traffic.summary?.Unanswered ?? [])]);
  const shown = $derived([...rows].sort(bySeverity).slice(0, MAX_ROWS));
  // A label such as `NAME.NAMESPACE/RULE` is longer than a position in a router.
  const hasNamedRoutes: boolean = $derived(shown.some((row) => row.Route.includes('/')));

  function routingNote(row: TrafficRow) {
    if (row.IsPlaintext) return 'no mTLS, inferred from an address';
    if (row.IsOutsideMesh) return 'outside the mesh';
    if (direction === 'Inbound' && fold(destinationOf(row)) !== fold(service)) return `routed to ${describeReference(destinationOf(row))}`;
    return row.Upstream && fold(row.Upstream) !== fold(row.Destination) ? `via ${row.Upstream}` : '';
  }

  const gatewayNote = ({ Gateway }: TrafficRow) => (Gateway && direction !== 'Forwarded' ? `via gateway ${Gateway}` : '');
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex -->
<div class="scroller" role="region" aria-label="{direction} traffic table" tabindex="0">
  <table aria-label="{direction} traffic" class={{ 'named-routes': hasNamedRoutes }}>
    <thead>
      <tr>
        {#if direction === 'Forwarded'}<th scope="col">Source</th>{/if}
        <th scope="col">{direction === 'Inbound' ? 'Source' : 'Destination'}</th>
        <th scope="col" style:width="6rem">Subset</th>
        <th scope="col" style:width={hasNamedRoutes ? '11rem' : '5rem'}>Route</th>
        <th scope="col" style:width="7rem">Status</th>
        {#each ['Rate', 'Errors', 'p50', 'p99'] as title (title)}<th scope="col" class="number" style:width="5.25rem">{title}</th>{/each}
        <th scope="col" class="failure" style:width="13rem">Most common failure</th>
      </tr>
    </thead>
    <tbody>
      {#each shown as row (rowKey(row))}
        {const counts = $derived(isWholePeriod ? row : row.Recent)}
        {const peer = $derived(direction === 'Inbound' ? sourceOf(row) : destinationOf(row))}
        {const failure = $derived(counts.Failures[0])}
        <tr>
          {#if direction === 'Forwarded'}<td class="cut"><ServiceLink name={sourceOf(row)} href={toServiceTab(sourceOf(row), 'traffic')} /></td>{/if}
          <td class="cut">
            <ServiceLink name={peer} href={toServiceTab(peer, 'traffic')} isOutsideMesh={direction === 'Outbound' ? row.IsOutsideMesh : hasUnidentifiedSource(row)} />
            <span class="quiet small">{[routingNote(row), gatewayNote(row)].filter(Boolean).join(', ')}</span>
          </td>
          <td class="cut">{row.Subset || (row.CountedBy === 'destination' ? 'unknown' : '–')}</td>
          <td class="cut" title={row.Route || undefined}>{row.Protocol === 'tcp' ? 'TCP' : row.Route || 'unknown'}</td>
          <td>
            {#if isInDoubt(row, problems)}<State state="unknown" word="unknown" />{:else}<State state={STATE_OF[row.Status]} word={row.Status} />{/if}
          </td>
          <td class="number cut">{volume({ rate: counts.Rate, openConnections: row.OpenConnections })}</td>
          <td class={['number', { bad: row.Status === 'failing' }]}>{counts.Requests ? percent(counts.Errors, counts.Requests) : '–'}</td>
          <td class="number">{latency(counts.P50Ms)}</td>
          <td class="number">{latency(counts.P99Ms)}</td>
          <td class="cut failure">
            {#if failure}<code>{failure.Reason}</code> <span class="quiet small">× {count(failure.Count)}</span>{:else}–{/if}
          </td>
        </tr>
      {/each}
    </tbody>
  </table>
</div>
{#if shown.some((row) => row.Protocol === 'tcp' && !row.IsPlaintext)}
  <p class="quiet small">TCP rows count only connections, and show no HTTP errors. To count requests, set the service's protocol.</p>
{/if}
{#if rows.length > MAX_ROWS}
  <p class="quiet small">{count(rows.length - MAX_ROWS)} more rows are not shown. To list all, run <code>lictor top -once {word(service)}</code>.</p>
{/if}

<style>
  .scroller {
    overflow-x: auto;
  }
  table {
    min-width: 62rem;
  }
  .named-routes {
    min-width: 68rem;
  }
  .failure {
    padding-left: 12px;
  }
</style>
