//! Reduces Services and EndpointSlices to the fields of a route. The rules are those of kube-proxy.

use std::net::IpAddr;

use k8s_openapi::api::{
    core::v1::{Service, ServiceSpec},
    discovery::v1::{self as discovery, Endpoint},
};
use kube::ResourceExt as _;
use lictor_api::{
    pod::PodId,
    types::kubernetes::{
        EndpointSlice, EndpointState, NamedPort, PortProtocol, ServiceRoute, SliceEndpoint,
    },
};
use lictor_operator_base::{
    annotations::remove_consul_keys,
    claims::{Naming, service_selector},
    contract::SERVICE_NAME_LABEL,
    protocols::declared_protocol,
};

/// A Service with this label is handled by a custom proxy, and kube-proxy ignores it.
const SERVICE_PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// The Kubernetes default for the timeout of `sessionAffinity: ClientIP`.
const DEFAULT_AFFINITY_SECONDS: u32 = 10_800;

/// The routing fields of a Kubernetes Service. One that kube-proxy ignores has no addresses.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CompactService {
    pub(super) uid: Option<String>,
    /// The Service's route, with the `slices` and `mesh_service` fields left empty.
    pub(super) settings: ServiceRoute,
    /// Mesh service names that may correspond to this Kubernetes Service, in order of preference.
    pub(super) candidate_mesh_names: Vec<String>,
}

/// The routing fields of a Kubernetes EndpointSlice. Its endpoints do not list their proxies yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct CompactSlice {
    /// The name of the Service that the slice belongs to.
    pub(super) service: String,
    pub(super) slice: EndpointSlice,
}

impl CompactService {
    /// Extracts the routing fields of a Service. Returns `None` if it has no spec.
    pub(super) fn from_service(
        mut service: Service,
        naming: Naming,
        ignores_consul: bool,
    ) -> Option<Self> {
        if ignores_consul {
            service.metadata.labels.iter_mut().for_each(remove_consul_keys);
        }
        let spec = service.spec.as_ref()?;
        let ports = spec.ports.iter().flatten().filter_map(|port| {
            let protocol =
                declared_protocol(port).filter(|protocol| *protocol != PortProtocol::Tcp);
            let port = tcp_port(port.name.as_deref(), port.protocol.as_deref(), port.port)?;
            Some(NamedPort { protocol, ..port })
        });
        let external_ips = spec.external_ips.iter().flatten().chain(load_balancer_ips(&service));
        let cluster_ips =
            parse_addresses(spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip));
        // Headless and ExternalName Services have no cluster IP.
        let is_ignored =
            cluster_ips.is_empty() || service.labels().contains_key(SERVICE_PROXY_NAME_LABEL);
        let (cluster_ips, external_ips) = if is_ignored {
            Default::default()
        } else {
            (cluster_ips, parse_addresses(external_ips))
        };
        let settings = ServiceRoute {
            namespace: service.namespace().unwrap_or_default(),
            name: service.name_any(),
            cluster_ips,
            external_ips,
            ports: sort_ports_by_name(ports),
            affinity_seconds: affinity_seconds(spec),
            is_node_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
            ..ServiceRoute::default()
        };
        let names = || naming.candidate_names(&settings.name, &settings.namespace).to_vec();
        let mut candidate_mesh_names =
            service_selector(&service).map(|_| names()).unwrap_or_default();
        candidate_mesh_names.dedup();
        Some(Self { uid: service.uid(), settings, candidate_mesh_names })
    }
}

/// Returns the load balancer IPs that kube-proxy routes inside the cluster. With `ipMode: Proxy`,
/// traffic must pass through the load balancer.
fn load_balancer_ips(service: &Service) -> impl Iterator<Item = &String> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingresses = balancer.into_iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    ingresses
        .filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"))
        .filter_map(|ingress| ingress.ip.as_ref())
}

