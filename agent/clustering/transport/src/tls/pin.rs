//! Verifies a server against the pin in a join token.
//!
//! INVARIANT: the handshake fails unless the pinned CA has certified the peer under the pinned name,
//! so the token's secret reaches no other party.

use std::sync::Arc;

use lictor_api::{
    join_credential::{Digest, pin},
    tls::{Purpose, Roots, provider},
    verify_signatures,
};
use rustls::{
    CertificateError, ClientConfig,
    client::danger::{ServerCertVerified, ServerCertVerifier},
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::role;

pub(crate) fn client_config(pin: Digest) -> Result<ClientConfig, rustls::Error> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PinVerifier(pin)))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

#[derive(Debug)]
struct PinVerifier(Digest);

impl ServerCertVerifier for PinVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let issuer = role::only_dns_name(end_entity)
            .and_then(|name| intermediates.first().filter(|ca| pin(ca, &name) == self.0));
        let mut pinned = Roots::empty();
        pinned.add(issuer.ok_or(CertificateError::UnknownIssuer)?.clone())?;
        pinned.verify(Purpose::Server, end_entity, &[], now)?;
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(tls13);
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::tls::{own::OwnCertificate, server_ca::ServerCa};

    #[test]
    fn peer_needs_the_pinned_name_from_the_pinned_ca() {
        let [ours, other] = [(); 2].map(|()| ServerCa::generate_root().unwrap().0);
        let verifier = PinVerifier(pin(&ours.chain[0], "server.dc1.consul"));
        for (signer, presented, name, is_accepted) in [
            (&ours, &ours, "server.dc1.consul", true),
            (&ours, &ours, "client.dc1.consul", false),
            (&ours, &ours, "server.dc2.consul", false),
            (&other, &other, "server.dc1.consul", false),
            (&other, &ours, "server.dc1.consul", false),
        ] {
            let own = OwnCertificate::new(signer.clone(), name.to_owned()).unwrap();
            let leaf = own.sign(SystemTime::now()).unwrap().chain.remove(0);
            let host = ServerName::try_from("localhost").unwrap();
            let result =
                verifier.verify_server_cert(&leaf, &presented.chain, &host, &[], UnixTime::now());
            assert_eq!(result.is_ok(), is_accepted, "{name}");
        }
    }
}
