//! The security profile, its rules, and the report of `lictor doctor -security`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

/// Path of the endpoint that returns a [`SecurityReport`].
pub const SECURITY_PATH: &str = "/v1/internal/security";
/// Query parameter that adds the violations without an effect on traffic, and the recent requests.
pub const ALL_PARAMETER: &str = "all";
/// The query for callers that need only the settings. It skips the search and the other servers.
pub const SETTINGS_QUERY: &[(&str, &str)] = &[("own", ""), ("stale", "")];
pub const DEFAULT_MESH_GATEWAY: &str = "mesh-gateway";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    #[default]
    Consul,
    Strict,
}

/// The `security` block of the servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecuritySettings {
    pub profile: Profile,
    /// The names of the lifted rules. A newer server may store names that this version lacks.
    pub except: BTreeSet<String>,
    /// The services besides [`DEFAULT_MESH_GATEWAY`] that may be mesh gateways without `mesh:write`.
    pub mesh_gateways: BTreeSet<String>,
}

macro_rules! rules {
    ($($variant:ident = $name:literal, $profile:ident, $fix:literal;)*) => {
        /// A rule of a profile. `lictor_mesh::security` has most checks.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rule { $($variant),* }

        impl Rule {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),* }
            }

            /// Returns the weakest profile that has the rule.
            pub fn profile(self) -> Profile {
                match self { $(Self::$variant => Profile::$profile),* }
            }

            pub fn fix(self) -> &'static str {
                match self { $(Self::$variant => $fix),* }
            }
        }
    };
}

rules! {
    GatewayJwt = "gateway-jwt", Consul,
        "remove that target, or let its owner create an allow intention from the forwarding service";
    LinkedDestination = "linked-destination", Consul,
        "keep the stored Destination in the entry, or use a token with 'mesh:write'";
    NameSpelling = "name-spelling", Consul,
        "use another name, or a token that may write both spellings";
    SubsetShare = "subset-share", Consul,
        "use fewer subsets, or narrower filters";
    AliasChecks = "alias-checks", Strict,
        "register the aliased service first, and use a token with 'service:read' on it";
    AnonymousCatalog = "anonymous-catalog", Strict,
        "give the caller a token with 'node:read' and 'service:read'";
    AutoEncryptNames = "auto-encrypt-names", Strict,
        "remove the name from auto_encrypt.dns_san, or list its suffix in auto_encrypt.dns_suffixes on the servers";
    DeclaredPorts = "declared-ports", Strict,
        "declare the port as a containerPort, or in a Service that selects the pod";
    DirectAddress = "direct-address", Strict,
        "use another address, or turn off DialedDirectly";
    EntryShare = "entry-share", Strict,
        "delete unused entries, or use a token with 'mesh:write'";
    EntrySpelling = "entry-spelling", Strict,
        "use one spelling everywhere, or a token that may write both";
    EnvoyBootstrap = "envoy-bootstrap", Strict,
        "remove the key, or start lictor connect envoy with -allow-bootstrap-overrides";
    EnvoyToken = "envoy-token", Strict,
        "restart Envoy once the rule applies, with -admin-bind if a tool needs its admin port";
    GatewayConditions = "gateway-conditions", Strict,
        "remove that target, or let its owner create an allow intention from the forwarding service";
    GlobalSecrets = "global-secrets", Strict,
        "use a token that has 'acl:write' in the primary datacenter";
    GossipKeys = "gossip-keys", Strict,
        "use a token with 'keyring:write'";
    InlineKeys = "inline-keys", Strict,
        "use a token with 'mesh:write'";
    KeyFiles = "key-files", Strict,
        "start the gateway with -key-directory for that file's directory";
    LoopbackPorts = "loopback-ports", Strict,
        "declare the port as a containerPort, or in the annotation connect-service-port";
    MeshGateways = "mesh-gateways", Strict,
        "add the name to security.mesh_gateways on the servers, or give its token 'mesh:write'";
    OptionalAuthorization = "optional-authorization", Strict,
        "set Required = true on the extension";
    PermissiveMode = "permissive-mode", Strict,
        "remove MutualTLSMode, or set AllowEnablingPermissiveMutualTLS in the mesh entry";
    PlaintextFallback = "plaintext-fallback", Strict,
        "create an intention for the call, or make the destination permissive";
    PlaintextKeys = "plaintext-keys", Strict,
        "use TLS for this connection and between agents";
    QuotaShare = "quota-share", Strict,
        "delete unused data, or raise the quota on the servers";
    RequiredAuthorization = "required-authorization", Strict,
        "keep the stored extension in the entry, or use a token that may write the service's intentions";
    ReservedSuffix = "reserved-suffix", Strict,
        "give the token a service rule with this exact name, or use another name";
    ServerNames = "server-names", Strict,
        "remove the server's name from the Hosts of the ingress gateway";
    TokenRevocation = "token-revocation", Strict,
        "give the proxy a valid token";
    TrustedProxies = "trusted-proxies", Strict,
        "list the load balancers' networks in TrustedProxies";
    VerifiedFederation = "verified-federation", Strict,
        "set verify_incoming and verify_server_hostname in tls.internal_rpc on all servers";
    WildcardLinks = "wildcard-links", Strict,
        "name the service in the terminating-gateway entry, or use another address";
}

