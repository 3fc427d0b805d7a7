//! The TLS configuration of server RPC. Incoming and outgoing settings are swapped together.
//!
//! A server with a certificate accepts TLS. Without `verify_incoming`, it also accepts plaintext on
//! the same port, detected by the first byte ([`is_tls`]). A cluster can therefore migrate to TLS
//! one agent at a time.
//!
//! INVARIANT: with `verify_outgoing`, an agent connects to servers only over TLS (CVE-2018-19653).
//! With `verify_server_hostname`, it also requires the server name in the certificate
//! (CVE-2019-9764).

use std::{
    io,
    sync::Arc,
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwap;
use lictor_api::{
    contract::server_name,
    error::NO_AGENT_CERTIFICATE,
    tls::{Purpose, Roots, certified_key},
};
use lictor_config::{RuntimeConfig, runtime::TlsProtocol};
use parking_lot::{Mutex, MutexGuard};
use rustls::{ClientConfig, ServerConfig, client::Resumption, server::NoServerSessionStorage};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::{
    net::TcpStream,
    sync::{Notify, watch},
};

use super::{
    TlsError,
    material::{self, Identity, Offer},
    own::{self, OwnCertificate},
    role::{self, Role},
    server_ca::{JoinAuthority, ServerCa},
    verify::{AgentVerifier, ServerVerifier},
};
use crate::expiry;

/// The first byte of every TLS connection: the handshake record type. HTTP/2 starts with `P`.
const TLS_HANDSHAKE: u8 = 0x16;
/// A certificate shared by all servers triggers a warning if it is valid for longer than this.
const MAX_SHARED_CERT_LIFETIME: Duration = Duration::from_secs(366 * 86_400);

/// The reloadable TLS state of server RPC. The default is plaintext in both directions.
#[derive(Default)]
pub struct InternalRpc {
    current: ArcSwap<ActiveConfig>,
    parts: Mutex<ConfigInputs>,
    /// Notified when a server rejects this agent's `auto_encrypt` certificate.
    rejected: Notify,
    /// The latest `auto_encrypt` certificate.
    issued: watch::Sender<Option<Identity>>,
    /// The cause of the latest failed `auto_encrypt` request, until one succeeds.
    request_failure: Mutex<Option<RequestFailure>>,
}

/// A failed request for an `auto_encrypt` certificate.
#[derive(Debug, Clone)]
pub struct RequestFailure {
    pub reason: String,
    /// Whether the servers do not know the agent's token, so that retries will not help.
    pub is_token_unknown: bool,
}

/// Settings that new connections use.
#[derive(Default)]
struct ActiveConfig {
    domain: String,
    datacenter: String,
    verify_incoming: bool,
    verify_server_hostname: bool,
    issues_certificates: bool,
    awaits_certificate: bool,
    identity: Option<CertificateSource>,
    acceptor: Option<Arc<ServerConfig>>,
    connector: Option<Arc<ClientConfig>>,
    /// A connector without a client certificate. Set only with `auto_encrypt.tls`.
    anonymous_connector: Option<Arc<ClientConfig>>,
}

/// The inputs of [`ActiveConfig`]. The files, the mesh roots and the issued certificate change
/// independently.
#[derive(Default)]
struct ConfigInputs {
    files: Files,
    mesh: Vec<CertificateDer<'static>>,
    issued: Option<CertificateSource>,
}

/// The source of the certificate that this agent presents to peers.
#[derive(Clone)]
enum CertificateSource {
    /// A certificate from a file or from `auto_encrypt`.
    Fixed(Identity),
    /// Short-lived certificates that this server issues to itself.
    SelfIssued(Arc<OwnCertificate>),
}

/// The TLS settings and the contents of the configured files.
#[derive(Clone)]
pub struct Files {
    settings: TlsProtocol,
    verify_server_hostname: bool,
    domain: String,
    datacenter: String,
    server: bool,
    /// True if agents without a certificate may connect to request one.
    issues_certificates: bool,
    /// True if this agent requests its certificate from the servers.
    requests_certificate: bool,
    authorities: Arc<Roots>,
    identity: Option<CertificateSource>,
    /// Set only with `auto_encrypt.allow_join`.
    join_authority: Option<Arc<JoinAuthority>>,
}

impl InternalRpc {
    /// Loads the configured certificate, key and CA files.
    pub fn load(config: &RuntimeConfig) -> Result<Self, TlsError> {
        let rpc = Self::default();
        rpc.stage(Files::load(config)?)?.commit();
        Ok(rpc)
    }

    /// Returns the configuration for incoming TLS, or `None` if only plaintext is accepted.
    pub fn acceptor(&self) -> Option<Arc<ServerConfig>> {
        self.current.load().acceptor.clone()
    }

    /// Returns whether plaintext connections are accepted.
    pub fn accepts_plain_text(&self) -> bool {
        !self.current.load().verify_incoming
    }

    /// Returns the client configuration and the expected name for a server of `datacenter`. `None`
    /// means plaintext.
    pub fn connector(&self, datacenter: &str) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let current = self.current.load();
        Some((current.connector.clone()?, current.server_name(datacenter)))
    }

    /// Like [`Self::connector`], but without a client certificate, for requesting one. Returns
    /// `None` unless `auto_encrypt.tls` is set.
    pub fn anonymous_connector(
        &self,
        datacenter: &str,
    ) -> Option<(Arc<ClientConfig>, ServerName<'static>)> {
        let current = self.current.load();
        Some((current.anonymous_connector.clone()?, current.server_name(datacenter)))
    }

    /// Returns whether this agent is still waiting for its first `auto_encrypt` certificate.
    pub fn awaits_certificate(&self) -> bool {
        self.current.load().awaits_certificate
    }

    pub fn set_request_failure(&self, failure: Option<RequestFailure>) {
        *self.request_failure.lock() = failure;
    }

    /// Returns why this agent has no `auto_encrypt` certificate, or will lose it.
    pub fn certificate_problem(&self) -> Option<String> {
        let (awaits, failure) = (self.awaits_certificate(), self.request_failure.lock().clone());
        match failure.filter(|it| awaits || it.is_token_unknown) {
            Some(failure) => Some(format!("{NO_AGENT_CERTIFICATE}: {}", failure.reason)),
            None => awaits.then(|| NO_AGENT_CERTIFICATE.to_owned()),
        }
    }

    /// Returns `None` unless this server admits agents with join tokens.
    pub fn join_authority(&self) -> Option<Arc<JoinAuthority>> {
        self.parts.lock().files.join_authority.clone()
    }

    /// Returns whether this agent obtains its certificate from the servers (`auto_encrypt.tls`).
    pub fn uses_auto_encrypt(&self) -> bool {
        self.current.load().anonymous_connector.is_some()
    }

    /// Signals that a server rejected this agent's `auto_encrypt` certificate.
    pub fn notify_rejected(&self) {
        self.rejected.notify_waiters();
    }

    /// Waits until a server rejects this agent's `auto_encrypt` certificate.
    pub async fn rejected(&self) {
        self.rejected.notified().await;
    }

    /// Returns whether agents without a certificate may connect to request one
    /// (`auto_encrypt.allow_tls`).
    pub fn issues_certificates(&self) -> bool {
        self.current.load().issues_certificates
    }

    /// Returns the role of an incoming peer, based on the certificates it presented.
    pub fn role(&self, certificates: &[CertificateDer<'_>]) -> Role {
        let current = self.current.load();
        if !current.verify_incoming {
            return Role::Open;
        }
        role::of_certificates(certificates, &current.domain)
    }

    /// Returns when the certificate chain that this agent presents expires. Call this before the
    /// handshake, so that a concurrent renewal cannot make the result too late.
    pub(crate) fn own_expiry(&self) -> Option<SystemTime> {
        match self.current.load().identity.as_ref()? {
            CertificateSource::Fixed(identity) => expiry::next_in_chain(&identity.chain),
            CertificateSource::SelfIssued(own) => expiry::next_in_chain(&own.current()?.cert),
        }
    }

    /// Returns when a peer's verified chain stops being valid, or `None` if the chain is empty.
    ///
    /// A peer may send certificates that the verification does not need, such as a trusted CA or a
    /// cross-signed root. Their expiry does not count.
    pub(crate) fn peer_expiry(
        &self,
        purpose: Purpose,
        chain: &[CertificateDer<'_>],
    ) -> Option<SystemTime> {
        let (leaf, issuers) = chain.split_first()?;
        let (leaf_end, now) = (expiry::of_certificate(leaf)?, SystemTime::now());
        let is_trusted_at = |time: SystemTime| {
            let time = time.max(now).duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            let (time, mut mesh) = (UnixTime::since_unix_epoch(time), Roots::empty());
            if role::is_mesh_agent(leaf) {
                mesh.add_parsable_certificates(self.parts.lock().mesh.iter().cloned());
            }
            let operator = self.parts.lock().files.authorities.clone();
            [&*operator, &mesh]
                .iter()
                .any(|roots| roots.verify(purpose, leaf, issuers, time).is_ok())
        };
        let ends = issuers.iter().filter_map(expiry::of_certificate);
        Some(ends.filter(|end| *end < leaf_end && !is_trusted_at(*end)).min().unwrap_or(leaf_end))
    }

    /// Returns whether a successful outgoing connection proves that the peer is a server of this
    /// datacenter.
    pub fn verifies_servers(&self) -> bool {
        let current = self.current.load();
        current.connector.is_some() && (current.verify_incoming || current.verify_server_hostname)
    }

    /// Returns the disabled settings that are needed to authenticate other datacenters.
    pub fn missing_verification(&self) -> Option<&'static str> {
        let current = self.current.load();
        match (current.verify_incoming, current.verify_server_hostname) {
            (true, true) => None,
            (true, false) => Some("verify_server_hostname"),
            (false, true) => Some("verify_incoming"),
            (false, false) => Some("verify_incoming and verify_server_hostname"),
        }
    }

    /// Returns whether the peer of an outgoing connection is acceptable as a server of
    /// `datacenter`.
    ///
    /// With `verify_incoming`, a peer in this server's own datacenter must present a certificate
    /// for `server.<datacenter>.<domain>`, even if `verify_server_hostname` is off. Incoming
    /// server calls require that certificate too, so a peer without it could not work as a server.
    pub fn accepts_server(&self, datacenter: &str, certificates: &[CertificateDer<'_>]) -> bool {
        let current = self.current.load();
        !current.verify_incoming
            || datacenter != current.datacenter
            || role::of_certificates(certificates, &current.domain).is_server_of(datacenter)
    }

    /// Prepares a reload that takes effect on [`Staged::commit`]. Other changes are blocked until
    /// then. Open connections are not affected.
    pub fn stage(&self, files: Files) -> Result<Staged<'_>, TlsError> {
        self.prepare(|parts| parts.files = files)
    }

    /// Sets the mesh CA roots that are trusted for client agent certificates
    /// (`auto_encrypt.allow_tls`). A failure changes nothing.
    pub fn trust_mesh(&self, roots: Vec<CertificateDer<'static>>) -> Result<(), TlsError> {
        self.change(|parts| parts.mesh = roots)
    }

    /// Presents `issued` on new connections to servers (`auto_encrypt.tls`). A failure changes
    /// nothing.
    pub fn install_issued(&self, issued: Identity) -> Result<(), TlsError> {
        self.change(|parts| parts.issued = Some(CertificateSource::Fixed(issued.clone())))?;
        self.issued.send_replace(Some(issued));
        Ok(())
    }

    /// Subscribes to the certificate last passed to [`Self::install_issued`].
    pub fn issued(&self) -> watch::Receiver<Option<Identity>> {
        self.issued.subscribe()
    }

    fn change(&self, change: impl FnOnce(&mut ConfigInputs)) -> Result<(), TlsError> {
        self.prepare(change)?.commit();
        Ok(())
    }

    fn prepare(&self, change: impl FnOnce(&mut ConfigInputs)) -> Result<Staged<'_>, TlsError> {
        let parts = self.parts.lock();
        let mut changed = ConfigInputs {
            files: parts.files.clone(),
            mesh: parts.mesh.clone(),
            issued: parts.issued.clone(),
        };
        change(&mut changed);
        let current = changed.compile()?;
        Ok(Staged { rpc: self, parts, changed, current })
    }
}

