//! Continuous requests to one upstream, each on a new connection.

use std::{
    sync::{
        Arc, Mutex,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use harness::{Machine, fetch, network::enter};
use jiff::Timestamp;

use crate::federation::wait_for;

const PAUSE_BETWEEN_REQUESTS: Duration = Duration::from_millis(50);
/// Number of consecutive responses that show a stable route.
const STABLE_RESPONSES: usize = 5;

struct Response {
    /// Comparable with the times in the logs.
    time: Timestamp,
    /// Identifies the application. Empty if the connection failed.
    body: String,
}

/// A thread that sends the requests. It stops when this value is dropped.
pub(crate) struct Flow {
    name: String,
    /// The bodies of successful responses.
    allowed: Vec<String>,
    responses: Arc<Mutex<Vec<Response>>>,
    _stop: mpsc::Sender<()>,
}

impl Flow {
    /// Waits for the first of the `allowed` responses, and then starts the flow.
    pub(crate) fn start(machine: &Machine, port: u16, allowed: &[&str]) -> Self {
        wait_for_response(machine, port, allowed[0]);
        let (stop, stopped) = mpsc::channel();
        let responses = Arc::new(Mutex::new(Vec::new()));
        let (namespace, shared) = (machine.namespace().path(), responses.clone());
        thread::spawn(move || {
            enter(&namespace);
            while stopped.recv_timeout(PAUSE_BETWEEN_REQUESTS) == Err(RecvTimeoutError::Timeout) {
                let response = Response { time: Timestamp::now(), body: request(port) };
                shared.lock().unwrap().push(response);
            }
        });
        let name = format!("port {port} of {}", machine.name());
        let allowed = allowed.iter().map(|&body| body.to_owned()).collect();
        Self { name, allowed, responses, _stop: stop }
    }

    /// Waits until several new responses in a row have the body `expected`.
    pub(crate) fn wait_for_route(&self, expected: &str) {
        self.wait_for_new_responses(|body| body == expected);
    }

    /// Waits for new responses, and asserts that no request has ever failed.
    pub(crate) fn assert_no_failures(&self, step: &str) {
        self.wait_for_new_responses(|_| true);
        let responses = self.responses.lock().unwrap();
        let failed = responses.iter().filter(|it| !self.allowed.contains(&it.body));
        let failures: Vec<_> = failed.map(|it| format!("{}: {:?}", it.time, it.body)).collect();
        assert!(failures.is_empty(), "{} failed during {step}: {failures:#?}", self.name);
    }

    fn wait_for_new_responses(&self, is_expected: impl Fn(&str) -> bool) {
        let first = self.responses.lock().unwrap().len();
        wait_for(&format!("responses on {}", self.name), || {
            let responses = self.responses.lock().unwrap();
            let latest = responses[first..].iter().rev().take(STABLE_RESPONSES);
            let bodies: Vec<&str> = latest.map(|it| it.body.as_str()).collect();
            let is_stable =
                bodies.len() == STABLE_RESPONSES && bodies.iter().copied().all(&is_expected);
            if is_stable { Ok(()) } else { Err(format!("{bodies:?}")) }
        });
    }
}

fn request(port: u16) -> String {
    fetch::get(&format!("http://127.0.0.1:{port}/"))
}

/// Sends one request to a local port of `machine`. Returns the body, which is empty on failure.
pub(crate) fn request_on(machine: &Machine, port: u16) -> String {
    machine.namespace().inside(|| request(port))
}

pub(crate) fn wait_for_response(machine: &Machine, port: u16, expected: &str) {
    wait_for(&format!("the response {expected:?} on port {port} of {}", machine.name()), || {
        let body = request_on(machine, port);
        if body == expected { Ok(()) } else { Err(format!("{body:?}")) }
    });
}
