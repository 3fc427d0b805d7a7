//! The counters of one series.

use std::{
    fmt, mem,
    time::{Duration, Instant},
};

use lictor_api::traffic::{
    ABANDONED_REASON, EXTERNAL_FAILED_REASON, LATENCY_BOUNDS_MICROS, LATENCY_BUCKETS, MAX_REASONS,
    NO_RESPONSE_REASON, OTHER_REASON, v1,
};
use lictor_sidecar_base::outcome::Class;

/// The result of one HTTP request or TCP connection.
#[derive(Debug, Clone, Copy)]
pub struct Call {
    pub(crate) time: Instant,
    pub(crate) failure: Option<FailureReason>,
    /// `None` for a TCP connection.
    pub(crate) latency: Option<Duration>,
    /// Whether the request was allowed although no permission of its intention matched.
    pub(crate) is_unmatched: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureReason {
    Mesh(Class),
    HttpStatus(u16),
    GrpcStatus(u8),
    Abandoned,
    NoResponse,
}

#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) open_connections: usize,
    pub(super) carries_http: bool,
    calls: u32,
    failures: Vec<(FailureReason, u32)>,
    /// The failures whose reasons do not fit into `failures`.
    other_failures: u32,
    latency: [u32; LATENCY_BUCKETS],
    trailing_successes: u32,
    last_failure_run: u32,
    unmatched: u32,
    first_call: Option<Instant>,
    last_success: Option<Instant>,
    last_failure: Option<Instant>,
}

impl Counts {
    pub(super) fn add(&mut self, call: Call) {
        // No other counter exceeds `calls`, so they all saturate together and stay consistent.
        let Some(calls) = self.calls.checked_add(1) else { return };
        self.calls = calls;
        self.first_call.get_or_insert(call.time);
        self.unmatched += u32::from(call.is_unmatched);
        if let Some(latency) = call.latency {
            let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
            self.latency[LATENCY_BOUNDS_MICROS.partition_point(|bound| *bound < micros)] += 1;
        }
        match call.failure {
            None => {
                self.trailing_successes += 1;
                self.last_success = Some(call.time);
            }
            Some(reason) => {
                let continues_run = mem::take(&mut self.trailing_successes) == 0;
                self.last_failure_run = if continues_run { self.last_failure_run + 1 } else { 1 };
                self.last_failure = Some(call.time);
                self.add_failure(reason);
            }
        }
    }

    fn add_failure(&mut self, reason: FailureReason) {
        match self.failures.iter().position(|(known, _)| *known == reason) {
            Some(position) => self.failures[position].1 += 1,
            None if self.failures.len() < MAX_REASONS - 1 => self.failures.push((reason, 1)),
            None => self.other_failures += 1,
        }
    }

    /// Returns a series without labels.
    pub(super) fn to_message(&self, now: Instant) -> v1::Series {
        let age = |time: Instant| {
            u32::try_from(now.saturating_duration_since(time).as_millis()).unwrap_or(u32::MAX)
        };
        let named = self.failures.iter().map(|(reason, calls)| (reason.to_string(), *calls));
        let other =
            (self.other_failures > 0).then(|| (OTHER_REASON.to_owned(), self.other_failures));
        let failures = named.chain(other).map(|(reason, calls)| v1::FailureCount { reason, calls });
        let buckets = self.latency.iter().rposition(|calls| *calls > 0).map_or(0, |last| last + 1);
        v1::Series {
            calls: self.calls,
            failures: failures.collect(),
            latency: self.latency[..buckets].to_vec(),
            trailing_successes: self.trailing_successes,
            last_failure_run: self.last_failure_run,
            unmatched: self.unmatched,
            carries_http: self.carries_http,
            open_connections: u32::try_from(self.open_connections).unwrap_or(u32::MAX),
            first_call_age_ms: self.first_call.map_or(0, age),
            last_success_age_ms: self.last_success.map(age),
            last_failure_age_ms: self.last_failure.map(age),
            ..v1::Series::default()
        }
    }
}

impl fmt::Display for FailureReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mesh(Class::ExternalFailed) => f.write_str(EXTERNAL_FAILED_REASON),
            Self::Mesh(class) => f.write_str(class.as_str()),
            Self::HttpStatus(status) => write!(f, "http_{status}"),
            Self::GrpcStatus(status) => write!(f, "grpc_{status}"),
            Self::Abandoned => f.write_str(ABANDONED_REASON),
            Self::NoResponse => f.write_str(NO_RESPONSE_REASON),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_saturate_together() {
        let almost_full = u32::MAX - 1;
        let mut counts =
            Counts { calls: almost_full, trailing_successes: almost_full, ..Counts::default() };
        let time = Instant::now();
        for _ in 0..3 {
            counts.add(Call { time, failure: None, latency: None, is_unmatched: true });
        }
        let series = counts.to_message(time);
        assert_eq!([series.calls, series.trailing_successes], [u32::MAX; 2]);
        assert_eq!(series.unmatched, 1);
    }
}
