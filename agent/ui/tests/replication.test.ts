// Replication and calls between datacenters. The responses are mocked, so one agent can show every state.

import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, test } from 'vitest';

import { REPLICATION_PATH, type ReplicationReport } from '../src/lib/replication';
import { close, end, isAccessible, open, PHONE, shoot, start, type Agent } from './support';

const CURRENT = { LagSeconds: 0, Error: '' };
const MARKUP = '<img src=x alt=injected>';
const FOLLOW_COMMAND = 'lictor operator replication follow';

const FOLLOWING: ReplicationReport = {
  Datacenter: 'dc1',
  PrimaryDatacenter: 'main',
  Role: 'following',
  ConfigEntries: CURRENT,
  ACLs: CURRENT,
  CA: { Source: 'primary', TrustDomain: 'one.consul', IntermediateNotAfter: new Date(Date.now() + 90 * 86_400_000).toISOString() },
  HeldBack: [],
  OtherDatacenters: ['east', 'main', 'north', 'south', 'west'].map((Name) => ({ Name, PrimaryDatacenter: 'main' })),
  Problems: [],
};
const FAILING: ReplicationReport = {
  ...FOLLOWING,
  ConfigEntries: { LagSeconds: 300, Error: 'permission denied' },
  Problems: [{ IsError: true, Message: `the primary rejected the replication token: ${MARKUP}`, Fix: `give the token \`acl = "write"\` ${MARKUP}` }],
};
const INDEPENDENT: ReplicationReport = {
  ...FOLLOWING,
  Role: 'independent',
  ConfigEntries: null,
  CA: null,
  Problems: [{ IsError: false, Message: 'this datacenter has its own config entries', Fix: `run \`${FOLLOW_COMMAND}\`` }],
};

let agent: Agent;

beforeAll(async () => {
  agent = await start();
  await agent.ask('/v1/agent/service/register', { Name: 'web', Port: 1 });
});

afterAll(end);

/** Loads a page of dc1 with a report or an HTTP status for each datacenter. */
async function load(page: Page, path: string, responses: Record<string, ReplicationReport | number>) {
  await page.route(`**${REPLICATION_PATH}*`, (route) => {
    const response = responses[new URL(route.request().url()).searchParams.get('dc') ?? 'dc1'];
    return route.fulfill(typeof response === 'number' ? { status: response, body: 'No path to datacenter' } : { json: response });
  });
  await page.goto(`${agent.url}/ui/dc1/${path}`);
}

test('the servers page shows every datacenter, and the overview shows local problems', async () => {
  const page = await open(agent, '/ui/');
  const main: ReplicationReport = { ...FOLLOWING, Role: 'primary', ConfigEntries: null, ACLs: null, CA: { Source: 'own', TrustDomain: 'one.consul', IntermediateNotAfter: '' } };
  await load(page, 'overview', { dc1: FAILING, main, east: INDEPENDENT, north: 403, south: 404, west: 503 });
  await page.getByRole('heading', { name: /but replication is failing$/ }).waitFor();
  await shoot(page, 'replication-overview');
  await page.getByRole('listitem').filter({ hasText: 'rejected the replication token' }).getByRole('link').click();

  const section = page.getByRole('region', { name: 'Replication' });
  await section.getByText('The status of north is unavailable. Your token has no operator:read').waitFor();
  await section.getByText('The status of south is unavailable. It runs an older version.').waitFor();
  await section.getByText('The status of west is unavailable. No path to datacenter').waitFor();
  await section.getByText('loading').first().waitFor({ state: 'detached' });
  const rows = await section.locator('tbody tr').allInnerTexts();
  expect(rows.slice(0, 4).map((row) => row.trim().replace(/\s+/g, ' '))).toEqual([
    'dc1 error following main 5 min none',
    'east warning independent main – none',
    'main healthy primary main – –',
    'north no data – main – –',
  ]);
  const authorities = await section.getByRole('table', { name: 'Mesh CAs' }).locator('tbody tr').allInnerTexts();
  expect(authorities.map((row) => row.trim().replace(/\s+/g, ' '))).toEqual(['dc1 from the primary one.consul in 90 days', 'main own root one.consul –']);
  expect(await section.locator('code').allInnerTexts()).toEqual(['acl = "write"', FOLLOW_COMMAND]);
  expect(await section.getByText(MARKUP).count()).toBe(2);
  expect(await page.getByRole('alert').count()).toBe(0);
  await isAccessible(page, 'the replication section');
  await shoot(page, 'replication-servers');
  await page.setViewportSize(PHONE.viewport);
  await shoot(page, 'replication-servers-phone');
  expect(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)).toBeLessThanOrEqual(0);
  await close(page);
});

