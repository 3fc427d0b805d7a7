//! Evaluates the data that `lictor explain` gathered. This module does no I/O, so tests need no
//! agent.

use lictor_api::{
    error::NO_DATACENTER,
    types::config_entry::{
        MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER,
        unapplied::UnappliedEntry,
    },
};

use super::{
    authorization, catalog, connection, envoy,
    facts::ExplainFacts,
    gateway::{self, LISTENER},
    hops, naming, peers, pods, proxies,
    rebuild::rebuild_finding,
    remote,
    replication::replication_finding,
    routing::{self, DestinationShare},
    service_backend, traffic,
};
use crate::diagnosis::{
    DiagnosisReport, FetchError, Finding, Verdict,
    envoy::ENVOY,
    gateway::GATEWAY,
    proxies::{PROXY, UNANSWERED},
    repeats_missing_link,
    traffic::TRAFFIC,
    unapplied_findings,
};

/// A failure of these steps can leave other calls working.
const PARTIAL_FAILURE_SUBJECTS: [&str; 3] = [TRAFFIC, "route", "failover"];
/// After a warning of these steps, the summary does not claim that calls succeed.
const DOUBT_SUBJECTS: [&str; 8] =
    [TRAFFIC, PROXY, "last failure", "caller", GATEWAY, "failover", ENVOY, remote::OTHER_CALLS];

/// Returns a finding for each step from source to destination. Stops early if a failure makes the
/// later steps meaningless.
pub(super) fn evaluate_facts(facts: &ExplainFacts) -> Vec<Finding> {
    let mut findings: Vec<Finding> = server_outage_finding(facts).into_iter().collect();
    if !findings.is_empty() && facts.destination.endpoints.is_err() {
        return findings;
    }
    if let Some(reason) = &facts.rebuild_wait {
        return vec![rebuild_finding(reason)];
    }
    if let Some(finding) = replication_finding(facts) {
        // Without a copy of the entries, the later steps would describe only the defaults.
        let is_final = finding.verdict != Verdict::Warning;
        findings.push(finding);
        if is_final {
            return findings;
        }
    }
    findings.extend(naming::short_destination_finding(facts));
    if let Some(wildcard) = naming::wildcard_finding(facts) {
        findings.push(wildcard);
        findings.extend(authorization::authorization_findings(facts));
        return findings;
    }
    if let Some(plaintext) = pods::caller_without_sidecar_finding(facts) {
        findings.push(plaintext);
        return findings;
    }
    // List the problems that proxies reported first, before problems that are only inferred from
    // the configuration.
    findings.extend(envoy::envoy_findings(facts));
    findings.extend(proxies::proxy_findings(facts));
    findings.extend(connection::connection_failure_findings(facts));
    if let Some(kind) = facts.gateway_kind() {
        findings.extend(gateway::gateway_findings(facts, kind));
        if gateway::misses_destination(facts) {
            return findings;
        }
    } else if let Some(source) = peers::source_finding(facts) {
        findings.push(source);
    } else {
        findings.push(catalog::source_service_finding(facts));
        findings.extend(catalog::source_sidecar_finding(facts));
        let upstream = pods::unknown_upstream_finding(facts);
        findings.extend(upstream.or_else(|| catalog::upstream_finding(facts)));
        findings.extend(remote::other_upstream_findings(facts));
    }
    findings.extend(path_findings(facts));
    pods::bypass_denials(facts, &mut findings);
    proxies::doubt_denials(facts, &mut findings);
    findings.extend(traffic::traffic_findings(facts));
    proxies::qualify_advice(facts, &mut findings);
    // These steps only repeat the configuration, which must not look like a working path.
    let doubts_proxy =
        findings.iter().any(|it| it.subject == PROXY && it.verdict > Verdict::Warning);
    if doubts_proxy
        || ["caller", GATEWAY, ENVOY].into_iter().any(|subject| has_failed(&findings, subject))
    {
        findings.retain(|it| it.verdict != Verdict::Ok || !matches!(it.subject, "way" | TRAFFIC));
    }
    // The counts take a call for a success at its first response.
    if findings.iter().any(|it| it.subject == UNANSWERED) {
        findings.retain(|it| it.verdict != Verdict::Ok || it.subject != TRAFFIC);
    }
    if has_failed(&findings, TRAFFIC) {
        findings.retain(|it| !matches!(it.subject, "ext-authz" | "way"));
    }
    if routing::recent_failover(facts).is_some() {
        findings.retain(|it| it.subject != "way");
    }
    findings
}

