//! Loads certificates, keys and CAs from files into rustls types.
//!
//! INVARIANT: only this module selects TLS versions and cipher suites.

use std::{fs, path::Path, sync::Arc};

use lictor_api::{
    text_file,
    tls::{ClientVerifier, Roots, certified_key, provider},
};
use lictor_config::runtime::{MinVersion, TlsProtocol};
use rustls::{
    ClientConfig, ConfigBuilder, ServerConfig, SupportedProtocolVersion, WantsVerifier,
    crypto::CryptoProvider,
};
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject},
};

use super::TlsError;

/// A certificate chain and its private key.
pub struct Identity {
    pub chain: Vec<CertificateDer<'static>>,
    pub key: PrivateKeyDer<'static>,
}

impl Clone for Identity {
    fn clone(&self) -> Self {
        Self { chain: self.chain.clone(), key: self.key.clone_key() }
    }
}

/// Reads a protocol's certificate and key. Returns `None` unless both are configured.
pub fn identity(files: &TlsProtocol) -> Result<Option<Identity>, TlsError> {
    let (Some(certificate), Some(key)) = (&files.cert_file, &files.key_file) else {
        return Ok(None);
    };
    let chain = certificates("certificate", certificate)?;
    let key = read_pem_file(key)
        .and_then(|text| PrivateKeyDer::from_pem_slice(&text))
        .map_err(|source| TlsError::File { what: "key", path: key.clone(), source })?;
    Ok(Some(Identity { chain, key }))
}

/// Reads a protocol's CA certificates from `ca_file` and `ca_path`. The result is empty if neither
/// is set.
pub fn authorities(files: &TlsProtocol) -> Result<Roots, TlsError> {
    let mut roots = Roots::empty();
    roots.add_parsable_certificates(authority_certificates(files)?);
    Ok(roots)
}

pub(super) fn authority_certificates(
    files: &TlsProtocol,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let mut roots = Vec::new();
    if let Some(file) = &files.ca_file {
        roots.extend(certificates("certificate authorities", file)?);
    }
    if let Some(dir) = &files.ca_path {
        let failed = |source| TlsError::Directory { path: dir.clone(), source };
        for entry in fs::read_dir(dir).map_err(failed)? {
            let file = entry.map_err(failed)?.path();
            if file.is_file() {
                roots.extend(certificates("certificate authorities", &file)?);
            }
        }
    }
    Ok(roots)
}

/// Returns the CAs for verifying a protocol's client certificates, or `None` if `verify_incoming`
/// is off.
pub fn client_authorities(
    protocol: &'static str,
    files: &TlsProtocol,
) -> Result<Option<Arc<Roots>>, TlsError> {
    if !files.verify_incoming {
        return Ok(None);
    }
    let roots = authorities(files)?;
    if roots.is_empty() {
        return Err(TlsError::NoAuthorities { protocol, key: "verify_incoming" });
    }
    Ok(Some(Arc::new(roots)))
}

/// Returns the TLS settings of an HTTP listener, which offers HTTP/2 and HTTP/1.1.
pub fn http_server(
    identity: Identity,
    clients: Option<Arc<Roots>>,
    offer: &Offer,
) -> Result<ServerConfig, rustls::Error> {
    let builder = offer.server_builder()?;
    let builder = match clients {
        None => builder.with_no_client_auth(),
        Some(roots) => builder.with_client_cert_verifier(Arc::new(ClientVerifier::new(roots))),
    };
    let mut config = builder.with_cert_resolver(certified_key(identity.chain, identity.key)?);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// The TLS versions and cipher suites that one protocol offers in its handshakes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offer {
    min_version: MinVersion,
    /// The IANA names of the TLS 1.2 suites. Empty selects all supported ones.
    cipher_suites: Vec<String>,
}

impl Offer {
    pub fn of(protocol: &TlsProtocol) -> Self {
        Self { min_version: protocol.min_version, cipher_suites: protocol.cipher_suites.clone() }
    }

    pub(super) fn server_builder(
        &self,
    ) -> Result<ConfigBuilder<ServerConfig, WantsVerifier>, rustls::Error> {
        ServerConfig::builder_with_provider(self.provider()).with_protocol_versions(self.versions())
    }

    pub(super) fn client_builder(
        &self,
    ) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, rustls::Error> {
        ClientConfig::builder_with_provider(self.provider()).with_protocol_versions(self.versions())
    }

    fn versions(&self) -> &'static [&'static SupportedProtocolVersion] {
        static TLS13_AND_TLS12: [&SupportedProtocolVersion; 2] =
            [&rustls::version::TLS13, &rustls::version::TLS12];
        match self.min_version {
            MinVersion::Tls12 => &TLS13_AND_TLS12,
            MinVersion::Tls13 => &TLS13_AND_TLS12[..1],
        }
    }

    fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = Arc::unwrap_or_clone(provider());
        provider.cipher_suites.retain(|suite| {
            let is_listed = |name: &String| suite.suite().as_str() == Some(name.as_str());
            suite.tls13().is_some()
                || self.cipher_suites.is_empty()
                || self.cipher_suites.iter().any(is_listed)
        });
        Arc::new(provider)
    }
}

pub fn certificates(
    what: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let failed = |source| TlsError::File { what, path: path.to_owned(), source };
    let text = read_pem_file(path).map_err(failed)?;
    CertificateDer::pem_slice_iter(&text).collect::<Result<_, _>>().map_err(failed)
}

fn read_pem_file(path: &Path) -> Result<Vec<u8>, pem::Error> {
    text_file::read_bytes(path).map_err(pem::Error::Io)
}
