//! Counts the traffic of sidecars behind a client agent, and switches to default deny with the
//! suggested intentions after the leader is killed.

use std::{
    fmt::Debug,
    fs,
    time::{Duration, Instant},
};

use harness::{
    Machine, Process,
    binary::binary,
    tools,
    traffic::{describe_rows, parse_rows},
    wait::pause,
};
use lictor_api::types::observed::Plan;
use serde_json::{Value, json};

use crate::world::World;

const SERVERS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(30);
/// All services share one application.
const APPLICATION_PORT: u16 = 8080;
const FIRST_ADMIN_PORT: u16 = 19000;
/// Each service, with the name and local port of each upstream.
const SERVICES: [(&str, &[(&str, u16)]); 6] = [
    ("api", &[]),
    ("billing", &[]),
    ("db", &[]),
    ("web", &[("api", 9001), ("db", 9002)]),
    ("batch", &[("api", 9003)]),
    ("stranger", &[("api", 9004), ("db", 9005)]),
];
/// The status that curl prints if there is no response.
const NO_RESPONSE: &str = "000";
/// The known traffic: the local port and path, the number of requests, and their status.
const CALLS: [(&str, usize, &str); 5] = [
    ("9001/", 20, "200"),
    ("9001/billing", 7, "200"),
    ("9002/", 5, "200"),
    ("9003/", 11, "200"),
    ("9003/admin", 3, "403"),
];
/// The rows that result from [`CALLS`].
const ROWS: [&str; 4] = [
    "batch -> api http route default: requests=14 errors=3 denied=3 denied:3",
    "web -> api -> billing http route 1: requests=7",
    "web -> api http route default: requests=20",
    "web -> db tcp: requests=5",
];
const PAIRS: [&str; 4] = ["batch -> api", "web -> api", "web -> billing", "web -> db"];

#[test]
fn suggestions_survive_leader_kill_and_keep_observed_calls_working() {
    tools::require(&["curl"]);
    let mut world = World::start(SERVERS, 1);
    let _processes = start_services(&world.machines[SERVERS]);
    let leader = world.leader().unwrap();

    let client = &world.machines[SERVERS];
    send_known_calls(client);
    for reader in [client, &world.machines[(leader + 1) % SERVERS]] {
        wait_until_equal("the counts", &ROWS, || top(reader));
    }
    wait_until_equal("the suggested pairs", &PAIRS, || suggested_pairs(client));

    world.machines[leader].kill();
    let client = &world.machines[SERVERS];
    // No call is made before this check, so the pairs can only come from the replicated state.
    wait_until_equal("the new leader's pairs", &PAIRS, || suggested_pairs(client));
    send_known_calls(client);
    wait_until_equal("the new leader's counts", &ROWS, || top(client));

    assert_eq!(planned_pairs(client, ""), PAIRS);
    let suggestions = lictor(client, "intention suggest").unwrap();
    fs::write(client.dir().join("intentions.hcl"), suggestions).unwrap();
    assert_eq!(planned_pairs(client, "intentions.hcl"), [""; 0]);
    lictor(client, "config write intentions.hcl").unwrap();
    assert_eq!(planned_pairs(client, ""), [""; 0]);

    for number in (0..SERVERS).filter(|number| *number != leader) {
        let server = &world.machines[number];
        server.write_config("deny.json", &json!({"default_intention_policy": "deny"}));
        lictor(server, "reload").unwrap();
    }
    // These denials also show that each destination has received the new default.
    for (target, status) in [("9004/", "403"), ("9004/billing", "403"), ("9005/", NO_RESPONSE)] {
        let what = format!("the status of the unobserved call to {target}");
        wait_until_equal(&what, &[status], || Ok(request_statuses(client, target, 1)));
    }
    send_known_calls(client);
}

fn write_entries(client: &Machine) {
    let route = json!({
        "Match": {"HTTP": {"PathExact": "/billing"}},
        "Destination": {"Service": "billing", "PrefixRewrite": "/"},
    });
    // The other requests of `batch` match no permission, so they depend on the default policy.
    let permissions = json!([{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}]);
    let sources = json!([{"Name": "batch", "Permissions": permissions}]);
    for entry in [
        json!({"Kind": "service-defaults", "Name": "api", "Protocol": "http"}),
        json!({"Kind": "service-defaults", "Name": "billing", "Protocol": "http"}),
        json!({"Kind": "service-router", "Name": "api", "Routes": [route]}),
        json!({"Kind": "service-intentions", "Name": "api", "Sources": sources}),
    ] {
        assert_eq!(client.put("/v1/config", &entry.to_string()), "true", "{entry}");
    }
}

