//! Adds a sidecar's error message and a next step to failed calls.

use lictor_api::{
    failure::{Class, FailureCause},
    ip,
    traffic::{ABANDONED_REASON, NO_RESPONSE_REASON},
    types::{
        catalog::ServiceKind,
        explain::{ExplainedTarget, GatewayHop},
        gateway::parse_service_host,
        traffic::{FailureCount, TrafficRow},
    },
};

use crate::{
    diagnosis::{
        Finding, Verdict,
        gateway::describe_command,
        reported_line, shell_quote,
        traffic::{
            TRAFFIC, describe_errors, describe_subset, dialed_service, explained_name,
            is_application_error, last_failure_age,
        },
    },
    explain::{
        facts::{CatalogEntries, ConnectionFailure, ExplainFacts, host},
        hops::{failure_advice, link_finding, newest_failure},
        peers,
        remote::in_datacenter,
        routing::all_splits,
    },
};

/// Older entries of a sidecar's report are not about the calls of the last minute. The margin
/// allows for delayed reports and clock skew.
const MAX_ERROR_AGE_SECONDS: i64 = 120;
/// Maximum difference between the times at which two proxies report the same failure.
const MAX_CLOCK_SKEW_SECONDS: i64 = 10;

/// Reports the failed calls of `row`. The text starts with `context`.
pub(super) fn failure_finding(
    facts: &ExplainFacts,
    row: &TrafficRow,
    failure: Option<&FailureCount>,
    verdict: Verdict,
    context: &str,
) -> Finding {
    let reason = failure.map_or("", |failure| failure.reason.as_str());
    let (errors, age) = (describe_errors(row, failure), last_failure_age(row));
    let mut text = format!("{context}{errors}; the last failure was {age} ago");
    let reported = reported_error(facts, row, reason);
    if let Some((hop, cause)) = gateway_cause(facts, row, reason, reported) {
        let error = reported_line(&cause.error);
        let text = format!("{text}; the gateway {} reports: {error}", hop.name);
        let finding = Finding::new(verdict, TRAFFIC, "", failure_advice(hop, cause));
        return Finding { text, ..in_datacenter(finding, &hop.datacenter) };
    }
    if let Some(reported) = reported {
        let reporter = if reported.is_inbound() { &row.destination } else { &row.source };
        let is_gateway = !reported.is_inbound() && facts.gateway_kind().is_some();
        let proxy = if is_gateway { "an instance" } else { "a sidecar" };
        text = format!("{text}; {proxy} of {reporter} reports: {}", reported_line(&reported.error));
    }
    let (reason, cause) =
        reported.map_or((reason, FailureCause::Unknown), |it| (it.result.as_str(), it.cause));
    Finding::new(verdict, TRAFFIC, text, next_step(facts, row, reason, cause))
}

/// Returns whether the denials of `row` come from a failure of the ext-authz service, and not from
/// its decision.
pub(super) fn is_authorizer_down(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    let reported = reported_error(facts, row, Class::ExternalDenied.as_str());
    reported.is_some_and(|it| it.is_inbound() && it.is_authorizer_failure())
}

