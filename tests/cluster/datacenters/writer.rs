//! Clients that create, change and delete intentions and config entries, and record the outcomes.
//!
//! INVARIANT: an item is never written again after a failed write. A write with an unknown outcome
//! can take effect at any later time, and a retry would hide a rejected write that took effect.

use std::{
    mem,
    sync::{
        Arc, Mutex,
        mpsc::{self, RecvTimeoutError},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use harness::{Machine, local::Local};
use http::{Method, StatusCode};
use lictor_api::{
    client::Answer,
    types::config_entry::{
        SERVICE_DEFAULTS, SERVICE_INTENTIONS, SERVICE_RESOLVER, unapplied::WARNING_HEADER,
    },
};
use serde_json::{Value, json};

use crate::federation::{Entries, wait_for};

const PAUSE_BETWEEN_ITEMS: Duration = Duration::from_millis(100);
const KINDS: [&str; 3] = [SERVICE_INTENTIONS, SERVICE_DEFAULTS, SERVICE_RESOLVER];
/// All writers share this destination, so their changes to one entry interleave.
const DESTINATION: &str = "shared";
/// The successive versions of an item. `None` deletes it.
const LIFECYCLES: [&[Version]; 2] =
    [&[Some("created"), Some("changed")], &[Some("created"), Some("changed"), None]];
/// Number of consecutive items that cover each kind with each lifecycle.
const ITEMS_PER_ROUND: usize = KINDS.len() * LIFECYCLES.len();

/// The marker in an item's description or metadata, or `None` if the item does not exist.
type Version = Option<&'static str>;

/// A config entry, or for `service-intentions` one source of [`DESTINATION`].
#[derive(Debug)]
struct Item {
    kind: &'static str,
    name: String,
}

impl Item {
    fn is_intention(&self) -> bool {
        self.kind == SERVICE_INTENTIONS
    }

    fn path(&self) -> String {
        let Self { kind, name } = self;
        if self.is_intention() {
            format!("/v1/connect/intentions/exact?source={name}&destination={DESTINATION}")
        } else {
            format!("/v1/config/{kind}/{name}")
        }
    }

    fn write(&self, client: &Local, version: Version) -> Result<Answer, String> {
        let Some(version) = version else {
            return client.request(Method::DELETE, &self.path(), "");
        };
        if self.is_intention() {
            let intention = json!({"Action": "deny", "Description": version});
            return client.request(Method::PUT, &self.path(), &intention.to_string());
        }
        let entry = json!({"Kind": self.kind, "Name": self.name, "Meta": {"version": version}});
        client.request(Method::PUT, "/v1/config", &entry.to_string())
    }

    fn version_of<'a>(&self, stored: &'a Value) -> &'a str {
        let marker =
            if self.is_intention() { &stored["Description"] } else { &stored["Meta"]["version"] };
        marker.as_str().unwrap()
    }

    /// Asserts that a read returns `expected`. Returns false if the read fails.
    fn check_read(&self, client: &Local, expected: Version) -> bool {
        let Ok(response) = client.request(Method::GET, &self.path(), "") else { return false };
        let stored = match response.status {
            StatusCode::OK => Some(response.document().unwrap()),
            StatusCode::NOT_FOUND => None,
            _ => return false,
        };
        let found = stored.as_ref().map(|stored| self.version_of(stored));
        assert_eq!(found, expected, "the acknowledged write of {self:?} is not visible");
        true
    }

    fn find<'a>(&self, entries: &'a Entries) -> Option<&'a Value> {
        if !self.is_intention() {
            return entries.get(&format!("{}/{}", self.kind, self.name));
        }
        let entry = entries.get(&format!("{SERVICE_INTENTIONS}/{DESTINATION}"))?;
        entry["Sources"].as_array()?.iter().find(|source| source["Name"] == self.name)
    }
}

