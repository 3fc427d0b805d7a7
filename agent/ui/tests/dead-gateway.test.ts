// A real gateway whose health check passes, although another process has the port of one listener.

import { once } from 'node:events';
import { createServer } from 'node:net';

import { afterAll, expect, onTestFinished, test } from 'vitest';

import { effectOf } from '../src/lib/proxy-problems';
import { TRAFFIC_PATH, type TrafficSummary } from '../src/lib/traffic';
import { close, demo, end, free, isAccessible, open, proxy, shoot, until } from './support';

afterAll(end);

test('no page shows a gateway with a dead listener as healthy', async () => {
  const agent = await demo();
  const [working, taken, address, admin] = [await free(), await free(), await free(), await free()];
  const listener = (Port: number, Name: string) => ({ Port, Protocol: 'http', Services: [{ Name }] });
  const configure = (...Listeners: object[]) => agent.ask('/v1/config', { Kind: 'ingress-gateway', Name: 'public', Listeners });
  for (const Name of ['corp-app', 'japan-app']) await agent.ask('/v1/config', { Kind: 'service-defaults', Name, Protocol: 'http' });
  await configure(listener(working, 'corp-app'));
  proxy(agent, ['-gateway=ingress', '-register', '-service=public', `-address=127.0.0.1:${address}`, `-admin-bind=127.0.0.1:${admin}`]);
  await until('a passing gateway', async () => JSON.parse(await agent.ask('/v1/health/service/public?passing')).length, 50_000);
  const occupant = createServer().listen(taken, '127.0.0.1');
  onTestFinished(() => void occupant.close());
  await once(occupant, 'listening');
  await configure(listener(working, 'corp-app'), listener(taken, 'japan-app'));
  const problem = await until('the problem', async () => (JSON.parse(await agent.ask(TRAFFIC_PATH)) as TrafficSummary).Problems?.find(({ Port }) => Port === taken));
  const [verdict, description] = ['broken', `${effectOf(problem)} on port ${taken}`];

  const page = await open(agent, '/ui/dc1/overview');
  const problems = page.getByRole('list', { name: 'Proxy problems' });
  await problems.getByText(description).waitFor();
  await page.getByRole('heading', { name: /of public are broken$/ }).waitFor();
  await page.getByRole('link', { name: `public: ${verdict}`, exact: true }).waitFor();
  await page.locator('a.isGateway.critical', { hasText: 'public' }).waitFor();
  expect(await page.getByText('All health checks are passing').count()).toBe(0);
  await isAccessible(page, 'the overview');
  await shoot(page, 'dead-gateway-overview');

  await page.goto(`${agent.url}/ui/dc1/services`);
  const row = (name: string) => page.getByRole('row').filter({ has: page.getByRole('link', { name, exact: true }) });
  await row('public').getByText(verdict, { exact: true }).waitFor();
  await row('hashi-app').filter({ hasText: /\d\/s\s+[\d.]+%\D+[\d.]+ m?s/ }).waitFor();
  expect(await row('public').locator('.number').allInnerTexts()).toEqual(['no data', '–', '–']);
  await shoot(page, 'dead-gateway-services');

  await row('public').getByRole('link').click();
  const section = (port: number) => page.locator('section', { hasText: `Port ${port} (HTTP)` });
  await section(taken).getByText(effectOf(problem)).waitFor();
  expect(await section(working).innerText()).not.toContain(effectOf(problem));
  await page.getByText('Mesh certificate').waitFor();
  expect(await page.locator('.state.good').count()).toBe(0);
  await shoot(page, 'dead-gateway-tab');

  await page.getByRole('link', { name: 'Connections' }).click();
  for (const [backend, result] of [['corp-app', 'public reaches corp-app.'], ['japan-app', description]] as const) {
    await page.getByRole('region', { name: `public to ${backend}` }).getByRole('button', { name: 'Explain' }).click();
    await page.getByRole('dialog').locator('.result', { hasText: result }).waitFor();
    await shoot(page, `dead-gateway-explain-${backend}`);
    await page.getByRole('button', { name: 'Close' }).click();
  }

  await page.getByRole('link', { name: 'Instances' }).click();
  await page.locator('.instances .head', { hasText: verdict }).getByRole('link', { name: problem.ProxyID }).click();
  await page.getByRole('definition').getByText(verdict, { exact: true }).waitFor();
  await problems.getByText(description).waitFor();
  await configure(listener(working, 'corp-app'));
  await page.getByRole('definition').getByText('passing', { exact: true }).waitFor();
  expect(await problems.count()).toBe(0);
  await close(page);
});
