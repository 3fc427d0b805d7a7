//! TLS for server RPC, and helpers shared with the agent's other ports.
//!
//! rustls performs the handshake, and this module decides which certificates to accept.
//!
//! INVARIANT: a peer's [`Role`] is derived only from the names in a certificate that chains to a
//! configured CA. A client certificate is never accepted as a server certificate (CVE-2021-37219).
//!
//! A reload reads all settings before it swaps any, so a bad file changes nothing. Open connections
//! keep their settings. Session resumption is disabled, because it would skip verification against
//! CAs that may have changed.
//!
//! Source: the Consul pages "TLS configuration" and "Auto-encrypt".

pub mod auto_encrypt;
pub mod internal_rpc;
pub mod material;
mod own;
pub(crate) mod pin;
pub mod role;
pub mod server_ca;
#[cfg(test)]
#[allow(unreachable_pub, reason = "lictor-testing exports the same file")]
pub(crate) mod testing;
mod verify;

use std::{path::PathBuf, sync::Arc};

use arc_swap::ArcSwapOption;

pub use internal_rpc::{Files as RpcFiles, InternalRpc, Staged as StagedRpc, is_tls};
pub use role::Role;

/// A swappable TLS configuration. `None` rejects every handshake.
pub type TlsConfig = Arc<ArcSwapOption<rustls::ServerConfig>>;

/// A failure to load or apply the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or is not PEM.
    #[error("reading {what} {}", path.display())]
    File {
        /// The file's purpose, for example `key`.
        what: &'static str,
        path: PathBuf,
        source: rustls_pki_types::pem::Error,
    },
    /// The `ca_path` directory cannot be read.
    #[error("reading certificate authorities in {}", path.display())]
    Directory { path: PathBuf, source: std::io::Error },
    /// The certificate and the key do not match, or use an unsupported algorithm.
    #[error("using certificate {}", path.display())]
    Certificate { path: PathBuf, source: rustls::Error },
    /// Verification is enabled, but no CA is configured.
    #[error(
        "tls.{protocol}.{key} needs tls.{protocol}.ca_file or ca_path with at least one certificate"
    )]
    NoAuthorities {
        /// `https`, `internal_rpc` or `grpc`.
        protocol: &'static str,
        /// The configuration key that enables verification.
        key: &'static str,
    },
    /// `verify_incoming` requires every agent to have a certificate, but this agent has none.
    #[error(
        "tls.internal_rpc.verify_incoming needs tls.internal_rpc.cert_file and key_file, or, on \
         a client, auto_encrypt.tls"
    )]
    NoCertificate,
    /// `auto_encrypt.allow_join` lacks the named setting.
    #[error("auto_encrypt.allow_join needs {0}")]
    CannotAdmit(&'static str),
    /// rustls rejected the TLS configuration, and the error cannot be attributed to a certificate
    /// file.
    #[error("setting up TLS")]
    Settings(#[source] rustls::Error),
}
