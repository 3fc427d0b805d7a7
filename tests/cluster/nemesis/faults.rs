//! The implementation of each kind of fault.

mod storage;

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use harness::{
    Machine,
    fault::{clock, cpu::Starved, flood, net, process},
    wait::pause,
};
use http::{Method, StatusCode};
use nix::sys::signal::Signal;
use rand::{RngExt, seq::SliceRandom};
use serde_json::{Value, json};

use super::{Injection, Kind, Nemesis};
use crate::world::{World, write_values};

/// Log message of a server that exits because it lost acknowledged data.
const LOST_DATA: &str = "with data that this directory does not have";
/// Key prefix for the bulk data that faults write.
const BALLAST: &str = "world/ballast/";

impl Nemesis {
    /// Injects a fault, holds it briefly and reverts it.
    pub(super) fn inject(&mut self, kind: Kind, world: &mut World) -> Injection {
        match kind {
            Kind::Kill => self.kill(world),
            Kind::Pause => self.pause(world),
            Kind::Partition => self.partition(world),
            Kind::OneWay => self.one_way(world),
            Kind::Loss => self.loss(world),
            Kind::SlowLink => self.slow_link(world),
            Kind::PowerCut => self.power_cut(world),
            Kind::SlowDisk => self.slow_disk(world),
            Kind::FullDisk => self.full_disk(world),
            Kind::Clock => self.step_clock(world),
            Kind::Starve => self.throttle_cpu(world),
            Kind::Transfer => self.transfer_leadership(world),
            Kind::Stop => self.stop(world),
            Kind::Blackout => self.cut_power_of_all_servers(world),
            Kind::Replace => self.wipe_server(world),
            Kind::Grow => self.add_and_remove_server(world),
            Kind::RestartAll => self.restart_all(world),
            Kind::QuickRestart => self.restart_follower_during_partition(world),
            Kind::LostLog => self.delete_raft_log(world),
            Kind::OlderCopy => self.restore_older_data(world),
            Kind::OlderCopyNewLeader => self.older_copy_new_leader(world),
            Kind::Foreign => self.join_foreign_server(world),
            Kind::Suspend => self.suspend(world),
            Kind::PausedLeader => self.pause_leader(world),
            Kind::SnapshotFullDisk => self.snapshot_full_disk(world),
            Kind::Flood => flood(world),
            Kind::Bandwidth => self.limit_follower_bandwidth(world),
        }
    }

    fn kill(&mut self, world: &mut World) -> Injection {
        let number = self.machine(world);
        let machine = &mut world.machines[number];
        let proof = process::kill(machine);
        self.hold(100, 1500);
        machine.restart();
        (machine.name().to_owned(), proof)
    }

    fn pause(&mut self, world: &mut World) -> Injection {
        let number = self.machine(world);
        let machine = &world.machines[number];
        let proof = process::pause(machine);
        self.hold(200, 3000);
        process::resume(machine);
        (machine.name().to_owned(), proof)
    }

    fn partition(&mut self, world: &mut World) -> Injection {
        let number = self.machine(world);
        let (one, others) = split_machines(world, number);
        let proof = net::partition(&[one], &others);
        self.hold(300, 3000);
        heal_network(world);
        (world.machines[number].name().to_owned(), proof)
    }

    fn one_way(&mut self, world: &mut World) -> Injection {
        let number = self.server(world);
        let (one, others) = split_machines(world, number);
        let is_deaf = self.rng.random_bool(0.5);
        let proof =
            if is_deaf { net::one_way(&others, &[one]) } else { net::one_way(&[one], &others) };
        let target = format!("{} ({})", one.name(), if is_deaf { "deaf" } else { "mute" });
        self.hold(300, 3000);
        heal_network(world);
        (target, proof)
    }

    fn loss(&mut self, world: &mut World) -> Injection {
        let number = self.machine(world);
        let (one, others) = split_machines(world, number);
        let percent = self.rng.random_range(10..60);
        let proof = net::loss(one, others[0], percent);
        self.hold(500, 3000);
        heal_network(world);
        (format!("{} ({percent} %)", world.machines[number].name()), proof)
    }

    fn slow_link(&mut self, world: &mut World) -> Injection {
        let number = self.machine(world);
        let (one, others) = split_machines(world, number);
        let proof = net::slow_link(one, others[0], 256);
        self.hold(500, 2000);
        heal_network(world);
        (world.machines[number].name().to_owned(), proof)
    }

    fn power_cut(&mut self, world: &mut World) -> Injection {
        let number = self.server(world);
        let machine = &mut world.machines[number];
        let proof = world.disks[number].cut_power(machine);
        self.hold(100, 1000);
        machine.restart();
        (machine.name().to_owned(), proof)
    }

