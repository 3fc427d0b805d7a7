use std::net::Ipv4Addr;

use lictor_api::SpiffeId;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;
use crate::tls::{
    certs::{Certs, Identity},
    material::Leaf,
    peer::Peer,
};

struct Ca {
    domain: &'static str,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Ca {
    fn new(domain: &'static str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        Self { domain, issuer }
    }

    /// Returns a proxy that trusts this CA, with a certificate for `web` in `claimed_domain`.
    fn proxy(&self, claimed_domain: &str) -> Certs {
        let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.subject_alt_names =
            vec![SanType::URI(web(claimed_domain).to_string().try_into().unwrap())];
        let leaf = params.signed_by(&key, &self.issuer).unwrap().pem();
        let certs = Certs::new(false);
        certs.set_leaf(Leaf::from_pem(leaf.as_bytes(), key.serialize_pem().as_bytes()).unwrap());
        certs.set_roots(Roots::from_pem(self.domain, self.issuer.pem().as_bytes()).unwrap().into());
        certs
    }
}

fn web(domain: &str) -> SpiffeId {
    SpiffeId::service(domain, "dc1", "web")
}

fn trust(proxy: &Certs, role: Role, cas: &[&Ca]) {
    let roots = Vec::from_iter(cas.iter().map(|it| v1::PeerRoots {
        peer: it.domain.to_owned(),
        trust_domain: it.domain.to_owned(),
        roots_pem: it.issuer.pem(),
    }));
    proxy.set_peered_cas(role, &PeeredCas::from_iter(&roots));
}

fn identity(proxy: &Certs) -> Arc<Identity> {
    proxy.current().borrow().clone().unwrap()
}

/// Returns the client as the server sees it, or `None` if either side rejects the other.
async fn connect(client: &Certs, server: &Certs) -> Option<Peer> {
    let (client, server) = (identity(client), identity(server));
    let connector = TlsConnector::from(client.client(&server.leaf().spiffe_id, &[]));
    let (here, there) = tokio::io::duplex(16 * 1024);
    let connect = connector.connect(Ipv4Addr::LOCALHOST.into(), here);
    let (connected, accepted) =
        tokio::join!(connect, TlsAcceptor::from(server.server(None)).accept(there));
    let (_connected, accepted) = (connected.ok()?, accepted.ok()?);
    Peer::new(accepted.get_ref().1.peer_certificates()?.to_vec(), Role::Client, &server)
}

#[tokio::test]
async fn each_ca_issues_only_its_own_identities() {
    let [own, east, north, unknown] =
        ["own.consul", "east.consul", "north.consul", "unknown.consul"].map(Ca::new);
    let local = own.proxy(own.domain);
    for role in [Role::Client, Role::Server] {
        trust(&local, role, &[&east, &north]);
    }
    for issuer in [&own, &east, &north, &unknown] {
        for claimed in [&own, &east, &north, issuer].map(|it| it.domain) {
            let other = issuer.proxy(claimed);
            for role in [Role::Client, Role::Server] {
                trust(&other, role, &[&own]);
            }
            let is_valid = issuer.domain == claimed && claimed != unknown.domain;
            let accepted = [connect(&other, &local).await, connect(&local, &other).await];
            assert_eq!(
                accepted.map(|it| it.is_some()),
                [is_valid; 2],
                "{claimed} by {}",
                issuer.domain
            );
        }
    }
}

#[tokio::test]
async fn called_peer_cannot_call_back_and_removed_peer_loses_its_connections() {
    let [own, east] = ["own.consul", "east.consul"].map(Ca::new);
    let (server, client) = (own.proxy(own.domain), east.proxy(east.domain));
    trust(&client, Role::Server, &[&own]);
    trust(&server, Role::Server, &[&east]);
    assert!(connect(&client, &server).await.is_none());

    trust(&server, Role::Client, &[&east]);
    let mut accepted = connect(&client, &server).await.unwrap();
    assert_eq!(accepted.peered_cluster().map(|it| &**it), Some("peer:east.consul"));
    assert!(accepted.is_valid());
    trust(&server, Role::Client, &[]);
    assert!(!accepted.is_trusted_by(Arc::clone(identity(&server).roots())));
    assert!(connect(&client, &server).await.is_none());
}
