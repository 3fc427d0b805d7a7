//! TLS configuration of the agent's HTTPS, gRPC and server RPC listeners.
//!
//! gRPC serves a certificate from the mesh CA unless `tls.grpc` configures one, because sidecars
//! trust only the mesh's roots. HTTPS serves the configured files, or the mesh certificate if
//! `tls.auto` is set. The other TLS settings apply to either kind of certificate.
//!
//! The mesh certificate is renewed at about 70% of its lifetime and whenever the active root
//! changes. Open connections are not affected.
//!
//! A client agent with `auto_encrypt` serves its issued certificate on listeners that have no
//! certificate file.
//!
//! Listeners open before a certificate is available, and handshakes fail until then.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::Arc,
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwapOption;
use lictor_api::{contract::server_name, tls::Roots};
use lictor_config::{RuntimeConfig, runtime::TlsProtocol};
use lictor_core::state::{State, Topic, WatchSet};
use lictor_transport::tls::{
    InternalRpc, RpcFiles, StagedRpc, TlsConfig, TlsError,
    material::{self, Offer},
};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls::ServerConfig;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::{
    CaError, MeshCa,
    expiry::Expiry,
    file_expiry,
    renewal::CertificateRenewalSchedule,
    sign::{self, CertificateIdentity},
};

/// Delay before retrying a failed renewal of the listeners' certificate.
const ISSUE_RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The TLS configuration of all listeners. It can be replaced while they are serving.
#[derive(Default)]
pub struct ListenerTls {
    pub https: TlsConfig,
    pub grpc: TlsConfig,
    /// Replaces `grpc` for a dialer. Only the acceptor of a peering has it.
    pub peering: TlsConfig,
    /// Used for both incoming and outgoing server RPC.
    pub rpc: Arc<InternalRpc>,
    /// The current listener settings. The tasks that install automatically issued certificates
    /// watch this channel.
    settings: watch::Sender<ListenerSettings>,
    /// The expiry of the mesh certificate that a server's listeners use.
    mesh_expiry: ArcSwapOption<Expiry>,
}

/// The operator's TLS settings for the HTTPS and gRPC listeners.
#[derive(Debug, Clone, Default)]
struct ListenerSettings {
    /// Roots for verifying HTTPS client certificates. `None` means that no certificate is required.
    clients: Option<Arc<Roots>>,
    https_offer: Offer,
    grpc_offer: Offer,
    /// Roots for verifying gRPC client certificates. `None` means that no certificate is required.
    grpc_clients: Option<Arc<Roots>>,
    /// The HTTPS configuration, if the operator provided a certificate for HTTPS.
    https_from_files: Option<Arc<ServerConfig>>,
    /// The gRPC configuration, if the operator provided a certificate for gRPC.
    grpc_from_files: Option<Arc<ServerConfig>>,
    /// The names in the operator's certificates for HTTPS and gRPC.
    names_in_files: Vec<String>,
    file_expiries: BTreeMap<String, Expiry>,
}

/// TLS files that have been loaded but not yet applied to the listeners.
pub struct ListenerFiles {
    rpc: RpcFiles,
    settings: ListenerSettings,
}

impl ListenerFiles {
    /// Loads and validates the configured files.
    pub fn load(config: &RuntimeConfig) -> Result<Self, TlsError> {
        let tls = &config.tls;
        let mut names_in_files = Vec::new();
        for files in [&tls.https, &tls.grpc] {
            let chain = material::identity(files)?.map(|it| it.chain).unwrap_or_default();
            names_in_files.extend(chain.first().and_then(exact_names).unwrap_or_default());
        }
        Ok(Self {
            settings: ListenerSettings {
                file_expiries: file_expiry::read(config),
                https_from_files: server_config_from_files("https", &tls.https)?.map(Arc::new),
                grpc_from_files: server_config_from_files("grpc", &tls.grpc)?.map(Arc::new),
                grpc_clients: material::client_authorities("grpc", &tls.grpc)?,
                clients: material::client_authorities("https", &tls.https)?,
                https_offer: Offer::of(&tls.https),
                grpc_offer: Offer::of(&tls.grpc),
                names_in_files,
            },
            rpc: RpcFiles::load(config)?,
        })
    }
}

/// Returns a certificate's DNS names and IP addresses. Wildcards are skipped, because a certificate
/// for a whole domain does not tell which name is the server's.
fn exact_names(certificate: &CertificateDer<'_>) -> Option<Vec<String>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let extension = parsed.subject_alternative_name().ok()??;
    let names = extension.value.general_names.iter().filter_map(|name| match *name {
        GeneralName::DNSName(name) => (!name.starts_with('*')).then(|| name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    });
    Some(names.collect())
}

/// Builds a listener's TLS configuration from its certificate file. Returns `None` if no file is
/// configured.
fn server_config_from_files(
    protocol: &'static str,
    files: &TlsProtocol,
) -> Result<Option<ServerConfig>, TlsError> {
    let clients = material::client_authorities(protocol, files)?;
    let (Some(identity), Some(path)) = (material::identity(files)?, &files.cert_file) else {
        return Ok(None);
    };
    material::http_server(identity, clients, &Offer::of(files))
        .map(Some)
        .map_err(|source| TlsError::Certificate { path: path.clone(), source })
}

/// TLS files that are validated but not yet in use, so applying them to the listeners cannot fail.
pub struct StagedTlsFiles<'a> {
    tls: &'a ListenerTls,
    rpc: StagedRpc<'a>,
    settings: ListenerSettings,
}

