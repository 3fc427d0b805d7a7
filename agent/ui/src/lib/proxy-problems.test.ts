import { expect, test } from 'vitest';

import { explain, summary, type Facts } from './explain';
import { combineHealth } from './health';
import { isInDoubt, proxyFindings, type ProxyProblem } from './proxy-problems';
import type { TrafficRow } from './traffic';
import type { Instance } from './types';

const BARE: ProxyProblem = { Code: 'new_code', Service: 'API', Port: null, Node: 'n', ProxyID: 'p', Detail: '' };
const BROKEN: ProxyProblem = { ...BARE, Port: 443, Detail: 'in use', Verdict: 'broken', Effect: 'does not listen', Fix: 'free the port' };

test("findings use the servers' words, and a problem without a verdict is unknown", () => {
  expect(proxyFindings([BARE, BROKEN, { ...BROKEN, Node: 'm' }])).toMatchObject([
    { verdict: 'broken', text: 'the proxy p of API on n does not listen on port 443: in use (and 1 similar problem)', mend: 'free the port' },
    { verdict: 'unknown', text: 'the proxy p of API on n has the problem new_code', mend: '' },
  ]);
  expect(proxyFindings([{ ...BARE, Node: '', ProxyID: '', Upstream: 'db' }])[0]!.text).toMatch(/^a proxy of API has .* for the upstream db$/);
});

test('passing checks are healthy only with an empty list of problems', () => {
  const lists = [[], undefined, [{ ...BARE, Verdict: 'warning' }], [{ ...BARE, Verdict: 'newer' }], [BARE, BROKEN]];
  expect(lists.map((problems) => combineHealth('passing', problems).state)).toEqual(['passing', 'unverified', 'warning', 'unknown', 'critical']);
  expect([combineHealth('critical', [BARE]).state, combineHealth('passing', [], true).state]).toEqual(['critical', 'critical']);
});

test('explain reports the problems on its path, and doubts a deny by a proxy in an unknown state', () => {
  const instances = [{ Service: { Meta: {}, Proxy: { Mode: 'transparent' } }, Checks: [] } as unknown as Instance];
  function verdict(problem: ProxyProblem, allows = true) {
    const traffic: Facts['traffic'] = { kind: 'current', summary: { Seconds: 60, Rows: [], Coverage: { SilentProxies: [] }, Problems: [problem] } };
    const catalog = { callers: instances, endpoints: instances, instances, roots: undefined, unapplied: [] };
    return summary(explain({ source: 'web', destination: 'api', decision: { allows, isPart: false }, now: 0, traffic, ...catalog }), 'web', 'api').verdict;
  }
  expect(['web', 'API', 'db'].map((Service) => verdict({ ...BROKEN, Service }))).toEqual(['broken', 'broken', 'ok']);
  expect(['api', 'db'].map((Upstream) => verdict({ ...BARE, Service: 'web', Upstream }))).toEqual(['unknown', 'ok']);
  expect(['web', 'batch'].map((Caller) => verdict({ ...BARE, Caller }))).toEqual(['unknown', 'ok']);
  expect([verdict(BARE), verdict(BARE, false), verdict({ ...BARE, Service: 'web' }, false)]).toEqual(['unknown', 'unknown', 'broken']);
});

test('a row is in doubt only for a problem of its own pair', () => {
  const row = { Source: 'web', Destination: 'api', Status: 'ok' } as TrafficRow;
  const scopes = [{ Caller: 'web' }, { Service: 'web', Upstream: 'api' }, { Caller: 'job' }, { Upstream: 'db' }, { Verdict: 'warning' }];
  expect(scopes.map((scope) => isInDoubt(row, [{ ...BARE, ...scope }]))).toEqual([true, true, false, false, false]);
  expect(isInDoubt({ ...row, Status: 'failing' }, [BARE])).toBe(false);
});
