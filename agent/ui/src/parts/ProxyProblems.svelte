<!-- Problems of sidecars and gateways, with their fixes. Renders nothing if there are none. -->
<script lang="ts">
  import { plural } from '../lib/format';
  import { proxyFindings, type ProxyProblem } from '../lib/proxy-problems';
  import { to } from '../lib/router.svelte';
  import State from './State.svelte';

  let { problems, hasLinks = false }: { problems: ProxyProblem[]; hasLinks?: boolean } = $props();

  const MAX_LISTED = 5;

  let isExpanded = $state(false);

  const findings = $derived(proxyFindings(problems));
  const shown = $derived(isExpanded ? findings : findings.slice(0, MAX_LISTED));
</script>

{#if findings.length}
  <ul aria-label="Proxy problems">
    {#each shown as { verdict, text, mend, problem }, index (index)}
      <li class="problem {verdict}">
        <p class="line">
          <State state={verdict} word={verdict === 'unknown' ? 'proxy status unknown' : `proxy ${verdict}`} />
          {#if hasLinks}<a href={to('services', problem.Service, 'instances')}>{problem.Service}</a>{/if}
        </p>
        <p class="sentence">{text}</p>
        {#if mend}<p class="small">Fix: {mend}</p>{/if}
      </li>
    {/each}
    {#if shown.length < findings.length}
      <li><button type="button" class="link" onclick={() => (isExpanded = true)}>Show {plural(findings.length - shown.length, 'more proxy problem')}</button></li>
    {/if}
  </ul>
{/if}

<style>
  li {
    margin-bottom: 8px;
  }
  .problem {
    padding: 9px 12px;
    border-left: 3px solid var(--warn);
    background: var(--warn-wash);
    overflow-wrap: anywhere;
  }
  .broken {
    border-color: var(--bad);
    background: var(--bad-wash);
  }
  .sentence::first-letter {
    text-transform: uppercase;
  }
</style>
