//! Runs the steps of public Consul tutorials against the real binary, with clients such as dig,
//! curl, socat and nc.
//!
//! Each test starts its own agent on free ports, which replace the tutorials' 8500 and 8600. Steps
//! that need several machines are in `tests/cluster/tutorials`.

mod access;
mod bootstrap;
mod chain;
mod child_processes;
mod command_line;
mod config_write;
mod connect;
mod datacenters;
mod default_policy;
mod diagnosis;
mod docker;
mod encryption;
mod envoy;
mod error_messages;
mod gateways;
mod image;
mod install;
mod kv;
mod namespaces;
mod nomad;
mod peering;
mod rig;
mod routing;
mod run;
mod sidecar_status;
mod takeover;
mod template;
mod template_inputs;
mod template_vault;
mod traffic_commands;
mod vault_ca;
mod watch;

use std::{
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use harness::{Process, binary::binary, eventually, fetch, ports, tools, wait::pause};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// The demo application, used as a web server that can be stopped and restarted.
struct Web {
    port: u16,
    prefix: String,
    log: PathBuf,
    process: Process,
}

impl Web {
    fn start(dir: &Path, prefix: &str, upstreams: &[String]) -> Self {
        Self::start_on(ports::free(), dir, prefix, upstreams)
    }

    fn start_on(port: u16, dir: &Path, prefix: &str, upstreams: &[String]) -> Self {
        let log = dir.join(format!("web-{port}.log"));
        let mut command = Command::new(binary("lictor"));
        command.args(["demo", "app", "-listen", &format!("127.0.0.1:{port}"), "-prefix", prefix]);
        for upstream in upstreams {
            command.args(["-upstream", upstream]);
        }
        let process = Process::start(&mut command, &log);
        let web = Self { port, prefix: prefix.to_owned(), log, process };
        web.wait();
        web
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}/", self.port)
    }

    fn wait(&self) {
        eventually("the web server to listen", || {
            (fetch::get(&format!("{}healthz", self.url())) == "ok").then_some(())
        });
    }

    fn stop(&mut self) {
        self.process.kill();
    }

    fn restart(&mut self) {
        let mut command = Command::new(binary("lictor"));
        command.args(["demo", "app", "-listen", &format!("127.0.0.1:{}", self.port)]);
        self.process = Process::start(command.args(["-prefix", &self.prefix]), &self.log);
        self.wait();
    }
}

/// Waits up to five seconds for a condition. The tutorials expect changes within two seconds, and
/// the extra time allows for a busy host.
fn soon(what: &str, mut probe: impl FnMut() -> bool) {
    harness::within(Duration::from_secs(5), what, || probe().then_some(()));
}

/// Asserts that a condition keeps holding for half a second.
fn stays(what: &str, mut probe: impl FnMut() -> bool) {
    for _ in 0..10 {
        assert!(probe(), "{what}");
        pause(Duration::from_millis(50));
    }
}

/// Returns an `unshare` command that runs a program as PID 1 of new namespaces, as `user`. The
/// program's children and mounts disappear when it exits.
fn in_namespace(user: u32) -> Command {
    require_user_namespaces();
    let mut command = Command::new("unshare");
    command.args([format!("--map-user={user}"), format!("--map-group={user}")]);
    command.args(["--mount", "--pid", "--fork", "--kill-child"]);
    command
}

/// Sends SIGTERM to the PID 1 that `unshare` is waiting for.
fn terminate(unshare: &Process) {
    let children = format!("/proc/{0}/task/{0}/children", unshare.id());
    let child = std::fs::read_to_string(children).unwrap();
    kill(Pid::from_raw(child.trim().parse().unwrap()), Signal::SIGTERM).unwrap();
}

/// Returns a command that runs the binary in a chroot with only `/dev`, like a `FROM scratch`
/// container.
fn in_scratch(dir: &Path, arguments: &[&str]) -> Command {
    let mut command = in_namespace(0);
    std::fs::copy(binary("lictor"), dir.join("consul")).expect("the test's directory is writable");
    std::fs::create_dir(dir.join("dev")).expect("the test's directory is writable");
    command.args([
        "sh",
        "-c",
        "mount --rbind /dev \"$0/dev\" && exec chroot \"$0\" /consul \"$@\"",
    ]);
    command.arg(dir).args(arguments);
    // `unshare`, `mount` and `chroot` need `PATH`. None of its directories exist inside the chroot.
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command
}

#[track_caller]
fn require_user_namespaces() {
    let output = tools::run("unshare", &["--user", "--map-root-user", "true"]);
    assert!(
        output.status.success(),
        "this test needs user namespaces; run it as root or enable them with sysctl: {}",
        text(&output)
    );
}

/// Returns a command's stdout followed by its stderr.
fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}
