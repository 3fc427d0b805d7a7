//! Cipher suites for a handshake with a [masked](super::server_name) server name.
//!
//! Both sides authenticate a hash of all handshake messages. These suites hash the name that the
//! client has sent. Any other difference still fails the handshake.

use std::sync::LazyLock;

use rustls::{
    CipherSuiteCommon, SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite,
    crypto::{
        CryptoProvider,
        aws_lc_rs::ALL_CIPHER_SUITES,
        hash::{Context, Hash, HashAlgorithm, Output},
    },
};

use super::server_name::restore;

tokio::task_local! {
    /// Suites are static, so they cannot hold the state of a connection.
    pub(super) static ORIGINAL_NAME: Vec<u8>;
}

static SUITES: LazyLock<Vec<SupportedCipherSuite>> =
    LazyLock::new(|| ALL_CIPHER_SUITES.iter().copied().map(with_restoring_hash).collect());

pub(super) fn restoring_provider(mut provider: CryptoProvider) -> CryptoProvider {
    let find = |plain: &SupportedCipherSuite| SUITES.iter().find(|it| it.suite() == plain.suite());
    provider.cipher_suites = provider.cipher_suites.iter().filter_map(find).copied().collect();
    provider
}

fn with_restoring_hash(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let wrap = |common: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(RestoringHash(common.hash_provider))),
        ..*common
    };
    match suite {
        SupportedCipherSuite::Tls12(it) => {
            let suite = Tls12CipherSuite { common: wrap(&it.common), ..*it };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(it) => {
            let suite = Tls13CipherSuite { common: wrap(&it.common), ..*it };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

struct RestoringHash(&'static dyn Hash);

impl Hash for RestoringHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(RestoringContext(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

struct RestoringContext(Box<dyn Context>);

impl Context for RestoringContext {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    /// rustls passes whole messages.
    fn update(&mut self, data: &[u8]) {
        let mut message = data.to_vec();
        restore(&mut message, &ORIGINAL_NAME.try_with(Vec::clone).unwrap_or_default());
        self.0.update(&message);
    }
}