/// A validated change, ready to commit. Dropping it discards the change.
pub struct Staged<'a> {
    rpc: &'a InternalRpc,
    parts: MutexGuard<'a, ConfigInputs>,
    changed: ConfigInputs,
    current: ActiveConfig,
}

impl Staged<'_> {
    /// Applies the change.
    pub fn commit(mut self) {
        *self.parts = self.changed;
        self.rpc.current.store(Arc::new(self.current));
    }
}

impl ActiveConfig {
    fn server_name(&self, datacenter: &str) -> ServerName<'static> {
        let name = server_name(datacenter, &self.domain);
        // If the datacenter is not valid in a DNS name, use a name that no certificate matches.
        ServerName::try_from(name)
            .unwrap_or_else(|_| ServerName::from(std::net::IpAddr::from([0, 0, 0, 0])))
    }
}

impl Default for Files {
    fn default() -> Self {
        Self {
            settings: TlsProtocol::default(),
            verify_server_hostname: false,
            domain: String::new(),
            datacenter: String::new(),
            server: false,
            issues_certificates: false,
            requests_certificate: false,
            authorities: Arc::new(Roots::empty()),
            identity: None,
            join_authority: None,
        }
    }
}

impl Files {
    /// Reads and validates the configured files without applying them.
    pub fn load(config: &RuntimeConfig) -> Result<Self, TlsError> {
        let settings = &config.tls.internal_rpc;
        let authorities = material::authorities(settings)?;
        let needs = [
            ("verify_incoming", settings.verify_incoming && config.server),
            ("verify_server_hostname", config.tls.verify_server_hostname),
            ("verify_outgoing", settings.verify_outgoing),
        ];
        for (key, set) in needs {
            if set && authorities.is_empty() {
                return Err(TlsError::NoAuthorities { protocol: "internal_rpc", key });
            }
        }
        let identity = CertificateSource::load(config)?;
        if settings.verify_incoming && identity.is_none() && !config.auto_encrypt.tls {
            return Err(TlsError::NoCertificate);
        }
        let files = Self {
            settings: settings.clone(),
            verify_server_hostname: config.tls.verify_server_hostname,
            domain: config.domain.clone(),
            datacenter: config.datacenter.clone(),
            server: config.server,
            issues_certificates: config.auto_encrypt.allow_tls,
            requests_certificate: config.auto_encrypt.tls,
            authorities: Arc::new(authorities),
            identity,
            join_authority: load_join_authority(config)?.map(Arc::new),
        };
        // Check that the certificate matches the key before anything is swapped.
        ConfigInputs { files: files.clone(), ..ConfigInputs::default() }.compile()?;
        Ok(files)
    }
}

