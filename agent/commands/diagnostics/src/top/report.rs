//! One output of `lictor top`: a title, sorted rows and notes.

use std::{cmp::Reverse, collections::BTreeSet};

use jiff::Timestamp;
use lictor_api::{
    contract::SIDECAR_PROXY_SUFFIX,
    failure::Class,
    namespace,
    types::proxy_problem::{ProblemVerdict, ProxyProblem, ProxyProblemCode},
    types::traffic::{
        CountedBy, OVERFLOW_NAME, TrafficProtocol, TrafficRow, TrafficStatus, TrafficSummary,
        UNKNOWN_CALLER, is_unidentified_caller,
    },
};
use lictor_config::files::nearest;
use serde::Serialize;

use super::table::{self, INFERRED_MARK, Period, UNKNOWN_ROUTE};
use crate::{
    diagnosis::{format_duration, proxies, shell_quote, traffic::dialed_service},
    output,
    traffic_api::{describe_silent_proxies, list_datacenters},
};

/// Maximum number of services suggested for an unknown name.
const MAX_SUGGESTIONS: usize = 5;
const MAX_PROBLEMS_PER_ROW: usize = 5;
const MAX_UNANSWERED_PAIRS: usize = 10;
const CONNECTIONS_NOTE: &str = "Rows with a number in OPEN count only connections, and show no HTTP \
                                errors. To count requests, set the service's protocol.";

/// The service and the datacenter that the user has selected.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    pub(super) service: Option<&'a str>,
    pub(super) datacenter: Option<&'a str>,
}

/// The title and the notes are not escaped.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) title: String,
    pub(super) period: Period,
    pub(super) rows: Vec<TrafficRow>,
    pub(super) notes: Vec<String>,
    pub(super) problems: Vec<ProxyProblem>,
}

/// JSON output has the problems in its rows, because scripts may parse standard error with it.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct JsonRow<'a> {
    #[serde(flatten)]
    row: &'a TrafficRow,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    problems: Vec<&'a ProxyProblem>,
}

impl Report {
    /// `is_partial` says whether ACLs may have hidden rows.
    pub(super) fn new(
        mut summary: TrafficSummary,
        scope: Scope<'_>,
        period: Period,
        is_partial: bool,
    ) -> Self {
        let service = scope.service.map(|name| format!(" of {name}")).unwrap_or_default();
        let datacenter = scope.datacenter.map(|name| format!(" in {name}")).unwrap_or_default();
        let subject = format!("{service}{datacenter}");
        let length = format_duration(i64::try_from(summary.seconds).unwrap_or(i64::MAX));
        let shown = match period {
            Period::LastMinute => "last minute".to_owned(),
            Period::Total => format!("totals of the last {length}"),
        };
        let time = Timestamp::now().strftime("%H:%M:%S").to_string();
        let title = format!("Traffic{subject} at {time} UTC: {shown}");
        let mut notes = Vec::new();
        if summary.rows.is_empty() && is_partial {
            notes.push(format!("No traffic{subject} is visible."));
        } else if summary.rows.is_empty() {
            let hint = match summary.coverage.reporting_proxies {
                0 => "No registered proxy reports. Only calls through lictor's sidecars count.",
                _ => "Only calls between mesh services count.",
            };
            notes.push(format!("No traffic{subject} in the last {length}. {hint}"));
        }
        notes.extend(coverage_notes(&summary, is_partial));
        notes.extend(unanswered_note(&summary.unanswered, scope.service));
        summary.problems.append(&mut summary.unanswered);
        let mut rows = summary.rows;
        // The sort is stable and ignores rates, so rows keep their places between refreshes.
        rows.sort_by_cached_key(|row| {
            let severity = Some(row.status).filter(|status| *status >= TrafficStatus::Denied);
            let has_errors = period.counts(row).errors > 0;
            Reverse((
                severity,
                is_in_doubt(&summary.problems, row),
                has_errors,
                row.status != TrafficStatus::Idle,
            ))
        });
        Self { title, period, rows, notes, problems: summary.problems }
    }

