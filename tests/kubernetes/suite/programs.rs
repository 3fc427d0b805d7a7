//! Runs databases in transparent pods, with the manifests that they would have without a mesh.

pub(crate) mod redis;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;

use crate::kubectl::{Cluster, PROGRAMS_NAMESPACE, TRANSPARENT_LABELS, eventually};

/// Creates the etcd and PostgreSQL pods without waiting for them to become ready.
pub(crate) fn deploy_etcd_and_postgres(cluster: &Cluster) {
    cluster.recreate_namespace(PROGRAMS_NAMESPACE, &TRANSPARENT_LABELS);
    for manifest in [&etcd_peer_secret(), include_str!("programs.yaml")] {
        cluster.apply_to(PROGRAMS_NAMESPACE, manifest).unwrap_or_else(|error| panic!("{error}"));
    }
}

/// Returns a Secret with a CA, and a certificate for each etcd member.
fn etcd_peer_secret() -> String {
    let new_key = || KeyPair::generate().expect("a key");
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "etcd CA");
    let ca = CertifiedIssuer::self_signed(params, new_key()).expect("a CA");
    let mut files = json!({"ca.crt": ca.pem()});
    for member in ["etcd-0", "etcd-1", "etcd-2"] {
        let params = CertificateParams::new([format!("{member}.etcd")]).expect("a valid name");
        let key = new_key();
        files[format!("{member}.crt")] = params.signed_by(&key, &ca).expect("a leaf").pem().into();
        files[format!("{member}.key")] = key.serialize_pem().into();
    }
    let metadata = json!({"name": "etcd-peers"});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": files})
        .to_string()
}

/// Checks that etcd members on both nodes form a cluster. The members must connect to each other's
/// peer port before any of them is ready.
pub(crate) fn etcd_forms_a_cluster(cluster: &Cluster) {
    cluster.kubectl(&[
        "-n",
        PROGRAMS_NAMESPACE,
        "rollout",
        "status",
        "statefulset/etcd",
        "--timeout=150s",
    ]);
    // The JSON API takes keys and values in Base64.
    let (key, value) = (r#""key":"a2V5""#, r#""value":"dmFsdWU=""#);
    let post = |member: &str, operation: &str, body: &str| {
        let url = format!("http://{member}.etcd:2379/v3/kv/{operation}");
        let line = format!("timeout 10 wget -qO- --post-data '{{{body}}}' {url}");
        eventually(&url, 30, || cluster.exec(PROGRAMS_NAMESPACE, "analyst", &line))
    };
    post("etcd-0", "put", &format!("{key},{value}"));
    for member in ["etcd-1", "etcd-2"] {
        let response = post(member, "range", key);
        assert!(response.contains(value), "{member}: {response}");
    }
    for member in ["etcd-0", "etcd-1", "etcd-2"] {
        cluster.assert_refuses_plaintext(&format!("{member}.etcd.{PROGRAMS_NAMESPACE}:2380"));
    }
}

/// PostgreSQL trusts clients from 127.0.0.1, so the sidecar must not connect from that address.
pub(crate) fn postgres_checks_the_password(cluster: &Cluster) {
    let ready = ["wait", "--for=condition=Ready", "pod/postgres", "pod/analyst", "--timeout=150s"];
    cluster.kubectl(&[&["-n", PROGRAMS_NAMESPACE], &ready[..]].concat());
    let log_in = |pod: &str, host: &str, password: &str| {
        let psql = format!("psql -h {host} -U postgres -Atc 'select 6 * 7'");
        cluster.exec(PROGRAMS_NAMESPACE, pod, &format!("PGPASSWORD={password} timeout 10 {psql}"))
    };
    let result = eventually("the right password", 30, || log_in("analyst", "postgres", "right"));
    assert_eq!(result, "42");
    let error = log_in("analyst", "postgres", "wrong").expect_err("a wrong password is refused");
    assert!(error.contains("password authentication failed"), "{error}");
    let local = log_in("postgres", "127.0.0.1", "wrong");
    assert_eq!(local.as_deref(), Ok("42"), "the trust rule for 127.0.0.1 is in effect");
    cluster.assert_refuses_plaintext(&format!("postgres.{PROGRAMS_NAMESPACE}:5432"));
}

pub(crate) fn delete_namespace(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", PROGRAMS_NAMESPACE, "--wait=false"]);
}