fn has_failed(findings: &[Finding], subject: &str) -> bool {
    findings.iter().any(|it| it.subject == subject && it.verdict == Verdict::Broken)
}

/// Returns the findings from the destination's name to its sidecars.
fn path_findings(facts: &ExplainFacts) -> Vec<Finding> {
    if facts.is_outside_mesh() {
        return service_backend::outside_mesh_findings(facts);
    }
    // Without the routes, the next steps would describe the local service instead of the upstream.
    if let Some(finding) = routing::unexplained_upstream_finding(facts) {
        return vec![finding];
    }
    if let Some(findings) = service_backend::unregistered_service_findings(facts) {
        return findings;
    }
    let mut findings = Vec::new();
    let share = DestinationShare::from_facts(facts);
    let destination = catalog::destination_service_finding(facts);
    let is_external = facts.destination.is_external(hops::own_targets(facts));
    let has_instances =
        !is_external && share != DestinationShare::Nothing && destination.verdict == Verdict::Ok;
    // A name that routes or redirects to other services needs no registration of its own.
    if has_instances || share == DestinationShare::All && !is_external {
        findings.push(destination);
    }
    let unapplied = facts.unapplied.iter().filter(|entry| {
        affects_connection(entry, facts)
            && !hops::own_targets(facts)
                .any(|it| repeats_missing_link(entry, it.cause, &it.service))
    });
    findings.extend(unapplied_findings(unapplied));
    findings.extend(remote::instance_findings(facts));
    findings.extend(routing::route_findings(facts));
    findings.extend(hops::hop_findings(facts));
    findings.extend(remote::failover_findings(facts));
    if !has_instances {
        if is_external || share != DestinationShare::All {
            findings.extend(authorization::authorization_findings(facts));
        }
        if is_external {
            findings.extend(connection::certificate_findings(facts));
        }
        return findings;
    }
    // A terminating gateway still serves the destination if its sidecars fail.
    let has_gateway =
        hops::own_targets(facts).any(|it| it.external.is_some() && it.healthy > Some(0));
    let share = if has_gateway { DestinationShare::Part } else { share };
    findings.extend(catalog::duplicate_instance_finding(facts));
    let health = service_backend::identity_only_finding(facts)
        .unwrap_or_else(|| catalog::sidecar_health_finding(facts, &facts.destination));
    findings.push(share.limit_severity(health));
    findings.extend(authorization::authorization_findings(facts));
    findings.extend(pods::open_ports_finding(facts));
    let certificates = connection::certificate_findings(facts).into_iter();
    // An expired root certificate affects all targets.
    findings.extend(certificates.map(|finding| match finding.subject {
        "certificate" => share.limit_severity(finding),
        _ => finding,
    }));
    // The example path could name an instance that the routing rules exclude.
    if facts.explanation().is_none_or(|explanation| explanation.is_default_chain) {
        findings.extend(catalog::connection_path_finding(facts));
    }
    findings
}

