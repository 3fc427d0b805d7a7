// Config entries that are stored but not applied, on an agent of their own.

import { afterAll, beforeAll, expect, test } from 'vitest';

import { close, end, hideProxyProblems, isAccessible, open, shoot, start, type Agent } from './support';

const NO_PEERING = 'exported-services entries are stored but not applied: lictor has no peering';
const PARTLY_APPLIED = { Kind: 'service-defaults', Name: 'web', BalanceInboundConnections: 'exact_balance' };
const IGNORED_SETTING = 'BalanceInboundConnections is stored but not applied';

let agent: Agent;

beforeAll(async () => {
  agent = await start();
  const Proxy = { Upstreams: [{ DestinationName: 'db', LocalBindPort: 5000 }] };
  for (const Name of ['web', 'db']) {
    const Service = { Kind: 'connect-proxy', Service: `${Name}-proxy`, Port: 1, Proxy: { DestinationServiceName: Name, ...(Name === 'web' && Proxy) } };
    for (const one of [{ Service: Name }, Service]) await agent.ask('/v1/catalog/register', { Node: 'n', Address: '127.0.0.1', Service: one });
  }
});

afterAll(end);

test('the overview does not call a dev agent secure', async () => {
  const page = await open(agent, '/ui/dc1/overview');
  await hideProxyProblems(page);
  await page.reload();
  await page.getByText('All health checks are passing. This agent runs in dev mode, which is not secure.').waitFor();
  await close(page);
});

test('an unapplied entry is marked in the editor, the list and the overview', async () => {
  await agent.ask('/v1/config', { Kind: 'service-defaults', Name: 'db', Protocol: 'http' });
  await agent.ask('/v1/config', PARTLY_APPLIED);
  const page = await open(agent, '/ui/dc1/config/exported-services/new');
  const note = page.getByRole('note');
  await note.getByText(NO_PEERING).waitFor();
  await page.getByLabel('Entry').fill('{"Kind": "exported-services", "Name": "default", "Services": [{"Name": "db", "Consumers": [{"Peer": "east"}]}]}');
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByText(`Config entry saved. Warning: ${NO_PEERING}`).waitFor();

  const row = (kind: string, name: string) =>
    page.getByRole('row').filter({ has: page.locator(`a[href$="/${kind}/${name}"]`) });
  await row('exported-services', 'default').getByText('Not applied', { exact: true }).waitFor();
  await row('exported-services', 'default').getByText(NO_PEERING).waitFor();
  await row('service-defaults', 'web').getByText('Partly applied').waitFor();
  expect(await row('service-defaults', 'db').innerText()).not.toContain('applied');
  await isAccessible(page, 'the list');
  await shoot(page, 'config-unapplied');

  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: 'Overview' }).click();
  await page.getByRole('listitem').filter({ hasText: NO_PEERING }).getByText('Not applied', { exact: true }).waitFor();
  await shoot(page, 'overview-unapplied');
  await page.getByRole('link', { name: 'service-defaults/web' }).click();
  await note.getByText(IGNORED_SETTING).waitFor();
  await shoot(page, 'editor-unapplied');
  await close(page);
});

test('explain names a setting of the connection that is not applied', async () => {
  await agent.ask('/v1/config', PARTLY_APPLIED);
  const page = await open(agent, '/ui/dc1/services/web/topology');
  await page.getByRole('button', { name: 'Explain' }).click();
  await page.getByRole('dialog').getByRole('listitem').getByText(`service-defaults/web: ${IGNORED_SETTING}`).waitFor();
  await close(page);
});
