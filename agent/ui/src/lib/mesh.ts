// Who may call whom, and who does. The servers decide by the same rules
// (agent/mesh/src/intention.rs); what a page shows of 200 services is decided here, so that
// it takes one question and not thousands.

import { keyOf } from './format';
import { requiresJwt } from './permissions';
import type { Intention, Summary } from './types';

export const ANY = '*';

/** What a service's definition says to have a sidecar that calls another one. */
export const SIDECAR = `connect {
  sidecar_service {
    proxy {
      upstreams {
        destination_name = "db"
        local_bind_port = 5000
      }
    }
  }
}`;

export type Decision = {
  /** Whether any traffic is allowed. Absent if that is not known. */
  allows?: boolean;
  /** Whether L7 permissions or a JWT requirement decide each request separately. */
  isPart: boolean;
  /** What decided; without one, the default. */
  by?: Intention;
};

/** Names are one in any spelling, as at the servers: in ASCII. */
export const fold = (name: string) => name.replace(/[A-Z]+/g, (letters) => letters.toLowerCase());

const covers = (stored: string, name: string) => stored === ANY || fold(stored) === fold(name);

/** Whether connections are allowed that none of the listed intentions matches. It is not known as long as
    some are not visible: one of those may match. */
export const otherwise = ({ isPart, defaultPolicy }: { isPart: boolean; defaultPolicy: string }) =>
  isPart || !defaultPolicy ? undefined : defaultPolicy === 'allow';

/** Decides about a connection as the servers do: the highest precedence, and of equal ones a deny. */
export function decide(
  intentions: Intention[],
  source: string,
  destination: string,
  defaultAllow: boolean | undefined,
): Decision {
  let by: Intention | undefined;
  for (const one of intentions) {
    if (!covers(one.SourceName, source) || !covers(one.DestinationName, destination)) continue;
    const isHigher = !by || one.Precedence > by.Precedence;
    if (isHigher || (one.Precedence === by!.Precedence && one.Action !== 'allow')) by = one;
  }
  // Who may not see the intentions about a destination sees none of them, and those come first.
  if (!by || (defaultAllow === undefined && by.DestinationName === ANY)) return { allows: defaultAllow, isPart: false };
  if (!by.Permissions?.length) return { allows: by.Action === 'allow', isPart: by.Action === 'allow' && requiresJwt(by.JWT), by };
  // The default policy decides the requests that match no permission.
  const allows = by.Permissions.some((permission) => permission.Action === 'allow') || defaultAllow;
  return { allows, isPart: allows !== false, by };
}

/** Returns the label of a decision. */
export function outcome({ allows, isPart, by }: Decision) {
  if (isPart && by) return verdict(by);
  return allows === undefined ? 'unknown' : allows ? 'allow' : 'deny';
}

/** Returns the label of an intention's action. */
export function verdict({ Action, Permissions, JWT }: Intention) {
  if (Permissions?.length) return [JWT, ...Permissions.map((permission) => permission.JWT)].some(requiresJwt) ? 'L7 + JWT' : 'L7 rules';
  if (Action !== 'allow') return 'deny';
  return requiresJwt(JWT) ? 'allow + JWT' : 'allow';
}

/** An intention in a sentence. */
export function sentence(one: Intention) {
  const name = (name: string) => (name === ANY ? 'any service' : name);
  return `${name(one.SourceName)} → ${name(one.DestinationName)}: ${verdict(one)}`;
}

export type Edge = {
  from: string;
  to: string;
  /** A sidecar has a local port for it; else somebody only may call. */
  isDeclared: boolean;
  /** The name that `from` calls. It differs from `to` if a router, splitter or redirect leads there. */
  upstream: string;
  decision: Decision;
};

/** Returns the connections to the targets of each upstream, and those that an intention between exactly
    two services allows. */
export function edges(
  services: Summary[],
  intentions: Intention[],
  defaultAllow: boolean | undefined,
  findTargets: (upstream: string) => string[],
): Edge[] {
  const found = new Map<string, Edge>();
  // Of thousands of intentions a few are about one destination.
  const about = new Map<string, Intention[]>();
  for (const one of intentions) {
    const name = fold(one.DestinationName);
    about.set(name, about.get(name) ?? []).get(name)!.push(one);
  }
  const add = (from: string, to: string, isDeclared: boolean, upstream = to) => {
    const key = keyOf(fold(from), fold(to));
    if (found.has(key)) return;
    const matching = [...(about.get(fold(to)) ?? []), ...(about.get(ANY) ?? [])];
    found.set(key, { from, to, isDeclared, upstream, decision: decide(matching, from, to, defaultAllow) });
  };
  for (const service of services) {
    for (const upstream of service.Upstreams) {
      for (const target of findTargets(upstream)) add(service.Name, target, true, upstream);
    }
  }
  for (const one of intentions) {
    const { SourceName: from, DestinationName: to } = one;
    if (from !== ANY && to !== ANY && decide([one], from, to, defaultAllow).allows) add(from, to, false);
  }
  return [...found.values()];
}

/** Returns the services within `steps` connections of one, itself included. */
export function neighborhood(edges: Edge[], name: string, steps: number): Set<string> {
  const near = new Set([fold(name)]);
  for (let step = 0; step < steps; step += 1) {
    for (const edge of edges.filter((edge) => near.has(fold(edge.from)) || near.has(fold(edge.to)))) {
      near.add(fold(edge.from)).add(fold(edge.to));
    }
    // Of the services that are called by one that is near, not all callers are of interest.
    if (near.size > 120) break;
  }
  return near;
}

/** Sidecars and gateways stand for others. */
export const isProxy = (service: { Kind: string }) => service.Kind === 'connect-proxy';

/** The worst state of a service's instances. */
export function worst({ Instances: { Warning, Critical } }: Summary) {
  return Critical ? 'critical' : Warning ? 'warning' : 'passing';
}