fn load_join_authority(config: &RuntimeConfig) -> Result<Option<JoinAuthority>, TlsError> {
    if !config.auto_encrypt.allow_join {
        return Ok(None);
    }
    let settings = &config.tls.internal_rpc;
    let needs = [
        (config.acl.enabled, "acl.enabled = true"),
        (config.gossip.encrypt.is_some(), "a gossip key in encrypt"),
        (
            settings.verify_incoming && config.tls.verify_server_hostname,
            "verify_incoming and verify_server_hostname in tls.internal_rpc",
        ),
    ];
    if let Some((_, missing)) = needs.into_iter().find(|(is_met, _)| !is_met) {
        return Err(TlsError::CannotAdmit(missing));
    }
    let ca = material::identity(settings)?.filter(own::is_ca).ok_or(TlsError::CannotAdmit(
        "a CA in tls.internal_rpc.cert_file; create one with 'lictor tls server-ca create'",
    ))?;
    let name = server_name(&config.datacenter, &config.domain);
    Ok(Some(JoinAuthority::new(ServerCa(ca), &name, &material::authority_certificates(settings)?)))
}

fn config_error(files: &TlsProtocol, source: rustls::Error) -> TlsError {
    match &files.cert_file {
        Some(path) => TlsError::Certificate { path: path.clone(), source },
        None => TlsError::Settings(source),
    }
}

