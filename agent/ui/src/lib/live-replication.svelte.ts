import { ask, json } from './api';
import { REPLICATION_PATH, type ReplicationReport } from './replication';
import { pollReplication, type DatacenterStatus } from './replication-poll';
import { router } from './router.svelte';
import { session } from './session.svelte';

const NO_STATUSES: ReadonlyMap<string, DatacenterStatus> = new Map();

class LiveReplication {
  statuses = $state.raw(NO_STATUSES);
  /** The report of the selected datacenter, if it is federated. */
  report = $derived(this.statuses.get(router.datacenter)?.report);
  isSecondary = $derived(!!this.report && this.report.Role !== 'primary');
}

/** Polls replication reports while the calling component is shown. */
export function liveReplication({ includesOthers = false } = {}) {
  const replication = new LiveReplication();
  $effect(() => {
    const { token } = session;
    const read = async (datacenter: string, signal: AbortSignal) => json<ReplicationReport>(await ask(REPLICATION_PATH, { token, datacenter, signal }));
    const stop = new AbortController();
    replication.statuses = NO_STATUSES;
    void pollReplication({ datacenter: router.datacenter, includesOthers, read, update: (statuses) => (replication.statuses = statuses) }, stop.signal);
    return () => stop.abort();
  });
  return replication;
}
