//! Injects faults into real agents and checks the output of `lictor explain` and `lictor doctor`.
//!
//! Both commands must name the cause of each fault. Their exit code distinguishes a broken setup
//! from an inconclusive check. The faults are the ones that users report most often:
//!
//! - Mesh: a misspelled service or upstream, a missing, stopped or misconfigured sidecar, a stopped
//!   application, a critical check, maintenance mode, a dead node, a duplicate registration, a deny
//!   intention, a wrong datacenter.
//! - Agent: a wrong address or scheme, a port taken by another program, a hanging agent, clock
//!   skew, an expiring certificate, disabled DNS, an unknown or underprivileged token.
//! - Servers: a full disk, a lost server, a lost quorum.
//! - Joining: a wrong or missing gossip key, a wrong datacenter, a node name conflict, an
//!   unreachable join or advertise address, too few servers to bootstrap.
//! - Agent and DNS tokens that lack permissions.
//! - A system resolver that does not forward to the agent.
//! - Config entries that are stored but not applied.
//!
//! `routing/diagnosis.rs` has the faults that need HTTP traffic.
//!
//! The commands' two-second limit without a leader is not tested here, because the result would
//! depend on the host's load. A compile-time assertion on the sum of their timeouts enforces it.

use std::{
    fs,
    io::Write as _,
    net::{Ipv4Addr, TcpListener, TcpStream},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use harness::{
    Agent, Process, binary::binary, eventually, fetch, ports, tools, wait::pause, within,
};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::{Web, require_user_namespaces, text};

/// Secret of the initial management token.
const MANAGEMENT_TOKEN: &str = "11111111-1111-4111-8111-111111111111";
/// Gossip encryption keys.
const GOSSIP_KEYS: [&str; 2] = ["AAAAAAAAAAAAAAAAAAAAAA==", "AQEBAQEBAQEBAQEBAQEBAQ=="];
/// How long to retry a command. An agent may still be starting, and on a busy host responses can
/// exceed the commands' one-second timeout.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// Retries `command` against the agent at `address` until it exits with `code` and prints
/// `expected`.
#[track_caller]
fn expect_output(address: &str, command: &str, code: i32, expected: &str) {
    let (program, deadline) = (binary("lictor"), Instant::now() + RETRY_TIMEOUT);
    loop {
        let output = Command::new(&program)
            .args(command.split(' '))
            .env("CONSUL_HTTP_ADDR", address)
            .output()
            .unwrap();
        let printed = format!("{:?}\n{}", output.status.code(), text(&output));
        if output.status.code() == Some(code) && printed.contains(expected) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "{command}: expected {code} with {expected:?}, not {printed}"
        );
        pause(Duration::from_millis(100));
    }
}

