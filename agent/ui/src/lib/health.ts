// Combines health checks, proxy problems and traffic into the one status that all pages show.

import { effectOf, verdictOf, type ProxyProblem } from './proxy-problems';

/** Most severe first. `unverified` means that the checks pass, but the proxy problems have not been read. */
const STATES = ['critical', 'unknown', 'warning', 'unverified', 'passing'] as const;
export type HealthState = (typeof STATES)[number];

/** `state` and `word` are properties of the `State` component. `reason` is absent if the checks decide. */
export type Health = { state: HealthState; word: string; reason?: string };

export const byHealth = (a: HealthState, b: HealthState) => STATES.indexOf(a) - STATES.indexOf(b);

export const isProblem = (state: HealthState) => byHealth(state, 'warning') <= 0;

/** `checks` is the worst status of the health checks. `problems` is `undefined` while they are unavailable. */
export function combineHealth(checks: string, problems: ProxyProblem[] | undefined, hasFailingTraffic = false): Health {
  const candidates: Health[] = [{ state: checks === 'passing' || checks === 'critical' ? checks : 'warning', word: checks }];
  for (const problem of problems ?? []) {
    const word = verdictOf(problem);
    candidates.push({ state: word === 'broken' ? 'critical' : word, word, reason: effectOf(problem) });
  }
  if (hasFailingTraffic) candidates.push({ state: 'critical', word: 'failing traffic' });
  if (!problems) candidates.push({ state: 'unverified', word: 'checks pass' });
  return candidates.sort((a, b) => byHealth(a.state, b.state))[0]!;
}
