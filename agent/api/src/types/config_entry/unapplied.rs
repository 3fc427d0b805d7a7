//! The config entry kinds and fields that servers store but that have no effect on traffic.
//!
//! [`TABLE`] is the source of every warning about them: the response header of a write, `doctor`,
//! `explain`, the web UI, admission warnings and the CRD status. Implementing a field means removing
//! it from the table.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    API_GATEWAY, ConfigEntry, EXPORTED_SERVICES, FILE_SYSTEM_CERTIFICATE, HTTP_ROUTE,
    INGRESS_GATEWAY, INLINE_CERTIFICATE, InvalidEntry, JWT_PROVIDER, MeshConfig,
    MeshGatewaySettings, ProxyDefaults, SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER,
    ServiceDefaults, ServiceIntentions, TCP_ROUTE, TERMINATING_GATEWAY, UpstreamSettings,
    schema::{Schema, is_empty},
};
use crate::{contract::META_K8S_CLUSTER, names::prefix};

/// Response header of a successful write, with the entry's [`UnappliedEntry::warning`].
pub const WARNING_HEADER: &str = "x-lictor-warning";
/// Path of the endpoint that returns a [`Report`].
pub const REPORT_PATH: &str = "/v1/internal/unapplied-config";

/// Maximum number of user-chosen names in one warning, which has to fit into a header.
const MAX_NAMES: usize = 5;
/// Maximum length of each name in a warning.
const MAX_NAME_BYTES: usize = 64;

/// A group of config entry settings that lictor stores but does not apply. `consequence` tells the
/// user how traffic behaves instead.
struct Limitation {
    scope: Scope,
    consequence: &'static str,
}

/// The entries or fields that a [`Limitation`] covers.
enum Scope {
    /// All entries of these kinds.
    Kinds(&'static [&'static str]),
    /// Individual fields of `service-defaults`, `proxy-defaults` or `mesh` entries.
    Fields(&'static [Setting]),
    /// Fields that apply only to the sidecars of Kubernetes pods. An entry from a custom resource
    /// is meant for pods, so it gets no warning.
    PodsOnly(&'static [Setting]),
    /// The keys of the opaque `Config` in `proxy-defaults`, except the listed keys.
    ProxyConfigExcept(&'static [&'static str]),
    /// The L7 permissions of an intention's sources.
    Permissions,
}

