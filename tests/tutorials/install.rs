//! Installation, DNS behind other resolvers, reloads and script checks.

use std::{
    fs,
    os::unix::{fs::PermissionsExt, net::UnixDatagram},
    path::Path,
    process::Command,
    time::Duration,
};

use harness::{Agent, Process, binary::binary, eventually, ports, tools};
use nix::sys::signal::Signal;
use serde_json::json;

use crate::{Web, in_scratch, soon, text};

#[test]
#[ignore = "needs unshare and user namespaces"]
fn binary_runs_without_other_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = in_scratch(dir.path(), &["version"]);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
    assert!(text(&output).starts_with("Consul v"), "{}", text(&output));
}

#[test]
#[ignore = "needs python3 and unzip"]
fn binaries_from_release_zip_run_anywhere() {
    tools::require(&["python3", "unzip"]);
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/zip.sh"))
        .arg(dir.path())
        .env("LICTOR_BIN_DIR", binary("lictor").parent().unwrap())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text(&output));
    for (name, first_line) in [("consul", "Consul v"), ("lictor", "lictor v")] {
        let bin = dir.path().join(format!("bin-of-{name}"));
        fs::create_dir(&bin).unwrap();
        let steps = "unzip -qo lictor_*.zip && mv $NAME $BIN/ && cd / && $NAME version";
        let output = Command::new("sh")
            .args(["-c", steps])
            .current_dir(&dir)
            .env("PATH", format!("{}:{}", bin.display(), std::env::var("PATH").unwrap()))
            .env("NAME", name)
            .env("BIN", &bin)
            .output()
            .unwrap();
        assert!(text(&output).starts_with(first_line), "{name}: {}", text(&output));
    }
    let sidecar =
        Command::new(dir.path().join("lictor-sidecar")).arg("--version").output().unwrap();
    assert!(text(&sidecar).starts_with("lictor-sidecar "), "{}", text(&sidecar));
}

#[test]
#[ignore = "needs dig"]
fn node_lookup_is_authoritative_without_recursion() {
    let agent = Agent::dev(json!({}));
    let answer = agent.dig(&["node1.node.consul"]);
    assert!(answer.contains("status: NOERROR"), "{answer}");
    assert!(answer.contains("flags: qr aa rd;"), "{answer}");
    assert!(answer.contains("recursion requested but not available"), "{answer}");
    assert!(answer.contains("node1.node.consul.\t0\tIN\tA\t127.0.0.1"), "{answer}");
}

#[test]
#[ignore = "needs unbound and dig"]
fn unbound_forwards_to_agent() {
    tools::require(&["unbound"]);
    let agent = Agent::dev(json!({}));
    let port = ports::free();
    let config = agent.dir().join("unbound.conf");
    fs::write(
        &config,
        format!(
            "server:\n interface: 127.0.0.1@{port}\n port: {port}\n do-daemonize: no\n username: \"\"\n chroot: \"\"\n \
             pidfile: \"\"\n directory: \"{dir}\"\n use-syslog: no\n do-not-query-localhost: no\n \
             domain-insecure: \"consul\"\n module-config: \"iterator\"\n do-ip6: no\n \
             root-hints: \"\"\n\
             remote-control:\n control-enable: no\n\
             stub-zone:\n name: \"node.consul.\"\n stub-addr: 127.0.0.1@{dns}\n",
            dir = agent.dir().display(),
            dns = agent.ports.dns,
        ),
    )
    .unwrap();
    let log = agent.dir().join("unbound.log");
    let _unbound = Process::start(Command::new("unbound").arg("-c").arg(&config), &log);
    let port = port.to_string();
    eventually("the answer through unbound", || {
        let answer = tools::stdout(
            "dig",
            &["@127.0.0.1", "-p", &port, "+tries=1", "+time=1", "+short", "node1.node.consul"],
        );
        (answer == "127.0.0.1").then_some(())
    });
}