/// Returns the best report for a reason. The destination's sidecar knows more than the caller's.
fn reported_error<'a>(
    facts: &'a ExplainFacts,
    row: &TrafficRow,
    reason: &str,
) -> Option<&'a ConnectionFailure> {
    let is_about_row = |failure: &ConnectionFailure| {
        if failure.is_inbound() {
            return failure.service.eq_ignore_ascii_case(&row.destination)
                && row.destination_datacenter.is_empty()
                && facts.is_failure_from(
                    failure,
                    &explained_name(&row.source, &row.source_datacenter),
                );
        }
        let service = facts.resolve_upstream(&failure.service);
        let is_named = |name: &str| {
            name.eq_ignore_ascii_case(&failure.service) || name.eq_ignore_ascii_case(&service)
        };
        // The report does not say which of these upstreams has failed.
        let mut peers = facts.upstream_peers();
        let is_ambiguous = peers.next().is_some_and(|first| {
            peers.any(|it| it != first) || facts.upstream_datacenters().next().is_some()
        });
        facts.is_source(&row.source)
            && !is_ambiguous
            && (is_named(&row.destination) || is_named(dialed_service(row)))
    };
    // A TCP caller counts a denial by ext-authz as `denied`.
    let has_reason = |result: &str| {
        result == reason
            || (reason == Class::Denied.as_str() && result == Class::ExternalDenied.as_str())
    };
    facts
        .reported
        .iter()
        .filter(|it| facts.now - it.timestamp_seconds < MAX_ERROR_AGE_SECONDS)
        .filter(|it| !it.error.is_empty() && has_reason(&it.result) && is_about_row(it))
        // This message adds nothing to the reason.
        .filter(|it| it.cause != FailureCause::Relayed)
        .max_by_key(|it| (it.is_inbound(), it.timestamp_seconds))
}

fn find_target<'a>(facts: &'a ExplainFacts, row: &TrafficRow) -> Option<&'a ExplainedTarget> {
    let splits = facts.explanation().into_iter().flat_map(all_splits);
    splits.flat_map(|split| &split.targets).find(|target| {
        target.service.eq_ignore_ascii_case(&row.destination)
            && target.location().eq_ignore_ascii_case(&row.destination_datacenter)
            && (row.subset.is_empty() || target.subset == row.subset)
    })
}

/// Returns the failure of a gateway that explains why the calls of `row` reach no application. The
/// last gateway on the way knows the most. Its failure must not be older than the caller's.
fn gateway_cause<'a>(
    facts: &'a ExplainFacts,
    row: &TrafficRow,
    reason: &str,
    of_caller: Option<&ConnectionFailure>,
) -> Option<(&'a GatewayHop, &'a ConnectionFailure)> {
    let is_unreached = matches!(
        Class::parse(reason),
        Some(Class::ConnectFailed | Class::HandshakeFailed | Class::DialFailed)
    );
    let target = find_target(facts, row).filter(|_| is_unreached)?;
    if target.gateways.iter().any(|hop| link_finding(facts, target, hop).is_some()) {
        return None;
    }
    let oldest = of_caller.map_or(facts.now - MAX_ERROR_AGE_SECONDS, |failure| {
        failure.timestamp_seconds - MAX_CLOCK_SKEW_SECONDS
    });
    target.gateways.iter().rev().find_map(|hop| {
        let failure = newest_failure(facts, target, hop)?;
        let is_cause = matches!(
            Class::parse(&failure.result),
            Some(
                Class::ConnectFailed
                    | Class::DialFailed
                    | Class::NoEndpoints
                    | Class::NoRoute
                    | Class::TooMany
            )
        );
        (is_cause && failure.timestamp_seconds >= oldest).then_some((hop, failure))
    })
}

fn has_access_rules(facts: &ExplainFacts) -> bool {
    facts.gateway().iter().flat_map(|it| &it.routes).any(|route| !route.access_rules.is_empty())
}

