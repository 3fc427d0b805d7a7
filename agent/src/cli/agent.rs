//! `lictor agent`: runs an agent until it is told to stop.

#![expect(clippy::print_stdout, reason = "the banner goes to stdout, as Consul's")]

mod flags;
mod recursors;
mod signals;
mod systemd;
mod upgrade;

use std::{process::ExitCode, time::Duration};

use lictor_api::error::chain;
use lictor_app::{Failure, Running};
use lictor_cli::Subcommand;
use lictor_cli::interfaces::render_address;
use lictor_config::{RuntimeConfig, Source, files};
use lictor_http::endpoints::ROUTES;
use lictor_membership::Pool;
use lictor_node::{Agent, Request, security_warnings::security_warnings};
use lictor_runtime::{
    LogHandle,
    systemd::{NotifyState, notify},
};
use lictor_telemetry::log;
use tokio::sync::oneshot;

use super::container::Environment;
use flags::Flags;
use signals::Signals;
use upgrade::{Startup, Upgrade};

/// Maximum time to wait for pending log lines before printing to stdout.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Flags of `agent`.
#[derive(Debug, Clone, clap::Args)]
pub struct AgentCommand {
    #[command(flatten)]
    flags: Flags,
    /// Check that this binary can replace a running agent with the same arguments, then exit
    #[arg(long, hide = true)]
    check_upgrade: bool,
}

impl Subcommand for AgentCommand {
    const PATH: &'static str = "agent";
    const ABOUT: &'static str = "Run an agent";
    const DETAILS: &'static str = "\
Examples:
  lictor agent -dev
      Run an in-memory server for local development.
  lictor agent -server -bootstrap-expect 1 -data-dir /var/lib/lictor -client 0.0.0.0
      Run a single server that persists its state and accepts remote clients.
  lictor agent -dev -config-dir ./consul.d
      Load services and checks from HCL and JSON files; 'lictor reload' rereads them.";

    async fn run(self) -> anyhow::Result<ExitCode> {
        if self.check_upgrade {
            lictor_app::validate(&self.load().await?)?;
            println!("{}", upgrade::MAGIC);
            return Ok(ExitCode::SUCCESS);
        }
        let signals = Signals::listen()?;
        let mut upgrade = Startup(Upgrade::receive()?);
        let startup = signals::abort_slow_startup_on_signal()?;
        // COMPAT: scripts wait for this line and for the last line of the banner.
        println!("==> Starting Consul agent...");
        let config = match self.load().await {
            Ok(config) => config,
            Err(error) => {
                println!("==> {}", chain(error.as_ref()));
                return Ok(ExitCode::FAILURE);
            }
        };
        let log = log::start(&config.log)?;
        let starting = Running::resume(config, ROUTES, &mut upgrade.0.handover);
        let started = systemd::wait_for(starting).await;
        let running = match started {
            Ok(running) => running,
            Err(error) => {
                log.flush(FLUSH_TIMEOUT);
                println!("==> {}", chain(&error));
                return Ok(ExitCode::FAILURE);
            }
        };
        upgrade.complete();
        startup.end().await;
        log.flush(FLUSH_TIMEOUT);
        print_banner(running.agent());
        log_config_warnings(running.agent(), None);
        tracing::info!(target: "agent", "Consul agent running!");
        // Report readiness to systemd without waiting to join a cluster. Otherwise the unit would
        // never start while there is no other agent to join, as happens with Consul.
        notify(&NotifyState::Ready);
        systemd::report_status("Started");
        self.run_until_stopped(running, &log, signals).await
    }
}

/// Clears the ambient capabilities, so that script checks do not inherit capabilities such as
/// `CAP_NET_BIND_SERVICE`. Also unblocks the signals after an upgrade.
///
/// Must be called before any thread is spawned, because both settings are per thread.
pub(super) fn prepare_main_thread() {
    if let Err(error) = signals::unblock_after_exec() {
        println!("==> Failed to unblock signals: {error:#}");
    }
    // This fails only on kernels without ambient capabilities, where nothing is inherited.
    let _has_ambient_sets = rustix::thread::clear_ambient_capability_set().is_ok();
}

