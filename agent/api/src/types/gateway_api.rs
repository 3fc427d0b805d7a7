//! The records that the Kubernetes operator stores on the servers for the Gateway API.
//!
//! The operator has already applied grants and attachment rules, so the servers only arrange the
//! records. They are not config entries, because those replicate to other datacenters.

use std::{fmt, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{
    catalog::{NodeService, ServiceKind},
    is_default,
    kubernetes::{PortProtocol, RouteName},
};
use crate::{
    Secret,
    contract::{META_K8S_CLUSTER, META_K8S_NAMESPACE, META_K8S_SERVICE_NAME, META_POD_UID},
    mesh::v1,
};

/// `GET` returns the [`RecordDigest`]s of one cluster. `PUT` takes [`RecordChanges`].
pub const GATEWAY_RECORDS_PATH: &str = "/v1/internal/gateway-records";

/// Maximum JSON size of one record. The servers accept a request body of 512 KiB.
pub const MAX_RECORD_BYTES: usize = 384 << 10;
/// Maximum sum of [`RouteRecord::bytes_on`] for one gateway.
pub const MAX_GATEWAY_BYTES: usize = 16 << 20;
/// Maximum total size of one gateway's certificates and keys.
pub const MAX_CERTIFICATE_BYTES: usize = 4 << 20;
/// The feature level from which servers store a [`ClientsRecord`].
pub const CLIENTS_LEVEL: u32 = 17;
/// The feature level from which servers store a [`ServiceParent`].
pub const SERVICE_PARENTS_LEVEL: u32 = 17;
/// The feature level from which servers store a [`PolicyRecord`] and the references to it.
pub const POLICIES_LEVEL: u32 = 17;
/// The feature level from which servers store TLS listeners, CAs, TLS backends and mirrors.
pub const TLS_LEVEL: u32 = 17;
/// The feature level from which servers store [`Attachment::wider_hostname`], and the backoff and
/// the timeout of retries.
pub const RANKS_AND_BACKOFF_LEVEL: u32 = 18;
/// Maximum number of listeners of one gateway, including those of its ListenerSets.
pub const MAX_LISTENERS: usize = 1024;
/// Added for each route, split and host, which need far more memory than their encoded size.
const OVERHEAD_BYTES: usize = 128;

/// The namespace and name of a Kubernetes object.
pub type ObjectName = RouteName;

/// The kind of Kubernetes object behind a record. A record refers only to earlier kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RecordKind {
    Secret,
    ConfigMap,
    /// Also the `ExternalAuth` filter of a route's rule.
    GatewayAccessPolicy,
    Gateway,
    #[serde(rename = "HTTPRoute")]
    HttpRoute,
    #[serde(rename = "GRPCRoute")]
    GrpcRoute,
    #[serde(rename = "TCPRoute")]
    TcpRoute,
    #[serde(rename = "TLSRoute")]
    TlsRoute,
}

/// Identifies a record within one Kubernetes cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecordKey {
    pub kind: RecordKind,
    /// A gateway's record has the name of its ServiceAccount.
    pub name: ObjectName,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Record {
    Certificate(CertificateRecord),
    Gateway(GatewayRecord),
    Route(RouteRecord),
    Policy(Box<PolicyRecord>),
    /// The CA certificates of a ConfigMap.
    CaBundle {
        #[serde(rename = "PEM")]
        pem: String,
    },
}

/// Access rules for the listeners and routes that refer to the record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PolicyRecord {
    /// The servers set the ID, and the name and backend of the authorization service.
    pub rules: Encoded<v1::AccessPolicy>,
    pub jwt: Option<Encoded<v1::JwtRequirement>>,
    pub authorizer: Option<BackendReference>,
}

