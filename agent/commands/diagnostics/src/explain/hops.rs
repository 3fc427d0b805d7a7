//! The steps of `lictor explain` for the mesh gateways and terminating gateways before a target.

use lictor_api::list::and_more;
use lictor_api::{
    failure::{Class, PathCause},
    types::{
        catalog::ServiceKind,
        explain::{ExplainedTarget, ExternalEndpoints, GatewayHop},
    },
};

use super::{
    catalog::unhealthy_cause,
    facts::{ConnectionFailure, ExplainFacts, HopFacts},
    remote::{in_datacenter, push_once},
    routing::{all_splits, failure_verdict, is_refused, target_name},
};
use crate::diagnosis::{
    FetchError, Finding, Verdict, format_duration,
    gateway::{GATEWAY, gateway_label, start_command},
    links::{link_problem, unusable_link_finding},
    reported_line,
};

/// Age in seconds up to which a gateway's failure is shown.
const RECENT_FAILURE_SECONDS: i64 = 300;
/// The service in a mesh gateway's failures to reach another datacenter.
const REMOTE_GATEWAYS: &str = "mesh-gateway";

/// Returns the destination's own local targets.
pub(super) fn own_targets(facts: &ExplainFacts) -> impl Iterator<Item = &ExplainedTarget> {
    let splits = facts.explanation().into_iter().flat_map(all_splits);
    let targets = splits.flat_map(|split| &split.targets);
    targets.filter(move |target| target.is_local() && facts.is_destination(&target.service))
}

/// Reports the gateways of the primary and the active targets.
pub(super) fn hop_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let Some(explanation) = facts.explanation() else { return Vec::new() };
    let on_failure = failure_verdict(explanation);
    // In all other cases, the target step reports the problem.
    let has_no_target_step = explanation.is_default_chain && !facts.has_request;
    let mut findings = Vec::new();
    for split in all_splits(explanation) {
        for target in split.targets.first().into_iter().chain(split.active()) {
            if has_no_target_step && !target.problem.is_empty() {
                let (problem, fix) = (target.problem.as_str(), target.fix.as_str());
                push_once(&mut findings, Finding::new(on_failure, GATEWAY, problem, fix));
            }
            for finding in target_findings(facts, target, on_failure) {
                push_once(&mut findings, finding);
            }
        }
    }
    findings
}

fn target_findings(
    facts: &ExplainFacts,
    target: &ExplainedTarget,
    on_failure: Verdict,
) -> Vec<Finding> {
    let (name, mode) = (target_name(target), &target.mesh_gateway_mode);
    let mut findings = Vec::new();
    if !mode.is_empty() {
        let text = format!("calls to {name} use the mesh gateway mode {mode}");
        findings.push(Finding::ok(GATEWAY, text));
    }
    let on_refusal = if is_refused(target) { on_failure } else { Verdict::Warning };
    for hop in &target.gateways {
        let health = health_finding(target, hop, facts.hop_facts(hop));
        let of_hop = match link_finding(facts, target, hop) {
            Some(unusable) => [health, Some(unusable), None],
            None => [
                health,
                connection_finding(target, hop, on_refusal),
                failure_finding(facts, target, hop),
            ],
        };
        findings.extend(of_hop.into_iter().flatten().map(|it| in_datacenter(it, &hop.datacenter)));
    }
    if target.healthy.is_none() && target.gateways.iter().any(|it| it.healthy_instances.is_some()) {
        let missing = FetchError::Permission(format!("'service:read' on every gateway of {name}"));
        findings.push(Finding::unknown(GATEWAY, &missing));
    }
    if let Some(external) = target.external.as_ref().filter(|it| !it.addresses.is_empty()) {
        findings.push(Finding::ok("external", describe_external(&name, external)));
    }
    findings.extend(way_finding(facts, target));
    findings
}