    fn slow_disk(&mut self, world: &mut World) -> Injection {
        let number = self.server(world);
        let disk = &world.disks[number];
        let proof = disk.slow(15);
        self.hold(500, 2500);
        disk.fast();
        (world.machines[number].name().to_owned(), proof)
    }

    fn step_clock(&mut self, world: &mut World) -> Injection {
        let number = self.server(world);
        let machine = &world.machines[number];
        let seconds = if self.rng.random_bool(0.5) { 3600 } else { -3600 };
        let proof = clock::step(machine, seconds);
        self.hold(200, 1500);
        let back = clock::step(machine, 0);
        (format!("{} ({seconds} s)", machine.name()), proof.and_then(|proof| back.map(|_| proof)))
    }

    fn throttle_cpu(&mut self, world: &mut World) -> Injection {
        let number = self.machine(world);
        let machine = &world.machines[number];
        let proof = Starved::start(machine, 3).and_then(|starved| {
            self.hold(500, 2500);
            starved.proof()
        });
        (machine.name().to_owned(), proof)
    }

    fn transfer_leadership(&mut self, world: &mut World) -> Injection {
        let before = world.leader();
        let command = "consul operator raft transfer-leader";
        let output = world.machines[before.unwrap_or(0)].sh(command);
        self.hold(100, 500);
        let after = world.leader();
        let moved = output.status.success() && after.is_some() && before != after;
        let detail = String::from_utf8_lossy(&output.stderr).into_owned();
        let proof = format!("leader {before:?}, then {after:?} {detail}");
        ("the leader".to_owned(), if moved { Ok(proof) } else { Err(proof) })
    }

    fn stop(&mut self, world: &mut World) -> Injection {
        let number = self.machine(world);
        let machine = &mut world.machines[number];
        let code = machine.end(Signal::SIGTERM);
        self.hold(50, 1000);
        machine.restart();
        (machine.name().to_owned(), Ok(format!("exit code {code:?}")))
    }

    fn cut_power_of_all_servers(&mut self, world: &mut World) -> Injection {
        let servers = world.machines.iter_mut().zip(&mut world.disks);
        let proofs: Vec<_> = servers.map(|(machine, disk)| disk.cut_power(machine)).collect();
        self.hold(50, 1000);
        for machine in &mut world.machines[..world.servers] {
            machine.relaunch();
        }
        for machine in &mut world.machines[..world.servers] {
            machine.wait_for_http();
        }
        let proof: Result<Vec<String>, String> = proofs.into_iter().collect();
        ("all servers".to_owned(), proof.map(|proofs| proofs.join(", ")))
    }

    fn wipe_server(&mut self, world: &mut World) -> Injection {
        // Wait until all servers are voters. Wiping a server while an earlier wiped server is not
        // yet a voter would break the quorum.
        world.wait_for_voters();
        let number = self.server(world);
        let machine = &mut world.machines[number];
        let proof = process::kill(machine);
        machine.wipe();
        self.hold(100, 1000);
        machine.restart();
        world.wait_for_voters();
        (world.machines[number].name().to_owned(), proof)
    }

    /// Adds the spare server to the cluster, and then makes it leave.
    fn add_and_remove_server(&mut self, world: &mut World) -> Injection {
        world.wait_for_voters();
        let before = world.peers();
        world.spare.restart();
        let grown = eventually(|| world.peers() > before);
        self.hold(100, 1000);
        let left = world.spare.sh("consul leave").status.success();
        let shrunk = eventually(|| world.peers() == before);
        if world.spare.is_running() {
            world.spare.kill();
        }
        world.spare.wipe();
        let proof = format!("grown: {grown}, left: {left}, shrunk: {shrunk}");
        (world.spare.name().to_owned(), if grown && shrunk { Ok(proof) } else { Err(proof) })
    }

    fn restart_all(&mut self, world: &mut World) -> Injection {
        let mut proofs = Vec::new();
        for machine in &mut world.machines {
            proofs.push(process::kill(machine));
        }
        self.hold(50, 1000);
        let mut order: Vec<usize> = (0..world.machines.len()).collect();
        order.shuffle(&mut self.rng);
        for number in &order {
            world.machines[*number].relaunch();
        }
        for number in &order {
            world.machines[*number].wait_for_http();
        }
        let proof: Result<Vec<String>, String> = proofs.into_iter().collect();
        (format!("all, started as {order:?}"), proof.map(|proofs| proofs.join(", ")))
    }
}

