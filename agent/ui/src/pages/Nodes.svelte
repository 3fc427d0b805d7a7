<script lang="ts">
  import { FAILING } from '../lib/findings';
  import { withoutPodProxyChecks } from '../lib/instance';
  import { live } from '../lib/live.svelte';
  import { liveMembers, versionOf } from '../lib/members';
  import { router, to } from '../lib/router.svelte';
  import type { Check, Node } from '../lib/types';
  import Choice from '../parts/Choice.svelte';
  import Empty from '../parts/Empty.svelte';
  import Page from '../parts/Page.svelte';
  import Search from '../parts/Search.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';
  import Wait from '../parts/Wait.svelte';

  const answer = live<Node[]>(() => '/v1/catalog/nodes');
  const checks = live<Check[]>(() => FAILING);
  const members = liveMembers();

  const query = $derived(router.route.query);
  const filter = $derived((query.get('filter') ?? '').toLowerCase());
  const health = $derived(query.get('state') ?? '');
  const agents = $derived(new Map((members.value ?? []).map((one) => [one.Name, one])));
  /** What fails by node: its own checks make it critical, those of its services do not. */
  const failing = $derived.by(() => {
    const found = new Map<string, { own: boolean; services: Set<string> }>();
    for (const check of withoutPodProxyChecks(checks.value ?? [])) {
      const of = found.get(check.Node) ?? { own: false, services: new Set<string>() };
      if (check.ServiceID) of.services.add(check.ServiceName);
      else of.own = true;
      found.set(check.Node, of);
    }
    return found;
  });
  const stateOf = (node: Node) => {
    if (!checks.value) return 'unknown';
    const of = failing.get(node.Node);
    return of?.own ? 'critical' : of ? 'warning' : 'passing';
  };
  const all = $derived(answer.value ?? []);
  const rows = $derived(
    all.filter((node) => (!health || stateOf(node) === health) && `${node.Node} ${node.Address}`.toLowerCase().includes(filter)),
  );
  const inState = (state: string) => all.filter((node) => stateOf(node) === state).length;
</script>

<Page title="Nodes">
  <Wait {answer}>
    {#snippet children(all)}
      <div class="line tools">
        <Search label="Search by name or address" bind:value={() => query.get('filter') ?? '', (filter) => router.filter({ filter })} />
        <Choice
          label="Status"
          value={health}
          choose={(state) => router.filter({ state })}
          options={[
            { value: '', title: 'All', count: all.length },
            { value: 'critical', title: 'Node failing', count: inState('critical'), tone: 'bad' },
            { value: 'warning', title: 'Services failing', count: inState('warning'), tone: 'warn' },
          ]}
        />
      </div>
      {#if rows.length}
        <Table
          label="Nodes"
          {rows}
          key={(node) => node.Node}
          columns={[
            { title: 'Name' },
            { title: 'Status', width: '9rem' },
            { title: 'Address', width: '18%', class: 'wide' },
            { title: 'Agent', width: '7rem', class: 'wide' },
            { title: 'Version', width: 'min(7rem, 18vw)' },
            { title: 'Failing services', width: '22%', class: 'wide' },
          ]}
        >
          {#snippet row(node)}
            {const services = $derived(failing.get(node.Node)?.services)}
            {const agent = $derived(agents.get(node.Node))}
            <td class="cut"><a href={to('nodes', node.Node)}>{node.Node}</a></td>
            <td><State state={stateOf(node)} word={{ critical: 'node failing', warning: 'services failing', passing: 'passing', unknown: 'unknown' }[stateOf(node)]} /></td>
            <td class="wide cut"><code>{node.Address}</code></td>
            <td class="wide quiet small">{agent ? (agent.Tags.role === 'consul' ? 'server' : 'client') : members.value ? 'none' : '–'}</td>
            <td class="cut small">{versionOf(agent)}</td>
            <td class="wide cut small warn">{services ? [...services].join(', ') : ''}</td>
          {/snippet}
        </Table>
      {:else if all.length}
        <Empty title="No matching nodes"><button type="button" class="link" onclick={() => router.filter({ filter: '', state: '' })}>Show all {all.length}</button></Empty>
      {:else}
        <Empty title={answer.isPart ? 'No nodes are visible to your token' : 'No nodes'} command="lictor agent -data-dir /var/lib/lictor -retry-join ADDRESS">
          A node is a host that runs an agent. To add a node to this cluster, run this command on the host:
        </Empty>
      {/if}
    {/snippet}
  </Wait>
</Page>
