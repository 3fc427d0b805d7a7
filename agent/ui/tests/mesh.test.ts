// Denied connections, the instance page, versions and the graph on a phone, on the demo's real sidecars.

import type { Page } from 'playwright-core';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';

import { close, demo, end, isAccessible, open, PHONE, shoot, until } from './support';

const INTENTION = '/v1/connect/intentions/exact?source=corp-app&destination=japan-app';

let agent: Awaited<ReturnType<typeof demo>>;
let node: string;
let version: string;

beforeAll(async () => {
  agent = await demo();
  const [member] = JSON.parse(await agent.ask('/v1/agent/members')) as [{ Name: string; Tags: { lictor: string } }];
  [node, version] = [member.Name, member.Tags.lictor];
});

afterEach(() => fetch(agent.url + INTENTION, { method: 'DELETE' }));

afterAll(end);

const deny = () => agent.ask(INTENTION, { SourceType: 'consul', Action: 'deny' });

const rowOf = (page: Page, name: string) => page.getByRole('row').filter({ has: page.getByRole('link', { name, exact: true }) });

/** Locates the value of a term in a description list. */
const fact = (page: Page, term: string) => page.locator(`dt:text-is("${term}") + dd`);

test('Deny asks for confirmation, and Cancel changes nothing', async () => {
  const page = await open(agent, '/ui/dc1/services/corp-app/topology');
  const writes: string[] = [];
  page.on('request', (request) => request.method() === 'PUT' && writes.push(request.url()));
  const connection = page.getByRole('region', { name: 'corp-app to japan-app' });
  const dialog = page.getByRole('dialog', { name: 'Deny connections from corp-app to japan-app?' });
  await connection.getByText('allow', { exact: true }).waitFor();
  await connection.getByRole('button', { name: 'Deny' }).click();
  await dialog.getByText('will be closed immediately').waitFor();
  await shoot(page, 'deny-confirmation');
  await dialog.getByRole('button', { name: 'Cancel' }).click();
  await dialog.waitFor({ state: 'detached' });
  expect(writes).toEqual([]);
  await connection.getByRole('button', { name: 'Deny' }).click();
  await dialog.getByRole('button', { name: 'Deny connections' }).click();
  await connection.getByText('deny', { exact: true }).waitFor();
  expect(JSON.parse(await agent.ask(INTENTION))).toMatchObject({ Action: 'deny' });
  await close(page);
});

test('a denied upstream needs attention', async () => {
  await deny();
  const page = await open(agent, '/ui/dc1/overview');
  await page.getByRole('heading', { name: 'but 1 upstream is denied' }).waitFor();
  await page.getByText('Default: allow').waitFor();
  await page.getByText('Failure tolerance: 0').waitFor();
  expect(await page.getByText('All health checks are passing').count()).toBe(0);
  await page.getByRole('listitem').filter({ hasText: 'upstream denied' }).getByRole('link', { name: 'corp-app → japan-app' }).click();
  await page.getByRole('region', { name: 'corp-app to japan-app' }).getByRole('button', { name: 'Allow' }).waitFor();
  await close(page);
});

test('the services list shows each status in words, also on a phone', async () => {
  await deny();
  await agent.ask('/v1/agent/service/register', { Name: 'mail', Port: 25, Check: { CheckID: 'mail', TTL: '1h' } });
  const sidecar = { Kind: 'connect-proxy', Port: 1, Proxy: { DestinationServiceName: 'mail' }, Check: { TTL: '1h' } };
  await agent.ask('/v1/agent/service/register', { Name: 'mail-sidecar-proxy', ...sidecar });
  const page = await open(agent, '/ui/dc1/services', PHONE);
  await page.getByRole('columnheader', { name: 'Status' }).waitFor();
  await rowOf(page, 'hashi-app').getByText('passing', { exact: true }).waitFor();
  await rowOf(page, 'corp-app').getByText('upstream denied').waitFor();
  await rowOf(page, 'mail').getByText('critical', { exact: true }).waitFor();
  await agent.ask('/v1/agent/check/pass/mail', '');
  await rowOf(page, 'mail').getByText('passing', { exact: true }).waitFor();
  await rowOf(page, 'mail').getByText('sidecar critical').waitFor();
  await page.goto(`${agent.url}/ui/dc1/overview`);
  await page.getByRole('heading', { name: 'but 1 sidecar is critical' }).waitFor();
  for (const id of ['mail-sidecar-proxy', 'mail']) await agent.ask(`/v1/agent/service/deregister/${id}`, '');
  await close(page);
});

