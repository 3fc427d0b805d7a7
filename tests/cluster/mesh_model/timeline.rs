//! Judges observations by the states that the model has had.
//!
//! A state applies from the start of its operation until traffic agrees with the next state. During
//! an operation, a call may therefore follow the old state or the new one. Any other result needs a
//! disturbed part on the call's path. No disturbance excuses a response to a denied call.

use std::time::{Duration, Instant};

use super::{
    callers::{Observation, Outcome},
    exclusions,
    model::{ENVOY_DRAIN_SECONDS, Expected, Fault, Model},
    topology::{Dc, Flow, Instance, Node, Part, Service},
};

/// How long a fault without resets, or its repair, can still affect single calls. Idle connections,
/// ejections and reconnect delays expire within this time.
const SILENT_FAULT_EFFECT: Duration = Duration::from_secs(45);
/// The same for a killed agent, whose proxies reconnect with backoff.
const KILLED_AGENT_EFFECT: Duration = Duration::from_secs(10);
const DRAIN_EFFECT: Duration = Duration::from_secs(ENVOY_DRAIN_SECONDS + 3);

pub(super) struct Timeline {
    states: Vec<Period<Model>>,
    disturbances: Vec<Period<(Part, Fault)>>,
}

struct Period<T> {
    value: T,
    from: Instant,
    until: Option<Instant>,
}

impl<T> Period<T> {
    fn overlaps(&self, from: Instant, until: Instant) -> bool {
        self.from <= until && self.until.is_none_or(|end| from <= end)
    }
}

impl Timeline {
    pub(super) fn new(model: Model, from: Instant) -> Self {
        Self { states: vec![Period { value: model, from, until: None }], disturbances: Vec::new() }
    }

    pub(super) fn model(&self) -> &Model {
        &self.states.last().unwrap().value
    }

    pub(super) fn begin(&mut self, value: Model, disturbed: Vec<(Part, Fault)>, from: Instant) {
        self.states.push(Period { value, from, until: None });
        self.disturbances.extend(disturbed.into_iter().map(|value| Period {
            value,
            from,
            until: None,
        }));
    }

    /// Ends the previous state, because traffic agrees with the current one.
    pub(super) fn settle(&mut self, now: Instant) {
        let mut end = now;
        for Period { value: (part, fault), from, until } in &mut self.disturbances {
            let until = *until.get_or_insert(match (*part, *fault) {
                (
                    _,
                    Fault::Paused
                    | Fault::CutOff
                    | Fault::Hung
                    | Fault::TokenDeleted
                    | Fault::TokenRevoked,
                ) => now.max(*from + SILENT_FAULT_EFFECT),
                (Part::Agent(_) | Part::Machine(_), Fault::Killed) => now + KILLED_AGENT_EFFECT,
                (_, Fault::Killed) => now,
            });
            if delays_updates(*part) {
                end = end.max(until);
            }
        }
        if let [.., previous, _] = &mut self.states[..] {
            previous.until = Some(end);
        }
    }

    /// Returns the results that the current state permits.
    pub(super) fn expect(&self, flow: Flow) -> Expected {
        expect(self.model(), flow, |_| false)
    }

    /// Returns whether the current state permits the observation.
    pub(super) fn agrees(&self, observed: &Observation) -> bool {
        permits(self.model(), &self.expect(observed.flow), observed)
    }

    /// Returns whether an earlier state or a disturbance permits the observation.
    pub(super) fn excuses(&self, observed: &Observation) -> bool {
        let Observation { flow, started, ended, .. } = *observed;
        let disturbed = self.disturbed_parts(started, ended);
        self.is_drained(observed)
            || self.states.iter().rev().any(|state| {
                let model = &state.value;
                let expected =
                    expect(model, flow, |used| disturbed.iter().any(|it| affects(*it, used)));
                let is_delayed = |until| exclusions::has_delay(flow, &expected, started - until);
                if !state.overlaps(started, ended) && !state.until.is_some_and(is_delayed) {
                    return false;
                }
                match observed.outcome {
                    Outcome::StreamBroke(instance, _) => {
                        may_break(model, flow, instance, &disturbed)
                    }
                    Outcome::Failed(_) if self.excuses_failure(model, flow) => true,
                    // A terminating gateway denies requests on the connections of a removed link.
                    Outcome::Denied
                        if flow.service == Service::Legacy && !model.config.is_legacy_linked =>
                    {
                        true
                    }
                    _ => permits(model, &expected, observed),
                }
            })
    }