/// Returns the loopback address with `port`.
fn local(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Registers a service on its own node, with one check and a sidecar at `port`. The sidecar's
/// upstream is `godo`, a misspelling of `good`.
fn register_with_sidecar(agent: &Agent, name: &str, port: u16, check: &Value) {
    let (node, sidecar) = (format!("{name}-node"), format!("{name}-sidecar-proxy"));
    let proxy = json!({
        "DestinationServiceName": name, "DestinationServiceID": name,
        "Upstreams": [{ "DestinationName": "godo", "LocalBindPort": 5000 }],
    });
    for service in [
        json!({ "ID": name, "Service": name, "Port": 80 }),
        json!({
            "Kind": "connect-proxy", "ID": sidecar, "Service": sidecar, "Port": port,
            "Proxy": proxy,
        }),
    ] {
        register(agent, &node, &service, check);
    }
}

fn register(agent: &Agent, node: &str, service: &Value, check: &Value) {
    let row = json!({ "Node": node, "Address": "127.0.0.1", "Service": service, "Check": check });
    assert_eq!(agent.put("/v1/catalog/register", &row.to_string()), "true", "{row}");
}

/// Starts a sidecar and waits until it is ready.
fn start_sidecar(agent: &Agent, name: &str, admin: u16, flags: &[String]) -> Process {
    let mut command = Command::new(binary("lictor"));
    command.args(["connect", "proxy", "-service", name, "-admin-bind", &local(admin)]).args(flags);
    command.env("CONSUL_HTTP_ADDR", local(agent.ports.http));
    let process = Process::start(&mut command, &agent.dir().join(format!("{name}.log")));
    let url = format!("http://{}/ready", local(admin));
    eventually("the sidecar", || (fetch::get(&url) == "ready").then_some(()));
    process
}

#[test]
fn explain_reports_why_connection_fails() {
    let agent = Agent::dev(json!({ "default_intention_policy": "deny" }));
    let other_cluster = Agent::dev(json!({}));
    let at = local(agent.ports.http);
    let passing = json!({ "CheckID": "fine", "Name": "fine", "Status": "passing" });
    let [good, foreign, closed, admin, upstream] = [(); 5].map(|()| ports::free());
    let listen = |port: u16| vec!["-listen".to_owned(), local(port)];
    let flags = [listen(good), vec!["-service-addr".to_owned(), local(closed)]].concat();
    let _good = start_sidecar(&agent, "good", admin, &flags);
    let _foreign = start_sidecar(&other_cluster, "foreign", ports::free(), &listen(foreign));
    let flags = ["-upstream".to_owned(), format!("good:{upstream}")];
    let _web = start_sidecar(&agent, "web", ports::free(), &flags);

    let critical = |id: &str, output: &str| json!({ "CheckID": id, "Name": id, "Status": "critical", "Output": output });
    for (name, port, check) in [
        ("good", good, &passing),
        ("foreign", foreign, &passing),
        ("stopped", closed, &passing),
        ("misplaced", agent.ports.http, &passing),
        ("sick", closed, &critical("disk", "disk on fire")),
        ("lost", closed, &critical("serfHealth", "Agent not live or unreachable")),
        ("resting", closed, &critical("_node_maintenance", "")),
        ("twin", good, &passing),
        ("refused", good, &passing),
        ("walled", good, &passing),
        ("forgotten", good, &passing),
    ] {
        register_with_sidecar(&agent, name, port, check);
    }
    let twin = json!({ "ID": "twin", "Service": "twin", "Port": 80 });
    register(&agent, "old-node", &twin, &passing);
    register(&agent, "bare-node", &json!({ "ID": "bare", "Service": "bare" }), &passing);
    for name in ["good", "foreign", "stopped", "misplaced", "sick", "lost", "twin"] {
        agent.cli_stdout(&["intention", "create", "web", name]);
    }
    agent.cli_stdout(&["intention", "create", "-deny", "web", "refused"]);
    agent.cli_stdout(&["intention", "create", "-deny", "*", "walled"]);

    for (destination, code, expected) in [
        ("good", 0, "The mesh allows web to call good"),
        ("GOOD", 0, "GOOD (as good) runs on good-node"),
        ("godo", 1, "no service godo is registered; did you mean good?"),
        ("bare", 1, "bare is registered without a sidecar"),
        ("sick", 1, "is critical: disk on fire"),
        ("lost", 1, "the agent of node lost-node is dead or unreachable"),
        ("resting", 1, "end the maintenance on resting-node: lictor maint -disable"),
        ("stopped", 1, &format!("nothing listens at {}", local(closed))),
        ("misplaced", 1, &format!("the listener at {at} is not a sidecar")),
        ("foreign", 1, "was issued by another cluster"),
        ("twin", 1, "twin at 127.0.0.1:80 is registered twice"),
        ("refused", 1, "the intention web => refused (exact match, precedence 9) denies it"),
        ("walled", 1, "the intention * => walled (any source, precedence 8) denies it"),
        ("forgotten", 1, "no intention matches, and the default denies it"),
    ] {
        expect_output(&at, &format!("explain web {destination}"), code, expected);
    }
    expect_output(&at, "explain -datacenter dc9 web good", 2, "knows no server of that datacenter");
    agent.cli_stdout(&["intention", "create", "twin", "good"]);
    let port = ports::free();
    let _twin = start_sidecar(&agent, "twin", ports::free(), &["-listen".to_owned(), local(port)]);
    register_with_sidecar(&agent, "twin", port, &passing);
    expect_output(
        &at,
        "explain twin good",
        0,
        "upstream for good; found one for unknown service godo",
    );

    // The application behind the sidecar is not listening.
    let failures = format!("http://{}/failures", local(admin));
    eventually("a connection that fails", || {
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, upstream)));
        fetch::get(&failures).contains("dial_failed").then_some(())
    });
    let asked = format!("explain -sidecar {} web good", local(admin));
    let failed = format!("failed: dial_failed: dialing {}: Connection refused\n", local(closed));
    expect_output(&at, &asked, 1, &failed);
}