/// Returns the next step for a failure to reach a target behind gateways.
fn gateway_advice(facts: &ExplainFacts, row: &TrafficRow, reason: &str) -> Option<String> {
    let target = find_target(facts, row)?;
    // A gateway that was never registered is not among the target's gateways.
    if reason == Class::NoEndpoints.as_str() && !target.fix.is_empty() {
        return Some(target.fix.clone());
    }
    let (first, last) = (target.gateways.first()?, target.gateways.last()?);
    let unusable = target.gateways.iter().find_map(|hop| {
        link_finding(facts, target, hop).map(|it| in_datacenter(it, &hop.datacenter).mend)
    });
    let is_remote =
        |hop: &&GatewayHop| hop.kind == ServiceKind::MeshGateway && !hop.datacenter.is_empty();
    let wan = target.gateways.iter().find(is_remote).map(|hop| {
        format!(
            "check that the WAN address (-wan-address) of {} in datacenter {} is correct and \
             reachable; then ",
            hop.name, hop.datacenter
        )
    });
    let (service, wan) = (&target.service, wan.unwrap_or_default());
    // A call without a gateway has gone to a sidecar, if the target has any.
    let has_sidecar = facts.is_destination(service)
        && facts.destination.endpoints.iter().flatten().next().is_some();
    let is_terminated =
        last.kind == ServiceKind::TerminatingGateway && !(has_sidecar && row.gateway.is_empty());
    match Class::parse(reason) {
        Some(Class::ConnectFailed | Class::HandshakeFailed | Class::DialFailed)
            if unusable.is_some() =>
        {
            unusable
        }
        Some(Class::ConnectFailed) => Some(format!(
            "{wan}check that the gateway {} runs, and that the caller reaches its address",
            first.name
        )),
        Some(Class::HandshakeFailed) => Some(format!(
            "{wan}check the log of each gateway on the way to {service}, starting with {}",
            first.name
        )),
        Some(Class::Denied) if is_terminated => Some(format!(
            "allow the calls with an intention; if one allows them, check the log of the gateway \
             {} for the cause and for a lost connection to the servers",
            last.name
        )),
        Some(Class::JwtRefused) if is_terminated => Some(format!(
            "send a valid JWT; the log of the gateway {} says why one was refused",
            last.name
        )),
        Some(Class::DialFailed) if target.external.is_some() => Some(format!(
            "check that the gateway {} reaches {service}, and the TLS settings in its entry",
            last.name
        )),
        _ => None,
    }
}

pub(super) fn has_envoy_destination(facts: &ExplainFacts, row: &TrafficRow) -> bool {
    facts.is_destination(&row.destination)
        && row.destination_datacenter.is_empty()
        && !facts.destination.envoys.is_empty()
}

/// Envoy does not tell the caller why it refused a call, so the reason can hide the cause.
fn envoy_advice(facts: &ExplainFacts, row: &TrafficRow, reason: &str) -> Option<String> {
    let cause = match Class::parse(reason) {
        Some(Class::HandshakeFailed | Class::IdentityRefused) => {
            "check the intentions, because Envoy denies a TCP caller in the TLS handshake"
        }
        None if reason == "http_503" => {
            "check that the application runs, because Envoy responds with 503 if it cannot connect"
        }
        _ => return None,
    };
    has_envoy_destination(facts, row)
        .then(|| format!("{cause}; then check the logs of {} and its Envoy", row.destination))
}

/// Applies if no sidecar of the caller has an address in an IP family of the destination.
fn family_advice(facts: &ExplainFacts, row: &TrafficRow, reason: &str) -> Option<String> {
    let family = |entries: &CatalogEntries| {
        let mut families = entries.endpoints.iter().flatten().map(|it| ip::parse(host(it)));
        let is_ipv6 = families.next()??.is_ipv6();
        let is_same = families.all(|it| it.is_some_and(|ip| ip.is_ipv6() == is_ipv6));
        is_same.then_some(if is_ipv6 { "IPv6" } else { "IPv4" })
    };
    let (own, other) = (family(&facts.source)?, family(&facts.destination)?);
    let is_pair = facts.is_source(&row.source) && facts.is_destination(&row.destination);
    (is_pair && own != other && reason == Class::ConnectFailed.as_str()).then(|| {
        format!(
            "{} has {own} addresses, and {} has {other} addresses: give the caller's machine an \
             {other} route to them, and check that no firewall blocks it",
            row.source, row.destination
        )
    })
}