/// Reports that a terminating gateway cannot serve the target.
pub(super) fn link_finding(
    facts: &ExplainFacts,
    target: &ExplainedTarget,
    hop: &GatewayHop,
) -> Option<Finding> {
    // The gateway repeats a problem that the servers have found in its entry.
    if !hop.problem.is_empty() {
        return None;
    }
    let finding = unusable_link_finding(&hop.name, &target.service, facts.hop_reports(hop))?;
    let gateways = target.gateways.iter().filter(|it| it.kind == ServiceKind::TerminatingGateway);
    let mut reports = gateways.flat_map(|it| facts.hop_reports(it));
    // A target without instances gets no traffic, and has its own finding.
    let is_broken =
        target.healthy != Some(0) && reports.all(|it| link_problem(it, &target.service).is_some());
    Some(if is_broken { Finding { verdict: Verdict::Broken, ..finding } } else { finding })
}

fn describe_hop(hop: &GatewayHop) -> String {
    format!("the {} {}", gateway_label(hop.kind, false), hop.name)
}

/// A stopped gateway is only a warning here, because the target's problem decides the verdict.
fn health_finding(
    target: &ExplainedTarget,
    hop: &GatewayHop,
    examined: Option<&HopFacts>,
) -> Option<Finding> {
    let gateway = describe_hop(hop);
    let is_in_problem = hop.healthy_instances == Some(0)
        && matches!(
            (target.cause, hop.kind),
            (PathCause::NoMeshGateway, ServiceKind::MeshGateway)
                | (PathCause::NoTerminatingGateway, ServiceKind::TerminatingGateway)
        );
    let text = match hop.healthy_instances {
        None => {
            let missing = FetchError::Permission("'node:read' on every node".to_owned());
            let text = format!("the health of {gateway} is {missing}");
            let mend = Finding::unknown(GATEWAY, &missing).mend;
            return Some(Finding::new(Verdict::Unknown, GATEWAY, text, mend));
        }
        Some(0) => format!("{gateway} has no healthy instance"),
        Some(1) => format!("{gateway} has 1 healthy instance"),
        Some(count) => format!("{gateway} has {count} healthy instances"),
    };
    let text = match hop.wan_addresses.as_slice() {
        [] => text,
        addresses => format!("{text}, with the WAN address {}", addresses.join(", ")),
    };
    let cause = examined.and_then(|HopFacts { entries, .. }| {
        entries.instances.iter().flatten().find_map(|row| unhealthy_cause(entries, row))
    });
    Some(match cause {
        Some((why, mend)) if is_in_problem => Finding::new(Verdict::Warning, GATEWAY, why, mend),
        None if is_in_problem => return None,
        Some((why, mend)) => {
            Finding::new(Verdict::Warning, GATEWAY, format!("{text}; {why}"), mend)
        }
        None if hop.healthy_instances == Some(0) => {
            let mend = format!("start it: {}", start_command(hop.kind, &hop.name));
            Finding::new(Verdict::Warning, GATEWAY, text, mend)
        }
        None => Finding::ok(GATEWAY, text),
    })
}

/// Reports how a terminating gateway connects to the target, or why it refuses to.
fn connection_finding(
    target: &ExplainedTarget,
    hop: &GatewayHop,
    on_refusal: Verdict,
) -> Option<Finding> {
    let (gateway, service) = (describe_hop(hop), &target.service);
    if !hop.problem.is_empty() {
        let text = format!("{gateway} refuses the connections to {service}: {}", hop.problem);
        return Some(Finding::new(on_refusal, GATEWAY, text, hop.fix.as_str()));
    }
    let tls = match (hop.uses_tls?, hop.sni.as_str()) {
        (false, _) => "without TLS".to_owned(),
        (true, "") => "with TLS, and verifies its host name or IP address".to_owned(),
        (true, name) => format!("with TLS, and verifies the name {name}"),
    };
    // Only such a caller keeps its own URL, and so is likely to add TLS of its own.
    let is_destination = target.external.as_ref().is_some_and(|it| it.is_destination);
    let note = match is_destination && hop.uses_tls == Some(true) {
        true => "; the application must not use TLS itself",
        false => "",
    };
    Some(Finding::ok(GATEWAY, format!("{gateway} connects to {service} {tls}{note}")))
}

