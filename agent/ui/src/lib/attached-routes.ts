// The HTTPRoutes and GRPCRoutes that are attached to Kubernetes Services (agent/api/src/types/attached_route.rs).

import type { ObjectName } from './gateways';

export const ATTACHED_ROUTES_PATH = '/v1/internal/attached-routes';

export type RouteKey = { Kind: string; Name: ObjectName };

export type ServicePort = { Service: ObjectName; Port: number };

/** A limit on the routes that need no intention (agent/api/src/types/route_memory.rs). */
export type OpenRouteLimit = 'Namespace' | 'Cluster';

export type AttachedRule = {
  /** The label in traffic rows. */
  Name: string;
  /** An empty text matches every request. */
  Matches: string[];
  RedirectStatus: number;
  /** `Backend` is `NAME.NAMESPACE.svc:PORT`, or empty for an invalid backend. */
  Backends: { Backend: string; Percent: number }[];
};

export type AttachedRoute = {
  Cluster: string;
  Route: RouteKey;
  Service: ObjectName;
  Ports: number[];
  Rules?: AttachedRule[];
  /** The backends that have a weight, but no ready endpoint. */
  EmptyBackends?: ServicePort[];
  /** The routers and splitters that the route's requests skip. */
  OverriddenEntries?: { Kind: string; Name: string }[];
  /** The services whose explicit upstreams bypass the route. */
  UpstreamCallers?: string[];
  ExceededLimit?: OpenRouteLimit;
};

export type AttachedRoutesReport = { Routes: AttachedRoute[]; IsTruncated: boolean };

export type AttachedExplanation = { Parent: ServicePort; Routes: RouteKey[]; OtherParents: ServicePort[]; ExceededLimit?: OpenRouteLimit };

export const routeTitle = ({ Kind, Name }: RouteKey): string => `${Kind} ${Name.Namespace}/${Name.Name}`;

export const serviceAddress = ({ Service, Port }: ServicePort): string => `${Service.Name}.${Service.Namespace}.svc:${Port}`;

export const describeParent = ({ Service, Ports, Cluster }: AttachedRoute): string =>
  `${Service.Namespace}/${Service.Name}, ${Ports.length === 1 ? 'port' : 'ports'} ${Ports.join(', ')}, in cluster ${Cluster}`;

export function describeCallers({ Route, Service }: AttachedRoute): string {
  if (Route.Name.Namespace === Service.Namespace) return 'transparent pods, unless their namespace has its own route for the port';
  return `only transparent pods in the namespace ${Route.Name.Namespace}`;
}

export const describeLimit = (limit: OpenRouteLimit): string =>
  `pods in other namespaces ignore the route unless they may call a backend, because the routes of ${limit === 'Cluster' ? 'the cluster' : 'its namespace'} on Services without sidecars exceed their memory limit`;

export const describeMatches = ({ Matches }: AttachedRule): string => (Matches.includes('') ? '' : Matches.join(', or ')) || 'all requests';
