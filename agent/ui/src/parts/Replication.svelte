<!-- The replication state of all datacenters. Empty for a single datacenter. -->
<script lang="ts">
  import { isTime, moment } from '../lib/format';
  import { link } from '../lib/link.svelte';
  import { liveReplication } from '../lib/live-replication.svelte';
  import { CA_SOURCES, describeExpiry, describeLag, statusOf } from '../lib/replication';
  import ReplicationProblem from './ReplicationProblem.svelte';
  import State from './State.svelte';
  import Table from './Table.svelte';

  const replication = liveReplication({ includesOthers: true });

  const rows = $derived([...replication.statuses].map(([name, status]) => ({ name, ...status })).sort((a, b) => (a.name < b.name ? -1 : 1)));
  const problems = $derived(rows.flatMap(({ name, report }) => report?.Problems.map((problem) => ({ name, problem })) ?? []));
  const authorities = $derived(rows.flatMap(({ name, report }) => (report?.CA ? [{ name, ...report.CA }] : [])));
  const failures = $derived(rows.filter((row) => row.failure));

  /** The selected datacenter knows the primary of a datacenter whose report is unavailable. */
  const knownPrimary = (name: string) => replication.report?.OtherDatacenters.find((other) => other.Name === name)?.PrimaryDatacenter;
</script>

{#if rows.length}
  <section aria-label="Replication">
    <h2>Replication between datacenters</h2>
    <Table
      label="Datacenters"
      {rows}
      key={(row) => row.name}
      columns={[
        { title: 'Datacenter' },
        { title: 'Status', width: 'min(9rem, 22vw)' },
        { title: 'Role', width: 'min(9rem, 24vw)' },
        { title: 'Primary', class: 'wide' },
        { title: 'Entry lag', width: 'min(8rem, 13vw)', class: 'number' },
        { title: 'ACL lag', width: 'min(8rem, 12vw)', class: 'number' },
      ]}
    >
      {#snippet row({ name, report, failure })}
        <td class="cut">{name}</td>
        <td>{#if report}<State {...statusOf(report)} />{:else}<State state="none" word={failure ? 'no data' : 'loading'} />{/if}</td>
        <td>{report?.Role ?? '–'}</td>
        <td class="wide cut">{report?.PrimaryDatacenter || knownPrimary(name) || '–'}</td>
        <td class="number">{describeLag(report?.ConfigEntries ?? null)}</td>
        <td class="number">{describeLag(report?.ACLs ?? null)}</td>
      {/snippet}
    </Table>
    {#if authorities.length}
      <div class="authorities">
        <Table
          label="Mesh CAs"
          rows={authorities}
          key={(row) => row.name}
          columns={[
            { title: 'Datacenter' },
            { title: 'Mesh CA', width: 'min(11rem, 32vw)' },
            { title: 'Trust domain', width: '42%', class: 'wide' },
            { title: 'Intermediate expiry', width: 'min(11rem, 34vw)', class: 'number' },
          ]}
        >
          {#snippet row({ name, Source, TrustDomain, IntermediateNotAfter: notAfter })}
            <td class="cut">{name}</td>
            <td class="cut">{CA_SOURCES[Source] ?? Source}</td>
            <td class="wide cut" title={TrustDomain}>{TrustDomain || '–'}</td>
            <td class="number">
              {#if isTime(notAfter)}<time datetime={notAfter} title={moment(notAfter)}>{describeExpiry(notAfter, link.now)}</time>{:else}–{/if}
            </td>
          {/snippet}
        </Table>
      </div>
    {/if}
    {#if problems.length}
      <ul>
        {#each problems as { name, problem }, at (at)}
          <li><ReplicationProblem {problem}>in {name}</ReplicationProblem></li>
        {/each}
      </ul>
    {/if}
    {#each failures as { name, failure } (name)}
      <p class="small quiet" role="note">The status of {name} is unavailable. {failure}</p>
    {/each}
  </section>
{/if}

<style>
  .authorities {
    margin-top: 16px;
  }
  li {
    padding: 9px 0;
    border-bottom: 1px solid var(--line);
  }
  p {
    margin-top: 8px;
    overflow-wrap: anywhere;
  }
</style>
