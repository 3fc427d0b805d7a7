// Tests of how the UI reports the health and connections of Kubernetes pods.

import { expect, test } from 'vitest';

import { explain, summary, type Facts } from './explain';
import { serviceStatus, withoutPodProxyChecks } from './instance';
import type { Check, Instance } from './types';

/** Returns the proxy of a pod. A pod without an `instanceId` is identity-only. */
function podProxy(Mode: string, instanceId: string) {
  return {
    Service: { Kind: 'connect-proxy', ID: 'proxy', Meta: { 'pod-uid': 'uid' }, Proxy: { Mode, DestinationServiceID: instanceId } },
    Checks: [{ ServiceID: 'proxy', Status: instanceId ? 'passing' : 'critical' }],
  } as unknown as Instance;
}

const FACTS: Facts = {
  source: 'web',
  destination: 'db',
  callers: [podProxy('transparent', 'web-0')],
  endpoints: [podProxy('transparent', 'db-0')],
  instances: [{ Service: { ID: 'db-0' }, Checks: [] } as unknown as Instance],
  decision: { allows: true, isPart: false },
  roots: undefined,
  unapplied: [],
  now: 0,
};

const summarize = (changes: Partial<Facts>) => summary(explain({ ...FACTS, ...changes }), 'web', 'db').text;

test('only the proxy of an identity-only pod is not shown as critical', () => {
  const { Service, Checks } = podProxy('transparent', '');
  expect(serviceStatus(Service, Checks)).toBe('identity only');
  expect(serviceStatus({ ...Service, Meta: {} }, Checks)).toBe('critical');
  expect(serviceStatus(podProxy('transparent', 'db-0').Service, Checks)).toBe('critical');
});

test('failing checks include pod instances and VM sidecars, but not pod proxies', () => {
  const check = (Type: string, ServiceName: string) => ({ Type, ServiceName }) as Check;
  const kept = [check('kubernetes-readiness', 'db'), check('tcp', 'db-sidecar-proxy')];
  expect(withoutPodProxyChecks([...kept, check('kubernetes-readiness', 'db-sidecar-proxy')])).toEqual(kept);
});

test('explain claims a connection only if all calling pods have a transparent proxy', () => {
  expect(summarize({})).toBe('web reaches db.');
  const callers = [podProxy('transparent', 'web-0'), podProxy('direct', 'web-1')];
  expect(summarize({ callers })).toContain('Cannot determine whether web reaches db: 1 of 2 pods of web has no transparent proxy');
});

test('explain counts identity-only pods as callers, but not as failed sidecars', () => {
  const identityOnly = podProxy('transparent', '');
  expect(summarize({ callers: [identityOnly] })).toBe('web reaches db.');
  const steps = explain({ ...FACTS, endpoints: [identityOnly, podProxy('transparent', 'db-0')] });
  expect(steps.find((step) => step.subject === 'sidecars')?.text).toBe('1 of 1 sidecar of db is healthy');
  expect(summarize({ endpoints: [identityOnly], instances: [] })).toMatch(/^Cannot determine.*are not instances/);
});
