//! Data that the Kubernetes operator stores on the servers, so that transparent proxies can route
//! connections as Kubernetes does. `/v1/internal/service-routes` is a lictor extension.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    catalog::{NodeService, ServiceKind},
    is_default,
};
use crate::{contract::META_POD_UID, mesh::v1, names::fold, pod::PodId};

/// The feature level that adds aliases, [`PodSettings::selected_by`], and the selecting Services and
/// protocols in routes. Older servers would give a pod the certificate of its alias.
pub const SELECTION_LEVEL: u32 = 18;
/// The key of [`PodSettings`] in the opaque `Config` of a pod's proxy registration.
pub const POD_SETTINGS_KEY: &str = "lictor_pod";
/// The key of [`PortProtocols`] in the opaque `Config` of a pod's proxy registration.
pub const PORT_PROTOCOLS_KEY: &str = "lictor_port_protocols";

/// A Kubernetes Service with its EndpointSlices. Only TCP ports are included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceRoute {
    pub namespace: String,
    pub name: String,
    /// The mesh service that has this Service's name, or empty if there is none.
    pub mesh_service: String,
    /// This Service's name in the mesh if some of its pods have another name, or else empty.
    #[serde(skip_serializing_if = "is_default")]
    pub own_service: String,
    #[serde(rename = "ClusterIPs")]
    pub cluster_ips: Vec<IpAddr>,
    /// External IPs and load balancer IPs, which Kubernetes also routes inside the cluster.
    #[serde(rename = "ExternalIPs", skip_serializing_if = "is_default")]
    pub external_ips: Vec<IpAddr>,
    pub ports: Vec<NamedPort>,
    /// The timeout of `sessionAffinity: ClientIP`. 0 means no affinity.
    #[serde(skip_serializing_if = "is_default")]
    pub affinity_seconds: u32,
    /// Whether `internalTrafficPolicy` is `Local`.
    #[serde(skip_serializing_if = "is_default")]
    pub is_node_local: bool,
    /// Sorted by name.
    pub slices: Vec<Arc<EndpointSlice>>,
}

/// A port of a Service or of an EndpointSlice. Equal names link the two. The name may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NamedPort {
    pub name: String,
    pub port: u16,
    /// The HTTP protocol in the `appProtocol` of a Service's port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protocol: Option<PortProtocol>,
}

/// Endpoints of one IP family that have the same target ports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EndpointSlice {
    pub name: String,
    /// The target ports.
    pub ports: Vec<NamedPort>,
    pub endpoints: Vec<SliceEndpoint>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct SliceEndpoint {
    pub address: IpAddr,
    #[serde(default, skip_serializing_if = "is_default")]
    pub state: EndpointState,
    /// The pod that the EndpointSlice refers to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<PodId>,
    /// The Kubernetes node, or empty if it is unknown.
    #[serde(default, skip_serializing_if = "is_default")]
    pub node: String,
    /// Topology hints: the zones whose callers should use this endpoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub for_zones: Vec<String>,
    /// Topology hints: the nodes whose callers should use this endpoint.
    #[serde(default, skip_serializing_if = "is_default")]
    pub for_nodes: Vec<String>,
    /// One proxy for each service of the pod, sorted by port. Empty for an endpoint outside the
    /// mesh.
    #[serde(default, skip_serializing_if = "is_default")]
    pub proxies: Vec<EndpointProxy>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EndpointState {
    #[default]
    Ready,
    /// The pod is terminating but still serves. It is used only if no endpoint is ready.
    Terminating,
    NotReady,
}

/// The public mTLS listener of a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct EndpointProxy {
    /// The service in the proxy's certificate.
    pub service: String,
    /// The pod's previous service name, or empty. A renamed pod presents its old certificate until
    /// it has a new one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub former_service: String,
    /// The names in [`PodSettings::selected_by`], sorted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub selected_by: Vec<String>,
    /// The pod's first IP address, on which the proxy listens.
    pub address: IpAddr,
    pub port: u16,
    /// The application port that receives connections without a target port. 0 if there is none.
    #[serde(default)]
    pub default_port: u16,
}

/// The body of `PUT /v1/internal/service-routes`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteChanges {
    /// The name of the Kubernetes cluster that all changes belong to.
    pub cluster: String,
    pub updated: Vec<RouteUpdate>,
    pub removed: Vec<RouteName>,
}

/// Creates or updates the route of one Service. The size of an update depends on the changed
/// EndpointSlices, not on the size of the Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteUpdate {
    /// All settings of the Service, and its new or changed slices. Other stored slices are kept.
    pub route: ServiceRoute,
    pub removed_slices: Vec<String>,
}

/// The namespace and name of a Kubernetes Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteName {
    pub namespace: String,
    pub name: String,
}

