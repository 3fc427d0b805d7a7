//! Decides which responses and failures a route retries. The conditions have Envoy's meanings.

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use lictor_api::{
    failure::Class,
    mesh::{REASON_HEADER, v1},
};

use crate::error::InvalidRule;

/// The header with which Envoy marks a response of its rate limiter.
const ENVOY_RATE_LIMITED_HEADER: &str = "x-envoy-ratelimited";
/// The value of [`REASON_HEADER`] in a response of a sidecar's rate limiter.
const RATE_LIMITED_REASON: &str = "rate_limited";
/// The longest default pause before the first retry. It doubles with each retry, up to the maximum.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
const MAX_PAUSE_FACTOR: u32 = 10;

/// The reason why an attempt got no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryFailure {
    /// The connection could not be opened, or the destination refused the stream.
    Connect,
    /// The connection or stream ended before the response began.
    Reset,
}

/// A compiled [`v1::RetryPolicy`].
#[derive(Debug, Clone, Default)]
pub struct RetryConditions {
    max_retries: u32,
    on_connect_failure: bool,
    on_reset: bool,
    on_server_error: bool,
    on_rate_limit: bool,
    status_codes: Vec<u16>,
    /// Values of the `grpc-status` header.
    grpc_statuses: Vec<&'static str>,
    /// Whether a status counts only if the request has not run, or the application has chosen it.
    needs_own_status: bool,
    backoff: Duration,
    attempt_timeout: Duration,
}

impl RetryConditions {
    /// Compiles a retry policy.
    ///
    /// # Errors
    /// A condition is unknown, or a number is not an HTTP status code.
    pub fn compile(policy: &v1::RetryPolicy) -> Result<Self, InvalidRule> {
        let mut conditions = Self {
            max_retries: policy.max_retries,
            backoff: Duration::from_millis(policy.backoff_ms),
            attempt_timeout: Duration::from_millis(policy.attempt_timeout_ms),
            ..Self::default()
        };
        for name in &policy.conditions {
            conditions.enable(name)?;
        }
        for code in &policy.status_codes {
            let status = u16::try_from(*code).ok().filter(|it| (100..=999).contains(it));
            conditions.status_codes.push(status.ok_or_else(|| {
                InvalidRule(format!(
                    "RetryOnStatusCodes contains {code}: use HTTP status codes from 100 to 999"
                ))
            })?);
        }
        conditions.status_codes.sort_unstable();
        conditions.status_codes.dedup();
        conditions.grpc_statuses.sort_unstable();
        conditions.grpc_statuses.dedup();
        Ok(conditions)
    }

    /// Compiles the policy of a gateway's route. Unless that retries resets, it also ignores the status
    /// with which a backend's sidecar reports a reset or a timeout.
    pub(crate) fn for_gateway(policy: &v1::RetryPolicy) -> Result<Self, InvalidRule> {
        let conditions = Self::compile(policy)?;
        Ok(Self { needs_own_status: !conditions.on_reset, ..conditions })
    }

    fn enable(&mut self, name: &str) -> Result<(), InvalidRule> {
        match name {
            "5xx" => {
                self.on_server_error = true;
                self.on_reset = true;
            }
            "gateway-error" => {
                self.status_codes.extend([502, 503, 504]);
                self.on_reset = true;
            }
            "reset" => self.on_reset = true,
            "connect-failure" | "refused-stream" => self.on_connect_failure = true,
            "envoy-ratelimited" => self.on_rate_limit = true,
            "retriable-4xx" => self.status_codes.push(409),
            "cancelled" => self.grpc_statuses.push("1"),
            "deadline-exceeded" => self.grpc_statuses.push("4"),
            "resource-exhausted" => self.grpc_statuses.push("8"),
            "internal" => self.grpc_statuses.push("13"),
            "unavailable" => self.grpc_statuses.push("14"),
            _ => {
                return Err(InvalidRule(format!(
                    "unknown retry condition {name:?}: use 5xx, gateway-error, reset, \
                     connect-failure, refused-stream, envoy-ratelimited, retriable-4xx, \
                     cancelled, deadline-exceeded, resource-exhausted, internal or unavailable"
                )));
            }
        }
        Ok(())
    }

    /// Returns the maximum number of attempts after the first one.
    pub fn max_retries(&self) -> u32 {
        self.max_retries
    }

    pub fn attempt_timeout(&self) -> Option<Duration> {
        Some(self.attempt_timeout).filter(|timeout| !timeout.is_zero())
    }

    /// Returns the pause after `retries` earlier retries. `random` is between 0 and 1.
    pub fn pause(&self, retries: u32, random: f64) -> Duration {
        let factor = (1 << retries.min(4)).min(MAX_PAUSE_FACTOR);
        match self.backoff.is_zero() {
            true => (FIRST_PAUSE * factor).mul_f64(random),
            false => self.backoff.saturating_mul(factor).mul_f64(1.0 + random / 2.0),
        }
    }

