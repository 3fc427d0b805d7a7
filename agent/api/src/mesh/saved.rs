//! Merges the updates of a `Watch` stream into one snapshot, for a start without servers.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, mem,
    net::SocketAddr,
    time::Duration,
};

use prost::Message as _;

use super::v1::{self, WatchResponse};
use crate::names::fold;

/// Response metadata of a relayed `Watch`: [`KEPT`] or [`FORBIDDEN`].
pub const SAVED_STATE_KEY: &str = "x-lictor-saved-state";
/// The agent serves `Recovery` for the stream.
pub const KEPT: &str = "kept";
/// The agent's `acl.down_policy` is `deny`.
pub const FORBIDDEN: &str = "forbidden";

/// `GET` returns the `proxy-defaults` entry that a client agent has kept for Envoy's bootstrap.
pub const PROXY_DEFAULTS_PATH: &str = "/v1/internal/saved-proxy-defaults";

/// Neither slot is a valid service name.
pub const IDENTITY_SLOT: &str = ":identity";
pub const LISTENERS_SLOT: &str = ":listeners";

/// How long each step of a start waits for the servers before it uses saved state.
pub const SERVER_WAIT: Duration = Duration::from_millis(800);

/// The fields of [`WatchResponse`], by number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    Roots = 3,
    Proxy = 4,
    Intentions = 5,
    Upstream = 6,
    Routing = 9,
    Cluster = 11,
    Gateway = 13,
    VirtualHost = 14,
    LinkedService = 16,
    CalledPeers = 20,
}

#[derive(Clone, Default)]
pub struct MergedConfig {
    pub index: u64,
    /// Each item is encoded with its field number, so their concatenation is a message.
    items: BTreeMap<(Field, String), Box<[u8]>>,
    revoked: BTreeMap<String, BTreeSet<u64>>,
    protected_addresses: BTreeSet<SocketAddr>,
}

impl MergedConfig {
    /// Returns whether `update` can remove an allow. Other updates only add or change upstreams.
    pub fn apply(&mut self, update: &WatchResponse) -> bool {
        // The pattern is complete, so that a new field cannot be forgotten.
        let WatchResponse {
            index,
            snapshot,
            roots,
            proxy,
            intentions,
            upstreams,
            removed_upstreams,
            revocations,
            routings,
            removed_routings,
            clusters,
            removed_clusters,
            gateway,
            virtual_hosts,
            removed_virtual_hosts,
            linked_services,
            removed_linked_services,
            protected_addresses: _,
            removed_protected_addresses: _,
            called_peers,
        } = update;
        let mut earlier = if *snapshot { mem::take(self).items } else { BTreeMap::new() };
        self.items.extend(earlier.remove_entry(&(Field::Roots, String::new())));
        self.index = *index;
        // Like endpoints, these change with every pod. Only the first ones are written at once.
        let had_protected_addresses = !self.protected_addresses.is_empty();
        update.apply_protected_addresses(&mut self.protected_addresses);
        let changes = [
            *snapshot,
            self.remove(Field::Upstream, removed_upstreams),
            self.remove(Field::Routing, removed_routings),
            self.remove(Field::Cluster, removed_clusters),
            self.remove(Field::VirtualHost, removed_virtual_hosts),
            self.remove(Field::LinkedService, removed_linked_services),
            self.put(Field::Roots, roots.as_slice(), |_| ""),
            self.put(Field::Proxy, proxy.as_slice(), |_| ""),
            self.put(Field::Intentions, intentions.as_slice(), |_| ""),
            self.put(Field::Gateway, gateway.as_slice(), |_| ""),
            self.put(Field::CalledPeers, called_peers.as_slice(), |_| ""),
            self.put(Field::Routing, routings, |it| &it.upstream),
            self.put(Field::VirtualHost, virtual_hosts, |it| &it.id),
            self.put(Field::LinkedService, linked_services, |it| &it.service),
            self.revoke(revocations),
            !had_protected_addresses && !self.protected_addresses.is_empty(),
        ];
        for (field, list) in [(Field::Upstream, upstreams), (Field::Cluster, clusters)] {
            for upstream in list {
                let key = (field, upstream.id.clone());
                // A running proxy also keeps its endpoints while the server has not loaded them.
                let is_pending =
                    upstream.endpoints.is_empty() && !upstream.pending_targets.is_empty();
                let kept =
                    self.items.remove(&key).or_else(|| earlier.remove(&key)).filter(|_| is_pending);
                self.items.insert(key, kept.unwrap_or_else(|| encode_field(field, upstream)));
            }
        }
        changes.contains(&true)
    }