/// A request or a stored record that breaks a rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Violation {
    pub rule: String,
    pub service: String,
    pub problem: String,
    pub fix: String,
    /// False if only another profile, or one without an exception, would apply the rule.
    pub is_enforced: bool,
    /// Whether the rule refuses calls. Other rules refuse writes or certificates.
    pub affects_traffic: bool,
    /// For a request, the time since its last occurrence.
    pub age_seconds: Option<u64>,
}

/// The profile and the violations in one datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecurityReport {
    pub settings: SecuritySettings,
    pub violations: Vec<Violation>,
    pub server_problems: Vec<ServerProblem>,
    /// The period for which all servers have recorded requests.
    pub observed_seconds: u64,
    /// The servers whose settings and recent requests are missing.
    pub unanswered_servers: Vec<String>,
    pub servers_without_audit_log: Vec<String>,
    /// The IDs of each server's encryption keys. The first one seals.
    pub encryption_keys: BTreeMap<String, Vec<String>>,
    /// Whether the report ended at a size limit or the time limit.
    pub is_truncated: bool,
}

/// A server whose configuration does not fit the profile in effect, or a problem with revocations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerProblem {
    pub problem: String,
    pub fix: String,
    /// Whether a requested rule does not apply.
    pub weakens_security: bool,
}

impl Rule {
    /// Returns `problem` with the rule's name and fix.
    pub fn cite(self, problem: &str) -> String {
        format!("{problem} (security rule {}): {}", self.name(), self.fix())
    }
}

impl SecuritySettings {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub fn is_strict(&self) -> bool {
        self.profile == Profile::Strict
    }

    pub fn enforces(&self, rule: Rule) -> bool {
        rule.profile() == Profile::Consul || self.is_strict() && !self.except.contains(rule.name())
    }

    pub fn lists_mesh_gateway(&self, name: &str) -> bool {
        name == DEFAULT_MESH_GATEWAY || self.mesh_gateways.contains(name)
    }

    pub fn violation(&self, rule: Rule, service: &str, problem: String) -> Violation {
        Violation {
            rule: rule.name().to_owned(),
            service: service.to_owned(),
            problem,
            fix: rule.fix().to_owned(),
            is_enforced: self.enforces(rule),
            ..Violation::default()
        }
    }

    pub fn traffic_violation(&self, rule: Rule, service: &str, problem: String) -> Violation {
        Violation { affects_traffic: true, ..self.violation(rule, service, problem) }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Consul => "consul",
            Self::Strict => "strict",
        })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (security rule {}): {}", self.problem, self.rule, self.fix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manual_lists_each_rule_with_its_profile() {
        let page = std::fs::read_to_string("../../docs/operations/teams.md").unwrap();
        for rule in Rule::ALL {
            let profile = if rule.profile() == Profile::Strict { "strict" } else { "both" };
            assert!(page.contains(&format!("| `{}` | {profile} |", rule.name())), "{rule:?}");
        }
    }
}