/// A config entry field that sidecars do not apply. Each variant holds the field's path, which
/// appears in the warning, and a function that returns whether an entry sets the field.
enum Setting {
    Service(&'static str, fn(&ServiceDefaults) -> bool),
    Proxy(&'static str, fn(&ProxyDefaults) -> bool),
    Mesh(&'static str, fn(&MeshConfig) -> bool),
    /// A field below `UpstreamConfig.Defaults` in `service-defaults`.
    Defaults(UpstreamSetting),
    /// A field below `UpstreamConfig.Overrides` in `service-defaults`.
    Overrides(UpstreamSetting),
}

type UpstreamSetting = (&'static str, fn(&UpstreamSettings) -> bool);

use Setting::{Defaults, Mesh, Overrides, Proxy, Service};

const GATEWAY_MODE: UpstreamSetting = ("MeshGateway.Mode", |u| uses_gateway(&u.mesh_gateway));
const CONCURRENT_REQUESTS: UpstreamSetting = ("Limits.MaxConcurrentRequests", |u| {
    u.limits.as_ref().is_some_and(|limits| is_set(&limits.max_concurrent_requests))
});
const PENDING_REQUESTS: UpstreamSetting = ("Limits.MaxPendingRequests", |u| {
    u.limits.as_ref().is_some_and(|limits| is_set(&limits.max_pending_requests))
});
const BALANCE: UpstreamSetting =
    ("BalanceOutboundConnections", |u| is_set(&u.balance_outbound_connections));
const CLUSTER_JSON: UpstreamSetting = ("EnvoyClusterJSON", |u| is_set(&u.envoy_cluster_json));
const LISTENER_JSON: UpstreamSetting = ("EnvoyListenerJSON", |u| is_set(&u.envoy_listener_json));
const CHECK_INTERVAL: UpstreamSetting = ("PassiveHealthCheck.Interval", |u| {
    u.passive_health_check.as_ref().is_some_and(|check| is_set(&check.interval))
});
const PEER: UpstreamSetting = ("Peer", |u| is_set(&u.peer));

const NO_GATEWAYS: &str = "lictor has no gateways";
const NO_PEERING: &str = "lictor has no peering";
const TCP_ONLY: &str = "sidecars proxy TCP and do not see requests";
const NO_ENVOY: &str = "sidecars do not use Envoy's settings";

/// Declares that all config entries of the given kinds have no effect.
const fn whole(kinds: &'static [&'static str], consequence: &'static str) -> Limitation {
    Limitation { scope: Scope::Kinds(kinds), consequence }
}

/// Declares that the given config entry fields have no effect.
const fn fields(settings: &'static [Setting], consequence: &'static str) -> Limitation {
    Limitation { scope: Scope::Fields(settings), consequence }
}

/// All config entry kinds and fields that servers store but that have no effect on traffic.
const TABLE: &[Limitation] = &[
    whole(&[SERVICE_ROUTER], "requests are not routed"),
    whole(&[SERVICE_SPLITTER], "traffic is not split"),
    whole(
        &[SERVICE_RESOLVER],
        "sidecars connect to all healthy instances, without subsets, redirects or failover",
    ),
    whole(
        &[
            API_GATEWAY,
            FILE_SYSTEM_CERTIFICATE,
            HTTP_ROUTE,
            INGRESS_GATEWAY,
            INLINE_CERTIFICATE,
            TCP_ROUTE,
            TERMINATING_GATEWAY,
        ],
        NO_GATEWAYS,
    ),
    whole(&[EXPORTED_SERVICES], NO_PEERING),
    whole(&[JWT_PROVIDER], "sidecars do not verify JWTs"),
    Limitation { scope: Scope::Permissions, consequence: "are denied" },
    fields(
        &[
            Service("EnvoyExtensions", |e| is_set(&e.envoy_extensions)),
            Proxy("EnvoyExtensions", |e| is_set(&e.envoy_extensions)),
        ],
        "traffic passes without the extensions",
    ),
    fields(
        &[
            Service("Expose.Checks", |e| e.expose.checks),
            Proxy("Expose.Checks", |e| e.expose.checks),
        ],
        "agents expose checks only if the proxy's registration asks for it",
    ),
    Limitation {
        scope: Scope::PodsOnly(&[
            Service("MutualTLSMode", |e| !is_strict(&e.mutual_tls_mode)),
            Proxy("MutualTLSMode", |e| !is_strict(&e.mutual_tls_mode)),
            Mesh("AllowEnablingPermissiveMutualTLS", |e| e.allow_enabling_permissive_mutual_tls),
        ]),
        consequence: "other sidecars always require mTLS",
    },
    fields(
        &[
            Service("MeshGateway.Mode", |e| uses_gateway(&e.mesh_gateway)),
            Proxy("MeshGateway.Mode", |e| uses_gateway(&e.mesh_gateway)),
        ],
        NO_GATEWAYS,
    ),
    fields(&[Defaults(GATEWAY_MODE)], NO_GATEWAYS),
    fields(&[Overrides(GATEWAY_MODE)], NO_GATEWAYS),
    fields(
        &[
            Service("Destination", |e| is_set(&e.destination)),
            Service("ExternalSNI", |e| is_set(&e.external_sni)),
        ],
        "sidecars do not route to external services",
    ),
    fields(
        &[
            Service("LocalRequestTimeoutMs", |e| is_set(&e.local_request_timeout_ms)),
            Service("MaxRequestHeadersKB", |e| is_set(&e.max_request_headers_kb)),
            Defaults(CONCURRENT_REQUESTS),
            Defaults(PENDING_REQUESTS),
            Overrides(CONCURRENT_REQUESTS),
            Overrides(PENDING_REQUESTS),
        ],
        TCP_ONLY,
    ),
    fields(
        &[
            Service("BalanceInboundConnections", |e| is_set(&e.balance_inbound_connections)),
            Defaults(BALANCE),
            Defaults(CLUSTER_JSON),
            Defaults(LISTENER_JSON),
            Overrides(BALANCE),
            Overrides(CLUSTER_JSON),
            Overrides(LISTENER_JSON),
        ],
        NO_ENVOY,
    ),
    fields(
        &[Defaults(CHECK_INTERVAL), Overrides(CHECK_INTERVAL)],
        "sidecars count failures as they happen",
    ),
    fields(&[Defaults(PEER), Overrides(PEER)], NO_PEERING),
    fields(
        &[Proxy("AccessLogs", |e| is_set(&e.access_logs))],
        "sidecars write their own access log",
    ),
    Limitation {
        scope: Scope::ProxyConfigExcept(&[
            "bind_address",
            "bind_port",
            "envoy_prometheus_bind_addr",
            "handshake_timeout_ms",
            "local_connect_timeout_ms",
            "local_idle_timeout_ms",
            "local_service_address",
            "max_inbound_connections",
            // `protocol` has an effect: it determines which other config entries the servers
            // accept.
            "protocol",
        ]),
        consequence: "sidecars ignore unknown keys",
    },
    fields(&[Mesh("TLS", |e| is_set(&e.tls))], "sidecars always use TLS 1.3"),
    fields(&[Mesh("HTTP", |e| is_set(&e.http))], TCP_ONLY),
    fields(&[Mesh("Peering", |e| is_set(&e.peering))], NO_PEERING),
    fields(&[Mesh("ValidateClusters", |e| e.validate_clusters)], NO_ENVOY),
];

/// Returns whether a field contains anything other than zero values.
fn is_set(field: &impl Schema) -> bool {
    !is_empty(&field.encode())
}

fn is_strict(mutual_tls_mode: &str) -> bool {
    matches!(mutual_tls_mode, "" | "strict")
}

fn uses_gateway(settings: &MeshGatewaySettings) -> bool {
    !matches!(settings.mode.as_str(), "" | "none")
}

/// The config entry kinds and stored entries that have no effect on traffic, in whole or in part.
/// Returned by the endpoint at [`REPORT_PATH`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    /// The kinds whose entries have no effect at all, whether or not any is stored.
    pub kinds: Vec<UnappliedKind>,
    /// The stored entries that the caller may read and that are not fully applied.
    pub entries: Vec<UnappliedEntry>,
}

/// A kind whose entries have no effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnappliedKind {
    /// The name of the kind.
    pub kind: String,
    /// The warning for any config entry of this kind.
    pub warning: String,
}

/// An entry that is stored but not fully applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnappliedEntry {
    /// The entry's kind.
    pub kind: String,
    /// The entry's name.
    pub name: String,
    /// True if only some fields of the entry have no effect. False if the whole entry has no
    /// effect.
    pub partial: bool,
    /// The unapplied settings and their consequences, as one line of printable ASCII.
    pub warning: String,
}

