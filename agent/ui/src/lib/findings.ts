// What is wrong with the cluster, and what mends it, as `lictor doctor` says it. Pure.

import { plural, span, until } from './format';
import type { ClusterHealth, Roots, Self } from './types';

export type Finding = {
  verdict: 'ok' | 'warning' | 'unknown' | 'broken';
  subject: string;
  text: string;
  /** A command or a setting; empty where there is none. */
  mend: string;
};

/** All checks that do not pass. One question: two would disagree for a moment about one that changes. */
export const FAILING = { path: '/v1/health/state/any', params: { filter: 'Status != "passing"' } };

/** What is not renewed by itself is to be replaced when it ends sooner, in seconds. */
const NEAR_END = 30 * 86_400;
const FULL = 100 * 2 ** 20;
const LOW = 10 * 2 ** 30;

export function findings(
  own: Self | undefined,
  servers: ClusterHealth | undefined,
  roots: Roots | undefined,
  now: number,
): Finding[] {
  const found: Finding[] = [];
  const add = (verdict: Finding['verdict'], subject: string, text: string, mend = '') => {
    found.push({ verdict, subject, text, mend });
  };
  const end = (subject: string, what: string, left: number, mend: string) => {
    if (left <= 0) add('broken', subject, `${what} expired ${span(left)} ago`, mend);
    else if (left < NEAR_END) add('warning', subject, `${what} expires in ${span(left)}`, mend);
  };
  for (const server of servers?.Servers ?? []) {
    if (server.Healthy) continue;
    const isGone = server.SerfStatus !== 'alive';
    const text = isGone ? 'is unreachable' : 'is lagging behind the leader';
    add(isGone ? 'broken' : 'warning', 'server', `${server.Name} ${text}`, 'lictor operator autopilot state');
  }
  const active = roots?.Roots.find((root) => root.ID === roots.ActiveRootID);
  if (active) {
    const mend = 'lictor connect ca set-config, with a new PrivateKey and RootCert';
    end('certificate', 'the root CA certificate', until(active.NotAfter, now), mend);
  }
  const diagnosis = own?.Diagnosis;
  if (!diagnosis) return found.sort(byVerdict);
  for (const [pool, reason] of Object.entries(diagnosis.Joining)) {
    add('warning', 'join', `the agent cannot join another server (${pool}): ${reason}`, 'lictor doctor');
  }
  if (diagnosis.Refusal) {
    add('broken', 'registration', `the servers rejected this agent's registration: ${diagnosis.Refusal}`, 'lictor doctor');
  }
  if (diagnosis.Disk) {
    const { FreeBytes: free, TotalBytes: total } = diagnosis.Disk;
    const text = `the data directory has ${plural(Math.floor(free / 2 ** 20), 'MiB', 'MiB')} of free disk space`;
    if (free < FULL) add('broken', 'disk', text, 'free disk space now, or the server will fail to write its Raft log');
    else if (free < LOW && free < total / 10) add('warning', 'disk', text, 'free disk space');
  }
  for (const [file, at] of Object.entries(diagnosis.Certificates)) {
    end('certificate', `the certificate in ${file}`, at - now / 1000, 'lictor tls cert create, then lictor reload');
  }
  for (const door of diagnosis.OpenDoors) add('warning', 'insecure setting', door.Open, door.Close);
  return found.sort(byVerdict);
}

const RANK = { broken: 0, unknown: 1, warning: 2, ok: 3 };

/** The worst first. */
export const byVerdict = (a: Pick<Finding, 'verdict'>, b: Pick<Finding, 'verdict'>) => RANK[a.verdict] - RANK[b.verdict];
