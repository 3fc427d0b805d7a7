//! The steps of `lictor explain` for targets in other datacenters.

use std::{collections::BTreeSet, iter};

use lictor_api::{
    peer_name,
    types::{
        explain::{ExplainedSplit, ExplainedTarget},
        traffic::TrafficStatus,
    },
};

use super::{
    catalog::{describe_instances, sidecar_health_finding},
    facts::{CatalogEntries, ExplainFacts, MAX_REMOTE_CALLS},
    routing::{all_splits, failure_verdict, is_explained_datacenter, target_name},
    rows::is_source_row,
};
use crate::diagnosis::{FetchError, Finding, Verdict, shell_quote, traffic::dialed_service};

/// Subject of failing calls through an upstream other than the explained one.
pub(super) const OTHER_CALLS: &str = "other calls";

/// Reports the instances and sidecars of the primary and the active targets in other datacenters.
pub(super) fn instance_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let Some(explanation) = facts.explanation() else { return Vec::new() };
    let on_failure = failure_verdict(explanation);
    let mut findings = Vec::new();
    for split in all_splits(explanation) {
        for target in split.targets.first().into_iter().chain(split.active()) {
            let Some(remote) = facts.remote_target(split, target) else { continue };
            if remote.entries.is_external(iter::once(target)) {
                continue;
            }
            let limit = if target.healthy == Some(0) { on_failure } else { Verdict::Warning };
            for finding in catalog_findings(facts, &remote.entries) {
                let finding = Finding { verdict: finding.verdict.min(limit), ..finding };
                push_once(&mut findings, in_datacenter(finding, &target.datacenter));
            }
        }
    }
    findings
}

/// Warns about the failover targets in other datacenters that cannot take over.
pub(super) fn failover_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for split in facts.explanation().into_iter().flat_map(all_splits) {
        for (index, target) in split.targets.iter().enumerate().skip(1) {
            if index != split.active_target
                && let Some(finding) = failover_finding(facts, split, target)
            {
                push_once(&mut findings, finding);
            }
        }
    }
    findings
}

/// Names the datacenters in which the source also calls the destination, by other upstreams.
pub(super) fn other_upstream_findings(facts: &ExplainFacts) -> Vec<Finding> {
    // The rows of other routes do not indicate another upstream.
    let rows = facts.traffic_rows().iter().filter(|row| {
        !facts.has_request && is_source_row(facts, row) && facts.is_destination(dialed_service(row))
    });
    let called = rows.clone().map(|row| row.destination_datacenter.as_str());
    let mut names = BTreeSet::from_iter(facts.upstream_datacenters().chain(called));
    names.retain(|name| !name.is_empty() && !is_explained_datacenter(facts, name));
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    let findings = names.into_iter().take(MAX_REMOTE_CALLS).map(|name| {
        let fails = rows.clone().any(|row| {
            row.destination_datacenter == name
                && matches!(row.status, TrafficStatus::Failing | TrafficStatus::Denied)
        });
        if let Some(peer) = lictor_api::peer_name::of_location(name) {
            return peer_upstream_finding(facts, peer, fails);
        }
        if fails && facts.upstream.is_plain() {
            let text = format!("calls from {source} to {destination} in datacenter {name} fail");
            let mend = format!("add -upstream-datacenter {} to see why", shell_quote(name));
            return Finding::new(Verdict::Warning, OTHER_CALLS, text, mend);
        }
        let text = format!(
            "{source} also calls {destination} in datacenter {name}; -upstream-datacenter {} \
             checks those calls",
            shell_quote(name)
        );
        Finding::ok("datacenter", text)
    });
    findings.collect()
}

/// Reports why a target's datacenter has given no decision. Returns `None` if that datacenter has a
/// problem, which other steps report.
pub(super) fn missing_decision_finding(
    facts: &ExplainFacts,
    split: &ExplainedSplit,
    target: &ExplainedTarget,
) -> Option<Finding> {
    if !target.problem.is_empty() {
        return None;
    }
    let finding = match facts.remote_target(split, target) {
        Some(remote) => unknown("intention", remote.inbound.as_ref().err()?),
        None => {
            let text = format!("the limit is {MAX_REMOTE_CALLS} targets in other datacenters");
            let mend = "select one route with -path, -method and -header";
            Finding::new(Verdict::Warning, "intention", text, mend)
        }
    };
    let (name, cause) = (target_name(target), &finding.text);
    let text = format!("the intentions of {name} are not checked: {cause}");
    Some(Finding::new(finding.verdict, finding.subject, text, finding.mend))
}

