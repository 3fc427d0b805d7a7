<script lang="ts">
  import { untrack } from 'svelte';

  import { changes, failures, noticed, type Failure } from '../lib/changes.svelte';
  import { FAILING, findings } from '../lib/findings';
  import { count, keyOf, plural, span, until } from '../lib/format';
  import { withoutPodProxyChecks } from '../lib/instance';
  import { link } from '../lib/link.svelte';
  import { live, type Live } from '../lib/live.svelte';
  import { liveReplication } from '../lib/live-replication.svelte';
  import { liveUpstreamTargets } from '../lib/live-targets.svelte';
  import { followTraffic, SLOW_INTERVAL_MS, traffic } from '../lib/live-traffic.svelte';
  import { distinctNames, edges, fold, isOverflow, isProxy, otherwise, sentence, worst } from '../lib/mesh';
  import { verdictOf } from '../lib/proxy-problems';
  import { describeReference, isRemote, reference } from '../lib/remote';
  import { router, to, toQuery, toTopology } from '../lib/router.svelte';
  import { needsLogin, session } from '../lib/session.svelte';
  import { destinationOf, EMPTY_TARGETS_PATH, pairKey, rowKey, rowPairKey, type EmptyTarget } from '../lib/traffic';
  import { describeEmptyTarget } from '../lib/traffic-text';
  import type { Check, ClusterHealth, Intention, Node, Roots, Self, Summary } from '../lib/types';
  import { label, UNAPPLIED, type Unapplied } from '../lib/unapplied';
  import Bundle from '../parts/Bundle.svelte';
  import Copy from '../parts/Copy.svelte';
  import Empty from '../parts/Empty.svelte';
  import LoginPrompt from '../parts/LoginPrompt.svelte';
  import Output from '../parts/Output.svelte';
  import Page from '../parts/Page.svelte';
  import Picture from '../parts/Picture.svelte';
  import Problem from '../parts/Problem.svelte';
  import ProxyProblems from '../parts/ProxyProblems.svelte';
  import ReplicationProblem from '../parts/ReplicationProblem.svelte';
  import State from '../parts/State.svelte';
  import TrafficNotes from '../parts/TrafficNotes.svelte';
  import TrafficProblem from '../parts/TrafficProblem.svelte';

  /** Failing checks beyond these are on the pages of their services. */
  const MAX_CHECKS = 12;

  /** Further unapplied entries are marked on the page of config entries. */
  const MAX_UNAPPLIED = 5;

  /** Further denied upstreams are listed on the topology page. */
  const MAX_DENIED = 5;

  /** The limit for each of failing rows, denied rows and empty targets. */
  const MAX_TRAFFIC_ITEMS = 5;

  /** Of more connections the picture has a page of its own. */
  const MAX_LINES = 24;

  const services = live<Summary[]>(() => '/v1/internal/ui/services');
  const checks = live<Check[]>(() => FAILING);
  const nodes = live<Node[]>(() => '/v1/catalog/nodes');
  const servers = live<ClusterHealth>(() => '/v1/operator/autopilot/health');
  const intentions = live<Intention[]>(() => '/v1/connect/intentions');
  const findTargets = liveUpstreamTargets();
  const roots = live<Roots>(() => '/v1/connect/ca/roots');
  const own = live<Self>(() => '/v1/agent/self?diagnosis');
  const report = live<Unapplied>(() => UNAPPLIED);
  const targets = live<EmptyTarget[]>(() => ({ path: EMPTY_TARGETS_PATH, pollMs: SLOW_INTERVAL_MS }));
  const replication = liveReplication();
  followTraffic(() => ({ intervalMs: SLOW_INTERVAL_MS }));

  const all = $derived(services.value?.filter((one) => !isProxy(one)) ?? []);
  const rank = (check: Check) => Number(check.Status !== 'critical');
  const broken = $derived(withoutPodProxyChecks(checks.value ?? []).sort((a, b) => rank(a) - rank(b)));
  const found = $derived(findings(own.value, servers.value, roots.value, link.now));
  const unapplied = $derived(report.value?.Entries ?? []);
  /** The agent reports no insecure settings in dev mode, and none for listeners on loopback. */
  const security = $derived.by(() => {
    const config = own.value?.DebugConfig;
    if (!config) return '';
    if (config.DevMode) return 'This agent runs in dev mode, which is not secure.';
    if (!own.value?.Diagnosis) return '';
    return config.ACLsEnabled ? 'No insecure settings were found.' : 'ACLs are disabled.';
  });
  const failing = $derived(all.filter((one) => worst(one) === 'critical').length);
  const warned = $derived(all.filter((one) => worst(one) === 'warning').length);
  const lostNodes = $derived(broken.filter((check) => check.CheckID === 'serfHealth').length);
  const leader = $derived(servers.value?.Servers.find((server) => server.Leader));
  const root = $derived(roots.value?.Roots.find((root) => root.Active));
  const denies = $derived(intentions.value?.filter((one) => one.Action === 'deny').length ?? 0);

  const mesh = $derived(edges(all, intentions.value ?? [], otherwise(intentions), findTargets, '', traffic.pairs, replication.isSecondary));
  // Behind a wildcard listener, intentions deny backends on purpose. A gateway's denied calls still appear as traffic.
  const gateways = $derived(new Set(all.filter((one) => one.Backends).map((one) => one.Name)));
  const denied = $derived(mesh.filter((edge) => edge.isDeclared && !isRemote(edge.from) && !gateways.has(edge.from) && edge.decision.allows === false));
  const failingRows = $derived(traffic.rows.filter((row) => row.Status === 'failing').sort((a, b) => b.Errors - a.Errors));
  const deniedUpstreams = $derived(new Set(denied.map((edge) => pairKey(edge.from, edge.to))));
  const deniedRows = $derived(traffic.rows.filter((row) => row.Status === 'denied' && !deniedUpstreams.has(rowPairKey(row))));
  const emptyTargets = $derived(targets.value ?? []);
  const replicationProblems = $derived(replication.report?.Problems ?? []);
  const hasProblems = $derived([broken, found, denied, unapplied, failingRows, emptyTargets, replicationProblems, traffic.problems].some((list) => list.length));
  const failingSidecars = $derived(services.value?.filter((one) => isProxy(one) && worst(one) === 'critical').length ?? 0);
  const isLoginRequired = $derived(needsLogin(services) && !nodes.value?.length);
  const isFiltered = $derived([services, checks, nodes, intentions].some((list) => list.isPart) || servers.error?.status === 403);

  /** Formats the length of a list. A list that ACLs have filtered does not show the real total. */
  function total(list: Live<unknown[]>, length = list.value?.length ?? 0) {
    if (!list.value) return list.error ? 'Unavailable' : '–';
    if (!list.isPart) return count(length);
    return length ? `${count(length)} visible` : 'Hidden';
  }

  /** Names or counts the services that have a proxy problem with this verdict. Empty if there are none. */
  function affected(verdict: string) {
    const names = distinctNames(traffic.problems.filter((problem) => verdictOf(problem) === verdict).map((problem) => problem.Service));
    return names.length > 1 ? plural(names.length, 'service') : (names[0] ?? '');
  }

  const headline = $derived.by(() => {
    if (!services.value || isLoginRequired) return 'Overview';
    if (!all.length) return services.isPart ? 'ACLs hide all services' : 'No services are registered yet';
    const visible = plural(all.length, services.isPart ? 'visible service' : 'service');
    if (failing) return `${count(failing)} of ${visible} ${failing === 1 ? 'is' : 'are'} critical`;
    if (affected('broken')) return `Proxies of ${affected('broken')} are broken`;
    if (failingRows.length) {
      const destination = traffic.failingDestinations.size === 1 ? describeReference(destinationOf(failingRows[0]!)) : plural(traffic.failingDestinations.size, 'service');
      return `Traffic to ${destination} is failing`;
    }
    if (affected('unknown')) return `The proxy status of ${affected('unknown')} is unknown`;
    if (warned) return `${count(warned)} of ${visible} ${warned === 1 ? 'has' : 'have'} warnings`;
    const passing = all.length === 1 ? `${visible} passes its checks` : `All ${visible} pass their checks`;
    if (failingSidecars) return `${passing}, but ${plural(failingSidecars, 'sidecar is', 'sidecars are')} critical`;
    if (replicationProblems.some((problem) => problem.IsError)) return `${passing}, but replication is failing`;
    if (denied.length) return `${passing}, but ${plural(denied.length, 'upstream is', 'upstreams are')} denied`;
    if (emptyTargets.length) return `${passing}, but ${plural(emptyTargets.length, 'route target has', 'route targets have')} no healthy instance`;
    if (affected('warning')) return `${passing}, but proxies of ${affected('warning')} have warnings`;
    if (traffic.state.kind === 'failed') return `${passing}, but the proxy status is unknown`;
    return traffic.state.kind === 'loading' ? 'Overview' : passing;
  });
  let since = $state.raw<Map<string, Failure>>();

  $effect(() => {
    const value = services.value;
    if (value) untrack(() => changes.take(value, router.datacenter, session.token));
  });
  $effect(() => {
    const value = checks.value;
    untrack(() => (since = value && failures(since, value, noticed())));
  });
  $effect(() => () => changes.pause());
