//! Detects insecure settings and explains how to fix them.
//!
//! lictor keeps Consul's permissive defaults so that tutorials work, and warns about them instead.
//! Listeners on loopback addresses cause no warnings. Neither does an agent started with `-dev`,
//! which is meant for experiments.
//!
//! This module performs no I/O.

use std::{
    fmt::{self, Formatter},
    net::{IpAddr, SocketAddr},
};

use lictor_config::RuntimeConfig;

/// A setting that grants access to any client that can reach the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurityWarning {
    /// A stable identifier, for example `gossip`.
    pub name: &'static str,
    /// Describes the exposure.
    pub open: String,
    /// Describes the fix, with configuration keys and values.
    pub close: String,
}

impl fmt::Display for SecurityWarning {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}; to fix this, {}", self.open, self.close)
    }
}

/// Returns the security warnings for a configuration. `gossip_is_encrypted` is passed separately,
/// because the gossip key may exist only in the data directory.
pub fn security_warnings(
    config: &RuntimeConfig,
    gossip_is_encrypted: bool,
) -> Vec<SecurityWarning> {
    if config.dev {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    warnings.extend(gossip_warning(config, gossip_is_encrypted));
    warnings.extend(server_rpc_warning(config));
    warnings.extend(client_listener_warnings(config));
    warnings.extend(script_check_warning(config));
    warnings.extend(remote_exec_warning(config));
    warnings.extend(intention_warning(config));
    warnings
}

fn gossip_warning(config: &RuntimeConfig, is_encrypted: bool) -> Option<SecurityWarning> {
    if is_loopback(config.serf_lan_bind) {
        return None;
    }
    let port = config.serf_lan_port;
    let (open, close) = if !is_encrypted {
        (
            format!(
                "gossip is not encrypted: anyone with access to port {port} can read it and join \
                 the cluster"
            ),
            "give every agent the same key in encrypt (lictor keygen generates one)",
        )
    } else if !config.gossip.verify_incoming {
        (
            format!(
                "gossip in plain text is accepted: anyone with access to port {port} can join \
                 the cluster"
            ),
            "set encrypt_verify_incoming to true",
        )
    } else {
        return None;
    };
    Some(SecurityWarning { name: "gossip", open, close: close.to_owned() })
}

fn server_rpc_warning(config: &RuntimeConfig) -> Option<SecurityWarning> {
    let rpc = &config.tls.internal_rpc;
    if is_loopback(config.bind_addr) {
        return None;
    }
    let (open, close) = if config.server && !rpc.verify_incoming {
        (
            format!(
                "server RPC accepts connections without a certificate: anyone with access to \
                 port {} can impersonate an agent of the cluster",
                config.server_port
            ),
            "set verify_incoming and verify_outgoing in tls.internal_rpc, with ca_file, cert_file and \
             key_file (lictor tls creates them)",
        )
    } else if !rpc.verify_outgoing {
        (
            "servers are not verified: anyone between this agent and a server can read and \
             modify their traffic"
                .to_owned(),
            "set verify_outgoing in tls.internal_rpc, with ca_file (lictor tls creates one)",
        )
    } else if config.server && !config.tls.verify_server_hostname {
        (
            "server names are not verified: a server of one datacenter can impersonate a server \
             of another"
                .to_owned(),
            "set verify_server_hostname in tls.internal_rpc",
        )
    } else {
        return None;
    };
    Some(SecurityWarning { name: "server_rpc", open, close: close.to_owned() })
}

/// Warns about client listeners on non-loopback addresses that accept unauthenticated requests.
fn client_listener_warnings(config: &RuntimeConfig) -> Vec<SecurityWarning> {
    if requires_token(config) {
        return Vec::new();
    }
    let (listen, tls) = (&config.listen, &config.tls);
    [
        ("http", "HTTP", &listen.http[..], "can read and change everything", false),
        (
            "https",
            "HTTPS",
            &listen.https[..],
            "can read and change everything",
            tls.https.verify_incoming,
        ),
        ("grpc", "gRPC", &listen.grpc[..], "can get certificates for any service", false),
        (
            "grpc_tls",
            "gRPC-TLS",
            &listen.grpc_tls[..],
            "can get certificates for any service",
            tls.grpc.verify_incoming,
        ),
        ("dns", "DNS", &listen.dns[..], "can read the catalog", false),
    ]
    .into_iter()
    .filter(|(.., requires_certificate)| !requires_certificate)
    .filter_map(|(name, protocol, addresses, can, _)| {
        let at = non_loopback_addresses(addresses)?;
        Some(SecurityWarning {
            name,
            open: format!("{protocol} requires no credentials on {at}: anyone with access to it {can}"),
            close: format!(
                "set acl.enabled to true and acl.default_policy to deny, or set addresses.{name} to \
                 a loopback address"
            ),
        })
    })
    .collect()
}

fn script_check_warning(config: &RuntimeConfig) -> Option<SecurityWarning> {
    let listen = &config.listen;
    let http: Vec<SocketAddr> = listen.http.iter().chain(&listen.https).copied().collect();
    let at = non_loopback_addresses(&http).filter(|_| config.enable_remote_script_checks)?;
    Some(SecurityWarning {
        name: "script_checks",
        open: format!(
            "script checks are accepted through the HTTP API on {at}: anyone allowed to register \
             a check can run commands on this machine"
        ),
        close:
            "set enable_local_script_checks instead of enable_script_checks, or addresses.http and \
                addresses.https to a loopback address"
                .to_owned(),
    })
}

/// Warns if remote execution is enabled without ACLs. Commands arrive through any agent of the
/// cluster, so listening only on loopback does not protect this agent.
fn remote_exec_warning(config: &RuntimeConfig) -> Option<SecurityWarning> {
    if config.disable_remote_exec || requires_token(config) {
        return None;
    }
    let open = "anyone with access to the HTTP API of any agent can run commands on this machine \
         (lictor exec)";
    let close =
        "set disable_remote_exec to true, or acl.enabled to true and acl.default_policy to deny";
    Some(SecurityWarning { name: "remote_exec", open: open.to_owned(), close: close.to_owned() })
}

fn intention_warning(config: &RuntimeConfig) -> Option<SecurityWarning> {
    let is_open = config.server && config.connect.enabled && config.connect.default_allow;
    is_open.then(|| SecurityWarning {
        name: "intentions",
        open: "connections that no intention matches are allowed: every service in the mesh can \
             reach every other"
            .to_owned(),
        close: "set default_intention_policy to deny".to_owned(),
    })
}

/// Returns whether ACLs deny requests without a token by default.
fn requires_token(config: &RuntimeConfig) -> bool {
    config.acl.enabled && !config.acl.default_allow
}

/// Returns the non-loopback addresses as a comma-separated list, or `None` if there are none.
fn non_loopback_addresses(addresses: &[SocketAddr]) -> Option<String> {
    let reached = addresses.iter().filter(|address| !is_loopback(address.ip()));
    let texts: Vec<String> = reached.map(ToString::to_string).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

fn is_loopback(ip: IpAddr) -> bool {
    ip.to_canonical().is_loopback()
}

#[cfg(test)]
mod tests;
