import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { ApiError } from './errors';
import { pollTraffic, type TrafficState } from './traffic-poll';

const RESPONSE = { summary: { Seconds: 60, Rows: [], Coverage: { SilentProxies: [] } }, bytes: 0 };

const tab = Object.assign(new EventTarget(), { hidden: false });
let stop: AbortController;

beforeEach(() => {
  vi.useFakeTimers();
  vi.stubGlobal('document', tab);
  tab.hidden = false;
  stop = new AbortController();
});

afterEach(() => {
  stop.abort();
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

async function startPolling() {
  const read = vi.fn(async () => RESPONSE);
  const states: TrafficState['kind'][] = [];
  void pollTraffic({ read, intervalMs: 2000, update: (state) => states.push(state.kind) }, stop.signal);
  await vi.advanceTimersByTimeAsync(0);
  return { read, states };
}

test('a failure replaces the figures until the next response, and polling ends with the page', async () => {
  const { read, states } = await startPolling();
  read.mockRejectedValueOnce(new ApiError(500, 'No cluster leader'));
  await vi.advanceTimersByTimeAsync(4000);
  stop.abort();
  await vi.advanceTimersByTimeAsync(10_000);
  expect(states).toEqual(['current', 'failed', 'current']);
});

test.each([403, 404])('status %i hides traffic and slows the polling', async (status) => {
  const { read, states } = await startPolling();
  read.mockRejectedValue(new ApiError(status, ''));
  await vi.advanceTimersByTimeAsync(30_000);
  expect(states).toEqual(['current', 'unsupported']);
});

test('a hidden tab sends no requests and discards its figures', async () => {
  const { read, states } = await startPolling();
  tab.hidden = true;
  await vi.advanceTimersByTimeAsync(60_000);
  expect([read.mock.calls.length, states.at(-1)]).toEqual([1, 'loading']);
  tab.hidden = false;
  tab.dispatchEvent(new Event('visibilitychange'));
  await vi.advanceTimersByTimeAsync(0);
  expect([read.mock.calls.length, states.at(-1)]).toEqual([2, 'current']);
});
