<script lang="ts">
  import { path } from '../lib/api';
  import { moment, span, until } from '../lib/format';
  import { link } from '../lib/link.svelte';
  import { live, send } from '../lib/live.svelte';
  import type { Root, Roots } from '../lib/types';
  import Copy from '../parts/Copy.svelte';
  import Empty from '../parts/Empty.svelte';
  import Form from '../parts/Form.svelte';
  import Page from '../parts/Page.svelte';
  import State from '../parts/State.svelte';
  import Wait from '../parts/Wait.svelte';

  type Authority = { Provider: string; Config: Record<string, string | number> };

  const answer = live<Roots>(() => '/v1/connect/ca/roots');
  const authority = live<Authority>(() => '/v1/connect/ca/configuration');

  let doomed = $state.raw<Root>();

  /** How much of its life a root has behind it, from 0 to 1. */
  const age = (root: Root) => {
    const [from, to] = [Date.parse(root.NotBefore), Date.parse(root.NotAfter)];
    return Math.min(1, Math.max(0.004, (link.now - from) / (to - from)));
  };

  async function remove() {
    await send(path`/v1/connect/ca/roots/${doomed!.ID}`, { method: 'DELETE' });
    answer.refresh();
  }
</script>

<Page title="Certificates">
  {#snippet about()}
    Services authenticate each other with mTLS certificates that the mesh certificate authority (CA) signs. These certificates are
    short-lived and are renewed automatically.
  {/snippet}
  <Wait {answer}>
    {#snippet children(roots)}
      {#if !roots.Roots.length}
        <Empty title="No CA yet" command={'connect { enabled = true }'}>The service mesh is disabled. To enable it, add this to the server configuration:</Empty>
      {:else}
        <div class="stack">
          <p>
            {#if roots.Roots.length > 1}
              <State state="warning" word="CA rotation in progress." /> The new root CA signs certificates. The old {roots.Roots.length === 2 ? 'root is' : 'roots are'}
              still trusted until every certificate is renewed.
            {:else}
              One active root CA; no rotation in progress.
            {/if}
          </p>
          <ul>
            {#each roots.Roots as root (root.ID)}
              {const left = $derived(until(root.NotAfter, link.now))}
              <li>
                <div class="line spread">
                  <h2>{root.Name}</h2>
                  {#if root.Active}<State state={left > 0 ? 'ok' : 'critical'} word={left > 0 ? 'active' : 'expired'} />{:else}
                    <span class="line"><State state="none" word="inactive, still trusted" /><button type="button" onclick={() => (doomed = root)}>Remove</button></span>
                  {/if}
                </div>
                <svg class={{ bad: left < 30 * 86_400 }} width="100%" height="6" role="img" aria-label="{Math.round(age(root) * 100)}% of the validity period has elapsed">
                  <rect width="100%" height="6" rx="3" /><rect class="gone" width="{age(root) * 100}%" height="6" rx="3" />
                </svg>
                <p class="line spread small">
                  <span class="quiet">Valid from {moment(root.NotBefore)}</span>
                  <span class={{ bad: left < 30 * 86_400 }}>{left > 0 ? `Expires in ${span(left)}` : `Expired ${span(left)} ago`}, {moment(root.NotAfter)}</span>
                </p>
                <p class="small quiet">Key {root.PrivateKeyType} {root.PrivateKeyBits}; ID <code>{root.ID}</code></p>
                <details><summary class="small">Certificate as PEM</summary><pre>{root.RootCert}</pre></details>
              </li>
            {/each}
          </ul>
          <section>
            <h2>CA configuration</h2>
            <dl class="facts">
              <dt>Trust domain</dt><dd><Copy text={roots.TrustDomain} /></dd>
              {#if authority.value}
                <dt>Provider</dt><dd>{authority.value.Provider === 'consul' ? 'built-in' : authority.value.Provider}</dd>
                {#if typeof authority.value.Config.LeafCertTTL === 'string'}<dt>Service certificate lifetime</dt><dd>{authority.value.Config.LeafCertTTL.replace(/(\d+h)0m0s$/, '$1')}</dd>{/if}
              {/if}
              <dt>Rotate the root CA</dt>
              <dd>
                <Copy text="lictor connect ca set-config -config-file ca.json" />
                <p class="small quiet">
                  To create <code>ca.json</code>, save the output of <code>lictor connect ca get-config</code> and set a new
                  <code>PrivateKey</code> (PEM) under <code>Config</code>.
                </p>
              </dd>
            </dl>
          </section>
        </div>
      {/if}
    {/snippet}
  </Wait>
</Page>

{#if doomed}
  <Form title="Remove this root CA?" verb="Remove" isDanger done="Root CA removed." run={remove} close={() => (doomed = undefined)}>
    <p>Certificates signed by <strong>{doomed.Name}</strong> will be rejected, and connections that use them will be closed. Workloads that still have such a certificate will request a new one.</p>
  </Form>
{/if}

<style>
  .stack {
    gap: 24px;
    max-width: 52rem;
  }
  li {
    display: grid;
    grid-template-columns: minmax(0, 1fr);
    gap: 6px;
    padding: 14px 0;
    border-top: 1px solid var(--line);
  }
  rect {
    fill: var(--line);
  }
  .gone {
    fill: var(--good);
  }
  svg.bad .gone {
    fill: var(--bad);
  }
  summary {
    color: var(--act);
    cursor: pointer;
  }
  details pre {
    margin-top: 8px;
    padding: 10px 12px;
    background: var(--ground);
  }
</style>