/// Returns the gateway's newest failure that could affect the source's calls to the target.
pub(super) fn newest_failure<'a>(
    facts: &'a ExplainFacts,
    target: &ExplainedTarget,
    hop: &GatewayHop,
) -> Option<&'a ConnectionFailure> {
    let is_mesh = hop.kind == ServiceKind::MeshGateway;
    let is_relevant = |failure: &&ConnectionFailure| {
        let is_on_path = failure.service.eq_ignore_ascii_case(&target.service)
            || is_mesh && hop.datacenter.is_empty() && failure.service == REMOTE_GATEWAYS
            || is_mesh && failure.is_missing_route_to(&target.service);
        let is_shared = failure.identity.is_empty() || failure.result == Class::DialFailed.as_str();
        // The intention step shows whether a denial still applies.
        is_on_path
            && (is_shared || failure.is_from(&facts.source.name))
            && failure.result != Class::Denied.as_str()
            && !failure.is_unusable_link()
            && facts.now - failure.timestamp_seconds < RECENT_FAILURE_SECONDS
    };
    let failures = facts.hop_reports(hop).iter().flatten();
    failures.filter(is_relevant).max_by_key(|it| it.timestamp_seconds)
}

fn failure_finding(
    facts: &ExplainFacts,
    target: &ExplainedTarget,
    hop: &GatewayHop,
) -> Option<Finding> {
    let newest = newest_failure(facts, target, hop)?;
    let text = format!(
        "{} ago {} reported a failure: {}: {}",
        format_duration(facts.now - newest.timestamp_seconds),
        describe_hop(hop),
        newest.result,
        reported_line(&newest.error)
    );
    Some(Finding::new(Verdict::Warning, "last failure", text, failure_advice(hop, newest)))
}

pub(super) fn failure_advice(hop: &GatewayHop, failure: &ConnectionFailure) -> &'static str {
    let is_mesh = hop.kind == ServiceKind::MeshGateway;
    match Class::parse(&failure.result) {
        _ if is_mesh && failure.service == REMOTE_GATEWAYS => {
            "check the WAN address (-wan-address) of the other datacenter's mesh gateways, and \
             that this gateway reaches it"
        }
        Some(Class::NoRoute | Class::NoEndpoints) if is_mesh => {
            "if the service has a healthy instance, give the gateway's token 'service:read' on it \
             and 'node:read' on its nodes"
        }
        _ if is_mesh => "check the gateway's log, and that it reaches the next gateway or sidecar",
        Some(Class::DialFailed) if hop.uses_tls == Some(false) => {
            "check that the gateway reaches the service"
        }
        Some(Class::DialFailed) => {
            "check that the gateway reaches the service, and the TLS settings in its entry"
        }
        Some(Class::TooMany) => {
            "raise the limit that the gateway reports, or run more instances of the gateway"
        }
        Some(Class::Revoked) => {
            "connect again; the gateway closes connections after a change of links, intentions or \
             root CAs"
        }
        _ => "look up the reason in docs/traffic/errors.md, and check the gateway's log",
    }
}

fn describe_external(name: &str, external: &ExternalEndpoints) -> String {
    let ExternalEndpoints { healthy, addresses, is_destination } = external;
    let source = match (*is_destination, *healthy) {
        (true, _) => "a Destination".to_owned(),
        (false, 1) => "1 healthy external instance".to_owned(),
        (false, count) => format!("{count} healthy external instances"),
    };
    let more = and_more(healthy.saturating_sub(addresses.len()));
    format!("{name} has {source}, at {}{more}", addresses.join(", "))
}

/// Names one healthy gateway of each hop.
fn way_finding(facts: &ExplainFacts, target: &ExplainedTarget) -> Option<Finding> {
    let is_usable = |hop: &&GatewayHop| hop.healthy_instances > Some(0) && hop.problem.is_empty();
    let mut hops = Vec::from_iter(target.gateways.iter().filter(is_usable));
    hops.dedup_by(|a, b| a.kind == b.kind && a.datacenter == b.datacenter);
    let names = Vec::from_iter(hops.iter().map(|hop| match hop.datacenter.as_str() {
        "" => hop.name.clone(),
        datacenter => format!("{} in datacenter {datacenter}", hop.name),
    }));
    (target.healthy > Some(0) && !names.is_empty() && !is_refused(target)).then(|| {
        let (source, names) = (&facts.source.name, names.join(" -> "));
        Finding::ok("way", format!("{source} -> {names} -> {}", target_name(target)))
    })
}
