//! The checks of `lictor doctor` for gateways.

use lictor_api::{
    client::Client,
    contract::GATEWAY_STATUS_CHECK_TYPE,
    types::{
        gateway::{GatewayBackend, GatewayReport, GatewaySummary},
        health::HealthCheck,
    },
};

use crate::diagnosis::{
    FetchError, Finding, Verdict, fetch,
    gateway::{
        GATEWAY, gateway_label, missing_pods_advice, start_command, status_finding,
        tls_to_http_finding,
    },
    owners::NameOwners,
    shell_quote,
    traffic::Evidence,
};

/// Maximum number of findings for each kind of problem.
const MAX_LISTED: usize = 5;

/// A failed request gives an empty list, because other checks report unresponsive servers.
pub(super) async fn fetch_statuses(client: &Client) -> Vec<HealthCheck> {
    let filter = format!("Type == \"{GATEWAY_STATUS_CHECK_TYPE}\"");
    fetch(client, "/v1/health/state/any", &[("filter", &filter), ("stale", "")], "")
        .await
        .unwrap_or_default()
}

pub(super) fn findings(
    evidence: &Evidence<GatewayReport>,
    statuses: &[HealthCheck],
    unusable_links: Vec<Finding>,
    owners: &NameOwners,
) -> Vec<Finding> {
    let incomplete = |text: String| {
        Finding::new(Verdict::Unknown, GATEWAY, text, "check each route with lictor explain")
    };
    let report = match evidence {
        Ok(Some(report)) => &report.value,
        Err(FetchError::NoResponse(reason)) => {
            return vec![incomplete(format!("the gateways were not checked: {reason}"))];
        }
        // Older servers do not have the endpoint, and other checks report a missing leader.
        Ok(None) | Err(_) => return Vec::new(),
    };
    let gateways = &report.gateways;
    let mut findings = limit(gateways.iter().filter_map(stopped_finding), "gateways do not run");
    findings.extend(limit(gateways.iter().filter_map(routes_finding), "gateways have no route"));
    findings.extend(limit(report.problems.iter().map(status_finding), "statuses are unhealthy"));
    findings.extend(
        statuses.iter().map(|it| Finding::new(Verdict::Warning, GATEWAY, &it.output, &it.notes)),
    );
    let paths = report.path_problems.iter();
    let paths = paths.map(|it| Finding::new(Verdict::Warning, GATEWAY, &it.problem, &it.fix));
    findings.extend(limit(paths, "gateways or links are missing"));
    findings.extend(limit(unusable_links.into_iter(), "links may be unusable"));
    let denials = gateways.iter().flat_map(|gateway| {
        gateway.backends.iter().filter_map(move |backend| denial_finding(gateway, backend, owners))
    });
    findings.extend(limit(denials, "backends deny their gateway"));
    let backends =
        gateways.iter().flat_map(|it| it.backends.iter().map(move |backend| (it, backend)));
    let ports = backends.flat_map(|(gateway, backend)| {
        let finding = |port: &u16| {
            tls_to_http_finding(Verdict::Warning, &gateway.name, &backend.service, *port)
        };
        backend.tls_to_http_ports.iter().map(finding)
    });
    findings.extend(limit(ports, "HTTP ports get TLS"));
    if let Some(gateway) = gateways.iter().find(|gateway| gateway.are_routes_hidden) {
        let text = format!("the routes of {} are not checked", gateway.name);
        findings.push(Finding::new(
            Verdict::Warning,
            GATEWAY,
            text,
            "pass a token with 'mesh:read'",
        ));
    }
    if report.is_truncated {
        let partial = incomplete("only some gateway routes and backends were checked".to_owned());
        findings.push(Finding { verdict: Verdict::Warning, ..partial });
    }
    if findings.is_empty() && !gateways.is_empty() {
        let text = format!("0 of {} gateways have a problem", gateways.len());
        findings.push(Finding::ok(GATEWAY, text));
    }
    findings
}

fn limit(mut findings: impl Iterator<Item = Finding>, problem: &str) -> Vec<Finding> {
    let mut listed = Vec::from_iter(findings.by_ref().take(MAX_LISTED));
    let more = findings.count();
    if more > 0 {
        let mend = "the web UI shows all gateways and config entries";
        listed.push(Finding::new(
            Verdict::Warning,
            GATEWAY,
            format!("{more} more {problem}"),
            mend,
        ));
    }
    listed
}

fn stopped_finding(gateway: &GatewaySummary) -> Option<Finding> {
    let GatewaySummary { name, kind, healthy_instances, kubernetes_gateway, .. } = gateway;
    (*healthy_instances == Some(0)).then(|| {
        let label = gateway_label(*kind, kubernetes_gateway.is_some());
        let text = format!("{label} {name} has no healthy instance");
        let mend = match kubernetes_gateway {
            Some(object) => missing_pods_advice(object),
            // Entries are replicated, so the gateway may run in another datacenter.
            None => format!(
                "if it runs, see its checks and `lictor maint` on its node; to start it in this \
                 datacenter: {}",
                start_command(*kind, name)
            ),
        };
        Finding::new(Verdict::Warning, GATEWAY, text, mend)
    })
}

