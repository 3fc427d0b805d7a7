//! Counts the running requests that a new intention has ended as denials.
//!
//! HTTP/1 cannot carry a reason once the response has begun, so the caller sees only a broken
//! response. The destination counts the same request as `revoked`.

use lictor_api::{failure::Class, types::traffic::FailureCount};

/// The revoked requests of one pair of services that no row has accounted for yet.
#[derive(Default)]
pub(super) struct Revocations {
    pub(super) total: u64,
    pub(super) recent: u64,
}

/// Changes the reason of at most `revoked` broken requests to `denied`, and deducts them.
pub(super) fn count_as_denied(failures: &mut Vec<FailureCount>, revoked: &mut u64) {
    let mut denied = 0;
    for class in [Class::Revoked, Class::UpstreamReset] {
        if let Some(failure) = failures.iter_mut().find(|failure| failure.reason == class.as_str())
        {
            let count = failure.count.min(*revoked - denied);
            failure.count -= count;
            denied += count;
        }
    }
    *revoked -= denied;
    let reason = Class::Denied.as_str();
    match failures.iter_mut().find(|failure| failure.reason == reason) {
        Some(failure) => failure.count += denied,
        None => failures.push(FailureCount { reason: reason.to_owned(), count: denied }),
    }
    failures.retain(|failure| failure.count > 0);
}