impl CertificateSource {
    /// Loads the configured certificate and key. If a server is given a CA certificate, it uses
    /// that CA to issue its own certificates.
    fn load(config: &RuntimeConfig) -> Result<Option<Self>, TlsError> {
        let settings = &config.tls.internal_rpc;
        let Some(given) = material::identity(settings)? else { return Ok(None) };
        if config.server && own::is_ca(&given) {
            let name = server_name(&config.datacenter, &config.domain);
            let own =
                OwnCertificate::new(given, name).map_err(|error| config_error(settings, error))?;
            let own = own.with_lifetime(config.auto_encrypt.cert_ttl);
            return Ok(Some(Self::SelfIssued(Arc::new(own))));
        }
        // Warn if the servers share a long-lived certificate. Earlier Helm chart versions gave all
        // servers one Secret with a ten-year certificate.
        let left = own::time_left(&given, SystemTime::now());
        let is_pod =
            config.kubernetes.as_ref().is_some_and(|cluster| cluster.servers_run_in_cluster());
        if is_pod && left > MAX_SHARED_CERT_LIFETIME {
            tracing::warn!(
                cert_file = ?settings.cert_file,
                days_left = left.as_secs() / 86_400,
                "all servers share one long-lived certificate, and a stolen copy can impersonate a \
                 server until it expires; with a CA instead, each server issues its own daily: if the \
                 chart created the Secret, replace it with `lictor-operator rotate-server-ca`"
            );
        }
        Ok(Some(Self::Fixed(given)))
    }
}

