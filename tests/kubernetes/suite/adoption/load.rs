//! Calls a URL continuously from a pod, and collects the results.

use super::NAMESPACE;
use crate::kubectl::{Cluster, eventually};

const CALLS_PER_WAIT: usize = 20;

pub(crate) struct Load<'a> {
    cluster: &'a Cluster,
    pod: &'a str,
}

impl<'a> Load<'a> {
    /// `urls` are separated by spaces, and called in turn.
    pub(crate) fn start(cluster: &'a Cluster, pod: &'a str, urls: &str) -> Self {
        let load = Self { cluster, pod };
        load.run(&format!(
            "echo -n > /tmp/calls; while :; do for url in {urls}; do \
             echo result: $(timeout 10 wget -qO- $url 2>&1); sleep 0.05; done; done >> /tmp/calls 2>&1 & echo $! > /tmp/load"
        ));
        load.wait_for_more_calls();
        load
    }

    pub(crate) fn wait_for_more_calls(&self) {
        let count = || self.run("cat /tmp/calls").lines().count();
        let wanted = count() + CALLS_PER_WAIT;
        eventually("the calls continue", 60, || {
            (count() >= wanted).then_some(()).ok_or_else(|| self.run("tail /tmp/calls"))
        });
    }

    /// Stops the calls, and asserts that all of them have succeeded, or that none has.
    #[track_caller]
    pub(crate) fn finish(self, should_succeed: bool) {
        self.wait_for_more_calls();
        let results = self.run("kill $(cat /tmp/load); cat /tmp/calls");
        let wrong = Vec::from_iter(
            results.lines().enumerate().filter(|(_, it)| (*it == "result: ok") != should_succeed),
        );
        println!("  {} calls from {}", results.lines().count(), self.pod);
        assert!(wrong.is_empty(), "{wrong:?}");
    }

    fn run(&self, line: &str) -> String {
        self.cluster.exec(NAMESPACE, self.pod, line).unwrap_or_else(|error| panic!("{error}"))
    }
}
