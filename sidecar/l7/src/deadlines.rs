//! The timeouts of one HTTP request. They cover all attempts and the whole response body.
//!
//! The total timeout starts when the request has ended, so it does not limit an upload. It also
//! runs before the upload starts, while the request waits for a connection.

use std::{
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

use crate::request_body::{ClientBody, UploadProgress};
use lictor_sidecar_base::{
    outcome::{Class, Outcome},
    race::BoxFuture,
};

/// Longer timeouts are shortened to this, so that adding one to an `Instant` cannot overflow.
const MAX_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// The configured timeouts of a request. Zero disables a timeout.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestTimeouts {
    pub total: Duration,
    pub idle: Duration,
    /// The setting that `total` comes from, for error messages.
    pub total_setting: &'static str,
}

/// The running timeouts of a request. A request without timeouts has no timer.
#[derive(Default)]
pub struct Deadlines {
    running: Option<Box<RunningTimeouts>>,
    /// The deadlines of the attempt whose response is being sent.
    pub of_attempt: Option<Box<Self>>,
    /// Completes when new rules deny the request.
    pub revocation: Option<BoxFuture<'static, Outcome>>,
}

struct RunningTimeouts {
    timeouts: RequestTimeouts,
    started: Instant,
    last_response_data: Instant,
    timer: Pin<Box<Sleep>>,
}

impl Deadlines {
    pub fn start(&mut self, timeouts: RequestTimeouts) {
        let enabled = [timeouts.total, timeouts.idle].into_iter().filter(|time| !time.is_zero());
        self.running = enabled.min().map(|first| {
            let now = Instant::now();
            let timer = Box::pin(sleep_until(now + first.min(MAX_TIMEOUT)));
            Box::new(RunningTimeouts { timeouts, started: now, last_response_data: now, timer })
        });
    }

    /// Runs `forwarding` until it completes or a timeout expires. The caller pins it, because an
    /// `async fn` would store the large future twice.
    pub fn limit<T>(
        &mut self,
        upload: &ClientBody,
        mut forwarding: Pin<&mut impl Future<Output = Result<T, Outcome>>>,
    ) -> impl Future<Output = Result<T, Outcome>> {
        poll_fn(move |cx| match forwarding.as_mut().poll(cx) {
            Poll::Pending => {
                upload.handle().check_stall(cx)?;
                self.poll_expired(cx, upload).map(Err)
            }
            ready => ready,
        })
    }

    /// Returns the idle timeout, if there is one.
    pub(crate) fn idle_timeout(&self) -> Option<Duration> {
        Some(self.running.as_ref()?.timeouts.idle).filter(|idle| !idle.is_zero())
    }

    /// Restarts the idle timeout.
    pub(crate) fn note_response_data(&mut self) {
        if let Some(running) = &mut self.running {
            running.last_response_data = Instant::now();
        }
    }

    pub(crate) fn poll_expired(
        &mut self,
        cx: &mut Context<'_>,
        upload: &ClientBody,
    ) -> Poll<Outcome> {
        if let Some(revocation) = &mut self.revocation
            && let Poll::Ready(outcome) = revocation.as_mut().poll(cx)
        {
            self.revocation = None;
            return Poll::Ready(outcome);
        }
        if let Some(of_attempt) = &mut self.of_attempt
            && let Poll::Ready(outcome) = of_attempt.poll_expired(cx, upload)
        {
            return Poll::Ready(outcome);
        }
        let Some(running) = &mut self.running else { return Poll::Pending };
        let RequestTimeouts { total, idle, total_setting } = running.timeouts;
        let end = |start: Instant, time: Duration| {
            start + if time.is_zero() { MAX_TIMEOUT } else { time.min(MAX_TIMEOUT) }
        };
        loop {
            ready!(running.timer.as_mut().poll(cx));
            let last_data = upload.last_read().unwrap_or(running.started);
            let last_data = last_data.max(running.last_response_data);
            let request_end = match upload.handle().progress() {
                UploadProgress::NotStarted => running.started,
                UploadProgress::Running => Instant::now(),
                UploadProgress::Ended(ended) => ended.max(running.started),
            };
            let (total_end, idle_end) = (end(request_end, total), end(last_data, idle));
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