#[test]
fn explain_and_intention_check_evaluate_http_requests() {
    let agent = Agent::dev(json!({}));
    let at = local(agent.ports.http);
    let passing = json!({ "CheckID": "fine", "Name": "fine", "Status": "passing" });
    let port = ports::free();
    let _backend =
        start_sidecar(&agent, "backend", ports::free(), &["-listen".to_owned(), local(port)]);
    register_with_sidecar(&agent, "backend", port, &passing);
    let route = json!({
        "Match": { "HTTP": { "PathPrefix": "/v2/" } }, "Destination": { "PrefixRewrite": "/" },
    });
    let deny = json!({ "Action": "deny", "HTTP": { "PathPrefix": "/admin", "Methods": ["POST"] } });
    for entry in [
        json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }),
        json!({ "Kind": "service-resolver", "Name": "api", "Redirect": { "Service": "backend" } }),
        json!({ "Kind": "service-router", "Name": "api", "Routes": [route] }),
        json!({
            "Kind": "service-intentions", "Name": "backend",
            "Sources": [{ "Name": "web", "Permissions": [deny] }],
        }),
    ] {
        assert_eq!(agent.put("/v1/config", &entry.to_string()), "true", "{entry}");
    }
    let denied = "permission 1 denies requests whose path starts with";
    for (command, code, expected) in [
        ("explain web api", 0, "100 % to backend (1 healthy instance)"),
        ("explain web api", 0, "allows some requests: permission 1 denies"),
        ("explain web api -path /v2/admin -method POST", 1, "(x-lictor-reason: denied)"),
        ("explain -path /v2/admin web api", 0, "allows the request for /admin at backend"),
        ("explain web api -path admin", 2, "invalid path"),
        ("intention check web backend", 1, "Denied"),
        ("intention check -path /admin web backend", 0, "no permission matches"),
        ("intention check -path /x/../admin -method POST web backend", 1, denied),
    ] {
        expect_output(&at, command, code, expected);
    }
}

#[test]
fn proxy_without_an_id_reports_a_waiting_call() {
    let (agent, upstream) = (Agent::dev(json!({})), ports::free());
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let (public, application) = (ports::free(), hung.local_addr().unwrap());
    let flags = [format!("-listen={}", local(public)), format!("-service-addr={application}")];
    let _db = start_sidecar(&agent, "db", ports::free(), &flags);
    register_with_sidecar(&agent, "db", public, &json!({"Name": "fine", "Status": "passing"}));
    let _web = start_sidecar(&agent, "web", ports::free(), &[format!("-upstream=db:{upstream}")]);
    let mut call = TcpStream::connect(local(upstream)).unwrap();
    call.write_all(b"query").unwrap();
    expect_output(
        &local(agent.ports.http),
        "doctor",
        0,
        "a proxy of db waits for a response for the caller web",
    );
}

