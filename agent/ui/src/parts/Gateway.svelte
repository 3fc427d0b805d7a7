<!-- The listeners, routes, status conditions and instance reports of an ingress gateway or an API gateway. -->
<script lang="ts">
  import { path } from '../lib/api';
  import { describeCommand } from '../lib/gateway-findings';
  import {
    backendName,
    describeJwt,
    describeMatch,
    describeSplits,
    GATEWAYS_PATH,
    isHealthyCondition,
    kindName,
    ownResponse,
    protocolName,
    routeEntry,
    splitNote,
    type EntryStatus,
    type GatewayReport,
    type GatewayRoute,
  } from '../lib/gateways';
  import { live } from '../lib/live.svelte';
  import { traffic } from '../lib/live-traffic.svelte';
  import { fold } from '../lib/mesh';
  import { effectOf, verdictOf } from '../lib/proxy-problems';
  import { to, toService } from '../lib/router.svelte';
  import type { Instance } from '../lib/types';
  import Conditions from './Conditions.svelte';
  import Copy from './Copy.svelte';
  import GatewayReports from './GatewayReports.svelte';
  import State from './State.svelte';
  import Wait from './Wait.svelte';

  const POLL_MS = 5000;

  let { name, instances }: { name: string; instances: Instance[] | undefined } = $props();

  const report = live<GatewayReport>(() => ({ path: GATEWAYS_PATH, params: { name }, pollMs: POLL_MS }));
  const gateway = $derived(report.value?.Gateways[0]);
  const hasStatus = $derived(gateway?.Kind === 'api-gateway' && gateway.HasEntry);
  const entry = live<{ Status?: EntryStatus }>(() => (hasStatus ? { path: path`/v1/config/api-gateway/${name}`, pollMs: POLL_MS } : undefined));

  // The report has the unhealthy conditions, including those of routes.
  const healthy = $derived((entry.value?.Status?.Conditions ?? []).filter(isHealthyCondition));
  const conditions = $derived([...(report.value?.Problems ?? []), ...healthy.map((Condition) => ({ Condition }))]);
  const denied = $derived(new Set(gateway?.Backends.filter((one) => one.DeniedTarget).map((one) => fold(one.Service))));
</script>

{#snippet routeRow(route: GatewayRoute)}
  <tr>
    <td>{route.Hosts.join(', ') || '–'}</td>
    <td>
      {#if route.Name}
        <div>{#if gateway?.KubernetesGateway}{route.Name}{:else}<a href={to('config', 'http-route', routeEntry(route))}>{route.Name}</a>{/if}</div>
      {/if}
      <p>{describeMatch(route)}</p>
      {#if route.Listener.PassesTLSThrough}<p class="quiet small">TLS passes through</p>{/if}
      {#if route.Listener.RequiresClientCertificate}<p class="quiet small">Requires a client certificate</p>{/if}
      {#if describeJwt(route)}<p class="quiet small">Requires {describeJwt(route)}</p>{/if}
      {#each route.AccessRules ?? [] as rule, at (at)}<p class="quiet small">Access: {rule}</p>{/each}
    </td>
    <td>
      {#if ownResponse(route)}
        <span class={{ bad: !route.RedirectStatus }}>{ownResponse(route)}</span>
      {:else}
        {#each route.Splits as split, index (index)}
          <p>
            {#if split.IsOutsideMesh || split.ErrorStatus}{backendName(split)}{:else}<a href={toService(split.Service)}>{split.Service}</a>{/if}{splitNote(split, route.Listener)}
            {#if split.IsOutsideMesh && !split.ErrorStatus}<State state="outside mesh" word="outside the mesh: no mTLS or intentions" />{/if}
            {#if denied.has(fold(split.Service))}<State state="deny" word="denied" />{/if}
          </p>
        {/each}
        {#if route.Mirrors}<p class="quiet small">Copies go to {describeSplits(route.Mirrors, route.Listener)}</p>{/if}
      {/if}
    </td>
  </tr>
{/snippet}

<Wait answer={report}>
  {#snippet children({ IsTruncated: isTruncated })}
    {#if gateway}
      <div class="stack">
        {#if gateway.KubernetesGateway}
          {const { Namespace: namespace, Name: object } = $derived(gateway.KubernetesGateway)}
          <div>
            <p>The Kubernetes Gateway {namespace}/{object} defines the listeners. Objects such as HTTPRoutes define the routes. To see its status, run:</p>
            <Copy text={describeCommand('gateway', gateway.KubernetesGateway)} />
          </div>
        {:else if gateway.HasEntry}
          <p>This {kindName(gateway.Kind)} has the config entry <a href={to('config', gateway.Kind, name)}>{gateway.Kind}/{name}</a>.</p>
        {:else}
          <p>{name} has no listeners. <a href={to('config', gateway.Kind, 'new')}>Write an {gateway.Kind} entry</a> with this name.</p>
        {/if}
        {#if gateway.AreRoutesHidden}<p class="warn">The listeners and routes need a token with <code>mesh:read</code>.</p>{/if}
        {#each gateway.Listeners as listener (listener.Port)}
          {const routes = $derived(gateway.Routes.filter((route) => route.Listener.Port === listener.Port))}
          {const problem = $derived(traffic.problemsOf(name)?.find(({ Port }) => Port === listener.Port))}
          <section>
            <h2>Port {listener.Port} ({protocolName(listener)})</h2>
            {#if problem}<p class="line"><State state={verdictOf(problem)} /> An instance {effectOf(problem)}.</p>{/if}
            {#if listener.RedirectsToHTTPS}<p class="quiet">Requests without TLS are redirected to HTTPS.</p>{/if}
            {#if routes.length}
              <table aria-label="Routes on port {listener.Port}">
                <thead><tr><th scope="col">Hosts</th><th scope="col">Route</th><th scope="col">Backends</th></tr></thead>
                <tbody>{#each routes as route, index (index)}{@render routeRow(route)}{/each}</tbody>
              </table>
            {:else if !listener.RedirectsToHTTPS && !isTruncated}
              <p class="quiet">No route of this listener is visible.</p>
            {/if}
          </section>
        {/each}
        {#if isTruncated}<p class="quiet">Some routes are not shown. <code>lictor explain</code> lists the routes to one service.</p>{/if}
        {#if conditions.length}<section><h2>Configuration status</h2><Conditions rows={conditions} /></section>{/if}
        <GatewayReports {name} kind={gateway.Kind} {instances} isKubernetes={!!gateway.KubernetesGateway} />
      </div>
    {:else}
      <p class="quiet">{report.isPart ? `No gateway ${name} is visible to your token.` : `${name} is not a gateway.`}</p>
    {/if}
  {/snippet}
</Wait>

<style>
  .stack {
    gap: 28px;
    padding-top: 8px;
  }
  td {
    padding-block: 8px;
    vertical-align: baseline;
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
