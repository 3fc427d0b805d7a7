<!-- What went wrong, and what to do. A refusal names the permission, and the rule that gives it. -->
<script lang="ts">
  import { ApiError, rule, words } from '../lib/errors';
  import { settings } from '../lib/settings';
  import { session } from '../lib/session.svelte';
  import { ui } from '../lib/ui.svelte';
  import Copy from './Copy.svelte';

  let { error }: { error: unknown } = $props();

  const api = $derived(error instanceof ApiError ? error : undefined);
  const permission = $derived(api?.permission);
</script>

<div class="problem" role="alert">
  {#if api?.isUnknownToken}
    <strong>This token is not valid.</strong>
    <p>
      It may be mistyped, deleted or expired.
      {#if !ui.isLogin}<button type="button" class="link" onclick={() => ui.login()}>Log in again</button>{/if}
    </p>
  {:else if permission}
    <strong>
      {session.token ? 'Permission denied. Your token needs' : 'You are not logged in. This request needs'}
      <code>{permission.resource}:{permission.access}</code>{#if permission.name}
        on <code>{permission.name}</code>{/if}.
    </strong>
    <p>
      <button type="button" class="link" onclick={() => ui.login()}>Log in with {session.token ? 'another' : 'a'} token</button>
      {session.token ? 'or add this rule to a policy of your token:' : 'whose policy includes this rule:'}
    </p>
    <Copy text={rule(permission)} />
  {:else if api?.status === 403 && settings.acls}
    <strong>{words(error)}</strong>
    <p><button type="button" class="link" onclick={() => ui.login()}>Log in with {session.token ? 'another' : 'a'} token</button></p>
  {:else}
    <strong>{words(error)}</strong>
    {#if api?.mayHaveApplied}<p>The change may still have been applied. Check before you try again.</p>{/if}
  {/if}
</div>

<style>
  .problem {
    display: grid;
    gap: 6px;
    max-width: 48rem;
    padding: 12px 14px;
    border-left: 3px solid var(--bad);
    background: var(--bad-wash);
    overflow-wrap: anywhere;
  }
  strong {
    font-weight: 500;
  }
</style>
