//! A router between two groups of machines, which can delay or drop their packets.
//!
//! Some kernels lack `netem`, so delayed packets take a detour through a TUN device and this
//! process. socat opens the device, because that needs an `ioctl`.

use std::{
    fmt::Write as _,
    fs,
    io::ErrorKind,
    net::{IpAddr, Shutdown, TcpStream},
    os::unix::net::UnixDatagram,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use super::{Proof, proof};
use crate::{Family, Machine, Process, eventually, tools, wait::pause};

/// A full queue makes the TUN device drop packets.
const MAX_QUEUED_PACKETS: usize = 65_536;
const MAX_PACKET_BYTES: usize = 2048;
/// The routing table that leads to the TUN device. It is empty while there is no delay.
const DELAY_TABLE: u8 = 9;

pub struct Wan {
    delay_micros: Arc<AtomicU64>,
    socket: Arc<UnixDatagram>,
    _socat: Process,
    router: Machine,
}

impl Wan {
    /// Sends all packets between `one` and `other` through `router`.
    pub fn between(router: Machine, one: &[&Machine], other: &[&Machine]) -> Self {
        tools::require(&["socat"]);
        let family = router.family();
        router.namespace().inside(|| enable_forwarding(family));
        let path = router.dir().join("delay");
        let socket = UnixDatagram::bind(&path).expect("the path is free");
        let mut command = router.command("socat");
        command.arg("TUN,tun-name=delay,iff-no-pi,iff-up");
        // socat accepts datagrams only from this exact spelling of the path.
        command.arg(format!("UNIX-SENDTO:{},bind=tun", path.display()));
        let socat = Process::start(&mut command, &router.dir().join("socat.log"));
        eventually("socat's socket", || socket.connect(router.dir().join("tun")).ok());
        run_ip(&router, &format!("rule add pref 100 iif eth0 lookup {DELAY_TABLE}\n"));
        for (near, far) in [(one, other), (other, one)] {
            let mut routes = String::new();
            for machine in far {
                _ = writeln!(routes, "route add {} via {}", machine.ip(), router.ip());
            }
            near.iter().for_each(|machine| run_ip(machine, &routes));
        }
        let (socket, delay_micros) = (Arc::new(socket), Arc::default());
        return_packets_later(Arc::clone(&socket), Arc::clone(&delay_micros));
        Self { delay_micros, socket, _socat: socat, router }
    }

    /// Delays each packet by half of `round_trip`.
    pub fn set_round_trip(&self, round_trip: Duration) {
        let micros = u64::try_from(round_trip.as_micros() / 2).expect("the delay is short");
        let verb = match (self.delay_micros.swap(micros, Relaxed), micros) {
            (0, 1..) => "add",
            (1.., 0) => "del",
            _ => return,
        };
        run_ip(&self.router, &format!("route {verb} default dev delay table {DELAY_TABLE}\n"));
    }

    /// Verifies that `to` responds, but not before the round-trip time.
    pub fn verify_delay(&self, from: &Machine, to: &Machine) -> Proof {
        let least = Duration::from_micros(2 * self.delay_micros.load(Relaxed));
        let closed_port = to.socket(9);
        let started = Instant::now();
        let connect = || TcpStream::connect_timeout(&closed_port, least + Duration::from_secs(10));
        let (result, took) = (from.namespace().inside(connect), started.elapsed());
        let is_refused = result.as_ref().is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused);
        proof(is_refused && took >= least, format!("{result:?} after {took:?}"))
    }

    /// Starts or stops dropping the packets that `senders` send to the other group.
    pub fn set_dropped(&self, senders: &[IpAddr], is_dropped: bool) {
        let (verb, mut rules) = (if is_dropped { "add" } else { "del" }, String::new());
        for sender in senders {
            _ = writeln!(rules, "rule {verb} pref 50 from {sender} blackhole");
        }
        run_ip(&self.router, &rules);
    }
}

impl Drop for Wan {
    fn drop(&mut self) {
        // This ends both threads.
        drop(self.socket.shutdown(Shutdown::Both));
    }
}

/// Applies to the calling thread's network namespace.
fn enable_forwarding(family: Family) {
    if family == Family::Ipv6 {
        return fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "1").expect("IPv6 is enabled");
    }
    let set = |key: &str, value: &str| {
        fs::write(format!("/proc/sys/net/ipv4/{key}"), value).expect("root can set the parameter");
    };
    set("ip_forward", "1");
    for device in ["all", "default", "eth0"] {
        // All machines are in one subnet, so a redirect would let them bypass the router.
        set(&format!("conf/{device}/send_redirects"), "0");
        set(&format!("conf/{device}/rp_filter"), "0");
    }
}

fn run_ip(machine: &Machine, commands: &str) {
    let path = machine.dir().join("ip-commands");
    fs::write(&path, commands).expect("the test's directory is writable");
    machine.namespace().ip(&[machine.family().ip_option(), "-batch", &path.to_string_lossy()]);
}

fn return_packets_later(socket: Arc<UnixDatagram>, delay_micros: Arc<AtomicU64>) {
    let (queue, queued) = mpsc::sync_channel(MAX_QUEUED_PACKETS);
    let reader = Arc::clone(&socket);
    thread::spawn(move || {
        let mut packet = [0; MAX_PACKET_BYTES];
        while let Ok(length @ 1..) = reader.recv(&mut packet) {
            let due = Instant::now() + Duration::from_micros(delay_micros.load(Relaxed));
            drop(queue.send((due, packet[..length].to_vec())));
        }
    });
    thread::spawn(move || {
        for (due, packet) in queued {
            pause(due.saturating_duration_since(Instant::now()));
            drop(socket.send(&packet));
        }
    });
}
