//! Holds the current certificate and roots, and the TLS configurations built from them.
//!
//! The leaf and the roots change independently, and each change atomically publishes a new
//! [`Identity`]. A handshake uses the identity that is current when it starts. A renewal closes no
//! connection, but removing a root closes the connections that depend on it.
//!
//! Sessions are never resumed. Resumption would skip verifying the peer against roots and names
//! that may have changed.

use std::{collections::HashMap, fmt, sync::Arc};

use lictor_api::SpiffeId;
use parking_lot::Mutex;
use rustls::{
    ClientConfig, ServerConfig, client::Resumption, server::NoServerSessionStorage,
    sign::CertifiedKey,
};
use rustls_pki_types::UnixTime;
use tokio::sync::watch;

use super::{
    Alpn,
    chain_cache::Role,
    material::{Leaf, LeafSummary, Roots},
    peerings::{PeeredCas, SharedPeeredCas},
    revocations::{Revocations, SharedRevocations},
    verify::{ExactSpiffeIdVerifier, Trust, TrustDomainClientVerifier, verify_chain},
};

/// Maximum number of cached client configurations. A full cache is cleared.
const MAX_CACHED_CLIENTS: usize = 1024;

/// Holds the sidecar's current certificate and trusted roots, and publishes the TLS configurations
/// that are built from them.
#[derive(Debug)]
pub struct Certs {
    /// Whether handshakes offer a post-quantum key exchange.
    post_quantum: bool,
    parts: Mutex<LeafAndRoots>,
    revoked: SharedRevocations,
    peered: SharedPeeredCas,
    current: watch::Sender<Option<Arc<Identity>>>,
}

#[derive(Debug, Default)]
struct LeafAndRoots {
    leaf: Option<Leaf>,
    roots: Option<Arc<Roots>>,
}

/// A leaf certificate and trusted roots, with their rustls configurations.
pub struct Identity {
    leaf: Leaf,
    pub(super) trust: Trust,
    server: Arc<ServerConfig>,
    /// The TLS server configurations that select an ALPN protocol, in the order of [`Alpn::ALL`].
    alpn_servers: [Arc<ServerConfig>; Alpn::ALL.len()],
    /// Client configurations, cached by the first expected server identity.
    clients: Mutex<HashMap<SpiffeId, CachedClient>>,
}

/// The other identities that a configuration accepts, and the configuration.
type CachedClient = (Vec<SpiffeId>, Arc<ClientConfig>);

impl Certs {
    pub fn new(post_quantum: bool) -> Self {
        Self {
            post_quantum,
            parts: Mutex::default(),
            revoked: <_>::default(),
            peered: <_>::default(),
            current: watch::Sender::default(),
        }
    }

    /// Returns the watch channel with the current certificate and TLS configurations. Its value is
    /// `None` until both the certificate and the roots are set.
    #[inline]
    pub fn current(&self) -> &watch::Sender<Option<Arc<Identity>>> {
        &self.current
    }

    pub fn set_leaf(&self, leaf: Leaf) {
        self.update_and_publish(|parts| parts.leaf = Some(leaf));
    }

    pub fn set_roots(&self, roots: Arc<Roots>) {
        self.update_and_publish(|parts| {
            if parts.roots.as_ref() != Some(&roots) {
                parts.roots = Some(roots);
            }
        });
    }

    /// A change wakes the open connections, which then check their peers.
    pub fn set_revocations(&self, revoked: &Arc<Revocations>) {
        let is_changed = self.revoked.replace(revoked);
        self.current.send_if_modified(|_| is_changed);
    }

    /// Replaces the CAs that verify the clients or the servers of peered clusters. A change wakes
    /// the open connections.
    pub fn set_peered_cas(&self, role: Role, cas: &PeeredCas) {
        let is_changed = self.peered.replace(role, cas);
        self.current.send_if_modified(|_| is_changed);
    }

    /// Sets the trusted roots only if none are set yet. Used for the roots that arrive with a new
    /// certificate, which must not replace roots from the configuration stream.
    pub fn set_first_roots(&self, roots: Arc<Roots>) {
        self.update_and_publish(|parts| {
            parts.roots.get_or_insert(roots);
        });
    }

