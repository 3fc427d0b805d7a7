//! `lictor snapshot inspect`: prints a snapshot's metadata and its size by record type.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufReader, Read},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, ensure};
use clap::ValueEnum;
use lictor_cli::{Subcommand, output};
use lictor_core::state::State;
use lictor_server::{
    archive::UnpackedArchive,
    consul_import::{ACCEPT_WEAKER_SECURITY, ImportReport, review_exported_entries},
};
use serde::Serialize;
use serde_json::Value;

/// Maximum size of the file that `-config-entries` reads.
const MAX_EXPORT_BYTES: u64 = 64 << 20;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Format {
    Pretty,
    Json,
}

/// Flags of `snapshot inspect`.
#[derive(Debug, clap::Args)]
pub struct InspectCommand {
    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Pretty)]
    format: Format,
    /// Also show the size of KV entries by key prefix
    #[arg(long)]
    kvdetails: bool,
    /// With -kvdetails: number of key segments to group by
    #[arg(long, default_value_t = 2)]
    kvdepth: usize,
    /// With -kvdetails: include only keys with this prefix
    #[arg(long, default_value = "")]
    kvfilter: String,
    /// Check the file entries.json of from-consul.sh instead of a snapshot
    #[arg(long)]
    config_entries: bool,
    /// Snapshot file written by `snapshot save`
    file: PathBuf,
}

/// Count and total size of the records of one type. Sizes are measured as JSON, except that
/// the record types of a Consul snapshot have their saved size.
#[derive(Debug, Default, Clone, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RecordStats {
    name: String,
    sum: usize,
    count: usize,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SnapshotMetadata {
    #[serde(rename = "ID")]
    id: String,
    size: u64,
    index: u64,
    term: u64,
    version: u32,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    meta: SnapshotMetadata,
    stats: Vec<RecordStats>,
    #[serde(rename = "StatsKV")]
    stats_kv: Option<Vec<RecordStats>>,
    total_size: usize,
    #[serde(rename = "TotalSizeKV")]
    total_size_kv: usize,
}

impl Subcommand for InspectCommand {
    const PATH: &'static str = "snapshot inspect";
    const ABOUT: &'static str = "Show the metadata and size of a snapshot";
    const DETAILS: &'static str = "\
Does not need a running agent. Verifies the whole file and loads the state into memory. The state
may use up to an eighth of the machine's memory, or 512 MiB if that is more.

For a snapshot that Consul saved, also validates config entries, intentions, ACL records and the CA,
and warns about each record that would not work as in Consul. The command fails if a restore would
weaken security.

Examples:
  lictor snapshot inspect backup.snap
  lictor snapshot inspect -kvdetails -kvdepth 3 -kvfilter app/ backup.snap";

    async fn run(self) -> anyhow::Result<ExitCode> {
        if self.config_entries {
            let documents = read_exported_entries(&self.file)
                .with_context(|| format!("Error reading config entries from {:?}", self.file))?;
            return report_import(&review_exported_entries(documents));
        }
        let archive = super::open(&self.file)?;
        let keys =
            self.kvdetails.then(|| key_prefix_stats(&archive.state, self.kvdepth, &self.kvfilter));
        let report = build_report(&archive, keys);
        match self.format {
            Format::Json => output::print_encoded_json(&serde_json::to_vec_pretty(&report)?)?,
            Format::Pretty => output::print_line(format_report(&report).trim_end()),
        }
        archive.import.as_ref().map_or(Ok(ExitCode::SUCCESS), report_import)
    }
}

/// Prints the warnings, and fails if one of them weakens security.
pub(super) fn report_import(import: &ImportReport) -> anyhow::Result<ExitCode> {
    super::print_import_warnings(&import.warnings());
    ensure!(
        import.security_warnings().is_empty(),
        "Importing this data would weaken security. Change the marked records in Consul and save \
         again, or accept the risk by passing -{ACCEPT_WEAKER_SECURITY} to the restore or takeover."
    );
    Ok(ExitCode::SUCCESS)
}

/// Reads a sequence of JSON lists of config entries.
fn read_exported_entries(path: &Path) -> anyhow::Result<Vec<Value>> {
    let file = File::open(path)?;
    ensure!(
        file.metadata()?.len() <= MAX_EXPORT_BYTES,
        "the file exceeds {MAX_EXPORT_BYTES} bytes"
    );
    let reader = BufReader::new(file.take(MAX_EXPORT_BYTES));
    let mut documents = Vec::new();
    for list in serde_json::Deserializer::from_reader(reader).into_iter::<Option<Vec<Value>>>() {
        documents.extend(list?.unwrap_or_default());
    }
    Ok(documents)
}

fn build_report(archive: &UnpackedArchive, keys: Option<Vec<RecordStats>>) -> Report {
    let meta = &archive.meta;
    let stats = sort_by_size(match &archive.import {
        Some(import) => consul_record_stats(import),
        None => record_stats(&archive.state),
    });
    Report {
        meta: SnapshotMetadata {
            id: meta.id.clone(),
            size: meta.size,
            index: meta.index,
            term: meta.term,
            version: meta.version,
        },
        total_size: total_bytes(&stats),
        stats,
        total_size_kv: keys.as_deref().map_or(0, total_bytes),
        stats_kv: keys,
    }
}

fn record_stats(state: &State) -> BTreeMap<String, RecordStats> {
    let mut stats = BTreeMap::new();
    for (kind, row) in state.records() {
        add_record(&mut stats, kind, row.to_string().len());
    }
    stats
}

