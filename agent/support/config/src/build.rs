//! Builds a [`RuntimeConfig`] from a [`Source`]: applies defaults, resolves legacy key names and
//! validates values.

mod acl;
mod addresses;
mod audit;
mod bootstrap;
mod checks;
mod cluster;
mod dns;
mod fallbacks;
mod gossip_timing;
mod http;
mod limits;
mod log;
mod mesh;
mod security;
mod telemetry;
mod template;
mod tls;
mod ui;
mod vault_ca;
mod watches;

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use lictor_api::contract::{DEFAULT_DATACENTER, DEFAULT_DOMAIN};
use lictor_api::types::{catalog::Locality, session::MIN_TTL};

pub use self::log::facility as syslog_facility;
pub use dns::recursor_host;
pub use template::{AddressRenderer, expand_addresses};

use super::{
    keys::Kind,
    runtime::{self, RuntimeConfig},
    source::{self, Source},
};

/// Default of `check_update_interval`.
const CHECK_UPDATE_INTERVAL: Duration = Duration::from_secs(300);

/// Error returned by `build` and `validate` for an invalid configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A value is out of range or malformed.
    #[error("{key} {problem}")]
    Invalid {
        /// The key as written in configuration files, for example `ports.http`.
        key: String,
        /// The rest of the message, including the rejected value.
        problem: String,
    },
    /// `data_dir` is missing. It is required except with `-dev`.
    #[error("data_dir cannot be empty")]
    DataDir,
    /// The host has several private addresses, so the one to advertise is ambiguous.
    #[error(
        "Multiple private IPv4 addresses found. Please configure one with 'bind' and/or 'advertise'."
    )]
    ManyPrivateAddresses,
    #[error(
        "Multiple IPv6 addresses found: {0:?}. Please configure one with 'bind' and/or 'advertise'."
    )]
    ManyIpv6Addresses(Vec<IpAddr>),
    /// The host has no private address to advertise.
    #[error("No private IPv4 address found. Please configure one with 'bind' and/or 'advertise'.")]
    NoPrivateAddress,
    /// Two or more keys conflict. Holds the full message, which is Consul's where Consul has one.
    #[error("{0}")]
    Conflict(String),
    /// Wraps another error with the location of the offending key.
    #[error("{place}")]
    At {
        /// File, line and column.
        place: String,
        source: Box<ConfigError>,
    },
}

impl ConfigError {
    fn invalid(key: &str, problem: impl Into<String>) -> Self {
        Self::Invalid { key: key.to_owned(), problem: problem.into() }
    }

    /// Returns the offending key, if the error concerns a single key.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Invalid { key, .. } => Some(key),
            _ => None,
        }
    }
}

/// Validates configuration files without starting an agent.
///
/// COMPAT: a partial configuration is valid, so missing required keys get placeholder values. The
/// files still decide whether the agent is validated as a server or as a client.
pub fn validate(
    mut source: Source,
    sources: Vec<PathBuf>,
    render: AddressRenderer,
) -> Result<RuntimeConfig, ConfigError> {
    source.data_dir.get_or_insert_with(|| ".".to_owned());
    if source.bind_addr.is_none() && source.advertise_addr.is_none() {
        let own = "127.0.0.1".to_owned();
        // The agent's real address is unknown here, so add the placeholder to the allowlists.
        for allowed in [&mut source.serf_lan_allowed_cidrs, &mut source.serf_wan_allowed_cidrs] {
            if !allowed.is_empty() {
                allowed.push(own.clone());
            }
        }
        source.bind_addr = Some(own);
    }
    build_with_templates(source, false, sources, render)
}

/// Like [`build_with_templates`], for a generated configuration. An address template is an error.
pub fn build(
    source: Source,
    dev: bool,
    sources: Vec<PathBuf>,
) -> Result<RuntimeConfig, ConfigError> {
    build_with_templates(source, dev, sources, |_| Err("use an address, not a template".to_owned()))
}