    fn put<M: prost::Message>(&mut self, field: Field, items: &[M], id: fn(&M) -> &str) -> bool {
        self.items
            .extend(items.iter().map(|it| ((field, id(it).to_owned()), encode_field(field, it))));
        !items.is_empty()
    }

    fn remove(&mut self, field: Field, ids: &[String]) -> bool {
        for id in ids {
            self.items.remove(&(field, id.clone()));
        }
        !ids.is_empty()
    }

    fn revoke(&mut self, changes: &[v1::Revocation]) -> bool {
        for change in changes {
            let service = fold(&change.service).into_owned();
            let mut pods = self.revoked.remove(&service).unwrap_or_default();
            pods.extend(&change.revoked);
            for pod in &change.reinstated {
                pods.remove(pod);
            }
            if !pods.is_empty() {
                self.revoked.insert(service, pods);
            }
        }
        changes.iter().any(|it| !it.revoked.is_empty())
    }

    pub fn uses_certificate(&self, slot: &str) -> bool {
        matches!(slot, IDENTITY_SLOT | LISTENERS_SLOT)
            || self.items.contains_key(&(Field::LinkedService, slot.to_owned()))
    }

    /// Returns the value of [`v1::SavedState::config`].
    pub fn encode(&self) -> Vec<u8> {
        let revocations =
            Vec::from_iter(self.revoked.iter().map(|(service, pods)| v1::Revocation {
                service: service.clone(),
                revoked: pods.iter().copied().collect(),
                reinstated: Vec::new(),
            }));
        let head = WatchResponse {
            index: self.index,
            snapshot: true,
            revocations,
            protected_addresses: self.protected_addresses.iter().map(|it| (*it).into()).collect(),
            ..<_>::default()
        };
        let mut bytes = head.encode_to_vec();
        self.items.values().for_each(|item| bytes.extend_from_slice(item));
        bytes
    }
}

fn encode_field(field: Field, item: &impl prost::Message) -> Box<[u8]> {
    let mut bytes = Vec::new();
    prost::encoding::message::encode(field as u32, item, &mut bytes);
    bytes.into()
}

/// These types contain private keys.
macro_rules! omit_fields_from_debug {
    ($($name:ty),*) => {$(
        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }
    )*};
}
omit_fields_from_debug!(MergedConfig, v1::SavedState, v1::SavedCertificate, v1::KeepRequest);
omit_fields_from_debug!(crate::server::v1::JoinRequest, crate::server::v1::JoinResponse);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_add_up_to_a_snapshot() {
        let (one, ids) = (
            || vec![v1::Upstream { endpoints: vec![<_>::default()], ..<_>::default() }],
            || vec![String::new()],
        );
        let revocation = |revoked, reinstated| {
            vec![v1::Revocation { service: "web".into(), revoked, reinstated }]
        };
        let addresses = || vec![SocketAddr::from(([10, 0, 0, 1], 80)).into()];
        let bare = WatchResponse {
            snapshot: true,
            roots: Some(<_>::default()),
            proxy: Some(<_>::default()),
            intentions: Some(<_>::default()),
            gateway: Some(<_>::default()),
            ..<_>::default()
        };
        let whole = WatchResponse {
            upstreams: one(),
            clusters: one(),
            routings: vec![<_>::default()],
            virtual_hosts: vec![<_>::default()],
            linked_services: vec![<_>::default()],
            revocations: revocation(vec![7], vec![]),
            protected_addresses: addresses(),
            ..bare.clone()
        };
        let removals = WatchResponse {
            removed_upstreams: ids(),
            removed_clusters: ids(),
            removed_routings: ids(),
            removed_virtual_hosts: ids(),
            removed_linked_services: ids(),
            revocations: revocation(vec![], vec![7]),
            removed_protected_addresses: addresses(),
            ..<_>::default()
        };
        let pending =
            vec![v1::Upstream { pending_targets: vec![<_>::default()], ..<_>::default() }];
        let mut merged = MergedConfig::default();
        for (update, may_restrict, expected) in [
            (&whole, true, &whole),
            (&WatchResponse { upstreams: pending, ..<_>::default() }, false, &whole),
            (&removals, true, &bare),
            (&whole, true, &whole),
            (&WatchResponse { roots: None, ..bare.clone() }, true, &bare),
        ] {
            assert_eq!(merged.apply(update), may_restrict);
            assert_eq!(WatchResponse::decode(&*merged.encode()).unwrap(), *expected);
        }
    }
}