    fn update_and_publish(&self, change: impl FnOnce(&mut LeafAndRoots)) {
        let mut parts = self.parts.lock();
        change(&mut parts);
        let (Some(leaf), Some(roots)) = (&parts.leaf, &parts.roots) else { return };
        self.current.send_if_modified(|current| {
            if current.as_ref().is_some_and(|identity| identity.has_leaf_and_roots(leaf, roots)) {
                return false;
            }
            let (revoked, peered) = (self.revoked.clone(), self.peered.clone());
            let trust = Trust { roots: Arc::clone(roots), revoked, peered };
            *current = Some(Arc::new(Identity::new(leaf.clone(), trust, self.post_quantum)));
            true
        });
    }
}

impl Identity {
    fn new(leaf: Leaf, trust: Trust, post_quantum: bool) -> Self {
        let verifier = Arc::new(TrustDomainClientVerifier(trust.clone()));
        let mut server = ServerConfig::builder_with_provider(super::mesh_provider(post_quantum))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has suites for TLS 1.3")
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(leaf.resolver());
        server.send_tls13_tickets = 0;
        // The default cache would allocate its table for each identity.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        // Allow extracting the traffic keys, because `lictor_copy` encrypts and decrypts the
        // records itself after the handshake.
        server.enable_secret_extraction = true;
        let alpn_servers = Alpn::ALL.map(|protocol| {
            let mut server = server.clone();
            server.alpn_protocols = vec![protocol.name().to_vec()];
            Arc::new(server)
        });
        Self { leaf, trust, server: Arc::new(server), alpn_servers, clients: Mutex::default() }
    }

    fn has_leaf_and_roots(&self, leaf: &Leaf, roots: &Arc<Roots>) -> bool {
        self.leaf.is_same_instance(leaf) && Arc::ptr_eq(&self.trust.roots, roots)
    }

    /// Returns whether this sidecar's own certificate is in the current trust domain, chains to
    /// one of its roots and is not revoked. Otherwise no peer will accept the certificate.
    pub fn is_trusted(&self) -> bool {
        let Some((leaf, intermediates)) = self.leaf.chain().split_first() else { return false };
        // The certificate of a linked service may be valid only for the server role.
        self.leaf().spiffe_id.trust_domain() == self.trust.roots.trust_domain()
            && !self.is_revoked()
            && verify_chain(&self.trust.roots, leaf, intermediates, UnixTime::now(), Role::Server)
                .is_ok()
    }

    #[inline]
    pub fn is_revoked(&self) -> bool {
        self.leaf
            .chain()
            .split_first()
            .is_some_and(|(leaf, rest)| self.trust.revoked.check(leaf, rest, Role::Server).is_err())
    }

    /// Returns the roots that peers are verified with.
    #[inline]
    pub fn roots(&self) -> &Arc<Roots> {
        &self.trust.roots
    }

    #[inline]
    pub fn leaf(&self) -> &LeafSummary {
        self.leaf.summary()
    }

    /// Returns the certificate and its key, for the listeners of an ingress gateway.
    pub fn certified_key(&self) -> &Arc<CertifiedKey> {
        self.leaf.certified_key()
    }

    /// Returns the TLS configuration for an inbound connection. `protocol` must be one that the
    /// client offers, because the handshake fails otherwise.
    pub fn server(&self, protocol: Option<Alpn>) -> Arc<ServerConfig> {
        Arc::clone(protocol.map_or(&self.server, |protocol| &self.alpn_servers[protocol as usize]))
    }

    /// Returns the TLS configuration for an endpoint with the ID `expected`, or with one of `others`.
    pub fn client(&self, expected: &SpiffeId, others: &[SpiffeId]) -> Arc<ClientConfig> {
        let mut clients = self.clients.lock();
        if let Some((_, client)) = clients.get(expected).filter(|(known, _)| known == others) {
            return Arc::clone(client);
        }
        if clients.len() >= MAX_CACHED_CLIENTS {
            clients.clear();
        }
        let client = Arc::new(self.new_client(expected, others));
        clients.insert(expected.clone(), (others.to_vec(), Arc::clone(&client)));
        client
    }

    fn new_client(&self, expected: &SpiffeId, others: &[SpiffeId]) -> ClientConfig {
        let verifier = Arc::new(ExactSpiffeIdVerifier {
            trust: self.trust.clone(),
            expected: expected.clone(),
            others: others.to_vec(),
        });
        let provider = Arc::clone(self.server.crypto_provider());
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&rustls::version::TLS13])
            .expect("the provider has suites for TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_cert_resolver(self.leaf.resolver());
        client.resumption = Resumption::disabled();
        client.enable_secret_extraction = true;
        client
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("leaf", &self.leaf)
            .field("roots", &self.trust.roots)
            .finish()
    }
}

#[cfg(test)]
mod tests;
