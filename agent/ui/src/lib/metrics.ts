// What the sidecars count, where the agent may ask a Prometheus for it
// (`ui_config.metrics_provider` and `metrics_proxy`).

import { count } from './format';
import { fold } from './mesh';

/** Inbound calls per second, and the denied ones among them. A call is an HTTP request or a TCP connection. */
export type Traffic = { all: number; denied: number };

const REQUESTS = 'sum by (service, result) (rate(lictor_sidecar_requests_total{side="inbound"}[1m]))';
const CONNECTIONS = 'sum by (service, result) (rate(lictor_sidecar_connections_closed_total{side="inbound",result!="probe"}[1m]))';

/** Connections count only for services without requests, because one HTTP connection carries many requests. */
export const QUERY = `${REQUESTS} or (${CONNECTIONS} unless on (service) ${REQUESTS})`;

export type Vector = {
  data: { result: { metric: Record<string, string>; value: [number, string] }[] };
};

export function traffic(answer: Vector): Map<string, Traffic> {
  const services = new Map<string, Traffic>();
  for (const { metric, value } of answer.data.result) {
    const name = fold(metric.service ?? '');
    const sum = services.get(name) ?? { all: 0, denied: 0 };
    const rate = Number(value[1]) || 0;
    sum.all += rate;
    if (metric.result === 'denied') sum.denied += rate;
    services.set(name, sum);
  }
  return services;
}

/** `12.5/s`; what is rarer than that is said by the minute. */
export const rate = (perSecond: number) =>
  perSecond >= 0.5 || perSecond === 0 ? `${count(perSecond)}/s` : `${count(perSecond * 60)}/min`;
