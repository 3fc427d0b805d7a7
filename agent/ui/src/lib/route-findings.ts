// The steps of an explanation that follow the routes. They match those of `lictor explain`
// (agent/commands/diagnostics/src/explain/routing.rs, attached_routes.rs and authorization.rs).

import { describeLimit, routeTitle, serviceAddress } from './attached-routes';
import type { Finding } from './findings';
import { word } from './format';
import { describeCommand, startCommand } from './gateway-findings';
import { isMeshGateway } from './gateways';
import { fold } from './mesh';
import { describePattern, wildcardNamespace } from './namespace';
import {
  activeTarget,
  allSplits,
  describeGateway,
  describeRetries,
  describeTimeouts,
  hasHttpRoutes,
  isLocalTarget,
  targetFix,
  targetHealth,
  targetName,
  type IntentionDecision,
  type Route,
  type RouteExplanation,
  type Split,
  type Target,
} from './routes';

type Call = { source: string; destination: string };
type Verdict = Finding['verdict'];

const EXACT_PRECEDENCE = 9;
const SCOPES: Record<number, string> = { [EXACT_PRECEDENCE]: 'exact match', 8: 'any source', 6: 'any destination' };

const finding = (verdict: Verdict, subject: string, text: string, mend = ''): Finding => ({ verdict, subject, text, mend });

const isDestination = (target: Target | undefined, destination: string) =>
  !!target && isLocalTarget(target) && target.Service === fold(destination);

/** Returns how much of the traffic goes to the instances of the destination name itself. */
export function destinationShare(routing: RouteExplanation | undefined, destination: string) {
  const splits = routing ? allSplits(routing) : [];
  if (routing?.Attached && !splits.length) return 'nothing';
  if (splits.every((split) => isDestination(activeTarget(split), destination))) return 'all';
  return splits.some((split) => split.Targets.some((target) => isDestination(target, destination))) ? 'part' : 'nothing';
}

/** Returns the verdict for a split that fails. The destination is unreachable only if all fail. */
function failureVerdict(routing: RouteExplanation): Verdict {
  const fails = (split: Split) => !!split.ErrorStatus || activeTarget(split)?.Healthy === 0 || split.Decision?.Allowed === false;
  return !routing.IsTruncated && allSplits(routing).every(fails) ? 'broken' : 'warning';
}

export function routeFindings(routing: RouteExplanation, call: Call): Finding[] {
  if (routing.IsDefaultChain) return [];
  const isHttp = hasHttpRoutes(routing);
  const onFailure = failureVerdict(routing);
  const findings = routing.Routes.flatMap((route) => {
    const targets = route.Splits.map((split) => (split.ErrorStatus ? invalidBackendFinding(routing, split, onFailure) : targetFinding(split, call, isHttp, onFailure)));
    if (!isHttp) return targets;
    const name = route.Name === 'default' ? 'the default route' : `route ${route.Name}`;
    if (route.ShadowedBy) return [shadowFinding(route, name, call)];
    const selection = route.Conditions ? `requests whose ${route.Conditions}` : 'all remaining requests';
    if (route.RedirectStatus) {
      const text = `${name} takes ${selection}; it responds with a redirect (${route.RedirectStatus})`;
      return [finding(allSplits(routing).length ? 'ok' : 'warning', 'route', text)];
    }
    const rewrite = route.PrefixRewrite && `; it rewrites the matched path to ${route.PrefixRewrite}`;
    return [
      finding('ok', 'route', `${name} takes ${selection}${rewrite}`),
      ...targets,
      finding('ok', 'timeouts', describeTimeouts(route)),
      finding('ok', 'retries', describeRetries(route)),
    ];
  });
  if (routing.ShadowedRoute) {
    const text = `route ${routing.ShadowedRoute} also matches this request, but it is unreachable`;
    findings.push(finding('warning', 'route', text, `reorder the routes in service-router/${call.destination}`));
  }
  if (routing.IsTruncated) {
    const text = `${call.destination} has more routes or splits than can be listed`;
    findings.push(finding('warning', 'route', text, 'enter a path or a method to select one route'));
  }
  return [...parentFindings(routing), ...(routing.Attached?.ExceededLimit ? [] : findings)];
}

