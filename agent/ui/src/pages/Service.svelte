<script lang="ts">
  import { path } from '../lib/api';
  import { isPassing } from '../lib/explain';
  import { keyOf, plural, word } from '../lib/format';
  import { isGateway, isTerminatingGateway } from '../lib/gateways';
  import { addressOf, isIdentityOnly, withoutIdentityOnly, worstStatus } from '../lib/instance';
  import { describeDestination } from '../lib/linked-services';
  import { live, SLOW_POLL } from '../lib/live.svelte';
  import { liveUpstreamTargets } from '../lib/live-targets.svelte';
  import { followTraffic, SLOW_INTERVAL_MS, traffic } from '../lib/live-traffic.svelte';
  import { covers, distinctNames, edges, fold, isProxy, nodesOf, otherwise, SIDECAR } from '../lib/mesh';
  import { dnsName, listNamespaces, splitName } from '../lib/namespace';
  import { router, to, toInstance, toQuery } from '../lib/router.svelte';
  import { dashboard, settings } from '../lib/settings';
  import type { Destination, Instance, Intention, Self, Summary } from '../lib/types';
  import Chain from '../parts/Chain.svelte';
  import Checks from '../parts/Checks.svelte';
  import Connection from '../parts/Connection.svelte';
  import Copy from '../parts/Copy.svelte';
  import Empty from '../parts/Empty.svelte';
  import ExposingGateways from '../parts/ExposingGateways.svelte';
  import GatewayTab from '../parts/GatewayTab.svelte';
  import IntentionTable from '../parts/IntentionTable.svelte';
  import Page from '../parts/Page.svelte';
  import ProxyProblems from '../parts/ProxyProblems.svelte';
  import Search from '../parts/Search.svelte';
  import ServiceGraph from '../parts/ServiceGraph.svelte';
  import ServiceTraffic from '../parts/ServiceTraffic.svelte';
  import State from '../parts/State.svelte';
  import TrafficNotes from '../parts/TrafficNotes.svelte';
  import Wait from '../parts/Wait.svelte';

  let { name, tab }: { name: string; tab: string } = $props();

  const TABS = [
    ['gateway', 'Gateway'],
    ['instances', 'Instances'],
    ['traffic', 'Traffic'],
    ['topology', 'Connections'],
    ['intentions', 'Intentions'],
    ['routing', 'DNS and routing'],
  ] as const;
  /** Of so few instances all checks are shown. */
  const FEW = 3;
  /** Instances beyond these are found by the search, connections in the topology. */
  const MAX_ROWS = 100;

  const shown = $derived(TABS.some(([id]) => id === tab) ? tab : 'instances');
  const instances = live<Instance[]>(() => path`/v1/health/service/${name}`);
  const proxies = live<Instance[]>(() => path`/v1/health/connect/${name}`);
  const services = live<Summary[]>(() => (shown === 'topology' ? '/v1/internal/ui/services' : undefined));
  const intentions = live<Intention[]>(() => (shown === 'topology' || shown === 'intentions' ? '/v1/connect/intentions' : undefined));
  const findTargets = liveUpstreamTargets(() => shown === 'topology');
  const own = live<Self>(() => (shown === 'routing' ? '/v1/agent/self' : undefined));
  const showsTraffic = $derived(shown === 'traffic' || shown === 'topology');
  // The other tabs need only the proxy problems.
  followTraffic(() => ({ service: name, history: shown === 'traffic', intervalMs: showsTraffic ? undefined : SLOW_INTERVAL_MS }));
  const isAvailable = (id: string) =>
    id === 'gateway' ? instances.value?.some((one) => isGateway(one.Service)) : id !== 'traffic' || traffic.state.kind !== 'unsupported';
  const tabs = $derived(TABS.filter(([id]) => id === shown || isAvailable(id)));
  const board = $derived(dashboard(settings.dashboards.service, name, router.datacenter));

  let filter = $state('');
  let open = $state<Record<string, boolean>>({});

  const all = $derived(withoutIdentityOnly(instances.value ?? []));
  const linkingGateways = $derived(distinctNames((proxies.value ?? []).filter((one) => isTerminatingGateway(one.Service)).map((one) => one.Service.Service)));
  const hasNoInstances = $derived(instances.value?.length === 0);
  const defaults = live<{ Destination?: Destination }>(() =>
    hasNoInstances ? { path: path`/v1/config/service-defaults/${name}`, pollMs: SLOW_POLL } : undefined,
  );
  const hasIdentityOnlyPods = $derived([...(instances.value ?? []), ...(proxies.value ?? [])].some((one) => isIdentityOnly(one.Service)));
  const rows = $derived(
    all
      .filter((one) => `${one.Node.Node} ${one.Service.ID} ${address(one)} ${one.Service.Tags}`.toLowerCase().includes(filter.toLowerCase()))
      .sort((a, b) => Number(isPassing(a)) - Number(isPassing(b))),
  );
  const around = $derived(
    edges((services.value ?? []).filter((one) => !isProxy(one)), intentions.value ?? [], otherwise(intentions), findTargets, name, traffic.pairs).filter(
      (edge) => [...nodesOf(edge), fold(edge.upstream)].includes(fold(name)),
    ),
  );
  const deciding = $derived(
    (intentions.value ?? []).filter((one) => [one.SourceName, one.DestinationName].some((pattern) => covers(pattern, name))),
  );
  const namespaces = $derived(listNamespaces([name, ...(intentions.value ?? []).flatMap((one) => [one.SourceName, one.DestinationName])]));
  const proxyDestination = $derived(instances.value?.find((one) => one.Service.Proxy?.DestinationServiceName)?.Service.Proxy?.DestinationServiceName);
  const namespace = $derived(splitName(proxyDestination ?? name.replace(/-sidecar-proxy$/, ''))?.namespace);
  const breadcrumbs = $derived<[string, string][]>(namespace ? [[toQuery('services', { namespace }), namespace]] : []);
  const tags = $derived([...new Set((instances.value ?? []).flatMap((one) => one.Service.Tags))].sort());
  const domain = $derived(own.value?.DebugConfig.DNSDomain.replace(/\.$/, '') ?? 'consul');

  const address = ({ Node, Service }: Instance) => addressOf(Node, Service);

  /** The sidecar of an instance; one that is registered as its own is none. */
  const sidecar = ({ Node, Service }: Instance) =>
    (proxies.value ?? []).find(
      (one) =>
        one.Node.Node === Node.Node && one.Service.Proxy?.DestinationServiceID === Service.ID && one.Service.ID !== Service.ID,
    );

  /** A name in DNS, which people copy into commands. */
  const dns = (...labels: string[]) => word([...labels, domain].join('.'));

  const stateOf = (one: Instance) => worstStatus(one.Checks);
  const problems = $derived(traffic.problemsOf(proxyDestination ?? name) ?? []);

  /** An instance shares the problems of its proxy, but not the proxy's health checks. */
  function healthOf(one: Instance) {
    const proxy = one.Service.Kind ? one : sidecar(one);
    return proxy ? traffic.proxyHealth(proxyDestination ?? name, one.Node.Node, proxy.Service.ID, stateOf(one)) : { state: stateOf(one) };
  }
