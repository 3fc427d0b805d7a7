//! Resolves the targets in peers.

use lictor_api::{
    ServiceName,
    types::config_entry::{SERVICE_RESOLVER, ServiceResolver},
};
use lictor_core::state::Folded;

use super::{MeshView, STRUCT_BYTES, endpoint_bytes};
use crate::{
    peering::{PeerService, find_import},
    proxy::{
        cache::{SharedCandidates, TargetInputs, TargetKey},
        endpoints::{Candidates, TargetSelector},
    },
    routing::service_key,
};

const UNSUPPORTED: &str =
    "only lictor's sidecar can call a peer, and both it and its client agent must be current";

impl MeshView {
    pub(super) fn find_in_peer(
        &self,
        target: &TargetSelector<'_>,
        service: &PeerService,
    ) -> SharedCandidates {
        if !self.supports_peering {
            return Err(UNSUPPORTED.to_owned());
        }
        let key = TargetKey { locality: None, viewer: None, ..self.target_key(target) };
        let inputs =
            TargetInputs { origin: self.origin, endpoints_index: self.peer_version(service) };
        self.cache.targets.get(key, inputs, || {
            let mut found: Candidates = Candidates::default();
            match find_import(&self.peerings, service) {
                Ok(import) => {
                    (found.examined, found.are_last_resort) =
                        (import.endpoints.len(), import.instances == 0);
                    found.tiers[0] = import.endpoints;
                }
                Err(problem) => found.peer_problem = Some(problem),
            }
            let bytes = STRUCT_BYTES + endpoint_bytes(&found.tiers[0]);
            (Ok(found.share()), bytes)
        })
    }

    pub(super) fn peer_version(&self, service: &PeerService) -> Option<u64> {
        self.supports_peering.then(|| self.cache.hash(service.version(&self.peerings)))
    }

    /// Returns the services whose resolver has a changed target in a peer.
    pub(in crate::proxy) fn changed_peer_resolvers(
        &self,
        before: &Self,
    ) -> Vec<Folded<ServiceName>> {
        if self.peerings.is_same_as(&before.peerings) {
            return Vec::new();
        }
        let is_changed =
            |it: PeerService| it.version(&self.peerings) != it.version(&before.peerings);
        let resolvers = self.entries.list(SERVICE_RESOLVER);
        let resolvers = resolvers.filter_map(|it| self.entries.find::<ServiceResolver>(it.name()));
        let changed = resolvers.filter(|it| PeerService::of_resolver(it).any(is_changed));
        changed.map(|it| service_key(&it.name)).collect()
    }
}