#[test]
#[ignore = "needs dnsmasq and dig"]
fn dnsmasq_forwards_only_consul_domain() {
    tools::require(&["dnsmasq"]);
    let agent = Agent::dev(json!({"node_name": "front.workshop.example"}));
    let start = |settings: &str| {
        let port = ports::free();
        let config = agent.dir().join(format!("dnsmasq-{port}.conf"));
        let common = "listen-address=127.0.0.1\nbind-interfaces\nno-resolv\nno-hosts\n";
        fs::write(&config, format!("port={port}\n{common}{settings}\n")).unwrap();
        let mut command = Command::new("dnsmasq");
        command.arg("--no-daemon").arg("-C").arg(&config);
        (port, Process::start(&mut command, &config.with_extension("log")))
    };
    let (usual, _resolver) = start("address=/www.workshop.example/192.0.2.80");
    let consul = format!("server=/consul/127.0.0.1#{}", agent.ports.dns);
    let (port, _dnsmasq) = start(&format!("server=127.0.0.1#{usual}\n{consul}"));
    let port = port.to_string();
    for (name, address) in [
        ("front.workshop.example.node.consul", "127.0.0.1"),
        ("www.workshop.example", "192.0.2.80"),
    ] {
        let question = ["@127.0.0.1", "-p", &port, "+tries=1", "+time=1", "+short", name];
        eventually(name, || (tools::stdout("dig", &question) == address).then_some(()));
    }
}

#[test]
fn catalog_node_has_addresses_and_indexes() {
    let agent = Agent::dev(json!({}));
    let nodes = eventually("the agent's own node", || {
        let nodes = agent.get_json("/v1/catalog/nodes");
        (nodes.as_array().unwrap().len() == 1).then_some(nodes)
    });
    let node = &nodes[0];
    assert_eq!(node["Node"], "node1");
    assert_eq!(node["TaggedAddresses"]["wan"], "127.0.0.1");
    assert!(node["CreateIndex"].as_u64().unwrap() > 0 && node["ModifyIndex"].as_u64().unwrap() > 0);
}

#[test]
#[ignore = "needs root and dig"]
fn dns_listens_on_port_53() {
    tools::require_root();
    let _agent = Agent::dev(json!({"addresses": {"dns": "127.53.0.8"}, "ports": {"dns": 53}}));
    for extra in [&[][..], &["+tcp"][..]] {
        let mut arguments = vec!["@127.53.0.8", "+short", "node1.node.consul"];
        arguments.extend_from_slice(extra);
        assert_eq!(tools::stdout("dig", &arguments), "127.0.0.1", "{extra:?}");
    }
}

#[test]
#[ignore = "needs root and setpriv"]
fn unprivileged_bind_to_port_53_reports_address() {
    tools::require_root();
    let dir = tempfile::tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    let copy = dir.path().join("lictor");
    fs::copy(binary("lictor"), &copy).unwrap();
    let http = format!("-http-port={}", ports::free());
    let output = Command::new("setpriv")
        .args([
            "--reuid=65534",
            "--regid=65534",
            "--clear-groups",
            "--bounding-set=-all",
            "--inh-caps=-all",
        ])
        .arg(&copy)
        .args([
            "agent",
            "-dev",
            "-client=127.53.0.9",
            "-dns-port=53",
            "-grpc-port=-1",
            "-grpc-tls-port=-1",
            &http,
        ])
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    assert!(
        text(&output).contains("127.53.0.9:53") && text(&output).contains("permission denied"),
        "{}",
        text(&output)
    );
}

/// Returns the tutorial's `web.json`, with a script check that fetches `url` with curl.
pub(crate) fn web_json(url: &str) -> serde_json::Value {
    json!({"service": {"name": "web", "port": 80, "tags": ["nginx"],
        "check": {"script": format!("curl -sf {url} >/dev/null"), "interval": "1s"}}})
}

