// Whether one service reaches another, step by step: what `lictor explain` says, without the
// questions that only a program on the machine can ask. Pure.

import { byVerdict, type Finding } from './findings';
import { plural } from './format';
import { endpointFinding, gatewayFindings, isServiceBackend, outsideMeshFindings } from './gateway-findings';
import { isTerminatingGateway } from './gateways';
import { isPod, withoutIdentityOnly } from './instance';
import { describeDestination } from './linked-services';
import { fold, type Decision } from './mesh';
import { splitName, upstreamReference } from './namespace';
import { proxyFindings, UNANSWERED_SUBJECT, verdictOf } from './proxy-problems';
import { authorizationFindings, destinationShare, hopFindings, routeFindings } from './route-findings';
import { allSplits, isLocalTarget, type IntentionDecision, type RouteExplanation } from './routes';
import { sourceFinding, TRAFFIC_SUBJECT, trafficFindings } from './traffic-findings';
import type { TrafficState } from './traffic-poll';
import type { Destination, Instance, Roots, Upstream } from './types';
import type { UnappliedEntry } from './unapplied';

export type Facts = {
  source: string;
  destination: string;
  /** The source's sidecars, or the instances of a gateway. Rows that are not visible are `undefined`, here and
      below. */
  callers: Instance[] | undefined;
  /** Mesh endpoints of the one that is called. */
  endpoints: Instance[] | undefined;
  instances: Instance[] | undefined;
  /** The addresses in the destination's `service-defaults` entry. */
  external?: Destination;
  /** The decision for TCP connections to the destination. */
  decision: Decision;
  /** Absent if the servers are too old to explain routes. */
  routing?: RouteExplanation;
  traffic?: TrafficState;
  roots: Roots | undefined;
  /** Config entries that are not fully applied, of all services. */
  unapplied: UnappliedEntry[];
  now: number;
};

const HIDDEN = 'the token lacks service:read or node:read';

export const isPassing = (one: Instance) => one.Checks.every((check) => check.Status === 'passing');

/** Whether others connect to it: they do in spite of warnings. */
export const isHealthy = (one: Instance) => one.Checks.every((check) => check.Status !== 'critical');

export function explain(facts: Facts): Finding[] {
  const { source, destination, callers, routing } = facts;
  const steps: Finding[] = [];
  const add = (verdict: Finding['verdict'], subject: string, text: string, mend = '') => {
    steps.push({ verdict, subject, text, mend });
  };
  if (routing?.Gateway) steps.push(...gatewayFindings(routing.Gateway, callers, facts));
  else if (!callers) add('unknown', 'source', HIDDEN);
  else if (!callers.length) {
    add('broken', 'source', `${source} has no sidecar`, 'register it with connect { sidecar_service {} }');
  } else {
    steps.push(sourceFinding(source, callers));
    const upstreams = callers.flatMap((one) => one.Service.Proxy?.Upstreams ?? []);
    const port = upstreams.find((one) => fold(one.DestinationName) === fold(destination));
    const pods = callers.filter((one) => isPod(one.Service));
    // Such a pod lists its upstreams in an annotation, which the catalog does not show.
    const direct = pods.filter((one) => one.Service.Proxy?.Mode !== 'transparent').length;
    if (direct) {
      const count = `${direct} of ${plural(pods.length, 'pod')} of ${source} ${direct === 1 ? 'has' : 'have'}`;
      const text = `${count} no transparent proxy, and the catalog does not show the upstreams of such a pod; a call to the Service address of ${destination} bypasses the mesh`;
      const mend = `check that the annotation connect-service-upstreams of ${source} lists ${upstreamReference(source, destination)}, or set the annotation lictor.dev/transparent-proxy: "true"`;
      add('unknown', 'upstream', text, mend);
    } else if (port) add('ok', 'upstream', `${local(port)} forwards to ${destination}`);
    else if (callers.some((one) => one.Service.Proxy?.Mode === 'transparent')) {
      add('ok', 'upstream', `transparent proxy redirects connections from ${source} to its sidecar`);
    } else {
      const text = `no sidecar of ${source} has an upstream for ${destination}`;
      add('warning', 'upstream', text, `add destination_name = "${destination}" to its upstreams`);
    }
  }
  const problems = problemsOnPath(facts, 'Problems');
  steps.push(...proxyFindings([...new Set([...problems.sending, ...problems.receiving])]));
  const [unanswered] = proxyFindings(Object.values(problemsOnPath(facts, 'Unanswered')).flat());
  if (unanswered) add('ok', UNANSWERED_SUBJECT, unanswered.text, unanswered.mend);
  if (routing?.Gateway?.IsOutsideMesh) return [...steps, ...outsideMeshFindings(routing, facts), ...trafficFindings(facts.traffic, source, destination)];
  const share = destinationShare(routing, destination);
  if (share === 'all') steps.push(...destinationFindings(facts));
  // A name that routes to other services needs no registration of its own, and those services can still respond.
  else if (share === 'part' && facts.instances?.length) steps.push(...destinationFindings(facts).map(atMostWarning));
  if (routing) steps.push(...hopFindings(routing), ...routeFindings(routing, facts));
  // The receiving proxy enforces a deny, so the deny is uncertain if the state of that proxy is unknown.
  const isUncertain = problems.receiving.some((problem) => !problem.Port && !problem.Caller && !problem.Upstream && verdictOf(problem) === 'unknown');
  for (const step of authorizationFindings(routing, facts, connectionDecision(facts.decision))) {
    steps.push(isUncertain && step.subject === 'intention' && step.verdict === 'broken' ? { ...step, verdict: 'unknown' } : step);
  }
  for (const entry of facts.unapplied.filter((entry) => affects(entry, source, destination))) {
    add('warning', 'config entry', `${entry.Kind}/${entry.Name}: ${entry.Warning}`);
  }
  const root = facts.roots?.Roots.find((root) => root.Active);
  if (root && Date.parse(root.NotAfter) < facts.now) {
    add('broken', 'certificates', 'the root CA certificate has expired', 'lictor connect ca set-config');
  }
  // Traffic comes last, so that the summary prefers a cause to its symptom.
  steps.push(...trafficFindings(facts.traffic, source, destination));
  return steps;
}