#[test]
fn doctor_reports_agent_and_address_problems() {
    let dir = tempfile::tempdir().unwrap();
    for make in ["tls ca create", "tls cert create -server -days 10"] {
        let mut command = Command::new(binary("lictor"));
        let made = command.args(make.split(' ')).current_dir(dir.path()).output().unwrap();
        assert!(made.status.success(), "{}", text(&made));
    }
    let mut old = rcgen::CertificateParams::new(vec!["old.example".to_owned()]).unwrap();
    old.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    fs::write(dir.path().join("old.pem"), old.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(dir.path().join("old-key.pem"), key.serialize_pem()).unwrap();
    let [https, closed] = [(); 2].map(|()| ports::free());
    let agent = Agent::dev(json!({
        "acl": {
            "enabled": true, "default_policy": "deny", "tokens": { "initial_management": MANAGEMENT_TOKEN },
        },
        "http_config": { "response_headers": { "Date": "Thu, 01 Jan 2015 00:00:00 GMT" } },
        "ports": { "dns": -1, "https": https },
        "tls": {
            "https": {
                "cert_file": dir.path().join("dc1-server-consul-0.pem"),
                "key_file": dir.path().join("dc1-server-consul-0-key.pem"),
            },
            "grpc": {
                "cert_file": dir.path().join("old.pem"),
                "key_file": dir.path().join("old-key.pem"),
            },
        },
    }));
    let at = local(agent.ports.http);
    let register = ["services", "register", "-name=db", "-port=1", "-token", MANAGEMENT_TOKEN];
    eventually("the first token", || agent.cli(&register).status.success().then_some(()));

    let with_token = format!("doctor -token {MANAGEMENT_TOKEN}");
    for expected in [
        "behind this machine's",
        "the agent's DNS is off",
        "dc1-server-consul-0.pem expires in ",
        "old.pem expired ",
    ] {
        expect_output(&at, &with_token, 1, expected);
    }
    expect_output(&at, "doctor", 1, "not visible without 'agent:read' on \"node1\"");
    expect_output(&at, "doctor -token 0", 2, "the agent does not recognize the token");
    expect_output(&at, "explain web db", 2, "not visible without 'service:read'");

    let (plain, tls) = (format!("https://{at}"), local(https));
    expect_output(&plain, "doctor", 1, "only responds to http://");
    expect_output(&tls, "doctor", 1, "only responds to https://");
    expect_output(&plain, "members", 1, "server gave HTTP response to HTTPS client");
    expect_output(&tls, "members", 1, "Client sent an HTTP request to an HTTPS server");
    let wrong = format!("nothing listens at http://{} (from CONSUL_HTTP_ADDR)", local(closed));
    expect_output(&local(closed), "doctor", 1, &wrong);
    let web = Web::start(dir.path(), "web", &[]);
    let taken = "a program other than an agent is listening at";
    expect_output(&local(web.port), "doctor", 1, taken);
    expect_output(&local(web.port), "explain web db", 2, taken);
    let hanging = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let hangs = local(hanging.local_addr().unwrap().port());
    expect_output(&hangs, "doctor", 2, "accepts connections but is busy or hung");
    expect_output(&hangs, "explain web db", 2, "accepts connections but is busy or hung");

    let report = within(RETRY_TIMEOUT, "a JSON report with the verdict broken", || {
        let json = agent.cli(&["doctor", "-format=json", "-token", MANAGEMENT_TOKEN]);
        let report: Value = serde_json::from_slice(&json.stdout).unwrap();
        (report["Verdict"] == "broken").then_some(report)
    });
    for name in ["Subject", "Verdict", "Text", "Mend"] {
        assert!(report["Findings"][0][name].is_string(), "{name}: {report}");
    }
}

/// Starts an agent in `dir` with the given HTTP and gossip ports. `command` must end with the
/// binary's path. `settings` override the defaults.
fn launch_agent(
    mut command: Command,
    dir: &Path,
    name: &str,
    [http, gossip]: [u16; 2],
    settings: &Value,
) -> Process {
    let mut config = json!({
        "node_name": name, "bind_addr": "127.0.0.1", "data_dir": dir.join(format!("data-{name}")),
        "ports": {
            "http": http, "dns": ports::free(), "grpc": -1, "grpc_tls": -1, "server": ports::free(),
            "serf_lan": gossip, "serf_wan": -1,
        },
    });
    config.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    let file = dir.join(format!("{name}.json"));
    fs::write(&file, config.to_string()).unwrap();
    command.args(["agent", "-config-file"]).arg(&file);
    Process::start(&mut command, &dir.join(format!("{name}.log")))
}

/// Starts one of three servers, which join each other on the `gossip` ports. The first server gets
/// a data disk of only 90 MiB.
fn start_server(dir: &Path, number: usize, http: u16, gossip: &[u16; 3]) -> Process {
    let name = format!("s{number}");
    let data = dir.join(format!("data-{name}"));
    fs::create_dir(&data).unwrap();
    let settings = json!({
        "server": true, "bootstrap_expect": 3, "retry_join": gossip.map(local),
        "autopilot": { "cleanup_dead_servers": false },
    });
    let command = if number == 0 {
        let mut command = Command::new("unshare");
        let mount = "mount -t tmpfs -o size=90m none \"$0\" && exec \"$@\"";
        command.args(["--user", "--map-root-user", "--mount", "sh", "-c", mount]);
        command.arg(&data).arg(binary("lictor"));
        command
    } else {
        Command::new(binary("lictor"))
    };
    launch_agent(command, dir, &name, [http, gossip[number]], &settings)
}

#[test]
#[ignore = "needs unshare and user namespaces"]
fn doctor_reports_lost_servers() {
    let dir = tempfile::tempdir().unwrap();
    require_user_namespaces();
    let (http, gossip) = ([(); 3].map(|()| ports::free()), [(); 3].map(|()| ports::free()));
    let start = |number| start_server(dir.path(), number, http[number], &gossip);
    let [_first, mut second, mut third] = [0, 1, 2].map(start);
    let at = local(http[0]);
    let get = |path: &str| fetch::get(&format!("http://{at}{path}"));
    within(Duration::from_secs(30), "three healthy servers", || {
        let health: Value = serde_json::from_str(&get("/v1/operator/autopilot/health")).ok()?;
        let is_whole = health["Healthy"] == true && health["Servers"].as_array()?.len() == 3;
        is_whole.then_some(())
    });
    let open = "connections that no intention matches are allowed";
    expect_output(&at, "doctor", 1, open);
    expect_output(&at, "doctor", 1, "low disk space");

    third.kill();
    within(Duration::from_secs(30), "the others to notice", || {
        let members: Value = serde_json::from_str(&get("/v1/agent/members")).ok()?;
        let has_failed = members.as_array()?.iter().any(|member| member["Status"] == 4);
        // The autopilot health response comes from the leader, which may learn of the failure later
        // than the queried agent.
        let health: Value = serde_json::from_str(&get("/v1/operator/autopilot/health")).ok()?;
        let mut servers = health["Servers"].as_array()?.iter();
        (has_failed && servers.any(|server| server["SerfStatus"] == "failed")).then_some(())
    });
    let gone =
        format!("s2 at {} does not respond to gossip: nothing listens there", local(gossip[2]));
    expect_output(&at, "doctor", 1, &gone);
    expect_output(&at, "doctor", 1, "the leader cannot reach server s2");

    second.kill();
    within(Duration::from_secs(30), "the last one to be without a leader", || {
        (get("/v1/status/leader") == "\"\"").then_some(())
    });
    expect_output(&at, "doctor", 1, "Broken: the cluster has no leader, so writes fail");
    expect_output(&at, "explain web db", 2, "the cluster has no leader; sidecars");
}

#[test]
fn doctor_reports_why_join_fails() {
    let [gossip, closed] = [(); 2].map(|()| ports::free());
    let cluster =
        Agent::server(json!({ "encrypt": GOSSIP_KEYS[0], "ports": { "serf_lan": gossip } }));
    let dir = tempfile::tempdir().unwrap();
    let join = |port: u16| json!([local(port)]);
    let (there, key) = (join(gossip), GOSSIP_KEYS[0]);
    // With a region, a key and an endpoint, the agent asks no metadata service.
    let cloud = format!(
        "provider=aws tag_key=a tag_value=b region=r access_key_id=c secret_access_key=d \
         endpoint=http://127.0.0.1:{closed}"
    );
    let faults = [
        (
            json!({ "encrypt": GOSSIP_KEYS[1], "retry_join": there }),
            "is encrypted with another key",
        ),
        (json!({ "retry_join": there }), "is encrypted, and this agent has no key"),
        (
            json!({ "encrypt": key, "retry_join": there, "datacenter": "dc2" }),
            "is of datacenter \"dc1\"",
        ),
        (
            json!({ "encrypt": key, "retry_join": there, "node_name": "node1" }),
            "node name node1 is used by agent",
        ),
        (
            json!({ "encrypt": key, "retry_join": there, "advertise_addr": "127.0.0.9" }),
            "where nothing listens",
        ),
        (json!({ "retry_join": join(cluster.ports.http) }), "does not speak gossip"),
        (
            json!({ "encrypt": key, "retry_join": join(cluster.ports.http) }),
            "does not speak encrypted gossip",
        ),
        (json!({ "retry_join": join(closed) }), "Connection refused"),
        (json!({ "retry_join": ["agent.invalid"] }), "no such host"),
        (
            json!({ "retry_join": [cloud] }),
            "auto-join with aws tag \"a\"=\"b\": request to http://127",
        ),
        (json!({ "retry_join": ["provider=linode"] }), "provider \"linode\" is not supported"),
        (
            json!({ "server": true, "bootstrap_expect": 3 }),
            "waiting for 3 servers (bootstrap_expect), found 1",
        ),
    ];
    let started: Vec<_> = faults
        .iter()
        .enumerate()
        .map(|(number, (settings, cause))| {
            let (program, http) = (Command::new(binary("lictor")), ports::free());
            let (name, at) = (format!("a{number}"), [http, ports::free()]);
            (local(http), *cause, launch_agent(program, dir.path(), &name, at, settings))
        })
        .collect();
    for (address, cause, _agent) in &started {
        expect_output(address, "doctor", 1, cause);
    }
    let holder = cluster.get_json("/v1/health/node/node1");
    assert_eq!(holder[0]["Status"], "passing", "the original node keeps its name: {holder}");
}

#[test]
fn doctor_reports_missing_token_permissions() {
    let gossip = ports::free();
    let server = Agent::server(json!({
        "acl": {
            "enabled": true, "default_policy": "deny", "tokens": { "initial_management": MANAGEMENT_TOKEN },
        },
        "ports": { "serf_lan": gossip },
    }));
    let (dir, http) = (tempfile::tempdir().unwrap(), ports::free());
    let settings = json!({ "acl": { "enabled": true }, "retry_join": [local(gossip)] });
    let (program, at) = (Command::new(binary("lictor")), [http, ports::free()]);
    let _client = launch_agent(program, dir.path(), "client", at, &settings);
    let doctor = format!("doctor -token {MANAGEMENT_TOKEN}");
    expect_output(&local(http), &doctor, 1, "lacks permission 'node:write' on \"client\"");
    let hidden = "returns no services: its token lacks permission to read them";
    expect_output(&local(server.ports.http), &doctor, 0, hidden);
}

#[test]
#[ignore = "needs root and unshare"]
fn doctor_reports_resolver_without_forwarding() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("resolv.conf");
    fs::write(&file, "nameserver 127.53.6.6\n").unwrap();
    let on_machine = |program: &Path| {
        let mount = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--mount", "sh", "-c", mount]);
        command.arg(&file).arg(program);
        command
    };
    tools::require_root();
    require_user_namespaces();
    // This agent denies all lookups, so it behaves like a resolver that does not know the domain.
    let _resolver = Agent::dev(json!({
        "acl": { "enabled": true, "default_policy": "deny" },
        "addresses": { "dns": "127.53.6.6" }, "ports": { "dns": 53 },
    }));
    let agent = Agent::server(json!({}));
    within(RETRY_TIMEOUT, "the resolver to be named", || {
        let mut doctor = on_machine(&binary("lictor"));
        doctor.arg("doctor").env("CONSUL_HTTP_ADDR", local(agent.ports.http));
        let printed = text(&doctor.output().unwrap());
        printed.contains("resolver does not forward names in consul to the agent").then_some(())
    });
}

