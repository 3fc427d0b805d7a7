<script lang="ts">
  import { json, path } from '../lib/api';
  import { errorLine, isJson, parseEntry } from '../lib/entry';
  import { ApiError, words } from '../lib/errors';
  import { keyOf } from '../lib/format';
  import { unhealthyCondition, type EntryStatus } from '../lib/gateways';
  import { jsonError } from '../lib/highlight';
  import { BLANKS, editable, KINDS } from '../lib/kinds';
  import { live, send } from '../lib/live.svelte';
  import { liveReplication } from '../lib/live-replication.svelte';
  import { fold } from '../lib/mesh';
  import { router, to } from '../lib/router.svelte';
  import { session } from '../lib/session.svelte';
  import { ui } from '../lib/ui.svelte';
  import { label, UNAPPLIED, type Unapplied } from '../lib/unapplied';
  import Code from '../parts/Code.svelte';
  import Conditions from '../parts/Conditions.svelte';
  import Empty from '../parts/Empty.svelte';
  import Field from '../parts/Field.svelte';
  import Form from '../parts/Form.svelte';
  import LoginPrompt from '../parts/LoginPrompt.svelte';
  import Page from '../parts/Page.svelte';
  import Problem from '../parts/Problem.svelte';
  import ReplicationNotice from '../parts/ReplicationNotice.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';

  type Entry = { Kind: string; Name: string; ModifyIndex: number; Status?: EntryStatus };

  /** Each kind is a question of its own, so they are asked rarely. */
  const EVERY = 15_000;

  let entries = $state.raw<Entry[]>();
  let isFiltered = $state(false);
  let failure = $state<unknown>();
  let open = $state.raw<Entry>();
  let text = $state('');
  let error = $state<unknown>();
  let isDoomed = $state(false);

  const [kind, name] = $derived([router.route.rest[0] ?? '', router.route.rest[1] ?? '']);
  const isNew = $derived(name === 'new');
  const mistake = $derived(isJson(text) ? jsonError(text) : undefined);
  const wrong = $derived(mistake?.line ?? (error ? errorLine(text, words(error)) : undefined));
  const example = $derived(KINDS.find((one) => one.name === kind) ?? KINDS[0]!);
  const template = $derived(isNew ? editable({ Kind: example.name, ...example.example }) : '');
  const blanks = $derived(template.match(BLANKS) ?? []);
  const isExample = $derived(isNew && (text === template || blanks.some((blank) => text.includes(blank))));

  const replication = liveReplication();
  const unapplied = live<Unapplied>(() => UNAPPLIED);
  const warnings = $derived(new Map(unapplied.value?.Entries.map((one) => [keyOf(one.Kind, fold(one.Name)), one])));
  const warningOf = (kind: string, name: string) => warnings.get(keyOf(kind, fold(name)));
  const kindWarning = (kind: string) => unapplied.value?.Kinds.find((one) => one.Kind === kind);
  const warning = $derived<{ Warning: string; Partial?: boolean } | undefined>(isNew ? kindWarning(kind) : warningOf(kind, name));

  async function load(signal?: AbortSignal) {
    try {
      const lists = await Promise.all(KINDS.map(({ name }) => send(path`/v1/config/${name}`, { signal })));
      entries = lists.flatMap((list) => json<Entry[]>(list));
      isFiltered = lists.some((list) => list.isPart);
      failure = undefined;
    } catch (reason) {
      if (signal?.aborted || (reason instanceof ApiError && reason.isOutage && entries)) return;
      failure = reason;
    }
  }

  $effect(() => {
    void [session.token, router.datacenter];
    const end = new AbortController();
    void load(end.signal);
    const timer = setInterval(() => document.hidden || void load(end.signal), EVERY);
    return () => (clearInterval(timer), end.abort());
  });

  $effect(() => {
    if (!name) return undefined;
    [error, open] = [undefined, undefined];
    if (isNew) {
      text = template;
      return undefined;
    }
    const end = new AbortController();
    void send(path`/v1/config/${kind}/${name}`, { signal: end.signal }).then(
      (answer) => {
        open = json<Entry>(answer);
        text = editable(open);
      },
      (reason) => end.signal.aborted || (error = reason),
    );
    return () => end.abort();
  });

  async function save() {
    error = undefined;
    try {
      const body = await parseEntry(text);
      const answer = await send('/v1/config', { method: 'PUT', params: { cas: open?.ModifyIndex ?? 0 }, body });
      if (!json<boolean>(answer)) {
        throw new Error(
          isNew
            ? 'Not saved: this entry already exists. Edit the existing entry instead.'
            : 'Not saved: someone else changed this entry after you opened it. Copy your text and reload the page.',
        );
      }
      const caveat = answer.headers.get('x-lictor-warning');
      ui.say(caveat ? `Config entry saved. Warning: ${caveat}` : 'Config entry saved.');
      unapplied.refresh();
      await load();
      void router.go(to('config'));
    } catch (reason) {
      error = reason;
    }
  }

  async function remove() {
    const done = await send(path`/v1/config/${kind}/${name}`, { method: 'DELETE', params: { cas: open!.ModifyIndex } });
    if (!json<boolean>(done)) throw new Error('Not deleted: someone else changed this entry after you opened it.');
    await load();
    void router.go(to('config'));
  }
