<!-- The L7 permissions and the JWT requirement of an intention. -->
<script lang="ts">
  import { describeJwt, describePermission, requiresJwt } from '../lib/permissions';
  import type { Intention } from '../lib/types';

  let { intention }: { intention: Intention } = $props();
</script>

{#if intention.Permissions?.length}
  <ol class="small" aria-label="L7 permissions">
    {#each intention.Permissions as permission, at (at)}<li>{describePermission(permission)}</li>{/each}
  </ol>
  <p class="small quiet">The first matching permission decides. If none matches, the default policy decides.</p>
{/if}
{#if requiresJwt(intention.JWT)}
  <p class="small">Every allowed request needs {describeJwt(intention.JWT)}.</p>
{/if}

<style>
  ol {
    padding-left: 1.5em;
    list-style: decimal;
    overflow-wrap: anywhere;
  }
</style>
