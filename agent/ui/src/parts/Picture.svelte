<!-- Services and who calls whom, from left to right. A failing edge is thick, red and ends at a diamond.
     A denied edge is dashed and ends at a bar. An edge with only an intention is dotted.
     An edge passes through the box of each of its gateways. -->
<script module lang="ts">
  export { sample };

  const KINDS = ['may', 'plain', 'active', 'denied', 'failing'] as const;
  type Kind = (typeof KINDS)[number];

  /** A picture of more services is neither read nor drawn in time. */
  export const MAX_SERVICES = 400;
</script>

<script lang="ts">
  import { curvePath, LABEL_SIZE, placeLabels, type Curve } from '../lib/edge-labels';
  import { keyOf, plural } from '../lib/format';
  import { kindName } from '../lib/gateways';
  import { layout, singleColumn, widen, type Call } from '../lib/layout';
  import { describeInstances, describeLink } from '../lib/linked-services';
  import { fold, isOverflow, nodesOf, outcome, outsideMesh, worst, type Edge } from '../lib/mesh';
  import { rate, type Traffic } from '../lib/metrics';
  import { countNodes, describePattern, isWildcard } from '../lib/namespace';
  import { datacenterOf, isRemote, serviceOf } from '../lib/remote';
  import { toTopology } from '../lib/router.svelte';
  import { pairKey, type GraphTraffic } from '../lib/traffic';
  import { describeTotals, errorLabel, percent } from '../lib/traffic-text';
  import type { Summary } from '../lib/types';
  import EdgeLabel from './EdgeLabel.svelte';
  import SubsetLines, { subsetsHeight } from './SubsetLines.svelte';

  type Props = {
    services: Map<string, Summary>;
    edges: Edge[];
    focus?: string;
    chosen?: Edge;
    /** Inbound rates from Prometheus. */
    metrics?: Map<string, Traffic>;
    traffic?: GraphTraffic;
    choose: (edge: Edge) => void;
  };
  let { services, edges, focus = '', chosen, metrics, traffic, choose }: Props = $props();

  const MARGIN = 8;
  /** Of more services each is smaller, and lines are faint until one looks at a service. */
  const MANY = 60;

  /** Below this width in pixels, a graph that does not fit is drawn as a single column. */
  const NARROW = 640;
  /** Width in pixels of the space beside a single column, which holds the edges. */
  const GUTTER = 96;

  /** Width in pixels of the loop for connections within a namespace or a service. */
  const LOOP = 28;

  /** Columns use spare width for their labels, up to this gap in pixels. */
  const MAX_GAP = 200;
  /** Placing labels takes quadratic time, and more of them would hide the graph. */
  const MAX_LABELS = 150;

  let near = $state('');
  let availableWidth = $state(0);
  let ruler = $state<HTMLElement>();

  const names = $derived.by(() => {
    const names = new Map<string, string>();
    for (const { from, to, gateways = [] } of edges) for (const name of [from, ...gateways, to]) names.set(fold(name), name);
    if (focus) names.set(fold(focus), focus);
    return names;
  });
  const outside = $derived(outsideMesh(edges));
  const isMany = $derived(names.size > MANY);
  const wideSize = $derived(
    isMany
      ? { width: 132, height: metrics ? 34 : 19, across: 52, down: 5, most: 28 }
      : { width: 168, height: metrics ? 44 : 30, across: 104, down: 30 },
  );
  const inset = $derived(isMany ? 5 : 7);
  const calls = $derived(edges.flatMap(legsOf));
  /** The edges through each gateway, in the order of their lanes. */
  const lanes = $derived.by(() => {
    const lanes = new Map<string, Edge[]>();
    for (const edge of edges) for (const name of edge.gateways?.map(fold) ?? []) lanes.set(name, lanes.get(name) ?? []).get(name)!.push(edge);
    const height = (name: string) => plan.places.get(fold(name))!.y;
    for (const through of lanes.values()) through.sort((a, b) => height(a.from) - height(b.from) || height(a.to) - height(b.to));
    return lanes;
  });
  const subsetsOf = (name: string) => (isMany ? undefined : traffic?.subsets.get(name)) ?? [];
  // A string compares by value, so a poll that changes only figures does not recompute the layout.
  const subsetCounts = $derived(JSON.stringify([...names.keys()].map((name) => [name, subsetsOf(name).length])));
  const subsetCountOf = $derived(new Map<string, number>(JSON.parse(subsetCounts)));
  const extraHeight = (name: string) => subsetsHeight(subsetCountOf.get(name) ?? 0);
  const widePlan = $derived(layout([...names.keys()].sort(), calls, wideSize, extraHeight));
  const isColumn = $derived(availableWidth > 0 && availableWidth < Math.min(NARROW, widePlan.width + 2 * MARGIN));
  const size = $derived(
    isColumn ? { width: Math.min(260, availableWidth - GUTTER - 2 * MARGIN), height: 44, across: GUTTER, down: 12 } : wideSize,
  );
  const isLoop = ({ from, to }: Call) => fold(from) === fold(to);
  const padding = $derived(2 * MARGIN + (!isColumn && calls.some(isLoop) ? LOOP + LABEL_SIZE.width : 0));
  const plan = $derived(isColumn ? singleColumn(widePlan, size, extraHeight) : widen(widePlan, size, availableWidth - padding, MAX_GAP));
  const width = $derived(plan.width + padding);
  const letters = $derived(isColumn ? Math.floor(size.width / 8) : isMany ? 18 : 21);

  // In a graph that is larger than its scrolling parent, center the selected service.
  $effect(() => {
    void [focus, isColumn];
    const pane = ruler?.parentElement;
    const selected = pane?.querySelector('.isFocus')?.getBoundingClientRect();
    if (!pane || !selected) return;
    const { x, y, width, height } = pane.getBoundingClientRect();
    pane.scrollBy(selected.x + selected.width / 2 - x - width / 2, selected.y + selected.height / 2 - y - height / 2);
  });

  const short = (text: string, limit: number) => (text.length > limit ? `${text.slice(0, limit - 1)}…` : text);
  /** A long name must not hide the datacenter, because only that tells namesakes apart. */
  function caption(reference: string) {
    const place = isRemote(reference) ? ` in ${short(datacenterOf(reference), Math.floor(letters / 2))}` : '';
    return short(serviceOf(reference), letters - place.length) + place;
  }
  const touches = (edge: Edge, name: string) => nodesOf(edge).includes(name);

  const edgesByService = $derived.by(() => {
    const index = new Map([...names.keys()].map((name) => [name, [] as Edge[]]));
    for (const edge of edges) for (const name of new Set(nodesOf(edge))) index.get(name)!.push(edge);
    return index;
  });
  const neighbors = $derived(new Set([near, ...(edgesByService.get(near) ?? []).flatMap(nodesOf)]));
  const totalsOf = (edge: Edge) => traffic?.pairs.get(pairKey(edge.from, edge.to));
  const isActive = (edge: Edge) => (totalsOf(edge)?.status ?? 'idle') !== 'idle';

  /** Returns the lines of an edge. A service with both sidecars and a gateway also has a direct line. */
  function legsOf({ from, to, gateways = [] }: Edge): Call[] {
    const legs = gateways.flatMap((gateway) => [{ from, to: gateway }, { from: gateway, to }]);
    if (!legs.length || services.get(fold(to))?.ConnectedWithProxy) legs.push({ from, to });
    return legs.map((leg) => ({ from: fold(leg.from), to: fold(leg.to) }));
  }

  /** Each edge crosses a gateway at its own height, so that a reader can follow it. */
  function anchor(edge: Edge, name: string) {
    const { x, y } = plan.places.get(name)!;
    const through = lanes.get(name) ?? [];
    const lane = through.indexOf(edge);
    const spread = isColumn ? 14 : size.height;
    return { x, y: lane < 0 ? y : y + spread * ((lane + 0.5) / through.length - 0.5) };
  }

  function curve(edge: Edge, leg: Call): Curve {
    const [from, to] = [anchor(edge, leg.from), anchor(edge, leg.to)];
    const points = (x: number[], start: number, end: number) => x.map((x, at) => ({ x, y: at < 2 ? start : end })) as Curve;
    if (isColumn) {
      // Edges leave below the middle of a service and arrive above it, so the two directions do not overlap.
      const [start, end] = [from.y + 9, to.y - 9];
      const apex = size.width + GUTTER * 1.3 * (1 - 60 / (60 + Math.abs(end - start)));
      return points([size.width, apex, apex, size.width + 5], start, end);
    }
    const right = from.x + size.width;
    if (isLoop(leg)) return points([right, right + LOOP, right + LOOP, right + 5], from.y - 8, from.y + 8);
    const isBack = to.x <= from.x;
    const [x1, x2] = isBack ? [from.x, to.x + size.width + 5] : [right, to.x - 5];
    const bend = isBack ? -Math.max(40, (x1 - x2) / 2) : Math.max(28, (x2 - x1) / 2);
    return points([x1, x1 + bend, x2 - bend, x2], from.y, to.y);
  }

  function labelCurve(edge: Edge) {
    const legs = legsOf(edge);
    // The lines from one caller to a gateway are close together, so their labels go behind the gateway.
    const isShared = lanes.get(legs[0]!.to)?.some((other) => other !== edge && fold(other.from) === fold(edge.from));
    const leg = (isShared && legs[1]) || legs[0]!;
    // A loop is too small to carry its label, so the label goes beside it.
    return curve(edge, leg).map(({ x, y }) => ({ x: x + (isLoop(leg) && !isColumn ? LABEL_SIZE.width / 2 + 4 : 0), y })) as Curve;
  }

  /** Later edges are drawn on top, so failing ones come last. */
  const stackedEdges = $derived(KINDS.flatMap((kind) => edges.filter((edge) => kindOf(edge) === kind)));

  const labels = $derived.by(() => {
    const isFailing = (edge: Edge) => kindOf(edge) === 'failing';
    // A large graph has no room between its services. It labels only failing edges and those of the hovered service.
    const labeled = stackedEdges
      .filter((edge) => isActive(edge) && (!isMany || isFailing(edge) || touches(edge, near)))
      .reverse()
      .slice(0, MAX_LABELS);
    const boxes = (isMany ? [] : [...plan.places]).map(([name, { x, y }]) => {
      const extra = extraHeight(name);
      return { x: x + size.width / 2, y: y + extra / 2, width: size.width, height: size.height + extra };
    });
    const requests = labeled.map((edge) => ({ key: pairKey(edge.from, edge.to), curve: labelCurve(edge), isRequired: isFailing(edge) }));
    const gutter = { minX: size.width + LABEL_SIZE.width / 2 + 12, maxX: size.width + GUTTER - LABEL_SIZE.width / 2 };
    const centers = placeLabels(requests, boxes, isColumn ? gutter : {});
    return labeled.flatMap((edge) => {
      const center = centers.get(pairKey(edge.from, edge.to));
      return center ? [{ edge, center, totals: totalsOf(edge)! }] : [];
    });
  });

  const how = (edge: Edge) => describeDecision(edge) + (edge.gateways ? `, via ${edge.gateways.join(' or ')}` : '');

  function describeDecision({ decision, isDeclared }: Edge) {
    if (decision.isPart) return isDeclared ? 'decided per request' : 'decided per request, but not an upstream';
    const word = outcome(decision);
    if (word === 'allow') return isDeclared ? 'allowed' : 'allowed, but not an upstream';
    return word === 'deny' ? 'denied' : word;
  }

  function kindOf(edge: Edge): Kind {
    const status = totalsOf(edge)?.status;
    if (status === 'failing') return 'failing';
    if (status === 'denied' || edge.decision.allows === false) return 'denied';
    if (isActive(edge)) return 'active';
    return edge.isDeclared && edge.decision.allows ? 'plain' : 'may';
  }

  function describeUnregistered(name: string) {
    if (isWildcard(name) || isOverflow(name)) return '';
    if (isRemote(name)) return 'in another datacenter';
    if (lanes.has(name)) return 'gateway without an instance in this datacenter';
    return outside.has(name) ? 'outside the mesh' : 'not registered';
  }

  function about(name: string, title: string) {
    const service = services.get(name);
    const own = edgesByService.get(name) ?? [];
    const to = own.filter((edge) => fold(edge.from) === name).map((edge) => `${describePattern(edge.to)} (${how(edge)})`);
    const from = own.filter((edge) => fold(edge.to) === name).map((edge) => `${describePattern(edge.from)} (${how(edge)})`);
    const forwarded = lanes.get(name)?.map((edge) => `${describePattern(edge.from)} to ${describePattern(edge.to)}`);
    return [
      describePattern(title),
      service ? describeInstances(service) + (service.Destination ? '' : `, ${worst(service)}`) : describeUnregistered(name),
      describeLink(service?.TerminatingGateways),
      forwarded && `${service?.Kind ? kindName(service.Kind) : 'gateway'} from ${forwarded.join(', ')}`,
      to.length && `connects to ${to.join(', ')}`,
      from.length && `receives connections from ${from.join(', ')}`,
      ...subsetsOf(name).map((subset) =>
        [`subset ${subset.name}: ${percent(subset.share)} of the requests`, errorLabel(subset)].filter(Boolean).join(', '),
      ),
    ]
      .filter(Boolean)
      .join('; ');
  }
