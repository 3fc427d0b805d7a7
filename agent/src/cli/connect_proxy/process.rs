//! The life of a proxy's process: handover, registration and drain.

use std::{future::pending, process::ExitCode};

use anyhow::Context;
use lictor_api::client::Client;
use lictor_cli::child::ShutdownSignals;
use lictor_sidecar::{Sidecar, config::Config, handover::Handover};
use tokio_util::sync::CancellationToken;

use super::{registered_token::RegisteredToken, registration::Registration};

/// Runs the sidecar until a shutdown signal, then drains its connections.
///
/// The proxy stays registered while this process, or a process that replaced it, accepts
/// connections.
pub(super) async fn run(
    config: Config,
    registration: Option<Registration>,
    token: RegisteredToken,
    client: &Client,
) -> anyhow::Result<ExitCode> {
    lictor_sidecar::raise_file_limit();
    let shutdown = CancellationToken::new();
    let mut stop = ShutdownSignals::new()?;
    let mut handover = Handover::prepare().await.context("taking over the open ports")?;
    let (sidecar, handle) = Sidecar::new(config);
    let mut sidecar = sidecar.run(shutdown.clone());
    // During an upgrade, wait until the previous proxy process has handed over its ports. Until
    // then, that process serves traffic and keeps the registration alive.
    tokio::select! {
        ended = &mut sidecar => {
            ended?;
            return Ok(ExitCode::SUCCESS);
        }
        begun = handover.begin(&handle) => begun?,
    }
    let replaced = handle.replaced();
    let registered = async {
        if let Some(registration) = &registration {
            replaced.run_until_cancelled(registration.maintain(client, token)).await;
        }
        pending::<!>().await
    };
    let ended = tokio::select! {
        ended = &mut sidecar => Some(ended),
        never = registered => match never {},
        never = handover.follow(&handle, &shutdown) => match never? {},
        () = stop.wait() => None,
    };
    // A failed gateway stays registered, because another process may be serving the same ID.
    let stays = |it: &Registration| replaced.is_cancelled() || (it.is_gateway && ended.is_some());
    if let Some(registration) = registration.filter(|it| !stays(it)) {
        registration.deregister(client).await;
    }
    if let Some(ended) = ended {
        ended?;
        return Ok(ExitCode::SUCCESS);
    }
    tracing::info!(target: "connect", "draining connections");
    shutdown.cancel();
    tokio::select! {
        ended = &mut sidecar => ended?,
        () = stop.wait() => {}
    }
    Ok(ExitCode::SUCCESS)
}
