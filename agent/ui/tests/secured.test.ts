// A secured cluster must not look empty or healthy to a user who cannot read it.

import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { close, end, isAccessible, open, PHONE, shoot, start, until, type Agent } from './support';

const ROOT = '11111111-2222-3333-4444-555555555555';

let agent: Agent;

beforeAll(async () => {
  agent = await start({ hcl: `acl { enabled = true default_policy = "deny" tokens { initial_management = "${ROOT}" } }` });
  await until('the management token', () => agent.ask('/v1/acl/token/self', undefined, ROOT), 50_000);
  for (const name of ['web', 'db']) await register(name);
});

afterAll(end);

const register = (Service: string) => agent.ask('/v1/catalog/register', { Node: 'vm', Address: '127.0.0.1', Service: { Service } }, ROOT);

async function logIn(page: Page, button: string, secret: string) {
  await page.getByRole('main').getByRole('button', { name: button }).click();
  await page.getByLabel('Token secret ID').fill(secret);
  await page.getByRole('dialog').getByRole('button', { name: 'Log in', exact: true }).click();
}

test('pages show a login prompt instead of empty lists', async () => {
  const page = await open(agent, '/ui/');
  const paths = ['services', 'services/web/instances', 'services/web/instances/vm/web', 'topology', 'nodes', 'nodes/vm', 'intentions', 'kv/', 'config', 'events', 'overview'];
  for (const path of paths) {
    await page.goto(`${agent.url}/ui/dc1/${path}`);
    await page.getByRole('heading', { name: 'Log in to see this data' }).waitFor();
    expect(await page.getByRole('main').innerText(), path).not.toMatch(/\b0\b|passing| yet|not found|not registered/);
  }
  await isAccessible(page, 'the login prompt');
  await shoot(page, 'login-prompt');
  await page.setViewportSize(PHONE.viewport);
  await page.emulateMedia({ colorScheme: 'dark' });
  await shoot(page, 'login-prompt-phone');
  await close(page);
});

test('services that a login reveals are not reported as new', async () => {
  const page = await open(agent, '/ui/dc1/overview');
  await page.getByRole('heading', { name: 'Log in to see this data' }).waitFor();
  await logIn(page, 'Log in', ROOT);
  await page.getByRole('list', { name: 'Service health' }).getByRole('link', { name: 'web: passing' }).waitFor();
  await register('mail');
  const changes = page.getByRole('listitem').filter({ hasText: 'was registered' });
  await changes.getByRole('link', { name: 'mail' }).waitFor();
  expect(await changes.getByRole('link', { name: /^(web|db)$/ }).count()).toBe(0);
  await close(page);
});

test('the overview says when a token can read only a part of the cluster', async () => {
  const Rules = 'service "web" { policy = "read" } node "vm" { policy = "read" }';
  await agent.ask('/v1/acl/policy', { Name: 'web-only', Rules }, ROOT);
  const token = JSON.parse(await agent.ask('/v1/acl/token', { Policies: [{ Name: 'web-only' }] }, ROOT)) as { SecretID: string };
  const page = await open(agent, '/ui/dc1/overview');
  await page.getByRole('heading', { name: 'Log in to see this data' }).waitFor();
  await logIn(page, 'Log in', token.SecretID);
  await page.getByRole('heading', { name: '1 visible service passes its checks' }).waitFor();
  await page.getByRole('heading', { name: 'This page may be incomplete' }).waitFor();
  await page.getByText('No problems are visible, but ACLs may hide some.').waitFor();
  await shoot(page, 'overview-partial');
  await close(page);
});

test('a long token name leaves the datacenter selector inside the sidebar', async () => {
  const page = await open(agent, '/ui/');
  await page.route('**/v1/catalog/datacenters*', (route) => route.fulfill({ json: ['dc1', 'dc2'] }));
  await logIn(page, 'Log in', ROOT);
  await page.getByText('Logged in as Initial Management Token').waitFor();
  const selector = (await page.getByLabel('Datacenter').boundingBox())!;
  expect(selector.x + selector.width).toBeLessThan((await page.getByRole('banner').boundingBox())!.width);
  await close(page);
});
