//! The checks of `lictor doctor` for the mesh CA.
//!
//! The replication report has the problems of an intermediate from the primary datacenter. These
//! checks report them only if the report is unavailable.

use std::ops::Range;

use jiff::Timestamp;
use lictor_api::{
    tls::intermediate_validity,
    types::{
        connect::CaRootList,
        replication::{CaSource, ReplicationReport},
    },
};

use super::facts::{Diagnosis, DoctorFacts};
use crate::diagnosis::{
    FetchError, Finding, Verdict, format_duration, one_line, replication::STATUS_COMMAND,
    root_expiry,
};

const AUTHORITY: &str = "authority";
/// An intermediate is renewed at half of its lifetime. With less than this percentage left, the
/// renewal is overdue.
const OVERDUE_PERCENT: i64 = 45;
const FIX_VAULT_ADVICE: &str = "fix the Vault error first";

pub(super) fn findings(facts: &DoctorFacts, has_leader: bool) -> Vec<Finding> {
    let report = facts.federation.own_report();
    let source = report.and_then(|report| report.ca.as_ref()).map(|ca| ca.source);
    let secondary = report.filter(|report| report.datacenter != report.primary_datacenter);
    let diagnosis = facts.own.as_ref().ok().map(|own| &own.diagnosis);
    let intermediate = facts.roots.as_ref().ok().and_then(active_intermediate);
    let is_from_primary = source == Some(CaSource::Primary);
    let follower = secondary.filter(|_| is_from_primary);
    let mut findings = Vec::new();
    match (&facts.roots, secondary) {
        (Ok(roots), _) => findings.extend(root_finding(roots, follower, facts.now)),
        // Without a CA, the request for the roots times out.
        (Err(_), Some(report)) if source == Some(CaSource::Waiting) => {
            findings.extend(waiting_finding(report));
        }
        // The agent rejects the request if the mesh is disabled, which is not a problem.
        (Err(FetchError::Rejected(_)), _) => {}
        (Err(_), _) if !has_leader => {}
        (Err(missing), _) => findings.push(Finding::unknown(AUTHORITY, missing)),
    }
    findings.extend(diagnosis.and_then(vault_finding));
    let has_expired = intermediate.as_ref().is_some_and(|validity| validity.end <= facts.now);
    let finding = intermediate.and_then(|it| intermediate_finding(&it, diagnosis, facts.now));
    findings.extend(finding.filter(|it| it.verdict == Verdict::Ok || !is_from_primary));
    let repeats_expiry = has_expired && diagnosis.is_some_and(|it| it.lacks_intermediate);
    let signing = diagnosis.and_then(|it| signing_finding(it, follower.is_some()));
    findings.extend(signing.filter(|_| !repeats_expiry));
    findings
}

fn active_intermediate(roots: &CaRootList) -> Option<Range<i64>> {
    intermediate_validity(roots.roots.iter().find(|root| root.id == roots.active_root_id)?)
}

/// `follower` is this datacenter's report, if its roots come from the primary.
fn root_finding(
    roots: &CaRootList,
    follower: Option<&ReplicationReport>,
    now: i64,
) -> Option<Finding> {
    let finding = root_expiry(roots, now)?;
    let Some(report) = follower.filter(|_| finding.verdict != Verdict::Ok) else {
        return Some(finding);
    };
    let mend = format!("run lictor doctor in {}, which owns the root", report.primary_datacenter);
    Some(Finding::new(finding.verdict, AUTHORITY, finding.text, mend))
}

/// Reports a secondary without a CA, unless its report already has an error.
fn waiting_finding(report: &ReplicationReport) -> Option<Finding> {
    let text = format!(
        "{} has no intermediate CA from {} yet, so its sidecars get no certificates",
        report.datacenter, report.primary_datacenter
    );
    let mend = format!("if this persists, run {STATUS_COMMAND}");
    let has_error = report.problems.iter().any(|problem| problem.is_error);
    (!has_error).then(|| Finding::new(Verdict::Warning, AUTHORITY, text, mend))
}

fn intermediate_finding(
    validity: &Range<i64>,
    diagnosis: Option<&Diagnosis>,
    now: i64,
) -> Option<Finding> {
    let (left, lifetime) = (validity.end - now, validity.end - validity.start);
    let duration = format_duration(left);
    let (verdict, text) = if left <= 0 {
        let effect = "so mesh connections fail";
        (Verdict::Broken, format!("the intermediate CA expired {duration} ago, {effect}"))
    } else if left * 100 < lifetime * OVERDUE_PERCENT {
        let cause = "and its renewal is overdue";
        (Verdict::Warning, format!("the intermediate CA expires in {duration}, {cause}"))
    } else {
        let end = Timestamp::from_second(validity.end).ok()?;
        return Some(Finding::ok(AUTHORITY, format!("the intermediate CA is valid until {end}")));
    };
    let mend = if diagnosis.is_some_and(|it| it.vault.is_some()) {
        FIX_VAULT_ADVICE
    } else {
        "the leader renews it: run lictor doctor there with a token that has operator:read, and \
         read its log"
    };
    Some(Finding::new(verdict, AUTHORITY, text, mend))
}

/// Reports that this server cannot use Vault. It keeps signing until the intermediate expires.
fn vault_finding(diagnosis: &Diagnosis) -> Option<Finding> {
    let reason = one_line(diagnosis.vault.as_deref()?);
    let text = format!("the Vault CA provider fails: {reason}");
    let mend = "start or unseal Vault, or correct its address and credentials with lictor connect \
                ca set-config (see docs/operations/vault-ca.md)";
    Some(Finding::new(Verdict::Warning, "vault", text, mend))
}

/// Reports that this server cannot sign certificates. Sidecars keep working until their current
/// certificates expire.
fn signing_finding(diagnosis: &Diagnosis, follows_primary: bool) -> Option<Finding> {
    let reason = one_line(diagnosis.authority.as_deref()?);
    let text = format!("this server cannot sign sidecar certificates: {reason}");
    let mend = if diagnosis.vault.is_some() {
        FIX_VAULT_ADVICE
    } else if follows_primary {
        "add this datacenter's key to each server's CA encryption key file, and keep the other keys"
    } else {
        "add the original key to each server's CA encryption key file and keep the other keys, or \
         create a new root (see docs/operations/recovery.md)"
    };
    Some(Finding::new(Verdict::Broken, AUTHORITY, text, mend))
}
