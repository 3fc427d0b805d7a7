//! The step of `lictor explain` that reports rejected and unsupported Envoy configuration.

use super::{
    facts::{ConnectionFailure, ExplainFacts},
    routing::DestinationShare,
};
use crate::diagnosis::{
    Finding, Verdict,
    envoy::{ENVOY, PROBLEMS_PATH, ProxyProblems, problem_advice, unchecked_finding},
};

const MAX_LISTED_PROBLEMS: usize = 8;

pub(super) fn envoy_findings(facts: &ExplainFacts) -> Vec<Finding> {
    let (source, destination) = (&facts.source.envoys, &facts.destination.envoys);
    let mut findings =
        problem_findings(&source.problems, Verdict::Broken, |it| affects_call(facts, it));
    let share = DestinationShare::from_facts(facts);
    if share != DestinationShare::Nothing {
        let inbound =
            problem_findings(&destination.problems, Verdict::Broken, ConnectionFailure::is_inbound);
        findings.extend(inbound.into_iter().map(|finding| share.limit_severity(finding)));
    }
    // The route and gateway steps decide whether calls need these proxies.
    let others = &facts.other_envoy_problems;
    findings.extend(problem_findings(others, Verdict::Warning, ConnectionFailure::is_inbound));
    if let Some(next) = findings.get(MAX_LISTED_PROBLEMS).map(|finding| finding.verdict) {
        let more = findings.drain(MAX_LISTED_PROBLEMS..).count();
        let text = format!("{more} more configuration problems affect these calls");
        findings.push(Finding::new(next, ENVOY, text, format!("GET {PROBLEMS_PATH} lists them")));
    }
    let unchecked = [source, destination].into_iter().filter(|envoys| !envoys.is_empty());
    findings.extend(unchecked.filter_map(|it| it.error.as_ref()).take(1).map(unchecked_finding));
    findings
}

fn problem_findings(
    proxies: &[ProxyProblems],
    verdict: Verdict,
    is_relevant: impl Fn(&ConnectionFailure) -> bool,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for proxy in proxies {
        for problem in proxy.failures.iter().filter(|&problem| is_relevant(problem)) {
            let (text, mend) = (proxy.describe(problem), problem_advice(problem));
            findings.push(Finding::new(proxy.verdict(problem, verdict), ENVOY, text, mend));
        }
    }
    findings
}

/// Returns whether a problem of the source's proxy concerns its calls to the destination.
fn affects_call(facts: &ExplainFacts, problem: &ConnectionFailure) -> bool {
    if problem.is_inbound() {
        return facts.gateway_kind().is_some();
    }
    let service = problem.service.as_str();
    // A problem that belongs to no single upstream has the proxy's own service.
    facts.is_source(service)
        || facts.is_destination(service)
        || facts.is_destination(&facts.resolve_upstream(service))
        || facts.upstream.query.as_deref().is_some_and(|it| it.eq_ignore_ascii_case(service))
}
