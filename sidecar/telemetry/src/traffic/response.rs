//! Decides when an HTTP request has a response. Successful headers are none without their body.

use std::{
    mem,
    sync::atomic::Ordering::Relaxed,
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
/// After this many complete bodies of unknown length, the pair's next ones are no idle streams.
const MIN_COMPLETE_BODIES: u8 = 8;

#[derive(Debug, Default)]
pub(crate) struct ResponseProgress {
    phase: Phase,
    /// Whether the request is among the waiting calls of its pair.
    is_waiting: bool,
    /// Whether the body has paused, but may be an idle stream.
    is_silent: bool,
    has_length: bool,
    /// Set while the destination, and not a slow caller, delays the body.
    paused_at: Option<Instant>,
    first_paused_at: Option<Instant>,
    longest_pause: Duration,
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
            self.end_silence(wait);
            let now = Instant::now();
            // The duration of a download is no measure of the usual wait.
            wait.respond(
                if phase == Phase::InBody { self.paused_at.unwrap_or(now) } else { began },
                now,
            );
        }
    }

    pub(crate) fn complete(&mut self, wait: Option<&Wait>, began: Instant) {
        if let Some(wait) = wait.filter(|_| !self.has_length) {
            wait.complete_bodies
                .store(wait.complete_bodies.load(Relaxed).saturating_add(1), Relaxed);
        }
        self.answer(wait, began);
    }

    pub(crate) fn awaits_body(&self) -> bool {
        matches!(self.phase, Phase::AwaitingBody | Phase::InBody)
    }

    /// Records a part of the body other than the last.
    pub(crate) fn receive_part(&mut self, wait: &Wait, began: Instant, now: Instant) {
        self.end_silence(wait);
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
            self.longest_pause = self.longest_pause.max(now - paused_at);
        }
    }

    pub(crate) fn pause(&mut self, wait: &Wait, now: impl Fn() -> Instant) {
        if self.phase == Phase::InBody && self.paused_at.is_none() {
            let now = *self.paused_at.insert(now());
            self.first_paused_at.get_or_insert(now);
            let is_stream = self.longest_pause > MIN_WAIT
                || wait.complete_bodies.load(Relaxed) < MIN_COMPLETE_BODIES;
            if self.has_length || !is_stream {
                self.begin(wait, now);
            } else {
                self.is_silent = true;
                wait.begin_silence(now);
            }
        }
    }

    /// Stops counting the body as silent, without taking that as a sign of a hang.
    pub(crate) fn end_silence(&mut self, wait: &Wait) {
        if mem::take(&mut self.is_silent) {
            wait.end_silence();
        }
    }

    /// Returns the start of the wait if the request counts as unanswered.
    pub(crate) fn end(
        &mut self,
        wait: Option<&Wait>,
        began: Instant,
        now: Instant,
    ) -> Option<Instant> {
        // A body that has resumed after a pause is a working stream.
        if let Some((wait, paused_at)) = wait.zip(self.paused_at)
            && self.is_silent
            && self.longest_pause <= MIN_WAIT
        {
            wait.abandon_silence(paused_at, now);
        }
        let stalled_at = self
            .paused_at
            .filter(|it| self.is_waiting && now - *it > MIN_WAIT + 2 * self.longest_pause);
        if self.phase == Phase::InBody && stalled_at.is_none() {
            self.answer(wait, began);
        }
        if let Some(wait) = wait.filter(|_| self.is_waiting) {
            wait.abandon(now);
        }
        match self.phase {
            Phase::Unanswered | Phase::AwaitingBody => Some(began),
            Phase::InBody => {
                stalled_at.filter(|_| self.has_length || wait.is_some_and(|it| it.is_hanging(now)))
            }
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
        // `+` stands for the pair's earlier complete bodies.
        for ((name, value), events, hangs, fails, is_unanswered) in [
            (&sized, "?", true, false, false),
            (&sized, "<?<?", true, false, false),
            (&sized, "<?.x", true, true, false),
            (&sized, "<?x", false, false, false),
            (&sized, "<?<.", false, false, false),
            (&sized, "<?.<?.<", false, false, false),
            (&json, "?.x", true, true, false),
            (&json, "<?.x", false, false, true),
            (&json, "+<?.", true, false, false),
            (&json, "+<?....x", true, true, false),
            (&json, "+<?.<?....x", false, false, false),
            (&sized, "<?..<?.x", false, false, false),
            (&json, "<?.", false, false, true),
            (&(CONTENT_TYPE, "text/event-stream"), "?.x", false, false, false),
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
                        '+' => (0..8)
                            .for_each(|_| ResponseProgress::default().complete(Some(&wait), began)),
                        '?' => response.pause(&wait, || now),
                        'x' => has_failed = response.end(Some(&wait), began, now).is_some(),
                        _ => now += Duration::from_secs(1),
                    }
                }
            }
            now += Duration::from_secs(20);
            let found = (wait.problem(now).is_some(), has_failed, wait.unanswered(now).is_some());
            assert_eq!(found, (hangs, fails, is_unanswered), "{value} {events}");
        }
    }
}
