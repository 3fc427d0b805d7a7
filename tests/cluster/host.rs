//! A machine with its proxies and applications, and the API calls that configure them.

use std::collections::BTreeMap;

use harness::{Machine, Process};
use http::Method;
use serde_json::{Value, json};

use crate::federation::{get, put, send_until_accepted, wait_for};

/// The output of [`curl`] if there is no HTTP response.
pub(crate) const NO_RESPONSE: &str = "000";

pub(crate) struct Host {
    processes: BTreeMap<String, Process>,
    pub(crate) machine: Machine,
}

impl Host {
    pub(crate) fn new(machine: Machine) -> Self {
        Self { processes: BTreeMap::new(), machine }
    }

    /// Starts a shell command in the background, with its output in `NAME.log`.
    pub(crate) fn spawn(&mut self, name: &str, command_line: &str) {
        let mut command = self.machine.command("sh");
        command.args(["-c", &format!("exec {command_line}")]);
        let process = Process::start(&mut command, &self.machine.dir().join(format!("{name}.log")));
        self.processes.insert(name.to_owned(), process);
    }

    pub(crate) fn kill(&mut self, name: &str) {
        self.processes.remove(name).unwrap().kill();
    }

    pub(crate) fn wait_for_exit(&mut self, name: &str) -> std::process::ExitStatus {
        self.processes.remove(name).unwrap().wait(std::time::Duration::from_secs(30))
    }

    pub(crate) fn process(&self, name: &str) -> &Process {
        &self.processes[name]
    }

    /// Starts an application that responds with `body`.
    pub(crate) fn start_application(&mut self, port: u16, body: &str) {
        let command = format!("consul demo app -listen=127.0.0.1:{port} -prefix='{body}'");
        self.spawn(&format!("application-{port}"), &command);
    }

    pub(crate) fn start_proxy(&mut self, name: &str, token: &str, flags: &str) {
        // A gateway exits if its registration is denied, and a new token may not be replicated yet.
        let command = format!("consul acl token read -self -token={token}");
        if !token.is_empty() {
            wait_for("the agent to accept a token", || {
                let output = self.machine.sh(&command);
                output.status.success().then_some(()).ok_or_else(|| format!("{output:?}"))
            });
        }
        self.spawn(name, &format!("consul connect proxy -token={token} {flags}"));
    }

    /// Registers `service` with a passing sidecar that has the settings `proxy`, and starts it.
    pub(crate) fn start_sidecar(&mut self, mut service: Value, proxy: &Value, token: &str) {
        let id = service["ID"].as_str().or(service["Name"].as_str()).unwrap().to_owned();
        let check = json!({"TTL": "1h", "Status": "passing"});
        service["Connect"] = json!({"SidecarService": {"Check": check, "Proxy": proxy}});
        send_until_accepted(&self.machine, &Method::PUT, "/v1/agent/service/register", &service);
        self.start_proxy(&id, token, &format!("-sidecar-for={id}"));
    }

    /// Asserts that a shell command prints `expected` in each of `count` runs.
    #[track_caller]
    pub(crate) fn assert_output(&self, command: &str, expected: &str, count: usize) {
        for run in 1..=count {
            let name = self.machine.name();
            assert_eq!(self.machine.stdout(command), expected, "run {run} on {name}: {command}");
        }
    }

    /// Waits until a shell command prints `expected`.
    pub(crate) fn wait_for_output(&self, command: &str, expected: &str) {
        wait_for(&format!("{expected:?} on {} from `{command}`", self.machine.name()), || {
            let output = self.machine.stdout(command);
            if output == expected { Ok(()) } else { Err(format!("{output:?}")) }
        });
    }
}

/// Returns a shell command that sends one request on a new connection. It prints the body of a
/// successful response, and otherwise the status.
pub(crate) fn curl(arguments: &str) -> String {
    let flags = "--disable --silent --fail --noproxy '*' --max-time 3 -w '%{onerror}%{http_code}'";
    format!("curl {flags} {arguments}")
}

/// Like [`curl`], for the upstream on a local port.
pub(crate) fn call_upstream(port: u16, path: &str) -> String {
    curl(&format!("http://127.0.0.1:{port}{path}"))
}

pub(crate) fn write_entry(agent: &Machine, entry: &Value) {
    send_until_accepted(agent, &Method::PUT, "/v1/config", entry);
}

/// Replaces the intentions of `destination` with one for `source`.
pub(crate) fn write_intention(agent: &Machine, source: &str, destination: &str, action: &str) {
    let sources = json!([{"Name": source, "Action": action}]);
    write_entry(
        agent,
        &json!({"Kind": "service-intentions", "Name": destination, "Sources": sources}),
    );
}

/// Makes `service` an HTTP service. `/` leads to its subset `v1`, and `/v2` to its subset `v2`.
/// `caller` may request every path except `/admin`.
pub(crate) fn write_http_entries(agent: &Machine, caller: &str, service: &str) {
    let subset = |version: &str| json!({"Filter": format!("Service.Meta.version == {version}")});
    let subsets = json!({"v1": subset("v1"), "v2": subset("v2")});
    let route = json!({
        "Match": {"HTTP": {"PathExact": "/v2"}},
        "Destination": {"ServiceSubset": "v2", "PrefixRewrite": "/"},
    });
    let permissions = json!([
        {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}},
        {"Action": "allow", "HTTP": {"PathPrefix": "/"}},
    ]);
    let sources = json!([{"Name": caller, "Permissions": permissions}]);
    for entry in [
        json!({"Kind": "service-defaults", "Name": service, "Protocol": "http"}),
        json!({"Kind": "service-resolver", "Name": service, "Subsets": subsets,
            "DefaultSubset": "v1"}),
        json!({"Kind": "service-router", "Name": service, "Routes": [route]}),
        json!({"Kind": "service-intentions", "Name": service, "Sources": sources}),
    ] {
        write_entry(agent, &entry);
    }
}

/// Returns the secret of a new token that may write `services`, and may read services and nodes.
pub(crate) fn create_token(agent: &Machine, services: &[&str]) -> String {
    let identities = Value::from_iter(services.iter().map(|name| json!({"ServiceName": name})));
    let request = json!({"ServiceIdentities": identities});
    let token = wait_for("a new token", || put(agent, "/v1/acl/token", &request));
    token["SecretID"].as_str().unwrap().to_owned()
}

/// Waits until a health endpoint lists instances of exactly these `services`.
pub(crate) fn wait_for_instances(agent: &Machine, path: &str, services: &[&str]) {
    wait_for(&format!("{services:?} at {path}"), || {
        let rows = get(agent, path)?;
        let names = rows.as_array().into_iter().flatten().map(|row| &row["Service"]["Service"]);
        let names: Vec<&str> = names.filter_map(Value::as_str).collect();
        if names == services { Ok(()) } else { Err(format!("{names:?}")) }
    });
}