#[test]
fn sigusr1_prints_metrics_without_stopping_agent() {
    let mut agent = Agent::dev(json!({}));
    agent.process.signal(Signal::SIGUSR1);
    eventually("metrics", || agent.process.log().contains("][G] 'consul.").then_some(()));
    assert!(agent.process.is_running());
}

#[test]
fn unapplied_config_entries_are_reported() {
    let agent = Agent::dev(json!({}));
    let write = |entry: Value| {
        let file = agent.dir().join("entry.json");
        fs::write(&file, entry.to_string()).unwrap();
        let output = agent.cli(&["config", "write", file.to_str().unwrap()]);
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.success(), text(output.stdout), text(output.stderr))
    };
    let (is_written, _, stderr) =
        write(json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http"}));
    assert!(is_written && stderr.is_empty(), "{stderr}");
    let warning = "EnvoyExtensions other than builtin/ext-authz are stored but not applied: \
                   traffic passes without the extensions";
    let written = "Config entry written: service-defaults/db\n".to_owned();
    let lua = json!([{"Name": "builtin/lua"}]);
    assert_eq!(
        write(json!({"Kind": "service-defaults", "Name": "db", "Protocol": "http",
            "EnvoyExtensions": lua})),
        (true, written, format!("Warning: {warning}\n"))
    );
    let finding = format!("service-defaults/db: {warning}");
    for command in [&["doctor"][..], &["explain", "web", "db"]] {
        within(RETRY_TIMEOUT, &finding, || {
            text(&agent.cli(command)).contains(&finding).then_some(())
        });
    }

    let extensions = json!([{"Name": "builtin/lua", "Required": true}]);
    let entry = json!({"Kind": "proxy-defaults", "EnvoyExtensions": extensions});
    let (is_written, _, stderr) = write(entry.clone());
    assert!(!is_written && stderr.contains("is Required"), "{stderr}");
    let proxy = json!({"proxy": {"envoy_extensions": extensions}});
    for (config, expected) in [
        (json!({"config_entries": {"bootstrap": [entry]}}), "is Required"),
        (
            json!({"service": {"name": "web", "connect": {"sidecar_service": proxy}}}),
            "envoy_extensions",
        ),
    ] {
        let file = agent.dir().join("rejected.json");
        fs::write(&file, config.to_string()).unwrap();
        let output = agent.cli(&["validate", file.to_str().unwrap()]);
        assert!(!output.status.success() && text(&output).contains(expected), "{}", text(&output));
    }
}

#[test]
#[ignore = "needs curl"]
fn unapplied_entries_are_filtered_by_token() {
    let agent = Agent::server(json!({
        "acl": {
            "enabled": true, "default_policy": "deny", "tokens": { "initial_management": MANAGEMENT_TOKEN },
        },
    }));
    let file = agent.dir().join("entry.hcl");
    let entry = "Kind = \"service-defaults\"\nName = \"db\"\nExpose { Checks = true }\n";
    fs::write(&file, entry).unwrap();
    let write = ["config", "write", "-token", MANAGEMENT_TOKEN, file.to_str().unwrap()];
    eventually("the first token", || agent.cli(&write).status.success().then_some(()));
    let path = "/v1/internal/unapplied-config";
    assert_eq!(agent.get_json(path)["Entries"], json!([]));
    let token = format!("X-Consul-Token: {MANAGEMENT_TOKEN}");
    let report = tools::stdout("curl", &["-s", "-H", &token, &agent.url(path)]);
    let report: Value = serde_json::from_str(&report).unwrap();
    assert_eq!(report["Entries"][0]["Name"], "db");
}
