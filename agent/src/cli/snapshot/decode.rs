//! `lictor snapshot decode`: prints a snapshot as one JSON document per line.

use std::{path::PathBuf, process::ExitCode};

use lictor_cli::{Subcommand, output};
use serde_json::json;

/// Flags of `snapshot decode`.
#[derive(Debug, clap::Args)]
pub struct DecodeCommand {
    /// Snapshot file written by `snapshot save`
    file: PathBuf,
}

impl Subcommand for DecodeCommand {
    const PATH: &'static str = "snapshot decode";
    const ABOUT: &'static str = "Print the contents of a snapshot as JSON lines";
    const DETAILS: &'static str = "\
Does not need a running agent. The private keys of the CA and of Kubernetes Secrets, token secrets
and the configuration of auth methods are not printed. For a snapshot that Consul saved, prints what
a restore would store.

Examples:
  lictor snapshot decode backup.snap | jq 'select(.Type == \"KVS\") | .Data.Key'";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let archive = super::open(&self.file)?;
        let header =
            json!({ "Type": "SnapshotHeader", "Data": { "LastIndex": archive.meta.index } });
        output::print_line(header.to_string());
        for (kind, data) in archive.state.records() {
            output::print_line(output::escape_json(
                &json!({ "Type": kind, "Data": data }).to_string(),
            ));
        }
        Ok(ExitCode::SUCCESS)
    }
}