fn register_service(client: &Machine, name: &str, upstreams: &[(&str, u16)]) {
    let upstreams: Vec<Value> = upstreams
        .iter()
        .map(|(name, port)| json!({"DestinationName": name, "LocalBindPort": port}))
        .collect();
    let check = json!({"TTL": "1h", "Status": "passing"});
    let connect = json!({"SidecarService": {"Check": check, "Proxy": {"Upstreams": upstreams}}});
    let service = json!({"Name": name, "Port": APPLICATION_PORT, "Connect": connect});
    assert_eq!(client.put("/v1/agent/service/register", &service.to_string()), "");
}

/// Starts the application and the sidecars. Sends no request through the mesh, because it would be
/// counted.
fn start_services(client: &Machine) -> Vec<Process> {
    write_entries(client);
    for (name, upstreams) in SERVICES {
        register_service(client, name, upstreams);
    }
    // The first configuration of each sidecar must have all endpoints.
    for (name, _) in SERVICES {
        wait_until_equal(&format!("the sidecars of {name}"), &1, || {
            let rows = client.get_json(&format!("/v1/health/connect/{name}?passing"));
            Ok(rows.as_array().map_or(0, Vec::len))
        });
    }

    let start = |name: &str, program: &str, arguments: &[&str]| {
        let mut command = client.command(binary(program).to_str().unwrap());
        Process::start(command.args(arguments), &client.dir().join(format!("{name}.log")))
    };
    let listen = format!("-listen=127.0.0.1:{APPLICATION_PORT}");
    let mut processes = vec![start("application", "lictor", &["demo", "app", &listen])];
    let mut probes = vec![format!("{APPLICATION_PORT}/healthz")];
    for ((name, _), port) in SERVICES.into_iter().zip(FIRST_ADMIN_PORT..) {
        let admin = format!("--admin=127.0.0.1:{port}");
        processes.push(start(name, "lictor-sidecar", &["--sidecar-for", name, &admin]));
        probes.push(format!("{port}/ready"));
    }
    for probe in probes {
        wait_until_equal(&probe, &["200"], || Ok(request_statuses(client, &probe, 1)));
    }
    processes
}

/// Sends each request on its own connection. `target` is a local port and a path.
fn request_statuses(client: &Machine, target: &str, count: usize) -> Vec<String> {
    let curl = "curl -s -m 10 -H 'Connection: close' -o /dev/null -w '%{http_code} '";
    let output = client.stdout(&format!("{curl} 'http://127.0.0.1:{target}?[1-{count}]'"));
    output.split_whitespace().map(str::to_owned).collect()
}

#[track_caller]
fn send_known_calls(client: &Machine) {
    for (target, count, status) in CALLS {
        assert_eq!(request_statuses(client, target, count), vec![status; count], "{target}");
    }
}

/// Returns stdout on success, and stderr on failure.
fn lictor(machine: &Machine, arguments: &str) -> Result<String, String> {
    let output = machine.sh(&format!("consul {arguments}"));
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn top(machine: &Machine) -> Result<Vec<String>, String> {
    Ok(describe_rows(&parse_rows(&lictor(machine, "top -once -format json")?)))
}

fn suggested_pairs(machine: &Machine) -> Result<Vec<String>, String> {
    let entries = lictor(machine, "intention suggest -format json")?;
    let mut pairs = Vec::new();
    for entry in serde_json::from_str::<Vec<Value>>(&entries).unwrap() {
        for source in entry["Sources"].as_array().unwrap() {
            let [from, to] = [source, &entry].map(|object| object["Name"].as_str().unwrap());
            pairs.push(format!("{from} -> {to}"));
        }
    }
    pairs.sort();
    Ok(pairs)
}

/// Returns the pairs that default deny would affect, after the entries in `file` are written.
fn planned_pairs(machine: &Machine, file: &str) -> Vec<String> {
    let plan = lictor(machine, &format!("intention plan -default-deny -format json {file}"));
    let plan: Plan = serde_json::from_str(&plan.unwrap()).unwrap();
    assert_eq!(plan.observation.pairs, PAIRS.len(), "{plan:?}");
    let changes = plan.changes.iter();
    changes.map(|change| format!("{} -> {}", change.source, change.destination)).collect()
}

#[track_caller]
fn wait_until_equal<T, E>(what: &str, expected: &E, read: impl Fn() -> Result<T, String>)
where
    T: PartialEq<E> + Debug,
    E: Debug,
{
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let found = read();
        if found.as_ref().is_ok_and(|found| found == expected) {
            return;
        }
        assert!(Instant::now() < deadline, "{what}: expected {expected:#?}, got {found:#?}");
        pause(Duration::from_millis(50));
    }
}