fn outside_mesh_advice(row: &TrafficRow, reason: &str) -> Option<String> {
    let object = parse_service_host(&row.destination).filter(|_| row.is_outside_mesh)?;
    Some(match Class::parse(reason) {
        Some(Class::HandshakeFailed) => format!(
            "compare the pods' certificate with the hostname and the CAs in: kubectl -n {} \
             describe backendtlspolicy",
            shell_quote(&object.namespace)
        ),
        _ => format!(
            "check the Service's ports, and the log of its pods: {}",
            describe_command("service", &object)
        ),
    })
}

fn next_step(facts: &ExplainFacts, row: &TrafficRow, reason: &str, cause: FailureCause) -> String {
    let (service, target) = (&row.destination, describe_subset(&row.destination, &row.subset));
    let advice = outside_mesh_advice(row, reason)
        .or_else(|| gateway_advice(facts, row, reason))
        .or_else(|| peers::failure_advice(row, reason))
        .or_else(|| envoy_advice(facts, row, reason))
        .or_else(|| family_advice(facts, row, reason));
    if let Some(advice) = advice {
        return advice;
    }
    let protocol = facts.explanation().map_or("", |explanation| explanation.protocol.as_str());
    // The protocol cannot be the cause if the sidecar fails to connect.
    let needs_http2 =
        matches!(protocol, "grpc" | "http2") && cause != FailureCause::ApplicationUnreachable;
    match Class::parse(reason) {
        Some(Class::DialFailed | Class::UpstreamReset) if needs_http2 => format!(
            "check that the application of {target} runs and speaks HTTP/2, which the protocol \
             {protocol} requires; for HTTP/1.1, set Protocol = \"http\" in its service-defaults"
        ),
        None if matches!(reason, ABANDONED_REASON | NO_RESPONSE_REASON) => {
            format!(
                "check that {target} responds in time, and that no firewall drops its mesh port"
            )
        }
        Some(Class::Unsupported) => format!(
            "check the caller's upstream, and that its sidecar's token has service:read on {service}"
        ),
        Some(Class::DialFailed) => {
            format!("start the application of {target}, or correct its port")
        }
        Some(Class::UpstreamReset) => {
            format!("check the application log of {target}, and its Protocol in service-defaults")
        }
        Some(Class::ExternalFailed) if has_access_rules(facts) => {
            "start the route's authorization service or check its log, and allow the gateway's calls \
             to it with an intention"
                .to_owned()
        }
        Some(Class::ExternalDenied | Class::ExternalFailed) => format!(
            "start the ext-authz service or check its log; lictor config read -kind \
             service-defaults -name {} shows its address, unless proxy-defaults has it",
            shell_quote(service)
        ),
        Some(Class::Denied) => format!(
            "allow the calls with an intention; if one allows them, check the sidecar log of \
             {target} for the cause and for a lost connection to the servers"
        ),
        Some(Class::JwtRefused) => {
            format!("send a valid JWT; the sidecar log of {target} says why one was refused")
        }
        Some(Class::NoEndpoints) if !row.destination_datacenter.is_empty() => format!(
            "check that lictor members -wan lists datacenter {}, and that {target} has a healthy \
             instance there",
            row.destination_datacenter
        ),
        Some(Class::NoEndpoints) => format!(
            "start a healthy instance of {target}; if there is one, check the sidecar log of {} \
             for a lost connection to the servers",
            row.source
        ),
        Some(Class::ConnectFailed) if !row.destination_datacenter.is_empty() => format!(
            "check that the sidecars of {target} in datacenter {} run, and that this network has a \
             route to their addresses; a WAN address takes precedence",
            row.destination_datacenter
        ),
        Some(Class::ConnectFailed) => {
            format!("check that the sidecars of {target} run and that no firewall blocks them")
        }
        Some(Class::RequestTimeout) => {
            format!("find out why {target} is slow, or raise the timeout")
        }
        _ if is_application_error(reason) => format!(
            "check the application log of {target}; lictor top {} compares subsets and routes",
            shell_quote(service)
        ),
        _ => format!(
            "look up the reason in docs/traffic/errors.md, and check the sidecar logs of {} and \
             {service}",
            row.source
        ),
    }
}
