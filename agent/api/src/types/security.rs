//! The security rules, their stored settings, and the report of `lictor doctor -security`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

/// Path of the endpoint that returns a [`SecurityReport`].
pub const SECURITY_PATH: &str = "/v1/internal/security";
/// Query parameter that adds the violations that refuse no call.
pub const ALL_PARAMETER: &str = "all";
pub const DEFAULT_MESH_GATEWAY: &str = "mesh-gateway";

/// The profile that 0.5.0 stored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    #[default]
    Consul,
    Strict,
}

/// The stored form of the servers' `security` block.
///
/// `profile` and `except` select no rule. They are part of the logs of 0.5.0, and its agents follow
/// them until their own upgrade.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecuritySettings {
    pub profile: Profile,
    pub except: BTreeSet<String>,
    /// The services besides [`DEFAULT_MESH_GATEWAY`] that may be mesh gateways without `mesh:write`.
    pub mesh_gateways: BTreeSet<String>,
}

macro_rules! rules {
    ($($variant:ident = $name:literal, $fix:literal;)*) => {
        /// A security rule. `lictor_mesh::security` has most checks.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rule { $($variant),* }

        impl Rule {
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),* }
            }

            pub fn fix(self) -> &'static str {
                match self { $(Self::$variant => $fix),* }
            }
        }
    };
}

rules! {
    AliasChecks = "alias-checks",
        "register the aliased service first, and use a token with 'service:read' on it";
    AnonymousCatalog = "anonymous-catalog",
        "give the caller a token with 'node:read' and 'service:read'";
    AutoEncryptNames = "auto-encrypt-names",
        "remove the name from auto_encrypt.dns_san, or list its suffix in auto_encrypt.dns_suffixes on the servers";
    DeclaredPorts = "declared-ports",
        "declare the port as a containerPort, in a Service that selects the pod, or in the annotation lictor.dev/inbound-port-ranges";
    DirectAddress = "direct-address",
        "use another address, or turn off DialedDirectly";
    EntryShare = "entry-share",
        "delete unused entries, or use a token with 'mesh:write'";
    EntrySpelling = "entry-spelling",
        "use one spelling everywhere, or a token that may write both";
    EnvoyBootstrap = "envoy-bootstrap",
        "remove the key, or set connect.allow_bootstrap_overrides = true on the proxy's agent";
    EnvoyToken = "envoy-token",
        "start Envoy with -admin-bind if a tool needs its admin port";
    GatewayConditions = "gateway-conditions",
        "remove that target, or let its owner create an allow intention from the forwarding service";
    GatewayJwt = "gateway-jwt",
        "remove that target, or let its owner create an allow intention from the forwarding service";
    GlobalSecrets = "global-secrets",
        "use a token that has 'acl:write' in the primary datacenter";
    GossipKeys = "gossip-keys",
        "use a token with 'keyring:write'";
    InlineKeys = "inline-keys",
        "use a token with 'mesh:write'";
    KeyFiles = "key-files",
        "start the gateway with -key-directory for that file's directory";
    LinkedDestination = "linked-destination",
        "keep the stored Destination in the entry, or use a token with 'mesh:write'";
    LoopbackPorts = "loopback-ports",
        "declare the port as a containerPort, or in the annotation connect-service-port";
    MeshGateways = "mesh-gateways",
        "add the name to security.mesh_gateways on the servers of the primary datacenter, or give its token 'mesh:write'";
    NameSpelling = "name-spelling",
        "use another name, or a token that may write both spellings";
    OptionalAuthorization = "optional-authorization",
        "confirm this with Required = true, or set Arguments.Config.FailureModeAllow = true to admit requests meanwhile";
    PermissiveMode = "permissive-mode",
        "remove MutualTLSMode, or set AllowEnablingPermissiveMutualTLS in the mesh entry";
    PlaintextFallback = "plaintext-fallback",
        "create an intention for the call, or make the destination permissive";
    PlaintextKeys = "plaintext-keys",
        "use TLS for this connection and between agents, or set security.allow_plaintext = true on the servers";
    QuotaShare = "quota-share",
        "delete unused data, or raise the quota on the servers";
    RequiredAuthorization = "required-authorization",
        "keep the stored extension in the entry, or use a token that may write the service's intentions";
    ReservedSuffix = "reserved-suffix",
        "give the token a service rule with this exact name, or use another name";
    ServerNames = "server-names",
        "remove the server's name from the Hosts of the ingress gateway";
    SubsetShare = "subset-share",
        "use fewer subsets, or narrower filters";
    TokenRevocation = "token-revocation",
        "give the proxy a valid token";
    TrustedProxies = "trusted-proxies",
        "list the load balancers' networks in TrustedProxies";
    VerifiedFederation = "verified-federation",
        "set verify_incoming and verify_server_hostname in tls.internal_rpc, or security.allow_plaintext = true, on all servers";
    WildcardLinks = "wildcard-links",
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
    /// Whether calls are certain to be refused. Other violations refuse writes, certificates or
    /// settings, or depend on a proxy's flags.
    pub affects_traffic: bool,
}

/// The exceptions and the violations in one datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct SecurityReport {
    pub settings: SecuritySettings,
    pub servers_allowing_plaintext: Vec<String>,
    pub violations: Vec<Violation>,
    pub server_problems: Vec<ServerProblem>,
    /// The servers whose own findings are missing.
    pub unanswered_servers: Vec<String>,
    pub servers_without_audit_log: Vec<String>,
    /// The IDs of each server's encryption keys. The first one seals.
    pub encryption_keys: BTreeMap<String, Vec<String>>,
    /// Whether the report ended at a size limit or the time limit.
    pub is_truncated: bool,
}

/// A problem with an agent's security settings, or with revocations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServerProblem {
    pub problem: String,
    pub fix: String,
    /// Whether a protection does not apply.
    pub weakens_security: bool,
}

impl Rule {
    /// Returns `problem` with the rule's name and fix.
    pub fn cite(self, problem: &str) -> String {
        format!("{problem} (security rule {}): {}", self.name(), self.fix())
    }

    pub fn violation(self, service: &str, problem: String) -> Violation {
        Violation {
            rule: self.name().to_owned(),
            service: service.to_owned(),
            problem,
            fix: self.fix().to_owned(),
            affects_traffic: false,
        }
    }

    pub fn traffic_violation(self, service: &str, problem: String) -> Violation {
        Violation { affects_traffic: true, ..self.violation(service, problem) }
    }
}

impl SecuritySettings {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the stored profile has `rule`. A client agent of 0.5.0 must keep its rules
    /// while the servers are upgraded before it.
    pub fn profile_has(&self, rule: Rule) -> bool {
        self.profile == Profile::Strict && !self.except.contains(rule.name())
    }

    pub fn lists_mesh_gateway(&self, name: &str) -> bool {
        name == DEFAULT_MESH_GATEWAY || self.mesh_gateways.contains(name)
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
    fn manual_lists_each_rule() {
        let page = std::fs::read_to_string("../../docs/operations/teams.md").unwrap();
        for rule in Rule::ALL {
            assert!(page.contains(&format!("| `{}`", rule.name())), "{rule:?}");
        }
    }
}
