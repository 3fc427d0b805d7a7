// Config entries that are stored but not applied, on an agent of their own.

import { afterAll, beforeAll, expect, test } from 'vitest';

import { close, end, hideProxyProblems, isAccessible, open, shoot, start, type Agent } from './support';

const IGNORED_MESH_SETTING = 'ValidateClusters is stored but not applied';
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
  const page = await open(agent, '/ui/dc1/config/mesh/new');
  const note = page.getByRole('note');
  await page.getByLabel('Entry').fill('{"Kind": "mesh", "ValidateClusters": true}');
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByText(`Config entry saved. Warning: ${IGNORED_MESH_SETTING}`).waitFor();

  const row = (kind: string, name: string) =>
    page.getByRole('row').filter({ has: page.locator(`a[href$="/${kind}/${name}"]`) });
  await row('mesh', 'mesh').getByText(IGNORED_MESH_SETTING).waitFor();
  await row('service-defaults', 'web').getByText('Partly applied').waitFor();
  expect(await row('service-defaults', 'db').innerText()).not.toContain('applied');
  await isAccessible(page, 'the list');
  await shoot(page, 'config-unapplied');

  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: 'Overview' }).click();
  await page.getByRole('listitem').filter({ hasText: IGNORED_MESH_SETTING }).getByText('Partly applied', { exact: true }).waitFor();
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
