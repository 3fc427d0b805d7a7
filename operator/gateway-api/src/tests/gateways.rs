//! Gateways, listeners and certificates.

use k8s_openapi::{ByteString, api::core::v1::Secret};
use lictor_api::types::gateway_api::{
    Record,
    RecordKind::{self, HttpRoute},
};

use super::{
    Cluster, HTTP, assert_condition, describe, gateway_status, key, listener_records, record_key,
    route_record, yaml,
};
use crate::{
    WorkloadProblem,
    names::{object_name, workload_name},
    read_certificate,
};

const HTTPS: &str =
    "{name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: own}]}}";

#[test]
fn a_gateway_is_programmed_once_its_workload_and_the_servers_are_ready() {
    let mut cluster = Cluster::with_listeners(HTTP);
    let spec = format!(
        "listeners: [{HTTP}], addresses: [{{type: IPAddress}}], \
         infrastructure: {{labels: {{a: b}}}}"
    );
    cluster.add_gateway("edge", &spec);
    let outputs = cluster.translate();
    let status = gateway_status(&outputs, "edge");
    assert_condition(&status.conditions, "Accepted", "True Accepted");
    assert_condition(&status.conditions, "Programmed", "True Programmed");
    assert_condition(&status.listeners[0].conditions, "Programmed", "True Programmed");
    assert!(status.conditions.iter().all(|it| it.observed_generation == Some(3)));
    assert_eq!(status.addresses[0].r#type, "IPAddress");
    let workload = &outputs.workloads[&key("edge")];
    assert_eq!((workload.name.as_str(), workload.labels["a"].as_str()), ("edge", "b"));

    let problem = WorkloadProblem::NoResources("taken".to_owned());
    cluster.workloads.get_mut(&key("edge")).unwrap().problem = Some(problem);
    let outputs = cluster.translate();
    let conditions = &gateway_status(&outputs, "edge").conditions;
    assert_condition(conditions, "Programmed", "False NoResources: taken");
    assert_eq!(listener_records(&outputs).len(), 1);

    cluster.server_problem = Some("upgrade");
    let outputs = cluster.translate();
    let conditions = &gateway_status(&outputs, "edge").conditions;
    assert_condition(conditions, "Programmed", "False Pending: upgrade");
}

#[test]
fn a_rejected_gateway_has_no_record_and_no_workload() {
    for (spec, reason) in [
        ("addresses: [{type: NamedAddress, value: a}]", "UnsupportedAddress"),
        ("infrastructure: {parametersRef: {name: a}}", "InvalidParameters"),
        ("firewall: {}", "Invalid:"),
        ("tls: {frontend: {default: {validation: {}}}}", "ListenersNotValid"),
        ("tls: {frontend: {perPort: [{port: 443, tls: {validation: {}}}]}}", "ListenersNotValid"),
    ] {
        let mut cluster = Cluster::with_listeners(HTTP);
        cluster.workloads.clear();
        cluster.add_gateway("edge", &format!("listeners: [{HTTPS}], {spec}"));
        cluster.add_certificate("own", 1);
        cluster.add_web_route(HttpRoute, "pay", "");
        let outputs = cluster.translate();
        let conditions = &gateway_status(&outputs, "edge").conditions;
        assert_condition(conditions, "Accepted", &format!("False {reason}"));
        assert_condition(conditions, "Programmed", "False Invalid");
        assert!(outputs.records.is_empty(), "{spec}");
        assert!(outputs.workloads[&key("edge")].ports.is_empty(), "{spec}");
    }
}

#[test]
fn a_class_with_parameters_rejects_its_gateways() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.classes.get_mut(&key("/lictor")).unwrap().spec.parameters_ref = yaml("{name: a}");
    let outputs = cluster.translate();
    let conditions = &outputs.class_statuses[&key("/lictor")].conditions;
    assert_condition(conditions, "Accepted", "False InvalidParameters");
    assert!(outputs.records.is_empty());
}

