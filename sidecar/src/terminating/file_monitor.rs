//! Checks the TLS files of linked services, so that a problem is visible before the first call.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{
    access_log::failures::{Failures, ProblemSource},
    inbound::backend::OriginTls,
    net::drain::Drain,
};

/// The pause between two rounds is this multiple of a round's duration, within the limits below.
const PAUSE_FACTOR: u32 = 10;
const MIN_PAUSE: Duration = Duration::from_secs(2);
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The TLS settings by service name.
pub(super) type TlsByService = BTreeMap<String, Arc<OriginTls>>;

/// Dropping the monitor ends its task, and clears its problems.
#[derive(Debug)]
pub(super) struct FileMonitor(watch::Sender<TlsByService>);

impl FileMonitor {
    pub(super) fn start(failures: Arc<Failures>, drain: &Drain) -> Self {
        let (sender, settings) = watch::channel(TlsByService::new());
        let stop = drain.tasks.shutdown().clone();
        drain.tasks.spawn_transient("TLS files of linked services", async move {
            stop.run_until_cancelled(check_periodically(settings, &failures)).await;
        });
        Self(sender)
    }

    /// Starts a round if the settings have changed.
    pub(super) fn update(&self, new: TlsByService) {
        self.0.send_if_modified(|old| {
            let is_same = old.keys().eq(new.keys())
                && old.values().zip(new.values()).all(|(old, new)| Arc::ptr_eq(old, new));
            *old = new;
            !is_same
        });
    }
}

async fn check_periodically(mut settings: watch::Receiver<TlsByService>, failures: &Failures) {
    loop {
        let (current, started) = (settings.borrow_and_update().clone(), Instant::now());
        let problems = find_problems(&current).await;
        failures.set_link_problems(ProblemSource::TlsFiles, problems);
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        if let Ok(Err(_)) = timeout(pause, settings.changed()).await {
            return failures.set_link_problems(ProblemSource::TlsFiles, BTreeMap::new());
        }
    }
}

/// Reads each combination of files once, and one combination at a time.
async fn find_problems(settings: &TlsByService) -> BTreeMap<String, String> {
    let (mut by_paths, mut problems) = (BTreeMap::new(), BTreeMap::new());
    for (service, tls) in settings {
        let paths = tls.paths();
        let known: Option<Option<String>> = by_paths.get(&paths).cloned();
        let problem = match known {
            Some(problem) => problem,
            None => tls.find_file_problem().await,
        };
        by_paths.insert(paths, problem.clone());
        problems.extend(problem.map(|problem| (service.clone(), problem)));
    }
    problems
}
