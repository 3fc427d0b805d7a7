//! Tests with servers that lag far behind or are partitioned from the others.

use std::{
    thread,
    time::{Duration, Instant},
};

use harness::{
    Machine, Network,
    fault::{net, process},
    wait::pause,
    within,
};
use http::Method;
use serde_json::{Value, json};

use crate::world::{World, write_values};

const DEADLINE: Duration = Duration::from_secs(120);
/// Number of writes while a follower is down. Their total size exceeds one RPC message.
const MISSED_WRITES: usize = 170;

/// Returns a server's Raft statistics.
fn raft_stats(machine: &Machine) -> Value {
    machine.get_json("/v1/agent/self")["Stats"]["raft"].clone()
}

#[test]
fn follower_catches_up_80_megabytes_without_election() {
    let mut world = World::alone(3, 0, 1024);
    let leader = world.leader().unwrap();
    let behind = (leader + 1) % 3;
    world.machines[behind].kill();
    let value = "x".repeat(500_000);
    for key in 0..MISSED_WRITES {
        let written = world.machines[leader].put(&format!("/v1/kv/large/{key}"), &value);
        assert_eq!(written, "true", "{key}");
    }
    let term = raft_stats(&world.machines[leader])["term"].clone();
    world.machines[behind].restart();
    within(DEADLINE, "the follower to have every key", || {
        let keys = world.machines[behind].get_json("/v1/kv/large/?keys&stale");
        (keys.as_array()?.len() == MISSED_WRITES).then_some(())
    });
    assert_eq!(raft_stats(&world.machines[leader])["term"], term, "an election took place");
}

/// The snapshot transfer takes ten seconds, far longer than the one-second election timeout. It
/// must not cause an election.
#[test]
fn large_snapshot_reaches_new_follower_over_slow_link() {
    let (world, new, _) = install_snapshot(300, 400_000, 1024, DEADLINE);
    let (peak, state) = (world.machines[new].peak_mebibytes(), (300 * 400_000) >> 20);
    assert!(
        peak < 2 * state,
        "{peak} MiB for a state of {state}: the snapshot was buffered in memory"
    );
}

/// Makes an empty server receive a Raft snapshot over a 100 Mbit/s link, and asserts that no
/// election happens. The snapshot holds `values` KV entries of `bytes` bytes each.
///
/// `megabytes` is the disk size, and `limit` is the timeout of each step. Returns the cluster, the
/// receiving server's position in it, and the transfer time.
pub(crate) fn install_snapshot(
    values: usize,
    bytes: usize,
    megabytes: u32,
    limit: Duration,
) -> (World, usize, Duration) {
    let mut world = World::compacting(Network::alone(), 3, 0, megabytes, 150);
    let leader = world.leader().unwrap();
    let new = (leader + 1) % 3;
    world.machines[new].kill();
    world.machines[new].wipe();
    assert_eq!(write_values(&world.machines[leader], "large/", values, values, bytes), values);
    let index = |name: &str| -> Option<u64> {
        raft_stats(&world.machines[leader])[name].as_str()?.parse().ok()
    };
    let last = index("last_log_index").unwrap();
    let beginning = world.machines[leader].data().join("raft/log/0000000001.log");
    within(limit, "a snapshot of everything, and a log without its beginning", || {
        write_values(&world.machines[leader], "small/", 1, 50, 1);
        (index("last_snapshot_index")? >= last && !beginning.exists()).then_some(())
    });
    let term = raft_stats(&world.machines[leader])["term"].clone();
    net::narrow_link(&world.machines[new], &world.machines[leader], 100_000).unwrap();
    let started = Instant::now();
    world.machines[new].restart();
    within(limit, "the new follower to have every key", || {
        let keys = world.machines[new].get_json("/v1/kv/large/?keys&stale");
        (keys.as_array()?.len() == values).then_some(())
    });
    assert_eq!(raft_stats(&world.machines[leader])["term"], term, "an election took place");
    (world, new, started.elapsed())
}

#[test]
fn follower_reads_do_not_wait_for_hanging_leader() {
    // This test measures latency, so it runs alone.
    let world = World::alone(3, 0, 96);
    let leader = world.leader().unwrap();
    let follower = &world.machines[(leader + 1) % 3];
    assert_eq!(follower.put("/v1/kv/key", "1"), "true");
    process::pause(&world.machines[leader]).unwrap();
    let (client, started) = (follower.local(), Instant::now());
    let slowest_read = |reader: u32| {
        let mut slowest = Duration::ZERO;
        // Start the readers at different times. A read that arrives while the follower is
        // requesting the leader's commit index must wait for the next such request.
        pause(Duration::from_millis(20) * reader);
        while started.elapsed() < Duration::from_secs(6) {
            let asked = Instant::now();
            assert_eq!(client.request(Method::GET, "/v1/kv/key?raw", "").unwrap().text(), "1");
            slowest = slowest.max(asked.elapsed());
            pause(Duration::from_millis(20));
        }
        slowest
    };
    let slowest = thread::scope(|scope| {
        let readers = [0, 1, 2, 3].map(|reader| scope.spawn(move || slowest_read(reader)));
        readers.map(|reader| reader.join().unwrap()).into_iter().max().unwrap()
    });
    process::resume(&world.machines[leader]);
    // A read would take four seconds if it waited for two consecutive requests to the paused
    // leader.
    assert!(slowest < Duration::from_millis(3500), "{slowest:?}");
}

