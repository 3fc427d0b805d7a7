//! The public CAs that the machine trusts.

use rustls_pki_types::CertificateDer;
use tokio::task::spawn_blocking;

/// Returns Mozilla's CAs if the machine has none, as in the sidecar's image.
pub async fn load() -> Vec<CertificateDer<'static>> {
    let is_configured = ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(std::env::var_os) != [None, None];
    let native = spawn_blocking(rustls_native_certs::load_native_certs).await;
    let native = native.map(|it| it.certs).unwrap_or_default();
    // A mistake in the variables must not widen the trust.
    if native.is_empty() && !is_configured {
        return webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec();
    }
    native
}
