<script lang="ts">
  import { count, keyOf, plural } from '../lib/format';
  import { isGateway, kindName } from '../lib/gateways';
  import { describeLink } from '../lib/linked-services';
  import { live } from '../lib/live.svelte';
  import { liveUpstreamTargets } from '../lib/live-targets.svelte';
  import { followTraffic, SLOW_INTERVAL_MS, traffic } from '../lib/live-traffic.svelte';
  import { decide, fold, isProxy, otherwise, worst } from '../lib/mesh';
  import { listNamespaces, namespaceOf } from '../lib/namespace';
  import { destinationFinder, groupByNamespace, selectedNamespace, type NamespaceGroup } from '../lib/namespace-lists';
  import { router, to, toQuery } from '../lib/router.svelte';
  import { servedRowFinder } from '../lib/traffic';
  import type { Intention, Summary } from '../lib/types';
  import Choice from '../parts/Choice.svelte';
  import Empty from '../parts/Empty.svelte';
  import NamespaceFilter from '../parts/NamespaceFilter.svelte';
  import Page from '../parts/Page.svelte';
  import Rods from '../parts/Rods.svelte';
  import Search from '../parts/Search.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';
  import TrafficCells from '../parts/TrafficCells.svelte';
  import TrafficNotes from '../parts/TrafficNotes.svelte';
  import Wait from '../parts/Wait.svelte';

  const MAX_BACKENDS = 10;

  const answer = live<Summary[]>(() => '/v1/internal/ui/services');
  const intentions = live<Intention[]>(() => '/v1/connect/intentions');
  const findTargets = liveUpstreamTargets();
  followTraffic(() => ({ intervalMs: SLOW_INTERVAL_MS }));
  const query = $derived(router.route.query);

  const health = $derived(query.get('state') ?? '');
  const kind = $derived(query.get('kind') ?? '');
  const tag = $derived(query.get('tag') ?? '');

  const all = $derived(answer.value ?? []);
  const isOf = (kind: string) => (one: Summary) => (kind === 'sidecars') === isProxy(one);
  const ofKind = $derived(all.filter(isOf(kind)));
  const findDestination = $derived(destinationFinder(all));
  const healthOf = (one: Summary) => traffic.healthOf(one, findDestination(one));
  const findRows = $derived(servedRowFinder(traffic.rows));
  const hasTraffic = $derived(traffic.state.kind !== 'unsupported');
  const namespaces = $derived(listNamespaces(all.map(findDestination)));
  const namespace = $derived(selectedNamespace(query, namespaces));
  const inNamespace = $derived(namespace ? all.filter((one) => namespaceOf(findDestination(one)) === namespace) : all);
  const candidates = $derived(inNamespace.filter(isOf(kind)));
  const tags = $derived([...new Set(ofKind.flatMap((one) => one.Tags))].sort());
  const wanted = $derived((query.get('filter') ?? '').toLowerCase());
  const matching = $derived(
    candidates.filter(
      (one) =>
        (!health || healthOf(one).state === health) &&
        (!tag || one.Tags.includes(tag)) &&
        (!wanted || one.Name.toLowerCase().includes(wanted) || one.Tags.some((tag) => tag.toLowerCase().includes(wanted))),
    ),
  );
  // Group headings are ordinary rows, so the table still renders only the visible ones.
  const rows = $derived<(Summary | NamespaceGroup)[]>(
    namespaces.length ? groupByNamespace(matching, findDestination).flatMap((group) => [group, ...group.services]) : matching,
  );

  function isDenied(from: string, upstream: string) {
    return findTargets(upstream).some((target) => decide(intentions.value ?? [], from, target, otherwise(intentions)).allows === false);
  }
  const failingSidecars = $derived(new Set(all.filter((one) => isProxy(one) && worst(one) === 'critical').map((one) => fold(one.Name))));

  /** Returns a mesh problem that the service's own health checks do not show. */
  function meshProblem({ Name, Upstreams }: Summary) {
    // The service summary does not link sidecars to services, so this relies on the default sidecar name.
    if (failingSidecars.has(fold(`${Name}-sidecar-proxy`))) return 'sidecar critical';
    return Upstreams.some((upstream) => isDenied(Name, upstream)) ? 'upstream denied' : '';
  }
  const inState = (state: string) => candidates.filter((one) => healthOf(one).state === state).length;
</script>