    /// Returns the header and the first `count` rows.
    pub(super) fn cells(&self, count: usize) -> Vec<Vec<String>> {
        table::cells(&self.rows[..count], self.period, |row| is_in_doubt(&self.problems, row))
    }

    /// Returns the lines below the table.
    pub(super) fn footer(&self) -> Vec<String> {
        let problems = self.problems.iter().filter(|it| it.code != ProxyProblemCode::Unanswered);
        let problems = proxies::findings(problems).into_iter();
        problems.map(|it| format!("Problem: {}.", it.text)).chain(self.notes.clone()).collect()
    }

    pub(super) fn json_rows(&self) -> Vec<JsonRow<'_>> {
        let rows = self.rows.iter().map(|row| {
            let problems = self.problems.iter().filter(|it| affects(it, row));
            JsonRow { row, problems: problems.take(MAX_PROBLEMS_PER_ROW).collect() }
        });
        rows.collect()
    }

    /// Renders all rows at their full width.
    pub(super) fn render(&self) -> String {
        let mut text = format!("{}\n\n", output::escape_cell(&self.title));
        if !self.rows.is_empty() {
            text += &output::render_table(&self.cells(self.rows.len()));
            if !self.footer().is_empty() {
                text.push('\n');
            }
        }
        for note in &self.footer() {
            text += &output::escape_cell(note);
            text.push('\n');
        }
        text
    }
}

/// Names the pairs, because an HTTP call has no row until it ends.
fn unanswered_note(reports: &[ProxyProblem], service: Option<&str>) -> Option<String> {
    let pairs = reports.iter().map(|it| {
        [&it.caller, &it.upstream].map(|name| if name.is_empty() { &it.service } else { name })
    });
    let pairs = BTreeSet::from_iter(pairs.filter(|pair| {
        service.is_none_or(|name| pair.iter().any(|it| it.eq_ignore_ascii_case(name)))
    }));
    let mut names = Vec::from_iter(
        pairs.iter().take(MAX_UNANSWERED_PAIRS).map(|[from, to]| format!("{from} to {to}")),
    );
    if pairs.len() > names.len() {
        names.push(format!("and {} more", pairs.len() - names.len()));
    }
    (!names.is_empty()).then(|| format!("Idle or hanging calls: {}.", names.join(", ")))
}

/// Returns whether the counts of `row` look healthier than its proxies.
fn is_in_doubt(problems: &[ProxyProblem], row: &TrafficRow) -> bool {
    row.status < TrafficStatus::Denied
        && problems.iter().any(|it| it.verdict != ProblemVerdict::Warning && affects(it, row))
}

fn affects(problem: &ProxyProblem, row: &TrafficRow) -> bool {
    let ProxyProblem { service, caller, upstream, .. } = problem;
    let fits = |scope: &str, name: &str| scope.is_empty() || scope.eq_ignore_ascii_case(name);
    let is_at = |name: &str, datacenter: &str| datacenter.is_empty() && fits(service, name);
    is_at(&row.source, &row.source_datacenter)
        && caller.is_empty()
        && fits(upstream, dialed_service(row))
        || is_at(&row.destination, &row.destination_datacenter)
            && upstream.is_empty()
            && fits(caller, &row.source)
}

