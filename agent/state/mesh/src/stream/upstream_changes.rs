//! Finds the upstreams, routes and clusters that a proxy does not have yet, and encodes them.
//!
//! Protobuf merges concatenated messages. A cluster is therefore written as the proxy's own fields,
//! followed by the endpoints that were encoded once for all proxies.

use std::{collections::BTreeMap, mem, sync::Arc};

use lictor_api::mesh::v1;
use prost::{
    Message as _,
    encoding::{WireType, encode_key, encode_varint},
};

use super::{
    called_peers::CalledPeers,
    outbound::{cluster_id, cluster_message, encode_endpoints, routing_message, upstream_message},
};
use crate::proxy::{
    Cluster, CompileCache, Encoding, Endpoint, ResolvedUpstream, Role, Upstream, UpstreamHashes,
    Upstreams,
};

/// Field numbers of `WatchResponse`.
const UPSTREAMS_FIELD: u32 = 6;
const ROUTINGS_FIELD: u32 = 9;
const CLUSTERS_FIELD: u32 = 11;

/// The hashes of the upstreams that a stream has sent, sorted by ID.
#[derive(Debug, Default)]
pub(super) struct SentUpstreams(Vec<(String, SentUpstream)>);

#[derive(Debug, PartialEq)]
struct SentUpstream {
    /// The hash of the name and the entrance, which includes the attached routes.
    identity: u64,
    has_attached_routes: bool,
    /// The hash of the settings that all clusters have.
    settings: u64,
    resolved: Arc<UpstreamHashes>,
}

/// A response under construction.
pub(super) struct Update<'a> {
    pub(super) cache: &'a CompileCache,
    /// The fields that are not in `encoded`.
    pub(super) response: v1::WatchResponse,
    pub(super) encoded: Vec<u8>,
    pub(super) called_peers: &'a mut CalledPeers,
}

impl SentUpstreams {
    pub(super) fn of(upstreams: Upstreams, cache: &CompileCache) -> Self {
        Self(upstreams.into_iter().map(|(id, it)| (id, SentUpstream::of(&it, cache))).collect())
    }

    /// Records `upstreams` as sent, and adds their differences to `update`.
    pub(super) fn update(&mut self, upstreams: Upstreams, update: &mut Update<'_>) {
        let mut before = BTreeMap::from_iter(mem::take(&mut self.0));
        self.0.reserve_exact(upstreams.len());
        for (id, upstream) in upstreams {
            let (old, new) = (before.remove(&id), SentUpstream::of(&upstream, update.cache));
            if old.as_ref() != Some(&new) {
                update.add_changes(&id, &upstream, old.as_ref(), &new);
            }
            self.0.push((id, new));
        }
        for (id, old) in before {
            update.add_removals(&id, &old.resolved, &UpstreamHashes::default());
            if old.has_attached_routes {
                update.response.removed_virtual_hosts.push(id.clone());
            }
            update.response.removed_upstreams.push(id);
        }
    }
}

impl SentUpstream {
    fn of(upstream: &Upstream, cache: &CompileCache) -> Self {
        let Upstream { entrance, service, settings, resolved } = upstream;
        Self {
            identity: cache.hash((entrance, service)),
            has_attached_routes: upstream.attached_routes().is_some(),
            // The default connect timeout depends on the protocol.
            settings: cache.hash((settings, resolved.routes.is_empty())),
            resolved: resolved.hashes.get_or_init(|| Arc::new(hash_parts(resolved, cache))).clone(),
        }
    }
}

