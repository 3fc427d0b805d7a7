//! `auto_encrypt`: client agents obtain their certificates from the servers.
//!
//! The client generates a private key, which never leaves the process, and sends a CSR to a server
//! that it verifies against its `ca_file`. The server decides the certificate's contents, which
//! identify a client agent by SPIFFE ID. The caller implements [`Issuer`] to deliver the request.
//!
//! INVARIANT: [`super::role`] never treats such a certificate as a server certificate. Until a
//! client has its certificate, it connects only to request it.

use std::{
    future::Future,
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lictor_config::RuntimeConfig;
use lictor_core::state::{State, Topic, WatchSet};
use lictor_runtime::backoff::Backoff;
use lictor_store::Store;
use rcgen::{CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{InternalRpc, TlsError, internal_rpc::RequestFailure, material::Identity};

/// Backoff range for failed requests.
const MIN_RETRY_INTERVAL: Duration = Duration::from_secs(1);
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// A client agent's request for a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignRequest {
    /// A DER-encoded PKCS #10 request. Only its public key is used.
    pub csr: Vec<u8>,
    pub datacenter: String,
    pub node: String,
    /// Additional DNS subject alternative names.
    pub dns_san: Vec<String>,
    /// Additional IP subject alternative names.
    pub ip_san: Vec<IpAddr>,
}

/// A signed certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedCertificate {
    /// The agent's certificate followed by intermediates, in DER.
    pub chain: Vec<Vec<u8>>,
    /// Expiry time in Unix seconds.
    pub not_after: i64,
}

/// Sends certificate requests to a server.
pub trait Issuer {
    type Error: std::error::Error + Send + Sync + 'static;

    /// Sends one request, without retries.
    fn sign(
        &self,
        request: SignRequest,
    ) -> impl Future<Output = Result<SignedCertificate, Self::Error>> + Send;

    /// Returns whether the servers do not know the agent's token.
    fn is_token_unknown(_: &Self::Error) -> bool {
        false
    }
}

/// A failure to obtain a certificate. Any previous certificate remains in use, and [`maintain_certificate`]
/// retries.
#[derive(Debug, thiserror::Error)]
pub enum CertificateRequestError<E: std::error::Error + 'static> {
    #[error("failed to create a certificate request")]
    Request(#[source] rcgen::Error),
    #[error("failed to request a certificate from a server")]
    Server(#[source] E),
    #[error("failed to install the issued certificate")]
    Unusable(#[source] TlsError),
    #[error("the server's response contains no certificate")]
    Empty,
}

/// Obtains and renews a client agent's certificate until `shutdown`. Renews at about 70% of the
/// lifetime, and retries failures with backoff.
///
/// Also renews when a server rejects the certificate. This happens if its root was removed, the
/// cluster was bootstrapped again, or the certificate expired while the machine was suspended and
/// `sleep` was paused.
pub async fn maintain_certificate(
    rpc: Arc<InternalRpc>,
    issuer: impl Issuer,
    config: Arc<RuntimeConfig>,
    shutdown: CancellationToken,
) {
    let mut backoff = Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL);
    loop {
        let result = tokio::select! {
            () = shutdown.cancelled() => return,
            result = request_certificate(&rpc, &issuer, &config) => result,
        };
        let left = match result {
            Ok(left) => left,
            Err(error) => {
                tracing::warn!(
                    error = &error as &dyn std::error::Error,
                    "no certificate from a server yet, trying again"
                );
                shutdown.run_until_cancelled(sleep(backoff.next_pause())).await;
                continue;
            }
        };
        tracing::info!(seconds_left = left.as_secs(), "certificate received from a server");
        let due = left.mul_f64(rand::random_range(0.65..0.75)).max(MIN_RETRY_INTERVAL);
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = sleep(due) => backoff.reset_delay(),
            () = rpc.rejected() => {
                tracing::warn!("a server rejected this agent's certificate, requesting a new one");
                shutdown.run_until_cancelled(sleep(backoff.next_pause())).await;
            }
        }
    }
}

/// Requests and installs a certificate, without retries. Returns its remaining lifetime. On
/// failure, the previous certificate remains in use.
pub async fn request_certificate<I: Issuer>(
    rpc: &InternalRpc,
    issuer: &I,
    config: &RuntimeConfig,
) -> Result<Duration, CertificateRequestError<I::Error>> {
    let key =
        KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(CertificateRequestError::Request)?;
    let csr = CertificateParams::default()
        .serialize_request(&key)
        .map_err(CertificateRequestError::Request)?;
    let request = SignRequest {
        csr: csr.der().to_vec(),
        datacenter: config.datacenter.clone(),
        node: config.node_name.clone(),
        dns_san: config.auto_encrypt.dns_san.clone(),
        ip_san: config.auto_encrypt.ip_san.clone(),
    };
    let response = issuer.sign(request).await;
    rpc.set_request_failure(response.as_ref().err().map(|error| RequestFailure {
        reason: lictor_api::error::chain(error),
        is_token_unknown: I::is_token_unknown(error),
    }));
    let response = response.map_err(CertificateRequestError::Server)?;
    if response.chain.is_empty() {
        return Err(CertificateRequestError::Empty);
    }
    let identity = Identity {
        chain: response.chain.into_iter().map(CertificateDer::from).collect(),
        key: PrivateKeyDer::Pkcs8(key.serialize_der().into()),
    };
    rpc.install_issued(identity).map_err(CertificateRequestError::Unusable)?;
    let end = UNIX_EPOCH + Duration::from_secs(response.not_after.max(0).cast_unsigned());
    Ok(end.duration_since(SystemTime::now()).unwrap_or_default())
}

/// Keeps the mesh CA's current roots trusted for client agent certificates, until `shutdown`. Runs
/// on servers that issue such certificates.
pub async fn trust_agents(rpc: Arc<InternalRpc>, store: Arc<Store>, shutdown: CancellationToken) {
    let mut trusted = Vec::new();
    loop {
        let changed = store.wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Roots);
            let roots = state.ca.as_deref()?.bundle_der();
            (roots != trusted).then_some(roots)
        });
        let roots = tokio::select! {
            () = shutdown.cancelled() => return,
            roots = changed => roots,
        };
        if let Err(error) = rpc.trust_mesh(roots.clone()) {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "failed to trust the mesh CA for client agents"
            );
        }
        trusted = roots;
    }
}

#[cfg(test)]
mod tests;