/// Describes the gaps in the data.
fn coverage_notes(summary: &TrafficSummary, is_partial: bool) -> Vec<String> {
    let mut notes = Vec::from_iter(describe_other_datacenters(&summary.rows));
    if summary.rows.iter().any(|row| row.counted_by == CountedBy::Destination && !row.is_plaintext)
    {
        notes.push(format!(
            "{UNKNOWN_ROUTE}: counted by the destination. Each retry counts as a request."
        ));
    }
    if summary.rows.iter().any(|row| row.is_plaintext) {
        notes.push(format!(
            "{INFERRED_MARK}NAME: inferred from an address. The calls have no mTLS, so strict mode \
             refuses them. Run: lictor intention suggest"
        ));
    }
    if summary.rows.iter().any(|row| is_unidentified_caller(&row.source)) {
        notes.push(format!(
            "NAMESPACE/WORKLOAD, {UNKNOWN_CALLER}: no mesh identity. The destination's log has the \
             address."
        ));
    }
    if summary.rows.iter().any(|row| row.involves(OVERFLOW_NAME)) {
        notes.push(format!("{OVERFLOW_NAME}: all calls beyond the limit on rows."));
    }
    if summary.rows.iter().any(|row| row.is_outside_mesh) {
        let note = "NAME.NAMESPACE.svc: outside the mesh. Calls use no mTLS and no intentions.";
        notes.push(note.to_owned());
    }
    if summary.rows.iter().any(|row| row.protocol == TrafficProtocol::Tcp && !row.is_plaintext) {
        notes.push(CONNECTIONS_NOTE.to_owned());
    }
    notes.extend(describe_silent_proxies(&summary.coverage));
    if is_partial {
        notes.push(
            "ACLs may hide rows. The token needs service:read on all services of a row.".into(),
        );
    }
    notes
}

/// Returns a note with the command that shows the other side of calls between datacenters.
fn describe_other_datacenters(rows: &[TrafficRow]) -> Option<String> {
    // A datacenter that no call has reached may be a typo.
    let is_reached = |row: &&TrafficRow| {
        !row.total
            .failures
            .iter()
            .any(|it| it.reason == Class::NoEndpoints.as_str() && it.count == row.total.requests)
    };
    let ends = rows
        .iter()
        .filter(is_reached)
        .flat_map(|row| [&row.source_datacenter, &row.destination_datacenter]);
    let names = BTreeSet::from_iter(ends.map(String::as_str).filter(|name| !name.is_empty()));
    let (peers, names): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|name| lictor_api::peer_name::of_location(name).is_some());
    let note = match names.as_slice() {
        [] if peers.is_empty() => return None,
        [] => "@peer:NAME: in a peered cluster, whose operators see its side".to_owned(),
        [name] => format!(
            "@{name}: in another datacenter. For its side, run: lictor top -datacenter {}",
            shell_quote(name)
        ),
        _ => format!(
            "@NAME: in another datacenter ({}). For its side, run: lictor top -datacenter NAME",
            list_datacenters(&names)
        ),
    };
    Some(note)
}

/// Returns a note with suggestions, unless `name` is one of the registered `services`.
pub(super) fn describe_unknown_service(name: &str, services: &[&str]) -> Option<String> {
    if services.iter().any(|service| service.eq_ignore_ascii_case(name)) {
        return None;
    }
    let services = services.iter().copied().filter(|it| !it.ends_with(SIDECAR_PROXY_SUFFIX));
    let services = Vec::from_iter(services);
    let namesakes =
        services.iter().copied().filter(|it| short_name(it).eq_ignore_ascii_case(short_name(name)));
    let mut suggestions = Vec::from_iter(namesakes.take(MAX_SUGGESTIONS));
    if suggestions.is_empty() {
        suggestions.extend(nearest(name, &services));
    }
    let advice = if suggestions.is_empty() {
        "'lictor catalog services' lists the services.".to_owned()
    } else {
        format!("Did you mean {}?", suggestions.join(" or "))
    };
    Some(format!("No service {name} was found in the catalog. {advice}"))
}

