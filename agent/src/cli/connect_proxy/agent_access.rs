//! Derives a proxy's connection to its agent from the settings of the HTTP API.

use std::path::PathBuf;

use anyhow::{Context, bail};
use lictor_api::client::{self, Token};
use lictor_sidecar::config::{Credential, ServerAddress, ServerTls, TrustedCas};

/// Returns the agent's gRPC address and TLS settings. Without `-grpc-addr`, the HTTP API
/// address `http` is used.
pub(crate) fn grpc_address(
    grpc_addr: Option<&str>,
    grpc_ca_file: Option<&str>,
    api: &client::Config,
    http: &str,
) -> anyhow::Result<(ServerAddress, Option<ServerTls>)> {
    let text = match grpc_addr {
        Some(address) if address.contains("://") => address.to_owned(),
        Some(address) => format!("http://{address}"),
        None if api.address.starts_with("unix://") => api.address.clone(),
        None => http.to_owned(),
    };
    let invalid =
        || format!("{text:?} is not a valid agent address; use host:port, https:// or unix://");
    let address: ServerAddress = text.parse().ok().with_context(invalid)?;
    let grpc_ca = grpc_ca_file.map(PathBuf::from);
    let host = match &address {
        // COMPAT: a Unix socket uses TLS if a gRPC CA is set. The HTTP API socket never does.
        ServerAddress::Unix(_) if grpc_ca.is_some() && text != api.address => None,
        ServerAddress::Unix(_) => return Ok((address, None)),
        ServerAddress::Tcp(uri) => match uri.scheme_str() {
            Some("http") => return Ok((address, None)),
            Some("https") => uri.host().map(|host| host.trim_matches(['[', ']']).to_owned()),
            _ => bail!(invalid()),
        },
    };
    let roots_file = grpc_ca.or_else(|| api.ca_file.clone());
    let roots_file = roots_file.context("an https:// agent address requires -ca-file")?;
    let server_name = api.tls_server_name.clone().or(host);
    Ok((address, Some(ServerTls { roots: TrustedCas::File(roots_file), server_name })))
}

pub(crate) fn credential(token: Token) -> Credential {
    match token {
        Token::Acl(token) => Credential::AclToken(token),
        Token::AclFile(file) => Credential::AclTokenFile(file),
        Token::None | Token::BearerFile(_) => Credential::Anonymous,
    }
}