/// Facts about a pod that its sidecar and the sidecars of its callers need. The operator stores
/// them in the pod's proxy registration under [`POD_SETTINGS_KEY`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodSettings {
    /// Whether the pod uses the transparent proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub transparent: bool,
    /// The second IP address of a dual-stack pod.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub second_address: Option<IpAddr>,
    /// The Kubernetes node.
    pub node: String,
    /// The zone of the node, or empty.
    #[serde(skip_serializing_if = "is_default")]
    pub zone: String,
    /// Ports that a Service or the `connect-service-port` annotation names, sorted. The sidecar
    /// reaches these ports even if the application listens only on 127.0.0.1.
    #[serde(skip_serializing_if = "is_default")]
    pub service_ports: Vec<u16>,
    /// The ports of the pod's other services. They have their own intentions, so this proxy must
    /// not forward connections to them.
    #[serde(skip_serializing_if = "is_default")]
    pub foreign_ports: Vec<u16>,
    /// The application's container ports and the ports in `connect-service-port`, sorted.
    #[serde(skip_serializing_if = "is_default")]
    pub own_ports: Vec<u16>,
    /// The ports that bypass the sidecar, and the metrics ports, sorted. They count as declared, but
    /// expose no listener on 127.0.0.1.
    #[serde(skip_serializing_if = "is_default")]
    pub auxiliary_ports: Vec<u16>,
    /// The first and last port of each range in `inbound-port-ranges`. They count as declared.
    #[serde(skip_serializing_if = "is_default")]
    pub port_ranges: Vec<(u16, u16)>,
    /// The Services that select the pod and have another name. Their intentions also govern their
    /// target ports.
    #[serde(skip_serializing_if = "is_default")]
    pub selected_by: PortsByService,
    /// Like `selected_by`, for Services that have moved on. They only keep connections open.
    #[serde(skip_serializing_if = "is_default")]
    pub formerly_selected_by: PortsByService,
}

/// The target ports of Kubernetes Services in one pod, by the lowercase mesh name of each Service.
pub type PortsByService = BTreeMap<String, BTreeSet<u16>>;

/// The protocol of an application port. If Services disagree about a port, the first variant wins,
/// so that no Service turns off the HTTP rules that another one asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PortProtocol {
    Http,
    Http2,
    Grpc,
    Tcp,
}

/// The protocols that Services declare for the ports of a pod, by port number.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortProtocols(pub BTreeMap<u16, PortProtocol>);

impl PortProtocol {
    /// Returns the protocol's name in config entries.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Http2 => "http2",
            Self::Grpc => "grpc",
            Self::Tcp => "tcp",
        }
    }
}

impl From<PortProtocol> for v1::Protocol {
    fn from(protocol: PortProtocol) -> Self {
        match protocol {
            PortProtocol::Http => Self::Http,
            PortProtocol::Http2 => Self::Http2,
            PortProtocol::Grpc => Self::Grpc,
            PortProtocol::Tcp => Self::Tcp,
        }
    }
}

impl PortProtocols {
    /// Reads the protocols from the registration of a pod's proxy. Other proxies have none.
    pub fn of(proxy: &NodeService) -> Self {
        let value = proxy.proxy.config.get(PORT_PROTOCOLS_KEY);
        let value = value.filter(|_| proxy.meta.contains_key(META_POD_UID));
        value.and_then(|value| Self::deserialize(value).ok()).unwrap_or_default()
    }

    pub fn get(&self, port: u16) -> Option<PortProtocol> {
        self.0.get(&port).copied()
    }

    /// Returns the value to store under [`PORT_PROTOCOLS_KEY`].
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).expect("the protocols serialize to JSON")
    }
}

impl ServiceRoute {
    pub fn route_name(&self) -> RouteName {
        RouteName { namespace: self.namespace.clone(), name: self.name.clone() }
    }

    pub fn endpoints(&self) -> impl Iterator<Item = &SliceEndpoint> {
        self.slices.iter().flat_map(|slice| &slice.endpoints)
    }

    /// Returns whether the route names selecting Services or protocols, which older servers drop.
    pub fn has_selections(&self) -> bool {
        !self.own_service.is_empty()
            || self.ports.iter().any(|port| port.protocol.is_some())
            || self
                .endpoints()
                .flat_map(|endpoint| &endpoint.proxies)
                .any(|proxy| !proxy.selected_by.is_empty())
    }

    /// Returns the lowercase names of the mesh services that this route leads to. A proxy gets the
    /// route if it may connect to at least one of them.
    pub fn mesh_services(&self) -> BTreeSet<String> {
        let proxies = self.endpoints().flat_map(|endpoint| &endpoint.proxies);
        let names = proxies.map(|proxy| &proxy.service).chain([&self.mesh_service]);
        let names: BTreeSet<_> = names.filter(|name| !name.is_empty()).collect();
        names.into_iter().map(|name| fold(name).into_owned()).collect()
    }
}