/// The contents of a TLS Secret, in PEM format.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CertificateRecord {
    pub certificate: String,
    pub private_key: Secret,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayRecord {
    /// The accepted listeners. Those on one port have different hostnames, and
    /// [compatible](ListenerProtocol::can_share_port) protocols.
    pub listeners: Vec<ListenerRecord>,
    #[serde(skip_serializing_if = "is_default")]
    pub clients: ClientsRecord,
    /// At most one for each port.
    #[serde(skip_serializing_if = "is_default")]
    pub client_validations: Vec<ClientValidation>,
    /// The Secret with the certificate that the gateway presents to TLS backends.
    #[serde(skip_serializing_if = "is_default")]
    pub backend_certificate: Option<ObjectName>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientValidation {
    pub ports: Vec<u16>,
    /// The names of [`Record::CaBundle`]s.
    pub ca_bundles: Vec<ObjectName>,
    /// Whether clients without a valid certificate are admitted too.
    pub is_optional: bool,
}

/// The load balancers in front of all listeners, as in the `Clients` of a config entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClientsRecord {
    pub proxy_protocol: bool,
    pub trusted_hops: u32,
    pub trusted_proxies: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ListenerRecord {
    pub name: String,
    pub port: u16,
    pub protocol: ListenerProtocol,
    /// A name or `*.SUFFIX`, in lower case. Empty matches all hosts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname: String,
    /// The Secrets that the listener may use. Without one, a listener that terminates TLS serves no
    /// route. It still keeps its hosts from the other listeners of its port.
    #[serde(default, skip_serializing_if = "is_default")]
    pub certificates: Vec<ObjectName>,
    /// The [`PolicyRecord`]s for all routes of the listener.
    #[serde(default, skip_serializing_if = "is_default")]
    pub policies: Vec<ObjectName>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ListenerProtocol {
    Http,
    Https,
    Tcp,
    /// Terminates TLS, and routes the connection by its server name.
    Tls,
    /// Routes the connection by its server name, and forwards TLS unchanged.
    Passthrough,
}

/// An HTTPRoute, GRPCRoute, TCPRoute or TLSRoute with at least one accepted parent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRecord {
    /// Creation time in Unix seconds. The older of two equally specific routes wins.
    pub created: i64,
    /// At most one for each listener.
    pub attachments: Vec<Attachment>,
    /// A TCPRoute or TLSRoute has one rule, of which only the splits are used.
    pub rules: Vec<RouteRule>,
    /// The backends of all splits and mirrors, sorted and without duplicates.
    pub backends: Vec<BackendReference>,
    /// Sorted and without duplicates. A TCPRoute or TLSRoute has none.
    #[serde(skip_serializing_if = "is_default")]
    pub services: Vec<ServiceParent>,
}

/// A port of a Kubernetes Service whose requests from transparent pods follow a route. A route in
/// another namespace than the Service's applies only to the pods of that namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceParent {
    pub service: ObjectName,
    pub port: u16,
}

/// The binding of a route to one listener.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Attachment {
    /// The name of the gateway's record.
    pub gateway: ObjectName,
    pub listener: String,
    /// The route's hostnames, intersected with the listener's. Empty for all hosts of the listener.
    #[serde(skip_serializing_if = "is_default")]
    pub hostnames: Vec<String>,
    /// The route's most specific wildcard that covers the listener's hostname. It ranks the route
    /// there. Empty if the route has none, or also names that hostname itself.
    #[serde(skip_serializing_if = "is_default")]
    pub wider_hostname: String,
    /// Whether the hosts deny all requests, because the gateway has no room for the route's
    /// protected rules. Without `hostnames`, this closes the whole listener.
    #[serde(skip_serializing_if = "is_default")]
    pub is_closed: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRule {
    /// The rule applies if any of these matches. Never empty in an HTTPRoute or GRPCRoute. Path
    /// prefixes match whole segments.
    pub matches: Vec<Encoded<v1::HttpMatch>>,
    /// Has no `match`. The `backend` of a split is a [`BackendReference::id`], or empty if the split
    /// has an `error_status`. The servers set each split's `service`.
    pub actions: Encoded<v1::GatewayRoute>,
    /// The [`PolicyRecord`]s that apply on gateways.
    #[serde(skip_serializing_if = "is_default")]
    pub policies: Vec<ObjectName>,
    /// Whether one of `policies` is the rule's own filter. Sidecars cannot apply it, so they fail
    /// the rule's requests.
    #[serde(skip_serializing_if = "is_default")]
    pub has_access_filter: bool,
}

/// One port of a Kubernetes Service. Its endpoints are in the Service's
/// [`ServiceRoute`](super::kubernetes::ServiceRoute).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct BackendReference {
    pub service: ObjectName,
    pub port: u16,
    /// `Http` defers to the protocol of a mesh service.
    pub protocol: PortProtocol,
    /// Only gateways can use a backend with this field.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: Option<Arc<BackendTls>>,
}

/// The settings of a BackendTLSPolicy.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackendTls {
    pub server_name: String,
    /// The names of [`Record::CaBundle`]s in the namespace of the Service.
    pub ca_bundles: Vec<String>,
    pub includes_system_cas: bool,
    /// If one of these two lists has an item, they replace `server_name` in the verification.
    pub dns_names: Vec<String>,
    pub uris: Vec<String>,
}

/// A protobuf message, which is serialized as its encoding in base64.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Encoded<M>(pub M);

/// A stored record without its contents, which may include a private key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecordDigest {
    pub key: RecordKey,
    pub digest: String,
}

