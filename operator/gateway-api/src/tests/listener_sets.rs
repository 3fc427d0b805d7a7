//! The listeners that ListenerSets add to a Gateway.

use super::*;

fn cluster(allowed: &str) -> Cluster {
    let mut cluster = Cluster::with_listeners(HTTP);
    cluster.add_gateway("edge", &format!("listeners: [{HTTP}], allowedListeners: {{{allowed}}}"));
    cluster
}

fn add_set(cluster: &mut Cluster, name: &str, listener: &str) {
    let spec = format!(
        "parentRef: {{namespace: shop, name: edge}}, listeners: [{{name: http, {listener}}}]"
    );
    let set = cluster.object(name, &spec);
    cluster.listener_sets.insert(key(name), set);
}

fn listener_names(outputs: &Outputs) -> Vec<&str> {
    listener_records(outputs).iter().map(|it| it.name.as_str()).collect()
}

#[test]
fn gateway_decides_which_namespaces_add_listeners() {
    for (allowed, expected) in [
        ("", [false, false]),
        ("namespaces: {from: Same}", [true, false]),
        ("namespaces: {from: All}", [true, true]),
        ("namespaces: {from: Selector, selector: {matchLabels: {edge: open}}}", [false, true]),
        ("namespaces: {from: all}", [false, false]),
    ] {
        let mut cluster = cluster(allowed);
        cluster
            .namespace_labels
            .insert(key("/bank"), [("edge".to_owned(), "open".to_owned())].into());
        add_set(&mut cluster, "own", "port: 81, protocol: HTTP");
        add_set(&mut cluster, "bank/other", "port: 82, protocol: HTTP");
        let outputs = cluster.translate();
        for (name, is_admitted) in ["shop/own", "bank/other"].into_iter().zip(expected) {
            assert_eq!(
                listener_names(&outputs).contains(&&*format!("{name}/http")),
                is_admitted,
                "{allowed}"
            );
            let status = if is_admitted { "True" } else { "False NotAllowed" };
            assert_condition(
                &outputs.listener_set_statuses[&key(name)].conditions,
                "Accepted",
                status,
            );
        }
    }
}

#[test]
fn set_never_displaces_an_earlier_listener() {
    let mut cluster = cluster("namespaces: {from: All}");
    add_set(&mut cluster, "z-old", "port: 80, protocol: HTTP, hostname: a.test");
    add_set(&mut cluster, "bank/new", "port: 80, protocol: HTTP, hostname: a.test");
    add_set(&mut cluster, "bank/tcp", "port: 80, protocol: TCP");
    let outputs = cluster.translate();
    assert_eq!(listener_names(&outputs), ["http", "shop/z-old/http"]);
    assert_eq!(gateway_status(&outputs, "edge").attached_listener_sets, Some(1));
    for (name, conflict) in
        [("bank/new", "True HostnameConflict"), ("bank/tcp", "True ProtocolConflict")]
    {
        assert_condition(
            &outputs.listener_set_statuses[&key(name)].listeners[0].conditions,
            "Conflicted",
            conflict,
        );
    }
}

#[test]
fn set_cannot_use_the_secrets_of_the_gateways_namespace() {
    let mut cluster = cluster("namespaces: {from: All}");
    cluster.add_certificate("own", 1);
    add_set(
        &mut cluster,
        "bank/set",
        "port: 443, protocol: HTTPS, tls: {certificateRefs: [{namespace: shop, name: own}]}",
    );
    let outputs = cluster.translate();
    let conditions = &outputs.listener_set_statuses[&key("bank/set")].listeners[0].conditions;
    assert_condition(conditions, "ResolvedRefs", "False RefNotPermitted");
    assert!(outputs.secrets.is_empty());
}

#[test]
fn route_attaches_only_to_the_listeners_of_its_parent() {
    let mut cluster = cluster("namespaces: {from: Same}");
    add_set(&mut cluster, "set", "port: 81, protocol: HTTP");
    cluster.add_web_route(RecordKind::HttpRoute, "of-gateway", "");
    cluster.add_web_route(
        RecordKind::HttpRoute,
        "of-set",
        "parentRefs: [{kind: ListenerSet, name: set}]",
    );
    let outputs = cluster.translate();
    for (route, listener) in [("of-gateway", "http"), ("of-set", "shop/set/http")] {
        let attachments = &route_record(&outputs, route).unwrap().attachments;
        assert_eq!(Vec::from_iter(attachments.iter().map(|it| &it.listener)), [listener]);
    }
}

#[test]
fn route_reports_the_host_that_a_set_takes() {
    let mut cluster = cluster("namespaces: {from: All}");
    add_set(&mut cluster, "set", "port: 80, protocol: HTTP, hostname: '*.a.test'");
    let both = "parentRefs: [{name: edge}, {kind: ListenerSet, name: set}],";
    for (parents, host, is_lost) in
        [("", "www.a.test", true), ("", "www.b.test", false), (both, "www.a.test", false)]
    {
        cluster.add_web_route(
            RecordKind::HttpRoute,
            "web",
            &format!("{parents} hostnames: [{host}]"),
        );
        let is_reported = cluster
            .translate()
            .unhealthy_objects()
            .any(|it| it.contains("web (MoreSpecificListener)"));
        assert_eq!(is_reported, is_lost, "{parents} {host}");
    }
}

#[test]
fn set_of_a_missing_gateway_is_reported() {
    let mut cluster = cluster("namespaces: {from: All}");
    let set = cluster.object("set", &format!("parentRef: {{name: edg}}, listeners: [{HTTP}]"));
    cluster.listener_sets.insert(key("set"), set);
    let problems = cluster.translate().problems_without_status;
    assert!(problems.iter().any(|it| it.contains("set (the Gateway \"edg\"")), "{problems:?}");
}