    /// The end of a drain also closes idle connections, on which a call may just be starting.
    fn is_drained(&self, observed: &Observation) -> bool {
        let Observation { flow, started, ended, .. } = *observed;
        let is_affected = |instance: &Instance| match observed.outcome {
            Outcome::StreamBroke(other, _) => other == *instance,
            Outcome::Failed(_) => instance.0 == flow.service,
            _ => false,
        };
        Instance::all().filter(is_affected).any(|instance| {
            self.states.windows(2).any(|pair| {
                let (before, after) = (&pair[0], &pair[1]);
                let settled = before.until.unwrap_or(ended);
                let may_be_disconnected = !after.value.faults.is_empty()
                    || !self.disturbed_parts(after.from, settled).is_empty();
                after.from <= ended
                    && started <= settled + DRAIN_EFFECT
                    && after.value.drains(&before.value, instance, may_be_disconnected)
            })
        })
    }

    fn excuses_failure(&self, earlier: &Model, flow: Flow) -> bool {
        // A proxy resets the connections of a caller that may send no request at all.
        let is_denied = earlier.expect(Flow { is_admin: false, ..flow }).may_be_denied;
        is_denied || exclusions::has_change(flow, &earlier.expect(flow), &self.model().expect(flow))
    }

    /// Returns whether a fault can keep the calls of `flow` away from a healthy instance.
    pub(super) fn is_disturbed(&self, flow: Flow, now: Instant) -> bool {
        let (model, mut disturbed) = (self.model(), self.disturbed_parts(now, now));
        disturbed.extend(model.faults.keys());
        model.expect(flow).parts.iter().any(|used| disturbed.iter().any(|it| affects(*it, *used)))
    }

    pub(super) fn states_during(
        &self,
        from: Instant,
        until: Instant,
    ) -> impl Iterator<Item = &Model> {
        self.states.iter().filter(move |it| it.overlaps(from, until)).map(|it| &it.value)
    }

    pub(super) fn disturbed_parts(&self, from: Instant, until: Instant) -> Vec<Part> {
        let current = self.disturbances.iter().filter(|it| it.overlaps(from, until));
        current.map(|it| it.value.0).collect()
    }
}

/// Returns whether a disturbance can keep working proxies on an older configuration.
fn delays_updates(part: Part) -> bool {
    matches!(part, Part::Wan | Part::Agent(_) | Part::Machine(_))
}

/// Returns whether a disturbance concerns new calls through the part `used`.
fn affects(disturbed: Part, used: Part) -> bool {
    match disturbed {
        // An agent decides the health of its services, but a caller's health does not matter.
        Part::Agent(Node::Callers(_)) => false,
        Part::Agent(node) | Part::Machine(node) => used.node() == Some(node),
        _ => disturbed == used,
    }
}

fn expect(model: &Model, flow: Flow, is_disturbed: impl Fn(Part) -> bool) -> Expected {
    let mut expected = model.expect(flow);
    if expected.parts.iter().any(|part| is_disturbed(*part))
        || exclusions::has_routing(model, flow, &expected)
    {
        expected.may_fail = true;
        for dc in Dc::ALL {
            match model.allows(flow, dc) && !model.excludes_client(flow) {
                true => expected.instances.extend(flow.service.instances(dc)),
                false => expected.may_be_denied = true,
            }
        }
    }
    expected
}

