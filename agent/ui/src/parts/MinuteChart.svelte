<!-- One bar per minute. The time axis has a fixed length, so that a short history keeps the same scale. -->
<script lang="ts">
  type Props = {
    title: string;
    /** Oldest first. The last minute is incomplete. `null` means no data. */
    values: (number | null)[];
    format: (value: number) => string;
    isErrors?: boolean;
  };
  let { title, values, format, isErrors = false }: Props = $props();

  const MINUTES = 15;

  const slots = $derived([...Array<null>(Math.max(0, MINUTES - values.length)).fill(null), ...values]);
  const peak = $derived(Math.max(0, ...values.map((value) => value ?? 0)));

  function describe(value: number | null, index: number) {
    const age = slots.length - 1 - index;
    return `${age ? `${age} min ago` : 'current minute (incomplete)'}: ${value === null ? 'no data' : format(value)}`;
  }
</script>

<figure class="small">
  <figcaption class="line spread"><span>{title}</span><span class="quiet">{peak ? `peak ${format(peak)}` : 'none'}</span></figcaption>
  <div class={['bars', { isErrors }]} role="img" aria-label="{title}, oldest first: {values.map((value) => (value === null ? 'no data' : format(value))).join(', ')}">
    {#each slots as value, index (index)}
      <div title={describe(value, index)}>
        {#if value}<div class="bar" style:height="{(100 * value) / peak}%"></div>{/if}
      </div>
    {/each}
  </div>
  <div class="line spread quiet axis" aria-hidden="true"><span>{MINUTES} min ago</span><span>now</span></div>
</figure>

<style>
  figure {
    display: grid;
    gap: 4px;
    margin: 0;
    padding: 8px 12px 6px;
    border: 1px solid var(--line);
    border-radius: var(--radius);
  }
  figcaption {
    font-weight: 500;
  }
  .bars {
    display: flex;
    gap: 3px;
    height: 3.25rem;
  }
  .bars > div {
    display: flex;
    flex: 1;
    align-items: end;
    border-bottom: 2px solid var(--line);
  }
  .bar {
    flex: 1;
    min-height: 2px;
    border-radius: 2px 2px 0 0;
    background: var(--act);
  }
  .isErrors .bar {
    background: var(--bad);
  }
  .bars > :last-child .bar {
    opacity: 0.6;
  }
  .axis {
    font-size: 0.75rem;
  }
</style>
