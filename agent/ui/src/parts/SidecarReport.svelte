<!-- The latest status report of a sidecar or gateway: its version, certificate expiry and connection errors. -->
<script lang="ts">
  import { path } from '../lib/api';
  import { isTime, moment, span, until } from '../lib/format';
  import { link } from '../lib/link.svelte';
  import { live } from '../lib/live.svelte';
  import Problem from './Problem.svelte';
  import State from './State.svelte';

  type Failure = { Time: string; Side: 'inbound' | 'outbound'; Service: string; Identity: string; Result: string; Error: string };
  type Report = { Version: string; CertificateExpiresAt?: string | null; ReportedAt: string; Failures?: Failure[] | null };

  /** Sidecars report every 5 minutes. A report of this age in seconds means that the next one is overdue. */
  const OVERDUE_SECONDS = 360;

  let { node, id, noun = 'sidecar' }: { node: string; id: string; noun?: 'sidecar' | 'gateway' } = $props();

  const report = live<Report>(() => ({ path: path`/v1/internal/ui/sidecar/${id}`, params: { node } }));

  const age = (time: string) => Math.max(0, -until(time, link.now));
</script>

{#if report.error?.status === 404}
  <p role="note">
    <State state="unknown" word="No status report." />
    The version, certificate expiry and recent errors of this {noun} are unknown. Older sidecars and stopped {noun}s do not
    report. After a leader change, the next report can take up to 5 minutes.
  </p>
{:else if report.error}
  <Problem error={report.error} />
{:else if report.value}
  {const { Version: version, CertificateExpiresAt: expiry, ReportedAt: reportedAt, Failures: failures } = $derived(report.value)}
  <dl class="facts">
    <dt>Version</dt>
    <dd>{version || 'unknown'}</dd>
    <dt>Mesh certificate</dt>
    <dd>
      {#if isTime(expiry) && Date.parse(expiry) > 0}
        {const left = $derived(until(expiry, link.now))}
        <State state={left <= 0 ? 'critical' : noun === 'gateway' ? 'none' : 'ok'} word={left > 0 ? `Expires in ${span(left)}` : `Expired ${span(left)} ago`} />
        <span class="quiet small">{moment(expiry)}</span>
        {#if noun === 'gateway'}<p class="quiet small">This is the gateway's identity in the mesh. Certificates configured on listeners expire separately.</p>{/if}
      {:else}
        <State state="unknown" word="No certificate reported" />
      {/if}
    </dd>
    <dt>Last report</dt>
    <dd>
      {span(age(reportedAt))} ago
      {#if age(reportedAt) > OVERDUE_SECONDS}<State state="warning" word="Overdue: the {noun} may be down" />{/if}
    </dd>
  </dl>
  <h2>Recent errors</h2>
  {#if failures?.length}
    <ul aria-label="Recent errors">
      {#each failures as failure, index (index)}
        <li>
          <p class="line">
            <State state="critical" word={failure.Result.replaceAll('_', ' ')} />
            {#if failure.Result.startsWith('config_')}
              <span>{failure.Side} configuration{failure.Service ? ` for ${failure.Service}` : ''}</span>
            {:else}
              <span>{failure.Side} connection{failure.Service ? ` to ${failure.Service}` : ''}</span>
            {/if}
            <time class="quiet small" datetime={failure.Time} title={moment(failure.Time)}>{span(age(failure.Time))} ago</time>
          </p>
          {#if failure.Identity}<p class="quiet small">Peer: <code>{failure.Identity}</code></p>{/if}
          {#if failure.Error}<pre class="quiet">{failure.Error}</pre>{/if}
        </li>
      {/each}
    </ul>
  {:else if !report.isPart}
    <p class="quiet">The last report contains no {version?.startsWith('Envoy') ? 'configuration' : 'connection'} errors.</p>
  {/if}
  {#if report.isPart}<p class="warn">ACLs hide errors that involve services your token cannot read.</p>{/if}
{:else}
  <p class="quiet" role="status">Loading…</p>
{/if}

<style>
  h2 {
    margin: 28px 0 4px;
  }
  [role='note'] {
    max-width: 48rem;
    margin-top: 8px;
  }
  li {
    padding: 9px 0;
    border-bottom: 1px solid var(--line);
  }
</style>
