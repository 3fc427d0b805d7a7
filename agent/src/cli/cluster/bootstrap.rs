//! Bootstraps a datacenter on its first server, and prints the commands for the other machines.
//!
//! INVARIANT: only a temporary agent elects itself alone. The stored `bootstrap_expect` counts all
//! servers, so a first server that loses its data does not start a second cluster.

use std::{
    fs::{self, File},
    io::{Read as _, Seek as _},
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, bail};
use lictor_api::{
    client::{Client, Config, Token},
    types::join::{CreatedJoinToken, JoinRole, JoinTokenRequest},
};
use lictor_cli::{child::Child, join_token, output};
use lictor_config::RuntimeConfig;
use nix::sys::signal::Signal;
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::time::{sleep, timeout};

use super::{
    config_file::{ENCRYPTION_KEY_FILE, MANAGEMENT_TOKEN_FILE},
    machine::Machine,
    start,
};
use crate::cli::bound_child;

/// Exists from before the configuration until the end of the bootstrap.
const PENDING_FILE: &str = "bootstrap.pending";
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SHOWN_LOG_LINES: usize = 5;

pub(super) fn set_pending(machine: &Machine) -> anyhow::Result<()> {
    machine.write(PENDING_FILE, "")
}

pub(super) fn clear_pending(machine: &Machine) -> anyhow::Result<()> {
    if is_pending(machine) {
        fs::remove_file(machine.dir.join(PENDING_FILE))?;
    }
    Ok(())
}

pub(super) fn is_pending(machine: &Machine) -> bool {
    machine.dir.join(PENDING_FILE).exists()
}

pub(super) async fn run(machine: &Machine) -> anyhow::Result<()> {
    let config = machine.load_config()?;
    machine.check_agent_is_stopped()?;
    machine.create_directory(machine.data_dir())?;
    let mut log = File::from(memfd_create("agent.log", MemfdFlags::CLOEXEC)?);
    let mut agent = start_alone(machine, &log).context("Error starting the server")?;
    let mut problem = String::new();
    let created = tokio::select! {
        created = timeout(BOOTSTRAP_TIMEOUT, create_tokens(machine, &config, &mut problem)) => created.ok(),
        _ = agent.wait() => None,
    };
    agent.end_with(Signal::SIGTERM, STOP_TIMEOUT).await;
    let Some(tokens) = created else {
        let mut text = String::new();
        log.rewind().and_then(|()| log.read_to_string(&mut text))?;
        let mut lines = Vec::from_iter(text.lines().rev().take(SHOWN_LOG_LINES));
        lines.reverse();
        bail!(
            "The server did not become ready ({problem}). Fix the cause, and repeat this command. Its \
             last output:\n{}",
            lines.join("\n")
        );
    };
    print_instructions(machine, &config, &tokens?);
    clear_pending(machine)
}

fn start_alone(machine: &Machine, log: &File) -> anyhow::Result<Child> {
    let mut words = start::agent_words(machine)?;
    words.extend(["-bootstrap-expect=1", "-log-level=warn"].map(str::to_owned));
    let mut command = bound_child::command(&words)?;
    start::prepare_agent(machine, command.as_std_mut());
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?);
    Ok(Child::spawn(command, true)?)
}

/// Retries until the server has its tokens, and keeps the latest failure in `problem`.
async fn create_tokens(
    machine: &Machine,
    config: &RuntimeConfig,
    problem: &mut String,
) -> anyhow::Result<Vec<CreatedJoinToken>> {
    // A secondary has no management token of its own.
    let token = config.acl.initial_management.as_ref().or(config.acl.tokens.replication.as_ref());
    let token =
        Token::Acl(token.context("the configuration has no management token")?.expose().to_owned());
    let client =
        Client::new(Config { address: machine.http_address(), token, ..Config::default() })?;
    let mut tokens = Vec::new();
    for role in [JoinRole::Server, JoinRole::Client] {
        let description = format!("Created with the datacenter on {}", machine.node);
        let request = JoinTokenRequest { role, description, ..JoinTokenRequest::default() };
        loop {
            match join_token::create(&client, &request).await {
                Ok(created) => break tokens.push(created),
                Err(error) => *problem = format!("{error:#}"),
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(tokens)
}

fn print_instructions(machine: &Machine, config: &RuntimeConfig, tokens: &[CreatedJoinToken]) {
    let (dir, datacenter) = (machine.dir.display(), &config.datacenter);
    output::print_line(format!("Created the datacenter {datacenter} on {}.\n", machine.node));
    tokens.iter().for_each(join_token::print_instructions);
    output::print_line(match config.acl.initial_management {
        Some(_) => format!(
            "To manage the cluster, run on this server:\n\n  \
             export CONSUL_HTTP_TOKEN_FILE={dir}/{MANAGEMENT_TOKEN_FILE}\n"
        ),
        None => format!("The management token of {} also works here.", config.primary_datacenter),
    });
    output::print_line(format!(
        "Back up {dir}. A snapshot cannot be restored without {ENCRYPTION_KEY_FILE}.\n"
    ));
}