fn routes_finding(gateway: &GatewaySummary) -> Option<Finding> {
    (gateway.has_no_routes && gateway.healthy_instances != Some(0)).then(|| {
        let label = gateway_label(gateway.kind, gateway.kubernetes_gateway.is_some());
        let text = format!("{label} {} has no route, so it serves no request", gateway.name);
        Finding::new(Verdict::Warning, GATEWAY, text, "expose a service, or remove the gateway")
    })
}

/// Behind a wildcard, intentions select the exposed services, so a denial is no problem.
fn denial_finding(
    gateway: &GatewaySummary,
    backend: &GatewayBackend,
    owners: &NameOwners,
) -> Option<Finding> {
    let GatewayBackend { service, denied_target: target, .. } = backend;
    if target.is_empty() || backend.is_from_wildcard {
        return None;
    }
    let (name, quoted) = (&gateway.name, shell_quote(&gateway.name));
    let verb = if backend.is_hidden_from_clients { "calls" } else { "exposes" };
    let text = format!("{name} {verb} {service}, but intentions deny its calls to {target}");
    let mend = if backend.is_denied_by_default {
        let is_kubernetes = gateway.kubernetes_gateway.is_some();
        owners.resource_advice(name, target).filter(|_| is_kubernetes).unwrap_or_else(|| {
            format!(
                "if that name is right, allow them: lictor intention create {quoted} {}",
                shell_quote(target)
            )
        })
    } else {
        format!("change the intention that lictor explain {quoted} {} shows", shell_quote(service))
    };
    Some(Finding::new(Verdict::Warning, GATEWAY, text, mend))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::diagnosis::traffic::Visible;

    fn check(report: Value) -> Vec<Finding> {
        let value = serde_json::from_value(report).unwrap();
        let owners = NameOwners::from_pairs(&[("*.shop", "shop")]);
        findings(&Ok(Some(Visible { value, is_filtered: false })), &[], Vec::new(), &owners)
    }

    #[test]
    fn stopped_gateways_statuses_and_denials_have_a_fix() {
        let backends = json!([
            {"Service": "web", "DeniedTarget": "web-v2", "IsDeniedByDefault": true},
            {"Service": "db", "DeniedTarget": "db", "IsFromWildcard": true},
            {"Service": "api"},
        ]);
        let gateway = json!({"Name": "edge", "Kind": "api-gateway", "HealthyInstances": 0,
            "Backends": backends});
        let condition = json!({"Type": "Bound", "Status": "False", "Reason": "NoMatchingParent"});
        let problem = json!({"Kind": "http-route", "Name": "shop", "Condition": condition});
        let found = check(json!({"Gateways": [gateway], "Problems": [problem]}));
        let [stopped, status, denial] = &found[..] else { panic!("{found:?}") };
        assert!(
            stopped.mend.ends_with("lictor connect proxy -gateway api -register -service edge")
        );
        assert!(status.text.starts_with("http-route shop has the status Bound=False"));
        assert!(status.mend.ends_with("lictor config read -kind http-route -name shop"));
        assert!(denial.mend.ends_with("lictor intention create edge web-v2"));
    }

    #[test]
    fn kubernetes_gateway_is_fixed_with_kubernetes_objects() {
        let backend =
            json!({"Service": "web.shop", "DeniedTarget": "web.shop", "IsDeniedByDefault": true});
        let gateway = json!({"Name": "edge.shop", "Kind": "api-gateway", "HealthyInstances": 0,
            "KubernetesGateway": {"Namespace": "shop", "Name": "edge"}, "Backends": [backend]});
        let found = check(json!({"Gateways": [gateway]}));
        let [stopped, denial] = &found[..] else { panic!("{found:?}") };
        assert!(stopped.mend.ends_with("kubectl -n shop describe gateway edge"), "{stopped:?}");
        assert!(denial.mend.contains("{name: edge, action: allow}"), "{denial:?}");
    }

    #[test]
    fn running_gateway_without_routes_is_a_warning() {
        let found = check(json!({"Gateways": [{"Name": "edge", "HasNoRoutes": true}]}));
        assert!(found[0].text.contains("edge has no route"), "{found:?}");
    }

    #[test]
    fn tls_to_an_http_port_is_a_warning() {
        let backends = json!([{"Service": "db", "TLSToHTTPPorts": [443]}]);
        let found = check(json!({"Gateways": [{"Name": "edge", "Backends": backends}]}));
        assert!(found[0].mend.contains("appProtocol"), "{found:?}");
    }

    #[test]
    fn missing_gateway_or_link_is_a_warning() {
        let found = check(json!({"PathProblems": [{"Problem": "no link", "Fix": "link it"}]}));
        assert_eq!(found, [Finding::new(Verdict::Warning, GATEWAY, "no link", "link it")]);
    }

    #[test]
    fn healthy_gateways_get_one_line_and_no_gateways_get_none() {
        assert!(check(json!({})).is_empty());
        let found = check(json!({"Gateways": [{"Name": "edge", "HealthyInstances": 1}]}));
        assert_eq!(found, [Finding::ok(GATEWAY, "0 of 1 gateways have a problem")]);
    }
}
