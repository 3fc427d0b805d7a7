//! The steps of `lictor explain` for the routes that are attached to a Kubernetes Service.

use lictor_api::types::{
    attached_route::AttachedExplanation,
    explain::{ExplainedSplit, RouteExplanation},
    route_memory::OpenRouteLimit,
};

use crate::diagnosis::{Finding, Verdict, gateway::describe_command, shell_quote};

/// Names the Service port and its route objects. Also reports a request that matches no rule.
pub(super) fn parent_findings(explanation: &RouteExplanation) -> Vec<Finding> {
    let Some(attached) = &explanation.attached else { return Vec::new() };
    let AttachedExplanation { parent, routes, other_parents, exceeded_limit } = attached;
    let routes = Vec::from_iter(routes.iter().map(ToString::to_string)).join(" and ");
    if let Some([cause, fix]) = exceeded_limit.map(OpenRouteLimit::describe) {
        let text = format!("requests to {parent} skip {routes}: {cause}");
        return vec![Finding::new(Verdict::Broken, "route", text, fix)];
    }
    let text = format!(
        "requests to {parent} follow {routes}; explicit upstreams, pod addresses and ports without \
         a route do not"
    );
    let mut findings = vec![Finding::ok("route", text)];
    if !other_parents.is_empty() {
        let others = Vec::from_iter(other_parents.iter().map(ToString::to_string)).join(", ");
        let text = format!(
            "other ports with routes include {others}; -header 'host: NAME:PORT' selects one"
        );
        findings.push(Finding::ok("route", text));
    }
    if explanation.routes.is_empty() {
        let text = "no rule matches the request, so it gets 404 (x-lictor-reason: no_route)";
        let mend = format!("change the request, or add a rule: {}", read_command(explanation));
        findings.push(Finding::new(Verdict::Broken, "route", text, mend));
    }
    findings
}

pub(super) fn invalid_backend_finding(
    explanation: &RouteExplanation,
    split: &ExplainedSplit,
    on_failure: Verdict,
) -> Finding {
    let text = format!(
        "{} % have no valid backend, and get {} (x-lictor-reason: invalid_route)",
        split.percent, split.error_status
    );
    let mend = format!("its status names the cause: {}", read_command(explanation));
    Finding::new(on_failure, "target", text, mend)
}

/// A failing mirror is only a warning, because the original requests are not affected.
pub(super) fn mirror_finding(source: &str, mirror: &ExplainedSplit) -> Finding {
    let text = format!("copies of {} % go to {}", mirror.percent, mirror.backend);
    let target = mirror.active();
    let (cause, mend) = if target.is_none_or(|it| it.healthy == Some(0)) {
        ("it has no ready pod", "start one, or remove the mirror".to_owned())
    } else if let Some(target) = target
        && mirror.decision.as_ref().is_some_and(|it| !it.allowed)
    {
        let names = [source, &target.service].map(shell_quote).join(" ");
        ("intentions deny them", format!("lictor explain {names} shows the fix"))
    } else {
        return Finding::ok("mirror", text);
    };
    Finding::new(Verdict::Warning, "mirror", format!("{text}, but {cause}"), mend)
}

fn read_command(explanation: &RouteExplanation) -> String {
    let routes = explanation.attached.iter().flat_map(|attached| &attached.routes);
    Vec::from_iter(routes.map(|key| describe_command(key.kind.as_str(), &key.name))).join("; ")
}
