use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair, SanType,
};

use super::*;
use crate::tls::algorithms;

const WEB: &str = "spiffe://mesh.consul/ns/default/dc/dc1/svc/web";
const DNS_NAME: u8 = 0x82;
const VIOLATION: Result<(), Error> = Err(Error::NameConstraintViolation);

/// A list, a name type and a name.
type Entry = (u8, u8, &'static str);

struct TestCert {
    der: CertificateDer<'static>,
    issuer: Issuer<'static, KeyPair>,
}

fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, u8::try_from(content.len()).unwrap()][..], content].concat()
}

/// rcgen has no URI constraints.
fn constraints_extension(entries: &[Entry]) -> CustomExtension {
    let mut lists = Vec::new();
    for list in [PERMITTED, EXCLUDED] {
        let listed = entries.iter().filter(|entry| entry.0 == list);
        let subtrees: Vec<u8> =
            listed.flat_map(|entry| encode(0x30, &encode(entry.1, entry.2.as_bytes()))).collect();
        if !subtrees.is_empty() {
            lists.extend(encode(list, &subtrees));
        }
    }
    CustomExtension::from_oid_content(&[2, 5, 29, 30], encode(0x30, &lists))
}

fn uri(text: &str) -> SanType {
    SanType::URI(text.try_into().unwrap())
}

/// Issues a CA certificate, unless `name` is "leaf".
fn issue(name: &str, parent: Option<&TestCert>, names: &[SanType], entries: &[Entry]) -> TestCert {
    let (mut params, key) = (CertificateParams::default(), KeyPair::generate().unwrap());
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = names.to_vec();
    if name != "leaf" {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    if !entries.is_empty() {
        params.custom_extensions.push(constraints_extension(entries));
    }
    let certificate = match parent {
        Some(parent) => params.signed_by(&key, &parent.issuer),
        None => params.self_signed(&key),
    };
    TestCert { der: certificate.unwrap().der().clone(), issuer: Issuer::new(params, key) }
}

/// Verifies a new leaf with `names` that `signer` issues.
fn verify(
    root: &TestCert,
    intermediates: &[CertificateDer<'_>],
    signer: &TestCert,
    names: &[SanType],
) -> Result<(), Error> {
    let leaf = issue("leaf", Some(signer), names, &[]);
    let leaf = EndEntityCert::try_from(&leaf.der).unwrap();
    let anchors = [webpki::anchor_from_trusted_cert(&root.der).unwrap()];
    let usage = KeyUsage::client_auth();
    verify_chain(&leaf, intermediates, &anchors, algorithms().all, usage, UnixTime::now())
}

#[test]
fn uri_constraints_are_enforced_on_roots_and_intermediates() {
    let cases: [(&[Entry], &str, bool); 14] = [
        (&[(PERMITTED, URI, ".consul")], WEB, true),
        (&[(PERMITTED, URI, ".example"), (PERMITTED, URI, "MESH.consul")], WEB, true),
        (&[(EXCLUDED, URI, ".example")], WEB, true),
        (&[(PERMITTED, URI, ".example")], WEB, false),
        (&[(PERMITTED, URI, "consul")], WEB, false),
        (&[(PERMITTED, URI, ".mesh.consul")], WEB, false),
        (&[(PERMITTED, URI, ".consul"), (EXCLUDED, URI, "mesh.consul")], WEB, false),
        (&[(EXCLUDED, URI, "consul")], WEB, false),
        (&[(PERMITTED, URI, ".consul")], "spiffe://example/a.consul", false),
        (&[(PERMITTED, URI, ".consul")], "spiffe://a.consul@example/", false),
        (&[(PERMITTED, URI, ".consul")], "urn:a://b.consul", false),
        (&[(EXCLUDED, URI, ".consul")], "spiffe://a.CONSUL/", false),
        (&[(EXCLUDED, URI, ".consul")], "spiffe://a.consul./", false),
        (&[(EXCLUDED, URI, ".consul")], "spiffe://10.0.0.1/", false),
    ];
    for (entries, name, is_allowed) in cases {
        for (of_root, of_signer) in [(entries, &[][..]), (&[][..], entries)] {
            let root = issue("root", None, &[], of_root);
            let signer = issue("signer", Some(&root), &[], of_signer);
            let result = verify(&root, std::slice::from_ref(&signer.der), &signer, &[uri(name)]);
            assert_eq!(result, if is_allowed { Ok(()) } else { VIOLATION }, "{entries:?} {name}");
            let is_permitted = permits_uri(&root.der, name) && permits_uri(&signer.der, name);
            assert_eq!(is_permitted, is_allowed, "{entries:?} {name}");
        }
    }
}

#[test]
fn every_name_below_a_constrained_root_is_checked() {
    let root = issue("root", None, &[], &[(PERMITTED, URI, ".consul"), (PERMITTED, DNS_NAME, "a")]);
    let dns = |name: &str| SanType::DnsName(name.try_into().unwrap());
    assert_eq!(verify(&root, &[], &root, &[uri(WEB), dns("b.a")]), Ok(()));
    assert_eq!(verify(&root, &[], &root, &[uri(WEB), dns("b.c")]), VIOLATION);
    assert_eq!(verify(&root, &[], &root, &[uri(WEB), uri("spiffe://example")]), VIOLATION);
    let signer = issue("signer", Some(&root), &[uri("spiffe://example")], &[]);
    assert_eq!(verify(&root, std::slice::from_ref(&signer.der), &signer, &[uri(WEB)]), VIOLATION);
}

#[test]
fn modified_intermediate_cannot_avoid_its_constraints() {
    let root = issue("root", None, &[], &[]);
    let signer = issue("signer", Some(&root), &[], &[(PERMITTED, URI, ".consuk")]);
    let masked = mask_certificate(&signer.der);
    let mut widened = signer.der.to_vec();
    let start = widened.windows(7).position(|bytes| bytes == b".consuk").unwrap();
    widened[start + 6] = b'l';
    for forged in [masked, CertificateDer::from(widened)] {
        let chain = [forged.clone(), signer.der.clone(), forged];
        for intermediates in [&chain[..1], &chain[..2], &chain[1..]] {
            assert!(verify(&root, intermediates, &signer, &[uri(WEB)]).is_err());
        }
    }
}

#[test]
fn registered_id_is_not_taken_for_a_uri_constraint() {
    let entries = [(PERMITTED, URI, ".example"), (PERMITTED, REGISTERED_ID, ".consul")];
    let root = issue("root", None, &[], &entries);
    assert_eq!(verify(&root, &[], &root, &[uri(WEB)]), VIOLATION);
}
