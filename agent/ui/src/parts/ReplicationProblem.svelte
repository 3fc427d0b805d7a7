<!-- A replication problem with its fix. `children` follows the severity. -->
<script lang="ts">
  import type { Snippet } from 'svelte';

  import { splitCode, type ReplicationProblem } from '../lib/replication';
  import State from './State.svelte';

  let { problem, children }: { problem: ReplicationProblem; children: Snippet } = $props();
</script>

{#snippet withCode(text: string)}
  {#each splitCode(text) as part, at (at)}{#if at % 2}<code>{part}</code>{:else}{part}{/if}{/each}
{/snippet}

<p class="line">
  <State state={problem.IsError ? 'critical' : 'warning'} word="replication {problem.IsError ? 'error' : 'warning'}" />
  {@render children()}
</p>
<p>{@render withCode(problem.Message)}</p>
{#if problem.Fix}<p class="small">Fix: {@render withCode(problem.Fix)}</p>{/if}

<style>
  p {
    overflow-wrap: anywhere;
  }
</style>
