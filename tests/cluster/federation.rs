//! A primary and a secondary datacenter of three servers each, with default-deny ACLs, token
//! replication, gossip encryption and verified TLS.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use harness::{Family, Machine, Network, binary::binary, deadline, wait::pause};
use http::Method;
use lictor_api::types::{
    config_entry::{SERVICE_DEFAULTS, SERVICE_INTENTIONS, SERVICE_RESOLVER, SERVICE_ROUTER},
    replication::{REPORT_PATH, ReplicationReport},
};
use serde_json::{Value, json};

const SERVERS: u8 = 3;
pub(crate) const MANAGEMENT_TOKEN: &str = "5f1f6c52-7d0e-4a43-9a5b-0c1d2e3f4a01";
const REPLICATION_TOKEN: &str = "5f1f6c52-7d0e-4a43-9a5b-0c1d2e3f4a02";
const REPLICATION_ACCESSOR: &str = "5f1f6c52-7d0e-4a43-9a5b-0c1d2e3f4a03";
/// Covers the longest backoff of replication on a busy host.
const DEADLINE: Duration = Duration::from_secs(120);
/// The kinds of config entries that the tests write.
const KINDS: [&str; 4] = [SERVICE_DEFAULTS, SERVICE_INTENTIONS, SERVICE_RESOLVER, SERVICE_ROUTER];

/// Config entries by `KIND/NAME`.
pub(crate) type Entries = BTreeMap<String, Value>;

pub(crate) struct Federation {
    pub(crate) primary: Datacenter,
    pub(crate) secondary: Datacenter,
    pub(crate) network: Network,
}

impl Federation {
    /// Starts both datacenters with `program`, and waits until the secondary accepts the primary's
    /// management token.
    pub(crate) fn start(program: &Path) -> Self {
        Self::start_with(program, Family::Ipv4, |_| ())
    }

    /// Like [`Self::start`]. `prepare` can add files to each server.
    pub(crate) fn start_with(program: &Path, family: Family, prepare: fn(&Machine)) -> Self {
        let network = Network::with_family(family);
        create_tls_files(&network, &["ca", "create"]);
        let mut primary = Datacenter::prepare(&network, 1);
        let mut secondary = Datacenter::prepare(&network, 2);
        primary.servers.iter().chain(&secondary.servers).for_each(prepare);
        primary.launch(program, &json!({"tokens": {"initial_management": MANAGEMENT_TOKEN}}));
        // The least permission that replication needs.
        primary.create_policy("replication", r#"acl = "write""#);
        let token = json!({
            "AccessorID": REPLICATION_ACCESSOR, "SecretID": REPLICATION_TOKEN,
            "Policies": [{"Name": "replication"}],
        });
        primary.create("/v1/acl/token", REPLICATION_ACCESSOR, &token);
        let tokens = json!({"replication": REPLICATION_TOKEN});
        secondary.launch(program, &json!({"enable_token_replication": true, "tokens": tokens}));
        Self { primary, secondary, network }
    }

    /// Starts a client agent in `dcNUMBER`, and waits until it reaches a leader.
    pub(crate) fn start_client(&self, number: u8) -> Machine {
        let [client] = self.start_clients(number, ["client"]);
        client
    }

    /// Like [`Self::start_client`], with one agent for each name. Call it once per datacenter.
    pub(crate) fn start_clients<const N: usize>(
        &self,
        number: u8,
        names: [&str; N],
    ) -> [Machine; N] {
        let config = prepare_agents(&self.network, number, "client");
        let mut last_octet = 10 * number + SERVERS;
        let clients = names.map(|name| {
            last_octet += 1;
            let address = Ipv4Addr::new(10, 0, 0, last_octet);
            let mut client = self.network.machine(&format!("dc{number}-{name}"), address);
            configure(&mut client, &config);
            client.launch(&[]);
            client
        });
        for client in &clients {
            wait_for(&format!("{} to be ready", client.name()), || {
                put(client, "/v1/kv/ready", &json!(true))
            });
        }
        clients
    }

    /// Returns the primary's servers, then the secondary's.
    pub(crate) fn servers(&self) -> impl Iterator<Item = &Machine> {
        self.primary.servers.iter().chain(&self.secondary.servers)
    }

    /// Waits until all servers store the same entries with the same indexes, and returns them.
    pub(crate) fn wait_for_equal_entries(&self) -> Entries {
        wait_for("equal entries on all servers", || {
            let first = entries(&self.primary.servers[0])?;
            for server in self.servers().skip(1) {
                let other = entries(server)?;
                let mut keys = first.keys().chain(other.keys());
                if let Some(key) = keys.find(|key| first.get(*key) != other.get(*key)) {
                    let (found, expected) = (other.get(key), first.get(key));
                    return Err(format!("{} has {found:?}, not {expected:?}", server.name()));
                }
            }
            Ok(first)
        })
    }
}

pub(crate) struct Datacenter {
    pub(crate) servers: Vec<Machine>,
}

impl Datacenter {
    /// Creates and configures the servers of `dcNUMBER`. The primary is `dc1`.
    fn prepare(network: &Network, number: u8) -> Self {
        let shared = prepare_agents(network, number, "server");
        let role = json!({
            "server": true, "bootstrap_expect": SERVERS,
            "retry_join_wan": server_ips(network, 1), "retry_interval_wan": "1s",
            "autopilot": {"server_stabilization_time": "2s"},
            "addresses": {"grpc_tls": network.family().wildcard()},
        });
        let mut servers = Vec::new();
        for (position, address) in server_addresses(number).into_iter().enumerate() {
            let mut server =
                network.machine(&format!("dc{number}-server{}", position + 1), address);
            configure(&mut server, &shared);
            server.write_config("server.json", &role);
            servers.push(server);
        }
        Self { servers }
    }

