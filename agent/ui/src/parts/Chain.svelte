<!-- The routes that sidecars apply to the traffic for a service, with their weights and targets. -->
<script lang="ts">
  import { path } from '../lib/api';
  import {
    ATTACHED_ROUTES_PATH,
    describeCallers,
    describeLimit,
    describeMatches,
    describeParent,
    routeTitle,
    serviceAddress,
    type AttachedRoute,
    type AttachedRoutesReport,
  } from '../lib/attached-routes';
  import { live, SLOW_POLL } from '../lib/live.svelte';
  import { reference } from '../lib/remote';
  import { router, to, toService } from '../lib/router.svelte';
  import {
    describeGateway,
    describeRetries,
    describeTimeouts,
    explainChainPath,
    hasHttpRoutes,
    targetFix,
    targetHealth,
    targetName,
    type RouteExplanation,
    type Split,
    type Target,
  } from '../lib/routes';
  import Problem from './Problem.svelte';
  import State from './State.svelte';
  import Wait from './Wait.svelte';

  type DiscoveryChain = { Chain: { Targets: Record<string, { Service: string; ConnectTimeout: string }> } };

  const MAX_LISTED_CALLERS = 5;

  let { name }: { name: string } = $props();

  // The source affects only the intention decisions, which this component does not show.
  const answer = live<RouteExplanation>(() => explainChainPath(name, name, router.datacenter));
  const attached = live<AttachedRoutesReport>(() => ({ path: ATTACHED_ROUTES_PATH, params: { service: name }, pollMs: SLOW_POLL }));
  const chain = live<DiscoveryChain>(() => ({ path: path`/v1/discovery-chain/${name}`, pollMs: SLOW_POLL }));
  const connectTimeouts = $derived(new Map(Object.values(chain.value?.Chain.Targets ?? {}).map((one) => [one.Service, one.ConnectTimeout])));

  function targetState(split: Split, target: Target, at: number) {
    if (target.Healthy === null) return { state: 'unknown', word: at ? 'failover' : 'primary' };
    if (target.Problem && at === split.ActiveTarget && target.Healthy) return { state: 'warning', word: 'last resort' };
    if (at === split.ActiveTarget && target.Healthy) return at ? { state: 'warning', word: 'active failover' } : { state: 'ok', word: 'active' };
    return at ? { state: target.Problem ? 'warning' : 'none', word: 'failover' } : { state: 'critical', word: 'unavailable' };
  }
</script>

