//! Decides when an HTTP request has a response. Successful headers are none without their body.

use std::{
    mem,
    time::{Duration, Instant},
};

use http::{
    HeaderMap,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
};

use super::waits::{MIN_WAIT, Wait};

/// These bodies may be idle for any time.
const STREAM_TYPES: [&str; 4] =
    ["application/grpc", "text/event-stream", "application/x-ndjson", "multipart/x-mixed-replace"];
/// A caller that leaves a body of unknown length after a longer pause has closed an idle stream.
const MAX_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct ResponseProgress {
    phase: Phase,
    /// Whether the request is among the waiting calls of its pair.
    is_waiting: bool,
    has_length: bool,
    /// Set while the destination, and not a slow caller, delays the body.
    paused_at: Option<Instant>,
    first_paused_at: Option<Instant>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Unanswered,
    AwaitingBody,
    InBody,
    Answered,
}

impl ResponseProgress {
    pub(crate) fn begin(&mut self, wait: &Wait, now: Instant) {
        wait.begin(now);
        self.is_waiting = true;
    }

    /// Returns false if the successful `headers` are the response.
    pub(crate) fn expect_body(&mut self, headers: &HeaderMap) -> bool {
        self.has_length = headers.contains_key(CONTENT_LENGTH);
        self.phase = Phase::AwaitingBody;
        self.has_length
            || headers.get(CONTENT_TYPE).is_none_or(|found| {
                !STREAM_TYPES.iter().any(|it| found.as_bytes().starts_with(it.as_bytes()))
            })
    }

    pub(crate) fn answer(&mut self, wait: Option<&Wait>, began: Instant) {
        let phase = mem::replace(&mut self.phase, Phase::Answered);
        let is_followed = mem::take(&mut self.is_waiting) || phase == Phase::InBody;
        if let Some(wait) = wait.filter(|_| is_followed) {
            let now = Instant::now();
            // The duration of a download is no measure of the usual wait.
            wait.respond(
                if phase == Phase::InBody { self.paused_at.unwrap_or(now) } else { began },
                now,
            );
        }
    }

    pub(crate) fn awaits_body(&self) -> bool {
        matches!(self.phase, Phase::AwaitingBody | Phase::InBody)
    }

    /// Records a part of the body other than the last.
    pub(crate) fn receive_part(&mut self, wait: &Wait, began: Instant, now: Instant) {
        if mem::take(&mut self.is_waiting) {
            wait.withdraw();
        }
        if mem::replace(&mut self.phase, Phase::InBody) == Phase::AwaitingBody {
            wait.record_duration(began, now);
        }
        // The first parts prove nothing, because every response may stall after them.
        if let Some((paused_at, first)) = self.paused_at.take().zip(self.first_paused_at)
            && now - first > MIN_WAIT
        {
            wait.respond(paused_at, now);
        }
    }

    pub(crate) fn pause(&mut self, wait: &Wait, now: impl Fn() -> Instant) {
        if self.phase == Phase::InBody && self.paused_at.is_none() {
            let now = *self.paused_at.insert(now());
            self.first_paused_at.get_or_insert(now);
            if self.has_length {
                self.begin(wait, now);
            }
        }
    }

    /// Returns the start of the wait if the request counts as unanswered.
    pub(crate) fn end(
        &mut self,
        wait: Option<&Wait>,
        began: Instant,
        now: Instant,
    ) -> Option<Instant> {
        let stalled_at = self.paused_at.filter(|it| now - *it > MIN_WAIT);
        match (self.phase, stalled_at, wait) {
            (Phase::InBody, None, _) => self.answer(wait, began),
            (Phase::InBody, Some(at), Some(wait)) if !self.has_length && now - at < MAX_TIMEOUT => {
                self.begin(wait, at)
            }
            _ => {}
        }
        if let Some(wait) = wait.filter(|_| self.is_waiting) {
            wait.abandon(now);
        }
        match self.phase {
            Phase::Unanswered | Phase::AwaitingBody => Some(began),
            Phase::InBody => stalled_at.filter(|_| self.has_length),
            Phase::Answered => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_bodies_hang_but_streams_and_slow_readers_do_not() {
        let (sized, json) = ((CONTENT_LENGTH, "9"), (CONTENT_TYPE, "application/json"));
        // `<` is a part of the body, `?` an empty read, `.` one second, and `x` the caller's leave.
        for ((name, value), events, hangs, fails) in [
            (&sized, "?", true, false),
            (&sized, "<?<?", true, false),
            (&sized, "<?.x", true, true),
            (&sized, "<?x", false, false),
            (&sized, "<?<.", false, false),
            (&sized, "<?.<?.<", false, false),
            (&json, "?.x", true, true),
            (&json, "<?.x", true, false),
            (&json, "<?.", false, false),
            (&(CONTENT_TYPE, "text/event-stream"), "?.x", false, false),
        ] {
            let mut now = Instant::now();
            let (wait, mut has_failed) = (Wait::new(now, true), false);
            for _ in 0..3 {
                let (mut response, began) = (ResponseProgress::default(), now);
                response.begin(&wait, now);
                if !response
                    .expect_body(&HeaderMap::from_iter([(name.clone(), value.parse().unwrap())]))
                {
                    response.answer(Some(&wait), began);
                }
                for event in events.chars() {
                    match event {
                        '<' => response.receive_part(&wait, began, now),
                        '?' => response.pause(&wait, || now),
                        'x' => has_failed = response.end(Some(&wait), began, now).is_some(),
                        _ => now += Duration::from_secs(1),
                    }
                }
            }
            let problem = wait.problem(now + Duration::from_secs(20));
            assert_eq!((problem.is_some(), has_failed), (hangs, fails), "{value} {events}");
        }
    }
}
