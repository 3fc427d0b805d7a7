//! Checks of the keyword fields that [`ConfigEntry::read`] accepts with any value. An entry with an
//! unknown keyword may already be stored, and must stay readable and deletable.
//!
//! COMPAT: a value that Consul rejects is an error, and a value that Consul accepts gets a warning.

use serde_json::Value;

use super::{
    ApiGateway, ConfigEntry, EnvoyExtension, ExposeSettings, FILE_SYSTEM_CERTIFICATE,
    INLINE_CERTIFICATE, IngressGateway, InvalidEntry, MeshTls, ProxyDefaults, ServiceDefaults,
    ext_authz::EXT_AUTHZ, kinds::valid_values,
};
use crate::names::prefix;

/// Maximum length of a quoted value. A warning has to fit into a header.
const MAX_VALUE_BYTES: usize = 64;

const PROTOCOLS: &[&str] = &["tcp", "http", "http2", "grpc"];
const EXPOSE_PROTOCOLS: &[&str] = &["http", "http2"];
const CERTIFICATE_KINDS: &[&str] = &[INLINE_CERTIFICATE, FILE_SYSTEM_CERTIFICATE];
const EXTENSIONS: &[&str] = &[
    "builtin/aws/lambda",
    EXT_AUTHZ,
    "builtin/lua",
    "builtin/otel-access-logging",
    "builtin/property-override",
    "builtin/wasm",
];
const CIPHER_SUITES: &[&str] = &[
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
];

/// The suites that gateways support, each with its name in [`crate::mesh::GATEWAY_CIPHER_SUITES`].
const OPENSSL_NAMES: [(&str, &str); 6] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "ECDHE-ECDSA-AES128-GCM-SHA256"),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "ECDHE-ECDSA-AES256-GCM-SHA384"),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-ECDSA-CHACHA20-POLY1305"),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "ECDHE-RSA-AES128-GCM-SHA256"),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "ECDHE-RSA-AES256-GCM-SHA384"),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", "ECDHE-RSA-CHACHA20-POLY1305"),
];

/// Converts the IANA name of a cipher suite, which config entries use, to the OpenSSL name that
/// gateways receive. Returns `None` if gateways do not support the suite.
pub fn gateway_cipher_suite(name: &str) -> Option<&'static str> {
    OPENSSL_NAMES.iter().find(|(iana, _)| *iana == name).map(|(_, openssl)| *openssl)
}

/// The error is the message for the user.
type Checked = Result<(), String>;

impl ConfigEntry {
    /// Rejects an unknown protocol, extension name, cipher suite or certificate kind.
    ///
    /// # Errors
    /// [`InvalidEntry::Rule`] names the field and its valid values.
    pub fn check_keywords(&self) -> Result<(), InvalidEntry> {
        let checked = match self {
            Self::ApiGateway(entry) => check_api_gateway(entry),
            Self::IngressGateway(entry) => check_ingress_gateway(entry),
            Self::MeshConfig(entry) => entry.tls.as_ref().map_or(Ok(()), check_mesh_tls),
            Self::ProxyDefaults(entry) => check_proxy_defaults(entry),
            Self::ServiceDefaults(entry) => check_service_protocol("Protocol", &entry.protocol)
                .and_then(|()| check_extensions(&entry.envoy_extensions)),
            _ => Ok(()),
        };
        checked.map_err(InvalidEntry::Rule)
    }

    /// Describes the unknown protocols that a write accepts, and their effect.
    pub(super) fn keyword_warnings(&self) -> Vec<String> {
        let (checked, expose) = match self {
            Self::ProxyDefaults(entry) => (check_default_protocol(entry), &entry.expose),
            Self::ServiceDefaults(entry) => (check_upstream_protocols(entry), &entry.expose),
            _ => return Vec::new(),
        };
        let warning = |checked: Checked, fallback: &str| {
            checked.err().map(|problem| format!("{problem}; sidecars use {fallback} instead"))
        };
        let warnings = [warning(checked, "tcp"), warning(check_expose_protocols(expose), "http")];
        warnings.into_iter().flatten().collect()
    }
}

fn check(path: &str, value: &str, known: &[&str]) -> Checked {
    if known.contains(&value) {
        return Ok(());
    }
    let value = prefix(value, MAX_VALUE_BYTES).escape_default();
    Err(format!("invalid value \"{value}\" for {path}: {}", valid_values(known)))
}

/// A protocol is optional and case-insensitive.
fn check_protocol(path: &str, value: &str, known: &[&str]) -> Checked {
    if value.is_empty() { Ok(()) } else { check(path, &value.to_ascii_lowercase(), known) }
}

/// Checks the protocol of a service or an upstream.
///
/// # Errors
/// The message names `path` and the valid protocols.
pub fn check_service_protocol(path: &str, value: &str) -> Result<(), String> {
    let is_https = value.eq_ignore_ascii_case("https");
    let advice = if is_https { " (an application that serves TLS itself needs tcp)" } else { "" };
    check_protocol(path, value, PROTOCOLS).map_err(|problem| format!("{problem}{advice}"))
}

/// Returns the values of `Config.protocol`, whose key is case-insensitive.
fn default_protocols(entry: &ProxyDefaults) -> impl Iterator<Item = &Value> {
    let settings = entry.config.iter().filter(|(key, _)| key.eq_ignore_ascii_case("protocol"));
    settings.map(|(_, value)| value).filter(|value| !value.is_null())
}

fn check_proxy_defaults(entry: &ProxyDefaults) -> Checked {
    if default_protocols(entry).any(|value| value.is_array() || value.is_object()) {
        return Err(format!("Config.protocol must be a string: {}", valid_values(PROTOCOLS)));
    }
    check_extensions(&entry.envoy_extensions)
}

