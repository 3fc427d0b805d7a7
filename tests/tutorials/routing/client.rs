//! Sends HTTP/1.1 requests to the local port of an upstream.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::TcpStream,
    panic::{self, AssertUnwindSafe},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Instant,
};

use harness::eventually;

use super::http1::{Connection, Message, TIMEOUT};

/// The number of responses for each [`Message::outcome`].
pub(super) type OutcomeCounts = BTreeMap<String, usize>;

/// Each method opens its own connections.
#[derive(Clone, Copy)]
pub(super) struct Client {
    pub(super) port: u16,
}

impl Client {
    pub(super) fn try_connect(self) -> io::Result<Connection> {
        Ok(Connection::new(TcpStream::connect(("127.0.0.1", self.port))?).with_timeout())
    }

    #[track_caller]
    pub(super) fn connect(self) -> Connection {
        self.try_connect().unwrap()
    }

    /// Sends a request without a body. `request` is a method and a target, as in `GET /`.
    #[track_caller]
    pub(super) fn send(self, request: &str, headers: &[&str]) -> Message {
        self.connect().exchange(request, headers, b"").unwrap()
    }

    #[track_caller]
    pub(super) fn post(self, path: &str, body: &[u8]) -> Message {
        self.connect().exchange(&format!("POST {path}"), &[], body).unwrap()
    }

    /// Sends only a request head, and returns the connection.
    #[track_caller]
    pub(super) fn start_request(self, request: &str, headers: &[&str]) -> Connection {
        let mut connection = self.connect();
        connection.send_request_head(request, headers);
        connection
    }

    /// Returns the [`Message::outcome`] of a request, or the I/O error.
    pub(super) fn outcome(self, request: &str, headers: &[&str]) -> String {
        let response = self.try_connect().and_then(|mut it| it.exchange(request, headers, b""));
        outcome_or_error(response)
    }

    /// Sends `count` requests on one connection.
    pub(super) fn count_outcomes(self, count: usize, request: &str) -> OutcomeCounts {
        let mut connection = self.connect();
        let mut counts = OutcomeCounts::new();
        for _ in 0..count {
            let outcome = outcome_or_error(connection.exchange(request, &[], b""));
            *counts.entry(outcome).or_default() += 1;
        }
        counts
    }

    #[track_caller]
    pub(super) fn wait_for_outcome(self, request: &str, expected: &str) {
        eventually(&format!("{request} to result in {expected}"), || {
            (self.outcome(request, &[]) == expected).then_some(())
        });
    }

    /// Waits until twenty consecutive connections reach all of these applications and no other.
    #[track_caller]
    pub(super) fn wait_for_applications(self, names: &[&str]) {
        let expected: BTreeSet<String> = names.iter().map(|&name| name.to_owned()).collect();
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let found: BTreeSet<String> = (0..20).map(|_| self.outcome("GET /", &[])).collect();
            if found == expected {
                return;
            }
            assert!(Instant::now() < deadline, "expected {expected:?}, got {found:?}");
        }
    }

    /// Runs `change` while two open connections send POST requests, and asserts that none fails.
    pub(super) fn assert_no_request_fails_during(self, change: impl FnOnce()) {
        let is_done = &AtomicBool::new(false);
        thread::scope(|scope| {
            for _ in 0..2 {
                let mut connection = self.connect();
                let mut send_request = move || {
                    let response = connection.exchange("POST /", &[], b"order").unwrap();
                    assert_eq!(response.status(), 200, "a request under load failed: {response:?}");
                };
                send_request();
                scope.spawn(move || {
                    while !is_done.load(Ordering::Relaxed) {
                        send_request();
                    }
                });
            }
            // The scope waits for the threads, so they must also stop if `change` panics.
            let result = panic::catch_unwind(AssertUnwindSafe(change));
            is_done.store(true, Ordering::Relaxed);
            result.unwrap_or_else(|cause| panic::resume_unwind(cause));
        });
    }
}

fn outcome_or_error(response: io::Result<Message>) -> String {
    response.map_or_else(|error| format!("error: {error}"), |response| response.outcome())
}
