//! The timing of a sidecar's reconnects and certificate renewals.
//!
//! A server failure or a root rotation affects thousands of sidecars at the same moment. These
//! delays spread their requests. Each `random` parameter must be in `0.0..1.0`.

use std::time::Duration;

/// The first and the longest pause between failed attempts to open a stream.
pub const STREAM_RETRY: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// The first and the longest pause between failed renewals. With longer pauses, the servers would
/// idle below their signing limit at the end of a root rotation.
pub const SIGN_RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));

const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// Two servers accept about 3,300 streams in this time. It also leaves room for an election within
/// ten seconds.
const MAX_RECONNECT_DELAY: Duration = Duration::from_secs(3);
/// The rotation of a small mesh takes this long. A large mesh is limited by the signing rate.
const MAX_ROTATION_DELAY: Duration = Duration::from_secs(30);
const RATE_LIMITED_ATTEMPTS_PER_CONNECTION: u32 = 4;

/// Returns the pause after a working stream has ended.
pub fn first_reconnect_delay(random: f64) -> Duration {
    MIN_RECONNECT_DELAY + (MAX_RECONNECT_DELAY - MIN_RECONNECT_DELAY).mul_f64(random)
}

/// Returns the pause between new roots and the renewal. It is at most a fifth of the certificate's
/// remaining lifetime, which leaves time for retries.
pub fn rotation_delay(remaining_lifetime: Duration, random: f64) -> Duration {
    MAX_ROTATION_DELAY.min(remaining_lifetime / 5).mul_f64(random)
}

/// Returns whether a failed `Sign` call is retried on a new connection, instead of the connection
/// of `Watch`. `failures` counts the consecutive failures, including this one.
///
/// A new connection can reach a healthy or less busy server. Its TLS handshake costs more than a
/// signature, so most retries after `RESOURCE_EXHAUSTED` avoid it.
pub fn retries_sign_on_new_connection(failures: u32, is_rate_limited: bool) -> bool {
    !is_rate_limited || failures.is_multiple_of(RATE_LIMITED_ATTEMPTS_PER_CONNECTION)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reconnects_are_spread_over_three_seconds() {
        let millis = [0.0, 0.5, 1.0].map(|random| first_reconnect_delay(random).as_millis());
        assert!(matches!(millis, [100, 1549..=1550, 2999..=3000]), "{millis:?}");
    }

    #[test]
    fn rotation_delay_is_limited_by_the_remaining_lifetime() {
        let delay = |seconds| rotation_delay(Duration::from_secs(seconds), 0.5).as_secs();
        assert_eq!([0, 40, 3600].map(delay), [0, 4, 15]);
    }
}
