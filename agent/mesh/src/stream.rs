//! Translates a [`ProxyConfig`] into the `lictor.mesh.v1` stream that lictor's sidecar reads.

mod duration;
mod inbound;

use std::{collections::BTreeMap, hash::BuildHasher, mem};

use lictor_api::mesh::v1;
use lictor_core::state::{catalog::revoked::RevokedPods, changed_keys};

pub use self::inbound::intentions;
use self::{duration::saturating_millis, inbound::proxy_message};
use crate::proxy::{
    Cluster, Endpoint, ListenAddress, OutboundListener, PodEndpoint, ProxyConfig, Revocations,
    RouteMatch, ServicePort, TransparentListener, TransparentRoute, TrustBundle,
};

/// Encodes the successive configurations of one stream as deltas.
///
/// It keeps a hash of each upstream's endpoints instead of the endpoints, because thousands of
/// streams would otherwise hold copies of the same large lists.
#[derive(Debug, Default)]
pub struct DeltaEncoder<H> {
    sent: Option<StreamMessages>,
    hasher: H,
}

impl<H: BuildHasher> DeltaEncoder<H> {
    /// Returns the difference from the previous configuration, or `None` if there is no difference.
    /// The first response is a complete snapshot.
    pub fn encode(&mut self, config: ProxyConfig, index: u64) -> Option<v1::WatchResponse> {
        let mut messages = StreamMessages::from(config);
        let mut endpoints = BTreeMap::new();
        for (id, upstream) in &mut messages.upstreams {
            messages.endpoint_hashes.insert(id.clone(), self.hasher.hash_one(&upstream.endpoints));
            endpoints.insert(id.clone(), mem::take(&mut upstream.endpoints));
        }
        let mut response = diff(self.sent.as_ref(), &messages, index);
        // Store the new configuration even if nothing is sent. The next comparison is then cheaper,
        // because configurations from nearby points in time share more of their persistent maps.
        self.sent = Some(messages);
        if response == (v1::WatchResponse { index, ..v1::WatchResponse::default() }) {
            return None;
        }
        for upstream in &mut response.upstreams {
            if let Some(endpoints) = endpoints.remove(&upstream.id) {
                upstream.endpoints = endpoints;
            }
        }
        Some(response)
    }
}

/// A proxy configuration, converted to the protobuf messages of the sidecar stream.
#[derive(Debug, Clone)]
pub(crate) struct StreamMessages {
    pub(crate) roots: v1::Roots,
    pub(crate) proxy: v1::Proxy,
    pub(crate) intentions: v1::Intentions,
    pub(crate) upstreams: BTreeMap<String, v1::Upstream>,
    pub(crate) revoked: Revocations,
    /// A hash of each upstream's endpoints, by upstream ID. The encoder keeps these instead of the
    /// endpoints to save memory.
    endpoint_hashes: BTreeMap<String, u64>,
    transparent: Option<TransparentListener>,
}

