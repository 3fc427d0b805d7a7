// Live traffic from the demo's real sidecars.

import type { Page } from 'playwright-core';
import { afterAll, beforeAll, expect, onTestFinished, test } from 'vitest';

import { sendRequests } from './load';
import { close, demo, end, free, isAccessible, open, PHONE, proxy, shoot, until } from './support';

const CALLER = 'hashicorpjapan-app';
const TRAFFIC = '**/v1/internal/traffic*';

let agent: Awaited<ReturnType<typeof demo>>;
let stopRequests: (() => Promise<void>) | undefined;

beforeAll(async () => {
  agent = await demo();
  stopRequests = sendRequests(agent.front, 30);
});

afterAll(async () => {
  await stopRequests?.();
  await end();
});

const edge = (page: Page, source: string, destination: string) => page.locator(`.edge[aria-label^="${source} to ${destination}: "]`);

async function waitForEdge(page: Page, source: string, destination: string, kind: string) {
  await edge(page, source, destination).and(page.locator(`.${kind}`)).waitFor({ state: 'attached' });
}

const attentionItem = (page: Page, text: string) => page.getByRole('listitem').filter({ hasText: text }).first();

const nodePositions = (page: Page) => page.locator('a.node rect').evaluateAll((boxes) => boxes.map((box) => [box.getAttribute('x'), box.getAttribute('y')]));

async function isRed(page: Page, source: string, destination: string) {
  const stroke = await edge(page, source, destination).locator('.line').evaluate((line) => getComputedStyle(line).stroke);
  const [red, green] = stroke.match(/\d+/g)!.map(Number);
  return red! > 2 * green!;
}

function writeResolver(metaKey: string) {
  const Subsets = Object.fromEntries(['v1', 'v2'].map((version) => [version, { Filter: `Service.Meta.${metaKey} == ${version}` }]));
  return agent.ask('/v1/config', { Kind: 'service-resolver', Name: 'hashi-app', DefaultSubset: 'v1', Subsets });
}

test('the graph shows a canary, turns red during an outage and recovers', async () => {
  const graph = await open(agent, '/ui/dc1/topology');
  await graph.getByRole('link', { name: /^hashi-app;.*subset v1: [6-9]\d% .*subset v2: [1-3]?\d(\.\d)?% / }).waitFor();
  await graph.locator('.edge-label', { hasText: /\d\/s/ }).first().waitFor();
  expect(await isRed(graph, CALLER, 'hashi-app')).toBe(false);
  const positions = await nodePositions(graph);
  await shoot(graph, 'traffic-canary');

  // Meta keys are case-sensitive, so both subsets become empty while all health checks pass.
  await writeResolver('Version');
  onTestFinished(async () => void (await writeResolver('version')));
  await waitForEdge(graph, CALLER, 'hashi-app', 'failing');
  expect(await isRed(graph, CALLER, 'hashi-app')).toBe(true);
  await graph.locator('.edge-label.failing', { hasText: '% errors' }).first().waitFor();
  expect(await nodePositions(graph)).toEqual(positions);
  await isAccessible(graph, 'the graph during an outage');
  await shoot(graph, 'traffic-outage');

  const page = await open(agent, '/ui/dc1/overview');
  await page.getByRole('heading', { name: 'Traffic to hashi-app is failing' }).waitFor();
  await page.getByText('The filter "Service.Meta.Version == v2" matches 0 of 2 instances.').waitFor();
  const item = attentionItem(page, 'failing traffic');
  await item.getByText(/to subset v\d of hashi-app over the default route failed in the last minute/).waitFor();
  expect(await page.getByText('All health checks are passing').count()).toBe(0);
  await shoot(page, 'traffic-outage-overview');
  await item.getByRole('link', { name: `${CALLER} → hashi-app` }).click();
  await page.getByRole('table', { name: 'Inbound traffic' }).getByText('no_endpoints').first().waitFor();
  await page.getByRole('img', { name: /^Errors per minute.*[1-9]/ }).waitFor();
  await isAccessible(page, 'the traffic tab');
  await shoot(page, 'traffic-outage-service');
  await page.setViewportSize(PHONE.viewport);
  await shoot(page, 'traffic-outage-service-phone');
  expect(await page.evaluate(() => document.documentElement.scrollWidth - innerWidth)).toBeLessThanOrEqual(0);

  await writeResolver('version');
  await waitForEdge(graph, CALLER, 'hashi-app', 'active');
  expect(await isRed(graph, CALLER, 'hashi-app')).toBe(false);
  await shoot(graph, 'traffic-recovered');
  await page.goto(`${agent.url}/ui/dc1/overview`);
  await waitForEdge(page, CALLER, 'hashi-app', 'active');
  expect(await attentionItem(page, 'failing traffic').count()).toBe(0);
  await Promise.all([close(graph), close(page)]);
});

