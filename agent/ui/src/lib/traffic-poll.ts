// The polling loop for live traffic. Unlike other data, traffic figures are discarded when they get old.

import { ApiError, words } from './errors';
import type { TrafficSummary } from './traffic';
import { pause, seen, slower } from './turns';

export type TrafficState =
  | { kind: 'loading' }
  | { kind: 'current'; summary: TrafficSummary }
  /** The agent is too old, or the token has no access. Pages omit their traffic parts. */
  | { kind: 'unsupported' }
  | { kind: 'failed'; reason: string };

export type TrafficPoll = {
  read: (signal: AbortSignal) => Promise<{ summary: TrafficSummary; bytes: number }>;
  intervalMs: number;
  update: (state: TrafficState) => void;
};

/** The servers wait up to 2 s for the sidecars' reports. */
export const TRAFFIC_TIMEOUT_MS = 8000;
const UNSUPPORTED_RETRY_MS = 60_000;

export const isUnsupported = (error: unknown) => error instanceof ApiError && [403, 404].includes(error.status);

/** Polls until `signal` is aborted. A hidden tab sends no requests. */
export async function pollTraffic({ read, intervalMs, update }: TrafficPoll, signal: AbortSignal) {
  while (!signal.aborted) {
    const timeout = AbortSignal.timeout(TRAFFIC_TIMEOUT_MS);
    let state: TrafficState;
    let delay = intervalMs;
    try {
      const { summary, bytes } = await read(AbortSignal.any([signal, timeout]));
      state = { kind: 'current', summary };
      delay = slower(intervalMs, bytes);
    } catch (error) {
      state = isUnsupported(error) ? { kind: 'unsupported' } : { kind: 'failed', reason: timeout.aborted ? 'The request timed out.' : words(error) };
      if (state.kind === 'unsupported') delay = UNSUPPORTED_RETRY_MS;
    }
    if (signal.aborted) return;
    update(state);
    await pause(delay, signal);
    if (signal.aborted || !document.hidden) continue;
    if (state.kind === 'current') update({ kind: 'loading' });
    await seen(signal);
  }
}
