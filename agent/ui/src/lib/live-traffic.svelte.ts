// The traffic state that all pages and components of a browser tab share.

import { untrack } from 'svelte';

import { ask, json } from './api';
import type { ObservedPair } from './mesh';
import { router } from './router.svelte';
import { session } from './session.svelte';
import { graphTraffic, observedPairs, TRAFFIC_PATH, type TrafficSummary } from './traffic';
import { pollTraffic, type TrafficState } from './traffic-poll';
import { seen } from './turns';

export type TrafficQuery = { service?: string; history?: boolean; intervalMs?: number };

const DEFAULT_INTERVAL_MS = 2000;

class LiveTraffic {
  state = $state.raw<TrafficState>({ kind: 'loading' });
  summary = $derived(this.state.kind === 'current' ? this.state.summary : undefined);
  rows = $derived(this.summary?.Rows ?? []);
  graph = $derived(this.summary && graphTraffic(this.rows));
  // A string compares by value, so a poll with the same pairs does not recompute edges and layouts.
  #serializedPairs = $derived(JSON.stringify(observedPairs(this.rows)));
  pairs = $derived(JSON.parse(this.#serializedPairs) as ObservedPair[]);

  /** Discards the figures. `unsupported` is kept, so that the Traffic tab stays hidden on pages that do not poll. */
  reset() {
    if (untrack(() => this.state.kind) !== 'unsupported') this.state = { kind: 'loading' };
  }
}

export const traffic = new LiveTraffic();

/** Keeps `traffic` current while the calling page is shown and `query` returns a value. Only pages may call this. */
export function followTraffic(query: () => TrafficQuery | undefined) {
  const serialized = $derived(JSON.stringify(query()));
  $effect(() => {
    if (!serialized) return;
    const { service, history, intervalMs = DEFAULT_INTERVAL_MS } = JSON.parse(serialized) as TrafficQuery;
    const request = { params: { service, history }, token: session.token, datacenter: router.datacenter };
    const read = async (signal: AbortSignal) => {
      const response = await ask(TRAFFIC_PATH, { ...request, signal });
      return { summary: json<TrafficSummary>(response), bytes: response.bytes.length };
    };
    const stop = new AbortController();
    void seen(stop.signal).then(() => pollTraffic({ read, intervalMs, update: (state) => (traffic.state = state) }, stop.signal));
    return () => {
      stop.abort();
      traffic.reset();
    };
  });
}
