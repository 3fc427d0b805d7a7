//! The steps of `lictor explain` for a destination whose endpoints Kubernetes selects.

use lictor_api::types::{
    gateway::parse_service_host, gateway_api::ObjectName, kubernetes::is_identity_only,
};

use super::{
    authorization::authorization_findings,
    facts::ExplainFacts,
    pods::{pod_proxies, proxy_redirects_outbound_traffic},
    routing::{all_splits, route_findings, timeout_finding},
};
use crate::diagnosis::{FetchError, Finding, Verdict, gateway::describe_command};

const ENDPOINTS: &str = "endpoints";

/// Replaces the steps about sidecars and intentions for a backend outside the mesh.
pub(super) fn outside_mesh_findings(facts: &ExplainFacts) -> Vec<Finding> {
    if !has_route(facts) {
        return Vec::new();
    }
    let (source, name) = (&facts.source.name, &facts.destination.name);
    let text =
        format!("{name} is outside the mesh, so {source} calls it without mTLS or intentions");
    let mut findings = vec![
        Finding::ok("destination", text),
        endpoint_finding(facts, parse_service_host(name).as_ref()),
    ];
    let routes = facts.explanation().into_iter().flat_map(|explanation| &explanation.routes);
    let limited = routes.filter(|route| route.request_timeout_ms > 0);
    findings.extend(limited.map(|route| timeout_finding(facts, route)));
    findings
}

/// Reports pods that are not instances of the destination, but that a route's Service selects.
pub(super) fn identity_only_finding(facts: &ExplainFacts) -> Option<Finding> {
    let proxies = facts.destination.endpoints.as_ref().ok()?;
    let has_no_instance =
        !proxies.is_empty() && proxies.iter().all(|row| is_identity_only(&row.service));
    (has_no_instance && facts.kubernetes_gateway().is_some() && has_route(facts))
        .then(|| endpoint_finding(facts, None))
}

/// Replaces the steps about registrations for a Kubernetes Service that has none. Such a Service is
/// headless, or does not lead to the default port of its pods.
pub(super) fn unregistered_service_findings(facts: &ExplainFacts) -> Option<Vec<Finding>> {
    let (source, name) = (&facts.source.name, &facts.destination.name);
    let mut targets = all_splits(facts.explanation()?).flat_map(|split| &split.targets);
    let pods = &targets.find(|target| facts.is_destination(&target.service))?.pod_services;
    let first =
        pods.first().filter(|_| facts.destination.endpoints.as_ref().is_ok_and(Vec::is_empty))?;
    let text = format!("{name} is a Kubernetes Service for the pods of {}", pods.join(", "));
    let mut findings = vec![Finding::ok("destination", text)];
    let is_transparent = pod_proxies(&facts.source).any(proxy_redirects_outbound_traffic);
    if !is_transparent && facts.kubernetes_gateway().is_none() {
        let text = format!(
            "only transparent pods reach {name}, because it is headless or does not lead to the \
             default port of its pods"
        );
        let mend = format!(
            "give {source} a transparent proxy, or use an upstream for {}",
            facts.upstream_name(first)
        );
        findings.push(Finding::new(Verdict::Broken, "upstream", text, mend));
    }
    findings.extend(route_findings(facts));
    findings.push(endpoint_finding(facts, None));
    findings.extend(authorization_findings(facts));
    Some(findings)
}

fn has_route(facts: &ExplainFacts) -> bool {
    let mut routes = facts.gateway().into_iter().flat_map(|gateway| &gateway.routes);
    routes.any(|route| route.forwards_to(&facts.destination.name))
}

fn endpoint_finding(facts: &ExplainFacts, service: Option<&ObjectName>) -> Finding {
    let name = &facts.destination.name;
    let splits = facts.explanation().into_iter().flat_map(all_splits);
    let mut targets = splits.flat_map(|split| &split.targets);
    match targets.find(|it| facts.is_destination(&it.service)).and_then(|it| it.healthy) {
        None => {
            let missing = FetchError::Permission("'node:read' on every node".to_owned());
            Finding::unknown(ENDPOINTS, &missing)
        }
        Some(0) => {
            let command = service.map(|it| format!(": {}", describe_command("service", it)));
            let mend =
                format!("check the Service's selector and pods{}", command.unwrap_or_default());
            Finding::new(Verdict::Broken, ENDPOINTS, format!("{name} has no ready endpoint"), mend)
        }
        Some(1) => Finding::ok(ENDPOINTS, format!("{name} has 1 ready endpoint")),
        Some(count) => Finding::ok(ENDPOINTS, format!("{name} has {count} ready endpoints")),
    }
}
