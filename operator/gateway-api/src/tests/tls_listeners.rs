//! TLSRoutes, and the validation of client certificates.

use RecordKind::{HttpRoute, TlsRoute};
use lictor_api::types::gateway_api::ListenerProtocol::{Https, Passthrough, Tls};

use super::*;

const SHARED_PORT: &str = "
    {name: web, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: own}]}},
    {name: db, port: 443, protocol: TLS, hostname: '*.db.test', tls: {mode: Passthrough}},
    {name: mq, port: 443, protocol: TLS, hostname: mq.test, tls: {certificateRefs: [{name: own}]}}";

fn cluster(frontend: &str) -> Cluster {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_gateway(
        "edge",
        &format!("listeners: [{HTTP}, {SHARED_PORT}], tls: {{frontend: {{{frontend}}}}}"),
    );
    cluster.add_certificate("own", 1);
    cluster.add_ca("ca");
    cluster.add_ca("bank/ca");
    cluster.add_web_route(HttpRoute, "shop", "");
    cluster
}

fn validation(fields: &str) -> String {
    format!("default: {{validation: {{{fields}}}}}")
}

fn attached_listeners(outputs: &Outputs, route: &str) -> Vec<String> {
    let attachments = route_record(outputs, route).into_iter().flat_map(|it| &it.attachments);
    attachments.map(|it| it.listener.clone()).collect()
}

#[test]
fn tls_routes_share_a_port_with_https() {
    let mut cluster = cluster("");
    cluster.add_web_route(TlsRoute, "orders", "hostnames: [orders.db.test]");
    cluster.add_web_route(TlsRoute, "queue", "hostnames: [mq.test]");
    cluster.add_web_route(TlsRoute, "lost", "hostnames: [www.test]");
    let outputs = cluster.translate();
    let protocols = listener_records(&outputs)[1..].iter().map(|it| it.protocol);
    assert_eq!(Vec::from_iter(protocols), [Https, Passthrough, Tls]);
    let attached = ["shop", "orders", "queue"].map(|it| attached_listeners(&outputs, it).join(" "));
    assert_eq!(attached, ["http web", "db", "mq"]);
    assert_condition(
        route_conditions(&outputs, "lost"),
        "Accepted",
        "False NoMatchingListenerHostname",
    );

    let outputs = Cluster { has_old_servers: true, ..cluster }.translate();
    assert_condition(
        &gateway_status(&outputs, "edge").listeners[2].conditions,
        "Accepted",
        "False",
    );
    assert_fits_old_servers(&outputs);
}

#[test]
fn validation_applies_to_the_ports_that_terminate_tls() {
    let references =
        "caCertificateRefs: [{kind: ConfigMap, name: ca}, {kind: ConfigMap, name: gone}]";
    for (mode, warning) in [("AllowValidOnly", "absent"), ("AllowInsecureFallback", "True")] {
        let outputs = cluster(&validation(&format!("{references}, mode: {mode}"))).translate();
        let [record] = &edge_record(&outputs).client_validations[..] else { panic!("{mode}") };
        assert_eq!((&record.ports[..], record.ca_bundles.len()), (&[443][..], 1));
        assert_eq!(record.is_optional, warning == "True");
        let status = gateway_status(&outputs, "edge");
        assert_condition(&status.conditions, "InsecureFrontendValidationMode", warning);
        assert_condition(
            &status.listeners[1].conditions,
            "ResolvedRefs",
            "False InvalidCACertificateRef",
        );
    }
}

#[test]
fn unusable_validation_admits_no_client() {
    let valid = "caCertificateRefs: [{kind: ConfigMap, name: ca}]";
    for (fields, has_old_servers) in [
        ("caCertificateRefs: []", false),
        ("caCertificateRefs: [{kind: ConfigMap, name: gone}]", false),
        ("caCertificateRefs: [{kind: Secret, name: ca}]", false),
        ("caCertificateRefs: [{kind: ConfigMap, namespace: bank, name: ca}]", false),
        (&format!("{valid}, mode: Strict"), false),
        (&format!("{valid}, subjects: [alice]"), false),
        (valid, true),
    ] {
        let outputs = Cluster { has_old_servers, ..cluster(&validation(fields)) }.translate();
        assert_eq!(attached_listeners(&outputs, "shop"), ["http"], "{fields}");
        assert!(listener_records(&outputs).iter().all(|it| it.certificates.is_empty()), "{fields}");
        assert_condition(
            &gateway_status(&outputs, "edge").listeners[1].conditions,
            "Accepted",
            "False",
        );
    }
}

#[test]
fn validation_of_a_port_without_tls_is_reported() {
    let tls = "validation: {caCertificateRefs: [{kind: ConfigMap, name: ca}]}";
    let outputs = cluster(&format!("perPort: [{{port: 80, tls: {{{tls}}}}}]")).translate();
    let warning = describe(
        &gateway_status(&outputs, "edge").conditions,
        crate::conditions::UNSUPPORTED_FIELD,
    );
    assert!(warning.contains("port 80 in spec.tls.frontend.perPort"), "{warning}");
}
