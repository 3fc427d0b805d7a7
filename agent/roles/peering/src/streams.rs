//! The leader's record of each peering's stream. It starts empty in each term.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use lictor_api::{
    Secret,
    names::prefix,
    types::peering::{PeeringProblem, PeeringProblemCode, StreamStatus},
};
use lictor_core::state::peering::StoredPeering;
use lictor_runtime::Tasks;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};
use tokio_util::sync::CancellationToken;

/// A stream with a message in this time is not replaced by another one with the same secret. Two
/// clusters from one snapshot would otherwise overwrite each other's exports.
const REPLACEMENT_DELAY: Duration = Duration::from_secs(20);
/// Further problems share one entry, which lasts as long as the stream.
const MAX_PROBLEMS: usize = 1024;
const MAX_REPORTED_PROBLEMS: usize = 16;

#[derive(Default)]
pub struct Streams {
    /// `None` unless this server is the leader.
    term: Mutex<Option<Tasks>>,
    /// By the ID of the peering.
    records: Mutex<HashMap<String, Record>>,
    /// Signals that a stream has opened or failed.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct Record {
    open: Option<Arc<OpenStream>>,
    /// The reason why there is no stream, with the stream secret to which it applies.
    failure: Option<(Secret, PeeringProblem)>,
    last_heartbeat: Option<Timestamp>,
    last_receive: Option<Timestamp>,
    last_send: Option<Timestamp>,
}

struct OpenStream {
    secret: Secret,
    replaced: CancellationToken,
    last_receive: Mutex<Instant>,
    /// By the ID of the rejected resource.
    problems: Mutex<BTreeMap<(PeeringProblemCode, String), PeeringProblem>>,
}

/// The peering counts as connected until this is dropped.
pub(crate) struct StreamGuard {
    streams: Arc<Streams>,
    id: String,
    stream: Arc<OpenStream>,
}

impl Streams {
    pub(crate) fn begin_term(&self, tasks: Tasks) {
        self.records.lock().clear();
        *self.term.lock() = Some(tasks);
    }

    /// Returns the leader's tasks, or `None` on a follower.
    pub(crate) fn term(&self) -> Option<Tasks> {
        self.term.lock().clone().filter(|tasks| !tasks.shutdown().is_cancelled())
    }

    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.records.lock().retain(|id, _| exists(id));
    }

    /// Returns `None` if the peering has a working stream with this secret.
    pub(crate) fn open(self: &Arc<Self>, id: &str, secret: &Secret) -> Option<StreamGuard> {
        let mut records = self.records.lock();
        let record = records.entry(id.to_owned()).or_default();
        if let Some(old) = &record.open {
            if old.secret == *secret && old.last_receive.lock().elapsed() < REPLACEMENT_DELAY {
                return None;
            }
            old.replaced.cancel();
        }
        let stream = Arc::new(OpenStream {
            secret: secret.clone(),
            replaced: CancellationToken::new(),
            last_receive: Mutex::new(Instant::now()),
            problems: Mutex::default(),
        });
        (record.open, record.failure) = (Some(stream.clone()), None);
        self.changed.notify_one();
        Some(StreamGuard { streams: self.clone(), id: id.to_owned(), stream })
    }

    /// Returns whether the problem differs from the previous one.
    pub(crate) fn record_failure(&self, row: &StoredPeering, problem: &PeeringProblem) -> bool {
        let failure = (row.secrets.stream.clone(), problem.clone());
        let old = self.records.lock().entry(row.id.clone()).or_default().failure.replace(failure);
        self.changed.notify_one();
        old.is_none_or(|(_, old)| old != *problem)
    }

    /// Also returns whether the peering is connected.
    pub(crate) fn status(&self, row: &StoredPeering) -> (bool, StreamStatus) {
        let records = self.records.lock();
        let Some(record) = records.get(&row.id) else { return (false, StreamStatus::default()) };
        let format = |time: Option<Timestamp>| time.map(|it| it.to_string());
        let problems = match &record.open {
            Some(open) => {
                open.problems.lock().values().take(MAX_REPORTED_PROBLEMS).cloned().collect()
            }
            None => {
                let current = record.failure.iter().filter(|it| it.0 == row.secrets.stream);
                current.map(|(_, problem)| problem.clone()).collect()
            }
        };
        let status = StreamStatus {
            last_heartbeat: format(record.last_heartbeat),
            last_receive: format(record.last_receive),
            last_send: format(record.last_send),
            problems,
            ..StreamStatus::default()
        };
        (record.open.is_some(), status)
    }
}

impl StreamGuard {
    pub(crate) async fn replaced(&self) {
        self.stream.replaced.cancelled().await;
    }

    pub(crate) fn record_receive(&self, is_heartbeat: bool) {
        *self.stream.last_receive.lock() = Instant::now();
        if let Some(record) = self.streams.records.lock().get_mut(&self.id) {
            record.last_receive = Some(Timestamp::now());
            if is_heartbeat {
                record.last_heartbeat = record.last_receive;
            }
        }
    }

    pub(crate) fn record_send(&self) {
        if let Some(record) = self.streams.records.lock().get_mut(&self.id) {
            record.last_send = Some(Timestamp::now());
        }
    }

    /// Records that a resource is rejected, or that it is accepted if `error` is `None`.
    pub(crate) fn record_result(&self, code: PeeringProblemCode, id: &str, error: Option<&str>) {
        let mut problems = self.stream.problems.lock();
        let id = prefix(id, 128);
        let Some(error) = error else {
            problems.remove(&(code, id.to_owned()));
            return;
        };
        let key = if problems.len() < MAX_PROBLEMS { id } else { "" };
        problems
            .insert((code, key.to_owned()), PeeringProblem::new(code, &format!("{id}: {error}")));
    }

    /// Forgets the problems of the resources that are no longer exported.
    pub(crate) fn retain_problems(&self, code: PeeringProblemCode, exists: impl Fn(&str) -> bool) {
        let mut problems = self.stream.problems.lock();
        problems.retain(|(own, id), _| *own != code || id.is_empty() || exists(id));
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        if let Some(record) = self.streams.records.lock().get_mut(&self.id) {
            record.open.take_if(|open| Arc::ptr_eq(open, &self.stream));
        }
        self.streams.changed.notify_one();
    }
}
