//! Config entries: cluster-wide settings, identified by kind and name (Consul "Config HTTP API").
//!
//! Each kind is a struct that is declared with the macros in `schema`. The macros also generate the
//! JSON conversion and the field descriptions in [`kinds`]. Request parsing and filter expressions
//! use those descriptions.
//!
//! INVARIANT: serializing a deserialized entry reproduces its bytes. Servers of different versions
//! apply the same log and compare state checksums. A new field must therefore be gated by a feature
//! level, so that it is used only once all servers support it.

#[macro_use]
mod schema;

mod api_gateway;
mod common;
mod defaults;
mod document;
pub mod ext_authz;
mod gateway_options;
mod gateways;
mod jwt;
mod keywords;
pub mod kinds;
mod mesh;
mod permissions;
mod routing;
mod rules;
mod service_intentions;
mod tenancy;
pub mod unapplied;

pub use indexmap::IndexMap;

pub use self::{
    api_gateway::*,
    common::*,
    defaults::*,
    document::hundredths,
    gateway_options::*,
    gateways::*,
    jwt::*,
    keywords::{check_service_protocol, gateway_cipher_suite},
    mesh::*,
    permissions::{
        HttpHeaderPermission, HttpPermission, IntentionPermission, JwtClaim,
        JwtProviderRequirement, JwtRequirement, Permission,
    },
    routing::*,
    service_intentions::*,
};

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::{Map, Value};

use self::{
    kinds::Kind,
    permissions::IntentionsRequest,
    schema::{Schema, is_identical},
};

/// Kind of [`ApiGateway`].
pub const API_GATEWAY: &str = "api-gateway";
/// Kind of [`BoundApiGateway`].
pub const BOUND_API_GATEWAY: &str = "bound-api-gateway";
/// Kind of [`ExportedServices`].
pub const EXPORTED_SERVICES: &str = "exported-services";
/// Kind of [`FileSystemCertificate`].
pub const FILE_SYSTEM_CERTIFICATE: &str = "file-system-certificate";
/// Kind of [`HttpRoute`].
pub const HTTP_ROUTE: &str = "http-route";
/// Kind of [`IngressGateway`].
pub const INGRESS_GATEWAY: &str = "ingress-gateway";
/// Kind of [`InlineCertificate`].
pub const INLINE_CERTIFICATE: &str = "inline-certificate";
/// Kind of [`JwtProvider`].
pub const JWT_PROVIDER: &str = "jwt-provider";
/// Kind of [`MeshConfig`], and the name of its only entry.
pub const MESH: &str = "mesh";
/// Kind of [`ProxyDefaults`].
pub const PROXY_DEFAULTS: &str = "proxy-defaults";
/// Name of the only [`ProxyDefaults`] entry.
pub const GLOBAL: &str = "global";
/// Kind of [`ServiceDefaults`].
pub const SERVICE_DEFAULTS: &str = "service-defaults";
/// Kind of [`ServiceIntentions`].
pub const SERVICE_INTENTIONS: &str = "service-intentions";
/// Kind of [`ServiceResolver`].
pub const SERVICE_RESOLVER: &str = "service-resolver";
/// Kind of [`ServiceRouter`].
pub const SERVICE_ROUTER: &str = "service-router";
/// Kind of [`ServiceSplitter`].
pub const SERVICE_SPLITTER: &str = "service-splitter";
/// Kind of [`TcpRoute`].
pub const TCP_ROUTE: &str = "tcp-route";
/// Kind of [`TerminatingGateway`].
pub const TERMINATING_GATEWAY: &str = "terminating-gateway";

/// Implemented by each struct that represents one kind of config entry.
pub trait EntryKind {
    /// The value of `Kind` on the wire.
    const KIND: &'static str;

    /// Returns the contents of `entry` as this type, or `None` if the entry is of another kind.
    fn from_entry(entry: &ConfigEntry) -> Option<&Self>;
}

