<!-- One service instance: its address, health checks, upstreams and sidecar. -->
<script lang="ts">
  import { path } from '../lib/api';
  import { keyOf } from '../lib/format';
  import { isGateway } from '../lib/gateways';
  import { addressOf, isIdentityOnly, serviceStatus } from '../lib/instance';
  import { live } from '../lib/live.svelte';
  import { followTraffic, SLOW_INTERVAL_MS, traffic } from '../lib/live-traffic.svelte';
  import { isProxy } from '../lib/mesh';
  import { to } from '../lib/router.svelte';
  import type { Check, Instance, Intention, Node } from '../lib/types';
  import Checks from '../parts/Checks.svelte';
  import LoginPrompt from '../parts/LoginPrompt.svelte';
  import Page from '../parts/Page.svelte';
  import ProxyProblems from '../parts/ProxyProblems.svelte';
  import SidecarReport from '../parts/SidecarReport.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';
  import UpstreamRow from '../parts/UpstreamRow.svelte';
  import Wait from '../parts/Wait.svelte';

  type Service = Instance['Service'];

  let { name, node, id }: { name: string; node: string; id: string } = $props();

  const catalog = live<{ Node: Node | null; Services: Service[] | null }>(() => ({
    path: path`/v1/catalog/node-services/${node}`,
    params: { 'merge-central-config': true },
  }));
  const checks = live<Check[]>(() => path`/v1/health/node/${node}`);

  const services = $derived(catalog.value?.Services ?? []);
  const service = $derived(services.find((one) => one.ID === id));
  const proxies = $derived(services.filter(({ Kind = '' }) => isProxy({ Kind })));
  // If the instance is itself a sidecar, the page shows that sidecar's upstreams and report.
  const sidecar = $derived(proxies.find((one) => one.ID === id) ?? proxies.find((one) => one.Proxy?.DestinationServiceID === id));
  const upstreams = $derived(sidecar?.Proxy?.Upstreams ?? []);
  const shownChecks = $derived(checks.value?.filter(({ ServiceID }) => !ServiceID || ServiceID === id || ServiceID === sidecar?.ID));

  const intentions = live<Intention[]>(() => (upstreams.length ? '/v1/connect/intentions' : undefined));

  const proxyId = $derived(service && isGateway(service) ? id : sidecar?.ID);
  const identity = $derived(sidecar?.Proxy?.DestinationServiceName ?? name);
  const nodeName = $derived(catalog.value?.Node?.Node ?? node);
  followTraffic(() => (proxyId ? { service: identity, intervalMs: SLOW_INTERVAL_MS } : undefined));

  function healthOf(one: Service) {
    const state = serviceStatus(one, checks.value);
    return proxyId && (state === 'passing' || state === 'warning') ? traffic.proxyHealth(identity, nodeName, proxyId, state) : { state };
  }
</script>

{#snippet upstreamSection(proxy: Service)}
  <section>
    <h2>Upstreams</h2>
    {#if upstreams.length}
      <Table
        label="Upstreams"
        rows={upstreams.map((upstream, index) => ({ upstream, index }))}
        key={({ upstream, index }) => keyOf(upstream.DestinationName, String(index))}
        columns={[
          { title: 'Service' },
          { title: 'Local address', class: 'wide' },
          { title: 'Intention', width: 'min(10rem, 28vw)' },
          { title: 'Healthy endpoints', width: 'min(10rem, 24vw)' },
        ]}
      >
        {#snippet row({ upstream })}
          <UpstreamRow source={proxy.Proxy?.DestinationServiceName ?? name} {upstream} {intentions} />
        {/snippet}
      </Table>
    {/if}
    {#if proxy.Proxy?.Mode === 'transparent'}
      <p class="quiet">This sidecar is a transparent proxy. It can reach any service that intentions allow, without an explicit upstream.</p>
    {:else if !upstreams.length && proxy.Meta?.['k8s-cluster']}
      <p class="quiet">This pod declares its upstreams in the <code>connect-service-upstreams</code> annotation, which this page cannot read.</p>
    {:else if !upstreams.length}
      <p class="quiet">This sidecar has no upstreams.</p>
    {/if}
  </section>
{/snippet}

<Page title={id} above={[[to('services'), 'Services'], [to('services', name, 'instances'), name]]}>
  {#snippet about()}Service instance on node <a href={to('nodes', node)}>{node}</a>{/snippet}
  <ProxyProblems problems={traffic.problems.filter((problem) => problem.Node === nodeName && problem.ProxyID === proxyId)} />
  <Wait answer={catalog}>
    {#snippet children({ Node: host })}
      {#if host && service}
        <div class="stack">
          <dl class="facts">
            <dt>Status</dt><dd><State {...healthOf(service)} /></dd>
            <dt>Address</dt><dd><code>{addressOf(host, service)}</code></dd>
            {#if sidecar && sidecar.ID !== id}
              <dt>Sidecar status</dt><dd><State {...healthOf(sidecar)} /></dd>
              <dt>Sidecar address</dt><dd><code>{addressOf(host, sidecar)}</code></dd>
            {/if}
            {#if service.Tags?.length}<dt>Tags</dt><dd>{service.Tags.join(', ')}</dd>{/if}
            {#each Object.entries(service.Meta ?? {}) as [key, value] (key)}<dt>Metadata: {key}</dt><dd>{value || '–'}</dd>{/each}
          </dl>
          <section>
            <h2>Health checks</h2>
            {#if isIdentityOnly(service)}
              <p class="quiet">
                This pod has the identity of {service.Proxy?.DestinationServiceName} but is not an instance of it. Its check is always critical, which
                keeps the pod out of DNS and upstreams. This is not a failure.
              </p>
            {:else if shownChecks?.length}
              <Checks checks={shownChecks} />
            {:else if shownChecks}
              <p class="quiet">This instance has no health checks.</p>
            {/if}
          </section>
          {#if sidecar}{@render upstreamSection(sidecar)}{/if}
          <section>
            <h2>{isGateway(service) ? 'Gateway' : 'Sidecar'}</h2>
            {#if isGateway(service)}
              <SidecarReport {node} {id} noun="gateway" />
            {:else if sidecar}
              <SidecarReport {node} id={sidecar.ID} />
            {:else}
              <p class="quiet">{catalog.isPart ? 'No sidecar is visible for this instance.' : 'This instance has no sidecar.'}</p>
            {/if}
          </section>
        </div>
      {:else if catalog.isPart}
        <LoginPrompt />
      {:else}
        <p>This instance is not registered. <a href={to('services', name, 'instances')}>See all instances of {name}</a></p>
      {/if}
    {/snippet}
  </Wait>
</Page>

<style>
  .stack {
    gap: 28px;
  }
  .facts {
    overflow-wrap: anywhere;
  }
</style>
