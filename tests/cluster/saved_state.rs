//! Proxies restart while the only server is down.

use std::{collections::BTreeMap, net::Ipv4Addr};

use harness::{Machine, Network, tools, wait::eventually};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::{
    federation::{MANAGEMENT_TOKEN, send_until_accepted},
    host::{Host, NO_RESPONSE, call_upstream, create_token, write_entry, write_intention},
};

/// The local ports at which callers reach `api`, and the external service `legacy`.
const WEB: u16 = 9001;
const GUEST: u16 = 9002;
const EDGE: u16 = 9003;
const LEGACY: u16 = 9004;

struct Mesh {
    commands: BTreeMap<&'static str, String>,
    token: String,
    client: Host,
    server: Machine,
    _network: Network,
}

impl Mesh {
    /// `sidecar` is the command of the three sidecars. All proxies get `environment`.
    fn start(down_policy: &str, environment: &str, sidecar: &str) -> Self {
        let network = Network::new();
        let [server, client] = [1, 2].map(|host| start_agent(&network, host, down_policy));
        let token = create_token(&server, &["api", "web", "guest", "edge", "egress", "legacy"]);
        configure(&client);
        let mut client = Host::new(client);
        client.start_application(8080, "hello");
        let commands =
            ["api", "web", "guest"].map(|name| (name, format!("{sidecar} -sidecar-for {name}")));
        let gateways = [("edge", "ingress", 8443), ("egress", "terminating", 8444)].map(
            |(name, kind, port)| {
                (name, format!("proxy -gateway {kind} -register -service {name} -address :{port}"))
            },
        );
        let commands = commands.into_iter().chain(gateways);
        let commands = commands
            .map(|(name, it)| (name, format!("{environment} consul connect {it}")))
            .collect();
        let mut mesh = Self { commands, token, client, server, _network: network };
        mesh.for_each_proxy(Self::start_proxy);
        for port in [WEB, GUEST, EDGE, LEGACY] {
            mesh.wait_for_call(port, "hello");
        }
        mesh
    }

    fn for_each_proxy(&mut self, visit: fn(&mut Self, &str)) {
        self.commands.clone().into_keys().for_each(|name| visit(self, name));
    }

    fn start_proxy(&mut self, name: &str) {
        self.client
            .spawn(name, &format!("env CONSUL_HTTP_TOKEN={} {}", self.token, self.commands[name]));
    }

    fn restart_proxy(&mut self, name: &str) {
        self.client.kill(name);
        self.start_proxy(name);
    }

    fn wait_for_call(&self, port: u16, expected: &str) {
        self.client.wait_for_output(&call_upstream(port, "/"), expected);
    }

    fn wait_for_log(&self, name: &str, text: &str) {
        eventually(text, || self.client.process(name).log().contains(text).then_some(()));
    }

    fn deny_guest_and_kill_server(&mut self) {
        write_intention(&self.server, "guest", "api", "deny");
        self.wait_for_call(GUEST, NO_RESPONSE);
        self.server.kill();
    }

    fn assert_only_guest_is_denied(&self) {
        [WEB, EDGE, LEGACY].into_iter().for_each(|port| self.wait_for_call(port, "hello"));
        self.client.wait_for_output(&format!("ss -Hltn sport = {GUEST} | head -1 | wc -l"), "1");
        self.client.assert_output(&call_upstream(GUEST, "/"), NO_RESPONSE, 3);
    }

    fn assert_updates_resume(&mut self) {
        self.server.restart();
        write_intention(&self.server, "guest", "api", "allow");
        self.wait_for_call(GUEST, "hello");
    }
}

/// Host 1 is the server.
fn start_agent(network: &Network, host: u8, down_policy: &str) -> Machine {
    let mut machine = network.machine(&format!("node-{host}"), Ipv4Addr::new(10, 0, 0, host));
    let mut config = json!({
        "bind_addr": machine.address(), "retry_join": ["10.0.0.1"], "retry_interval": "1s",
        "acl": {
            "enabled": true, "default_policy": "deny", "down_policy": down_policy,
            "tokens": {"agent": MANAGEMENT_TOKEN},
        },
    });
    if host == 1 {
        (config["server"], config["bootstrap_expect"]) = (json!(true), json!(1));
        config["acl"]["tokens"]["initial_management"] = json!(MANAGEMENT_TOKEN);
        // The agents have no TLS, and Envoy gets its key from the server.
        config["security"] = json!({"allow_plaintext": true});
    }
    machine.write_config("agent.json", &config);
    machine.use_token(MANAGEMENT_TOKEN);
    machine.launch(&[]);
    machine
}

fn configure(agent: &Machine) {
    write_intention(agent, "*", "*", "allow");
    let listener = json!({"Port": EDGE, "Protocol": "tcp", "Services": [{"Name": "api"}]});
    write_entry(
        agent,
        &json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]}),
    );
    write_entry(
        agent,
        &json!({"Kind": "terminating-gateway", "Name": "egress", "Services": [{"Name": "legacy"}]}),
    );
    let register = |service: Value| {
        send_until_accepted(agent, &Method::PUT, "/v1/agent/service/register", &service)
    };
    register(json!({"Name": "legacy", "Address": "127.0.0.1", "Port": 8080}));
    for (name, upstreams) in [
        ("api", &[][..]),
        ("web", &[("api", WEB), ("legacy", LEGACY)]),
        ("guest", &[("api", GUEST)]),
    ] {
        let upstreams = upstreams
            .iter()
            .map(|(name, port)| json!({"DestinationName": name, "LocalBindPort": port}));
        let proxy = json!({"Upstreams": Value::from_iter(upstreams)});
        let sidecar = json!({"Check": {"TTL": "1h", "Status": "passing"}, "Proxy": proxy});
        register(json!({"Name": name, "Port": 8080, "Connect": {"SidecarService": sidecar}}));
    }
}

