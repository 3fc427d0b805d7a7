// The kinds of gateways, and the routes of ingress and API gateways (agent/api/src/types/gateway.rs).

export const GATEWAYS_PATH = '/v1/internal/gateways';

export type GatewayKind = 'api-gateway' | 'ingress-gateway';

export type Listener = {
  Port: number;
  IsHttp: boolean;
  HasTLS: boolean;
  RedirectsToHTTPS: boolean;
  PassesTLSThrough?: boolean;
  RequiresClientCertificate?: boolean;
};

export type ObjectName = { Namespace: string; Name: string };

/** With an `ErrorStatus`, `Service` can be empty or name a service that does not exist. */
export type GatewaySplit = { Service: string; Percent: number; ErrorStatus: number; IsOutsideMesh?: boolean; TLSServerName?: string };

export type GatewayRoute = {
  Listener: Listener;
  Hosts: string[];
  /** The label of an API gateway's HTTP rule, such as `ROUTE/RULE`. Empty for other routes. */
  Name: string;
  KubernetesRoute?: { Kind: string; Name: ObjectName };
  Conditions: string;
  JWTProviders: string[][];
  /** Each access rule in words, with its effect. */
  AccessRules?: string[];
  RedirectStatus: number;
  /** The `x-lictor-reason` if the gateway refuses every request of the route. */
  Refusal: string;
  Splits: GatewaySplit[];
  /** The backends that get copies, each with its share of all requests. */
  Mirrors?: GatewaySplit[];
};

export type Condition = { Type: string; Status: string; Reason: string; Message: string; Resource?: { Name: string; SectionName: string } | null };

export type EntryStatus = { Conditions?: Condition[] | null };

export type StatusProblem = { Kind: string; Name: string; Condition: Condition };

export type GatewaySummary = {
  Name: string;
  Kind: GatewayKind;
  HasEntry: boolean;
  /** The Gateway object that defines the gateway instead of a config entry. */
  KubernetesGateway?: ObjectName;
  AreRoutesHidden: boolean;
  Backends: { Service: string; DeniedTarget: string }[];
  Listeners: Listener[];
  Routes: GatewayRoute[];
};

export type GatewayReport = { Gateways: GatewaySummary[]; Problems: StatusProblem[]; IsTruncated: boolean };

export type GatewayExplanation = Pick<GatewaySummary, 'Kind' | 'HasEntry' | 'KubernetesGateway' | 'AreRoutesHidden' | 'Routes'> & {
  IsOutsideMesh?: boolean;
  Rejection: string;
  ForwardedPath: string;
  UnusableAuthorizers?: { Service: string; IsDenied: boolean }[];
  Problems: StatusProblem[];
};

export const isGateway = ({ Kind = '' }: { Kind?: string }) => Kind.endsWith('-gateway');

export const isTerminatingGateway = ({ Kind }: { Kind?: string }) => Kind === 'terminating-gateway';

export const isMeshGateway = ({ Kind }: { Kind?: string }) => Kind === 'mesh-gateway';

export const kindName = (kind: string) => (kind === 'api-gateway' ? 'API gateway' : kind.replace('-', ' '));

export const isHealthyCondition = ({ Type, Status }: Condition) => (Status === 'True') !== (Type === 'Conflicted');

export const unhealthyCondition = (status: EntryStatus | undefined) => status?.Conditions?.find((one) => !isHealthyCondition(one));

export function protocolName({ IsHttp, HasTLS, PassesTLSThrough }: Listener) {
  if (IsHttp) return HasTLS ? 'HTTPS' : 'HTTP';
  return PassesTLSThrough ? 'TLS passthrough' : HasTLS ? 'TLS' : 'TCP';
}

/** Returns the name of the `http-route` entry that a route comes from. */
export const routeEntry = ({ Name }: GatewayRoute) => Name.replace(/\/\d+$/, '');

export const describeMatch = ({ Listener, Conditions }: GatewayRoute) =>
  Listener.IsHttp ? (Conditions ? `requests whose ${Conditions}` : 'all requests') : 'all connections';

export const describeJwt = ({ JWTProviders }: GatewayRoute) => JWTProviders.map((names) => `a JWT from ${names.join(' or ')}`).join(' and ');

const REFUSALS: Record<string, string> = {
  no_route: '404, because no route matches (no_route)',
  invalid_route: '500, because the route has no usable backend (invalid_route)',
  jwt_refused: '403, because a required JWT provider does not exist (jwt_refused)',
};

/** Describes the response of a route that forwards nothing. Empty for other routes. */
export function ownResponse({ RedirectStatus, Refusal, Listener }: GatewayRoute) {
  if (RedirectStatus) return `a redirect with status ${RedirectStatus}`;
  if (Refusal && !Listener.IsHttp) return `a reset, because the route or its access policy is not usable (${Refusal})`;
  return REFUSALS[Refusal] ?? Refusal;
}

export const backendName = ({ Service }: GatewaySplit) => Service || 'an invalid backend';

/** Returns the text that follows a backend's name. */
export function splitNote({ Percent, ErrorStatus, TLSServerName }: GatewaySplit, { IsHttp }: Listener) {
  if (ErrorStatus) return ` (${Percent}%, ${IsHttp ? `status ${ErrorStatus}` : 'reset'})`;
  return (TLSServerName ? ` over TLS as ${TLSServerName}` : '') + (Percent < 100 ? ` (${Percent}%)` : '');
}

export const describeSplits = (splits: GatewaySplit[], listener: Listener) => splits.map((split) => backendName(split) + splitNote(split, listener)).join(', ');
