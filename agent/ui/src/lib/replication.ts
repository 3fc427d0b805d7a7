// The replication report of a datacenter (agent/api/src/types/replication.rs), and its descriptions.

import { plural, span, until } from './format';

export const REPLICATION_PATH = '/v1/operator/replication';

export type ReplicationProgress = { LagSeconds: number; Error: string };

export type ReplicationProblem = { IsError: boolean; Message: string; Fix: string };

export type CaReport = {
  Source: 'waiting' | 'own' | 'primary';
  /** Empty if the source is `waiting`. */
  TrustDomain: string;
  /** Empty unless the source is `primary`. */
  IntermediateNotAfter: string;
};

export type ReplicationReport = {
  Datacenter: string;
  PrimaryDatacenter: string;
  Role: 'primary' | 'waiting' | 'following' | 'independent';
  ConfigEntries: ReplicationProgress | null;
  ACLs: ReplicationProgress | null;
  /** `null` if the mesh is disabled. Older servers omit it. */
  CA?: CaReport | null;
  HeldBack: { Kind: string; Name: string }[];
  OtherDatacenters: { Name: string; PrimaryDatacenter: string }[];
  Problems: ReplicationProblem[];
};

export const isFederated = (report: ReplicationReport) => report.Role !== 'primary' || report.OtherDatacenters.length > 0 || report.Problems.length > 0;

const lag = (progress: ReplicationProgress) => span(Math.ceil(progress.LagSeconds));

export function describeLag(progress: ReplicationProgress | null) {
  if (!progress) return '–';
  if (progress.LagSeconds > 0) return lag(progress);
  return progress.Error ? 'error' : 'none';
}

export const CA_SOURCES: Record<CaReport['Source'], string> = { waiting: 'none yet', own: 'own root', primary: 'from the primary' };

export function describeExpiry(notAfter: string, now: number) {
  const left = until(notAfter, now);
  return left > 0 ? `in ${span(left)}` : `expired ${span(left)} ago`;
}

export function statusOf({ Problems }: ReplicationReport) {
  if (Problems.some((problem) => problem.IsError)) return { state: 'critical', word: 'error' };
  return Problems.length ? { state: 'warning', word: 'warning' } : { state: 'passing', word: 'healthy' };
}

/** `state` is a value for the component `State`. */
export type Notice = { state: 'none' | 'warning' | 'critical'; word: string; text: string };

/** Returns the notice for the pages of intentions and config entries. A primary has none. */
export function noticeOf(report: ReplicationReport): Notice | undefined {
  const { Datacenter: name, Role: role, ConfigEntries: entries, HeldBack: heldBack } = report;
  if (role === 'primary') return undefined;
  const primary = `the primary datacenter ${report.PrimaryDatacenter}`;
  if (role === 'independent') {
    return { state: 'warning', word: 'Independent', text: `Writes apply only in ${name}. Changes in ${primary} do not apply here.` };
  }
  if (report.PrimaryDatacenter === name) {
    return { state: 'critical', word: 'Read-only', text: `${name} rejects writes, because it is configured as the primary but was not detached.` };
  }
  const writes = `Writes are forwarded to ${primary}.`;
  if (role === 'waiting') {
    return { state: 'critical', word: 'No copy yet', text: `Sidecars in ${name} get no configuration until the first copy arrives. ${writes}` };
  }
  if (entries && (entries.Error || entries.LagSeconds > 0)) {
    const changes = entries.LagSeconds > 0 ? `Changes of the last ${lag(entries)}` : 'Recent changes';
    return { state: 'warning', word: 'Outdated copy', text: `${changes} may be missing in ${name}. ${writes}` };
  }
  if (heldBack.length) {
    const held = plural(heldBack.length, 'entry needs', 'entries need');
    return { state: 'warning', word: 'Outdated copy', text: `${held} a newer version of lictor in ${name}. ${writes}` };
  }
  return { state: 'none', word: 'Replicated', text: `${writes} They apply in every datacenter that follows it.` };
}

/** Splits a server's text at pairs of backticks. The parts at odd positions are code. */
export const splitCode = (text: string) => text.split(/`([^`]+)`/);
