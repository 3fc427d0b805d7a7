//! `lictor snapshot restore`.

use std::{
    fs::File,
    io::Seek,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::Context;
use lictor_api::client::{Client, Upload};
use lictor_cli::{Subcommand, api_flags::ApiFlags, output};
use lictor_server::{
    archive,
    consul_import::{ACCEPT_WEAKER_SECURITY, ImportWarning, RestoreResponse},
};

/// Timeout of a restore. It is long enough to upload the largest snapshot over a slow connection
/// and for the servers to apply it.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Flags of `snapshot restore`.
#[derive(Debug, clap::Args)]
pub struct RestoreCommand {
    /// Restore even if these servers would not enforce some restrictions of the snapshot
    #[arg(long)]
    accept_weaker_security: bool,
    /// Snapshot file written by `snapshot save`
    file: PathBuf,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for RestoreCommand {
    const PATH: &'static str = "snapshot restore";
    const ABOUT: &'static str = "Restore the cluster state from a snapshot";
    const DETAILS: &'static str = "\
All changes made since the snapshot are lost, including ACL tokens. This command and the servers
both verify the whole file before anything changes. The set of servers does not change.
A secondary datacenter keeps the data that it replicates from the primary.

If the snapshot's secrets are encrypted, connect.ca_encryption_key_file must contain their key on
all servers. A restore without that key fails and names its ID. See docs/operations/encryption.md.
To recover a lost cluster, see docs/operations/recovery.md.

Snapshots that Consul 1.7 to 1.21 saved are converted. The command warns about the records that
do not work as in Consul. A restore that would weaken security fails before anything changes,
unless you pass -accept-weaker-security. See docs/migrate.md.

Servers accept a state of up to an eighth of their memory (1 GiB for 8 GiB), or 512 MiB if that is
more. Send a file larger than 64 MiB directly to a server, because other agents do not forward it.

Examples:
  lictor snapshot restore backup.snap";

    async fn run(self) -> anyhow::Result<ExitCode> {
        upload(self.api.client()?, &self.file, self.accept_weaker_security, &[]).await?;
        output::print_line("Restored snapshot");
        Ok(ExitCode::SUCCESS)
    }
}

/// Prints the warnings of an import, except those in `printed`.
pub(super) async fn upload(
    client: Client,
    path: &Path,
    accept_weaker_security: bool,
    printed: &[ImportWarning],
) -> anyhow::Result<()> {
    let opening = || format!("Error opening snapshot file {path:?}");
    let mut file = File::open(path).with_context(opening)?;
    archive::verify(&file).with_context(|| format!("Error reading snapshot file {path:?}"))?;
    let length = file.metadata().with_context(opening)?.len();
    file.rewind().with_context(opening)?;
    let mut progress = output::Progress::new("Sent");
    let upload = Upload::new(file, length, move |bytes| progress.add(bytes));
    let client = client.with_timeout(RESTORE_TIMEOUT);
    let query: &[(&str, &str)] =
        if accept_weaker_security { &[(ACCEPT_WEAKER_SECURITY, "true")] } else { &[] };
    let restored = client.upload("/v1/snapshot", query, upload).await;
    let answer = restored.context("Error restoring snapshot")?;
    // The body is empty if there is nothing to report.
    if let Ok(mut response) = serde_json::from_slice::<RestoreResponse>(&answer.body) {
        response.warnings.retain(|it| !printed.contains(it));
        super::print_import_warnings(&response.warnings);
        for warning in response.replication_warning.iter().chain(&response.ca_warning) {
            output::print_error_line(format!("Warning: {warning}"));
        }
        if !response.kept.is_empty() {
            let kept = response.kept.join(", ");
            output::print_line(format!("Kept the data of the primary datacenter: {kept}"));
        }
    }
    Ok(())
}
