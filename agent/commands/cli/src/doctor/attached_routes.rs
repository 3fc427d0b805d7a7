//! Checks the HTTPRoutes and GRPCRoutes that are attached to Kubernetes Services.

use lictor_api::types::{attached_route::AttachedRoutesReport, gateway::service_host};

use crate::diagnosis::{
    FetchError, Finding, Verdict, gateway::describe_command, traffic::Evidence,
};

const SUBJECT: &str = "route";
const MAX_LISTED: usize = 5;

/// The operator reports the problems in the routes' statuses.
pub(super) fn findings(evidence: &Evidence<AttachedRoutesReport>) -> Vec<Finding> {
    let unchecked = |verdict, text: String| {
        Finding::new(verdict, SUBJECT, text, "check each route with lictor explain")
    };
    let report = match evidence {
        Ok(Some(report)) => &report.value,
        Err(FetchError::NoResponse(reason)) => {
            let text = format!("the routes of Kubernetes Services were not checked: {reason}");
            return vec![unchecked(Verdict::Unknown, text)];
        }
        // Older servers do not have the endpoint, and other checks report a missing leader.
        Ok(None) | Err(_) => return Vec::new(),
    };
    let mut empty = report.routes.iter().flat_map(|route| {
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
    });
    let mut findings = Vec::from_iter(empty.by_ref().take(MAX_LISTED));
    let more = empty.count();
    if more > 0 {
        findings
            .push(unchecked(Verdict::Warning, format!("{more} more backends have no endpoint")));
    }
    if report.is_truncated {
        let text = "only some routes of Kubernetes Services were checked".to_owned();
        findings.push(unchecked(Verdict::Warning, text));
    }
    findings
}
