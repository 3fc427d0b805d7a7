//! Nodes and service instances (Consul "Catalog HTTP API").

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{check::HealthCheck, is_default};
use crate::{NodeName, ServiceId, ServiceName};

/// Key in `TaggedAddresses` for the virtual IP that the servers assign to a mesh service.
pub const VIRTUAL_ADDRESS: &str = "consul-virtual";

/// A machine or virtual node of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Node {
    /// UUID of the node's agent. Empty if the node has no agent.
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Node")]
    pub name: NodeName,
    /// IP address or host name.
    pub address: String,
    pub datacenter: String,
    /// Set for a node of a peer. No request can set it.
    #[serde(skip_serializing_if = "is_default", skip_deserializing)]
    pub peer_name: String,
    /// Addresses by tag: `lan`, `lan_ipv4`, `wan`, `wan_ipv4`.
    pub tagged_addresses: BTreeMap<String, String>,
    /// At most 64 pairs, with keys of up to 128 bytes and values of up to 512 bytes.
    pub meta: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Box<Locality>>,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The region and zone of a node or an instance, stored unchanged. Fields of this type are boxed
/// because they are rarely set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Locality {
    pub region: String,
    pub zone: String,
}

/// The role of a service instance.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceKind {
    /// An ordinary service (the empty string on the wire).
    #[default]
    #[serde(rename = "")]
    Typical,
    /// A sidecar or other mesh proxy.
    ConnectProxy,
    /// Connects datacenters and peers.
    MeshGateway,
    /// Routes mesh traffic to external services.
    TerminatingGateway,
    /// Routes external traffic into the mesh.
    IngressGateway,
    /// An ingress gateway that is configured in the style of the Kubernetes Gateway API.
    ApiGateway,
}

/// Load-balancing weights of a service instance. The overall status of its checks selects the
/// weight that applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", from = "GivenWeights")]
pub struct Weights {
    /// Weight of a passing instance; 1 to 65535.
    pub passing: u32,
    /// Weight of an instance in the warning state; 0 to 65535.
    pub warning: u32,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct GivenWeights {
    passing: Option<u32>,
    warning: Option<u32>,
}

impl From<GivenWeights> for Weights {
    /// COMPAT: in Consul's API, the warning weight is 0 if only the passing weight is given.
    fn from(given: GivenWeights) -> Self {
        let default =
            given.passing.map_or_else(Self::default, |passing| Self { passing, warning: 0 });
        Self { warning: given.warning.unwrap_or(default.warning), ..default }
    }
}

/// An address with a port, for `TaggedAddresses` of services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceAddress {
    /// IP address or host name.
    pub address: String,
    pub port: u16,
}

/// A named port of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServicePort {
    /// Unique within the service.
    pub name: String,
    pub port: u16,
    /// Whether this port is used when a client does not name one.
    pub default: bool,
}

/// A service instance on a node.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeService {
    /// Omitted for ordinary services.
    #[serde(skip_serializing_if = "is_default")]
    pub kind: ServiceKind,
    /// Unique on the node.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    pub service: ServiceName,
    /// Tags, in registration order.
    pub tags: Vec<String>,
    /// Empty if the instance uses the node's address.
    pub address: String,
    #[serde(skip_serializing_if = "is_default")]
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    pub meta: BTreeMap<String, String>,
    /// TCP port, or 0 for none. For a multi-port service, this is the default port in `ports`.
    pub port: u16,
    /// Named ports of a multi-port service.
    #[serde(skip_serializing_if = "is_default")]
    pub ports: Vec<ServicePort>,
    /// A Unix socket, as an alternative to `address` and `port`.
    #[serde(skip_serializing_if = "is_default")]
    pub socket_path: String,
    /// Load-balancing weights for DNS and proxies.
    pub weights: Weights,
    /// If true, the agent does not overwrite tag changes made directly in the catalog.
    pub enable_tag_override: bool,
    /// Proxy settings; meaningful for [`ServiceKind::ConnectProxy`].
    pub proxy: ConnectProxyConfig,
    /// Mesh settings of the service itself.
    pub connect: ServiceConnect,
    /// Set for an instance of a peer.
    pub peer_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Box<Locality>>,
    pub create_index: u64,
    pub modify_index: u64,
}

