// The steps of an explanation whose source is a gateway. They follow those of `lictor explain`
// (agent/commands/diagnostics/src/explain/gateway.rs).

import type { Finding } from './findings';
import { plural, word } from './format';
import {
  describeJwt,
  describeMatch,
  describeSplits,
  ownResponse,
  protocolName,
  type GatewayExplanation,
  type GatewayRoute,
  type ObjectName,
} from './gateways';
import { worstStatus } from './instance';
import { fold } from './mesh';
import { allSplits, type RouteExplanation } from './routes';
import type { Instance } from './types';

type Call = { source: string; destination: string };

const finding = (verdict: Finding['verdict'], subject: string, text: string, mend = ''): Finding => ({ verdict, subject, text, mend });

export const startCommand = (kind: string, name: string) =>
  `lictor connect proxy -gateway ${kind.replace('-gateway', '')} -register -service ${word(name)}`;

export const describeCommand = (kind: string, { Namespace, Name }: ObjectName) =>
  `kubectl -n ${word(Namespace)} describe ${kind.toLowerCase()} ${word(Name)}`;

const forwardsTo = (route: GatewayRoute, service: string) =>
  !ownResponse(route) && [...route.Splits, ...(route.Mirrors ?? [])].some((split) => fold(split.Service) === fold(service) && split.Percent > 0 && !split.ErrorStatus);

/** Whether a route of a Kubernetes gateway forwards to `destination`, so that a Service selects the endpoints. */
export const isServiceBackend = (gateway: GatewayExplanation | undefined, destination: string) =>
  !!gateway?.KubernetesGateway && gateway.Routes.some((route) => forwardsTo(route, destination));

export function endpointFinding(routing: RouteExplanation, destination: string) {
  const targets = allSplits(routing).flatMap((split) => split.Targets);
  const ready = targets.find((target) => fold(target.Service) === fold(destination))?.Healthy ?? null;
  if (ready === null) return finding('unknown', 'endpoints', 'the token lacks node:read');
  if (!ready) return finding('broken', 'endpoints', `${destination} has no ready endpoint`, "check the Service's selector and pods");
  return finding('ok', 'endpoints', `${destination} has ${plural(ready, 'ready endpoint')}`);
}

/** Replaces the steps about sidecars and intentions for a backend outside the mesh. */
export function outsideMeshFindings(routing: RouteExplanation, { source, destination }: Call) {
  if (!isServiceBackend(routing.Gateway, destination)) return [];
  const text = `${destination} is outside the mesh, so ${source} calls it without mTLS or intentions`;
  return [finding('ok', 'destination', text), endpointFinding(routing, destination)];
}

/** `instances` is absent if ACLs hide them. */
export function gatewayFindings(gateway: GatewayExplanation, instances: Instance[] | undefined, call: Call): Finding[] {
  const problems = gateway.Problems.map(({ Kind, Name, Condition: { Type, Status, Message } }) =>
    finding('warning', 'status', `${Kind}/${Name} has the status ${Type}=${Status}: ${Message}`, `correct ${Kind}/${Name}, or what it refers to`),
  );
  return [instanceFinding(gateway, instances, call), ...listenerFindings(gateway, call), ...problems];
}

function instanceFinding({ Kind, KubernetesGateway }: GatewayExplanation, instances: Instance[] | undefined, { source }: Call) {
  if (!instances) return finding('unknown', 'gateway', 'the token lacks service:read or node:read');
  const own = instances.filter((one) => one.Service.Kind === Kind);
  const healthy = own.filter((one) => worstStatus(one.Checks) !== 'critical').length;
  const mend = KubernetesGateway ? `find out why no pod is ready: ${describeCommand('gateway', KubernetesGateway)}` : `start it: ${startCommand(Kind, source)}`;
  if (!healthy) return finding('broken', 'gateway', `${source} has no healthy instance`, mend);
  return finding('ok', 'gateway', `${healthy} of ${plural(own.length, 'instance')} of ${source} ${healthy === 1 ? 'has' : 'have'} no critical health check`);
}

function listenerFindings(gateway: GatewayExplanation, call: Call) {
  const { Kind, HasEntry, KubernetesGateway, AreRoutesHidden, Rejection, Routes, ForwardedPath } = gateway;
  const { source, destination } = call;
  if (!HasEntry && !KubernetesGateway) return [finding('broken', 'listener', `${source} has no listeners`, `write the config entry ${Kind}/${source}`)];
  if (AreRoutesHidden) return [finding('unknown', 'listener', 'the token lacks mesh:read')];
  if (Rejection) return [finding('broken', 'listener', `${source} does not forward the request: ${Rejection}`, 'change the request')];
  if (!Routes.length) {
    const entry = Kind === 'api-gateway' ? `an http-route or tcp-route whose parent is ${source}` : `${Kind}/${source}`;
    const mend = KubernetesGateway
      ? `attach a route such as an HTTPRoute with its Service in backendRefs; if one exists, check its status and ${describeCommand('gateway', KubernetesGateway)}`
      : `add ${destination} to ${entry}`;
    return [finding('broken', 'listener', `no listener of ${source} has a route to ${destination}`, mend)];
  }
  const rewrite = ForwardedPath ? [finding('ok', 'rewrite', `${source} forwards the request as ${ForwardedPath}`)] : [];
  const authorizers = (gateway.UnusableAuthorizers ?? []).map(({ Service, IsDenied }) => {
    const [cause, mend] = IsDenied
      ? ['intentions deny the calls to it', `create an intention from ${source} to ${Service}`]
      : ['it has no healthy instance', `start ${Service} with a sidecar, or correct its name`];
    return finding('broken', 'access', `requests that need the authorization service ${Service} get 503, because ${cause}`, mend);
  });
  return [...Routes.map((route) => routeFinding(route, call)), ...authorizers, ...rewrite];
}

function routeFinding(route: GatewayRoute, { destination }: Call) {
  const { Listener, Hosts, Name, KubernetesRoute, Splits, Mirrors } = route;
  const parts = [`port ${Listener.Port} (${protocolName(Listener)})`, Hosts.length && `host ${Hosts.join(' or ')}`, Name && `route ${Name}`];
  const place = parts.filter(Boolean).join(', ');
  const mend = `change the request or the routes${KubernetesRoute ? `: ${describeCommand(KubernetesRoute.Kind, KubernetesRoute.Name)}` : ''}`;
  if (ownResponse(route)) return finding('broken', 'listener', `${place}: the response is ${ownResponse(route)}`, mend);
  const copies = Mirrors ? `; copies go to ${describeSplits(Mirrors, Listener)}` : '';
  const text = `${place}: ${describeMatch(route)} go to ${describeSplits(Splits, Listener)}${copies}`;
  if (!forwardsTo(route, destination)) return finding('broken', 'listener', `${text}, so none reach ${destination}`, mend);
  const certificate = Listener.RequiresClientCertificate && 'they need a client certificate';
  const conditions = [certificate, describeJwt(route) && `they need ${describeJwt(route)}`, ...(route.AccessRules ?? [])];
  return finding('ok', 'listener', [text, ...conditions].filter(Boolean).join('; '));
}
