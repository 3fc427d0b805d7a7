//! `lictor snapshot take-over`: moves the data of a running Consul without losing a write.
//!
//! INVARIANT: the restore is the only change, and it follows all checks.

mod freeze;
mod preconditions;
mod security_rules;
mod status;

use std::{path::PathBuf, process::ExitCode, time::Instant};

use anyhow::{Context as _, anyhow, ensure};
use lictor_api::{
    GoDuration,
    client::{Client, Config, Token},
    types::security::{ALL_PARAMETER, SECURITY_PATH, SecurityReport},
};
use lictor_cli::{
    Subcommand,
    api_flags::AgentFlags,
    child::ShutdownSignals,
    output::{print_escaped_line, print_line},
};
use lictor_core::state::State;
use lictor_server::{
    archive::{self, UnpackedArchive},
    consul_import::ImportWarning,
};

use self::{freeze::Leader, status::AgentStatus};
use super::{inspect, restore, save};

const RESTART_FOLLOWERS: &str = "To go back, unmask and start Consul's stopped servers.";

/// Flags of `snapshot take-over`.
#[derive(Debug, clap::Args)]
pub struct TakeOverCommand {
    /// HTTP address of Consul's leader. The TLS flags apply to it too
    #[arg(long)]
    consul_addr: String,
    /// File with a management token of Consul; defaults to the token for lictor
    #[arg(long)]
    consul_token_file: Option<PathBuf>,
    /// Only check the preconditions
    #[arg(long)]
    check: bool,
    /// Maximum time to wait until Consul's followers are stopped
    #[arg(long, default_value = "15m")]
    wait: GoDuration,
    /// Continue even if lictor would not enforce some restrictions in Consul's data
    #[arg(long)]
    accept_weaker_security: bool,
    /// New file for Consul's last snapshot
    #[arg(default_value = "consul-final.snap")]
    file: PathBuf,
    #[command(flatten)]
    api: AgentFlags,
}

impl Subcommand for TakeOverCommand {
    const PATH: &'static str = "snapshot take-over";
    const ABOUT: &'static str = "Move the data of a running Consul to empty lictor servers";
    const DETAILS: &'static str = "\
Checks both clusters, and then waits until you kill Consul's followers. That freezes Consul: it
accepts no write, while DNS and mesh traffic continue. The command then copies the leader's data to
the lictor server at -http-addr. See docs/migrate.md.

Nothing changes if Consul can still commit, if the remaining server was not the last leader, or if
lictor already has data. The checks also name each record that lictor's security rules would refuse.
Run the command on a host that reaches the RPC ports of Consul's servers.

Examples:
  lictor snapshot take-over -consul-addr 10.0.0.11:8500 -check
  lictor snapshot take-over -consul-addr 10.0.0.11:8500 -consul-token-file consul.token";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let lictor = self.api.client()?;
        print_line("1/4 Checking Consul and lictor");
        let checked = Box::pin(self.check_clusters(&lictor)).await;
        let (leader, trial, warnings) =
            checked.map_err(|error| anyhow!("{error:#}\nNothing was changed."))?;
        if self.check {
            print_line("Consul is ready for the takeover.");
            return Ok(ExitCode::SUCCESS);
        }
        let mut stop = ShutdownSignals::new()?;
        let saved = tokio::select! {
            saved = Box::pin(self.save_frozen(&lictor, &leader, &trial)) => saved,
            () = stop.wait() => Err(anyhow!("Interrupted.")),
        };
        let frozen_at = saved
            .map_err(|error| anyhow!("{error:#}\nlictor is unchanged. {RESTART_FOLLOWERS}"))?;
        print_line("4/4 Restoring the snapshot");
        let restored = tokio::select! {
            restored = restore::upload(lictor, &self.file, self.accept_weaker_security, &warnings) => restored,
            () = stop.wait() => Err(anyhow!("Interrupted. The restore may still finish.")),
        };
        let retry = format!("To try again, run: lictor snapshot restore {:?}", self.file);
        restored.map_err(|error| anyhow!("{error:#}\n{retry}\n{RESTART_FOLLOWERS}"))?;
        leader.confirm_freeze().await.context(
            "lictor's copy may be outdated. Keep using Consul, and empty lictor's servers before the next attempt",
        )?;
        print_line(format!(
            "lictor has Consul's data and tokens, {:.1} s after the freeze.\n\
             Replace all client agents within 15 minutes, those of lock holders first.\n\
             {RESTART_FOLLOWERS} That loses the writes that lictor has accepted.",
            frozen_at.elapsed().as_secs_f64()
        ));
        Ok(ExitCode::SUCCESS)
    }
}