impl AgentCommand {
    /// Builds the configuration from files, flags and the environment.
    async fn load(&self) -> anyhow::Result<RuntimeConfig> {
        let (paths, format) = (&self.flags.paths.0, self.flags.format());
        let environment = Environment::from_process();
        let mut warnings = environment.warnings();
        let local_config = environment.local_config();
        // Boxed because `Source` is large and would otherwise be part of the agent's main future.
        let mut source = Box::new(self.flags.merge_with_files(files::load_with_inline_file(
            paths,
            format,
            local_config.as_ref(),
        )?)?);
        recursors::resolve_host_names(&mut source.recursors, &mut warnings).await;
        let flags = self.flags.merge_with_files(Source::default())?;
        if !self.flags.dev && flags.data_dir.is_none() {
            environment.apply_default_data_dir(&mut source.data_dir, &mut warnings)?;
        }
        let mut config = lictor_config::build_with_templates(
            *source,
            self.flags.dev,
            paths.clone(),
            render_address,
        )
        .map_err(|error| files::locate(error, paths, format, &flags))?;
        config.warnings.append(&mut warnings);
        Ok(config)
    }

    /// Handles signals and requests until the agent stops.
    ///
    /// SIGHUP and reload requests reload the configuration, and SIGUSR1 prints metrics. SIGINT,
    /// SIGTERM, a leave request or a fatal server error stops the agent. SIGUSR2 upgrades it.
    async fn run_until_stopped(
        &self,
        running: Running,
        log: &LogHandle,
        signals: Signals,
    ) -> anyhow::Result<ExitCode> {
        let Signals { mut hangup, mut report, mut upgrade, mut interrupt, mut terminate } = signals;
        let (code, end) = loop {
            tokio::select! {
                _ = hangup.recv() => {
                    tracing::info!(target: "agent", "Caught: signal=hangup");
                    if let Err(error) = self.reload(running.agent(), log).await {
                        tracing::error!(target: "agent", error = chain(error.as_ref()), "reload failed");
                    }
                }
                _ = report.recv() => running.agent().print_metrics(),
                // A slow check delays other signals, for at most its timeout.
                _ = upgrade.recv() => match Box::pin(self.prepare_upgrade(&running)).await {
                    // The exit code applies only if no binary can be executed.
                    Ok(prepared) => break (ExitCode::FAILURE, ShutdownMode::Upgrade(Box::new(prepared))),
                    Err(error) => {
                        tracing::error!(target: "agent", error = chain(error.as_ref()), "upgrade failed; the agent keeps running");
                        systemd::report_status("Upgrade failed");
                    }
                },
                Some(request) = running.request() => match request {
                    Request::Reload(reply) => {
                        let result = self.reload(running.agent(), log).await.map_err(|error| chain(error.as_ref()));
                        if reply.send(result).is_err() {
                            tracing::debug!("client disconnected before the reload finished");
                        }
                    }
                    Request::Leave(reply) => {
                        break (ExitCode::SUCCESS, ShutdownMode::Leave(Some(reply)));
                    }
                },
                failure = running.failed() => {
                    tracing::error!(target: "agent", error = %failure, "agent cannot go on");
                    break (ExitCode::FAILURE, ShutdownMode::Failed(failure));
                }
                // COMPAT: on SIGINT a server exits with status 1 and does not leave the cluster.
                _ = interrupt.recv() => {
                    tracing::info!(target: "agent", "Caught: signal=interrupt");
                    let stays = running.agent().config.load().skip_leave_on_interrupt;
                    break if stays {
                        (ExitCode::FAILURE, ShutdownMode::Stop)
                    } else {
                        (ExitCode::SUCCESS, ShutdownMode::Leave(None))
                    };
                }
                _ = terminate.recv() => {
                    tracing::info!(target: "agent", "Caught: signal=terminated");
                    let leaves = running.agent().config.load().leave_on_terminate;
                    break (ExitCode::SUCCESS, if leaves { ShutdownMode::Leave(None) } else { ShutdownMode::Stop });
                }
            }
        };
        if !matches!(end, ShutdownMode::Upgrade(_)) {
            notify(&NotifyState::Stopping);
        }
        // A second signal aborts the graceful shutdown.
        tokio::select! {
            () = stop(running, end, log) => {}
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        Ok(code)
    }

    /// Runs the steps of an upgrade that can fail without affecting the running agent.
    async fn prepare_upgrade(&self, running: &Running) -> anyhow::Result<Upgrade> {
        tracing::info!(target: "agent", "upgrading to the installed binary");
        let has_data_dir = running.agent().config.load().data_dir.is_some();
        anyhow::ensure!(has_data_dir, "the agent has no data directory and would lose its state");
        let checked = upgrade::check_installed_binary().await?;
        // The configuration may have keys that only the new binary accepts.
        if let Ok(config) = self.load().await {
            running.check_addresses(&config.listen)?;
        }
        Upgrade::new(running.handover()?, checked)
    }

    /// Reloads the configuration, and returns the changed keys that need a restart.
    async fn reload(&self, agent: &Agent, log: &LogHandle) -> anyhow::Result<Vec<&'static str>> {
        // Reopen the log file even if the new configuration is invalid, because logrotate also
        // sends SIGHUP.
        log::reopen();
        let config = self.load().await?;
        let filter = log::filter(&config.log.level);
        let before = agent.config.load_full();
        let restart_required = agent.reload(config).await?;
        // Set the level last, so that a rejected configuration does not change it.
        if let Err(error) = log.set_level(&filter) {
            tracing::warn!(target: "agent", %error, "failed to change the log level");
        }
        tracing::info!(target: "agent", "configuration reloaded");
        log_config_warnings(agent, Some(&before));
        Ok(restart_required)
    }
}

