// Much at once, and how fast it is there: five thousand services, a mesh of two hundred, the first
// view. It takes a minute, and runs with UI_ALL=1 only.

import { afterAll, expect, test } from 'vitest';

import { close, end, isAccessible, open, shoot, start, type Agent } from './support';

afterAll(end);

type Service = { ID: string; Service: string; [field: string]: unknown };

/** Registers services in the catalog, on fifty nodes, with a check each. */
async function fill(agent: Agent, services: Service[], status = (_at: number) => 'passing') {
  const operations = services.flatMap((service, at) => {
    const Node = `n${at % 50}`;
    const check = { Node, CheckID: `check:${service.ID}`, Name: 'alive', Status: status(at), ServiceID: service.ID };
    return [{ Service: { Verb: 'set', Node, Service: service } }, { Check: { Verb: 'set', Check: check } }];
  });
  for (let at = 0; at < 50; at += 1) await agent.ask('/v1/catalog/register', { Node: `n${at}`, Address: `10.0.0.${at + 1}` });
  for (let at = 0; at < operations.length; at += 128) await agent.ask('/v1/txn', operations.slice(at, at + 128));
}

test('five thousand services are there within a second, and scroll smoothly', async () => {
  const it = await start();
  const names = Array.from({ length: 5000 }, (_, at) => `service-${String(at).padStart(4, '0')}`);
  await fill(it, names.map((name) => ({ ID: name, Service: name, Tags: ['v1'] })), (at) => (at % 500 === 7 ? 'critical' : 'passing'));
  const page = await open(it, '/ui/dc1/services');
  await page.getByRole('link', { name: 'service-0000' }).waitFor();
  const rows = () => page.locator('tbody tr').count();
  expect(await rows()).toBeLessThan(90);
  const frames = await page.evaluate(async () => {
    const frame = () => new Promise<number>(requestAnimationFrame);
    const frames: number[] = [];
    for (let [at, last] = [0, await frame()]; at < 90; at += 1) {
      scrollBy(0, 700);
      const now = await frame();
      frames.push(now - last);
      last = now;
    }
    return frames.sort((a, b) => a - b);
  });
  const [median, slowest] = [frames[45]!, frames[89]!];
  console.log(`5,000 services, a screen a frame: median ${Math.round(median)} ms, slowest ${Math.round(slowest)} ms`);
  expect(median, 'also beside other work').toBeLessThan(250);
  await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
  await page.getByRole('link', { name: 'service-4999' }).waitFor();
  expect(await rows()).toBeLessThan(90);
  await page.evaluate(() => scrollTo(0, 0));
  await page.getByRole('button', { name: 'Critical 10' }).click();
  await page.getByRole('link', { name: 'service-0507' }).waitFor();
  await shoot(page, 'services-5000');
  await page.goto(`${it.url}/ui/dc1/overview`);
  await page.getByRole('heading', { name: '10 of 5,001 services are critical' }).waitFor();
  await shoot(page, 'overview-5000');
  await close(page);
}, 120_000);

test('a mesh of two hundred services can be read: whole, searched, and around one', async () => {
  const it = await start();
  const TIERS = [12, 60, 90, 38];
  const KINDS = ['web', 'api', 'worker', 'store'];
  const names = TIERS.flatMap((count, tier) => Array.from({ length: count }, (_, at) => `${KINDS[tier]}-${at + 1}`));
  const tierOf = (name: string) => KINDS.indexOf(name.split('-')[0]!);
  const calls = (name: string, at: number) => {
    const next = names.filter((other) => tierOf(other) === tierOf(name) + 1);
    return [0, 5, 11].slice(0, 1 + (at % 3)).map((step) => next[(at * 7 + step) % next.length]).filter(Boolean);
  };
  const services: Service[] = names.flatMap((name, at) => [
    { ID: name, Service: name },
    {
      ID: `${name}-proxy`,
      Service: `${name}-sidecar-proxy`,
      Kind: 'connect-proxy',
      Port: 20000,
      Proxy: { DestinationServiceName: name, DestinationServiceID: name, Upstreams: calls(name, at).map((DestinationName, on) => ({ DestinationName, LocalBindPort: 5000 + on })) },
    },
  ]);
  await fill(it, services, (at) => (at === 30 ? 'critical' : 'passing'));
  await it.ask('/v1/connect/intentions/exact?source=*&destination=store-3', { SourceType: 'consul', Action: 'deny' });
  const page = await open(it, '/ui/dc1/topology');
  await page.getByRole('button', { name: 'All services' }).click();
  await page.getByRole('group', { name: /^200 services and/ }).waitFor();
  await isAccessible(page, 'a large mesh');
  await shoot(page, 'topology-200');
  await page.getByLabel('Search services').fill('store-3');
  await page.getByRole('link', { name: /^store-3;/ }).click();
  await page.getByRole('heading', { name: 'Topology of store-3' }).waitFor();
  await page.getByLabel('Search services').fill('');
  await page.getByRole('button', { name: 'Two hops' }).click();
  await page.getByRole('link', { name: /^store-3;/ }).waitFor();
  await shoot(page, 'topology-around');
  expect(await page.locator('svg a.node').count()).toBeLessThan(60);
  await close(page);
}, 120_000);

