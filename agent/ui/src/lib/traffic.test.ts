// Tests of how traffic rows become edges, figures and findings.

import { expect, test } from 'vitest';

import { LABEL_SIZE, placeLabels, type Curve } from './edge-labels';
import { explain, summary, type Facts } from './explain';
import { edges } from './mesh';
import type { Route, Target } from './routes';
import { graphTraffic, highestP99, limitSubsets, observedPairs, pairKey, servedRowFinder, sumHistory, sumRows, type TrafficRow, type TrafficStatus } from './traffic';
import type { TrafficState } from './traffic-poll';
import { describeEmptyTarget, describeTotals, latency, percent } from './traffic-text';
import type { Instance, Intention, Summary } from './types';

/** Returns a row from web to api. */
function row(Status: TrafficStatus, Requests: number, Errors = 0, fields: Partial<TrafficRow> = {}): TrafficRow {
  const Failures = Errors ? [{ Reason: Status === 'denied' ? 'denied' : 'http_500', Count: Errors }] : [];
  const Recent = { Requests, Errors, Denied: Status === 'denied' ? Errors : 0, Rate: Requests / 60, P50Ms: 1, P99Ms: 2, Failures };
  const names = { Source: 'web', Destination: 'api', Upstream: 'api', Subset: '', Route: 'default' };
  return { ...names, ...Recent, Requests: 99_999, Protocol: 'http', CountedBy: 'source', Status, Recent, OpenConnections: 0, ...fields };
}

test('an edge adds up the last minute of its rows and takes the most severe status', () => {
  const label = (...rows: TrafficRow[]) => describeTotals(graphTraffic(rows).pairs.get(pairKey('WEB', 'api'))!);
  expect(label(row('failing', 120, 30), row('ok', 480, 0, { Destination: 'API' }))).toBe('failing, 10/s, 5% errors');
  expect(label(row('denied', 60, 30), row('recovered', 60, 5))).toBe('2/s, 25% denied');
  expect(label(row('recovered', 60, 5))).toBe('1/s, recovered');
  expect(label(row('ok', 0, 0, { OpenConnections: 3 }))).toBe('3 open');
  expect(label(row('idle', 0))).toBe('idle');
});

test('a service counts its local inbound calls, and a gateway the calls that it forwards', () => {
  const find = servedRowFinder([row('ok', 1), row('ok', 2, 0, { Source: 'edge' }), row('ok', 4, 0, { DestinationDatacenter: 'dc2', Gateway: 'border' })]);
  expect([find('API'), find('web'), find('edge', 'api-gateway'), find('border', 'mesh-gateway')].map((rows) => sumRows(rows).requests)).toEqual([3, 0, 2, 4]);
  expect([highestP99(find('api')), highestP99(find('web'))]).toEqual([2, null]);
});

test('subset shares omit the calls that only the destination has counted', () => {
  const rows = [row('failing', 20, 1, { Subset: 'v2' }), row('ok', 80, 0, { Subset: 'v1' }), row('ok', 900, 0, { CountedBy: 'destination' })];
  const { subsets } = graphTraffic([...rows, row('idle', 0), row('ok', 5, 0, { Destination: 'db' })]);
  expect([...subsets.keys()]).toEqual(['api']);
  expect(subsets.get('api')).toMatchObject([{ name: 'v1', share: 0.8, status: 'ok' }, { name: 'v2', share: 0.2, status: 'failing' }]);
  expect(limitSubsets(subsets.get('api')!, 1)).toMatchObject([{ name: 'v2' }]);
});

test('observed pairs add undeclared callers, failover targets and the overflow name to the graph', () => {
  const rows = [row('ok', 1), row('idle', 0, 0, { Destination: 'spare' }), row('denied', 1, 1, { Source: 'batch' }), row('ok', 1, 0, { Source: '(other)' })];
  const deny = { SourceName: 'batch', DestinationName: 'api', Action: 'deny' } as Intention;
  const found = edges([{ Name: 'web', Upstreams: ['api'] } as Summary], [deny], true, (name) => [name], '', observedPairs(rows));
  expect(found.map(({ from, to, upstream, isDeclared, decision }) => [from, to, upstream, isDeclared, decision.allows])).toEqual([
    ['web', 'api', 'api', true, true],
    ['web', 'spare', 'api', true, true],
    ['batch', 'api', 'api', false, false],
    ['(other)', 'api', 'api', false, undefined],
  ]);
});

test('histories are aligned at the current minute', () => {
  const point = (Requests: number, P99Ms: number | null) => ({ Requests, Errors: 1, P99Ms });
  const rows = [[point(5, 7)], [point(1, null), point(2, 3)], undefined].map((History) => row('ok', 1, 0, { History }));
  expect(sumHistory(rows)).toEqual([point(1, null), { Requests: 7, Errors: 2, P99Ms: 7 }]);
});

test('rounding hides neither rare errors nor rare successes', () => {
  expect([0, 1, 357, 9999, 10_000].map((part) => percent(part, 10_000))).toEqual(['0%', '<0.1%', '3.6%', '99%', '100%']);
  expect([null, 0.01, 2.46, 48.7, 2500].map(latency)).toEqual(['–', '0.1 ms', '2.5 ms', '49 ms', '2.5 s']);
});

