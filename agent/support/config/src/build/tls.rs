//! Builds the TLS settings from `tls`, the legacy top-level keys and `auto_encrypt`.
//!
//! The order of precedence is the protocol's own block, then `tls.defaults`, then the legacy keys.
//! A legacy key for one protocol, such as `verify_incoming_https`, ranks above `tls.defaults`.
//!
//! INVARIANT: every listener inherits `verify_incoming`, `tls_min_version` and `tls_cipher_suites`.

use std::{collections::BTreeSet, ops::RangeInclusive, path::PathBuf, time::Duration};

use lictor_api::{GoDuration, types::config_entry::gateway_cipher_suite};

use super::{
    ConfigError, addresses,
    runtime::{AutoEncrypt, MinVersion, RuntimeConfig, Tls, TlsProtocol},
    source::{AutoEncryptSource, Source, TlsFiles, TlsSource},
};

const YEAR_SECONDS: u64 = 8760 * 3600;

pub(super) fn build(
    source: &Source,
    server: bool,
    auto_encrypt: &AutoEncrypt,
) -> Result<Tls, ConfigError> {
    let (tls, defaults) = (&source.tls, &source.tls.defaults);
    // A protocol would otherwise report an inherited value under its own key.
    min_version("tls_min_version", source.tls_min_version.as_deref())?;
    min_version("tls.defaults.tls_min_version", defaults.tls_min_version.as_deref())?;
    let legacy = TlsFiles {
        cert_file: source.cert_file.clone(),
        key_file: source.key_file.clone(),
        ca_file: source.ca_file.clone(),
        ca_path: source.ca_path.clone(),
        verify_incoming: source.verify_incoming,
        verify_outgoing: source.verify_outgoing,
        verify_server_hostname: source.verify_server_hostname,
        tls_min_version: source.tls_min_version.clone(),
        tls_cipher_suites: source.tls_cipher_suites.clone(),
        ..TlsFiles::default()
    };
    let rpc_legacy =
        TlsFiles { verify_incoming: source.verify_incoming_rpc, ..TlsFiles::default() };
    let https_legacy =
        TlsFiles { verify_incoming: source.verify_incoming_https, ..TlsFiles::default() };
    let rpc = [&tls.internal_rpc, &rpc_legacy, defaults, &legacy];
    let verify_server_hostname =
        first(&rpc, |files| files.verify_server_hostname).unwrap_or(auto_encrypt.tls);
    let mut internal_rpc = protocol("internal_rpc", &rpc)?;
    internal_rpc.verify_outgoing |= verify_server_hostname || auto_encrypt.tls;
    let auto = tls.auto.unwrap_or(false);
    let mut https = protocol("https", &[&tls.https, &https_legacy, defaults, &legacy])?;
    // With `tls.auto`, ignore the default certificate. It usually comes from another CA, which mesh
    // clients do not trust.
    if server && auto && tls.https.cert_file.as_ref().is_none_or(String::is_empty) {
        (https.cert_file, https.key_file) = (None, None);
    }
    let grpc = grpc(&tls.grpc, &[defaults, &legacy], server || auto_encrypt.tls)?;
    Ok(Tls {
        auto,
        auto_names: tls.auto_names.clone(),
        internal_rpc,
        https,
        grpc,
        verify_server_hostname,
    })
}

/// Builds gRPC's settings from its own block and the `shared` ones.
///
/// Sidecars trust only the mesh CA, so a certificate from that CA ranks above a shared one. gRPC's
/// own CAs replace all shared ones, which would otherwise admit more clients.
fn grpc(
    own: &TlsFiles,
    shared: &[&TlsFiles],
    has_mesh_certificate: bool,
) -> Result<TlsProtocol, ConfigError> {
    let restrictions = TlsFiles {
        verify_incoming: first(shared, |files| files.verify_incoming),
        tls_min_version: first_version(shared),
        tls_cipher_suites: first_suites(shared),
        ..TlsFiles::default()
    };
    let mut grpc = protocol("grpc", &[own, &restrictions])?;
    if grpc.verify_incoming && grpc.ca_file.is_none() && grpc.ca_path.is_none() {
        grpc.ca_file = first_path(shared, |files| files.ca_file.as_ref());
        grpc.ca_path = first_path(shared, |files| files.ca_path.as_ref());
    }
    if !has_mesh_certificate
        && grpc.cert_file.is_none()
        && let Some(certificate) = first_path(shared, |files| files.cert_file.as_ref())
        && let Some(key) = first_path(shared, |files| files.key_file.as_ref())
    {
        (grpc.cert_file, grpc.key_file) = (Some(certificate), Some(key));
    }
    Ok(grpc)
}