#[test]
fn reload_registers_new_service_file() {
    let agent = Agent::dev(json!({"enable_local_script_checks": true}));
    agent.write_config("web.json", &web_json("http://127.0.0.1:1/"));
    assert_eq!(agent.cli_stdout(&["reload"]), "Configuration reload triggered");
    let check =
        eventually("the check of web", || agent.get_json("/v1/health/checks/web").get(0).cloned());
    assert_eq!(
        (check["CheckID"].as_str(), check["Name"].as_str()),
        (Some("service:web"), Some("Service 'web' check"))
    );
}

#[test]
fn reload_warns_about_settings_that_need_restart() {
    let agent = Agent::dev(json!({}));
    agent.write_config("more.json", &json!({"log_json": true, "service": {"name": "cart"}}));
    let output = agent.cli(&["reload"]);
    assert!(output.status.success(), "{}", text(&output));
    assert!(text(&output).contains("not applied: log_json. Restart"), "{}", text(&output));
    assert!(agent.get_json("/v1/agent/services").get("cart").is_some());
    eventually("the warning in the log", || {
        agent.process.log().contains("restart the agent to apply them: keys=log_json").then_some(())
    });

    agent.write_config("more.json", &json!(["not an object"]));
    assert!(!agent.cli(&["reload"]).status.success());
    assert!(agent.get_json("/v1/agent/services").get("cart").is_some());
}

#[test]
fn rejected_script_check_names_the_setting() {
    let agent = Agent::dev(json!({}));
    agent.write_config("web.json", &web_json("http://127.0.0.1:1/"));
    let output = agent.cli(&["reload"]);
    assert!(!output.status.success());
    assert!(text(&output).contains("enable_local_script_checks"), "{}", text(&output));
    assert_eq!(agent.get("/v1/health/checks/web"), "[]", "nothing is half-registered");
}

#[test]
#[ignore = "needs curl and dig"]
fn dns_follows_script_check_status() {
    tools::require(&["curl"]);
    let agent = Agent::dev(json!({"enable_local_script_checks": true}));
    let mut web = Web::start(agent.dir(), "web", &[]);
    agent.write_config("web.json", &web_json(&web.url()));
    agent.cli_stdout(&["reload"]);
    agent.wait_for_passing("web", 1);
    let answer = agent.dig(&["web.service.consul"]);
    assert!(answer.contains("web.service.consul.\t0\tIN\tA\t127.0.0.1"), "{answer}");
    let answer = agent.dig(&["web.service.consul", "SRV"]);
    assert!(answer.contains("IN\tSRV\t1 1 80 node1.node.dc1.consul."), "{answer}");
    web.stop();
    soon("NXDOMAIN", || agent.dig(&["web.service.consul"]).contains("status: NXDOMAIN"));
    web.restart();
    soon("both answers", || {
        agent.dig(&["+short", "web.service.consul"]) == "127.0.0.1"
            && agent.dig(&["+short", "web.service.consul", "SRV"]).starts_with("1 1 80 ")
    });
}

#[test]
fn notifies_systemd_of_start_ready_and_stop() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let manager = UnixDatagram::bind(&path).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let port = |name: &str| format!("-{name}-port={}", ports::free());
    let mut command = Command::new(binary("lictor"));
    command.args(["agent", "-dev", "-grpc-port=-1", "-grpc-tls-port=-1"]);
    command.args(["http", "dns", "server", "serf-lan", "serf-wan"].map(port));
    let agent = Process::start(command.env("NOTIFY_SOCKET", &path), &dir.path().join("log"));
    let receive = || {
        let mut message = [0; 256];
        let length = manager.recv(&mut message).unwrap_or_else(|_| panic!("{}", agent.log()));
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    let first = receive();
    assert!(first.starts_with("EXTEND_TIMEOUT_USEC="), "{first}");
    // On a busy host, the agent extends the timeout more than once.
    let next = std::iter::repeat_with(receive).find(|message| *message != first);
    assert_eq!(next.as_deref(), Some("READY=1\n"));
    assert!(receive().starts_with("STATUS=Started"));
    agent.signal(Signal::SIGTERM);
    assert_eq!(receive(), "STOPPING=1\n");
}
