// Answers that stay new for as long as the component that asks is shown.

import { ask, json, type Params } from './api';
import { ApiError } from './errors';
import { link } from './link.svelte';
import { router } from './router.svelte';
import { session } from './session.svelte';
import { backoff, hold, next, pause, seen, shown, slower } from './turns';

/** `datacenter` overrides the datacenter of the current page. With `pollMs`, the data is polled at that
    interval, which leaves the tab's two blocking queries to other data. */
export type Asked = { path: string; params?: Params; datacenter?: string; pollMs?: number };

/** The polling interval in milliseconds for data that rarely changes. */
export const SLOW_POLL = 15_000;

/** How long the agent may hold a question. */
const WAIT = '1m';
/** Timeouts in milliseconds of blocking queries and of other requests: a machine that has left the
    network gets no error. */
const SILENCE = { held: 75_000, other: 30_000 };
/** Between two answers that are held: what changes all the time is shown twice a second. */
const REST = 500;
/** Between two questions that are not held. */
const EVERY = 8000;
/** While there is no leader. */
const LEADERLESS = 2000;
/** After a refusal, which another token or a change of a policy ends. */
const REFUSED = 15_000;

export class Live<T> {
  value = $state.raw<T>();
  error = $state.raw<ApiError>();
  isPart = $state(false);
  /** With a list of intentions: what the servers do with connections that none matches. */
  defaultPolicy = $state('');
  /** When the last answer came that is no old one, in milliseconds. */
  heardAt = Date.now();
  #again = new AbortController();

  /** Asks at once: something was changed here. */
  refresh() {
    this.#again.abort();
  }

  /** Follows a question until the signal ends. */
  async follow({ path, params, datacenter: override, pollMs }: Asked, token: string, datacenter: string, signal: AbortSignal) {
    let [index, failures, last] = [0n, 0, ''];
    while (!signal.aborted) {
      await seen(signal);
      this.#again = new AbortController();
      const ended = AbortSignal.any([signal, this.#again.signal, shown()]);
      const release = index > 0 ? hold() : undefined;
      const late = AbortSignal.timeout(release ? SILENCE.held : SILENCE.other);
      try {
        const waits = release ? { index, wait: WAIT } : {};
        const question = { token, datacenter: override || datacenter, signal: AbortSignal.any([ended, late]) };
        const asked = { ...params, ...waits };
        const answer = await ask(path, { ...question, params: asked })
          .catch((error) => {
            // Without a leader the state as this server knows it is better than nothing.
            if (ended.aborted || !(error instanceof ApiError) || !/no cluster leader/i.test(error.message)) throw error;
            link.lost(this, 'The cluster has no leader and cannot accept writes.');
            return ask(path, { ...question, params: { ...params, stale: true } });
          })
          .finally(release);
        if (signal.aborted) return;
        const isCurrent = answer.headers.get('x-consul-knownleader') !== 'false';
        if (isCurrent) {
          this.heardAt = Date.now();
          link.heard(this);
        }
        const text = new TextDecoder().decode(answer.bytes);
        if (text !== last || this.error) {
          last = text;
          this.value = json<T>(answer);
        }
        [this.error, this.isPart, failures] = [undefined, answer.isPart, 0];
        this.defaultPolicy = answer.headers.get('x-lictor-default-intention-policy') ?? '';
        if (!pollMs) index = next(index, answer.index);
        const rest = release || (index > 0 && !isHeldBack()) ? REST : (pollMs ?? EVERY);
        await pause(slower(isCurrent ? rest : LEADERLESS, answer.bytes.length), ended);
      } catch (reason) {
        if (ended.aborted) continue;
        // While a question was held, there was nothing new.
        if (release && !late.aborted) this.heardAt = Date.now();
        const error = reason instanceof ApiError ? reason : new ApiError(0, 'The agent is not responding.');
        [index, last, failures] = [0n, '', failures + 1];
        if (error.isOutage) {
          link.lost(this, error.message);
          await pause(backoff(failures), ended);
        } else {
          [this.error, this.value] = [error, undefined];
          await pause(error.status === 404 ? EVERY : REFUSED, ended);
        }
      }
    }
  }
}

function isHeldBack() {
  const release = hold();
  release?.();
  return !release;
}

/** Follows what `question` returns for as long as the component is shown; nothing for `undefined`. */
export function live<T>(question: () => Asked | string | undefined): Live<T> {
  const answer = new Live<T>();
  const asked = $derived.by(() => {
    const given = question();
    return JSON.stringify(typeof given === 'string' ? { path: given } : given);
  });
  $effect(() => {
    const { token } = session;
    const { datacenter } = router;
    const end = new AbortController();
    answer.value = undefined;
    answer.error = undefined;
    if (asked) void answer.follow(JSON.parse(asked), token, datacenter, end.signal);
    return () => {
      end.abort();
      link.heard(answer);
    };
  });
  return answer;
}

/** Carries out a change, or asks once. */
export function send(path: string, question: Parameters<typeof ask>[1] = {}) {
  return ask(path, { token: session.token, datacenter: router.datacenter, ...question });
}
