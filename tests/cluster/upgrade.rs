//! Rolling upgrades from the released versions, whose servers are replaced one at a time under
//! load. `tests/compat/data_directories.rs` opens their data directories.
//!
//! The tests are named after the old version's feature level. Level 0 (commit f4d6c53) has no
//! cluster ID and stores its log in redb. Level 8 (commit 20595ecb) stores it in segments.
//! Level 9 is commit b9858f4e, level 16 is commit 127823c5, and level 17 is commit cf0f169d
//! (version 0.5.0). `upgrade.sh` builds these versions and runs these tests.

mod level_16_sealing;
mod level_17_security;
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
    world::World,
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
const LEVEL_17_DIR_VARIABLE: &str = "LICTOR_LEVEL_17_BIN_DIR";

fn old_binary(variable: &str) -> PathBuf {
    PathBuf::from(env::var_os(variable).expect("tests/cluster/upgrade.sh sets it")).join("lictor")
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
        assert_old_binary_exits(&mut world.machines[0], &old, NEWER_FORMAT_ERROR);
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
        assert_old_binary_exits(&mut world.machines[first], &old, NEWER_FORMAT_ERROR);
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

/// Starts the older version on a server's data. It must exit with `error` and leave the data
/// unchanged.
fn assert_old_binary_exits(machine: &mut Machine, old: &Path, error: &str) {
    machine.end(Signal::SIGTERM);
    let checksums = "find data/raft -type f -exec sha256sum '{}' + | sort";
    let before = machine.stdout(checksums);
    machine.install(old);
    machine.relaunch();
    wait_for_exit(machine, error);
    assert_eq!(machine.stdout(checksums), before);
}
