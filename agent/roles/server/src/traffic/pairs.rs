//! Commits the pairs of services that reports show, for `lictor intention suggest`.
//!
//! A pair has no datacenter, because intentions are shared and ignore it. A call between two
//! datacenters is recorded in both. A call across a peering is not recorded, because its name
//! would stand for a local service.

use std::{collections::BTreeSet, time::Duration};

use lictor_api::{
    server::v1::AuthorizedTrafficReport,
    traffic::{DENIAL_REASONS, MAX_SERIES_PER_REPORT, v1::Series},
};
use lictor_consensus::ConsensusError;
use lictor_core::{
    feature_level::OBSERVED_CALLS_LEVEL,
    fsm::{Command, ObservedCallsCommand},
    state::{State, observed_calls::Sighting},
};
use tokio::time::timeout;

use super::window::{has_valid_peer, own_service};
use crate::{Server, ServerError};

/// Maximum time that a slow log delays the acknowledgment of reports.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// The failure reason of a call to a target without instances.
const NO_ENDPOINTS_REASON: &str = "no_endpoints";

/// Returns the command that records the news in `reports`, if there are any.
pub(super) fn command_for_news(
    state: &State,
    reports: &[AuthorizedTrafficReport],
    time: i64,
) -> Option<Command> {
    if state.cluster.feature_level < OBSERVED_CALLS_LEVEL {
        return None;
    }
    let (mut news, mut has_overflow) = (BTreeSet::new(), false);
    for AuthorizedTrafficReport { reporter, report, .. } in reports {
        let Some((reporter, report)) = reporter.as_ref().zip(report.as_ref()) else { continue };
        for series in report.series.iter().take(MAX_SERIES_PER_REPORT) {
            has_overflow |= series.peer.is_empty();
            news.extend(sighting(own_service(reporter, series), series).filter(|sighting| {
                state.observed_calls.is_news(sighting, time) && has_destination(state, series)
            }));
        }
    }
    has_overflow &= state.observed_calls.is_overflow_news(time);
    let sightings: Vec<Sighting> = news.into_iter().collect();
    (has_overflow || !sightings.is_empty()).then(|| {
        Command::ObservedCalls(ObservedCallsCommand::Record { time, sightings, has_overflow })
    })
}

fn sighting(service: &str, series: &Series) -> Option<Sighting> {
    let crosses_peering = lictor_api::peer_name::of_location(&series.peer_datacenter).is_some();
    if crosses_peering
        || !has_valid_peer(series)
        || series.calls == 0 && series.open_connections == 0
    {
        return None;
    }
    // Only a plaintext call that has worked is a reason to suggest an intention.
    let is_denial = |reason: &str| series.is_plaintext || DENIAL_REASONS.contains(&reason);
    let denials = series.failures.iter().filter(|it| is_denial(&it.reason));
    let denied: u64 = denials.map(|failure| u64::from(failure.calls)).sum();
    let (own, peer) = (service.to_owned(), series.peer.clone());
    let (source, destination) = if series.is_inbound { (peer, own) } else { (own, peer) };
    Some(Sighting {
        source,
        destination,
        has_undenied: u64::from(series.calls) > denied || series.open_connections > 0,
        has_denied: denied > 0,
        has_unmatched: series.is_inbound && series.unmatched > 0,
        // The destination does not inspect the requests of a plaintext connection.
        is_from_destination: series.is_inbound && !series.is_plaintext,
        is_plaintext: series.is_plaintext,
    })
}

/// Returns false for calls to a name that is not in the mesh, such as a misspelled upstream.
fn has_destination(state: &State, series: &Series) -> bool {
    series.is_inbound
        || has_remote_endpoint(series)
        || state.catalog.connect_instances(&series.peer).next().is_some()
        || state.catalog.link(&series.peer).is_some()
}

/// The catalog lacks the instances of other datacenters, so only the calls show that one exists.
fn has_remote_endpoint(series: &Series) -> bool {
    let unroutable = series.failures.iter().filter(|it| it.reason == NO_ENDPOINTS_REASON);
    let unroutable: u64 = unroutable.map(|failure| u64::from(failure.calls)).sum();
    !series.peer_datacenter.is_empty()
        && (u64::from(series.calls) > unroutable || series.open_connections > 0)
}

/// Commits `command`.
///
/// # Errors
/// This server has lost its leadership. Other failures, such as a full disk, are ignored, so that
/// live traffic keeps working. The next call of a pair then records it.
pub(super) async fn commit(server: &Server, command: Command) -> Result<(), ConsensusError> {
    match timeout(COMMIT_TIMEOUT, Box::pin(server.propose(command))).await {
        Ok(Ok(_)) => {}
        Ok(Err(
            ServerError::NoLeader | ServerError::LeadershipLost | ServerError::ShuttingDown,
        )) => {
            return Err(ConsensusError::NoLeader);
        }
        Ok(Err(error)) => tracing::debug!(%error, "failed to record observed calls"),
        Err(_) => tracing::debug!("recording observed calls takes long"),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use lictor_api::traffic::v1::FailureCount;

    use super::*;

    fn remote_calls(peer: &str, calls: u32) -> Series {
        let (peer, peer_datacenter) = (peer.to_owned(), "dc2".to_owned());
        Series { peer, peer_datacenter, calls, ..Series::default() }
    }

    #[test]
    fn remote_caller_counts_under_its_name() {
        let series = Series { is_inbound: true, ..remote_calls("web", 1) };
        assert!(has_destination(&State::default(), &series));
        let seen = sighting("api", &series).unwrap();
        assert_eq!((&*seen.source, &*seen.destination, seen.has_undenied), ("web", "api", true));
    }

    #[test]
    fn failed_plaintext_call_counts_as_denied() {
        let failures = vec![FailureCount { reason: "connect_failed".to_owned(), calls: 1 }];
        let series = Series { failures, is_plaintext: true, ..remote_calls("api", 1) };
        let seen = sighting("web", &series).unwrap();
        assert!(seen.has_denied && !seen.has_undenied);
    }

    #[test]
    fn remote_destination_counts_once_a_call_finds_an_endpoint() {
        let state = State::default();
        for (reason, failed, expected) in
            [("no_endpoints", 3, false), ("no_endpoints", 2, true), ("denied", 3, true)]
        {
            let failures = vec![FailureCount { reason: reason.to_owned(), calls: failed }];
            let series = Series { failures, ..remote_calls("api", 3) };
            assert_eq!(has_destination(&state, &series), expected, "{failed} {reason}");
        }
        assert!(has_destination(&state, &Series { open_connections: 1, ..remote_calls("api", 0) }));
        let local = Series { peer_datacenter: String::new(), ..remote_calls("api", 3) };
        assert!(!has_destination(&state, &local));
    }
}
