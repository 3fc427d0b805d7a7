//! A simulated machine: a network namespace, a directory and an agent on the default ports.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::Arc,
    time::Duration,
};

use http::Method;
use lictor_api::client::{Answer, Client, Config, Token};
use nix::sys::{
    signal::Signal,
    socket::{setsockopt, sockopt::RcvBufForce},
};
use serde_json::Value;
use tokio::runtime::{Builder, Runtime};

use crate::{
    binary::binary,
    cgroup::Cgroup,
    deadline,
    family::Family,
    local::Local,
    network::{Namespace, Port, enter},
    process::Process,
    wait::within,
};

/// Time limit for an agent's HTTP API to come up, allowing for a busy host.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(30);

/// One machine of a test network. Dropping it kills its agent.
pub struct Machine {
    /// The running agent. A test may store another program here instead.
    pub agent: Option<Process>,
    /// The agent starts in this cgroup v2, because the kernel charges a file's writeback to the
    /// cgroup of its first writer. `None` if the host has no v2 controllers.
    cgroup: Option<Arc<Cgroup>>,
    name: String,
    address: Ipv4Addr,
    family: Family,
    dir: PathBuf,
    path: String,
    arguments: Vec<String>,
    starts: usize,
    probe: UdpSocket,
    runtime: Option<Runtime>,
    client: Client,
    namespace: Namespace,
    port: Port,
}

impl Machine {
    pub(crate) fn new(
        name: &str,
        address: Ipv4Addr,
        family: Family,
        namespace: Namespace,
        port: Port,
        dir: PathBuf,
    ) -> Self {
        for directory in ["bin", "consul.d", "data"] {
            fs::create_dir_all(dir.join(directory)).expect("the test's directory is writable");
        }
        let inside = namespace.path();
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .on_thread_start(move || enter(&inside))
            .build()
            .expect("a runtime can be created");
        let probe = bind_probe_socket(&namespace, family.address(address));
        let bin = dir.join("bin");
        let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
        let machine = Self {
            agent: None,
            cgroup: Cgroup::v2_with_limits(&format!("{}-agent", namespace.name())).map(Arc::new),
            name: name.to_owned(),
            address,
            family,
            dir,
            path,
            arguments: Vec::new(),
            starts: 0,
            probe,
            runtime: Some(runtime),
            client: agent_client(Token::None),
            namespace,
            port,
        };
        machine.install(&binary("lictor"));
        machine
    }

    /// Returns the host name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// In an IPv6 network, this is only the number from which [`Self::ip`] is derived.
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    pub fn ip(&self) -> IpAddr {
        self.family.address(self.address)
    }

    pub fn socket(&self, port: u16) -> SocketAddr {
        SocketAddr::new(self.ip(), port)
    }

    pub fn family(&self) -> Family {
        self.family
    }

    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    pub(crate) fn cgroup(&self) -> Option<Arc<Cgroup>> {
        self.cgroup.clone()
    }

    /// Returns the switch port that the machine is connected to.
    pub fn port(&self) -> &Port {
        &self.port
    }

    /// Returns the socket on UDP port 9 that is used to verify network faults.
    pub fn probe(&self) -> &UdpSocket {
        &self.probe
    }

    /// Returns the machine's directory, which contains `consul.d` and `data`.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the agent's data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Points this machine's `consul` command at `binary`, which takes effect at the next start.
    /// The default is the binary under test.
    pub fn install(&self, binary: &Path) {
        let link = self.dir.join("bin/consul");
        fs::remove_file(&link).ok();
        symlink(binary, link).expect("the test's directory is writable");
    }

    /// Writes a file into the agent's configuration directory.
    pub fn write_config(&self, name: &str, config: &Value) {
        fs::write(self.dir.join("consul.d").join(name), config.to_string())
            .expect("the test's directory is writable");
    }

    /// Replaces the machine's IP address, which breaks its open connections.
    pub fn change_address(&mut self, address: Ipv4Addr) {
        self.namespace.ip(&["addr", "flush", "dev", "eth0"]);
        self.namespace.ip(&["addr", "add", &self.family.network(address, 24), "dev", "eth0"]);
        self.address = address;
        self.probe = bind_probe_socket(&self.namespace, self.ip());
    }

