//! Checks the HTTPRoutes and GRPCRoutes that are attached to Kubernetes Services.

use lictor_api::types::{
    attached_route::{AttachedRoute, AttachedRoutesReport},
    gateway::service_host,
};

use crate::diagnosis::{
    FetchError, Finding, Verdict,
    gateway::describe_command,
    traffic::{Evidence, Visible},
};

const SUBJECT: &str = "route";
const MAX_LISTED: usize = 5;

/// The operator reports the problems in the routes' statuses.
pub(super) fn findings(evidence: &Evidence<AttachedRoutesReport>) -> Vec<Finding> {
    let unchecked = |verdict, text: String| {
        Finding::new(verdict, SUBJECT, text, "check each route with lictor explain")
    };
    let Visible { value: report, is_filtered } = match evidence {
        Ok(Some(visible)) => visible,
        Err(FetchError::NoResponse(reason)) => {
            let text = format!("the routes of Kubernetes Services were not checked: {reason}");
            return vec![unchecked(Verdict::Unknown, text)];
        }
        // Older servers do not have the endpoint, and other checks report a missing leader.
        Ok(None) | Err(_) => return Vec::new(),
    };
    let mut findings = Vec::new();
    let mut add_first = |all: &mut dyn Iterator<Item = Finding>, rest: &str| {
        findings.extend(all.take(MAX_LISTED));
        let more = all.count();
        findings.extend((more > 0).then(|| unchecked(Verdict::Warning, format!("{more} {rest}"))));
    };
    add_first(&mut report.routes.iter().filter_map(limit_finding), "more routes exceed a limit");
    add_first(&mut report.routes.iter().flat_map(empty_findings), "more backends have no endpoint");
    if report.is_truncated {
        let text = "only some routes of Kubernetes Services were checked".to_owned();
        findings.push(unchecked(Verdict::Warning, text));
    }
    if *is_filtered {
        let text = "the token may not read some routes of Kubernetes Services".to_owned();
        findings.push(Finding::new(
            Verdict::Warning,
            SUBJECT,
            text,
            "use a token with 'mesh:read'",
        ));
    }
    findings
}

fn limit_finding(route: &AttachedRoute) -> Option<Finding> {
    let [cause, fix] = route.exceeded_limit?.describe();
    let text = format!("{} on {}: {cause}", route.route, service_host(&route.service));
    Some(Finding::new(Verdict::Warning, SUBJECT, text, fix))
}

fn empty_findings(route: &AttachedRoute) -> impl Iterator<Item = Finding> {
    route.empty_backends.iter().map(move |backend| {
        let text = format!(
            "{} sends requests for {} to {backend}, which has no ready endpoint",
            route.route,
            service_host(&route.service)
        );
        let read = describe_command(route.route.kind.as_str(), &route.route.name);
        let mend = format!("start a pod, or set the backend's weight to 0: {read}");
        Finding::new(Verdict::Warning, SUBJECT, text, mend)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn reports_limits_empty_backends_and_hidden_routes() {
        let name = json!({"Namespace": "shop", "Name": "api"});
        let route = json!({
            "Cluster": "east", "Route": {"Kind": "HTTPRoute", "Name": name}, "Service": name,
            "Ports": [80], "ExceededLimit": "Namespace", "EmptyBackends": [{"Service": name, "Port": 81}],
        });
        let value = serde_json::from_value(json!({"Routes": vec![route; MAX_LISTED + 2]})).unwrap();
        let found = findings(&Ok(Some(Visible { value, is_filtered: true })));
        for (part, expected) in [
            ("HTTPRoute shop/api on api.shop.svc: pods in other namespaces ignore", MAX_LISTED),
            ("2 more routes exceed a limit", 1),
            ("to api.shop.svc:81, which has no ready endpoint", MAX_LISTED),
            ("2 more backends", 1),
            ("may not read", 1),
        ] {
            assert_eq!(
                found.iter().filter(|it| it.text.contains(part)).count(),
                expected,
                "{part}"
            );
        }
        assert!(findings(&Ok(Some(Visible::default()))).is_empty());
    }
}
