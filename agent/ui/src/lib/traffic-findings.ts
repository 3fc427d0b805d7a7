// The steps of an explanation that use observed traffic and the health of the caller's sidecars.

import type { Finding } from './findings';
import { plural, word } from './format';
import { isPod, withoutIdentityOnly } from './instance';
import { bySeverity, isInbound, isOutbound, sumRows, type TrafficRow } from './traffic';
import type { TrafficState } from './traffic-poll';
import { describeFailure, describeTotals } from './traffic-text';
import type { Instance } from './types';

export const TRAFFIC_SUBJECT = 'traffic';

const MAX_FAILURES = 5;

export function sourceFinding(source: string, sidecars: Instance[]): Finding {
  const critical = withoutIdentityOnly(sidecars).filter((one) => one.Checks.some((check) => check.Status === 'critical'));
  if (!critical.length) return { verdict: 'ok', subject: 'source', text: `${source} has ${plural(sidecars.length, 'sidecar')}`, mend: '' };
  const text = `${critical.length} of ${plural(sidecars.length, 'sidecar')} of ${source} ${critical.length === 1 ? 'is' : 'are'} critical`;
  const mend = 'read the output of its health checks';
  if (critical.length < sidecars.length) return { verdict: 'warning', subject: 'source', text, mend };
  // A pod that is not ready is critical, but it may still make calls.
  if (critical.some((one) => isPod(one.Service))) return { verdict: 'unknown', subject: 'source', text, mend };
  return { verdict: 'broken', subject: 'source', text, mend: `${mend}, or start it: lictor connect proxy -sidecar-for ID` };
}

export function trafficFindings(state: TrafficState | undefined, source: string, destination: string): Finding[] {
  const finding = (verdict: Finding['verdict'], text: string, mend = '') => ({ verdict, subject: TRAFFIC_SUBJECT, text, mend });
  if (state?.kind === 'failed') return [finding('unknown', `live traffic is unavailable (${state.reason})`, 'lictor doctor')];
  if (state?.kind !== 'current') return [];
  const rows = state.summary.Rows.filter((row) => isOutbound(row, source) && isInbound(row, destination));
  const totals = sumRows(rows);
  if (totals.status === 'idle') return [finding('ok', 'no calls were observed in the last minute')];
  const failures = rows.filter((row) => row.Status === 'failing' || row.Status === 'denied').sort(bySeverity);
  if (!failures.length) return [finding('ok', `calls in the last minute: ${describeTotals(totals)}`)];
  // L7 permissions deny some requests on purpose.
  const verdictOf = (row: TrafficRow) => (row.Status === 'failing' || totals.errors === totals.requests ? 'broken' : 'warning');
  return failures.slice(0, MAX_FAILURES).map((row) => finding(verdictOf(row), describeFailure(row), `watch the calls with lictor top ${word(source)}`));
}