</script>

<!-- A line as the picture has it, for a legend beside one. -->
{#snippet sample(kind: Kind)}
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
    {#each KINDS as kind (kind)}
      <marker id="end-{kind}" class={kind} viewBox="0 0 8 8" refX="3" refY="4" markerWidth={isMany && kind !== 'failing' ? 7 : 11} markerHeight="12" markerUnits="userSpaceOnUse" orient="auto">
        {#if kind === 'denied'}<path d="M2 0h2.5v8H2z" />{:else if kind === 'failing'}<path d="M3.8 0 7.6 4 3.8 8 0 4z" />{:else}<path d="M0 .8 7 4 0 7.2z" />{/if}
      </marker>
    {/each}
  </defs>
  {#each stackedEdges as edge (keyOf(edge.from, edge.to))}
    {const kind = $derived(kindOf(edge))}
    {const totals = $derived(totalsOf(edge))}
    <g
      class={[`edge ${kind}`, { isIdle: traffic && !isActive(edge) && kind !== 'denied', isChosen: chosen && chosen.from === edge.from && chosen.to === edge.to, isOfNear: near && touches(edge, near) }]}
      role="button"
      tabindex="-1"
      aria-label="{describePattern(edge.from)} to {describePattern(edge.to)}: {how(edge)}{totals ? `; traffic: ${describeTotals(totals)}` : ''}"
      onclick={() => choose(edge)}
      onkeydown={(event) => event.key === 'Enter' && choose(edge)}
    >
      {#each legsOf(edge) as leg, index (index)}
        {const path = $derived(curvePath(curve(edge, leg)))}
        <path class="reach" d={path} />
        <path class="line" d={path} marker-end="url(#end-{kind})" />
      {/each}
    </g>
  {/each}
  {#each names as [name, title] (name)}
    {const place = $derived(plan.places.get(name)!)}
    {const service = $derived(services.get(name))}
    {const figures = $derived(metrics?.get(name))}
    {const height = $derived(size.height + extraHeight(name))}
    <a
      href={isOverflow(name) ? undefined : toTopology(title)}
      role={isOverflow(name) ? 'img' : undefined}
      aria-label={about(name, title)}
      class={[`node ${service ? worst(service) : 'none'}`, { isNamespace: isWildcard(name), isRemote: isRemote(name), isGateway: lanes.has(name), isFocus: name === fold(focus), isOfNear: neighbors.has(name) }]}
      onmouseenter={() => (near = name)}
      onmouseleave={() => (near = '')}
      onfocus={() => (near = name)}
      onblur={() => (near = '')}
    >
      <title>{describePattern(title)}</title>
      <rect x={place.x} y={place.y - size.height / 2} width={size.width} {height} rx={lanes.has(name) ? 12 : 4} />
      <path class="rod" d="M{place.x + 9} {place.y - size.height / 2 + inset}v{height - 2 * inset}" />
      <text x={place.x + 18} y={place.y + (metrics ? -3 : 4.5)}>{caption(title)}</text>
      {#if metrics && !isWildcard(name) && !isOverflow(name) && !outside.has(name) && !isRemote(name) && !lanes.has(name)}
        <text class="figures" x={place.x + 18} y={place.y + 13}>
          {figures ? rate(figures.all) : 'no traffic'}{#if figures?.denied}<tspan class="refused">, {rate(figures.denied)} denied</tspan>{/if}
        </text>
      {/if}
    </a>
    {#if subsetsOf(name).length}
      <!-- The link's accessible name describes the subsets in words. -->
      <g class={['subsets', { isOfNear: neighbors.has(name) }]} aria-hidden="true">
        <SubsetLines subsets={subsetsOf(name)} x={place.x + 18} y={place.y + size.height / 2} width={size.width - 25} />
      </g>
    {/if}
  {/each}
  {#each labels as { edge, center, totals } (keyOf(edge.from, edge.to))}
    <EdgeLabel {center} {totals} isDimmed={!!near && !touches(edge, near)} />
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
  .isIdle:not(:hover, .isChosen) {
    opacity: 0.6;
  }
  .active .line {
    stroke: var(--good);
    stroke-width: 2;
  }
  .failing .line {
    stroke: var(--bad);
    stroke-width: 3.5;
  }
  .edge:hover .line,
  .isChosen .line,
  .edge:focus-visible .line {
    stroke-width: 4;
  }
  .may .line {
    stroke-dasharray: 2 4;
  }
  .denied .line {
    stroke: var(--warn);
    stroke-width: 2;
    stroke-dasharray: 6 3;
  }
  marker {
    fill: var(--edge);
  }
  marker.active {
    fill: var(--good);
  }
  marker.denied {
    fill: var(--warn);
  }
  marker.failing {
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
  .isNamespace rect,
  .isRemote rect {
    stroke: var(--edge);
    stroke-dasharray: none;
  }
  .isGateway rect {
    fill: var(--ground);
  }
  .isGateway:where(:not(.critical)) rect {
    stroke: var(--edge);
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
  .isMany .edge:not(.failing) .line {
    stroke-width: 1;
  }
  .isMany .edge:not(.denied, .failing, .isOfNear, .isChosen) {
    opacity: 0.35;
  }
  .isMany .edge.isIdle:not(.isOfNear, .isChosen) {
    opacity: 0.2;
  }
  .subsets {
    pointer-events: none;
  }
  .isNear .subsets:not(.isOfNear),
  .isNear .edge:not(.isOfNear),
  .isNear .node:not(.isOfNear) {
    opacity: 0.3;
  }
</style>
