<!-- The rate, errors and latency of one service in the Services list. -->
<script lang="ts">
  import { highestP99, sumRows, type TrafficRow } from '../lib/traffic';
  import { latency, percent, volume } from '../lib/traffic-text';

  let { rows }: { rows: TrafficRow[] } = $props();

  const totals = $derived(sumRows(rows));
</script>

<td class={['number wide', { quiet: totals.status === 'idle' }]}>{rows.length ? volume(totals) : 'no data'}</td>
<td class={['number wide', { bad: totals.status === 'failing', warn: totals.status === 'denied', quiet: totals.status === 'idle' }]}>
  {totals.requests ? percent(totals.errors, totals.requests) : '–'}
  {#if totals.status === 'recovered' || totals.status === 'denied'}
    <p class="small quiet">{totals.status}</p>
  {/if}
</td>
<td class={['number wide', { quiet: totals.status === 'idle' }]}>{latency(highestP99(rows))}</td>

<style>
  td {
    line-height: 1.15;
  }
</style>