impl RouteUpdate {
    /// Returns the route that results from applying this update to the `stored` route.
    pub fn apply_to(self, stored: Option<&ServiceRoute>) -> ServiceRoute {
        let Self { mut route, removed_slices } = self;
        let removed: BTreeSet<String> = removed_slices.into_iter().collect();
        let kept = stored.into_iter().flat_map(|stored| &stored.slices);
        route.slices.extend(kept.filter(|slice| !removed.contains(&slice.name)).cloned());
        // The sort is stable, so a slice of the update precedes the stored slice that it replaces.
        route.slices.sort_by(|a, b| a.name.cmp(&b.name));
        route.slices.dedup_by(|a, b| a.name == b.name);
        route
    }
}

impl PodSettings {
    /// Reads the settings from a proxy's registration. Returns `None` unless the operator wrote the
    /// registration and included them.
    pub fn of(proxy: &NodeService) -> Option<Self> {
        let value = proxy.proxy.config.get(POD_SETTINGS_KEY)?;
        proxy.meta.contains_key(META_POD_UID).then(|| Self::deserialize(value).ok())?
    }

    /// Like [`Self::of`], but only for a pod that a Service with another name selects. This is cheap
    /// for all other proxies.
    pub fn of_selected(proxy: &NodeService) -> Option<Self> {
        proxy.proxy.config.get(POD_SETTINGS_KEY)?.get("selected_by")?;
        Self::of(proxy)
    }

    /// Returns the names in `selected_by` whose Services target `port`.
    pub fn services_at(&self, port: u16) -> impl Iterator<Item = &str> {
        let targeting = self.selected_by.iter().filter(move |(_, ports)| ports.contains(&port));
        targeting.map(|(name, _)| name.as_str())
    }

    /// Returns the ports that the rule `declared-ports` allows besides the default port and the
    /// ranges.
    pub fn declared_ports(&self) -> BTreeSet<u16> {
        let named = self.service_ports.iter().chain(&self.own_ports);
        named.chain(&self.auxiliary_ports).copied().collect()
    }

    /// Returns the ports that only a Service names. A Service can also choose the default port.
    pub fn service_only_ports(&self, default_port: u16) -> BTreeSet<u16> {
        let named = self.service_ports.iter().copied().chain([default_port]);
        named.filter(|port| *port > 0 && self.own_ports.binary_search(port).is_err()).collect()
    }

    /// Returns the value to store under [`POD_SETTINGS_KEY`].
    pub fn to_value(&self) -> Value {
        serde_json::to_value(self).expect("the settings serialize to JSON")
    }
}

/// Returns whether a catalog entry is the proxy of a pod that has an identity but no service
/// instance, such as a Job or a pod that its Service no longer selects.
///
/// Such a proxy has no `DestinationServiceID`. Its health check is always critical, so that no
/// client uses it as an endpoint. This status is not a failure.
pub fn is_identity_only(entry: &NodeService) -> bool {
    entry.kind == ServiceKind::ConnectProxy
        && entry.proxy.destination_service_id.is_empty()
        && entry.meta.contains_key(META_POD_UID)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slice(name: &str, port: u16) -> Arc<EndpointSlice> {
        let ports = vec![NamedPort { port, ..NamedPort::default() }];
        Arc::new(EndpointSlice { name: name.to_owned(), ports, endpoints: Vec::new() })
    }

    #[test]
    fn update_replaces_settings_and_keeps_unmentioned_slices() {
        let slices = vec![slice("a", 1), slice("b", 1), slice("d", 1)];
        let stored = ServiceRoute { affinity_seconds: 60, slices, ..ServiceRoute::default() };
        let update = RouteUpdate {
            route: ServiceRoute { slices: vec![slice("c", 2), slice("b", 2)], ..<_>::default() },
            removed_slices: vec!["d".to_owned()],
        };
        let slices = vec![slice("a", 1), slice("b", 2), slice("c", 2)];
        assert_eq!(update.apply_to(Some(&stored)), ServiceRoute { slices, ..<_>::default() });
    }

    #[test]
    fn pod_settings_are_read_only_from_pod_registrations() {
        let settings = PodSettings { transparent: true, service_ports: vec![80], ..<_>::default() };
        let mut proxy = NodeService::default();
        proxy.proxy.config.insert(POD_SETTINGS_KEY.to_owned(), settings.to_value());
        assert_eq!(PodSettings::of(&proxy), None);
        proxy.meta.insert(META_POD_UID.to_owned(), "uid".to_owned());
        assert_eq!(PodSettings::of(&proxy), Some(settings));
    }
}
