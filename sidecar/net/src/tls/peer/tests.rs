use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair,
};

use super::*;

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new(name: &str) -> Self {
        Self(
            CertifiedIssuer::self_signed(root_ca_params(name), KeyPair::generate().unwrap())
                .unwrap(),
        )
    }

    fn der(&self) -> Vec<u8> {
        self.0.der().to_vec()
    }

    /// Returns a leaf that is valid from one second before `at` to one second after.
    fn leaf(&self, at: SystemTime) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_before = (at - Duration::from_secs(1)).into();
        params.not_after = (at + Duration::from_secs(1)).into();
        params.signed_by(&KeyPair::generate().unwrap(), &self.0).unwrap().der().clone()
    }

    /// Returns this CA's root certificate, signed by the CA `old` instead of by itself.
    fn cross_signed(&self, name: &str, old: &Self) -> CertificateDer<'static> {
        let key: &Issuer<'_, KeyPair> = &self.0;
        root_ca_params(name).signed_by(key.key(), &old.0).unwrap().der().clone()
    }
}

fn root_ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn roots_of_cas(of: &[&Ca]) -> Arc<Roots> {
    Arc::new(Roots::from_der("td.consul", of.iter().map(|ca| ca.der()).collect()).unwrap())
}

/// Returns a peer whose handshake was an hour ago, so its leaf has expired.
fn peer(chain: impl FnOnce(SystemTime) -> Vec<CertificateDer<'static>>, of: &[&Ca]) -> Peer {
    let at = SystemTime::now() - Duration::from_secs(3600);
    let since = UnixTime::since_unix_epoch(at.duration_since(SystemTime::UNIX_EPOCH).unwrap());
    Peer {
        chain: chain(at).into(),
        role: Role::Client,
        since,
        trust: Trust { roots: roots_of_cas(of), revoked: <_>::default(), peered: <_>::default() },
        location: None,
    }
}

#[test]
fn peer_is_trusted_until_its_root_is_removed() {
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    let mut peer = peer(|at| vec![old.leaf(at)], &[&old]);
    assert!(peer.is_trusted_by(roots_of_cas(&[&old, &new])));
    assert!(peer.is_trusted_by(roots_of_cas(&[&old])));
    assert!(!peer.is_trusted_by(roots_of_cas(&[&new])));
}

#[test]
fn cross_signed_chain_survives_removal_of_old_root() {
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    let cross_signed = new.cross_signed("new", &old);
    let mut renewed = peer(|at| vec![new.leaf(at), cross_signed], &[&old]);
    assert!(renewed.is_trusted_by(roots_of_cas(&[&old, &new])));
    assert!(renewed.is_trusted_by(roots_of_cas(&[&new])));
}

#[test]
fn expired_certificate_cannot_open_another_stream() {
    let ca = Ca::new("ca");
    assert!(!peer(|at| vec![ca.leaf(at)], &[&ca]).is_valid());
    let mut renewed = peer(|_| vec![ca.leaf(SystemTime::now() + Duration::from_secs(1))], &[&ca]);
    assert!(renewed.is_valid() && renewed.is_valid());
}

#[test]
fn empty_chain_is_not_trusted_by_new_roots() {
    let (old, new) = (Ca::new("old"), Ca::new("new"));
    assert!(!peer(|_| Vec::new(), &[&old]).is_trusted_by(roots_of_cas(&[&new])));
}

#[test]
fn split_intermediate_does_not_hit_the_cache() {
    let (old, new, now) = (Ca::new("old"), Ca::new("new"), SystemTime::now());
    let (roots, leaf) = (roots_of_cas(&[&old]), new.leaf(now));
    let at = UnixTime::since_unix_epoch(now.duration_since(SystemTime::UNIX_EPOCH).unwrap());
    let intermediate = new.cross_signed("new", &old);
    let (first, second) = intermediate.split_at(100);
    let parts = [first, second].map(CertificateDer::from);
    verify_chain(&roots, &leaf, std::slice::from_ref(&intermediate), at, Role::Client).unwrap();
    verify_chain(&roots, &leaf, &parts, at, Role::Client).unwrap_err();
}

#[test]
fn connections_of_one_peer_share_its_chain_until_they_close() {
    let (ca, now) = (Ca::new("ca"), SystemTime::now());
    let at = UnixTime::since_unix_epoch(now.duration_since(SystemTime::UNIX_EPOCH).unwrap());
    let (roots, web, api) = (roots_of_cas(&[&ca]), ca.leaf(now), ca.leaf(now));
    let [first, other, second] = [&web, &api, &web].map(|leaf| {
        verify_chain(&roots, leaf, &[], at, Role::Client).unwrap();
        roots.verified_chains().share(Role::Client, vec![leaf.clone()])
    });
    assert_eq!((&first[..], &other[..]), (&[web][..], &[api][..]));
    assert!(Arc::ptr_eq(&first, &second));
    assert_eq!(Arc::strong_count(&first), 2);
}
