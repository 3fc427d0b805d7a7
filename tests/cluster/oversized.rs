//! Checks that oversized requests to every route use limited CPU time and memory, and cause no
//! election.
//!
//! [`walk`] generates the requests. Each is sent without a token, and with a token that may write
//! one name of each resource. `LICTOR_CLUSTER_WALK_SECONDS` sets the duration of the three-server
//! test.

mod shape;
mod walk;

use std::{
    fs,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use harness::{Machine, Network, local::Local, within};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::world::World;
use walk::Case;

/// Limits on the CPU time and the memory growth that one request may cause. Most requests take
/// milliseconds. A registration waits up to a second for anti-entropy, and all CPU time of the
/// process during that wait is attributed to the request.
const MAX_CPU: Duration = Duration::from_secs(5);
const MAX_GROWTH_MIB: usize = 64;
/// Limit on the server's peak memory over all requests. It equals the Helm chart's memory limit for
/// a server.
const MAX_PEAK_MIB: usize = 512;

/// Maximum time for the servers to form a cluster.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

const ROOT_TOKEN: &str = "5c1f0a52-7d0e-4b8a-9c33-0d6f2e41a7b9";
const MINIMAL_TOKEN: &str = "a3e9d1c4-26b7-4f05-8e1a-7b5c9f30d642";
/// ACL rules that grant write access to the names in `tests/security/http.txt`. Prefix rules also
/// cover these names with padding appended.
const MINIMAL_RULES: &str = r#"
    service_prefix "web" { policy = "write" intentions = "write" }
    service_prefix "db" { policy = "write" intentions = "write" }
    service_prefix "b" { policy = "read" intentions = "write" }
    node_prefix "n" { policy = "write" }
    session_prefix "n" { policy = "write" }
    key_prefix "k" { policy = "write" }
    query_prefix "new" { policy = "write" }
    event_prefix "deploy" { policy = "write" }
"#;

/// Starts servers with ACLs enabled and creates a token with minimal permissions. Also registers a
/// service, so that filter expressions have data to evaluate.
fn start_cluster(network: Network, servers: usize) -> World {
    let mut world = World::prepare(network, servers, 0, 1024);
    let tokens = json!({"initial_management": ROOT_TOKEN, "agent": ROOT_TOKEN});
    let config = json!({
        "acl": {"enabled": true, "default_policy": "deny", "tokens": tokens},
        "limits": {"max_checks": 0},
    });
    for machine in &mut world.machines {
        machine.write_config("walk.json", &config);
        machine.launch(&[]);
    }
    let put = |path: &str, body: Value| {
        let (local, path) = (world.machines[0].local(), format!("{path}?token={ROOT_TOKEN}"));
        within(STARTUP_TIMEOUT, &path, || {
            local.request(Method::PUT, &path, &body.to_string()).ok()?.success().ok()
        });
    };
    put("/v1/acl/policy", json!({"Name": "minimal", "Rules": MINIMAL_RULES}));
    put("/v1/acl/token", json!({"SecretID": MINIMAL_TOKEN, "Policies": [{"Name": "minimal"}]}));
    put(
        "/v1/catalog/register",
        json!({"Node": "n", "Address": "::1", "Service": {"Service": "db"}}),
    );
    world
}

/// Sends a request with a token, or without one if `token` is empty.
fn send_with_token(
    local: &Local,
    method: &Method,
    url: &str,
    body: &str,
    token: &str,
) -> (StatusCode, String) {
    let separator = if url.contains('?') { '&' } else { '?' };
    let response = local.request(method.clone(), &format!("{url}{separator}token={token}"), body);
    let response = response.unwrap_or_else(|error| panic!("{method} {url:.80}: {error:.400}"));
    (response.status, response.text())
}

/// Sends one oversized request without a token, and then with a token that has minimal permissions.
/// `measure` is called with a closure that sends each request.
fn send_case(local: &Local, case: &Case, mut measure: impl FnMut(&mut dyn FnMut())) -> StatusCode {
    let (body, mut status) = (case.body(), StatusCode::OK);
    for token in ["", MINIMAL_TOKEN] {
        measure(&mut || status = send_with_token(local, &case.method, &case.url, &body, token).0);
        // The request was rejected before authorization, so a token changes nothing.
        if matches!(status, StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE) {
            break;
        }
    }
    status
}

fn oversized_requests(server: &Machine) -> Vec<Case> {
    let local = server.local();
    walk::cases(&|method, url, body| send_with_token(&local, method, url, body, MINIMAL_TOKEN).1)
}

fn cpu_time(server: &Machine) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{}/stat", server.pid())).unwrap();
    // Read the fields `utime` and `stime` of `/proc/PID/stat`, which are in hundredths of a second.
    let ticks = stat.rsplit(')').next().unwrap().split_whitespace().skip(11).take(2);
    Duration::from_millis(ticks.map(|ticks| ticks.parse::<u64>().unwrap() * 10).sum())
}