#[test]
fn agent_restarts_envoys_and_gateways_also_after_its_own_restart() {
    let envoy =
        format!("envoy -envoy-binary '{}' -admin-bind 127.0.0.1:0", tools::envoy().display());
    let mut mesh = Mesh::start("extend-cache", "", &envoy);
    mesh.client.machine.upgrade();
    // Each caller shows that it has reconnected, by following a new route and the old one again.
    let resolver =
        |redirect: Value| json!({"Kind": "service-resolver", "Name": "api", "Redirect": redirect});
    for (redirect, expected) in [(json!({"Service": "none"}), NO_RESPONSE), (Value::Null, "hello")]
    {
        write_entry(&mesh.server, &resolver(redirect));
        [WEB, GUEST, EDGE].into_iter().for_each(|port| mesh.wait_for_call(port, expected));
    }
    mesh.client.wait_for_output("grep -c -m 2 'configuration stream open' egress.log", "2");
    mesh.deny_guest_and_kill_server();
    mesh.for_each_proxy(Mesh::restart_proxy);
    mesh.assert_only_guest_is_denied();
    mesh.assert_updates_resume();
}

#[test]
fn state_directory_survives_a_reboot_until_the_token_is_rejected() {
    let mut mesh = Mesh::start("extend-cache", "STATE_DIRECTORY=$PWD/state", "proxy");
    // Endpoints are saved with a delay.
    let saved = "grep -l svc/api state/*.state | wc -l; grep -l svc/legacy state/*.state | wc -l";
    mesh.client.wait_for_output(saved, "4\n2");
    mesh.deny_guest_and_kill_server();
    mesh.client.assert_output("find state -name '*.lease' | wc -l", "5", 1);
    mesh.for_each_proxy(|mesh, name| mesh.client.process(name).signal(Signal::SIGTERM));
    mesh.client.wait_for_output("find state -name '*.lease'", "");
    mesh.client.machine.kill();
    mesh.for_each_proxy(Mesh::restart_proxy);
    mesh.client.machine.relaunch();
    mesh.assert_only_guest_is_denied();

    let token = std::mem::replace(&mut mesh.token, "other".to_owned());
    mesh.restart_proxy("web");
    mesh.wait_for_log("web", "it belongs to another proxy or token");
    mesh.token = token;
    mesh.client.machine.stdout("echo earlier | tee state/*web*.lease");
    mesh.restart_proxy("web");
    mesh.wait_for_log("web", "a reboot without a clean stop");
    mesh.client.machine.stdout("truncate -s -1 state/*web*.state");
    mesh.restart_proxy("web");
    mesh.wait_for_log("web", "it is damaged");
    mesh.client.assert_output(&call_upstream(WEB, "/"), NO_RESPONSE, 1);

    mesh.assert_updates_resume();
    mesh.wait_for_call(WEB, "hello");
    // A directory takes the name of the temporary file.
    mesh.client.machine.stdout("mkdir $(ls state/*api*.lock | sed s/lock$/state.new/)");
    write_intention(&mesh.server, "guest", "api", "deny");
    mesh.client.wait_for_output(
        &format!("consul doctor -token {MANAGEMENT_TOKEN} | grep -m1 -o 'cannot save its state'"),
        "cannot save its state",
    );
    mesh.client.assert_output("find state -name '*api*.state'", "", 1);
    let accessor = format!(
        "consul acl token read -self -token {} | awk '/^AccessorID/ {{print $2}}'",
        mesh.token
    );
    mesh.server
        .stdout(&format!("consul acl token delete -token {MANAGEMENT_TOKEN} -id $({accessor})"));
    mesh.client.wait_for_output("find state -name '*.state'", "");
}

#[test]
fn stalled_disk_does_not_revive_an_allow() {
    let mut mesh = Mesh::start("extend-cache", "STATE_DIRECTORY=$PWD/state", "proxy");
    // Each write first reads this file, and blocks on a pipe.
    let lease = "$(ls state/*api*.lock | sed s/lock$/lease/)";
    mesh.client.wait_for_output("ls state/*api*.state | wc -l", "1");
    mesh.client.machine.stdout(&format!("cp {lease} kept && mkfifo pipe && mv pipe {lease}"));
    mesh.deny_guest_and_kill_server();
    mesh.client.machine.kill();
    mesh.client.kill("api");
    mesh.client.machine.stdout(&format!("mv kept {lease}"));
    mesh.start_proxy("api");
    mesh.wait_for_log("api", "it may be outdated");
    mesh.client.assert_output(&call_upstream(GUEST, "/"), NO_RESPONSE, 1);
}

#[test]
fn down_policy_deny_saves_nothing() {
    let mut mesh = Mesh::start("deny", "STATE_DIRECTORY=$PWD/state", "proxy");
    mesh.server.kill();
    mesh.client.assert_output("find state -name '*.state'", "", 1);
    mesh.commands.insert("web", "consul connect proxy -proxy-id web-sidecar-proxy".to_owned());
    mesh.restart_proxy("web");
    mesh.wait_for_log("web", "acl.down_policy forbids it");
    mesh.client.assert_output(&call_upstream(WEB, "/"), NO_RESPONSE, 1);
}
