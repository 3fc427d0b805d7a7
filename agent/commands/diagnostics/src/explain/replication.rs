//! The step of `lictor explain` that reports missing or outdated entries of the primary.

use lictor_api::{
    error::MISSING_INTENTIONS,
    types::replication::{DatacenterRole, FOLLOW_COMMAND},
};

use super::facts::ExplainFacts;
use crate::diagnosis::{
    FetchError, Finding, Verdict, one_line,
    replication::{REPLICATION, STATUS_COMMAND},
};

pub(super) fn replication_finding(facts: &ExplainFacts) -> Option<Finding> {
    let mend = format!("run {STATUS_COMMAND} for the cause and its fix");
    let Some(report) = &facts.replication else {
        // The report needs `operator:read`. A waiting datacenter also rejects the intention check.
        let Err(FetchError::Rejected(reason)) = &facts.allowed else { return None };
        let text = format!("intentions cannot be checked: {reason}");
        let is_waiting = reason.contains(MISSING_INTENTIONS);
        return is_waiting.then(|| Finding::new(Verdict::Unknown, REPLICATION, text, mend));
    };
    let (name, primary) = (&report.datacenter, &report.primary_datacenter);
    if report.role == DatacenterRole::Independent {
        let text = format!(
            "{name} is independent, so the intentions and config entries of the primary \
             datacenter {primary} do not apply there"
        );
        let mend = format!("to compare them, run {FOLLOW_COMMAND} -dry-run in {name}");
        return Some(Finding::new(Verdict::Warning, REPLICATION, text, mend));
    }
    let error = report.config_entries.as_ref().map(|progress| one_line(&progress.error));
    let cause = error.filter(|error| !error.is_empty()).map(|error| format!(": {error}"));
    if report.role == DatacenterRole::Waiting {
        let text = format!(
            "{name} is waiting for the config entries of the primary datacenter {primary}, so its \
             sidecars get no configuration{}",
            cause.unwrap_or_default()
        );
        return Some(Finding::new(Verdict::Broken, REPLICATION, text, mend));
    }
    let text = format!(
        "replication from {primary} fails, so intentions and routes in {name} may be outdated{}",
        cause?
    );
    Some(Finding::new(Verdict::Warning, REPLICATION, text, mend))
}
