// Active routes, L7 permissions and JWT requirements, on an agent of their own.

import { afterAll, beforeAll, expect, test } from 'vitest';

import { close, end, hideProxyProblems, isAccessible, open, shoot, start, type Agent } from './support';

const JWT = { Providers: [{ Name: 'login' }] };

let agent: Agent;

async function register(name: string, { version = 'v1', Status = 'passing', upstreams = [] as string[] } = {}) {
  const Upstreams = upstreams.map((DestinationName, at) => ({ DestinationName, LocalBindPort: 5000 + at }));
  const Meta = { version };
  const sidecar = { Kind: 'connect-proxy', Service: `${name}-proxy`, Port: 1, Meta, Proxy: { DestinationServiceName: name, Upstreams } };
  const node = { Node: `${name}-${version}`, Address: '127.0.0.1', Check: { CheckID: 'node', Name: 'node', Status } };
  for (const Service of [{ Service: name, Meta }, sidecar]) await agent.ask('/v1/catalog/register', { ...node, Service });
}

beforeAll(async () => {
  agent = await start();
  await register('web', { upstreams: ['api', 'legacy'] });
  await register('api');
  await register('api', { version: 'v2' });
  for (const name of ['admin', 'spare', 'db']) await register(name);
  const Subsets = { v1: { Filter: 'Service.Meta.version == v1' }, v2: { Filter: 'Service.Meta.version == v2' } };
  const Destination = { Service: 'admin', RequestTimeout: '2s', NumRetries: 3, RetryOnStatusCodes: [503] };
  const Permissions = [{ Action: 'deny', HTTP: { PathPrefix: '/private' } }, { Action: 'allow', HTTP: { PathPrefix: '/' } }];
  for (const entry of [
    { Kind: 'proxy-defaults', Name: 'global', Config: { protocol: 'http' } },
    { Kind: 'service-resolver', Name: 'api', Subsets },
    { Kind: 'service-resolver', Name: 'admin', Failover: { '*': { Service: 'spare' } } },
    { Kind: 'service-resolver', Name: 'legacy', Redirect: { Service: 'db' } },
    { Kind: 'service-splitter', Name: 'api', Splits: [{ Weight: 90, ServiceSubset: 'v1' }, { Weight: 10, ServiceSubset: 'v2' }] },
    { Kind: 'service-router', Name: 'api', Routes: [{ Match: { HTTP: { PathPrefix: '/admin' } }, Destination }] },
    { Kind: 'jwt-provider', Name: 'login', JSONWebKeySet: { Local: { Filename: '/keys.json' } } },
    { Kind: 'service-intentions', Name: 'api', Sources: [{ Name: 'web', Permissions }] },
    { Kind: 'service-intentions', Name: 'admin', JWT, Sources: [{ Name: 'web', Action: 'allow' }] },
    { Kind: 'service-intentions', Name: 'db', Sources: [{ Name: 'web', Action: 'deny' }] },
  ]) {
    await agent.ask('/v1/config', entry);
  }
});

afterAll(end);

test('the routing tab shows the active routes, their weights and a failover', async () => {
  const page = await open(agent, '/ui/dc1/services/api/routing');
  const admin = page.getByRole('region', { name: 'Route 1' });
  for (const text of ['path starts with "/admin"', '2s at the calling sidecar', 'at most 3 per request, on 503']) await admin.getByText(text).waitFor();
  const target = (name: string) => admin.locator('.target', { hasText: name });
  await target('admin').getByText('active', { exact: true }).waitFor();
  await target('spare').getByText('failover', { exact: true }).waitFor();
  for (const [weight, subset] of [['90%', 'v1'], ['10%', 'v2']] as const) {
    const split = page.getByRole('region', { name: 'Default route' }).locator('.split', { hasText: weight });
    await split.getByRole('link', { name: `subset ${subset} of api` }).waitFor();
    await split.getByText('1 healthy instance, connect timeout 5s').waitFor();
  }

  await register('admin', { Status: 'critical' });
  await page.reload();
  await target('admin').getByText('no healthy instance').waitFor();
  await target('spare').getByText('active failover').waitFor();
  await isAccessible(page, 'the routing tab');
  await shoot(page, 'routing-failover');
  await register('admin');
  await close(page);
});

test('a connection with L7 permissions is drawn as allowed, and its permissions are listed', async () => {
  const page = await open(agent, '/ui/dc1/topology');
  const edge = page.getByRole('button', { name: 'web to api: decided per request' });
  await edge.waitFor({ state: 'attached' });
  expect((await edge.getAttribute('class'))?.split(' ')).toContain('plain');
  await page.getByRole('button', { name: 'Change web to api' }).click();
  await page.getByText('Deny requests whose path starts with "/private"').waitFor();
  await shoot(page, 'topology-permissions');
  await hideProxyProblems(page);
  await page.getByRole('button', { name: 'Explain' }).click();
  for (const text of ['web reaches api.', '10% to subset v2 of api', 'allows some requests: permission 1 denies']) {
    await page.getByRole('dialog').getByText(text).waitFor();
  }
  await close(page);
});

test('the topology and explain follow a redirect to the intentions of its target', async () => {
  const page = await open(agent, '/ui/dc1/topology');
  await page.getByRole('button', { name: 'web to db: denied' }).waitFor({ state: 'attached' });
  await page.getByRole('button', { name: 'Change web to db' }).click();
  await hideProxyProblems(page);
  await page.getByRole('button', { name: 'Explain' }).click();
  await page.getByText(/^web does not reach legacy: .* denies calls to db/).waitFor();
  await close(page);
});

test('a JWT requirement is shown, and it survives an edit of the intention', async () => {
  const page = await open(agent, '/ui/dc1/intentions');
  await page.getByRole('button', { name: 'Edit web → admin: allow + JWT' }).click();
  await page.getByText('Every allowed request needs a valid JWT from login.').waitFor();
  await page.getByLabel('Description').fill('staff only');
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByRole('row').filter({ hasText: 'staff only' }).getByText('allow + JWT').waitFor();
  expect(JSON.parse(await agent.ask('/v1/config/service-intentions/admin'))).toMatchObject({ JWT });
  await close(page);
});
