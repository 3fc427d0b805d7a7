//! Translates a [`ProxyConfig`] into the `lictor.mesh.v1` stream that lictor's sidecar reads.

mod duration;
mod inbound;
mod message_map;
mod outbound;
mod virtual_hosts;

use std::{collections::BTreeMap, hash::BuildHasher, mem};

use lictor_api::mesh::v1;
use lictor_core::state::{catalog::revoked::RevokedPods, changed_keys};
use prost::Message as _;

pub use self::inbound::intentions;
use self::{
    inbound::proxy_message, message_map::MessageMap, outbound::OutboundMessages,
    virtual_hosts::SentHosts,
};
use crate::proxy::{ProxyConfig, Revocations, TransparentListener, TrustBundle};

/// Encodes the successive configurations of one stream as deltas.
///
/// It keeps hashes of the endpoints and of the HTTP routes, because thousands of streams would
/// otherwise hold copies of the same large lists.
#[derive(Debug, Default)]
pub struct DeltaEncoder<H> {
    sent: Option<StreamMessages>,
    sent_hosts: SentHosts,
    hasher: H,
}

impl<H: BuildHasher> DeltaEncoder<H> {
    /// Returns the difference from the previous configuration, or `None` if there is no difference.
    /// The first response is a complete snapshot.
    pub fn encode(&mut self, mut config: ProxyConfig, index: u64) -> Option<v1::WatchResponse> {
        let virtual_hosts = config.gateway.as_mut().map(|it| mem::take(&mut it.virtual_hosts));
        let mut messages = StreamMessages::from(config);
        let upstream_endpoints = self.detach_endpoints(&mut messages.upstreams);
        let cluster_endpoints = self.detach_endpoints(&mut messages.clusters);
        let mut routes = messages.routings.detach_payloads(
            |routing| mem::take(&mut routing.routes),
            |routes| self.hash_routes(routes),
        );
        let mut response = diff(self.sent.as_ref(), &messages, index);
        (response.virtual_hosts, response.removed_virtual_hosts) =
            self.sent_hosts.update(virtual_hosts.unwrap_or_default(), &self.hasher);
        // Store the new configuration even if nothing is sent. The next comparison is then cheaper,
        // because configurations from nearby points in time share more of their persistent maps.
        self.sent = Some(messages);
        if response == (v1::WatchResponse { index, ..v1::WatchResponse::default() }) {
            return None;
        }
        attach_endpoints(&mut response.upstreams, upstream_endpoints);
        attach_endpoints(&mut response.clusters, cluster_endpoints);
        for routing in &mut response.routings {
            if let Some(routes) = routes.remove(&routing.upstream) {
                routing.routes = routes;
            }
        }
        Some(response)
    }

    fn detach_endpoints(&self, upstreams: &mut MessageMap<v1::Upstream>) -> DetachedEndpoints {
        upstreams.detach_payloads(
            |it| (mem::take(&mut it.endpoints), mem::take(&mut it.backup_endpoints)),
            |endpoints| self.hasher.hash_one(endpoints),
        )
    }

    fn hash_routes(&self, routes: &[v1::Route]) -> u64 {
        let encoded: Vec<_> = routes.iter().map(|route| route.encode_to_vec()).collect();
        self.hasher.hash_one(encoded)
    }
}

/// The primary and the backup endpoints of upstreams or clusters, by ID.
type DetachedEndpoints = BTreeMap<String, (Vec<v1::Endpoint>, Vec<v1::Endpoint>)>;

fn attach_endpoints(upstreams: &mut [v1::Upstream], mut detached: DetachedEndpoints) {
    for upstream in upstreams {
        if let Some(endpoints) = detached.remove(&upstream.id) {
            (upstream.endpoints, upstream.backup_endpoints) = endpoints;
        }
    }
}

/// A proxy configuration, converted to the protobuf messages of the sidecar stream. A gateway's
/// virtual hosts are not included, because [`SentHosts`] compares them.
#[derive(Debug, Clone)]
pub(crate) struct StreamMessages {
    pub(crate) roots: v1::Roots,
    pub(crate) proxy: v1::Proxy,
    pub(crate) intentions: v1::Intentions,
    pub(crate) gateway: Option<v1::Gateway>,
    /// The explicit upstreams or the backends. `routings` and `clusters` belong to these.
    pub(crate) upstreams: MessageMap<v1::Upstream>,
    pub(crate) routings: MessageMap<v1::Routing>,
    pub(crate) clusters: MessageMap<v1::Upstream>,
    pub(crate) revoked: Revocations,
    transparent: Option<TransparentListener>,
}

