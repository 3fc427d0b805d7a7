//! The steps of `lictor explain` that concern the connection: certificates and recent failures.

use lictor_api::{
    SpiffeId,
    failure::Class,
    types::{connect::CaRootList, health::CheckServiceNode},
};

use super::{
    catalog::stopped_sidecar_advice,
    facts::{CatalogEntries, ConnectionFailure, ExplainFacts, address},
    failover::avoided_instance,
    routing::recent_failover,
};
use crate::diagnosis::{
    Finding, Verdict, format_duration, one_line,
    probe::{Certificate, PortState, SidecarProbe},
    root_expiry,
    traffic::{dialed_service, explained_name},
};

/// Age in seconds up to which a sidecar's connection failure causes a warning.
const RECENT_FAILURE_SECONDS: i64 = 3600;

/// Reports the certificates of the destination's sidecars and the expiry of the mesh root. One
/// valid sidecar is enough to connect, so problems with the others become warnings.
pub(super) fn certificate_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let roots = match &facts.roots {
        Err(missing) => return vec![Finding::unknown("authority", missing)],
        Ok(roots) => roots,
    };
    let mut findings = Vec::new();
    for row in facts.destination.endpoints.iter().flatten() {
        if let Some(shown) = facts.shown.get(&address(row)) {
            findings.push(certificate_finding(&facts.destination, row, shown, roots, facts.now));
        }
    }
    if findings.iter().any(|finding| finding.verdict == Verdict::Ok) {
        for finding in &mut findings {
            finding.verdict = finding.verdict.min(Verdict::Warning);
        }
    }
    findings.extend(root_expiry(roots, facts.now));
    findings
}

/// Turns the result of probing one sidecar's certificate into a finding.
fn certificate_finding(
    entries: &CatalogEntries,
    row: &CheckServiceNode,
    shown: &SidecarProbe,
    roots: &CaRootList,
    now: i64,
) -> Finding {
    let at = address(row);
    let service = row.service.endpoint_identity().unwrap_or_default();
    let broken =
        |text: String, mend: String| Finding::new(Verdict::Broken, "certificate", text, mend);
    let certificate = match shown {
        SidecarProbe::Certificate(certificate) => certificate,
        // The probe offers only TLS 1.3, but Envoy can be limited to an older version.
        SidecarProbe::NotSidecar if entries.envoys.contains_row(row) => {
            let text = format!(
                "the certificate of the Envoy at {at} is not checked: the TLS 1.3 handshake failed"
            );
            let mend = "check that no other program uses the port; see Envoy's log";
            return Finding::new(Verdict::Warning, "certificate", text, mend);
        }
        SidecarProbe::NotSidecar => {
            let text = format!("the listener at {at} is not a sidecar: it does not speak mesh TLS");
            return broken(text, "correct the port in the sidecar's registration".to_owned());
        }
        SidecarProbe::NoResponse(PortState::Closed) => {
            let text = format!("nothing listens at {at}, where a sidecar is registered");
            return broken(text, stopped_sidecar_advice(entries, row));
        }
        SidecarProbe::NoResponse(PortState::Unreachable | PortState::Open) => {
            let text = format!("this machine gets no response from the sidecar at {at}");
            let mend = "check that it is running and that no firewall blocks the port";
            return Finding::new(Verdict::Warning, "certificate", text, mend);
        }
    };
    match certificate_problem(certificate, service, roots, now) {
        Some((what, mend)) => broken(
            format!("the certificate of the sidecar at {at} {what}"),
            if mend.is_empty() { stopped_sidecar_advice(entries, row) } else { mend.to_owned() },
        ),
        None => Finding::ok(
            "certificate",
            format!(
                "the sidecar at {at} belongs to {service}; its certificate expires in {}",
                format_duration(certificate.not_after - now)
            ),
        ),
    }
}

/// Returns why another sidecar would reject the certificate, and a suggested fix. If the fix is an
/// empty string, the caller suggests restarting the sidecar.
fn certificate_problem(
    shown: &Certificate,
    service: &str,
    roots: &CaRootList,
    now: i64,
) -> Option<(String, &'static str)> {
    let identity: Option<SpiffeId> = shown.identity.parse().ok();
    let domain = identity.as_ref().map(SpiffeId::trust_domain);
    if domain.is_some_and(|domain| !domain.eq_ignore_ascii_case(&roots.trust_domain)) {
        let text = "was issued by another cluster".to_owned();
        return Some((text, "restart it with -http-addr set to an agent of this cluster"));
    }
    let name = identity.as_ref().and_then(SpiffeId::service_name).unwrap_or("no service");
    if !name.eq_ignore_ascii_case(service) {
        let mend = "register each sidecar with its own port";
        return Some((format!("was issued for {name}, not {service}"), mend));
    }
    if shown.not_after <= now {
        return Some((format!("expired {} ago", format_duration(now - shown.not_after)), ""));
    }
    if shown.not_before > now {
        let text = format!(
            "becomes valid in {}: a clock is wrong",
            format_duration(shown.not_before - now)
        );
        return Some((text, "run timedatectl set-ntp true on both machines"));
    }
    (!shown.is_trusted).then(|| ("is not signed by any of the cluster's roots".to_owned(), ""))
}

