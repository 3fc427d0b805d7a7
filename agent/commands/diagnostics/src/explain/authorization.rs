//! The step of `lictor explain` that reports intentions, L7 permissions and external authorization.

use lictor_api::{
    failure::Class,
    namespace::Pattern,
    types::explain::{
        BAD_REQUEST_REASON, DecidingIntention, ExplainedSplit, ExplainedTarget, IntentionDecision,
    },
};

use super::{
    facts::ExplainFacts,
    peers,
    pods::pod_proxies,
    remote::{in_datacenter, missing_decision_finding},
    routing::{all_splits, failure_verdict, target_name},
};
use crate::diagnosis::{FetchError, Finding, Verdict, shell_quote};

/// Reports for each target whether the source may call it, and which intention decides.
pub(super) fn authorization_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let Some(explanation) = facts.explanation() else { return vec![connection_finding(facts)] };
    let on_denial = failure_verdict(explanation);
    let mut findings = Vec::new();
    for split in all_splits(explanation) {
        let Some(target) = split.active() else { continue };
        let service = &target.service;
        let is_own = service.eq_ignore_ascii_case(&facts.destination.name);
        let intention = match &split.decision {
            _ if split.is_outside_mesh && target.healthy == Some(0) => None,
            _ if split.is_outside_mesh => {
                let text =
                    format!("{service} has no pod in the mesh, so no intention or mTLS applies");
                Some(Finding::ok("intention", text))
            }
            Some(decision) => {
                let finding = decision_finding(facts, service, decision, on_denial);
                Some(in_datacenter(finding, &target.datacenter))
            }
            None if !target.peer.is_empty() => peers::intention_finding(facts, target),
            None if !target.datacenter.is_empty() => missing_decision_finding(facts, split, target),
            // A denied connection says nothing about the requests to an HTTP service.
            None if is_own && (!split.is_http || facts.is_connection_allowed() == Ok(true)) => {
                Some(connection_finding(facts))
            }
            None => {
                let needs = FetchError::Permission(format!("'intention:read' on {service:?}"));
                Some(Finding::unknown("intention", &needs))
            }
        };
        let external = split.has_external_authorization.then(|| {
            let text =
                format!("the sidecars of {service} also ask an external service, which may refuse");
            Finding::ok("ext-authz", with_reason(facts, text, Class::ExternalDenied.as_str()))
        });
        for finding in intention.into_iter().chain(external).chain(standby_findings(facts, split)) {
            if !findings.contains(&finding) {
                findings.push(finding);
            }
        }
    }
    findings
}

/// Reports the standby targets that would deny the traffic after a failover.
fn standby_findings(facts: &ExplainFacts, split: &ExplainedSplit) -> Vec<Finding> {
    let is_active = |target: &ExplainedTarget| {
        split.active().is_some_and(|active| {
            active.service.eq_ignore_ascii_case(&target.service)
                && active.location() == target.location()
        })
    };
    let standby = split.targets.iter().filter(|it| it.peer.is_empty() && !is_active(it));
    standby.filter_map(|target| standby_finding(facts, split, target)).collect()
}

fn standby_finding(
    facts: &ExplainFacts,
    split: &ExplainedSplit,
    target: &ExplainedTarget,
) -> Option<Finding> {
    let service = &target.service;
    match &target.decision {
        Some(decision) if decision.allowed => None,
        Some(decision) => {
            let denial = decision_finding(facts, service, decision, Verdict::Broken);
            // Intentions apply to all subsets.
            let name = target_name(&ExplainedTarget { subset: String::new(), ..target.clone() });
            let text = format!("calls will fail when {name} takes over: {}", denial.text);
            let mend = in_datacenter(denial, &target.datacenter).mend;
            Some(Finding::new(Verdict::Broken, "failover", text, mend))
        }
        None if target.is_local() => {
            let text = format!("the intentions of the standby target {service} are not checked");
            let mend =
                format!("pass a token with 'intention:read' on {service}, or upgrade the servers");
            Some(Finding::new(Verdict::Warning, "failover", text, mend))
        }
        None => {
            let missing = missing_decision_finding(facts, split, target)?;
            Some(Finding { verdict: Verdict::Warning, subject: "failover", ..missing })
        }
    }
}

/// Reports the decision for TCP connections from Consul's endpoints. They are available with fewer
/// ACL permissions and on older agents.
fn connection_finding(facts: &ExplainFacts) -> Finding {
    let destination = &facts.destination.name;
    let allowed = match facts.is_connection_allowed() {
        Ok(allowed) => allowed,
        Err(missing) => return Finding::unknown("intention", missing),
    };
    let mut decision = IntentionDecision { allowed, ..IntentionDecision::default() };
    let lists = match &facts.intentions {
        Ok(lists) => lists,
        Err(missing) => {
            let verb = if allowed { "allows" } else { "denies" };
            let text =
                format!("an intention or the default {verb} it; details unavailable: {missing}");
            let plain = decision_finding(facts, destination, &decision, Verdict::Broken);
            return Finding::new(plain.verdict, plain.subject, text, plain.mend);
        }
    };
    // The narrowest destination decides, and then the narrowest source.
    let all = lists.values().flatten();
    let matching = all.filter(|it| Pattern::parse(&it.source()).matches(&facts.source.name));
    let deciding = matching
        .min_by_key(|&it| (Pattern::parse(&it.destination_name), Pattern::parse(&it.source_name)));
    if let Some(intention) = deciding {
        decision.intention = Some(intention.into());
        if !intention.permissions.is_empty() {
            "its L7 permissions deny TCP connections".clone_into(&mut decision.detail);
        }
    }
    decision_finding(facts, destination, &decision, Verdict::Broken)
}

