//! The checks of `lictor doctor` for failing calls and for targets without instances.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use lictor_api::{
    list::join_first,
    peer_name,
    types::traffic::{
        EmptyTarget, OVERFLOW_NAME, TrafficProtocol, TrafficRow, TrafficStatus, TrafficSummary,
        is_unidentified_caller,
    },
};

use crate::diagnosis::{
    FetchError, Finding, Verdict, one_line, shell_quote,
    traffic::{
        Evidence, TRAFFIC, describe_errors, describe_idle_failure, describe_path, describe_route,
        describe_subset, dialed_service, explained_name, unchecked_finding, visible,
    },
};

/// Maximum number of findings for each kind of problem.
const MAX_LISTED: usize = 5;

/// Empty targets come first, because they cause failing calls.
pub(super) fn findings(
    traffic: &Evidence<TrafficSummary>,
    empty_targets: &Evidence<Vec<EmptyTarget>>,
) -> Vec<Finding> {
    let summary = visible(traffic);
    let rows = summary.map(|summary| summary.rows.as_slice()).unwrap_or_default();
    let targets = visible(empty_targets).into_iter().flatten();
    let targets = targets.map(|target| empty_target_finding(target, rows)).collect();
    let mut findings = limit(targets, "targets have no healthy instance");
    let failing = destination_findings(rows, TrafficStatus::Failing, Verdict::Broken);
    findings.extend(limit(failing, "services have failing calls"));
    let denied = destination_findings(rows, TrafficStatus::Denied, Verdict::Warning);
    findings.extend(limit(denied, "services deny calls"));
    findings.extend(plaintext_finding(rows));
    findings.extend(idle_failure_finding(rows));
    findings.extend(missing_evidence(traffic).or_else(|| missing_evidence(empty_targets)));
    if findings.is_empty() {
        findings.extend(summary.map(totals_finding));
    }
    findings.extend(uncounted_requests_finding(rows));
    findings
}

/// Names the services whose failed requests would not show, because their protocol is TCP. That is
/// a valid choice, so it is no warning.
fn uncounted_requests_finding(rows: &[TrafficRow]) -> Option<Finding> {
    let is_counted = |row: &TrafficRow| {
        let mut http = rows.iter().filter(|other| other.protocol == TrafficProtocol::Http);
        http.any(|other| other.source == row.source && other.destination == row.destination)
    };
    let carrying = rows.iter().filter(|row| row.carries_http && row.status != TrafficStatus::Idle);
    let services = BTreeSet::from_iter(carrying.filter(|row| !is_counted(row)).map(dialed_service));
    let text = format!(
        "the connections to {} carry HTTP, but their requests and errors are not counted; add \
         `appProtocol: http` to the port of the Kubernetes Service, or `Protocol = \"http\"` to the \
         service-defaults (grpc for gRPC)",
        join_first(&services, MAX_LISTED)
    );
    (!services.is_empty()).then(|| Finding::ok(TRAFFIC, text))
}

fn missing_evidence<T>(evidence: &Evidence<T>) -> Option<Finding> {
    if !matches!(evidence, Ok(Some(visible)) if visible.is_filtered) {
        return unchecked_finding(evidence);
    }
    let missing = FetchError::Permission("'service:read' on every service".to_owned());
    let text = format!("some traffic is not checked: {missing}");
    Some(Finding::new(Verdict::Unknown, TRAFFIC, text, Finding::unknown(TRAFFIC, &missing).mend))
}

/// Keeps the most severe findings, and counts the others.
fn limit(mut findings: Vec<Finding>, problem: &str) -> Vec<Finding> {
    findings.sort_by_key(|finding| Reverse(finding.verdict));
    if let Some(next) = findings.get(MAX_LISTED).map(|finding| finding.verdict) {
        let more = findings.drain(MAX_LISTED..).count();
        let mend = "lictor top and the web UI show all services";
        findings.push(Finding::new(next, TRAFFIC, format!("{more} more {problem}"), mend));
    }
    findings
}

fn empty_target_finding(target: &EmptyTarget, rows: &[TrafficRow]) -> Finding {
    let EmptyTarget { upstream, service, subset, percent, service_instances, .. } = target;
    let name = describe_subset(service, subset);
    let route = describe_route(&target.route);
    let name = match (target.datacenter.as_str(), peer_name::of_location(&target.datacenter)) {
        ("", _) => name,
        (_, Some(peer)) => format!("{name} in peer {peer}"),
        (datacenter, None) => format!("{name} in datacenter {datacenter}"),
    };
    let share = format!("{route} of {upstream} sends {percent} % to {name}");
    if !subset.is_empty() && target.matching_instances == 0 && *service_instances > 0 {
        let text = format!(
            "{share}, but its filter matches 0 of {service_instances} instances: {}",
            one_line(&target.filter)
        );
        let mend = format!(
            "correct the filter, or start a matching instance: lictor config read -kind \
             service-resolver -name {}",
            shell_quote(service)
        );
        return Finding::new(Verdict::Broken, TRAFFIC, text, mend);
    }
    let is_failing = rows.iter().any(|row| {
        row.status == TrafficStatus::Failing
            && row.destination.eq_ignore_ascii_case(service)
            && row.destination_datacenter.eq_ignore_ascii_case(&target.datacenter)
            && row.subset == *subset
    });
    let verdict = if is_failing { Verdict::Broken } else { Verdict::Warning };
    let text = format!("{share}, which has no healthy instance");
    if !target.problem.is_empty() {
        let mend = format!("run lictor explain SOURCE {} for the fix", shell_quote(upstream));
        return Finding::new(verdict, TRAFFIC, format!("{text}; {}", target.problem), mend);
    }
    let mend = format!("start a healthy instance of {name} with a sidecar, or change the route");
    Finding::new(verdict, TRAFFIC, text, mend)
}

