//! The user's program, and the signals that are passed on to it.

use std::{
    future::pending,
    io,
    os::unix::process::ExitStatusExt as _,
    process::{ExitCode, ExitStatus},
};

use anyhow::Context as _;
use futures_util::StreamExt as _;
use lictor_api::upstream::Upstream;
use lictor_cli::{
    child::{Child, ignores_sighup},
    output,
};
use nix::{
    libc::SI_KERNEL,
    sys::{
        prctl,
        signal::{Signal, kill, killpg},
    },
    unistd::{Pid, getpgrp, tcgetpgrp},
};
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use signal_hook_tokio::SignalsInfo;
use tokio::process::Command;

use crate::cli::bound_child;

/// The program must not inherit credentials, or the right to report to systemd.
const PRIVATE_VARIABLES: [&str; 6] = [
    "CONSUL_CLIENT_CERT",
    "CONSUL_CLIENT_KEY",
    "CONSUL_HTTP_AUTH",
    "CONSUL_HTTP_TOKEN",
    "CONSUL_HTTP_TOKEN_FILE",
    "NOTIFY_SOCKET",
];

pub(super) struct Program(Command);

impl Program {
    /// Prints an error and returns `None` if the program does not exist.
    pub(super) fn prepare(
        words: &[String],
        upstreams: &[Upstream],
    ) -> anyhow::Result<Option<Self>> {
        let name = words.first().map_or("", String::as_str);
        if !lictor_runtime::launch::exists(name) {
            output::print_error_line(format!("Error running {name:?}: no such program"));
            return Ok(None);
        }
        // The program has the same user, and could otherwise read the token from this process.
        prctl::set_dumpable(false).context("protecting the token")?;
        let mut command = bound_child::command(words)?;
        for variable in PRIVATE_VARIABLES {
            command.env_remove(variable);
        }
        for upstream in upstreams {
            let prefix = format!("{}_CONNECT_SERVICE", upstream.env_name());
            command.env(format!("{prefix}_HOST"), upstream.bind_address.to_string());
            command.env(format!("{prefix}_PORT"), upstream.bind_port.to_string());
        }
        Ok(Some(Self(command)))
    }

    pub(super) fn start(self) -> io::Result<Running> {
        // Only the terminal's foreground group can read from it.
        let shares_terminal = tcgetpgrp(io::stdin()) == Ok(getpgrp());
        let child = Child::spawn(self.0, !shares_terminal)?;
        let pid = child.pid().ok_or(io::ErrorKind::NotFound)?;
        Ok(Running { child, pid, shares_terminal })
    }
}

pub(super) struct Running {
    pub(super) child: Child,
    pid: Pid,
    shares_terminal: bool,
}

impl Running {
    /// Returns whether the terminal has sent the signal to the program too.
    pub(super) fn has_received(&self, received: &Received) -> bool {
        self.shares_terminal && received.is_from_keyboard
    }

    /// Signals only the program itself, which decides about its workers.
    pub(super) fn send(&self, signal: Signal) {
        if let Some(Err(error)) = self.child.pid().map(|pid| kill(pid, signal)) {
            tracing::warn!(target: "connect", %error, %signal, "failed to signal the program");
        }
    }

    /// Waits for the program, and ends the processes that it leaves behind. Cancel safe.
    pub(super) async fn wait(&mut self) -> io::Result<ExitCode> {
        let status = self.child.exit_status().await?;
        if !self.shares_terminal {
            killpg(self.pid, Signal::SIGTERM).ok();
        }
        Ok(exit_code(status))
    }
}

fn exit_code(status: ExitStatus) -> ExitCode {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from)
}

pub(super) struct Received {
    pub(super) signal: Signal,
    /// Whether a key such as Ctrl-C has sent the signal, which goes to the whole foreground group.
    is_from_keyboard: bool,
}

pub(super) struct Signals(SignalsInfo<WithRawSiginfo>);

impl Signals {
    pub(super) fn listen() -> anyhow::Result<Self> {
        use Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGUSR1, SIGUSR2};
        // Under `nohup`, the program must keep ignoring SIGHUP.
        let all = [SIGTERM, SIGINT, SIGQUIT, SIGUSR1, SIGUSR2].into_iter();
        let all = all.chain((!ignores_sighup()).then_some(SIGHUP));
        SignalsInfo::new(all.map(|it| it as i32)).map(Self).context("listening for signals")
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Received {
        while let Some(info) = self.0.next().await {
            if let Ok(signal) = Signal::try_from(info.si_signo) {
                let is_from_keyboard = info.si_code == SI_KERNEL && signal != Signal::SIGHUP;
                return Received { signal, is_from_keyboard };
            }
        }
        pending().await
    }
}