test('an empty target names its cause', () => {
  const target = { Upstream: 'api', Route: 'default', Percent: 20, Service: 'api', Subset: 'v2', Filter: 'Service.Meta.Version == v2' };
  const text = (MatchingInstances: number, ServiceInstances: number) => describeEmptyTarget({ ...target, MatchingInstances, ServiceInstances });
  expect(text(0, 2)).toContain('"Service.Meta.Version == v2" matches 0 of 2 instances');
  expect(text(1, 2)).toContain('unhealthy');
  expect(text(0, 0)).toContain('api has no instance in the mesh');
});

test('labels avoid each other and services, but a required label is always placed', () => {
  const curve = [0, 200, 400, 600].map((x) => ({ x, y: 0 })) as Curve;
  const requests = [{ key: 'optional', line: [curve], isRequired: false }, { key: 'required', line: [curve], isRequired: true }];
  const centers = placeLabels(requests, []);
  expect(centers.get('required')).toEqual({ x: 300, y: 0 });
  expect(Math.abs(centers.get('optional')!.x - 300)).toBeGreaterThanOrEqual(LABEL_SIZE.width);
  expect([...placeLabels(requests, [{ x: 300, y: 0, width: 600, height: 10 }]).keys()]).toEqual(['required']);
});

const instance = (Status: string, Meta = {}) => ({ Service: { Meta, Proxy: { Mode: 'transparent' } }, Checks: [{ Status }] }) as unknown as Instance;

function explainWith(changes: Partial<Facts>) {
  const healthy = [instance('passing')];
  const catalog = { callers: healthy, endpoints: healthy, instances: healthy, roots: undefined, unapplied: [] };
  const facts = { source: 'web', destination: 'api', decision: { allows: true, isPart: false }, now: 0, ...catalog, ...changes };
  return summary(explain(facts), 'web', 'api');
}

test('explain reports no success while the pair has failing traffic', () => {
  const current = (...Rows: TrafficRow[]): TrafficState => ({ kind: 'current', summary: { Seconds: 60, Rows, Coverage: { SilentProxies: [] } } });
  const verdict = (traffic: TrafficState) => explainWith({ traffic }).verdict;
  expect(explainWith({ traffic: current(row('ok', 600), row('failing', 100, 5, { Subset: 'v2', Route: '1' })) })).toEqual({
    verdict: 'broken',
    text: 'Calls from web to api are failing: 5% of 100 requests to subset v2 of api over route 1 failed in the last minute (http_500).',
  });
  expect(verdict(current(row('failing', 9, 9, { Destination: 'spare' })))).toBe('broken');
  expect(verdict(current(row('failing', 9, 9, { Source: 'batch' }), row('recovered', 90, 9)))).toBe('ok');
  expect([1, 9].map((denied) => verdict(current(row('denied', 9, denied))))).toEqual(['warning', 'broken']);
  expect([verdict({ kind: 'unsupported' }), verdict({ kind: 'failed', reason: 'No cluster leader' })]).toEqual(['ok', 'unknown']);
});

test("explain reports no success while the caller's sidecar is critical", () => {
  expect(explainWith({ callers: [instance('critical')] }).text).toBe('web does not reach api: 1 of 1 sidecar of web is critical.');
  expect(explainWith({ callers: [instance('critical'), instance('passing')] }).verdict).toBe('warning');
  expect(explainWith({ callers: [instance('critical', { 'pod-uid': 'x' })] }).verdict).toBe('unknown');
});

test('explain warns about shadowed routes and about failover targets that deny the caller', () => {
  const decision = (Allowed: boolean) => ({ Allowed, DependsOnRequest: false, Intention: null, Detail: '' });
  const target = (Service: string, isAllowed = true) => ({ Service, Subset: '', Datacenter: '', Peer: '', Healthy: 1, Decision: decision(isAllowed) });
  function route(Name: string, ShadowedBy: string, ...Targets: Target[]): Route {
    const split = { Percent: 100, Targets, ActiveTarget: 0, IsHttp: true, LocalRequestTimeoutMs: 0, HasExternalAuthorization: false, Decision: Targets[0]!.Decision! };
    return { Name, ShadowedBy, Conditions: '', PrefixRewrite: '', RequestTimeoutMs: 0, IdleTimeoutMs: 0, MaxRetries: 0, RetryOn: [], Splits: [split] };
  }
  const text = (...Routes: Route[]) => explainWith({ routing: { Protocol: 'http', IsDefaultChain: false, IsTruncated: false, Routes } }).text;
  expect(text(route('1', '', target('api')), route('2', '1', target('next')))).toContain('route 2 is unreachable, because route 1 takes');
  expect(text(route('1', '', target('api')), route('default', '1', target('old', false)))).toBe('web reaches api.');
  const sampled = { Protocol: 'http', IsDefaultChain: false, IsTruncated: false, Routes: [route('1', '', target('api'))], ShadowedRoute: '2' };
  expect(explainWith({ routing: sampled }).text).toContain('route 2 also matches this request');
  expect(text(route('default', '', target('api'), target('spare', false)))).toContain('the failover target spare would deny web');
});
