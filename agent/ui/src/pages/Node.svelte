<script lang="ts">
  import { path } from '../lib/api';
  import { plural } from '../lib/format';
  import { serviceStatus } from '../lib/instance';
  import { live, send } from '../lib/live.svelte';
  import { liveMembers, versionOf } from '../lib/members';
  import { router, to, toInstance } from '../lib/router.svelte';
  import type { Check, Instance, Node } from '../lib/types';
  import Checks from '../parts/Checks.svelte';
  import Form from '../parts/Form.svelte';
  import LoginPrompt from '../parts/LoginPrompt.svelte';
  import Page from '../parts/Page.svelte';
  import State from '../parts/State.svelte';
  import Table from '../parts/Table.svelte';
  import Wait from '../parts/Wait.svelte';

  let { name }: { name: string } = $props();

  const answer = live<{ Node: Node | null; Services: Instance['Service'][] | null }>(() => path`/v1/catalog/node-services/${name}`);
  const checks = live<Check[]>(() => path`/v1/health/node/${name}`);

  const members = liveMembers();
  const member = $derived(members.value?.find((one) => one.Name === name));

  let isDoomed = $state(false);

  const own = $derived((checks.value ?? []).filter((check) => !check.ServiceID));
  /** An agent that is alive writes its node again. */
  const isGone = $derived(own.some((check) => check.CheckID === 'serfHealth' && check.Status !== 'passing'));

  async function remove() {
    await send('/v1/catalog/deregister', { method: 'PUT', body: { Node: name, Datacenter: router.datacenter } });
    void router.go(to('nodes'));
  }
</script>

<Page title={name} above={[[to('nodes'), 'Nodes']]}>
  {#snippet acts()}{#if isGone}<button type="button" onclick={() => (isDoomed = true)}>Remove node</button>{/if}{/snippet}
  {#snippet about()}{#if answer.value?.Node}<code>{answer.value.Node.Address}</code>{#if member}, lictor version {versionOf(member)}{/if}{/if}{/snippet}
  <Wait {answer}>
    {#snippet children({ Node, Services })}
      {#if !Node && answer.isPart}
        <LoginPrompt />
      {:else if !Node}
        <p>Node <strong>{name}</strong> was not found. <a href={to('nodes')}>See all nodes</a></p>
      {:else}
        <div class="stack">
          <section>
            <h2>Node health checks</h2>
            {#if own.length}<Checks checks={own} />{:else if checks.value}<p class="quiet">This node has no health checks. It was registered through the catalog API.</p>{/if}
          </section>
          <section>
            <h2>{plural(Services?.length ?? 0, 'instance')}</h2>
            {#if Services?.length}
              <Table
                label="Instances"
                rows={Services}
                key={(one) => one.ID}
                columns={[{ title: 'Instance' }, { title: 'Status', width: '8rem' }, { title: 'Service', class: 'wide' }, { title: 'Port', width: '4rem', class: 'number' }]}
              >
                {#snippet row(one)}
                  <td class="cut"><a href={toInstance(one.Service, name, one.ID)}>{one.ID}</a></td>
                  <td><State state={serviceStatus(one, checks.value)} /></td>
                  <td class="wide cut"><a href={to('services', one.Service, 'instances')}>{one.Service}</a></td>
                  <td class="number">{one.Port || '–'}</td>
                {/snippet}
              </Table>
            {:else if !answer.isPart}<p class="quiet">No services are registered on this node.</p>{/if}
          </section>
          {#if Object.keys(Node.Meta ?? {}).length}
            <section>
              <h2>Metadata</h2>
              <dl class="facts">{#each Object.entries(Node.Meta!) as [key, value] (key)}<dt>{key}</dt><dd>{value || '–'}</dd>{/each}</dl>
            </section>
          {/if}
        </div>
      {/if}
    {/snippet}
  </Wait>
</Page>

{#if isDoomed}
  <Form title="Remove this node?" verb="Remove" isDanger done="Removed {name}." run={remove} close={() => (isDoomed = false)}>
    <p>This removes the node, its service instances and its checks from the catalog. If the agent rejoins, it registers them again.</p>
  </Form>
{/if}

<style>
  .stack {
    gap: 28px;
  }
</style>
