import { expect, test } from 'vitest';

import { decide, edges, neighborhood, otherwise, outcome } from './mesh';
import type { Action, Intention, Summary } from './types';

function intention(SourceName: string, DestinationName: string, Action: Action, extra: Partial<Intention> = {}): Intention {
  const Precedence = SourceName === '*' ? (DestinationName === '*' ? 5 : 8) : DestinationName === '*' ? 6 : 9;
  return { SourceName, DestinationName, SourceType: 'consul', Action, Precedence, Description: '', ...extra };
}

function service(Name: string, ...Upstreams: string[]): Summary {
  const Instances = { Passing: 1, Warning: 0, Critical: 0 };
  return { Name, Kind: '', Tags: [], InstanceCount: 1, Instances, ConnectedWithProxy: true, ConnectNative: false, Upstreams };
}

test('the most exact intention decides, and of equal ones a deny, as at the servers', () => {
  const all = [intention('*', '*', 'deny'), intention('*', 'db', 'allow'), intention('web', 'db', 'deny'), intention('api', '*', 'allow')];
  for (const [source, destination, allows] of [
    ['web', 'db', false],
    ['WEB', 'Db', false],
    ['other', 'db', true],
    ['api', 'cache', true],
    ['web', 'cache', false],
  ] as const) {
    expect(decide(all, source, destination, true).allows, `${source} ${destination}`).toBe(allows);
  }
  expect(decide([], 'a', 'b', true)).toEqual({ allows: true, isPart: false });
  expect(decide([], 'a', 'b', false).allows).toBe(false);
  const equal = [intention('web', 'db', 'allow'), intention('web', 'db', 'deny')];
  expect(decide(equal, 'web', 'db', true).allows).toBe(false);
  expect(decide(equal.reverse(), 'web', 'db', true).allows).toBe(false);
});

test('what an intention that is not visible may decide is not said to be allowed or denied', () => {
  const unknown = otherwise({ isPart: true, defaultPolicy: 'allow' });
  const all = [intention('web', '*', 'allow'), intention('*', 'db', 'deny')];
  expect(['db', 'cache'].map((name) => outcome(decide(all, 'web', name, unknown)))).toEqual(['deny', 'unknown']);
  expect(outcome(decide([], 'web', 'db', unknown))).toBe('unknown');
  // An answer that has not come says nothing either.
  expect(otherwise({ isPart: false, defaultPolicy: '' })).toBe(undefined);
  expect(otherwise({ isPart: false, defaultPolicy: 'deny' })).toBe(false);
});

test('L7 permissions deny a source entirely only if neither they nor the default allow anything', () => {
  const label = (Action: Action, defaultAllow: boolean | undefined) =>
    outcome(decide([intention('web', 'db', 'allow', { Permissions: [{ Action }], Action: undefined })], 'web', 'db', defaultAllow));
  expect([label('allow', false), label('deny', true), label('deny', undefined)]).toEqual(['L7 rules', 'L7 rules', 'L7 rules']);
  expect(label('deny', false)).toBe('deny');
});

test('a JWT requirement is shown only on an intention that allows', () => {
  const JWT = { Providers: [{ Name: 'okta' }] };
  const label = (action: Action) => outcome(decide([intention('web', 'db', action, { JWT })], 'web', 'db', true));
  expect([label('allow'), label('deny')]).toEqual(['allow + JWT', 'deny']);
});

test("the intentions of an upstream's target decide", () => {
  const [edge] = edges([service('web', 'old')], [intention('web', 'new', 'deny')], true, () => ['new']);
  expect(edge).toMatchObject({ to: 'new', upstream: 'old', decision: { allows: false } });
});

test('the picture has what sidecars call, and what exact intentions allow besides', () => {
  const all = edges(
    [service('web', 'db', 'mail'), service('db')],
    [intention('*', 'mail', 'deny'), intention('api', 'db', 'allow'), intention('web', 'db', 'allow'), intention('x', 'db', 'deny')],
    true,
    (upstream) => [upstream],
  );
  expect(all.map(({ from, to, isDeclared, decision }) => [from, to, isDeclared, decision.allows])).toEqual([
    ['web', 'db', true, true],
    ['web', 'mail', true, false],
    ['api', 'db', false, true],
  ]);
  expect([...neighborhood(all, 'WEB', 1)].sort()).toEqual(['db', 'mail', 'web']);
  expect(neighborhood(all, 'web', 2).has('api')).toBe(true);
});
