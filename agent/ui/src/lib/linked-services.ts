// The services behind a terminating gateway, and their TLS settings.

import { plural } from './format';
import { hostAndPort } from './instance';
import { fold } from './mesh';
import { ANY } from './namespace';
import type { Destination, Summary } from './types';

/** An item of a `terminating-gateway` entry. */
export type Link = { Name: string; CAFile?: string; CertFile?: string; SNI?: string };

export type TerminatingEntry = { Name: string; Services?: Link[] | null };

/** `summary` is absent if the service is not registered or not visible. */
export type LinkedService = { name: string; link: Link; summary?: Summary };

/** Lists the services that an entry names, followed by those that its wildcard includes. */
export function linkedServices(entry: TerminatingEntry, summaries: Summary[]): LinkedService[] {
  const links = new Map((entry.Services ?? []).map((link) => [fold(link.Name), link]));
  const byName = new Map(summaries.map((summary) => [fold(summary.Name), summary]));
  const named = [...links].filter(([name]) => name !== ANY).map(([name, link]) => ({ name: link.Name, link, summary: byName.get(name) }));
  const wildcard = links.get(ANY);
  if (!wildcard) return named;
  const included = summaries.filter((one) => !links.has(fold(one.Name)) && one.TerminatingGateways?.map(fold).includes(fold(entry.Name)));
  return [...named, ...included.map((summary) => ({ name: summary.Name, link: wildcard, summary }))];
}

/** Returns the properties of the `State` component for the connection from the gateway to the service. */
export function tlsState({ CAFile, CertFile, SNI }: Link) {
  if (CAFile) return { state: 'ok', word: CertFile ? 'mTLS' : 'TLS' };
  return SNI ? { state: 'critical', word: 'Refused: SNI needs CAFile' } : { state: 'none', word: 'No TLS from the gateway' };
}

export const describeDestination = ({ Addresses, Port }: Destination) => Addresses.map((host) => hostAndPort(host, Port)).join(', ');

export const describeInstances = ({ Destination, InstanceCount }: Summary) =>
  Destination ? `destination ${describeDestination(Destination)}` : plural(InstanceCount, 'instance');

export const describeLink = (gateways: string[] = []) =>
  gateways.length ? `reached through the terminating ${gateways.length > 1 ? 'gateways' : 'gateway'} ${gateways.join(', ')}` : '';
