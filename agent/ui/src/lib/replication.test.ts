import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { ApiError } from './errors';
import { describeLag, noticeOf, splitCode, type ReplicationReport } from './replication';
import { pollReplication, type DatacenterStatus } from './replication-poll';

const SINGLE: ReplicationReport = {
  Datacenter: 'dc1',
  PrimaryDatacenter: 'dc1',
  Role: 'primary',
  ConfigEntries: null,
  ACLs: null,
  HeldBack: [],
  OtherDatacenters: [],
  Problems: [],
};
const FOLLOWING: ReplicationReport = { ...SINGLE, Datacenter: 'dc2', Role: 'following', ConfigEntries: { LagSeconds: 0, Error: '' } };

const primaryOf = (...names: string[]) => ({ ...SINGLE, OtherDatacenters: names.map((Name) => ({ Name, PrimaryDatacenter: 'dc1' })) });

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

async function startPolling(respond: (datacenter: string) => Promise<ReplicationReport>, includesOthers = true) {
  const poll = { read: vi.fn(respond), statuses: {} as Record<string, DatacenterStatus> };
  void pollReplication({ datacenter: 'dc1', includesOthers, read: poll.read, update: (statuses) => (poll.statuses = Object.fromEntries(statuses)) }, stop.signal);
  await vi.advanceTimersByTimeAsync(0);
  return poll;
}

test.each<[string, Partial<ReplicationReport>, string]>([
  ['Replicated', {}, 'Writes are forwarded to the primary datacenter dc1.'],
  ['Independent', { Role: 'independent', ConfigEntries: null }, 'Writes apply only in dc2.'],
  ['No copy yet', { Role: 'waiting' }, 'get no configuration'],
  ['Read-only', { PrimaryDatacenter: 'dc2' }, 'dc2 rejects writes'],
  ['Outdated copy', { ConfigEntries: { LagSeconds: 300, Error: '' } }, 'the last 5 min'],
  ['Outdated copy', { ConfigEntries: { LagSeconds: 0, Error: 'denied' } }, 'may be missing in dc2'],
  ['Outdated copy', { HeldBack: [{ Kind: 'mesh', Name: 'mesh' }] }, '1 entry needs a newer version'],
])('a secondary has the notice "%s" for %j', (word, changes, text) => {
  expect(noticeOf({ ...FOLLOWING, ...changes })).toMatchObject({ word, text: expect.stringContaining(text) });
});

test('a primary has no notice', () => {
  expect(noticeOf(primaryOf('dc2'))).toBeUndefined();
});

test('only a current copy has no lag', () => {
  const cases = [null, { LagSeconds: 0, Error: '' }, { LagSeconds: 0.2, Error: '' }, { LagSeconds: 0, Error: 'denied' }];
  expect(cases.map(describeLag)).toEqual(['–', 'none', '1 s', 'error']);
});

test('an unpaired backtick stays text', () => {
  expect(splitCode('run `a b` or `c')).toEqual(['run ', 'a b', ' or `c']);
});

test.each([
  ['a single datacenter', () => Promise.resolve(SINGLE)],
  ['status 403', () => Promise.reject(new ApiError(403, ''))],
  ['status 404', () => Promise.reject(new ApiError(404, ''))],
])('%s shows nothing and is polled once a minute', async (_, respond) => {
  const poll = await startPolling(respond);
  await vi.advanceTimersByTimeAsync(61_000);
  expect([poll.statuses, poll.read.mock.calls.length]).toEqual([{}, 2]);
});

test('a failure replaces the reports, and is shown only in a known federation', async () => {
  const failure = new ApiError(500, 'No cluster leader');
  const poll = await startPolling(() => Promise.reject(failure));
  expect(poll.statuses).toEqual({});
  poll.read.mockResolvedValueOnce(primaryOf('dc2')).mockResolvedValueOnce(FOLLOWING);
  await vi.advanceTimersByTimeAsync(10_000);
  expect(poll.statuses.dc2).toEqual({ report: FOLLOWING });
  await vi.advanceTimersByTimeAsync(10_000);
  expect(Object.keys(poll.statuses)).toEqual(['dc1']);
  expect(poll.statuses.dc1).toMatchObject({ failure: failure.message });
});

test('other datacenters are requested only on demand, and three at a time', async () => {
  const respond = async (name: string) => (name === 'dc1' ? primaryOf('a', 'b', 'c', 'd') : new Promise<never>(() => {}));
  expect((await startPolling(respond, false)).read).toHaveBeenCalledOnce();
  const poll = await startPolling(respond);
  expect(poll.read.mock.calls.map(([name]) => name)).toEqual(['dc1', 'a', 'b', 'c']);
  expect(poll.statuses.dc1?.report).toBeDefined();
});

test('a hidden tab sends no requests and discards its reports', async () => {
  const poll = await startPolling(async () => FOLLOWING);
  tab.hidden = true;
  await vi.advanceTimersByTimeAsync(120_000);
  expect([poll.statuses, poll.read.mock.calls.length]).toEqual([{}, 1]);
  tab.hidden = false;
  tab.dispatchEvent(new Event('visibilitychange'));
  await vi.advanceTimersByTimeAsync(0);
  expect(poll.statuses).toEqual({ dc1: { report: FOLLOWING } });
});