impl Node {
    /// Returns whether any advertised address is an IPv6 address.
    pub fn advertises_ipv6(&self) -> bool {
        let tagged = ["lan_ipv6", "wan", "wan_ipv6"].map(|tag| self.tagged_addresses.get(tag));
        tagged.into_iter().flatten().chain([&self.address]).any(|it| crate::ip::is_ipv6(it))
    }
}

impl ConnectProxyConfig {
    /// Applies [`crate::ip::normalize`] to the addresses of the application and the upstreams.
    pub fn normalize_addresses(&mut self) {
        crate::ip::normalize(&mut self.local_service_address);
        self.upstreams.iter_mut().for_each(|it| crate::ip::normalize(&mut it.local_bind_address));
    }
}

impl NodeService {
    /// Returns the service that mesh clients reach through this instance: the destination of a
    /// proxy, or the service itself if it is Connect-native.
    pub fn mesh_destination(&self) -> Option<&str> {
        match self.kind {
            ServiceKind::ConnectProxy => Some(&self.proxy.destination_service_name),
            _ if self.connect.native => Some(&self.service),
            _ => None,
        }
    }

    /// Returns the name in the pod's certificate if this is an alias: a further registration of a
    /// pod, under the name of a Kubernetes Service that selects it.
    pub fn aliased_identity(&self) -> Option<&str> {
        let identity = self.meta.get(crate::contract::META_POD_IDENTITY)?;
        self.meta.contains_key(crate::contract::META_POD_UID).then_some(identity.as_str())
    }

    /// Returns the name in the certificate that mesh clients expect from this instance.
    pub fn endpoint_identity(&self) -> Option<&str> {
        self.mesh_destination().map(|destination| self.aliased_identity().unwrap_or(destination))
    }

    /// Returns the service whose certificate this instance presents, if it is a sidecar or a gateway.
    /// An alias has no process of its own.
    pub fn proxy_identity(&self) -> Option<&str> {
        match self.kind {
            ServiceKind::Typical => None,
            _ if self.aliased_identity().is_some() => None,
            ServiceKind::ConnectProxy => Some(&self.proxy.destination_service_name),
            _ => Some(&self.service),
        }
    }

    /// Returns the number of a named port. The name is case-insensitive.
    pub fn port_called(&self, name: &str) -> Option<u16> {
        let port = self.ports.iter().find(|port| port.name.eq_ignore_ascii_case(name))?;
        Some(port.port)
    }

    /// Returns whether two registrations are equal, ignoring their Raft indexes.
    pub fn same_registration(&self, other: &Self) -> bool {
        let strip = |service: &Self| Self { create_index: 0, modify_index: 0, ..service.clone() };
        strip(self) == strip(other)
    }
}

/// Mesh settings of a service in the catalog.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceConnect {
    /// Whether the service implements mesh mTLS itself, without a sidecar.
    #[serde(skip_serializing_if = "is_default")]
    pub native: bool,
}

/// Settings of a mesh proxy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ConnectProxyConfig {
    /// Name of the proxied service.
    #[serde(skip_serializing_if = "is_default")]
    pub destination_service_name: String,
    /// ID of the proxied instance.
    #[serde(rename = "DestinationServiceID", skip_serializing_if = "is_default")]
    pub destination_service_id: String,
    /// The application's address. Defaults to 127.0.0.1.
    #[serde(skip_serializing_if = "is_default")]
    pub local_service_address: String,
    /// The application's port.
    #[serde(skip_serializing_if = "is_default")]
    pub local_service_port: u16,
    /// The application's Unix socket, as an alternative to its address and port.
    #[serde(skip_serializing_if = "is_default")]
    pub local_service_socket_path: String,
    /// `transparent`, `direct` or empty.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
    /// Settings for the `transparent` mode.
    #[serde(skip_serializing_if = "is_default")]
    pub transparent_proxy: TransparentProxyConfig,
    /// Opaque settings, read by the proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub config: BTreeMap<String, serde_json::Value>,
    /// Local listeners that forward to other services.
    #[serde(skip_serializing_if = "is_default")]
    pub upstreams: Vec<Upstream>,
    pub mesh_gateway: MeshGatewayConfig,
    /// Paths exposed without mTLS.
    pub expose: ExposeConfig,
}