    /// Starts the servers with the additional ACL settings `acl`.
    fn launch(&mut self, program: &Path, acl: &Value) {
        for server in &mut self.servers {
            server.write_config("acl.json", &json!({"acl": acl}));
            server.install(program);
            server.launch(&[]);
        }
        self.wait_until_ready();
    }

    /// Waits until every server accepts a write and counts all servers as voters.
    pub(crate) fn wait_until_ready(&self) {
        for server in &self.servers {
            wait_for(&format!("{} to be ready", server.name()), || {
                put(server, "/v1/kv/ready", &json!(true))?;
                let raft = get(server, "/v1/operator/raft/configuration?stale")?;
                let rows = raft["Servers"].as_array().into_iter().flatten();
                let voters = rows.filter(|row| row["Voter"] == true).count();
                if voters == self.servers.len() { Ok(()) } else { Err(raft.to_string()) }
            });
        }
    }

    pub(crate) fn create_policy(&self, name: &str, rules: &str) {
        let policy = json!({"Name": name, "Rules": rules});
        self.create("/v1/acl/policy", &format!("name/{name}"), &policy);
    }

    /// Creates the object `path/key`. A retry reads first, because a duplicate would be rejected.
    fn create(&self, path: &str, key: &str, body: &Value) {
        let (server, object) = (&self.servers[0], format!("{path}/{key}"));
        wait_for(&object, || get(server, &object).or_else(|_| put(server, path, body)));
    }

    /// Waits for a leader and returns its position in `servers`.
    pub(crate) fn leader(&self) -> usize {
        let leads = |server: &Machine| {
            server.get_json("/v1/status/leader") == server.socket(8300).to_string()
        };
        wait_for("a leader", || {
            self.servers.iter().position(leads).ok_or_else(|| "no server leads".to_owned())
        })
    }

    /// Waits until the datacenter's replication report meets `condition`, and returns the report.
    pub(crate) fn wait_for_report(
        &self,
        what: &str,
        condition: impl Fn(&ReplicationReport) -> bool,
    ) -> ReplicationReport {
        wait_for(what, || {
            let report = get(&self.servers[0], REPORT_PATH)?;
            let report: ReplicationReport = serde_json::from_value(report).unwrap();
            if condition(&report) { Ok(report) } else { Err(format!("{report:?}")) }
        })
    }

    /// Asserts that every server gives `source` the expected access to `destination`.
    pub(crate) fn assert_allowed(&self, source: &str, destination: &str, expected: bool) {
        let path =
            format!("/v1/connect/intentions/check?source={source}&destination={destination}");
        for server in &self.servers {
            let decision = wait_for("an intention check", || get(server, &path));
            assert_eq!(decision["Allowed"], expected, "{path} on {}", server.name());
        }
    }

