//! Ends the running requests that new rules deny.

use std::{future::pending, time::Duration};

use lictor_sidecar_base::outcome::Outcome;
use tokio::{sync::watch, time::sleep};

/// How long a request may keep running after a new deny. Short requests end in this time, so only
/// streams are reset.
pub(crate) const REVOCATION_GRACE: Duration = Duration::from_millis(400);

/// Returns when a running request must end. `find_denial` decides it after each of the `changes`.
pub(crate) async fn wait_until_denied<T>(
    mut changes: watch::Receiver<T>,
    find_denial: impl Fn() -> Option<Outcome>,
) -> Outcome {
    while changes.changed().await.is_ok() {
        if find_denial().is_some() {
            Box::pin(sleep(REVOCATION_GRACE)).await;
            if let Some(denial) = find_denial() {
                return denial;
            }
        }
    }
    pending().await
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use lictor_sidecar_base::outcome::Class;
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_deny_that_outlasts_the_grace_ends_a_request() {
        let (is_denied, changes) = watch::channel(false);
        let find_denial = || is_denied.borrow().then(|| Outcome::new(Class::Revoked));
        let mut denied = Box::pin(wait_until_denied(changes, find_denial));
        let mut has_ended =
            || denied.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
        for outlasts in [false, true] {
            is_denied.send_replace(true);
            assert!(!has_ended());
            advance(REVOCATION_GRACE / 2).await;
            assert!(!has_ended());
            is_denied.send_replace(outlasts);
            advance(REVOCATION_GRACE).await;
            assert_eq!(has_ended(), outlasts);
        }
    }
}
