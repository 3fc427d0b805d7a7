//! Measures outages: intervals in which Kubernetes reports no ready pod for some application.
//!
//! A call passes through all applications, so its waiting times add up. Overlapping outages of
//! different applications therefore count as one outage.

use std::{collections::BTreeMap, time::Instant};

use super::{CHAIN, CHAIN_PODS, LossWindow, callers::now};
use crate::{kubectl::eventually, stream::Stream};

/// Maximum outage that all calls must survive. Sidecars wait 5 seconds for an upstream instance,
/// and the applications wait 5 seconds for a response. One second is left for lictor's own delay.
const MAX_TOLERATED_OUTAGE_MS: u64 = 4_000;
/// Time after a long outage in which calls may still fail, until the sidecars have the endpoints.
const RECOVERY_MS: u64 = 1_000;
/// Outages with a shorter gap are merged, because a waiting call may not finish in the gap.
const MIN_GAP_MS: u64 = 250;
/// Prints a pod's application, name and readiness.
const POD_FORMAT: &str = concat!(
    "jsonpath={.metadata.labels.app} {.metadata.name} ",
    r#"{.status.conditions[?(@.type=="Ready")].status}{"\n"}"#,
);

/// The readiness of each pod, by application and pod name.
#[derive(Debug, Default)]
struct Pods(BTreeMap<String, BTreeMap<String, bool>>);

impl Pods {
    /// Applies a line in [`POD_FORMAT`].
    fn update(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let (Some(app), Some(pod)) = (words.next(), words.next()) else { return };
        let is_ready = words.next() == Some("True");
        self.0.entry(app.to_owned()).or_default().insert(pod.to_owned(), is_ready);
    }

    fn count(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }

    fn has_outage(&self) -> bool {
        self.0.values().any(|pods| pods.values().all(|is_ready| !*is_ready))
    }
}

/// A watch on the example applications' pods.
pub(super) struct ReadinessWatch {
    changes: Stream,
    pods: Pods,
}

impl ReadinessWatch {
    /// Starts the watch, and waits until it has listed both pods of each application.
    pub(super) fn start() -> Self {
        let (namespace, label) = CHAIN_PODS;
        let watch = ["-n", namespace, "get", "pods", "-w", "-l", label, "-o", POD_FORMAT];
        let (changes, mut pods) = (Stream::kubectl(&watch), Pods::default());
        changes.wait_for("the watch lists all pods", 60, |line| {
            pods.update(line);
            pods.count() >= 2 * CHAIN.len()
        });
        Self { changes, pods }
    }

    /// Prints all outages. Returns the interval in which calls may fail, if an outage was longer
    /// than [`MAX_TOLERATED_OUTAGE_MS`].
    pub(super) fn long_outage(mut self) -> Option<LossWindow> {
        let mut window: Option<LossWindow> = None;
        for LossWindow { from, to } in self.outages() {
            let length = to.saturating_sub(from);
            println!("    an application had no ready pod for {length} ms, from {from} to {to}");
            if length > MAX_TOLERATED_OUTAGE_MS {
                println!("    calls that failed during this outage count as lost in flight");
                let from = window.map_or(from, |earlier| earlier.from);
                window = Some(LossWindow { from, to: to + RECOVERY_MS });
            }
        }
        window
    }

    /// Waits until the current outage, if any, has ended. Returns all outages in order.
    fn outages(&mut self) -> Vec<LossWindow> {
        let mut outages: Vec<LossWindow> = Vec::new();
        eventually("every application has a ready pod", 60, || {
            for (arrived, line) in self.changes.arrived() {
                let (time, had_outage) = (unix_milliseconds(arrived), self.pods.has_outage());
                self.pods.update(&line);
                if !had_outage && !self.pods.has_outage() {
                    continue;
                }
                match outages.last_mut() {
                    Some(last) if had_outage || time < last.to + MIN_GAP_MS => last.to = time,
                    _ => outages.push(LossWindow { from: time, to: time }),
                }
            }
            if self.pods.has_outage() { Err(format!("{:?}", self.pods)) } else { Ok(()) }
        });
        outages
    }
}

fn unix_milliseconds(time: Instant) -> u64 {
    now() - u64::try_from(time.elapsed().as_millis()).expect("a drill takes minutes at most")
}
