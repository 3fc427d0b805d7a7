//! The steps of docs/vms/envoy.md, on a cluster with ACLs.

use std::process::Command;

use harness::{Agent, Process, binary::binary, deadline, ports, tools};
use serde_json::{Value, json};

use crate::{
    rig::{application::Application, client::Client},
    text,
};

const ROOT_TOKEN: &str = "8d3f6c1a-52e7-4b90-a6d4-0c7e9b2f4a15";

#[test]
#[ignore = "needs pip3 and a download of Envoy"]
fn service_token_is_enough_to_start_envoy() {
    let (application, client) = (Application::start("api"), Client::new(ports::free()));
    let check = json!({ "ttl": "1h", "status": "passing" });
    let upstream = json!({ "destination_name": "api", "local_bind_port": client.port });
    let service = |name: &str, port: u16, upstreams: Value| {
        let sidecar = json!({ "check": check, "proxy": { "upstreams": upstreams } });
        json!({ "name": name, "port": port, "connect": { "sidecar_service": sidecar } })
    };
    let tokens = json!({
        "initial_management": ROOT_TOKEN, "agent": ROOT_TOKEN,
        "config_file_service_registration": ROOT_TOKEN,
    });
    let agent = Agent::dev(json!({
        "acl": { "enabled": true, "default_policy": "deny", "tokens": tokens },
        "services": [service("api", application.port, json!([])), service("web", 1, json!([upstream]))],
    }));
    let as_root = |command: &[&str]| {
        let output = agent.cli(&[&command[..2], &["-token", ROOT_TOKEN], &command[2..]].concat());
        output.status.success().then_some(output.stdout)
    };
    // A ready agent may not have created its management token yet.
    harness::eventually("the management token", || as_root(&["catalog", "services"]));
    let envoy_command = |name: &str, identity: &str, admin: Client| {
        let create = ["acl", "token", "create", "-token", ROOT_TOKEN, "-format=json"];
        let token = agent.cli_stdout(&[&create[..], &["-service-identity", identity]].concat());
        let token: Value = serde_json::from_str(&token).unwrap();
        let mut command = Command::new(binary("lictor"));
        command.args(["connect", "envoy", "-sidecar-for", name]);
        command.arg(format!("-admin-bind=127.0.0.1:{}", admin.port));
        command.env("PATH", tools::envoy().parent().unwrap());
        command.env("CONSUL_HTTP_ADDR", agent.url(""));
        command.env("CONSUL_HTTP_TOKEN", token["SecretID"].as_str().unwrap());
        command
    };
    let envoys = ["api", "web"].map(|name| {
        let (admin, log) = (Client::new(ports::free()), agent.dir().join(format!("{name}.log")));
        let process = Process::start(&mut envoy_command(name, name, admin), &log);
        admin.wait_until_ready(name);
        (process, admin)
    });
    for (identity, admin, expected) in [
        ("web", Client::new(ports::free()), "lacks permission 'service:write' on \"api\""),
        ("api", envoys[0].1, "its own -admin-bind"),
    ] {
        let output = deadline::output(&mut envoy_command("api", identity, admin)).unwrap();
        assert!(text(&output).contains(expected), "{}", text(&output));
    }
    assert!(client.outcome("GET /", &[]).starts_with("error"), "the default policy denies");
    as_root(&["intention", "create", "web", "api"]).unwrap();
    client.wait_for_outcome("GET /", "api");
}
