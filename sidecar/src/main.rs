//! The `lictor-sidecar` binary. Parses the configuration, runs the proxy, and handles signals.
#![forbid(unsafe_code)]

mod flags;

use std::process::ExitCode;

use anyhow::Context as _;
use lictor_api::error::chain;
use lictor_runtime::{panic_hook, random::seed_thread};
use lictor_sidecar::{Metrics, Sidecar, config::Source, handover::Handover, pod, probe};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::flags::{Command, Flags, cni};

/// The mimalloc allocator returns memory to the system after a burst of connections. The default
/// allocator would keep it.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Disable transparent huge pages, which triple the memory use by allocating 2 MiB at a time. An
    // error is ignored, because sandboxes that reject this call have no huge pages.
    rustix::thread::disable_transparent_huge_pages(true).ok();
    let outcome = if cni::is_invoked_as_plugin() {
        cni::run_plugin()
    } else {
        run_subcommand_or_proxy(Flags::read())
    };
    match outcome {
        Ok(code) => code,
        Err(error) => {
            print_error(&format!("lictor-sidecar: {}", chain(error.as_ref())));
            ExitCode::FAILURE
        }
    }
}

fn run_subcommand_or_proxy(flags: Flags) -> anyhow::Result<ExitCode> {
    panic_hook::install();
    match &flags.command {
        Some(Command::Probe { admin, wait }) => run_probe(*admin, *wait),
        Some(Command::Redirect(redirect)) => redirect.run(),
        Some(Command::CheckRedirect) => cni::check_redirect(),
        Some(Command::InstallCni(install)) => install.install_or_check(&flags.log),
        Some(Command::Static(_)) | None => start(flags),
    }
}

#[expect(clippy::print_stderr, reason = "the one line that a failed start prints")]
fn print_error(line: &str) {
    eprintln!("{line}");
}

#[expect(clippy::print_stdout, reason = "the output of a probe")]
fn run_probe(admin: std::net::SocketAddr, wait_seconds: u16) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let wait = std::time::Duration::from_secs(wait_seconds.into());
    match runtime.block_on(probe::wait_until_ready(admin, wait)) {
        Ok(line) => {
            println!("{line}");
            Ok(ExitCode::SUCCESS)
        }
        Err(line) => {
            println!("{line}");
            Ok(ExitCode::FAILURE)
        }
    }
}

fn start(flags: Flags) -> anyhow::Result<ExitCode> {
    let _log = flags.log.start()?;
    lictor_sidecar::raise_file_limit();
    lictor_sidecar::limit_memory(flags.memory_bytes());
    let (threads, allows_handover) = (flags.threads(), flags.allows_handover());
    let (config, others, settings) = flags.into_config()?;
    if matches!(config.source, Source::Servers(_)) {
        // Install the metrics recorder even without `--metrics`, because the proxy's service
        // registration may set a metrics address.
        Metrics::install().context("failed to install the metrics recorder")?;
    }
    let mut builder = if threads == 1 {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    seed_thread();
    let runtime = builder
        .on_thread_start(seed_thread)
        .worker_threads(threads)
        .max_blocking_threads(2)
        .enable_all()
        .build()
        .context("failed to start the runtime")?;
    runtime.block_on(async {
        let shutdown = CancellationToken::new();
        let signals = handle_shutdown_signals(shutdown.clone())?;
        let handover =
            Handover::prepare().await.context("failed to take over the old process's ports")?;
        let handover = if allows_handover { handover } else { handover.without_successor() };
        let (sidecar, handle) = Sidecar::of_several(config, others);
        let listeners = pod::Listeners::open(settings, &handle, &shutdown)?;
        tokio::select! {
            ended = sidecar.run(shutdown.clone()) => ended?,
            failed = listeners.failed() => return Err(failed.into()),
            never = handover.follow(&handle, &shutdown) => match never? {},
            () = signals => {}
        }
        listeners.close().await;
        Ok(ExitCode::SUCCESS)
    })
}

/// Cancels `shutdown` at the first SIGTERM or SIGINT. The returned future completes at the second
/// signal. The process then exits without waiting for open connections.
fn handle_shutdown_signals(
    shutdown: CancellationToken,
) -> anyhow::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate()).context("failed to listen for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to listen for SIGINT")?;
    Ok(async move {
        for _ in 0..2 {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            shutdown.cancel();
        }
    })
}
