//! The peering token, and the validation of the values that a stream can later replace.

use std::net::SocketAddr;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lictor_api::{
    Secret,
    names::prefix,
    tls::{Roots, pem::parse_certificates},
    types::peering::{RemoteCluster, trust_domain_of},
    wire,
};
use lictor_core::state::peering::{Acceptor, PeerRoots};
use rustls::pki_types::DnsName;
use serde::{Deserialize, Serialize};

pub(crate) const MAX_ADDRESSES: usize = 64;
const MAX_TOKEN_BYTES: usize = 256 << 10;
const MAX_ROOTS: usize = 64;
const MAX_ROOTS_BYTES: usize = 128 << 10;
/// Maximum length of an ID, a secret, a datacenter or a partition.
pub(crate) const MAX_FIELD_BYTES: usize = 128;

/// COMPAT: Consul's format, which is JSON in Base64.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Token {
    #[serde(rename = "CA")]
    pub ca: Vec<String>,
    pub manual_server_addresses: Vec<String>,
    pub server_addresses: Vec<String>,
    pub server_name: String,
    #[serde(rename = "PeerID")]
    pub peer_id: String,
    pub establishment_secret: Secret,
    pub remote: RemoteCluster,
}

impl Token {
    pub fn encode(&self) -> Secret {
        Secret::new(STANDARD.encode(serde_json::to_vec(self).expect("a token has only text")))
    }

    /// Ignores line breaks and a BOM. Errors never quote the secret.
    pub fn decode(text: &str) -> Result<(Self, PeerRoots), String> {
        if text.len() > MAX_TOKEN_BYTES {
            return Err(format!("it exceeds {MAX_TOKEN_BYTES} bytes"));
        }
        let text = text.replace(|it: char| it.is_whitespace() || it == '\u{feff}', "");
        if text.is_empty() {
            return Err("it is empty".to_owned());
        }
        let json = STANDARD.decode(text).map_err(|_| "it is not Base64, or it is incomplete")?;
        let token: Self = wire::from_slice(&json).map_err(|_| "it does not contain a token")?;
        let secret = token.establishment_secret.expose();
        for (key, value) in [("PeerID", &*token.peer_id), ("EstablishmentSecret", secret)] {
            if !(1..=MAX_FIELD_BYTES).contains(&value.len()) {
                return Err(format!("its {key} must have 1 to {MAX_FIELD_BYTES} bytes"));
            }
        }
        check_remote(&token.remote)?;
        check_addresses(&token.server_addresses)?;
        check_addresses(&token.manual_server_addresses)?;
        if token.server_addresses.is_empty() && token.manual_server_addresses.is_empty() {
            return Err("it has no server address".to_owned());
        }
        let name = &token.server_name;
        let domain = trust_domain_of(name).filter(|_| is_dns_name(name)).ok_or_else(|| {
            format!("its ServerName {:?} is not a peering server name", prefix(name, 256))
        })?;
        let roots = validate_roots(domain, token.ca.clone())?;
        Ok((token, roots))
    }

    pub(crate) fn acceptor(&self) -> Acceptor {
        Acceptor {
            peer_id: self.peer_id.clone(),
            server_name: self.server_name.clone(),
            addresses: self.server_addresses.clone(),
            manual_addresses: self.manual_server_addresses.clone(),
        }
    }
}

pub(crate) fn is_dns_name(name: &str) -> bool {
    DnsName::try_from(name).is_ok() && !name.ends_with('.')
}

pub(crate) fn check_remote(remote: &RemoteCluster) -> Result<(), String> {
    let is_valid = |it: &String| it.len() <= MAX_FIELD_BYTES && !it.contains(char::is_control);
    match is_valid(&remote.datacenter) && is_valid(&remote.partition) {
        true => Ok(()),
        false => Err("its datacenter or partition is not a name".to_owned()),
    }
}

pub(crate) fn check_addresses(addresses: &[String]) -> Result<(), String> {
    if addresses.len() > MAX_ADDRESSES {
        return Err(format!("it has more than {MAX_ADDRESSES} server addresses"));
    }
    let is_valid = |address: &&String| {
        address.rsplit_once(':').is_some_and(|(host, port)| {
            port.parse::<u16>().is_ok_and(|port| port != 0)
                && (address.parse::<SocketAddr>().is_ok() || DnsName::try_from(host).is_ok())
        })
    };
    match addresses.iter().find(|it| !is_valid(it)) {
        Some(address) => Err(format!("the address {:?} is not HOST:PORT", prefix(address, 256))),
        None => Ok(()),
    }
}

pub(crate) fn validate_roots(trust_domain: &str, pems: Vec<String>) -> Result<PeerRoots, String> {
    if !is_dns_name(trust_domain) {
        return Err(format!("{:?} is not a trust domain", prefix(trust_domain, 256)));
    }
    let bytes: usize = pems.iter().map(String::len).sum();
    if !(1..=MAX_ROOTS).contains(&pems.len()) || bytes > MAX_ROOTS_BYTES {
        return Err(format!("it needs 1 to {MAX_ROOTS} roots, of up to {MAX_ROOTS_BYTES} bytes"));
    }
    parse_roots(&pems)?;
    Ok(PeerRoots { trust_domain: trust_domain.to_ascii_lowercase(), pems })
}

pub(crate) fn parse_roots(pems: &[String]) -> Result<Roots, String> {
    let mut roots = Roots::empty();
    for pem in pems {
        for certificate in parse_certificates(pem)? {
            roots.add(certificate).map_err(|error| format!("a root is invalid: {error}"))?;
        }
    }
    Ok(roots)
}
