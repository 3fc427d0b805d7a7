//! The size limits of records and gateways.

use lictor_api::types::gateway_api::{MAX_CERTIFICATE_BYTES, RecordKind::HttpRoute};

use super::{
    Cluster, HTTP, TO_WEB, assert_condition, gateway_status, listener_records, route_conditions,
    route_record,
};

fn list(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(", ")
}

/// Returns a rule with `count` headers of 4,000 bytes.
fn large_rule(count: usize) -> String {
    let headers = list(count, |at| format!("{{name: h{at}, value: {}}}", "v".repeat(4_000)));
    let filter =
        format!("type: RequestHeaderModifier, requestHeaderModifier: {{set: [{headers}]}}");
    format!("{TO_WEB}, filters: [{{{filter}}}]")
}

#[test]
fn a_route_must_fit_into_one_record() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_route(HttpRoute, "fits", &format!("rules: [{{{}}}]", large_rule(73)));
    cluster.add_route(HttpRoute, "large", &format!("rules: [{{{}}}]", large_rule(74)));
    let outputs = cluster.translate();
    assert!(route_record(&outputs, "fits").is_some());
    assert_eq!(route_record(&outputs, "large"), None);
    assert_condition(route_conditions(&outputs, "large"), "Accepted", "False LimitExceeded");
}

#[test]
fn a_full_gateway_keeps_its_older_routes() {
    let mut cluster = Cluster::with_listeners(HTTP);
    let hostnames = list(16, |at| format!("h{at}.test"));
    let matches = list(16, |at| format!("{{path: {{value: /p{at}}}}}"));
    // Each route needs about 10 MiB.
    let spec =
        format!("hostnames: [{hostnames}], rules: [{{{}, matches: [{matches}]}}]", large_rule(10));
    cluster.add_route(HttpRoute, "older", &spec);
    cluster.add_route(HttpRoute, "newer", &spec);
    cluster.add_web_route(HttpRoute, "small", "");
    let outputs = cluster.translate();
    let is_served = ["older", "newer", "small"].map(|name| route_record(&outputs, name).is_some());
    assert_eq!(is_served, [true, false, true]);
    assert_condition(route_conditions(&outputs, "newer"), "Accepted", "False LimitExceeded");
    assert_eq!(gateway_status(&outputs, "edge").listeners[0].attached_routes, 2);
}

#[test]
fn a_shared_certificate_counts_once_against_the_limit() {
    let mut cluster = Cluster::with_listeners(&list(3, |at| {
        let (port, tls) = (at + 1, format!("certificateRefs: [{{name: c{}}}]", at / 2));
        format!("{{name: l{at}, port: {port}, protocol: HTTPS, tls: {{{tls}}}}}")
    }));
    cluster.add_certificate("c0", MAX_CERTIFICATE_BYTES / 2);
    cluster.add_certificate("c1", MAX_CERTIFICATE_BYTES / 2);
    let outputs = cluster.translate();
    let counts: Vec<usize> =
        listener_records(&outputs).iter().map(|it| it.certificates.len()).collect();
    assert_eq!(counts, [1, 1, 0]);
    let conditions = &gateway_status(&outputs, "edge").listeners[2].conditions;
    assert_condition(conditions, "ResolvedRefs", "False InvalidCertificateRef");
}

#[test]
fn oversized_route_with_access_rules_closes_its_hosts() {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_route(
        HttpRoute,
        "large",
        &format!("hostnames: [a.test], rules: [{{{}}}]", large_rule(74)),
    );
    let spec = "targetRefs: [{kind: HTTPRoute, name: large}], allowedNetworks: [10.0.0.0/8]";
    let policy = crate::Policy::of(cluster.object("guard", spec));
    cluster.access_policies.insert(super::key("guard"), policy);
    let outputs = cluster.translate();
    let [attachment] = &route_record(&outputs, "large").unwrap().attachments[..] else { panic!() };
    assert!(attachment.is_closed && attachment.hostnames == ["a.test"], "{attachment:?}");
    assert_condition(route_conditions(&outputs, "large"), "Accepted", "False LimitExceeded");
}
