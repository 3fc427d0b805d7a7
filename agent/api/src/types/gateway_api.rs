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
/// Added for each route, split and host, which need far more memory than their encoded size.
const OVERHEAD_BYTES: usize = 128;

/// The namespace and name of a Kubernetes object.
pub type ObjectName = RouteName;

/// The kind of Kubernetes object behind a record. A record refers only to earlier kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RecordKind {
    Secret,
    /// Also the `ExternalAuth` filter of a route's rule.
    GatewayAccessPolicy,
    Gateway,
    #[serde(rename = "HTTPRoute")]
    HttpRoute,
    #[serde(rename = "GRPCRoute")]
    GrpcRoute,
    #[serde(rename = "TCPRoute")]
    TcpRoute,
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
    /// The accepted listeners. Those on one port have the same protocol and different hostnames.
    pub listeners: Vec<ListenerRecord>,
    #[serde(skip_serializing_if = "is_default")]
    pub clients: ClientsRecord,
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
    /// The Secrets that the listener may use. An HTTPS listener without one serves no route, but
    /// still keeps its hosts from the other listeners of its port.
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
}

/// An HTTPRoute, GRPCRoute or TCPRoute with at least one accepted parent.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRecord {
    /// Creation time in Unix seconds. The older of two equally specific routes wins.
    pub created: i64,
    /// At most one for each listener.
    pub attachments: Vec<Attachment>,
    /// A TCPRoute has one rule, of which only the splits are used.
    pub rules: Vec<RouteRule>,
    /// The backends of all splits, sorted and without duplicates.
    pub backends: Vec<BackendReference>,
    /// Sorted and without duplicates. A TCPRoute has none.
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
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteRule {
    /// The rule applies if any of these matches. Never empty, except in a TCPRoute. Path prefixes
    /// match whole segments.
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
            Self::GatewayAccessPolicy => "GatewayAccessPolicy",
            Self::Gateway => "Gateway",
            Self::HttpRoute => "HTTPRoute",
            Self::GrpcRoute => "GRPCRoute",
            Self::TcpRoute => "TCPRoute",
        }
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
            Self::Certificate(_) => false,
            Self::Gateway(gateway) => gateway.listeners.iter().any(|it| !it.policies.is_empty()),
            Self::Route(route) => route.rules.iter().any(|it| !it.policies.is_empty()),
            Self::Policy(_) => true,
        }
    }

    pub fn as_route(&self) -> Option<&RouteRecord> {
        match self {
            Self::Route(route) => Some(route),
            Self::Certificate(_) | Self::Gateway(_) | Self::Policy(_) => None,
        }
    }

    /// Returns the feature level of the record's optional parts, if it has any.
    pub fn feature_level(&self) -> Option<u32> {
        let has_services = self.as_route().is_some_and(|route| !route.services.is_empty());
        has_services
            .then_some(SERVICE_PARENTS_LEVEL)
            .or(self.has_clients().then_some(CLIENTS_LEVEL))
            .or(self.has_policies().then_some(POLICIES_LEVEL))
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
    /// Estimates how much the route adds to the configuration of `gateway`. Each host has its own
    /// copy of the rules, and each match has its own copy of its rule's actions.
    pub fn bytes_on(&self, gateway: &ObjectName) -> usize {
        let own = self.attachments.iter().filter(|it| it.gateway == *gateway);
        let hosts: usize = own.map(|it| it.hostnames.len().max(1)).sum();
        let of_backends = 4 * OVERHEAD_BYTES * self.backends.len();
        self.rule_bytes().saturating_mul(hosts).saturating_add(of_backends)
    }

    pub(super) fn rule_bytes(&self) -> usize {
        let of_rule = |rule: &RouteRule| {
            let Encoded(actions) = &rule.actions;
            let of_policies = rule.policies.iter().map(|it| it.namespace.len() + it.name.len());
            let of_actions = actions.encoded_len()
                + of_policies.sum::<usize>()
                + OVERHEAD_BYTES * (1 + actions.splits.len());
            let of_matches: usize = rule.matches.iter().map(|it| it.0.encoded_len()).sum();
            of_matches + of_actions * rule.matches.len().max(1)
        };
        self.rules.iter().map(of_rule).sum::<usize>() + 2 * OVERHEAD_BYTES
    }
}

impl BackendReference {
    /// Returns the ID of the backend's upstream, such as `shop/web:80:http`.
    pub fn id(&self) -> String {
        let protocol = self.protocol.as_str();
        format!("{}/{}:{}:{protocol}", self.service.namespace, self.service.name, self.port)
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
