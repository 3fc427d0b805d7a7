use std::{
    process::Command as Process,
    time::{Duration, UNIX_EPOCH},
};

use lictor_api::{
    GoDuration,
    tls::{Purpose, Roots},
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue, IsCa, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls_pki_types::UnixTime;
use x509_parser::{
    certificate::X509Certificate,
    extensions::{GeneralName, ParsedExtension},
};

use super::*;
use crate::testing::start_single_server;

const CLUSTER_ID: &str = "11111111-2222-3333-4444-555555555555";
const WEB_SPIFFE_ID: &str =
    "spiffe://11111111-2222-3333-4444-555555555555.consul/ns/default/dc/dc1/svc/web";

pub(super) fn test_ca_config() -> BuiltinCaConfig {
    BuiltinCaConfig { cluster_id: CLUSTER_ID.to_owned(), ..BuiltinCaConfig::default() }
}

async fn initialized_authority(config: &BuiltinCaConfig) -> MeshCa {
    let authority = MeshCa::new(start_single_server().await, "dc1");
    authority.initialize_ca(config).await.unwrap();
    authority
}

/// Returns a DER-encoded certificate signing request for the given URIs.
pub(super) fn csr_with_uris(uris: &[&str]) -> Vec<u8> {
    let mut params = CertificateParams::default();
    params.subject_alt_names =
        uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap())).collect();
    params.serialize_request(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
}

fn uri_sans(certificate: &X509Certificate<'_>) -> Vec<String> {
    let names = certificate.subject_alternative_name().unwrap().unwrap();
    names
        .value
        .general_names
        .iter()
.filter(|name| !matches!(name, GeneralName::RFC822Name(it) if it.ends_with(lictor_api::holder::MAILBOX_DOMAIN)))
        .map(|name| match name {
            GeneralName::URI(uri) => (*uri).to_owned(),
            other => panic!("unexpected name {other}"),
        })
        .collect()
}

/// Runs `openssl verify` on `chain` for the given purpose and returns its output.
fn openssl_verify(roots: &str, chain: &str, purpose: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let (root_file, leaf_file) = (dir.path().join("roots.pem"), dir.path().join("leaf.pem"));
    std::fs::write(&root_file, roots).unwrap();
    std::fs::write(&leaf_file, chain).unwrap();
    let output = Process::new("openssl")
        .args(["verify", "-x509_strict", "-purpose", purpose, "-CAfile"])
        .arg(&root_file)
        .arg("-untrusted")
        .arg(&leaf_file)
        .arg(&leaf_file)
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[tokio::test]
async fn first_root_matches_consul_format() {
    let authority = initialized_authority(&test_ca_config()).await;
    let ca = authority.current_ca().await.unwrap();
    let list = ca.root_list();
    assert_eq!(list.trust_domain, format!("{CLUSTER_ID}.consul"));
    let [root] = &list.roots[..] else { panic!("one root expected") };
    assert!(root.active && root.id == list.active_root_id && root.id.len() == 59);
    assert_eq!((root.private_key_type.as_str(), root.private_key_bits), ("ec", 256));
    assert_eq!(root.external_trust_domain, CLUSTER_ID);

    let der = roots::parse_pem_certificate(&root.root_cert).unwrap();
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).unwrap();
    assert!(parsed.is_ca());
    assert_eq!(uri_sans(&parsed), [format!("spiffe://{CLUSTER_ID}.consul")]);
    let name = parsed.subject().iter_common_name().next().unwrap().as_str().unwrap().to_owned();
    assert!(name.starts_with("pri-") && name.ends_with(".consul.ca.11111111.consul"), "{name}");
    let life = parsed.validity().not_after.timestamp() - parsed.validity().not_before.timestamp();
    assert_eq!(life, (87_600 + 24) * 3600);
    assert_eq!(parsed.raw_serial().len(), 8);

    // Initializing again, as a second leader would, changes nothing.
    authority.initialize_ca(&BuiltinCaConfig::default()).await.unwrap();
    assert_eq!(authority.current_ca().await.unwrap().cluster_id, CLUSTER_ID);
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn leaf_has_service_identity_and_verifies() {
    let authority = initialized_authority(&test_ca_config()).await;
    let signed = authority.sign(&csr_with_uris(&[WEB_SPIFFE_ID]), "web", None).await.unwrap();
    let (_, leaf) = x509_parser::parse_x509_certificate(&signed.issued.chain[0]).unwrap();
    assert_eq!(uri_sans(&leaf), [WEB_SPIFFE_ID]);
    assert!(leaf.subject().iter().next().is_none(), "the subject is empty");
    let usage = leaf.key_usage().unwrap().unwrap().value;
    assert!(usage.digital_signature() && usage.key_encipherment());
    assert!(usage.data_encipherment() && usage.key_agreement() && !usage.key_cert_sign());
    let extended = leaf.extended_key_usage().unwrap().unwrap().value;
    assert!(extended.client_auth && extended.server_auth);
    for wanted in ["SubjectKeyIdentifier", "AuthorityKeyIdentifier"] {
        let has = leaf.extensions().iter().any(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(_) => wanted == "SubjectKeyIdentifier",
            ParsedExtension::AuthorityKeyIdentifier(_) => wanted == "AuthorityKeyIdentifier",
            _ => false,
        });
        assert!(has, "{wanted}");
    }
    assert!(leaf.raw_serial().len() <= 20 && leaf.raw_serial()[0] < 0x80);
    let life = signed.issued.not_after - signed.issued.not_before;
    assert_eq!(life, (72 + 9) * 3600, "leaves are backdated to tolerate clock skew");

    let chain =
        authority.service_leaf_certificate("web", None, 0, Duration::ZERO).await.unwrap().cert_pem;
    let roots = signed.ca.bundle_pem();
    for purpose in ["sslclient", "sslserver"] {
        let verdict = openssl_verify(&roots, &chain, purpose);
        assert!(verdict.contains(": OK"), "{verdict}");
    }
}