impl TakeOverCommand {
    fn consul_client(&self, stale: bool) -> anyhow::Result<Client> {
        let config = self.api.config()?;
        if let Some(path) = &self.consul_token_file {
            path.metadata()
                .with_context(|| format!("Error reading -consul-token-file {path:?}"))?;
        }
        let token = self.consul_token_file.clone().map_or(config.token, Token::AclFile);
        Ok(Client::new(Config { address: self.consul_addr.clone(), token, stale, ..config })?)
    }

    /// Also returns a trial copy of Consul's data, and the printed warnings about it.
    async fn check_clusters(
        &self,
        lictor: &Client,
    ) -> anyhow::Result<(Leader, State, Vec<ImportWarning>)> {
        let consul = self.consul_client(true)?;
        // The file of an earlier attempt could be mistaken for the last snapshot.
        ensure!(
            !self.file.exists(),
            "The file {:?} exists. Unless the takeover is already done, name another file.",
            self.file
        );
        archive::ArchiveDraft::create(&self.file)
            .with_context(|| format!("Error creating {:?}", self.file))?;
        let new = AgentStatus::read(lictor).await.context("Error reading -http-addr")?;
        let old = AgentStatus::read(&consul).await.context("Error reading -consul-addr")?;
        let trial =
            read_snapshot(&consul).await.context("Error reading a snapshot from -consul-addr")?;
        let report =
            trial.import.context("-consul-addr is a lictor agent. Name Consul's leader.")?;
        require_empty(lictor, &trial.state).await?;
        let leader =
            Leader::find(consul, self.consul_client(false)?, old.debug_config.election_timeout())
                .await?;
        let mut problems = preconditions::agent_problems(&old, &new);
        problems.extend(preconditions::tls_problem(&trial.state).map(str::to_owned));
        let weaker = inspect::report_import(&report).err().filter(|_| !self.accept_weaker_security);
        problems.extend(weaker.map(|it| it.to_string()));
        let servers: SecurityReport = lictor
            .get_json(SECURITY_PATH, &[(ALL_PARAMETER, "")])
            .await
            .context("Error reading the security settings from -http-addr")?;
        let review = security_rules::review(&trial.state, &new.debug_config, &servers);
        review.notes.iter().for_each(|note| print_escaped_line(format!("    Check: {note}")));
        problems.extend(review.refusals);
        ensure!(problems.is_empty(), "{}", problems.join("\n"));
        if preconditions::has_gateways(&trial.state) {
            print_line(
                "    Gateways on Envoy will get no more updates. Restart each one after its agent.",
            );
        }
        Ok((leader, trial.state, report.warnings()))
    }

    /// Returns the time of the freeze.
    async fn save_frozen(
        &self,
        lictor: &Client,
        leader: &Leader,
        trial: &State,
    ) -> anyhow::Result<Instant> {
        let prompt = format!(
            "2/4 Waiting for the freeze. On {}, run:\n      \
             sudo systemctl mask --runtime consul && sudo systemctl kill -s KILL consul\n    {RESTART_FOLLOWERS}",
            leader.followers.join(", ")
        );
        leader.wait_for_freeze(self.wait, || print_line(prompt)).await?;
        let frozen_at = Instant::now();
        print_line(format!("3/4 Consul is frozen. Saving its data to {:?}", self.file));
        let committed = leader.settled_index().await?;
        save::download(&leader.client, &self.file).await?;
        require_empty(lictor, trial).await?;
        ensure!(
            leader.confirm_freeze().await? == committed,
            "Consul has committed a write during the snapshot."
        );
        Ok(frozen_at)
    }
}

async fn require_empty(lictor: &Client, consul: &State) -> anyhow::Result<()> {
    let own = read_snapshot(lictor).await.context("Error reading a snapshot from -http-addr")?;
    ensure!(own.import.is_none(), "-http-addr is a Consul agent. Name one of lictor's servers.");
    let data = preconditions::existing_data(&own.state, consul);
    ensure!(
        data.is_empty(),
        "lictor already has data: {}. If that is from a takeover, continue with the client agents. \
         Otherwise check that you do not need this data, and move the servers' data directories aside.",
        data.join(", ")
    );
    Ok(())
}

async fn read_snapshot(client: &Client) -> anyhow::Result<UnpackedArchive> {
    use std::io::{Seek as _, Write as _};
    let mut file = archive::create_unlinked_file(Some(&std::env::temp_dir()))?;
    let mut response = client.download("/v1/snapshot", &[]).await?;
    while let Some(part) = response.next().await? {
        file.write_all(&part)?;
    }
    file.rewind()?;
    Ok(archive::unpack(file)?)
}