/** Selects the problems of the local proxies that the calls pass. It must match agent/commands/diagnostics/src/explain/proxies.rs. */
function problemsOnPath({ source, destination, routing, traffic }: Facts, list: 'Problems' | 'Unanswered') {
  const problems = (traffic?.kind === 'current' && traffic.summary[list]) || [];
  const ports = routing?.Gateway?.Routes.map((route) => route.Listener.Port) ?? [];
  // Without visible routes, any listener may lead to the destination.
  const isUsed = (port: number | null) => port === null || !ports.length || ports.includes(port);
  const targets = routing && allSplits(routing).flatMap((split) => split.Targets);
  const hops = targets?.flatMap(({ Service, Datacenter, Gateways = [] }) => [{ Name: Service, Datacenter }, ...Gateways]);
  const receivers = hops?.filter((hop) => !hop.Datacenter).map((hop) => fold(hop.Name)) ?? [fold(destination)];
  const relevant = problems.filter(({ Upstream }) => !Upstream || [fold(destination), ...receivers].includes(fold(Upstream)));
  // The upstream of a terminating gateway is its linked service.
  const inbound = relevant.filter(({ Service, Caller, Upstream }) => (!Caller || fold(Caller) === fold(source)) && (!Upstream || fold(Service) !== fold(destination)));
  return {
    sending: relevant.filter(({ Service, Port, Caller }) => fold(Service) === fold(source) && !Caller && isUsed(Port)),
    receiving: inbound.filter(({ Service }) => receivers.includes(fold(Service))),
  };
}

/** Returns the `Datacenter` of the source's upstream, for a connection that ends in `reached`. Both are empty for the local datacenter. */
export function upstreamDatacenter(callers: Instance[], destination: string, reached: string) {
  const upstreams = callers.flatMap((one) => one.Service.Proxy?.Upstreams ?? []).filter((one) => fold(one.DestinationName) === fold(destination));
  const datacenters = upstreams.map((one) => fold(one.Datacenter ?? ''));
  if (datacenters.length) return [reached, ''].find((name) => datacenters.includes(name)) ?? datacenters[0]!;
  // The catalog does not show the upstreams of every proxy. A transparent one leaves the datacenter only through a resolver.
  return callers.some((one) => one.Service.Proxy?.Mode === 'transparent') ? '' : reached;
}

