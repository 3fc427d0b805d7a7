<!-- States where a secondary's intentions and config entries come from, and where its writes go. -->
<script lang="ts">
  import { noticeOf, type ReplicationReport } from '../lib/replication';
  import { to } from '../lib/router.svelte';
  import State from './State.svelte';

  let { report }: { report: ReplicationReport | undefined } = $props();

  const notice = $derived(report && noticeOf(report));
</script>

{#if notice}
  <p class={notice.state} role="note" aria-label="Replication">
    <State state={notice.state} word={notice.word} />
    <span>{notice.text} <a href={to('servers')}>Replication status</a></span>
  </p>
{/if}

<style>
  p {
    display: flex;
    flex-wrap: wrap;
    gap: 2px 12px;
    margin-bottom: 16px;
    padding: 9px 12px;
    border-left: 3px solid var(--edge);
    background: var(--ground);
    overflow-wrap: anywhere;
  }
  .warning {
    border-color: var(--warn);
    background: var(--warn-wash);
  }
  .critical {
    border-color: var(--bad);
    background: var(--bad-wash);
  }
</style>
