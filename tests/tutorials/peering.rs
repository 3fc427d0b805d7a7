//! Peers lictor with a real Consul, in both roles.

use std::{process::Command, time::Duration};

use harness::{Agent, Process, deadline, ports, tools, within};
use serde_json::{Value, json};

const LIMIT: Duration = Duration::from_secs(60);

/// The HTTP API of one cluster, and its name for the other one.
struct Side {
    port: u16,
    peer: &'static str,
}

impl Side {
    /// Returns `None` unless the request succeeds.
    fn send(&self, method: &str, path: &str, body: &Value) -> Option<Value> {
        let mut curl = Command::new("curl");
        curl.args(["-sf", "-X", method, &format!("127.0.0.1:{}/v1/{path}", self.port)]);
        curl.args((!body.is_null()).then(|| format!("-d{body}")));
        let output = deadline::output(&mut curl).ok().filter(|it| it.status.success())?;
        Some(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    fn must(&self, method: &str, path: &str, body: &Value) -> Value {
        within(LIMIT, path, || self.send(method, path, body))
    }

    fn wait_for(&self, path: &str, pointer: &str, expected: &Value) {
        within(LIMIT, &format!("{expected} at {pointer} of {path}"), || {
            (self.send("GET", path, &Value::Null)?.pointer(pointer) == Some(expected)).then_some(())
        });
    }

    fn register(&self, status: &str) {
        let check = json!({"TTL": "1h", "Status": status});
        self.must(
            "PUT",
            "agent/service/register",
            &json!({"Name": "api", "Port": 80, "Check": check}),
        );
        self.must("PUT", "agent/check/update/service:api", &json!({"Status": status}));
    }

    fn export(&self, name: &str) {
        let services = json!([{"Name": name, "Consumers": [{"Peer": self.peer}]}]);
        let entry = json!({"Kind": "exported-services", "Name": "default", "Services": services});
        self.must("PUT", "config", &entry);
    }
}

#[test]
#[ignore = "needs Go and a download of Consul"]
fn on_demand_services_are_discovered_in_both_directions() {
    let agent = Agent::dev(json!({}));
    let ports =
        ["http", "grpc_tls", "server", "serf_lan", "serf_wan"].map(|it| (it, ports::free()));
    let settings = Vec::from_iter(ports.iter().map(|(key, port)| format!("{key} = {port}")));
    let config = format!("ports {{ dns = -1, grpc = -1, {} }}", settings.join(", "));
    let mut command = Command::new(tools::consul_with_xds());
    command.args(["agent", "-dev", "-hcl", &config, "-hcl", "disable_update_check = true"]);
    let _process = Process::start(&mut command, &agent.dir().join("consul.log"));
    let lictor = Side { port: agent.ports.http, peer: "consul" };
    let consul = Side { port: ports[0].1, peer: "lictor" };

    for (acceptor, dialer) in [(&lictor, &consul), (&consul, &lictor)] {
        let token = acceptor.must("POST", "peering/token", &json!({"PeerName": acceptor.peer}));
        let request = json!({"PeerName": dialer.peer, "PeeringToken": token["PeeringToken"]});
        dialer.must("POST", "peering/establish", &request);
        for (exporter, importer) in [(acceptor, dialer), (dialer, acceptor)] {
            let path = format!("health/service/api?peer={}", importer.peer);
            exporter.export("api");
            for status in ["passing", "critical", "warning"] {
                exporter.register(status);
                importer.wait_for(&path, "/0/Checks/0/Status", &json!(status));
            }
            exporter.export("other");
            importer.wait_for(&path, "", &json!([]));
        }
        lictor.wait_for("peering/consul", "/State", &json!("ACTIVE"));
        let status = &lictor.must("GET", "peering/consul", &Value::Null)["StreamStatus"];
        assert_eq!(status["Problems"], Value::Null);

        let path = |side: &Side| format!("peering/{}", side.peer);
        acceptor.must("DELETE", &path(acceptor), &Value::Null);
        dialer.wait_for(&path(dialer), "/State", &json!("TERMINATED"));
        dialer.must("DELETE", &path(dialer), &Value::Null);
        for side in [acceptor, dialer] {
            side.wait_for("peerings", "", &json!([]));
        }
    }
}
