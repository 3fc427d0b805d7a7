//! `lictor config ...`: reads and writes config entries, compatibly with Consul's CLI.

pub(crate) mod entry_file;
mod removed_fields;

use std::process::ExitCode;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use http::{Method, StatusCode};
use lictor_api::list::join_first;
use lictor_api::{
    client::{Answer, Client, ClientError, escape},
    types::{config_entry::ConfigEntry, managed_entry::release_query},
};
use serde_json::Value;

use self::{entry_file::EntryFile, removed_fields::removed_fields};
use super::{Subcommand, api_flags::ApiFlags, output};

/// Maximum number of removed fields that `config write` lists.
const MAX_LISTED_FIELDS: usize = 20;
/// Maximum number of entries that the summary of a failed write lists.
const MAX_LISTED_ENTRIES: usize = 20;

#[derive(Debug, clap::Args)]
pub struct WriteCommand {
    /// Write only if the entry's ModifyIndex equals -modify-index
    #[arg(long)]
    cas: bool,
    /// Expected ModifyIndex for -cas; 0 means the entry must not exist
    #[arg(long, default_value_t = 0)]
    modify_index: u64,
    /// Change an entry that a Kubernetes resource manages, and take it from that resource
    #[arg(long)]
    release: bool,
    /// HCL or JSON file with one or more entries, or - for stdin
    files: Vec<String>,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for WriteCommand {
    const PATH: &'static str = "config write";
    const ABOUT: &'static str = "Create or replace a config entry";
    const DETAILS: &'static str = "\
The file replaces the whole entry with the same kind and name, so it must contain every field that
you want to keep. The command lists the removed fields on standard error, if the token may read the
entry.

A file with several entries is a JSON list, or has the form config_entries { bootstrap = [...] }.
The command checks the fields of all entries, and then writes them in order. It stops at the first
failed write, and does not undo the earlier ones.

Examples:
  lictor config write web.hcl
  lictor config write - < proxy-defaults.json";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let [file] = &self.files[..] else {
            bail!(
                "Must provide exactly one positional argument to specify the config entry to \
                 write"
            );
        };
        let entries = read_config_entries(file)?;
        ensure!(
            !self.cas || entries.len() == 1,
            "-cas needs a file with one config entry, but this file has {}",
            entries.len()
        );
        if entries.is_empty() {
            output::print_error_line("The list of config entries is empty. Nothing was written.");
        }
        let client = self.api.client()?;
        for (position, entry) in entries.iter().enumerate() {
            let written = self.write(&client, entry).await;
            if written.is_err() && entries.len() > 1 {
                output::print_error_line(describe_partial_write(&entries, position));
            }
            written?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

impl WriteCommand {
    async fn write(&self, client: &Client, entry: &ConfigEntry) -> anyhow::Result<()> {
        let (kind, name) = (entry.kind(), entry.name());
        let index = self.modify_index.to_string();
        let query = write_query(self.cas.then_some(&index), self.release);
        let previous = read_stored_entry(client, kind, name).await;
        let answer = client
            .put_json("/v1/config", &query, entry)
            .await
            .with_context(|| format!("Error writing config entry {kind}/{name}"))?;
        ensure!(answer.text().trim() == "true", "Config entry not updated: {kind}/{name}");
        output::print_line(format!("Config entry written: {kind}/{name}"));
        output::print_response_warning(&answer);
        match previous {
            Ok(previous) => print_removed_fields(&removed_fields(&previous, &entry.to_value())),
            Err(error) => output::print_error_line(format!(
                "Warning: cannot read the previous entry to list removed fields: {error}"
            )),
        }
        Ok(())
    }
}

/// Returns the query for the flags `-cas` and `-release`.
fn write_query(index: Option<&str>, releases: bool) -> Vec<(&str, &str)> {
    index.map(|index| ("cas", index)).into_iter().chain(release_query(releases)).collect()
}

/// Lists the entries before and after the failed one, which has the index `failed`.
fn describe_partial_write(entries: &[ConfigEntry], failed: usize) -> String {
    let list = |entries: &[ConfigEntry]| {
        let names = entries.iter().map(|entry| format!("{}/{}", entry.kind(), entry.name()));
        let names = output::escape_cell(&join_first(names, MAX_LISTED_ENTRIES));
        if entries.is_empty() { "none".to_owned() } else { names }
    };
    format!(
        "Stopped at entry {} of {}.\n  Written: {}\n  Not attempted: {}",
        failed + 1,
        entries.len(),
        list(&entries[..failed]),
        list(&entries[failed + 1..])
    )
}

/// Returns the stored entry, or null if there is none.
async fn read_stored_entry(client: &Client, kind: &str, name: &str) -> Result<Value, ClientError> {
    let path = format!("/v1/config/{}/{}", escape(kind), escape(name));
    let answer = client.get(&path, &[]).await?;
    if answer.status == StatusCode::NOT_FOUND {
        return Ok(Value::Null);
    }
    answer.success()?.document()
}

fn print_removed_fields(paths: &[String]) {
    if paths.is_empty() {
        return;
    }
    output::print_error_line("Warning: the write replaced the entry and removed these fields:");
    for path in paths.iter().take(MAX_LISTED_FIELDS) {
        output::print_error_line(format!("  {}", output::escape_cell(path)));
    }
    if paths.len() > MAX_LISTED_FIELDS {
        output::print_error_line(format!("  and {} more", paths.len() - MAX_LISTED_FIELDS));
    }
}

/// Reads and validates the config entries of an HCL or JSON file, or of stdin for `-`.
pub(crate) fn read_config_entries(file: &str) -> anyhow::Result<Vec<ConfigEntry>> {
    decode_config_entries(&entry_file::load(file)?)
}

pub(crate) fn decode_config_entries(text: &str) -> anyhow::Result<Vec<ConfigEntry>> {
    match entry_file::decode(text)? {
        EntryFile::Entries(entries) => Ok(entries),
        // A failed command in a pipeline also produces blank input, so it must not succeed.
        EntryFile::Blank => bail!(
            "Failed to decode config entry input: Payload does not contain a kind/Kind key at the \
             top level: the input is empty"
        ),
        EntryFile::Resources(_) => bail!(
            "Failed to decode config entry input: this is a Kubernetes resource. Pass it to \
             kubectl, as in 'kubectl apply -f FILE', or write a config entry in HCL or JSON."
        ),
    }
}

/// Like [`read_config_entries`], for a file with exactly one entry.
fn read_config_entry(file: &str) -> anyhow::Result<ConfigEntry> {
    let mut entries = read_config_entries(file)?;
    ensure!(entries.len() == 1, "The file must have one config entry, but has {}", entries.len());
    Ok(entries.remove(0))
}

/// Flags that select a config entry.
#[derive(Debug, clap::Args)]
pub struct ConfigEntrySelector {
    /// Kind of the entry, such as service-defaults
    #[arg(long, default_value = "")]
    kind: String,
    /// Name of the entry
    #[arg(long, default_value = "")]
    name: String,
    #[command(flatten)]
    api: ApiFlags,
}

impl ConfigEntrySelector {
    /// Sends a request for the selected entry. `failure` is the prefix of the error message.
    async fn send(
        &self,
        method: Method,
        query: &[(&str, &str)],
        failure: String,
    ) -> anyhow::Result<String> {
        let Self { kind, name, api } = self;
        ensure!(!kind.is_empty(), "Must specify the -kind parameter");
        ensure!(!name.is_empty(), "Must specify the -name parameter");
        let path = format!("/v1/config/{}/{}", escape(kind), escape(name));
        let answer = api.client()?.send(method, &path, query, Bytes::new()).await;
        let answer = answer.and_then(Answer::success);
        let answer = answer.context(failure)?;
        output::print_response_warning(&answer);
        Ok(answer.text())
    }
}

#[derive(Debug, clap::Args)]
pub struct ReadCommand {
    #[command(flatten)]
    which: ConfigEntrySelector,
}

impl Subcommand for ReadCommand {
    const PATH: &'static str = "config read";
    const ABOUT: &'static str = "Show a config entry";
    const DETAILS: &'static str = "\
Example:
  lictor config read -kind service-defaults -name web";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let ConfigEntrySelector { kind, name, .. } = &self.which;
        let failure = format!("Error reading config entry {kind:?} / {name:?}");
        let entry = self.which.send(Method::GET, &[], failure).await?;
        output::print_json(&serde_json::from_str::<Value>(&entry)?)?;
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Debug, clap::Args)]
pub struct DeleteCommand {
    /// Delete only if the entry's ModifyIndex equals -modify-index
    #[arg(long)]
    cas: bool,
    /// Expected ModifyIndex for -cas
    #[arg(long, default_value_t = 0)]
    modify_index: u64,
    /// Delete an entry that a Kubernetes resource manages
    #[arg(long)]
    release: bool,
    /// HCL or JSON file with the entry to delete, instead of -kind and -name
    #[arg(long, default_value = "")]
    filename: String,
    #[command(flatten)]
    which: ConfigEntrySelector,
}

impl Subcommand for DeleteCommand {
    const PATH: &'static str = "config delete";
    const ABOUT: &'static str = "Delete a config entry";
    const DETAILS: &'static str = "\
Example:
  lictor config delete -kind service-defaults -name web";

