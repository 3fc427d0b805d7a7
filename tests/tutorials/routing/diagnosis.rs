//! `lictor explain` and `lictor doctor` while HTTP traffic fails or cannot go where it should.

use std::{
    io::{Read as _, Write as _},
    net::TcpListener,
    process::Command,
};

use harness::{Process, binary::binary, eventually, ports, tools};
use serde_json::json;

use crate::rig::{
    client::Client,
    mesh::{CALLER, Mesh, run_checks},
};

/// The calls from `web` to `api` work. Each other upstream has one fault.
struct Faults {
    mesh: Mesh,
    api: Client,
    guarded: Client,
    legacy: Client,
    dead: Client,
}

#[test]
fn explain_and_doctor_report_broken_traffic() {
    let mut mesh = Mesh::start("http");
    let target = json!({ "URI": format!("127.0.0.1:{}", ports::free()) });
    let extension = json!({
        "Name": "builtin/ext-authz", "Required": true,
        "Arguments": { "Config": { "HttpService": { "Target": target } } },
    });
    let defaults = json!({ "Protocol": "http", "EnvoyExtensions": [extension] });
    mesh.write_entry("service-defaults", "guarded", defaults);
    mesh.write_entry("service-defaults", "legacy", json!({ "Protocol": "grpc" }));
    let _applications = ["api", "guarded", "legacy"].map(|name| mesh.start_instance(name, name));
    mesh.start_sidecar("dead", "dead", ports::free(), 1);
    let [api, guarded, legacy, dead] = mesh.start_caller(["api", "guarded", "legacy", "dead"]);
    api.wait_for_outcome("GET /", "api");
    let mut faults = Faults { mesh, api, guarded, legacy, dead };
    run_checks!(
        &mut faults,
        [
            working_calls_are_counted,
            ext_authz_service_is_down,
            http1_application_is_declared_grpc,
            application_without_checks_is_dead,
            admin_port_belongs_to_another_service,
            failover_target_is_denied,
            route_is_shadowed,
            subset_filter_has_a_typo,
            sidecar_of_the_caller_is_stopped,
        ]
    );
}

fn working_calls_are_counted(faults: &mut Faults) {
    assert_eq!(faults.api.count_outcomes(50, "GET /")["api"], 50);
    faults.mesh.expect_output(
        "explain web api",
        0,
        &["calls from web succeeded", "web reaches api"],
    );
}

fn ext_authz_service_is_down(faults: &mut Faults) {
    faults.guarded.wait_for_outcome("GET /", "403 external_denied");
    faults.guarded.count_outcomes(10, "GET /");
    let expected = ["external_denied", "reports: the ext-authz service at", "start the ext-authz"];
    faults.mesh.expect_output("explain web guarded", 1, &expected);
    faults.mesh.expect_output("doctor", 1, &["run lictor top guarded"]);
}

fn http1_application_is_declared_grpc(faults: &mut Faults) {
    for _ in 0..3 {
        assert_ne!(faults.legacy.outcome("GET /", &[]), "legacy");
    }
    faults.mesh.expect_output(
        "explain web legacy",
        1,
        &["Calls to legacy fail", "Protocol = \"http\""],
    );
}

fn application_without_checks_is_dead(faults: &mut Faults) {
    faults.dead.wait_for_outcome("GET /", "503 dial_failed");
    faults.mesh.expect_output(
        "explain web dead",
        1,
        &["dial_failed", "start the application of dead"],
    );
    faults.mesh.expect_output("explain batch dead", 1, &["the calls of other services fail"]);
    faults.mesh.expect_output("doctor", 1, &["run lictor top dead, and lictor explain web dead"]);
    // A new route to the same application has no calls yet.
    let route = json!({ "Match": { "HTTP": { "PathPrefix": "/new" } } });
    faults.mesh.write_entry("service-router", "dead", json!({ "Routes": [route] }));
    faults.mesh.expect_output("explain -path /new web dead", 1, &["start the application of dead"]);
}

