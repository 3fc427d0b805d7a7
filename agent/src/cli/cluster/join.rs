//! `lictor cluster join`.

use std::{fs, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, bail, ensure};
use lictor_api::{
    GoDuration, Secret,
    join_credential::{JoinCredential, looks_like_token},
    text_file::decode_token,
    types::join::{Enrollment, JoinRole},
};
use lictor_cli::{Subcommand, go_flags::FlagOrder, keygen, output};
use lictor_transport::tls::server_ca::generate_key;
use rcgen::CertificateParams;
use tokio::time::{Instant, sleep};

use super::{
    bootstrap, config_file,
    machine::{Machine, MachineFlags},
    request::{JoinRequest, NodeExists},
    start::{self, TOKEN_VARIABLE},
};

/// Time for the leader to deregister an agent that has left.
const DEREGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
const DEREGISTRATION_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(clap::Args)]
pub struct JoinCommand {
    /// Join token [env LICTOR_JOIN_TOKEN]
    #[arg(long)]
    token: Option<String>,
    /// File with the join token
    #[arg(long)]
    token_file: Option<PathBuf>,
    /// Time to wait for a server
    #[arg(long, default_value = "15s")]
    timeout: GoDuration,
    #[command(flatten)]
    machine: MachineFlags,
    /// A server as HOST or HOST:PORT with its RPC port, or a cloud auto-join entry
    #[arg(required = true)]
    address: Vec<String>,
}

impl Subcommand for JoinCommand {
    const PATH: &'static str = "cluster join";
    const ABOUT: &'static str = "Join a cluster with a join token, and start the agent";
    const DETAILS: &'static str = "\
The token decides whether this machine becomes a client, a server, or the first server of a new
datacenter. Its secret is sent only to a server with the CA that the token pins.

With the Debian package, the command enables and starts the unit consul, and waits until the agent
has joined. Otherwise, it runs the agent in the foreground. Repeat the command after an
interruption, or to rejoin after the node's ACL token has expired or the gossip key has changed.

Examples:
  lictor cluster join -token TOKEN 10.0.0.1
  lictor cluster join -token-file /run/join-token 'provider=aws tag_key=role tag_value=server'";
    const FLAG_ORDER: FlagOrder = FlagOrder::Anywhere;

    async fn run(self) -> anyhow::Result<ExitCode> {
        lictor_server::ca::install_crypto_provider();
        let credential = self.read_token()?;
        let limit = self.timeout.0;
        ensure!(
            (1..=86_400).contains(&limit.as_secs()),
            "-timeout {} is not between 1s and 24h",
            self.timeout
        );
        let is_server = credential.role != JoinRole::Client;
        let machine = Machine::open(self.machine, is_server)?;
        let (node, role) = (&machine.node, credential.role);
        ensure!(
            machine.config.server == is_server,
            "{node} is set up as a {}, but this token has the role {role}. Use a token for its \
             role, or another -config-dir and -node",
            if machine.config.server { "server" } else { "client" }
        );
        // The other servers of a new datacenter may have its CA already, so it must not change.
        let needs_restart = if role == JoinRole::Datacenter && machine.is_set_up {
            ensure!(
                bootstrap::is_pending(&machine),
                "{node} is set up already, as a server of {}. If its agent is stopped, run: {}",
                machine.config.datacenter,
                start::command_line(&machine)
            );
            config_file::write_bind_address(&machine).map(|()| false)?
        } else {
            let enrolled = Box::pin(enroll(&machine, &credential, &self.address, limit)).await;
            enrolled.context("Error joining the cluster")?
        };
        if role == JoinRole::Datacenter {
            Box::pin(bootstrap::run(&machine)).await?;
        }
        start::start(machine, needs_restart).await
    }
}

impl JoinCommand {
    fn read_token(&self) -> anyhow::Result<JoinCredential> {
        let text = match (&self.token, &self.token_file) {
            (Some(_), Some(_)) => bail!("Use only one of -token and -token-file"),
            (Some(token), None) => token.clone(),
            (None, Some(path)) if looks_like_token(&path.to_string_lossy()) => {
                bail!("-token-file needs a path; use -token for the token itself")
            }
            (None, Some(path)) => fs::read(path)
                .and_then(decode_token)
                .with_context(|| format!("Error reading -token-file {}", path.display()))?,
            (None, None) => std::env::var(TOKEN_VARIABLE).ok().with_context(|| {
                format!(
                    "Pass a join token with -token, -token-file or {TOKEN_VARIABLE}; 'lictor \
                     join-token create' prints one"
                )
            })?,
        };
        text.parse().context("Error joining the cluster")
    }
}

/// Writes the agent's files. Returns whether a running agent needs a restart.
async fn enroll(
    machine: &Machine,
    credential: &JoinCredential,
    addresses: &[String],
    limit: Duration,
) -> anyhow::Result<bool> {
    let key = (credential.role == JoinRole::Datacenter).then(generate_key).transpose()?;
    let csr = key.as_ref().map(|key| CertificateParams::default().serialize_request(key));
    let csr = csr.transpose()?.map(|it| it.der().to_vec()).unwrap_or_default();
    let request = JoinRequest::new(machine, credential, addresses, csr)?;
    if machine.is_set_up && !start::has_unit(machine) && !machine.no_start {
        machine.check_agent_is_stopped()?;
    }
    let mut enrollment = match request.send(limit).await {
        Err(error)
            if error.is::<NodeExists>() && machine.is_set_up && start::is_active(machine).await =>
        {
            Box::pin(leave_and_send_again(machine, &request, limit)).await?
        }
        result => result?,
    };
    let mut needs_restart = false;
    if let Some((key, server)) = key.zip(enrollment.server.as_mut()) {
        server.server_ca_key = Some(Secret::new(key.serialize_pem()));
        server.encryption_keys = Some(Secret::new(keygen::generate_gossip_key()?.expose_base64()));
        server.retry_join_wan.extend(request.lasting_targets());
        bootstrap::set_pending(machine)?;
    } else {
        enrollment.retry_join.extend(request.lasting_targets());
        // An interrupted `cluster create` may have left its marker.
        bootstrap::clear_pending(machine)?;
    }
    if machine.is_set_up {
        needs_restart = config_file::update(machine, &enrollment)?;
    } else {
        config_file::write(machine, &enrollment, false)?;
    }
    request.pending.remove()?;
    Ok(needs_restart)
}

/// An agent that has lost its token still gossips, and so occupies its own name.
async fn leave_and_send_again(
    machine: &Machine,
    request: &JoinRequest<'_>,
    limit: Duration,
) -> anyhow::Result<Enrollment> {
    output::print_error_line("Stopping the agent, whose token is no longer valid...");
    start::systemctl(&["stop"]).await?;
    let deadline = Instant::now() + DEREGISTRATION_TIMEOUT;
    loop {
        match request.send(limit).await {
            Err(error) if error.is::<NodeExists>() && Instant::now() < deadline => {
                sleep(DEREGISTRATION_POLL_INTERVAL).await;
            }
            Err(error) => {
                let start = start::command_line(machine);
                output::print_error_line(format!("The agent stays stopped. To start it: {start}"));
                return Err(error);
            }
            admitted => return admitted,
        }
    }
}
