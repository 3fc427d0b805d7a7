//! Compiles the TLS settings of a gateway's backends.
//!
//! INVARIANT: a backend with unusable settings stays in the table, so that it gets no plaintext.

use std::{collections::BTreeMap, sync::Arc};

use lictor_api::{
    mesh::v1::{self, gateway_certificate::Source, reported_problem::Code},
    tls::{Purpose, Roots, ServerVerifier},
    verify_signatures,
};
use lictor_rules::gateway::HostPattern;
use lictor_sidecar_net::tls::{
    expiry::{self, ALWAYS, TimedProblem},
    pem_file,
};
use rustls::{
    CertificateError,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    server::ParsedCertificate,
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::{extensions::GeneralName, parse_x509_certificate};

use super::cas::CaStore;
use crate::upstream::origin::{BackendTls, Fixes, OriginClient};

#[derive(Default)]
pub(super) struct TlsBackends {
    /// By upstream ID.
    by_id: BTreeMap<String, (Inputs, Arc<BackendTls>)>,
    own: Option<OwnCertificate>,
}

/// The certificate that the gateway presents.
struct OwnCertificate {
    message: v1::GatewayCertificate,
    key: Result<Arc<CertifiedKey>, String>,
}

struct Inputs {
    /// Without the CAs, whose positions change with other backends.
    names: v1::BackendTls,
    roots: Result<Arc<Roots>, String>,
}

/// Accepts a certificate with any of several names, whatever the server name.
#[derive(Debug)]
struct NameListVerifier {
    roots: Arc<Roots>,
    dns_names: Vec<String>,
    uris: Vec<String>,
}

impl TlsBackends {
    /// Unchanged settings keep their address, and with it their connections.
    pub(super) fn update(&mut self, settings: &v1::Gateway, cas: &mut CaStore) {
        let mut previous = std::mem::take(&mut self.by_id);
        let own = settings.certificates.iter().find(|it| it.id == settings.backend_certificate);
        if own != self.own.as_ref().map(|it| &it.message) {
            self.own = own.map(OwnCertificate::parse);
            previous.clear();
        }
        let key = self.own.as_ref().and_then(|it| it.key.as_ref().ok());
        for message in &settings.backend_tls {
            let mut names = message.clone();
            let inputs = Inputs { roots: cas.get(&names.cas.take().unwrap_or_default()), names };
            let kept = previous.remove(&message.backend).filter(|(known, _)| known.equals(&inputs));
            let tls = kept.map_or_else(|| Arc::new(BackendTls(inputs.compile(key))), |(_, it)| it);
            self.by_id.insert(message.backend.clone(), (inputs, tls));
        }
    }

    pub(super) fn get(&self, id: &str) -> Option<&Arc<BackendTls>> {
        self.by_id.get(id).map(|(_, tls)| tls)
    }

    /// Returns the problems of the gateway's certificate, and of the first unusable backend.
    pub(super) fn problems(&self) -> Vec<TimedProblem> {
        let unusable = self.by_id.iter().find_map(|(id, (_, tls))| {
            let problem = tls.0.as_ref().err()?;
            Some((ALWAYS, Code::BackendTlsUnusable, format!("the backend {id}: {problem}")))
        });
        let own = self.own.iter().filter(|_| !self.by_id.is_empty());
        own.flat_map(OwnCertificate::problems).chain(unusable).collect()
    }
}

impl OwnCertificate {
    fn parse(message: &v1::GatewayCertificate) -> Self {
        let key = match &message.source {
            Some(Source::Inline(pair)) => {
                pem_file::parse_key_pair(&pair.certificate_pem, &pair.private_key_pem).map(Arc::new)
            }
            _ => Err("its kind needs a newer gateway".to_owned()),
        };
        Self { message: message.clone(), key }
    }

    fn problems(&self) -> Vec<TimedProblem> {
        let id = &self.message.id;
        match &self.key {
            Ok(key) => {
                let chain = key.cert.iter().map_while(|der| parse_x509_certificate(der).ok());
                expiry::problems(id, &Vec::from_iter(chain.map(|(_, it)| it.validity().clone())))
            }
            Err(error) => {
                let detail = format!("the certificate {id} is not valid: {error}");
                vec![(ALWAYS, Code::BackendTlsUnusable, detail)]
            }
        }
    }
}

impl Inputs {
    fn equals(&self, other: &Self) -> bool {
        let [own, others] = [self, other].map(|it| it.roots.as_ref().map(Arc::as_ptr));
        self.names == other.names && own == others
    }

    fn compile(
        &self,
        own: Option<&Arc<CertifiedKey>>,
    ) -> Result<(OriginClient, ServerName<'static>), String> {
        let roots = self.roots.clone()?;
        let v1::BackendTls { server_name, dns_names, uris, .. } = self.names.clone();
        let name = ServerName::try_from(server_name.clone())
            .map_err(|_| format!("{server_name:?} is not a valid server name"))?;
        let fixes = Fixes {
            other_name: "correct hostname or subjectAltNames in the BackendTLSPolicy",
            unknown_ca: "add the server's CA to caCertificateRefs in the BackendTLSPolicy"
                .to_owned(),
            no_tls: "check that the port serves TLS; with a sidecar, also set its appProtocol to https",
            other_protocol: "set the port's appProtocol to a protocol that the server supports",
            refusal: "check the BackendTLSPolicy's hostname, and whether the server needs a client \
                      certificate",
            client_certificate: "set the Gateway's tls.backend.clientCertificateRef to one that it trusts",
        };
        let verifier: Arc<dyn ServerCertVerifier> = match dns_names.is_empty() && uris.is_empty() {
            true => Arc::new(ServerVerifier(roots)),
            false => Arc::new(NameListVerifier { roots, dns_names, uris }),
        };
        Ok((OriginClient::new(verifier, own.cloned(), fixes)?, name))
    }
}

impl NameListVerifier {
    fn accepts(&self, leaf: &CertificateDer<'_>) -> Option<bool> {
        let parsed = ParsedCertificate::try_from(leaf).ok()?;
        let mut exact = self.dns_names.iter().flat_map(|it| ServerName::try_from(it.as_str()));
        if exact.any(|name| verify_server_name(&parsed, &name).is_ok()) {
            return Some(true);
        }
        let patterns = Vec::from_iter(self.dns_names.iter().flat_map(|it| HostPattern::parse(it)));
        let (_, parsed) = parse_x509_certificate(leaf).ok()?;
        let names = &parsed.subject_alternative_name().ok()??.value.general_names;
        Some(names.iter().any(|name| match name {
            GeneralName::URI(uri) => self.uris.iter().any(|it| it == uri),
            GeneralName::DNSName(name) => {
                patterns.iter().any(|it| it.matches(&name.to_ascii_lowercase()))
            }
            _ => false,
        }))
    }
}

impl ServerCertVerifier for NameListVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.roots.verify(Purpose::Server, leaf, issuers, now)?;
        match self.accepts(leaf) {
            Some(true) => Ok(ServerCertVerified::assertion()),
            _ => Err(CertificateError::NotValidForName.into()),
        }
    }

    verify_signatures!();
}
