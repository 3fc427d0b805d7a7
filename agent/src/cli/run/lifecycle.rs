//! The order in which the registration, the sidecar and the program start and stop.
//!
//! INVARIANT: the sidecar runs for the program's whole life, and callers are told to leave before
//! the program is told to stop.

use std::{future::pending, process::ExitCode, time::Duration};

use anyhow::{Context as _, anyhow, bail};
use lictor_api::{GoDuration, client::ClientError};
use lictor_runtime::systemd::{NotifyState, notify};
use lictor_sidecar::{Handle, Sidecar, config::Config};
use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{
    instance::Instance,
    program::{Program, Running, Signals},
};
use crate::cli::connect_proxy::registered_token::RegisteredToken;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const NOT_READY_HINT: &str = "Run 'lictor doctor' to check that the agent reaches a server. If the \
                              sidecar's port is in use, choose another with -sidecar-port.";

pub(super) struct Timing {
    pub(super) start_timeout: Duration,
    pub(super) shutdown_delay: Duration,
}

struct Session<'a> {
    instance: Option<&'a Instance>,
    sidecar: Handle,
    signals: Signals,
    timing: Timing,
    start_deadline: Instant,
}

pub(super) async fn run(
    config: Config,
    instance: Option<Instance>,
    mut token: RegisteredToken,
    program: Program,
    timing: Timing,
) -> anyhow::Result<ExitCode> {
    let start_deadline = Instant::now() + timing.start_timeout;
    if let Some(instance) = &instance {
        register(instance, start_deadline).await.context("Error registering the service")?;
    }
    let (sidecar, handle) = Sidecar::new(config);
    let (instance, signals) = (instance.as_ref(), Signals::listen()?);
    let mut session = Session { instance, sidecar: handle, signals, timing, start_deadline };
    let (shutdown, mut running) = (CancellationToken::new(), None);
    let mut sidecar = sidecar.run(shutdown.clone());
    let result = tokio::select! {
        result = session.run(program, &mut token, &mut running) => {
            shutdown.cancel();
            tokio::select! {
                _ = &mut sidecar => {}
                _ = session.signals.next() => {}
            }
            result
        }
        ended = &mut sidecar => {
            if let Some(running) = &mut running {
                running.child.end().await;
            }
            Err(ended.map_or_else(anyhow::Error::new, |()| anyhow!("it has ended")))
                .context("The sidecar has failed")
        }
    };
    if let Some(instance) = instance {
        instance.deregister().await;
    }
    result
}

/// Waits for an agent that starts at the same time, as at boot.
async fn register(instance: &Instance, deadline: Instant) -> Result<(), ClientError> {
    let mut has_warned = false;
    loop {
        match instance.register().await {
            Err(error) if is_temporary(&error) && Instant::now() < deadline => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(target: "connect", %error, "waiting for the agent");
                }
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn is_temporary(error: &ClientError) -> bool {
    match error {
        ClientError::Status { body, .. } => body.contains(lictor_api::error::NO_SERVER_FOR_TOKEN),
        _ => matches!(error, ClientError::Transport { .. }),
    }
}

impl Session<'_> {
    /// Stores the program in `running`, so that the caller can end it if the sidecar fails.
    async fn run(
        &mut self,
        program: Program,
        token: &mut RegisteredToken,
        running: &mut Option<Running>,
    ) -> anyhow::Result<ExitCode> {
        tokio::select! {
            ready = timeout_at(self.start_deadline, self.sidecar.ready()) => if ready.is_err() {
                let reason = self.sidecar.check().err().unwrap_or_default();
                let waited = GoDuration(self.timing.start_timeout);
                bail!(
                    "The sidecar is not ready after {waited}, so the program was not started: \
                     {reason}\n\n{NOT_READY_HINT}"
                );
            },
            received = self.signals.next() => return Ok(ExitCode::from(128 + received.signal as u8)),
        }
        let running = running.insert(program.start().context("Error starting the program")?);
        notify(&NotifyState::Ready);
        let (instance, sidecar) = (self.instance, self.sidecar.clone());
        let registered = async {
            match instance {
                Some(instance) => instance.maintain(&sidecar, token).await,
                None => pending::<!>().await,
            }
        };
        let stop = tokio::select! {
            never = registered => match never {},
            stop = self.follow(running) => stop?,
        };
        notify(&NotifyState::Stopping);
        let signal = match stop {
            Stop::Signal(signal) => signal,
            Stop::Exit(code) => {
                if let Some(instance) = instance {
                    instance.withdraw().await;
                }
                return Ok(code);
            }
        };
        let delay = self.timing.shutdown_delay;
        let callers_have_left = async {
            if let Some(instance) = instance {
                instance.withdraw().await;
                sleep(delay).await;
            }
        };
        // A second signal ends the delay.
        let mut stop = tokio::select! {
            () = callers_have_left => Stop::Signal(signal),
            stop = self.follow(running) => stop?,
        };
        loop {
            match stop {
                Stop::Signal(signal) => running.send(signal),
                Stop::Exit(code) => return Ok(code),
            }
            stop = self.follow(running).await?;
        }
    }

    /// Passes on other signals until the program ends or is to stop. Cancel safe.
    async fn follow(&mut self, running: &mut Running) -> anyhow::Result<Stop> {
        loop {
            let received = tokio::select! {
                code = running.wait() => return Ok(Stop::Exit(code.context("waiting for the program")?)),
                received = self.signals.next() => received,
            };
            match received.signal {
                _ if running.has_received(&received) => {}
                signal @ (Signal::SIGTERM | Signal::SIGINT) => return Ok(Stop::Signal(signal)),
                signal => running.send(signal),
            }
        }
    }
}

enum Stop {
    Signal(Signal),
    Exit(ExitCode),
}