fn permits(model: &Model, expected: &Expected, observed: &Observation) -> bool {
    let flow = observed.flow;
    match observed.outcome {
        Outcome::Response(instance) => expected.instances.contains(&instance),
        Outcome::Denied => expected.may_be_denied,
        Outcome::Failed(_) => expected.may_fail || expected.may_be_denied && flow.hides_denial(),
        Outcome::StreamContinued(instance) => !model.revokes_stream(flow, instance),
        Outcome::StreamBroke(..) => false,
    }
}

/// An open stream needs no agent.
fn may_break(model: &Model, flow: Flow, instance: Instance, disturbed: &[Part]) -> bool {
    let path = model.path(flow.caller, instance).concat();
    let mut causes = disturbed.iter().filter(|part| !matches!(part, Part::Agent(_)));
    model.revokes_stream(flow, instance)
        || !model.is_exposed(flow)
        || causes.any(|cause| path.iter().any(|used| affects(*cause, *used)))
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            model::{Access, Source},
            operations::Operation,
            topology::{Caller, Style},
        },
        *,
    };

    const API: Instance = Instance(Service::Api, Dc::Dc1, 1);

    /// Returns whether `outcome` is excused during the last operation, and after it.
    fn excuses(operations: &[Operation], outcome: &Outcome) -> [bool; 2] {
        let (mut now, minute) = (Instant::now(), Duration::from_secs(60));
        let mut timeline = Timeline::new(Model::initial(), now);
        for operation in operations {
            let before = timeline.model().clone();
            timeline.begin(operation.apply(&before).unwrap(), operation.disturbances(&before), now);
            timeline.settle(now + minute);
            now += 2 * minute;
        }
        let (caller, style) = (Caller::Web, Style::NewConnections);
        let flow = Flow { caller, service: Service::Api, dc: Dc::Dc1, style, is_admin: false };
        [now - minute, now].map(|at| {
            timeline.excuses(&Observation {
                flow,
                started: at,
                ended: at,
                outcome: outcome.clone(),
            })
        })
    }

    #[test]
    fn maintenance_excuses_late_responses_but_no_failure() {
        let operations = [Operation::SetMaintenance(API, true)];
        assert_eq!(excuses(&operations, &Outcome::Response(API)), [true, false]);
        assert_eq!(excuses(&operations, &Outcome::Failed(String::new())), [false; 2]);
        assert_eq!(excuses(&operations, &Outcome::StreamBroke(API, String::new())), [false; 2]);
    }

    #[test]
    fn only_a_fault_on_the_path_excuses_a_failure() {
        let failed = Outcome::Failed(String::new());
        let pause = |part| [Operation::Break(part, Fault::Paused)];
        assert_eq!(excuses(&pause(Part::Sidecar(API)), &failed), [true, false]);
        assert_eq!(excuses(&pause(Part::MeshGateway(Dc::Dc1, 1)), &failed), [false; 2]);
        assert_eq!(excuses(&pause(Part::Agent(Node::Server(Dc::Dc1, 1))), &failed), [false; 2]);
    }

    #[test]
    fn only_a_lost_caller_excuses_the_end_of_other_streams_through_envoy() {
        let set =
            |access| Operation::SetIntention(Source::ProdNamespace, Service::Api, Some(access));
        let broke = |instance| Outcome::StreamBroke(instance, String::new());
        let envoy = broke(Instance(Service::Api, Dc::Dc1, 2));
        assert_eq!(excuses(&[set(Access::Deny)], &envoy), [true, false]);
        assert_eq!(excuses(&[set(Access::Deny)], &broke(API)), [false; 2]);
        assert_eq!(excuses(&[set(Access::DenyAdmin)], &envoy), [false; 2]);
        assert_eq!(excuses(&[set(Access::Deny), set(Access::Allow)], &envoy), [false; 2]);
    }

    #[test]
    fn no_fault_excuses_a_response_to_a_denied_call() {
        let deny = Operation::SetIntention(Source::Any, Service::Api, Some(Access::Deny));
        let operations = [deny, Operation::Restart(Part::Sidecar(API))];
        assert_eq!(excuses(&operations, &Outcome::Response(API)), [false; 2]);
    }
}