/** Names the Service port and its route objects. Also reports a request that matches no rule. */
function parentFindings(routing: RouteExplanation): Finding[] {
  if (!routing.Attached) return [];
  const { Parent, Routes, OtherParents, ExceededLimit } = routing.Attached;
  if (ExceededLimit) {
    const skipped = `requests to ${serviceAddress(Parent)} skip ${Routes.map(routeTitle).join(' and ')}: ${describeLimit(ExceededLimit)}`;
    return [finding('broken', 'route', skipped, "use fewer such routes and ports, or add sidecars to the Service's pods")];
  }
  const text = `requests to ${serviceAddress(Parent)} follow ${Routes.map(routeTitle).join(' and ')}; explicit upstreams, pod addresses and ports without a route do not`;
  const findings = [finding('ok', 'route', text)];
  if (OtherParents.length) {
    findings.push(finding('ok', 'route', `other ports with routes include ${OtherParents.map(serviceAddress).join(', ')}; enter one as the host to select it`));
  }
  if (!routing.Routes.length && !routing.IsTruncated) {
    const mend = `change the request, or add a rule: ${describeRoutesCommand(routing)}`;
    findings.push(finding('broken', 'route', 'no rule matches the request, so it gets 404 (no_route)', mend));
  }
  return findings;
}

function invalidBackendFinding(routing: RouteExplanation, { Percent, ErrorStatus }: Split, onFailure: Verdict): Finding {
  const text = `${Percent}% of the requests have no valid backend, and get ${ErrorStatus} (invalid_route)`;
  return finding(onFailure, 'target', text, `read the route's status: ${describeRoutesCommand(routing)}`);
}

const describeRoutesCommand = ({ Attached }: RouteExplanation): string => (Attached?.Routes ?? []).map(({ Kind, Name }) => describeCommand(Kind, Name)).join('; ');

/** Reports the gateways of the active targets. Gateways of the same kind and datacenter are alternatives. */
export function hopFindings(routing: RouteExplanation): Finding[] {
  const splits = allSplits(routing);
  const findings = splits.flatMap((split) => {
    const target = activeTarget(split);
    return (target?.Gateways ?? []).map((gateway, _, all) => {
      const { Kind, Name, Datacenter, HealthyInstances: healthy } = gateway;
      const text = `calls to ${targetName(target!)} pass through the ${describeGateway(gateway)}`;
      if (gateway.Problem) return finding(splits.length === 1 && healthy !== 0 ? 'broken' : 'warning', 'gateway', text, targetFix(gateway));
      if (healthy) return finding('ok', 'gateway', text);
      if (healthy === null) return finding('unknown', 'gateway', text, 'use a token with node:read on all nodes');
      const hasAlternative = all.some((other) => other.Kind === Kind && other.Datacenter === Datacenter && other.HealthyInstances !== 0);
      // A linked service can also have sidecars.
      const isBroken = !hasAlternative && splits.length === 1 && (isMeshGateway(gateway) || target!.Healthy === 0);
      return finding(isBroken ? 'broken' : 'warning', 'gateway', text, `start it: ${startCommand(Kind, Name)}`);
    });
  });
  return [...new Map(findings.map((one) => [one.text, one])).values()];
}

function shadowFinding(route: Route, name: string, { destination }: Call) {
  const text = `${name} is unreachable, because route ${route.ShadowedBy} takes all of its requests`;
  // A router with a catch-all route replaces the default route on purpose.
  if (route.Name === 'default') return finding('ok', 'route', text);
  return finding('warning', 'route', text, `move it above route ${route.ShadowedBy} in service-router/${destination}, or delete it`);
}

/** Reports the inactive targets that would deny the source after a failover or a recovery. */
function standbyFindings(split: Split, { source }: Call) {
  return split.Targets.flatMap((target, index) => {
    const { Decision: decision, Service: service } = target;
    if (!decision || decision.Allowed || index === split.ActiveTarget || service === activeTarget(split)?.Service) return [];
    const text = `the ${index ? 'failover' : 'primary'} target ${targetName(target)} would deny ${source}`;
    return [finding('warning', 'intention', text, denialAdvice(decision, source, service))];
  });
}

function targetFinding(split: Split, call: Call, isHttp: boolean, onFailure: Verdict) {
  const [primary, ...failover] = split.Targets.map((target) => `${targetName(target)} (${targetHealth(target)})`);
  const backend = split.Backend ? `${split.Backend}, served by ` : '';
  const text = `${split.Percent}% to ${backend}${primary}${failover.length ? `; failover to ${failover.join(', then ')}` : ''}`;
  const active = activeTarget(split);
  if (active?.Healthy === null) {
    // The catalog steps report the health of the destination's own instances.
    const verdict = isDestination(active, call.destination) ? 'warning' : 'unknown';
    return finding(verdict, 'target', text, 'use a token with service:read on the target and node:read on all nodes');
  }
  const lost = split.Targets.find((target) => target.Problem);
  const mend = (lost && targetFix(lost)) || targetAdvice(split, call);
  if (!active?.Healthy) return finding(onFailure, 'target', `${text}; ${isHttp ? 'requests get 503' : 'connections are closed'}`, mend);
  if (split.ActiveTarget) return finding('warning', 'target', `${text}; failover is active`, mend);
  return lost ? finding('warning', 'target', text, mend) : finding('ok', 'target', text);
}