/// Creates or replaces a record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecordUpdate {
    pub key: RecordKey,
    /// The operator's hash of `record`. The servers only store it.
    pub digest: String,
    pub record: Arc<Record>,
}

/// Changes that the servers apply atomically.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RecordChanges {
    /// The name of the Kubernetes cluster that all changes belong to.
    pub cluster: String,
    pub updated: Vec<RecordUpdate>,
    pub removed: Vec<RecordKey>,
}

/// The Gateway to which a pod belongs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodGateway {
    pub cluster: String,
    /// The name of the gateway's record.
    pub name: ObjectName,
}

impl PodGateway {
    /// Returns `None` unless `registration` is the operator's registration of a gateway's pod.
    pub fn of(registration: &NodeService) -> Option<Self> {
        let meta = &registration.meta;
        if registration.kind != ServiceKind::ApiGateway || !meta.contains_key(META_POD_UID) {
            return None;
        }
        let field = |key| meta.get(key).cloned().unwrap_or_default();
        let name =
            ObjectName { namespace: field(META_K8S_NAMESPACE), name: field(META_K8S_SERVICE_NAME) };
        Some(Self { cluster: field(META_K8S_CLUSTER), name })
    }
}

impl RecordKind {
    /// Returns the Kubernetes kind.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Secret => "Secret",
            Self::ConfigMap => "ConfigMap",
            Self::GatewayAccessPolicy => "GatewayAccessPolicy",
            Self::Gateway => "Gateway",
            Self::HttpRoute => "HTTPRoute",
            Self::GrpcRoute => "GRPCRoute",
            Self::TcpRoute => "TCPRoute",
            Self::TlsRoute => "TLSRoute",
        }
    }

    /// Returns whether this is a kind of route that forwards whole connections.
    pub fn routes_connections(self) -> bool {
        matches!(self, Self::TcpRoute | Self::TlsRoute)
    }
}

impl ListenerProtocol {
    /// Returns whether connections start with a TLS handshake.
    pub fn has_server_name(self) -> bool {
        matches!(self, Self::Https | Self::Tls | Self::Passthrough)
    }

    pub fn terminates_tls(self) -> bool {
        matches!(self, Self::Https | Self::Tls)
    }

    pub fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Https)
    }

    pub fn can_share_port(self, other: Self) -> bool {
        self == other || self.has_server_name() && other.has_server_name()
    }
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind.as_str(), self.name.namespace, self.name.name)
    }
}

impl Record {
    /// Returns whether the record needs [`CLIENTS_LEVEL`].
    pub fn has_clients(&self) -> bool {
        matches!(self, Self::Gateway(gateway) if !is_default(&gateway.clients))
    }

    fn has_policies(&self) -> bool {
        match self {
            Self::Certificate(_) | Self::CaBundle { .. } => false,
            Self::Gateway(gateway) => gateway.listeners.iter().any(|it| !it.policies.is_empty()),
            Self::Route(route) => {
                route.has_policies() || route.attachments.iter().any(|it| it.is_closed)
            }
            Self::Policy(_) => true,
        }
    }

    fn needs_tls_level(&self) -> bool {
        use ListenerProtocol::{Passthrough, Tls};
        match self {
            Self::Certificate(_) | Self::Policy(_) => false,
            Self::CaBundle { .. } => true,
            Self::Gateway(gateway) => {
                gateway.listeners.iter().any(|it| matches!(it.protocol, Tls | Passthrough))
                    || !gateway.client_validations.is_empty()
                    || gateway.backend_certificate.is_some()
            }
            Self::Route(route) => {
                let mut splits = route.rules.iter().flat_map(|rule| &rule.actions.0.splits);
                route.backends.iter().any(|it| it.tls.is_some())
                    || splits.any(|it| !it.mirrors.is_empty())
            }
        }
    }

    pub fn as_route(&self) -> Option<&RouteRecord> {
        match self {
            Self::Route(route) => Some(route),
            _ => None,
        }
    }
}

impl RecordUpdate {
    /// Returns the feature level of the record's optional parts, if it has any.
    pub fn feature_level(&self) -> Option<u32> {
        let Self { key, record, .. } = self;
        let has_services = record.as_route().is_some_and(|route| !route.services.is_empty());
        let needs_tls_level = key.kind == RecordKind::TlsRoute || record.needs_tls_level();
        record
            .as_route()
            .is_some_and(RouteRecord::has_ranks_or_backoff)
            .then_some(RANKS_AND_BACKOFF_LEVEL)
            .or(has_services.then_some(SERVICE_PARENTS_LEVEL))
            .or(record.has_clients().then_some(CLIENTS_LEVEL))
            .or(record.has_policies().then_some(POLICIES_LEVEL))
            .or(needs_tls_level.then_some(TLS_LEVEL))
    }
}

