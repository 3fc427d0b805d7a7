// What the pages say about the cluster and about a connection.

import { expect, test } from 'vitest';

import { explain, summary, type Facts } from './explain';
import { findings } from './findings';
import { rate, traffic } from './metrics';
import type { ClusterHealth, Instance, Intention, Roots, Self } from './types';

const NOW = Date.parse('2026-01-01T00:00:00Z');

function roots(NotAfter: string): Roots {
  const root = { ID: 'a', Name: '', NotBefore: '', NotAfter, RootCert: '', Active: true, PrivateKeyType: 'ec', PrivateKeyBits: 256 };
  return { ActiveRootID: 'a', TrustDomain: '', Roots: [root] };
}

test('the overview names what is wrong, the worst first, and nothing else', () => {
  const own = {
    Diagnosis: {
      OpenDoors: [{ Name: 'gossip', Open: 'gossip is not encrypted', Close: 'set encrypt' }],
      Disk: { FreeBytes: 50 * 2 ** 20, TotalBytes: 2 ** 40 },
      Certificates: { '/a.pem': NOW / 1000 + 86_400 },
      Joining: {},
      Refusal: null,
    },
  } as unknown as Self;
  const servers = { Healthy: false, FailureTolerance: 0, Servers: [{ Name: 'n2', Healthy: false, SerfStatus: 'failed' }] } as ClusterHealth;
  const found = findings(own, servers, roots('2026-01-10T00:00:00Z'), NOW);
  expect(found.map(({ verdict, subject }) => `${verdict} ${subject}`)).toEqual([
    'broken server',
    'broken disk',
    'warning certificate',
    'warning certificate',
    'warning insecure setting',
  ]);
  expect(found.every((one) => one.mend)).toBe(true);
  expect(findings(undefined, undefined, roots('2036-01-01T00:00:00Z'), NOW)).toEqual([]);
});

test('a connection is explained step by step, up to what breaks it', () => {
  const instance = (status: string, port = 0) =>
    ({
      Service: { ID: 'x', Meta: {}, Proxy: { Upstreams: port ? [{ DestinationName: 'db', LocalBindPort: port }] : [] } },
      Checks: [{ Status: status }],
    }) as unknown as Instance;
  const facts: Facts = {
    source: 'web',
    destination: 'db',
    callers: [instance('passing', 5000)],
    endpoints: [instance('passing')],
    instances: [instance('passing')],
    decision: { allows: true, isPart: false },
    roots: roots('2036-01-01T00:00:00Z'),
    unapplied: [],
    now: NOW,
  };
  const says = (changes: Partial<Facts>) => summary(explain({ ...facts, ...changes }), 'web', 'db').text;
  expect(says({})).toBe('web reaches db.');
  expect(says({ decision: { allows: false, isPart: false } })).toContain('no intention matches, and the default policy denies it');
  expect(says({ instances: [] })).toContain('no service db is registered');
  expect(says({ instances: [instance('critical')] })).toContain('every instance of db is critical');
  // Sidecars connect to it all the same.
  expect(says({ instances: [instance('warning')], endpoints: [instance('warning')] })).toBe('web reaches db.');
  expect(says({ endpoints: [] })).toContain('db has no sidecar');
  expect(says({ callers: [] })).toContain('web has no sidecar');
  expect(says({ callers: [instance('passing')] })).toContain('check this first: no sidecar of web has an upstream for db');
  for (const rows of ['callers', 'instances', 'endpoints']) expect(says({ [rows]: undefined })).toMatch(/^Cannot determine/);
  expect(explain(facts).find((step) => step.subject === 'upstream')?.text).toBe('127.0.0.1:5000 forwards to db');

  const fix = (SourceName: string) => {
    const by = { SourceName, DestinationName: 'db', Action: 'deny', Precedence: SourceName === '*' ? 8 : 9 } as Intention;
    return explain({ ...facts, decision: { allows: false, isPart: false, by } }).find((step) => step.subject === 'intention')?.mend;
  };
  expect(fix('web')).toContain('lictor intention create -replace web db');
  expect(fix('*')).toContain('lictor intention create web db');

  const resolver = (Name: string) => [{ Kind: 'service-resolver', Name, Partial: true, Warning: 'not applied' }];
  expect(says({ unapplied: resolver('DB') })).toContain('check this first: service-resolver/DB: not applied');
  expect(says({ unapplied: resolver('web') })).toBe('web reaches db.');
});

test('what sidecars count is summed up by service, and refusals apart', () => {
  const result = [
    { metric: { service: 'db', result: 'ok' }, value: [0, '4'] as [number, string] },
    { metric: { service: 'DB', result: 'denied' }, value: [0, '0.1'] as [number, string] },
    { metric: { service: 'db', result: 'dial_failed' }, value: [0, '1'] as [number, string] },
  ];
  expect(traffic({ data: { result } }).get('db')).toEqual({ all: 5.1, denied: 0.1 });
  expect([rate(12.34), rate(0.1), rate(0)]).toEqual(['12.3/s', '6/min', '0/s']);
});