impl Nemesis {
    /// Partitions the leader and restarts a follower. The restarted follower must not vote for a
    /// new leader too early, because the old leader's lease depends on the follower's last
    /// acknowledgment.
    fn restart_follower_during_partition(&mut self, world: &mut World) -> Injection {
        let leader = world.leader().unwrap_or(0);
        let (follower, third) = ((leader + 1) % world.servers, (leader + 2) % world.servers);
        let cut = net::partition(&[&world.machines[leader]], &[&world.machines[third]]);
        // Wait until the third server's election timeout has expired.
        self.hold(800, 1500);
        let proof = process::kill(&mut world.machines[follower]);
        world.machines[follower].relaunch();
        let alone = net::partition(&[&world.machines[leader]], &[&world.machines[follower]]);
        self.hold(500, 2000);
        heal_network(world);
        world.machines[follower].wait_for_http();
        (world.machines[follower].name().to_owned(), cut.and(alone).and(proof))
    }

    fn delete_raft_log(&mut self, world: &mut World) -> Injection {
        world.wait_for_voters();
        let number = self.server(world);
        let machine = &mut world.machines[number];
        let proof = process::kill(machine);
        let lost = std::fs::remove_dir_all(machine.data().join("raft/log"));
        machine.relaunch();
        let refused = wait_for_exit(machine);
        self.join_anew(world, number);
        let proof = proof.and_then(|proof| lost.map(|()| proof).map_err(|error| error.to_string()));
        (world.machines[number].name().to_owned(), proof.and(refused))
    }

    /// Restarts a follower from an older copy of its data. The leader knows that the follower
    /// acknowledged entries after the copy was made, and tells the follower to exit.
    fn restore_older_data(&mut self, world: &mut World) -> Injection {
        world.wait_for_voters();
        let leader = world.leader().unwrap_or(0);
        let number = (leader + 1) % world.servers;
        let copy = world.machines[number].dir().join("copy");
        let machine = &mut world.machines[number];
        let proof = process::kill(machine);
        let copied = copy_directory(&machine.data(), &copy);
        machine.restart();
        let newer = acknowledges_more(&world.machines[leader], &world.machines[number]);
        self.hold(500, 1500);
        // Record the Raft term and membership. If either changes, the leader forgets how far the
        // follower had replicated, and cannot detect the follower's data loss.
        let stats = ["term", "latest_configuration_index"];
        let era = |world: &World| stats.map(|name| raft_stat(&world.machines[leader], name));
        let before = era(world);
        let machine = &mut world.machines[number];
        machine.kill();
        machine.wipe();
        let copied = copied.and_then(|()| copy_directory(&copy, &machine.data()));
        drop(std::fs::remove_dir_all(&copy));
        machine.relaunch();
        let proof = proof.and(copied).and(newer);
        let refused = eventually(|| world.machines[number].log().contains(LOST_DATA));
        let is_known = proof.is_ok() && before[0].is_some() && era(world) == before;
        assert!(refused || !is_known, "a server kept running after it lost acknowledged entries");
        self.join_anew(world, number);
        let detail = format!("server exited: {refused}, leader knew its progress: {is_known}");
        let refused = if refused { Ok(detail) } else { Err(detail) };
        (world.machines[number].name().to_owned(), proof.and(refused))
    }

    /// Starts a separate single-server cluster on the spare machine, writes data to it, and joins
    /// it to the test cluster's gossip pool. The two clusters must not merge.
    fn join_foreign_server(&mut self, world: &mut World) -> Injection {
        let (peers, file) = (world.peers(), world.spare.dir().join("consul.d/cluster.json"));
        let theirs = std::fs::read_to_string(&file).expect("the world has written it");
        let mut alone: Value = serde_json::from_str(&theirs).expect("it is JSON");
        (alone["bootstrap_expect"], alone["retry_join"]) = (json!(1), json!([]));
        world.spare.write_config("cluster.json", &alone);
        world.spare.restart();
        let founded = eventually(|| world.spare.put("/v1/kv/world/foreign", "1") == "true");
        let join = format!("consul join {}", world.machines[0].address());
        let joined = world.spare.sh(&join).status.success();
        self.hold(1500, 3000);
        let seen = world.machines[0].get("/v1/kv/world/foreign");
        let has_merged = seen.as_ref().is_ok_and(|it| it.status == StatusCode::OK);
        assert!(!has_merged, "the cluster serves a key of the foreign server");
        let kept =
            world.peers() == peers && seen.is_ok_and(|it| it.status == StatusCode::NOT_FOUND);
        world.spare.sh("consul leave");
        if world.spare.is_running() {
            world.spare.kill();
        }
        world.spare.wipe();
        std::fs::write(&file, theirs).expect("the directory is writable");
        let proof = format!("founded: {founded}, joined: {joined}, kept apart: {kept}");
        let proof = if founded && joined && kept { Ok(proof) } else { Err(proof) };
        (world.spare.name().to_owned(), proof)
    }

