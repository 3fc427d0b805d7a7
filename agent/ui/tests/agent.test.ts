// What the agent decides: whether it is there, where it serves the pages, and what they know of others.

import { once } from 'node:events';
import { createServer } from 'node:http';

import { afterAll, expect, test } from 'vitest';

import { close, end, free, open, shoot, start, until } from './support';

afterAll(end);

test('a page outlives its agent, says that it is old, and goes on by itself', async () => {
  const first = await start();
  await first.ask('/v1/kv/before', 'x');
  const page = await open(first, '/ui/dc1/kv/');
  await page.getByRole('link', { name: 'before' }).waitFor();
  await first.stop();
  await page.getByText('Last updated at').waitFor();
  await page.getByRole('link', { name: 'before' }).waitFor();
  await shoot(page, 'agent-away');
  const second = await start({ http: Number(new URL(first.url).port) });
  await second.ask('/v1/kv/after', 'x');
  await page.getByRole('link', { name: 'after' }).waitFor();
  await page.getByText('Last updated at').waitFor({ state: 'detached' });
  await page.getByRole('link', { name: 'before' }).waitFor({ state: 'detached' });
  await close(page);
});

test('figures come from a Prometheus through the agent, and the pages from another path', async () => {
  const rows = [
    { metric: { service: 'db', result: 'ok' }, value: [0, '12.5'] },
    { metric: { service: 'db', result: 'denied' }, value: [0, '3'] },
  ];
  const asked: string[] = [];
  const prometheus = createServer((request, response) => {
    asked.push(request.url!);
    response.end(JSON.stringify({ status: 'success', data: { resultType: 'vector', result: rows } }));
  }).listen(0, '127.0.0.1');
  await once(prometheus, 'listening');
  const { port } = prometheus.address() as { port: number };
  const it = await start({
    hcl: `ui_config { content_path = "/mesh-ui/" metrics_provider = "prometheus" metrics_proxy { base_url = "http://127.0.0.1:${port}" } dashboard_url_templates { service = "https://grafana.example/{{Service.Name}}" } }`,
  });
  await it.ask('/v1/agent/service/register', { Name: 'db', Port: 1, Connect: { SidecarService: {} } });
  const upstreams = [{ DestinationName: 'db', LocalBindPort: 5000 }];
  await it.ask('/v1/agent/service/register', { Name: 'web', Port: 2, Connect: { SidecarService: { Proxy: { Upstreams: upstreams } } } });
  const page = await open(it, '/');
  expect(new URL(page.url()).pathname).toBe('/mesh-ui/');
  await page.getByRole('link', { name: 'Topology' }).click();
  await page.locator('svg').getByText('15.5/s, 3/s denied').waitFor();
  expect(page.url()).toContain('/mesh-ui/dc1/topology');
  expect(decodeURIComponent(asked[0]!)).toMatch(/^\/api\/v1\/query\?query=sum by \(service, result\)/);
  for (const part of ['lictor_sidecar_requests_total', 'probe']) expect(decodeURIComponent(asked[0]!)).toContain(part);
  await shoot(page, 'topology-figures');
  await page.goto(`${it.url}/mesh-ui/dc1/services/db/instances`);
  expect(await page.getByRole('link', { name: 'Dashboard' }).getAttribute('href')).toBe('https://grafana.example/db');
  await close(page);
  prometheus.close();
});

test('another datacenter is chosen: the page shows its services, and its address has the name', async () => {
  const wan = await free();
  const near = await start({ wan });
  const far = await start({ wan: await free(), hcl: `datacenter = "dc2" default_intention_policy = "deny" retry_join_wan = ["127.0.0.1:${wan}"]` });
  await near.ask('/v1/agent/service/register', { Name: 'tea', Port: 1 });
  await far.ask('/v1/agent/service/register', { Name: 'coffee', Port: 2 });
  await until('the other datacenter', async () => (await near.ask('/v1/catalog/services?dc=dc2')).includes('coffee'));
  const page = await open(near, '/ui/dc1/services');
  await page.getByRole('link', { name: 'tea' }).waitFor();
  await page.getByLabel('Datacenter').selectOption('dc2');
  await page.getByRole('link', { name: 'coffee' }).waitFor();
  expect(await page.getByRole('link', { name: 'tea' }).count()).toBe(0);
  expect(new URL(page.url()).pathname).toBe('/ui/dc2/services');
  await page.getByRole('link', { name: 'coffee' }).click();
  await page.getByText('1 of 1 instance').waitFor();
  expect(new URL(page.url()).pathname).toBe('/ui/dc2/services/coffee/instances');
  // What its servers do, and not those of the agent that is asked.
  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: 'Intentions' }).click();
  await page.getByText('Connections that match no intention are denied by default.').waitFor();
  await close(page);
});