/// Starts three servers with ACLs enabled and the default policy `allow`.
fn start_cluster_with_acls(tokens: &Value) -> World {
    let mut world = World::prepare(Network::alone(), 3, 0, 96);
    let acl = json!({"acl": {"enabled": true, "tokens": tokens}});
    world.machines.iter().for_each(|machine| machine.write_config("acl.json", &acl));
    world.launch();
    world
}

/// Starts three servers with ACLs enabled, and waits until all accept the management token `root`.
fn start_cluster_with_root_token() -> World {
    let world = start_cluster_with_acls(&json!({"initial_management": "root"}));
    within(DEADLINE, "the first token on every server", || {
        let has_it = |it: &Machine| it.get_json("/v1/acl/token/self?stale&token=root").is_object();
        world.machines.iter().all(has_it).then_some(())
    });
    world
}

/// Creates a token and returns its secret.
fn create_token(leader: &Machine, token: &str) -> String {
    let made: Value = serde_json::from_str(&leader.put("/v1/acl/token?token=root", token)).unwrap();
    made["SecretID"].as_str().unwrap().to_owned()
}

/// A follower checks ACLs before it forwards a request, and the leader does not check again. A
/// follower that lags behind must therefore not allow a change to a protected record just because
/// it has not received that record yet.
#[test]
fn lagging_follower_denies_changes_to_unseen_records() {
    let world = start_cluster_with_root_token();
    let leader = world.leader().unwrap();
    let (leader, follower) = (&world.machines[leader], &world.machines[(leader + 1) % 3]);
    let rules =
        r#"session_prefix "" { policy = "deny" } service_prefix "theirs" { policy = "deny" }"#;
    let policy = json!({"Name": "less", "Rules": rules}).to_string();
    leader.put("/v1/acl/policy?token=root", &policy);
    let secret = create_token(leader, r#"{"Policies": [{"Name": "less"}]}"#);
    let service = |id: &str, name: &str| json!({"ID": id, "Service": name});
    let registration =
        |service: Value| json!({"Node": "n", "Address": "192.0.2.1", "Service": service});
    let register = |service| leader.put("/v1/catalog/register", &registration(service).to_string());
    assert_eq!(register(service("mine", "mine")), "true");
    within(DEADLINE, "the follower to know token and node", || {
        let path = format!("/v1/health/service/mine?stale&token={secret}");
        (follower.get_json(&path).as_array()?.len() == 1).then_some(())
    });
    net::narrow_link(follower, leader, 2000).unwrap();
    let changes = ["/v1/session/destroy/", "/v1/session/renew/", "/v1/catalog/register", "/v1/txn"];
    for (number, change) in changes.into_iter().enumerate() {
        let (before, theirs) = (format!("/v1/kv/before/{number}"), format!("theirs-{number}"));
        assert_eq!(leader.put(&before, &"x".repeat(100_000)), "true");
        assert_eq!(register(service(&theirs, &theirs)), "true");
        let session = leader.put("/v1/session/create", r#"{"Node": "n", "NodeChecks": []}"#);
        let session: Value = serde_json::from_str(&session).unwrap();
        assert_eq!(
            follower.get_json(&format!("{before}?stale")),
            Value::Null,
            "the follower must lag"
        );
        let id = session["ID"].as_str().filter(|_| change.ends_with('/')).unwrap_or_default();
        let taken = service(&theirs, "mine");
        let body = match change {
            "/v1/txn" => json!([{"Service": {"Verb": "set", "Node": "n", "Service": taken}}]),
            _ => registration(taken),
        };
        let refused = follower.put(&format!("{change}{id}?token={secret}"), &body.to_string());
        assert!(refused.contains("Permission denied"), "{change}: {refused}");
    }
}

#[test]
fn lagging_follower_accepts_new_token() {
    let world = start_cluster_with_root_token();
    let leader = world.leader().unwrap();
    let (leader, follower) = (&world.machines[leader], &world.machines[(leader + 1) % 3]);
    net::narrow_link(follower, leader, 2000).unwrap();
    assert_eq!(leader.put("/v1/kv/before", &"x".repeat(100_000)), "true");
    let secret = create_token(leader, "{}");
    assert_eq!(follower.get_json("/v1/kv/before?stale"), Value::Null, "the follower must lag");
    let own = follower.get(&format!("/v1/acl/token/self?stale&token={secret}")).unwrap();
    assert!(own.status.is_success(), "{}", own.text());
}

/// A follower must return the result of an ACL bootstrap even if it has not replicated the new
/// token yet. The token's secret appears only in that response, and the bootstrap cannot be
/// repeated.
#[test]
fn lagging_follower_returns_bootstrap_token() {
    let world = start_cluster_with_acls(&json!({}));
    let leader = world.leader().unwrap();
    let (leader, follower) = (&world.machines[leader], &world.machines[(leader + 1) % 3]);
    net::narrow_link(follower, leader, 2000).unwrap();
    for key in ["first", "last"] {
        assert_eq!(leader.put(&format!("/v1/kv/before/{key}"), &"x".repeat(500_000)), "true");
    }
    let shown = follower.put("/v1/acl/bootstrap", "");
    assert_eq!(follower.get_json("/v1/kv/before/last?stale"), Value::Null, "the follower must lag");
    let made: Value = serde_json::from_str(&shown).unwrap_or_else(|_| panic!("{shown}"));
    let secret = made["SecretID"].as_str().unwrap();
    assert_eq!(leader.get_json(&format!("/v1/acl/token/self?token={secret}")), made);
}