impl ConnectProxyConfig {
    /// Returns whether this proxy is the sidecar of instance `id` of `service`. Pass `None` if the
    /// service is unknown.
    ///
    /// The instance ID alone is not enough, because a proxy's registration can name any destination
    /// ID. ACLs restrict only the destination service name, so that name is compared too.
    pub fn is_sidecar_of(&self, id: &str, service: Option<&ServiceName>) -> bool {
        let is_of =
            |service: &ServiceName| service.eq_ignore_ascii_case(&self.destination_service_name);
        self.destination_service_id == id && service.is_none_or(is_of)
    }
}

/// Settings for connections that the kernel redirects to a proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct TransparentProxyConfig {
    /// The port that the application's connections are redirected to; 0 for the proxy's default.
    #[serde(skip_serializing_if = "is_default")]
    pub outbound_listener_port: u16,
    /// Whether clients may connect to this instance's own address instead of the service's virtual
    /// IP.
    #[serde(skip_serializing_if = "is_default")]
    pub dialed_directly: bool,
}

/// Mesh gateway mode of a proxy or an upstream.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct MeshGatewayConfig {
    /// `none`, `local`, `remote` or empty.
    #[serde(skip_serializing_if = "is_default")]
    pub mode: String,
}

/// Paths that a proxy exposes without mTLS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExposeConfig {
    /// Expose the paths of HTTP and gRPC checks.
    #[serde(skip_serializing_if = "is_default")]
    pub checks: bool,
    /// Explicitly configured paths.
    #[serde(skip_serializing_if = "is_default")]
    pub paths: Vec<ExposePath>,
}

/// An HTTP path that a proxy exposes without mTLS.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExposePath {
    /// The proxy's port for this path.
    pub listener_port: u16,
    pub path: String,
    /// The application's port.
    pub local_path_port: u16,
    /// `http` or `http2`.
    pub protocol: String,
    /// Whether the path was derived from a check instead of being configured.
    #[serde(skip_serializing_if = "is_default")]
    pub parsed_from_check: bool,
}

/// A local listener that forwards to another service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Upstream {
    /// `service` or `prepared_query`.
    pub destination_type: String,
    /// Name of the service or prepared query.
    pub destination_name: String,
    /// The peer that exports the destination. Empty for a service of this cluster.
    #[serde(skip_serializing_if = "is_default")]
    pub destination_peer: String,
    /// A named port of the destination service. Always empty, because sidecars can reach only the
    /// default port.
    #[serde(skip_serializing_if = "is_default")]
    pub destination_port: String,
    /// Empty for the local datacenter.
    pub datacenter: String,
    /// The address to listen on. Defaults to 127.0.0.1.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_address: String,
    /// The port to listen on.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_port: u16,
    /// A Unix socket to listen on, as an alternative to the address and port.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_socket_path: String,
    /// File mode of the socket, in octal. Defaults to 0600.
    #[serde(skip_serializing_if = "is_default")]
    pub local_bind_socket_mode: String,
    /// Opaque settings, read by the proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub config: BTreeMap<String, serde_json::Value>,
    pub mesh_gateway: MeshGatewayConfig,
}

impl Upstream {
    /// Returns the file mode of the Unix socket, or `None` if it is not an octal number up to 0777.
    pub fn socket_mode(&self) -> Option<u32> {
        match self.local_bind_socket_mode.as_str() {
            "" => Some(0o600),
            mode => u32::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o777),
        }
    }
}

