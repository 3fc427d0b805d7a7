// Kubernetes gateways, and their backends outside the mesh.

import { expect, test } from 'vitest';

import { explain, summary, type Facts } from './explain';
import { edges, outcome } from './mesh';
import type { RouteExplanation } from './routes';
import { observedPairs, owningService, type TrafficRow } from './traffic';
import type { Instance } from './types';

const BACKEND = 'old.shop.svc';
const ROUTE = { Listener: { Port: 80, IsHttp: true }, Hosts: [], JWTProviders: [], Refusal: '', Splits: [{ Service: BACKEND, Percent: 100 }] };
const POD = { Service: { Kind: 'api-gateway' }, Checks: [] } as unknown as Instance;

function steps(Routes: object[], Healthy: number, callers = [POD]) {
  const Gateway = { Kind: 'api-gateway', KubernetesGateway: { Namespace: 'shop', Name: 'edge' }, IsOutsideMesh: true, Routes, Problems: [] };
  const routing = { Gateway, IsDefaultChain: true, Routes: [{ Splits: [{ Targets: [{ Service: BACKEND, Healthy }] }] }] } as unknown as RouteExplanation;
  const decision = { allows: false, isPart: false };
  const facts: Facts = { source: 'edge', destination: BACKEND, callers, endpoints: [], instances: [], decision, routing, roots: undefined, unapplied: [], now: 0 };
  return explain(facts);
}

test('a backend outside the mesh needs endpoints but no intention', () => {
  expect(summary(steps([ROUTE], 2), 'edge', BACKEND).text).toBe(`edge reaches ${BACKEND}.`);
  expect(steps([ROUTE], 2).find((step) => step.subject === 'destination')?.text).toContain('without mTLS or intentions');
  expect(summary(steps([ROUTE], 0), 'edge', BACKEND).text).toContain('has no ready endpoint');
});

test('a mirror counts as a route, and TLS settings are named', () => {
  const Listener = { Port: 443, IsHttp: true, HasTLS: true, RequiresClientCertificate: true };
  const Splits = [{ Service: 'web', Percent: 100, TLSServerName: 'web.test' }];
  const found = steps([{ ...ROUTE, Listener, Splits, Mirrors: [{ Service: BACKEND, Percent: 5 }] }], 1).find((step) => step.subject === 'listener');
  expect([found?.verdict, found?.text]).toEqual([
    'ok',
    `port 443 (HTTPS): all requests go to web over TLS as web.test; copies go to ${BACKEND} (5%); they need a client certificate`,
  ]);
});

test('missing routes and pods point to the Gateway object', () => {
  for (const found of [steps([], 1), steps([ROUTE], 1, [])]) {
    expect(found.filter((step) => step.verdict !== 'ok').map((step) => step.mend)).toEqual([expect.stringContaining('kubectl -n shop describe gateway edge')]);
  }
});

test('default deny does not apply to observed calls outside the mesh', () => {
  const row = { Source: 'edge', Destination: BACKEND, Upstream: BACKEND, IsOutsideMesh: true } as TrafficRow;
  const [edge] = edges([], [], false, (name) => [name], '', observedPairs([row]));
  expect([outcome(edge!.decision), edge!.decision.allows]).toEqual(['outside mesh', true]);
  expect(owningService(row)).toBe('edge');
});
