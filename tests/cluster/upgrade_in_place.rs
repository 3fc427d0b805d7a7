//! SIGUSR2 replaces the binaries of agents and proxies without an outage.

use std::{
    fs::{self, Permissions},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
};

use harness::{Machine, Network, binary::binary, wait::eventually};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::{
    federation::{MANAGEMENT_TOKEN, get, put, send_until_accepted, wait_for},
    flow::Flow,
    host::{Host, write_entry, write_intention},
};

/// Starts an agent whose token exists only in memory. Host 1 is the server.
fn start_agent(network: &Network, host: u8) -> Machine {
    let mut machine = network.machine(&format!("node-{host}"), Ipv4Addr::new(10, 0, 0, host));
    let mut config = json!({
        "bind_addr": machine.address(), "retry_join": ["10.0.0.1"],
        "acl": {"enabled": true, "default_policy": "deny", "enable_token_persistence": false},
    });
    if host == 1 {
        config["server"] = json!(true);
        config["bootstrap_expect"] = json!(1);
        config["acl"]["tokens"] = json!({"initial_management": MANAGEMENT_TOKEN});
    }
    machine.write_config("agent.json", &config);
    machine.use_token(MANAGEMENT_TOKEN);
    machine.launch(&[]);
    let token = json!({"Token": MANAGEMENT_TOKEN});
    send_until_accepted(&machine, &Method::PUT, "/v1/agent/token/default", &token);
    machine
}

fn assert_default_token_works(machine: &Machine) {
    let output = machine.sh(&format!("{} kv put written yes", binary("lictor").display()));
    assert!(output.status.success(), "{output:?}");
}

/// Starts `api`, and calls it through the sidecar of `web` and through the gateway `edge`.
fn start_traffic(client: &mut Host) -> [Flow; 2] {
    write_intention(&client.machine, "*", "api", "allow");
    let listener = json!({"Port": 9002, "Protocol": "tcp", "Services": [{"Name": "api"}]});
    let entry = json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]});
    write_entry(&client.machine, &entry);
    client.start_application(8080, "api");
    let checks = json!([
        {"CheckID": "tcp", "TCP": "127.0.0.1:8080", "Interval": "1s"},
        {"CheckID": "http", "HTTP": "http://127.0.0.1:8080/", "Interval": "1s"},
        {"CheckID": "ttl", "TTL": "1h"},
        {"CheckID": "alias", "AliasService": "web"},
    ]);
    let api = json!({"Name": "api", "Port": 8080, "Checks": checks});
    client.start_sidecar(api, &json!({}), MANAGEMENT_TOKEN);
    client.machine.put("/v1/agent/check/pass/ttl", "");
    let proxy = json!({"Upstreams": [{"DestinationName": "api", "LocalBindPort": 9001}]});
    client.start_sidecar(json!({"Name": "web", "Port": 8081}), &proxy, MANAGEMENT_TOKEN);
    let flags = "-gateway ingress -register -service edge -address 127.0.0.1:9003";
    client.start_proxy("edge", MANAGEMENT_TOKEN, flags);
    [9001, 9002].map(|port| Flow::start(&client.machine, port, &["api"]))
}

/// Kills the processes in a network namespace on drop. The new proxies and the lock's child are not
/// children of the test.
struct Descendants(String);

impl Drop for Descendants {
    fn drop(&mut self) {
        let script = "ip netns pids \"$0\" | grep -vx $PPID | xargs -r kill -KILL";
        Command::new("sh").args(["-c", script, &self.0]).output().ok();
    }
}

fn has_exited(pid: &str) -> bool {
    fs::read_link(format!("/proc/{pid}/exe")).is_err()
}

