<script lang="ts">
  import { keyOf, plural } from '../lib/format';
  import { live } from '../lib/live.svelte';
  import { liveReplication } from '../lib/live-replication.svelte';
  import { liveUpstreamTargets } from '../lib/live-targets.svelte';
  import { followTraffic, traffic } from '../lib/live-traffic.svelte';
  import { edges, fold, isProxy, neighborhood, nodesOf, otherwise, outcome, outsideMesh, SIDECAR, type Edge } from '../lib/mesh';
  import { QUERY, rate, traffic as sumMetrics, type Vector } from '../lib/metrics';
  import { countNodes, describePattern, listNamespaces, namespaceOf } from '../lib/namespace';
  import { selectedNamespace } from '../lib/namespace-lists';
  import { describeReference, serviceOf } from '../lib/remote';
  import { router, to, toService, toTopology } from '../lib/router.svelte';
  import { settings } from '../lib/settings';
  import { pairKey } from '../lib/traffic';
  import { describeTotals, STATE_OF } from '../lib/traffic-text';
  import type { Intention, Summary } from '../lib/types';
  import Choice from '../parts/Choice.svelte';
  import Connection from '../parts/Connection.svelte';
  import Empty from '../parts/Empty.svelte';
  import NamespaceFilter from '../parts/NamespaceFilter.svelte';
  import Page from '../parts/Page.svelte';
  import { sample } from '../parts/Picture.svelte';
  import Search from '../parts/Search.svelte';
  import ServiceGraph from '../parts/ServiceGraph.svelte';
  import ServiceLink from '../parts/ServiceLink.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';
  import TrafficNotes from '../parts/TrafficNotes.svelte';
  import Wait from '../parts/Wait.svelte';

  const answer = live<Summary[]>(() => '/v1/internal/ui/services');
  const intentions = live<Intention[]>(() => '/v1/connect/intentions');
  const findTargets = liveUpstreamTargets();
  const replication = liveReplication();
  followTraffic(() => ({}));
  // The Prometheus is that of the agent's own datacenter.
  const figures = live<Vector>(() =>
    settings.metrics && router.datacenter === settings.datacenter
      ? { path: '/v1/internal/ui/metrics-proxy/api/v1/query', params: { query: QUERY } }
      : undefined,
  );

  const query = $derived(router.route.query);
  const focus = $derived(query.get('service') ?? '');
  const steps = $derived(Number(query.get('steps') || 1));
  const only = $derived(query.has('failing') ? 'failing' : query.has('denied') ? 'denied' : '');
  let filter = $state('');
  let chosen = $state.raw<{ from: string; to: string }>();

  const services = $derived(new Map((answer.value ?? []).map((one) => [fold(one.Name), one])));
  const applications = $derived((answer.value ?? []).filter((one) => !isProxy(one)));
  const all = $derived(edges(applications, intentions.value ?? [], otherwise(intentions), findTargets, focus, traffic.pairs, replication.isSecondary));
  const totalsOf = (edge: Edge) => traffic.graph?.pairs.get(pairKey(edge.from, edge.to));
  const isDenied = (edge: Edge) => edge.decision.allows === false || totalsOf(edge)?.status === 'denied';
  const isFailing = (edge: Edge) => totalsOf(edge)?.status === 'failing';
  const outside = $derived(outsideMesh(all));
  // The last label of `NAME.NAMESPACE.svc` is not a namespace.
  const meshEnds = ({ from, to, decision }: Edge) => (decision.isOutsideMesh ? [from] : [from, to]).map(serviceOf);
  const namespaces = $derived(listNamespaces([...applications.map((one) => one.Name), ...all.flatMap(meshEnds)]));
  const namespace = $derived(selectedNamespace(query, namespaces));
  const inNamespace = $derived(namespace ? all.filter((edge) => meshEnds(edge).map(namespaceOf).includes(namespace)) : all);
  const near = $derived(focus ? neighborhood(all, focus, steps) : undefined);
  const shown = $derived(
    inNamespace.filter(
      (edge) =>
        (!near || (near.has(fold(edge.from)) && near.has(fold(edge.to)))) &&
        (!only || (only === 'failing' ? isFailing(edge) : isDenied(edge))) &&
        (!filter || [edge.from, ...(edge.gateways ?? []), edge.to].map(describeReference).join(' ').toLowerCase().includes(filter.toLowerCase())),
    ),
  );
  const flows = $derived(figures.value && sumMetrics(figures.value));
  // The decision of what was chosen changes with the intentions.
  const current = $derived(chosen && all.find((edge) => edge.from === chosen!.from && edge.to === chosen!.to));

  const choose = (edge: Edge) => (chosen = { from: edge.from, to: edge.to });
  const nodes = $derived([...new Set(shown.flatMap(nodesOf))]);
</script>

