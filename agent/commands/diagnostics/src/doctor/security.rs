//! The checks of `lictor doctor` for the security profile.

use std::{collections::BTreeSet, time::Duration};

use lictor_api::{
    GoDuration,
    client::Client,
    types::security::{
        ALL_PARAMETER, Rule, SECURITY_PATH, SecurityReport, SecuritySettings, Violation,
    },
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
                let observed = GoDuration(Duration::from_secs(report.observed_seconds));
                let period = format!(
                    "the review covers stored records, and the requests of the last {observed}"
                );
                let mut findings = vec![profile(&report.settings), Finding::ok(SUBJECT, period)];
                findings.extend(list(&report, usize::MAX));
                findings.extend(report.unanswered_servers.iter().map(|name| {
                    unknown(
                        format!("the server {name} has not sent its recent requests"),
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
                "the agent or its server has no security profile".into(),
                "upgrade both",
            )],
            Err(error) => vec![Finding::unknown(SUBJECT, &error)],
        };
    DiagnosisReport::new(findings, |verdict, text| {
        match verdict {
        Verdict::Ok => "No stored record or recent request in this datacenter breaks a rule of the strict profile.".to_owned(),
        Verdict::Warning => "Review these findings; docs/operations/teams.md has the rules.".to_owned(),
        Verdict::Unknown => format!("The list is incomplete: {text}"),
        Verdict::Broken => format!("Broken: {text}"),
    }
    })
}

fn profile(settings: &SecuritySettings) -> Finding {
    let mut text = format!("the profile is {}", settings.profile);
    if settings.is_strict() && !settings.except.is_empty() {
        text += &format!(", except {}", Vec::from_iter(settings.except.clone()).join(", "));
    }
    Finding::ok(SUBJECT, text)
}

fn list(report: &SecurityReport, limit: usize) -> Vec<Finding> {
    let mut findings = Vec::from_iter(report.server_problems.iter().map(|it| {
        let verdict = if it.weakens_security { Verdict::Broken } else { Verdict::Warning };
        Finding::new(verdict, SUBJECT, &*it.problem, &*it.fix)
    }));
    // Several servers or backends can have the same violation.
    let (mut violations, mut seen) = (Vec::from_iter(&report.violations), BTreeSet::new());
    violations.sort_by_key(|it| it.age_seconds);
    violations.retain(|&it| seen.insert((&it.rule, &it.problem)));
    findings.extend(violations.iter().take(limit).map(|it| describe(it, &report.settings)));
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

fn describe(violation: &Violation, settings: &SecuritySettings) -> Finding {
    let Violation { rule, problem, fix, is_enforced, affects_traffic, age_seconds, .. } = violation;
    let is_server_name = rule == Rule::ServerNames.name();
    let (verdict, effect) = match (*is_enforced, *affects_traffic, age_seconds) {
        (false, ..) if settings.except.contains(rule) => {
            (Verdict::Ok, "allowed by security.except")
        }
        (true, true, _) => (Verdict::Broken, "calls are refused"),
        (false, true, _) => (Verdict::Warning, "strict would refuse calls"),
        (true, _, Some(_)) => (Verdict::Warning, "refused"),
        (false, _, Some(_)) => (Verdict::Warning, "strict would refuse"),
        (true, _, None) if is_server_name => (Verdict::Warning, "withheld from the certificate"),
        (false, _, None) if is_server_name => (Verdict::Warning, "strict would withhold"),
        (_, _, None) => (Verdict::Warning, "check the token"),
    };
    let age = age_seconds
        .map(|it| format!(", {} ago", GoDuration(Duration::from_secs(it))))
        .unwrap_or_default();
    let fix = if verdict == Verdict::Ok { "" } else { fix };
    Finding::new(verdict, SUBJECT, format!("{effect}: {problem} (rule {rule}{age})"), fix)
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
    fn withheld_server_name_causes_a_warning() {
        let settings = SecuritySettings::default();
        for (is_enforced, effect) in [(false, "strict would withhold"), (true, "withheld from")] {
            let found = settings.violation(Rule::ServerNames, "edge", String::new());
            let finding = describe(&Violation { is_enforced, ..found }, &settings);
            assert_eq!(finding.verdict, Verdict::Warning);
            assert!(finding.text.starts_with(effect), "{finding:?}");
        }
    }
}
