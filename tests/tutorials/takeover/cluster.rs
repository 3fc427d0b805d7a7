//! Agents of Consul and lictor with ACLs, TLS and gossip encryption, each on its own loopback address.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use harness::{Process, binary::binary, deadline, tools, within};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(super) const TOKEN: &str = "3b1f7c52-9a64-4d08-8e2b-5c0d6a7f1e94";
pub(super) const CONSUL_SERVERS: [u8; 3] = [1, 2, 3];
pub(super) const LICTOR_SERVERS: [u8; 3] = [11, 12, 13];
pub(super) const CLIENTS: [u8; 2] = [21, 22];
pub(super) const LIMIT: Duration = Duration::from_secs(90);

pub(super) struct Cluster {
    pub(super) agents: BTreeMap<u8, Process>,
    pub(super) consul: PathBuf,
    pub(super) dir: TempDir,
}

pub(super) fn ip(node: u8) -> String {
    format!("127.0.79.{node}")
}

/// Sends `"METHOD URL"` to an agent or to Vault. Returns `None` unless the request succeeds.
pub(super) fn send(request: &str, token: &str, body: &Value) -> Option<Value> {
    let (method, url) = request.split_once(' ')?;
    let mut curl = Command::new("curl");
    curl.args([
        "-sf",
        "-m",
        "5",
        "-X",
        method,
        url,
        "-H",
        &format!("Authorization: Bearer {token}"),
    ]);
    curl.args((!body.is_null()).then(|| format!("-d{body}")));
    let output = deadline::output(&mut curl).ok().filter(|it| it.status.success())?;
    Some(serde_json::from_slice(&output.stdout).unwrap_or_default())
}

pub(super) fn api(node: u8, request: &str, body: &Value) -> Option<Value> {
    send(&request.replacen(' ', &format!(" {}:8500/v1/", ip(node)), 1), TOKEN, body)
}

/// Retries until the request succeeds.
#[track_caller]
pub(super) fn must(node: u8, request: &str, body: &Value) -> Value {
    within(LIMIT, request, || api(node, request, body))
}

impl Cluster {
    /// Starts the servers of both products. `connect` applies to Consul's.
    pub(super) fn start(connect: &Value) -> Self {
        let mut cluster = Self {
            agents: BTreeMap::new(),
            consul: tools::consul_with_xds(),
            dir: tempfile::tempdir().unwrap(),
        };
        for words in ["tls ca create", "tls cert create -server"] {
            assert!(
                deadline::output(&mut cluster.command(&cluster.consul, 1, words))
                    .unwrap()
                    .status
                    .success()
            );
        }
        for (servers, connect) in [(CONSUL_SERVERS, connect), (LICTOR_SERVERS, &json!({}))] {
            let files = json!({ "cert_file": "dc1-server-consul-0.pem", "key_file": "dc1-server-consul-0-key.pem" });
            let config = json!({
                "server": true, "bootstrap_expect": 3, "auto_encrypt": { "allow_tls": true }, "connect": connect,
                "tls": { "defaults": files, "internal_rpc": { "verify_incoming": true } },
                "acl": { "tokens": { "initial_management": TOKEN } }, "performance": { "raft_multiplier": 2 },
            });
            for node in servers {
                cluster.configure(node, servers, &config);
            }
        }
        for node in [CONSUL_SERVERS, LICTOR_SERVERS].concat() {
            must(node, "GET agent/connect/ca/leaf/probe", &Value::Null);
        }
        cluster
    }

    /// Starts a client of the product that `servers` run, in place of a running one.
    pub(super) fn start_client(&mut self, node: u8, servers: [u8; 3]) {
        self.configure(node, servers, &json!({ "auto_encrypt": { "tls": true } }));
        must(node, "GET catalog/nodes", &Value::Null);
    }

    fn configure(&mut self, node: u8, servers: [u8; 3], own: &Value) {
        let mut config = json!({
            "node_name": format!("node-{node}"), "data_dir": format!("data-{node}"), "disable_update_check": true,
            "bind_addr": ip(node), "client_addr": ip(node), "ports": { "grpc": 8502, "grpc_tls": 8503 },
            "retry_join": servers.map(ip), "retry_interval": "1s", "encrypt": "A".repeat(43) + "=",
            "tls": {
                "defaults": { "ca_file": "consul-agent-ca.pem", "verify_outgoing": true },
                "internal_rpc": { "verify_server_hostname": true },
            },
            "acl": { "enabled": true, "default_policy": "deny", "tokens": { "agent": TOKEN } },
        });
        json_patch::merge(&mut config, own);
        fs::write(self.dir.path().join(format!("{node}.json")), config.to_string()).unwrap();
        self.restart(
            node,
            &if servers == CONSUL_SERVERS { self.consul.clone() } else { binary("lictor") },
        );
    }

    pub(super) fn restart(&mut self, node: u8, program: &Path) {
        self.kill(node);
        let agent = self.spawn(program, node, &format!("agent -config-file {node}.json"));
        self.agents.insert(node, agent);
    }

    pub(super) fn kill(&mut self, node: u8) {
        self.agents.remove(&node).iter_mut().for_each(Process::kill);
    }

    fn command(&self, program: &Path, node: u8, words: &str) -> Command {
        let mut command = Command::new(program);
        command.args(words.split_whitespace()).current_dir(&self.dir).env("HOME", self.dir.path());
        command.envs([
            ("CONSUL_HTTP_ADDR", format!("{}:8500", ip(node))),
            ("CONSUL_HTTP_TOKEN", TOKEN.to_owned()),
        ]);
        command
    }

    pub(super) fn spawn(&self, program: &Path, node: u8, words: &str) -> Process {
        let log = self.dir.path().join(format!("{node}-{}.log", rand::random::<u32>()));
        Process::start(&mut self.command(program, node, words), &log)
    }

    pub(super) fn take_over(&self, from: u8, flags: &str) -> Process {
        self.spawn(
            &binary("lictor"),
            LICTOR_SERVERS[0],
            &format!("snapshot take-over -consul-addr {}:8500 {flags}", ip(from)),
        )
    }
}

/// Returns Consul's servers with the leader first, once all of them vote.
pub(super) fn leader_and_followers() -> [u8; 3] {
    within(LIMIT, "Consul's leader and voters", || {
        let health = api(CONSUL_SERVERS[0], "GET operator/autopilot/health", &Value::Null)?;
        let leader = api(CONSUL_SERVERS[0], "GET status/leader", &Value::Null)?;
        let mut servers = CONSUL_SERVERS;
        servers.sort_by_key(|it| leader != format!("{}:8300", ip(*it)));
        (health["FailureTolerance"] == 1).then_some(servers)
    })
}