/// Declares [`ConfigEntry`] and the methods that treat all kinds alike.
macro_rules! config_entries {
    ($($variant:ident = $kind:ident,)*) => {
        /// A config entry. `Kind` on the wire selects the variant.
        #[derive(Debug, Clone)]
        pub enum ConfigEntry {
            $(
                #[doc = concat!("An entry of kind [`", stringify!($kind), "`].")]
                $variant(Box<$variant>),
            )*
            /// An entry of kind [`SERVICE_INTENTIONS`].
            ServiceIntentions(ServiceIntentions),
            /// An entry that would change if it were converted to a struct, for example because it
            /// has a kind or field from a newer version. Its JSON is kept verbatim and has no
            /// effect on the mesh. [`ConfigEntry::read`] never returns this variant.
            Document(Value),
        }

        $(impl EntryKind for $variant {
            const KIND: &'static str = $kind;

            fn from_entry(entry: &ConfigEntry) -> Option<&Self> {
                match entry {
                    ConfigEntry::$variant(entry) => Some(entry),
                    _ => None,
                }
            }
        }

        impl From<$variant> for ConfigEntry {
            fn from(entry: $variant) -> Self {
                Self::$variant(Box::new(entry))
            }
        })*

        const ALL_KINDS: [Kind; 17] = [
            $(Kind { name: $kind, fields: $variant::FIELDS },)*
            Kind { name: SERVICE_INTENTIONS, fields: IntentionsRequest::FIELDS },
        ];

        impl ConfigEntry {
            /// Returns the entry's kind.
            pub fn kind(&self) -> &str {
                match self {
                    $(Self::$variant(_) => $kind,)*
                    Self::ServiceIntentions(_) => SERVICE_INTENTIONS,
                    Self::Document(document) => text(document, "Kind"),
                }
            }

            /// Returns the entry's name, which is unique within its kind.
            pub fn name(&self) -> &str {
                // COMPAT: Consul's `mesh` entry has no name on the wire.
                if let Self::MeshConfig(_) = self {
                    return MESH;
                }
                match self {
                    $(Self::$variant(entry) => &entry.name,)*
                    Self::ServiceIntentions(entry) => &entry.name,
                    Self::Document(document) => document["Name"].as_str().unwrap_or(MESH),
                }
            }

            /// Returns the value of a `Meta` key.
            pub fn meta(&self, key: &str) -> Option<&str> {
                match self {
                    $(Self::$variant(entry) => entry.meta.get(key).map(String::as_str),)*
                    Self::ServiceIntentions(entry) => entry.meta.get(key).map(String::as_str),
                    Self::Document(document) => document["Meta"][key].as_str(),
                }
            }

            /// Removes `keys` from `Meta`.
            pub fn remove_meta(&mut self, keys: &[&str]) {
                let stays = |key: &String| !keys.contains(&key.as_str());
                match self {
                    $(Self::$variant(entry) => entry.meta.retain(|key, _| stays(key)),)*
                    Self::ServiceIntentions(entry) => entry.meta.retain(|key, _| stays(key)),
                    Self::Document(document) => {
                        if let Some(Value::Object(meta)) = document.get_mut("Meta") {
                            meta.retain(|key, _| stays(key));
                        }
                    }
                }
            }

            /// Sets the Raft indexes of the creation and of the last change.
            pub fn set_indexes(&mut self, create: u64, modify: u64) {
                match self {
                    $(Self::$variant(entry) => {
                        (entry.create_index, entry.modify_index) = (create, modify);
                    })*
                    Self::ServiceIntentions(entry) => {
                        (entry.create_index, entry.modify_index) = (create, modify);
                    }
                    Self::Document(document) => {
                        if let Some(fields) = document.as_object_mut() {
                            fields.insert("CreateIndex".to_owned(), create.into());
                            fields.insert("ModifyIndex".to_owned(), modify.into());
                        }
                    }
                }
            }

            /// Returns the entry as the API serializes it.
            pub fn to_value(&self) -> Value {
                match self {
                    $(Self::$variant(entry) => entry.encode(),)*
                    // Serialization cannot fail: all map keys are strings.
                    Self::ServiceIntentions(_) => serde_json::to_value(self).unwrap_or_default(),
                    Self::Document(document) => document.clone(),
                }
            }

            fn indexes(&self) -> [u64; 2] {
                match self {
                    $(Self::$variant(entry) => [entry.create_index, entry.modify_index],)*
                    Self::ServiceIntentions(entry) => [entry.create_index, entry.modify_index],
                    Self::Document(document) => {
                        ["CreateIndex", "ModifyIndex"].map(|key| u64::decode(&document[key]))
                    }
                }
            }

            /// Converts a document of any kind except intentions, dropping unknown fields.
            fn decode(document: &Value) -> Option<Self> {
                match text(document, "Kind") {
                    $($kind => Some($variant::decode(document).into()),)*
                    _ => None,
                }
            }
        }

        /// INVARIANT: two entries are equal if their JSON is equal in any key order. The state
        /// machine skips a write that equals the stored entry, so all versions must agree on this.
        impl PartialEq for ConfigEntry {
            fn eq(&self, other: &Self) -> bool {
                match (self, other) {
                    $((Self::$variant(a), Self::$variant(b)) => a == b,)*
                    (Self::ServiceIntentions(a), Self::ServiceIntentions(b)) => a == b,
                    _ => self.to_value() == other.to_value(),
                }
            }
        }
    };
}