impl Update<'_> {
    fn add_changes(
        &mut self,
        id: &str,
        upstream: &Upstream,
        old: Option<&SentUpstream>,
        new: &SentUpstream,
    ) {
        let resolved = &*upstream.resolved;
        let reusable = old.filter(|old| old.settings == new.settings);
        if reusable
            .is_none_or(|old| old.identity != new.identity || old.resolved.own != new.resolved.own)
        {
            self.add_cluster(UPSTREAMS_FIELD, &upstream_message(id, upstream), &resolved.own);
        }
        if let Some(hash) = new.resolved.routes
            && old.is_none_or(|old| old.resolved.routes != Some(hash))
        {
            let encode = || routing_message(id, &resolved.routes).encode_to_vec();
            let routing = self.cache.encode_routes_once(id, hash, encode);
            self.add_field(ROUTINGS_FIELD, &[&routing]);
        }
        for ((target, cluster), (_, hash)) in resolved.others.iter().zip(&new.resolved.others) {
            if reusable.and_then(|old| find_cluster(&old.resolved, target)) != Some(*hash) {
                let message = cluster_message(cluster_id(id, target), upstream, cluster);
                self.add_cluster(CLUSTERS_FIELD, &message, cluster);
            }
        }
        if old.is_none_or(|old| old.identity != new.identity) {
            self.add_attached_routes(id, upstream, old);
        }
        if let Some(old) = old {
            self.add_removals(id, &old.resolved, &new.resolved);
        }
    }

    fn add_attached_routes(&mut self, id: &str, upstream: &Upstream, old: Option<&SentUpstream>) {
        if let Some(list) = upstream.attached_routes() {
            let (id, encoded_routes) = (id.to_owned(), list.encoded.to_vec());
            let host = v1::VirtualHost { id, encoded_routes, ..<_>::default() };
            self.response.virtual_hosts.push(host);
        } else if old.is_some_and(|old| old.has_attached_routes) {
            self.response.removed_virtual_hosts.push(id.to_owned());
        }
    }

    fn add_removals(&mut self, id: &str, old: &UpstreamHashes, new: &UpstreamHashes) {
        if old.routes.is_some() && new.routes.is_none() {
            self.response.removed_routings.push(id.to_owned());
        }
        let removed = old.others.iter().filter(|(target, _)| find_cluster(new, target).is_none());
        self.response.removed_clusters.extend(removed.map(|(target, _)| cluster_id(id, target)));
    }

    fn add_cluster(&mut self, field: u32, message: &v1::Upstream, cluster: &Cluster) {
        self.called_peers.add(cluster);
        let [primary, backup] =
            [(&cluster.endpoints, Role::Primary), (&cluster.backup_endpoints, Role::Backup)].map(
                |(list, role)| {
                    list.encode_once(Encoding::Native, role, |it| encode_endpoints(it, role))
                },
            );
        self.add_field(field, &[&message.encode_to_vec(), primary, backup]);
    }

    /// Appends a field whose value is the concatenation of `parts`.
    fn add_field(&mut self, field: u32, parts: &[&[u8]]) {
        encode_key(field, WireType::LengthDelimited, &mut self.encoded);
        encode_varint(parts.iter().map(|part| part.len() as u64).sum(), &mut self.encoded);
        parts.iter().for_each(|part| self.encoded.extend_from_slice(part));
    }
}

fn find_cluster(hashes: &UpstreamHashes, target: &str) -> Option<u64> {
    let position = hashes.others.binary_search_by(|(key, _)| key.as_str().cmp(target));
    position.ok().map(|position| hashes.others[position].1)
}

fn hash_parts(resolved: &ResolvedUpstream, cache: &CompileCache) -> UpstreamHashes {
    let hash_routes = |routes: &[v1::Route]| {
        cache.hash(routes.iter().map(|route| route.encode_to_vec()).collect::<Vec<_>>())
    };
    let others = resolved.others.iter().map(|(key, it)| (key.clone(), hash_cluster(it, cache)));
    UpstreamHashes {
        own: hash_cluster(&resolved.own, cache),
        routes: resolved.routes.hash_once(hash_routes),
        others: others.collect(),
    }
}

fn hash_cluster(cluster: &Cluster, cache: &CompileCache) -> u64 {
    let Cluster {
        service,
        connect_timeout,
        load_balancer,
        endpoints,
        backup_endpoints,
        active_target,
        backup_target,
        rejection,
        pending_targets,
        preferred_pending,
        remote_problem,
    } = cluster;
    let hash_list = |endpoints: &[Endpoint]| cache.hash(endpoints);
    let lists = [endpoints, backup_endpoints].map(|list| list.hash_once(hash_list));
    let targets =
        (active_target, backup_target, pending_targets, preferred_pending, remote_problem);
    cache.hash((service, connect_timeout, load_balancer, lists, targets, rejection))
}
