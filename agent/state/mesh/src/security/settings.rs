//! Checks the proxy settings that the security rules restrict for every token.

use std::path::{Component, Path, PathBuf};

use lictor_api::{
    mesh::v1,
    types::{
        config_entry::{
            ConfigEntry, ListenerClients,
            ext_authz::{EXT_AUTHZ, failure_mode_allow},
        },
        security::{Rule, Violation},
    },
};
use lictor_core::state::State;

use crate::permissive;

/// The chart mounts a gateway's `extraVolumes` here.
const CHART_KEY_DIRECTORY: &str = "/consul/userconfig";
/// On VMs, each gateway has a subdirectory of its name here.
const GATEWAYS_DIRECTORY: &str = "/etc/consul-gateway";
/// Matches no peer. A gateway trusts every peer if the list is empty.
const NO_PEER: &str = "0.0.0.0/32";

/// Returns the settings of a stored entry for which calls are refused.
pub(super) fn check_entry(state: &State, entry: &ConfigEntry) -> Vec<Violation> {
    let mut violations = Vec::from_iter(check_trusted_proxies(entry));
    if permissive::is_permissive(entry) && !permissive::is_allowed(&state.config_entries) {
        let problem = "has MutualTLSMode=permissive, which the mesh entry does not allow";
        violations.push(violation(Rule::PermissiveMode, entry, problem));
    }
    violations
}

/// Returns the key files of a gateway's entry that are outside its default key directories.
pub(super) fn check_key_files(state: &State, entry: &ConfigEntry) -> Vec<Violation> {
    let mut files = Vec::new();
    match entry {
        ConfigEntry::TerminatingGateway(gateway) => {
            files.extend(gateway.services.iter().map(|link| &link.key_file));
        }
        ConfigEntry::ApiGateway(gateway) => {
            for used in gateway.listeners.iter().flat_map(|listener| &listener.tls.certificates) {
                let stored = state.config_entries.get(&used.kind, &used.name);
                if let Some(ConfigEntry::FileSystemCertificate(paths)) = stored.map(AsRef::as_ref) {
                    files.push(&paths.private_key);
                }
            }
        }
        _ => {}
    }
    files.dedup();
    files.into_iter().filter_map(|file| check_key_file(state, entry.name(), file, &[])).collect()
}

/// Finds an extension that fails closed here, but would fail open in Consul.
pub(super) fn check_authorization(entry: &ConfigEntry) -> Option<Violation> {
    let extensions = match entry {
        ConfigEntry::ProxyDefaults(defaults) => &defaults.envoy_extensions,
        ConfigEntry::ServiceDefaults(defaults) => &defaults.envoy_extensions,
        _ => return None,
    };
    let mut optional =
        extensions.iter().filter(|extension| extension.name == EXT_AUTHZ && !extension.required);
    optional.any(|extension| failure_mode_allow(extension).is_none()).then(|| {
        let problem = "denies requests while its ext-authz service fails, even without Required";
        Violation {
            affects_traffic: false,
            ..violation(Rule::OptionalAuthorization, entry, problem)
        }
    })
}

pub(super) fn check_trusted_proxies(entry: &ConfigEntry) -> Option<Violation> {
    let is_open = |clients: Option<&ListenerClients>| {
        clients.is_some_and(|it| {
            (it.proxy_protocol || it.trusted_hops > 0) && it.trusted_proxies.is_empty()
        })
    };
    let index = match entry {
        ConfigEntry::ApiGateway(it) => {
            it.listeners.iter().position(|it| is_open(it.clients.as_ref()))
        }
        ConfigEntry::IngressGateway(it) => {
            it.listeners.iter().position(|it| is_open(it.clients.as_ref()))
        }
        _ => None,
    }?;
    let problem = format!("has no Listeners[{index}].Clients.TrustedProxies");
    Some(violation(Rule::TrustedProxies, entry, &problem))
}

pub(super) fn trusts_all(listener: &v1::GatewayListener) -> bool {
    (listener.proxy_protocol || listener.trusted_hops > 0) && listener.trusted_proxies.is_empty()
}

pub(crate) fn restrict_trust(listeners: &mut [v1::GatewayListener]) {
    for listener in listeners.iter_mut().filter(|listener| trusts_all(listener)) {
        listener.trusted_proxies.push(NO_PEER.to_owned());
    }
}

/// Checks that `file` is in a key directory. `directories` come from the gateway's flags, and apply
/// even without ACLs. Symbolic links are not resolved, because only the host's administrator can
/// create them.
pub(crate) fn check_key_file(
    state: &State,
    gateway: &str,
    file: &str,
    directories: &[String],
) -> Option<Violation> {
    let allowed = match directories {
        _ if file.is_empty() => return None,
        [] if !state.cluster.denies_by_default() => return None,
        [] => vec![format!("{GATEWAYS_DIRECTORY}/{gateway}").into(), CHART_KEY_DIRECTORY.into()],
        given => Vec::from_iter(given.iter().map(PathBuf::from)),
    };
    let path = Path::new(file);
    let is_allowed = path.components().all(|part| part != Component::ParentDir)
        && allowed.iter().any(|directory| path.starts_with(directory));
    (!is_allowed).then(|| {
        let problem =
            format!("the key file {file:?} is not in a key directory of {gateway:?}, {allowed:?}");
        Rule::KeyFiles.violation(gateway, problem)
    })
}

fn violation(rule: Rule, entry: &ConfigEntry, problem: &str) -> Violation {
    let problem = format!("{} {:?} {problem}", entry.kind(), entry.name());
    rule.traffic_violation(entry.name(), problem)
}
