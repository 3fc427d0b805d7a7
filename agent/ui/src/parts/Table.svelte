<!-- A table of which only the rows on the screen exist, so that five thousand scroll like ten. -->
<script lang="ts" generics="T">
  import type { Snippet } from 'svelte';

  type Column = { title: string; width?: string; class?: string };
  type Props = {
    label: string;
    columns: Column[];
    rows: T[];
    key: (row: T) => string;
    /** The cells of a row. */
    row: Snippet<[T]>;
    /** The height of a row in pixels; all have the same. */
    height?: number;
  };
  let { label, columns, rows, key, row, height = 40 }: Props = $props();

  /** Rows beyond the edges of the screen, for fast scrolling and for the keyboard. */
  const SPARE = 12;

  let body = $state<HTMLElement>();
  let range = $state.raw({ from: 0, to: 60 });

  const from = $derived(Math.min(range.from, Math.max(0, rows.length - 1)));
  const shown = $derived(rows.slice(from, range.to));
  const below = $derived(Math.max(0, rows.length - from - shown.length));

  function measure() {
    if (!body) return;
    const top = -body.getBoundingClientRect().top;
    const first = Math.max(0, Math.floor(top / height) - SPARE);
    // Steps of several rows: most of a scroll changes nothing.
    const from = first - (first % 8);
    const to = from + Math.ceil(innerHeight / height) + 2 * SPARE + 8;
    if (from !== range.from || to !== range.to) range = { from, to };
  }

  $effect(() => {
    void rows.length;
    measure();
  });
</script>

<svelte:window onscroll={measure} onresize={measure} />

<table aria-label={label} aria-rowcount={rows.length + 1}>
  <thead>
    <tr>
      {#each columns as column (column.title)}
        <th scope="col" class={column.class} style:width={column.width}>{column.title}</th>
      {/each}
    </tr>
  </thead>
  <tbody bind:this={body}>
    <!-- Spacer rows have no colspan, because narrow screens would then reserve width for the hidden columns. -->
    {#if from > 0}
      <tr class="room" aria-hidden="true"><td style:height="{from * height}px"></td></tr>
    {/if}
    {#each shown as one, at (key(one))}
      <tr aria-rowindex={from + at + 2} style:height="{height}px">{@render row(one)}</tr>
    {/each}
    {#if below > 0}
      <tr class="room" aria-hidden="true"><td style:height="{below * height}px"></td></tr>
    {/if}
  </tbody>
</table>

<style>
  th {
    position: sticky;
    top: var(--top, 0);
    z-index: 1;
    background: var(--sheet);
    box-shadow: inset 0 -1px var(--line);
  }
  .room td {
    border: 0;
  }
  .room:hover {
    background: none;
  }
</style>