#[test]
fn a_gateway_reports_invalid_allowed_listeners_and_keeps_serving() {
    let mut cluster = Cluster::with_listeners(HTTP);
    let spec = format!("listeners: [{HTTP}], allowedListeners: {{namespaces: {{from: Any}}}}");
    cluster.add_gateway("edge", &spec);
    let outputs = cluster.translate();
    let conditions = &gateway_status(&outputs, "edge").conditions;
    assert!(describe(conditions, "lictor.dev/UnsupportedField").contains("allowedListeners"));
    assert_condition(conditions, "Programmed", "True");
}

#[test]
fn a_rejected_listener_leaves_the_others_working() {
    for (listeners, reason) in [
        ("{name: a, port: 80, protocol: UDP}", "UnsupportedProtocol"),
        ("{name: a, port: 19000, protocol: HTTP}", "PortUnavailable"),
        ("{name: a, port: 1, protocol: HTTPS, tls: {mode: Passthrough}}", "UnsupportedValue"),
        ("{name: a, port: 1, protocol: HTTP, login: true}", "UnsupportedValue"),
        (
            "{name: a, port: 1, protocol: TCP}, {name: b, port: 1, protocol: HTTP}",
            "ProtocolConflict",
        ),
        (
            "{name: a, port: 1, protocol: HTTP}, {name: b, port: 1, protocol: HTTP}",
            "HostnameConflict",
        ),
    ] {
        let outputs = Cluster::with_listeners(&format!("{HTTP}, {listeners}")).translate();
        let status = gateway_status(&outputs, "edge");
        assert_condition(&status.conditions, "Accepted", "True ListenersNotValid");
        for listener in &status.listeners[1..] {
            assert_condition(&listener.conditions, "Accepted", &format!("False {reason}"));
            let conflicted = if reason.ends_with("Conflict") { "True" } else { "absent" };
            assert_condition(&listener.conditions, "Conflicted", conflicted);
        }
        assert_eq!(listener_records(&outputs).len(), 1, "{listeners}");
        assert_eq!(outputs.workloads[&key("edge")].ports, [80]);
    }
}

#[test]
fn a_listener_with_tls_options_keeps_its_hosts_but_serves_nothing() {
    let strict = "{name: strict, port: 443, protocol: HTTPS, hostname: a.test, \
                  tls: {certificateRefs: [{name: other}], options: {example.com/mtls: required}}}";
    let mut cluster = Cluster::with_listeners(&format!("{HTTPS}, {strict}"));
    cluster.add_certificate("own", 1);
    cluster.add_certificate("other", 1);
    cluster.add_web_route(HttpRoute, "pay", "parentRefs: [{name: edge, sectionName: strict}]");
    let outputs = cluster.translate();
    assert!(listener_records(&outputs)[1].certificates.is_empty());
    assert_eq!(route_record(&outputs, "pay"), None);
    assert!(!outputs.records.contains_key(&record_key(RecordKind::Secret, "other")));
    for listener in &gateway_status(&outputs, "edge").listeners {
        assert_condition(&listener.conditions, "OverlappingTLSConfig", "True OverlappingHostnames");
    }
}

#[test]
fn unsupported_route_kinds_are_reported() {
    let listener = "{name: http, port: 80, protocol: HTTP, \
                    allowedRoutes: {kinds: [{kind: TCPRoute}, {kind: GRPCRoute}]}}";
    let outputs = Cluster::with_listeners(listener).translate();
    let status = &gateway_status(&outputs, "edge").listeners[0];
    assert_condition(&status.conditions, "ResolvedRefs", "False InvalidRouteKinds");
    let kinds: Vec<&str> = status.supported_kinds.iter().map(|it| it.kind.as_str()).collect();
    assert_eq!(kinds, ["GRPCRoute"]);
}

