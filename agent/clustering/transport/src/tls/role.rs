//! Derives an agent's role from its certificate. Performs no I/O.
//!
//! INVARIANT: only a DNS name of exactly the form `server.<datacenter>.<domain>` grants the server
//! role. Wildcards, common names and names with extra labels do not. An ambiguous certificate,
//! which names servers of two datacenters or both a server and a client, gets the client role.
//!
//! Certificates from the mesh CA carry a SPIFFE ID. An agent ID grants the client role, and a
//! service ID grants no role. See CVE-2021-37219 and CVE-2021-32574.

use lictor_api::SpiffeId;
use rustls_pki_types::CertificateDer;
use x509_parser::extensions::GeneralName;

/// Role of the peer on a connection between agents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Role {
    /// No certificate is required (`verify_incoming` is off): every agent may act as a server.
    Open,
    /// A server of a datacenter.
    Server { datacenter: String },
    /// An agent that is not a server.
    Client,
    /// A peer without a usable certificate. It may only request a certificate (`auto_encrypt`).
    Unauthenticated,
}

impl Role {
    /// Returns whether the peer may act as a server of `datacenter`.
    pub fn is_server_of(&self, datacenter: &str) -> bool {
        match self {
            Self::Open => true,
            Self::Server { datacenter: own } => own == datacenter,
            Self::Client | Self::Unauthenticated => false,
        }
    }

    /// Returns whether the peer may make the calls that are open to all agents.
    pub fn is_agent(&self) -> bool {
        !matches!(self, Self::Unauthenticated)
    }
}

/// Returns the role for a verified certificate chain, with the peer's certificate first.
pub fn of_certificates(chain: &[CertificateDer<'_>], domain: &str) -> Role {
    let Some(names) = chain.first().and_then(AltNames::read) else { return Role::Unauthenticated };
    match &names.uris[..] {
        [] => {}
        [uri] => {
            return match uri.parse() {
                Ok(SpiffeId::Agent { .. }) => Role::Client,
                _ => Role::Unauthenticated,
            };
        }
        _ => return Role::Unauthenticated,
    }
    let mut datacenters: Vec<&str> =
        names.dns.iter().filter_map(|name| parse_datacenter(name, "server", domain)).collect();
    datacenters.dedup();
    match datacenters[..] {
        [datacenter] if !names.has_client(domain) => {
            Role::Server { datacenter: datacenter.to_owned() }
        }
        _ => Role::Client,
    }
}

/// Returns whether a certificate carries the SPIFFE ID of a client agent.
pub(super) fn is_mesh_agent(certificate: &CertificateDer<'_>) -> bool {
    let names =
        AltNames::read(certificate).unwrap_or(AltNames { dns: Vec::new(), uris: Vec::new() });
    matches!(&names.uris[..], [uri] if matches!(uri.parse(), Ok(SpiffeId::Agent { .. })))
}

/// Returns whether a certificate clearly does not belong to a server. That is the case if the
/// certificate is malformed, has a URI name such as a SPIFFE ID, or has the DNS name of a client
/// agent.
///
/// If `verify_server_hostname` is off, outgoing connections use this check instead of comparing the
/// host name.
pub(super) fn excludes_server_role(certificate: &CertificateDer<'_>, domain: &str) -> bool {
    AltNames::read(certificate)
        .is_none_or(|names| !names.uris.is_empty() || names.has_client(domain))
}

/// Returns the DNS name of a certificate that has no other DNS name and no URI.
pub(super) fn only_dns_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let names = AltNames::read(certificate).filter(|it| it.uris.is_empty())?;
    <[String; 1]>::try_from(names.dns).ok().map(|[name]| name)
}

/// A certificate's subject alternative names. DNS names are lowercased.
struct AltNames {
    dns: Vec<String>,
    uris: Vec<String>,
}

impl AltNames {
    fn read(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let extension = parsed.subject_alternative_name().ok()?;
        let names = extension.iter().flat_map(|extension| &extension.value.general_names);
        let (mut dns, mut uris) = (Vec::new(), Vec::new());
        for name in names {
            match name {
                GeneralName::DNSName(name) => dns.push(name.to_ascii_lowercase()),
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        Some(Self { dns, uris })
    }

    fn has_client(&self, domain: &str) -> bool {
        self.dns.iter().any(|name| {
            ["client", "cli"].iter().any(|kind| parse_datacenter(name, kind, domain).is_some())
        })
    }
}

/// Returns the datacenter in `<kind>.<datacenter>.<domain>`.
fn parse_datacenter<'a>(name: &'a str, kind: &str, domain: &str) -> Option<&'a str> {
    let rest = name.strip_prefix(kind)?.strip_prefix('.')?;
    let datacenter = rest.strip_suffix(domain)?.strip_suffix('.')?;
    let legal = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, b'-' | b'_');
    (!datacenter.is_empty() && datacenter.bytes().all(legal)).then_some(datacenter)
}

#[cfg(test)]
mod tests;