/// Body of `PUT /v1/catalog/register`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RegisterRequest {
    /// UUID of the node. Empty keeps the existing ID.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node's name; required.
    pub node: NodeName,
    /// The node's address; required unless `SkipNodeUpdate`.
    pub address: String,
    /// Defaults to the agent's datacenter.
    pub datacenter: String,
    pub tagged_addresses: BTreeMap<String, String>,
    pub node_meta: BTreeMap<String, String>,
    /// A service instance to register on the node.
    pub service: Option<NodeService>,
    /// A check to register on the node.
    pub check: Option<HealthCheck>,
    /// Further checks to register on the node.
    pub checks: Vec<HealthCheck>,
    /// Do not modify the node if it already exists.
    pub skip_node_update: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub locality: Option<Box<Locality>>,
}

/// Body of `PUT /v1/catalog/deregister`: a service, a check, or the whole node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DeregisterRequest {
    /// The node's name; required.
    pub node: NodeName,
    /// Defaults to the agent's datacenter.
    pub datacenter: String,
    /// An instance to remove.
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    /// A check to remove.
    #[serde(rename = "CheckID")]
    pub check_id: crate::CheckId,
    /// Ignored. COMPAT: the Go client may send this obsolete field.
    #[serde(skip_serializing)]
    pub address: String,
}

/// An entry of `GET /v1/catalog/service/:name` and `/v1/catalog/connect/:name`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CatalogService {
    /// UUID of the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// The node's name.
    pub node: NodeName,
    /// The node's address.
    pub address: String,
    pub datacenter: String,
    /// The node's addresses by tag.
    pub tagged_addresses: BTreeMap<String, String>,
    pub node_meta: BTreeMap<String, String>,
    pub service_kind: ServiceKind,
    #[serde(rename = "ServiceID")]
    pub service_id: ServiceId,
    pub service_name: ServiceName,
    pub service_tags: Vec<String>,
    /// Empty if the instance uses the node's address.
    pub service_address: String,
    #[serde(skip_serializing_if = "is_default")]
    pub service_tagged_addresses: BTreeMap<String, ServiceAddress>,
    pub service_weights: Weights,
    pub service_meta: BTreeMap<String, String>,
    pub service_port: u16,
    #[serde(skip_serializing_if = "is_default")]
    pub service_ports: Vec<ServicePort>,
    /// Path of the instance's Unix socket, or empty.
    pub service_socket_path: String,
    /// If true, the agent does not overwrite tag changes made directly in the catalog.
    pub service_enable_tag_override: bool,
    pub service_proxy: ConnectProxyConfig,
    pub service_connect: ServiceConnect,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_locality: Option<Box<Locality>>,
    /// Set for an instance of a peer.
    #[serde(skip_serializing_if = "is_default")]
    pub peer_name: String,
    /// Raft index of the instance's first registration.
    pub create_index: u64,
    /// Raft index of the instance's last change.
    pub modify_index: u64,
}

impl CatalogService {
    /// Joins a node with one of its instances.
    pub fn new(node: &Node, service: &NodeService) -> Self {
        Self {
            id: node.id.clone(),
            node: node.name.clone(),
            address: node.address.clone(),
            datacenter: node.datacenter.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            node_meta: node.meta.clone(),
            service_kind: service.kind,
            service_id: service.id.clone(),
            service_name: service.service.clone(),
            service_tags: service.tags.clone(),
            service_address: service.address.clone(),
            service_tagged_addresses: service.tagged_addresses.clone(),
            service_weights: service.weights,
            service_meta: service.meta.clone(),
            service_port: service.port,
            service_ports: service.ports.clone(),
            service_socket_path: service.socket_path.clone(),
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: service.proxy.clone(),
            service_connect: service.connect.clone(),
            service_locality: service.locality.clone(),
            peer_name: node.peer_name.clone(),
            create_index: service.create_index,
            modify_index: service.modify_index,
        }
    }
}

/// Response of `GET /v1/catalog/node/:node`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeServices {
    pub node: Node,
    /// The node's instances, by ID.
    pub services: BTreeMap<ServiceId, NodeService>,
}

/// Response of `GET /v1/catalog/node-services/:node`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeServiceList {
    pub node: Node,
    pub services: Vec<NodeService>,
}