test('Allow creates an intention for a connection that only the default policy allows', async () => {
  const page = await open(agent, `/ui/dc1/services/${CALLER}/topology`);
  const connection = page.getByRole('region', { name: `${CALLER} to corp-app` });
  await connection.getByText('Default policy').waitFor();
  await connection.getByRole('button', { name: 'Allow' }).click();
  await connection.getByText(`Matching intention: ${CALLER} → corp-app: allow`).waitFor();
  expect(await connection.getByRole('button', { name: 'Allow' }).count()).toBe(0);
  await close(page);
});

test('Explain evaluates a method and a path', async () => {
  const page = await open(agent, `/ui/dc1/services/${CALLER}/topology`);
  await page.getByRole('region', { name: `${CALLER} to hashi-app` }).getByRole('button', { name: 'Explain' }).click();
  await page.getByLabel('Method').fill('POST');
  await page.getByLabel('Path').fill('/admin');
  await page.getByRole('button', { name: 'Check request' }).click();
  await page.getByText(`${CALLER} does not reach hashi-app: the intention`).waitFor();
  await page.getByText(`lictor explain -method POST -path /admin ${CALLER} hashi-app`).waitFor();
  await shoot(page, 'explain-request');
  await close(page);
});

test('a denied caller appears although it has no registration', async () => {
  await agent.ask('/v1/connect/intentions/exact?source=batch&destination=hashi-app', { SourceType: 'consul', Action: 'deny' });
  const [port, adminPort] = [await free(), await free()];
  proxy(agent, ['-service=batch', `-upstream=hashi-app:${port}`, `-admin-bind=127.0.0.1:${adminPort}`]);
  await until('the proxy of batch', async () => (await fetch(`http://127.0.0.1:${adminPort}/ready`)).ok);
  onTestFinished(sendRequests(`http://127.0.0.1:${port}/`, 50));
  const page = await open(agent, '/ui/dc1/topology');
  await waitForEdge(page, 'batch', 'hashi-app', 'denied');
  await page.locator('.edge-label.denied', { hasText: '% denied' }).first().waitFor();
  await shoot(page, 'traffic-denied');
  await page.getByRole('link', { name: 'Overview', exact: true }).click();
  await attentionItem(page, 'batch → hashi-app').getByText('denied traffic').waitFor();
  await close(page);
});

test('a failed poll removes the figures, and an older agent causes no warning', async () => {
  const page = await open(agent, '/ui/dc1/topology');
  const labels = page.locator('.edge-label');
  const warning = page.getByText('Live traffic is unavailable');
  await labels.first().waitFor();
  await page.route(TRAFFIC, (route) => route.fulfill({ status: 500, body: 'No cluster leader' }));
  await warning.waitFor();
  expect(await labels.count()).toBe(0);
  await page.route(TRAFFIC, (route) => route.fulfill({ status: 404, body: '' }));
  await warning.waitFor({ state: 'detached' });
  expect(await labels.count()).toBe(0);
  await close(page);
});