/// How the agent shuts down.
enum ShutdownMode {
    /// Stop without notifying the other members.
    Stop,
    /// Stop without notifying the other members, and execute the installed binary.
    Upgrade(Box<Upgrade>),
    /// Stop without notifying the other members, and log the failure as the last line.
    Failed(Failure),
    /// Leave the cluster gracefully, then respond to the leave request if there is one.
    Leave(Option<oneshot::Sender<()>>),
}

async fn stop(running: Running, end: ShutdownMode, log: &LogHandle) {
    match end {
        ShutdownMode::Upgrade(mut upgrade) => {
            upgrade.handover.tokens = running.stop_for_upgrade().await;
            log.flush(FLUSH_TIMEOUT);
            upgrade.execute();
        }
        ShutdownMode::Leave(left) => running.leave(left).await,
        ShutdownMode::Stop => running.shutdown().await,
        ShutdownMode::Failed(failure) => {
            running.shutdown().await;
            tracing::error!(target: "agent", error = %failure, "agent stopped after a fatal error");
        }
    }
}

/// Logs configuration and security warnings. After a reload, skips the warnings that the previous
/// configuration `before` also had.
fn log_config_warnings(agent: &Agent, before: Option<&RuntimeConfig>) {
    let is_encrypted = agent.pools.all().all(Pool::is_encrypted);
    let warnings = |config: &RuntimeConfig| -> Vec<String> {
        let doors = security_warnings(config, is_encrypted);
        config.warnings.iter().cloned().chain(doors.iter().map(ToString::to_string)).collect()
    };
    let known = before.map(warnings).unwrap_or_default();
    for warning in warnings(&agent.config.load()) {
        if !known.contains(&warning) {
            tracing::warn!(target: "agent", "{warning}");
        }
    }
}

fn print_banner(agent: &Agent) {
    let config = agent.config.load();
    let port = |addresses: &[std::net::SocketAddr]| {
        addresses.first().map_or(-1, |address| i32::from(address.port()))
    };
    let listen = &config.listen;
    let client = listen.http.first().map_or("none".to_owned(), |address| address.ip().to_string());
    println!(
        "       Version: 'v{}' (Consul API {})",
        env!("CARGO_PKG_VERSION"),
        lictor_api::CONSUL_VERSION
    );
    println!("       Node ID: '{}'", agent.node_id);
    println!("     Node name: '{}'", config.node_name);
    let segment = if config.server { "<all>" } else { "" };
    println!("    Datacenter: '{}' (Segment: '{segment}')", config.datacenter);
    println!("        Server: {} (Bootstrap: {})", config.server, config.bootstrap_expect == 1);
    println!(
        "   Client Addr: [{client}] (HTTP: {}, HTTPS: {}, gRPC: {}, gRPC-TLS: {}, DNS: {})",
        port(&listen.http),
        port(&listen.https),
        port(&listen.grpc),
        port(&listen.grpc_tls),
        port(&listen.dns)
    );
    println!(
        "  Cluster Addr: {} (LAN: {}, WAN: {})",
        config.advertise_addr, config.serf_lan_port, config.serf_wan_port
    );
    println!("\n==> Log data will now stream in as it occurs:\n");
}
