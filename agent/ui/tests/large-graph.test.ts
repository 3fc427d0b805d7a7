// The graph of 300 services: its groups, and the geometry that the browser renders.

import type { Page } from 'playwright-core';
import { afterAll, expect, test } from 'vitest';

import { close, end, hideProxyProblems, isAccessible, open, PHONE, shoot, start, type Agent } from './support';

const TIERS = [['web', 120], ['api', 140], ['store', 40]] as const;
const CRITICAL = ['api-131', 'web-99'];

afterAll(end);

async function register(agent: Agent, nameOf: (tier: string, index: number) => string) {
  const Node = 'n';
  await agent.ask('/v1/catalog/register', { Node, Address: '127.0.0.1' });
  const operations = TIERS.flatMap(([tier, size], level) =>
    Array.from({ length: size }, (_, index) => {
      const name = nameOf(tier, index);
      const called = TIERS.slice(level + 1, level + (index % 10 ? 2 : 3));
      const Upstreams = called.map(([next, count], port) => ({ DestinationName: nameOf(next, (index * 3) % count), LocalBindPort: 5000 + port }));
      const sidecar = { Kind: 'connect-proxy', Service: `${name}-sidecar-proxy`, Port: 1, Proxy: { DestinationServiceName: name, Upstreams } };
      const Check = { Node, CheckID: name, Name: 'alive', ServiceID: tier === 'web' ? sidecar.Service : name, Status: CRITICAL.includes(`${tier}-${index}`) ? 'critical' : 'passing' };
      return [...[{ Service: name }, sidecar].map((one) => ({ Service: { Verb: 'set', Node, Service: { ID: one.Service, ...one } } })), { Check: { Verb: 'set', Check } }];
    }).flat(),
  );
  for (let at = 0; at < operations.length; at += 120) await agent.ask('/v1/txn', operations.slice(at, at + 120));
}

async function expectNoLineBehindBox(page: Page) {
  const hidden = await page.locator('.edge .line').evaluateAll((lines: SVGPathElement[]) => {
    const boxes = [...document.querySelectorAll<SVGRectElement>('.node rect')].map((box) => box.getBBox()).map(({ x, y, width, height }) => ({ x, y, width, height }));
    return lines.map((line) => {
      const length = line.getTotalLength();
      const points = Array.from({ length: 50 }, (_, step) => line.getPointAtLength((length * step) / 49));
      return points.some(({ x, y }) => boxes.some((box) => x > box.x + 1 && x < box.x + box.width - 1 && y > box.y && y < box.y + box.height));
    });
  });
  expect([...new Set(hidden)]).toEqual([false]);
}

const countVisibleProblems = (page: Page) =>
  page.locator('.node.critical').evaluateAll((nodes) => {
    const isVisible = (node: Element, { x, y, width, height } = node.getBoundingClientRect()) => node.contains(document.elementFromPoint(x + width / 2, y + height / 2));
    return nodes.filter((node) => isVisible(node)).length;
  });

test.each([
  { kind: 'tiers', group: 'Backends', nameOf: (tier: string, index: number) => `${tier}-${index}` },
  { kind: 'namespaces', group: 'team1 namespace', nameOf: (tier: string, index: number) => `${tier}-${index}.team${index % 7}` },
])('300 services start as $kind and problems, and no line passes behind a box', async ({ kind, group, nameOf }) => {
  const agent = await start();
  await register(agent, nameOf);
  const page = await open(agent, '/ui/');
  await hideProxyProblems(page);
  await page.goto(`${agent.url}/ui/dc1/topology`);
  await page.locator('.isGroup.passing').first().waitFor();
  await shoot(page, `300-${kind}`);
  expect(await countVisibleProblems(page)).toBe(CRITICAL.length);
  expect(await page.locator('.node').count()).toBeLessThan(12);
  await expectNoLineBehindBox(page);
  await isAccessible(page, 'the grouped graph');

  await page.getByRole('link', { name: new RegExp(`^${group}; \\d+ services; group`) }).click();
  await page.getByRole('link', { name: /^store-1[.;]/ }).and(page.locator('.node')).waitFor();
  await shoot(page, `300-${kind}-expanded`);
  await expectNoLineBehindBox(page);

  await page.getByRole('button', { name: 'All services' }).click();
  await page.getByRole('group', { name: /^300 services and/ }).waitFor();
  await shoot(page, `300-${kind}-all`);
  await expectNoLineBehindBox(page);

  await page.getByRole('button', { name: 'Groups and problems' }).click();
  await page.setViewportSize(PHONE.viewport);
  await expect.poll(() => countVisibleProblems(page), { timeout: 20_000 }).toBe(CRITICAL.length);
  await shoot(page, `300-${kind}-phone`);
  await expectNoLineBehindBox(page);
  await close(page);
});