impl ClientsRecord {
    /// Returns a listener that has only these settings.
    pub fn to_listener(&self) -> v1::GatewayListener {
        let Self { proxy_protocol, trusted_hops, trusted_proxies } = self.clone();
        v1::GatewayListener { proxy_protocol, trusted_hops, trusted_proxies, ..<_>::default() }
    }
}

impl CertificateRecord {
    /// Returns the size that counts against [`MAX_CERTIFICATE_BYTES`].
    pub fn bytes(&self) -> usize {
        self.certificate.len() + self.private_key.expose().len()
    }
}

impl RouteRecord {
    pub fn has_policies(&self) -> bool {
        self.rules.iter().any(|rule| !rule.policies.is_empty())
    }

    fn has_ranks_or_backoff(&self) -> bool {
        let splits = self.rules.iter().flat_map(|rule| &rule.actions.0.splits);
        let mut retries = splits.flat_map(|split| &split.retry);
        retries.any(|retry| retry.backoff_ms > 0 || retry.attempt_timeout_ms > 0)
            || self.attachments.iter().any(|attachment| !attachment.wider_hostname.is_empty())
    }

    /// Removes the parts that need [`RANKS_AND_BACKOFF_LEVEL`].
    pub fn remove_ranks_and_backoff(&mut self) {
        let splits = self.rules.iter_mut().flat_map(|rule| &mut rule.actions.0.splits);
        for retry in splits.flat_map(|split| &mut split.retry) {
            (retry.backoff_ms, retry.attempt_timeout_ms) = (0, 0);
        }
        self.attachments.iter_mut().for_each(|attachment| attachment.wider_hostname.clear());
    }

    /// Estimates how much the route adds to the configuration of `gateway`. Each host has its own
    /// copy of the rules, and each match has its own copy of its rule's actions.
    pub fn bytes_on(&self, gateway: &ObjectName) -> usize {
        let own = self.attachments.iter().filter(|it| it.gateway == *gateway && !it.is_closed);
        let hosts: usize = own.map(|it| it.hostnames.len().max(1)).sum();
        if hosts == 0 {
            return 0;
        }
        let of_tls: usize = self.backends.iter().flat_map(|it| &it.tls).map(|it| it.bytes()).sum();
        let of_backends = 4 * OVERHEAD_BYTES * self.backends.len() + of_tls;
        self.rule_bytes().saturating_mul(hosts).saturating_add(of_backends)
    }

    pub(super) fn rule_bytes(&self) -> usize {
        let of_rule = |rule: &RouteRule| {
            let Encoded(actions) = &rule.actions;
            let of_policies = rule.policies.iter().map(|it| it.namespace.len() + it.name.len());
            let targets: usize = actions.splits.iter().map(|it| 1 + it.mirrors.len()).sum();
            let of_actions =
                actions.encoded_len() + of_policies.sum::<usize>() + OVERHEAD_BYTES * (1 + targets);
            let of_matches: usize = rule.matches.iter().map(|it| it.0.encoded_len()).sum();
            of_matches + of_actions * rule.matches.len().max(1)
        };
        self.rules.iter().map(of_rule).sum::<usize>() + 2 * OVERHEAD_BYTES
    }
}

impl BackendReference {
    /// Returns the ID of the backend's upstream, such as `shop/web:80:http`.
    pub fn id(&self) -> String {
        let Self { service: ObjectName { namespace, name }, port, protocol, tls } = self;
        let suffix = if tls.is_some() { ":tls" } else { "" };
        format!("{namespace}/{name}:{port}:{}{suffix}", protocol.as_str())
    }
}

impl BackendTls {
    /// Returns an upper bound of the size in JSON and in a gateway's configuration.
    pub fn bytes(&self) -> usize {
        let lists = self.ca_bundles.iter().chain(&self.dns_names).chain(&self.uris);
        // JSON escapes some characters of a URI.
        let of_texts: usize = lists.chain([&self.server_name]).map(|it| 2 * it.len() + 4).sum();
        of_texts + 4 * OVERHEAD_BYTES
    }
}

impl<M: Message> Serialize for Encoded<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(self.0.encode_to_vec()))
    }
}

impl<'de, M: Message + Default> Deserialize<'de> for Encoded<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes =
            STANDARD.decode(String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        M::decode(bytes.as_slice()).map(Self).map_err(D::Error::custom)
    }
}
