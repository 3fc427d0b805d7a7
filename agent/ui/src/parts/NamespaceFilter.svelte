<!-- Selects a namespace and stores it in the URL. Renders nothing in a mesh without namespaces. -->
<script lang="ts">
  import { router } from '../lib/router.svelte';

  let { namespaces, selected }: { namespaces: string[]; selected: string } = $props();

  // A shared URL can name a namespace that has no services now.
  const options = $derived(!selected || namespaces.includes(selected) ? namespaces : [selected, ...namespaces]);
</script>

{#if namespaces.length}
  <select aria-label="Namespace" value={selected} onchange={(event) => router.filter({ namespace: event.currentTarget.value })}>
    <option value="">All namespaces</option>
    {#each options as namespace (namespace)}<option>{namespace}</option>{/each}
  </select>
{/if}

<style>
  select {
    width: auto;
    max-width: 12rem;
  }
</style>