fn affinity_seconds(spec: &ServiceSpec) -> u32 {
    if spec.session_affinity.as_deref() != Some("ClientIP") {
        return 0;
    }
    let config = spec.session_affinity_config.as_ref().and_then(|config| config.client_ip.as_ref());
    let seconds = config.and_then(|config| u32::try_from(config.timeout_seconds?).ok());
    seconds.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_AFFINITY_SECONDS)
}

impl CompactSlice {
    /// Extracts the routing fields of an EndpointSlice. Returns `None` if the slice belongs to no
    /// Service, or cannot receive a TCP connection.
    pub(super) fn from_endpoint_slice(slice: discovery::EndpointSlice) -> Option<Self> {
        if !matches!(slice.address_type.as_str(), "IPv4" | "IPv6") {
            return None;
        }
        let service = slice.labels().get(SERVICE_NAME_LABEL)?.clone();
        let name = slice.name_any();
        let ports = sort_ports_by_name(slice.ports.iter().flatten().filter_map(|port| {
            tcp_port(port.name.as_deref(), port.protocol.as_deref(), port.port?)
        }));
        let mut endpoints: Vec<_> =
            slice.endpoints.into_iter().filter_map(compact_endpoint).collect();
        // A headless Service needs no ports.
        let lacks_tcp = ports.is_empty() && slice.ports.is_some_and(|all| !all.is_empty());
        if lacks_tcp || endpoints.is_empty() {
            return None;
        }
        endpoints.sort_by_key(|endpoint| (endpoint.address, endpoint.pod));
        endpoints.shrink_to_fit();
        Some(Self { service, slice: EndpointSlice { name, ports, endpoints } })
    }
}

fn compact_endpoint(endpoint: Endpoint) -> Option<SliceEndpoint> {
    // Kubernetes defines no meaning for the addresses after the first.
    let address = endpoint.addresses.first()?.parse().ok()?;
    let conditions = endpoint.conditions.unwrap_or_default();
    let state = if conditions.ready.unwrap_or(true) {
        EndpointState::Ready
    } else if conditions.serving.unwrap_or(true) && conditions.terminating.unwrap_or(false) {
        EndpointState::Terminating
    } else {
        EndpointState::NotReady
    };
    let target = endpoint.target_ref.filter(|target| target.kind.as_deref() == Some("Pod"));
    let hints = endpoint.hints.unwrap_or_default();
    Some(SliceEndpoint {
        address,
        state,
        pod: target.and_then(|target| PodId::of_uid(target.uid.as_deref()?)),
        node: endpoint.node_name.unwrap_or_default(),
        for_zones: sort_and_dedup(hints.for_zones.into_iter().flatten().map(|zone| zone.name)),
        for_nodes: sort_and_dedup(hints.for_nodes.into_iter().flatten().map(|node| node.name)),
        proxies: Vec::new(),
    })
}

fn tcp_port(name: Option<&str>, protocol: Option<&str>, number: i32) -> Option<NamedPort> {
    let port = u16::try_from(number).ok().filter(|port| *port > 0)?;
    let is_tcp = protocol.is_none_or(|protocol| protocol == "TCP");
    is_tcp.then(|| NamedPort { name: name.unwrap_or_default().to_owned(), port, protocol: None })
}

fn sort_ports_by_name(ports: impl Iterator<Item = NamedPort>) -> Vec<NamedPort> {
    let mut ports: Vec<_> = ports.collect();
    ports.sort_by(|a, b| a.name.cmp(&b.name));
    ports
}

/// Returns the valid IP addresses in `texts`, sorted.
fn parse_addresses<'a>(texts: impl Iterator<Item = &'a String>) -> Vec<IpAddr> {
    sort_and_dedup(texts.filter_map(|text| text.parse::<IpAddr>().ok()))
}

/// Sorts `items` and removes duplicates.
fn sort_and_dedup<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort();
    items.dedup();
    items
}

#[cfg(test)]
mod tests;