impl From<ProxyConfig> for StreamMessages {
    fn from(config: ProxyConfig) -> Self {
        let ProxyConfig {
            service,
            trust_bundle,
            inbound,
            policy,
            request_handling,
            listeners,
            mut clusters,
            transparent,
            gateway,
            omits_http_rules: _,
        } = config;
        let mut outbound = OutboundMessages::default();
        for (id, listener) in listeners {
            if let Some(cluster) = clusters.remove(&listener.cluster) {
                outbound.add_listener(id, listener, cluster);
            }
        }
        let mut proxy = proxy_message(inbound, request_handling);
        let gateway = gateway.map(|gateway| {
            proxy.proxy_id = gateway.proxy_id;
            proxy.metrics_address = gateway.metrics_address.unwrap_or_default();
            for (id, backend) in gateway.backends {
                outbound.add_backend(id, backend);
            }
            gateway.settings
        });
        Self {
            roots: roots(trust_bundle),
            proxy: v1::Proxy {
                service,
                redirected_port: transparent.as_ref().map_or(0, |it| it.port.into()),
                mesh_destinations_only: transparent
                    .as_ref()
                    .is_some_and(|it| it.mesh_destinations_only),
                ..proxy
            },
            intentions: intentions(&policy),
            gateway,
            upstreams: outbound.upstreams,
            routings: outbound.routings,
            clusters: outbound.clusters,
            revoked: policy.revocations,
            transparent,
        }
    }
}

/// Returns the response that turns `old` into `new`. Without `old`, it is a complete snapshot.
pub(crate) fn diff(
    old: Option<&StreamMessages>,
    new: &StreamMessages,
    index: u64,
) -> v1::WatchResponse {
    fn clone_if_changed<T: Clone + PartialEq>(old: Option<&T>, new: &T) -> Option<T> {
        (old != Some(new)).then(|| new.clone())
    }
    let has_gateway_changed = old.and_then(|old| old.gateway.as_ref()) != new.gateway.as_ref();
    let mut response = v1::WatchResponse {
        index,
        snapshot: old.is_none(),
        roots: clone_if_changed(old.map(|old| &old.roots), &new.roots),
        proxy: clone_if_changed(old.map(|old| &old.proxy), &new.proxy),
        intentions: clone_if_changed(old.map(|old| &old.intentions), &new.intentions),
        // A proxy that is no longer registered as a gateway must close its listeners.
        gateway: has_gateway_changed.then(|| new.gateway.clone().unwrap_or_default()),
        revocations: diff_revocations(
            old.map_or(&Revocations::new(), |old| &old.revoked),
            &new.revoked,
        ),
        ..v1::WatchResponse::default()
    };
    let v1::WatchResponse {
        upstreams,
        removed_upstreams,
        routings,
        removed_routings,
        clusters,
        removed_clusters,
        ..
    } = &mut response;
    new.upstreams.append_changes(old.map(|old| &old.upstreams), upstreams, removed_upstreams);
    new.routings.append_changes(old.map(|old| &old.routings), routings, removed_routings);
    new.clusters.append_changes(old.map(|old| &old.clusters), clusters, removed_clusters);
    let old_listener = old.and_then(|old| old.transparent.as_ref());
    for (before, now) in TransparentListener::changes(old_listener, new.transparent.as_ref()) {
        let [before, now] = [before, now].map(OutboundMessages::from_transparent_route);
        now.upstreams.append_changes(Some(&before.upstreams), upstreams, removed_upstreams);
        now.routings.append_changes(Some(&before.routings), routings, removed_routings);
        now.clusters.append_changes(Some(&before.clusters), clusters, removed_clusters);
    }
    response
}

/// Returns the pods that were revoked or reinstated between `old` and `new`.
fn diff_revocations(old: &Revocations, new: &Revocations) -> Vec<v1::Revocation> {
    let only_in = |pods: Option<&RevokedPods>, others: Option<&RevokedPods>| -> Vec<u64> {
        let pods = pods.into_iter().flat_map(RevokedPods::keys);
        let is_in_others = |pod| others.is_some_and(|others| others.contains_key(pod));
        pods.filter(|pod| !is_in_others(*pod)).map(|pod| pod.0).collect()
    };
    let changes = changed_keys(old, new).map(|service| {
        let (old, new) = (old.get(&service), new.get(&service));
        v1::Revocation {
            service: service.to_string(),
            revoked: only_in(new, old),
            reinstated: only_in(old, new),
        }
    });
    changes.filter(|change| !(change.revoked.is_empty() && change.reinstated.is_empty())).collect()
}

pub fn roots(bundle: TrustBundle) -> v1::Roots {
    let TrustBundle { trust_domain, datacenter, roots_der } = bundle;
    v1::Roots { trust_domain, datacenter, roots_der }
}
