//! The checks of `lictor doctor` for the security rules.

use std::collections::BTreeSet;

use lictor_api::{
    client::Client,
    types::security::{ALL_PARAMETER, Rule, SECURITY_PATH, SecurityReport, Violation},
};

use super::application_ports;
use crate::diagnosis::{
    DiagnosisReport, FetchError, Finding, Verdict,
    traffic::{Evidence, Visible, fetch_evidence},
};

const SUBJECT: &str = "security";
/// The limit without `-security`.
const MAX_LISTED: usize = 10;

/// Reports refused calls, and servers whose settings are not in effect.
pub(super) fn findings(report: &Evidence<SecurityReport>) -> Vec<Finding> {
    match report {
        Ok(Some(Visible { value, .. })) => {
            // Only the removal of a key depends on the state of every server.
            let is_rotating = value.encryption_keys.values().any(|it| it.len() > 1);
            let unanswered = value.unanswered_servers.iter().filter(|_| is_rotating).map(|name| {
                let text =
                    format!("the server {name} has not reported whether it finished sealing");
                Finding::new(Verdict::Warning, SUBJECT, text, "keep the older encryption keys")
            });
            list(value, MAX_LISTED).into_iter().chain(unanswered).collect()
        }
        // The checks of the servers and the traffic name the missing permissions.
        Ok(None) | Err(FetchError::Permission(_)) => Vec::new(),
        Err(error) => vec![Finding::unknown(SUBJECT, error)],
    }
}

/// Runs `doctor -security`.
pub(super) async fn review(client: &Client) -> DiagnosisReport {
    let findings =
        match fetch_evidence::<SecurityReport>(client, SECURITY_PATH, &[(ALL_PARAMETER, "")]).await
        {
            Ok(Some(Visible { value: report, is_filtered })) => {
                let mut findings = exceptions(&report);
                findings.extend(Box::pin(default_allow_finding(client)).await);
                findings.extend(list(&report, usize::MAX));
                findings.extend(report.unanswered_servers.iter().map(|name| {
                    unknown(
                        format!("the server {name} has not sent its findings"),
                        "check that it runs, and has this version",
                    )
                }));
                findings.extend(is_filtered.then(|| {
                    unknown(
                        "some findings are hidden".into(),
                        "pass a token that may read all services",
                    )
                }));
                findings.extend(Box::pin(application_ports::review(client)).await);
                findings
            }
            Ok(None) => vec![unknown(
                "the agent has no security report".into(),
                "point -http-addr at a lictor agent",
            )],
            Err(error) => vec![Finding::unknown(SUBJECT, &error)],
        };
    DiagnosisReport::new(findings, |verdict, text| match verdict {
        Verdict::Ok => "No stored record in this datacenter breaks a security rule.".to_owned(),
        Verdict::Warning => {
            "Review these findings; docs/operations/teams.md has the rules.".to_owned()
        }
        Verdict::Unknown => format!("The list is incomplete: {text}"),
        Verdict::Broken => format!("Broken: {text}"),
    })
}

/// Warns unless ACLs deny by default. Each response has the policy in a header, also a refusal.
async fn default_allow_finding(client: &Client) -> Option<Finding> {
    let response = client.get("/v1/status/leader", &[]).await.ok()?;
    (response.headers.get("x-consul-default-acl-policy")? == "allow").then(|| {
        let text = "ACLs do not deny by default, so every caller is an administrator, and some \
                    security rules do not apply";
        let fix = "enable ACLs with the default policy deny; see docs/operations/security.md";
        Finding::new(Verdict::Warning, SUBJECT, text, fix)
    })
}

