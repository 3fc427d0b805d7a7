//! Judges the current problems of proxies, for `lictor doctor`, `explain` and `top`.

use lictor_api::types::proxy_problem::{ProxyProblem, ProxyProblemCode as Code};

use super::{Finding, Verdict, reported_line};

/// The subject of these findings.
pub(crate) const PROXY: &str = "proxy";
const MAX_LISTED: usize = 5;

/// Returns one finding for each service, port and code, up to a limit. `problems` must be sorted.
pub(crate) fn findings<'a>(problems: impl IntoIterator<Item = &'a ProxyProblem>) -> Vec<Finding> {
    let problems = Vec::from_iter(problems);
    let groups =
        problems.chunk_by(|a, b| (a.code, &a.service, a.port) == (b.code, &b.service, b.port));
    let mut findings = groups.map(|group| finding(group[0], group.len() - 1));
    let mut listed = Vec::from_iter(findings.by_ref().take(MAX_LISTED));
    if let Some(next) = findings.next() {
        let text = format!("{} more services or listeners have problems", 1 + findings.count());
        listed.push(Finding::new(next.verdict, PROXY, text, "GET /v1/internal/traffic lists them"));
    }
    listed
}

fn finding(problem: &ProxyProblem, similar: usize) -> Finding {
    let (verdict, effect, fix) = match problem.code {
        Code::ListenerClosed => {
            (Verdict::Broken, "does not listen", "free the port, or correct the listener")
        }
        Code::CertificateUnusable => {
            (Verdict::Broken, "fails TLS handshakes", "correct or renew the certificate")
        }
        Code::Disconnected => (
            Verdict::Unknown,
            "does not respond to the servers, so it may follow old intentions and routes",
            "check that it runs a current version, that its token is valid, and that its agent \
             is connected; its log has the cause",
        ),
        Code::CertificateNotReplaced => (
            Verdict::Warning,
            "keeps an old certificate",
            "correct the new certificate and its key",
        ),
        Code::CertificateExpiring => {
            (Verdict::Warning, "needs a new certificate", "renew the certificate and its chain")
        }
        Code::Unknown => (Verdict::Warning, "has a problem", "read its log"),
    };
    let ProxyProblem { service, node, proxy_id, port, detail, .. } = problem;
    let mut text = format!("the proxy {proxy_id} of {service} on {node} {effect}");
    if let Some(port) = port {
        text = format!("{text} on port {port}: {}", reported_line(detail));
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
            code: Code::Disconnected,
            service: format!("s{}", number / 2),
            ..ProxyProblem::default()
        }));
        let found = findings(&problems);
        assert!(found[0].text.ends_with("similar problems of s0: 1"), "{found:?}");
        assert!(found[5].text.starts_with("3 more") && found[5].verdict == Verdict::Unknown);
    }
}
