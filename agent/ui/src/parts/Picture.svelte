<!-- Services and who calls whom, from left to right. A call that is denied is red and ends at a bar; one
     that nobody has a port for, but may make, is dotted. -->
<script module lang="ts">
  export { sample };

  /** A picture of more services is neither read nor drawn in time. */
  export const MAX_SERVICES = 400;
</script>

<script lang="ts">
  import { keyOf, plural } from '../lib/format';
  import { layout, singleColumn } from '../lib/layout';
  import { fold, outcome, worst, type Edge } from '../lib/mesh';
  import { rate, type Traffic } from '../lib/metrics';
  import { countNodes, describePattern, isWildcard } from '../lib/namespace';
  import { toTopology } from '../lib/router.svelte';
  import type { Summary } from '../lib/types';

  type Props = {
    services: Map<string, Summary>;
    edges: Edge[];
    focus?: string;
    chosen?: Edge;
    traffic?: Map<string, Traffic>;
    choose: (edge: Edge) => void;
  };
  let { services, edges, focus = '', chosen, traffic, choose }: Props = $props();

  const MARGIN = 8;
  /** Of more services each is smaller, and lines are faint until one looks at a service. */
  const MANY = 60;

  /** Below this width in pixels, a graph that does not fit is drawn as a single column. */
  const NARROW = 640;
  /** Width in pixels of the space beside a single column, which holds the edges. */
  const GUTTER = 96;

  /** Width in pixels of the loop for connections within a namespace. */
  const LOOP = 28;

  let near = $state('');
  let availableWidth = $state(0);
  let ruler = $state<HTMLElement>();

  const names = $derived.by(() => {
    const names = new Map<string, string>();
    for (const { from, to } of edges) names.set(fold(from), from).set(fold(to), to);
    if (focus) names.set(fold(focus), focus);
    return names;
  });
  const isMany = $derived(names.size > MANY);
  const wideSize = $derived(
    isMany
      ? { width: 132, height: traffic ? 34 : 19, across: 52, down: 5, most: 28 }
      : { width: 184, height: traffic ? 44 : 30, across: 76, down: 12 },
  );
  const inset = $derived(isMany ? 5 : 7);
  const calls = $derived(edges.map((edge) => ({ from: fold(edge.from), to: fold(edge.to) })));
  const widePlan = $derived(layout([...names.keys()].sort(), calls, wideSize));
  const isColumn = $derived(availableWidth > 0 && availableWidth < Math.min(NARROW, widePlan.width + 2 * MARGIN));
  const size = $derived(
    isColumn ? { width: Math.min(260, availableWidth - GUTTER - 2 * MARGIN), height: 44, across: GUTTER, down: 12 } : wideSize,
  );
  const plan = $derived(isColumn ? singleColumn(widePlan, size) : widePlan);
  const isLoop = ({ from, to }: Edge) => from === to && isWildcard(from);
  const width = $derived(plan.width + 2 * MARGIN + (!isColumn && edges.some(isLoop) ? LOOP : 0));
  const letters = $derived(isColumn ? Math.floor(size.width / 8) : isMany ? 18 : 23);

  // In a graph that is larger than its scrolling parent, center the selected service.
  $effect(() => {
    void [focus, isColumn];
    const pane = ruler?.parentElement;
    const selected = pane?.querySelector('.isFocus')?.getBoundingClientRect();
    if (!pane || !selected) return;
    const { x, y, width, height } = pane.getBoundingClientRect();
    pane.scrollBy(selected.x + selected.width / 2 - x - width / 2, selected.y + selected.height / 2 - y - height / 2);
  });

  const short = (name: string) => (name.length > letters ? `${name.slice(0, letters - 1)}…` : name);
  const touches = (edge: Edge, name: string) => fold(edge.from) === name || fold(edge.to) === name;

  function curve(edge: Edge) {
    const [from, to] = [plan.places.get(fold(edge.from))!, plan.places.get(fold(edge.to))!];
    if (isColumn) {
      // Edges leave below the middle of a service and arrive above it, so the two directions do not overlap.
      const [start, end] = [from.y + 9, to.y - 9];
      const apex = size.width + GUTTER * 1.3 * (1 - 60 / (60 + Math.abs(end - start)));
      return `M${size.width} ${start}C${apex} ${start} ${apex} ${end} ${size.width + 5} ${end}`;
    }
    if (isLoop(edge)) return `M${from.x + size.width} ${from.y - 7}c${LOOP} -8 ${LOOP} 22 5 14`;
    const isBack = to.x <= from.x;
    const [x1, x2] = isBack ? [from.x, to.x + size.width + 5] : [from.x + size.width, to.x - 5];
    const bend = isBack ? -Math.max(40, (x1 - x2) / 2) : Math.max(28, (x2 - x1) / 2);
    return `M${x1} ${from.y}C${x1 + bend} ${from.y} ${x2 - bend} ${to.y} ${x2} ${to.y}`;
  }

  function how({ decision, isDeclared }: Edge) {
    if (decision.isPart) return isDeclared ? 'decided per request' : 'decided per request, but not an upstream';
    const word = outcome(decision);
    if (word === 'allow') return isDeclared ? 'allowed' : 'allowed, but not an upstream';
    return word === 'deny' ? 'denied' : word;
  }

  function kindOf(edge: Edge) {
    if (edge.decision.allows === false) return 'denied';
    return edge.isDeclared && edge.decision.allows ? 'plain' : 'may';
  }

  function about(name: string, title: string) {
    const service = services.get(name);
    const to = edges.filter((edge) => fold(edge.from) === name).map((edge) => `${describePattern(edge.to)} (${how(edge)})`);
    const from = edges.filter((edge) => fold(edge.to) === name).map((edge) => `${describePattern(edge.from)} (${how(edge)})`);
    return [
      describePattern(title),
      service ? `${plural(service.InstanceCount, 'instance')}, ${worst(service)}` : !isWildcard(name) && 'not registered',
      to.length && `connects to ${to.join(', ')}`,
      from.length && `receives connections from ${from.join(', ')}`,
    ]
      .filter(Boolean)
      .join('; ');
  }