#[test]
fn every_route_handles_oversized_requests_within_the_budget() {
    let world = start_cluster(Network::new(), 1);
    let (server, mut violations, mut accepted) = (&world.machines[0], Vec::new(), 0);
    let cases = oversized_requests(server);
    for field in ["Connect.SidecarService.Checks", "Service.Proxy.Upstreams", "Routes.Match"] {
        assert!(cases.iter().any(|case| case.name.contains(field)), "no case for {field}");
    }
    for case in &cases {
        let status = send_case(&server.local(), case, |request| {
            let (cpu, peak) = (cpu_time(server), server.peak_mebibytes());
            request();
            // The peak memory that the kernel reports is approximate, and can decrease by a few
            // pages.
            let growth = server.peak_mebibytes().saturating_sub(peak);
            let cpu = cpu_time(server) - cpu;
            if cpu > MAX_CPU || growth > MAX_GROWTH_MIB {
                violations.push(format!("{}: {cpu:?} of CPU, +{growth} MiB", case.name));
            }
        });
        accepted += usize::from(status.is_success() && case.method != Method::GET);
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(accepted > 100, "only {accepted} writes succeeded");
    assert!(server.peak_mebibytes() < MAX_PEAK_MIB, "{} MiB", server.peak_mebibytes());
}

#[test]
fn three_servers_keep_their_leader_under_oversized_requests() {
    const SENDER_THREADS: usize = 4;
    /// Step between the indexes of consecutive test cases. It is a prime, so that a short run
    /// samples all routes and a long run sends every case.
    const CASE_INDEX_STEP: usize = 7919;
    let world = start_cluster(Network::alone(), 3);
    let raft = |server: &Machine| {
        server.get_json(&format!("/v1/agent/self?token={ROOT_TOKEN}"))["Stats"]["raft"].take()
    };
    let cases = oversized_requests(&world.machines[0]);
    let (leader, term) = within(STARTUP_TIMEOUT, "three voters and a leader", || {
        let leader = world.leader()?;
        let stats = raft(&world.machines[leader]);
        let agree = (0..3).all(|number| world.leader_on(number) == Some(leader));
        (agree && world.peers() == 3).then_some((leader, stats["term"].as_str()?.to_owned()))
    });
    let seconds = crate::settings::count("LICTOR_CLUSTER_WALK_SECONDS", 10) as u64;
    let (end, next) = (Instant::now() + Duration::from_secs(seconds), AtomicUsize::new(0));
    thread::scope(|scope| {
        // Half of the senders use the leader, and half a follower.
        for sender in 0..SENDER_THREADS {
            let local = world.machines[(leader + sender % 2) % 3].local();
            let (cases, next) = (&cases, &next);
            scope.spawn(move || {
                while Instant::now() < end {
                    let number = next.fetch_add(CASE_INDEX_STEP, Ordering::Relaxed) % cases.len();
                    send_case(&local, &cases[number], |request| request());
                }
            });
        }
    });
    for (number, server) in world.machines.iter().enumerate() {
        assert_eq!(raft(server)["term"], *term, "{}", server.name());
        assert_eq!(world.leader_on(number), Some(leader));
    }
}