/// Adds warnings about TLS keys that have no effect, or that lock out proxies.
pub(super) fn with_warnings(mut config: RuntimeConfig, source: &TlsSource) -> RuntimeConfig {
    let RuntimeConfig { tls, listen, warnings, .. } = &mut config;
    for (name, files) in [("https", &source.https), ("grpc", &source.grpc)] {
        for (key, value) in [
            ("verify_outgoing", files.verify_outgoing),
            ("verify_server_hostname", files.verify_server_hostname),
        ] {
            if value == Some(true) {
                warnings.push(format!(
                    "tls.{name}.{key} has no effect, because it applies only to server RPC; set \
                     it in tls.internal_rpc"
                ));
            }
        }
    }
    // Agents and gateways support the same suites.
    let unsupported: BTreeSet<&String> = [&tls.internal_rpc, &tls.https, &tls.grpc]
        .into_iter()
        .flat_map(|protocol| &protocol.cipher_suites)
        .filter(|suite| !suite.is_empty() && gateway_cipher_suite(suite).is_none())
        .collect();
    if !unsupported.is_empty() {
        warnings.push(format!(
            "tls_cipher_suites lists {unsupported:?}, which lictor never offers; TLS 1.2 works only \
             with a listed ECDHE suite with AES-GCM or ChaCha20, such as \
             TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
        ));
    }
    let is_inherited = tls.grpc.verify_incoming && source.grpc.verify_incoming.is_none();
    if is_inherited && !listen.grpc_tls.is_empty() {
        warnings.push(
            "gRPC over TLS inherits verify_incoming, and refuses lictor's proxies and Envoy, which \
             present no client certificate; set tls.grpc.verify_incoming to false if they use \
             that port and ACLs protect it, and otherwise to true"
                .to_owned(),
        );
    }
    config
}

/// Returns the first value that is set. `choices` is in order of precedence.
fn first<T>(choices: &[&TlsFiles], value: impl Fn(&TlsFiles) -> Option<T>) -> Option<T> {
    choices.iter().find_map(|files| value(files))
}

fn first_path(choices: &[&TlsFiles], value: fn(&TlsFiles) -> Option<&String>) -> Option<PathBuf> {
    first(choices, |files| value(files).filter(|path| !path.is_empty()).map(PathBuf::from))
}

fn first_version(choices: &[&TlsFiles]) -> Option<String> {
    first(choices, |files| files.tls_min_version.clone().filter(|version| !version.is_empty()))
}

fn first_suites(choices: &[&TlsFiles]) -> Option<String> {
    first(choices, |files| files.tls_cipher_suites.clone().filter(|list| !list.trim().is_empty()))
}

fn protocol(name: &str, choices: &[&TlsFiles]) -> Result<TlsProtocol, ConfigError> {
    let version = first_version(choices);
    let protocol = TlsProtocol {
        cert_file: first_path(choices, |files| files.cert_file.as_ref()),
        key_file: first_path(choices, |files| files.key_file.as_ref()),
        ca_file: first_path(choices, |files| files.ca_file.as_ref()),
        ca_path: first_path(choices, |files| files.ca_path.as_ref()),
        verify_incoming: first(choices, |files| files.verify_incoming).unwrap_or(false),
        verify_outgoing: first(choices, |files| files.verify_outgoing).unwrap_or(false),
        min_version: min_version(&format!("tls.{name}.tls_min_version"), version.as_deref())?,
        cipher_suites: first_suites(choices)
            .map(|list| list.split(',').map(|suite| suite.trim().to_ascii_uppercase()).collect())
            .unwrap_or_default(),
    };
    match (&protocol.cert_file, &protocol.key_file) {
        (Some(_), None) => Err(missing(name, "cert_file", "key_file")),
        (None, Some(_)) => Err(missing(name, "key_file", "cert_file")),
        _ => Ok(protocol),
    }
}

