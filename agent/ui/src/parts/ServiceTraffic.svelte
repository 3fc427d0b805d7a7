<!-- The Traffic tab of a service: charts and rows for each direction. -->
<script lang="ts">
  import { count, span } from '../lib/format';
  import { traffic } from '../lib/live-traffic.svelte';
  import { fold } from '../lib/mesh';
  import { isForwarded, isInbound, isOutbound, sumHistory } from '../lib/traffic';
  import { latency } from '../lib/traffic-text';
  import Choice from './Choice.svelte';
  import MinuteChart from './MinuteChart.svelte';
  import TrafficNotes from './TrafficNotes.svelte';
  import TrafficTable from './TrafficTable.svelte';

  let { name }: { name: string } = $props();

  let period = $state('recent');

  const own = $derived([
    { direction: 'Inbound' as const, rows: traffic.rows.filter((row) => isInbound(row, name)) },
    { direction: 'Outbound' as const, rows: traffic.rows.filter((row) => isOutbound(row, name)) },
  ]);
  const forwarded = $derived({ direction: 'Forwarded' as const, rows: traffic.rows.filter((row) => isForwarded(row, name)) });
  const directions = $derived(forwarded.rows.length ? [forwarded, ...own.filter(({ rows }) => rows.length)] : own);
  const services = $derived([name, ...traffic.pairs.flatMap(({ from, to }) => [from, to])].map(fold));
</script>

<div class="stack">
  {#if traffic.summary}
    {const duration = $derived(span(traffic.summary.Seconds))}
    {#if traffic.rows.length && traffic.summary.Seconds > 60}
      <Choice
        label="Period of the tables"
        value={period}
        choose={(value) => (period = value)}
        options={[
          { value: 'recent', title: 'Last minute' },
          { value: 'whole', title: `Last ${duration}` },
        ]}
      />
    {/if}
    {#each directions as { direction, rows } (direction)}
      {const history = $derived(sumHistory(rows))}
      {const httpRows = $derived(rows.filter((row) => row.Protocol === 'http').length)}
      {const unit = $derived(httpRows === rows.length ? 'Requests' : httpRows ? 'Requests and connections' : 'Connections')}
      <section aria-label={direction}>
        <h2>{direction}</h2>
        {#if rows.length}
          <div class="charts">
            <MinuteChart title="{unit} per minute" values={history.map((point) => point.Requests)} format={count} />
            <MinuteChart title="Errors per minute" values={history.map((point) => point.Errors)} format={count} isErrors />
            {#if httpRows}
              <MinuteChart title={httpRows > 1 ? 'Highest p99 latency' : 'p99 latency'} values={history.map((point) => point.P99Ms)} format={latency} />
            {/if}
          </div>
          <TrafficTable service={name} {direction} {rows} isWholePeriod={period === 'whole'} />
        {:else}
          <p class="quiet">No mesh calls {direction === 'Inbound' ? 'to' : 'from'} {name} are visible for the last {duration}.</p>
        {/if}
      </section>
    {/each}
  {:else if traffic.state.kind === 'loading'}
    <p class="quiet" role="status">Loading…</p>
  {:else if traffic.state.kind === 'unsupported'}
    <p class="quiet">Live traffic needs a newer agent, or a token with <code>service:read</code>.</p>
  {/if}
  <TrafficNotes {services} />
</div>

<style>
  section {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 8px;
    margin-bottom: 8px;
  }
  .charts {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(max(14rem, 30%), 1fr));
    gap: 12px;
  }
</style>
