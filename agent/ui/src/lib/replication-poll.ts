// The polling loop for replication reports. Old reports are discarded, because their lag would look current.

import { ApiError, words } from './errors';
import { isFederated, type ReplicationReport } from './replication';
import { pause, seen } from './turns';

/** A datacenter's report, or the reason for its absence. */
export type DatacenterStatus = { report?: ReplicationReport; failure?: string };

export type ReplicationPoll = {
  datacenter: string;
  includesOthers: boolean;
  read: (datacenter: string, signal: AbortSignal) => Promise<ReplicationReport>;
  /** Receives the statuses by datacenter. The map is empty if the page should omit replication. */
  update: (statuses: ReadonlyMap<string, DatacenterStatus>) => void;
};

const INTERVAL_MS = 10_000;
/** The interval for a single datacenter, an older agent and a token without access. */
const IDLE_INTERVAL_MS = 60_000;
const TIMEOUT_MS = 4000;
/** Browsers allow six connections per host, and blocking queries hold two of them. */
const MAX_CONCURRENT_REQUESTS = 3;

const UNSUPPORTED: Record<number, string> = {
  403: 'Your token has no operator:read permission there.',
  404: 'It runs an older version.',
};

async function readStatus({ read }: ReplicationPoll, datacenter: string, signal: AbortSignal) {
  const timeout = AbortSignal.timeout(TIMEOUT_MS);
  try {
    return { report: await read(datacenter, AbortSignal.any([signal, timeout])) };
  } catch (error) {
    const unsupported = error instanceof ApiError ? UNSUPPORTED[error.status] : undefined;
    return { failure: unsupported ?? (timeout.aborted ? 'The request timed out.' : words(error)), isUnsupported: !!unsupported };
  }
}

/** Polls until `signal` is aborted. A hidden tab sends no requests. */
export async function pollReplication(poll: ReplicationPoll, signal: AbortSignal) {
  let statuses = new Map<string, DatacenterStatus>();
  const publish = (next: typeof statuses) => signal.aborted || poll.update((statuses = next));

  async function readQueued(queue: string[]) {
    for (let name = queue.shift(); name !== undefined; name = queue.shift()) {
      const status = await readStatus(poll, name, signal);
      publish(new Map(statuses).set(name, status));
    }
  }

  while (!signal.aborted) {
    await seen(signal);
    const own = await readStatus(poll, poll.datacenter, signal);
    const isIdle = own.report ? !isFederated(own.report) : own.isUnsupported;
    // A failure is shown only in a known federation.
    if (isIdle || (!own.report && !statuses.size)) {
      publish(new Map());
    } else {
      const others = poll.includesOthers ? (own.report?.OtherDatacenters.map((other) => other.Name) ?? []) : [];
      publish(new Map(others.map((name) => [name, statuses.get(name) ?? {}])).set(poll.datacenter, own));
      await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, () => readQueued(others)));
    }
    if (signal.aborted) return;
    await pause(isIdle ? IDLE_INTERVAL_MS : INTERVAL_MS, signal);
    if (!signal.aborted && document.hidden) publish(new Map());
  }
}