#[test]
fn upgrade_under_load_keeps_calls_checks_and_locks() {
    let network = Network::new();
    let mut server = start_agent(&network, 1);
    let mut client = Host::new(start_agent(&network, 2));
    let _descendants = Descendants(client.machine.namespace().name().to_owned());
    let [sidecar, gateway] = start_traffic(&mut client);
    // This session ends if one of its checks is critical or missing, however briefly.
    let session = json!({"Checks": ["serfHealth", "tcp", "http", "ttl", "alias"]});
    wait_for("a session", || put(&client.machine, "/v1/session/create", &session));
    client.spawn("lock", "consul lock job 'echo $$ > child; exec sleep 300'");
    let child = eventually("the lock's child", || {
        Some(client.machine.stdout("cat child")).filter(|pid| !pid.is_empty())
    });
    let locks = |server: &Machine| -> [Value; 2] {
        ["/v1/session/list", "/v1/kv/job/.lock"].map(|path| wait_for(path, || get(server, path)))
    };
    let before = locks(&server);

    server.upgrade();
    wait_for("a leader", || put(&client.machine, "/v1/kv/ready", &json!(true)));
    let write = "consul kv put load yes >/dev/null";
    client.spawn("writer", &format!("sh -c 'while {write}; do :; done; echo failed'"));
    client.machine.upgrade();
    for name in ["api", "web", "edge"] {
        let proxy = client.process(name);
        proxy.signal(Signal::SIGUSR2);
        eventually("the old proxy to exit", || has_exited(&proxy.id().to_string()).then_some(()));
    }

    assert!(!client.machine.log().contains("did not end in time"));
    sidecar.assert_no_failures("the upgrade");
    gateway.assert_no_failures("the upgrade");
    assert_eq!(client.process("writer").log(), "");
    assert_default_token_works(&client.machine);
    assert_eq!(locks(&server), before);
    assert!(!has_exited(&child), "{}", client.process("lock").log());
}

#[test]
fn blocking_queries_get_the_current_data_at_an_upgrade() {
    let network = Network::new();
    let mut hosts = [1, 2].map(|host| Host::new(start_agent(&network, host)));
    wait_for("a key", || put(&hosts[1].machine, "/v1/kv/held", &json!(true)));
    let paths = [
        ("kv", "kv/held?consistent&"),
        ("health", "health/service/consul?"),
        ("cached", "catalog/services?cached&"),
    ];
    for host in hosts.iter_mut().rev() {
        for (name, path) in paths {
            let url = format!("http://127.0.0.1:8500/v1/{path}index=999999");
            host.spawn(name, &format!("curl --noproxy '*' -sv -o /dev/null '{url}'"));
            host.wait_for_output(&format!("grep -c '^> GET' {name}.log"), "1");
        }
        host.machine.upgrade();
        for (name, _) in paths {
            host.wait_for_output(&format!("grep -c '^< HTTP' {name}.log"), "1");
            host.assert_output(
                &format!("grep -o '^< HTTP/1.1 ...' {name}.log"),
                "< HTTP/1.1 200",
                1,
            );
        }
    }
}

fn assert_upgrade_fails(machine: &Machine, message: &str) {
    let start = machine.log().len();
    machine.signal(Signal::SIGUSR2);
    eventually(message, || machine.log()[start..].contains(message).then_some(()));
    wait_for("a write", || put(machine, "/v1/kv/ready", &json!(true)));
    assert_default_token_works(machine);
}

#[test]
fn broken_binary_or_configuration_leaves_old_agent_serving() {
    let network = Network::new();
    let mut machine = start_agent(&network, 1);
    for (config, message) in [
        (json!({"ports": "none"}), "did not pass its check"),
        (json!({"client_addr": "10.0.0.99"}), "listening on 10.0.0.99"),
    ] {
        machine.write_config("broken.json", &config);
        assert_upgrade_fails(&machine, message);
    }
    machine.write_config("broken.json", &json!({}));

    let lictor = binary("lictor").display().to_string();
    for (case, message) in [
        ("*-check-upgrade) exit 0", "did not pass its check"),
        ("*-check-upgrade) kill -KILL $$", "did not pass its check"),
        ("*-check-upgrade) ln -sf /bin/true bin/consul", "has changed since its check"),
        // The script passes the check, but is gone before the exec.
        ("*-check-upgrade) rm bin/consul", "returning to the old binary"),
    ] {
        let path = machine.dir().join("new");
        let script = format!("#!/bin/sh\ncase \"$*\" in {case} ;; esac\nexec {lictor} \"$@\"\n");
        fs::write(&path, script).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o755)).unwrap();
        machine.install(&path);
        assert_upgrade_fails(&machine, message);
    }
    machine.install(Path::new(&lictor));
    machine.upgrade();
}

#[test]
fn agent_without_data_directory_refuses_upgrade() {
    let network = Network::new();
    let mut machine = network.machine("dev", Ipv4Addr::new(10, 0, 0, 1));
    machine.launch_exactly(&["-dev"]);
    machine.wait_for_http();
    assert_upgrade_fails(&machine, "has no data directory");
}
