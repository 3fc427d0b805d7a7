//! BackendTLSPolicies, and the ConfigMaps with their CAs.

use RecordKind::{ConfigMap, HttpRoute};

use super::*;
use crate::read_ca_bundle;

const CA: &str = "caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]";

/// The route `shop` forwards to the ports `a` and `b` of the Service `web`.
fn cluster() -> Cluster {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_service("web", "ports: [{name: a, port: 80}, {name: b, port: 81}]");
    let backends = "[{name: web, port: 80}, {name: web, port: 81}]";
    cluster.add_route(HttpRoute, "shop", &format!("rules: [{{backendRefs: {backends}}}]"));
    cluster.add_ca("ca");
    cluster
}

fn add_policy(cluster: &mut Cluster, name: &str, target: &str, validation: &str) {
    let target = format!("{{group: '', kind: Service, name: web, {target}}}");
    let policy =
        cluster.object(name, &format!("targetRefs: [{target}], validation: {{{validation}}}"));
    cluster.tls_policies.insert(key(name), policy);
}

/// Returns the server name, `plaintext` or the error status of each split.
fn transports(outputs: &Outputs) -> Vec<String> {
    let record = route_record(outputs, "shop").unwrap();
    let describe = |split: &lictor_api::mesh::v1::GatewaySplit| match record
        .backends
        .iter()
        .find(|it| it.id() == split.backend)
    {
        Some(backend) => backend.tls.as_ref().map_or("plaintext", |it| &it.server_name).to_owned(),
        None => split.error_status.to_string(),
    };
    record.rules[0].actions.0.splits.iter().map(describe).collect()
}

fn conditions<'a>(outputs: &'a Outputs, name: &str) -> &'a [Condition] {
    &outputs.tls_policy_statuses[&key(name)][0].conditions
}

#[test]
fn policy_of_a_port_wins_and_then_the_older_one() {
    let mut cluster = cluster();
    add_policy(&mut cluster, "port", "sectionName: b", &format!("hostname: port.test, {CA}"));
    assert_eq!(transports(&cluster.translate()), ["plaintext", "port.test"]);
    add_policy(&mut cluster, "old", "", "hostname: old.test, wellKnownCACertificates: System");
    add_policy(&mut cluster, "new", "", &format!("hostname: new.test, {CA}"));
    add_policy(&mut cluster, "typo", "sectionName: c", &format!("hostname: typo.test, {CA}"));
    let outputs = cluster.translate();
    assert_eq!(transports(&outputs), ["old.test", "port.test"]);
    assert!(outputs.records.contains_key(&record_key(ConfigMap, "ca")));
    for (name, status) in [
        ("port", "True"),
        ("old", "True"),
        ("new", "False Conflicted"),
        ("typo", "False TargetNotFound"),
    ] {
        assert_condition(conditions(&outputs, name), "Accepted", status);
    }
}

#[test]
fn policy_for_a_missing_service_is_reported_without_a_status() {
    let mut cluster = cluster();
    add_policy(&mut cluster, "tls", "", &format!("hostname: a.test, {CA}"));
    assert!(cluster.translate().problems_without_status.is_empty());
    "wep".clone_into(
        &mut cluster.tls_policies.get_mut(&key("tls")).unwrap().spec.target_refs[0].name,
    );
    let outputs = cluster.translate();
    assert!(outputs.tls_policy_statuses.is_empty());
    let reported = Vec::from_iter(outputs.unhealthy_objects());
    assert!(reported.iter().any(|it| it.contains("/tls (there is no Service")), "{reported:?}");
}

#[test]
fn invalid_policy_never_leads_to_plaintext() {
    for (validation, status) in [
        ("hostname: a.test", "False NoValidCACertificate"),
        (
            "hostname: a.test, caCertificateRefs: [{kind: ConfigMap, name: missing}]",
            "False NoValidCACertificate",
        ),
        (
            "hostname: a.test, caCertificateRefs: [{kind: Secret, name: ca}]",
            "False NoValidCACertificate",
        ),
        ("hostname: a.test, wellKnownCACertificates: system", "False Invalid"),
        (&format!("hostname: '*.test', {CA}"), "False Invalid"),
        (&format!("hostname: a.test, subjectAltNames: [{{type: IP}}], {CA}"), "False Invalid"),
        (&format!("hostname: a.test, pins: [x], {CA}"), "False Invalid"),
    ] {
        let mut cluster = cluster();
        add_policy(&mut cluster, "tls", "", validation);
        let outputs = cluster.translate();
        assert_eq!(transports(&outputs), ["500", "500"], "{validation}");
        assert_condition(conditions(&outputs, "tls"), "Accepted", status);
        assert_condition(route_conditions(&outputs, "shop"), "ResolvedRefs", "False");
    }
}

#[test]
fn misspelt_kind_or_group_never_leads_to_plaintext() {
    for (group, kind, expected) in [
        ("", "service", "500"),
        ("v1", "Service", "500"),
        ("gateway.networking.k8s.io", "Service", "500"),
        ("multicluster.x-k8s.io", "ServiceImport", "plaintext"),
    ] {
        let mut cluster = cluster();
        add_policy(&mut cluster, "tls", "", &format!("hostname: a.test, {CA}"));
        let target = &mut cluster.tls_policies.get_mut(&key("tls")).unwrap().spec.target_refs[0];
        (target.group, target.kind) = (group.to_owned(), kind.to_owned());
        let outputs = cluster.translate();
        assert_eq!(transports(&outputs), [expected; 2], "{group} {kind}");
        if expected == "500" {
            assert_condition(conditions(&outputs, "tls"), "Accepted", "False Invalid");
        }
    }
}

#[test]
fn old_servers_get_no_route_to_a_tls_port() {
    let mut cluster = Cluster { has_old_servers: true, ..cluster() };
    add_policy(&mut cluster, "tls", "sectionName: a", &format!("hostname: a.test, {CA}"));
    let outputs = cluster.translate();
    assert_eq!(transports(&outputs), ["500", "plaintext"]);
    assert_condition(conditions(&outputs, "tls"), "Accepted", "False");
    assert_fits_old_servers(&outputs);
}

#[test]
fn ca_is_read_as_people_save_it() {
    let pem = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let read = |key: &str, text: &str| {
        read_ca_bundle(&serde_json::from_value(json!({"data": {key: text}})).unwrap()).map(drop)
    };
    assert_eq!(read("ca.crt", &format!("\u{feff}{}", pem.replace('\n', "\r\n"))), Ok(()));
    for (key, text, error) in [
        ("tls.crt", pem.clone(), "no key ca.crt"),
        ("ca.crt", String::new(), "has no certificate"),
        ("ca.crt", format!("{pem}{}", &pem[..200]), "is damaged"),
        ("ca.crt", pem.repeat(2_000), "exceeds"),
    ] {
        assert!(read(key, &text).unwrap_err().contains(error), "{error}");
    }
}
