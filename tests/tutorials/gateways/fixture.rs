//! A mesh with a gateway and three services.

use std::{io::ErrorKind, process::Command};

use harness::{Agent, Process, binary::binary, eventually, ports};
use serde_json::{Value, json};

use crate::rig::{
    application::Application,
    client::Client,
    http1::Connection,
    mesh::Mesh,
    tls::{Certificate, TLS_13, peer_certificate},
};

/// The name of the gateway's service and of its config entry.
pub(super) const GATEWAY: &str = "edge";

/// A running gateway.
pub(super) struct Gateway {
    pub(super) process: Process,
    pub(super) admin: Client,
}

impl Gateway {
    /// Returns a `connect proxy` command that registers a gateway. `kind` is `ingress` or `api`.
    pub(super) fn command(agent: &Agent, kind: &str, health_port: u16) -> Command {
        let mut command = Command::new(binary("lictor"));
        command.args(["connect", "proxy", "-gateway", kind, "-register", "-service", GATEWAY]);
        command.args(["-address", &format!("127.0.0.1:{health_port}")]);
        command.env("CONSUL_HTTP_ADDR", agent.url(""));
        command
    }

    /// Runs `command` with an admin port, and waits until the gateway is ready.
    pub(super) fn start(agent: &Agent, command: &mut Command, admin_flag: &str) -> Self {
        let admin = Client::new(ports::free());
        command.args([admin_flag, &format!("127.0.0.1:{}", admin.port)]);
        let process = Process::start(command, &agent.dir().join("gateway.log"));
        admin.wait_until_ready("the gateway");
        Self { process, admin }
    }
}

/// `blue` and `green` are HTTP services, and `db` is a TCP service. Their applications respond to
/// HTTP requests with the service's name.
pub(super) struct Edge {
    pub(super) gateway: Gateway,
    pub(super) mesh: Mesh,
    pub(super) blue: Application,
    _others: [Application; 2],
    entry_kind: String,
    listeners: Vec<Value>,
}

impl Edge {
    /// Starts a gateway without a config entry. `kind` is `ingress` or `api`.
    pub(super) fn start(kind: &str) -> Self {
        Self::start_with(kind, |agent| {
            Gateway::start(agent, &mut Gateway::command(agent, kind, ports::free()), "-admin-bind")
        })
    }

    pub(super) fn start_with(kind: &str, start_gateway: impl FnOnce(&Agent) -> Gateway) -> Self {
        let mut mesh = Mesh::start("http");
        mesh.write_entry("service-defaults", "db", json!({ "Protocol": "tcp" }));
        let [blue, others @ ..] = ["blue", "green", "db"].map(|it| mesh.start_instance(it, it));
        let gateway = start_gateway(&mesh.agent);
        let entry_kind = format!("{kind}-gateway");
        Self { gateway, mesh, blue, _others: others, entry_kind, listeners: Vec::new() }
    }

    /// Adds a listener on a free port. The default protocol is HTTP.
    #[track_caller]
    pub(super) fn add_listener(&mut self, listener: Value) -> Client {
        let client = Client::new(ports::free());
        self.replace_listener(client, listener);
        client
    }

    #[track_caller]
    pub(super) fn replace_listener(&mut self, client: Client, mut listener: Value) {
        listener["Port"] = json!(client.port);
        if listener["Protocol"].is_null() {
            listener["Protocol"] = json!("http");
        }
        self.write_listeners(client.port, Some(listener));
    }

    #[track_caller]
    pub(super) fn remove_listener(&mut self, client: Client) {
        self.write_listeners(client.port, None);
    }

    /// A rejected listener is not remembered, so it cannot fail later checks.
    #[track_caller]
    fn write_listeners(&mut self, port: u16, replacement: Option<Value>) {
        let others = self.listeners.iter().filter(|listener| listener["Port"] != port);
        let listeners: Vec<Value> = others.cloned().chain(replacement).collect();
        self.mesh.write_entry(&self.entry_kind, GATEWAY, json!({ "Listeners": listeners }));
        self.listeners = listeners;
    }

    /// Adds an API listener and an HTTP route, both named `name`. Does not wait for the gateway.
    #[track_caller]
    pub(super) fn serve(&mut self, name: &str, mut listener: Value, rules: &[Value]) -> Client {
        listener["Name"] = json!(name);
        let client = self.add_listener(listener);
        self.write_http_route(name, name, &[], rules);
        client
    }

