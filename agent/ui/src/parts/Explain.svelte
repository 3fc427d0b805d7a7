<!-- Whether one service reaches another, step by step, and why not. -->
<script lang="ts">
  import { untrack } from 'svelte';

  import { json, path } from '../lib/api';
  import { modal } from '../lib/dialog';
  import { explain, summary, upstreamDatacenter } from '../lib/explain';
  import { keyOf, word } from '../lib/format';
  import { isTerminatingGateway } from '../lib/gateways';
  import { send } from '../lib/live.svelte';
  import { decide } from '../lib/mesh';
  import { words, type ApiError } from '../lib/errors';
  import { addRemoteDecisions } from '../lib/remote-decisions';
  import { explainPath, hasHttpRoutes, type RouteExplanation } from '../lib/routes';
  import { TRAFFIC_PATH, type TrafficSummary } from '../lib/traffic';
  import { isUnsupported, TRAFFIC_TIMEOUT_MS, type TrafficState } from '../lib/traffic-poll';
  import type { Destination, Instance, Intention, Roots } from '../lib/types';
  import { UNAPPLIED, type Unapplied } from '../lib/unapplied';
  import Copy from './Copy.svelte';
  import Field from './Field.svelte';
  import Problem from './Problem.svelte';
  import State from './State.svelte';

  /** `reachedDatacenter` is the other datacenter in which the connection ends, or empty. */
  type Props = { source: string; destination: string; reachedDatacenter: string; close: () => void };
  let { source, destination, reachedDatacenter, close }: Props = $props();

  type SampleRequest = { method?: string; path?: string; header?: string };

  const REMOTE_TIMEOUT_MS = 5000;

  let isHttp = $state(false);
  let hasHostField = $state(false);
  let hostInput = $state('');
  let methodInput = $state('');
  let pathInput = $state('');
  let request = $state.raw<SampleRequest>({});

  const flags = $derived(Object.entries(request).map(([name, value]) => (value ? `-${name} ${word(value)} ` : '')).join(''));

  function submit(event: SubmitEvent) {
    event.preventDefault();
    const header = hostInput.trim() ? `host: ${hostInput.trim()}` : undefined;
    request = { method: methodInput.trim() || undefined, path: pathInput.trim() || undefined, header };
  }

  async function readTraffic(): Promise<TrafficState> {
    try {
      const response = await send(TRAFFIC_PATH, { params: { service: source }, signal: AbortSignal.timeout(TRAFFIC_TIMEOUT_MS) });
      return { kind: 'current', summary: json<TrafficSummary>(response) };
    } catch (error) {
      return isUnsupported(error) ? { kind: 'unsupported' } : { kind: 'failed', reason: words(error) };
    }
  }

  async function readRouting(sidecars: Instance[], request: SampleRequest) {
    const params = { ...request, 'upstream-dc': upstreamDatacenter(sidecars, destination, reachedDatacenter) || undefined };
    const routing = json<RouteExplanation>(await send(explainPath(source, destination), { params }));
    await addRemoteDecisions(routing, source, async (path, datacenter) => json(await send(path, { datacenter, signal: AbortSignal.timeout(REMOTE_TIMEOUT_MS) })));
    return routing;
  }

  async function gather(request: SampleRequest) {
    const get = async <T,>(path: string) => json<T>(await send(path));
    const rows = async (path: string) => {
      const answer = await send(path, { params: { 'merge-central-config': true } });
      const rows = json<Instance[]>(answer);
      return rows.length || !answer.isPart ? rows : undefined;
    };
    const sidecars = (await rows(path`/v1/health/connect/${source}`))?.filter((one) => !isTerminatingGateway(one.Service));
    const [endpoints, instances, matches, { Allowed }, roots, report, routing, traffic] = await Promise.all([
      rows(path`/v1/health/connect/${destination}`),
      rows(path`/v1/health/service/${destination}`),
      get<Record<string, Intention[]>>(path`/v1/connect/intentions/match?by=destination&name=${destination}`),
      get<{ Allowed: boolean }>(path`/v1/connect/intentions/check?source=${source}&destination=${destination}`),
      get<Roots>('/v1/connect/ca/roots'),
      // Servers of older versions lack this endpoint.
      get<Unapplied>(UNAPPLIED).catch(() => undefined),
      readRouting(sidecars ?? [], request).catch((error: ApiError) => {
        // Servers of older versions lack this endpoint, and apply no routes.
        if (error.status !== 404) throw error;
        return undefined;
      }),
      readTraffic(),
    ]);
    hasHostField = !!routing?.Gateway || !!routing?.Attached?.OtherParents.length || !!request.header;
    // The form must stay after a request that selects no HTTP route.
    isHttp = !!routing && (hasHttpRoutes(routing) || (hasHostField && Object.values(request).some(Boolean)));
    const callers = routing?.Gateway ? await rows(path`/v1/health/service/${source}`) : sidecars;
    // Where none matches, what the servers say is the default.
    const decision = decide(Object.values(matches).flat(), source, destination, Allowed);
    const unapplied = report?.Entries ?? [];
    const defaults = instances?.length ? undefined : await get<{ Destination?: Destination }>(path`/v1/config/service-defaults/${destination}`).catch(() => undefined);
    const external = defaults?.Destination;
    return explain({ source, destination, callers, endpoints, instances, external, decision, routing, traffic, roots, unapplied, now: Date.now() });
  }

  // The parent recreates its edge objects when the graph changes. That must not reload an open dialog.
  const pair = $derived(keyOf(source, destination, reachedDatacenter));
  const explanation = $derived.by(() => {
    void [pair, request];
    return untrack(() => gather(request));
  });