#[tokio::test]
async fn server_only_leaf_is_rejected_as_a_client() {
    let authority = initialized_authority(&test_ca_config()).await;
    for is_server_only in [false, true] {
        let grant = ServiceGrant { service: "web", is_server_only, ..ServiceGrant::default() };
        let signed = authority.sign_grant(&csr_with_uris(&[]), grant, Priority::Urgent).await;
        let SignedLeafCertificate { issued, ca, .. } = signed.unwrap();
        let mut trusted = Roots::empty();
        trusted.add(roots::parse_pem_certificate(&ca.bundle_pem()).unwrap()).unwrap();
        let accepted = [Purpose::Server, Purpose::Client].map(|purpose| {
            trusted.verify(purpose, &issued.chain[0], &issued.chain[1..], UnixTime::now()).is_ok()
        });
        assert_eq!(accepted, [true, !is_server_only]);
    }
}

#[tokio::test]
async fn serial_number_encodes_pod_id() {
    let authority = initialized_authority(&test_ca_config()).await;
    let pod = PodId::of_uid("0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11");
    for pod in [pod, None] {
        let signed = authority.sign(&csr_with_uris(&[]), "web", pod).await.unwrap();
        let (_, leaf) = x509_parser::parse_x509_certificate(&signed.issued.chain[0]).unwrap();
        assert_eq!(PodId::of_serial(leaf.raw_serial()), pod);
    }
}

#[tokio::test]
async fn leaf_certificate_expires_no_later_than_its_root() {
    let config = BuiltinCaConfig { root_cert_ttl: GoDuration::from_secs(7200), ..test_ca_config() };
    let authority = initialized_authority(&config).await;
    let signed = authority.sign(&csr_with_uris(&[]), "web", None).await.unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs() as i64;
    assert!((7190..=7200).contains(&(signed.issued.not_after - now)));
}

#[tokio::test]
async fn rejects_csr_for_another_identity() {
    let authority = initialized_authority(&test_ca_config()).await;
    let other = "spiffe://11111111-2222-3333-4444-555555555555.consul/ns/default/dc/dc1/svc/db";
    for uris in [&[other][..], &["spiffe://elsewhere.consul/ns/default/dc/dc1/svc/web"]] {
        let error = authority.sign(&csr_with_uris(uris), "web", None).await.unwrap_err();
        assert!(
            matches!(error, CaError::Request(CertificateRequestError::OtherIdentity(..))),
            "{uris:?}: {error}"
        );
    }
    let error =
        authority.sign(&csr_with_uris(&[WEB_SPIFFE_ID, other]), "web", None).await.unwrap_err();
    assert!(matches!(error, CaError::Request(CertificateRequestError::Uris(2))), "{error}");
    let error = authority.sign(&csr_with_uris(&[]), "we/b", None).await.unwrap_err();
    assert!(matches!(error, CaError::ServiceName(_)), "{error}");
}

#[tokio::test]
async fn rejects_csr_without_valid_signature() {
    let authority = initialized_authority(&test_ca_config()).await;
    let mut tampered = csr_with_uris(&[]);
    *tampered.last_mut().unwrap() ^= 1;
    let error = authority.sign(&tampered, "web", None).await.unwrap_err();
    assert!(
        matches!(
            error,
            CaError::Request(CertificateRequestError::Signature | CertificateRequestError::Syntax)
        ),
        "{error}"
    );
    let error = authority.sign(b"not a request", "web", None).await.unwrap_err();
    assert!(matches!(error, CaError::Request(CertificateRequestError::Syntax)), "{error}");
}