impl ConfigInputs {
    fn compile(&self) -> Result<ActiveConfig, TlsError> {
        let files = &self.files;
        let identity = self.issued.as_ref().or(files.identity.as_ref());
        let connector = |identity| {
            let connector =
                self.connector(identity).map_err(|error| config_error(&files.settings, error));
            Ok(connector?.map(Arc::new))
        };
        let acceptor = self.acceptor();
        Ok(ActiveConfig {
            domain: files.domain.clone(),
            datacenter: files.datacenter.clone(),
            verify_incoming: files.server && files.settings.verify_incoming,
            verify_server_hostname: files.verify_server_hostname,
            issues_certificates: files.server && files.issues_certificates,
            awaits_certificate: files.requests_certificate && identity.is_none(),
            identity: identity.cloned(),
            acceptor: acceptor.map_err(|error| config_error(&files.settings, error))?.map(Arc::new),
            connector: connector(identity)?,
            anonymous_connector: if files.requests_certificate { connector(None)? } else { None },
        })
    }

    fn acceptor(&self) -> Result<Option<ServerConfig>, rustls::Error> {
        let files = &self.files;
        let Some(identity) = files.identity.clone().filter(|_| files.server) else {
            return Ok(None);
        };
        let builder = Offer::of(&files.settings).server_builder()?;
        let builder = if files.settings.verify_incoming {
            let mut mesh = Roots::empty();
            mesh.add_parsable_certificates(self.mesh.iter().cloned());
            let (operator, optional) = (files.authorities.clone(), files.issues_certificates);
            let agents = AgentVerifier { operator, mesh, optional };
            builder.with_client_cert_verifier(Arc::new(agents))
        } else {
            builder.with_no_client_auth()
        };
        let mut config = match identity {
            CertificateSource::Fixed(identity) => {
                builder.with_cert_resolver(certified_key(identity.chain, identity.key)?)
            }
            CertificateSource::SelfIssued(own) => builder.with_cert_resolver(own),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Some(config))
    }

    fn connector(
        &self,
        identity: Option<&CertificateSource>,
    ) -> Result<Option<ClientConfig>, rustls::Error> {
        let files = &self.files;
        if !files.settings.verify_outgoing {
            return Ok(None);
        }
        let servers = ServerVerifier {
            roots: files.authorities.clone(),
            domain: files.domain.clone(),
            verify_server_hostname: files.verify_server_hostname,
        };
        let builder = Offer::of(&files.settings)
            .client_builder()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers));
        let mut config = match identity.cloned() {
            Some(CertificateSource::Fixed(identity)) => {
                builder.with_client_cert_resolver(certified_key(identity.chain, identity.key)?)
            }
            Some(CertificateSource::SelfIssued(own)) => builder.with_client_cert_resolver(own),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Some(config))
    }
}

/// Returns whether a connection starts with a TLS handshake. Waits for the first byte without
/// consuming it. The caller must set a timeout.
pub async fn is_tls(stream: &TcpStream) -> io::Result<bool> {
    let mut first = [0];
    let read = stream.peek(&mut first).await?;
    Ok(read == 1 && first[0] == TLS_HANDSHAKE)
}

#[cfg(test)]
mod tests;