/// Returns one finding for each destination that has rows with `status`, most errors first.
fn destination_findings(
    rows: &[TrafficRow],
    status: TrafficStatus,
    verdict: Verdict,
) -> Vec<Finding> {
    let mut by_destination: BTreeMap<(&str, &str), Vec<&TrafficRow>> = BTreeMap::new();
    for row in rows.iter().filter(|row| row.status == status) {
        let destination = (row.destination.as_str(), row.destination_datacenter.as_str());
        by_destination.entry(destination).or_default().push(row);
    }
    let mut groups = Vec::from_iter(by_destination.into_values());
    groups.sort_by_key(|group| Reverse(group.iter().map(|row| row.recent.errors).sum::<u64>()));
    let findings = groups.iter().filter_map(|group| {
        let worst = group.iter().max_by_key(|row| row.recent.errors)?;
        let text = describe_errors(worst, worst.recent.failures.first());
        Some(Finding::new(verdict, TRAFFIC, with_others(text, group.len()), next_step(worst)))
    });
    findings.collect()
}

fn plaintext_finding(rows: &[TrafficRow]) -> Option<Finding> {
    let has_successes =
        |row: &&TrafficRow| row.recent.requests > row.recent.errors || row.open_connections > 0;
    let rows = Vec::from_iter(rows.iter().filter(|row| row.is_plaintext).filter(has_successes));
    let text = format!(
        "calls {} bypassed the intentions in the last minute",
        describe_path(rows.first()?)
    );
    let mend = "run lictor top and lictor intention suggest; see docs/kubernetes/adopt.md";
    Some(Finding::new(Verdict::Warning, TRAFFIC, with_others(text, rows.len()), mend))
}

/// Warns about callers such as periodic jobs, whose failures are older than a minute.
fn idle_failure_finding(rows: &[TrafficRow]) -> Option<Finding> {
    let is_failed =
        |row: &&TrafficRow| row.status == TrafficStatus::Idle && row.has_last_call_failed;
    let failed = Vec::from_iter(rows.iter().filter(is_failed));
    let newest = failed.iter().min_by_key(|row| row.seconds_since_failure)?;
    let text = with_others(describe_idle_failure(newest), failed.len());
    Some(Finding::new(Verdict::Warning, TRAFFIC, text, next_step(newest)))
}

fn with_others(text: String, rows: usize) -> String {
    match rows {
        0 | 1 => text,
        _ => format!("{text}; other affected callers, routes or subsets: {}", rows - 1),
    }
}

/// A redirect to another service is explained by the dialed name alone.
fn is_dialed_remotely(row: &TrafficRow) -> bool {
    !row.destination_datacenter.is_empty() && dialed_service(row) == row.destination
}

fn next_step(row: &TrafficRow) -> String {
    if row.involves(OVERFLOW_NAME) {
        return "run lictor top".to_owned();
    }
    if is_unidentified_caller(&row.source) {
        return "to allow this caller, give it a sidecar, its own ServiceAccount and an intention"
            .to_owned();
    }
    // Only the caller's datacenter knows its sidecars and upstreams.
    let locations = [&row.source_datacenter, &row.destination_datacenter];
    let flag = match row.source_datacenter.as_str() {
        _ if locations.iter().any(|it| peer_name::of_location(it).is_some()) => String::new(),
        "" if is_dialed_remotely(row) => {
            format!("-upstream-datacenter {} ", shell_quote(&row.destination_datacenter))
        }
        "" => String::new(),
        datacenter => format!("-datacenter {} ", shell_quote(datacenter)),
    };
    let location = if is_dialed_remotely(row) { row.destination_datacenter.as_str() } else { "" };
    format!(
        "run lictor top {}, and lictor explain {flag}{} {}",
        shell_quote(&row.destination),
        shell_quote(&explained_name(&row.source, &row.source_datacenter)),
        shell_quote(&explained_name(dialed_service(row), location))
    )
}

fn totals_finding(summary: &TrafficSummary) -> Finding {
    let requests: u64 = summary.rows.iter().map(|row| row.recent.requests).sum();
    let errors: u64 = summary.rows.iter().map(|row| row.recent.errors).sum();
    let mut text = match requests {
        0 => "no mesh calls were counted in the last minute".to_owned(),
        _ => format!("{errors} of {requests} mesh calls failed in the last minute"),
    };
    let silent = &summary.coverage.silent_proxies;
    if let Some(first) = silent.first() {
        let (count, all) = (silent.len(), silent.len() + summary.coverage.reporting_proxies);
        text = format!(
            "{text}; {count} of {all} proxies do not report, including {} on {}",
            first.proxy_id, first.node
        );
    }
    Finding::ok(TRAFFIC, text)
}
