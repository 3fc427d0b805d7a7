//! Judges the calls across the peering, by the same rules as the [`Timeline`].

use std::{
    collections::BTreeMap,
    sync::mpsc::{self, Receiver},
    time::Instant,
};

use super::{
    callers::{Observation, Outcome, run_flow},
    deployment::Deployment,
    diagnosis::Failures,
    model::{Expected, Model},
    peer::{Peer, Side},
    timeline::Timeline,
    topology::{Dc, Flow, Node, Part, Style},
};

pub(super) struct PeerCalls {
    observations: Receiver<Observation>,
    quiet_since: Instant,
    agreeing_calls: BTreeMap<Flow, usize>,
    last_deviation: String,
}

impl PeerCalls {
    pub(super) fn start(mesh: &Deployment, peer: &Peer) -> Self {
        let (sender, observations) = mpsc::channel();
        let callers = [&peer.host.machine, mesh.machine(Node::Callers(Dc::Dc1))];
        for (side, machine) in Side::ALL.into_iter().zip(callers) {
            for flow in side.flows() {
                machine.local().spawn(run_flow(flow, machine.family(), sender.clone()));
            }
        }
        let (agreeing_calls, last_deviation) = Default::default();
        Self { observations, quiet_since: Instant::now(), agreeing_calls, last_deviation }
    }

    pub(super) fn restart_quiet_period(&mut self, at: Instant) {
        self.quiet_since = self.quiet_since.max(at);
        self.agreeing_calls.clear();
    }

    /// Returns the results that no recent state or disturbance explains.
    pub(super) fn judge(&mut self, timeline: &Timeline, failures: &mut Failures) -> Vec<String> {
        let mut problems = Vec::new();
        while let Ok(observed) = self.observations.try_recv() {
            let Observation { flow, started, ended, .. } = observed;
            failures.record_peer_call(&observed);
            let side = if Side::Mesh.flows().contains(&flow) { Side::Mesh } else { Side::Peer };
            if permits(timeline.model(), side, &observed.outcome, false) {
                *self.agreeing_calls.entry(flow).or_default() +=
                    usize::from(started >= self.quiet_since);
                continue;
            }
            self.restart_quiet_period(ended);
            self.last_deviation = format!(
                "a call to {side:?} across the peering, with {:?}\n    expected {}\n    observed {observed}",
                flow.style,
                timeline.model().expect_across_peering(side)
            );
            let is_disturbed = timeline.disturbed_parts(started, ended).into_iter().any(is_on_path);
            let mut states = timeline.states_during(started, ended);
            if !states.any(|it| permits(it, side, &observed.outcome, is_disturbed)) {
                problems.push(self.last_deviation.clone());
            }
        }
        problems
    }

    /// Returns a problem until each flow has made `needed` good calls, or a stream one.
    pub(super) fn waiting(&self, needed: usize) -> Option<String> {
        let has_enough = |flow: &Flow| {
            let needed = if flow.style == Style::LongStream { 1 } else { needed };
            self.agreeing_calls.get(flow).is_some_and(|calls| *calls >= needed)
        };
        let is_done = Side::ALL.into_iter().flat_map(Side::flows).all(|it| has_enough(&it));
        (!is_done)
            .then(|| format!("too few good calls across the peering: {}", self.last_deviation))
    }
}

/// Calls continue while a server fails.
fn is_on_path(part: Part) -> bool {
    part.node().is_some_and(|it| it.dc() == Dc::Dc1 && !matches!(it, Node::Server(..)))
}

/// No fault excuses a response to a denied call.
fn permits(model: &Model, side: Side, outcome: &Outcome, is_disturbed: bool) -> bool {
    let Expected { instances, may_be_denied, may_fail, .. } = model.expect_across_peering(side);
    let is_disturbed = is_disturbed || model.faults.keys().copied().any(is_on_path);
    match outcome {
        Outcome::Response(it) => !may_be_denied && (is_disturbed || instances.contains(it)),
        Outcome::StreamContinued(_) => !may_be_denied,
        Outcome::Denied => may_be_denied,
        Outcome::Failed(_) | Outcome::StreamBroke(..) => may_be_denied || may_fail || is_disturbed,
    }
}
