<script lang="ts">
  import { bytes, count, isTime, plural, span, until } from '../lib/format';
  import { link } from '../lib/link.svelte';
  import { live, send } from '../lib/live.svelte';
  import { liveMembers, versionOf } from '../lib/members';
  import type { ClusterHealth, Self, ServerHealth } from '../lib/types';
  import Field from '../parts/Field.svelte';
  import Form from '../parts/Form.svelte';
  import Page from '../parts/Page.svelte';
  import Problem from '../parts/Problem.svelte';
  import Replication from '../parts/Replication.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';
  import Wait from '../parts/Wait.svelte';

  /** How the longest duration begins: that of a server which never answered this leader. */
  const NEVER = '2562047h';

  const answer = live<ClusterHealth>(() => '/v1/operator/autopilot/health');
  const own = live<Self>(() => '/v1/agent/self');
  const members = liveMembers();

  let next = $state.raw<ServerHealth>();
  let doomed = $state.raw<ServerHealth>();
  let archive = $state<File>();
  let isRestoring = $state(false);
  let error = $state<unknown>();
  let isSaving = $state(false);

  const raft = $derived(own.value?.Config.Server ? own.value.Stats.raft : undefined);

  async function save() {
    isSaving = true;
    error = undefined;
    try {
      const { bytes } = await send('/v1/snapshot');
      const link = document.createElement('a');
      link.href = URL.createObjectURL(new Blob([bytes]));
      link.download = `lictor-${new Date().toISOString().slice(0, 16).replace(/[:T]/g, '-')}.snap`;
      link.click();
      setTimeout(() => URL.revokeObjectURL(link.href), 1000);
    } catch (reason) {
      error = reason;
    } finally {
      isSaving = false;
    }
  }

  async function transfer() {
    await send('/v1/operator/raft/transfer-leader', { method: 'POST', params: { id: next!.ID } });
    answer.refresh();
  }

  async function remove() {
    await send('/v1/operator/raft/peer', { method: 'DELETE', params: { id: doomed!.ID } });
    answer.refresh();
  }
</script>

<Page title="Servers">
  {#snippet acts()}
    <button type="button" class="main" onclick={save} disabled={isSaving}>Save a snapshot</button>
  {/snippet}
  {#snippet about()}
    {#if answer.value}
      {answer.value.FailureTolerance
        ? `Failure tolerance: ${answer.value.FailureTolerance}. The cluster keeps its quorum if ${plural(answer.value.FailureTolerance, 'server fails', 'servers fail')}.`
        : 'Failure tolerance: 0. If a server fails, the cluster loses quorum and cannot accept writes. Three healthy servers tolerate one failure.'}
    {/if}
  {/snippet}
  {#if error}<Problem {error} />{/if}
  <div class="stack">
    <Wait {answer}>
      {#snippet children({ Servers })}
        <Table
          label="Servers"
          rows={[...Servers].sort((a, b) => (a.Name < b.Name ? -1 : 1))}
          key={(one) => one.ID}
          columns={[
            { title: 'Name' },
            { title: 'Status', width: 'min(7rem, 21vw)' },
            { title: 'Role', width: 'min(6rem, 15vw)' },
            { title: 'Version', width: 'min(6rem, 17vw)' },
            { title: 'Address', width: '10rem', class: 'wide' },
            { title: 'Last index', width: '7rem', class: 'wide number' },
            { title: 'Last contact', width: '7rem', class: 'wide number' },
            { title: 'Stable for', width: '6rem', class: 'wide number' },
            { title: '', width: 'min(7rem, 21vw)', class: 'acts' },
          ]}
        >
          {#snippet row(one)}
            <td class="cut">{one.Name}</td>
            <td><State state={one.Healthy ? 'passing' : one.SerfStatus === 'alive' ? 'warning' : 'critical'} word={one.Healthy ? 'healthy' : one.SerfStatus === 'alive' ? 'lagging' : one.SerfStatus} /></td>
            <td class={{ quiet: !one.Leader }}>{one.Leader ? 'leader' : one.Voter ? 'voter' : 'non-voter'}</td>
            <td class="cut small">{versionOf(members.value?.find((member) => member.Name === one.Name))}</td>
            <td class="wide cut"><code>{one.Address}</code></td>
            <td class="wide number">{count(one.LastIndex)}</td>
            <td class="wide number quiet">{one.Leader ? '–' : one.LastContact.startsWith(NEVER) ? 'never' : `${one.LastContact} ago`}</td>
            <td class="wide number quiet">{isTime(one.StableSince) ? span(until(one.StableSince, link.now)) : '–'}</td>
            <td class="acts">
              {#if !one.Leader && one.Voter && one.Healthy}
                <button type="button" class="link small" onclick={() => (next = one)} aria-label="Make {one.Name} the leader">Make leader</button>
              {:else if one.SerfStatus !== 'alive'}
                <button type="button" class="link small bad" onclick={() => (doomed = one)} aria-label="Remove {one.Name}">Remove</button>
              {/if}
            </td>
          {/snippet}
        </Table>
      {/snippet}
    </Wait>
    <Replication />
    {#if raft}
      <section>
        <h2>Raft status of {own.value?.Config.NodeName}</h2>
        <dl class="facts">
          <dt>State</dt><dd>{raft.state}</dd>
          <dt>Term</dt><dd>{count(Number(raft.term))}</dd>
          <dt>Commit index</dt><dd>{count(Number(raft.commit_index))}</dd>
          <dt>Applied index</dt><dd>{count(Number(raft.applied_index))}</dd>
          <dt>Last snapshot index</dt><dd>{Number(raft.last_snapshot_index) ? count(Number(raft.last_snapshot_index)) : 'none yet'}</dd>
          <dt>Version</dt><dd>{own.value?.Stats.build.version_metadata}, compatible with Consul {own.value?.Config.Version}</dd>
        </dl>
      </section>
    {/if}
    <p class="line">
      <button type="button" onclick={() => ((archive = undefined), (isRestoring = true))}>Restore a snapshot</button>
      <span class="quiet small">Replaces all cluster data.</span>
    </p>
  </div>
</Page>

{#if next}
  <Form title="Make {next.Name} the leader?" verb="Transfer leadership" done="{next.Name} is now the leader." run={transfer} close={() => (next = undefined)}>
    <p>Writes pause briefly during the transfer. No data is lost.</p>
  </Form>
{/if}
{#if doomed}
  <Form title="Remove {doomed.Name} from the cluster?" verb="Remove" isDanger done="Removed {doomed.Name}." run={remove} close={() => (doomed = undefined)}>
    <p>The server will no longer count toward the quorum. Remove only servers that are permanently down. To add it again later, start it with an empty data directory.</p>
  </Form>
{/if}
{#if isRestoring}
  <Form
    title="Restore a snapshot?"
    verb="Replace all data"
    isDanger
    isDisabled={!archive}
    done="Snapshot restored."
    run={() => send('/v1/snapshot', { method: 'PUT', body: archive })}
    close={() => (isRestoring = false)}
  >
    <p>The snapshot replaces all services, keys, intentions and tokens. Later changes are lost, so save a snapshot of the current state first.</p>
    <Field label="Snapshot" hint={archive ? bytes(archive.size) : 'A file saved from this page or with lictor snapshot save'}>
      <input type="file" onchange={(event) => (archive = event.currentTarget.files?.[0])} />
    </Field>
  </Form>
{/if}

<style>
  .stack {
    gap: 28px;
  }
</style>
