//! Tests the parameters that two sidecars negotiate.

use std::net::Ipv4Addr;

use rcgen::{CertificateParams, KeyPair, SanType};
use rustls::{HandshakeKind, NamedGroup};
use rustls_pki_types::PrivateKeyDer;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

#[tokio::test]
async fn negotiates_post_quantum_without_extra_round_trip() {
    let id = SpiffeId::service("td.consul", "dc1", "web");
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(id.to_string().try_into().unwrap())];
    let key = KeyPair::generate().unwrap();
    // Use a self-signed certificate, so that it can also serve as the trusted root.
    let certificate = params.self_signed(&key).unwrap().der().clone();
    let sidecar = |post_quantum| {
        let certs = Certs::new(post_quantum);
        let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
        certs.set_leaf(Leaf::from_der(vec![certificate.clone()], key).unwrap());
        let roots = Roots::from_der("td.consul", vec![certificate.to_vec()]).unwrap();
        certs.set_roots(Arc::new(roots));
        certs.current().borrow().clone().unwrap()
    };
    // Without `post_quantum`, a sidecar negotiates like a version that lacks the feature.
    for (client, server, expected) in [
        (true, true, NamedGroup::X25519MLKEM768),
        (true, false, NamedGroup::X25519),
        (false, true, NamedGroup::X25519),
    ] {
        let connector = TlsConnector::from(sidecar(client).client(&id, &[]));
        let acceptor = TlsAcceptor::from(sidecar(server).server(None));
        let (here, there) = tokio::io::duplex(16 * 1024);
        let connect = connector.connect(Ipv4Addr::LOCALHOST.into(), here);
        let (connected, accepted) = tokio::join!(connect, acceptor.accept(there));
        connected.unwrap();
        let accepted = accepted.unwrap();
        let tls = accepted.get_ref().1;
        let group = tls.negotiated_key_exchange_group().map(|group| group.name());
        assert_eq!((group, tls.handshake_kind()), (Some(expected), Some(HandshakeKind::Full)));
    }
}

#[test]
fn client_cache_is_bounded() {
    let id = |number: usize| SpiffeId::service("td.consul", "dc1", &format!("web-{number}"));
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(id(0).to_string().try_into().unwrap())];
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().der().clone();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let certs = Certs::new(false);
    certs.set_roots(Arc::new(Roots::from_der("td.consul", vec![certificate.to_vec()]).unwrap()));
    certs.set_leaf(Leaf::from_der(vec![certificate], key).unwrap());
    let identity = certs.current().borrow().clone().unwrap();
    for number in 0..=MAX_CACHED_CLIENTS {
        identity.client(&id(number), &[]);
    }
    assert!(identity.clients.lock().len() <= MAX_CACHED_CLIENTS);
}