fn short_name(name: &str) -> &str {
    namespace::split(name).map_or(name, |(short, _)| short)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the rendered lines, with single spaces between the columns.
    fn lines(report: &Report) -> Vec<String> {
        let text = report.render();
        text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect()
    }

    #[test]
    fn json_has_problems_in_the_affected_rows_and_not_in_the_notes() {
        let summary = serde_json::json!({
            "Rows": [{"Source": "web", "Destination": "api"}, {"Source": "job", "Destination": "api"}],
            "Problems": [{"Code": "calls_hang", "Service": "api", "Caller": "web"}],
        });
        let summary = serde_json::from_value(summary).unwrap();
        let report = Report::new(summary, Scope::default(), Period::Total, false);
        assert_eq!(Vec::from_iter(report.json_rows().iter().map(|it| it.problems.len())), [1, 0]);
        assert!(
            report.notes == [CONNECTIONS_NOTE]
                && report.render().contains("Problem: a proxy of api")
        );
        let lines = lines(&report);
        assert!(lines[3].ends_with("unknown -") && lines[4].ends_with("idle -"), "{lines:?}");
    }

    fn canary_report(period: Period) -> Report {
        let failures = json!([{"Reason": "http_500", "Count": 25}]);
        let summary = json!({"Seconds": 900, "Rows": [
            {"Source": "a\u{1b}[2J", "Destination": "api", "CountedBy": "destination",
             "Requests": 9, "Rate": 0.01},
            {"Source": "batch", "Destination": "api", "Status": "ok", "OpenConnections": 3},
            {"Source": "web", "Destination": "api", "Upstream": "api", "Subset": "v2", "Route": "2",
             "Protocol": "http", "Status": "failing", "Requests": 500, "Errors": 25, "Rate": 0.6,
             "P50Ms": 2.0, "P99Ms": 120.0, "Failures": failures,
             "Recent": {"Requests": 60, "Errors": 6, "Rate": 1.0, "Failures": failures}},
        ]});
        let scope = Scope { service: Some("api"), datacenter: None };
        Report::new(serde_json::from_value(summary).unwrap(), scope, period, false)
    }

    #[test]
    fn totals_start_with_the_failing_caller_subset_and_route() {
        let lines = lines(&canary_report(Period::Total));
        assert!(lines[0].ends_with("UTC: totals of the last 15 min"), "{lines:?}");
        let expected = [
            "SOURCE DESTINATION SUBSET ROUTE REQUESTS ERRORS RATE ERROR% P50 P99 OPEN \
             STATUS FAILURE",
            "web api v2 2 500 25 0.6/s 5.0% 2.0ms 120ms - failing http_500",
            "batch api - - 0 0 0/s - - - 3 ok -",
            r"a\u{1b}[2J api - unknown* 9 0 <0.1/s 0% - - 0 idle -",
            "",
            "unknown*: counted by the destination. Each retry counts as a request.",
            CONNECTIONS_NOTE,
        ];
        assert_eq!(lines[2..], expected);
    }

    #[test]
    fn live_table_shows_the_last_minute_and_keeps_idle_rows() {
        let lines = lines(&canary_report(Period::LastMinute));
        assert!(lines[0].ends_with("UTC: last minute"), "{lines:?}");
        assert_eq!(lines[3], "web api v2 2 1.0/s 10.0% - - - failing http_500");
        assert!(lines[5].ends_with("unknown* 0/s - - - 0 idle -"), "{lines:?}");
    }

    #[test]
    fn backend_outside_the_mesh_gets_a_row_and_a_note() {
        let row = json!({"Source": "edge", "Destination": "old.shop.svc", "IsOutsideMesh": true});
        let summary = serde_json::from_value(json!({"Rows": [row]})).unwrap();
        let lines = lines(&Report::new(summary, Scope::default(), Period::Total, false));
        assert!(lines[3].starts_with("edge old.shop.svc "), "{lines:?}");
        assert!(lines[5].contains("outside the mesh"), "{lines:?}");
    }

    #[test]
    fn plaintext_row_marks_the_inferred_name() {
        let summary = json!({"Rows": [
            {"Source": "web", "Destination": "db", "IsPlaintext": true},
            {"Source": "a/job", "Destination": "db", "IsPlaintext": true, "CountedBy": "destination"},
        ]});
        let summary = serde_json::from_value(summary).unwrap();
        let lines = lines(&Report::new(summary, Scope::default(), Period::Total, false));
        let starts = ["web ~db - plaintext ", "~a/job db - plaintext ", "", "~NAME", "NAMESPACE/"];
        assert_eq!(lines.len(), 3 + starts.len());
        assert!(
            lines[3..].iter().zip(starts).all(|(it, start)| it.starts_with(start)),
            "{lines:?}"
        );
    }

    #[test]
    fn gateway_follows_the_destination() {
        let summary = json!({"Rows": [
            {"Source": "web", "Destination": "db", "Gateway": "egress"},
            {"Source": "web", "Destination": "api", "DestinationDatacenter": "dc2",
             "Gateway": "border"},
        ]});
        let summary = serde_json::from_value(summary).unwrap();
        let lines = lines(&Report::new(summary, Scope::default(), Period::Total, false));
        assert!(lines[3].starts_with("web db via egress - "), "{lines:?}");
        assert!(lines[4].starts_with("web api@dc2 via border - "), "{lines:?}");
    }

    #[test]
    fn remote_services_show_their_datacenter_and_the_command_for_the_other_side() {
        let summary = json!({"Rows": [
            {"Source": "web", "Destination": "api", "Route": "default"},
            {"Source": "web", "Destination": "spare", "DestinationDatacenter": "dc2",
             "Upstream": "api", "Route": "default"},
            {"Source": "web", "SourceDatacenter": "dc2", "Destination": "api",
             "CountedBy": "destination"},
        ]});
        let mut summary: TrafficSummary = serde_json::from_value(summary).unwrap();
        let scope = Scope { service: Some("api"), datacenter: Some("dc1") };
        let report = Report::new(summary.clone(), scope, Period::Total, false);
        let lines = lines(&report);
        assert!(lines[0].starts_with("Traffic of api in dc1 at "), "{lines:?}");
        assert!(lines[3].starts_with("web api - default 0 "), "{lines:?}");
        assert!(lines[4].starts_with("web spare@dc2 - default via api 0 "), "{lines:?}");
        assert!(lines[5].starts_with("web@dc2 api - unknown* 0 "), "{lines:?}");
        assert!(lines[7].ends_with("run: lictor top -datacenter dc2"), "{lines:?}");

        let rows = serde_json::to_value(&report.rows).unwrap();
        assert_eq!(rows[0].get("DestinationDatacenter"), None);
        assert_eq!(rows[1]["DestinationDatacenter"], "dc2");
        assert_eq!(rows[2]["SourceDatacenter"], "dc2");

        summary.rows[2].source_datacenter = "dc3".to_owned();
        let note = describe_other_datacenters(&summary.rows).unwrap();
        assert!(note.contains("(dc2, dc3)"), "{note}");
    }

    #[test]
    fn empty_report_gives_the_possible_causes() {
        let summary = TrafficSummary { seconds: 40, ..TrafficSummary::default() };
        let [whole, partial] = [false, true]
            .map(|it| lines(&Report::new(summary.clone(), Scope::default(), Period::Total, it)));
        assert!(whole[2].starts_with("No traffic in the last 40 s. No registered"), "{whole:?}");
        assert_eq!(partial[2], "No traffic is visible.");
        assert!(partial[3].starts_with("ACLs may hide rows."), "{partial:?}");
    }

    #[test]
    fn unknown_service_gets_qualified_or_similar_names() {
        let services = ["api.prod", "api.prod-sidecar-proxy", "api.staging", "billing"];
        assert_eq!(describe_unknown_service("Billing", &services), None);
        for (name, advice) in [
            ("api", "Did you mean api.prod or api.staging?"),
            ("biling", "Did you mean billing?"),
            ("mailer", "lists the services."),
        ] {
            let note = describe_unknown_service(name, &services).unwrap();
            assert!(note.ends_with(advice), "{note}");
        }
    }
}
