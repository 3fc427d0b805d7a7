<!-- Status conditions of gateways and routes. -->
<script lang="ts">
  import { isHealthyCondition, type Condition } from '../lib/gateways';
  import { to } from '../lib/router.svelte';
  import State from './State.svelte';

  /** A row with a kind and a name links to its config entry. */
  let { rows }: { rows: { Kind?: string; Name?: string; Condition: Condition }[] } = $props();
</script>

<ul aria-label="Status conditions">
  {#each rows as { Kind: kind, Name: name, Condition: condition }, index (index)}
    <li>
      <p class="line">
        <State state={isHealthyCondition(condition) ? 'ok' : 'warning'} word="{condition.Type}: {condition.Status}" />
        {#if kind && name}<a href={to('config', kind, name)}>{kind}/{name}</a>{/if}
        {#if condition.Resource?.Name}
          <span class="quiet small">{condition.Resource.Name}{condition.Resource.SectionName && `, listener ${condition.Resource.SectionName}`}</span>
        {/if}
      </p>
      {#if !isHealthyCondition(condition)}<p class="small">{condition.Reason}: {condition.Message}</p>{/if}
    </li>
  {/each}
</ul>

<style>
  li {
    padding: 7px 0;
    border-bottom: 1px solid var(--line);
    overflow-wrap: anywhere;
  }
</style>