/** Reports the instances of the destination name and their sidecars. */
function destinationFindings(facts: Facts): Finding[] {
  const { destination, instances, routing } = facts;
  const endpoints = facts.endpoints && withoutIdentityOnly(facts.endpoints);
  const hasOnlyIdentityOnlyPods = !!facts.endpoints?.length && !endpoints?.length;
  const steps: Finding[] = [];
  const add = (verdict: Finding['verdict'], subject: string, text: string, mend = '') => {
    steps.push({ verdict, subject, text, mend });
  };
  const healthy = instances?.filter(isHealthy).length;
  const isLinked = hasTerminatingGateway(facts);
  if (facts.external && isLinked) add('ok', 'destination', `${destination} is the destination ${describeDestination(facts.external)}`);
  else if (facts.external && endpoints?.length === 0) {
    add('broken', 'destination', `no running terminating gateway links the destination ${destination}`, 'add it to a terminating-gateway entry, and start that gateway');
  } else if (!instances) add('unknown', 'destination', HIDDEN);
  else if (!instances.length && hasOnlyIdentityOnlyPods) add('ok', 'destination', `${destination} has sidecars only`);
  else if (!instances.length) add('broken', 'destination', `no service ${destination} is registered`, 'lictor services register');
  else if (!healthy) add('broken', 'destination', `every instance of ${destination} is critical`, 'read the output of its health checks');
  else add('ok', 'destination', `${healthy} of ${plural(instances.length, 'instance')} of ${destination} ${healthy === 1 ? 'is' : 'are'} healthy`);
  const ready = endpoints?.filter(isHealthy).length;
  if (!endpoints) add('unknown', 'sidecars', HIDDEN);
  else if (isLinked && endpoints.every((one) => isTerminatingGateway(one.Service))) {
    // The steps from the routing name each gateway.
    if (!ready) add('broken', 'gateway', `no terminating gateway of ${destination} is healthy`, 'start one, or read the output of its health checks');
  } else if (hasOnlyIdentityOnlyPods && routing && isServiceBackend(routing.Gateway, destination)) steps.push(endpointFinding(routing, destination));
  else if (hasOnlyIdentityOnlyPods) {
    const text = `the pods of ${destination} have its identity but are not instances, so upstreams and DNS do not lead to them; transparent pods can call them by pod or Service address`;
    const parts = splitName(destination);
    const service = parts ? `${parts.short} in the namespace ${parts.namespace}` : destination;
    add('unknown', 'sidecars', text, `to make them instances, select them with a Service named ${service}`);
  } else if (endpoints.length) {
    const text = `${ready} of ${plural(endpoints.length, 'sidecar')} of ${destination} ${ready === 1 ? 'is' : 'are'} healthy`;
    add(ready ? 'ok' : 'broken', 'sidecars', text, ready ? '' : 'start it: lictor connect proxy -sidecar-for ID');
  } else if (instances?.length) {
    add('broken', 'sidecars', `${destination} has no sidecar`, 'register it with connect { sidecar_service {} }');
  }
  return steps;
}

/** The mesh endpoints list only registered gateways. The routing also has those without an instance. */
function hasTerminatingGateway({ destination, endpoints = [], routing }: Facts) {
  const targets = routing ? allSplits(routing).flatMap((split) => split.Targets) : [];
  const own = targets.filter((target) => isLocalTarget(target) && fold(target.Service) === fold(destination));
  return [...endpoints.map((one) => one.Service), ...own.flatMap((target) => target.Gateways ?? [])].some(isTerminatingGateway);
}

const atMostWarning = (finding: Finding): Finding => (finding.verdict === 'ok' ? finding : { ...finding, verdict: 'warning' });

function connectionDecision({ allows, isPart, by }: Decision): IntentionDecision {
  return {
    Allowed: !!allows && !isPart,
    DependsOnRequest: false,
    Intention: by ? { ...by, IsFromKubernetes: false } : null,
    Detail: isPart || by?.Permissions?.length ? 'L7 permissions and JWT requirements deny TCP connections' : '',
  };
}

/** Whether an entry configures this connection. The intention step reports L7 permissions. */
function affects({ Kind, Name }: UnappliedEntry, source: string, destination: string) {
  if (Kind === 'mesh' || Kind === 'proxy-defaults') return true;
  if (Kind === 'service-defaults' && fold(Name) === fold(source)) return true;
  return /^service-(defaults|resolver|router|splitter)$/.test(Kind) && fold(Name) === fold(destination);
}

/** Where an application has an upstream. */
export const local = ({ LocalBindSocketPath: path, LocalBindAddress: host, LocalBindPort: port }: Upstream) =>
  path || `${host || '127.0.0.1'}:${port}`;

/** What the steps come to: the first of the worst says it. */
export function summary(steps: Finding[], source: string, destination: string) {
  const { verdict, subject, text } = [...steps].sort(byVerdict)[0]!;
  if (verdict === 'broken' && subject === TRAFFIC_SUBJECT) return { verdict, text: `Calls from ${source} to ${destination} are failing: ${text}.` };
  if ((verdict === 'ok' || verdict === 'warning') && steps.some((step) => step.subject === UNANSWERED_SUBJECT)) {
    return { verdict, text: `The mesh allows ${source} to call ${destination}. The results are unknown, because some calls are either idle or hang.` };
  }
  const words = {
    ok: `${source} reaches ${destination}.`,
    warning: `${source} reaches ${destination}, but check this first: ${text}.`,
    unknown: `Cannot determine whether ${source} reaches ${destination}: ${text}.`,
    broken: `${source} does not reach ${destination}: ${text}.`,
  };
  return { verdict, text: words[verdict] };
}
