//! The rolling upgrade of servers that already have an encryption key.

use std::{fs, path::Path};

use harness::{Machine, Network, binary::binary, within};
use nix::sys::signal::Signal;
use serde_json::json;

use super::{
    DEADLINE, DISK_MEGABYTES, LEVEL_16_DIR_VARIABLE, old_binary, replace_binary, run_under_load,
    start_server, transfer_leadership,
};
use crate::world::{World, write_values};

const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const MANAGEMENT_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000001";
const PLANTED_TOKEN: &str = "5ec2e700-0000-4000-8000-000000000002";
/// The number of entries between two snapshots, and of trailing entries.
const SNAPSHOT_ENTRIES: u64 = 200;

#[test]
#[ignore = "needs the binary of an older version: run tests/cluster/upgrade.sh"]
fn secrets_keep_working_and_are_sealed_after_the_last_upgrade() {
    let (old, new) = (old_binary(LEVEL_16_DIR_VARIABLE), binary("lictor"));
    let mut world = start_with_key(&old);
    let token = json!({"SecretID": PLANTED_TOKEN}).to_string();
    let created = world.machines[0].put(&format!("/v1/acl/token?token={MANAGEMENT_TOKEN}"), &token);
    assert!(created.contains(PLANTED_TOKEN), "{created}");
    within(DEADLINE, "the old servers to store the token in plaintext", || {
        world.machines.iter().all(|it| !files_with_secrets(it).is_empty()).then_some(())
    });
    let mut histories = Vec::new();
    // `unequal_states` does not apply, because two sealed archives of one state differ.
    let mut step = |world: &mut World, change: &dyn Fn(&mut World)| {
        run_under_load(world, &mut histories, change);
        wait_for_working_secrets(world, histories.len());
    };
    step(&mut world, &|world| restart_from_snapshot(world, 0, 1, &new));
    step(&mut world, &|world| restart_from_snapshot(world, 1, 0, &old));
    step(&mut world, &|world| replace_binary(world, 1, &old));
    step(&mut world, &|world| {
        // An empty directory is sealed at once, so this leader must open its snapshot for an old
        // follower.
        transfer_leadership(world, 0);
        world.machines[2].kill();
        world.machines[2].wipe();
        start_server(world, 2, &new);
        restart_from_snapshot(world, 2, 0, &old);
        assert!(is_sealed(&world.machines[2]));
        assert_eq!(files_with_secrets(&world.machines[2]), "");
    });
    // The second round starts each server from sealed files.
    for _ in 0..2 {
        step(&mut world, &|world| (0..3).for_each(|number| replace_binary(world, number, &new)));
        for machine in &world.machines {
            within(DEADLINE, "sealing to finish", || is_sealed(machine).then_some(()));
            assert_eq!(files_with_secrets(machine), "", "{}", machine.name());
        }
    }
}

fn start_with_key(binary: &Path) -> World {
    let mut world = World::prepare(Network::alone(), 3, 0, DISK_MEGABYTES);
    for machine in &world.machines {
        let key_file = machine.dir().join("encryption.key");
        fs::write(&key_file, KEY).unwrap();
        let config = json!({
            "connect": {"enabled": true, "ca_encryption_key_file": key_file},
            "acl": {
                "enabled": true, "default_policy": "allow",
                "tokens": {"initial_management": MANAGEMENT_TOKEN, "agent": MANAGEMENT_TOKEN},
            },
            "raft_snapshot_threshold": SNAPSHOT_ENTRIES, "raft_trailing_logs": SNAPSHOT_ENTRIES,
            "raft_snapshot_interval": "1s",
        });
        machine.write_config("sealing.json", &config);
        machine.install(binary);
    }
    world.launch();
    world.wait_for_voters();
    within(DEADLINE, "the management token", || {
        resolves(&world.machines[0], MANAGEMENT_TOKEN).then_some(())
    });
    world
}

/// Stops `follower` until `leader` has compacted the missed entries, and starts it with `binary`.
fn restart_from_snapshot(world: &mut World, leader: usize, follower: usize, binary: &Path) {
    transfer_leadership(world, leader);
    world.machines[follower].end(Signal::SIGTERM);
    let leader = &world.machines[leader];
    // A new key, because a write of an unchanged value keeps its index.
    let key = format!("/v1/kv/missed/{}-{follower}", leader.name());
    let missed = within(DEADLINE, "a write without the follower", || {
        leader.put(&key, "x");
        leader.get_json(&key)[0]["ModifyIndex"].as_u64()
    });
    within(DEADLINE, "the leader to compact its log", || {
        write_values(leader, "filler/", 10, 100, 100);
        // The leader purges its log up to the older of two snapshots.
        let indexes = snapshot_indexes(leader);
        (indexes.len() > 1 && indexes.iter().all(|it| *it > missed + SNAPSHOT_ENTRIES))
            .then_some(())
    });
    start_server(world, follower, binary);
}

fn snapshot_indexes(machine: &Machine) -> Vec<u64> {
    let files = fs::read_dir(machine.data().join("raft/snapshots")).unwrap().flatten();
    files.filter_map(|it| it.file_name().to_str()?.strip_suffix(".snap")?.parse().ok()).collect()
}

/// Each `step` has its own service, so that no certificate comes from a cache.
fn wait_for_working_secrets(world: &World, step: usize) {
    for machine in &world.machines {
        within(DEADLINE, "the token to resolve", || resolves(machine, PLANTED_TOKEN).then_some(()));
        let leaf = format!("/v1/agent/connect/ca/leaf/service-{step}?token={MANAGEMENT_TOKEN}");
        within(DEADLINE, "the CA to sign with its encrypted key", || {
            machine.get_json(&leaf)["CertPEM"].is_string().then_some(())
        });
    }
}

fn resolves(machine: &Machine, token: &str) -> bool {
    machine.get_json(&format!("/v1/acl/token/self?stale&token={token}"))["SecretID"] == token
}

fn is_sealed(machine: &Machine) -> bool {
    fs::read_to_string(machine.data().join("raft/keys")).is_ok_and(|it| !it.contains("plaintext"))
}

/// Lists the Raft files that have a token's secret in plaintext.
fn files_with_secrets(machine: &Machine) -> String {
    machine.stdout(&format!("grep -rlaF -e {PLANTED_TOKEN} -e {MANAGEMENT_TOKEN} data/raft"))
}
