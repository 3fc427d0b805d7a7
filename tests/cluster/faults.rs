//! Tests each fault of the harness on one server: the fault takes effect, and the server recovers.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use harness::{
    Machine, Network,
    fault::{clock, cpu::Starved, disk::Disk, flood::flood, net, process},
    within,
};

const SERVER_FLAGS: [&str; 2] = ["-server", "-bootstrap-expect=1"];

fn address(last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, last)
}

/// Waits until the server accepts a write, and reads the value back.
fn assert_write_succeeds(machine: &Machine, value: &str) {
    within(Duration::from_secs(20), "a write", || {
        (machine.put("/v1/kv/key", value) == "true").then_some(())
    });
    assert_eq!(machine.get("/v1/kv/key?raw").unwrap().text(), value);
}

#[test]
fn server_recovers_from_kill_and_pause() {
    let network = Network::new();
    let mut server = network.machine("node1", address(2));
    server.start(&SERVER_FLAGS);
    assert_write_succeeds(&server, "1");
    process::kill(&mut server).unwrap();
    assert!(server.get("/v1/kv/key").is_err());
    server.restart();
    within(Duration::from_secs(20), "the value from before", || {
        (server.get("/v1/kv/key?raw").ok()?.text() == "1").then_some(())
    });
    process::pause(&server).unwrap();
    process::resume(&server);
    assert_write_succeeds(&server, "2");
}

#[test]
fn network_faults_take_effect_and_heal() {
    let network = Network::new();
    let (one, other) = (network.machine("one", address(2)), network.machine("other", address(3)));
    let heal = || {
        net::heal(&one);
        net::heal(&other);
        assert!(net::is_connected(&one, &other));
    };
    heal();
    net::partition(&[&one], &[&other]).unwrap();
    heal();
    net::one_way(&[&one], &[&other]).unwrap();
    heal();
    net::loss(&one, &other, 50).unwrap();
    heal();
    net::slow_link(&one, &other, 256).unwrap();
    heal();
    for kbit in [10_000, 100_000] {
        net::narrow_link(&one, &other, kbit).unwrap();
        heal();
    }
}

#[test]
fn server_survives_clock_steps() {
    let network = Network::new();
    let mut server = network.machine("node1", address(2));
    server.start(&SERVER_FLAGS);
    for seconds in [3600, -3600, 0] {
        clock::step(&server, seconds).unwrap();
        assert_write_succeeds(&server, &seconds.to_string());
    }
}

#[test]
fn server_survives_suspend() {
    let network = Network::new();
    let mut server = network.machine("node1", address(2));
    server.start(&SERVER_FLAGS);
    for value in ["1", "2"] {
        clock::suspend(&server, 2).unwrap();
        clock::step(&server, 0).unwrap();
        assert_write_succeeds(&server, value);
    }
}

#[test]
fn server_survives_member_flood() {
    let network = Network::new();
    let (mut server, home) =
        (network.machine("node1", address(2)), network.machine("home", address(3)));
    server.start(&SERVER_FLAGS);
    for value in ["1", "2"] {
        flood(&home, &[&server], 50).unwrap();
        assert_write_succeeds(&server, value);
    }
}

#[test]
fn throttled_server_keeps_serving() {
    let network = Network::new();
    let mut server = network.machine("node1", address(2));
    server.start(&SERVER_FLAGS);
    let starved = Starved::start(&server, 2).unwrap();
    // A single write may stay within the CPU quota, so repeat the writes until the server is
    // throttled.
    within(Duration::from_secs(60), "the server to be throttled", || {
        (0..50).for_each(|value| assert_write_succeeds(&server, &value.to_string()));
        starved.proof().ok()
    });
    drop(starved);
    assert_write_succeeds(&server, "2");
}

#[test]
fn power_cut_preserves_acknowledged_writes() {
    let network = Network::new();
    let mut server = network.machine("node1", address(2));
    let mut disk = Disk::mount(&server, 64);
    server.start(&SERVER_FLAGS);
    let (mut proven, mut value) = (0, 0);
    while proven < 5 {
        value += 1;
        assert!(value < 20, "power was cut {proven} times of {value}");
        assert_write_succeeds(&server, &value.to_string());
        // `cut_power` verifies the fault by checking that an unsynced marker file was lost. If the
        // kernel happened to write that file to disk, the power cut is not counted as proven.
        proven += usize::from(disk.cut_power(&mut server).is_ok());
        server.restart();
        within(Duration::from_secs(20), "the value from before", || {
            (server.get("/v1/kv/key?raw").ok()?.text() == value.to_string()).then_some(())
        });
    }
}

#[test]
fn writes_wait_for_slow_disk() {
    let network = Network::new();
    let mut server = network.machine("node1", address(2));
    let disk = Disk::mount(&server, 64);
    server.start(&SERVER_FLAGS);
    assert_write_succeeds(&server, "1");
    let per_second = 20;
    disk.slow(per_second).unwrap();
    let started = Instant::now();
    let values = ["2", "3", "4"];
    values.iter().for_each(|value| assert_write_succeeds(&server, value));
    // Each request causes at least one disk write.
    let least = Duration::from_secs(1) * 3 / per_second;
    assert!(started.elapsed() >= least, "{:?}", started.elapsed());
    disk.fast();
    assert_write_succeeds(&server, "5");
}
