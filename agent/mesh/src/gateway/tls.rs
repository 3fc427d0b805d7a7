//! Converts the TLS versions and cipher suites of a listener.

use lictor_api::mesh::{GATEWAY_CIPHER_SUITES, v1};

/// The ID of the gateway's mesh certificate.
pub(crate) const MESH_CERTIFICATE: &str = "mesh";

/// The IANA names of [`GATEWAY_CIPHER_SUITES`], in the same order. Config entries use these names.
const IANA_NAMES: [&str; GATEWAY_CIPHER_SUITES.len()] = [
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// Returns a listener's TLS settings, without certificates.
///
/// # Errors
/// The settings allow no version that gateways support.
pub(super) fn settings(
    min_version: &str,
    max_version: &str,
    suites: &[String],
) -> Result<v1::GatewayTls, String> {
    if matches!(max_version, "TLSv1_0" | "TLSv1_1") {
        return Err(format!("MaxVersion {max_version} is not supported: use TLSv1_2 or TLSv1_3"));
    }
    let supported = GATEWAY_CIPHER_SUITES.into_iter().zip(IANA_NAMES);
    let selected = supported
        .filter(|&(openssl, iana)| suites.iter().any(|suite| suite == openssl || suite == iana));
    let cipher_suites: Vec<String> = selected.map(|(openssl, _)| openssl.to_owned()).collect();
    // An empty list would select all suites.
    let has_no_suite = cipher_suites.is_empty() && !suites.is_empty();
    let disables_tls12 = has_no_suite || min_version == "TLSv1_3";
    let disables_tls13 = max_version == "TLSv1_2";
    if disables_tls12 && disables_tls13 {
        return Err(format!(
            "MaxVersion is TLSv1_2, but MinVersion or CipherSuites rule it out: allow TLSv1_3, or \
             allow TLSv1_2 with one of {}",
            IANA_NAMES.join(", ")
        ));
    }
    Ok(v1::GatewayTls { certificates: Vec::new(), disables_tls12, disables_tls13, cipher_suites })
}