#[test]
fn a_listener_keeps_only_permitted_and_valid_certificates() {
    let mut cluster = Cluster::with_listeners(
        "{name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [\
         {namespace: bank, name: key}, {name: broken}, {name: absent}, {name: own}]}}",
    );
    cluster.add_certificate("own", 1);
    cluster.add_certificate("bank/key", 1);
    cluster.certificates.insert(key("broken"), Err("damaged".to_owned()));
    cluster.add_grant("bank/a", "HTTPRoute", "kind: Secret");
    let foreign = record_key(RecordKind::Secret, "bank/key");
    let outputs = cluster.translate();
    assert_eq!(listener_records(&outputs)[0].certificates, [object_name("shop", "own")]);
    assert!(!outputs.records.contains_key(&foreign) && !outputs.secrets.contains(&key("bank/key")));
    assert!(outputs.secrets.contains(&key("absent")));
    let conditions = &gateway_status(&outputs, "edge").listeners[0].conditions;
    assert_condition(conditions, "ResolvedRefs", "False RefNotPermitted");
    assert_condition(conditions, "Programmed", "True");

    cluster.add_grant("bank/a", "Gateway", "kind: Secret");
    let outputs = cluster.translate();
    assert!(outputs.records.contains_key(&foreign));
    let conditions = &gateway_status(&outputs, "edge").listeners[0].conditions;
    assert_condition(conditions, "ResolvedRefs", "False InvalidCertificateRef");
}

#[test]
fn a_listener_without_a_certificate_counts_routes_but_is_not_programmed() {
    let mut cluster = Cluster::with_listeners(HTTPS);
    cluster.add_web_route(HttpRoute, "pay", "");
    let outputs = cluster.translate();
    let status = &gateway_status(&outputs, "edge").listeners[0];
    assert_condition(&status.conditions, "Programmed", "False Invalid");
    assert_eq!(status.attached_routes, 1);
}

#[test]
fn the_older_gateway_keeps_a_workload_name() {
    let name = workload_name("1.edge");
    assert!(name.starts_with("gw-1-edge-"), "{name}");
    assert_eq!(workload_name(&"a".repeat(64)).len(), 63);
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_gateway(&name, &format!("listeners: [{HTTP}]"));
    cluster.add_gateway("1.edge", &format!("listeners: [{HTTP}]"));
    cluster.add_web_route(HttpRoute, "pay", "parentRefs: [{name: 1.edge}]");
    let outputs = cluster.translate();
    let conditions = &gateway_status(&outputs, "1.edge").conditions;
    assert_condition(conditions, "Accepted", "False NameConflict");
    assert!(outputs.workloads.contains_key(&key(&name)));
    assert!(outputs.workloads[&key("1.edge")].ports.is_empty());
    assert_eq!(route_record(&outputs, "pay"), None);
}

#[test]
fn a_secret_needs_a_matching_key_and_errors_do_not_quote_it() {
    let key_pair = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec!["a.test".to_owned()]).unwrap();
    let certificate = params.self_signed(&key_pair).unwrap().pem();
    let own_key = key_pair.serialize_pem();
    let other_key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let read = |certificate: &str, key: &str| {
        let data = [("tls.crt", certificate), ("tls.key", key)]
            .map(|(name, text)| (name.to_owned(), ByteString(text.as_bytes().to_vec())));
        read_certificate(&Secret { data: Some(data.into()), ..Secret::default() })
    };
    assert!(read(&certificate, &own_key).is_ok());
    for (error, start) in [
        (read(&certificate, &other_key), "tls.key: private key does not match"),
        (read(&other_key, &other_key), "tls.crt: failed to parse"),
        (read(&certificate, ""), "tls.key is missing"),
        (read(&certificate.repeat(1_000), &own_key), "tls.crt and tls.key exceed"),
    ] {
        let error = error.unwrap_err();
        assert!(error.starts_with(start), "{error}");
        assert!(!error.contains(other_key.lines().nth(1).unwrap()), "{error}");
    }
}

#[test]
fn a_gateway_needs_no_class_if_that_is_a_default_or_it_has_a_service() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.classes.clear();
    assert_eq!(listener_records(&cluster.translate()).len(), 1);
    cluster.gateways.get_mut(&key("edge")).unwrap().spec.gateway_class_name = "other".to_owned();
    let outputs = cluster.translate();
    assert!(outputs.records.is_empty() && outputs.gateway_statuses.is_empty());

    cluster.add_service("edge", "");
    cluster.services.get_mut(&key("edge")).unwrap().gateway = Some("edge".to_owned());
    let outputs = cluster.translate();
    assert_eq!((listener_records(&outputs).len(), outputs.unhealthy_objects().count()), (1, 1));
}

