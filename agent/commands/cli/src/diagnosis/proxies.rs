//! Describes the current problems of proxies, for `lictor doctor`, `explain` and `top`.

use std::cmp::Reverse;

use lictor_api::types::proxy_problem::{ProblemVerdict, ProxyProblem};

use super::{Finding, Verdict, reported_line};

/// The subject of these findings.
pub const PROXY: &str = "proxy";
/// The subject of [`unanswered_finding`].
pub const UNANSWERED: &str = "unanswered";
const MAX_LISTED: usize = 5;

/// Returns one finding for each service, port and code, up to a limit. `problems` must be sorted.
pub fn findings<'a>(problems: impl IntoIterator<Item = &'a ProxyProblem>) -> Vec<Finding> {
    let problems = Vec::from_iter(problems);
    let groups =
        problems.chunk_by(|a, b| (a.code, &a.service, a.port) == (b.code, &b.service, b.port));
    let mut findings = Vec::from_iter(groups.map(|group| finding(group[0], group.len() - 1)));
    findings.sort_by_key(|finding| Reverse(finding.verdict));
    let mut findings = findings.into_iter();
    let mut listed = Vec::from_iter(findings.by_ref().take(MAX_LISTED));
    if let Some(next) = findings.next() {
        let text = format!("{} more services or listeners have problems", 1 + findings.count());
        listed.push(Finding::new(next.verdict, PROXY, text, "GET /v1/internal/traffic lists them"));
    }
    listed
}

/// Names calls that may be idle or may hang. A healthy mesh has such calls, so this is no warning.
pub fn unanswered_finding<'a>(
    calls: impl IntoIterator<Item = &'a ProxyProblem>,
) -> Option<Finding> {
    let mut calls = calls.into_iter();
    let Finding { mut text, mend, .. } = finding(calls.next()?, 0);
    if let others @ 1.. = calls.count() {
        text = format!("{text}; similar reports: {others}");
    }
    Some(Finding::new(Verdict::Ok, UNANSWERED, text, mend))
}

fn finding(problem: &ProxyProblem, similar: usize) -> Finding {
    let ProxyProblem { service, node, proxy_id, effect, fix, caller, upstream, .. } = problem;
    let verdict = match problem.verdict {
        ProblemVerdict::Broken => Verdict::Broken,
        ProblemVerdict::Unknown => Verdict::Unknown,
        ProblemVerdict::Warning => Verdict::Warning,
    };
    let mut text = match node.as_str() {
        "" => format!("a proxy of {service} {effect}"),
        _ => format!("the proxy {proxy_id} of {service} on {node} {effect}"),
    };
    let port = problem.port.map(|port| port.to_string()).unwrap_or_default();
    for (prefix, part) in [
        (" on port ", &port),
        (" for the caller ", caller),
        (" for the upstream ", upstream),
        (": ", &problem.detail),
    ] {
        if !part.is_empty() {
            text = format!("{text}{prefix}{}", reported_line(part));
        }
    }
    if similar > 0 {
        text = format!("{text}; similar problems of {service}: {similar}");
    }
    Finding::new(verdict, PROXY, text, fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_share_a_finding_and_the_list_is_limited() {
        let problems = Vec::from_iter((0..16).map(|number| ProxyProblem {
            service: format!("s{}", number / 2),
            ..ProxyProblem::default()
        }));
        let found = findings(&problems);
        assert!(found[0].text.ends_with("similar problems of s0: 1"), "{found:?}");
        assert!(found[5].text.starts_with("3 more") && found[5].verdict == Verdict::Unknown);
    }
}
