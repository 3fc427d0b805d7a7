//! Statuses of gateways and routes, and the gateway in `lictor top` and `lictor explain`.

use std::time::{Duration, Instant};

use harness::{
    eventually,
    traffic::{describe_rows, parse_rows},
    wait::pause,
};
use serde_json::{Value, json};

use super::fixture::{
    Edge, GATEWAY, is_closed, outcome_on, prefix_rule, tls_listener, wait_for_closed_port,
};
use crate::rig::{http1::TIMEOUT, tls::TLS_13};

/// Returns an entry's conditions, each as in `Bound=True Bound`. Servers compute them for each
/// read, so a check does not wait after a write.
fn conditions(edge: &Edge, kind: &str, name: &str) -> Vec<String> {
    let entry = edge.mesh.agent.get_json(&format!("/v1/config/{kind}/{name}"));
    let describe = |condition: &Value| {
        let [aspect, status, reason] =
            ["Type", "Status", "Reason"].map(|field| condition[field].as_str().unwrap());
        format!("{aspect}={status} {reason}")
    };
    let conditions = entry["Status"]["Conditions"].as_array();
    conditions.into_iter().flatten().map(describe).collect()
}

#[track_caller]
fn assert_condition(edge: &Edge, kind: &str, name: &str, expected: &str) {
    let found = conditions(edge, kind, name);
    assert!(found.iter().any(|it| it.starts_with(expected)), "{expected} is not in {found:?}");
}

#[track_caller]
fn assert_healthy(edge: &Edge, kind: &str, name: &str) {
    let second = if kind == "api-gateway" { "Conflicted=False" } else { "Bound=True" };
    let healthy = ["Accepted=True", second, "ResolvedRefs=True"];
    let found = conditions(edge, kind, name);
    let mut aspects: Vec<&str> = found.iter().filter_map(|it| it.split(' ').next()).collect();
    aspects.sort_unstable();
    aspects.dedup();
    assert_eq!(aspects, healthy, "{kind} {name}: {found:?}");
}

pub(super) fn top_and_explain_include_the_gateway(edge: &mut Edge) {
    let rules = [prefix_rule("/", "blue"), prefix_rule("/counted", "blue")];
    let client = edge.serve("shop", json!({}), &rules);
    client.wait_for_outcome("GET /", "blue");
    assert_eq!(client.count_outcomes(7, "GET /counted")["blue"], 7);
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let printed = edge.mesh.agent.cli_stdout(&["top", "-once", "-format", "json", "blue"]);
        let rows = describe_rows(&parse_rows(&printed));
        if rows.iter().any(|row| row == "edge -> blue http route shop/2: requests=7") {
            break;
        }
        assert!(Instant::now() < deadline, "the gateway's calls are not in {rows:#?}");
        pause(Duration::from_millis(50));
    }
    edge.assert_explained("blue", "green");
}

pub(super) fn route_status_follows_its_references(edge: &mut Edge) {
    let client = edge.serve_blue("main", json!({}));
    client.wait_for_outcome("GET /", "blue");
    assert_healthy(edge, "api-gateway", GATEWAY);
    assert_healthy(edge, "http-route", "main");

    let rules = [prefix_rule("/late", "late")];
    edge.write_http_route("late", "no-such-listener", &[], &rules);
    assert_condition(edge, "http-route", "late", "Bound=False");
    edge.write_http_route("late", "main", &[], &rules);
    assert_condition(edge, "http-route", "late", "Bound=True");
    assert_condition(edge, "http-route", "late", "ResolvedRefs=False BackendNotFound");
    client.wait_for_outcome("GET /late", "503 no_endpoints");
    assert_eq!(client.outcome("GET /", &[]), "blue");
    assert_healthy(edge, "http-route", "main");

    let _late = edge.mesh.start_instance("late", "late");
    client.wait_for_outcome("GET /late", "late");
    assert_healthy(edge, "http-route", "late");
    edge.mesh.delete_entry("http-route", "late");
    client.wait_for_outcome("GET /late", "blue");
}

pub(super) fn second_tcp_route_is_a_conflict(edge: &mut Edge) {
    let client = edge.add_listener(json!({ "Name": "tcp", "Protocol": "tcp" }));
    edge.write_tcp_route("first", "tcp");
    client.wait_for_outcome("GET /", "db");
    assert_healthy(edge, "tcp-route", "first");
    edge.write_tcp_route("second", "tcp");
    assert_condition(edge, "tcp-route", "second", "Bound=False");
    assert_healthy(edge, "tcp-route", "first");
    edge.mesh.delete_entry("tcp-route", "first");
    assert_healthy(edge, "api-gateway", GATEWAY);
    assert_healthy(edge, "tcp-route", "second");
    client.wait_for_outcome("GET /", "db");

    let mut open = client.connect();
    assert_eq!(outcome_on(&mut open), "db");
    edge.mesh.delete_entry("tcp-route", "second");
    wait_for_closed_port(client);
    assert_eq!(outcome_on(&mut open), "db");
    eventually("the end of the drain period", || is_closed(&mut open).then_some(()));
}

pub(super) fn missing_certificate_affects_only_its_listener(edge: &mut Edge) {
    let broken = edge.serve_blue("incomplete", tls_listener(&["pending"]));
    edge.write_certificate("present", &["shop.test"]);
    let working = edge.serve_blue("complete", tls_listener(&["present"])).with_tls(&TLS_13);
    working.wait_for_outcome("GET /", "blue");
    assert_condition(edge, "api-gateway", GATEWAY, "ResolvedRefs=False");
    assert!(broken.handshake(&TLS_13).is_err(), "the listener uses another listener's certificate");
    assert_ne!(broken.outcome("GET /", &[]), "blue", "the listener serves requests without TLS");

    edge.write_certificate("pending", &["shop.test"]);
    broken.with_tls(&TLS_13).wait_for_outcome("GET /", "blue");
    assert_healthy(edge, "api-gateway", GATEWAY);

    edge.mesh.delete_entry("inline-certificate", "pending");
    assert_condition(edge, "api-gateway", GATEWAY, "ResolvedRefs=False");
    eventually("the deleted certificate to be unused", || broken.handshake(&TLS_13).err());
    assert_eq!(working.outcome("GET /", &[]), "blue");
}

pub(super) fn removed_listeners_close_their_ports(edge: &mut Edge) {
    let [removed, kept] = ["removed", "kept"].map(|name| edge.serve_blue(name, json!({})));
    kept.wait_for_outcome("GET /", "blue");
    assert_eq!(removed.outcome("GET /", &[]), "blue");
    let mut open = kept.connect();
    assert_eq!(outcome_on(&mut open), "blue");
    edge.remove_listener(removed);
    wait_for_closed_port(removed);
    assert_eq!(outcome_on(&mut open), "blue");
    assert_condition(edge, "http-route", "removed", "Bound=False");
    assert_healthy(edge, "http-route", "kept");

    edge.mesh.delete_entry("api-gateway", GATEWAY);
    wait_for_closed_port(kept);
    assert_condition(edge, "http-route", "kept", "Bound=False");
    assert!(edge.gateway.process.is_running());
}
