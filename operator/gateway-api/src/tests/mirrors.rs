//! The `RequestMirror` filter.

use super::*;

fn translate_mirror(mirror: &str, has_old_servers: bool) -> Outputs {
    let mut cluster = Cluster { has_old_servers, ..Cluster::with_listeners(HTTP) };
    cluster.add_service("copy", "ports: [{port: 80}]");
    cluster.add_service("bank/copy", "ports: [{port: 80}]");
    let filter = format!("{{type: RequestMirror, requestMirror: {{{mirror}}}}}");
    cluster.add_route(
        RecordKind::HttpRoute,
        "shop",
        &format!("rules: [{{{TO_WEB}, filters: [{filter}]}}]"),
    );
    cluster.translate()
}

fn shares(outputs: &Outputs) -> Vec<(u32, u32)> {
    let split = &route_record(outputs, "shop").unwrap().rules[0].actions.0.splits[0];
    assert_eq!(split.error_status, 0);
    split.mirrors.iter().map(|it| (it.numerator, it.denominator)).collect()
}

#[test]
fn mirror_copies_its_share() {
    for (share, expected) in [
        ("", (100, 100)),
        ("percent: 20", (20, 100)),
        ("fraction: {numerator: 1, denominator: 3}", (1, 3)),
    ] {
        let outputs =
            translate_mirror(&format!("backendRef: {{name: copy, port: 80}}, {share}"), false);
        assert_eq!(shares(&outputs), [expected]);
        assert_eq!(route_record(&outputs, "shop").unwrap().backends.len(), 2);
    }
}

#[test]
fn unusable_mirror_is_reported_and_leaves_its_rule_working() {
    for (mirror, has_old_servers) in [
        ("backendRef: {name: gone, port: 80}", false),
        ("backendRef: {namespace: bank, name: copy, port: 80}", false),
        ("backendRef: {name: copy, port: 80}, percent: 101", false),
        ("backendRef: {name: copy, port: 80}, fraction: {numerator: 0, denominator: 0}", false),
        ("backendRef: {name: copy, port: 80}", true),
    ] {
        let outputs = translate_mirror(mirror, has_old_servers);
        assert_eq!(shares(&outputs), [], "{mirror}");
        let conditions = route_conditions(&outputs, "shop");
        assert_condition(conditions, "Accepted", "True");
        let is_reported = describe(conditions, "ResolvedRefs").starts_with("False")
            || describe(conditions, crate::conditions::UNSUPPORTED_FIELD).starts_with("True");
        assert!(is_reported, "{mirror}: {conditions:?}");
        assert_fits_old_servers(&outputs);
    }
}
