//! An agent of a federation on loopback.

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output},
    time::{Duration, Instant},
};

use harness::{Agent, binary::binary, deadline, ports, wait::pause, within};
use http::Method;
use lictor_api::{
    client::{Answer, Client, Config, Token},
    types::replication::{
        CaReport, CaSource, DatacenterRole, REPORT_PATH, ReplicationProblem, ReplicationReport,
    },
};
use serde_json::{Value, json};

use crate::text;

/// Secret of the primary's management token. Agents without ACLs ignore it.
pub(super) const MANAGEMENT: &str = "11111111-1111-4111-8111-111111111111";

/// Time limit for a condition that can depend on a retry with backoff.
pub(super) const LIMIT: Duration = Duration::from_secs(30);

const ENTRY_KINDS: [&str; 16] = [
    "api-gateway",
    "exported-services",
    "file-system-certificate",
    "http-route",
    "ingress-gateway",
    "inline-certificate",
    "jwt-provider",
    "mesh",
    "proxy-defaults",
    "service-defaults",
    "service-intentions",
    "service-resolver",
    "service-router",
    "service-splitter",
    "tcp-route",
    "terminating-gateway",
];

/// A server or a client agent. Requests and commands use [`MANAGEMENT`] by default.
pub(super) struct Member {
    pub(super) agent: Agent,
    pub(super) datacenter: String,
    primary: String,
    lan_port: u16,
    wan_port: u16,
}

impl Member {
    /// Starts the server of the primary datacenter `dc1`.
    pub(super) fn primary(config: &Value) -> Self {
        Self::server("dc1", "dc1", config)
    }

    /// Starts the only server of `datacenter`, with `primary` as its `primary_datacenter`.
    pub(super) fn server(datacenter: &str, primary: &str, config: &Value) -> Self {
        let launch = if datacenter == primary { Agent::server } else { Agent::secondary_server };
        Self::start(launch, datacenter, primary, config)
    }

    /// Starts a server that joins this server's WAN pool.
    pub(super) fn federate(&self, datacenter: &str, primary: &str, config: &Value) -> Self {
        let join = json!({"retry_join_wan": [self.wan_address()]});
        let other = Self::server(datacenter, primary, &merged(join, config));
        // A wiped server remembers no members, so it needs an address to rejoin the pool.
        self.agent.write_config("02-wan.json", &json!({"retry_join_wan": [other.wan_address()]}));
        other.wait_for_route_to(&self.datacenter);
        other
    }

    /// Starts a secondary of this datacenter, and waits until it has its first copy and its CA.
    pub(super) fn secondary(&self, datacenter: &str, config: &Value) -> Self {
        let mut secondary = self.federate(datacenter, &self.datacenter, config);
        secondary.wait_until_current();
        secondary.wait_for_intermediate();
        secondary.agent.waits_for_ca = true;
        secondary
    }

    /// Starts a client agent in this server's datacenter.
    pub(super) fn client(&self, config: &Value) -> Self {
        let join = format!("127.0.0.1:{}", self.lan_port);
        let client = json!({"server": false, "node_name": "client", "retry_join": [join]});
        Self::start(Agent::dev, &self.datacenter, &self.primary, &merged(client, config))
    }

    fn start(launch: fn(Value) -> Agent, datacenter: &str, primary: &str, config: &Value) -> Self {
        let (lan_port, wan_port) = (ports::free(), ports::free());
        let base = json!({
            "datacenter": datacenter,
            "primary_datacenter": primary,
            "ports": {"serf_lan": lan_port, "serf_wan": wan_port},
            "retry_interval_wan": "1s",
            "performance": {"raft_multiplier": 1, "rpc_hold_timeout": "2s"},
        });
        let agent = launch(merged(base, config));
        let (datacenter, primary) = (datacenter.to_owned(), primary.to_owned());
        Self { agent, datacenter, primary, lan_port, wan_port }
    }

    pub(super) fn wan_address(&self) -> String {
        format!("127.0.0.1:{}", self.wan_port)
    }

    pub(super) fn http_address(&self) -> String {
        format!("127.0.0.1:{}", self.agent.ports.http)
    }

    pub(super) fn data_dir(&self) -> PathBuf {
        self.agent.dir().join("data")
    }

    pub(super) fn kill(&mut self) {
        self.agent.process.kill();
    }

    /// Kills the agent if it is running, and starts it again.
    pub(super) fn restart(&mut self) {
        self.kill();
        self.agent.restart();
    }

    /// Restarts the agent with additional settings, which override its original ones.
    pub(super) fn restart_with(&mut self, config: &Value) {
        self.agent.write_config("03-changed.json", config);
        self.restart();
    }

    /// Restarts the server as a new cluster with the same settings.
    pub(super) fn wipe(&mut self) {
        self.kill();
        fs::remove_dir_all(self.data_dir()).unwrap();
        self.agent.restart();
    }