fn missing(name: &str, given: &str, missing: &str) -> ConfigError {
    ConfigError::Conflict(format!("tls.{name} has {given} but no {missing}"))
}

/// Parses `tls_min_version`, including the legacy values `tls12` and `tls13`.
fn min_version(key: &str, given: Option<&str>) -> Result<MinVersion, ConfigError> {
    match given {
        None | Some("" | "TLS_AUTO" | "TLSv1_2" | "tls12") => Ok(MinVersion::Tls12),
        Some("TLSv1_3" | "tls13") => Ok(MinVersion::Tls13),
        Some(other) => Err(ConfigError::invalid(
            key,
            format!("{other:?} is neither \"TLSv1_2\" nor \"TLSv1_3\"; older versions are unsafe"),
        )),
    }
}

pub(super) fn auto_encrypt(
    source: &AutoEncryptSource,
    server: bool,
) -> Result<AutoEncrypt, ConfigError> {
    let (tls, allow_tls) = (source.tls.unwrap_or(false), source.allow_tls.unwrap_or(false));
    let conflict = |text: &str| Err(ConfigError::Conflict(text.to_owned()));
    if tls && server {
        return conflict("auto_encrypt.tls can only be used on a client");
    }
    if allow_tls && !server {
        return conflict("auto_encrypt.allow_tls can only be used on a server");
    }
    let allow_join = source.allow_join.unwrap_or(false);
    for (key, is_set) in [
        ("dns_suffixes", !source.dns_suffixes.is_empty()),
        ("allow_join", allow_join),
        ("cert_ttl", source.cert_ttl.is_some()),
        ("node_token_ttl", source.node_token_ttl.is_some()),
    ] {
        if is_set && !server {
            return conflict(&format!("auto_encrypt.{key} can only be used on a server"));
        }
    }
    if allow_join && !allow_tls {
        return conflict("auto_encrypt.allow_join needs auto_encrypt.allow_tls = true");
    }
    for name in &source.dns_san {
        if name.is_empty() || name.starts_with("server.") || name.contains('*') {
            return Err(ConfigError::invalid(
                "auto_encrypt.dns_san",
                format!("{name:?} is not allowed in a client certificate"),
            ));
        }
    }
    let ip_san = source
        .ip_san
        .iter()
        .map(|text| addresses::parse_ip("auto_encrypt.ip_san", text))
        .collect::<Result<_, _>>()?;
    let dns_suffixes =
        source.dns_suffixes.iter().map(|it| dns_suffix(it)).collect::<Result<_, _>>()?;
    Ok(AutoEncrypt {
        tls,
        allow_tls,
        allow_join,
        cert_ttl: lifetime("cert_ttl", source.cert_ttl, 10..=YEAR_SECONDS)?,
        node_token_ttl: lifetime("node_token_ttl", source.node_token_ttl, 30..=10 * YEAR_SECONDS)?,
        dns_san: source.dns_san.clone(),
        dns_suffixes,
        ip_san,
    })
}

fn lifetime(
    key: &str,
    given: Option<GoDuration>,
    seconds: RangeInclusive<u64>,
) -> Result<Option<Duration>, ConfigError> {
    match given {
        Some(given) if !seconds.contains(&given.0.as_secs()) => {
            let [min, max] = [*seconds.start(), *seconds.end()].map(GoDuration::from_secs);
            let problem = format!("{given} is not between {min} and {max}");
            Err(ConfigError::invalid(&format!("auto_encrypt.{key}"), problem))
        }
        _ => Ok(given.map(|it| it.0)),
    }
}

fn dns_suffix(text: &str) -> Result<String, ConfigError> {
    let domain = text.strip_suffix('.').unwrap_or(text);
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if domain.split('.').all(|label| !label.is_empty() && label.bytes().all(is_legal)) {
        return Ok(domain.to_ascii_lowercase());
    }
    Err(ConfigError::invalid(
        "auto_encrypt.dns_suffixes",
        format!("{text:?} is not a domain: use a name such as \"nodes.example.com\""),
    ))
}
