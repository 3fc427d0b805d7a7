//! Makes the config entries of a datacenter equal to a backup file.

mod steps;

use anyhow::{Context, bail, ensure};
use http::StatusCode;
use lictor_api::{
    client::{Answer, Client, ClientError, escape},
    error::chain,
    types::{
        config_entry::{BOUND_API_GATEWAY, ConfigEntry, kinds},
        managed_entry::{KEEP_OWNER, OWNER_PARAMETER},
    },
};

use self::steps::Step;
use crate::{diagnosis::is_filtered, output};

/// Maximum number of unfinished entries that the report lists.
const MAX_LISTED_ENTRIES: usize = 20;

#[derive(Clone, PartialEq)]
enum Outcome {
    NotAttempted,
    Failed(String),
    Done,
}

/// Returns all entries that a client can write or delete.
///
/// # Errors
/// Fails if ACLs hide an entry, because a restore would leave it in effect.
pub(super) async fn list_entries(client: &Client) -> anyhow::Result<Vec<ConfigEntry>> {
    let mut entries = Vec::new();
    for kind in kinds::all() {
        let kind = kind.name;
        if kind == BOUND_API_GATEWAY {
            continue;
        }
        let response = client.get(&format!("/v1/config/{kind}"), &[]).await;
        let response = response
            .and_then(Answer::success)
            .with_context(|| format!("Error listing the {kind} entries"))?;
        ensure!(
            !is_filtered(&response),
            "ACLs hide some {kind} entries. Pass a token that may read and write all config \
             entries and intentions"
        );
        entries.extend(response.json::<Vec<ConfigEntry>>()?);
    }
    entries.iter_mut().for_each(clear_status);
    Ok(entries)
}

/// A status is computed for each response, so it must not count as a difference from a backup.
fn clear_status(entry: &mut ConfigEntry) {
    match entry {
        ConfigEntry::ApiGateway(gateway) => gateway.status.conditions.clear(),
        ConfigEntry::HttpRoute(route) => route.status.conditions.clear(),
        ConfigEntry::TcpRoute(route) => route.status.conditions.clear(),
        _ => {}
    }
}

/// Prints the changes that turn `stored` into `saved`. Returns whether there are any.
pub(super) fn preview(stored: &[ConfigEntry], saved: &[ConfigEntry]) -> bool {
    let steps = steps::plan(stored.to_vec(), saved.to_vec());
    for step in steps.iter().filter(|step| !step.is_interim) {
        output::print_escaped_line(format!("Planned: {}", step.describe()));
    }
    !steps.is_empty()
}

/// Writes and deletes entries until they equal `saved`. The datacenter must be independent.
pub(super) async fn restore(client: &Client, saved: Vec<ConfigEntry>) -> anyhow::Result<()> {
    let steps = steps::plan(list_entries(client).await?, saved);
    let outcomes = run_steps(client, &steps).await;
    let last_steps = steps.iter().zip(&outcomes).filter(|(step, _)| !step.is_interim);
    let (done, left): (Vec<_>, Vec<_>) = last_steps.partition(|(_, it)| **it == Outcome::Done);
    let written = done.iter().filter(|(step, _)| step.entry.is_some()).count();
    output::print_line(format!(
        "Config entries: {written} written, {} deleted.",
        done.len() - written
    ));
    if left.is_empty() {
        return Ok(());
    }
    // Errors come first, because they explain why the other steps were not attempted.
    let errors = steps.iter().zip(&outcomes).filter_map(|(step, outcome)| match outcome {
        Outcome::Failed(error) => Some(format!("{}: {error}", step.describe())),
        _ => None,
    });
    let skipped = left.iter().filter(|(_, outcome)| **outcome == Outcome::NotAttempted);
    let skipped = skipped.map(|(step, _)| format!("{}: not attempted", step.describe()));
    let lines = Vec::from_iter(errors.chain(skipped));
    output::print_error_line("Remaining changes:");
    for line in lines.iter().take(MAX_LISTED_ENTRIES) {
        output::print_error_line(format!("  {}", output::escape_cell(line)));
    }
    if lines.len() > MAX_LISTED_ENTRIES {
        output::print_error_line(format!("  and {} more", lines.len() - MAX_LISTED_ENTRIES));
    }
    bail!(
        "some config entries still differ from the file ({}). If entries block each other, delete \
         one of them with 'lictor config delete'; the next run writes it again if the file has it",
        left.len()
    )
}

/// Retries rejected steps while others succeed, because servers validate each change against the
/// stored entries. For example, a protocol cannot return to `tcp` until its router is deleted.
async fn run_steps(client: &Client, steps: &[Step]) -> Vec<Outcome> {
    let mut outcomes = vec![Outcome::NotAttempted; steps.len()];
    let mut has_progress = true;
    while has_progress {
        has_progress = false;
        for (index, step) in steps.iter().enumerate() {
            let is_done = |index: &usize| outcomes[*index] == Outcome::Done;
            if is_done(&index) || !step.after.iter().all(is_done) {
                continue;
            }
            match send(client, step).await {
                Ok(_) => (outcomes[index], has_progress) = (Outcome::Done, true),
                Err(error) => {
                    outcomes[index] = Outcome::Failed(chain(&error));
                    if is_outage(&error) {
                        return outcomes;
                    }
                }
            }
        }
    }
    outcomes
}

async fn send(client: &Client, step: &Step) -> Result<Answer, ClientError> {
    let query = [(OWNER_PARAMETER, KEEP_OWNER)];
    match &step.entry {
        Some(entry) => client.put_json("/v1/config", &query, entry).await,
        None => {
            let path = format!("/v1/config/{}/{}", escape(&step.kind), escape(&step.name));
            client.delete(&path, &query).await
        }
    }
}

/// During an outage, each remaining step would wait for its own timeout.
fn is_outage(error: &ClientError) -> bool {
    let ClientError::Status { status, body } = error else { return true };
    *status == StatusCode::SERVICE_UNAVAILABLE
        || body.contains("No cluster leader")
        || body.contains("No known Consul servers")
}
