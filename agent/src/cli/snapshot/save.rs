//! `lictor snapshot save`.

use std::{
    io::Write,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use lictor_api::client::Client;
use lictor_cli::{Subcommand, api_flags::ApiFlags, child::ShutdownSignals, output};
use lictor_server::archive::{ArchiveDraft, ArchiveMetadata};
use serde_json::Value;

/// Flags of `snapshot save`.
#[derive(Debug, clap::Args)]
pub struct SaveCommand {
    /// Comma-separated values to append to the file name: version, dc, node, status (leader or
    /// follower)
    #[arg(long, value_delimiter = ',', value_parser = ["version", "dc", "node", "status"])]
    append_filename: Vec<String>,
    /// File to write; replaced if it exists
    file: PathBuf,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for SaveCommand {
    const PATH: &'static str = "snapshot save";
    const ABOUT: &'static str = "Save a snapshot of the cluster state";
    const DETAILS: &'static str = "\
An existing file is replaced only after the new snapshot is complete and verified. The snapshot
contains tokens and private keys, which are encrypted only with connect.ca_encryption_key_file.
Its KV values are never encrypted.

Request a snapshot larger than 64 MiB directly from a server, because other agents do not forward
it. Saving has no size limit, but the restore limit depends on the servers' memory (see
lictor snapshot restore -h).

Examples:
  lictor snapshot save backup.snap
  lictor snapshot save -append-filename=dc,node backup.snap       writes backup-dc1-web1.snap
  lictor snapshot save -stale backup.snap       when there is no leader";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let saved = self.save().await?;
        output::print_line(format!("Saved and verified snapshot to index {}", saved.index));
        Ok(ExitCode::SUCCESS)
    }
}

impl SaveCommand {
    async fn save(&self) -> anyhow::Result<ArchiveMetadata> {
        let client = self.api.client()?;
        let file = self.file(&client).await?;
        // Handle signals, so that an interrupted download does not leave the temporary file behind.
        let mut stop = ShutdownSignals::new()?;
        tokio::select! {
            saved = download(&client, &file) => saved,
            () = stop.wait() => anyhow::bail!("Error saving snapshot: interrupted"),
        }
    }

    /// Returns the path to write. COMPAT: the `-append-filename` values are appended in Consul's
    /// order.
    async fn file(&self, client: &Client) -> anyhow::Result<PathBuf> {
        if self.append_filename.is_empty() {
            return Ok(self.file.clone());
        }
        let agent: Value = client
            .get_json("/v1/agent/self", &[])
            .await
            .context("Error connecting to Consul agent and fetching datacenter/version")?;
        let (config, stats) = (&agent["Config"], &agent["Stats"]["consul"]);
        let status = if stats["leader"] == "true" { "leader" } else { "follower" };
        let mut name = self.file.file_stem().unwrap_or_default().to_owned();
        for (part, value) in [
            ("version", config["Version"].as_str()),
            ("dc", config["Datacenter"].as_str()),
            ("node", config["NodeName"].as_str()),
            // A client agent is neither leader nor follower.
            ("status", (stats["server"] != "false").then_some(status)),
        ] {
            let Some(value) = value else { continue };
            if self.append_filename.iter().any(|wanted| wanted == part) {
                // Replace slashes, so that the agent's response cannot choose the directory.
                name.push(format!("-{}", value.replace('/', "_")));
            }
        }
        if let Some(extension) = self.file.extension() {
            name.push(".");
            name.push(extension);
        }
        Ok(self.file.with_file_name(name))
    }
}

pub(super) async fn download(client: &Client, file: &Path) -> anyhow::Result<ArchiveMetadata> {
    let response = client.download("/v1/snapshot", &[]).await;
    let mut response = response.context("Error saving snapshot")?;
    let writing = || format!("Error writing snapshot file {file:?}");
    let mut draft = ArchiveDraft::create(file).with_context(writing)?;
    let mut progress = output::Progress::new("Received");
    while let Some(part) = response.next().await.context("Error saving snapshot")? {
        draft.write_all(&part).with_context(writing)?;
        progress.add(part.len());
    }
    drop(progress);
    draft.verify_and_persist().with_context(writing)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use lictor_api::client;
    use lictor_cli::go_flags::parse;
    use lictor_core::{
        fsm::{Command, KvCommand, apply},
        state::{State, watch::ChangedTopics},
    };
    use lictor_server::archive;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };
    use uuid::Uuid;

    use super::*;
    use crate::cli::all_commands;

    /// Returns an incompressible archive that is downloaded in many chunks.
    fn long_archive() -> Vec<u8> {
        let noise: Vec<u8> = (0..50_000).flat_map(|_| Uuid::new_v4().into_bytes()).collect();
        let set = KvCommand::Set { key: "k".to_owned(), flags: 0, value: noise.into() };
        let mut state = State::default();
        apply(&mut state, 1, Command::Kv(set), &mut ChangedTopics::default());
        archive::pack(&state, &<_>::default(), 1, vec![], 0, Vec::new()).unwrap()
    }

    #[tokio::test]
    async fn append_filename_adds_sanitized_agent_details() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let client = Client::new(client::Config { address, ..client::Config::default() }).unwrap();
        let words = ["-append-filename=status,node,dc", "/x/back.up.snap"];
        let subcommand: SaveCommand = parse(&words).unwrap();
        let respond = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            let agent = r#"{"Config":{"Datacenter":"dc1","NodeName":"../a"},"Stats":{"consul":{"leader":"true"}}}"#;
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", agent.len());
            stream.write_all(format!("{head}{agent}").as_bytes()).await.unwrap();
        };
        let (file, ()) = tokio::join!(subcommand.file(&client), respond);
        assert_eq!(file.unwrap().to_str(), Some("/x/back.up-dc1-.._a-leader.snap"));
    }

    #[tokio::test]
    async fn failed_download_keeps_old_file_and_cleans_up() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.snap");
        fs::write(&path, "old").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let words = ["lictor", "snapshot", "save", "-http-addr", &address, path.to_str().unwrap()]
            .map(str::to_owned);
        let archive = long_archive();
        let respond = async |sent: &[u8]| {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", archive.len());
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.write_all(sent).await.unwrap();
        };
        let commands = all_commands();
        let (code, ()) = tokio::join!(
            lictor_cli::dispatch(&words, &commands),
            respond(&archive[..archive.len() / 2])
        );
        assert_eq!(code, ExitCode::FAILURE);
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
        let (code, ()) = tokio::join!(lictor_cli::dispatch(&words, &commands), respond(&archive));
        assert_eq!(code, ExitCode::SUCCESS);
        assert!(fs::read(&path).unwrap() == archive);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }
}
