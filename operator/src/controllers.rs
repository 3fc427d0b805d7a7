//! The controllers that the leader runs.
//!
//! Each controller compares the desired state with the actual state and writes the difference. Such
//! a pass runs after each change, and at least every [`RESYNC_INTERVAL`]. A failed pass is counted,
//! logged and retried.

mod batches;
pub mod catalog_sync;
pub mod config_entries;
pub mod coredns;
mod exposure;
pub mod gateways;
pub mod ownership;
pub mod peerings;
pub mod pods;
mod protection;
mod reporter;
pub mod roots;
pub mod routes;
pub mod server_keys;
pub mod server_pods;
pub mod sidecars;
pub mod supervisor;

#[cfg(test)]
pub(crate) mod api_server;

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use kube::core::ObjectList;
use lictor_api::error::chain;
use lictor_runtime::backoff::Backoff;
use metrics::counter;

use crate::{catalog::registration::Notice, context::Context, metrics::CONTROLLER_FAILURES};

/// Delay between a change and the next reconciliation, so that a burst of changes is handled at
/// once.
const DEBOUNCE_INTERVAL: Duration = Duration::from_millis(50);
/// Longest time between two reconciliations when nothing changes.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Minimum delay after a failed reconciliation.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum delay after a failed reconciliation.
const MAX_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Counts a failed reconciliation in the metrics. `controller` is the controller's module name.
fn count_failure(controller: &'static str) {
    counter!(CONTROLLER_FAILURES, "controller" => controller).increment(1);
}

/// Returns the continue token of a list's next page, if any.
pub(crate) fn next_page_token<T: Clone>(page: &ObjectList<T>) -> Option<String> {
    page.metadata.continue_.clone().filter(|token| !token.is_empty())
}

/// Returns the first half of a SHA-256 digest, in hexadecimal.
fn hex_digest(bytes: &[u8]) -> String {
    digest(&SHA256, bytes).as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the backoff for retrying failed reconciliations.
fn backoff() -> Backoff {
    Backoff::new(MIN_RETRY_INTERVAL, MAX_RETRY_INTERVAL)
}

/// A controller's most recent error, kept so that a persistent failure is logged only once.
#[derive(Default)]
struct LastError(String);

impl LastError {
    /// Records a failure. Returns whether it differs from the previous failure.
    fn is_new(&mut self, error: &dyn std::error::Error) -> bool {
        let last_error = chain(error);
        let is_new = last_error != self.0;
        self.0 = last_error;
        is_new
    }
}

/// The warnings that a controller published as Events in its last reconciliation.
#[derive(Default)]
struct PublishedNotices(Vec<Notice>);

impl PublishedNotices {
    /// Publishes each warning in `notices` as a Kubernetes Event, unless the previous
    /// reconciliation already published it.
    async fn publish<S>(&mut self, context: &Context<S>, action: &str, notices: Vec<Notice>) {
        for notice in &notices {
            if !self.0.contains(notice) {
                context.warn(&notice.about, notice.reason, action, &notice.note).await;
            }
        }
        self.0 = notices;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::ServersError;

    #[test]
    fn detects_new_error_after_change_or_success() {
        let (mut last_error, error) =
            (LastError::default(), |name: &str| ServersError::Changed(name.into()));
        assert!(last_error.is_new(&error("web")) && !last_error.is_new(&error("web")));
        assert!(last_error.is_new(&error("db")));
        last_error = LastError::default();
        assert!(last_error.is_new(&error("db")));
    }
}
