<!-- The rate and error share on an edge of the graph. The edge's accessible name has the same figures. -->
<script lang="ts">
  import type { Point } from '../lib/edge-labels';
  import type { Totals } from '../lib/traffic';
  import { errorLabel, volume } from '../lib/traffic-text';

  let { center, totals, isDimmed }: { center: Point; totals: Totals; isDimmed: boolean } = $props();

  /** An estimate in pixels, because measuring each label would force a layout. */
  const CHARACTER_WIDTH = 5.8;
  const LINE_HEIGHT = 12;

  const lines = $derived([volume(totals), errorLabel(totals)].filter(Boolean));
  const width = $derived(Math.max(...lines.map((line) => line.length)) * CHARACTER_WIDTH + 10);
  const height = $derived(lines.length * LINE_HEIGHT + 4);
</script>

<g class={['edge-label', totals.status, { isDimmed }]} transform="translate({center.x} {center.y - height / 2})" aria-hidden="true">
  <rect x={-width / 2} {width} {height} rx="4" />
  {#each lines as line, index (index)}<text y={(index + 1) * LINE_HEIGHT}>{line}</text>{/each}
</g>

<style>
  g {
    font-size: 11px;
    text-anchor: middle;
    pointer-events: none;
  }
  rect {
    fill: var(--raised);
    stroke: var(--good);
  }
  text {
    fill: var(--ink);
  }
  .failing rect {
    fill: var(--bad-wash);
    stroke: var(--bad);
  }
  .failing text {
    fill: var(--bad-ink);
    font-weight: 600;
  }
  .denied rect {
    fill: var(--warn-wash);
    stroke: var(--warn);
  }
  .denied text {
    fill: var(--warn-ink);
  }
  .isDimmed {
    opacity: 0.3;
  }
</style>