fn exceptions(report: &SecurityReport) -> Vec<Finding> {
    let mut texts = vec!["the stored records are checked against all security rules".to_owned()];
    if !report.servers_allowing_plaintext.is_empty() {
        let servers = report.servers_allowing_plaintext.join(", ");
        texts.push(format!("security.allow_plaintext is set on {servers}"));
    }
    if !report.settings.mesh_gateways.is_empty() {
        let names =
            Vec::from_iter(report.settings.mesh_gateways.iter().map(String::as_str)).join(", ");
        texts.push(format!("security.mesh_gateways lists {names}"));
    }
    texts.into_iter().map(|text| Finding::ok(SUBJECT, text)).collect()
}

fn list(report: &SecurityReport, limit: usize) -> Vec<Finding> {
    let mut findings = Vec::from_iter(report.server_problems.iter().map(|it| {
        let verdict = if it.weakens_security { Verdict::Broken } else { Verdict::Warning };
        Finding::new(verdict, SUBJECT, &*it.problem, &*it.fix)
    }));
    // Several servers or backends can have the same violation.
    let (mut violations, mut seen) = (Vec::from_iter(&report.violations), BTreeSet::new());
    violations.sort_by_key(|found| !found.affects_traffic);
    violations.retain(|&it| seen.insert((&it.rule, &it.problem)));
    findings.extend(violations.iter().take(limit).map(|found| describe(found)));
    if violations.len() > limit {
        let text = format!("{} further violations are not listed", violations.len() - limit);
        findings.push(Finding::new(Verdict::Warning, SUBJECT, text, "run lictor doctor -security"));
    }
    findings.extend(report.is_truncated.then(|| {
        unknown(
            "the search has reached its limit".into(),
            "fix the listed findings, or try again when the servers are less busy",
        )
    }));
    findings
}

fn describe(Violation { rule, problem, fix, affects_traffic, .. }: &Violation) -> Finding {
    let effects = [
        (Rule::ServerNames, "withheld from the certificate"),
        (Rule::EnvoyBootstrap, "left out of Envoy's bootstrap"),
        (Rule::PlaintextKeys, "keys are withheld"),
    ];
    let known = effects.into_iter().find(|(known, _)| known.name() == rule);
    let (verdict, effect) = match known {
        _ if *affects_traffic => (Verdict::Broken, "calls are refused"),
        Some((_, effect)) => (Verdict::Warning, effect),
        // Only some tokens may repeat the registration.
        None => (Verdict::Warning, "check the token"),
    };
    Finding::new(verdict, SUBJECT, format!("{effect}: {problem} (rule {rule})"), fix)
}

fn unknown(text: String, fix: &str) -> Finding {
    Finding::new(Verdict::Unknown, SUBJECT, text, fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_server_causes_a_warning_only_during_a_key_rotation() {
        let with_keys = |keys: &[&str]| {
            let keys = Vec::from_iter(keys.iter().copied().map(String::from));
            let value = SecurityReport {
                unanswered_servers: vec!["b".to_owned()],
                encryption_keys: [("a".to_owned(), keys)].into(),
                ..SecurityReport::default()
            };
            findings(&Ok(Some(Visible { value, is_filtered: false })))
        };
        assert!(with_keys(&[]).is_empty() && with_keys(&["new"]).is_empty());
        let text = "the server b has not reported whether it finished sealing";
        let warning =
            Finding::new(Verdict::Warning, SUBJECT, text, "keep the older encryption keys");
        assert_eq!(with_keys(&["new", "old"]), [warning]);
    }

    #[test]
    fn only_refused_calls_are_broken() {
        for (found, verdict, effect) in [
            (Rule::ServerNames.violation("edge", String::new()), Verdict::Warning, "withheld from"),
            (Rule::MeshGateways.violation("edge", String::new()), Verdict::Warning, "check the"),
            (
                Rule::TrustedProxies.traffic_violation("edge", String::new()),
                Verdict::Broken,
                "calls",
            ),
        ] {
            let finding = describe(&found);
            assert_eq!(finding.verdict, verdict);
            assert!(finding.text.starts_with(effect), "{finding:?}");
        }
    }
}
