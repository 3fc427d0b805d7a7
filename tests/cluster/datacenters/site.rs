//! A client agent with the sidecars of its datacenter. All services share one application, which
//! responds with the name of the datacenter.

use harness::{Machine, Process, binary::binary};
use http::Method;
use serde_json::{Value, json};

use crate::federation::{Federation, send_until_accepted};

const APPLICATION_PORT: u16 = 8080;

pub(super) struct Site {
    pub(super) datacenter: &'static str,
    pub(super) sidecars: Vec<Process>,
    _application: Process,
    pub(super) client: Machine,
}

impl Site {
    pub(super) fn start(federation: &Federation, number: u8, datacenter: &'static str) -> Self {
        let client = federation.start_client(number);
        let mut command = client.command("consul");
        command.args(["demo", "app", "-prefix", datacenter]);
        command.arg(format!("-listen=127.0.0.1:{APPLICATION_PORT}"));
        let application = Process::start(&mut command, &client.dir().join("application.log"));
        Self { datacenter, sidecars: Vec::new(), _application: application, client }
    }

    /// Registers a service and starts its sidecar. Its only check has the service's name as its ID.
    pub(super) fn add_service(&mut self, name: &str, token: &str) {
        let check = json!({"CheckID": name, "TTL": "1h", "Status": "passing"});
        let connect = json!({"SidecarService": {"Check": check}});
        let service = json!({"Name": name, "Port": APPLICATION_PORT, "Connect": connect});
        send_until_accepted(&self.client, &Method::PUT, "/v1/agent/service/register", &service);
        self.start_sidecar(token, &[format!("--sidecar-for={name}")]);
    }

    /// `update` is `pass` or `fail`.
    pub(super) fn update_check(&self, service: &str, update: &str) {
        let path = format!("/v1/agent/check/{update}/{service}");
        send_until_accepted(&self.client, &Method::PUT, &path, &Value::Null);
    }

    pub(super) fn start_sidecar(&mut self, token: &str, arguments: &[String]) {
        let mut command = self.client.command(binary("lictor-sidecar").to_str().unwrap());
        command.args(arguments).env("CONSUL_HTTP_TOKEN", token);
        // Successful connections would push the causes of a failure out of the log's tail.
        command.arg("--log-level=info,lictor_sidecar::access=warn");
        let log = self.client.dir().join(format!("sidecar-{}.log", self.sidecars.len()));
        self.sidecars.push(Process::start(&mut command, &log));
    }
}