#[tokio::test]
async fn rate_limits_certificate_requests() {
    let authority =
        initialized_authority(&BuiltinCaConfig { csr_max_per_second: 2, ..test_ca_config() }).await;
    let csr = csr_with_uris(&[]);
    let mut refused = 0;
    for _ in 0..4 {
        match authority.sign(&csr, "web", None).await {
            Ok(_) => {}
            Err(error) => {
                assert_eq!(error.to_string(), "Rate limit reached, try again later");
                refused += 1;
            }
        }
    }
    assert!(refused >= 1);
}

#[tokio::test]
async fn one_identity_cannot_exhaust_the_rate_limit() {
    let authority =
        initialized_authority(&BuiltinCaConfig { csr_max_per_second: 20, ..test_ca_config() })
            .await;
    let csr = csr_with_uris(&[]);
    let mut signed = 0;
    for _ in 0..40 {
        match authority.sign(&csr, "evil", None).await {
            Ok(_) => signed += 1,
            Err(error) => assert!(matches!(error, CaError::RateLimited), "{error}"),
        }
    }
    assert!((10..40).contains(&signed), "{signed}");
    for _ in 0..5 {
        authority.sign(&csr, "web", None).await.unwrap();
    }
}

#[tokio::test]
async fn leaf_is_cached_until_root_changes() {
    let authority = Arc::new(initialized_authority(&test_ca_config()).await);
    let first = authority.service_leaf_certificate("web", None, 0, Duration::ZERO).await.unwrap();
    assert_eq!(
        authority.service_leaf_certificate("web", None, 0, Duration::ZERO).await.unwrap(),
        first
    );

    let waiting = tokio::spawn({
        let (authority, index) = (authority.clone(), first.modify_index);
        async move {
            authority
                .service_leaf_certificate("web", None, index, Duration::from_secs(60))
                .await
                .unwrap()
        }
    });
    let key = KeyPair::generate().unwrap().serialize_pem();
    authority.update_ca_config(test_ca_config(), Some(&key), None, false).await.unwrap();
    let second = waiting.await.unwrap();
    assert!(second.modify_index > first.modify_index);
    assert_ne!(second.cert_pem, first.cert_pem);
}