{#snippet targets(split: Split, isShadowed: boolean)}
  <ul>
    {#each split.Targets as target, at (at)}
      {const timeout = $derived(!target.Peer && !target.Problem && connectTimeouts.get(target.Service))}
      <li class="target">
        <State {...isShadowed ? { state: 'none', word: 'unused' } : targetState(split, target, at)} />
        {#if target.Peer}
          <span>{targetName(target)}</span>
        {:else}
          <a href={toService(reference(target.Service, target.Datacenter))}>{targetName(target)}</a>
        {/if}
        <span class="quiet small">{targetHealth(target)}{timeout ? `, connect timeout ${timeout}` : ''}</span>
        {#each target.Gateways ?? [] as gateway, index (index)}
          <span class={['small', gateway.HealthyInstances === 0 || gateway.Problem ? 'bad' : 'quiet']}>via {describeGateway(gateway)}</span>
          {#if gateway.Fix}<span class="quiet small">Fix: {targetFix(gateway)}</span>{/if}
        {/each}
        {#if target.Fix}<span class="quiet small">Fix: {targetFix(target)}</span>{/if}
      </li>
    {/each}
  </ul>
{/snippet}

{#snippet attachedRoute(route: AttachedRoute)}
  {const callers = $derived(route.UpstreamCallers ?? [])}
  <section aria-label="{routeTitle(route.Route)} on {route.Service.Namespace}/{route.Service.Name}">
    <h3>{routeTitle(route.Route)}</h3>
    <dl class="small">
      <dt>Service</dt><dd>{describeParent(route)}</dd>
      <dt>Callers</dt><dd>{describeCallers(route)}</dd>
    </dl>
    {#each route.Rules ?? [] as rule, index (index)}
      <div>
        <p><span class="quiet">Rule {rule.Name}:</span> {describeMatches(rule)}</p>
        <ul>
          {#if rule.RedirectStatus}
            <li class="split"><strong>100%</strong>redirect with status {rule.RedirectStatus}</li>
          {:else if rule.Backends.some((share) => share.Percent)}
            {#each rule.Backends as share, at (at)}
              <li class="split"><strong>{share.Percent}%</strong><span class={{ bad: !share.Backend }}>{share.Backend || 'invalid backend, status 500'}</span></li>
            {/each}
          {:else}
            <li class="split"><strong>100%</strong><span class="bad">no backend, status 500</span></li>
          {/if}
        </ul>
      </div>
    {/each}
    {#each route.EmptyBackends ?? [] as backend, index (index)}
      <p role="note"><State state="warning" word="No ready endpoint:" /> {serviceAddress(backend)}. Start a pod, or set the backend's weight to 0.</p>
    {/each}
    {#each route.OverriddenEntries ?? [] as entry, index (index)}
      <p role="note">
        <State state="warning" word="Overridden:" />
        the requests of this route skip <a href={to('config', entry.Kind, entry.Name)}>{entry.Kind}/{entry.Name}</a>.
      </p>
    {/each}
    {#if route.ExceededLimit}
      <p role="note"><State state="warning" word="Above a limit:" /> {describeLimit(route.ExceededLimit)}.</p>
    {/if}
    {#if callers.length}
      {const unlisted = $derived(callers.length > MAX_LISTED_CALLERS ? ` and ${callers.length - MAX_LISTED_CALLERS} more` : '')}
      <p role="note">
        <State state="warning" word="Bypassed:" />
        the explicit upstreams of {callers.slice(0, MAX_LISTED_CALLERS).join(', ')}{unlisted} do not follow this route.
      </p>
    {/if}
  </section>
{/snippet}

{#each attached.value?.Routes ?? [] as route, index (index)}{@render attachedRoute(route)}{/each}
{#if attached.value?.IsTruncated}<p class="warn" role="note">Some HTTPRoutes or GRPCRoutes may be missing, because the query reached its time limit.</p>{/if}
<!-- Older agents lack the endpoint. -->
{#if attached.error && attached.error.status !== 404}<Problem error={attached.error} />{/if}
<Wait {answer}>
  {#snippet children(routing)}
    <p class="quiet">
      {#if attached.value?.Routes.length}Explicit upstreams and Service ports without an HTTPRoute or GRPCRoute use the routing below.{/if}
      Protocol: {routing.Protocol}.
      {#if routing.IsDefaultChain && (attached.error || attached.value?.Routes.length === 0)}
        No router, splitter or resolver applies. To add one, create a <a href={to('config')}>config entry</a>.
      {:else if routing.Routes.length > 1}
        Each request takes the first route that matches.
      {/if}
    </p>
    {#each routing.Routes as route (route.Name)}
      {const title = $derived(route.Name === 'default' ? 'Default route' : `Route ${route.Name}`)}
      <section aria-label={title}>
        {#if hasHttpRoutes(routing)}
          <h3>{title}: {route.Conditions || (routing.Routes.length > 1 ? 'all remaining requests' : 'all requests')}</h3>
        {:else}
          <h3>All connections</h3>
        {/if}
        {#if route.ShadowedBy}
          <p role="note">
            <State state={route.Name === 'default' ? 'none' : 'warning'} word="Unreachable:" />
            route {route.ShadowedBy} takes all requests of this route.
          </p>
        {/if}
        <ul>
          {#each route.Splits as split, at (at)}
            <li class="split"><strong>{split.Percent}%</strong>{@render targets(split, !!route.ShadowedBy)}</li>
          {/each}
        </ul>
        {#if hasHttpRoutes(routing)}
          <dl class="small">
            {#if route.PrefixRewrite}<dt>Path rewrite</dt><dd>replaces the matched path with <code>{route.PrefixRewrite}</code></dd>{/if}
            <dt>Timeouts</dt><dd>{describeTimeouts(route)}</dd>
            <dt>Retries</dt><dd>{describeRetries(route)}</dd>
          </dl>
        {/if}
      </section>
    {/each}
    {#if routing.IsTruncated}
      <p class="warn" role="note">
        More routes or splits apply than this page can list. The <a href={to('config')}>config entries</a> contain all of them.
      </p>
    {/if}
  {/snippet}
</Wait>

<style>
  section {
    display: grid;
    gap: 8px;
    padding: 10px 14px;
    border: 1px solid var(--line);
    border-radius: var(--radius);
    background: var(--ground);
    overflow-wrap: anywhere;
  }
  h3,
  strong {
    margin: 0;
    font-size: inherit;
    font-weight: 600;
  }
  ul {
    display: grid;
    gap: 4px;
  }
  .split,
  dl {
    display: grid;
    grid-template-columns: min(6rem, 22%) minmax(0, 1fr);
    align-items: baseline;
    gap: 2px 8px;
  }
  .target {
    display: flex;
    flex-wrap: wrap;
    align-items: baseline;
    gap: 0 10px;
  }
  dt {
    color: var(--quiet);
  }
</style>