/// Also checks that old denials are no failure after the intention has changed.
fn admin_port_belongs_to_another_service(faults: &mut Faults) {
    let agent = &faults.mesh.agent;
    agent.cli_stdout(&["intention", "create", "-deny", "batch", "api"]);
    let [admin_client, batch] = [(); 2].map(|()| Client::new(ports::free()));
    let admin = format!("127.0.0.1:{}", admin_client.port);
    let mut command = Command::new(binary("lictor"));
    command.args(["connect", "proxy", "-service", "batch", "-admin-bind", &admin]);
    command.arg("-upstream").arg(format!("api:{}", batch.port));
    command.env("CONSUL_HTTP_ADDR", agent.url(""));
    let _proxy = Process::start(&mut command, &agent.dir().join("batch.log"));
    admin_client.wait_for_outcome("GET /ready", "ready\n");
    batch.wait_for_outcome("GET /", "403 denied");

    faults.mesh.expect_output(
        &format!("explain -sidecar {admin} batch api"),
        1,
        &["failed: denied"],
    );
    let command = format!("explain -sidecar {admin} web api");
    let printed = faults.mesh.expect_output(&command, 0, &["may belong to another service"]);
    assert!(!printed.contains("denied"), "{printed}");

    agent.cli_stdout(&["intention", "delete", "batch", "api"]);
    faults.mesh.expect_output(
        "explain batch api",
        0,
        &["the last call failed", "send the call again"],
    );
}

fn failover_target_is_denied(faults: &mut Faults) {
    let failover = json!({ "Failover": { "*": { "Service": "backup" } } });
    faults.mesh.write_entry("service-resolver", "api", failover);
    faults.mesh.agent.cli_stdout(&["intention", "create", "-deny", "web", "backup"]);
    let expected = ["when backup takes over", "lictor intention create -replace web backup"];
    faults.mesh.expect_output("explain web api", 1, &expected);
    faults.mesh.delete_entry("service-resolver", "api");
}

fn route_is_shadowed(faults: &mut Faults) {
    let routes = ["/", "/new"].map(|path| json!({ "Match": { "HTTP": { "PathPrefix": path } } }));
    faults.mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
    faults.mesh.expect_output(
        "explain web api",
        1,
        &["route 2 is shadowed: route 1", "move route 2"],
    );
    faults.mesh.expect_output(
        "explain web api -path /new",
        1,
        &["route 2 matches this request too"],
    );
    faults.mesh.expect_output("explain web api -path /old", 0, &["route 1 applies"]);
    faults.mesh.delete_entry("service-router", "api");
}

fn subset_filter_has_a_typo(faults: &mut Faults) {
    let subsets = json!({ "v1": { "Filter": "Service.Meta.Version == api" } });
    let resolver = json!({ "DefaultSubset": "v1", "Subsets": subsets });
    faults.mesh.write_entry("service-resolver", "api", resolver);
    faults.api.wait_for_outcome("GET /", "503 no_endpoints");
    let expected = ["matches 0 of 1 instances: Service.Meta.Version", "web to subset v1 of api"];
    faults.mesh.expect_output("doctor", 1, &expected);
    faults.mesh.expect_output("explain web api", 1, &["subset v1 of api (no healthy instance)"]);
    faults.mesh.delete_entry("service-resolver", "api");
}

fn sidecar_of_the_caller_is_stopped(faults: &mut Faults) {
    faults.mesh.sidecar_process(CALLER).kill();
    let expected = ["web does not reach api", "is stopped", "connect proxy -sidecar-for web"];
    for health in ["pass", "fail"] {
        faults.mesh.set_health(CALLER, health);
        faults.mesh.expect_output("explain web api", 1, &expected);
    }
}

#[test]
fn hung_application_is_broken() {
    let mut mesh = Mesh::start("http");
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    hung.set_nonblocking(true).unwrap();
    mesh.start_sidecar("api", "api", hung.local_addr().unwrap().port(), 1);
    mesh.agent.wait_for_passing("api-sidecar-proxy", 1);
    let [api] = mesh.start_caller(["api"]);
    let request = api.start_request("GET /", &[]);
    let _accepted = eventually("the request", || hung.accept().ok());
    drop(request);
    for command in ["doctor", "explain web api"] {
        mesh.expect_output(command, 1, &["1 of 1 calls", "before any response"]);
    }
}

