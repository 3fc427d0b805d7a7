// Config entries that are stored but not applied, on an agent of their own.

import { afterAll, beforeAll, expect, test } from 'vitest';

import { close, end, isAccessible, open, shoot, start, type Agent } from './support';

const NOT_SPLIT = 'service-splitter entries are stored but not applied: traffic is not split';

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
  await page.getByText('All health checks are passing. This agent runs in dev mode, which is not secure.').waitFor();
  await close(page);
});

test('an unapplied entry is marked in the editor, the list and the overview', async () => {
  await agent.ask('/v1/config', { Kind: 'service-defaults', Name: 'db', Protocol: 'http' });
  await agent.ask('/v1/config', { Kind: 'service-defaults', Name: 'web', LocalRequestTimeoutMs: 5 });
  const page = await open(agent, '/ui/dc1/config/service-splitter/new');
  const note = page.getByRole('note');
  await note.getByText(NOT_SPLIT).waitFor();
  await page.getByLabel('Entry').fill('{"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 100}]}');
  await page.getByRole('button', { name: 'Save' }).click();
  await page.getByText(`Config entry saved. Warning: ${NOT_SPLIT}`).waitFor();

  const row = (kind: string, name: string) =>
    page.getByRole('row').filter({ has: page.locator(`a[href$="/${kind}/${name}"]`) });
  await row('service-splitter', 'db').getByText('Not applied', { exact: true }).waitFor();
  await row('service-splitter', 'db').getByText(NOT_SPLIT).waitFor();
  await row('service-defaults', 'web').getByText('Partly applied').waitFor();
  expect(await row('service-defaults', 'db').innerText()).not.toContain('applied');
  await isAccessible(page, 'the list');
  await shoot(page, 'config-unapplied');

  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: 'Overview' }).click();
  await page.getByRole('listitem').filter({ hasText: NOT_SPLIT }).getByText('Not applied', { exact: true }).waitFor();
  await shoot(page, 'overview-unapplied');
  await page.getByRole('link', { name: 'service-defaults/web' }).click();
  await note.getByText('LocalRequestTimeoutMs is stored but not applied').waitFor();
  await shoot(page, 'editor-unapplied');
  await close(page);
});

test('the routing tab does not show a traffic split as active', async () => {
  await agent.ask('/v1/config', { Kind: 'service-defaults', Name: 'db', Protocol: 'http' });
  await agent.ask('/v1/config', { Kind: 'service-splitter', Name: 'db', Splits: [{ Weight: 100 }] });
  const page = await open(agent, '/ui/dc1/services/db/routing');
  await page.getByRole('note').getByText('Not applied.').waitFor();
  expect(await page.getByText('100%').isVisible()).toBe(false);
  await page.getByText('Show the stored rules (not applied)').click();
  await page.getByText('100%').waitFor();
  await page.getByText('connect timeout 5s').waitFor();
  await shoot(page, 'routing-unapplied');
  await close(page);
});

test('a connection with L7 permissions is drawn as denied, and explained', async () => {
  const Sources = [{ Name: 'web', Permissions: [{ Action: 'allow', HTTP: { PathPrefix: '/' } }] }];
  await agent.ask('/v1/config', { Kind: 'service-defaults', Name: 'db', Protocol: 'http' });
  await agent.ask('/v1/config', { Kind: 'service-splitter', Name: 'db', Splits: [{ Weight: 100 }] });
  await agent.ask('/v1/config', { Kind: 'service-intentions', Name: 'db', Sources });
  const page = await open(agent, '/ui/dc1/topology');
  const edge = page.getByRole('button', { name: 'web to db: denied, L7 permissions are not applied' });
  await edge.waitFor({ state: 'attached' });
  expect((await edge.getAttribute('class'))?.split(' ')).toContain('denied');
  await page.getByRole('table', { name: 'Connections' }).getByText('L7 (blocked)').waitFor();
  await page.getByRole('button', { name: 'Change web to db' }).click();
  await page.getByRole('button', { name: 'Explain' }).click();
  await page.getByText('lictor intention create -replace web db').waitFor();
  await page.getByRole('dialog').getByText(`service-splitter/db: ${NOT_SPLIT}`).waitFor();
  await close(page);
});
