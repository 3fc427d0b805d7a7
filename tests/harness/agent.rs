//! A single agent process on loopback, with its own ports and directory.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{
    binary::binary,
    deadline, fetch, ports,
    process::Process,
    tools,
    wait::{eventually, within},
};

const SERVER_FLAGS: [&str; 4] = ["-server", "-bootstrap-expect=1", "-bind", "127.0.0.1"];

/// The ports that an agent listens on.
#[derive(Debug, Clone, Copy)]
pub struct Ports {
    pub http: u16,
    pub dns: u16,
    pub grpc: u16,
    /// Port for gRPC over TLS.
    pub grpc_tls: u16,
    /// Port for RPC requests to a server.
    pub server: u16,
    /// First port of the range that the agent assigns to sidecars.
    pub sidecars: u16,
}

/// A running agent. Dropping it kills the process and removes its directory.
#[derive(Debug)]
pub struct Agent {
    pub process: Process,
    pub ports: Ports,
    /// Whether a start or restart waits for the mesh CA.
    pub waits_for_ca: bool,
    arguments: Vec<String>,
    log: PathBuf,
    dir: TempDir,
}

impl Agent {
    /// Starts `lictor agent -dev` with `config` as an extra configuration file. Panics if the agent
    /// is not ready within a minute.
    pub fn dev(config: Value) -> Self {
        Self::start(&["-dev"], config, true)
    }

    /// Starts a single server with a data directory. Panics if the server is not ready within a
    /// minute.
    pub fn server(config: Value) -> Self {
        Self::start(&SERVER_FLAGS, config, true)
    }

    /// Like [`Agent::server`], but does not wait for the mesh CA, which a new secondary datacenter
    /// gets from its primary.
    pub fn secondary_server(config: Value) -> Self {
        Self::start(&SERVER_FLAGS, config, false)
    }

    /// Starts a client agent with a data directory, which joins `server`.
    pub fn client(server: &Self) -> Self {
        let gossip_port = &server.get_json("/v1/agent/self")["Member"]["Port"];
        let join = format!("127.0.0.1:{gossip_port}");
        let config = json!({ "node_name": "client", "retry_join": [join] });
        Self::start(&["-bind", "127.0.0.1"], config, true)
    }

    fn start(flags: &[&str], config: Value, waits_for_ca: bool) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let ports = Ports {
            http: ports::free(),
            dns: ports::free(),
            grpc: ports::free(),
            grpc_tls: ports::free(),
            server: ports::free(),
            sidecars: ports::consecutive(5),
        };
        fs::create_dir(dir.path().join("consul.d")).expect("the test's directory is writable");
        let base = json!({
            "node_name": "node1",
            "ports": {
                "http": ports.http, "dns": ports.dns, "grpc": ports.grpc, "grpc_tls": ports.grpc_tls,
                "server": ports.server, "serf_lan": ports::free(), "serf_wan": ports::free(),
                "sidecar_min_port": ports.sidecars, "sidecar_max_port": ports.sidecars + 4,
            },
        });
        let write = |name: &str, value: &Value| {
            let path = dir.path().join("consul.d").join(name);
            fs::write(&path, value.to_string()).expect("the test's directory is writable");
        };
        write("00-base.json", &base);
        write("01-test.json", &config);
        let mut arguments = vec!["agent".to_owned()];
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        arguments.push(format!("-config-dir={}", dir.path().join("consul.d").display()));
        if !flags.contains(&"-dev") {
            arguments.push(format!("-data-dir={}", dir.path().join("data").display()));
        }
        let log = dir.path().join("agent.log");
        let process = Process::start(Command::new(binary("lictor")).args(&arguments), &log);
        let mut agent = Self { process, ports, waits_for_ca, arguments, log, dir };
        agent.wait_until_ready();
        agent
    }

    /// Restarts the agent after its process has exited, and waits until it is ready.
    pub fn restart(&mut self) {
        self.process =
            Process::start(Command::new(binary("lictor")).args(&self.arguments), &self.log);
        self.wait_until_ready();
    }

    fn wait_until_ready(&mut self) {
        let url = self.url("/v1/agent/ready");
        let (process, waits_for_ca) = (&mut self.process, self.waits_for_ca);
        within(Duration::from_secs(60), "the agent to be ready", || {
            assert!(process.is_running(), "the agent ended:\n{}", process.log());
            let state = fetch::get(&url);
            (state == "ready" || (!waits_for_ca && state == "no mesh roots")).then_some(())
        });
    }

    /// Returns the URL of `path` on the agent's HTTP API.
    pub fn url(&self, path: &str) -> String {
        format!("http://127.0.0.1:{}{path}", self.ports.http)
    }

    /// Sends a GET request and returns the response body.
    pub fn get(&self, path: &str) -> String {
        fetch::get(&self.url(path))
    }

    /// Sends a GET request and parses the response body. Panics if the body is not JSON.
    pub fn get_json(&self, path: &str) -> Value {
        let text = self.get(path);
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("GET {path}: {error}: {text:?}"))
    }

    /// Sends a PUT request and returns the response body.
    pub fn put(&self, path: &str, body: &str) -> String {
        fetch::put(&self.url(path), body)
    }

    /// Runs `dig` against the agent's DNS port and returns its output.
    pub fn dig(&self, arguments: &[&str]) -> String {
        let port = self.ports.dns.to_string();
        let mut all = vec!["@127.0.0.1", "-p", &port, "+tries=1", "+time=3"];
        all.extend_from_slice(arguments);
        tools::stdout("dig", &all)
    }

    /// Runs a `lictor` command against this agent.
    pub fn cli(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(binary("lictor"));
        command.args(arguments).env("CONSUL_HTTP_ADDR", format!("127.0.0.1:{}", self.ports.http));
        deadline::output(&mut command).expect("the binary under test runs")
    }

    /// Runs a `lictor` command and returns its stdout. Panics if the command fails.
    pub fn cli_stdout(&self, arguments: &[&str]) -> String {
        let output = self.cli(arguments);
        assert!(
            output.status.success(),
            "lictor {arguments:?}: {}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    }

    /// Writes a file into the agent's configuration directory.
    pub fn write_config(&self, name: &str, config: &Value) {
        let path = self.dir.path().join("consul.d").join(name);
        fs::write(path, config.to_string()).expect("the test's directory is writable");
    }

    /// Returns the agent's temporary directory, which tests may also use for their own files.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Waits up to ten seconds until exactly `count` instances of `service` are passing.
    pub fn wait_for_passing(&self, service: &str, count: usize) {
        eventually(&format!("{count} passing instances of {service}"), || {
            let rows = self.get_json(&format!("/v1/health/service/{service}?passing"));
            (rows.as_array().map_or(0, Vec::len) == count).then_some(())
        });
    }

    /// Sends SIGTERM and returns the exit code. Panics if the agent does not exit within ten
    /// seconds.
    pub fn stop(&mut self) -> Option<i32> {
        self.process.signal(Signal::SIGTERM);
        self.process.wait(Duration::from_secs(10)).code()
    }
}