impl StagedTlsFiles<'_> {
    /// Applies the files to the listeners.
    pub fn commit(self) {
        self.rpc.commit();
        for (listener, loaded) in [
            (&self.tls.https, &self.settings.https_from_files),
            (&self.tls.grpc, &self.settings.grpc_from_files),
        ] {
            if loaded.is_some() {
                listener.store(loaded.clone());
            }
        }
        self.tls.settings.send_replace(self.settings);
    }
}

impl ListenerTls {
    /// Returns the expiry of each TLS file as it was loaded, in Unix seconds.
    pub fn expiry_times(&self) -> BTreeMap<String, i64> {
        self.file_expiries().into_iter().map(|(file, expiry)| (file, expiry.end())).collect()
    }

    /// Returns the validity of each TLS file as it was loaded.
    pub fn file_expiries(&self) -> BTreeMap<String, Expiry> {
        self.settings.borrow().file_expiries.clone()
    }

    /// Returns the expiry of a client's `auto_encrypt` certificate, or of a server's mesh
    /// certificate. Only the leaf counts, because it never outlives its issuer.
    pub fn issued_expiry(&self) -> Option<Expiry> {
        let issued = self.rpc.issued();
        let of_client = issued.borrow().as_ref().and_then(|it| Expiry::of(it.chain.get(..1)?));
        of_client.or_else(|| self.mesh_expiry.load_full().map(Arc::unwrap_or_clone))
    }

    /// Loads and applies the configured TLS files, if any.
    pub fn load(config: &RuntimeConfig) -> Result<Self, TlsError> {
        let this = Self::default();
        this.stage(ListenerFiles::load(config)?)?.commit();
        let is_automatic = config.tls.auto || config.auto_encrypt.tls;
        if this.https.load().is_none() && !is_automatic && !config.listen.https.is_empty() {
            tracing::warn!("HTTPS has no certificate: set tls.defaults.cert_file or tls.auto");
        }
        Ok(this)
    }

