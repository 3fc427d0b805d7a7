// The pages of gateways. Each test has its own agent.

import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';

import { afterAll, expect, test } from 'vitest';

import { close, end, hideProxyProblems, isAccessible, open, shoot, start } from './support';

const MARKUP = '<b>bold</b>';

afterAll(end);

function keyPair() {
  const cwd = mkdtempSync(`${tmpdir()}/lictor-ui-`);
  try {
    for (const args of [['ca', 'create'], ['cert', 'create', '-client']]) execFileSync(process.env.LICTOR!, ['tls', ...args], { cwd });
    const read = (suffix: string) => readFileSync(`${cwd}/dc1-client-consul-0${suffix}.pem`, 'utf8');
    return { Certificate: read(''), PrivateKey: read('-key') };
  } finally {
    rmSync(cwd, { recursive: true });
  }
}

test('a gateway appears with its routes, statuses and backends, and without its key', async () => {
  const agent = await start();
  const sidecar = { Kind: 'connect-proxy', Service: 'web-sidecar-proxy', Port: 1, Proxy: { DestinationServiceName: 'web' } };
  for (const Service of [{ Service: 'web' }, sidecar, { Kind: 'api-gateway', Service: 'edge' }]) {
    await agent.ask('/v1/catalog/register', { Node: 'n', Address: '127.0.0.1', Service });
  }
  const Matches = [{ Path: { Match: 'prefix', Value: '/shop' }, Headers: [{ Match: 'exact', Name: 'x-note', Value: MARKUP }] }];
  const Services = [{ Name: 'web' }];
  const keys = keyPair();
  for (const entry of [
    { Kind: 'api-gateway', Name: 'edge', Listeners: [{ Name: 'http', Port: 8080, Protocol: 'http' }] },
    { Kind: 'http-route', Name: 'shop', Parents: [{ Name: 'edge' }], Hostnames: ['shop.example.com'], Rules: [{ Matches, Services }] },
    { Kind: 'http-route', Name: 'lost', Parents: [{ Name: 'edge', SectionName: 'missing' }], Rules: [{ Services }] },
    { Kind: 'service-intentions', Name: 'web', Sources: [{ Name: 'edge', Action: 'deny' }] },
    { Kind: 'inline-certificate', Name: 'shop', ...keys },
  ]) {
    await agent.ask('/v1/config', entry);
  }

  const page = await open(agent, '/ui/dc1/services');
  await page.getByRole('row').filter({ hasText: 'API gateway' }).getByRole('link', { name: 'edge' }).click();
  const route = page.getByRole('table', { name: 'Routes on port 8080' }).getByRole('row').filter({ hasText: 'shop.example.com' });
  await route.getByText(MARKUP).waitFor();
  await route.getByText('denied').waitFor();
  await page.getByRole('listitem').filter({ hasText: 'http-route/lost' }).getByText('Bound: False').waitFor();
  await page.getByText('No status report.').waitFor();
  await isAccessible(page, 'the gateway');
  await shoot(page, 'gateway');

  await route.getByRole('link', { name: 'web' }).click();
  await page.getByText('Exposed by edge (denied by intentions)').waitFor();
  await page.getByRole('link', { name: 'Connections' }).click();
  await hideProxyProblems(page);
  await page.getByRole('button', { name: 'Explain' }).click();
  await page.getByRole('dialog').getByText('port 8080 (HTTP), host shop.example.com, route shop/1').waitFor();
  await page.getByRole('dialog').getByText('edge does not reach web: the intention').waitFor();

  await page.goto(`${agent.url}/ui/dc1/config`);
  await page.getByRole('row').filter({ hasText: 'lost' }).getByText('Unhealthy').waitFor();
  expect(await page.getByRole('table').innerText()).not.toContain('applied');
  await page.getByRole('link', { name: 'lost' }).click();
  await page.getByText('Bound: False').waitFor();
  expect(await page.getByLabel('Entry').inputValue()).not.toContain('Conditions');

  await page.goto(`${agent.url}/ui/dc1/config/inline-certificate/shop`);
  await page.getByText('The private key is not shown').waitFor();
  const shown = (await page.getByLabel('Entry').inputValue()) + (await page.content());
  expect(shown).toContain('BEGIN CERTIFICATE');
  expect(shown).not.toContain(keys.PrivateKey.split('\n')[1]);
  await close(page);
});

test('terminating gateways and mesh gateways appear as hops, with their services and addresses', async () => {
  const agent = await start();
  const Upstreams = ['db', 'billing', 'api'].map((DestinationName, at) => ({ DestinationName, LocalBindPort: 5000 + at }));
  for (const Service of [
    ...['web', 'db', 'api'].map((name) => ({ Service: name })),
    { Kind: 'connect-proxy', Service: 'web-sidecar-proxy', Port: 1, Proxy: { DestinationServiceName: 'web', Upstreams } },
    { Kind: 'terminating-gateway', Service: 'egress', Port: 8443 },
    { Kind: 'mesh-gateway', Service: 'border', Port: 8444, TaggedAddresses: { wan: { Address: '192.0.2.7', Port: 443 } } },
  ]) {
    await agent.ask('/v1/catalog/register', { Node: 'n', Address: '127.0.0.1', Service });
  }
  for (const entry of [
    { Kind: 'service-defaults', Name: 'billing', Destination: { Addresses: ['billing.example.com'], Port: 443 } },
    { Kind: 'terminating-gateway', Name: 'egress', Services: [{ Name: 'db', CAFile: `/${MARKUP}.pem`, SNI: 'db.example.com' }, { Name: 'billing' }] },
  ]) {
    await agent.ask('/v1/config', entry);
  }

  const page = await open(agent, '/ui/dc1/topology');
  await page.getByRole('link', { name: /^egress;.*terminating gateway from web to/ }).waitFor();
  await page.getByRole('link', { name: /^billing; destination billing.example.com:443; reached through the terminating gateway egress/ }).waitFor();
  expect(await page.locator('.edge[aria-label="web to db: allowed, via egress"] .line').count()).toBe(2);
  await isAccessible(page, 'the graph with a gateway');
  await shoot(page, 'topology-gateway');

  await page.goto(`${agent.url}/ui/dc1/services/billing`);
  await page.getByText('billing is the destination billing.example.com:443').waitFor();
  await page.getByText('Reached through the terminating gateway').getByRole('link', { name: 'egress' }).click();
  const db = page.getByRole('table', { name: 'Linked services' }).getByRole('row').filter({ hasText: 'Verified name: db.example.com' });
  await db.getByText(MARKUP).waitFor();
  await page.getByText('No status report.').waitFor();
  await isAccessible(page, 'the terminating gateway');
  await shoot(page, 'terminating-gateway');

  await page.goto(`${agent.url}/ui/dc1/services`);
  await page.getByRole('row').filter({ hasText: 'mesh gateway' }).getByRole('link', { name: 'border' }).click();
  await page.getByRole('row', { name: 'unknown 127.0.0.1:8444 192.0.2.7:443' }).waitFor();
  await page.getByText('No status report.').waitFor();
  await shoot(page, 'mesh-gateway');
  await close(page);
});
