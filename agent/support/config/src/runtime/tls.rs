//! TLS settings for the agent's listeners and its connections to servers.

use std::path::PathBuf;

/// TLS settings of all protocols, with defaults and legacy keys applied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tls {
    /// Whether HTTPS uses a certificate from the mesh CA when no certificate file is set.
    /// `key: tls.auto`
    pub auto: bool,
    /// Additional names in the certificate that `auto` issues. `key: tls.auto_names`
    pub auto_names: Vec<String>,
    /// Incoming and outgoing server RPC. `key: tls.internal_rpc`
    pub internal_rpc: TlsProtocol,
    /// HTTPS. `key: tls.https`
    pub https: TlsProtocol,
    /// gRPC over TLS. Uses a certificate from the mesh CA unless files are set here. Only a client
    /// without `auto_encrypt` inherits the default certificate. `key: tls.grpc`
    pub grpc: TlsProtocol,
    /// Whether a server's certificate must be for `server.<dc>.<domain>`; implies
    /// `internal_rpc.verify_outgoing`.
    /// `key: tls.internal_rpc.verify_server_hostname`
    pub verify_server_hostname: bool,
}

/// TLS settings of one protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsProtocol {
    /// Certificate chain in PEM format. In a server's `internal_rpc`, this may be a CA certificate,
    /// with which the server signs its own certificate. `key: cert_file`
    pub cert_file: Option<PathBuf>,
    /// Private key, PEM. `key: key_file`
    pub key_file: Option<PathBuf>,
    /// CA certificates that verify the peer, in PEM format. `key: ca_file`
    pub ca_file: Option<PathBuf>,
    /// Directory of CA certificates, used in addition to `ca_file`. `key: ca_path`
    pub ca_path: Option<PathBuf>,
    /// Whether client certificates are required. `key: verify_incoming`
    pub verify_incoming: bool,
    /// Whether connections to servers use verified TLS. Server RPC only. `key: verify_outgoing`
    pub verify_outgoing: bool,
    /// Minimum TLS version. `key: tls_min_version`
    pub min_version: MinVersion,
    /// The IANA names of the TLS 1.2 cipher suites to offer. Empty selects all supported ones.
    /// `key: tls_cipher_suites`
    pub cipher_suites: Vec<String>,
}

/// The minimum accepted TLS version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MinVersion {
    /// `TLSv1_2`.
    #[default]
    Tls12,
    /// `TLSv1_3`.
    Tls13,
}
