//! Mutual TLS between sidecars: TLS 1.3 only, with SPIFFE identities and in-memory certificates.

pub mod certs;
pub mod chain_cache;
pub mod expiry;
pub mod handshake;
pub mod hello;
pub mod material;
pub mod peer;
pub mod peerings;
pub mod pem_file;
pub mod revocations;
pub mod spiffe;
pub mod system_cas;
pub mod unnamed;
pub(crate) mod verify;

use std::sync::{Arc, LazyLock};

use rustls::crypto::{CryptoProvider, aws_lc_rs};

/// A protocol that peers negotiate through ALPN. With a peer that negotiates none, the connection
/// carries plain application data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alpn {
    /// The protocol between lictor sidecars (see [`crate::protocol::frame`]).
    Mesh,
    Http1,
    Http2,
}

impl Alpn {
    /// In the order of their numeric values.
    const ALL: [Self; 3] = [Self::Mesh, Self::Http1, Self::Http2];

    fn name(self) -> &'static [u8] {
        match self {
            Self::Mesh => b"mesh/1",
            Self::Http1 => b"http/1.1",
            Self::Http2 => b"h2",
        }
    }

    fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }
}

/// Returns the crypto provider, aws-lc-rs, whose AES-GCM uses the CPU's vector instructions.
///
/// AES-128 is preferred because it is faster, and strong enough for these short-lived keys.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        Arc::new(CryptoProvider {
            cipher_suites: vec![
                aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256,
                aws_lc_rs::cipher_suite::TLS13_AES_256_GCM_SHA384,
                aws_lc_rs::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            ],
            kx_groups: vec![aws_lc_rs::kx_group::X25519, aws_lc_rs::kx_group::SECP256R1],
            ..aws_lc_rs::default_provider()
        })
    });
    Arc::clone(&PROVIDER)
}

/// Returns the provider for connections between sidecars. If both sides set `post_quantum`, the key
/// exchange combines X25519 with ML-KEM.
///
/// A client sends key shares for both the hybrid group and plain X25519, so a peer without ML-KEM
/// needs no extra round trip.
pub fn mesh_provider(post_quantum: bool) -> Arc<CryptoProvider> {
    let mut provider = provider();
    if post_quantum {
        let groups = &mut Arc::make_mut(&mut provider).kx_groups;
        groups.insert(0, aws_lc_rs::kx_group::X25519MLKEM768);
    }
    provider
}
