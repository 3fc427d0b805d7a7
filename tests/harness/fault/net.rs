//! Partitions, packet loss and slow links between machines, implemented with nftables and `tc`.
//!
//! Each fault is verified by sending UDP datagrams between the machines' probe sockets.

use std::{
    io::{ErrorKind, Write},
    net::TcpStream,
    process::Stdio,
    time::{Duration, Instant},
};

use super::{Proof, proof};
use crate::{machine::Machine, wait::pause};

/// Number of UDP datagrams that are sent to check whether one machine can reach another.
const PROBE_COUNT: usize = 5;
/// Server RPC port.
const SERVER_PORT: u16 = 8300;

/// Drops all packets from `from` to `to`. The reverse direction is unaffected.
pub fn cut(from: &[&Machine], to: &[&Machine]) -> Proof {
    let senders: Vec<String> = from.iter().map(|machine| machine.ip().to_string()).collect();
    for machine in to {
        let ip = machine.family().nft_name();
        add_input_rule(machine, &format!("{ip} saddr {{ {} }} drop", senders.join(", ")));
    }
    let arrived: usize =
        machine_pairs(from, to).map(|(from, to)| count_arrivals(from, to, PROBE_COUNT, 64)).sum();
    let sent = PROBE_COUNT * from.len() * to.len();
    proof(arrived == 0, format!("{arrived} of {sent} datagrams arrive"))
}

/// Drops all packets between two groups of machines.
pub fn partition(one: &[&Machine], other: &[&Machine]) -> Proof {
    let there = cut(one, other)?;
    let back = cut(other, one)?;
    Ok(format!("{there} there, {back} back"))
}

/// Drops all packets to and from a machine, as if it had lost power. `other` verifies the fault.
pub fn isolate(machine: &Machine, other: &Machine) -> Proof {
    // A drop in the machine's own firewall would return errors to its senders.
    attach_port(machine, &["nomaster"]);
    let arrived = count_arrivals(other, machine, PROBE_COUNT, 64);
    proof(arrived == 0, format!("{arrived} of {PROBE_COUNT} datagrams arrive"))
}

/// Undoes [`isolate`].
pub fn reconnect(machine: &Machine) {
    attach_port(machine, &["master", "switch"]);
}

fn attach_port(machine: &Machine, bridge: &[&str]) {
    let port = machine.port();
    let command = ["-n", &port.switch, "link", "set", &port.device];
    crate::tools::must("ip", &[&command, bridge].concat());
}

/// Makes the server on the machine `from` appear to have exited, as seen from the machine `to`.
/// Drops all packets from `from` to `to`, and resets connections from `to` to the RPC port of
/// `from`.
pub fn feign_end(from: &Machine, to: &Machine) -> Proof {
    let (ip, address, port) = (from.family().nft_name(), from.ip(), SERVER_PORT);
    add_firewall_rule(
        to,
        "output",
        &format!("{ip} daddr {address} tcp dport {port} reject with tcp reset"),
    );
    let silence = cut(&[from], &[to])?;
    let connected = to.namespace().inside(|| TcpStream::connect((address, port)));
    let is_refused = connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused);
    proof(is_refused, format!("{silence}; port {port} refuses: {is_refused}"))
}

/// Drops all packets from `from` to `to`, and verifies that the reverse direction still works.
pub fn one_way(from: &[&Machine], to: &[&Machine]) -> Proof {
    let there = cut(from, to)?;
    let back: usize =
        machine_pairs(to, from).map(|(from, to)| count_arrivals(from, to, PROBE_COUNT, 64)).sum();
    proof(back > 0, format!("{there} there, {back} back"))
}

/// Drops `percent` of a machine's incoming packets. The loss is measured with datagrams from
/// `from`.
pub fn loss(machine: &Machine, from: &Machine, percent: usize) -> Proof {
    add_input_rule(machine, &format!("numgen random mod 100 < {percent} drop"));
    let lost = 100 - count_arrivals(from, machine, 100, 64);
    let near = percent / 3..=percent + (100 - percent) * 2 / 3;
    proof(near.contains(&lost), format!("{lost} of 100 datagrams are lost"))
}

/// Limits a machine's outgoing traffic to `kbit` per second, with a two-second queue. The rate is
/// measured with datagrams to `to`.
pub fn slow_link(machine: &Machine, to: &Machine, kbit: usize) -> Proof {
    limit_bandwidth(machine.namespace().name(), "eth0", kbit, "2s");
    verify_bandwidth(machine, to, kbit)
}

/// Limits a machine's incoming traffic to `kbit` per second. Like most routers, the link drops
/// packets that would queue for more than 100 ms. The rate is measured with datagrams from `from`.
pub fn narrow_link(machine: &Machine, from: &Machine, kbit: usize) -> Proof {
    let port = machine.port();
    limit_bandwidth(&port.switch, &port.device, kbit, "100ms");
    verify_bandwidth(from, machine, kbit)
}

