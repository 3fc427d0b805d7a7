// HTTPRoutes and GRPCRoutes that are attached to a Kubernetes Service, stored as the operator stores them.

import { afterAll, expect, test } from 'vitest';

import type { ObjectName } from '../src/lib/gateways';
import { close, end, hideProxyProblems, isAccessible, open, shoot, start, type Agent } from './support';

const CLUSTER = 'east';

const inShop = (Name: string): ObjectName => ({ Namespace: 'shop', Name });

const varint = (value: number): number[] => (value < 128 ? [value] : [(value & 127) | 128, ...varint(value >> 7)]);

/** Encodes one protobuf field. The field numbers are those of agent/api/proto/lictor/mesh/v1/mesh.proto. */
function field(id: number, value: number | string | number[]): number[] {
  if (typeof value === 'number') return [id << 3, ...varint(value)];
  const bytes = [...Buffer.from(value)];
  return [(id << 3) | 2, ...varint(bytes.length), ...bytes];
}

const base64 = (bytes: number[]): string => Buffer.from(bytes).toString('base64');
const split = (service: string, weight: number): number[] => field(7, [...field(1, `shop/${service}:80:http`), ...field(3, weight)]);
const invalidSplit = (): number[] => field(7, [...field(3, 1), ...field(4, 500)]);
const redirect = (status: number): number[] => field(6, [...field(1, 'https'), ...field(5, status)]);

function rule(name: string, prefix: string, ...actions: number[][]): object {
  return { Matches: [base64(field(1, field(2, prefix)))], Actions: base64([...field(1, name), ...actions.flat()]) };
}

function routeRecord(Kind: string, Name: ObjectName, Rules: object[], backends: string[]): object {
  const Backends = backends.map((name) => ({ Service: inShop(name), Port: 80, Protocol: 'http' }));
  return { Key: { Kind, Name }, Digest: '1', Record: { Route: { Rules, Backends, Services: [{ Service: inShop('api'), Port: 80 }] } } };
}

function serviceRoute(name: string, Endpoints: object[], MeshService = ''): object {
  const Slices = [{ Name: name, Ports: [{ Port: 8080 }], Endpoints }];
  return { Route: { ...inShop(name), MeshService, Ports: [{ Port: 80 }], Slices } };
}

async function register(agent: Agent, name: string, Address: string, Meta: object, proxy: object): Promise<void> {
  const sidecar = { Kind: 'connect-proxy', Service: `${name}-proxy`, Port: 20000, Meta, Proxy: { DestinationServiceName: name, DestinationServiceID: name, ...proxy } };
  for (const Service of [{ Service: name, Meta }, sidecar]) await agent.ask('/v1/catalog/register', { Node: name, Address, Service });
}

async function startShop(): Promise<Agent> {
  const agent = await start();
  for (const [name, address] of [['api', '127.0.0.2'], ['web', '127.0.0.3']] as const) {
    const meta = { 'pod-uid': name, 'k8s-cluster': CLUSTER, 'k8s-namespace': 'shop' };
    await register(agent, name, address, meta, { Mode: 'transparent', Config: { lictor_pod: { transparent: true } } });
  }
  await register(agent, 'billing', '127.0.0.4', {}, { Upstreams: [{ DestinationName: 'api', LocalBindPort: 5000 }] });
  await agent.ask('/v1/config', { Kind: 'proxy-defaults', Name: 'global', Config: { protocol: 'http' } });
  await agent.ask('/v1/config', { Kind: 'service-intentions', Name: 'api', Sources: [{ Name: 'web', Action: 'allow' }] });
  const pod = { Address: '127.0.0.2', Proxies: [{ Service: 'api', Address: '127.0.0.2', Port: 20000, DefaultPort: 8080 }] };
  const services = [serviceRoute('api', [pod], 'api'), serviceRoute('legacy', [{ Address: '127.0.0.5' }]), serviceRoute('next', [])];
  await agent.ask('/v1/internal/service-routes', { Cluster: CLUSTER, Updated: services });
  const rules = [
    rule('canary.shop/0', '/v1', split('api', 8), split('legacy', 1), split('next', 1)),
    rule('canary.shop/1', '/old', redirect(301)),
    rule('canary.shop/2', '/broken', invalidSplit()),
    rule('canary.shop/3', '/<b>', split('api', 1)),
  ];
  const records = [
    routeRecord('HTTPRoute', inShop('canary'), rules, ['api', 'legacy', 'next']),
    routeRecord('GRPCRoute', { Namespace: 'staff', Name: 'preview' }, [rule('preview.staff/0', '/', split('api', 1))], ['api']),
  ];
  await agent.ask('/v1/internal/gateway-records', { Cluster: CLUSTER, Updated: records });
  return agent;
}

afterAll(end);

test('the routing tab and explain name the routes of a Kubernetes Service', async () => {
  const agent = await startShop();
  const page = await open(agent, '/ui/dc1/services/api/routing');
  await hideProxyProblems(page);
  const canary = page.getByRole('region', { name: 'HTTPRoute shop/canary' });
  for (const text of [
    'shop/api, port 80',
    'Rule canary.shop/0: path starts with "/v1"',
    'redirect with status 301',
    'path starts with "/<b>"',
    'invalid backend, status 500',
    'No ready endpoint: next.shop.svc:80',
    'the explicit upstreams of billing',
  ]) {
    await canary.getByText(text).waitFor();
  }
  await canary.locator('.split', { hasText: '80%' }).getByText('api.shop.svc:80').waitFor();
  await page.getByRole('region', { name: 'GRPCRoute staff/preview' }).getByText('only transparent pods in the namespace staff').waitFor();
  await page.getByRole('region', { name: 'Default route' }).getByRole('link', { name: 'api', exact: true }).waitFor();
  expect(await page.getByText('No router, splitter or resolver applies').count()).toBe(0);

  await page.route('**/v1/internal/attached-routes*', (route) => route.fulfill({ status: 404 }));
  await page.reload();
  await page.getByText('No router, splitter or resolver applies').waitFor();
  expect(await canary.or(page.getByRole('alert')).count()).toBe(0);
  await page.unroute('**/v1/internal/attached-routes*');

  await agent.ask('/v1/config', { Kind: 'service-splitter', Name: 'api', Splits: [{ Weight: 100 }] });
  await page.reload();
  await canary.getByRole('link', { name: 'service-splitter/api' }).waitFor();
  await isAccessible(page, 'the routing tab');
  await shoot(page, 'routing-attached');

  await page.getByRole('link', { name: 'Connections' }).click();
  await page.getByRole('region', { name: 'web to api' }).getByRole('button', { name: 'Explain' }).click();
  const dialog = page.getByRole('dialog');
  for (const text of ['follow HTTPRoute shop/canary', '80% to api.shop.svc:80, served by api', 'legacy.shop.svc has no pod in the mesh']) {
    await dialog.getByText(text).first().waitFor();
  }
  for (const [path, result] of [
    ['/old', /route canary.shop\/1 .* redirect \(301\)\.$/],
    ['/broken', /^web does not reach api: 100% of the requests have no valid backend/],
    ['/other', /^web does not reach api: no rule matches the request/],
  ] as const) {
    await dialog.getByRole('textbox', { name: 'Path' }).fill(path);
    await dialog.getByRole('button', { name: 'Check request' }).click();
    await dialog.getByText(result).waitFor();
  }
  await close(page);
});