#[test]
fn a_misspelled_annotation_is_reported() {
    for (name, expected) in [("gateway-replicas", "absent"), ("gateway-replica", "True")] {
        let mut cluster = Cluster::with_listeners(HTTP);
        let annotations = [(format!("lictor.dev/{name}"), "2".to_owned())].into();
        cluster.gateways.get_mut(&key("edge")).unwrap().metadata.annotations = Some(annotations);
        let outputs = cluster.translate();
        let conditions = &gateway_status(&outputs, "edge").conditions;
        assert_condition(conditions, "lictor.dev/UnsupportedField", expected);
    }
}

#[test]
fn a_fallback_name_names_the_record_and_stays_with_its_gateway() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_gateway("web-gateway", &format!("listeners: [{HTTP}]"));
    cluster.add_gateway("web", &format!("listeners: [{HTTP}]"));
    cluster.add_web_route(HttpRoute, "pay", "parentRefs: [{name: web}]");
    assert!(cluster.translate().workloads[&key("web")].is_name_reserved);
    cluster.workloads.entry(key("web")).or_default().name = Some("web-gateway".to_owned());
    let outputs = cluster.translate();
    assert_eq!(route_record(&outputs, "pay").unwrap().attachments[0].gateway.name, "web-gateway");
    assert_condition(
        &gateway_status(&outputs, "web-gateway").conditions,
        "Accepted",
        "False NameConflict",
    );
}

#[test]
fn a_mistake_in_the_client_settings_trusts_nobody() {
    // The stored hops and PROXY protocol. A rejected Gateway has no record.
    for ([hops, proxies, protocol], has_old_servers, programmed, expected) in [
        (["2", "10.0.0.0/8, fd00::1", "true"], false, "True", Some((2, true))),
        (["", "", "true"], false, "True", Some((0, true))),
        (["1", "", ""], false, "False Invalid", Some((0, false))),
        (["1", "office", ""], false, "False Invalid", Some((0, false))),
        (["", "10.0.0.0/8", ""], false, "False Invalid", Some((0, false))),
        (["99", "10.0.0.0/8", "true"], false, "False Invalid", Some((0, true))),
        (["", "office", "true"], false, "False Invalid", None),
        (["", "", "yes"], false, "False Invalid", None),
        (["1", "10.0.0.0/8", ""], true, "False Invalid", Some((0, false))),
        (["", "", "true"], true, "False Invalid", None),
    ] {
        let mut cluster = Cluster { has_old_servers, ..Cluster::with_listeners(HTTP) };
        let pairs =
            [("trusted-hops", hops), ("trusted-proxies", proxies), ("proxy-protocol", protocol)];
        let annotations =
            pairs.map(|(name, value)| (format!("lictor.dev/gateway-{name}"), value.to_owned()));
        cluster.gateways.get_mut(&key("edge")).unwrap().metadata.annotations =
            Some(annotations.into());
        let outputs = cluster.translate();
        assert_condition(&gateway_status(&outputs, "edge").conditions, "Programmed", programmed);
        let stored = outputs.records.values().find_map(|record| match &**record {
            Record::Gateway(it) => Some((it.clients.trusted_hops, it.clients.proxy_protocol)),
            _ => None,
        });
        assert_eq!(stored, expected, "{pairs:?}");
    }
}

#[test]
fn misspelled_trusted_proxies_admit_no_proxy_header() {
    let mut cluster = Cluster::with_listeners(HTTP);
    let annotations = [("trusted-proxy", "10.0.0.0/8"), ("proxy-protocol", "true")]
        .map(|(name, value)| (format!("lictor.dev/gateway-{name}"), value.to_owned()));
    cluster.gateways.get_mut(&key("edge")).unwrap().metadata.annotations = Some(annotations.into());
    let outputs = cluster.translate();
    assert_condition(&gateway_status(&outputs, "edge").conditions, "Accepted", "False Invalid");
    assert!(outputs.records.is_empty());
}
