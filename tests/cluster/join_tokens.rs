//! `lictor cluster create` and `join` without systemd: bad tokens, names, and interrupted joins.
//!
//! All agents of a test run on one machine, each on its own loopback address.

use std::{fs, net::Ipv4Addr, path::PathBuf, process::Output, thread, time::Duration};

use harness::{Machine, Network, Process, within};
use lictor_api::{join_credential::JoinCredential, types::join::JoinRole};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

const TIMEOUT: Duration = Duration::from_secs(120);
const SERVER: &str = "127.0.1.1";
/// A mock of EC2 on port 8700, which lists the instances whose addresses are its arguments.
const EC2_SCRIPT: &str = r#"
import http.server, sys
items = "".join(f"<item><privateIpAddress>{it}</privateIpAddress></item>" for it in sys.argv[1:])
page = f"<R><reservationSet><item><instancesSet>{items}</instancesSet></item></reservationSet></R>"
class Ec2(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(page.encode())
http.server.HTTPServer(("127.0.0.1", 8700), Ec2).serve_forever()
"#;

struct Site {
    machine: Machine,
    /// A command that precedes each agent's command line.
    launcher: &'static str,
}

impl Site {
    fn new(network: &Network) -> Self {
        Self { machine: network.machine("host", Ipv4Addr::new(10, 0, 0, 1)), launcher: "" }
    }

    /// Prepares the directory `name` for an agent on `address`. Returns the flags that select it.
    fn flags(&self, name: &str, address: &str) -> String {
        // All connections come from 127.0.0.1.
        let limits = json!({ "rpc_max_conns_per_client": 2000 });
        let config = json!({ "bind_addr": address, "client_addr": address, "limits": limits });
        fs::create_dir_all(self.path(name)).unwrap();
        fs::write(self.path(name).join("local.json"), config.to_string()).unwrap();
        format!("-config-dir {name}")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.machine.dir().join(name)
    }

    fn files(&self, name: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(name)).unwrap();
        let mut names =
            Vec::from_iter(entries.map(|it| it.unwrap().file_name().into_string().unwrap()));
        names.sort();
        names
    }

    fn config(&self, name: &str) -> Value {
        serde_json::from_slice(&fs::read(self.path(name).join("cluster.json")).unwrap()).unwrap()
    }

    fn spawn(&self, name: &str, arguments: &str) -> Process {
        let line = format!("exec {} consul {arguments}", self.launcher);
        let log = self.path(&format!("{name}.log"));
        Process::start(self.machine.command("sh").args(["-c", &line]), &log)
    }

    fn create(&self, name: &str, address: &str) -> Process {
        let flags = self.flags(name, address);
        let server = self.spawn(name, &format!("cluster create -node {name} {flags}"));
        within(TIMEOUT, "the server", || {
            server.log().contains("Consul agent running").then_some(())
        });
        self.wait_until_ready(address);
        server
    }

    fn start_joined(&self, name: &str, address: &str, token: &str) -> Process {
        let flags = self.flags(name, address);
        self.spawn(
            name,
            &format!("cluster join -node {name} {flags} -timeout 2m -token {token} {SERVER}"),
        )
    }

    fn wait_until_ready(&self, address: &str) {
        within(TIMEOUT, &format!("{address} to be ready"), || {
            let ready =
                self.machine.stdout(&format!("curl -s http://{address}:8500/v1/agent/ready"));
            (ready == "ready").then_some(())
        });
    }

    /// Runs a command with the management token of the server in the directory `s1`.
    fn admin(&self, arguments: &str) -> String {
        let variables =
            format!("CONSUL_HTTP_ADDR={SERVER}:8500 CONSUL_HTTP_TOKEN_FILE=s1/management.token");
        let output = self.machine.sh(&format!("{variables} consul {arguments}"));
        assert!(output.status.success(), "{arguments}: {}", text(&output));
        text(&output).trim().to_owned()
    }

    fn token(&self, flags: &str) -> String {
        self.admin(&format!("join-token create -format token {flags}"))
    }

    /// Joins without starting the agent.
    fn enroll(&self, dir: &str, arguments: &str) -> Output {
        self.machine.sh(&format!(
            "consul cluster join -no-start {} {arguments}",
            self.flags(dir, "127.0.9.9")
        ))
    }

    fn expect_refusal(&self, arguments: &str, expected: &str) {
        let output = self.enroll("refused", arguments);
        let message = text(&output);
        assert!(!output.status.success() && message.contains(expected), "{expected}: {message}");
        let mut tokens = arguments.split(' ').filter(|it| it.starts_with("lictor-"));
        assert!(!tokens.any(|it| message.contains(&it[30..50])), "{message}");
        assert_eq!(self.files("refused"), ["local.json"], "{expected}");
    }
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

#[test]
fn bad_tokens_and_taken_names_get_one_error_and_leave_no_files() {
    let network = Network::new();
    let site = Site::new(&network);
    let (server, _other) = (site.create("s1", SERVER), site.create("other", "127.0.1.2"));
    let [valid, deleted, expired] = ["", "", "-ttl 1s"].map(|flags| site.token(flags));
    site.admin(&format!("join-token delete {deleted}"));
    within(TIMEOUT, "the expiry", || {
        (!site.admin("join-token list").contains(&expired[14..26])).then_some(())
    });
    assert!(site.admin("join-token list").contains(&valid[14..26]));
    site.admin("acl token create -node-identity planned:dc1");

    for (arguments, expected) in [
        (format!("-token {expired} {SERVER}"), "expired at"),
        (format!("-token {deleted} {SERVER}"), "was deleted or has expired"),
        (format!("-token {} {SERVER}", &valid[..valid.len() - 1]), "mistyped"),
        (format!("-token {} {SERVER}", valid.replace("client", "server")), "mistyped"),
        (format!("-token {valid} 127.0.1.2"), "from another cluster"),
        (format!("-token {valid} -timeout 1s 127.0.1.3"), "onnection refused"),
        (format!("-token {valid} {valid}"), "in place of an address"),
        (format!("-token-file {valid} {SERVER}"), "needs a path"),
        (format!("-token {valid} -node s1 {SERVER}"), "-prune s1; lictor acl token delete"),
        (format!("-token {valid} -bind 192.0.2.1 {SERVER}"), "an address of this machine"),
        (format!("-token {valid} http://{SERVER}"), "is a URL"),
        (format!("-token {valid} -node planned {SERVER}"), "acl token delete -id"),
        (format!("-token {valid} -node S1 {SERVER}"), "lowercase"),
    ] {
        site.expect_refusal(&arguments, expected);
    }
    assert!(!server.log().contains(&valid[30..50]));

    // The role in the text is only a hint for the command.
    let promoted = JoinCredential { role: JoinRole::Server, ..valid.parse().unwrap() }.to_text();
    fs::write(site.path("token"), format!("\u{feff}{}\r\n", promoted.expose())).unwrap();
    let joined =
        site.enroll("c1", &format!("-token-file token -node c1 127.0.1.2 127.0.1.3 {SERVER}"));
    assert!(joined.status.success(), "{}", text(&joined));
    assert_eq!(site.files("c1"), ["agent-ca.pem", "cluster.json", "data", "local.json"]);
    assert_eq!(site.config("c1")["server"], false);
    let own = site.config("c1")["acl"]["tokens"]["agent"].as_str().unwrap().to_owned();
    for request in ["agent/connect/ca/leaf/web", "operator/join-tokens", "operator/keyring"] {
        let get = format!("curl -s -H 'X-Consul-Token: {own}' http://{SERVER}:8500/v1/{request}");
        assert!(site.machine.stdout(&get).contains("Permission denied"), "{request}");
    }
    // The name is taken although that agent has never run.
    site.expect_refusal(&format!("-token {valid} -node c1 {SERVER}"), "with its own token");

    let datacenter = site.token("-new-datacenter dc2");
    let first = site.enroll("d1", &format!("-token {datacenter} -node d1 {SERVER}"));
    assert!(text(&first).contains("lictor cluster join -token lictor-server-"), "{}", text(&first));
    site.expect_refusal(&format!("-token {datacenter} -node d2 {SERVER}"), "datacenter \"dc2\"");
    let key = |name: &str| fs::read(site.path(name).join("server-ca-key.pem")).unwrap();
    assert_ne!(key("d1"), key("s1"));
}

#[test]
fn interrupted_join_and_missed_key_rotation_end_with_a_running_client() {
    let network = Network::new();
    let site = Site::new(&network);
    let _server = site.create("s1", SERVER);
    let token = site.token("");

    // The server admits the node, and then the command cannot write its first file.
    let obstacle = site.path("c1/agent-ca.pem");
    fs::create_dir_all(&obstacle).unwrap();
    let failed = site.enroll("c1", &format!("-token {token} -node c1 {SERVER}"));
    assert!(text(&failed).contains("writing"), "{}", text(&failed));
    assert!(site.admin("acl token list").contains("Agent c1"));
    fs::remove_dir(obstacle).unwrap();
    let mut client = site.start_joined("c1", "127.0.2.1", &token);
    site.wait_until_ready("127.0.2.1");
    let secret = site.config("c1")["acl"]["tokens"]["agent"].clone();
    client.signal(Signal::SIGTERM);
    client.wait(TIMEOUT);

    let (old, new) = (site.config("s1")["encrypt"].clone(), site.admin("keygen"));
    for step in [format!("-install {new}"), format!("-use {new}"), format!("-remove {old}")] {
        site.admin(&format!("keyring {step}"));
    }
    let _client = site.start_joined("c1", "127.0.2.1", &token);
    site.wait_until_ready("127.0.2.1");
    assert_eq!(site.config("c1")["acl"]["tokens"]["agent"], secret);
    assert_eq!(site.admin("acl token list").matches("Agent c1").count(), 1);
}

#[test]
fn one_token_serves_an_autoscaling_group() {
    let network = Network::new();
    let site = Site::new(&network);
    let _server = site.create("s1", SERVER);
    fs::write(site.path("token"), site.token("")).unwrap();
    // The first instance runs no server.
    let mut ec2 = site.machine.command("python3");
    let _ec2 = Process::start(ec2.args(["-c", EC2_SCRIPT, "127.0.1.9", SERVER]), &site.path("ec2"));
    // With a region, a key and an endpoint, the agent asks no metadata service.
    let entry = "provider=aws tag_key=role tag_value=server region=r access_key_id=ID \
                 secret_access_key=HUSH endpoint=http://127.0.0.1:8700";
    for (name, address) in [("c1", "127.0.2.1"), ("c2", "127.0.2.2")] {
        let flags = format!("-node {name} {} -timeout 2m", site.flags(name, address));
        let client = site.spawn(name, &format!("cluster join {flags} -token-file token '{entry}'"));
        site.wait_until_ready(address);
        assert_eq!(site.config(name)["retry_join"], json!([format!("{SERVER}:8301"), entry]));
        assert!(!client.log().contains("HUSH"), "{}", client.log());
    }
}

#[test]
fn only_one_of_several_machines_gets_a_name() {
    let network = Network::new();
    let site = Site::new(&network);
    let _server = site.create("s1", SERVER);
    let token = site.token("");
    let admitted = thread::scope(|scope| {
        let join = |number: u8| {
            let flags = site.flags(&format!("c{number}"), &format!("127.0.2.{number}"));
            let command =
                format!("consul cluster join -no-start -node same {flags} -token {token} {SERVER}");
            let machine = &site.machine;
            scope.spawn(move || machine.sh(&command).status.success())
        };
        let joins = Vec::from_iter((1..=8).map(join));
        joins.into_iter().map(|it| it.join().unwrap()).filter(|is_admitted| *is_admitted).count()
    });
    assert_eq!(admitted, 1);
}

#[test]
fn two_hundred_agents_join_at_once_without_an_election() {
    let network = Network::alone();
    let mut site = Site::new(&network);
    let mut servers = vec![site.create("s1", SERVER)];
    let token = site.token("-role server");
    for (name, address) in [("s2", "127.0.1.2"), ("s3", "127.0.1.3")] {
        servers.push(site.start_joined(name, address, &token));
        site.wait_until_ready(address);
    }
    // Real clients have their own CPUs, and cannot starve the servers.
    site.launcher = "chrt --idle 0";
    let term =
        || site.admin("info").lines().find(|it| it.trim().starts_with("term")).unwrap().to_owned();
    let (before, token) = (term(), site.token(""));
    let addresses = Vec::from_iter((1..=200).map(|number| (number, format!("127.0.2.{number}"))));
    let join = |(number, address): &(u8, String)| {
        site.start_joined(&format!("c{number}"), address, &token)
    };
    let _clients = Vec::from_iter(addresses.iter().map(join));
    for (_, address) in &addresses {
        site.wait_until_ready(address);
    }
    within(TIMEOUT, "all nodes", || {
        (site.admin("catalog nodes").lines().count() == 204).then_some(())
    });
    assert_eq!(term(), before);
}
