//! Warns before the configured TLS certificate files expire.
//!
//! Only the operator can renew these files, and an agent with an expired certificate cannot
//! communicate with other agents.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lictor_api::text_file;
use lictor_config::RuntimeConfig;
use rustls_pki_types::{CertificateDer, pem::PemObject};
use tokio::{task::spawn_blocking, time::sleep};
use tokio_util::sync::CancellationToken;

use crate::Agent;

const DAY_SECONDS: i64 = 24 * 3600;
/// How often the warning for an expiring or expired certificate is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(DAY_SECONDS.unsigned_abs());
/// Warnings start this many days before expiry. Automatic renewal tools usually renew earlier, so
/// they cause no warnings.
const NOTICE_DAYS: i64 = 14;

/// Returns the expiry time of each configured certificate in Unix seconds, by file path. Performs
/// blocking I/O.
///
/// Unreadable files are skipped, because the agent would not have started with them.
pub fn expiry_times(config: &RuntimeConfig) -> BTreeMap<String, i64> {
    let tls = &config.tls;
    let files = [&tls.internal_rpc, &tls.https, &tls.grpc];
    let files = files.into_iter().filter_map(|protocol| protocol.cert_file.as_deref());
    BTreeMap::from_iter(
        files.filter_map(|file| Some((file.display().to_string(), read_expiry_time(file)?))),
    )
}

fn read_expiry_time(file: &Path) -> Option<i64> {
    let certificate = CertificateDer::from_pem_slice(&text_file::read_bytes(file).ok()?).ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

/// Logs expiring and expired certificates at startup and then once per day.
pub async fn watch(agent: Arc<Agent>, shutdown: CancellationToken) {
    loop {
        let config = agent.config.load_full();
        match spawn_blocking(move || expiry_times(&config)).await {
            Ok(expiry_times) => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
                let now = now.as_secs().cast_signed();
                for notice in expiry_times.iter().filter_map(|(file, end)| notice(file, *end, now))
                {
                    tracing::warn!(target: "agent", "{notice}");
                }
            }
            Err(error) => tracing::warn!(%error, "failed to check certificate expiry"),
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
