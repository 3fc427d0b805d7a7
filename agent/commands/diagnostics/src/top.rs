//! `lictor top`: shows the traffic between services.

mod report;
mod screen;
mod table;

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use anyhow::Context;
use lictor_api::{
    client::{Client, ClientError},
    error::{chain, plain},
    names::ANY,
    namespace::Pattern,
    peer_name,
    types::traffic::{TRAFFIC_PATH, TrafficRow, TrafficSummary},
};
use serde_json::Value;
use tokio::{
    signal::ctrl_c,
    time::{MissedTickBehavior, interval},
};

use self::{
    report::{Report, Scope, describe_unknown_service},
    table::Period,
};
use crate::{
    Subcommand,
    api_flags::ApiFlags,
    diagnosis::{
        fetch, is_filtered,
        owners::NameOwners,
        traffic::{explained_name, parse_label},
    },
    go_flags::FlagOrder,
    output,
    traffic_api::decode_response,
};

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
/// Leaves time for an agent to wait for a new leader, and for the leader to wait for the sidecars.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
const ERROR_CONTEXT: &str = "Error reading the traffic";

#[derive(Debug, clap::Args)]
pub(crate) struct TopCommand {
    /// Print the totals of the last 15 minutes and exit
    #[arg(long)]
    once: bool,
    /// Output format: pretty or json
    #[arg(long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
    /// Show only calls from or to this service, or through this gateway
    service: Option<String>,
    #[command(flatten)]
    api: ApiFlags,
}

impl Subcommand for TopCommand {
    const PATH: &'static str = "top";
    const ABOUT: &'static str = "Show live traffic and errors between services";
    const DETAILS: &'static str = "\
Shows the last minute and refreshes every 2 seconds, until Ctrl-C. Failing rows come first. ROUTE
is the position in the service-router entry, counted from 1. There, 'via' names the dialed service
if it differs from the destination. In DESTINATION, 'via' names the terminating gateway or mesh
gateway to which the caller connected. A TCP connection counts as one request, and OPEN is the
number of open TCP connections. NAME@DATACENTER is a service in another datacenter. Each datacenter
shows the counts of its own sidecars, so use -datacenter to see the other side of such a call.

Examples:
  lictor top
  lictor top -once api
  lictor top api.prod
      prod/api works too. '*.prod' selects all services of the namespace.
  lictor top -datacenter dc2
  lictor top -once -format json

-format=json prints a list of rows, and notes on standard error. Requests and Errors are totals of
the last 15 minutes, and Recent has the last minute. Without -once, each line is one list.";
    const FLAG_ORDER: FlagOrder = FlagOrder::Anywhere;

    async fn run(self) -> anyhow::Result<ExitCode> {
        let client = self.api.client()?.with_timeout(RESPONSE_TIMEOUT);
        let service = match self.service.as_deref() {
            None | Some("") => None,
            Some(given) => {
                Some(Box::pin(NameOwners::fetch(&client)).await.resolve(&parse_label(given)))
            }
        };
        let period = if self.once { Period::Total } else { Period::LastMinute };
        let datacenter = self.api.config()?.datacenter;
        let query = TrafficQuery { client, service, datacenter, period };
        let is_json = self.format == "json";
        if !self.once {
            tokio::select! {
                // The signal handler must exist before the first output.
                biased;
                _ = ctrl_c() => {}
                result = Box::pin(watch(&query, is_json)) => result?,
            }
            return Ok(ExitCode::SUCCESS);
        }
        let report = Box::pin(query.read()).await.context(ERROR_CONTEXT)?;
        if is_json {
            print_notes(&report.notes);
            output::print_json(&report.json_rows())?;
        } else {
            output::print_text(&report.render());
        }
        Ok(ExitCode::SUCCESS)
    }
}

struct TrafficQuery {
    client: Client,
    /// A catalog name or a wildcard.
    service: Option<String>,
    /// The value of `-datacenter`.
    datacenter: Option<String>,
    period: Period,
}

