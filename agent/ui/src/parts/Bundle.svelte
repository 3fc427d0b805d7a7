<!-- All services side by side, a rod for each: what is wrong is seen before it is read. Where there is
     room they have their names. -->
<script lang="ts">
  import { byHealth, isProblem } from '../lib/health';
  import { traffic } from '../lib/live-traffic.svelte';
  import { to } from '../lib/router.svelte';
  import type { Summary } from '../lib/types';

  /** Rods beyond these would be thinner than a pixel; those that pass are left out first. */
  const MAX = 150;
  const NAMED = 9;

  let { services }: { services: Summary[] } = $props();

  const stateOf = (one: Summary) => traffic.healthOf(one).state;
  const label = (one: Summary) => `${one.Name}: ${traffic.healthOf(one).word}`;

  const shown = $derived.by(() => {
    if (services.length <= MAX) return services;
    const failing = services.filter((one) => isProblem(stateOf(one))).sort((a, b) => byHealth(stateOf(a), stateOf(b))).slice(0, MAX / 2);
    const passing = services.filter((one) => !isProblem(stateOf(one)));
    const step = passing.length / (MAX - failing.length);
    const some = passing.filter((_, at) => Math.floor(at / step) !== Math.floor((at - 1) / step));
    return [...failing, ...some];
  });
  const isNamed = $derived(shown.length <= NAMED);
</script>

{#if shown.length}
  <ul class={{ isNamed }} aria-label="Service health">
    {#each shown as one (one.Name)}
      <li>
        <a href={to('services', one.Name, 'instances')} title={label(one)} aria-label={label(one)} class={stateOf(one)}>
          {#if isNamed}{one.Name}{/if}
        </a>
      </li>
    {/each}
  </ul>
{/if}

<style>
  ul {
    display: flex;
    gap: 2px;
    height: 3rem;
  }
  li {
    flex: 0 1 7px;
    min-width: 1px;
  }
  a {
    display: block;
    height: 100%;
    border-radius: 2px;
    background: var(--good);
    text-decoration: none;
  }
  .unverified {
    --good: var(--edge);
  }
  .unknown,
  .warning {
    background: linear-gradient(var(--warn) 30%, transparent 30% 45%, var(--warn) 45%);
  }
  .critical {
    background: linear-gradient(170deg, var(--bad) 44%, transparent 44% 56%, var(--bad) 56%);
  }
  a:hover {
    filter: brightness(0.85);
  }
  .isNamed {
    flex-wrap: wrap;
    gap: 10px 20px;
    height: auto;
  }
  .isNamed li {
    flex: 0 1 auto;
    min-width: 0;
  }
  .isNamed a {
    height: 2.75rem;
    padding: 0.8rem 0 0 15px;
    border-radius: 0;
    background-size: 6px 100%;
    background-repeat: no-repeat;
    background-image: linear-gradient(var(--good), var(--good));
    background-color: transparent;
    color: var(--ink);
    font-size: var(--small);
    font-weight: 500;
    overflow: hidden;
    text-overflow: ellipsis;
    white-space: nowrap;
  }
  .isNamed .unknown,
  .isNamed .warning {
    background-image: linear-gradient(var(--warn) 30%, transparent 30% 45%, var(--warn) 45%);
  }
  .isNamed .critical {
    background-image: linear-gradient(170deg, var(--bad) 44%, transparent 44% 56%, var(--bad) 56%);
    color: var(--bad-ink);
  }
</style>
