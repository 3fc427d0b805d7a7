//! The agent address and credentials of a client (Consul "CLI environment variables").

use std::{fmt, path::PathBuf};

use http::{HeaderName, HeaderValue, header};

use super::ClientError;
use crate::{Secret, go::parse_bool, text_file::decode_token};

/// Settings of a [`super::Client`].
#[derive(Debug, Clone, Default)]
pub struct Config {
    /// `host:port`, `http://host:port`, `https://host:port` or `unix:///path`. Defaults to
    /// `127.0.0.1:8500`.
    pub address: String,
    /// Use TLS even if the address has no `https` scheme.
    pub tls: bool,
    pub token: Token,
    /// `user:password` for a proxy in front of the agent (HTTP Basic, RFC 7617). Cannot be combined
    /// with [`Token::BearerFile`], which uses the same header.
    pub basic_auth: Option<Secret>,
    /// PEM file with CA certificates to trust instead of the system roots.
    pub ca_file: Option<PathBuf>,
    /// Directory of PEM files with additional CA certificates.
    pub ca_path: Option<PathBuf>,
    /// PEM-encoded CA certificates, trusted in addition to `ca_file` and `ca_path`.
    pub ca_pem: Option<String>,
    /// PEM file with the client certificate chain.
    pub client_cert: Option<PathBuf>,
    /// PEM file with the client's private key.
    pub client_key: Option<PathBuf>,
    /// Name to verify in the server's certificate. Defaults to the host in `address`.
    pub tls_server_name: Option<String>,
    /// Accept any server certificate.
    pub tls_skip_verify: bool,
    /// Datacenter to query. Defaults to the agent's datacenter.
    pub datacenter: Option<String>,
    /// Allow stale reads from any server.
    pub stale: bool,
}

/// An invalid client configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The agent address is malformed.
    #[error(
        "{0:?} is not an agent's address; use host:port, [IPv6]:port, http://, https:// or unix://"
    )]
    Address(String),
    /// A certificate, key or token file cannot be read or parsed.
    #[error("reading {path}: {problem}", path = path.display())]
    File { path: PathBuf, problem: String },
    /// A boolean environment variable has an invalid value. Treating it as false could send a token
    /// in plaintext.
    #[error("{name} is {value:?}; set it to true or false")]
    Boolean { name: &'static str, value: String },
    /// The TLS settings are invalid or inconsistent.
    #[error("setting up TLS: {0}")]
    Tls(String),
}

/// The credential sent with each request. `Debug` output redacts the secret.
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Token {
    #[default]
    None,
    /// An ACL token.
    Acl(String),
    /// A file with an ACL token. It is reread for every request, so an expiring token can be
    /// replaced.
    AclFile(PathBuf),
    /// A file with a bearer token. It is reread for every request, because the token is rotated.
    BearerFile(PathBuf),
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("None"),
            Self::Acl(_) => f.write_str("<redacted>"),
            Self::AclFile(path) => f.debug_tuple("AclFile").field(path).finish(),
            Self::BearerFile(path) => f.debug_tuple("BearerFile").field(path).finish(),
        }
    }
}

impl Token {
    /// Returns the current token, reading its file if it has one.
    pub fn read(&self) -> Result<Option<String>, ClientError> {
        let path = match self {
            Self::None => return Ok(None),
            Self::Acl(token) => return Ok(Some(token.clone())),
            Self::AclFile(path) | Self::BearerFile(path) => path,
        };
        let token = std::fs::read(path).and_then(decode_token);
        token.map(Some).map_err(|source| ClientError::Token { path: path.clone(), source })
    }

    /// Returns the request header that carries the token.
    pub(super) fn header(&self) -> Result<Option<(HeaderName, HeaderValue)>, ClientError> {
        let Some(token) = self.read()? else { return Ok(None) };
        let (name, text) = if matches!(self, Self::BearerFile(_)) {
            (header::AUTHORIZATION, format!("Bearer {token}"))
        } else {
            (HeaderName::from_static("x-consul-token"), token)
        };
        let mut value = HeaderValue::from_str(&text).map_err(|_| ClientError::TokenHeader)?;
        value.set_sensitive(true);
        Ok(Some((name, value)))
    }
}

impl Config {
    /// Returns the value of an environment variable, or `None` if it is unset or empty.
    pub fn variable(name: &str) -> Option<String> {
        std::env::var(name).ok().filter(|value| !value.is_empty())
    }

    /// Like [`Self::from_vars`], with the environment of this process.
    pub fn from_env() -> Result<Self, ConfigError> {
        Self::from_vars(Self::variable)
    }

    /// Builds a configuration from `CONSUL_HTTP_ADDR` and related variables, looked up with `var`.
    ///
    /// COMPAT: a token file takes precedence over a token, unless the file is empty.
    pub fn from_vars(var: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let flag = |name: &'static str| {
            let value = var(name)
                .map(|value| parse_bool(&value).ok_or(ConfigError::Boolean { name, value }));
            value.transpose()
        };
        let token = match (var("CONSUL_HTTP_TOKEN_FILE"), var("CONSUL_HTTP_TOKEN")) {
            (Some(file), token) => {
                let from_file = Self::token_from_file(file.into())?;
                let is_empty = matches!(from_file.read(), Ok(Some(text)) if text.is_empty());
                token.filter(|_| is_empty).map_or(from_file, Token::Acl)
            }
            (None, Some(token)) => Token::Acl(token),
            (None, None) => Token::None,
        };
        // A user name without a colon has an empty password.
        let with_password = |auth: String| if auth.contains(':') { auth } else { auth + ":" };
        Ok(Self {
            address: var("CONSUL_HTTP_ADDR").unwrap_or_default(),
            tls: flag("CONSUL_HTTP_SSL")? == Some(true),
            token,
            basic_auth: var("CONSUL_HTTP_AUTH").map(with_password).map(Secret::new),
            ca_file: var("CONSUL_CACERT").map(PathBuf::from),
            ca_path: var("CONSUL_CAPATH").map(PathBuf::from),
            client_cert: var("CONSUL_CLIENT_CERT").map(PathBuf::from),
            client_key: var("CONSUL_CLIENT_KEY").map(PathBuf::from),
            tls_server_name: var("CONSUL_TLS_SERVER_NAME"),
            tls_skip_verify: flag("CONSUL_HTTP_SSL_VERIFY")? == Some(false),
            ..Self::default()
        })
    }

    /// Returns the ACL token stored at `path`.
    ///
    /// A regular file is reread for every request, because some commands outlive their token. Other
    /// files, such as pipes, are read once.
    pub fn token_from_file(path: PathBuf) -> Result<Token, ConfigError> {
        match std::fs::read(&path).and_then(decode_token) {
            Ok(_) if path.is_file() => Ok(Token::AclFile(path)),
            Ok(token) => Ok(Token::Acl(token)),
            Err(error) => Err(ConfigError::File { path, problem: error.to_string() }),
        }
    }
}