impl TrafficQuery {
    async fn read(&self) -> anyhow::Result<Report> {
        let pattern = self.service.as_deref().map_or(Pattern::Any, Pattern::parse);
        let (peer, name) = peer_name::split(self.service.as_deref().unwrap_or(ANY));
        let name = Some(name).filter(|it| !Pattern::parse(it).is_wildcard());
        let query = Vec::from_iter(name.map(|name| ("service", name)));
        let response = self.client.get(TRAFFIC_PATH, &query).await?;
        let is_partial = is_filtered(&response);
        let mut summary: TrafficSummary = decode_response(response)?;
        summary.rows.retain(|row| involves(row, pattern));
        let scope =
            Scope { service: self.service.as_deref(), datacenter: self.datacenter.as_deref() };
        let mut report = Report::new(summary, scope, self.period, is_partial);
        if let Some(name) = name.filter(|_| report.rows.is_empty() && peer.is_empty()) {
            report.notes.extend(self.check_registration(name).await);
        }
        Ok(report)
    }

    /// Returns a note if the catalog has no service `name`.
    async fn check_registration(&self, name: &str) -> Option<String> {
        let services: BTreeMap<String, Value> =
            fetch(&self.client, "/v1/catalog/services", &[], "").await.ok()?;
        describe_unknown_service(name, &Vec::from_iter(services.keys().map(String::as_str)))
    }
}

fn involves(row: &TrafficRow, pattern: Pattern<'_>) -> bool {
    let ends =
        [(&row.source, &row.source_datacenter), (&row.destination, &row.destination_datacenter)];
    row.services().any(|name| pattern.matches(name))
        || ends.iter().any(|(name, location)| pattern.matches(&explained_name(name, location)))
}

/// Prints reports until a request fails permanently.
async fn watch(query: &TrafficQuery, is_json: bool) -> anyhow::Result<()> {
    let is_screen = !is_json && screen::is_available();
    let mut ticks = interval(REFRESH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut last, mut has_connected) = (None::<Report>, false);
    loop {
        ticks.tick().await;
        match query.read().await {
            Ok(report) => {
                if is_screen {
                    screen::draw(Some(&report), None)?;
                } else if is_json {
                    if last.as_ref().is_none_or(|last| last.notes != report.notes) {
                        print_notes(&report.notes);
                    }
                    output::print_encoded_json(&serde_json::to_vec(&report.json_rows())?)?;
                } else {
                    output::print_line(report.render());
                }
                last = Some(report);
            }
            Err(error) if is_temporary(&error, has_connected) => {
                let notice = format!("No current data, retrying: {}", chain(error.as_ref()));
                if is_screen {
                    screen::draw(last.as_ref(), Some(&*plain(&notice)))?;
                } else {
                    output::print_error_line(notice);
                }
            }
            Err(error) => return Err(error.context(ERROR_CONTEXT)),
        }
        has_connected = true;
    }
}

/// An agent that has never responded is probably a wrong address, which a retry does not fix.
fn is_temporary(error: &anyhow::Error, has_connected: bool) -> bool {
    error
        .downcast_ref::<ClientError>()
        .is_some_and(|error| error.is_retryable() && (has_connected || error.status().is_some()))
}

fn print_notes(notes: &[String]) {
    for note in notes {
        output::print_error_line(output::escape_cell(note));
    }
}

#[cfg(test)]
mod tests {
    use http::{Method, StatusCode};

    use super::*;

    #[test]
    fn retries_after_a_lost_leader_or_agent_but_not_after_a_denial() {
        let status =
            |status| anyhow::Error::new(ClientError::Status { status, body: String::new() });
        assert!(is_temporary(&status(StatusCode::INTERNAL_SERVER_ERROR), false));
        assert!(!is_temporary(&status(StatusCode::FORBIDDEN), true));
        let (url, reason) = (String::new(), "connection refused".to_owned());
        let refused =
            anyhow::Error::new(ClientError::Transport { method: Method::GET, url, reason });
        assert!(is_temporary(&refused, true) && !is_temporary(&refused, false));
    }

    #[test]
    fn gateway_selects_the_calls_through_it() {
        let row = TrafficRow { gateway: "egress".to_owned(), ..TrafficRow::default() };
        assert!(involves(&row, Pattern::parse("egress")));
        assert!(!involves(&row, Pattern::parse("other")));
    }

    #[test]
    fn namespace_wildcard_selects_either_side() {
        let (source, destination) = ("web.staging".to_owned(), "db.prod".to_owned());
        let row = TrafficRow { source, destination, ..TrafficRow::default() };
        for (pattern, expected) in [("*.prod", true), ("*.staging", true), ("*.default", false)] {
            assert_eq!(involves(&row, Pattern::parse(pattern)), expected, "{pattern}");
        }
    }
}
