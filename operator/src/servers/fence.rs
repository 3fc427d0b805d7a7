//! Ties the controllers' requests to the server state that their caches describe.

use std::time::Duration;

use lictor_api::types::rebuild::StatePosition;
use tokio::{sync::watch, time::timeout};

/// How long a request waits for a closed fence.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds the last known position, or the reason why no request may be sent. Older servers have no
/// position. The default fence lets every request pass.
#[derive(Debug, Clone)]
pub struct Fence(watch::Sender<Result<Option<StatePosition>, String>>);

impl Default for Fence {
    fn default() -> Self {
        Self(watch::Sender::new(Ok(None)))
    }
}

impl Fence {
    pub fn open(&self, position: Option<StatePosition>) {
        drop(self.0.send_replace(Ok(position)));
    }

    pub fn close(&self, reason: String) {
        drop(self.0.send_replace(Err(reason)));
    }

    /// Returns the position that the servers' state must continue.
    ///
    /// # Errors
    /// The reason why the fence is still closed.
    pub async fn position(&self) -> Result<Option<StatePosition>, String> {
        drop(timeout(OPEN_TIMEOUT, self.0.subscribe().wait_for(Result::is_ok)).await);
        self.0.borrow().clone()
    }
}