config_entries! {
    ApiGateway = API_GATEWAY,
    BoundApiGateway = BOUND_API_GATEWAY,
    ExportedServices = EXPORTED_SERVICES,
    FileSystemCertificate = FILE_SYSTEM_CERTIFICATE,
    HttpRoute = HTTP_ROUTE,
    IngressGateway = INGRESS_GATEWAY,
    InlineCertificate = INLINE_CERTIFICATE,
    JwtProvider = JWT_PROVIDER,
    MeshConfig = MESH,
    ProxyDefaults = PROXY_DEFAULTS,
    ServiceDefaults = SERVICE_DEFAULTS,
    ServiceResolver = SERVICE_RESOLVER,
    ServiceRouter = SERVICE_ROUTER,
    ServiceSplitter = SERVICE_SPLITTER,
    TcpRoute = TCP_ROUTE,
    TerminatingGateway = TERMINATING_GATEWAY,
}

impl EntryKind for ServiceIntentions {
    const KIND: &'static str = SERVICE_INTENTIONS;

    fn from_entry(entry: &ConfigEntry) -> Option<&Self> {
        match entry {
            ConfigEntry::ServiceIntentions(entry) => Some(entry),
            _ => None,
        }
    }
}

/// Error returned for an invalid config entry. The messages are Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEntry {
    /// The document has no kind, an unknown field, or a value of the wrong type.
    #[error("{0}")]
    Document(String),
    /// A value is not allowed, or two values conflict.
    #[error("{0}")]
    Rule(String),
    /// Only servers write entries of this kind.
    #[error("Permission denied: only writeable by controller")]
    Controlled,
}

impl ConfigEntry {
    /// Reads and validates an entry from a request or a file. Keys may have any case or be in
    /// `snake_case`, durations may be strings or nanoseconds, and a block may be a list of one.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn read(document: Value) -> Result<Self, InvalidEntry> {
        Self::read_with_tenancy(document).map(|entry| entry.without_tenancy().unwrap_or(entry))
    }

    /// Like [`Self::read`], but keeps `Namespace` and `Partition` in routing targets.
    pub fn read_with_tenancy(document: Value) -> Result<Self, InvalidEntry> {
        let document = document::normalize(document)?;
        let meta = StringMap::decode(&document["Meta"]);
        rules::check_meta(&meta).map_err(InvalidEntry::Rule)?;
        match Self::decode(&document) {
            Some(entry) => {
                rules::check(entry.without_tenancy().as_ref().unwrap_or(&entry))
                    .map_err(InvalidEntry::Rule)?;
                Ok(entry)
            }
            // `decode` returns `None` only for intentions and unknown kinds, and `normalize` has
            // already rejected unknown kinds.
            None => IntentionsRequest::decode(&document).validate().map(Self::ServiceIntentions),
        }
    }

    /// Returns the datacenter and the cluster of the Kubernetes operator that manages this entry.
    pub fn operator(&self) -> Option<(&str, &str)> {
        use crate::contract::{META_K8S_CLUSTER, META_SOURCE_DATACENTER};
        self.meta(META_SOURCE_DATACENTER).zip(self.meta(META_K8S_CLUSTER))
    }

    /// Converts a stored entry to a response. Only intentions are stored in another form.
    pub fn to_written_form(&self) -> Self {
        match self {
            Self::ServiceIntentions(entry) => Self::ServiceIntentions(entry.to_written_form()),
            other => other.clone(),
        }
    }

    /// Returns the Raft index of the creation, or 0 if the entry is not stored.
    pub fn create_index(&self) -> u64 {
        self.indexes()[0]
    }

    /// Returns the Raft index of the last change, or 0 if the entry is not stored.
    pub fn modify_index(&self) -> u64 {
        self.indexes()[1]
    }

    /// Returns the other services of this cluster that a router, splitter, resolver or ingress
    /// gateway sends requests to.
    pub fn destinations(&self) -> BTreeSet<&str> {
        let mut services = BTreeSet::new();
        match self {
            Self::ServiceRouter(router) => {
                let targets = router.routes.iter().filter_map(|route| route.destination.as_ref());
                services.extend(targets.map(|target| target.service.as_str()));
            }
            Self::ServiceSplitter(splitter) => {
                services.extend(splitter.splits.iter().map(|split| split.service.as_str()));
            }
            Self::ServiceResolver(resolver) => {
                let redirect = resolver.redirect.iter().filter(|target| target.peer.is_empty());
                services.extend(redirect.map(|target| target.service.as_str()));
                for failover in resolver.failover.values() {
                    services.insert(failover.service.as_str());
                    let local = failover.targets.iter().filter(|target| target.peer.is_empty());
                    services.extend(local.map(|target| target.service.as_str()));
                }
            }
            Self::IngressGateway(gateway) => {
                let linked = gateway.listeners.iter().flat_map(|listener| &listener.services);
                services.extend(linked.map(|service| service.name.as_str()));
            }
            _ => {}
        }
        services.retain(|name| !matches!(*name, "" | "*") && *name != self.name());
        services
    }
}