    /// Returns whether a response with this status and these headers is retried.
    pub fn retries_response(&self, status: StatusCode, headers: &HeaderMap) -> bool {
        if headers.contains_key(ENVOY_RATE_LIMITED_HEADER) {
            return self.on_rate_limit;
        }
        let has_header = |name: &str, value: &str| headers.get(name).is_some_and(|it| it == value);
        let may_have_run = [Class::UpstreamReset, Class::RequestTimeout];
        if self.needs_own_status
            && may_have_run.iter().any(|class| has_header(REASON_HEADER, class.as_str()))
        {
            return false;
        }
        (self.on_server_error && status.is_server_error())
            || self.status_codes.contains(&status.as_u16())
            || self.grpc_statuses.iter().any(|code| has_header("grpc-status", code))
            || (self.on_rate_limit && has_header(REASON_HEADER, RATE_LIMITED_REASON))
    }

    /// Returns whether an attempt that got no response is retried.
    pub fn retries_failure(&self, failure: RetryFailure) -> bool {
        self.on_reset || (self.on_connect_failure && failure == RetryFailure::Connect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::parse_request;

    fn compile(condition: &str, status_codes: &[u32]) -> Result<RetryConditions, InvalidRule> {
        RetryConditions::compile(&v1::RetryPolicy {
            max_retries: 2,
            conditions: vec![condition.to_owned()],
            status_codes: status_codes.to_vec(),
            ..<_>::default()
        })
    }

    fn retried_statuses(conditions: &RetryConditions, headers: &HeaderMap) -> Vec<u16> {
        let is_retried =
            |code: &u16| conditions.retries_response(StatusCode::from_u16(*code).unwrap(), headers);
        [200, 409, 429, 500, 502, 503, 504].into_iter().filter(is_retried).collect()
    }

    #[test]
    fn conditions_select_statuses_and_failures() {
        for (name, statuses, on_connect_failure, on_reset) in [
            ("5xx", vec![500, 502, 503, 504], true, true),
            ("gateway-error", vec![502, 503, 504], true, true),
            ("reset", vec![], true, true),
            ("connect-failure", vec![], true, false),
            ("refused-stream", vec![], true, false),
            ("retriable-4xx", vec![409], false, false),
            ("unavailable", vec![], false, false),
        ] {
            let conditions = compile(name, &[]).unwrap();
            assert_eq!(retried_statuses(&conditions, &HeaderMap::new()), statuses, "{name}");
            assert_eq!(conditions.retries_failure(RetryFailure::Connect), on_connect_failure);
            assert_eq!(conditions.retries_failure(RetryFailure::Reset), on_reset, "{name}");
        }
    }

    #[test]
    fn status_codes_add_to_the_conditions() {
        let conditions = compile("retriable-4xx", &[500]).unwrap();
        assert_eq!(retried_statuses(&conditions, &HeaderMap::new()), [409, 500]);
        assert_eq!(conditions.max_retries(), 2);
    }

    #[test]
    fn grpc_and_rate_limit_conditions_read_the_response_headers() {
        let cases = [
            ("cancelled", "grpc-status: 1"),
            ("deadline-exceeded", "grpc-status: 4"),
            ("resource-exhausted", "grpc-status: 8"),
            ("internal", "grpc-status: 13"),
            ("unavailable", "grpc-status: 14"),
            ("envoy-ratelimited", "x-envoy-ratelimited: true"),
            ("envoy-ratelimited", "x-lictor-reason: rate_limited"),
        ];
        for (name, _) in cases {
            let conditions = compile(name, &[]).unwrap();
            for (other_name, header) in cases {
                let headers = parse_request(&format!("GET / | {header}")).headers;
                let is_retried = conditions.retries_response(StatusCode::OK, &headers);
                assert_eq!(is_retried, name == other_name, "{name} with {header}");
            }
        }
    }

    #[test]
    fn backoff_is_the_shortest_pause_and_grows_to_ten_times_that() {
        let policy = v1::RetryPolicy { backoff_ms: 100, ..<_>::default() };
        let conditions = RetryConditions::compile(&policy).unwrap();
        let pauses = [(0, 0.0), (0, 1.0), (2, 0.0), (99, 0.0)];
        let millis = pauses.map(|(retries, random)| conditions.pause(retries, random).as_millis());
        assert_eq!(millis, [100, 150, 400, 1000]);
    }

    #[test]
    fn rejects_unknown_conditions_and_status_codes() {
        assert!(compile("4xx", &[]).unwrap_err().0.contains("\"4xx\""));
        assert!(compile("5xx", &[66_039]).unwrap_err().0.contains("66039"));
    }
}
