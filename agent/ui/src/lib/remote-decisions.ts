// Completes an explanation with the decisions of other datacenters, whose sidecars enforce their own intentions.

import { keyOf } from './format';
import { activeTarget, allSplits, explainPath, type RouteExplanation, type Split } from './routes';

/** Maximum number of requests for one explanation. Further decisions stay unknown. */
const MAX_REQUESTS = 8;

type ReadExplanation = (path: string, datacenter: string) => Promise<RouteExplanation>;

function directPath(source: string, service: string, { ForwardedRequest: request }: Split) {
  const query = new URLSearchParams(request ? [['method', request.Method], ['path', request.Path], ...request.Headers.map((header) => ['header', header])] : []);
  return `${explainPath(source, service)}&direct${request ? `&${query}` : ''}`;
}

/** Updates the splits of `routing` whose active target is remote. After a failed request, the decision stays unknown. */
export async function addRemoteDecisions(routing: RouteExplanation, source: string, read: ReadExplanation) {
  const responses = new Map<string, Promise<RouteExplanation | undefined>>();
  async function complete(split: Split) {
    const target = activeTarget(split);
    if (!target?.Datacenter || target.Problem) return;
    const path = directPath(source, target.Service, split);
    const key = keyOf(target.Datacenter, path);
    if (!responses.has(key) && responses.size < MAX_REQUESTS) responses.set(key, read(path, target.Datacenter).catch(() => undefined));
    const remote = (await responses.get(key))?.Routes[0]?.Splits[0];
    if (!remote) return;
    split.Decision = remote.Decision;
    split.HasExternalAuthorization = remote.HasExternalAuthorization;
    split.LocalRequestTimeoutMs = remote.LocalRequestTimeoutMs;
  }
  await Promise.all(allSplits(routing).map(complete));
}