    /// Like [`Self::serve`], with one rule that forwards all requests to `blue`.
    #[track_caller]
    pub(super) fn serve_blue(&mut self, name: &str, listener: Value) -> Client {
        self.serve(name, listener, &[prefix_rule("/", "blue")])
    }

    #[track_caller]
    pub(super) fn write_http_route(
        &self,
        name: &str,
        listener: &str,
        hosts: &[&str],
        rules: &[Value],
    ) {
        let route = json!({ "Parents": parents(listener), "Hostnames": hosts, "Rules": rules });
        self.mesh.write_entry("http-route", name, route);
    }

    #[track_caller]
    pub(super) fn write_tcp_route(&self, name: &str, listener: &str) {
        let route = json!({ "Parents": parents(listener), "Services": [{ "Name": "db" }] });
        self.mesh.write_entry("tcp-route", name, route);
    }

    /// Issues a certificate, and stores it as an `inline-certificate` entry.
    #[track_caller]
    pub(super) fn write_certificate(&self, name: &str, hosts: &[&str]) -> Certificate {
        let certificate = Certificate::issue(hosts);
        let entry = json!({ "Certificate": certificate.pem, "PrivateKey": certificate.key_pem });
        self.mesh.write_entry("inline-certificate", name, entry);
        certificate
    }

    /// Asserts that `lictor explain` succeeds for `exposed`, and fails for `hidden`.
    pub(super) fn assert_explained(&self, exposed: &str, hidden: &str) {
        let explain = |service: &str| self.mesh.agent.cli(&["explain", GATEWAY, service]);
        eventually(&format!("explain to succeed for {exposed}"), || {
            explain(exposed).status.success().then_some(())
        });
        let output = explain(hidden);
        let printed = crate::text(&output);
        assert_eq!(output.status.code(), Some(1), "{printed}");
        assert!(printed.contains(&format!("{GATEWAY} does not reach {hidden}")), "{printed}");
    }
}

fn parents(listener: &str) -> Value {
    json!([{ "Name": GATEWAY, "SectionName": listener }])
}

/// Returns a rule with one path condition and one service.
pub(super) fn rule(match_type: &str, path: &str, service: &str) -> Value {
    json!({
        "Matches": [{ "Path": { "Match": match_type, "Value": path } }],
        "Services": [{ "Name": service }],
    })
}

pub(super) fn prefix_rule(prefix: &str, service: &str) -> Value {
    rule("prefix", prefix, service)
}

/// Returns a rule for `blue` with filters.
pub(super) fn filtered_rule(prefix: &str, filters: Value) -> Value {
    let mut rule = prefix_rule(prefix, "blue");
    rule["Filters"] = filters;
    rule
}

/// Returns an API listener with these inline certificates.
pub(super) fn tls_listener(certificates: &[&str]) -> Value {
    let reference = |name: &&str| json!({ "Kind": "inline-certificate", "Name": name });
    json!({ "TLS": { "Certificates": certificates.iter().map(reference).collect::<Vec<_>>() } })
}

pub(super) fn wait_for_certificate(client: Client, expected: &Certificate) {
    eventually(&format!("the expected certificate for {}", client.host), || {
        (peer_certificate(&client.handshake(&TLS_13).ok()?) == expected.der).then_some(())
    });
}

/// Sends `GET /` on an open connection, and returns the outcome.
#[track_caller]
pub(super) fn outcome_on(connection: &mut Connection) -> String {
    connection.exchange("GET /", &[], b"").unwrap().outcome()
}

/// Returns whether the peer closes the connection instead of responding to a request.
pub(super) fn is_closed(connection: &mut Connection) -> bool {
    let error = connection.exchange("GET /", &[], b"").err().map(|error| error.kind());
    matches!(
        error,
        Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
    )
}

/// Like [`is_closed`], for a new connection.
pub(super) fn is_rejected(client: Client) -> bool {
    match client.try_connect() {
        Ok(mut connection) => is_closed(&mut connection),
        Err(error) => error.kind() == ErrorKind::ConnectionReset,
    }
}

pub(super) fn wait_for_closed_port(client: Client) {
    eventually(&format!("port {} to close", client.port), || {
        (client.open_socket().err()?.kind() == ErrorKind::ConnectionRefused).then_some(())
    });
}
