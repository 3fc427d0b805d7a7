// Describes traffic figures in words.

import { count, plural } from './format';
import { rate } from './metrics';
import { describeReference } from './remote';
import { destinationOf, type EmptyTarget, type Totals, type TrafficRow, type TrafficStatus } from './traffic';

/** The value for the `state` property of the `State` component. */
export const STATE_OF: Record<TrafficStatus, string> = { idle: 'none', ok: 'ok', recovered: 'ok', denied: 'warning', failing: 'critical' };

/** Formats a share. Rounding never yields 0% or 100%, because that would hide rare errors or rare successes. */
export function percent(part: number, whole = 1) {
  if (!part || !whole) return '0%';
  if (part >= whole) return '100%';
  const value = (100 * part) / whole;
  if (value < 0.1) return '<0.1%';
  return `${value < 10 ? count(value) : Math.min(99, Math.round(value))}%`;
}

export function latency(milliseconds: number | null) {
  if (milliseconds === null) return '–';
  if (milliseconds >= 1000) return `${count(milliseconds / 1000)} s`;
  return `${count(milliseconds < 10 ? Math.max(0.1, milliseconds) : Math.round(milliseconds))} ms`;
}

/** A long-lived TCP connection has no rate, so the number of open connections replaces it. */
export function volume({ rate: perSecond, openConnections }: Pick<Totals, 'rate' | 'openConnections'>) {
  if (perSecond) return rate(perSecond);
  return openConnections ? `${count(openConnections)} open` : 'idle';
}

/** Returns an empty string if no call has failed. */
export function errorLabel({ status, requests, errors, denied }: Totals) {
  if (status === 'recovered') return 'recovered';
  if (status === 'denied') return `${percent(denied, requests)} denied`;
  return errors ? `${percent(errors, requests)} ${errors === denied ? 'denied' : 'errors'}` : '';
}

export const describeTotals = (totals: Totals) =>
  [totals.status === 'failing' && 'failing', volume(totals), errorLabel(totals)].filter(Boolean).join(', ');

export const routeName = (route: string) => (route === 'default' ? 'the default route' : `route ${route}`);

/** Returns a sentence such as `5% of 700 requests to subset v2 of api over route 1 failed in the last minute (http_500)`. */
export function describeFailure(row: TrafficRow) {
  const { Destination, Upstream, Subset, Route, Gateway, Protocol, Status, Recent } = row;
  const calls = plural(Recent.Requests, Protocol === 'http' ? 'request' : 'connection');
  const target = (Subset ? `subset ${Subset} of ` : '') + describeReference(destinationOf(row)) + (Gateway ? ` via ${Gateway}` : '');
  const router = Upstream && Upstream !== Destination ? ` of ${Upstream}` : '';
  const route = Route ? ` over ${routeName(Route)}${router}` : '';
  const result = Status === 'denied' ? `${Recent.Requests === 1 ? 'was' : 'were'} denied` : 'failed';
  const reason = Recent.Failures[0]?.Reason ?? 'denied';
  const details = reason === 'denied' && Status === 'denied' ? '' : ` (${reason})`;
  return `${percent(Recent.Errors, Recent.Requests)} of ${calls} to ${target}${route} ${result} in the last minute${details}`;
}

export function describeEmptyTarget(target: EmptyTarget) {
  const { Upstream, Route, Percent, Service, Subset, Filter, MatchingInstances, ServiceInstances, Datacenter, Problem } = target;
  const share = `It gets ${count(Percent)}% of the traffic on ${routeName(Route)} of ${Upstream}.`;
  if (Problem) return `${share} The ${Problem}. The routing tab of ${Upstream} shows the fix.`;
  if (Datacenter) return `${share} Check the instances of ${Service} in ${Datacenter}.`;
  if (MatchingInstances) return `${share} All of its instances are unhealthy. Read the output of their health checks.`;
  if (!Subset || !ServiceInstances) return `${share} ${Service} has no instance in the mesh. Start one with a sidecar.`;
  return `${share} The filter "${Filter}" matches 0 of ${plural(ServiceInstances, 'instance')}. Check it in service-resolver/${Service}.`;
}
