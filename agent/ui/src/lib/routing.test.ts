// Tests of how the UI follows and explains routing rules.

import { expect, test } from 'vitest';

import { explain, summary, type Facts } from './explain';
import { describePermission } from './permissions';
import type { Split } from './routes';
import type { Instance } from './types';
import { targetFinder } from './upstream-targets';

/** Returns a split whose targets have the given numbers of healthy instances. */
function split(healthy: Record<string, number>, Allowed = true): Split {
  const Targets = Object.entries(healthy).map(([Service, Healthy]) => ({ Service, Subset: '', Datacenter: '', Peer: '', Healthy }));
  const ActiveTarget = Math.max(0, Targets.findIndex((target) => target.Healthy));
  const Decision = { Allowed, DependsOnRequest: false, Intention: null, Detail: '' };
  return { Percent: 50, Targets, ActiveTarget, IsHttp: true, LocalRequestTimeoutMs: 0, HasExternalAuthorization: false, Decision };
}

/** Summarizes calls from web to db, which has no instances and which the default policy denies. */
function summarize(...Splits: Split[]) {
  const route = { Name: 'default', Conditions: '', PrefixRewrite: '', RequestTimeoutMs: 0, IdleTimeoutMs: 0, MaxRetries: 0, RetryOn: [], Splits };
  const caller = { Service: { Meta: {}, Proxy: { Mode: 'transparent' } }, Checks: [] } as unknown as Instance;
  const facts: Facts = {
    source: 'web',
    destination: 'db',
    callers: [caller],
    endpoints: [],
    instances: [],
    decision: { allows: false, isPart: false },
    routing: { Protocol: 'http', IsDefaultChain: false, Routes: [route], IsTruncated: false },
    roots: undefined,
    unapplied: [],
    now: 0,
  };
  return summary(explain(facts), 'web', 'db').text;
}

test('a redirected name needs no instances and no intention of its own', () => {
  expect(summarize(split({ other: 1 }))).toBe('web reaches db.');
  expect(summarize(split({ other: 1 }, false))).toMatch(/^web does not reach db: .* denies calls to other/);
});

test('a destination is unreachable only if all of its splits fail', () => {
  expect(summarize(split({ one: 1 }), split({ two: 0 }))).toMatch(/^web reaches db, but .*requests get 503/);
  expect(summarize(split({ one: 0 }), split({ two: 0 }))).toMatch(/^web does not reach db/);
});

test('an active failover is a warning', () => {
  expect(summarize(split({ db: 0, spare: 2 }))).toMatch(/^web reaches db, but .*spare \(2 healthy instances\); failover is active/);
});

test('upstream targets follow routers, nested splitters and redirects', () => {
  const admin = { Match: { HTTP: { PathPrefix: '/admin' } }, Destination: { Service: 'admin' } };
  const findTargets = targetFinder(
    [
      { Name: 'api', Routes: [admin] },
      { Name: 'virtual', Routes: [{ Match: { HTTP: { PathPrefix: '/' } }, Destination: { Service: 'api', ServiceSubset: 'v1' } }] },
    ],
    [
      { Name: 'api', Splits: [{ Weight: 90 }, { Weight: 10, Service: 'next' }, { Weight: 0, Service: 'unused' }] },
      { Name: 'next', Splits: [{ Weight: 100, Service: 'old' }] },
    ],
    [{ Name: 'old', Redirect: { Service: 'new' } }],
    'dc1',
  );
  expect(['api', 'virtual', 'OLD', 'plain'].map(findTargets)).toEqual([['admin', 'api', 'new'], ['api'], ['new'], ['plain']]);
});

test('a permission is described with all of its conditions', () => {
  const HTTP = { PathPrefix: '/a', Methods: ['GET', 'PUT'], Header: [{ Name: 'x', Exact: '1', Invert: true }, { Name: 'y' }] };
  const JWT = { Providers: [{ Name: 'okta', VerifyClaims: [{ Path: ['user', 'role'], Value: 'admin' }] }] };
  expect(describePermission({ Action: 'allow', HTTP, JWT })).toBe(
    'Allow requests whose path starts with "/a" and method is GET or PUT and header x is not "1" and header y is present, ' +
      'with a valid JWT from okta (user.role = admin)',
  );
});
