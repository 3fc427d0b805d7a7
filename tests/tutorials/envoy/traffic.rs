//! Envoy as a caller: routes, failover, gateways and tracing.

use std::{fs, os::unix::fs::PermissionsExt as _, thread};

use harness::{eventually, ports, tools};
use serde_json::json;

use crate::rig::{
    application::Application,
    client::Client,
    mesh::{CALLER, Mesh, Pair, run_checks},
};

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn envoy_routes_to_sidecars_and_gateways() {
    let mut mesh = Mesh::start("http");
    let application = mesh.start_instance("api", "api-1");
    let _other = mesh.start_instance("other", "other");
    let _legacy = mesh.start_external_instance("legacy", "legacy");
    mesh.start_terminating_gateway("legacy");
    mesh.envoy = Some(tools::envoy());
    let pair = Pair::with_application(mesh, application);
    run_checks!(
        &pair,
        [
            route_changes_fail_no_request,
            rewrites_and_header_changes_apply,
            failover_reaches_a_service_behind_a_gateway,
            spans_reach_both_kinds_of_collector,
            socket_follows_its_configured_mode,
        ]
    );
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn envoy_retries_a_refused_connection_at_another_instance() {
    for protocol in ["tcp", "http"] {
        let mut mesh = Mesh::start(protocol);
        let [application, _crashed] = ["api-1", "api-2"].map(|id| mesh.start_instance("api", id));
        mesh.envoy = Some(tools::envoy());
        let mut pair = Pair::with_application(mesh, application);
        pair.mesh.sidecar_process("api-2").kill();
        // A request can cross the close of a pooled connection.
        pair.client.wait_for_outcome("GET /", "api-1");
        let (client, admin) = (pair.client, pair.mesh.admin_of(CALLER));
        // TCP relies on ejections, so its calls must span the end of one.
        let counter =
            if protocol == "tcp" { "ejections_enforced_total" } else { "rq_retry_success" };
        eventually(counter, || {
            assert_concurrent_calls_reach(client, "api-1");
            let line = admin.outcome(&format!("GET /stats?filter=cluster.api.*{counter}"), &[]);
            line.split_whitespace().last()?.parse::<u32>().ok().filter(|count| *count >= 3)
        });
    }
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn envoy_follows_a_rolling_restart_that_health_checks_miss() {
    let mut mesh = Mesh::start("tcp");
    let [first, _second] = ["api-1", "api-2"].map(|id| mesh.start_instance("api", id));
    mesh.envoy = Some(tools::envoy());
    let mut pair = Pair::with_application(mesh, first);
    pair.mesh.sidecar_process("api-2").kill();
    let admin = pair.mesh.admin_of(CALLER);
    eventually("repeated ejections", || {
        assert_eq!(pair.client.outcome("GET /", &[]), "api-1");
        let line = admin.outcome("GET /stats?filter=cluster.api.*ejections_enforced_total", &[]);
        line.split_whitespace().last()?.parse::<u32>().ok().filter(|count| *count >= 3)
    });
    pair.mesh.restart_sidecar("api-2");
    pair.mesh.sidecar_process("api-1").kill();
    (0..10).for_each(|_| assert_eq!(pair.client.outcome("GET /", &[]), "api-2"));
}

/// Concurrent calls take each other's turns in the round robin.
fn assert_concurrent_calls_reach(client: Client, instance: &str) {
    thread::scope(|scope| {
        for _ in 0..4 {
            scope
                .spawn(|| (0..5).for_each(|_| assert_eq!(client.outcome("POST /", &[]), instance)));
        }
    });
}

fn route_changes_fail_no_request(pair: &Pair) {
    pair.client.assert_no_request_fails_during(|| {
        for (service, outcome) in [("other", "other"), ("legacy", "legacy"), ("api", "api-1")] {
            let routes = json!([{ "Destination": { "Service": service } }]);
            pair.mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
            pair.client.wait_for_outcome("GET /", outcome);
        }
    });
}

fn rewrites_and_header_changes_apply(pair: &Pair) {
    let set = json!({ "x-client": "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%", "x-user": "%REQ(x-login)%" });
    let destination = json!({ "PrefixRewrite": "/menu", "RequestHeaders": { "Set": set } });
    let route =
        json!({ "Match": { "HTTP": { "PathPrefix": "/café" } }, "Destination": destination });
    pair.mesh.write_entry("service-router", "api", json!({ "Routes": [route] }));
    let request = eventually("the rewritten path", || {
        pair.client.outcome("GET /caf%C3%A9/tea?size=2", &["x-user: forged"]);
        pair.application.take_requests().pop().filter(|it| it.target() == "/menu/tea?size=2")
    });
    assert_eq!(request.header_values("x-client"), ["127.0.0.1"]);
    assert!(request.header_values("x-user").is_empty());
}

fn failover_reaches_a_service_behind_a_gateway(pair: &Pair) {
    let failover = json!({ "*": { "Targets": [{ "Service": "legacy" }, { "Service": "other" }] } });
    pair.client.assert_no_request_fails_during(|| {
        pair.mesh.write_entry("service-resolver", "api", json!({ "Failover": failover }));
        for (verb, outcome) in [("fail", "legacy"), ("pass", "api-1")] {
            pair.mesh.set_health("api-1", verb);
            pair.client.wait_for_applications(&[outcome]);
        }
    });
}

fn spans_reach_both_kinds_of_collector(pair: &Pair) {
    let collector = Application::start("collector");
    let url = |path: &str| format!("http://127.0.0.1:{}{path}", collector.port);
    // The second tracer uses the cluster of an upstream, so its spans arrive at the application.
    let zipkin = json!({
        "@type": "type.googleapis.com/envoy.config.trace.v3.ZipkinConfig",
        "collector_cluster": format!("api:127.0.0.1:{}", pair.client.port),
        "collector_endpoint": "/api/v2/spans",
        "collector_endpoint_version": "HTTP_JSON",
    });
    let tracing = json!({ "provider": { "name": "envoy.tracers.zipkin", "typed_config": zipkin } });
    for (mut config, receiver, path) in [
        (
            json!({ "tracing_otlp_url": url("/v1/traces"), "tracing_sample_percent": 100 }),
            &collector,
            "/v1/traces",
        ),
        (
            json!({ "envoy_listener_tracing_json": tracing.to_string() }),
            &pair.application,
            "/api/v2/spans",
        ),
    ] {
        config["protocol"] = json!("http");
        pair.mesh.write_entry("proxy-defaults", "global", json!({ "Config": config }));
        eventually(&format!("Envoy's spans at {path}"), || {
            pair.client.outcome("GET /", &[]);
            let is_from_envoy =
                |body: &[u8]| String::from_utf8_lossy(body).contains("upstream_cluster");
            receiver
                .take_requests()
                .into_iter()
                .find(|it| it.target() == path && is_from_envoy(&it.body))
        });
    }
}

fn socket_follows_its_configured_mode(pair: &Pair) {
    let (path, port) = (pair.mesh.agent.dir().join("api.sock"), ports::free());
    for mode in [0o666, 0o600] {
        let upstream = json!({
            "DestinationName": "api",
            "LocalBindSocketPath": path, "LocalBindSocketMode": format!("0{mode:o}"),
        });
        let sidecar = json!({ "Port": port, "Proxy": { "Upstreams": [upstream] } });
        let service =
            json!({ "Name": CALLER, "Port": 1, "Connect": { "SidecarService": sidecar } });
        assert_eq!(pair.mesh.agent.put("/v1/agent/service/register", &service.to_string()), "");
        eventually(&format!("a socket with the mode {mode:o}"), || {
            (fs::metadata(&path).ok()?.permissions().mode() & 0o777 == mode).then_some(())
        });
    }
}
