//! The passive health check for HTTP: ejects an instance after consecutive server errors.
//!
//! The count is separate from the count of connection failures, because an application that
//! responds with errors still accepts connections. The instance returns when the ejection ends,
//! without a trial.

use std::time::{Duration, Instant};

use lictor_sidecar_base::target::ServerErrorEjection;

/// The server errors and resulting ejections of one instance.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct ServerErrors {
    consecutive: u32,
    /// Number of recent ejections, which multiplies the ejection time.
    ejections: u32,
    pub(super) ejected_until: Option<Instant>,
}

impl ServerErrors {
    pub(super) fn is_ejected(&self, now: Instant) -> bool {
        self.ejected_until.is_some_and(|until| now < until)
    }

    /// Counts the response to a request that started at `began`. Returns `true` and restarts the
    /// count if the instance has reached the limit. Ignores requests that started before the end
    /// of the last ejection, so that one burst of errors ejects an instance once.
    pub(super) fn count_response(
        &mut self,
        is_server_error: bool,
        began: Instant,
        rules: ServerErrorEjection,
    ) -> bool {
        if self.is_ejected(began) {
            return false;
        }
        self.consecutive = if is_server_error { self.consecutive + 1 } else { 0 };
        let has_reached_limit = is_server_error && self.consecutive >= rules.errors;
        if has_reached_limit {
            self.consecutive = 0;
        }
        has_reached_limit
    }

    pub(super) fn end_ejection(&mut self, now: Instant) {
        self.ejected_until = self.ejected_until.map(|until| until.min(now));
    }

    /// Ejects the instance and returns the duration, or `None` if it is already ejected.
    pub(super) fn eject(&mut self, rules: ServerErrorEjection, now: Instant) -> Option<Duration> {
        if self.is_ejected(now) {
            return None;
        }
        // Each base ejection time that the instance has spent in service cancels one ejection.
        let in_service = self.ejected_until.map_or(Duration::ZERO, |at| now.duration_since(at));
        let canceled = in_service.as_millis() / rules.base_time.as_millis().max(1);
        let recent = self.ejections.saturating_sub(u32::try_from(canceled).unwrap_or(u32::MAX));
        self.ejections = recent.saturating_add(1);
        let duration = rules.base_time.saturating_mul(self.ejections).min(rules.max_time);
        self.ejected_until = Some(now + duration);
        Some(duration)
    }
}