/// Builds the runtime configuration. With `dev`, Consul's development defaults apply.
///
/// # Errors
/// Returns the first validation error.
pub fn build_with_templates(
    mut source: Source,
    dev: bool,
    sources: Vec<PathBuf>,
    render: AddressRenderer,
) -> Result<RuntimeConfig, ConfigError> {
    let mut warnings = normalize(&mut source, render)?;
    let server = source.server.unwrap_or(dev);
    let bootstrap_expect = bootstrap::expect(&source, server, dev, &mut warnings)?;
    let data_dir = data_dir(&source, dev)?;
    let advertised = addresses::advertised(&source, dev, &mut warnings)?;
    let bind_addr = advertised.bind;
    let datacenter = datacenter("datacenter", source.datacenter.as_deref(), DEFAULT_DATACENTER)?;
    let primary = source.primary_datacenter.as_deref().filter(|name| !name.is_empty());
    let acl = acl::build(&source.acl)?;
    let auto_encrypt = tls::auto_encrypt(&source.auto_encrypt, server)?;
    let config = RuntimeConfig {
        node_name: node_name(source.node_name.clone())?,
        node_id: source.node_id.clone().filter(|id| !id.is_empty()),
        node_meta: node_meta(source.node_meta.clone())?,
        locality: locality(&source.locality),
        primary_datacenter: self::datacenter("primary_datacenter", primary, &datacenter)?,
        kubernetes_secondaries: kubernetes_secondaries(&source.kubernetes_secondaries)?,
        datacenter,
        domain: domain("domain", source.domain.as_deref().unwrap_or(DEFAULT_DOMAIN))?,
        alt_domain: domain("alt_domain", source.alt_domain.as_deref().unwrap_or_default())?,
        server,
        dev,
        bootstrap_expect,
        snapshots: cluster::snapshots(source.snapshot.as_ref(), data_dir.as_deref())?,
        data_dir: if dev { None } else { data_dir },
        bind_addr,
        advertise_addr: advertised.lan,
        advertise_addr_wan: advertised.wan,
        tagged_addresses: advertised.tagged.clone(),
        listen: addresses::listen(&source, server, dev)?,
        server_port: addresses::required_port("ports.server", source.ports.server, 8300)?,
        serf_lan_bind: cluster::pool_address("serf_lan", source.serf_lan.as_deref(), bind_addr)?,
        serf_lan_port: addresses::required_port("ports.serf_lan", source.ports.serf_lan, 8301)?,
        serf_wan_bind: cluster::pool_address("serf_wan", source.serf_wan.as_deref(), bind_addr)?,
        serf_wan_port: cluster::wan_port(source.ports.serf_wan, server)?,
        join: cluster::join(&source, &mut warnings)?,
        gossip: cluster::gossip(&source, dev, &advertised, &mut warnings)?,
        performance: cluster::performance(&source.performance)?,
        raft: cluster::raft(&source)?,
        autopilot: cluster::autopilot(&source.autopilot)?,
        queries: cluster::queries(&source),
        session_ttl_min: source.session_ttl_min.map_or(MIN_TTL, |d| d.0),
        translate_wan_addrs: source.translate_wan_addrs.unwrap_or(false),
        sidecar_ports: addresses::sidecar_ports(&source.ports)?,
        expose_ports: addresses::expose_ports(&source.ports)?,
        dns: dns::build(&source)?,
        enable_local_script_checks: source.enable_local_script_checks.unwrap_or(false)
            || source.enable_script_checks.unwrap_or(false),
        enable_remote_script_checks: source.enable_script_checks.unwrap_or(false),
        disable_remote_exec: source.disable_remote_exec.unwrap_or(true),
        check_update_interval: source.check_update_interval.map_or(CHECK_UPDATE_INTERVAL, |d| d.0),
        check_output: checks::output(&source)?,
        check_dialing: checks::dialing(&source)?,
        connect: mesh::connect(&source, &auto_encrypt, &acl, &mut warnings)?,
        security: security::build(&source.security, server, &mut warnings)?,
        audit: audit::build(&source, &mut warnings)?,
        kubernetes: mesh::kubernetes(source.kubernetes.as_ref(), &acl)?,
        acl,
        tls: tls::build(&source, server, &auto_encrypt)?,
        auto_encrypt,
        log: log::build(&source, dev)?,
        pid_file: source.pid_file.as_deref().filter(|path| !path.is_empty()).map(PathBuf::from),
        http: http::build(&source)?,
        limits: limits::build(&source.limits)?,
        telemetry: telemetry::build(&source.telemetry, &mut warnings)?,
        pretty_json: dev,
        leave_on_terminate: source.leave_on_terminate.unwrap_or(!server),
        skip_leave_on_interrupt: source.skip_leave_on_interrupt.unwrap_or(server),
        enable_debug: source.enable_debug.unwrap_or(dev),
        ui: ui::build(&source, dev)?,
        services: source.services,
        checks: source.checks,
        watches: watches::build(source.watches)?,
        auto_reload: source.auto_reload_config.unwrap_or(false),
        sources,
        warnings,
    };
    addresses::check_port_conflicts(&config)?;
    let config = mesh::with_secondary_ca_warnings(mesh::with_primary_only_warning(config));
    Ok(tls::with_warnings(config, &source.tls))
}

