//! The step of `lictor explain` that reports the calls that the sidecars have counted.

mod advice;

use std::cmp::Reverse;

use lictor_api::{
    failure::Class,
    traffic::{ABANDONED_REASON, NO_RESPONSE_REASON},
    types::traffic::{
        CountedBy, FailureCount, SilentProxy, TrafficProtocol, TrafficRow, TrafficStatus,
        TrafficSummary,
    },
};

use self::advice::{failure_finding, has_envoy_destination, is_authorizer_down};
use super::{
    facts::{CatalogEntries, ExplainFacts},
    rows::{
        Relevance, destination_rows, is_continuing, is_retired, needs_confirmation, relevance,
        source_rows,
    },
};
use crate::diagnosis::{
    Finding, Verdict, shell_quote,
    traffic::{
        TRAFFIC, describe_errors, describe_idle_failure, describe_path, format_seconds,
        is_application_error, last_failure_age, unchecked_finding,
    },
};

/// The subject of the finding that the source does not report its calls.
pub(super) const COVERAGE: &str = "coverage";
const MAX_LISTED_ROWS: usize = 5;
const RETRY_ADVICE: &str = "send the call again, and repeat this command";

pub(super) fn traffic_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let Ok(Some(traffic)) = &facts.traffic else {
        return Vec::from_iter(unchecked_finding(&facts.traffic));
    };
    let mut rows = Vec::from_iter(source_rows(facts));
    rows.sort_by_key(|row| Reverse(row.recent.errors));
    let mut findings = Vec::from_iter(rows.iter().filter_map(|row| row_finding(facts, row)));
    findings.sort_by_key(|finding| Reverse(finding.verdict));
    if let Some(next) = findings.get(MAX_LISTED_ROWS).map(|finding| finding.verdict) {
        let more = findings.drain(MAX_LISTED_ROWS..).count();
        let text = format!("{more} more routes or subsets have failed calls");
        let mend = format!("lictor top {} lists them", shell_quote(&facts.destination.name));
        findings.push(Finding::new(next, TRAFFIC, text, mend));
    }
    if rows.iter().all(|row| row.status == TrafficStatus::Idle) {
        findings.extend(other_callers_finding(facts));
    }
    let totals = describe_totals(facts, &traffic.value, &rows);
    findings.extend(silent_proxies_finding(facts, &traffic.value, &rows, &totals));
    findings.extend(envoy_source_finding(facts));
    if rows.is_empty() && traffic.is_filtered {
        let text = "no calls are visible, and calls of unreadable services are not checked";
        let mend = "pass a token with 'service:read' on all services";
        findings.push(Finding::new(Verdict::Warning, TRAFFIC, text, mend));
    }
    if findings.iter().all(|finding| finding.verdict == Verdict::Ok) {
        findings.insert(0, Finding::ok(TRAFFIC, totals));
    }
    findings
}

fn describe_totals(facts: &ExplainFacts, summary: &TrafficSummary, rows: &[&TrafficRow]) -> String {
    let sum = |count: fn(&TrafficRow) -> u64| rows.iter().map(|row| count(row)).sum::<u64>();
    let (requests, errors) = (sum(|row| row.total.requests), sum(|row| row.total.errors));
    let (source, period) = (&facts.source.name, format_seconds(summary.seconds));
    let route = if facts.has_request { " on this route" } else { "" };
    let open = match sum(|row| row.open_connections) {
        0 => String::new(),
        count => format!("; open connections: {count}"),
    };
    match requests {
        0 => format!("no calls from {source}{route} were counted in the last {period}{open}"),
        // Some protocols have no responses, so a connection without a failure proves less.
        _ if rows.iter().all(|row| row.protocol == TrafficProtocol::Tcp) => format!(
            "{errors} of {requests} connections from {source} failed in the last {period}{open}"
        ),
        _ => format!(
            "{} of {requests} calls from {source}{route} succeeded in the last {period}{open}",
            requests.saturating_sub(errors)
        ),
    }
}

fn row_finding(facts: &ExplainFacts, row: &TrafficRow) -> Option<Finding> {
    match row.status {
        TrafficStatus::Ok if row.is_plaintext => {
            let text =
                format!("calls {} bypassed the intentions in the last minute", describe_path(row));
            Some(Finding::new(Verdict::Warning, TRAFFIC, text, "see docs/kubernetes/adopt.md"))
        }
        TrafficStatus::Ok => None,
        TrafficStatus::Idle => idle_row_finding(facts, row),
        TrafficStatus::Recovered => {
            let (path, age) = (describe_path(row), last_failure_age(row));
            let text = format!("calls {path} have recovered; the last failure was {age} ago");
            Some(Finding::ok(TRAFFIC, text))
        }
        TrafficStatus::Denied | TrafficStatus::Failing => Some(failing_row_finding(facts, row)),
    }
}

fn idle_row_finding(facts: &ExplainFacts, row: &TrafficRow) -> Option<Finding> {
    let is_other_request = |failure: &FailureCount| {
        facts.has_request && relevance(facts, row, &failure.reason) == Relevance::SomeRequests
    };
    let is_relevant = !is_retired(facts, row) && !row.total.failures.iter().all(is_other_request);
    (row.has_last_call_failed && is_relevant)
        .then(|| Finding::new(Verdict::Warning, TRAFFIC, describe_idle_failure(row), RETRY_ADVICE))
}