#[test]
fn calls_without_a_timeout_are_reported_while_they_hang() {
    let mut mesh = Mesh::start("http");
    mesh.write_entry("service-defaults", "db", json!({"Protocol": "tcp"}));
    let applications = ["api", "db"].map(|name| {
        let hung = TcpListener::bind("127.0.0.1:0").unwrap();
        mesh.start_sidecar(name, name, hung.local_addr().unwrap().port(), 1);
        mesh.agent.wait_for_passing(&format!("{name}-sidecar-proxy"), 1);
        hung
    });
    let _healthy = mesh.start_instance("cache", "cache");
    let [api, db, _] = mesh.start_caller(["api", "db", "cache"]);
    let _requests = [api, db].map(|client| [(); 4].map(|()| client.start_request("GET /", &[])));
    for command in ["doctor", "explain web api", "explain web db"] {
        mesh.expect_output(
            command,
            2,
            &["for the caller web", "gets no responses for the upstream"],
        );
    }
    mesh.expect_output("explain web cache", 0, &["web reaches cache"]);
    drop(applications);
    eventually("the end of the problems", || {
        (!crate::text(&mesh.agent.cli(&["doctor"])).contains("gets no responses")).then_some(())
    });
}

#[test]
fn first_body_that_stalls_is_unanswered_until_it_ends() {
    let mut mesh = Mesh::start("http");
    let application = TcpListener::bind("127.0.0.1:0").unwrap();
    application.set_nonblocking(true).unwrap();
    mesh.start_sidecar("api", "api", application.local_addr().unwrap().port(), 1);
    mesh.agent.wait_for_passing("api-sidecar-proxy", 1);
    let [api] = mesh.start_caller(["api"]);
    let _request = api.start_request("GET /", &[]);
    let (mut stream, _) = eventually("the request", || application.accept().ok());
    stream.read_exact(&mut [0]).unwrap();
    stream.write_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n").unwrap();
    mesh.expect_output("explain web api", 0, &["The results are unknown"]);
    mesh.expect_output("doctor", 0, &["cannot tell an idle connection from a hang"]);
    mesh.expect_output("top -once", 0, &["Idle or hanging calls: web to api."]);
    stream.write_all(b"0\r\n\r\n").unwrap();
    mesh.expect_output("explain web api", 0, &["web reaches api"]);
}

#[test]
fn sidecar_without_a_stream_makes_a_deny_uncertain() {
    check_proxy_without_a_stream(Mesh::start("tcp"));
}

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn envoy_without_a_stream_makes_a_deny_uncertain() {
    let mut mesh = Mesh::start("tcp");
    mesh.envoy = Some(tools::envoy());
    check_proxy_without_a_stream(mesh);
}

fn check_proxy_without_a_stream(mut mesh: Mesh) {
    let _application = mesh.start_instance("api", "api");
    mesh.start_caller(["api"]);
    let sources = json!([{ "Name": CALLER, "Action": "deny" }]);
    mesh.write_entry("service-intentions", "api", json!({ "Sources": sources }));
    mesh.expect_output("doctor", 0, &[]);
    mesh.expect_output("explain web api", 1, &["broken   intention"]);
    // The TTL check keeps passing.
    mesh.sidecar_process("api").kill();
    let problem = "may follow old intentions";
    mesh.expect_output("doctor", 2, &["api-sidecar-proxy", problem]);
    mesh.expect_output("top -once", 0, &[problem]);
    let explained = crate::text(&mesh.agent.cli(&["explain", CALLER, "api"]));
    assert!(explained.contains("unknown  intention"), "{explained}");
    mesh.restart_sidecar("api");
    mesh.expect_output("doctor", 0, &[]);
}