    /// Wipes a server's data, restarts the server and waits until it is a voter again.
    fn join_anew(&mut self, world: &mut World, number: usize) {
        let machine = &mut world.machines[number];
        if machine.is_running() {
            machine.kill();
        }
        machine.wipe();
        self.hold(50, 300);
        machine.restart();
        world.wait_for_voters();
    }
}

impl Nemesis {
    fn suspend(&mut self, world: &World) -> Injection {
        let machine = &world.machines[self.server(world)];
        let proof = clock::suspend(machine, self.rng.random_range(2..=8));
        (machine.name().to_owned(), proof)
    }

    fn pause_leader(&mut self, world: &World) -> Injection {
        let number = world.leader().unwrap_or(0);
        let machine = &world.machines[number];
        let proof = process::pause(machine);
        // Verify that the paused server was the leader: a follower must still report it as the
        // leader.
        let leads = world.leader_on((number + 1) % world.servers) == Some(number);
        self.hold(1000, 4000);
        process::resume(machine);
        let proof = proof.and_then(|proof| {
            if leads {
                Ok(format!("{proof} and led"))
            } else {
                Err("the server was not the leader".to_owned())
            }
        });
        (machine.name().to_owned(), proof)
    }

    fn limit_follower_bandwidth(&mut self, world: &World) -> Injection {
        let leader = world.leader().unwrap_or(0);
        let follower = &world.machines[(leader + 1) % world.servers];
        let leader = &world.machines[leader];
        let proof = net::narrow_link(follower, leader, 10_000);
        let written = write_values(leader, BALLAST, 8, 75, 400_000);
        self.hold(200, 1000);
        heal_network(world);
        remove_ballast(leader);
        let measured = format!("{written} of 75 values of 400 kB were written");
        let measured = if written == 75 { Ok(measured) } else { Err(measured) };
        (follower.name().to_owned(), proof.and(measured))
    }
}

fn flood(world: &World) -> Injection {
    let servers: Vec<&Machine> = world.machines[..world.servers].iter().collect();
    ("the pool".to_owned(), flood::flood(&world.spare, &servers, 100))
}

/// Deletes the large KV values that a fault wrote, to keep later snapshots small.
fn remove_ballast(machine: &Machine) {
    let path = format!("/v1/kv/{BALLAST}?recurse");
    machine.local().request(Method::DELETE, &path, "").ok();
}

/// Returns one of a server's Raft statistics.
fn raft_stat(machine: &Machine, name: &str) -> Option<u64> {
    machine.get_json("/v1/agent/self")["Stats"]["raft"][name].as_str()?.parse().ok()
}

/// Waits until `server` has log entries beyond the current end of the leader's log. An earlier copy
/// of the server's data cannot contain these entries.
fn acknowledges_more(leader: &Machine, server: &Machine) -> Result<(), String> {
    let last = raft_stat(leader, "last_log_index").ok_or("the leader does not respond")?;
    let has_more = || {
        leader.put("/v1/kv/world/later", "1");
        raft_stat(server, "last_log_index") > Some(last)
    };
    if eventually(has_more) {
        Ok(())
    } else {
        Err("the server acknowledged no new entries".to_owned())
    }
}

/// Waits for an agent to exit on its own.
fn wait_for_exit(machine: &mut Machine) -> Result<String, String> {
    let deadline = Instant::now() + Duration::from_secs(20);
    while machine.is_running() {
        if Instant::now() > deadline {
            return Err("the server kept running".to_owned());
        }
        pause(Duration::from_millis(50));
    }
    Ok("the server exited".to_owned())
}

fn copy_directory(from: &Path, to: &Path) -> Result<(), String> {
    std::fs::create_dir_all(to).map_err(|error| error.to_string())?;
    // Without the sync, a power cut in a later fault would empty the copied files.
    let script = ["-c", r#"cp -a "$0/." "$1" && sync -f "$1""#];
    let copied = Command::new("sh").args(script).arg(from).arg(to).status();
    match copied {
        Ok(status) if status.success() => Ok(()),
        other => Err(format!("cp: {other:?}")),
    }
}

/// Polls a condition for up to twenty seconds, which is enough for a Raft membership change.
/// Returns whether the condition became true.
fn eventually(probe: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + Duration::from_secs(20);
    while Instant::now() < deadline {
        if probe() {
            return true;
        }
        pause(Duration::from_millis(50));
    }
    false
}

/// Splits the machines into the one at `number` and all others.
fn split_machines(world: &World, number: usize) -> (&Machine, Vec<&Machine>) {
    let others = world.machines.iter().enumerate().filter(|(other, _)| *other != number);
    (&world.machines[number], others.map(|(_, machine)| machine).collect())
}

/// Removes all network faults from the cluster's machines.
fn heal_network(world: &World) {
    for machine in &world.machines {
        net::heal(machine);
    }
}