<Page title={focus ? `Topology of ${focus}` : 'Topology'} above={focus ? [[to('topology'), 'Topology']] : []}>
  {#snippet acts()}
    {#if focus && !outside.has(fold(focus))}<a class="button" href={toService(focus)}>Open {focus}</a>{/if}
  {/snippet}
  <Wait {answer}>
    {#snippet children(_all)}
      {#if !all.length}
        <Empty title="No connections between services yet" command={SIDECAR}>
          Services connect through sidecar proxies, which encrypt traffic with mTLS and enforce intentions. <code>lictor demo</code> starts
          an example mesh. To connect your own service to <code>db</code>, add this block to its service definition. Then start its
          sidecar with <code>lictor connect proxy -sidecar-for ID</code>.
        </Empty>
      {:else}
        <div class="line tools">
          <Search label="Search services" bind:value={filter} />
          <NamespaceFilter {namespaces} selected={namespace} />
          <Choice
            label="Connection filter"
            value={only}
            choose={(value) => router.filter({ denied: '', failing: '', ...(value && { [value]: value }) })}
            options={[
              { value: '', title: 'All', count: inNamespace.length },
              ...(traffic.graph ? [{ value: 'failing', title: 'Failing', count: inNamespace.filter(isFailing).length, tone: 'bad' as const }] : []),
              { value: 'denied', title: 'Denied', count: inNamespace.filter(isDenied).length, tone: 'warn' },
            ]}
          />
          {#if focus}
            <Choice
              label="Depth"
              value={String(steps)}
              choose={(steps) => router.filter({ steps })}
              options={[
                { value: '1', title: 'Neighbors' },
                { value: '2', title: 'Two hops' },
                { value: '9', title: 'All connected' },
              ]}
            />
          {/if}
          <span class="grow"></span>
          <ul class="legend line small quiet" aria-label="Legend">
            {#if traffic.state.kind !== 'unsupported'}
              <li>{@render sample('active')}traffic</li>
              <li>{@render sample('failing')}failing</li>
            {/if}
            <li>{@render sample('plain')}{traffic.graph ? 'idle' : 'allowed'} upstream</li>
            <li>{@render sample('may')}intention only, or unknown</li>
            <li>{@render sample('denied')}denied</li>
          </ul>
        </div>
        {#if current}
          <Connection source={current.from} destination={current.to} upstream={current.upstream} gateways={current.gateways} decision={current.decision} changed={() => intentions.refresh()} />
        {/if}
        {#if shown.length || focus}
          <ServiceGraph {services} edges={shown} {focus} chosen={current} metrics={flows} {choose} />
          <p class="small quiet">
            {countNodes(nodes)}, {plural(shown.length, 'connection')}.
            Select a connection to allow or deny it. Select a service to see its neighbors.
          </p>
          <TrafficNotes services={nodes} />
          {#if figures.error}<p class="small warn">Metrics are unavailable: {figures.error.message}</p>{/if}
          <Table
            label="Connections"
            rows={shown}
            key={(edge) => keyOf(edge.from, edge.to)}
            columns={[
              { title: 'Source' },
              { title: 'Destination' },
              { title: 'Action', width: shown.some(({ decision }) => decision.isPart || decision.isOutsideMesh) ? '8rem' : 'min(8rem, 19vw)' },
              ...(traffic.graph ? [{ title: 'Traffic in the last minute', width: '24%', class: 'wide' }] : []),
              ...(flows ? [{ title: 'All calls to the destination', width: '16%', class: 'wide' }] : []),
              { title: 'Decided by', width: '18%', class: 'wide' },
              { title: '', width: '4rem', class: 'acts' },
            ]}
          >
            {#snippet row(edge)}
              <td class="cut"><ServiceLink name={edge.from} href={toTopology(edge.from)} /></td>
              <td class="cut">
                <ServiceLink name={edge.to} href={toTopology(edge.to)} />
                {#if edge.gateways}<span class="quiet small">via {edge.gateways.join(' or ')}</span>{/if}
              </td>
              <td><State state={outcome(edge.decision)} /></td>
              {#if traffic.graph}
                {const totals = $derived(totalsOf(edge))}
                <td class="wide small"><State state={STATE_OF[totals?.status ?? 'idle']} word={totals ? describeTotals(totals) : 'idle'} /></td>
              {/if}
              {#if flows}
                {const flow = $derived(flows.get(fold(edge.to)))}
                <td class="wide small">{flow ? rate(flow.all) : '–'}{#if flow?.denied}<span class="bad">, {rate(flow.denied)} denied</span>{/if}</td>
              {/if}
              <td class="wide cut quiet small">
                {edge.decision.by ? `intention, precedence ${edge.decision.by.Precedence}` : edge.decision.allows === undefined || edge.decision.isOutsideMesh ? '–' : 'default policy'}
              </td>
              {const verb = $derived(edge.decision.isOutsideMesh ? 'Show' : 'Change')}
              <td class="acts">
                <button type="button" class="link small" onclick={() => choose(edge)} aria-label="{verb} {describePattern(edge.from)} to {describePattern(edge.to)}">{verb}</button>
              </td>
            {/snippet}
          </Table>
        {:else}
          <TrafficNotes services={[]} />
          <Empty title="No matching connections">
            <button type="button" class="link" onclick={() => ((filter = ''), router.filter({ denied: '', failing: '', namespace: '' }))}>Show all {all.length}</button>
          </Empty>
        {/if}
      {/if}
    {/snippet}
  </Wait>
</Page>

<style>
  .legend {
    gap: 14px;
  }
  .legend li {
    display: inline-flex;
    align-items: center;
    gap: 6px;
  }
</style>
