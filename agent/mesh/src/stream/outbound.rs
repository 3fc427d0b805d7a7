//! Converts a proxy's upstreams, HTTP routes and clusters to protobuf messages.

use lictor_api::mesh::v1;

use super::{duration::saturating_millis, message_map::MessageMap};
use crate::proxy::{
    Cluster, Endpoint, GatewayBackend, HttpRouting, ListenAddress, OutboundListener, PodEndpoint,
    RouteMatch, ServicePort, TransparentRoute,
};

/// The messages that describe a set of upstreams.
#[derive(Default)]
pub(super) struct OutboundMessages {
    pub(super) upstreams: MessageMap<v1::Upstream>,
    pub(super) routings: MessageMap<v1::Routing>,
    pub(super) clusters: MessageMap<v1::Upstream>,
}

impl OutboundMessages {
    pub(super) fn from_transparent_route(route: Option<TransparentRoute>) -> Self {
        let mut messages = Self::default();
        let Some(TransparentRoute { id, matches, cluster, http }) = route else { return messages };
        let mut upstream = cluster_message(id, cluster);
        match matches {
            RouteMatch::Virtual { addresses, dialed_directly } => {
                upstream.virtual_addresses = to_strings(&addresses);
                upstream.dialed_directly = dialed_directly;
            }
            RouteMatch::PodAddresses => upstream.pod_addresses = true,
            RouteMatch::ServicePort(port) => {
                upstream.service_port = Some(service_port_message(&port));
            }
        }
        messages.add_upstream(upstream, http);
        messages
    }

    pub(super) fn add_listener(
        &mut self,
        id: String,
        listener: OutboundListener,
        cluster: Cluster,
    ) {
        let resolved_service = listener.resolved_service.unwrap_or_default();
        let upstream = v1::Upstream { resolved_service, ..cluster_message(id, cluster) };
        let upstream = match listener.address {
            ListenAddress::Tcp { host, port } => {
                v1::Upstream { bind_address: host, bind_port: port, ..upstream }
            }
            ListenAddress::Unix { path, mode } => {
                v1::Upstream { bind_socket_path: path, bind_socket_mode: mode, ..upstream }
            }
        };
        self.add_upstream(upstream, listener.http);
    }

    pub(super) fn add_backend(&mut self, id: String, backend: GatewayBackend) {
        let upstream =
            v1::Upstream { is_gateway_backend: true, ..cluster_message(id, backend.cluster) };
        self.add_upstream(upstream, backend.http);
    }

    fn add_upstream(&mut self, upstream: v1::Upstream, http: Option<HttpRouting>) {
        let id = upstream.id.clone();
        if let Some(HttpRouting { routes, clusters }) = http {
            self.routings.insert(id.clone(), v1::Routing { upstream: id.clone(), routes });
            for (id, cluster) in clusters {
                self.clusters.insert(id.clone(), cluster_message(id, cluster));
            }
        }
        self.upstreams.insert(id, upstream);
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

/// Creates an upstream message that has no listener and no addresses.
fn cluster_message(id: String, cluster: Cluster) -> v1::Upstream {
    let limits = cluster.limits;
    v1::Upstream {
        id,
        service: cluster.service,
        datacenter: cluster.datacenter,
        unsupported: cluster.rejection.unwrap_or_default(),
        // Zero would select the sidecar's default.
        connect_timeout_ms: saturating_millis(cluster.connect_timeout).max(1),
        max_connections: limits.max_connections,
        max_concurrent_requests: limits.max_concurrent_requests,
        max_pending_requests: limits.max_pending_requests,
        passive_health_check: limits.outlier_detection.map(|outliers| v1::PassiveHealthCheck {
            max_failures: outliers.max_failures,
            base_ejection_time_ms: saturating_millis(outliers.base_ejection_time),
            max_ejection_percent: outliers.max_ejection_percent,
            enforcing_percent: outliers.enforcing_percent,
        }),
        load_balancer: cluster.load_balancer,
        endpoints: cluster.endpoints.into_iter().map(endpoint_message).collect(),
        backup_endpoints: cluster.backup_endpoints.into_iter().map(endpoint_message).collect(),
        active_target: cluster.active_target,
        backup_target: cluster.backup_target,
        ..v1::Upstream::default()
    }
}

fn endpoint_message(endpoint: Endpoint) -> v1::Endpoint {
    let Endpoint { address, port, spiffe_id, node, weight, pod, is_plaintext } = endpoint;
    let pod = pod.map(|pod| pod_endpoint_message(*pod));
    v1::Endpoint { address, port: port.into(), spiffe_id, node, weight, pod, is_plaintext }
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