impl From<ProxyConfig> for StreamMessages {
    fn from(config: ProxyConfig) -> Self {
        let ProxyConfig {
            service,
            trust_bundle,
            inbound,
            policy,
            listeners,
            mut clusters,
            transparent,
        } = config;
        let upstreams = listeners.into_iter().filter_map(|(id, listener)| {
            let cluster = clusters.remove(&listener.route.cluster)?;
            Some((id.clone(), explicit_upstream(id, listener, cluster)))
        });
        Self {
            roots: roots(trust_bundle),
            proxy: v1::Proxy {
                service,
                redirected_port: transparent.as_ref().map_or(0, |it| it.port.into()),
                mesh_destinations_only: transparent
                    .as_ref()
                    .is_some_and(|it| it.mesh_destinations_only),
                ..inbound.map(proxy_message).unwrap_or_default()
            },
            intentions: intentions(&policy),
            upstreams: upstreams.collect(),
            revoked: policy.revocations,
            endpoint_hashes: BTreeMap::new(),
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
    let changed = new.upstreams.iter().filter(|&(id, upstream)| {
        old.is_none_or(|old| {
            old.upstreams.get(id) != Some(upstream)
                || old.endpoint_hashes.get(id) != new.endpoint_hashes.get(id)
        })
    });
    let removed = old.into_iter().flat_map(|old| old.upstreams.keys());
    let removed = removed.filter(|id| !new.upstreams.contains_key(*id)).cloned();
    let (changed_routes, removed_routes) = TransparentListener::changes(
        old.and_then(|old| old.transparent.as_ref()),
        new.transparent.as_ref(),
    );
    v1::WatchResponse {
        index,
        snapshot: old.is_none(),
        roots: clone_if_changed(old.map(|old| &old.roots), &new.roots),
        proxy: clone_if_changed(old.map(|old| &old.proxy), &new.proxy),
        intentions: clone_if_changed(old.map(|old| &old.intentions), &new.intentions),
        upstreams: changed
            .map(|(_, upstream)| upstream.clone())
            .chain(changed_routes.into_iter().map(transparent_upstream))
            .collect(),
        removed_upstreams: removed.chain(removed_routes).collect(),
        revocations: diff_revocations(
            old.map_or(&Revocations::new(), |old| &old.revoked),
            &new.revoked,
        ),
    }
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

fn explicit_upstream(id: String, listener: OutboundListener, cluster: Cluster) -> v1::Upstream {
    let unsupported = listener.route.rejection.unwrap_or_default();
    let upstream = v1::Upstream { id, unsupported, ..upstream_from_cluster(cluster) };
    match listener.address {
        ListenAddress::Tcp { host, port } => {
            v1::Upstream { bind_address: host, bind_port: port, ..upstream }
        }
        ListenAddress::Unix { path, mode } => {
            v1::Upstream { bind_socket_path: path, bind_socket_mode: mode, ..upstream }
        }
    }
}

fn transparent_upstream(route: TransparentRoute) -> v1::Upstream {
    let upstream = v1::Upstream { id: route.id, ..upstream_from_cluster(route.cluster) };
    match route.matches {
        RouteMatch::Virtual { addresses, dialed_directly } => {
            v1::Upstream { virtual_addresses: to_strings(&addresses), dialed_directly, ..upstream }
        }
        RouteMatch::PodAddresses => v1::Upstream { pod_addresses: true, ..upstream },
        RouteMatch::ServicePort(port) => {
            v1::Upstream { service_port: Some(service_port_message(&port)), ..upstream }
        }
    }
}

fn service_port_message(port: &ServicePort) -> v1::ServicePort {
    v1::ServicePort {
        addresses: to_strings(&port.addresses),
        port: port.port.into(),
        is_cluster_ip: port.is_cluster_ip,
        plaintext_endpoints: to_strings(&port.plaintext_endpoints),
        affinity_seconds: port.affinity_seconds,
    }
}

/// Creates an upstream message with the service name, connection limits and endpoints of `cluster`.
/// The caller fills in the other fields.
fn upstream_from_cluster(cluster: Cluster) -> v1::Upstream {
    let Cluster { service, datacenter, limits, endpoints } = cluster;
    v1::Upstream {
        service,
        datacenter,
        connect_timeout_ms: saturating_millis(limits.connect_timeout),
        max_connections: limits.max_connections,
        passive_health_check: limits.outlier_detection.map(|outliers| v1::PassiveHealthCheck {
            max_failures: outliers.max_failures,
            base_ejection_time_ms: saturating_millis(outliers.base_ejection_time),
            max_ejection_percent: outliers.max_ejection_percent,
        }),
        endpoints: endpoints.into_iter().map(endpoint_message).collect(),
        ..v1::Upstream::default()
    }
}

fn endpoint_message(endpoint: Endpoint) -> v1::Endpoint {
    let Endpoint { address, port, spiffe_id, node, weight, pod } = endpoint;
    let pod = pod.map(|pod| pod_endpoint_message(*pod));
    v1::Endpoint { address, port: port.into(), spiffe_id, node, weight, pod }
}

fn pod_endpoint_message(pod: PodEndpoint) -> v1::PodEndpoint {
    v1::PodEndpoint {
        target_port: pod.target_port.unwrap_or_default().into(),
        default_port: pod.default_port.into(),
        default_port_only: pod.default_port_only,
        second_address: pod.second_address.map(|address| address.to_string()).unwrap_or_default(),
        former_spiffe_id: pod.former_spiffe_id.unwrap_or_default(),
    }
}

fn to_strings(addresses: &[impl ToString]) -> Vec<String> {
    addresses.iter().map(ToString::to_string).collect()
}
