//! The check of `lictor doctor` for replication between datacenters. The servers find the problems.

use std::iter;

use lictor_api::{
    client::Client,
    types::replication::{DatacenterRole, ReplicationReport},
};

use crate::diagnosis::{
    FetchError, Finding, Verdict, fetch,
    replication::{
        OtherReport, REPLICATION, STATUS_COMMAND, fetch_other_reports, fetch_report, format_lag,
    },
    shell_quote,
};

/// The replication state of all datacenters.
#[derive(Debug, Default)]
pub(super) enum Federation {
    /// The agent is too old, or has no leader, or knows only one datacenter and cannot read its
    /// report.
    #[default]
    NotApplicable,
    /// There are several datacenters, and the request for this one's report failed.
    Unreadable(FetchError),
    Reports(Box<ReplicationReport>, Vec<OtherReport>),
}

impl Federation {
    /// Fetches all reports. The cluster must have a leader.
    pub(super) async fn fetch(client: &Client) -> Self {
        // Any token may list the datacenters.
        let (own, datacenters) = tokio::join!(
            fetch_report(client),
            fetch::<Vec<String>>(client, "/v1/catalog/datacenters", &[], ""),
        );
        match own {
            Ok(Some(own)) => {
                let others = fetch_other_reports(client, &own).await;
                Self::Reports(Box::new(own), others)
            }
            Err(error) if datacenters.as_ref().is_ok_and(|names| names.len() > 1) => {
                Self::Unreadable(error)
            }
            Ok(None) | Err(_) => Self::NotApplicable,
        }
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        let (own, others) = match self {
            Self::NotApplicable => return Vec::new(),
            Self::Unreadable(error) => return vec![Finding::unknown(REPLICATION, error)],
            Self::Reports(own, others) => (&**own, others),
        };
        let reports = others.iter().filter_map(|other| other.report.as_ref());
        let mut findings = problem_findings(own, "");
        for report in reports.clone() {
            // The prefix also tells where to run the commands of the fix.
            findings.extend(problem_findings(report, &format!("in {}: ", report.datacenter)));
        }
        let is_alone = own.role == DatacenterRole::Primary && others.is_empty();
        if findings.is_empty() && !is_alone {
            let states = Vec::from_iter(iter::once(own).chain(reports).map(describe_state));
            findings.push(Finding::ok(REPLICATION, states.join("; ")));
        }
        // Another datacenter's outage or ACLs must not change the exit code.
        for other in others.iter().filter(|other| other.report.is_none()) {
            let text = format!("{} is not checked: {}", other.datacenter, other.note);
            let mend =
                format!("run {STATUS_COMMAND} on an agent of {}", shell_quote(&other.datacenter));
            findings.push(Finding::new(Verdict::Warning, REPLICATION, text, mend));
        }
        findings
    }
}

fn problem_findings(report: &ReplicationReport, prefix: &str) -> Vec<Finding> {
    if report.problems.is_empty() && report.role == DatacenterRole::Waiting {
        let mend = format!("if this persists, run {STATUS_COMMAND}");
        return vec![Finding::new(Verdict::Warning, REPLICATION, describe_state(report), mend)];
    }
    let findings = report.problems.iter().map(|problem| {
        let verdict = if problem.is_error { Verdict::Broken } else { Verdict::Warning };
        let mend =
            if problem.fix.is_empty() { String::new() } else { format!("{prefix}{}", problem.fix) };
        Finding::new(verdict, REPLICATION, format!("{prefix}{}", problem.message), mend)
    });
    findings.collect()
}

fn describe_state(report: &ReplicationReport) -> String {
    let (name, primary) = (&report.datacenter, &report.primary_datacenter);
    let role = match report.role {
        DatacenterRole::Primary => format!("{name} is the primary"),
        DatacenterRole::Following => format!("{name} is following {primary}"),
        DatacenterRole::Independent => format!("{name} is independent of {primary}"),
        DatacenterRole::Waiting => {
            return format!("{name} is waiting for {primary}, and configures no sidecars");
        }
    };
    let progress = report.config_entries.iter().chain(&report.acls);
    match progress.max_by(|a, b| a.lag_seconds.total_cmp(&b.lag_seconds)) {
        Some(slowest) => format!("{role} (lag {})", format_lag(slowest)),
        None => role,
    }
}

#[cfg(test)]
mod tests {
    use lictor_api::types::replication::{ReplicationProblem, ReplicationProgress};

    use super::*;

    fn report(name: &str, role: DatacenterRole) -> ReplicationReport {
        let (datacenter, primary_datacenter) = (name.to_owned(), "dc1".to_owned());
        ReplicationReport { datacenter, primary_datacenter, role, ..ReplicationReport::default() }
    }

    /// Returns the findings as `Verdict text -> mend`. `None` is an unreachable datacenter.
    fn judge(own: ReplicationReport, others: Vec<Option<ReplicationReport>>) -> Vec<String> {
        let others = others.into_iter().map(|report| OtherReport {
            datacenter: "dc3".to_owned(),
            report,
            note: "no response".to_owned(),
        });
        let findings = Federation::Reports(Box::new(own), others.collect()).findings();
        findings.iter().map(|it| format!("{:?} {} -> {}", it.verdict, it.text, it.mend)).collect()
    }

    #[test]
    fn single_datacenter_has_no_findings() {
        assert!(judge(report("dc1", DatacenterRole::Primary), Vec::new()).is_empty());
        assert!(Federation::NotApplicable.findings().is_empty());
    }

    #[test]
    fn healthy_federation_has_one_line_with_the_largest_lag() {
        let lag = |lag_seconds| Some(ReplicationProgress { lag_seconds, ..Default::default() });
        let mut own = report("dc2", DatacenterRole::Following);
        (own.config_entries, own.acls) = (lag(0.0), lag(1.8));
        let findings = judge(own, vec![Some(report("dc1", DatacenterRole::Primary))]);
        assert_eq!(findings, ["Ok dc2 is following dc1 (lag 2 s); dc1 is the primary -> "]);
    }

    #[test]
    fn problems_keep_their_severity_and_fix() {
        let problem = |is_error, message: &str| ReplicationProblem {
            is_error,
            message: message.to_owned(),
            fix: "fix it".to_owned(),
        };
        let mut own = report("dc1", DatacenterRole::Primary);
        own.problems.push(problem(false, "two primaries"));
        let mut other = report("dc2", DatacenterRole::Following);
        other.problems.push(problem(true, "denied"));
        let expected = [
            "Warning two primaries -> fix it",
            "Broken in dc2: denied -> in dc2: fix it",
            "Warning dc3 is not checked: no response -> run lictor operator replication status on \
             an agent of dc3",
        ];
        assert_eq!(judge(own, vec![Some(other), None]), expected);
    }

    #[test]
    fn waiting_or_unreadable_datacenter_is_not_ok() {
        let waiting = judge(report("dc2", DatacenterRole::Waiting), Vec::new());
        assert!(waiting.len() == 1 && waiting[0].starts_with("Warning dc2 is waiting for dc1"));
        let denied = Federation::Unreadable(FetchError::Permission("'operator:read'".to_owned()));
        assert_eq!(denied.findings()[0].verdict, Verdict::Unknown);
    }
}
