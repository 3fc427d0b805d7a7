// The steps of an explanation whose source is a gateway. They follow those of `lictor explain`
// (agent/cli/src/explain/gateway.rs).

import type { Finding } from './findings';
import { plural, word } from './format';
import { describeJwt, describeMatch, ownResponse, protocolName, splitNote, type GatewayExplanation, type GatewayRoute } from './gateways';
import { worstStatus } from './instance';
import { fold } from './mesh';
import type { Instance } from './types';

type Call = { source: string; destination: string };

const finding = (verdict: Finding['verdict'], subject: string, text: string, mend = ''): Finding => ({ verdict, subject, text, mend });

export const startCommand = (kind: string, name: string) =>
  `lictor connect proxy -gateway ${kind === 'api-gateway' ? 'api' : 'ingress'} -register -service ${word(name)}`;

/** `instances` is absent if ACLs hide them. */
export function gatewayFindings(gateway: GatewayExplanation, instances: Instance[] | undefined, call: Call): Finding[] {
  const problems = gateway.Problems.map(({ Kind, Name, Condition: { Type, Status, Message } }) =>
    finding('warning', 'status', `${Kind}/${Name} has the status ${Type}=${Status}: ${Message}`, `correct ${Kind}/${Name}, or what it refers to`),
  );
  return [instanceFinding(gateway, instances, call), ...listenerFindings(gateway, call), ...problems];
}

function instanceFinding({ Kind }: GatewayExplanation, instances: Instance[] | undefined, { source }: Call) {
  if (!instances) return finding('unknown', 'gateway', 'the token lacks service:read or node:read');
  const own = instances.filter((one) => one.Service.Kind === Kind);
  const healthy = own.filter((one) => worstStatus(one.Checks) !== 'critical').length;
  if (!healthy) return finding('broken', 'gateway', `${source} has no healthy instance`, `start it: ${startCommand(Kind, source)}`);
  return finding('ok', 'gateway', `${healthy} of ${plural(own.length, 'instance')} of ${source} ${healthy === 1 ? 'is' : 'are'} healthy`);
}

function listenerFindings(gateway: GatewayExplanation, call: Call) {
  const { Kind, HasEntry, AreRoutesHidden, Rejection, Routes, ForwardedPath } = gateway;
  const { source, destination } = call;
  if (!HasEntry) return [finding('broken', 'listener', `${source} has no listeners`, `write the config entry ${Kind}/${source}`)];
  if (AreRoutesHidden) return [finding('unknown', 'listener', 'the token lacks mesh:read')];
  if (Rejection) return [finding('broken', 'listener', `${source} does not forward the request: ${Rejection}`, 'change the request')];
  if (!Routes.length) {
    const entry = Kind === 'api-gateway' ? `an http-route or tcp-route whose parent is ${source}` : `${Kind}/${source}`;
    return [finding('broken', 'listener', `no listener of ${source} has a route to ${destination}`, `add ${destination} to ${entry}`)];
  }
  const rewrite = ForwardedPath ? [finding('ok', 'rewrite', `${source} forwards the request as ${ForwardedPath}`)] : [];
  return [...Routes.map((route) => routeFinding(route, call)), ...rewrite];
}

function routeFinding(route: GatewayRoute, { destination }: Call) {
  const { Listener, Hosts, Name, Splits } = route;
  const parts = [`port ${Listener.Port} (${protocolName(Listener)})`, Hosts.length && `host ${Hosts.join(' or ')}`, Name && `route ${Name}`];
  const place = parts.filter(Boolean).join(', ');
  const mend = 'change the request or the routes';
  if (ownResponse(route)) return finding('broken', 'listener', `${place}: the response is ${ownResponse(route)}`, mend);
  const text = `${place}: ${describeMatch(route)} go to ${Splits.map((split) => split.Service + splitNote(split)).join(', ')}`;
  const forwards = Splits.some((split) => fold(split.Service) === fold(destination) && split.Percent > 0 && !split.ErrorStatus);
  if (!forwards) return finding('broken', 'listener', `${text}, so none reach ${destination}`, mend);
  return finding('ok', 'listener', describeJwt(route) ? `${text}; they need ${describeJwt(route)}` : text);
}
