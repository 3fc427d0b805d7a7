// Terminating gateways and mesh gateways as hops of a call.

import { expect, test } from 'vitest';

import { explain, summary, type Facts } from './explain';
import { wanAddressOf } from './instance';
import { linkedServices, tlsState } from './linked-services';
import { edges, neighborhood } from './mesh';
import type { Route, Target, TargetGateway } from './routes';
import { isForwarded, observedPairs, rowKey, type TrafficRow } from './traffic';
import type { Instance, Node, Summary } from './types';

const service = (Name: string, fields: Partial<Summary> = {}) => ({ Name, Upstreams: [], ...fields }) as Summary;

const row = (Destination: string, fields: Partial<TrafficRow>) =>
  ({ Source: 'web', Destination, Upstream: Destination, Subset: '', Route: '', Protocol: 'tcp', CountedBy: 'source', ...fields }) as TrafficRow;

test('an edge has the gateways that link its destination and those that its calls have used', () => {
  const services = [service('web', { Upstreams: ['db', 'api'] }), service('DB', { TerminatingGateways: ['egress'] }), service('api')];
  const rows = [row('db', { Gateway: 'egress' }), row('db', { Gateway: 'spare' }), row('db', { DestinationDatacenter: 'dc2', Gateway: 'border' })];
  const found = edges(services, [], true, (name) => [name], '', observedPairs(rows));
  expect(found.map(({ to, gateways }) => [to, gateways])).toEqual([
    ['db', ['egress', 'spare']],
    ['api', undefined],
    ['db\0dc2', ['border']],
  ]);
  expect([...neighborhood(found, 'Egress', 1)]).toEqual(['egress', 'web', 'db']);
  expect(new Set(rows.map(rowKey)).size).toBe(3);
  expect(rows.filter((one) => isForwarded(one, 'EGRESS'))).toEqual([rows[0]]);
});

test('a named service overrides the TLS settings of the wildcard', () => {
  const Services = [{ Name: '*', CAFile: '/ca.pem' }, { Name: 'db' }, { Name: 'lost', CAFile: '/ca.pem', CertFile: '/client.pem' }, { Name: 'odd', SNI: 'odd' }];
  const summaries = [['DB', 'egress'], ['mail', 'Egress'], ['cache', 'other']].map(([name, gateway]) => service(name!, { TerminatingGateways: [gateway!] }));
  expect(linkedServices({ Name: 'egress', Services }, summaries).map(({ name, link, summary }) => [name, tlsState(link).word, !!summary])).toEqual([
    ['db', 'No TLS from the gateway', true],
    ['lost', 'mTLS', false],
    ['odd', 'Refused: SNI needs CAFile', false],
    ['mail', 'TLS', true],
  ]);
});

test('the WAN address prefers the tagged address of the service, then its address, then that of the node', () => {
  const node = { Address: '10.0.0.1', TaggedAddresses: { wan: '192.0.2.1' } } as unknown as Node;
  const address = (fields: Partial<Instance['Service']>) => wanAddressOf(node, { Address: '', Port: 8443, ...fields } as Instance['Service']);
  expect(address({ Address: '10.0.0.2', TaggedAddresses: { wan: { Address: '2001:db8::1', Port: 443 } } })).toBe('[2001:db8::1]:443');
  expect(address({ TaggedAddresses: { wan: { Address: 'gw.example.com', Port: 0 } } })).toBe('gw.example.com:8443');
  expect(address({ Address: '10.0.0.2' })).toBe('10.0.0.2:8443');
  expect(address({})).toBe('192.0.2.1:8443');
});

const instance = (Kind: string) =>
  ({ Service: { Kind, Meta: {}, Proxy: { Upstreams: [{ DestinationName: 'db', LocalBindPort: 5000 }] } }, Checks: [] }) as unknown as Instance;

function explainTarget(Gateways: TargetGateway[], fields: Partial<Facts>, Datacenter = '') {
  const target: Target = { Service: 'db', Subset: '', Datacenter, Peer: '', Healthy: 1, Gateways };
  const Decision = { Allowed: true, DependsOnRequest: false, Intention: null, Detail: '' };
  const route = { Name: 'default', Splits: [{ Percent: 100, Targets: [target], ActiveTarget: 0, Decision }] } as Route;
  const routing = { Protocol: 'tcp', IsDefaultChain: !Datacenter, Routes: [route], IsTruncated: false };
  const catalog = { callers: [instance('connect-proxy')], endpoints: [], instances: [], roots: undefined, unapplied: [] };
  const steps = explain({ source: 'web', destination: 'db', ...catalog, decision: { allows: true, isPart: false }, routing, now: 0, ...fields });
  return { texts: steps.map((step) => step.text), result: summary(steps, 'web', 'db').text };
}

test('a linked service needs a healthy gateway instead of a sidecar', () => {
  const egress = (HealthyInstances: number) => [{ Kind: 'terminating-gateway', Name: 'egress', Datacenter: '', HealthyInstances }];
  const endpoints = [instance('terminating-gateway')];
  const { texts, result } = explainTarget(egress(1), { endpoints, instances: [instance('')] });
  expect(result).toBe('web reaches db.');
  expect(texts).toContain('calls to db pass through the terminating gateway egress (1 healthy instance)');
  expect(texts.join()).not.toContain('sidecar of db');
  expect(explainTarget(egress(0), { instances: [instance('')] }).result).toContain('does not reach db: no terminating gateway of db is healthy');
  const refusing = [{ ...egress(1)[0]!, Problem: 'SNI needs CAFile' }];
  expect(explainTarget(refusing, { endpoints, instances: [instance('')] }).result).toMatch(/does not reach db: .* egress \(SNI needs CAFile\)/);

  const external = { Addresses: ['db.example.com'], Port: 5432 };
  expect(explainTarget(egress(1), { endpoints, external }).result).toBe('web reaches db.');
  expect(explainTarget([], { external }).result).toContain('no running terminating gateway links the destination db');
});

test('a call to another datacenter needs the mesh gateways of both sides', () => {
  const gateway = (Datacenter: string, HealthyInstances: number) => ({ Kind: 'mesh-gateway', Name: 'border', Datacenter, HealthyInstances });
  expect(explainTarget([gateway('', 1), gateway('dc2', 2)], {}, 'dc2').result).toBe('web reaches db.');
  expect(explainTarget([gateway('', 1), gateway('dc2', 0)], {}, 'dc2').result).toBe(
    'web does not reach db: calls to db in datacenter dc2 pass through the mesh gateway border in datacenter dc2 (no healthy instance).',
  );
});