/// Returns an operator-supplied root whose subject uses the string types that Go and OpenSSL use.
fn externally_created_root(key: &KeyPair) -> String {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    let printable = |text: &str| DnValue::PrintableString(text.try_into().unwrap());
    let mail_address = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
    for (kind, text) in [
        (DnType::OrganizationName, printable("Shop")),
        (DnType::CommonName, printable("Shop CA 1")),
        (mail_address, DnValue::Ia5String("ca@shop.example".try_into().unwrap())),
    ] {
        params.distinguished_name.push(kind, text);
    }
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params.self_signed(key).unwrap().pem()
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn new_root_is_cross_signed_by_old_root() {
    for is_foreign in [false, true] {
        let authority = initialized_authority(&test_ca_config()).await;
        let old = authority.current_ca().await.unwrap();
        let key = KeyPair::generate().unwrap();
        let root = is_foreign.then(|| externally_created_root(&key));
        let key = key.serialize_pem();
        authority
            .update_ca_config(test_ca_config(), Some(&key), root.as_deref(), false)
            .await
            .unwrap();
        let new = authority.current_ca().await.unwrap();
        assert_eq!(new.roots.len(), 2);
        assert!(!new.roots[0].active && new.roots[1].active);
        let leaf =
            authority.service_leaf_certificate("web", None, 0, Duration::ZERO).await.unwrap();
        assert_eq!(leaf.cert_pem.matches("BEGIN CERTIFICATE").count(), 2);
        // The leaf certificate is accepted by a peer that trusts only the old root, and by a peer
        // that trusts only the new root.
        for root in [&old.roots[0].root_cert, &new.roots[1].root_cert] {
            let verdict = openssl_verify(root, &leaf.cert_pem, "sslserver");
            assert!(verdict.contains(": OK"), "{verdict}");
        }
    }
}

#[tokio::test]
async fn peer_that_missed_three_rotations_accepts_a_new_leaf() {
    let authority = initialized_authority(&test_ca_config()).await;
    for _ in 0..4 {
        let key = KeyPair::generate().unwrap().serialize_pem();
        authority.update_ca_config(test_ca_config(), Some(&key), None, false).await.unwrap();
    }
    let ca = authority.current_ca().await.unwrap();
    let new = NewRoot { root: ca.active_root().unwrap().clone(), key: ca.signing_key.clone() };
    let accepts =
        ca.roots.iter().map(|it| sign::verify_test_leaf(&ca, &new, &it.root_cert).is_ok());
    assert_eq!(Vec::from_iter(accepts), [false, true, true, true, true]);
}

#[tokio::test]
async fn chain_includes_cross_signed_root_until_it_expires() {
    let authority = initialized_authority(&test_ca_config()).await;
    let key = KeyPair::generate().unwrap().serialize_pem();
    authority.update_ca_config(test_ca_config(), Some(&key), None, false).await.unwrap();
    let (ca, key) =
        (authority.ca_with_decrypted_key().await.unwrap(), KeyPair::generate().unwrap());
    for (days, length) in [(0, 2), (6, 2), (8, 1)] {
        let now = SystemTime::now() + Duration::from_secs(days * 86_400);
        let issued = sign::issue_identity_certificate(
            &ca,
            &key,
            CertificateIdentity::Server { names: &[] },
            now,
        )
        .unwrap();
        assert_eq!(issued.chain.len(), length, "after {days} days");
    }
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn leaf_of_removed_root_fails_verification() {
    let authority = initialized_authority(&test_ca_config()).await;
    let stolen =
        authority.service_leaf_certificate("web", None, 0, Duration::ZERO).await.unwrap().cert_pem;
    let old = authority.current_ca().await.unwrap().active_root().unwrap().id.clone();
    let error = authority.remove_root(&old).await.unwrap_err().to_string();
    assert!(error.starts_with(&format!("root {old:?} is active and cannot be removed")), "{error}");

    let key = KeyPair::generate().unwrap().serialize_pem();
    authority.update_ca_config(test_ca_config(), Some(&key), None, false).await.unwrap();
    let renewed =
        authority.service_leaf_certificate("web", None, 0, Duration::ZERO).await.unwrap().cert_pem;
    let verdict = async |leaf: &str| {
        let bundle = authority.current_ca().await.unwrap().bundle_pem();
        openssl_verify(&bundle, leaf, "sslclient").contains(": OK")
    };
    assert!(verdict(&stolen).await && verdict(&renewed).await);
    authority.remove_root(&old.to_uppercase()).await.unwrap();
    assert!(!verdict(&stolen).await && verdict(&renewed).await);

    let error = authority.remove_root(&old).await.unwrap_err();
    assert!(matches!(&error, CaError::UnknownRoot(id) if *id == old), "{error}");
}

#[tokio::test]
async fn prunes_root_two_leaf_lifetimes_after_rotation() {
    let authority = initialized_authority(&test_ca_config()).await;
    let first = authority.current_ca().await.unwrap();
    let key = KeyPair::generate().unwrap().serialize_pem();
    let rotation = SystemTime::now();
    authority.update_ca_config(test_ca_config(), Some(&key), None, false).await.unwrap();
    let lives = 2 * test_ca_config().leaf_cert_ttl.0;
    let (none, index) = (Duration::ZERO, authority.current_ca().await.unwrap().roots_index);
    for later in [none, lives / 2, lives - Duration::from_secs(2)] {
        authority.prune_ca_roots(rotation + later).await.unwrap();
    }
    let kept = authority.current_ca().await.unwrap();
    assert_eq!((kept.roots.len(), kept.roots_index), (2, index));
    // Use the current time instead of `rotation`. The stored rotation time has a precision of one
    // second and is later than `rotation`.
    authority.prune_ca_roots(SystemTime::now() + lives).await.unwrap();
    let left = authority.current_ca().await.unwrap();
    assert_eq!(left.roots.len(), 1);
    assert_ne!(left.roots[0].id, first.roots[0].id);
}

#[tokio::test]
async fn reports_days_left_when_root_expires_soon() {
    const DAY: u64 = 86_400;
    let config =
        BuiltinCaConfig { root_cert_ttl: GoDuration::from_secs(100 * DAY), ..test_ca_config() };
    let authority = initialized_authority(&config).await;
    for (days, left) in [(0, None), (69, None), (71, Some(28)), (101, Some(0))] {
        let now = SystemTime::now() + Duration::from_secs(days * DAY);
        assert_eq!(authority.days_until_root_expiry(now), left, "after {days} days");
    }
}

#[tokio::test]
async fn imported_root_must_match_its_key() {
    let authority = initialized_authority(&test_ca_config()).await;
    let own = roots::create_root(CLUSTER_ID, &test_ca_config(), None, SystemTime::now()).unwrap();
    let other_key = KeyPair::generate().unwrap().serialize_pem();
    let error = authority
        .update_ca_config(test_ca_config(), Some(&other_key), Some(&own.root.root_cert), false)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("RootCert does not belong to PrivateKey"), "{error}");
    authority
        .update_ca_config(
            test_ca_config(),
            Some(own.key.expose()),
            Some(&own.root.root_cert),
            false,
        )
        .await
        .unwrap();
    assert_eq!(authority.current_ca().await.unwrap().active_root().unwrap().id, own.root.id);
}

#[tokio::test]
#[ignore = "needs openssl"]
async fn rejects_root_with_repeated_subject_attribute() {
    let dir = tempfile::tempdir().unwrap();
    let made = Process::new("openssl")
        .args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"])
        .args(["-subj", "/DC=example/DC=shop/CN=CA", "-keyout", "key.pem", "-out", "root.pem"])
        .current_dir(dir.path())
        .output()
        .unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let (key, root) = (read("key.pem"), read("root.pem"));
    let authority = initialized_authority(&test_ca_config()).await;
    let error = authority
        .update_ca_config(test_ca_config(), Some(&key), Some(&root), true)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("has an attribute twice"), "{error}");
}