</script>

<Page title={name} above={[[to('services'), 'Services'], ...breadcrumbs]}>
  {#snippet acts()}
    {#if board}<a class="button" href={board} target="_blank" rel="noreferrer">Dashboard</a>{/if}
  {/snippet}
  {#snippet about()}
    {#if namespace}Namespace {namespace}{all.length ? ',' : ''}{/if}
    {#if all.length}
      {all.filter(isPassing).length} of {plural(all.length, 'instance')} passing{problems.length ? ` health checks, but ${plural(problems.length, 'proxy problem')}` : ''}{#if tags.length}, tagged {tags.join(', ')}{/if}
    {/if}
  {/snippet}
  <ProxyProblems {problems} />
  {#if !showsTraffic}<TrafficNotes services={[]} />{/if}
  <ExposingGateways service={name} />
  {#if linkingGateways.length}
    <p class="linked">
      Reached through the terminating gateway
      {#each linkingGateways as gateway, index (gateway)}{index ? ' or ' : ''}<a href={to('services', gateway, 'gateway')}>{gateway}</a>{/each}
    </p>
  {/if}
  <nav class="tabs" aria-label="About {name}">
    {#each tabs as [id, title] (id)}
      <a href={to('services', name, id)} aria-current={id === shown ? 'page' : undefined}>{title}</a>
    {/each}
  </nav>

  {#if shown === 'gateway'}
    <GatewayTab {name} answer={instances} />
  {:else if shown === 'instances'}
    <Wait answer={instances}>
      {#snippet children(_all)}
        {#if !all.length && hasIdentityOnlyPods}
          <p class="quiet">{name} has only identity-only pods, such as Jobs. They can call other services, but they are not instances.</p>
        {:else if defaults.value?.Destination}
          <p>
            {name} is the destination <code>{describeDestination(defaults.value.Destination)}</code>, which
            <a href={to('config', 'service-defaults', name)}>service-defaults/{name}</a> defines.
            {#if proxies.value && !linkingGateways.length}Calls need a terminating gateway that links it, but no instance of one is visible.{/if}
          </p>
        {:else if !all.length}
          <Empty title="No instance of {name} is {instances.isPart ? 'visible to your token' : 'registered'}" command={`lictor services register -name ${word(name)} -port 8080`}>
            The service may have been deregistered, or the name may be misspelled. To register an instance, run:
          </Empty>
        {:else}
          {#if all.length > 8}<div class="line tools"><Search label="Search by node, address or tag" bind:value={filter} /></div>{/if}
          <ul class="instances">
            {#each rows.slice(0, MAX_ROWS) as one (keyOf(one.Node.Node, one.Service.ID))}
              {const key = $derived(keyOf(one.Node.Node, one.Service.ID))}
              {const proxy = $derived(sidecar(one))}
              {const checks = $derived([...one.Checks, ...(proxy?.Checks.filter((check) => check.ServiceID) ?? [])])}
              {const isOpen = $derived(open[key] ?? (all.length <= FEW || stateOf(one) !== 'passing'))}
              <li>
                <div class="head">
                  <State {...healthOf(one)} />
                  <span class="id"><strong><a href={toInstance(name, one.Node.Node, one.Service.ID)}>{one.Service.ID}</a></strong> on <a href={to('nodes', one.Node.Node)}>{one.Node.Node}</a></span>
                  <code>{address(one)}</code>
                  <span class="quiet small">{#if proxy}sidecar <State {...healthOf(proxy)} />{:else if isGateway(one.Service)}gateway{:else if linkingGateways.length}via gateway{:else}no sidecar{/if}</span>
                  <button type="button" class="link small" aria-expanded={isOpen} onclick={() => (open[key] = !isOpen)}>
                    {plural(checks.length, 'check')}
                  </button>
                </div>
                {#if isOpen}
                  <div class="body">
                    <Checks {checks} />
                    {#if Object.keys(one.Service.Meta ?? {}).length}
                      <p class="small quiet">{Object.entries(one.Service.Meta).map(([key, value]) => `${key}=${value}`).join('  ')}</p>
                    {/if}
                  </div>
                {/if}
              </li>
            {/each}
          </ul>
          {#if rows.length > MAX_ROWS}<p class="quiet">{rows.length - MAX_ROWS} more instances are not shown. Search by node, address or tag.</p>{/if}
          {#if !rows.length}<p class="quiet">No matching instances.</p>{/if}
        {/if}
      {/snippet}
    </Wait>
  {:else if shown === 'traffic'}
    <ServiceTraffic {name} />
  {:else if shown === 'topology'}
    <Wait answer={services}>
      {#snippet children(summaries)}
        {#if around.length}
          <ServiceGraph
            services={new Map(summaries.map((one) => [fold(one.Name), one]))}
            edges={around}
            focus={name}
            choose={({ from, to: called }) => document.getElementById(keyOf(from, called))?.scrollIntoView({ block: 'center' })}
          />
          <div class="stack">
            <TrafficNotes services={around.flatMap(nodesOf)} />
            {#each around.slice(0, MAX_ROWS) as edge (keyOf(edge.from, edge.to))}
              <Connection source={edge.from} destination={edge.to} upstream={edge.upstream} gateways={edge.gateways} decision={edge.decision} changed={() => intentions.refresh()} />
            {/each}
          </div>
          <p class="next">
            {#if around.length > MAX_ROWS}
              <a href={toQuery('topology', { service: name })}>See {around.length - MAX_ROWS} more connections of {name}</a>
            {:else}
              <a href={toQuery('topology', { service: name, steps: '2' })}>Show {name} in the topology</a>
            {/if}
          </p>
        {:else if isAvailable('gateway')}
          <p class="quiet">{name} has no visible mesh backends or recent calls. <a href={to('services', name, 'gateway')}>See its configuration</a></p>
        {:else}
          <Empty title="{name} has no upstreams or downstreams" command={SIDECAR}>
            Services connect through sidecar proxies, which encrypt traffic with mTLS. For example, to let {name} reach <code>db</code> at
            127.0.0.1:5000, add this block to its service definition. Then start its sidecar with
            <code>lictor connect proxy -sidecar-for ID</code>.
          </Empty>
        {/if}
      {/snippet}
    </Wait>
  {:else if shown === 'intentions'}
    <Wait answer={intentions}>
      {#snippet children(_all)}
        <IntentionTable isFiltered rows={deciding} {namespaces} destination={name} changed={() => intentions.refresh()} />
      {/snippet}
    </Wait>
  {:else}
    <div class="stack routing">
      <section class="stack">
        <h2>Routing</h2>
        <Chain {name} />
      </section>
      <section class="stack">
        <h2>DNS names</h2>
        {#if namespace && proxyDestination}
          <p>Look up this proxy as a mesh endpoint of <a href={to('services', proxyDestination, 'routing')}>{proxyDestination}</a>.</p>
        {:else if splitName(name)?.short.includes('.')}
          <p class="quiet">{name} has no DNS name, because DNS reads the text before its first dot as a tag.</p>
        {:else}
          <dl class="names">
            <dt>Healthy instances</dt><dd><Copy text={dns(dnsName(name, 'service'))} /></dd>
            <dt>In this datacenter</dt><dd><Copy text={dns(dnsName(name, 'service', router.datacenter))} /></dd>
            {#each tags.slice(0, 6) as tag (tag)}<dt>Tagged {tag}</dt><dd><Copy text={dns(tag, dnsName(name, 'service'))} /></dd>{/each}
            {#if proxies.value?.length}
              <dt>Mesh endpoints</dt><dd><Copy text={dns(dnsName(name, 'connect'))} /></dd>
              <dt>Virtual IP</dt><dd><Copy text={dns(dnsName(name, 'virtual'))} /></dd>
            {/if}
            {#if own.value && own.value.DebugConfig.DNSPort > 0}
              <dt>Example query</dt><dd><Copy text={`dig @${location.hostname} -p ${own.value.DebugConfig.DNSPort} ${dns(dnsName(name, 'service'))} SRV`} /></dd>
            {/if}
          </dl>
          {#if namespace}<p class="small quiet">These names resolve only if the Kubernetes namespace {namespace} has qualified names.</p>{/if}
        {/if}
      </section>
    </div>
  {/if}
</Page>

<style>
  .linked {
    margin-bottom: 8px;
  }
  .tabs {
    display: flex;
    gap: 20px;
    margin-bottom: 12px;
    border-bottom: 1px solid var(--line);
    overflow-x: auto;
  }
  .tabs a {
    padding: 6px 0 8px;
    border-bottom: 2px solid transparent;
    color: var(--quiet);
    white-space: nowrap;
  }
  .tabs a[aria-current] {
    border-color: var(--act);
    color: var(--ink);
    font-weight: 500;
  }
  .instances li {
    border-bottom: 1px solid var(--line);
  }
  .head {
    display: grid;
    grid-template-columns: 7rem minmax(0, 1fr) 12rem 10rem 5rem;
    align-items: center;
    gap: 8px;
    min-height: var(--row);
  }
  .head button {
    justify-self: end;
  }
  .id {
    overflow-wrap: anywhere;
  }
  strong {
    font-weight: 500;
  }
  .body {
    display: grid;
    gap: 2px;
    padding: 0 0 12px 7.5rem;
  }
  .next {
    margin-top: 16px;
  }
  .routing {
    gap: 32px;
    padding-top: 8px;
  }
  .names {
    display: grid;
    grid-template-columns: 11rem minmax(0, 1fr);
    gap: 8px;
  }
  dt {
    color: var(--quiet);
  }
  @media (max-width: 60rem) {
    .head {
      grid-template-columns: minmax(0, 1fr) auto;
      gap: 3px 12px;
      padding: 10px 0;
    }
    .id {
      grid-area: 1 / 1;
    }
    .head code {
      grid-area: 2 / 1;
    }
    .head button {
      grid-area: 2 / 2;
    }
    .body {
      padding-left: 0;
    }
    .names {
      grid-template-columns: minmax(0, 1fr);
    }
    dd {
      margin-bottom: 6px;
    }
  }
</style>
