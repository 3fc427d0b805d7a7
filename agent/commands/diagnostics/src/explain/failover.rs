//! Finds the reports of a source that bypasses healthy instances for a failover target. Such calls
//! succeed, so neither the catalog nor the traffic step shows the cause.

use lictor_api::{
    mesh::{FAILED_OVER, INSTANCE_AVOIDED, MAX_FAILOVER_AGE_SECONDS},
    types::explain::ExplainedSplit,
};

use super::facts::{ConnectionFailure, ExplainFacts};

pub(super) fn of_split<'a>(
    facts: &'a ExplainFacts,
    split: &ExplainedSplit,
) -> Option<&'a ConnectionFailure> {
    let active = split.active().filter(|_| split.targets.len() > 1)?;
    reports(facts, FAILED_OVER).find(|it| {
        it.service.eq_ignore_ascii_case(&active.service)
            && it
                .peer_datacenter
                .as_ref()
                .is_none_or(|dc| dc.eq_ignore_ascii_case(&active.location()))
    })
}

pub(super) fn of_destination(facts: &ExplainFacts) -> Option<&ConnectionFailure> {
    reports(facts, FAILED_OVER).find(|it| facts.is_destination(&it.service))
}

/// Returns the report that the source avoids a slow or failing instance of the destination.
pub(super) fn avoided_instance(facts: &ExplainFacts) -> Option<&ConnectionFailure> {
    reports(facts, INSTANCE_AVOIDED).find(|report| facts.is_destination(&report.service))
}

fn reports<'a>(
    facts: &'a ExplainFacts,
    result: &'static str,
) -> impl Iterator<Item = &'a ConnectionFailure> {
    let oldest = facts.now - MAX_FAILOVER_AGE_SECONDS;
    facts.reported.iter().filter(move |it| it.result == result && it.timestamp_seconds >= oldest)
}