    /// Runs the CLI with the management token on the first server. Returns its output, as an error
    /// if the command fails.
    pub(crate) fn cli(&self, arguments: &str) -> Result<String, String> {
        let command = format!("CONSUL_HTTP_TOKEN={MANAGEMENT_TOKEN} consul {arguments} 2>&1");
        let output = self.servers[0].sh(&command);
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }
}

fn server_addresses(datacenter: u8) -> Vec<Ipv4Addr> {
    (1..=SERVERS).map(|server| Ipv4Addr::new(10, 0, 0, 10 * datacenter + server)).collect()
}

fn server_ips(network: &Network, datacenter: u8) -> Vec<IpAddr> {
    server_addresses(datacenter).into_iter().map(|it| network.family().address(it)).collect()
}

/// Creates the certificate for one role in `dcNUMBER`, and returns the settings that servers and
/// clients share. `role` is `server` or `client`.
fn prepare_agents(network: &Network, number: u8, role: &str) -> Value {
    let name = format!("dc{number}");
    create_tls_files(network, &["cert", "create", &format!("-{role}"), "-dc", &name]);
    let files = json!({
        "ca_file": network.dir().join("consul-agent-ca.pem"),
        "cert_file": network.dir().join(format!("{name}-{role}-consul-0.pem")),
        "key_file": network.dir().join(format!("{name}-{role}-consul-0-key.pem")),
    });
    let checks = json!({
        "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
    });
    json!({
        "datacenter": name, "primary_datacenter": "dc1",
        "retry_join": server_ips(network, number), "retry_interval": "1s",
        "performance": {"raft_multiplier": 1},
        "encrypt": format!("{}=", "A".repeat(43)),
        "tls": {"defaults": files, "internal_rpc": checks},
        "acl": {"enabled": true, "default_policy": "deny", "tokens": {"agent": MANAGEMENT_TOKEN}},
    })
}

fn configure(machine: &mut Machine, shared: &Value) {
    machine.write_config("shared.json", shared);
    machine.write_config("address.json", &json!({"bind_addr": machine.ip()}));
    machine.use_token(MANAGEMENT_TOKEN);
}

/// Runs `lictor tls` in the network's directory.
fn create_tls_files(network: &Network, arguments: &[&str]) {
    let mut command = Command::new(binary("lictor"));
    command.arg("tls").args(arguments).current_dir(network.dir());
    let output = deadline::output(&mut command).unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Returns the entries in a server's own state.
pub(crate) fn entries(server: &Machine) -> Result<Entries, String> {
    let mut entries = Entries::new();
    for kind in KINDS {
        let listed = get(server, &format!("/v1/config/{kind}?stale"))?;
        for entry in listed.as_array().unwrap() {
            entries.insert(format!("{kind}/{}", entry["Name"].as_str().unwrap()), entry.clone());
        }
    }
    Ok(entries)
}

pub(crate) fn get(server: &Machine, path: &str) -> Result<Value, String> {
    request(server, Method::GET, path, "")
}

pub(crate) fn put(server: &Machine, path: &str, body: &Value) -> Result<Value, String> {
    request(server, Method::PUT, path, &body.to_string())
}

fn request(server: &Machine, method: Method, path: &str, body: &str) -> Result<Value, String> {
    let response = server.local().request(method, path, body)?;
    let document = response.success().and_then(|response| response.document());
    document.map_err(|error| format!("{path} on {}: {error}", server.name()))
}

/// Retries a request until it succeeds. Unlike [`put`], it accepts an empty response.
pub(crate) fn send_until_accepted(machine: &Machine, method: &Method, path: &str, body: &Value) {
    wait_for(&format!("{method} {path} on {}", machine.name()), || {
        let response = machine.local().request(method.clone(), path, &body.to_string())?;
        if response.status.is_success() { Ok(()) } else { Err(response.text()) }
    });
}

/// Polls until `probe` succeeds. Unlike [`harness::within`], a timeout shows the last error.
pub(crate) fn wait_for<T>(what: &str, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match probe() {
            Ok(value) => return value,
            Err(error) => {
                assert!(Instant::now() < deadline, "waited {DEADLINE:?} for {what}: {error}");
            }
        }
        pause(Duration::from_millis(50));
    }
}
