//! The combinations in which the mesh is known to differ from the model. Delete an entry together
//! with its cause.

use std::time::Duration;

use super::{
    model::{Expected, Model},
    operations::Operation,
    topology::{Caller, Flow, Instance, Node, Part, Service},
};

struct Exclusion {
    reason: &'static str,
    scope: Scope,
}

enum Scope {
    /// The operation is not performed in this state.
    Operation(fn(&Model, Operation) -> bool),
    /// The flow's calls may fail or reach any instance. Intentions still apply.
    Routing(fn(&Model, Flow, &Expected) -> bool),
    /// The flow's calls may fail during a change from the first expectation to the second.
    Change(fn(Flow, &Expected, &Expected) -> bool),
    /// The flow's calls may follow an outdated state for this long.
    Delay(Duration, fn(Flow, &Expected) -> bool),
    /// `explain` may miss that the flow fails.
    Diagnosis(fn(&Model, Flow, &Expected) -> bool),
}

const EXCLUSIONS: &[Exclusion] = &[
    Exclusion {
        reason: "a proxy without updates keeps its old intentions and links",
        scope: Scope::Operation(|model, operation| {
            let affects = |service, part: &Part| match *part {
                Part::Sidecar(Instance(own, ..)) => own == service,
                Part::Agent(node) | Part::Machine(node) => !matches!(node, Node::Server(..)),
                Part::TerminatingGateway(..) => service == Service::Legacy,
                _ => false,
            };
            let service = match operation {
                Operation::SetIntention(_, service, _) => service,
                Operation::SetLegacyLinked(_) => Service::Legacy,
                _ => return false,
            };
            model.faults.keys().any(|part| affects(service, part))
        }),
    },
    Exclusion {
        reason: "Envoy has no parallel attempts, so calls wait for a silent endpoint that passes its checks",
        scope: Scope::Routing(|model, flow, expected| {
            let is_silent = |part: &Part| model.is_silent(*part);
            flow.caller == Caller::EnvoyShop && expected.parts.iter().any(is_silent)
        }),
    },
    Exclusion {
        reason: "Envoy can reconnect before a mesh gateway has applied the same change",
        scope: Scope::Delay(Duration::from_secs(12), |flow, expected| {
            let is_gateway = |part: &Part| matches!(part, Part::MeshGateway(..));
            flow.caller == Caller::EnvoyShop && expected.parts.iter().any(is_gateway)
        }),
    },
    Exclusion {
        reason: "Envoy does not retry a call that reaches a terminating gateway without instances",
        scope: Scope::Change(|flow, before, after| {
            (flow.caller, flow.service) == (Caller::EnvoyShop, Service::Legacy)
                && before.skipped_targets != after.skipped_targets
        }),
    },
    Exclusion {
        reason: "Envoy does not report its calls, so only a sidecar in the same datacenter sees them hang",
        scope: Scope::Diagnosis(|model, flow, expected| {
            let is_silent = expected.parts.iter().any(|part| model.is_silent(*part));
            let is_unseen = |it: &Instance| it.has_envoy() || it.dc() != flow.caller.dc();
            flow.caller == Caller::EnvoyShop && (is_silent || expected.hung.iter().any(is_unseen))
        }),
    },
];

fn find(applies: impl Fn(&Scope) -> bool) -> Option<&'static str> {
    EXCLUSIONS.iter().find(|it| applies(&it.scope)).map(|it| it.reason)
}

/// Returns the reason if the operation is excluded.
pub(super) fn of_operation(model: &Model, operation: Operation) -> Option<&'static str> {
    find(|scope| matches!(scope, Scope::Operation(applies) if applies(model, operation)))
}

pub(super) fn has_routing(model: &Model, flow: Flow, expected: &Expected) -> bool {
    find(|scope| matches!(scope, Scope::Routing(it) if it(model, flow, expected))).is_some()
}

pub(super) fn has_change(flow: Flow, before: &Expected, after: &Expected) -> bool {
    find(|scope| matches!(scope, Scope::Change(it) if it(flow, before, after))).is_some()
}

pub(super) fn has_delay(flow: Flow, expected: &Expected, delay: Duration) -> bool {
    find(|scope| matches!(scope, Scope::Delay(max, it) if delay <= *max && it(flow, expected)))
        .is_some()
}

pub(super) fn hides_failure(model: &Model, flow: Flow, expected: &Expected) -> bool {
    find(|scope| matches!(scope, Scope::Diagnosis(it) if it(model, flow, expected))).is_some()
}