/// Reports recent failures between source and destination, as recorded by the sidecars.
pub(super) fn connection_failure_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (address, response) in &facts.failures {
        let failures = match response {
            Err(missing) => {
                let text = format!(
                    "failed to read recent failures from a sidecar at {address}: {missing}"
                );
                let mend = if facts.source.envoys.is_empty() && facts.destination.envoys.is_empty()
                {
                    "run the sidecar with -admin-bind, or correct -sidecar"
                } else {
                    "pass only lictor sidecars to -sidecar; Envoy's admin port lists no failures"
                };
                findings.push(Finding::new(Verdict::Warning, "last failure", text, mend));
                continue;
            }
            Ok(failures) => failures,
        };
        for failure in failures.iter().filter(|it| is_call_to_destination(it, facts)) {
            if failure.is_inbound() {
                // A caller that fails the handshake has no identity.
                let is_own = failure.identity.is_empty()
                    || facts.is_failure_from(failure, &facts.source.name);
                findings.extend(is_own.then(|| failure_finding(failure, facts.now)));
            } else if is_confirmed_by_source(failure, facts) {
                findings.push(failure_finding(failure, facts.now));
            } else if facts.are_sidecars_given {
                findings.push(unconfirmed_failure_finding(address, facts));
            }
        }
    }
    if findings.is_empty() {
        findings.extend(uncounted_failure(facts).map(|it| failure_finding(it, facts.now)));
    }
    if findings.iter().all(|it| it.verdict == Verdict::Ok) {
        let detour = recent_failover(facts).or_else(|| avoided_instance(facts));
        findings.extend(detour.map(|report| failure_finding(report, facts.now)));
    }
    findings
}

fn is_call_to_destination(failure: &ConnectionFailure, facts: &ExplainFacts) -> bool {
    // A sidecar may report an upstream by its written name.
    facts.is_destination(&failure.service)
        || (!failure.is_inbound()
            && facts.is_destination(&facts.resolve_upstream(&failure.service)))
}

/// Returns whether an outbound failure is the source's. An older sidecar does not name its service,
/// so the source must have reported such a failure to the leader.
fn is_confirmed_by_source(failure: &ConnectionFailure, facts: &ExplainFacts) -> bool {
    if !failure.reporter.is_empty() {
        return facts.is_source(&failure.reporter);
    }
    let is_reported = facts.reported.iter().any(|own| {
        !own.is_inbound() && own.service == failure.service && own.result == failure.result
    });
    let rows = facts.traffic_rows().iter().filter(|row| facts.is_source(&row.source));
    is_reported || rows.flat_map(|row| &row.total.failures).any(|it| it.reason == failure.result)
}

fn unconfirmed_failure_finding(address: &str, facts: &ExplainFacts) -> Finding {
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    let text = format!(
        "the sidecar at {address} may belong to another service: it has a failed call to \
         {destination} that {source} has not reported"
    );
    let mend = format!(
        "pass a sidecar of {source} or {destination} to -sidecar; GET /failures on that address \
         shows the error"
    );
    Finding::new(Verdict::Warning, "admin port", text, mend)
}

/// Returns the newest reported failure of the pair, if the traffic step has no calls to show. This
/// covers older sidecars and agents, and upstreams that cannot be used.
fn uncounted_failure(facts: &ExplainFacts) -> Option<&ConnectionFailure> {
    if facts.traffic_rows().iter().any(|row| {
        facts.is_source(&explained_name(&row.source, &row.source_datacenter))
            && (facts.is_destination(dialed_service(row)) || facts.is_destination(&row.destination))
    }) {
        return None;
    }
    let failures = facts.reported.iter().filter(|it| is_call_to_destination(it, facts));
    let own =
        failures.filter(|it| !it.is_inbound() || facts.is_failure_from(it, &facts.source.name));
    own.max_by_key(|it| (it.timestamp_seconds, it.is_inbound()))
}

fn failure_finding(failure: &ConnectionFailure, now: i64) -> Finding {
    let ConnectionFailure { peer, result, error, .. } = failure;
    let seconds = now - failure.timestamp_seconds;
    let verdict = if seconds < RECENT_FAILURE_SECONDS { Verdict::Warning } else { Verdict::Ok };
    let peer = match peer.as_str() {
        "" => String::new(),
        peer if failure.is_inbound() => format!(" from {peer}"),
        peer => format!(" to {peer}"),
    };
    let (ago, error) = (format_duration(seconds), one_line(error));
    // A sidecar reports unsupported upstreams before any connection is attempted.
    let what = if result == Class::Unsupported.as_str() { "an upstream" } else { "a connection" };
    let text = match Class::parse(result) {
        Some(Class::FailedOver) => format!("{ago} ago a proxy of the source failed over: {error}"),
        Some(Class::InstanceAvoided) => {
            format!("{ago} ago the source avoided an instance: {error}")
        }
        _ => format!("{ago} ago {what}{peer} failed: {result}: {error}"),
    };
    let mend = match Class::parse(result) {
        Some(Class::DialFailed) => "start the application there, or correct its port",
        Some(Class::FailedOver) => "run lictor doctor, which names the proxy",
        Some(Class::InstanceAvoided) => "check that instance's application and machine",
        Some(Class::Unsupported) => {
            "correct that upstream, or the permissions of the sidecar's token"
        }
        _ => "check that sidecar's log",
    };
    Finding::new(verdict, "last failure", text, mend)
}
