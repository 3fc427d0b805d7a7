// Qualified names in a mesh of 200 namespaces with 5 services each.

import { afterAll, beforeAll, expect, test } from 'vitest';

import { close, end, isAccessible, open, PHONE, shoot, start, type Agent } from './support';

const NAMESPACES = ['prod', 'bank', ...Array.from({ length: 198 }, (_, at) => `team-${at}`)];
const SERVICES = ['api', 'cache', 'db', 'web', 'worker'];

let agent: Agent;

beforeAll(async () => {
  agent = await start();
});

afterAll(end);

async function registerNamespaces() {
  await agent.ask('/v1/catalog/register', { Node: 'n', Address: '127.0.0.1' });
  const Proxy = { DestinationServiceName: 'api.prod', Upstreams: [{ DestinationName: 'db.bank', LocalBindPort: 5000 }] };
  const services = [
    ...NAMESPACES.flatMap((namespace) => SERVICES.map((name) => ({ Service: `${name}.${namespace}` }))),
    { Service: 'api.prod-sidecar-proxy', Kind: 'connect-proxy', Port: 1, Proxy },
  ];
  const operations = services.map((service) => ({ Service: { Verb: 'set', Node: 'n', Service: { ID: service.Service, ...service } } }));
  for (let at = 0; at < operations.length; at += 128) await agent.ask('/v1/txn', operations.slice(at, at + 128));
}

test('the pages group, filter and decide by namespace', async () => {
  const page = await open(agent, '/ui/dc1/services');
  const filter = page.getByRole('combobox', { name: 'Namespace' });
  const link = (name: string) => page.getByRole('link', { name, exact: true });
  const groups = () => page.getByRole('rowheader').allInnerTexts();

  await link('consul').waitFor();
  expect([await filter.count(), await groups()]).toEqual([0, []]);

  await registerNamespaces();
  await link('Namespace prod').waitFor();
  expect((await groups()).slice(0, 3)).toEqual(['default', 'bank', 'prod']);
  expect(await page.locator('tbody tr').count()).toBeLessThan(90);
  await isAccessible(page, 'grouped services');
  await shoot(page, 'namespaces-services');

  await filter.selectOption('prod');
  await page.reload();
  await page.getByRole('button', { name: 'All 5' }).waitFor();
  expect(await groups()).toEqual(['prod']);
  await page.getByRole('button', { name: 'Sidecars 1' }).click();
  await link('api.prod-sidecar-proxy').click();
  await page.getByText('Namespace prod, 1 of 1 instance').waitFor();
  await link('DNS and routing').click();
  await page.getByText('Look up this proxy as a mesh endpoint of api.prod.').waitFor();

  await page.goto(`${agent.url}/ui/dc1/services/api.prod/routing`);
  for (const name of ['api.service.prod.ns.consul', 'api.service.prod.ns.dc1.dc.consul', 'api.virtual.prod.ns.consul']) {
    await page.getByText(name, { exact: true }).waitFor();
  }
  await shoot(page, 'namespaces-service');

  for (const [source, destination, Action] of [['*', '*.bank', 'deny'], ['*.prod', '*.prod', 'allow'], ['*.team-1', 'db.team-2', 'allow']]) {
    await agent.ask(`/v1/connect/intentions/exact?source=${source}&destination=${destination}`, { SourceType: 'consul', Action });
  }
  await page.goto(`${agent.url}/ui/dc1/intentions?namespace=bank`);
  await page.getByLabel('Destination service').fill('db.bank');
  for (const reference of ['prod/web', 'web.svc.prod.ns']) {
    await page.getByLabel('Source service').fill(reference);
    await page.getByText(`${reference} is not a catalog name`).waitFor();
    expect(await page.getByText('Matching intention').count()).toBe(0);
  }
  await page.getByLabel('Source service').fill('web.prod');
  await page.getByText('Matching intention: any service → any service in bank: deny').waitFor();
  await page.getByRole('button', { name: 'New intention' }).click();
  const dialog = page.getByRole('dialog');
  await dialog.getByLabel(/^Source/).fill('*.prod');
  await dialog.getByLabel(/^Destination/).fill('*.bank');
  await dialog.getByRole('button', { name: 'Save' }).click();
  await page.getByText('Matching intention: any service in prod → any service in bank: allow').waitFor();
  expect(await page.locator('tbody tr').count()).toBe(2);
  await shoot(page, 'namespaces-intentions');

  await page.goto(`${agent.url}/ui/dc1/topology`);
  await page.getByText('4 connections.').waitFor();
  await filter.selectOption('prod');
  await page.getByText('2 services, 2 namespaces, 3 connections.').waitFor();
  await page.getByRole('button', { name: 'Change any service in prod to any service in bank' }).click();
  await isAccessible(page, 'topology with namespaces');
  await shoot(page, 'namespaces-topology');

  await page.goto(`${agent.url}/ui/dc1/services/web.prod/topology`);
  await page.getByRole('region', { name: 'web.prod to any service in bank' }).waitFor();
  await shoot(page, 'namespaces-connections');
  await close(page);

  const phone = await open(agent, '/ui/dc1/services', PHONE);
  await phone.getByRole('link', { name: 'Namespace bank' }).waitFor();
  expect(await phone.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(PHONE.viewport.width);
  expect((await phone.getByRole('columnheader', { name: 'Name' }).boundingBox())?.width).toBeGreaterThan(100);
  await shoot(phone, 'namespaces-phone');
  await close(phone);
});
