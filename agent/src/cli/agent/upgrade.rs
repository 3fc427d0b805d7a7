//! Replaces the agent's binary with `exec`, which keeps the process ID.
//!
//! The new binary's stdin is a Unix socket with one message: [`MAGIC`], then [`Message`] as JSON.
//! Its `SCM_RIGHTS` are the listening sockets, then the old binary. The descriptors are received
//! with close-on-exec, so check scripts do not inherit them.
//!
//! INVARIANT: other versions read this format. An incompatible change needs a new [`MAGIC`].

use std::{
    env,
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, IoSlice, IoSliceMut, Write},
    mem::MaybeUninit,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::{fs::MetadataExt, net::UnixStream, process::CommandExt},
    },
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use lictor_api::error::chain;
use lictor_app::Handover;
use lictor_config::runtime::AgentTokens;
use rustix::{
    cmsg_space,
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
        SendAncillaryMessage, SendFlags, recv, recvmsg, sendmsg,
    },
    thread::{capabilities, configure_capability_in_ambient_set},
};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::signals;

/// Names the handover format. A binary prints it when it passes `-check-upgrade`.
pub(super) const MAGIC: &str = "lictor-agent-handover-1";
/// Exceeds the time limit for resolving the recursors, which is part of the check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);
/// The kernel's limit per message.
const MAX_DESCRIPTORS: usize = 253;

#[derive(Serialize, Deserialize)]
struct Message {
    tokens: AgentTokens,
    /// Set when the old binary resumes. No binary is attached, so a rollback cannot loop.
    is_rollback: bool,
}

/// An upgrade in progress. Empty for an ordinary start.
#[derive(Default)]
pub(super) struct Upgrade {
    pub(super) handover: Handover,
    /// Still executable after the package manager has replaced the file.
    old_binary: Option<OwnedFd>,
    checked: Option<FileVersion>,
}

/// Returns to the old binary unless the start completes. This also covers a panic.
pub(super) struct Startup(pub(super) Upgrade);

impl Startup {
    pub(super) fn complete(mut self) {
        self.0.old_binary = None;
    }
}

impl Drop for Startup {
    fn drop(&mut self) {
        self.0.roll_back();
    }
}

/// The inode and the change time of a file.
#[derive(PartialEq, Eq)]
pub(super) struct FileVersion(u64, i64, i64);

/// Finds the binary as `exec` does.
fn installed_version() -> Option<FileVersion> {
    let (name, search_path) = (program(), env::var_os("PATH").unwrap_or_default());
    let found = match name.as_encoded_bytes().contains(&b'/') {
        true => fs::metadata(name).ok(),
        false => env::split_paths(&search_path).find_map(|it| fs::metadata(it.join(&name)).ok()),
    };
    found.map(|it| FileVersion(it.ino(), it.ctime(), it.ctime_nsec()))
}

/// Verifies that the installed binary accepts this agent's arguments and configuration.
pub(super) async fn check_installed_binary() -> anyhow::Result<Option<FileVersion>> {
    let version = installed_version();
    let mut child = tokio::process::Command::from(command(&program()));
    child.arg("-check-upgrade").stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(CHECK_TIMEOUT, child.output())
        .await
        .context("waiting for the new binary's check")?
        .context("running the new binary")?;
    ensure!(
        output.status.success() && output.stdout.trim_ascii() == MAGIC.as_bytes(),
        "the new binary did not pass its check ({}): {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or("no error message")
    );
    Ok(version)
}

impl Upgrade {
    pub(super) fn new(handover: Handover, checked: Option<FileVersion>) -> anyhow::Result<Self> {
        ensure!(handover.sockets.len() < MAX_DESCRIPTORS, "the agent has too many listeners");
        let binary = File::open("/proc/self/exe").context("opening the running binary")?;
        Ok(Self { handover, old_binary: Some(binary.into()), checked })
    }

