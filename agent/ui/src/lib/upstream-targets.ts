// Finds the services that receive the traffic for an upstream name. The intentions of those services decide,
// not those of the name. Pages with many services use this, because asking the servers takes one request per name.

import { fold } from './mesh';
import { datacenterOf, reference, serviceOf } from './remote';

type Reference = { Service?: string; ServiceSubset?: string };
type RouterRoute = { Match?: { HTTP?: Record<string, unknown> }; Destination?: Reference };

export type RouterEntry = { Name: string; Routes?: RouterRoute[] | null };
export type SplitterEntry = { Name: string; Splits?: (Reference & { Weight?: number })[] | null };
export type ResolverEntry = { Name: string; Redirect?: Reference & { Datacenter?: string } };

const byName = <T extends { Name: string }>(entries: T[]) => new Map(entries.map((entry) => [fold(entry.Name), entry]));

const matchesAll = (route: RouterRoute) => Object.entries(route.Match?.HTTP ?? {}).every(([name, value]) => name === 'PathPrefix' && value === '/');

/** Returns a function that lists the primary targets of an upstream. It omits failover targets.
    The upstream and the targets are references (remote.ts), as seen from `ownDatacenter`. */
export function targetFinder(routerEntries: RouterEntry[], splitterEntries: SplitterEntry[], resolverEntries: ResolverEntry[], ownDatacenter: string) {
  const [routers, splitters, resolvers] = [byName(routerEntries), byName(splitterEntries), byName(resolverEntries)];

  function followRedirects(service: string) {
    const visited = new Set<string>();
    let datacenter = '';
    while (!visited.has(fold(service))) {
      visited.add(fold(service));
      const redirect = resolvers.get(fold(service))?.Redirect;
      service = redirect?.Service || service;
      datacenter = redirect?.Datacenter || datacenter;
    }
    return reference(service, datacenter);
  }

  function followSplits({ Service, ServiceSubset }: Reference, owner: string, visited: Set<string>): string[] {
    const service = Service || owner;
    const splits = ServiceSubset ? undefined : splitters.get(fold(service))?.Splits;
    if (!splits) return [followRedirects(service)];
    if (visited.has(fold(service))) return [];
    visited.add(fold(service));
    return splits
      .filter((split) => split.Weight)
      .flatMap((split) => (fold(split.Service || service) === fold(service) ? [followRedirects(service)] : followSplits(split, service, visited)));
  }

  return (dialed: string) => {
    const upstream = serviceOf(dialed);
    const routes = [...(routers.get(fold(upstream))?.Routes ?? []), {}];
    const reachable: RouterRoute[] = routes.slice(0, routes.findIndex(matchesAll) + 1);
    const visited = new Set<string>();
    const targets = reachable
      .flatMap((route) => followSplits(route.Destination ?? {}, upstream, visited))
      .map((target) => {
        const datacenter = datacenterOf(target) || datacenterOf(dialed);
        return reference(serviceOf(target), datacenter === ownDatacenter ? '' : datacenter);
      });
    return [...new Map(targets.map((target) => [fold(target), target])).values()];
  };
}
