//! Upgrades from the released versions: their data directories must open, and their servers are
//! replaced one at a time under load.
//!
//! The tests are named after the old version's feature level. Level 0 (commit f4d6c53) has no
//! cluster ID and stores its log in redb. Level 8 (commit 20595ecb) stores it in segments.
//! Level 9 is commit b9858f4e, and level 16 is commit 127823c5. `upgrade.sh` builds these versions
//! and runs these tests.

mod level_16_sealing;
mod level_9_secondary;

use std::{
    env, fs,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use harness::{Machine, Network, binary::binary, within};
use http::Method;
use nix::sys::signal::Signal;
use serde_json::json;

use crate::{
    history::History,
    identity::wait_for_exit,
    long_run,
    workload::{Counters, Workload},
    world::{World, write_values},
};

const DEADLINE: Duration = Duration::from_secs(60);
/// Disk size of a server in megabytes. During conversion, the log exists in both formats.
const DISK_MEGABYTES: u32 = 256;
/// Random seed of the workload.
const SEED: u64 = 1;
/// Number of writes that clients complete before and after each upgrade or rollback step.
const WRITES_PER_STEP: u64 = 100;
/// The older version's error message for data in a newer format.
const NEWER_FORMAT_ERROR: &str = "the newest this version reads; start the version that wrote it";

/// Environment variables with the directories of the old binaries.
const LEVEL_0_DIR_VARIABLE: &str = "LICTOR_OLD_BIN_DIR";
const LEVEL_8_DIR_VARIABLE: &str = "LICTOR_LEVEL_8_BIN_DIR";
const LEVEL_9_DIR_VARIABLE: &str = "LICTOR_LEVEL_9_BIN_DIR";
const LEVEL_16_DIR_VARIABLE: &str = "LICTOR_LEVEL_16_BIN_DIR";

fn old_binary(variable: &str) -> PathBuf {
    PathBuf::from(env::var_os(variable).expect("tests/cluster/upgrade.sh sets it")).join("lictor")
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_0_data_directory_opens() {
    check_directory_opens(&old_binary(LEVEL_0_DIR_VARIABLE));
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_8_data_directory_opens() {
    check_directory_opens(&old_binary(LEVEL_8_DIR_VARIABLE));
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_9_data_directory_opens() {
    check_directory_opens(&old_binary(LEVEL_9_DIR_VARIABLE));
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_16_data_directory_opens() {
    check_directory_opens(&old_binary(LEVEL_16_DIR_VARIABLE));
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_9_servers_can_roll_back_until_last_upgrade() {
    check_rollback_and_upgrade(LEVEL_9_DIR_VARIABLE);
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_16_servers_can_roll_back_until_last_upgrade() {
    check_rollback_and_upgrade(LEVEL_16_DIR_VARIABLE);
}

fn check_rollback_and_upgrade(dir_variable: &str) {
    let (old, new) = (old_binary(dir_variable), binary("lictor"));
    let mut world = World::prepare(Network::alone(), 3, 0, DISK_MEGABYTES);
    world.machines.iter().for_each(|machine| machine.install(&old));
    world.launch();
    let mut histories = Vec::new();
    for (servers, version) in [(1..3, &new), (1..3, &old), (0..3, &new)] {
        run_under_load(&mut world, &mut histories, |world| {
            servers.for_each(|number| replace_binary(world, number, version));
            transfer_leadership(world, 1);
        });
        assert_eq!(long_run::unequal_states(&world), None);
    }
}

/// Lets an old server write a snapshot and further log entries, kills it, and reads the data with
/// this version.
fn check_directory_opens(old: &Path) {
    let mut world = World::prepare(Network::alone(), 1, 0, DISK_MEGABYTES);
    world.machines[0].install(old);
    world.launch();
    let server = &mut world.machines[0];
    // Write more Raft log entries than the default snapshot threshold, so that the server takes a
    // snapshot.
    assert_eq!(write_values(server, "early/", 500, 9000, 100), 9000);
    within(DEADLINE, "a snapshot", || {
        let mut files = fs::read_dir(server.data().join("raft/snapshots")).ok()?.flatten();
        files.any(|file| file.path().extension() == Some("snap".as_ref())).then_some(())
    });
    assert_eq!(write_values(server, "late/", 20, 20, 100), 20);
    let service = json!({"Node": "db", "Address": "10.9.9.9", "Service": {"Service": "db"}});
    assert_eq!(server.put("/v1/catalog/register", &service.to_string()), "true");
    let contents = |server: &Machine| {
        let instances = server.get_json("/v1/catalog/service/db");
        (server.get_json("/v1/kv/?recurse"), instances[0]["Address"].clone())
    };
    let written = contents(server);
    assert!(written.0.as_array().unwrap().len() >= 520 && written.1 == "10.9.9.9");
    // Start the new version twice. The first start may convert the old version's data directory to
    // the current storage format. The second start checks that the converted directory opens.
    for _ in 0..2 {
        server.kill();
        server.install(&binary("lictor"));
        server.restart();
        assert!(contents(server) == written, "the data differs after the upgrade");
    }
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_8_servers_can_roll_back_until_last_upgrade() {
    let (old, new) = (old_binary(LEVEL_8_DIR_VARIABLE), binary("lictor"));
    let mut world = World::prepare(Network::alone(), 3, 0, DISK_MEGABYTES);
    for machine in &world.machines {
        machine.install(&old);
        let often = json!({"raft_snapshot_threshold": 500, "raft_snapshot_interval": "1s"});
        machine.write_config("snapshots.json", &often);
    }
    world.launch();
    let mut histories = Vec::new();
    let mut step = |world: &mut World, change: &dyn Fn(&mut World)| {
        run_under_load(world, &mut histories, change);
        assert_eq!(long_run::unequal_states(world), None);
    };
    step(&mut world, &|world| {
        transfer_leadership(world, 0);
        replace_binary(world, 1, &new);
    });
    step(&mut world, &|world| {
        // An empty server of the old version may join while the other old server keeps the feature
        // level at 8.
        transfer_leadership(world, 1);
        world.machines[0].kill();
        world.machines[0].wipe();
        start_server(world, 0, &old);
    });
    step(&mut world, &|world| {
        replace_binary(world, 2, &new);
        let statuses = [0, 1, 2].map(|number| service_routes_status(&world.machines[number]));
        assert_eq!(statuses, [404, 501, 501].map(Some));
    });
    step(&mut world, &|world| (1..3).for_each(|number| replace_binary(world, number, &old)));
    step(&mut world, &|world| {
        (0..3).for_each(|number| replace_binary(world, number, &new));
        within(DEADLINE, "all servers to support Service routes", || {
            let supports_routes = |machine: &Machine| service_routes_status(machine) == Some(200);
            world.machines.iter().all(supports_routes).then_some(())
        });
        let changes = r#"{"Cluster":"east","Updated":[{"Route":{"Namespace":"a","Name":"b"}}]}"#;
        assert_eq!(world.machines[0].put("/v1/internal/service-routes", changes), "true");
    });
    step(&mut world, &|world| {
        assert_old_binary_exits(&mut world.machines[0], &old);
        start_server(world, 0, &new);
    });
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_0_server_is_not_admitted_to_a_newer_cluster() {
    check_server_is_not_admitted(&old_binary(LEVEL_0_DIR_VARIABLE));
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_8_server_is_not_admitted_to_a_newer_cluster() {
    check_server_is_not_admitted(&old_binary(LEVEL_8_DIR_VARIABLE));
}

fn check_server_is_not_admitted(old: &Path) {
    let mut world = World::alone(1, 0, DISK_MEGABYTES);
    world.spare.install(old);
    world.spare.restart();
    within(DEADLINE, "the leader to reject the old server", || {
        world.machines[0].log().contains("below the cluster's feature level").then_some(())
    });
    assert_eq!(world.peers(), 1);
}

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn level_0_servers_can_roll_back_until_last_upgrade() {
    let (old, new) = (old_binary(LEVEL_0_DIR_VARIABLE), binary("lictor"));
    let mut world = World::prepare(Network::alone(), 3, 0, DISK_MEGABYTES);
    for machine in &world.machines {
        machine.install(&old);
    }
    world.launch();
    let leader = world.leader().unwrap();
    let (first, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut histories = Vec::new();

    run_under_load(&mut world, &mut histories, |world| {
        // Test replication in both directions: first from an old-version leader to an upgraded
        // server, then from an upgraded leader to an old-version server.
        replace_binary(world, first, &new);
        replace_binary(world, leader, &new);
        transfer_leadership(world, first);
        let refused = use_new_feature(&world.machines[first]);
        assert!(refused.contains("needs feature level 1 and the cluster has 0"), "{refused}");
    });
    run_under_load(&mut world, &mut histories, |world| replace_binary(world, first, &old));
    assert!(world.machines.iter().all(|machine| cluster_id(machine).is_none()));

    run_under_load(&mut world, &mut histories, |world| {
        replace_binary(world, first, &new);
        replace_binary(world, last, &new);
        wait_for_cluster_id(world);
    });
    run_under_load(&mut world, &mut histories, |world| {
        // Restart each server twice. The first start may convert its data directory to the current
        // storage format. The second start checks that the converted directory opens.
        for number in [0, 1, 2, 0, 1, 2] {
            replace_binary(world, number, &new);
        }
    });
    run_under_load(&mut world, &mut histories, |world| {
        assert_old_binary_exits(&mut world.machines[first], &old);
        start_server(world, first, &new);
    });
}

/// Applies `change` while clients read and write. Checks the resulting history, and checks that no
/// write recorded in the earlier `histories` is lost.
fn run_under_load(
    world: &mut World,
    histories: &mut Vec<Arc<History>>,
    change: impl FnOnce(&mut World),
) {
    let (epoch, counters) = (histories.len() as u64, Arc::new(Counters::default()));
    let mut run = Workload::start(epoch, SEED, &world.locals(), 3, &counters);
    let wait_for_writes = || {
        let written = || counters.written.load(Ordering::Relaxed);
        let enough = written() + WRITES_PER_STEP;
        within(DEADLINE, "clients to write", || (written() >= enough).then_some(()));
    };
    wait_for_writes();
    change(world);
    wait_for_writes();
    let mut violations = long_run::settle(&mut run, world);
    let locals = world.locals();
    violations.extend(histories.iter().flat_map(|history| long_run::lost(history, &locals)));
    assert!(violations.is_empty(), "epoch {epoch}:\n{}", violations.join("\n"));
    histories.push(run.history.clone());
}

/// Stops a server and starts another binary on its data.
fn replace_binary(world: &mut World, number: usize, binary: &Path) {
    world.machines[number].end(Signal::SIGTERM);
    start_server(world, number, binary);
}

/// Starts a server with `binary` and waits until it is safe to stop the next server.
fn start_server(world: &mut World, number: usize, binary: &Path) {
    let machine = &mut world.machines[number];
    machine.install(binary);
    machine.restart();
    world.wait_for_leader();
    world.wait_for_voters();
}

/// Transfers leadership to a server.
fn transfer_leadership(world: &World, number: usize) {
    let machine = &world.machines[number];
    let id = machine.node_id();
    let transfer = format!("/v1/operator/raft/transfer-leader?id={}", id.as_str().unwrap());
    within(DEADLINE, "the server to lead", || {
        // The transfer is a no-op if the server is already the leader.
        machine.local().request(Method::POST, &transfer, "").ok()?;
        (world.leader_on(number) == Some(number)).then_some(())
    });
}

/// Sends a request that the older version does not support, and returns the response body.
fn use_new_feature(machine: &Machine) -> String {
    machine.put("/v1/internal/claims/web", r#"{"Namespace": "shop"}"#)
}

/// Returns the status of a request that needs feature level 9.
fn service_routes_status(machine: &Machine) -> Option<u16> {
    let response = machine.get("/v1/internal/service-routes?cluster=east").ok()?;
    Some(response.status.as_u16())
}

/// Returns the cluster ID stored in a server's data directory.
fn cluster_id(machine: &Machine) -> Option<String> {
    fs::read_to_string(machine.data().join("raft/cluster")).ok()
}

/// Waits until all servers store the same cluster ID and accept a request that the older version
/// does not support.
fn wait_for_cluster_id(world: &World) {
    within(DEADLINE, "one ID on all servers", || {
        let ids: Vec<Option<String>> = world.machines.iter().map(cluster_id).collect();
        (ids[0].is_some() && ids.iter().all(|id| *id == ids[0])).then_some(())
    });
    for machine in &world.machines {
        assert_eq!(use_new_feature(machine), "true");
    }
}

/// Starts the older version on a server's data. It must exit with advice and leave the data
/// unchanged.
fn assert_old_binary_exits(machine: &mut Machine, old: &Path) {
    machine.end(Signal::SIGTERM);
    let checksums = "find data/raft -type f -exec sha256sum '{}' + | sort";
    let before = machine.stdout(checksums);
    machine.install(old);
    machine.relaunch();
    wait_for_exit(machine, NEWER_FORMAT_ERROR);
    assert_eq!(machine.stdout(checksums), before);
}
