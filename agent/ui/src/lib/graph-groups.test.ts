import { expect, test } from 'vitest';

import { groupGraph, type GroupOptions } from './graph-groups';
import { edges, namesOf, type Edge } from './mesh';
import type { Intention, Summary } from './types';

const edge = (from: string, to: string): Edge => ({ from, to, upstream: to, isDeclared: true, decision: { allows: true, isPart: false } });
const TIERS = Array.from({ length: 40 }, (_, index) => [edge(`web${index}`, `api${index}`), edge(`api${index}`, `db${index % 4}`)]).flat();

function boxes(connections: Edge[], options: Partial<GroupOptions> = {}) {
  const { edges, groups } = groupGraph(connections, { services: new Map(), stateOf: () => 'passing', focus: '', expanded: '', ...options });
  return [...namesOf(edges).keys()].map((name) => (groups.has(name) ? Object.values(groups.get(name)!).join(' ') : name)).sort();
}

test('problems and the selected service stay outside the groups', () => {
  const shown = boxes(TIERS, { focus: 'DB1', stateOf: (name) => (name === 'api7' ? 'unknown' : 'passing') });
  expect(shown).toEqual(['Backends 3 passing', 'Frontends 40 passing', 'Middle tier 39 passing', 'api7', 'db1']);
});

test('the most severe problems get boxes, and the others never join a healthy group', () => {
  const shown = boxes(TIERS, { stateOf: (name) => (name === 'web9' ? 'critical' : name.startsWith('api') ? 'warning' : 'passing') });
  expect(shown).toEqual(expect.arrayContaining(['web9', 'More problems 33 warning', 'Frontends 39 passing']));
});

test('namespaces take precedence over tiers', () => {
  expect(boxes([edge('a.shop', 'b.shop'), edge('b.shop', 'c.pay'), edge('c.pay', 'd.pay')])).toEqual(['pay namespace 2 passing', 'shop namespace 2 passing']);
});

test('an expanded group shows its services, also those with problems, and their neighbors', () => {
  expect(boxes(TIERS, { expanded: 'Backends', stateOf: (name) => (name === 'db2' ? 'critical' : 'passing') })).toEqual(['Middle tier 40 passing', 'db0', 'db1', 'db2', 'db3']);
});

test('only a secondary omits intentions without a local end', () => {
  const services = ['API.shop', 'consul'].map((Name) => ({ Name, Upstreams: [] }) as unknown as Summary);
  const pairs = [['a', 'api.shop'], ['*.shop', 'b'], ['c', 'd'], ['*.default', 'e']];
  const intentions = pairs.map(([SourceName, DestinationName]) => ({ SourceName, DestinationName, Action: 'allow' }) as Intention);
  const drawn = (isSecondary: boolean) => edges(services, intentions, false, (name) => [name], '', [], isSecondary).map(({ from, to }) => [from, to]);
  expect([drawn(false), drawn(true)]).toEqual([pairs, pairs.slice(0, 2)]);
});