    /// Rewrites the machine's `/etc/hosts` in place, so that a running agent sees the change.
    pub fn write_hosts<'a>(&self, hosts: impl IntoIterator<Item = (Ipv4Addr, &'a str)>) {
        let mut text = "127.0.0.1 localhost\n".to_owned();
        for (address, name) in hosts {
            text.push_str(&format!("{} {name}\n", self.family.address(address)));
        }
        fs::write(self.namespace.etc().join("hosts"), text).expect("/etc is writable for root");
    }

    /// Appends a line to the machine's `/etc/hosts`.
    pub fn add_host(&self, address: Ipv4Addr, name: &str) {
        let path = self.namespace.etc().join("hosts");
        let text = fs::read_to_string(&path).expect("the machine has a hosts file");
        let address = self.family.address(address);
        fs::write(path, format!("{text}{address} {name}\n")).expect("/etc is writable for root");
    }

    /// Returns a command that runs on this machine, with `consul` on its `PATH`.
    pub fn command(&self, program: &str) -> Command {
        let mut command = self.namespace.command("unshare");
        // Give each machine its own host name, because an agent without a configured node name uses
        // the host name.
        command.args(["--uts", "sh", "-c", "hostname \"$0\" && exec \"$@\"", &self.name, program]);
        command.env("PATH", &self.path).current_dir(&self.dir).stdin(Stdio::null());
        command
    }

    /// Runs a shell command on this machine.
    pub fn sh(&self, command: &str) -> Output {
        deadline::output(self.command("sh").args(["-c", command])).expect("the command ends")
    }

    /// Runs a shell command and returns its stdout without trailing whitespace.
    pub fn stdout(&self, command: &str) -> String {
        String::from_utf8_lossy(&self.sh(command).stdout).trim_end().to_owned()
    }

    /// Starts `consul agent` with the machine's directories and `arguments`, and waits for its HTTP
    /// API.
    pub fn start(&mut self, arguments: &[&str]) {
        self.launch(arguments);
        self.wait_for_http();
    }

    /// Starts `consul agent` with the machine's directories and `arguments`, without waiting.
    pub fn launch(&mut self, arguments: &[&str]) {
        self.prepare(arguments);
        self.relaunch();
    }

    /// Stores the arguments for a later [`Machine::restart`] without starting the agent.
    pub fn prepare(&mut self, arguments: &[&str]) {
        let data = self.data().display().to_string();
        let all = ["agent", "-config-dir", "consul.d", "-data-dir", &data];
        let all = all.iter().chain(arguments);
        self.arguments = all.map(|argument| (*argument).to_owned()).collect();
    }

    /// Starts `consul agent` with only `arguments`, without waiting.
    pub fn launch_exactly(&mut self, arguments: &[&str]) {
        let arguments = ["agent"].iter().chain(arguments);
        self.arguments = arguments.map(|argument| (*argument).to_owned()).collect();
        self.relaunch();
    }

    /// Starts the agent with the previous arguments, without waiting. Panics if an agent is
    /// running.
    pub fn relaunch(&mut self) {
        assert!(!self.is_running(), "an agent is already running on {}", self.name);
        self.starts += 1;
        let log = self.log_path(self.starts);
        let mut command = self.command("consul");
        command.args(&self.arguments);
        if let Some(group) = &self.cgroup {
            command = group.wrap(&command);
        }
        self.agent = Some(Process::start(&mut command, &log));
    }

    /// Starts the agent with the previous arguments, and waits for its HTTP API.
    pub fn restart(&mut self) {
        self.relaunch();
        self.wait_for_http();
    }

    /// Replaces the agent in place with the installed binary, and waits until the new agent serves.
    pub fn upgrade(&mut self) {
        // The banner is printed at every log level, shortly after the HTTP API starts.
        let banners = |machine: &Self| machine.log().matches("Log data will now stream").count();
        let before = within(STARTUP_TIMEOUT, "the agent's banner", || {
            Some(banners(self)).filter(|count| *count > 0)
        });
        let start = self.log().len();
        self.signal(Signal::SIGUSR2);
        within(STARTUP_TIMEOUT, "the upgraded agent", || {
            let has_started = banners(self) > before;
            let log = self.log().split_off(start).to_lowercase();
            assert!(self.is_running() && !log.contains("upgrade failed"), "{}:\n{log}", self.name);
            has_started.then_some(())
        });
    }

    /// Waits until the agent's HTTP API responds. Panics on timeout or if the agent exits.
    pub fn wait_for_http(&mut self) {
        let name = self.name.clone();
        within(STARTUP_TIMEOUT, &format!("{name}'s HTTP API"), || {
            assert!(self.is_running(), "the agent on {name} ended:\n{}", self.log());
            self.get("/v1/agent/self")
                .is_ok_and(|response| response.status.is_success())
                .then_some(())
        });
    }

    /// Returns whether the agent is running.
    pub fn is_running(&mut self) -> bool {
        self.agent.as_mut().is_some_and(Process::is_running)
    }

    /// Kills the agent with SIGKILL.
    pub fn kill(&mut self) {
        self.agent.take().expect("an agent is running").kill();
    }

    /// Returns the agent's process ID. Panics if no agent was started.
    pub fn pid(&self) -> u32 {
        self.agent.as_ref().expect("an agent is running").id()
    }

    /// Returns the agent's peak resident memory in MiB.
    pub fn peak_mebibytes(&self) -> usize {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kibibytes = line.and_then(|line| line.trim_end_matches("kB").trim().parse().ok());
        kibibytes.map(|kibibytes: usize| kibibytes >> 10).expect("the agent runs")
    }

    /// Sends a signal to the agent.
    pub fn signal(&self, signal: Signal) {
        self.agent.as_ref().expect("an agent is running").signal(signal);
    }

    /// Sends a signal and returns the agent's exit code. Panics if the agent does not exit within
    /// twenty seconds.
    pub fn end(&mut self, signal: Signal) -> Option<i32> {
        self.signal(signal);
        self.agent.take().expect("an agent is running").wait(Duration::from_secs(20)).code()
    }

    /// Empties the data directory. Panics if the agent is running.
    pub fn wipe(&mut self) {
        assert!(!self.is_running(), "an agent is already running on {}", self.name);
        for entry in fs::read_dir(self.data()).into_iter().flatten().flatten() {
            let path = entry.path();
            let removed =
                if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            removed.expect("the data directory is writable");
        }
    }

    /// Returns the agent's output since its last start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path(self.starts)).unwrap_or_default()
    }

    /// Returns the output of all agents that have run on this machine.
    pub fn logs(&self) -> String {
        (1..=self.starts)
            .map(|start| fs::read_to_string(self.log_path(start)).unwrap_or_default())
            .collect()
    }

    fn log_path(&self, start: usize) -> PathBuf {
        self.dir.join(format!("agent-{start}.log"))
    }

    /// Sends an ACL token with all later HTTP requests, except those of an existing [`Local`].
    pub fn use_token(&mut self, secret: &str) {
        self.client = agent_client(Token::Acl(secret.to_owned()));
    }

    /// Returns an HTTP client that runs on this machine.
    pub fn local(&self) -> Local {
        let handle = self.runtime.as_ref().expect("the runtime exists until drop").handle().clone();
        Local::new(handle, self.client.clone())
    }

    /// Sends a GET request to the agent. `path` may include a query string.
    pub fn get(&self, path: &str) -> Result<Answer, String> {
        self.local().request(Method::GET, path, "")
    }

    /// Sends a GET request and parses the body. Returns null on any failure or error status.
    pub fn get_json(&self, path: &str) -> Value {
        let response = self.get(path).ok().filter(|response| response.status.is_success());
        response.and_then(|response| response.json().ok()).unwrap_or(Value::Null)
    }

    /// Returns the agent's node ID, or null if the agent does not respond.
    pub fn node_id(&self) -> Value {
        self.get_json("/v1/agent/self")["Config"]["NodeID"].clone()
    }

    /// Sends a PUT request and returns the response body, or the error message if the request
    /// fails.
    pub fn put(&self, path: &str, body: &str) -> String {
        let response = self.local().request(Method::PUT, path, body);
        response.map_or_else(|reason| reason, |response| response.text())
    }
}