</script>

<dialog {@attach modal} onclose={close} aria-label="Does {source} reach {destination}?">
  <div class="stack">
    <h2>Does {source} reach {destination}?</h2>
    {#if isHttp}
      <form onsubmit={submit}>
        {#if hasHostField}
          <div class="host"><Field label="Host"><input bind:value={hostInput} placeholder="any" spellcheck="false" autocapitalize="off" /></Field></div>
        {/if}
        <Field label="Method"><input bind:value={methodInput} placeholder={pathInput ? 'GET' : 'any'} spellcheck="false" /></Field>
        <Field label="Path"><input bind:value={pathInput} placeholder={methodInput ? '/' : 'any'} spellcheck="false" autocapitalize="off" /></Field>
        <button type="submit">Check request</button>
      </form>
    {/if}
    {#await explanation}
      <p class="quiet">Loading…</p>
    {:then steps}
      {const result = $derived(summary(steps, source, destination))}
      <p class={['result', { bad: result.verdict === 'broken' }]}>{result.text}</p>
      <ol class="steps">
        {#each steps as step, at (at)}
          <li>
            <State state={step.verdict} word={step.subject} />
            <div>
              <p>{step.text}</p>
              {#if step.mend}<p class="small quiet">Fix: {step.mend}</p>{/if}
            </div>
          </li>
        {/each}
      </ol>
      <p class="small quiet">To also check ports and certificates, run this command on the agent's host:</p>
      <Copy text={`lictor explain ${flags}${word(source)} ${word(destination)}`} />
    {:catch error}
      <Problem {error} />
    {/await}
    <div class="line end"><button type="button" class="main" onclick={close}>Close</button></div>
  </div>
</dialog>

<style>
  dialog {
    width: min(42rem, calc(100vw - 24px));
  }
  form {
    display: grid;
    grid-template-columns: 5rem minmax(0, 1fr) auto;
    align-items: end;
    gap: 8px;
  }
  .host {
    grid-column: 1 / -1;
  }
  .result {
    font-weight: 600;
  }
  .steps li {
    display: grid;
    grid-template-columns: 8rem 1fr;
    align-items: baseline;
    gap: 8px;
    padding: 7px 0;
    border-bottom: 1px solid var(--line);
  }
</style>