fn decision_finding(
    facts: &ExplainFacts,
    service: &str,
    decision: &IntentionDecision,
    on_denial: Verdict,
) -> Finding {
    let IntentionDecision { allowed, intention, path, reason, detail, .. } = decision;
    let subject = match path.as_str() {
        _ if decision.depends_on_request => "some requests".to_owned(),
        "" if service.eq_ignore_ascii_case(&facts.destination.name) => "it".to_owned(),
        "" => format!("calls to {service}"),
        path => format!("the request for {path} at {service}"),
    };
    let verb = if *allowed { "allows" } else { "denies" };
    let mut text = match intention {
        _ if reason == BAD_REQUEST_REASON => format!("the sidecar refuses {subject}"),
        Some(intention) => format!("{} {verb} {subject}", describe_intention(intention)),
        None => format!("no intention matches, and the default {verb} {subject}"),
    };
    if !detail.is_empty() {
        text = format!("{text}: {detail}");
    }
    let needs_token = reason.is_empty() && !decision.jwt_providers.is_empty();
    let reason = if needs_token { Class::JwtRefused.as_str() } else { reason };
    let text = with_reason(facts, text, reason);
    if *allowed {
        return Finding::ok("intention", text);
    }
    Finding::new(on_denial, "intention", text, denial_advice(facts, service, decision))
}

fn with_reason(facts: &ExplainFacts, text: String, reason: &str) -> String {
    // Envoy does not send this header.
    if reason.is_empty() || !facts.destination.envoys.is_empty() {
        return text;
    }
    format!("{text} (x-lictor-reason: {reason})")
}

/// The user may have denied the traffic on purpose, so the advice starts with "to allow it".
pub(super) fn denial_advice(
    facts: &ExplainFacts,
    service: &str,
    decision: &IntentionDecision,
) -> String {
    let source = &facts.source.name;
    // The deny of another Service that selects the same pods would outlast an allow for `service`.
    let named = decision.intention.as_ref().map(|intention| intention.destination_name.as_str());
    let service = named.filter(|name| !Pattern::parse(name).is_wildcard()).unwrap_or(service);
    let create = |flag: &str| {
        let (source, service) = (shell_quote(source), shell_quote(service));
        format!("to allow it: lictor intention create {flag}{source} {service}")
    };
    match &decision.intention {
        _ if decision.reason == BAD_REQUEST_REASON => {
            "change the request, or RequestNormalization in the mesh config entry".to_owned()
        }
        Some(intention) if intention.is_emergency_deny => format!(
            "to lift this emergency deny: lictor intention delete {} {}",
            shell_quote(&intention.source_name),
            shell_quote(&intention.destination_name)
        ),
        Some(intention) if intention.is_from_kubernetes => {
            // An allow source would replace or bypass all of the permissions.
            let allow = facts
                .owners
                .resource_advice(source, service)
                .filter(|_| decision.detail.is_empty());
            allow.unwrap_or_else(|| {
                let list = facts.owners.list_resources_command(&intention.destination_name);
                format!("edit its ServiceIntentions resource: {list}")
            })
        }
        // `intention create` would replace or bypass all of the permissions.
        Some(intention) if !decision.detail.is_empty() => format!(
            "to allow it, edit the config entry: lictor config read -kind service-intentions -name \
             {}",
            shell_quote(&intention.destination_name)
        ),
        Some(intention)
            if intention.source_name.eq_ignore_ascii_case(source)
                && intention.destination_name.eq_ignore_ascii_case(service) =>
        {
            create("-replace ")
        }
        _ if pod_proxies(&facts.destination).next().is_some()
            && peers::source_finding(facts).is_none() =>
        {
            facts.owners.resource_advice(source, service).unwrap_or_else(|| create(""))
        }
        _ => create(""),
    }
}

/// Describes an intention with its scope, precedence and origin.
fn describe_intention(intention: &DecidingIntention) -> String {
    let DecidingIntention { source_name, destination_name, precedence, .. } = intention;
    let scope = match (
        Pattern::parse(lictor_api::peer_name::split(source_name).1),
        Pattern::parse(destination_name),
    ) {
        (Pattern::Service(_), Pattern::Service(_)) => "exact match",
        (Pattern::Namespace(_), Pattern::Service(_)) => "source namespace",
        (Pattern::Any, Pattern::Service(_)) => "any source",
        (Pattern::Service(_), Pattern::Namespace(_)) => "destination namespace",
        (Pattern::Namespace(_), Pattern::Namespace(_)) => "source and destination namespaces",
        (Pattern::Any, Pattern::Namespace(_)) => "any source, destination namespace",
        (Pattern::Service(_), Pattern::Any) => "any destination",
        (Pattern::Namespace(_), Pattern::Any) => "source namespace, any destination",
        (Pattern::Any, Pattern::Any) => "all services",
    };
    let origin =
        if intention.is_from_kubernetes { ", from a ServiceIntentions object" } else { "" };
    format!(
        "the intention {source_name} => {destination_name} ({scope}, precedence \
         {precedence}{origin})"
    )
}