</script>

{#snippet noProblems()}
  {#if services.value && !all.length && !services.isPart}
    <Empty title="Register your first service" command="lictor services register -name web -port 8080">
      Run <code>lictor demo</code> to start an example mesh, or register your own service:
    </Empty>
  {:else if checks.error}
    <p class="warn">Health checks are unavailable.</p>
  {:else if checks.value && isFiltered}
    <p class="quiet">No problems are visible, but ACLs may hide some.</p>
  {:else if checks.value && (intentions.value || intentions.error)}
    <p class="quiet">
      All health checks are passing. {security}
    </p>
  {/if}
{/snippet}

{#snippet dashboard()}
  {#if isFiltered}<LoginPrompt isPartial />{/if}
  {#if services.error}<Problem error={services.error} />{/if}
  <Bundle services={all} />
  <dl class="figures">
    <div>
      <dt><a href={to('servers')}>Servers</a></dt>
      {#if servers.value}
        <dd class={{ bad: !servers.value.Healthy }}>
          {servers.value.Servers.filter((server) => server.Healthy).length} of {servers.value.Servers.length} healthy
        </dd>
        <dd class="quiet small">
          {leader ? `Leader: ${leader.Name}` : 'No leader'}
        </dd>
        <dd class="quiet small">Failure tolerance: {servers.value.FailureTolerance}</dd>
      {:else}<dd class="quiet">{servers.error ? (servers.error.status === 403 ? 'Hidden' : 'Unavailable') : '–'}</dd>{/if}
    </div>
    <div>
      <dt><a href={to('nodes')}>Nodes</a></dt>
      <dd>{total(nodes)}</dd>
      <dd class={['small', { bad: lostNodes, quiet: !lostNodes }]}>
        {lostNodes ? `${lostNodes} unreachable` : checks.value && !checks.isPart && !nodes.isPart ? 'All reachable' : ''}
      </dd>
    </div>
    <div>
      <dt><a href={to('services')}>Services</a></dt>
      <dd>{total(services, all.length)}</dd>
      <dd class="quiet small">
        {#if all.length}
          {all.filter((one) => one.ConnectedWithProxy || one.TerminatingGateways).length} in the mesh, {plural(all.reduce((sum, one) => sum + one.InstanceCount, 0), 'instance')}
        {/if}
      </dd>
    </div>
    <div>
      <dt><a href={to('intentions')}>Intentions</a></dt>
      <dd>{total(intentions)}</dd>
      {#if intentions.defaultPolicy}<dd class={['small', intentions.defaultPolicy === 'allow' ? 'warn' : 'quiet']}>Default: {intentions.defaultPolicy}</dd>{/if}
      {#if denies}<dd class="quiet small">{plural(denies, 'deny intention')}</dd>{/if}
    </div>
    <div>
      <dt><a href={to('certificates')}>Certificates</a></dt>
      {#if root}
        {const left = $derived(until(root.NotAfter, link.now))}
        <dd class={{ bad: left <= 0 }}>Root CA {left > 0 ? 'valid' : 'expired'}</dd>
        <dd class="quiet small">{left > 0 ? `Expires in ${span(left)}` : `Expired ${span(left)} ago`}</dd>
      {:else}<dd class="quiet">{roots.error ? 'Unavailable' : '–'}</dd>{/if}
    </div>
  </dl>

  {#if mesh.length}
    <section class="mesh">
      <div class="line spread">
        <h2>Service graph</h2>
        <a href={to('topology')} class="small">
          {plural(mesh.length, 'connection')}{#if denied.length}, <span class="bad">{denied.length} denied</span>{/if}
        </a>
      </div>
      {#if mesh.length <= MAX_LINES}
        <div class="pane"><Picture services={new Map(services.value?.map((one) => [fold(one.Name), one]))} edges={mesh} choose={(edge) => router.go(isOverflow(edge.to) ? to('topology') : toTopology(isRemote(edge.to) ? edge.from : edge.to))} /></div>
      {/if}
    </section>
  {/if}

  <div class="columns">
    <section>
      <h2>Needs attention</h2>
      <TrafficNotes services={[]} />
      <ProxyProblems problems={traffic.problems} hasLinks />
      {#if hasProblems || deniedRows.length}
        <ul class="list">
          {#each failingRows.slice(0, MAX_TRAFFIC_ITEMS) as row (rowKey(row))}
            <li><TrafficProblem {row} /></li>
          {/each}
          {#each emptyTargets.slice(0, MAX_TRAFFIC_ITEMS) as target, at (at)}
            <li>
              <p class="line">
                <State state="critical" word="no healthy instance" />
                <a href={to('services', target.Upstream, 'routing')}>{target.Subset ? `subset ${target.Subset} of ` : ''}{describeReference(reference(target.Service, target.Datacenter))}</a>
              </p>
              <p class="small">{describeEmptyTarget(target)}</p>
            </li>
          {/each}
          {#each replicationProblems as problem, at (at)}
            <li><ReplicationProblem {problem}><a href={to('servers')}>All datacenters</a></ReplicationProblem></li>
          {/each}
          {#each found as one, at (at)}
            <li>
              <State state={one.verdict} word={one.subject} />
              <p>{one.text}</p>
              {#if one.mend}<Copy text={one.mend} />{/if}
            </li>
          {/each}
          {#each broken.slice(0, MAX_CHECKS) as check (keyOf(check.Node, check.CheckID))}
            {const at = $derived(since?.get(keyOf(check.Node, check.CheckID))?.at)}
            <li>
              <p class="line">
                <State state={check.Status} />
                {#if check.ServiceName}
                  <a href={to('services', check.ServiceName, 'instances')}>{check.ServiceName}</a> on
                {/if}
                <a href={to('nodes', check.Node)}>{check.Node}</a>
                {#if at}<span class="quiet small">for {span((link.now - at) / 1000)}</span>{/if}
              </p>
              <p class="small">{check.Name}</p>
              <Output {check} isShort />
            </li>
          {/each}
          {#each denied.slice(0, MAX_DENIED) as { from, to: upstream, decision } (keyOf(from, upstream))}
            <li>
              <p class="line">
                <State state="deny" word="upstream denied" />
                <a href={to('services', from, 'topology')}>{from} → {describeReference(upstream)}</a>
              </p>
              <p class="small">{decision.by ? `Matching intention: ${sentence(decision.by)}` : 'No intention matches, and the default policy is deny.'}</p>
            </li>
          {/each}
          {#each deniedRows.slice(0, MAX_TRAFFIC_ITEMS) as row (rowKey(row))}
            <li><TrafficProblem {row} /></li>
          {/each}
          {#each unapplied.slice(0, MAX_UNAPPLIED) as entry (keyOf(entry.Kind, entry.Name))}
            <li>
              <p class="line">
                <State state="warning" word={label(entry)} />
                <a href={to('config', entry.Kind, entry.Name)}>{entry.Kind}/{entry.Name}</a>
              </p>
              <p class="small">{entry.Warning}</p>
            </li>
          {/each}
        </ul>
        {#if failingRows.length > MAX_TRAFFIC_ITEMS}
          <p><a href={toQuery('topology', { failing: 'failing' })}>Show all failing traffic</a></p>
        {/if}
        {#if emptyTargets.length > MAX_TRAFFIC_ITEMS}
          <p>{count(emptyTargets.length)} route targets have no healthy instance. To list them, run <code>lictor doctor</code>.</p>
        {/if}
        {#if deniedRows.length > MAX_TRAFFIC_ITEMS}
          <p><a href={toQuery('topology', { denied: 'denied' })}>Show all denied traffic</a></p>
        {/if}
        {#if denied.length > MAX_DENIED}
          <p><a href={toQuery('topology', { denied: 'denied' })}>{count(denied.length)} upstreams are denied</a></p>
        {/if}
        {#if unapplied.length > MAX_UNAPPLIED}
          <p><a href={to('config')}>{count(unapplied.length)} config entries are not fully applied</a></p>
        {/if}
        {#if broken.length > MAX_CHECKS}
          <p><a href={`${to('services')}?state=critical`}>{broken.length - MAX_CHECKS} more checks are failing</a></p>
        {/if}
      {/if}
      {#if !hasProblems && traffic.state.kind !== 'loading'}{@render noProblems()}{/if}
    </section>
    <section>
      <h2>Recent changes</h2>
      {#if changes.seen.length}
        <ul class="list">
          {#each changes.seen.slice(0, 10) as change, at (at)}
            <li class="line spread">
              <span><span class="mark"><State state={change.state} word="" /></span><a href={to('services', change.name, 'instances')}>{change.name}</a> {change.text}</span>
              <span class="quiet small">{change.at ? `${span((link.now - change.at) / 1000)} ago` : 'while this tab was hidden'}</span>
            </li>
          {/each}
        </ul>
      {:else}
        <p class="quiet">No changes since you opened this page.</p>
      {/if}
    </section>
  </div>
{/snippet}

<Page title={headline}>
  {#if isLoginRequired}<LoginPrompt />{:else}{@render dashboard()}{/if}
</Page>

<style>
  .figures {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(10rem, 1fr));
    gap: 16px 24px;
    padding: 16px 0 18px;
    border-bottom: 1px solid var(--line);
  }
  dt {
    font-size: var(--small);
    font-weight: 500;
  }
  dt + dd {
    font-size: var(--large);
    font-weight: 600;
  }
  .mesh {
    margin-top: 20px;
  }
  .pane {
    overflow-x: auto;
  }
  .columns {
    display: grid;
    grid-template-columns: minmax(0, 3fr) minmax(0, 2fr);
    gap: 32px;
    margin-top: 24px;
  }
  section {
    display: grid;
    align-content: start;
    gap: 8px;
  }
  .list li {
    padding: 9px 0;
    border-bottom: 1px solid var(--line);
  }
  .mark {
    margin-right: 8px;
  }
  .list li:last-child {
    border: 0;
  }
  @media (max-width: 60rem) {
    .columns {
      grid-template-columns: minmax(0, 1fr);
    }
  }
</style>