function targetAdvice({ Targets: [primary], Backend }: Split, { source, destination }: Call) {
  if (Backend && !primary?.Subset) return `start a ready pod behind ${Backend}, or set its weight to 0`;
  if (primary?.Subset) return `start an instance that matches the subset's filter in service-resolver/${primary.Service}`;
  if (primary?.Gateways?.length) return `check the instances of ${targetName(primary)} and of its gateways`;
  if (primary?.Datacenter) return `start a healthy instance of ${targetName(primary)} with a sidecar`;
  if (primary && !isDestination(primary, destination)) return `check that service: lictor explain ${word(source)} ${word(primary.Service)}`;
  return `start a healthy instance of ${destination} with a sidecar`;
}

/** Reports for each active target whether the source may call it. `connection` is the decision for TCP
    connections to the destination, which older servers and tokens with fewer permissions provide. */
export function authorizationFindings(routing: RouteExplanation | undefined, call: Call, connection: IntentionDecision): Finding[] {
  const connectionFinding = decisionFinding(connection, call, call.destination, 'broken');
  if (!routing) return [connectionFinding];
  const onDenial = failureVerdict(routing);
  const findings = allSplits(routing).flatMap((split) => {
    const target = activeTarget(split);
    if (!target) return [];
    const { Service: service, Datacenter: datacenter } = target;
    if (split.IsOutsideMesh && target.Healthy === 0) return [];
    if (split.IsOutsideMesh) return [finding('ok', 'intention', `${service} has no pod in the mesh, so no intention or mTLS applies`)];
    let intention = finding('unknown', 'intention', `the token lacks intention:read on ${service}`);
    if (split.Decision) intention = decisionFinding(split.Decision, call, service, onDenial);
    else if (datacenter) intention = finding('unknown', 'intention', `the intentions of ${service} in datacenter ${datacenter} are unavailable or hidden by ACLs`);
    // A denied connection says nothing about the requests to an HTTP service.
    else if (service === fold(call.destination) && (!split.IsHttp || connection.Allowed)) intention = connectionFinding;
    const external = finding('ok', 'ext-authz', `the sidecars of ${service} also ask an external service, which may refuse`);
    return [intention, ...(split.HasExternalAuthorization ? [external] : []), ...standbyFindings(split, call)];
  });
  return [...new Map(findings.map((one) => [one.text, one])).values()];
}

function decisionFinding(decision: IntentionDecision, call: Call, service: string, onDenial: Verdict) {
  const { Allowed, DependsOnRequest, Intention: intention, Detail } = decision;
  const traffic = DependsOnRequest ? 'some requests' : fold(service) === fold(call.destination) ? 'it' : `calls to ${service}`;
  let decider = 'no intention matches, and the default policy';
  if (intention) {
    const { SourceName, DestinationName, Precedence } = intention;
    const names = [SourceName, DestinationName];
    const scope = names.some(wildcardNamespace) ? names.map(describePattern).join(' to ') : (SCOPES[Precedence] ?? 'all services');
    decider = `the intention ${SourceName} → ${DestinationName} (${scope}, precedence ${Precedence})`;
  }
  const text = `${decider} ${Allowed ? 'allows' : 'denies'} ${traffic}${Detail && `: ${Detail}`}`;
  return Allowed ? finding('ok', 'intention', text) : finding(onDenial, 'intention', text, denialAdvice(decision, call.source, service));
}

function denialAdvice({ Intention: intention, Detail }: IntentionDecision, source: string, service: string) {
  if (intention?.IsFromKubernetes) return 'edit its ServiceIntentions resource: kubectl get serviceintentions -A';
  // `intention create` would replace or bypass all of the permissions.
  if (intention && Detail) return `to allow it, edit the config entry service-intentions/${intention.DestinationName}`;
  const flag = intention?.Precedence === EXACT_PRECEDENCE ? '-replace ' : '';
  return `to allow it, run lictor intention create ${flag}${word(source)} ${word(service)}`;
}
