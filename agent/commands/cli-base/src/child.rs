//! Child processes started by CLI commands, and the signals that shut the CLI down.
//!
//! A child normally gets its own process group, so that processes started by its shell are
//! terminated with it. A child that reads from the terminal must stay in this process's group. In
//! that case only the child itself is signaled.

use std::{
    fs,
    future::pending,
    io,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::Context;
use lictor_runtime::program::feed;
use nix::{
    errno::Errno,
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use tokio::{
    process::Command,
    signal::unix::{self, SignalKind, signal},
    time::{sleep, timeout},
};

/// Time a child gets to exit after SIGTERM before it is killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check for remaining processes in a child's process group after the child itself has
/// exited.
const PROCESS_GROUP_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A running child process.
pub struct Child {
    child: tokio::process::Child,
    own_group: bool,
}

impl Child {
    /// Starts a child with `variables` added to its environment. If `stdin` is `None`, the child
    /// inherits this process's stdin.
    ///
    /// With `own_group`, signals also reach the child's descendants, but the child cannot read from
    /// the terminal.
    pub fn start(
        words: &[String],
        shell: bool,
        variables: &[(&str, &str)],
        stdin: Option<Stdio>,
        own_group: bool,
    ) -> io::Result<Self> {
        let mut command = if shell {
            let shell = std::env::var("SHELL").ok().filter(|shell| !shell.is_empty());
            let mut command = Command::new(shell.as_deref().unwrap_or("/bin/sh"));
            command.arg("-c").arg(words.join(" "));
            command
        } else {
            let mut command = Command::new(&words[0]);
            command.args(&words[1..]);
            command
        };
        command.envs(variables.iter().copied());
        if let Some(stdin) = stdin {
            command.stdin(stdin);
        }
        Self::spawn(command, own_group)
    }

    /// Starts a prepared command. See [`Self::start`] for `own_group`.
    pub fn spawn(mut command: Command, own_group: bool) -> io::Result<Self> {
        if own_group {
            command.process_group(0);
        }
        Ok(Self { child: lictor_runtime::launch::spawn(|| command.spawn())?, own_group })
    }

    /// Waits for the child to exit and returns whether it succeeded.
    pub async fn wait(&mut self) -> bool {
        self.child.wait().await.is_ok_and(|status| status.success())
    }

    /// Waits for the child to exit. Cancel safe.
    pub async fn exit_status(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Writes `input` to the child's stdin pipe and waits for the child to exit.
    pub async fn wait_with(&mut self, input: &[u8]) -> io::Result<ExitStatus> {
        let feeding = feed(self.child.stdin.take(), input);
        tokio::select! {
            exit = self.child.wait() => exit,
            never = feeding => never,
        }
    }

    /// Sends SIGTERM, then SIGKILL after [`EXIT_TIMEOUT`]. Returns whether the child exited
    /// successfully.
    pub async fn end(&mut self) -> bool {
        self.end_with(Signal::SIGTERM, EXIT_TIMEOUT).await
    }

    /// Sends the signal `first`, then SIGKILL after `limit`. Returns whether the child exited
    /// successfully.
    pub async fn end_with(&mut self, first: Signal, limit: Duration) -> bool {
        let Some(pid) = self.pid() else { return self.wait().await };
        let (own_group, mut succeeded) = (self.own_group, None);
        self.send(pid, first);
        let ending = async {
            succeeded = Some(self.wait().await);
            // A shell may exit before the program it started, which can still be writing output.
            while own_group && group_has_running_process(pid) {
                sleep(PROCESS_GROUP_POLL_INTERVAL).await;
            }
        };
        if timeout(limit, ending).await.is_err() {
            self.send(pid, Signal::SIGKILL);
        }
        match succeeded {
            Some(succeeded) => succeeded,
            None => self.wait().await,
        }
    }

    /// Signals the child, or its whole process group if it has its own.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid() {
            self.send(pid, signal);
        }
    }

    /// Returns the child's PID, which is also the ID of its own group. Returns `None` once the
    /// child has been reaped.
    pub fn pid(&self) -> Option<Pid> {
        self.child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw)
    }

    fn send(&self, pid: Pid, signal: Signal) {
        let sent = if self.own_group { killpg(pid, signal) } else { kill(pid, signal) };
        if let Err(error) = sent {
            tracing::debug!(%pid, %error, "child exited before it was signaled");
        }
    }
}

/// Returns whether a process group has a running process. Zombies do not count, because containers
/// often have no init process to reap them.
fn group_has_running_process(group: Pid) -> bool {
    if killpg(group, None) == Err(Errno::ESRCH) {
        return false;
    }
    let group = group.to_string();
    let is_member = |process: fs::DirEntry| {
        let status = fs::read_to_string(process.path().join("stat")).unwrap_or_default();
        // The process name may contain any character. It is followed by the state, the parent PID
        // and the group ID.
        let fields = status.rsplit_once(')').map_or("", |(_, fields)| fields);
        let mut fields = fields.split_whitespace();
        fields.next().is_some_and(|state| state != "Z") && fields.nth(1) == Some(&*group)
    };
    fs::read_dir("/proc").is_ok_and(|processes| processes.flatten().any(is_member))
}

/// Listens for the signals that shut this process down.
pub struct ShutdownSignals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    /// Listens for SIGHUP, which means that the terminal closed. Without a handler, this process
    /// would die and leave its child running without the lock or watch.
    hangup: Option<unix::Signal>,
}

impl ShutdownSignals {
    /// Listens for SIGINT, SIGTERM and, unless this process ignores it, SIGHUP.
    pub fn new() -> anyhow::Result<Self> {
        let hangup = (!ignores_sighup()).then(|| listen(SignalKind::hangup()));
        Ok(Self { hangup: hangup.transpose()?, ..Self::without_hangup()? })
    }

    /// Listens for SIGINT and SIGTERM only, for a process that uses SIGHUP to reload.
    pub fn without_hangup() -> anyhow::Result<Self> {
        let interrupt = listen(SignalKind::interrupt())?;
        Ok(Self { interrupt, terminate: listen(SignalKind::terminate())?, hangup: None })
    }

    /// Waits for the next shutdown signal.
    pub async fn wait(&mut self) {
        let Self { interrupt, terminate, hangup } = self;
        let hangup = async {
            match hangup {
                Some(hangup) => hangup.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup => {}
        }
    }
}

fn listen(kind: SignalKind) -> anyhow::Result<unix::Signal> {
    signal(kind).context("listening for signals")
}

/// Returns whether this process ignores SIGHUP, as it does under `nohup`. SIGHUP is the lowest bit
/// of the `SigIgn` mask.
pub fn ignores_sighup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & 1 != 0)
}

#[cfg(test)]
mod tests {
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn kills_processes_started_by_the_shell() {
        let dir = tempfile::tempdir().unwrap();
        let begun = dir.path().join("begun");
        // SIGTERM ends the outer shell but not the program it started.
        let ignores_term = format!("trap '' TERM; : > {}; exec sleep 600", begun.display());
        let words = [format!("sh -c \"{ignores_term}\"; true")];
        let mut child = Child::start(&words, true, &[], None, true).unwrap();
        let group = child.pid().unwrap();
        let both = async {
            while !begun.exists() {
                yield_now().await;
            }
            child.end_with(Signal::SIGTERM, PROCESS_GROUP_POLL_INTERVAL).await;
            while group_has_running_process(group) {
                yield_now().await;
            }
        };
        timeout(Duration::from_secs(60), both).await.unwrap();
    }
}
