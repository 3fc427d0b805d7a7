//! Converts the TLS versions and cipher suites of a listener.

use lictor_api::{
    mesh::{GATEWAY_CIPHER_SUITES, v1},
    types::config_entry::gateway_cipher_suite,
};

/// The ID of the gateway's mesh certificate.
pub(crate) const MESH_CERTIFICATE: &str = "mesh";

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
    let is_listed = |name: &&str| suites.iter().any(|it| gateway_cipher_suite(it) == Some(*name));
    let cipher_suites: Vec<String> =
        GATEWAY_CIPHER_SUITES.into_iter().filter(is_listed).map(str::to_owned).collect();
    // An empty list would select all suites.
    let has_no_suite = cipher_suites.is_empty() && !suites.is_empty();
    let disables_tls12 = has_no_suite || min_version == "TLSv1_3";
    let disables_tls13 = max_version == "TLSv1_2";
    if disables_tls12 && disables_tls13 {
        let problem = "MaxVersion is TLSv1_2, but MinVersion or CipherSuites rule it out: allow \
                       TLSv1_3, or allow TLSv1_2 and a suite with ECDHE and GCM or CHACHA20";
        return Err(problem.to_owned());
    }
    Ok(v1::GatewayTls { disables_tls12, disables_tls13, cipher_suites, ..<_>::default() })
}
