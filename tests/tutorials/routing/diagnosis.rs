//! `lictor explain` and `lictor doctor` while HTTP traffic fails or cannot go where it should.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use harness::{Process, binary::binary, ports, wait::pause};
use serde_json::json;

use crate::{
    rig::{
        client::Client,
        mesh::{CALLER, Mesh, run_checks},
    },
    text,
};

/// A sidecar reports a new error message within ten seconds.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The calls from `web` to `api` work. Each other upstream has one fault.
struct Faults {
    mesh: Mesh,
    api: Client,
    guarded: Client,
    legacy: Client,
    dead: Client,
}

impl Faults {
    /// Retries `command` until it exits with `code` and prints all of `expected`.
    #[track_caller]
    fn expect_output(&self, command: &str, code: i32, expected: &[&str]) -> String {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let output = self.mesh.agent.cli(&Vec::from_iter(command.split(' ')));
            let (status, printed) = (output.status.code(), text(&output));
            if status == Some(code) && expected.iter().all(|part| printed.contains(part)) {
                assert!(code == 0 || !printed.contains(" reaches "), "{command}: {printed}");
                return printed;
            }
            assert!(Instant::now() < deadline, "{command}: {expected:?}, {status:?}\n{printed}");
            pause(Duration::from_millis(100));
        }
    }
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
    faults.expect_output("explain web api", 0, &["calls from web succeeded", "web reaches api"]);
}

fn ext_authz_service_is_down(faults: &mut Faults) {
    faults.guarded.wait_for_outcome("GET /", "403 external_denied");
    faults.guarded.count_outcomes(10, "GET /");
    let expected = ["external_denied", "reports: the ext-authz service at", "start the ext-authz"];
    faults.expect_output("explain web guarded", 1, &expected);
    faults.expect_output("doctor", 1, &["run lictor top guarded"]);
}

fn http1_application_is_declared_grpc(faults: &mut Faults) {
    for _ in 0..3 {
        assert_ne!(faults.legacy.outcome("GET /", &[]), "legacy");
    }
    faults.expect_output("explain web legacy", 1, &["Calls to legacy fail", "Protocol = \"http\""]);
}

fn application_without_checks_is_dead(faults: &mut Faults) {
    faults.dead.wait_for_outcome("GET /", "503 dial_failed");
    faults.expect_output("explain web dead", 1, &["dial_failed", "start the application of dead"]);
    faults.expect_output("explain batch dead", 1, &["the calls of other services fail"]);
    faults.expect_output("doctor", 1, &["run lictor top dead, and lictor explain web dead"]);
    // A new route to the same application has no calls yet.
    let route = json!({ "Match": { "HTTP": { "PathPrefix": "/new" } } });
    faults.mesh.write_entry("service-router", "dead", json!({ "Routes": [route] }));
    faults.expect_output("explain -path /new web dead", 1, &["start the application of dead"]);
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

    faults.expect_output(&format!("explain -sidecar {admin} batch api"), 1, &["failed: denied"]);
    let command = format!("explain -sidecar {admin} web api");
    let printed = faults.expect_output(&command, 0, &["may belong to another service"]);
    assert!(!printed.contains("denied"), "{printed}");

    agent.cli_stdout(&["intention", "delete", "batch", "api"]);
    faults.expect_output("explain batch api", 0, &["the last call failed", "send the call again"]);
}

fn failover_target_is_denied(faults: &mut Faults) {
    let failover = json!({ "Failover": { "*": { "Service": "backup" } } });
    faults.mesh.write_entry("service-resolver", "api", failover);
    faults.mesh.agent.cli_stdout(&["intention", "create", "-deny", "web", "backup"]);
    let expected = ["when backup takes over", "lictor intention create -replace web backup"];
    faults.expect_output("explain web api", 1, &expected);
    faults.mesh.delete_entry("service-resolver", "api");
}

fn route_is_shadowed(faults: &mut Faults) {
    let routes = ["/", "/new"].map(|path| json!({ "Match": { "HTTP": { "PathPrefix": path } } }));
    faults.mesh.write_entry("service-router", "api", json!({ "Routes": routes }));
    faults.expect_output("explain web api", 1, &["route 2 is shadowed: route 1", "move route 2"]);
    faults.expect_output("explain web api -path /new", 1, &["route 2 matches this request too"]);
    faults.expect_output("explain web api -path /old", 0, &["route 1 applies"]);
    faults.mesh.delete_entry("service-router", "api");
}

fn subset_filter_has_a_typo(faults: &mut Faults) {
    let subsets = json!({ "v1": { "Filter": "Service.Meta.Version == api" } });
    let resolver = json!({ "DefaultSubset": "v1", "Subsets": subsets });
    faults.mesh.write_entry("service-resolver", "api", resolver);
    faults.api.wait_for_outcome("GET /", "503 no_endpoints");
    let expected = ["matches 0 of 1 instances: Service.Meta.Version", "web to subset v1 of api"];
    faults.expect_output("doctor", 1, &expected);
    faults.expect_output("explain web api", 1, &["subset v1 of api (no healthy instance)"]);
    faults.mesh.delete_entry("service-resolver", "api");
}

fn sidecar_of_the_caller_is_stopped(faults: &mut Faults) {
    faults.mesh.sidecar_process(CALLER).kill();
    let expected = ["web does not reach api", "is stopped", "connect proxy -sidecar-for web"];
    for health in ["pass", "fail"] {
        faults.mesh.set_health(CALLER, health);
        faults.expect_output("explain web api", 1, &expected);
    }
}