#[tokio::test]
async fn rejects_out_of_range_ttls() {
    let authority = initialized_authority(&test_ca_config()).await;
    const HOUR: u64 = 3600;
    let short = "leaf cert TTL must be greater or equal than 1h0m0s";
    let long = "leaf cert TTL must be less than 8760h0m0s";
    let outlived = "root cert TTL must be greater than the leaf cert TTL";
    for (leaf, root, refusal) in [
        (HOUR - 1, 10 * HOUR, Some(short)),
        (HOUR, HOUR + 1, None),
        (HOUR, HOUR, Some(outlived)),
        (2 * HOUR, HOUR, Some(outlived)),
        (8760 * HOUR, 8761 * HOUR, None),
        (8760 * HOUR + 1, 8762 * HOUR, Some(long)),
    ] {
        let (leaf_cert_ttl, root_cert_ttl) =
            (GoDuration::from_secs(leaf), GoDuration::from_secs(root));
        let config = BuiltinCaConfig { leaf_cert_ttl, root_cert_ttl, ..test_ca_config() };
        let refused = authority.update_ca_config(config, None, None, false).await.err();
        let text =
            refusal.map(|text| format!("invalid certificate authority configuration: {text}"));
        assert_eq!(refused.map(|error| error.to_string()), text, "{leaf} s, {root} s");
    }
}

#[tokio::test]
async fn stored_ca_does_not_count_as_created() {
    let creator = initialized_authority(&test_ca_config()).await;
    let restarted = MeshCa::new(creator.server.clone(), "dc1");
    restarted.initialize_ca(&test_ca_config()).await.unwrap();
    assert!(creator.has_created_ca() && !restarted.has_created_ca());
}

#[tokio::test]
async fn full_table_refuses_only_new_holders_of_large_services() {
    use lictor_api::types::revocation::RevokeRequest;
    use lictor_core::{
        fsm::{self, HolderCommand},
        state::{holder::Holder, holders::FULL_TABLE_ROWS},
    };
    let token = |number: usize| {
        let token = lictor_api::types::acl::Token {
            accessor_id: uuid::Uuid::from_u128(number as u128 + 9).to_string(),
            ..<_>::default()
        };
        StoredToken { token, secret_hash: [1; 32], expires: None }
    };
    let authority = initialized_authority(&test_ca_config()).await;
    let mut state = State::clone(&authority.server.store().snapshot());
    let rows = (0..FULL_TABLE_ROWS).map(|it| Holder::of_token(&token(it), 9).for_service("jobs"));
    fsm::apply(&mut state, 99, HolderCommand::Merge(rows.collect()).into(), &mut <_>::default());
    let admits = |state: &State, number, service| {
        holders::admit(
            state,
            ServiceGrant { service, token: Some(&token(number)), ..<_>::default() },
            Priority::Urgent,
        )
        .is_ok()
    };
    assert!(!admits(&state, FULL_TABLE_ROWS, "Jobs"));
    assert!(admits(&state, 0, "jobs") && admits(&state, FULL_TABLE_ROWS, "web"));
    assert!(revocation::problems(&state)[0].problem.contains("of them for jobs"));
    let request = RevokeRequest { accessor_id: token(0).token.accessor_id, ..<_>::default() };
    assert_eq!(authority.revoke(&state, &request).await.unwrap().total, 1);
}
