<!-- The subsets inside a service's box in the graph, each with its share of the requests and its errors. -->
<script module lang="ts">
  const LINE_HEIGHT = 17;
  const MAX_LINES = 5;

  /** Returns the height in pixels that `count` subsets add to a box. */
  export const subsetsHeight = (count: number) => (count ? Math.min(count, MAX_LINES) * LINE_HEIGHT + 2 : 0);
</script>

<script lang="ts">
  import { limitSubsets, type SubsetTotals } from '../lib/traffic';
  import { errorLabel, percent } from '../lib/traffic-text';

  let { subsets, x, y, width }: { subsets: SubsetTotals[]; x: number; y: number; width: number } = $props();

  const MAX_NAME_LENGTH = 7;
  const BAR_START = 84;

  const shown = $derived(subsets.length > MAX_LINES ? limitSubsets(subsets, MAX_LINES - 1) : subsets);
  const barLength = $derived(width - BAR_START);

  const shorten = (name: string) => (name.length > MAX_NAME_LENGTH ? `${name.slice(0, MAX_NAME_LENGTH - 1)}…` : name);
</script>

{#each shown as subset, index (subset.name)}
  {const errors = $derived(subset.status === 'recovered' ? '' : errorLabel(subset))}
  <g class={['subset', subset.status]} transform="translate({x} {y + index * LINE_HEIGHT + 9})">
    <text>{shorten(subset.name)}</text>
    <text class="end" x={BAR_START - 10}>{subset.requests ? percent(subset.share) : '–'}</text>
    {#if errors}
      <text class="end" x={width}>{errors}</text>
    {:else}
      <path class="track" d="M{BAR_START} -4h{barLength}" />
      <path class="share" d="M{BAR_START} -4h{barLength * subset.share}" />
    {/if}
  </g>
{/each}
{#if shown.length < subsets.length}
  <text {x} y={y + shown.length * LINE_HEIGHT + 9}>{subsets.length - shown.length} more subsets</text>
{/if}

<style>
  text {
    fill: var(--quiet);
    font-size: 11px;
  }
  .end {
    text-anchor: end;
  }
  .failing text {
    fill: var(--bad-ink);
    font-weight: 600;
  }
  .denied text {
    fill: var(--warn-ink);
  }
  path {
    stroke-width: 5;
  }
  .track {
    stroke: var(--line);
  }
  .share {
    stroke: var(--good);
  }
</style>
