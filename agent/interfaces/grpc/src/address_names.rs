//! Handles the address lookups of pods, so that no sidecar needs the whole catalog.

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures_util::future::join_all;
use lictor_api::{
    names::prefix,
    traffic::{
        MAX_LOOKUPS,
        v1::{AddressLookup, AddressName},
    },
};
use lictor_mesh::plaintext::{AddressIndex, workload_name};
use lictor_node::Agent;
use lictor_runtime::pool;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until},
};

/// Limits the indexing to about 5 % of a core while the catalog changes.
const PAUSE_FACTOR: u32 = 20;
const MAX_PAUSE: Duration = Duration::from_secs(1);
const MAX_WORKLOAD_BYTES: usize = 63;

#[derive(Default)]
pub(super) struct AddressNames(Mutex<Option<CachedIndex>>);

struct CachedIndex {
    cluster: String,
    state_index: u64,
    addresses: Arc<AddressIndex>,
    next_build: Instant,
}

impl AddressNames {
    pub(super) async fn find(
        &self,
        agent: &Agent,
        cluster: &str,
        lookups: &[AddressLookup],
    ) -> Vec<AddressName> {
        let (index, state) = (self.current_index(agent, cluster).await, agent.store.snapshot());
        let (index, state, mut names) = (&*index, &*state, Vec::new());
        for lookup in lookups.iter().take(MAX_LOOKUPS) {
            names.push(async move {
                let (address, port) = (lookup.ip.parse().ok()?, lookup.port.try_into().ok()?);
                if port == 0 {
                    let name = name_caller(agent, index, address).await?;
                    return Some(AddressName { name, requires_mtls: false });
                }
                index.destination(state, address, port)
            });
        }
        join_all(names).await.into_iter().map(Option::unwrap_or_default).collect()
    }

    /// An older index would show a new pod as a caller without a sidecar.
    async fn current_index(&self, agent: &Agent, cluster: &str) -> Arc<AddressIndex> {
        let wanted = agent.store.snapshot().index;
        let mut cached = self.0.lock().await;
        if let Some(cached) = &*cached {
            if cached.state_index >= wanted && cached.cluster == cluster {
                return Arc::clone(&cached.addresses);
            }
            sleep_until(cached.next_build).await;
        }
        let (state, started) = (agent.store.snapshot(), Instant::now());
        let addresses = Arc::new(pool::run(|| AddressIndex::new(&state, cluster)).await);
        *cached = Some(CachedIndex {
            cluster: cluster.to_owned(),
            state_index: state.index,
            addresses: Arc::clone(&addresses),
            next_build: Instant::now() + MAX_PAUSE.min(started.elapsed() * PAUSE_FACTOR),
        });
        addresses
    }
}

async fn name_caller(agent: &Agent, index: &AddressIndex, address: IpAddr) -> Option<String> {
    if let Some(service) = index.caller(address) {
        return Some(service.to_owned());
    }
    let (namespace, pod) = agent.kubernetes.as_ref()?.find_pod(address).await?;
    Some(format!("{namespace}/{}", prefix(workload_name(&pod), MAX_WORKLOAD_BYTES)))
}