fn agent_client(token: Token) -> Client {
    let config = Config { address: "127.0.0.1:8500".to_owned(), token, ..Config::default() };
    Client::new(config).expect("the address is valid")
}

fn bind_probe_socket(namespace: &Namespace, address: IpAddr) -> UdpSocket {
    let probe = namespace.inside(|| UdpSocket::bind((address, 9)).expect("the port is free"));
    probe.set_nonblocking(true).expect("a socket can be set");
    // The receive buffer must hold all datagrams that are sent to verify one network fault, in case
    // the reading thread is descheduled.
    setsockopt(&probe, RcvBufForce, &(4 << 20)).expect("root can set the buffer size");
    probe
}

impl Drop for Machine {
    /// If the test failed and `LICTOR_KEEP` is set, copies the agent logs to
    /// `$LICTOR_KEEP/TEST/MACHINE`.
    fn drop(&mut self) {
        if let Some(kept) = std::env::var_os("LICTOR_KEEP").filter(|_| std::thread::panicking()) {
            let test = std::thread::current();
            let kept = Path::new(&kept).join(test.name().unwrap_or_default()).join(&self.name);
            fs::create_dir_all(&kept).ok();
            for start in 1..=self.starts {
                fs::copy(self.log_path(start), kept.join(format!("agent-{start}.log"))).ok();
            }
        }
        // Do not wait for pending requests.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