/// Returns the kinds whose entries have no effect at all.
pub fn kinds() -> Vec<UnappliedKind> {
    let mut unapplied = Vec::new();
    for limitation in TABLE {
        let Scope::Kinds(kinds) = limitation.scope else { continue };
        unapplied.extend(kinds.iter().map(|kind| UnappliedKind {
            kind: (*kind).to_owned(),
            warning: limitation.kind_warning(kind),
        }));
    }
    unapplied
}

impl ConfigEntry {
    /// Describes the settings that have no effect. Returns `None` if all settings apply.
    pub fn unapplied(&self) -> Option<UnappliedEntry> {
        let (mut warnings, mut partial) = (Vec::new(), true);
        for limitation in TABLE {
            let Some(warning) = limitation.warning(self) else { continue };
            partial &= !matches!(limitation.scope, Scope::Kinds(_));
            warnings.push(warning);
        }
        (!warnings.is_empty()).then(|| UnappliedEntry {
            kind: self.kind().to_owned(),
            name: self.name().to_owned(),
            partial,
            warning: warnings.join("; "),
        })
    }

    /// Rejects an Envoy extension that is marked `Required`. Such extensions often authorize
    /// requests, so a warning would not be enough.
    ///
    /// This is not part of [`Self::read`], because entries that are already stored must still be
    /// read and deleted.
    ///
    /// # Errors
    /// [`InvalidEntry::Rule`] names the extension.
    pub fn check_required_extensions(&self) -> Result<(), InvalidEntry> {
        let extensions = match self {
            Self::ServiceDefaults(entry) => &entry.envoy_extensions,
            Self::ProxyDefaults(entry) => &entry.envoy_extensions,
            _ => return Ok(()),
        };
        let Some(position) = extensions.iter().position(|extension| extension.required) else {
            return Ok(());
        };
        Err(InvalidEntry::Rule(format!(
            "EnvoyExtensions[{position}] (\"{}\") is Required, but lictor's sidecar cannot run \
             Envoy extensions and would let traffic through without it; remove the extension, or \
             set Required to false to store it without effect",
            printable(&extensions[position].name)
        )))
    }
}