test('the graph fits a phone screen at full text size', async () => {
  const page = await open(agent, '/ui/', PHONE);
  for (const [path, services] of [['overview', 5], ['topology?service=japan-app&steps=9', 5], ['services/corp-app/topology', 3]] as const) {
    await page.goto(`${agent.url}/ui/dc1/${path}`);
    await until(`the whole graph of ${path} to be on the screen`, async () => {
      const boxes = await page.locator('a.node rect').evaluateAll((all) => all.map((one) => one.getBoundingClientRect().toJSON() as DOMRect));
      return boxes.length === services && boxes.every(({ left, right, height }) => left >= 0 && right <= PHONE.viewport.width && height >= 30);
    }, 45_000);
  }
  await page.getByRole('link', { name: /^japan-app;/ }).click();
  await page.getByRole('heading', { name: 'Topology of japan-app' }).waitFor();
  await close(page);
});

test('the nodes and servers pages show the lictor version of each agent', async () => {
  expect(version).toMatch(/^\d+\.\d+\.\d+/);
  const page = await open(agent, '/ui/');
  for (const path of ['nodes', 'servers']) {
    await page.goto(`${agent.url}/ui/dc1/${path}`);
    await page.getByRole('cell', { name: version, exact: true }).waitFor();
  }
  await page.route('**/v1/agent/members*', (route) => route.fulfill({ json: [{ Name: node, Tags: { role: 'consul', build: '1.21.4' } }] }));
  await page.reload();
  await page.getByRole('cell', { name: 'unknown', exact: true }).waitFor();
  await close(page);
});

test('the instance page shows checks, upstreams and the sidecar report', async () => {
  const page = await open(agent, '/ui/dc1/services/corp-app/instances');
  await page.getByRole('main').getByRole('link', { name: 'corp-app', exact: true }).click();
  await fact(page, 'Address').getByText(/^127\.0\.0\.1:\d+$/).waitFor();
  await page.getByText('Connect Sidecar Listening').waitFor();
  await rowOf(page, 'japan-app').getByText('allow', { exact: true }).waitFor();
  await rowOf(page, 'japan-app').getByText('1 of 1').waitFor();
  await fact(page, 'Version').getByText(version).waitFor();
  await fact(page, 'Mesh certificate').getByText(/^Expires in/).waitFor();
  await deny();
  await rowOf(page, 'japan-app').getByText('deny', { exact: true }).waitFor();

  await until('a denied request', async () => (await (await fetch(agent.front)).text()) !== 'HashiCorp Japan');
  await page.getByRole('link', { name: node, exact: true }).click();
  await page.getByRole('table', { name: 'Instances' }).getByRole('link', { name: 'japan-app', exact: true }).first().click();
  await page.getByText('This sidecar has no upstreams.').waitFor();
  const errors = page.getByRole('list', { name: 'Recent errors' }).getByRole('listitem');
  await errors.filter({ hasText: 'denied' }).filter({ hasText: 'corp-app' }).first().waitFor();
  await isAccessible(page, 'the instance page');
  await shoot(page, 'instance-errors');

  await page.goto(`${agent.url}/ui/dc1/services/corp-app/instances/${node}/corp-app`);
  await rowOf(page, 'japan-app').getByText('deny', { exact: true }).waitFor();
  await fact(page, 'Version').waitFor();
  await shoot(page, 'instance');
  await page.emulateMedia({ colorScheme: 'dark' });
  await page.setViewportSize({ width: PHONE.viewport.width, height: 1500 });
  await shoot(page, 'instance-phone');
  expect(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)).toBeLessThanOrEqual(0);
  await close(page);
});

test('the instance page shows what is failing, missing or out of date', async () => {
  const Upstreams = [{ DestinationName: 'absent', LocalBindPort: 5000 }];
  const Proxy = { DestinationServiceName: 'old', DestinationServiceID: 'old/1', Upstreams };
  const Check = { CheckID: 'disk', Name: 'Disk', Status: 'critical' };
  for (const Service of [{ Service: 'old', ID: 'old/1' }, { Service: 'old-proxy', Kind: 'connect-proxy', Port: 1, Proxy }]) {
    await agent.ask('/v1/catalog/register', { Node: 'other', Address: '127.0.0.1', Service, Check });
  }
  const page = await open(agent, '/ui/dc1/nodes/other');
  // The failing check belongs to the node, and affects every instance on it.
  await rowOf(page, 'old/1').getByText('critical').waitFor();
  await page.getByRole('link', { name: 'old/1' }).click();
  await fact(page, 'Status').getByText('critical').waitFor();
  await rowOf(page, 'absent').getByText('none', { exact: true }).waitFor();
  await page.getByRole('note').getByText('No status report.').waitFor();
  await shoot(page, 'instance-unreported');

  const past = new Date(Date.now() - 3_600_000).toISOString();
  const json = { Version: '0.1.0', CertificateExpiresAt: past, ReportedAt: past, Failures: [] };
  await page.route('**/v1/internal/ui/sidecar/**', (route) => route.fulfill({ json }));
  await page.reload();
  await fact(page, 'Mesh certificate').getByText(/^Expired/).waitFor();
  await fact(page, 'Last report').getByText('Overdue').waitFor();

  await agent.ask('/v1/catalog/deregister', { Node: 'other' });
  await page.getByText('This instance is not registered.').waitFor();
  await close(page);
});