/// Limits a device's outgoing rate to `kbit` per second. Packets that would queue for longer than
/// `latency` are dropped.
fn limit_bandwidth(namespace: &str, device: &str, kbit: usize, latency: &str) {
    let (rate, burst) = (format!("{kbit}kbit"), burst_bytes(kbit).to_string());
    crate::tools::must(
        "tc",
        &[
            "-n", namespace, "qdisc", "replace", "dev", device, "root", "tbf", "rate", &rate,
            "burst", &burst, "latency", latency,
        ],
    );
}

/// Returns the burst size of a limited link: 4 ms of traffic, but at least two packets.
fn burst_bytes(kbit: usize) -> usize {
    (kbit / 2).max(3000)
}

/// Verifies that datagrams arrive no faster than `kbit` per second.
fn verify_bandwidth(from: &Machine, to: &Machine, kbit: usize) -> Proof {
    let count = (kbit / 100).clamp(20, 200);
    let (arrived, took) = send_timed_datagrams(from, to, count, 1000);
    let limited = (arrived * 1000).saturating_sub(burst_bytes(kbit));
    let least = Duration::from_millis((limited * 8 / kbit) as u64);
    let is_limited = 2 * arrived >= count && took >= least;
    proof(is_limited, format!("{arrived} of {count} kB took {took:?}"))
}

/// Removes all network faults from a machine.
pub fn heal(machine: &Machine) {
    run_nft_script(machine, "table inet fault\ndelete table inet fault\n");
    let port = machine.port();
    for (namespace, device) in
        [(machine.namespace().name(), "eth0"), (&*port.switch, &*port.device)]
    {
        crate::tools::run("tc", &["-n", namespace, "qdisc", "del", "dev", device, "root"]);
    }
}

/// Returns whether datagrams arrive in both directions.
pub fn is_connected(one: &Machine, other: &Machine) -> bool {
    count_arrivals(one, other, PROBE_COUNT, 64) > 0
        && count_arrivals(other, one, PROBE_COUNT, 64) > 0
}

fn machine_pairs<'a>(
    from: &'a [&Machine],
    to: &'a [&Machine],
) -> impl Iterator<Item = (&'a Machine, &'a Machine)> {
    from.iter().flat_map(move |from| to.iter().map(move |to| (*from, *to)))
}

/// Sends `count` datagrams of `bytes` each and returns how many arrive.
fn count_arrivals(from: &Machine, to: &Machine, count: usize, bytes: usize) -> usize {
    send_timed_datagrams(from, to, count, bytes).0
}

/// Sends `count` datagrams of `bytes` each. Returns how many arrive, and the time from the first
/// send to the last arrival.
fn send_timed_datagrams(
    from: &Machine,
    to: &Machine,
    count: usize,
    bytes: usize,
) -> (usize, Duration) {
    let mut buffer = vec![0; bytes];
    // Discard datagrams of an earlier measurement.
    while to.probe().recv(&mut buffer).is_ok() {}
    let target = to.socket(9);
    let started = Instant::now();
    for _ in 0..count {
        from.probe().send_to(&buffer, target).ok();
    }
    // Datagrams arrive within microseconds or never, unless the link is rate-limited.
    let limit = Duration::from_millis(if count * bytes > 10_000 { 3000 } else { 40 });
    let deadline = Instant::now() + limit;
    let (mut arrived, mut took) = (0, Duration::ZERO);
    while arrived < count {
        // Check the deadline before reading. If this thread was descheduled past the deadline, it
        // still receives the datagrams that are already queued.
        let is_late = Instant::now() >= deadline;
        match to.probe().recv(&mut buffer) {
            Ok(_) => (arrived, took) = (arrived + 1, started.elapsed()),
            Err(_) if is_late => break,
            Err(_) => pause(Duration::from_millis(2)),
        }
    }
    (arrived, took)
}

/// Adds an nftables rule for packets from other machines.
fn add_input_rule(machine: &Machine, rule: &str) {
    add_firewall_rule(machine, "input", &format!("iif != lo {rule}"));
}

/// Adds an nftables rule at a netfilter hook such as `input`.
fn add_firewall_rule(machine: &Machine, hook: &str, rule: &str) {
    let script = format!(
        "table inet fault {{\n chain {hook} {{\n type filter hook {hook} priority 0\n \
         {rule}\n }}\n}}\n"
    );
    run_nft_script(machine, &script);
}

fn run_nft_script(machine: &Machine, script: &str) {
    let mut child = machine
        .namespace()
        .command("nft")
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .spawn()
        .expect("nft is installed");
    let mut stdin = child.stdin.take().expect("stdin is piped");
    stdin.write_all(script.as_bytes()).expect("nft reads its script");
    drop(stdin);
    assert!(child.wait().expect("the child can be waited for").success(), "nft rejected {script}");
}
