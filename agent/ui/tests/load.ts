// Generates traffic for the browser tests.

import { setTimeout as sleep } from 'node:timers/promises';

/** Requests `url` repeatedly until the returned function is called. Failures are ignored, because tests cause them. */
export function sendRequests(url: string, pauseMs: number) {
  const stop = new AbortController();
  const finished = (async () => {
    while (!stop.signal.aborted) {
      await fetch(url, { signal: AbortSignal.any([stop.signal, AbortSignal.timeout(5000)]) })
        .then((response) => response.arrayBuffer())
        .catch(() => undefined);
      await sleep(pauseMs);
    }
  })();
  return () => {
    stop.abort();
    return finished;
  };
}