/// Builds the `lictor explain` report from the findings and adds a one-line summary. The summary
/// says that `source` reaches `destination` only if the catalog shows how the source's connections
/// enter the mesh, and no evidence raises doubt.
pub(super) fn build_explain_report(
    findings: Vec<Finding>,
    source: &str,
    destination: &str,
) -> DiagnosisReport {
    let has_upstream = findings
        .iter()
        .any(|it| matches!(it.subject, "upstream" | LISTENER) && it.verdict == Verdict::Ok);
    let is_unobserved = findings.iter().any(|it| it.subject == traffic::COVERAGE);
    let is_unanswered = findings.iter().any(|it| it.subject == UNANSWERED);
    let has_doubt = is_unobserved
        || is_unanswered
        || findings
            .iter()
            .any(|it| it.verdict != Verdict::Ok && DOUBT_SUBJECTS.contains(&it.subject));
    let has_open_ports = findings.iter().any(|finding| finding.subject == pods::OPEN_PORTS);
    // The summary quotes the cause of a total failure, or else the failing calls.
    let broken = findings.iter().filter(|it| it.verdict == Verdict::Broken);
    let rank = |subject: &str| PARTIAL_FAILURE_SUBJECTS.iter().position(|it| *it == subject);
    let failure = broken.min_by_key(|it| rank(it.subject)).map(|it| {
        let text = &it.text;
        match it.subject {
            TRAFFIC => format!("Calls to {destination} fail: {text}"),
            // Other instances, listeners or an earlier configuration may still serve the calls.
            ENVOY | PROXY => format!("{source} may not reach {destination}: {text}"),
            "route" | "failover" => {
                format!("{source} cannot use every route and target of {destination}: {text}")
            }
            "intention" if has_open_ports => format!(
                "{source} does not reach {destination} through the mesh, but callers that bypass \
                 it reach the open ports: {text}"
            ),
            _ => format!("{source} does not reach {destination}: {text}"),
        }
    });
    DiagnosisReport::new(findings, |verdict, text| match verdict {
        Verdict::Ok if is_unanswered => format!(
            "The mesh allows {source} to call {destination}. The results are unknown, because some \
             calls are either idle or hang"
        ),
        Verdict::Ok if is_unobserved => format!(
            "The mesh allows {source} to call {destination}. The results are unknown, because Envoy \
             does not report its calls"
        ),
        Verdict::Ok => format!("{source} reaches {destination}"),
        Verdict::Warning if has_upstream && !has_doubt => {
            format!("{source} reaches {destination}, but check this first: {text}")
        }
        Verdict::Warning => {
            format!("The mesh allows {source} to call {destination}, but check this first: {text}")
        }
        Verdict::Unknown => {
            format!("Cannot determine whether {source} can call {destination}: {text}")
        }
        Verdict::Broken => failure.unwrap_or_default(),
    })
}

/// Returns whether a config entry is meant to affect connections from the source to the
/// destination. Intentions are excluded, because they have their own step.
fn affects_connection(entry: &UnappliedEntry, facts: &ExplainFacts) -> bool {
    let names = |service: &str| entry.name.eq_ignore_ascii_case(service);
    match entry.kind.as_str() {
        MESH | PROXY_DEFAULTS => true,
        SERVICE_DEFAULTS => names(&facts.source.name) || names(&facts.destination.name),
        SERVICE_RESOLVER | SERVICE_ROUTER | SERVICE_SPLITTER => names(&facts.destination.name),
        _ => false,
    }
}

/// Reports a problem that prevents the servers from responding, if there is one.
fn server_outage_finding(facts: &ExplainFacts) -> Option<Finding> {
    let unknown = |subject, text: String, mend: &str| {
        Some(Finding::new(Verdict::Unknown, subject, text, mend))
    };
    match &facts.leader {
        Ok(address) if !address.is_empty() => None,
        Ok(_) => unknown(
            "leader",
            "the cluster has no leader; sidecars keep using their last configuration".to_owned(),
            "run lictor doctor to list missing servers, or use -stale to read without a leader",
        ),
        Err(FetchError::Rejected(text)) if text == NO_DATACENTER => unknown(
            "datacenter",
            "this agent knows no server of that datacenter".to_owned(),
            "lictor catalog datacenters lists the names that -datacenter accepts",
        ),
        Err(
            missing @ (FetchError::UnknownToken
            | FetchError::UnverifiedToken(_)
            | FetchError::Permission(_)),
        ) => Some(Finding::unknown("token", missing)),
        Err(missing) => unknown(
            "servers",
            format!("this agent cannot reach a server: {missing}"),
            "run lictor doctor for details",
        ),
    }
}

#[cfg(test)]
mod tests;
