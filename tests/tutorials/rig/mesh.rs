//! A development agent with registered services and their sidecars.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::Command,
    time::{Duration, Instant},
};

use harness::{Agent, Process, binary::binary, fetch, ports, wait::pause};
use serde_json::{Value, json};

use super::{application::Application, client::Client};

/// The name of the calling service.
pub(crate) const CALLER: &str = "web";
/// A sidecar reports a new error message within ten seconds.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs each check with the same argument. A failed check does not hide the result of the others.
macro_rules! run_checks {
    ($fixture:expr, [$($check:path),+ $(,)?]) => {{
        let mut failed: Vec<&str> = Vec::new();
        $(if std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| $check($fixture))).is_err() {
            failed.push(stringify!($check));
        })+
        assert!(failed.is_empty(), "failed checks: {failed:?}");
    }};
}
pub(crate) use run_checks;

/// The default intention policy is `allow`. Dropping the mesh kills all of its processes.
pub(crate) struct Mesh {
    sidecars: Vec<(String, Process)>,
    admins: BTreeMap<String, Client>,
    commands: BTreeMap<String, Command>,
    /// If set, the next sidecars run this Envoy.
    pub(crate) envoy: Option<PathBuf>,
    pub(crate) envoy_flags: &'static [&'static str],
    /// The port of the calling sidecar's metrics.
    pub(crate) metrics_port: u16,
    pub(crate) agent: Agent,
}

impl Mesh {
    /// Starts an agent, with `protocol` as the default for all services.
    pub(crate) fn start(protocol: &str) -> Self {
        let mesh = Self::start_without_entries();
        mesh.write_entry("proxy-defaults", "global", json!({ "Config": { "protocol": protocol } }));
        mesh
    }

    pub(crate) fn start_without_entries() -> Self {
        Self::with_agent(Agent::dev(json!({})))
    }

    pub(crate) fn with_agent(agent: Agent) -> Self {
        let (sidecars, admins) = Default::default();
        Self {
            sidecars,
            admins,
            commands: BTreeMap::new(),
            envoy: None,
            envoy_flags: &[],
            metrics_port: ports::free(),
            agent,
        }
    }

    /// Writes a config entry, and returns `true` or the error message.
    pub(crate) fn try_write_entry(&self, kind: &str, name: &str, mut entry: Value) -> String {
        entry["Kind"] = json!(kind);
        entry["Name"] = json!(name);
        self.agent.put("/v1/config", &entry.to_string())
    }

    #[track_caller]
    pub(crate) fn write_entry(&self, kind: &str, name: &str, entry: Value) {
        assert_eq!(self.try_write_entry(kind, name, entry), "true", "{kind} {name}");
    }

    #[track_caller]
    pub(crate) fn delete_entry(&self, kind: &str, name: &str) {
        let response = fetch::delete(&self.agent.url(&format!("/v1/config/{kind}/{name}")));
        assert_eq!(response, "{}", "{kind} {name}");
    }

    /// Starts an instance of `service` whose application responds with `id`.
    pub(crate) fn start_instance(&mut self, service: &str, id: &str) -> Application {
        let application = Application::start(id);
        self.start_sidecar(service, id, application.port, 1);
        application
    }

    /// Registers a passing instance with `id` as its `version` metadata, and starts its sidecar.
    pub(crate) fn start_sidecar(&mut self, service: &str, id: &str, app_port: u16, weight: u32) {
        let weights = json!({ "Passing": weight, "Warning": 1 });
        let sidecar = json!({ "Weights": weights });
        let definition = json!({
            "Name": service, "Port": app_port, "Meta": { "version": id }, "Weights": weights,
        });
        self.register_and_start(id, definition, sidecar, &[]);
    }

    /// Registers an instance of `service` that has no sidecar. Its application responds with `id`.
    pub(crate) fn start_external_instance(&self, service: &str, id: &str) -> Application {
        let application = Application::start(id);
        let registration = json!({
            "Node": "outside", "Address": "127.0.0.1",
            "Service": { "ID": id, "Service": service, "Port": application.port },
        });
        assert_eq!(self.agent.put("/v1/catalog/register", &registration.to_string()), "true");
        application
    }

    /// Starts a terminating gateway for `service`. The link `*` would not reach loopback.
    pub(crate) fn start_terminating_gateway(&mut self, service: &str) {
        let name = "egress";
        self.write_entry("terminating-gateway", name, json!({ "Services": [{ "Name": service }] }));
        let definition = json!({
            "Kind": "terminating-gateway", "Name": name,
            "Address": "127.0.0.1", "Port": ports::free(),
        });
        assert_eq!(self.agent.put("/v1/agent/service/register", &definition.to_string()), "");
        let admin = Client::new(ports::free());
        let mut command = Command::new(binary("lictor"));
        command.args(["connect", "proxy", "-gateway", "terminating", "-proxy-id", name]);
        command.args(["-admin-bind", &format!("127.0.0.1:{}", admin.port)]);
        command.env("CONSUL_HTTP_ADDR", self.agent.url(""));
        let process = Process::start(&mut command, &self.agent.dir().join("egress.log"));
        admin.wait_until_ready("the terminating gateway");
        self.sidecars.push((name.to_owned(), process));
    }

    /// Starts the sidecar of [`CALLER`], and returns a client for each upstream.
    pub(crate) fn start_caller<const N: usize>(&mut self, upstreams: [&str; N]) -> [Client; N] {
        let clients = upstreams.map(|_| Client::new(ports::free()));
        self.start_caller_at(&Vec::from_iter(upstreams.into_iter().zip(clients)));
        clients
    }