fn failing_row_finding(facts: &ExplainFacts, row: &TrafficRow) -> Finding {
    let failures = &row.recent.failures;
    let with = |wanted: Relevance| {
        Vec::from_iter(failures.iter().filter(|it| relevance(facts, row, &it.reason) == wanted))
    };
    let current = with(Relevance::Current);
    // The servers' threshold of 1% applies to the failures that remain.
    let count: u64 = current.iter().map(|failure| failure.count).sum();
    let is_failing = count > 0 && count.saturating_mul(100) >= row.recent.requests;
    let continuing = failures.iter().find(|failure| {
        needs_confirmation(facts, row, &failure.reason)
            && is_continuing(facts, row, &failure.reason)
    });
    if let Some(failure) = current.first().copied().filter(|_| is_failing).or(continuing) {
        return failure_finding(facts, row, Some(failure), Verdict::Broken, "");
    }
    if let Some(&failure) = with(Relevance::Outdated).first() {
        let (errors, age) = (describe_errors(row, Some(failure)), last_failure_age(row));
        let last = if row.has_last_call_failed { "call failed" } else { "failure was" };
        let text = format!(
            "{errors}; the last {last} {age} ago, and the current configuration does not cause this"
        );
        return Finding::new(Verdict::Warning, TRAFFIC, text, RETRY_ADVICE);
    }
    let Some(&denial) = with(Relevance::SomeRequests).first() else {
        return failure_finding(facts, row, failures.first(), Verdict::Broken, "");
    };
    let errors = describe_errors(row, Some(denial));
    if facts.has_request {
        return Finding::ok(TRAFFIC, format!("{errors}; the permissions allow this request"));
    }
    let mend = "find the denying permission with -path, -method and -header";
    Finding::new(Verdict::Warning, TRAFFIC, errors, mend)
}

/// Reports a destination that fails for all of its other callers.
fn other_callers_finding(facts: &ExplainFacts) -> Option<Finding> {
    let mut rows = Vec::from_iter(destination_rows(facts).filter(|row| {
        let is_caller_problem =
            row.status >= TrafficStatus::Denied && shared_failure_verdict(facts, row).is_none();
        row.recent.requests > 0 && !is_caller_problem && !is_retired(facts, row)
    }));
    if !rows.iter().all(|row| is_down(row)) {
        return None;
    }
    rows.sort_by_key(|row| Reverse((shared_failure_verdict(facts, row), row.recent.errors)));
    let row = *rows.first()?;
    let source = &facts.source.name;
    let context = format!("{source} made no recent calls, but the calls of other services fail: ");
    let verdict = shared_failure_verdict(facts, row)?;
    Some(failure_finding(facts, row, row.recent.failures.first(), verdict, &context))
}

/// Returns `None` if the most common failure of `row` says nothing about other callers. It is only
/// a warning if the caller's network or request could be the cause.
fn shared_failure_verdict(facts: &ExplainFacts, row: &TrafficRow) -> Option<Verdict> {
    let reason = row.recent.failures.first()?.reason.as_str();
    match Class::parse(reason) {
        Some(Class::DialFailed | Class::UpstreamReset | Class::ExternalFailed) => {
            Some(Verdict::Broken)
        }
        Some(Class::Denied | Class::ExternalDenied) if is_authorizer_down(facts, row) => {
            Some(Verdict::Broken)
        }
        // Envoy denies a TCP caller in the handshake.
        Some(Class::HandshakeFailed) if has_envoy_destination(facts, row) => None,
        Some(
            Class::ExternalDenied
            | Class::ConnectFailed
            | Class::HandshakeFailed
            | Class::RequestTimeout,
        ) => Some(Verdict::Warning),
        _ => (matches!(reason, ABANDONED_REASON | NO_RESPONSE_REASON)
            || is_application_error(reason))
        .then_some(Verdict::Warning),
    }
}

/// Returns whether all calls fail now. The last minute may include successes before the outage.
fn is_down(row: &TrafficRow) -> bool {
    let last_failure = row.seconds_since_failure.unwrap_or_default();
    let has_no_late_success =
        row.seconds_since_success.is_none_or(|age| age > last_failure.saturating_add(1));
    row.status >= TrafficStatus::Denied
        && row.has_last_call_failed
        && (has_no_late_success || row.recent.error_share() >= 0.5)
}

/// This is not a warning, because the user has nothing to fix.
fn envoy_source_finding(facts: &ExplainFacts) -> Option<Finding> {
    let source = &facts.source.name;
    let text = format!("Envoy does not report traffic, so calls from {source} may be missing");
    (!facts.source.envoys.is_empty()).then(|| Finding::ok(COVERAGE, text))
}

/// Warns that calls may be missing from the counts. The destination's proxies matter only if the
/// source's proxies have counted nothing.
fn silent_proxies_finding(
    facts: &ExplainFacts,
    summary: &TrafficSummary,
    rows: &[&TrafficRow],
    totals: &str,
) -> Option<Finding> {
    let is_counted = rows.iter().any(|row| row.counted_by == CountedBy::Source);
    let silent = Vec::from_iter(summary.coverage.silent_proxies.iter().filter(|proxy| {
        let is_silent_in = |entries: &CatalogEntries| {
            proxy.service.eq_ignore_ascii_case(&entries.name)
                && !entries.envoys.contains(&proxy.node, &proxy.proxy_id)
        };
        is_silent_in(&facts.source) || (!is_counted && is_silent_in(&facts.destination))
    }));
    let SilentProxy { node, proxy_id, .. } = silent.first()?;
    let proxies = match silent.len() {
        1 => format!("the proxy {proxy_id} on {node} does"),
        count => format!("{count} proxies, including {proxy_id} on {node}, do"),
    };
    let text = format!("{proxies} not report traffic, so failures may be missing; {totals}");
    let mend = "check that the proxy is a current lictor sidecar, and is connected to its agent";
    Some(Finding::new(Verdict::Warning, TRAFFIC, text, mend))
}