/// Converts a stored entry or an API response, without validation. Use [`ConfigEntry::read`] for
/// user input.
impl TryFrom<Value> for ConfigEntry {
    type Error = serde_json::Error;

    fn try_from(mut document: Value) -> Result<Self, Self::Error> {
        if text(&document, "Kind") == SERVICE_INTENTIONS {
            if let Some(fields) = document.as_object_mut() {
                fields.shift_remove("Kind");
            }
            return ServiceIntentions::deserialize(document).map(Self::ServiceIntentions);
        }
        match Self::decode(&document) {
            Some(entry) if is_identical(&entry.to_value(), &document) => Ok(entry),
            _ => Ok(Self::Document(document)),
        }
    }
}

impl From<ConfigEntry> for Value {
    fn from(entry: ConfigEntry) -> Self {
        entry.to_value()
    }
}

impl Serialize for ConfigEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(tag = "Kind")]
        enum Tagged<'a> {
            #[serde(rename = "service-intentions")]
            Intentions(&'a ServiceIntentions),
        }
        match self {
            Self::ServiceIntentions(entry) => Tagged::Intentions(entry).serialize(serializer),
            _ => self.to_value().serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ConfigEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Map::<String, Value>::deserialize(deserializer)?;
        Self::try_from(Value::Object(fields)).map_err(de::Error::custom)
    }
}

/// Reads and validates the L7 permissions of one intention. Accepts the same spellings as
/// [`ConfigEntry::read`].
///
/// # Errors
/// Returns the first problem found.
pub fn read_permissions(
    permissions: Vec<impl Into<Value>>,
) -> Result<Vec<IntentionPermission>, InvalidEntry> {
    let of = &Vec::<Permission>::TYPE;
    let normalized = document::normalize_field("Permissions", of, permissions.into())?;
    let permissions = Vec::<Permission>::decode(&normalized);
    rules::check_permissions(&permissions).map_err(InvalidEntry::Rule)?;
    Ok(permissions.into_iter().map(IntentionPermission::from).collect())
}

/// Normalizes the body of a discovery chain request. [`ChainOverrides::read`] returns a struct.
///
/// # Errors
/// The body has an unknown field or an unknown mesh gateway mode.
pub fn read_overrides(settings: Value) -> Result<Value, InvalidEntry> {
    document::normalize_field("", &ChainOverrides::TYPE, settings)
}

/// Returns a string member of a JSON object, or an empty string.
pub fn text<'a>(document: &'a Value, name: &str) -> &'a str {
    document[name].as_str().unwrap_or_default()
}

/// Returns an array member of a JSON object, or an empty slice.
pub fn list<'a>(document: &'a Value, name: &str) -> &'a [Value] {
    document[name].as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests;