    /// Reads the previous binary's message from stdin, if there is one.
    pub(super) fn receive() -> anyhow::Result<Self> {
        let mut magic = [0_u8; MAGIC.len()];
        if recv(io::stdin(), &mut magic[..], RecvFlags::PEEK | RecvFlags::DONTWAIT).is_err()
            || magic != MAGIC.as_bytes()
        {
            return Ok(Self::default());
        }
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut bytes = [IoSliceMut::new(&mut magic)];
        recvmsg(io::stdin(), &mut bytes, &mut control, RecvFlags::CMSG_CLOEXEC)?;
        let mut sockets: Vec<OwnedFd> = Vec::new();
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(received) = message {
                sockets.extend(received);
            }
        }
        let Message { tokens, is_rollback } = serde_json::from_reader(io::stdin())?;
        if is_rollback && let Some(name) = Path::new(&program()).file_name() {
            // The kernel has named the process after a descriptor number, which breaks `pgrep`.
            fs::write("/proc/self/comm", name.as_encoded_bytes()).ok();
        }
        let old_binary = if is_rollback { None } else { sockets.pop() };
        Ok(Self { handover: Handover { sockets, tokens }, old_binary, checked: None })
    }

    /// Executes the installed binary, or else the old one. Returns only if both fail.
    pub(super) fn execute(&self) {
        if installed_version() != self.checked {
            println!("==> The binary has changed since its check");
            return self.roll_back();
        }
        let Err(error) = self.exec(&program(), self.old_binary.as_ref());
        println!("==> Failed to execute the new binary: {}", chain(error.as_ref()));
        self.roll_back();
    }

    /// Executes the old binary. Returns only if there is none, or if that fails.
    fn roll_back(&self) {
        let Some(binary) = &self.old_binary else { return };
        println!("==> Upgrade failed; returning to the old binary");
        let path = format!("/proc/self/fd/{}", binary.as_raw_fd());
        let Err(error) = self.exec(OsStr::new(&path), None);
        println!("==> Failed to execute the old binary: {}", chain(error.as_ref()));
    }

    fn exec(&self, binary: &OsStr, fallback: Option<&OwnedFd>) -> anyhow::Result<!> {
        let (mut sender, receiver) = UnixStream::pair()?;
        // Nothing reads before the exec, so a full buffer would block forever.
        sender.set_nonblocking(true)?;
        let descriptors: Vec<_> =
            self.handover.sockets.iter().chain(fallback).map(AsFd::as_fd).collect();
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(MAX_DESCRIPTORS))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        sendmsg(&sender, &[IoSlice::new(MAGIC.as_bytes())], &mut control, SendFlags::NOSIGNAL)?;
        let message =
            Message { tokens: self.handover.tokens.clone(), is_rollback: fallback.is_none() };
        sender.write_all(&serde_json::to_vec(&message)?)?;
        drop(sender);
        // The agent clears its ambient capabilities at startup, but only those survive an exec.
        if let Ok(sets) = capabilities(None) {
            for capability in sets.inheritable {
                configure_capability_in_ambient_set(capability, true).ok();
            }
        }
        signals::block_for_exec()?;
        Err(lictor_runtime::launch::exec(command(binary).stdin(OwnedFd::from(receiver))).into())
    }
}

fn program() -> OsString {
    env::args_os().next().unwrap_or_default()
}

/// Returns a command that runs `binary` with this process's arguments.
fn command(binary: &OsStr) -> Command {
    let mut command = Command::new(binary);
    command.arg0(program()).args(env::args_os().skip(1));
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs itself in a child process, with `echo` as the old binary.
    #[test]
    fn panic_during_the_start_returns_to_the_old_binary() {
        const IS_CHILD: &str = "LICTOR_TEST_PANICS";
        if env::var_os(IS_CHILD).is_some() {
            let old_binary = Some(File::open("/bin/echo").unwrap().into());
            let _startup = Startup(Upgrade { old_binary, ..Upgrade::default() });
            panic!("the start fails");
        }
        let name = std::thread::current().name().unwrap().to_owned();
        let mut child = Command::new(env::current_exe().unwrap());
        let output = child.args(["--exact", &name]).env(IS_CHILD, "1").output().unwrap();
        assert!(output.stdout.ends_with(format!("--exact {name}\n").as_bytes()), "{output:?}");
    }
}
