<!-- The service graph in a scrolling pane. A large graph starts with groups and problems. -->
<script lang="ts">
  import { groupGraph, MAX_UNGROUPED } from '../lib/graph-groups';
  import { traffic } from '../lib/live-traffic.svelte';
  import { namesOf, type Edge } from '../lib/mesh';
  import type { Traffic } from '../lib/metrics';
  import { router } from '../lib/router.svelte';
  import type { Summary } from '../lib/types';
  import Choice from './Choice.svelte';
  import Picture from './Picture.svelte';

  type Props = { services: Map<string, Summary>; edges: Edge[]; focus: string; chosen?: Edge; metrics?: Map<string, Traffic>; choose: (edge: Edge) => void };
  let { services, edges, focus, chosen, metrics, choose }: Props = $props();

  /** Larger graphs take too long to render. */
  const MAX_BOXES = 400;
  const MAX_LINES = 2000;
  const ALL = 'all';

  const view = $derived(router.route.query.get('group') ?? '');
  const total = $derived(namesOf(edges).size);
  const stateOf = (name: string) => traffic.boxHealth(name, services).state;
  const grouped = $derived(total > MAX_UNGROUPED && view !== ALL ? groupGraph(edges, { services, stateOf, focus, expanded: view }) : undefined);
  const lines = $derived(grouped?.edges ?? edges);
  const isSummary = $derived(!!grouped && !grouped.isExpanded);
</script>

{#if total > MAX_UNGROUPED}
  <div class="line">
    <Choice
      label="Graph detail"
      value={isSummary ? '' : view}
      choose={(group) => router.filter({ group })}
      options={[
        { value: '', title: 'Groups and problems' },
        ...(grouped?.isExpanded ? [{ value: view, title: view }] : []),
        { value: ALL, title: 'All services', count: total },
      ]}
    />
    {#if isSummary}<span class="small quiet">Select a group to see its services. A line shows the worst of its connections.</span>{/if}
  </div>
{/if}
<!-- svelte-ignore a11y_no_noninteractive_tabindex -->
<div class="pane" role="region" aria-label="Service graph" tabindex="0">
  {#if namesOf(lines).size <= MAX_BOXES && lines.length <= MAX_LINES}
    {#key view}<Picture {services} edges={lines} groups={grouped?.groups} {isSummary} {focus} {chosen} {metrics} {choose} />{/key}
  {:else}
    <p class="quiet">This view is too large to draw. Search the topology for a service, or select one below.</p>
  {/if}
</div>

<style>
  .pane {
    max-height: 66dvh;
    margin: 12px 0 8px;
    padding: 12px;
    border: 1px solid var(--line);
    border-radius: var(--radius);
    background: var(--ground);
    overflow: auto;
  }
</style>
