// Filters and groups the lists of services and intentions by namespace.

import { fold, isProxy } from './mesh';
import { ANY, compareNamespaces, namespaceOf } from './namespace';
import type { Intention, Summary } from './types';

export type NamespaceGroup = { namespace: string; services: Summary[] };

/** Returns a function that maps a proxy to the name of its destination service, and any other service to its
    own name. The summary of a proxy omits the destination, so this relies on names of the form `SERVICE-SUFFIX`. */
export function destinationFinder(services: Summary[]) {
  const registered = new Set(services.filter((one) => !isProxy(one)).map((one) => fold(one.Name)));
  return (service: Summary) => {
    const name = fold(service.Name);
    if (!isProxy(service)) return name;
    if (name.endsWith('-sidecar-proxy')) return name.replace(/-sidecar-proxy$/, '');
    for (let end = name.lastIndexOf('-'); end > 0; end = name.lastIndexOf('-', end - 1)) {
      if (registered.has(name.slice(0, end))) return name.slice(0, end);
    }
    return name;
  };
}

export function groupByNamespace(services: Summary[], findDestination: (service: Summary) => string): NamespaceGroup[] {
  const groups = new Map<string, NamespaceGroup>();
  for (const service of services) {
    const namespace = namespaceOf(findDestination(service));
    const group = groups.get(namespace) ?? { namespace, services: [] };
    group.services.push(service);
    groups.set(namespace, group);
  }
  return [...groups.values()].sort((a, b) => compareNamespaces(a.namespace, b.namespace));
}

/** Whether an intention names the namespace, or applies to connections into it. A `*` source alone does not
    count, because the list would then include the default deny of every other namespace. */
export function concernsNamespace({ SourceName, DestinationName }: Intention, namespace: string) {
  return DestinationName === ANY || [SourceName, DestinationName].some((name) => name !== ANY && namespaceOf(name) === namespace);
}

/** Returns the namespace filter of a URL, or an empty string. Without namespaces the filter is ignored,
    because the page has no control to clear it. */
export const selectedNamespace = (query: URLSearchParams, namespaces: string[]) =>
  namespaces.length ? fold(query.get('namespace') ?? '') : '';