    /// Sends `"METHOD /path?query"`. An empty `token` sends none, and a null `body` is empty.
    pub(super) fn send_as(&self, token: &str, request: &str, body: &Value) -> Answer {
        send_to(&self.http_address(), token, request, body)
    }

    pub(super) fn send(&self, request: &str, body: &Value) -> Answer {
        self.send_as(MANAGEMENT, request, body)
    }

    /// Sends a request that must succeed, and returns its JSON response.
    #[track_caller]
    pub(super) fn must(&self, request: &str, body: &Value) -> Value {
        let response = self.send(request, body);
        assert_eq!(response.status, 200, "{request} {body}: {}", response.text());
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> Value {
        self.must(&format!("GET {path}"), &Value::Null)
    }

    #[track_caller]
    pub(super) fn delete(&self, path: &str) {
        self.must(&format!("DELETE {path}"), &Value::Null);
    }

    /// Returns the status of a GET request.
    pub(super) fn status(&self, path: &str) -> u16 {
        self.send(&format!("GET {path}"), &Value::Null).status.as_u16()
    }

    #[track_caller]
    pub(super) fn write(&self, entry: &Value) {
        assert_eq!(self.must("PUT /v1/config", entry), true, "{entry}");
    }

    /// Returns whether the intentions allow `web` to connect to `destination`.
    #[track_caller]
    pub(super) fn allows(&self, destination: &str) -> bool {
        let path = format!("/v1/connect/intentions/check?source=web&destination={destination}");
        self.get(&path)["Allowed"].as_bool().unwrap()
    }

    /// Returns all config entries with their indexes, sorted by kind.
    #[track_caller]
    pub(super) fn entries(&self) -> Vec<Value> {
        let mut entries = Vec::new();
        for kind in ENTRY_KINDS {
            entries.extend_from_slice(self.get(&format!("/v1/config/{kind}")).as_array().unwrap());
        }
        entries
    }

    /// Runs a `lictor` command in the agent's directory, without a terminal. `line` is split at
    /// spaces.
    pub(super) fn run_as(&self, token: &str, line: &str) -> Output {
        let mut command = Command::new(binary("lictor"));
        command.args(line.split(' ')).current_dir(self.agent.dir());
        command.env("CONSUL_HTTP_ADDR", self.http_address()).env("CONSUL_HTTP_TOKEN", token);
        deadline::output(&mut command).unwrap()
    }

    pub(super) fn run(&self, line: &str) -> Output {
        self.run_as(MANAGEMENT, line)
    }

    /// Runs a command that must succeed, and returns its stdout and stderr.
    #[track_caller]
    pub(super) fn must_run(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "lictor {line}: {}", text(&output));
        text(&output)
    }

    /// Returns the files that `operator replication follow` has created under its default name.
    pub(super) fn backup_files(&self) -> Vec<PathBuf> {
        let prefix = format!("config-entries-{}-", self.datacenter);
        let files = fs::read_dir(self.agent.dir()).unwrap().map(Result::unwrap);
        let backups = files.filter(|file| file.file_name().to_string_lossy().starts_with(&prefix));
        backups.map(|file| file.path()).collect()
    }

    #[track_caller]
    pub(super) fn report(&self) -> ReplicationReport {
        serde_json::from_value(self.get(REPORT_PATH)).unwrap()
    }

    /// Waits until the replication report meets a condition, and returns it.
    #[track_caller]
    pub(super) fn wait_for_report(
        &self,
        what: &str,
        holds: impl Fn(&ReplicationReport) -> bool,
    ) -> ReplicationReport {
        let deadline = Instant::now() + LIMIT;
        loop {
            let response = self.send(&format!("GET {REPORT_PATH}"), &Value::Null);
            let last = response.text();
            let report = response.success().and_then(|it| it.json::<ReplicationReport>());
            if let Some(report) = report.ok().filter(&holds) {
                return report;
            }
            assert!(Instant::now() < deadline, "waited for {what} in {}: {last}", self.datacenter);
            pause(Duration::from_millis(20));
        }
    }

    /// Waits for an error whose message contains `fragment`, and returns it.
    #[track_caller]
    pub(super) fn wait_for_failure(&self, fragment: &str) -> ReplicationProblem {
        self.wait_for_problem(fragment, true)
    }

    #[track_caller]
    pub(super) fn wait_for_warning(&self, fragment: &str) -> ReplicationProblem {
        self.wait_for_problem(fragment, false)
    }

    #[track_caller]
    fn wait_for_problem(&self, fragment: &str, is_error: bool) -> ReplicationProblem {
        let matches =
            |it: &ReplicationProblem| it.is_error == is_error && it.message.contains(fragment);
        let report = self.wait_for_report(fragment, |report| report.problems.iter().any(matches));
        report.problems.into_iter().find(matches).unwrap()
    }

