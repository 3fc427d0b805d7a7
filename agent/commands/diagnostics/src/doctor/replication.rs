//! The check of `lictor doctor` for replication between datacenters. The servers find the problems.

use std::{collections::BTreeSet, iter};

use lictor_api::{
    client::Client,
    types::replication::{DatacenterRole, ReplicationReport},
};

use crate::diagnosis::{
    FetchError, Finding, Verdict, fetch,
    replication::{
        OLDER_VERSION, OtherReport, REPLICATION, STATUS_COMMAND, fetch_other_reports, fetch_report,
        format_lag,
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

    pub(super) fn own_report(&self) -> Option<&ReplicationReport> {
        match self {
            Self::Reports(own, _) => Some(&**own),
            Self::NotApplicable | Self::Unreadable(_) => None,
        }
    }

    /// Returns the reachable datacenters that have the same config entries as this one.
    pub(super) fn sharing_datacenters(&self) -> Vec<&str> {
        let Self::Reports(own, others) = self else { return Vec::new() };
        let shares = |report: &ReplicationReport| {
            report.role != DatacenterRole::Independent
                && report.primary_datacenter == own.primary_datacenter
        };
        let reports = others.iter().filter_map(|other| other.report.as_ref());
        reports.filter(|it| shares(own) && shares(it)).map(|it| it.datacenter.as_str()).collect()
    }

    /// Returns the findings about this datacenter and its primary, and those about the others.
    pub(super) fn findings(&self) -> (Vec<Finding>, Vec<Finding>) {
        let (own, others) = match self {
            Self::NotApplicable => return (Vec::new(), Vec::new()),
            Self::Unreadable(error) => {
                return (vec![Finding::unknown(REPLICATION, error)], Vec::new());
            }
            Self::Reports(own, others) => (&**own, others),
        };
        let reports = others.iter().filter_map(|other| other.report.as_ref());
        let (mut conflicts, mut remote) = (BTreeSet::new(), Vec::new());
        let mut local = Vec::from_iter(missing_primary_finding(own));
        local.extend(problem_findings(own, false, &mut conflicts));
        for report in reports.clone() {
            remote.extend(problem_findings(report, true, &mut conflicts));
        }
        let is_alone = own.role == DatacenterRole::Primary && others.is_empty();
        if local.is_empty() && remote.is_empty() && !is_alone {
            let states = Vec::from_iter(iter::once(own).chain(reports).map(describe_state));
            local.push(Finding::ok(REPLICATION, states.join("; ")));
        }
        for other in others.iter().filter(|other| other.report.is_none()) {
            let is_primary = other.datacenter == own.primary_datacenter;
            let findings = if is_primary { &mut local } else { &mut remote };
            findings.push(unchecked_finding(other));
        }
        (local, remote)
    }
}

/// An independent secondary may replicate nothing, and its servers then report no error.
fn missing_primary_finding(own: &ReplicationReport) -> Option<Finding> {
    let primary = &own.primary_datacenter;
    let is_listed = own.other_datacenters.iter().any(|other| other.name == *primary);
    (own.role == DatacenterRole::Independent && !is_listed).then(|| {
        let text = format!("the primary datacenter {primary} has no live server in the WAN pool");
        let mend = "run lictor members -wan, and check primary_datacenter and retry_join_wan";
        Finding::new(Verdict::Warning, REPLICATION, text, mend)
    })
}

/// Another datacenter's outage or ACLs must not change the exit code, so this is a warning.
fn unchecked_finding(other: &OtherReport) -> Finding {
    let name = shell_quote(&other.datacenter);
    let mend = if other.note == OLDER_VERSION {
        format!("upgrade the servers of {name}")
    } else {
        format!("run {STATUS_COMMAND} on an agent of {name}")
    };
    let text = format!("{} is not checked: {}", other.datacenter, other.note);
    Finding::new(Verdict::Warning, REPLICATION, text, mend)
}

/// `conflicts` holds the pairs of datacenters whose conflict is already listed. Both report it.
fn problem_findings<'a>(
    report: &'a ReplicationReport,
    is_remote: bool,
    conflicts: &mut BTreeSet<(&'a str, &'a str)>,
) -> Vec<Finding> {
    if report.problems.is_empty() && report.role == DatacenterRole::Waiting {
        let mend = format!("if this persists, run {STATUS_COMMAND}");
        return vec![Finding::new(Verdict::Warning, REPLICATION, describe_state(report), mend)];
    }
    let (name, mut findings) = (&report.datacenter, Vec::new());
    for problem in &report.problems {
        let (mut text, mut mend) = (problem.message.clone(), problem.fix.clone());
        let (own, other) = (name.as_str(), problem.conflicting_datacenter.as_str());
        if !other.is_empty() {
            if !conflicts.insert((own.min(other), own.max(other))) {
                continue;
            }
        } else if is_remote {
            if !text.starts_with(&format!("{name} ")) {
                text = format!("in {name}: {text}");
            }
            // The prefix tells where to run the commands of the fix.
            let has_place = [':', ' '].iter().any(|end| mend.contains(&format!(" in {name}{end}")));
            if !mend.is_empty() && !has_place {
                mend = format!("in {name}: {mend}");
            }
        }
        let verdict = if problem.is_error { Verdict::Broken } else { Verdict::Warning };
        findings.push(Finding::new(verdict, REPLICATION, text, mend));
    }
    findings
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
        describe(&Federation::Reports(Box::new(own), others.collect()))
    }

    fn describe(federation: &Federation) -> Vec<String> {
        let (local, remote) = federation.findings();
        local
            .iter()
            .chain(&remote)
            .map(|it| format!("{:?} {} -> {}", it.verdict, it.text, it.mend))
            .collect()
    }

    #[test]
    fn single_datacenter_has_no_findings() {
        assert!(judge(report("dc1", DatacenterRole::Primary), Vec::new()).is_empty());
        assert!(describe(&Federation::NotApplicable).is_empty());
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
            ..Default::default()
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

    fn with_warning(name: &str, message: &str, fix: &str) -> ReplicationReport {
        let (message, fix) = (message.to_owned(), fix.to_owned());
        let problems =
            vec![ReplicationProblem { is_error: false, message, fix, ..Default::default() }];
        ReplicationReport { problems, ..report(name, DatacenterRole::Primary) }
    }

    #[test]
    fn fix_names_another_datacenter_once() {
        let other = with_warning("dc2", "dc2 has its own CA", "run it in dc2 to switch");
        let findings = judge(report("dc1", DatacenterRole::Primary), vec![Some(other)]);
        assert_eq!(findings, ["Warning dc2 has its own CA -> run it in dc2 to switch"]);
    }

    #[test]
    fn conflict_is_reported_once() {
        let mut own = with_warning("dc1", "dc1 and dc2 both claim to be the primary", "fix it");
        let mut other = with_warning("dc2", "reworded", "fix it");
        own.problems[0].conflicting_datacenter = "dc2".to_owned();
        other.problems[0].conflicting_datacenter = "dc1".to_owned();
        let expected = ["Warning dc1 and dc2 both claim to be the primary -> fix it"];
        assert_eq!(judge(own, vec![Some(other)]), expected);
    }

    #[test]
    fn primary_comes_before_other_datacenters() {
        let other = |name: &str, report, note: &str| OtherReport {
            datacenter: name.to_owned(),
            report,
            note: note.to_owned(),
        };
        let independent = with_warning("dc0", "dc0 has its own entries", "follow in dc0: it saves");
        let others = vec![other("dc0", Some(independent), ""), other("dc1", None, OLDER_VERSION)];
        let own = Box::new(report("dc2", DatacenterRole::Following));
        let expected = [
            format!("Warning dc1 is not checked: {OLDER_VERSION} -> upgrade the servers of dc1"),
            "Warning dc0 has its own entries -> follow in dc0: it saves".to_owned(),
        ];
        assert_eq!(describe(&Federation::Reports(own, others)), expected);
        let alone = judge(report("dc2", DatacenterRole::Independent), Vec::new());
        assert!(alone[0].contains("dc1 has no live server"), "{alone:?}");
    }

    #[test]
    fn waiting_or_unreadable_datacenter_is_not_ok() {
        let waiting = judge(report("dc2", DatacenterRole::Waiting), Vec::new());
        assert!(waiting.len() == 1 && waiting[0].starts_with("Warning dc2 is waiting for dc1"));
        let denied = Federation::Unreadable(FetchError::Permission("'operator:read'".to_owned()));
        assert_eq!(denied.findings().0[0].verdict, Verdict::Unknown);
    }
}