impl Limitation {
    fn kind_warning(&self, kind: &str) -> String {
        format!("{kind} entries are stored but not applied: {}", self.consequence)
    }

    fn warning(&self, entry: &ConfigEntry) -> Option<String> {
        let fields: Vec<String> = match (&self.scope, entry) {
            (Scope::Kinds(kinds), _) => {
                return kinds.contains(&entry.kind()).then(|| self.kind_warning(entry.kind()));
            }
            (Scope::Permissions, ConfigEntry::ServiceIntentions(entry)) => {
                return self.permissions_warning(entry);
            }
            (Scope::PodsOnly(settings), _) if entry.meta(META_K8S_CLUSTER).is_none() => {
                let path = settings.iter().find(|field| field.is_unapplied(entry))?.path();
                return Some(format!(
                    "{path} applies only to Kubernetes pods: {}",
                    self.consequence
                ));
            }
            (Scope::Fields(settings), _) => settings
                .iter()
                .filter(|field| field.is_unapplied(entry))
                .map(Setting::path)
                .collect(),
            (Scope::ProxyConfigExcept(applied), ConfigEntry::ProxyDefaults(entry)) => {
                let others = entry.config.keys().filter(|key| !applied.contains(&key.as_str()));
                others.map(|key| format!("Config.{}", printable(key))).collect()
            }
            _ => return None,
        };
        let verb = match fields.len() {
            0 => return None,
            1 => "is",
            _ => "are",
        };
        Some(format!("{} {verb} stored but not applied: {}", listed(&fields), self.consequence))
    }

    fn permissions_warning(&self, entry: &ServiceIntentions) -> Option<String> {
        let sources = entry.sources.iter().filter(|source| !source.permissions.is_empty());
        let sources: BTreeSet<String> = sources.map(|source| printable(&source.name)).collect();
        (!sources.is_empty()).then(|| {
            format!(
                "L7 permissions are stored but not applied: all connections from {} to {} {}",
                listed(&Vec::from_iter(sources)),
                printable(&entry.name),
                self.consequence
            )
        })
    }
}

impl Setting {
    fn path(&self) -> String {
        match self {
            Service(path, _) | Proxy(path, _) | Mesh(path, _) => (*path).to_owned(),
            Defaults((path, _)) => format!("UpstreamConfig.Defaults.{path}"),
            Overrides((path, _)) => format!("UpstreamConfig.Overrides.{path}"),
        }
    }

    fn is_unapplied(&self, entry: &ConfigEntry) -> bool {
        match (self, entry) {
            (Service(_, test), ConfigEntry::ServiceDefaults(entry)) => test(entry),
            (Proxy(_, test), ConfigEntry::ProxyDefaults(entry)) => test(entry),
            (Mesh(_, test), ConfigEntry::MeshConfig(entry)) => test(entry),
            (Defaults((_, test)), ConfigEntry::ServiceDefaults(entry)) => {
                entry.upstream_config.iter().flat_map(|config| &config.defaults).any(test)
            }
            (Overrides((_, test)), ConfigEntry::ServiceDefaults(entry)) => {
                entry.upstream_config.iter().flat_map(|config| &config.overrides).any(test)
            }
            _ => false,
        }
    }
}

/// Joins up to `MAX_NAMES` names with commas. Any further names are summarized as "and N more".
fn listed(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{} and {} more", first.join(", "), rest.len())
        }
        _ => names.join(", "),
    }
}

/// Shortens and escapes a user-chosen name, so that it is safe in headers and terminals.
fn printable(name: &str) -> String {
    prefix(name, MAX_NAME_BYTES).escape_default().to_string()
}

#[cfg(test)]
mod tests;