    /// Waits until the replication of config entries is reported as failed.
    #[track_caller]
    pub(super) fn wait_for_error(&self) -> ReplicationReport {
        self.wait_for_report("a replication error", |report| {
            report.config_entries.as_ref().is_some_and(|progress| !progress.error.is_empty())
                && has_error(report)
        })
    }

    /// Waits until this secondary follows its primary without errors.
    #[track_caller]
    pub(super) fn wait_until_current(&self) {
        self.wait_for_report("a current copy", |report| {
            let mut progress = report.config_entries.iter().chain(&report.acls);
            report.role == DatacenterRole::Following
                && progress.all(|it| it.error.is_empty() && !it.last_success.is_empty())
                && !has_error(report)
        });
    }

    /// Waits until this secondary signs with an intermediate of its primary.
    #[track_caller]
    pub(super) fn wait_for_intermediate(&self) -> CaReport {
        let report = self.wait_for_report("an intermediate", |report| {
            report.ca.as_ref().is_some_and(|ca| ca.source == CaSource::Primary)
        });
        report.ca.unwrap()
    }

    /// Waits for a warning in the log that contains all `fragments`.
    pub(super) fn wait_for_logged_warning(&self, fragments: &[&str]) {
        let matches =
            |line: &str| line.contains("[WARN]") && fragments.iter().all(|it| line.contains(*it));
        within(LIMIT, &format!("a warning with {fragments:?} in {}", self.datacenter), || {
            self.agent.process.log().lines().any(matches).then_some(())
        });
    }

    /// Returns a gauge's value, except for ACL replication. `name` omits the prefix and the host.
    pub(super) fn gauge(&self, name: &str) -> Option<f64> {
        let metrics = self.get("/v1/agent/metrics");
        let is_named = |gauge: &&Value| {
            gauge["Name"].as_str().unwrap().ends_with(name) && gauge["Labels"]["kind"] != "acls"
        };
        metrics["Gauges"].as_array()?.iter().find(is_named)?["Value"].as_f64()
    }

    /// Returns the findings of `lictor doctor`.
    pub(super) fn findings(&self) -> Vec<Value> {
        let output = self.run("doctor -format json");
        let diagnosis: Value = serde_json::from_slice(&output.stdout).unwrap();
        diagnosis["Findings"].as_array().unwrap().clone()
    }

    /// Waits until this datacenter returns the same entries and intentions as `primary`.
    #[track_caller]
    pub(super) fn wait_for_entries_of(&self, primary: &Self) {
        let (expected, deadline) = (primary.entries(), Instant::now() + LIMIT);
        while self.entries() != expected && Instant::now() < deadline {
            pause(Duration::from_millis(20));
        }
        assert_eq!(self.entries(), expected);
        assert_eq!(self.get("/v1/connect/intentions"), primary.get("/v1/connect/intentions"));
    }

    /// Waits until a GET request returns `status`.
    pub(super) fn wait_for_status(&self, path: &str, status: u16) {
        let what = format!("status {status} for {path} in {}", self.datacenter);
        within(LIMIT, &what, || (self.status(path) == status).then_some(()));
    }

    pub(super) fn wait_for_route_to(&self, datacenter: &str) {
        self.wait_for_status(&format!("/v1/catalog/nodes?dc={datacenter}"), 200);
    }
}

fn has_error(report: &ReplicationReport) -> bool {
    report.problems.iter().any(|problem| problem.is_error)
}

/// Like [`Member::send_as`], for any address of an agent.
pub(super) fn send_to(address: &str, token: &str, request: &str, body: &Value) -> Answer {
    let (method, target) = request.split_once(' ').unwrap();
    let method: Method = method.parse().unwrap();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query: Vec<_> = query.split('&').filter_map(|pair| pair.split_once('=')).collect();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let token = if token.is_empty() { Token::None } else { Token::Acl(token.to_owned()) };
    let config = Config { address: address.to_owned(), token, ..Config::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = Client::new(config).unwrap().with_timeout(LIMIT);
        client.send(method, path, &query, body.into()).await.unwrap()
    })
}

/// Returns `base` with `changes` applied as a JSON merge patch.
pub(super) fn merged(mut base: Value, changes: &Value) -> Value {
    json_patch::merge(&mut base, changes);
    base
}

/// Returns a config entry with one intention, from `web` to `destination`.
pub(super) fn intention(destination: &str, action: &str) -> Value {
    json!({"Kind": "service-intentions", "Name": destination,
        "Sources": [{"Name": "web", "Action": action}]})
}

/// Asserts a response's status, and that its body contains all `fragments`.
#[track_caller]
pub(super) fn assert_response(response: &Answer, status: u16, fragments: &[&str]) {
    let body = response.text();
    assert_eq!(response.status, status, "{body}");
    for fragment in fragments {
        assert!(body.contains(fragment), "{fragment:?} is missing: {body}");
    }
}