    /// Starts the sidecar of [`CALLER`], with each upstream at the port of its client.
    pub(crate) fn start_caller_at(&mut self, upstreams: &[(&str, Client)]) {
        self.start_named_caller(CALLER, upstreams);
    }

    pub(crate) fn start_named_caller(&mut self, caller: &str, upstreams: &[(&str, Client)]) {
        let definitions: Vec<Value> = (upstreams.iter())
            .map(|(name, client)| json!({ "DestinationName": name, "LocalBindPort": client.port }))
            .collect();
        let service = json!({ "Name": caller, "Port": ports::free() });
        let sidecar = json!({ "Proxy": { "Upstreams": definitions } });
        let metrics = format!(
            "--metrics=127.0.0.1:{}",
            if caller == CALLER { self.metrics_port } else { ports::free() }
        );
        self.register_and_start(caller, service, sidecar, &[&metrics]);
    }

    fn register_and_start(
        &mut self,
        id: &str,
        mut service: Value,
        mut sidecar: Value,
        flags: &[&str],
    ) {
        sidecar["Port"] = json!(ports::free());
        sidecar["Check"] = json!({ "CheckID": id, "TTL": "1h", "Status": "passing" });
        service["ID"] = json!(id);
        service["Connect"] = json!({ "SidecarService": sidecar });
        assert_eq!(self.agent.put("/v1/agent/service/register", &service.to_string()), "");

        let admin = Client::new(ports::free());
        let (url, address) = (self.agent.url(""), format!("127.0.0.1:{}", admin.port));
        let mut command;
        if let Some(envoy) = &self.envoy {
            command = Command::new(binary("lictor"));
            command.args(["connect", "envoy", "-http-addr", &url, "-sidecar-for", id]);
            command.args(["-admin-bind", &address, "-envoy-binary"]).arg(envoy);
            command.args(["--", "--concurrency", "1"]).args(self.envoy_flags);
        } else {
            command = Command::new(binary("lictor-sidecar"));
            command.args(["--server", &url, "--sidecar-for", id]).args(flags);
            // This is the default limit of a sidecar in a pod.
            command.args(["--memory-mib=64", "--admin", &address]);
        }
        let process = Process::start(&mut command, &self.agent.dir().join(format!("{id}.log")));
        admin.wait_until_ready(&format!("the sidecar of {id}"));
        self.sidecars.push((id.to_owned(), process));
        self.admins.insert(id.to_owned(), admin);
        self.commands.insert(id.to_owned(), command);
    }

    /// Starts a killed sidecar with its former ports.
    pub(crate) fn restart_sidecar(&mut self, id: &str) {
        let log = self.agent.dir().join(format!("{id}-restarted.log"));
        *self.sidecar_process(id) = Process::start(self.commands.get_mut(id).unwrap(), &log);
        self.admin_of(id).wait_until_ready(&format!("the sidecar of {id}"));
    }

    /// Retries `command` until it exits with `code` and prints all of `expected`.
    #[track_caller]
    pub(crate) fn expect_output(&self, command: &str, code: i32, expected: &[&str]) -> String {
        let deadline = Instant::now() + RETRY_TIMEOUT;
        loop {
            let output = self.agent.cli(&Vec::from_iter(command.split(' ')));
            let (status, printed) = (output.status.code(), crate::text(&output));
            if status == Some(code) && expected.iter().all(|part| printed.contains(part)) {
                assert!(code == 0 || !printed.contains(" reaches "), "{command}: {printed}");
                return printed;
            }
            assert!(Instant::now() < deadline, "{command}: {expected:?}, {status:?}\n{printed}");
            pause(Duration::from_millis(100));
        }
    }

    pub(crate) fn admin_of(&self, id: &str) -> Client {
        self.admins[id]
    }

    /// Sets the health of an instance. `verb` is `pass`, `warn` or `fail`.
    pub(crate) fn set_health(&self, id: &str, verb: &str) {
        assert_eq!(self.agent.put(&format!("/v1/agent/check/{verb}/{id}"), ""), "");
    }

    pub(crate) fn sidecars(&self) -> impl Iterator<Item = &Process> {
        self.sidecars.iter().map(|(_, process)| process)
    }

    pub(crate) fn sidecar_process(&mut self, id: &str) -> &mut Process {
        &mut self.sidecars.iter_mut().find(|(name, _)| name == id).unwrap().1
    }
}

/// One caller and one instance of the HTTP service `api`, whose application responds with `api-1`.
pub(crate) struct Pair {
    pub(crate) mesh: Mesh,
    pub(crate) application: Application,
    pub(crate) client: Client,
}

impl Pair {
    pub(crate) fn start() -> Self {
        Self::start_in(Mesh::start("http"))
    }

    pub(crate) fn start_in(mut mesh: Mesh) -> Self {
        let application = mesh.start_instance("api", "api-1");
        Self::with_application(mesh, application)
    }

    /// A terminating gateway takes the place of the instance's sidecar.
    pub(crate) fn start_behind_gateway() -> Self {
        let mut mesh = Mesh::start("http");
        let application = mesh.start_external_instance("api", "api-1");
        mesh.start_terminating_gateway("api");
        Self::with_application(mesh, application)
    }

    pub(crate) fn with_application(mut mesh: Mesh, application: Application) -> Self {
        let [client] = mesh.start_caller(["api"]);
        client.wait_for_outcome("GET /", "api-1");
        Self { mesh, application, client }
    }
}
