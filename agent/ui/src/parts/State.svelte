<!-- A state as a shape, a color and a word. -->
<script lang="ts">
  let { state, word }: { state: string; word?: string } = $props();

  const KINDS: Record<string, string> = {
    passing: 'good',
    ok: 'good',
    alive: 'good',
    allow: 'good',
    'allow + JWT': 'good',
    'L7 rules': 'good',
    'L7 + JWT': 'good',
    'by route': 'warn',
    warning: 'warn',
    unknown: 'warn',
    maintenance: 'warn',
    unverified: 'none',
    left: 'none',
    'identity only': 'none',
    'outside mesh': 'none',
    none: 'none',
  };
  const kind = $derived(KINDS[state] ?? 'bad');
</script>

<span class="state {kind}">
  <svg width="10" height="10" viewBox="0 0 10 10" aria-hidden="true">
    {#if kind === 'good'}
      <circle cx="5" cy="5" r="4" />
    {:else if kind === 'warn'}
      <path d="M5 .5 9.7 9.3H.3z" />
    {:else if kind === 'bad'}
      <path d="M5 0l5 5-5 5-5-5z" />
    {:else}
      <path d="M1 4.2h8v1.6H1z" />
    {/if}
  </svg>{word ?? state}
</span>

<style>
  .state {
    display: inline-flex;
    /* The word's, on the line that it stands in. */
    align-items: baseline;
    gap: 6px;
    white-space: nowrap;
  }
  svg {
    flex: none;
    align-self: center;
  }
  .state.good {
    color: inherit;
  }
  .good svg {
    fill: var(--good);
  }
  .warn {
    color: var(--warn-ink);
  }
  .warn svg {
    fill: var(--warn);
  }
  .bad {
    color: var(--bad-ink);
    font-weight: 500;
  }
  .bad svg {
    fill: var(--bad);
  }
  .none {
    color: var(--quiet);
  }
  .none svg {
    fill: var(--quiet);
  }
</style>
