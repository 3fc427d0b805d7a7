//! Warns before the configured TLS certificate files expire.
//!
//! Only the operator can renew these files, and an agent with an expired certificate cannot
//! communicate with other agents.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::Agent;

const DAY_SECONDS: i64 = 24 * 3600;
/// How often the warning for an expiring or expired certificate is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(DAY_SECONDS.unsigned_abs());
/// Warnings start this many days before expiry. Automatic renewal tools usually renew earlier, so
/// they cause no warnings.
const NOTICE_DAYS: i64 = 14;

/// Returns the seconds until the first of the loaded TLS files expires.
pub(crate) fn seconds_left(agent: &Agent) -> Option<i64> {
    Some(agent.tls.expiry_times().into_values().min()? - unix_now())
}

fn unix_now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed()
}

/// Logs expiring and expired certificates at startup and then once per day.
pub async fn watch(agent: Arc<Agent>, shutdown: CancellationToken) {
    loop {
        for (file, end) in agent.tls.expiry_times() {
            if let Some(notice) = notice(&file, end, unix_now()) {
                tracing::warn!(target: "agent", "{notice}");
            }
        }
        if shutdown.run_until_cancelled(sleep(WARNING_INTERVAL)).await.is_none() {
            return;
        }
    }
}

/// Returns the warning for a certificate that expires at `end`, if one is due.
fn notice(file: &str, end: i64, now: i64) -> Option<String> {
    let left = end - now;
    let days = left.abs() / DAY_SECONDS;
    let when = match left {
        ..=0 => format!("expired {days} days ago, so other agents reject it"),
        _ if days < NOTICE_DAYS => format!("expires in {days} days"),
        _ => return None,
    };
    Some(format!(
        "the certificate in {file} {when}: create a new one with lictor tls cert create, then run \
         lictor reload"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_from_two_weeks_before_expiry() {
        let notice = |days: i64| notice("a.pem", days * DAY_SECONDS, 0).unwrap_or_default();
        assert_eq!(notice(14), "");
        assert!(notice(13).starts_with("the certificate in a.pem expires in 13 days: "));
        assert!(notice(-3).starts_with("the certificate in a.pem expired 3 days ago"));
    }
}
