//! Servers that were removed while they were alive, as by `operator raft remove-peer`.
//!
//! Every live server of the pool is taken in, and so are these, but not at once: whoever has removed
//! one reads the configuration next, and expects it gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Liveness, View};

/// How long a removed server stays out. COMPAT: the interval in which Consul's autopilot adds servers.
const REJOIN_DELAY: Duration = Duration::from_secs(10);

/// The removals that this leader has seen.
#[derive(Debug, Default)]
pub(super) struct Removed {
    /// The node IDs of the peers in the last view.
    peers: BTreeSet<String>,
    /// When each may be taken in again.
    until: BTreeMap<String, Duration>,
}

impl Removed {
    /// Takes the servers out of the view's members that must not be added yet. `now` is the time since
    /// this server began to lead.
    pub(super) fn exclude(&mut self, view: &mut View, now: Duration) {
        let peers: BTreeSet<_> = view.peers.iter().map(|peer| peer.node_id.clone()).collect();
        let gone = self.peers.difference(&peers);
        self.until.extend(gone.map(|id| (id.clone(), now + REJOIN_DELAY)));
        // One that has left or failed, and is started again, joins as any other.
        let has_ended = |id: &str| matches!(view.liveness(id), Liveness::Left | Liveness::Failed);
        self.until.retain(|id, until| now < *until && !has_ended(id));
        view.members.retain(|member| !self.until.contains_key(&member.node_id));
        self.peers = peers;
    }
}
