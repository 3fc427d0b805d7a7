<!-- The table cells for one upstream of a sidecar: its local address, intention verdict and healthy endpoints. -->
<script lang="ts">
  import { path } from '../lib/api';
  import { isHealthy, local } from '../lib/explain';
  import { plural } from '../lib/format';
  import { withoutIdentityOnly } from '../lib/instance';
  import { live, SLOW_POLL, type Live } from '../lib/live.svelte';
  import { decide, otherwise, outcome } from '../lib/mesh';
  import { write } from '../lib/route';
  import { router } from '../lib/router.svelte';
  import { activeTarget, allSplits, explainChainPath, targetName, type RouteExplanation } from '../lib/routes';
  import { settings } from '../lib/settings';
  import type { Instance, Intention, Upstream } from '../lib/types';
  import State from './State.svelte';

  type Props = { source: string; upstream: Upstream; intentions: Live<Intention[]> };
  let { source, upstream, intentions }: Props = $props();

  const name = $derived(upstream.DestinationName);
  const datacenter = $derived(upstream.Datacenter || router.datacenter);
  const isRemote = $derived(datacenter !== router.datacenter);
  const isQuery = $derived(upstream.DestinationType === 'prepared_query');

  const endpoints = live<Instance[]>(() => (isQuery ? undefined : { path: path`/v1/health/connect/${name}`, datacenter }));
  // The destination enforces intentions, so its datacenter decides.
  const remoteIntentions = live<Intention[]>(() => (isRemote && !isQuery ? { path: '/v1/connect/intentions', datacenter } : undefined));
  const routing = live<RouteExplanation>(() => (isQuery || isRemote ? undefined : { path: explainChainPath(source, name, datacenter), pollMs: SLOW_POLL }));

  const rules = $derived(isRemote ? remoteIntentions : intentions);
  const healthy = $derived(endpoints.value?.filter(isHealthy).length ?? 0);
  /** The targets that receive the traffic, if routing rules choose them. */
  const targets = $derived.by(() => {
    if (!routing.value || routing.value.IsDefaultChain) return undefined;
    const active = allSplits(routing.value).flatMap((split) => activeTarget(split) ?? []);
    return [...new Map(active.map((target) => [targetName(target), target])).values()];
  });

  function combinedOutcome(visible: Intention[]) {
    const services = targets?.map((target) => target.Service) ?? [name];
    const [first = 'unknown', ...others] = services.map((service) => outcome(decide(visible, source, service, otherwise(rules))));
    return others.every((other) => other === first) ? first : 'by route';
  }
</script>

<td class="cut">
  {#if isQuery}
    {name} <span class="quiet small">prepared query</span>
  {:else}
    <a href={write(settings.path, datacenter, ['services', name, 'instances'])}>{name}</a>
  {/if}
  {#if isRemote}<span class="quiet small">in {datacenter}</span>{/if}
</td>
<td class="wide cut"><code>{local(upstream)}</code></td>
<td>
  {#if isQuery || rules.error}
    <State state="unknown" />
  {:else if rules.value}
    <State state={combinedOutcome(rules.value)} />
  {/if}
</td>
<td>
  {#if targets?.some((target) => target.Healthy === null)}
    <State state="unknown" />
  {:else if targets}
    {const available = $derived(targets.filter((target) => target.Healthy).length)}
    <a href={write(settings.path, datacenter, ['services', name, 'routing'])}>
      <State state={!available ? 'critical' : available < targets.length ? 'warning' : 'passing'} word="{available} of {plural(targets.length, 'target')}" />
    </a>
  {:else if isQuery || endpoints.error || (endpoints.isPart && !endpoints.value?.length)}
    <State state="unknown" />
  {:else if endpoints.value}
    {const total = $derived(withoutIdentityOnly(endpoints.value).length)}
    <State state={!healthy ? 'critical' : healthy < total ? 'warning' : 'passing'} word={total ? `${healthy} of ${total}` : 'none'} />
  {/if}
</td>
