//! `lictor demo`: runs a complete local mesh without root.
//!
//! One process runs a dev agent, four sample applications (from the HashiCorp Japan Consul
//! workshop) and their sidecars. They communicate over HTTP, gRPC, DNS and mTLS, as separate
//! processes would. Each step of the demo prints its result and verifies it. A failed check makes
//! the command fail.

pub mod app;
mod gateway_step;
mod http_steps;
mod print;
mod stage;
mod steps;
mod traffic;

use std::process::ExitCode;

use lictor_cli::{Subcommand, child::ShutdownSignals, log_level};
use lictor_config::runtime::Log;
use lictor_telemetry::log;

/// Flags of `demo`.
#[derive(Debug, clap::Args)]
pub struct DemoCommand {
    /// Exit after running the checks
    #[arg(long)]
    once: bool,
    /// Log level of the agent and the sidecars: trace, debug, info, warn or error
    #[arg(long, default_value = "error")]
    log_level: String,
}

impl Subcommand for DemoCommand {
    const PATH: &'static str = "demo";
    const ABOUT: &'static str = "Run a local demo of the service mesh";
    const DETAILS: &'static str = "\
Starts a dev agent and four applications with sidecars. Demonstrates a request through the mesh,
certificates, DNS, a deny intention, a canary, an L7 intention and a gateway. Then sends a few
requests per second until Ctrl-C, so that `lictor top` and the web UI show traffic.
The demo uses free loopback ports, so it can run beside another agent.

Examples:
  lictor demo
  lictor demo -once";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let level = log_level::parse(&self.log_level)?;
        let _log = log::start(&Log { level, ..Log::default() })?;
        let mut stop = ShutdownSignals::new()?;
        let mut stage = stage::DemoMesh::default();
        let (mut result, is_interrupted) = tokio::select! {
            result = steps::run_all(&mut stage) => (result, false),
            () = stop.wait() => (Ok(()), true),
        };
        if result.is_ok() && !self.once && !is_interrupted {
            steps::print_suggestions(&stage);
            tokio::select! {
                failed = traffic::send_requests(&stage) => result = failed.map(drop),
                () = stop.wait() => {}
            }
        }
        stage.end().await;
        result?;
        Ok(ExitCode::SUCCESS)
    }
}
