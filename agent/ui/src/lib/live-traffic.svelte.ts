// The traffic state that all pages and components of a browser tab share.

import { untrack } from 'svelte';

import { ask, json } from './api';
import { combineHealth, type Health } from './health';
import { fold, worst, type ObservedPair } from './mesh';
import { problemsByService } from './proxy-problems';
import { router } from './router.svelte';
import { session } from './session.svelte';
import { failingDestinations, graphTraffic, observedPairs, TRAFFIC_PATH, type TrafficSummary } from './traffic';
import { pollTraffic, type TrafficState } from './traffic-poll';
import { seen } from './turns';
import type { Summary } from './types';

export type TrafficQuery = { service?: string; history?: boolean; intervalMs?: number };

const DEFAULT_INTERVAL_MS = 2000;
/** For pages that often stay open, because each read makes all sidecars report. */
export const SLOW_INTERVAL_MS = 10_000;

class LiveTraffic {
  state = $state.raw<TrafficState>({ kind: 'loading' });
  summary = $derived(this.state.kind === 'current' ? this.state.summary : undefined);
  rows = $derived(this.summary?.Rows ?? []);
  graph = $derived(this.summary && graphTraffic(this.rows));
  // A string compares by value, so a poll with the same pairs does not recompute edges and layouts.
  #serializedPairs = $derived(JSON.stringify(observedPairs(this.rows)));
  pairs = $derived(JSON.parse(this.#serializedPairs) as ObservedPair[]);
  problems = $derived(this.summary?.Problems ?? []);
  failingDestinations = $derived(failingDestinations(this.rows));
  #problemsByService = $derived(problemsByService(this.problems));

  /** Returns the problems of a service's proxies, most severe first, or `undefined` while they are unavailable. */
  problemsOf(service: string) {
    if (this.state.kind === 'loading' || this.state.kind === 'failed') return undefined;
    return this.#problemsByService.get(fold(service)) ?? [];
  }

  /** For a sidecar, `identity` is the service that it represents. */
  healthOf(service: Summary, identity = service.Name) {
    const problems = this.problemsOf(identity) ?? (service.Kind || service.ConnectedWithProxy ? undefined : []);
    return combineHealth(worst(service), problems, this.failingDestinations.has(fold(service.Name)));
  }

  /** A box of the graph can lack a registration, such as a service in another datacenter. */
  boxHealth(name: string, services: Map<string, Summary>): Health {
    const service = services.get(name);
    const health = service ? this.healthOf(service) : combineHealth('passing', this.problemsOf(name), this.failingDestinations.has(name));
    // A sidecar has no box of its own. The service summary does not link it, so this relies on its default name.
    const isSidecarCritical = services.get(`${name}-sidecar-proxy`)?.Instances.Critical;
    return isSidecarCritical && health.state !== 'critical' ? { state: 'critical', word: 'sidecar critical' } : health;
  }

  /** Returns the status of one sidecar or gateway instance. `checks` is the worst status of its health checks. */
  proxyHealth(service: string, node: string, id: string, checks: string) {
    return combineHealth(checks, this.problemsOf(service)?.filter((problem) => problem.Node === node && problem.ProxyID === id));
  }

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