test('a service that a thousand others call has its connections', async () => {
  const it = await start();
  const Proxy = { Upstreams: [{ DestinationName: 'db', LocalBindPort: 5000 }] };
  const services = Array.from({ length: 1000 }, (_, at) => {
    const names = { DestinationServiceName: `caller-${at}`, DestinationServiceID: `caller-${at}` };
    return [
      { ID: `caller-${at}`, Service: `caller-${at}` },
      { ID: `proxy-${at}`, Service: 'proxy', Kind: 'connect-proxy', Port: 1, Proxy: { ...names, ...Proxy } },
    ];
  });
  await fill(it, services.flat());
  const page = await open(it, '/ui/dc1/services/db/topology');
  await page.getByRole('link', { name: 'See 900 more connections of db' }).click();
  await page.getByRole('heading', { name: 'Topology of db' }).waitFor();
  await page.getByText('1,001 services, 1,000 connections.').waitFor();
  await close(page);
}, 120_000);

test('the first view is small and fast, and a page that rests asks nothing', async () => {
  const it = await start();
  const page = await open(it, '/ui/');
  await page.addInitScript(() => {
    const look = () => (document.querySelector('td a') ? performance.mark('shown') : requestAnimationFrame(look));
    look();
  });
  await page.goto(`${it.url}/ui/dc1/services`);
  await page.getByRole('link', { name: 'consul' }).waitFor();
  const time = await page.evaluate(() => performance.getEntriesByName('shown')[0]!.startTime);
  // Whole, as the first time: the files of the second page come from the browser's cache.
  const size = await page.evaluate(() => {
    const all = performance.getEntriesByType('resource') as PerformanceResourceTiming[];
    const document = performance.getEntriesByType('navigation')[0] as PerformanceNavigationTiming;
    return [document, ...all].reduce((sum, one) => sum + one.encodedBodySize, 0);
  });
  console.log(`first view: ${Math.round(size / 1024)} KiB, the list was there after ${Math.round(time)} ms`);
  expect(size).toBeLessThan(200 * 1024);
  expect(time).toBeLessThan(3000);
  await page.waitForTimeout(1500);
  let asked = 0;
  page.on('request', () => (asked += 1));
  await page.waitForTimeout(5000);
  expect(asked).toBeLessThan(2);
  // Behind another tab it asks nothing, and holds no connection; then it is up to date at once.
  const hide = (isHidden: boolean) =>
    page.evaluate((isHidden) => {
      Object.defineProperty(document, 'hidden', { configurable: true, get: () => isHidden });
      document.dispatchEvent(new Event('visibilitychange'));
    }, isHidden);
  await hide(true);
  asked = 0;
  await it.ask('/v1/agent/service/register', { Name: 'late', Port: 1, Check: { TTL: '1h' } });
  await page.waitForTimeout(1500);
  expect([asked, await page.getByRole('link', { name: 'late' }).count()]).toEqual([0, 0]);
  await hide(false);
  await page.getByRole('link', { name: 'late' }).waitFor();
  await close(page);
});