{#snippet groupCells(group: NamespaceGroup)}
  <th scope="row" class="group cut">
    <a href={toQuery('services', { ...Object.fromEntries(query), namespace: group.namespace })} aria-label="Namespace {group.namespace}">{group.namespace}</a>
  </th>
  <td class="group quiet small" colspan="2">{plural(group.services.length, kind === 'sidecars' ? 'sidecar' : 'service')}</td>
  <td class="group wide" colspan={hasTraffic ? 5 : 2}></td>
{/snippet}

{#snippet serviceCells(one: Summary)}
  {const { state, word, reason } = $derived(healthOf(one))}
  {const problem = $derived(meshProblem(one))}
  <td class={['cut', { isGrouped: namespaces.length }]}><a href={to('services', one.Name, isGateway(one) ? 'gateway' : 'instances')}>{one.Name}</a></td>
  <td class="status">
    {#if one.Destination && state === 'passing'}<State state="none" word="not checked" />{:else}<State {state} {word} />{/if}
    {#if problem}<p class="bad small">{problem}</p>{:else if reason}<p class="quiet small cut" title="A proxy {reason}">{reason}</p>{/if}
  </td>
  <td>{#if one.Destination}<span class="quiet small">destination</span>{:else}<Rods counts={one.Instances} />{/if}</td>
  {#if hasTraffic}<TrafficCells rows={findRows(findDestination(one), one.Kind)} />{/if}
  <td class="wide indented cut quiet small">
    {#if isProxy(one)}sidecar{:else if one.Kind}{kindName(one.Kind)}{one.Backends?.length ? `: ${one.Backends.slice(0, MAX_BACKENDS).join(', ')}${one.Backends.length > MAX_BACKENDS ? ', …' : ''}` : ''}{:else if one.TerminatingGateways && !one.ConnectedWithProxy}{describeLink(one.TerminatingGateways)}{:else if one.Upstreams.length}upstreams: {#each one.Upstreams as to, at (at)}{at ? ', ' : ''}{#if isDenied(one.Name, to)}<span class="bad">{to} (denied)</span>{:else}{to}{/if}{/each}{:else if one.ConnectNative}native mTLS{:else if one.ConnectedWithProxy}has a sidecar{/if}
  </td>
  <td class="wide cut quiet small">{one.Tags.join(', ')}</td>
{/snippet}

<Page title="Services">
  <Wait {answer}>
    {#snippet children(all)}
      {#if !all.length}
        <Empty
          title={answer.isPart ? 'No services are visible to your token' : 'No services yet'}
          command={`lictor services register -name web -port 8080`}
        >
          A service is a named group of instances. Each instance has an address and health checks. Register a service with a
          file in the agent's <code>-config-dir</code>, through the HTTP API, or with this command:
        </Empty>
      {:else}
        <div class="line tools">
          <Search label="Search by name or tag" bind:value={() => query.get('filter') ?? '', (filter) => router.filter({ filter })} />
          <NamespaceFilter {namespaces} selected={namespace} />
          <Choice
            label="Status"
            value={health}
            choose={(state) => router.filter({ state })}
            options={[
              { value: '', title: 'All', count: candidates.length },
              { value: 'critical', title: 'Critical', count: inState('critical'), tone: 'bad' },
              ...(inState('unknown') || health === 'unknown' ? [{ value: 'unknown', title: 'Unknown', count: inState('unknown'), tone: 'warn' as const }] : []),
              { value: 'warning', title: 'Warning', count: inState('warning'), tone: 'warn' },
              { value: 'passing', title: 'Passing', count: inState('passing') },
            ]}
          />
          <span class="grow"></span>
          {#if tags.length}
            <select aria-label="Tag" value={tag} onchange={(event) => router.filter({ tag: event.currentTarget.value })}>
              <option value="">Any tag</option>
              {#each tags as tag (tag)}<option>{tag}</option>{/each}
            </select>
          {/if}
          <Choice
            label="Kind"
            value={kind}
            choose={(kind) => router.filter({ kind, state: '', tag: '' })}
            options={[
              { value: '', title: 'Services' },
              { value: 'sidecars', title: 'Sidecars', count: inNamespace.filter(isProxy).length },
            ]}
          />
        </div>
        <TrafficNotes services={[]} />
        {#if rows.length}
          <Table
            label="Services"
            {rows}
            key={(one) => ('services' in one ? keyOf('namespace', one.namespace) : keyOf(one.Name))}
            columns={[
              { title: 'Name' },
              { title: 'Status', width: '8.5rem' },
              { title: 'Instances', width: 'clamp(6rem, 11vw, 11rem)' },
              ...(hasTraffic ? ['Rate', 'Errors', 'p99 latency'].map((title) => ({ title, width: '9%', class: 'number wide' })) : []),
              { title: 'Mesh', width: '21%', class: 'wide indented' },
              { title: 'Tags', width: '9%', class: 'wide' },
            ]}
          >
            {#snippet row(one)}
              {#if 'services' in one}{@render groupCells(one)}{:else}{@render serviceCells(one)}{/if}
            {/snippet}
          </Table>
          {#if hasTraffic}<p class="wide small quiet note">The figures cover the calls that a service received, or a gateway forwarded, in the last minute.</p>{/if}
        {:else}
          <Empty title="No matching services">
            {plural(ofKind.length, 'service')} {ofKind.length === 1 ? 'is' : 'are'} hidden by the filters.
            <button type="button" class="link" onclick={() => router.filter({ filter: '', state: '', tag: '', namespace: '' })}>Show all {count(ofKind.length)}</button>
          </Empty>
        {/if}
      {/if}
    {/snippet}
  </Wait>
</Page>

<style>
  .group {
    padding-bottom: 4px;
    border-bottom: 1px solid var(--edge);
    vertical-align: bottom;
  }
  th.group {
    font-size: inherit;
    font-weight: 600;
  }
  th.group a {
    color: var(--ink);
    text-decoration: none;
  }
  .isGrouped {
    padding-left: 12px;
  }
  .status {
    line-height: 1.15;
  }
  .note {
    margin-top: 8px;
  }
  select {
    width: auto;
    max-width: 12rem;
  }
</style>
