//! Reports when the operator's checkpoint could not reveal a loss.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use lictor_api::types::rebuild::{
    LastCompleteState, RebuildRisk, RebuildState, RecordsLoss, StatePosition,
};
use lictor_auth::kubernetes::{Kubernetes, KubernetesError};
use lictor_core::state::{WatchSet, certificate_authority::CertificateAuthority};
use lictor_mesh::rebuild;
use tokio::time::sleep;

use super::{RebuildMonitor, pause};
use crate::{Server, checkpoint::read_checkpoint};

/// How long `doctor` reports that the servers have lost their data.
const LOST_DATA_REPORT_TIME: SignedDuration = SignedDuration::from_hours(7 * 24);

impl RebuildMonitor {
    /// Checks that the checkpoint has the claims and config entries of the previous round.
    pub(super) async fn monitor_checkpoint(&self, kubernetes: &Kubernetes, server: &Server) {
        let synced_position = || {
            let state = server.store().snapshot();
            let is_synced =
                rebuild::clusters(&state).values().any(|it| *it == RebuildState::Synced)
                    && self.awaited_source(&state, &mut WatchSet::default()).is_none();
            // The operator does not save the checkpoint for a mere change of the index.
            is_synced.then(|| StatePosition { index: 0, ..rebuild::position(&state) })
        };
        loop {
            let expected = synced_position();
            sleep(pause(&self.checkpoint_risk)).await;
            let risk = match expected {
                None => None,
                Some(expected) => {
                    let checkpoint = read_checkpoint(kubernetes).await;
                    let loss = checkpoint.as_ref().ok().and_then(|it| it.records_loss.clone());
                    let lost_at = checkpoint.as_ref().ok().and_then(|saved| saved.data_lost_at);
                    let lost =
                        lost_at.and_then(|time| lost_data_risk(time, &expected, Timestamp::now()));
                    self.lost_data_risk.store(lost.map(Arc::new));
                    checkpoint_risk(checkpoint, &expected)
                        .or_else(|| revocation_risk(&loss?, server.store().snapshot().ca.as_ref()?))
                        .or((!kubernetes.requires_checkpoint())
                            .then_some(RebuildRisk::OptionalCheckpoint))
                }
            };
            self.checkpoint_risk.store(risk.map(Arc::new));
        }
    }
}

pub(super) fn unreadable(error: &KubernetesError) -> RebuildRisk {
    RebuildRisk::UnreadableCheckpoint { error: error.summary() }
}

fn checkpoint_risk(
    checkpoint: Result<LastCompleteState, KubernetesError>,
    expected: &StatePosition,
) -> Option<RebuildRisk> {
    match checkpoint.map(|it| (it.position, it.records_error)) {
        Ok((Some(saved), error)) if saved.has_reached(expected) => {
            error.map(|error| RebuildRisk::UnsavedRecords { error })
        }
        Ok(_) => Some(RebuildRisk::OutdatedCheckpoint),
        Err(error) => Some(unreadable(&error)),
    }
}

fn revocation_risk(loss: &RecordsLoss, ca: &CertificateAuthority) -> Option<RebuildRisk> {
    let until =
        Timestamp::from_second(loss.time.saturating_add_unsigned(ca.max_leaf_lifetime_secs()))
            .ok()?;
    (Timestamp::now() < until && ca.roots.iter().any(|root| loss.roots.contains(&root.id)))
        .then(|| RebuildRisk::LostRevocations { until: until.to_string() })
}

fn lost_data_risk(lost_at: i64, position: &StatePosition, now: Timestamp) -> Option<RebuildRisk> {
    let time = Timestamp::from_second(lost_at).ok()?;
    (position.restored_at == 0 && now.duration_since(time) < LOST_DATA_REPORT_TIME)
        .then(|| RebuildRisk::LostData { time: time.to_string() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_must_have_the_expected_policy() {
        let at = |policy_index| StatePosition { policy_index, ..StatePosition::default() };
        let risks = [None, Some(4), Some(5), Some(6)].map(|index| {
            let saved = LastCompleteState { position: index.map(at), ..<_>::default() };
            checkpoint_risk(Ok(saved), &at(5)).is_some()
        });
        assert_eq!(risks, [true, true, false, false]);
        let (position, records_error) = (Some(at(5)), Some("too long".to_owned()));
        let risk = checkpoint_risk(
            Ok(LastCompleteState { position, records_error, ..<_>::default() }),
            &at(5),
        );
        assert!(matches!(risk, Some(RebuildRisk::UnsavedRecords { .. })));
    }

    #[test]
    fn lost_data_is_reported_for_a_week_or_until_a_restore() {
        let risk = |restored_at, days: i64| {
            let position = StatePosition { restored_at, ..StatePosition::default() };
            lost_data_risk(0, &position, Timestamp::from_second(days * 86_400).unwrap())
        };
        let time = "1970-01-01T00:00:00Z".to_owned();
        assert_eq!(risk(0, 6), Some(RebuildRisk::LostData { time }));
        assert_eq!((risk(0, 7), risk(9, 1)), (None, None));
    }
}
