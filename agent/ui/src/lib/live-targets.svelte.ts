import { live, SLOW_POLL } from './live.svelte';
import { router } from './router.svelte';
import { targetFinder, type ResolverEntry, type RouterEntry, type SplitterEntry } from './upstream-targets';

/** Follows the routing config entries while `isNeeded`. The result lists the targets of an upstream. */
export function liveUpstreamTargets(isNeeded = () => true) {
  const entries = <T>(kind: string) => live<T[]>(() => (isNeeded() ? { path: `/v1/config/${kind}`, pollMs: SLOW_POLL } : undefined));
  const routers = entries<RouterEntry>('service-router');
  const splitters = entries<SplitterEntry>('service-splitter');
  const resolvers = entries<ResolverEntry>('service-resolver');
  const findTargets = $derived(targetFinder(routers.value ?? [], splitters.value ?? [], resolvers.value ?? [], router.datacenter));
  return (upstream: string) => findTargets(upstream);
}
