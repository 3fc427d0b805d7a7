//! Sends requests from pods and compares the responses.

use crate::kubectl::{Cluster, eventually};

/// Number of requests for each call. A choice between two pods passes unnoticed once in 256 calls.
const REQUESTS: usize = 8;
/// The output of a failed request.
const FAILURE: &str = "failed";

/// A pod whose container `app` has a shell.
#[derive(Clone, Copy)]
pub(crate) struct Caller {
    pub(crate) namespace: &'static str,
    pub(crate) pod: &'static str,
}

/// Requests to one address, and the response that each of them must get.
pub(crate) struct Call {
    caller: Caller,
    address: String,
    expected: String,
}

impl Caller {
    pub(crate) fn reaches(self, address: &str, response: &str) -> Call {
        Call { caller: self, address: address.to_owned(), expected: response.to_owned() }
    }

    pub(crate) fn fails(self, address: &str) -> Call {
        self.reaches(address, FAILURE)
    }
}

impl Call {
    fn check(&self, cluster: &Cluster) -> Result<(), String> {
        let Self { caller: Caller { namespace, pod }, address, expected } = self;
        let output = cluster.exec(namespace, pod, &command(address))?;
        require_only(&output, expected)
            .map_err(|error| format!("{namespace}/{pod} calls {address}: {error}"))
    }
}

/// Returns a shell command that prints one line for each request to `address`.
pub(super) fn command(address: &str) -> String {
    let request = format!("timeout 3 wget -qO- http://{address} 2>/dev/null || echo {FAILURE}");
    format!("for i in $(seq {REQUESTS}); do echo $({request}); done")
}

/// Checks that every response in the output of [`command`] is `expected`.
pub(super) fn require_only(output: &str, expected: &str) -> Result<(), String> {
    let responses: Vec<&str> = output.lines().collect();
    if responses == [expected; REQUESTS] {
        Ok(())
    } else {
        Err(format!("{responses:?} instead of {expected:?}"))
    }
}

/// Waits for the expected responses of each call in turn.
///
/// List the allowed calls first. They show that a change has reached the sidecars, so that a later
/// call does not fail merely because of the previous configuration.
pub(crate) fn wait_for_calls(cluster: &Cluster, calls: &[Call]) {
    for call in calls {
        eventually("the call gets its expected responses", 30, || call.check(cluster));
    }
}

/// Asserts the expected responses of each call, without retries.
pub(crate) fn assert_calls(cluster: &Cluster, calls: &[Call]) {
    for call in calls {
        call.check(cluster).unwrap_or_else(|error| panic!("{error}"));
    }
}