fn consul_record_stats(import: &ImportReport) -> BTreeMap<String, RecordStats> {
    let stats = import.totals().map(|(name, totals)| {
        (name, RecordStats { sum: totals.bytes, count: totals.count, ..RecordStats::default() })
    });
    stats.collect()
}

/// Groups the keys under `prefix` by their first `depth` segments.
fn key_prefix_stats(state: &State, depth: usize, prefix: &str) -> Vec<RecordStats> {
    let mut stats = BTreeMap::new();
    for pair in state.kv.list(prefix) {
        let parts: Vec<&str> = pair.key.split('/').take(depth.max(1)).collect();
        let bytes = serde_json::to_vec(pair).map_or(0, |json| json.len());
        add_record(&mut stats, &parts.join("/"), bytes);
    }
    sort_by_size(stats)
}

fn add_record(stats: &mut BTreeMap<String, RecordStats>, name: &str, bytes: usize) {
    let stat = stats.entry(name.to_owned()).or_default();
    stat.sum += bytes;
    stat.count += 1;
}

fn sort_by_size(stats: BTreeMap<String, RecordStats>) -> Vec<RecordStats> {
    let mut stats: Vec<RecordStats> =
        stats.into_iter().map(|(name, stat)| RecordStats { name, ..stat }).collect();
    stats.sort_by_key(|stat| std::cmp::Reverse(stat.sum));
    stats
}

fn total_bytes(stats: &[RecordStats]) -> usize {
    stats.iter().map(|stat| stat.sum).sum()
}

/// Renders the report. COMPAT: the layout matches Consul's. Each line starts with a space, the
/// metadata has two columns, and the statistics have three.
fn format_report(report: &Report) -> String {
    let meta = &report.meta;
    let mut text = String::new();
    for (name, value) in [
        ("ID", meta.id.clone()),
        ("Size", meta.size.to_string()),
        ("Index", meta.index.to_string()),
        ("Term", meta.term.to_string()),
        ("Version", meta.version.to_string()),
    ] {
        text.push_str(&format!(" {name:<13}{value}\n"));
    }
    text.push_str(&format_table("Type", &report.stats, report.total_size));
    if let Some(keys) = &report.stats_kv {
        text.push_str(&format_table("Key Name", keys, report.total_size_kv));
    }
    text
}

fn format_table(title: &str, stats: &[RecordStats], total: usize) -> String {
    let width = output::widest_cell_width(stats.iter().map(|stat| &stat.name)).max(24);
    let row = |name: &str, count: &str, size: &str| {
        let row = format!(
            " {}    {count:<9}  {size}",
            output::pad_cell(&output::escape_cell(name), width)
        );
        row.trim_end().to_owned() + "\n"
    };
    let mut text = "\n".to_owned() + &row(title, "Count", "Size");
    text.push_str(&row("----", "----", "----"));
    for stat in stats {
        text.push_str(&row(&stat.name, &stat.count.to_string(), &format_size(stat.sum)));
    }
    text.push_str(&row("----", "----", "----"));
    text + &row("Total", "", &format_size(total))
}

/// Renders a size as `281B` or `1.8KB`.
fn format_size(bytes: usize) -> String {
    let units = [(1 << 30, "GB"), (1 << 20, "MB"), (1 << 10, "KB")];
    let Some((unit, name)) = units.into_iter().find(|(unit, _)| bytes >= *unit) else {
        return format!("{bytes}B");
    };
    let number = format!("{:.1}", bytes as f64 / unit as f64);
    format!("{}{name}", number.trim_end_matches(".0"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lictor_core::{
        fsm::{Command, KvCommand, apply},
        state::watch::ChangedTopics,
    };
    use lictor_server::archive;

    use super::*;

    fn report_for_keys(keys_below: &[&str]) -> Report {
        let mut state = State::default();
        for (n, key) in keys_below.iter().enumerate() {
            let value = Bytes::from(vec![b'x'; 600]);
            let command = KvCommand::Set { key: (*key).to_owned(), flags: 0, value };
            apply(&mut state, n as u64 + 9, Command::Kv(command), &mut ChangedTopics::default());
        }
        let mut archive = archive::unpack(
            &archive::pack(&state, &<_>::default(), 2, vec![], 5, Vec::new()).unwrap()[..],
        )
        .unwrap();
        // Pin the size, which changes whenever the state gains a table.
        archive.meta.size = 2338;
        let details = key_prefix_stats(&archive.state, 2, "a/");
        build_report(&archive, Some(details))
    }

    #[test]
    fn tables_match_consul_layout() {
        let expected = [
            " ID           2-11-5",
            " Size         2338",
            " Index        11",
            " Term         2",
            " Version      1",
            "",
            " Type                        Count      Size",
            " ----                        ----       ----",
            " KVS                         3          2.6KB",
            " ----                        ----       ----",
            " Total                                  2.6KB",
            "",
            " Key Name                    Count      Size",
            " ----                        ----       ----",
            " a/b                         2          1.7KB",
            " ----                        ----       ----",
            " Total                                  1.7KB",
            "",
        ];
        assert_eq!(
            format_report(&report_for_keys(&["a/b/c", "a/b/d", "東京"])),
            expected.join("\n")
        );
    }

    #[test]
    fn formats_sizes_with_units() {
        for (bytes, text) in [(0, "0B"), (281, "281B"), (1024, "1KB"), (1850, "1.8KB")] {
            assert_eq!(format_size(bytes), text);
        }
    }
}