</script>

<!-- A line as the picture has it, for a legend beside one. -->
{#snippet sample(kind: 'plain' | 'may' | 'denied')}
  <svg class={kind} width="30" height="12" aria-hidden="true"><path class="line" d="M0 6h23" marker-end="url(#end-{kind})" /></svg>
{/snippet}

<!-- Measures the parent's width. It is empty, so that a new layout does not trigger another measurement. -->
<div bind:this={ruler} bind:clientWidth={availableWidth}></div>
<svg class={{ isNear: near, isMany }}
  role="group"
  aria-label="{countNodes([...names.keys()])} and {plural(edges.length, 'connection')}"
  viewBox="{-MARGIN} {-MARGIN} {width} {plan.height + 2 * MARGIN}"
  {width}
  height={plan.height + 2 * MARGIN}
>
  <defs>
    {#each ['plain', 'may', 'denied'] as kind (kind)}
      <marker id="end-{kind}" class={kind} viewBox="0 0 8 8" refX="3" refY="4" markerWidth="7" markerHeight="8" orient="auto">
        {#if kind === 'denied'}<path d="M2 0h2.5v8H2z" />{:else}<path d="M0 .8 7 4 0 7.2z" />{/if}
      </marker>
    {/each}
  </defs>
  {#each edges as edge (keyOf(edge.from, edge.to))}
    {const kind = $derived(kindOf(edge))}
    <g
      class={[`edge ${kind}`, { isChosen: chosen && chosen.from === edge.from && chosen.to === edge.to, isOfNear: near && touches(edge, near) }]}
      role="button"
      tabindex="-1"
      aria-label="{describePattern(edge.from)} to {describePattern(edge.to)}: {how(edge)}"
      onclick={() => choose(edge)}
      onkeydown={(event) => event.key === 'Enter' && choose(edge)}
    >
      <path class="reach" d={curve(edge)} />
      <path class="line" d={curve(edge)} marker-end="url(#end-{kind})" />
    </g>
  {/each}
  {#each names as [name, title] (name)}
    {const place = $derived(plan.places.get(name)!)}
    {const service = $derived(services.get(name))}
    {const figures = $derived(traffic?.get(name))}
    <a
      href={toTopology(title)}
      aria-label={about(name, title)}
      class={[`node ${service ? worst(service) : 'none'}`, { isNamespace: isWildcard(name), isFocus: name === fold(focus), isOfNear: near === name || edges.some((edge) => touches(edge, name) && touches(edge, near)) }]}
      onmouseenter={() => (near = name)}
      onmouseleave={() => (near = '')}
      onfocus={() => (near = name)}
      onblur={() => (near = '')}
    >
      <title>{describePattern(title)}</title>
      <rect x={place.x} y={place.y - size.height / 2} width={size.width} height={size.height} rx="4" />
      <path class="rod" d="M{place.x + 9} {place.y - size.height / 2 + inset}v{size.height - 2 * inset}" />
      <text x={place.x + 18} y={place.y + (traffic ? -3 : 4.5)}>{short(title)}</text>
      {#if traffic && !isWildcard(name)}
        <text class="figures" x={place.x + 18} y={place.y + 13}>
          {figures ? rate(figures.all) : 'no connections'}{#if figures?.denied}<tspan class="refused">, {rate(figures.denied)} denied</tspan>{/if}
        </text>
      {/if}
    </a>
  {/each}
</svg>

<style>
  svg {
    display: block;
    margin: 0 auto;
    font: 500 13px var(--sans);
  }
  .edge {
    fill: none;
    cursor: pointer;
    outline: none;
  }
  .line {
    fill: none;
    stroke: var(--edge);
    stroke-width: 1.5;
  }
  .reach {
    stroke: transparent;
    stroke-width: 12;
  }
  .edge:hover .line,
  .isChosen .line,
  .edge:focus-visible .line {
    stroke-width: 3;
  }
  .may .line {
    stroke-dasharray: 2 4;
  }
  .denied .line {
    stroke: var(--bad);
    stroke-dasharray: 6 3;
  }
  marker {
    fill: var(--edge);
  }
  marker.denied {
    fill: var(--bad);
  }
  .node {
    text-decoration: none;
  }
  .node rect {
    fill: var(--raised);
    stroke: var(--line);
  }
  .node text {
    fill: var(--ink);
  }
  .node .figures {
    fill: var(--quiet);
    font-weight: 400;
    font-size: 12px;
  }
  .node .refused {
    fill: var(--bad-ink);
  }
  .rod {
    stroke: var(--good);
    stroke-width: 3;
    stroke-linecap: round;
  }
  .warning .rod {
    stroke: var(--warn);
    stroke-dasharray: 4 5;
  }
  .critical .rod {
    stroke: var(--bad);
    stroke-dasharray: 7 6;
  }
  .critical rect {
    stroke: var(--bad);
  }
  .none rect {
    stroke-dasharray: 4 3;
  }
  .none .rod {
    stroke: none;
  }
  .none text {
    fill: var(--quiet);
  }
  .isNamespace rect {
    stroke: var(--edge);
    stroke-dasharray: none;
  }
  .node:hover rect,
  .node:focus-visible rect,
  .isFocus rect {
    stroke: var(--act);
    stroke-width: 2;
  }
  .isMany {
    font-size: 11.5px;
  }
  .isMany .line {
    stroke-width: 1;
  }
  .isMany .edge:not(.denied, .isOfNear, .isChosen) {
    opacity: 0.35;
  }
  .isNear .edge:not(.isOfNear),
  .isNear .node:not(.isOfNear) {
    opacity: 0.3;
  }
</style>