test('the graph, the traffic tab and the routing tab link to services in other datacenters', async () => {
  const page = await open(agent, '/ui/');
  const counts = { Requests: 60, Errors: 0, Denied: 0, Rate: 1, P50Ms: 1, P99Ms: 2, Failures: [] };
  const row = { ...counts, Source: 'web', Destination: 'web', Upstream: 'web', Subset: '', Route: 'default', Protocol: 'http', Status: 'ok', Recent: counts, OpenConnections: 0 };
  const Rows = [{ ...row, Destination: 'api', Upstream: 'api', DestinationDatacenter: 'east' }, { ...row, SourceDatacenter: 'west' }];
  await page.route('**/v1/internal/traffic*', (route) => route.fulfill({ json: { Seconds: 60, Rows, Coverage: { SilentProxies: [] } } }));
  const Targets = [{ Service: 'web', Subset: '', Datacenter: 'east', Peer: '', Healthy: 2 }];
  const Routes = [{ Name: 'default', Splits: [{ Percent: 100, Targets, ActiveTarget: 0 }] }];
  await page.route('**/v1/internal/explain*', (route) => route.fulfill({ json: { Protocol: 'tcp', Routes } }));
  const href = (name: string | RegExp) => page.getByRole('link', { name }).first().getAttribute('href');

  await page.goto(`${agent.url}/ui/dc1/services/web/topology`);
  expect(await href(/^api in east; in another datacenter/)).toBe('/ui/east/topology?service=api');
  await shoot(page, 'remote-connections');
  await page.route('**/v1/connect/intentions/exact*', (route) => route.fulfill({ json: true }));
  const write = page.waitForRequest('**/v1/connect/intentions/exact*');
  await page.getByRole('region', { name: 'web to api in east' }).getByRole('button', { name: 'Allow' }).click();
  expect(new URL((await write).url()).search).toBe('?source=web&destination=api');

  await page.goto(`${agent.url}/ui/dc1/services/web/traffic`);
  expect([await href('web in west'), await href('api in east')]).toEqual(['/ui/west/services/web/traffic', '/ui/east/services/api/traffic']);
  await page.goto(`${agent.url}/ui/dc1/services/web/routing`);
  expect(await href('web in datacenter east')).toBe('/ui/east/services/web/instances');
  await page.getByText('2 healthy instances').waitFor();
  await close(page);
});

test('a secondary shows a notice on the pages of intentions and config entries', async () => {
  const page = await open(agent, '/ui/');
  const notice = page.getByRole('note', { name: 'Replication' });
  await load(page, 'config', { dc1: INDEPENDENT });
  await notice.getByText('Writes apply only in dc1.').waitFor();
  await load(page, 'intentions', { dc1: FAILING });
  await notice.getByText('Changes of the last 5 min may be missing in dc1.').waitFor();
  await isAccessible(page, 'the notice');
  await shoot(page, 'replication-outdated');
  await load(page, 'config/service-defaults/new', { dc1: FOLLOWING });
  await notice.getByText('Writes are forwarded to the primary datacenter main.').waitFor();

  const body = 'the primary datacenter "main" is unreachable; nothing was changed';
  await page.route('**/v1/config?*', (route) => route.fulfill({ status: 503, body }));
  await page.getByLabel('Entry').fill('{"Kind": "service-defaults", "Name": "db"}');
  await page.getByRole('button', { name: 'Save' }).click();
  expect(await page.getByRole('alert').innerText()).toBe(body);
  await shoot(page, 'replication-rejected-write');
  await close(page);
});

test('a single datacenter, an older agent and a token without access show nothing', async () => {
  const page = await open(agent, '/ui/dc1/nodes');
  const content = { Servers: 'Raft status of', Intentions: 'allowed by default', 'Config entries': 'No config entries yet', Overview: 'All health checks are passing' };
  // The first round uses the agent's real response.
  for (const status of [undefined, 403, 404]) {
    if (status) await page.route(`**${REPLICATION_PATH}`, (route) => route.fulfill({ status, body: 'rejected' }));
    for (const [name, text] of Object.entries(content)) {
      const response = page.waitForResponse(`**${REPLICATION_PATH}`);
      await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name }).click();
      await (await response).finished();
      await page.getByText(text).waitFor();
      expect(await page.getByRole('main').innerText(), `${name} ${status}`).not.toMatch(/replicat|primary|log in|rejected/i);
    }
  }
  await close(page);
});

test("a secondary's graph omits intentions without a local end", async () => {
  for (const Name of ['web', 'elsewhere']) await agent.ask('/v1/config', { Kind: 'service-intentions', Name, Sources: [{ Name: 'batch', Action: 'allow' }] });
  const page = await open(agent, '/ui/dc1/topology');
  await page.getByText('3 services, 2 connections.').waitFor();
  await load(page, 'topology', { dc1: FOLLOWING });
  await page.getByText('2 services, 1 connection.').waitFor();
  await close(page);
});
