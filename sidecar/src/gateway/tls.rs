//! The TLS configuration of a gateway's listener, and the choice of a certificate by server name.

use std::{cmp::Reverse, collections::HashMap, sync::Arc};

use lictor_api::mesh::{
    GATEWAY_CIPHER_SUITES,
    v1::{self, listener_section::Mode},
};
use lictor_copy::PublicTlsConfig;
use lictor_rules::{InvalidRule, gateway::HostPattern};
use lictor_sidecar_net::tls::mesh_provider;
use rustls::{
    ServerConfig, SupportedCipherSuite,
    crypto::{
        CryptoProvider,
        aws_lc_rs::{Ticketer, cipher_suite, kx_group},
    },
    server::{ClientHello, ProducesTickets, ResolvesServerCert},
    sign::CertifiedKey,
    version::{TLS12, TLS13},
};

use super::{
    cas::CaStore,
    certificates::{Certificate, Certificates},
    client_certificates::ClientValidation,
    listener::{ListenerTls, is_tcp},
};

/// In the order of [`GATEWAY_CIPHER_SUITES`].
fn tls12_suites() -> [SupportedCipherSuite; GATEWAY_CIPHER_SUITES.len()] {
    [
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    ]
}

/// Builds TLS configurations that share the keys of session tickets. Sessions therefore survive a
/// change of the configuration.
pub(super) struct TlsBuilder {
    post_quantum: bool,
    /// `None` if no key could be generated. Clients then run full handshakes.
    tickets: Option<Arc<dyn ProducesTickets>>,
}

impl TlsBuilder {
    pub(super) fn new(post_quantum: bool) -> Self {
        Self { post_quantum, tickets: Ticketer::new().ok() }
    }

    pub(super) fn build(
        &self,
        listener: &v1::GatewayListener,
        certificates: &Certificates,
        cas: &mut CaStore,
    ) -> Result<Option<ListenerTls>, InvalidRule> {
        let Some(settings) = &listener.tls else { return Ok(None) };
        let clients = settings.client_cas.as_ref().map(|wanted| {
            Arc::new(ClientValidation::new(cas.get(wanted), settings.admits_unverified_clients))
        });
        let build = |is_http| self.build_config(settings, certificates, clients.as_ref(), is_http);
        let terminates = listener.sections.iter().any(|it| it.mode() == Mode::Terminate);
        let for_tls_routes = terminates.then(|| build(false)).transpose()?;
        Ok(Some(ListenerTls { config: build(!is_tcp(listener))?, for_tls_routes, clients }))
    }

    fn build_config(
        &self,
        settings: &v1::GatewayTls,
        certificates: &Certificates,
        clients: Option<&Arc<ClientValidation>>,
        is_http: bool,
    ) -> Result<PublicTlsConfig, InvalidRule> {
        let mut provider = CryptoProvider::clone(&mesh_provider(self.post_quantum));
        provider.kx_groups.push(kx_group::SECP384R1);
        let is_wanted = |name: &str| {
            settings.cipher_suites.is_empty() || settings.cipher_suites.iter().any(|it| it == name)
        };
        let suites = GATEWAY_CIPHER_SUITES.into_iter().zip(tls12_suites());
        provider.cipher_suites.extend(suites.filter(|(name, _)| is_wanted(name)).map(|it| it.1));
        let versions = [(&TLS13, settings.disables_tls13), (&TLS12, settings.disables_tls12)];
        let versions: Vec<_> = versions.into_iter().filter(|it| !it.1).map(|it| it.0).collect();
        let resolver = Arc::new(Resolver::new(settings, certificates)?);
        // A resumed session would skip the verification of the client.
        let tickets = self.tickets.clone().filter(|_| clients.is_none());
        PublicTlsConfig::new(provider, tickets, |provider| {
            let builder = ServerConfig::builder_with_provider(Arc::new(provider))
                .with_protocol_versions(&versions)
                .map_err(|_| {
                    InvalidRule("no supported TLS version or cipher suite is enabled".to_owned())
                })?;
            let builder = match clients {
                Some(clients) => builder.with_client_cert_verifier(clients.clone()),
                None => builder.with_no_client_auth(),
            };
            let mut config = builder.with_cert_resolver(resolver.clone());
            if is_http {
                config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).to_vec();
            }
            Ok(config)
        })
    }
}

/// Chooses among the certificates of one listener.
#[derive(Debug)]
struct Resolver {
    /// Each certificate with the hosts that it is configured for.
    certificates: Vec<(HostPattern, Arc<Certificate>)>,
    /// The positions of the certificates with an exact name or a name such as `*.example.com`,
    /// which is stored as `.example.com`.
    by_name: HashMap<String, Vec<usize>>,
}

impl Resolver {
    fn new(settings: &v1::GatewayTls, loaded: &Certificates) -> Result<Self, InvalidRule> {
        let mut resolver = Self { certificates: Vec::new(), by_name: HashMap::new() };
        for v1::ListenerCertificate { id, host } in &settings.certificates {
            let Some(certificate) = loaded.get(id) else { continue };
            for name in &certificate.names {
                if let HostPattern::Exact(name) | HostPattern::Suffix(name) = name {
                    let positions = resolver.by_name.entry(name.clone()).or_default();
                    positions.push(resolver.certificates.len());
                }
            }
            let host = if host.is_empty() { HostPattern::Any } else { HostPattern::parse(host)? };
            resolver.certificates.push((host, Arc::clone(certificate)));
        }
        Ok(resolver)
    }
}

impl ResolvesServerCert for Resolver {
    /// Prefers the listener's hostname, then the certificate's own names, then a key that the client
    /// supports, and then the configured order.
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if let [(_, only)] = &self.certificates[..] {
            return Some(Arc::clone(&only.key));
        }
        // rustls provides the name in lower case.
        let name = hello.server_name().unwrap_or_default().trim_end_matches('.');
        let lists = [Some(name), name.find('.').map(|at| &name[at..])];
        let lists =
            lists.map(|name| name.and_then(|it| self.by_name.get(it)).map_or(&[][..], |it| it));
        let rank = |(at, (host, certificate)): &(usize, &(HostPattern, Arc<Certificate>))| {
            let is_usable = certificate.key.key.choose_scheme(hello.signature_schemes()).is_some();
            let by_host = host.matches(name).then(|| host.specificity());
            (by_host, lists.map(|list| list.contains(at) && is_usable), is_usable, Reverse(*at))
        };
        let (_, (_, best)) = self.certificates.iter().enumerate().max_by_key(rank)?;
        Some(Arc::clone(&best.key))
    }
}