/// The outcome of the writes to one item.
#[derive(Debug)]
pub(super) struct Record {
    item: Item,
    /// The last acknowledged version, and the next one if the outcome of its write is unknown.
    possible: Vec<Version>,
    /// The reason why the lifecycle was not completed with a successful read after each write.
    failure: Option<String>,
}

impl Record {
    fn write_lifecycle(client: &Local, item: Item, lifecycle: &[Version]) -> Self {
        let (mut possible, mut failure) = (vec![None], None);
        for &version in lifecycle {
            let response = match item.write(client, version) {
                Ok(response) if response.status.is_success() => response,
                failed => {
                    if !failed.as_ref().is_ok_and(is_rejection) {
                        possible.push(version);
                    }
                    failure = Some(format!("{:?}", failed.map(|it| (it.status, it.text()))));
                    break;
                }
            };
            possible = vec![version];
            if let Some(warning) = response.headers.get(WARNING_HEADER) {
                failure = Some(format!("warning {warning:?}"));
            } else if !item.check_read(client, version) {
                failure = Some("a read failed".to_owned());
            }
        }
        Self { item, possible, failure }
    }

    pub(super) fn assert_matches(&self, entries: &Entries) {
        let found = self.item.find(entries).map(|stored| self.item.version_of(stored));
        let possible: &[Option<&str>] = &self.possible;
        assert!(possible.contains(&found), "the stored version is {found:?}: {self:?}");
    }
}

/// Returns whether an error response guarantees that the write has no effect.
fn is_rejection(response: &Answer) -> bool {
    response.status.is_client_error() || response.text().contains("nothing was changed")
}

/// A thread that writes through one server. It stops when this value is dropped.
pub(super) struct Writer {
    pub(super) server: String,
    records: Arc<Mutex<Vec<Record>>>,
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Writer {
    pub(super) fn start(server: &Machine) -> Self {
        let (stop, stopped) = mpsc::channel();
        let records = Arc::new(Mutex::new(Vec::new()));
        let (client, prefix, shared) = (server.local(), server.name().to_owned(), records.clone());
        let thread = thread::spawn(move || {
            let mut number = 0;
            while stopped.recv_timeout(PAUSE_BETWEEN_ITEMS) == Err(RecvTimeoutError::Timeout) {
                let name = format!("{prefix}-{number}");
                let item = Item { kind: KINDS[number % KINDS.len()], name };
                let lifecycle = LIFECYCLES[number % LIFECYCLES.len()];
                let record = Record::write_lifecycle(&client, item, lifecycle);
                shared.lock().unwrap().push(record);
                number += 1;
            }
        });
        Self { server: server.name().to_owned(), records, stop, thread }
    }

    /// Checks that the last round of items has no failure and began after the item `first`.
    fn check_last_round(&self, first: usize) -> Result<(), String> {
        assert!(!self.thread.is_finished(), "a check of the writer on {} failed", self.server);
        let records = self.records.lock().unwrap();
        let mut round = records.iter().rev().take(ITEMS_PER_ROUND);
        match round.find(|record| record.failure.is_some()) {
            Some(failed) => Err(format!("{failed:?}")),
            None if records.len() > first + ITEMS_PER_ROUND => Ok(()),
            None => Err(format!("only {} new items", records.len() - first)),
        }
    }

    pub(super) fn finish(self) -> Vec<Record> {
        drop(self.stop);
        self.thread.join().expect("the writer's checks pass");
        let mut records = self.records.lock().unwrap();
        mem::take(&mut *records)
    }
}

/// Waits until each writer has written and read a new round of items without a failure.
pub(super) fn wait_for_writes<'a>(writers: impl IntoIterator<Item = &'a Writer>) {
    let mut started = Vec::new();
    for writer in writers {
        started.push((writer, writer.records.lock().unwrap().len()));
    }
    for (writer, first) in started {
        wait_for(&format!("writes through {}", writer.server), || writer.check_last_round(first));
    }
}