    /// Validates loaded files without applying them. New connections use them after
    /// [`StagedTlsFiles::commit`]. A listener without files keeps its current configuration.
    pub fn stage(&self, files: ListenerFiles) -> Result<StagedTlsFiles<'_>, TlsError> {
        let ListenerFiles { rpc, settings } = files;
        Ok(StagedTlsFiles { tls: self, rpc: self.rpc.stage(rpc)?, settings })
    }

    /// Returns the DNS names and IP addresses in the certificate files for HTTPS and gRPC.
    pub(super) fn names_in_certificate_files(&self) -> Vec<String> {
        self.settings.borrow().names_in_files.clone()
    }

    /// Returns the names of `auto_encrypt.dns_san` that the servers have left out of this agent's
    /// certificate.
    pub fn omitted_names(&self, config: &RuntimeConfig) -> Vec<String> {
        let identity = self.rpc.issued().borrow().clone().filter(|_| !config.server);
        let Some(issued) = identity.and_then(|identity| exact_names(identity.chain.first()?))
        else {
            return Vec::new();
        };
        let is_issued = |name: &String| issued.iter().any(|own| own.eq_ignore_ascii_case(name));
        config.auto_encrypt.dns_san.iter().filter(|name| !is_issued(name)).cloned().collect()
    }

    /// Serves the `auto_encrypt` certificate on listeners that have no certificate file. Applies
    /// renewals and reloads until `shutdown`.
    pub async fn serve_auto_encrypt_certificate(
        &self,
        config: &RuntimeConfig,
        shutdown: CancellationToken,
    ) {
        let has_listener = !config.listen.https.is_empty() || !config.listen.grpc_tls.is_empty();
        let (mut issued, mut settings) = (self.rpc.issued(), self.settings.subscribe());
        loop {
            let identity = issued.borrow_and_update().clone().filter(|_| has_listener);
            let now = settings.borrow_and_update().clone();
            for (listener, from_files, clients, offer) in [
                (&self.https, now.https_from_files, now.clients, &now.https_offer),
                (&self.grpc, now.grpc_from_files, now.grpc_clients, &now.grpc_offer),
            ] {
                // Prefer the TLS configuration from the operator's certificate files, and store it
                // again. An earlier iteration of this loop may have overwritten it during a
                // concurrent reload.
                if from_files.is_some() {
                    listener.store(from_files);
                } else if let Some(identity) = &identity {
                    match material::http_server(identity.clone(), clients, offer) {
                        Ok(server_config) => listener.store(Some(Arc::new(server_config))),
                        Err(error) => {
                            tracing::error!(%error, "a listener cannot use the auto_encrypt certificate");
                        }
                    }
                }
            }
            // `self` owns both senders, so the channels cannot close.
            tokio::select! {
                () = shutdown.cancelled() => return,
                _ = issued.changed() => {}
                _ = settings.changed() => {}
            }
        }
    }

    /// Issues and renews the mesh certificate for the listeners that use it. Runs until `shutdown`.
    pub async fn serve_mesh_certificate(
        &self,
        authority: &MeshCa,
        config: &RuntimeConfig,
        shutdown: CancellationToken,
    ) {
        let tls = &config.tls;
        let https = tls.auto && tls.https.cert_file.is_none() && !config.listen.https.is_empty();
        let grpc = tls.grpc.cert_file.is_none() && !config.listen.grpc_tls.is_empty();
        if !https && !grpc {
            return;
        }
        let names = listener_certificate_names(config);
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = self.serve_new_certificate_until_renewal(authority, &names, https, grpc) => {}
            }
        }
    }

    /// Issues a certificate and installs it on the listeners with the current TLS settings. Returns
    /// when the certificate is due for renewal.
    async fn serve_new_certificate_until_renewal(
        &self,
        authority: &MeshCa,
        names: &[String],
        https: bool,
        grpc: bool,
    ) {
        let certificate = match authority.issue_listener_certificate(names).await {
            Ok(certificate) => certificate,
            Err(error) => {
                tracing::warn!(%error, "failed to issue listener certificate, retrying");
                return tokio::time::sleep(ISSUE_RETRY_INTERVAL).await;
            }
        };
        let mut settings = self.settings.subscribe();
        let due = authority.wait_until_renewal_is_due(&certificate);
        tokio::pin!(due);
        loop {
            let now = settings.borrow_and_update().clone();
            let for_grpc = certificate.server_config(now.grpc_clients, &now.grpc_offer);
            let for_https = certificate.server_config(now.clients, &now.https_offer);
            match (for_grpc, for_https) {
                (Ok(for_grpc), Ok(for_https)) => {
                    let expiry = certificate.chain.get(..1).and_then(Expiry::of);
                    self.mesh_expiry.store(expiry.map(Arc::new));
                    if grpc {
                        self.grpc.store(Some(Arc::new(for_grpc)));
                    }
                    if https {
                        self.https.store(Some(Arc::new(for_https)));
                    }
                }
                (Err(error), _) | (_, Err(error)) => {
                    tracing::error!(%error, "listeners cannot use the mesh's certificate");
                    return tokio::time::sleep(ISSUE_RETRY_INTERVAL).await;
                }
            }
            tokio::select! {
                () = &mut due => return,
                // `self` owns the sender, so the channel cannot close.
                _ = settings.changed() => {}
            }
        }
    }
}

/// A certificate for this server's listeners, with its key.
struct ListenerCertificate {
    chain: Vec<CertificateDer<'static>>,
    key: KeyPair,
    root_id: String,
    renewal: CertificateRenewalSchedule,
}

impl ListenerCertificate {
    fn server_config(
        &self,
        clients: Option<Arc<Roots>>,
        offer: &Offer,
    ) -> Result<ServerConfig, rustls::Error> {
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        let identity = material::Identity { chain: self.chain.clone(), key };
        material::http_server(identity, clients, offer)
    }
}

impl MeshCa {
    async fn issue_listener_certificate(
        &self,
        names: &[String],
    ) -> Result<ListenerCertificate, CaError> {
        let ca = self.ca_with_decrypted_key().await?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map_err(CaError::wrap_certificate_error("generating a listener's key"))?;
        let now = SystemTime::now();
        let issued = sign::issue_identity_certificate(
            &ca,
            &key,
            CertificateIdentity::Server { names },
            now,
        )?;
        self.audit_certificate("server", &names.join(","), &issued.chain[0], None);
        let renewal = CertificateRenewalSchedule::for_certificate(&issued, now);
        Ok(ListenerCertificate { chain: issued.chain, key, root_id: issued.root_id, renewal })
    }

    /// Waits until the certificate is due for renewal or the active root changes.
    async fn wait_until_renewal_is_due(&self, certificate: &ListenerCertificate) {
        let other_root = self.server.store().wait_for(|state: &State, topics: &mut WatchSet| {
            topics.add(Topic::Roots);
            let active = state.ca.as_ref()?.active_root()?;
            (active.id != certificate.root_id).then_some(())
        });
        tokio::select! {
            () = other_root => {}
            () = certificate.renewal.wait_until_due() => {}
        }
    }
}

/// Returns the subject alternative names for this server's listener certificate.
fn listener_certificate_names(config: &RuntimeConfig) -> Vec<String> {
    let mut names = vec![
        server_name(&config.datacenter, &config.domain),
        "localhost".to_owned(),
        "127.0.0.1".to_owned(),
    ];
    for name in &config.tls.auto_names {
        if !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

mod peering;
#[cfg(test)]
mod tests;