    async fn run(mut self) -> anyhow::Result<ExitCode> {
        let is_named = !self.which.kind.is_empty() || !self.which.name.is_empty();
        if self.filename.is_empty() {
            ensure!(is_named, "Must specify the -kind or -filename parameter");
        } else {
            ensure!(!is_named, "filename can't be used with kind or name");
            let entry = read_config_entry(&self.filename)?;
            (self.which.kind, self.which.name) = (entry.kind().to_owned(), entry.name().to_owned());
        }
        let has_index = self.modify_index > 0;
        ensure!(has_index || !self.cas, "Must specify a -modify-index greater than 0 with -cas");
        ensure!(self.cas || !has_index, "Cannot specify -modify-index without -cas");
        let index = self.modify_index.to_string();
        let query = write_query(self.cas.then_some(&index), self.release);
        let ConfigEntrySelector { kind, name, .. } = &self.which;
        let failure = format!("Error deleting config entry {kind}/{name}");
        let answer = self.which.send(Method::DELETE, &query, failure).await?;
        ensure!(!self.cas || answer.trim() == "true", "Config entry not deleted: {kind}/{name}");
        output::print_line(format!("Config entry deleted: {kind}/{name}"));
        Ok(ExitCode::SUCCESS)
    }
}

#[derive(Debug, clap::Args)]
pub struct ListCommand {
    /// Kind of the entries, such as service-defaults
    #[arg(long, default_value = "")]
    kind: String,
    /// Only list entries that match this filter expression
    #[arg(long)]
    filter: Option<String>,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for ListCommand {
    const PATH: &'static str = "config list";
    const ABOUT: &'static str = "List the config entries of one kind";
    const DETAILS: &'static str = "\
Example:
  lictor config list -kind service-defaults";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let kind = &self.kind;
        ensure!(!kind.is_empty(), "Must specify the -kind parameter");
        let filter = self.filter.iter().map(|filter| ("filter", filter.as_str()));
        let entries: Vec<ConfigEntry> = self
            .api
            .client()?
            .get_json(&format!("/v1/config/{}", escape(kind)), &filter.collect::<Vec<_>>())
            .await
            .with_context(|| format!("Error listing config entries for kind {kind:?}"))?;
        for entry in entries {
            output::print_escaped_line(entry.name());
        }
        Ok(ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reads_entry_from_hcl_and_json() {
        let dir = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            let file = dir.path().join("entry");
            std::fs::write(&file, text).unwrap();
            read_config_entry(file.to_str().unwrap()).map_err(|error| format!("{error:#}"))
        };
        let hcl = "Kind = \"service-resolver\"\nName = \"web\"\nConnectTimeout = \"15s\"\n\
                   Subsets = {\n  v1 = { Filter = \"Service.Meta.version == v1\" }\n}\n\
                   failover \"*\" { datacenters = [\"dc2\"] }";
        let json = json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "15s",
            "Subsets": {"v1": {"Filter": "Service.Meta.version == v1"}},
            "Failover": {"*": {"Datacenters": ["dc2"]}}});
        assert_eq!(read(hcl), Ok(ConfigEntry::try_from(json.clone()).unwrap()));
        assert_eq!(read(&json.to_string()), Ok(ConfigEntry::try_from(json).unwrap()));
        for (text, problem) in [
            ("Kind = ", "Failed to decode config entry input: expected a value"),
            ("Name = \"web\"", "Failed to decode config entry input: Payload does not contain"),
            ("\n", "Failed to decode config entry input: Payload does not contain"),
            ("[]", "The file must have one config entry, but has 0"),
            ("apiVersion: v1\n", "Failed to decode config entry input: this is a Kubernetes"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(problem), "{error}");
        }
    }
}
