//! Shares the addresses of the rule `plaintext-fallback` between the streams of transparent pods.
//!
//! Every pod changes them and every stream receives them, so changes are published in batches.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use lictor_core::state::{State, WatchSet};
use lictor_mesh::security::protected_addresses::{ProtectedAddresses, find_watched};
use lictor_runtime::pool;
use lictor_store::{Store, Subscription};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep},
};

const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// Limits a server to about 1,000 of these updates per second.
const PAUSE_PER_STREAM: Duration = Duration::from_millis(1);
/// Limits the search to about 5 % of a core.
const PAUSE_FACTOR: u32 = 20;

#[derive(Default)]
pub struct Publisher {
    published: watch::Sender<Published>,
    subscribed: Notify,
}

#[derive(Default)]
pub struct Published {
    state_index: u64,
    by_cluster: BTreeMap<String, ProtectedAddresses>,
}

impl Published {
    pub fn of_cluster(&self, cluster: &str) -> ProtectedAddresses {
        self.by_cluster.get(cluster).cloned().unwrap_or_default()
    }
}

impl Publisher {
    /// A sidecar replaces its addresses with the first ones, so these must be current.
    pub fn subscribe(&self, state: &State) -> watch::Receiver<Published> {
        if self.published.is_closed() {
            self.publish(state, &mut WatchSet::default());
        }
        let receiver = self.published.subscribe();
        self.subscribed.notify_one();
        receiver
    }

    /// Follows the state only while a transparent pod is connected. Never returns.
    pub async fn run(&self, store: Arc<Store>) {
        loop {
            while self.published.is_closed() {
                self.subscribed.notified().await;
            }
            tokio::select! {
                () = self.published.closed() => {}
                () = self.follow(&store) => {}
            }
        }
    }

    async fn follow(&self, store: &Arc<Store>) {
        let mut inputs = Subscription::new(store.clone());
        loop {
            inputs.changed().await;
            inputs.take_change();
            let (state, mut topics, started) =
                (store.snapshot(), WatchSet::default(), Instant::now());
            pool::run(|| self.publish(&state, &mut topics)).await;
            inputs.follow(topics, &state);
            drop(state);
            let streams = u32::try_from(self.published.receiver_count()).unwrap_or(u32::MAX);
            let pause = (PAUSE_PER_STREAM * streams).max(started.elapsed() * PAUSE_FACTOR);
            sleep(pause.clamp(MIN_PAUSE, MAX_PAUSE)).await;
        }
    }

    fn publish(&self, state: &State, topics: &mut WatchSet) {
        let found = find_watched(state, topics);
        self.published.send_if_modified(|published| {
            if state.index < published.state_index {
                return false;
            }
            published.state_index = state.index;
            let count = published.by_cluster.len();
            published.by_cluster.retain(|cluster, _| found.contains_key(cluster));
            let mut is_changed = published.by_cluster.len() != count;
            for (cluster, addresses) in found {
                is_changed |= published.by_cluster.entry(cluster).or_default().replace(&addresses);
            }
            is_changed
        });
    }
}