</script>

{#if name}
  <Page title={isNew ? 'New config entry' : name} above={[[to('config'), 'Config entries']]}>
    {#snippet acts()}{#if open}<button type="button" onclick={() => (isDoomed = true)}>Delete</button>{/if}{/snippet}
    {#snippet about()}{kind}{example.name === kind ? `: ${example.about}` : ''}{/snippet}
    <ReplicationNotice report={replication.report} />
    <div class="stack">
      {#if isNew}
        <Field label="Kind">
          <select value={kind} onchange={(event) => router.go(to('config', event.currentTarget.value, 'new'))}>
            {#each KINDS as one (one.name)}<option value={one.name}>{one.name}: {one.about}{kindWarning(one.name) ? ' (not applied)' : ''}</option>{/each}
          </select>
        </Field>
      {/if}
      {#if warning}
        <p class="line" role="note"><State state="warning" word={label(warning)} /> <span>{warning.Warning}</span></p>
      {/if}
      {#if open?.Status?.Conditions?.length}<Conditions rows={open.Status.Conditions.map((Condition) => ({ Condition }))} />{/if}
      {#if open?.Kind === 'inline-certificate'}<p>The private key is not shown. To save a change, enter it again in <code>PrivateKey</code>.</p>{/if}
      {#if isNew || open}
        <p class="quiet small">Enter HCL or JSON, in the same format as for <code>lictor config write</code>.</p>
        <Code
          bind:value={() => text, (edited) => ([text, error] = [edited, undefined])}
          language={isJson(text) ? 'json' : 'hcl'}
          label="Entry"
          {wrong}
          marked={blanks}
          hasLineNumbers
        />
        {#if mistake}<p class="warn">{mistake.text}</p>{/if}
      {/if}
      {#if error}<Problem {error} />{/if}
      {#if isNew || open}
        <div class="line">
          <button type="button" class="main" onclick={save} disabled={!text.trim() || isExample}>Save</button>
          <a class="button" href={to('config')}>Cancel</a>
          {#if isExample}<span class="quiet small">This is an example. {blanks.length ? 'Replace the highlighted values' : 'Edit it'} before you save.</span>{/if}
        </div>
      {/if}
    </div>
  </Page>
{:else}
  <Page title="Config entries">
    {#snippet acts()}<a class="button main" href={to('config', kind || 'service-defaults', 'new')}>New entry</a>{/snippet}
    {#snippet about()}Cluster-wide settings for services. Entries that sidecars do not apply are marked.{/snippet}
    <ReplicationNotice report={replication.report} />
    {#if failure}
      <Problem error={failure} />
    {:else if entries?.length}
      <Table
        label="Config entries"
        rows={entries}
        key={(one) => `${one.Kind} ${one.Name}`}
        columns={[
          { title: 'Name' },
          { title: 'Kind' },
          { title: 'Status', width: '8.5rem' },
          { title: 'Details', width: '50%', class: 'wide' },
        ]}
      >
        {#snippet row(one)}
          {const found = $derived(warningOf(one.Kind, one.Name || 'mesh'))}
          {const problem = $derived(unhealthyCondition(one.Status))}
          {const details = $derived(found?.Warning ?? problem?.Message)}
          <td class="cut"><a href={to('config', one.Kind, one.Name || 'mesh')}>{one.Name || 'mesh'}</a></td>
          <td class="cut">{one.Kind}</td>
          <td>
            {#if found}<State state="warning" word={label(found)} />
            {:else if problem}<State state="warning" word="Unhealthy" />
            {:else if one.Status?.Conditions?.length}<State state="ok" word="Accepted" />{/if}
          </td>
          <td class="wide cut quiet small" title={details}>{details ?? KINDS.find(({ name }) => name === one.Kind)?.about}</td>
        {/snippet}
      </Table>
      {#if isFiltered}<p class="quiet small">ACLs may hide some entries.</p>{/if}
    {:else if entries && isFiltered}
      <LoginPrompt />
    {:else if entries}
      <Empty title="No config entries yet" command="lictor config write web.hcl">
        Config entries are optional. For example, a <a href={to('config', 'service-defaults', 'new')}>service-defaults</a> entry can limit
        the number of concurrent connections to a service.
      </Empty>
    {/if}
  </Page>
{/if}

{#if isDoomed}
  <Form title="Delete this entry?" verb="Delete" isDanger done="Deleted {kind}/{name}." run={remove} close={() => (isDoomed = false)}>
    <p>The change takes effect immediately.</p>
  </Form>
{/if}