/// Adds the datacenter to a finding and to its fix. An empty name means the local datacenter.
pub(super) fn in_datacenter(finding: Finding, datacenter: &str) -> Finding {
    if datacenter.is_empty() {
        return finding;
    }
    let Finding { subject, verdict, text, mend } = finding;
    let mend = if mend.is_empty() { mend } else { format!("in datacenter {datacenter}, {mend}") };
    Finding::new(verdict, subject, format!("in datacenter {datacenter}, {text}"), mend)
}

fn failover_finding(
    facts: &ExplainFacts,
    split: &ExplainedSplit,
    target: &ExplainedTarget,
) -> Option<Finding> {
    let name = target_name(target);
    let warning = |text: String, mend: &str| Finding::new(Verdict::Warning, "failover", text, mend);
    if !target.problem.is_empty() {
        let state = if target.healthy == Some(0) { "cannot take over" } else { "may be outdated" };
        let text = format!("the failover target {name} {state}: {}", target.problem);
        return Some(warning(text, &target.fix));
    }
    if target.is_local() || target.healthy != Some(0) {
        return None;
    }
    let text = format!("the failover target {name} has no healthy instance");
    let remote = facts.remote_target(split, target);
    let findings = remote.map(|it| catalog_findings(facts, &it.entries)).unwrap_or_default();
    Some(match findings.into_iter().find(|finding| finding.verdict == Verdict::Broken) {
        Some(cause) => {
            let text = format!("{text}: {}", cause.text);
            warning(text, &in_datacenter(cause, &target.datacenter).mend)
        }
        None => warning(text, "start a matching instance there, or remove the target"),
    })
}

fn catalog_findings(facts: &ExplainFacts, entries: &CatalogEntries) -> Vec<Finding> {
    let CatalogEntries { name, instances, endpoints, .. } = entries;
    match (instances, endpoints) {
        (Err(missing), _) | (_, Err(missing)) => {
            let finding = unknown("destination", missing);
            let text = format!("the instances of {name} are not checked: {}", finding.text);
            vec![Finding::new(finding.verdict, finding.subject, text, finding.mend)]
        }
        (Ok(instances), Ok(endpoints)) if instances.is_empty() && endpoints.is_empty() => {
            let text = format!("no service {name} is registered");
            let mend = "register it with a sidecar, or correct the name of the target";
            vec![Finding::new(Verdict::Broken, "destination", text, mend)]
        }
        (Ok(instances), Ok(_)) => vec![
            Finding::ok("destination", describe_instances(name, instances)),
            sidecar_health_finding(facts, entries),
        ],
    }
}

/// Like [`Finding::unknown`], for a request to another datacenter.
fn unknown(subject: &'static str, missing: &FetchError) -> Finding {
    let (text, mend) = match missing {
        FetchError::UnknownToken => {
            ("the token is not valid there", "pass a global token with -token or CONSUL_HTTP_TOKEN")
        }
        FetchError::Rejected(text) | FetchError::NoResponse(text) => {
            (text.as_str(), "run lictor doctor on one of its servers")
        }
        _ => return Finding::unknown(subject, missing),
    };
    Finding::new(Verdict::Unknown, subject, text, mend)
}

/// Several routes can share a target.
pub(super) fn push_once(findings: &mut Vec<Finding>, finding: Finding) {
    if !findings.contains(&finding) {
        findings.push(finding);
    }
}

/// Reports that the source also calls the destination's namesake in `peer`.
fn peer_upstream_finding(facts: &ExplainFacts, peer: &str, fails: bool) -> Finding {
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    let name = peer_name::join(peer, destination);
    let command = format!("lictor explain {} {}", shell_quote(source), shell_quote(&name));
    if fails && facts.upstream.is_plain() {
        let text = format!("calls from {source} to {destination} in peer {peer} fail");
        return Finding::new(Verdict::Warning, OTHER_CALLS, text, command);
    }
    Finding::ok("peer", format!("{source} also calls {destination} in peer {peer}; see {command}"))
}
