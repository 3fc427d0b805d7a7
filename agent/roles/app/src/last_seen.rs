//! Records when a server last ran.
//!
//! If `server_rejoin_age_max` is set, a server that was down for longer does not start. There is no
//! default, because a cluster that was switched off as a whole must be able to start again.
//!
//! COMPAT: the file name and format match Consul's. The local clock is the only time source, and a
//! timestamp in the future is treated as the current time.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lictor_node::data_dir::DataDirError;
use lictor_runtime::files::write_atomically;
use serde::{Deserialize, Serialize};
use tokio::{task::spawn_blocking, time::interval};
use tokio_util::sync::CancellationToken;

use super::StartError;

const WRITE_INTERVAL: Duration = Duration::from_secs(3600);

#[derive(Serialize, Deserialize)]
struct ServerMetadata {
    last_seen_unix: u64,
}

fn metadata_path(dir: &Path) -> PathBuf {
    dir.join("server_metadata.json")
}

/// Checks that the server last ran at most `max_age` ago. Without a limit, the file is not read.
///
/// # Errors
/// Returns [`StartError::OfflineTooLong`] if the server was down for longer, or
/// [`StartError::DataDir`] if the file is unreadable or corrupt.
pub(super) fn check_downtime(
    dir: &Path,
    max_age: Option<Duration>,
    now: SystemTime,
) -> Result<(), StartError> {
    let Some(max_age) = max_age else { return Ok(()) };
    let failed = |source| DataDirError::Io { path: metadata_path(dir), source };
    let text = match fs::read(metadata_path(dir)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(error).into()),
    };
    let invalid = |error| failed(io::Error::new(io::ErrorKind::InvalidData, error));
    let metadata: ServerMetadata =
        serde_json::from_slice(&text).map_err(|error| invalid(error.to_string()))?;
    let seconds = metadata.last_seen_unix;
    let last_seen = UNIX_EPOCH
        .checked_add(Duration::from_secs(seconds))
        .ok_or_else(|| invalid(format!("last_seen_unix {seconds} is not a valid timestamp")))?;
    match now.duration_since(last_seen) {
        Ok(downtime) if downtime > max_age => Err(StartError::OfflineTooLong(max_age)),
        _ => Ok(()),
    }
}

/// Records the current time in `server_metadata.json` at startup, every hour, and at shutdown.
pub(super) async fn record_last_seen_periodically(dir: PathBuf, shutdown: CancellationToken) {
    let mut ticks = interval(WRITE_INTERVAL);
    loop {
        let stopping = shutdown.run_until_cancelled(ticks.tick()).await.is_none();
        let dir = dir.clone();
        if let Ok(Err(error)) =
            spawn_blocking(move || write_timestamp(&dir, SystemTime::now())).await
        {
            tracing::warn!(%error, "failed to record the server's last-seen time");
        }
        if stopping {
            return;
        }
    }
}

fn write_timestamp(dir: &Path, now: SystemTime) -> io::Result<()> {
    let last_seen_unix = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    write_atomically(&metadata_path(dir), &serde_json::to_vec(&ServerMetadata { last_seen_unix })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: Duration = Duration::from_secs(168 * 3600);

    #[test]
    fn server_starts_after_eight_days_by_default() {
        let dir = tempfile::tempdir().unwrap();
        let config = lictor_config::build(lictor_config::Source::default(), true, Vec::new());
        let max_age = config.unwrap().join.server_rejoin_age_max;
        let now = SystemTime::now();
        write_timestamp(dir.path(), now - WEEK - WEEK / 7).unwrap();
        check_downtime(dir.path(), max_age, now).unwrap();
        fs::write(metadata_path(dir.path()), "{").unwrap();
        check_downtime(dir.path(), max_age, now).unwrap();
    }

    #[test]
    fn rejects_downtime_above_the_limit_and_advises_keeping_the_data() {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        check_downtime(dir.path(), Some(WEEK), now).expect("a missing file is not an error");
        write_timestamp(dir.path(), now).unwrap();
        check_downtime(dir.path(), Some(WEEK), now + WEEK - Duration::from_secs(1)).unwrap();
        let rejected = check_downtime(dir.path(), Some(WEEK), now + WEEK + Duration::from_secs(2))
            .unwrap_err();
        let message = rejected.to_string();
        let start = "refusing to rejoin cluster because server has been offline for more than the \
                     configured server_rejoin_age_max (168h0m0s); keep its data directory";
        assert!(message.starts_with(start), "{message}");
        assert!(message.contains("raise or remove that key"), "{message}");
    }

    #[test]
    fn accepts_timestamp_in_the_future() {
        let dir = tempfile::tempdir().unwrap();
        let now = SystemTime::now();
        write_timestamp(dir.path(), now + 2 * WEEK).unwrap();
        check_downtime(dir.path(), Some(WEEK), now).unwrap();
    }

    #[test]
    fn reads_consul_file_and_reports_corrupt_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(metadata_path(dir.path()), r#"{"last_seen_unix":1000}"#).unwrap();
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        check_downtime(dir.path(), Some(WEEK), at(2000)).unwrap();
        assert!(matches!(
            check_downtime(dir.path(), Some(WEEK), SystemTime::now()),
            Err(StartError::OfflineTooLong(_))
        ));
        for text in ["{", r#"{"last_seen_unix":18446744073709551615}"#] {
            fs::write(metadata_path(dir.path()), text).unwrap();
            let damaged = check_downtime(dir.path(), Some(WEEK), at(2000)).unwrap_err();
            assert!(damaged.to_string().contains("server_metadata.json"), "{text}: {damaged}");
        }
    }

    #[tokio::test]
    async fn records_time_on_shutdown() {
        let dir = tempfile::tempdir().unwrap();
        let shutdown = CancellationToken::new();
        shutdown.cancel();
        record_last_seen_periodically(dir.path().to_owned(), shutdown).await;
        let read = fs::read(metadata_path(dir.path())).unwrap();
        let seen = serde_json::from_slice::<ServerMetadata>(&read).unwrap().last_seen_unix;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        assert!(now - seen < 60, "{seen} {now}");
    }
}
