//! `lictor operator replication detach`.

use std::process::ExitCode;

use anyhow::Context;
use bytes::Bytes;
use lictor_api::types::replication::{DETACH_PATH, DatacenterRole, FOLLOW_COMMAND};

use super::explain_missing_endpoint;
use crate::{Subcommand, api_flags::ApiFlags, diagnosis::replication::fetch_report, output};

#[derive(Debug, clap::Args)]
pub struct DetachCommand {
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for DetachCommand {
    const PATH: &'static str = "operator replication detach";
    const ABOUT: &'static str = "Stop replicating config entries from the primary";
    const DETAILS: &'static str = "\
Makes a secondary datacenter independent. It keeps its config entries and intentions, and stores new
writes locally. ACL replication continues. The command works while the primary is unreachable.

A datacenter that is still waiting for its first copy has none of the primary's intentions. After
this command, it configures its sidecars without them.

To promote the datacenter, then set primary_datacenter to its own name on its servers and restart
them. See docs/vms/datacenters.md.

Examples:
  lictor operator replication detach
  lictor operator replication detach -datacenter dc2";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.api.client()?;
        // The report only improves the message, so its failure must not prevent the change.
        let before = fetch_report(&client).await.ok().flatten();
        client
            .put(DETACH_PATH, &[], Bytes::new())
            .await
            .map_err(explain_missing_endpoint)
            .context("Error detaching the datacenter")?;
        let name = before.as_ref().map_or("The datacenter", |it| it.datacenter.as_str());
        if before.as_ref().is_some_and(|it| it.datacenter == it.primary_datacenter) {
            output::print_escaped_line(format!("{name} is the primary datacenter."));
            output::print_line("It accepts writes, and replicates from no other datacenter.");
            return Ok(ExitCode::SUCCESS);
        }
        output::print_escaped_line(format!("{name} is now independent."));
        output::print_line(format!(
            "It keeps its config entries and intentions, and stores new writes locally.\n\
             Changes in the primary no longer apply here, including new deny intentions.\n\
             ACL replication continues, and global ACL writes still need the primary.\n\
             To follow the primary again, run '{FOLLOW_COMMAND}'."
        ));
        if before.is_some_and(|it| it.role == DatacenterRole::Waiting) {
            output::print_error_line(
                "Warning: the datacenter had no copy of the primary's intentions. The default \
                 policy decides on its connections until you write intentions.",
            );
        }
        Ok(ExitCode::SUCCESS)
    }
}
