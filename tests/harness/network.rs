//! Virtual networks for multi-machine tests: one switch, and one network namespace per machine.
//!
//! The switch is a bridge in its own namespace, so a test can use any addresses without affecting
//! the host's network. `tests/sandbox` removes the namespaces of a killed test.
//!
//! Most scenarios spend their time waiting for timers, so they run concurrently. A scenario that
//! measures time or is sensitive to CPU load uses [`Network::alone`].

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use nix::sched::{CloneFlags, setns};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tempfile::TempDir;

use crate::{family::Family, machine::Machine, sandbox, tools};

/// Directory in which `ip netns` keeps its namespaces.
const NAMESPACES_DIR: &str = "/run/netns";
/// Directory in which `ip netns exec` looks for per-namespace overrides of `/etc` files.
const ETC_OVERRIDES: &str = "/etc/netns";

/// A network namespace. Dropping it deletes the namespace.
#[derive(Debug)]
pub struct Namespace {
    name: String,
}

impl Namespace {
    fn add(name: String) -> Self {
        tools::must("ip", &["netns", "add", &name]);
        let namespace = Self { name };
        namespace.ip(&["link", "set", "lo", "up"]);
        namespace
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the file to pass to `setns`.
    pub fn path(&self) -> PathBuf {
        Path::new(NAMESPACES_DIR).join(&self.name)
    }

    /// Returns the directory of this namespace's `/etc` overrides.
    pub fn etc(&self) -> PathBuf {
        Path::new(ETC_OVERRIDES).join(&self.name)
    }

    /// Returns a command that runs inside the namespace. `ip` execs the program, so the child's
    /// process ID is the program's.
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name]).arg(program);
        command
    }

    /// Runs `ip` on this namespace. Panics if the command fails.
    pub fn ip(&self, arguments: &[&str]) {
        let mut all = vec!["-n", &self.name];
        all.extend_from_slice(arguments);
        tools::must("ip", &all);
    }

    /// Runs `work` on a thread inside the namespace. Sockets that it creates stay in the namespace.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let path = self.path();
        let run = move || {
            enter(&path);
            work()
        };
        thread::scope(|scope| scope.spawn(run).join().expect("the work did not panic"))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        tools::run("ip", &["netns", "del", &self.name]);
        fs::remove_dir_all(self.etc()).ok();
    }
}

/// Moves the calling thread into a network namespace.
pub fn enter(path: &Path) {
    let file = File::open(path).expect("the namespace exists");
    setns(file, CloneFlags::CLONE_NEWNET).expect("root may enter a namespace");
}

/// A port of the virtual switch that connects the test machines.
#[derive(Debug)]
pub struct Port {
    /// Name of the switch's namespace.
    pub switch: String,
    /// Name of the port's network device inside the switch's namespace.
    pub device: String,
}

/// A switch and a temporary directory, shared by the machines of one test.
#[derive(Debug)]
pub struct Network {
    hub: Namespace,
    family: Family,
    dir: TempDir,
    machines: AtomicUsize,
    _guard: HostGuard,
}

/// A read guard or a write guard of the lock that lets a timing-sensitive test run alone.
type HostGuard = (Option<RwLockReadGuard<'static, ()>>, Option<RwLockWriteGuard<'static, ()>>);

/// A lock that lets a timing-sensitive test run alone. Such a test takes the write lock, and every
/// other network test takes the read lock.
static HOST_LOCK: RwLock<()> = RwLock::new(());

impl Network {
    /// Creates a network that may run concurrently with others. Panics without root or the required
    /// programs.
    pub fn new() -> Self {
        Self::with_host_guard((Some(HOST_LOCK.read()), None))
    }

    pub fn with_family(family: Family) -> Self {
        Self { family, ..Self::new() }
    }

    /// Like [`Network::new`], but waits until no other network exists and blocks new ones until
    /// dropped.
    pub fn alone() -> Self {
        Self::with_host_guard((None, Some(HOST_LOCK.write())))
    }

    fn with_host_guard(guard: HostGuard) -> Self {
        static NETWORK_COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = NETWORK_COUNT.fetch_add(1, Ordering::Relaxed);
        tools::require_root();
        tools::require(&["ip", "nft", "tc", "mkfs.ext4"]);
        let hub = Namespace::add(sandbox::resource_name(&format!("{number}-hub")));
        hub.ip(&["link", "add", "switch", "type", "bridge"]);
        hub.ip(&["link", "set", "switch", "up"]);
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        Self { hub, family: Family::Ipv4, dir, machines: AtomicUsize::new(0), _guard: guard }
    }

    pub fn family(&self) -> Family {
        self.family
    }

    /// Returns the directory that contains the machines' directories.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Creates a machine with a host name and an address in a /24, and connects it to the switch.
    pub fn machine(&self, name: &str, address: Ipv4Addr) -> Machine {
        let number = self.machines.fetch_add(1, Ordering::Relaxed);
        let hub = &self.hub.name;
        let namespace = Namespace::add(format!("{}-{number}", hub.trim_end_matches("-hub")));
        let port = format!("port{number}");
        self.hub.ip(&[
            "link",
            "add",
            &port,
            "type",
            "veth",
            "peer",
            "eth0",
            "netns",
            &namespace.name,
        ]);
        self.hub.ip(&["link", "set", &port, "master", "switch", "up"]);
        if self.family == Family::Ipv6 {
            // An address is then usable at once, and no redirect leads past a test's router.
            for key in ["accept_dad", "accept_redirects"] {
                let path = format!("/proc/sys/net/ipv6/conf/eth0/{key}");
                namespace.inside(|| fs::write(path, "0")).expect("the kernel has IPv6");
            }
        }
        namespace.ip(&["link", "set", "eth0", "up"]);
        namespace.ip(&["addr", "add", &self.family.network(address, 24), "dev", "eth0"]);
        fs::create_dir_all(namespace.etc()).expect("/etc is writable for root");
        let write = |file: &str, text: &str| {
            fs::write(namespace.etc().join(file), text).expect("/etc is writable for root");
        };
        write("hosts", &format!("127.0.0.1 localhost\n{} {name}\n", self.family.address(address)));
        // No resolver listens on this address, so lookups of names that are not in `/etc/hosts`
        // fail immediately.
        write("resolv.conf", "nameserver 127.0.0.1\n");
        let dir = self.dir.path().join(format!("{number}-{name}"));
        let port = Port { switch: hub.clone(), device: port };
        Machine::new(name, address, self.family, namespace, port, dir)
    }
}

impl Default for Network {
    fn default() -> Self {
        Self::new()
    }
}
