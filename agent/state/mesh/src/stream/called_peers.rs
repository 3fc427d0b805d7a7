//! Sends the roots of the peers that a proxy has had endpoints of.
//!
//! A peer stays listed until its peering ends. The proxy closes the connections to an unlisted peer,
//! which a changed route must not cause.

use std::collections::BTreeSet;

use lictor_api::{mesh::v1, peer_name};
use lictor_core::state::peering::Peerings;

use crate::{peering::peer_roots, proxy::Cluster};

#[derive(Debug, Default)]
pub(super) struct CalledPeers {
    names: BTreeSet<String>,
    /// The number of names and the index of the peerings at the last call of `list_if_changed`.
    listed: (usize, u64),
}

impl CalledPeers {
    pub(super) fn add(&mut self, cluster: &Cluster) {
        let targets = cluster.active_target.iter().chain(&cluster.backup_target);
        let peers = targets.filter_map(|it| peer_name::of_location(&it.datacenter));
        self.names.extend(peers.filter(|_| !cluster.endpoints.is_empty()).map(str::to_owned));
    }

    /// Returns `None` if the list is certainly unchanged.
    pub(super) fn list_if_changed(&mut self, peerings: &Peerings) -> Option<v1::CalledPeers> {
        let current = (self.names.len(), peerings.index());
        if self.names.is_empty() || std::mem::replace(&mut self.listed, current) == current {
            return None;
        }
        let list = self.names.iter().filter_map(|peer| peer_roots(peerings, peer).ok());
        Some(v1::CalledPeers { list: list.collect() })
    }
}