fn data_dir(source: &Source, dev: bool) -> Result<Option<PathBuf>, ConfigError> {
    let path = source.data_dir.as_deref().filter(|dir| !dir.is_empty()).map(PathBuf::from);
    if path.is_none() && !dev { Err(ConfigError::DataDir) } else { Ok(path) }
}

/// Evaluates address templates and replaces unusable values. Returns the warnings so far.
fn normalize(source: &mut Source, render: AddressRenderer) -> Result<Vec<String>, ConfigError> {
    let mut warnings = warnings(source);
    expand_addresses(source, render, &mut warnings)?;
    fallbacks::apply(source, &mut warnings);
    addresses::widen_pod_listeners(source);
    Ok(warnings)
}

/// Returns warnings about keys that are ignored or deprecated.
fn warnings(source: &Source) -> Vec<String> {
    let mut warnings = Vec::new();
    for row in source.keys_in_use() {
        let key = row.dotted();
        match row.key.kind {
            Kind::Ignored => warnings.push(format!(
                "the configuration key {key:?} has no effect. {}",
                row.key.description()
            )),
            Kind::LegacyAlias { of } if source::is_deprecated_alias(&row) => {
                // Renaming only this key would turn ACLs off.
                let also = if key == "acl_datacenter" { " and \"acl.enabled\"" } else { "" };
                warnings.push(format!("the key {key:?} is deprecated; use {of:?}{also}"));
            }
            _ => {}
        }
    }
    for (key, flag, list) in [
        ("start_join", "-join", &source.start_join),
        ("start_join_wan", "-join-wan", &source.start_join_wan),
    ] {
        if !list.is_empty() {
            let successor = key.replace("start", "retry");
            warnings.push(format!("the key {key:?} ({flag}) is deprecated; use {successor:?}"));
        }
    }
    warnings
}

/// Returns the configured node name, or the hostname if none is configured.
fn node_name(given: Option<String>) -> Result<String, ConfigError> {
    let name = match given.filter(|name| !name.is_empty()) {
        Some(name) => name,
        None => {
            nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).ok_or_else(
                || ConfigError::invalid("node_name", "is not set and the host has no name"),
            )?
        }
    };
    if name.trim().is_empty() {
        return Err(ConfigError::invalid("node_name", "cannot be empty"));
    }
    Ok(name)
}

/// Validates node metadata: at most 64 pairs, keys of up to 128 bytes and values of up to 512
/// bytes. The key prefix `consul-` is reserved.
fn node_meta(meta: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, ConfigError> {
    let invalid = |problem: String| Err(ConfigError::invalid("node_meta", problem));
    if meta.len() > 64 {
        return invalid(format!("has {} pairs; at most 64 are allowed", meta.len()));
    }
    for (key, value) in &meta {
        if key.is_empty() || key.len() > 128 {
            return invalid(format!("key {key:?} must have 1 to 128 bytes"));
        }
        if value.len() > 512 {
            return invalid(format!(
                "value of {key:?} has {} bytes; at most 512 are allowed",
                value.len()
            ));
        }
        if key.starts_with("consul-") {
            return invalid(format!("key {key:?} starts with the reserved prefix 'consul-'"));
        }
    }
    Ok(meta)
}

fn locality(source: &source::LocalitySource) -> Locality {
    Locality {
        region: source.region.clone().unwrap_or_default(),
        zone: source.zone.clone().unwrap_or_default(),
    }
}

fn datacenter(key: &str, given: Option<&str>, default: &str) -> Result<String, ConfigError> {
    let name = given.unwrap_or(default).to_ascii_lowercase();
    let valid = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if name.is_empty() || !name.chars().all(valid) {
        return Err(ConfigError::invalid(
            key,
            format!("{name:?} can only contain lowercase alphanumeric, - or _ characters."),
        ));
    }
    Ok(name)
}

fn kubernetes_secondaries(names: &[String]) -> Result<Vec<String>, ConfigError> {
    names.iter().map(|name| datacenter("kubernetes_secondaries", Some(name), "")).collect()
}

/// Validates a DNS domain and returns it in lowercase, without leading or trailing dots.
fn domain(key: &str, text: &str) -> Result<String, ConfigError> {
    let name = text.trim_matches('.').to_ascii_lowercase();
    let valid = |label: &str| !label.is_empty() && label.len() <= 63;
    if !name.is_empty() && !name.split('.').all(valid) {
        return Err(ConfigError::invalid(key, format!("{text:?} is not a DNS domain")));
    }
    Ok(name)
}

/// Returns whether an address is private: RFC 1918, RFC 6598 or, for IPv6, unique local.
fn is_private(address: &IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_private() || (v4.octets()[0] == 100 && v4.octets()[1] & 0xc0 == 64),
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

#[cfg(test)]
mod tests;