fn check_default_protocol(entry: &ProxyDefaults) -> Checked {
    default_protocols(entry).try_for_each(|value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        check_service_protocol("Config.protocol", &text)
    })
}

fn check_upstream_protocols(entry: &ServiceDefaults) -> Checked {
    let Some(upstreams) = &entry.upstream_config else { return Ok(()) };
    if let Some(defaults) = &upstreams.defaults {
        check_service_protocol("UpstreamConfig.Defaults.Protocol", &defaults.protocol)?;
    }
    upstreams.overrides.iter().enumerate().try_for_each(|(index, upstream)| {
        let path = format!("UpstreamConfig.Overrides[{index}].Protocol");
        check_service_protocol(&path, &upstream.protocol)
    })
}

fn check_expose_protocols(expose: &ExposeSettings) -> Checked {
    expose.paths.iter().enumerate().try_for_each(|(index, exposed)| {
        let path = format!("Expose.Paths[{index}].Protocol");
        check_protocol(&path, &exposed.protocol, EXPOSE_PROTOCOLS)
    })
}

fn check_extensions(extensions: &[EnvoyExtension]) -> Checked {
    extensions.iter().enumerate().try_for_each(|(index, extension)| {
        check(&format!("EnvoyExtensions[{index}].Name"), &extension.name, EXTENSIONS)
    })
}

fn check_cipher_suites(parent: &str, suites: &[String]) -> Checked {
    let path = format!("{parent}.CipherSuites");
    suites.iter().try_for_each(|suite| check(&path, suite, CIPHER_SUITES))
}

fn check_mesh_tls(tls: &MeshTls) -> Checked {
    for (path, direction) in [("TLS.Incoming", &tls.incoming), ("TLS.Outgoing", &tls.outgoing)] {
        if let Some(parameters) = direction {
            check_cipher_suites(path, &parameters.cipher_suites)?;
        }
    }
    Ok(())
}

fn check_ingress_gateway(gateway: &IngressGateway) -> Checked {
    check_cipher_suites("TLS", &gateway.tls.cipher_suites)?;
    for (index, listener) in gateway.listeners.iter().enumerate() {
        if let Some(tls) = &listener.tls {
            check_cipher_suites(&format!("Listeners[{index}].TLS"), &tls.cipher_suites)?;
        }
    }
    Ok(())
}

fn check_api_gateway(gateway: &ApiGateway) -> Checked {
    for (index, listener) in gateway.listeners.iter().enumerate() {
        let path = format!("Listeners[{index}].TLS");
        check_cipher_suites(&path, &listener.tls.cipher_suites)?;
        for certificate in &listener.tls.certificates {
            check(&format!("{path}.Certificates.Kind"), &certificate.kind, CERTIFICATE_KINDS)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn entry(kind: &str, mut fields: Value) -> ConfigEntry {
        fields["Kind"] = kind.into();
        fields["Name"] = if matches!(kind, "mesh" | "proxy-defaults") { "" } else { "web" }.into();
        ConfigEntry::read(fields).unwrap()
    }

    #[test]
    fn unknown_keywords_are_rejected_with_the_valid_values() {
        let suites = json!({"CipherSuites": ["AES128-SHA"]});
        let listener = json!({"Name": "a", "Port": 1, "Protocol": "tcp",
            "TLS": {"Certificates": [{"Kind": "secret", "Name": "a"}]}});
        let extensions = json!({"EnvoyExtensions": [{"Name": "builtin/ext_authz"}]});
        for (kind, fields, valid) in [
            ("service-defaults", json!({"Protocol": "https"}), "serves TLS itself needs tcp"),
            ("service-defaults", json!({"Protocol": "h2"}), "tcp, http, http2, grpc"),
            ("service-defaults", json!({"Protocol": " http "}), "tcp, http, http2, grpc"),
            ("proxy-defaults", json!({"Config": {"protocol": ["http"]}}), "tcp, http, http2, grpc"),
            ("service-defaults", extensions.clone(), EXT_AUTHZ),
            ("proxy-defaults", extensions, EXT_AUTHZ),
            ("mesh", json!({"TLS": {"Outgoing": suites}}), CIPHER_SUITES[0]),
            ("ingress-gateway", json!({"TLS": suites}), CIPHER_SUITES[0]),
            ("api-gateway", json!({"Listeners": [listener]}), INLINE_CERTIFICATE),
        ] {
            let error = entry(kind, fields).check_keywords().unwrap_err().to_string();
            assert!(error.contains(valid), "{error}");
        }
    }

    #[test]
    fn every_cipher_suite_of_gateways_has_a_keyword() {
        let supported: Vec<_> =
            CIPHER_SUITES.iter().copied().filter_map(gateway_cipher_suite).collect();
        assert_eq!(supported, crate::mesh::GATEWAY_CIPHER_SUITES);
    }

    #[test]
    fn protocols_that_consul_does_not_check_get_a_warning() {
        let cases = |protocol: &str| {
            let upstream = json!({"Name": "db", "Protocol": protocol});
            [
                entry("proxy-defaults", json!({"Config": {"Protocol": protocol}})),
                entry("proxy-defaults", json!({"Expose": {"Paths": [{"Protocol": protocol}]}})),
                entry("service-defaults", json!({"UpstreamConfig": {"Overrides": [upstream]}})),
            ]
        };
        for entry in cases("h2") {
            assert_eq!(entry.check_keywords(), Ok(()));
            let warning = entry.unapplied().unwrap().warning;
            assert!(warning.starts_with("invalid value \"h2\" for "), "{warning}");
        }
        for entry in cases("HTTP2") {
            assert_eq!(entry.unapplied(), None);
        }
    }
}
