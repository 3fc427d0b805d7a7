// A real agent and a real browser for the tests.

import { spawn, type ChildProcess } from 'node:child_process';
import { mkdirSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';

import { chromium, type Browser, type BrowserContextOptions, type Page } from 'playwright-core';
import { expect } from 'vitest';

import { free } from './ports';

export { free };

/** Where screenshots go. */
const SHOTS = process.env.UI_SCREENSHOTS ?? 'build/screenshots';
/** If set, the browser loads the script and styles from this directory, such as `dist`. This tests a change
    without rebuilding the binary, which embeds its own copy. */
const BUNDLE = process.env.UI_BUNDLE;
const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

export type Agent = {
  /** `http://127.0.0.1:PORT` */
  url: string;
  /** What it has printed. */
  output: () => string;
  /** Sends a request; returns the text, and fails for a refusal. */
  ask: (path: string, body?: unknown, token?: string) => Promise<string>;
  stop: () => Promise<void>;
};

/** Waits until `look` returns something. */
export async function until<T>(what: string, look: () => Promise<T | undefined | false>, limit = 20_000): Promise<T> {
  const end = Date.now() + limit;
  for (;;) {
    const found = await look().catch(() => undefined);
    if (found) return found;
    if (Date.now() > end) throw new Error(`waited in vain for ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

function run(args: string[]) {
  const child = spawn(process.env.LICTOR!, args, { stdio: ['ignore', 'pipe', 'inherit'] });
  let output = '';
  child.stdout.on('data', (data) => (output += data));
  return { child, output: () => output };
}

/** What `end` ends. */
const agents: Agent[] = [];

function agent(url: string, child: ChildProcess, output: () => string): Agent {
  const it: Agent = {
    url,
    output,
    async ask(path, body, token) {
      const method = body === undefined ? 'GET' : 'PUT';
      const text = typeof body === 'object' ? JSON.stringify(body) : (body as string);
      const answer = await fetch(url + path, { method, body: text, headers: token ? { 'X-Consul-Token': token } : {} });
      const said = await answer.text();
      expect(answer.ok, `${path}: ${said}`).toBe(true);
      return said;
    },
    async stop() {
      if (child.exitCode !== null) return;
      const ended = new Promise((resolve) => child.once('exit', resolve));
      child.kill('SIGTERM');
      await ended;
    },
  };
  agents.push(it);
  return it;
}

/** Starts `lictor agent -dev`, by default on ports of its own, and without those for other datacenters and peers. */
export async function start(options: { http?: number; wan?: number; grpcTls?: number; hcl?: string } = {}): Promise<Agent> {
  const { http = await free(), wan = -1, grpcTls = -1, hcl } = options;
  const [dns, server, lan] = [await free(), await free(), await free()];
  const ports = { http, dns, server, 'serf-lan': lan, 'serf-wan': wan, grpc: -1, 'grpc-tls': grpcTls };
  const flags = Object.entries(ports).map(([name, port]) => `-${name}-port=${port}`);
  const { child, output } = run(['agent', '-dev', '-log-level=error', ...flags, ...(hcl ? ['-hcl', hcl] : [])]);
  const it = agent(`http://127.0.0.1:${http}`, child, output);
  await until('the agent', async () => (await fetch(`${it.url}/v1/agent/ready`)).ok).catch((cause) => {
    throw new Error(`the agent is not ready; its output:\n${output()}`, { cause });
  });
  return it;
}

/** Starts `lictor demo`: an agent, the HashiCorp Japan chain, and a sidecar for each of its services.
    hashi-app has a canary and an L7 intention, and an API gateway routes to hashicorpjapan-app. */
export async function demo(): Promise<Agent & { front: string }> {
  const { child, output } = run(['demo']);
  const said = async (pattern: RegExp) => pattern.exec(output())?.[1];
  await until('the demo', async () => child.exitCode !== null || said(/(Ctrl-C)/), 50_000);
  expect(child.exitCode, output()).toBeNull();
  const http = await until('its address', () => said(/agent +HTTP (\S+)/));
  const front = await until('its application', () => said(/hashicorpjapan-app +application (\S+)/));
  return { ...agent(http, child, output), front: `http://${front}/` };
}

/** Starts `lictor connect proxy` against an agent. `end` stops it. */
export function proxy({ url }: Agent, flags: string[]) {
  const { child, output } = run(['connect', 'proxy', `-http-addr=${url}`, '-log-level=error', ...flags]);
  agent(url, child, output);
}

let browser: Browser | undefined;

/** Opens a page. Whatever it logs as an error, and whatever it asks others for, fails the test. */
export async function open(agent: Agent, path: string, options: BrowserContextOptions = {}): Promise<Page & { problems: string[] }> {
  browser ??= await chromium.launch({
    executablePath: process.env.CHROMIUM,
    args: ['--disable-background-networking', '--disable-component-update', '--disable-sync', '--disable-quic', '--no-first-run'],
  });
  const context = await browser.newContext({ viewport: { width: 1280, height: 860 }, ...options });
  // Busy CI machines can stall for many seconds.
  context.setDefaultTimeout(45_000);
  for (const file of BUNDLE ? ['app.js', 'app.css'] : []) {
    await context.route(`**/${file}?*`, (route) => route.fulfill({ path: `${BUNDLE}/${file}` }));
  }
  const page = Object.assign(await context.newPage(), { problems: [] as string[] });
  page.on('pageerror', (error) => page.problems.push(error.message));
  page.on('console', (message) => {
    // Refusals and lost connections are a part of some tests, and said by the page itself.
    const isNetwork = message.text().startsWith('Failed to load resource');
    if (message.type() === 'error' && !isNetwork) page.problems.push(message.text());
  });
  page.on('request', (request) => {
    if (!/^(blob|data):/.test(request.url()) && !request.url().startsWith(agent.url)) page.problems.push(`asked ${request.url()}`);
  });
  await page.goto(agent.url + path);
  return page;
}

/** For proxies that exist only in the catalog, which the servers report as disconnected. It replaces the traffic with an empty report. */
export async function hideProxyProblems(page: Page) {
  await page.route('**/v1/internal/traffic*', (route) => route.fulfill({ json: { Seconds: 60, Rows: [], Coverage: { SilentProxies: [] } } }));
}

export async function close(page: Page & { problems: string[] }) {
  await page.context().close();
  expect(page.problems).toEqual([]);
}

/** Ends the browser and every agent. */
export async function end() {
  await browser?.close();
  browser = undefined;
  await Promise.all(agents.splice(0).map((agent) => agent.stop()));
}

/** Fails for what axe calls serious. */
export async function isAccessible(page: Page, what: string) {
  await page.evaluate(AXE);
  const found = await page.evaluate(async () => {
    type Result = { violations: { impact: string; id: string; nodes: { target: string[]; failureSummary: string }[] }[] };
    const { violations } = await (window as unknown as { axe: { run: () => Promise<Result> } }).axe.run();
    return violations
      .filter((one) => ['serious', 'critical'].includes(one.impact))
      .map((one) => `${one.id}: ${one.nodes[0]!.target} ${one.nodes[0]!.failureSummary}`);
  });
  expect(found, what).toEqual([]);
}

/** A phone screen. */
export const PHONE = { viewport: { width: 390, height: 844 } };

export async function shoot(page: Page, name: string) {
  mkdirSync(SHOTS, { recursive: true });
  await page.screenshot({ path: `${SHOTS}/${name}.png`, animations: 'disabled' });
}
