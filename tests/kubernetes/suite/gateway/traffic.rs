//! Sends requests continuously, and checks which versions respond.

use std::collections::BTreeSet;

use crate::stream::Stream;

/// Number of consecutive responses that show where the traffic goes.
const SAMPLE_SIZE: usize = 40;

/// Continuous requests from three clients in one pod.
pub(super) struct Traffic {
    responses: Stream,
    expected: &'static [&'static str],
}

impl Traffic {
    /// `request` is a shell command that prints one line.
    pub(super) fn start(
        (namespace, pod): (&str, &str),
        request: &str,
        expected: &'static [&'static str],
    ) -> Self {
        let line = format!("for i in 1 2 3; do while {request}; do sleep 0.02; done & done; wait");
        let exec = ["-n", namespace, "exec", pod, "-c", "app", "--", "sh", "-c", &line];
        Self { responses: Stream::kubectl(&exec), expected }
    }

    /// Waits for exactly these responses. Panics on one that is neither previous nor new.
    pub(super) fn wait_for(&mut self, expected: &'static [&'static str]) {
        let allowed = [self.expected, expected].concat();
        let check = |line: &str| {
            let found = allowed.iter().copied().find(|response| *response == line);
            found.unwrap_or_else(|| panic!("expected one of {allowed:?}: {line}"))
        };
        for (_, line) in self.responses.arrived() {
            check(&line);
        }
        let (mut sample, wanted) = (Vec::new(), BTreeSet::from_iter(expected.iter().copied()));
        self.responses.wait_for(&format!("the responses are {expected:?}"), 40, |line| {
            sample.push(check(line));
            sample.last_chunk::<SAMPLE_SIZE>().is_some_and(|it| BTreeSet::from(*it) == wanted)
        });
        self.expected = expected;
    }
}
