import { expect, test } from 'vitest';

import { decide, edges, outcome, sentence, type Edge } from './mesh';
import { dnsName, listNamespaces, namespaceOf, upstreamReference, wildcardNamespace } from './namespace';
import { concernsNamespace, destinationFinder, groupByNamespace, selectedNamespace } from './namespace-lists';
import { authorizationFindings } from './route-findings';
import { dashboard } from './settings';
import type { Action, Intention, Summary } from './types';

function intention(SourceName: string, DestinationName: string, Action: Action): Intention {
  const exactSource = Number(!SourceName.startsWith('*'));
  const Precedence = DestinationName === '*' ? 5 + exactSource : DestinationName.startsWith('*') ? 7 : 8 + exactSource;
  return { SourceName, DestinationName, SourceType: 'consul', Action, Precedence };
}

const service = (Name: string, changes: Partial<Summary> = {}) => ({ Name, Kind: '', Upstreams: [], ...changes }) as Summary;
const direct = (upstream: string) => [upstream];
const labels = (all: Edge[]) => all.map(({ from, to, decision }) => `${from} ${to} ${outcome(decision)}`);

test('the namespace is the last label of a name', () => {
  expect(['api.prod', 'API.Prod', 'api.evil.prod', '*.prod'].map(namespaceOf)).toEqual(Array(4).fill('prod'));
  for (const name of ['api', 'api.v_1', '.prod', 'api.', 'api.-a', 'api.a-', `api.${'a'.repeat(64)}`]) {
    expect(namespaceOf(name), name).toBe('default');
  }
});

test('a malformed wildcard names no namespace', () => {
  expect(wildcardNamespace('*.prod')).toBe('prod');
  for (const text of ['*', '*.', '*.*', '*.a.b', '*prod', 'a*.prod', '*.-a']) expect(wildcardNamespace(text), text).toBeUndefined();
});

test('namespaces are listed and filtered only if a name is qualified', () => {
  expect(listNamespaces(['web', '*'])).toEqual([]);
  expect(listNamespaces(['db.prod', '*', '*.bank'])).toEqual(['bank', 'prod']);
  expect(listNamespaces(['db.bank', 'api.Bank', 'web'])).toEqual(['default', 'bank']);
  const query = new URLSearchParams('namespace=Prod');
  expect([selectedNamespace(query, ['bank']), selectedNamespace(query, [])]).toEqual(['prod', '']);
});

test('a proxy is grouped with its destination service', () => {
  const proxies = ['api.prod-eu-sidecar-proxy', 'api.prod-eu-envoy', 'gone.prod-sidecar-proxy', 'web-sidecar-proxy'];
  const all = [service('api.prod-eu'), service('api.prod'), ...proxies.map((name) => service(name, { Kind: 'connect-proxy' }))];
  const groups = groupByNamespace(all, destinationFinder(all));
  expect(groups.map(({ namespace, services }) => [namespace, ...services.map((one) => one.Name)])).toEqual([
    ['default', 'web-sidecar-proxy'],
    ['prod', 'api.prod', 'gone.prod-sidecar-proxy'],
    ['prod-eu', 'api.prod-eu', 'api.prod-eu-sidecar-proxy', 'api.prod-eu-envoy'],
  ]);
});

test("the intention filter omits other namespaces' default denies", () => {
  const concerns = (source: string, destination: string) => concernsNamespace(intention(source, destination, 'deny'), 'prod');
  expect([concerns('*.prod', 'db'), concerns('*', 'db.prod'), concerns('*', '*'), concerns('web', '*')]).not.toContain(false);
  expect([concerns('*', '*.bank'), concerns('web', 'db')]).not.toContain(true);
  expect(concernsNamespace(intention('*', '*.bank', 'deny'), 'default')).toBe(false);
});

test('DNS names, upstream annotations and dashboard URLs carry the namespace', () => {
  expect(dnsName('api.prod', 'virtual')).toBe('api.virtual.prod.ns');
  expect(dnsName('api.prod', 'service', 'dc1')).toBe('api.service.prod.ns.dc1.dc');
  expect(dnsName('api', 'service', 'dc1')).toBe('api.service.dc1');
  expect(['db.prod', 'db.bank', 'db'].map((name) => upstreamReference('web.prod', name))).toEqual(['db', 'db.svc.bank.ns', 'db.svc.default.ns']);
  expect(upstreamReference('web', 'db')).toBe('db');
  expect(dashboard('https://example.com/{{Service.Namespace}}/{{Service.Name}}', 'api.prod', 'dc1')).toBe('https://example.com/prod/api.prod');
});

test('the narrowest destination decides, then the narrowest source', () => {
  const order = ['db.bank', '*.bank', '*'].flatMap((destination) => ['web.prod', '*.prod', '*'].map((source) => [source, destination] as const));
  order.forEach((winner, at) => {
    const candidates = [intention(...winner, 'allow'), ...order.slice(at + 1).map((loser) => intention(...loser, 'deny'))];
    for (const all of [candidates, [...candidates].reverse()]) {
      expect(decide(all, 'Web.Prod', 'DB.bank', false).by, winner.join(' ')).toBe(candidates[0]);
    }
  });
});

test('a namespace wildcard matches only its own names', () => {
  const allowed = (pattern: string) =>
    ['web', 'prod', 'web.prod', 'web.xprod', 'web.prod.evil'].filter((name) => decide([intention(pattern, 'db', 'allow')], name, 'db', false).allows);
  expect(allowed('*.prod')).toEqual(['web.prod']);
  expect(allowed('*.default')).toEqual(['web', 'prod']);
});

test('a namespace destination decides nothing while ACLs hide intentions', () => {
  expect(outcome(decide([intention('web', '*.prod', 'allow')], 'web', 'db.prod', undefined))).toBe('unknown');
  expect(outcome(decide([intention('*.prod', 'db', 'allow')], 'web.prod', 'db', undefined))).toBe('allow');
});

test('namespace wildcards are described in words', () => {
  const deny = intention('*.prod', 'db', 'deny');
  expect(sentence(deny)).toBe('any service in prod → db: deny');
  const decision = { Allowed: false, DependsOnRequest: false, Intention: { ...deny, IsFromKubernetes: false }, Detail: '' };
  const [finding] = authorizationFindings(undefined, { source: 'web.prod', destination: 'db' }, decision);
  expect(finding?.text).toBe('the intention *.prod → db (any service in prod to db, precedence 8) denies it');
});

test('a namespace-wide allow is one edge, and decides declared upstreams', () => {
  const services = [service('web.prod', { Upstreams: ['db.bank'] }), service('api.prod'), service('db.bank'), service('log.bank')];
  const all = edges(services, [intention('*.prod', '*.bank', 'allow'), intention('*', '*.bank', 'deny')], true, direct);
  expect(labels(all)).toEqual(['web.prod db.bank allow', '*.prod *.bank allow']);
});

test('the focused service gets the namespace-wide edges that no narrower intention denies', () => {
  const intentions = [
    intention('*.prod', '*.prod', 'allow'),
    intention('*.prod', 'api.prod', 'allow'),
    intention('*.prod', 'db', 'allow'),
    intention('api.prod', 'db', 'deny'),
    intention('web', '*.prod', 'allow'),
    intention('job', '*.prod', 'allow'),
    intention('job', 'api.prod', 'deny'),
  ];
  const own = edges([], intentions, false, direct, 'api.prod').filter(({ from, to }) => [from, to].includes('api.prod'));
  expect(labels(own)).toEqual(['api.prod *.prod allow', '*.prod api.prod allow', 'web api.prod allow']);
});
