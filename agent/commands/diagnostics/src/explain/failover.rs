//! Finds the reports of a source that bypasses healthy instances for a failover target. Such calls
//! succeed, so neither the catalog nor the traffic step shows the cause.

use lictor_api::{
    mesh::{FAILED_OVER, MAX_FAILOVER_AGE_SECONDS},
    types::explain::ExplainedSplit,
};

use super::facts::{ConnectionFailure, ExplainFacts};

pub(super) fn of_split<'a>(
    facts: &'a ExplainFacts,
    split: &ExplainedSplit,
) -> Option<&'a ConnectionFailure> {
    let active = split.active().filter(|_| split.targets.len() > 1)?;
    reports(facts).find(|it| {
        it.service.eq_ignore_ascii_case(&active.service)
            && it
                .peer_datacenter
                .as_ref()
                .is_none_or(|dc| dc.eq_ignore_ascii_case(&active.location()))
    })
}

pub(super) fn of_destination(facts: &ExplainFacts) -> Option<&ConnectionFailure> {
    reports(facts).find(|it| facts.is_destination(&it.service))
}

fn reports(facts: &ExplainFacts) -> impl Iterator<Item = &ConnectionFailure> {
    let oldest = facts.now - MAX_FAILOVER_AGE_SECONDS;
    facts
        .reported
        .iter()
        .filter(move |it| it.result == FAILED_OVER && it.timestamp_seconds >= oldest)
}
