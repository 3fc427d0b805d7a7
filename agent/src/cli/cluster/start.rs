//! Starts the agent that was set up: as the package's unit, or in place of this process.

use std::{
    env,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{self, ExitCode, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use lictor_api::{
    client::{Client, Config},
    error::chain,
};
use lictor_cli::output;
use tokio::{
    process::Command,
    time::{sleep, timeout},
};

use super::machine::Machine;

pub(super) const TOKEN_VARIABLE: &str = "LICTOR_JOIN_TOKEN";
const UNIT: &str = "consul.service";
const UNIT_DIRS: [&str; 3] =
    ["/etc/systemd/system", "/lib/systemd/system", "/usr/lib/systemd/system"];
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn has_unit(machine: &Machine) -> bool {
    machine.owner.is_some()
        && Path::new("/run/systemd/system").is_dir()
        && UNIT_DIRS.iter().any(|dir| Path::new(dir).join(UNIT).exists())
}

pub(super) async fn is_active(machine: &Machine) -> bool {
    has_unit(machine) && !machine.no_start && systemctl(&["is-active"]).await.is_ok()
}

pub(super) async fn systemctl(words: &[&str]) -> anyhow::Result<()> {
    let mut command = Command::new("systemctl");
    let ended = command.args(words).arg(UNIT).stdin(Stdio::null()).output().await;
    let ended = ended.context("running systemctl")?;
    ensure!(
        ended.status.success(),
        "'systemctl {} {UNIT}' failed: {}",
        words.join(" "),
        String::from_utf8_lossy(&ended.stderr).trim()
    );
    Ok(())
}

/// Returns the command with which a user starts the agent.
pub(super) fn command_line(machine: &Machine) -> String {
    match has_unit(machine) {
        true => "systemctl enable --now consul".to_owned(),
        false => format!("lictor agent -config-dir {}", machine.dir.display()),
    }
}

pub(super) fn agent_words(machine: &Machine) -> anyhow::Result<Vec<String>> {
    let program = env::current_exe()?.to_string_lossy().into_owned();
    let dirs = machine.config_dirs().into_iter().map(|it| format!("-config-dir={}", it.display()));
    Ok([program, "agent".to_owned()].into_iter().chain(dirs).collect())
}

/// Gives the agent the user and the directory that the unit would.
pub(super) fn prepare_agent(machine: &Machine, command: &mut process::Command) {
    command.current_dir(&machine.dir).env_remove(TOKEN_VARIABLE).env_remove("NOTIFY_SOCKET");
    if let Some((uid, gid)) = machine.owner {
        command.uid(uid).gid(gid);
    }
}

pub(super) async fn start(machine: Machine, needs_restart: bool) -> anyhow::Result<ExitCode> {
    let (config, command_line) = (machine.load_config()?, command_line(&machine));
    let role = if config.server { "server" } else { "client" };
    let agent = format!("{} is a {role} of {}", machine.node, config.datacenter);
    machine.create_directory(machine.data_dir())?;
    if machine.no_start {
        output::print_line(format!("{agent}. Start it with: {command_line}"));
        return Ok(ExitCode::SUCCESS);
    }
    if !has_unit(&machine) {
        output::print_line(format!("{agent}. Starting it now; later, use: {command_line}\n"));
        let words = agent_words(&machine)?;
        let mut command = process::Command::new(&words[0]);
        prepare_agent(&machine, command.args(&words[1..]));
        return Err(command.exec()).context("Error starting the agent");
    }
    systemctl(&["enable"]).await?;
    systemctl(&[if needs_restart { "restart" } else { "start" }]).await?;
    let mut problem = String::new();
    let client = Client::new(Config { address: machine.http_address(), ..Config::default() })?;
    if timeout(JOIN_TIMEOUT, wait_for_leader(&client, config.server, &mut problem)).await.is_err() {
        bail!(
            "The agent is set up and keeps trying, but it has not joined ({problem}). Check the ports \
             in docs/reference/ports.md, and 'journalctl -u consul'"
        );
    }
    output::print_line(format!("{agent}."));
    Ok(ExitCode::SUCCESS)
}

/// A client reaches the leader only with its certificate. A server's own readiness would also wait
/// for its promotion to a voter, which is delayed on purpose.
async fn wait_for_leader(client: &Client, is_server: bool, problem: &mut String) {
    loop {
        let ready = client.get("/v1/agent/ready", &[]).await.and_then(|it| it.success());
        let leader = match ready {
            Err(error) if !is_server => Err(error),
            _ => client.get_json::<String>("/v1/status/leader", &[]).await,
        };
        *problem = match leader {
            Ok(leader) if !leader.is_empty() => return,
            Ok(_) => "no cluster leader".to_owned(),
            Err(error) => chain(&error),
        };
        sleep(POLL_INTERVAL).await;
    }
}
