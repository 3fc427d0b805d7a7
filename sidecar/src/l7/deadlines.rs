//! The timeouts of one HTTP request. They cover all attempts and the whole response body.

use std::{
    future::poll_fn,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

use super::request_body::ClientBody;
use crate::outcome::{Class, Outcome};

/// Longer timeouts are shortened to this, so that adding one to an `Instant` cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The configured timeouts of a request. Zero disables a timeout.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestTimeouts {
    pub(crate) total: Duration,
    pub(crate) idle: Duration,
    /// The setting that `total` comes from, for error messages.
    pub(crate) total_setting: &'static str,
}

/// The running timeouts of a request. A request without timeouts has no timer.
#[derive(Default)]
pub(crate) struct Deadlines(Option<Box<RunningTimeouts>>);

struct RunningTimeouts {
    timeouts: RequestTimeouts,
    started: Instant,
    last_response_data: Instant,
    timer: Pin<Box<Sleep>>,
}

impl Deadlines {
    pub(crate) fn start(timeouts: RequestTimeouts) -> Self {
        let enabled = [timeouts.total, timeouts.idle].into_iter().filter(|time| !time.is_zero());
        Self(enabled.min().map(|first| {
            let now = Instant::now();
            let timer = Box::pin(sleep_until(now + first.min(MAX_TIMEOUT)));
            Box::new(RunningTimeouts { timeouts, started: now, last_response_data: now, timer })
        }))
    }

    /// Runs `forwarding` until it completes or a timeout expires.
    pub(crate) async fn limit<T>(
        &mut self,
        upload: &ClientBody,
        forwarding: impl Future<Output = Result<T, Outcome>>,
    ) -> Result<T, Outcome> {
        let mut forwarding = pin!(forwarding);
        poll_fn(|cx| match forwarding.as_mut().poll(cx) {
            Poll::Pending => self.poll_expired(cx, upload).map(Err),
            ready => ready,
        })
        .await
    }

    /// Restarts the idle timeout.
    pub(super) fn note_response_data(&mut self) {
        if let Some(running) = &mut self.0 {
            running.last_response_data = Instant::now();
        }
    }

    pub(super) fn poll_expired(
        &mut self,
        cx: &mut Context<'_>,
        upload: &ClientBody,
    ) -> Poll<Outcome> {
        let Some(running) = &mut self.0 else { return Poll::Pending };
        let RequestTimeouts { total, idle, total_setting } = running.timeouts;
        let end = |start: Instant, time: Duration| {
            start + if time.is_zero() { MAX_TIMEOUT } else { time.min(MAX_TIMEOUT) }
        };
        loop {
            ready!(running.timer.as_mut().poll(cx));
            let last_data = upload.last_read().unwrap_or(running.started);
            let last_data = last_data.max(running.last_response_data);
            let (total_end, idle_end) = (end(running.started, total), end(last_data, idle));
            let reason = match Instant::now() {
                now if now >= total_end => {
                    format!("the request took longer than {total:?} ({total_setting})")
                }
                now if now >= idle_end => {
                    format!("the request was idle for {idle:?} (IdleTimeout)")
                }
                _ => {
                    running.timer.as_mut().reset(total_end.min(idle_end));
                    continue;
                }
            };
            return Poll::Ready(Outcome::because(Class::RequestTimeout, reason));
        }
    }
}
