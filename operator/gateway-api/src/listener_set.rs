//! Adds the listeners of ListenerSets to their Gateway.
//!
//! INVARIANT: a ListenerSet never displaces a listener of the Gateway or of an older set. It uses
//! only its own grants.

use std::{collections::BTreeMap, ops::Range};

use lictor_api::types::gateway_api::{MAX_LISTENERS, RecordKind};
use lictor_validation::quote;

use crate::{
    conditions::{ACCEPTED, Conditions, PROGRAMMED},
    inputs::Inputs,
    listener::{Listener, ListenerContext, describe_invalid, find_conflict},
    namespaces::Namespaces,
    objects::{GatewaySpec, LISTENER_SET, ListenerSet, ListenerSetStatus},
    outputs::Outputs,
    problem::{Problem, check_fields},
};

const PARENT_NOT_ACCEPTED: &str = "ParentNotAccepted";

/// A ListenerSet with its namespace and name.
pub(super) type Candidate<'a> = (&'a (String, String), &'a ListenerSet);

/// A ListenerSet that names a Gateway of this controller.
pub(super) struct AttachedSet<'a> {
    pub(super) key: &'a (String, String),
    generation: Option<i64>,
    /// The positions among the Gateway's listeners. An error is the reason for a rejection.
    pub(super) listeners: Result<Range<usize>, Problem>,
}

/// Returns the ListenerSets by the namespace and name of their Gateway, oldest first.
pub(super) fn sets_by_gateway(inputs: Inputs<'_>) -> BTreeMap<(&str, &str), Vec<Candidate<'_>>> {
    let mut by_gateway = BTreeMap::<_, Vec<Candidate<'_>>>::new();
    for (key, set) in inputs.listener_sets {
        if let Some((kind, namespace, name)) = set.spec.parent_ref.target(&key.0)
            && kind == RecordKind::Gateway.as_str()
        {
            by_gateway.entry((namespace, name)).or_default().push((key, set));
        }
    }
    by_gateway.values_mut().for_each(|sets| sets.sort_by_key(|(_, set)| set.created()));
    by_gateway
}

/// Corrects the sets that are still accepted although their Gateway is gone. Their statuses name no
/// controller, so all other sets are reported without a status.
pub(super) fn add_orphan_statuses(inputs: Inputs<'_>, outputs: &mut Outputs) {
    for ((namespace, name), sets) in sets_by_gateway(inputs) {
        if inputs.gateways.contains_key(&(namespace.to_owned(), name.to_owned())) {
            continue;
        }
        let message = format!("the Gateway {} does not exist: correct parentRef", quote(name));
        let problem = Problem::new(PARENT_NOT_ACCEPTED, message);
        for (key, set) in sets {
            let mut conditions = set.status.iter().flat_map(|status| &status.conditions);
            if conditions.any(|it| {
                it.r#type == ACCEPTED && (it.status == "True" || it.message == problem.message)
            }) {
                outputs
                    .listener_set_statuses
                    .insert(key.clone(), rejected_status(set.metadata.generation, &problem));
            } else {
                let text = format!("{LISTENER_SET} {}/{} ({})", key.0, key.1, problem.message);
                outputs.problems_without_status.push(text);
            }
        }
    }
}

pub(super) fn rejected_status(generation: Option<i64>, problem: &Problem) -> ListenerSetStatus {
    let mut conditions = Conditions::new(generation);
    [ACCEPTED, PROGRAMMED].into_iter().for_each(|kind| conditions.report(kind, Some(problem), ""));
    ListenerSetStatus { conditions: conditions.list, listeners: Vec::new() }
}

/// Returns the namespaces whose ListenerSets a Gateway in `namespace` admits.
pub(super) fn allowed_namespaces<'a>(
    gateway: &GatewaySpec,
    namespace: &'a str,
) -> Result<Namespaces<'a>, Problem> {
    let allowed = &gateway.allowed_listeners;
    check_fields("spec.allowedListeners", &allowed.unknown)?;
    check_fields("spec.allowedListeners.namespaces", &allowed.namespaces.unknown)?;
    Namespaces::parse("spec.allowedListeners", &allowed.namespaces, namespace, "None")
}

impl<'a> AttachedSet<'a> {
    /// Appends the set's listeners to those of the Gateway and of the older sets.
    pub(super) fn new(
        candidate @ (key, set): Candidate<'a>,
        allowed: &Namespaces<'_>,
        all: &mut Vec<Listener<'a>>,
        context: &mut ListenerContext<'a>,
    ) -> Self {
        let checked = check_set(candidate, allowed, all.len(), context.inputs);
        let listeners = checked.map(|()| add_listeners(candidate, all, context));
        Self { key, generation: set.metadata.generation, listeners }
    }

    /// Returns whether one of the set's listeners serves. `all` are the Gateway's listeners.
    pub(super) fn is_accepted(&self, all: &[Listener<'_>]) -> bool {
        self.listeners.as_ref().is_ok_and(|own| all[own.clone()].iter().any(Listener::can_serve))
    }

    /// `rejection` and `unprogrammed` are the problems of the Gateway.
    pub(super) fn status(
        &self,
        all: &[Listener<'_>],
        rejection: Option<&Problem>,
        unprogrammed: Option<&Problem>,
    ) -> ListenerSetStatus {
        let own = match &self.listeners {
            Ok(positions) => &all[positions.clone()],
            Err(problem) => return rejected_status(self.generation, problem),
        };
        let invalid = own.iter().any(|it| !it.can_serve()).then(|| describe_invalid(own));
        // The Gateway's own message can be about objects that the set's owner may not read.
        let of_gateway =
            |reason| Problem::new(reason, "the Gateway does not serve: see its status");
        let unprogrammed = unprogrammed.map(|_| of_gateway("Pending"));
        let rejection = (invalid.clone().filter(|_| !self.is_accepted(all)))
            .or(rejection.map(|_| of_gateway(PARENT_NOT_ACCEPTED)));
        let mut conditions = Conditions::new(self.generation);
        match (&rejection, &invalid) {
            (None, Some(_)) => conditions.warn(ACCEPTED, invalid.as_ref()),
            _ => conditions.report(ACCEPTED, rejection.as_ref(), "the ListenerSet is accepted"),
        }
        conditions.report(
            PROGRAMMED,
            rejection.as_ref().or(unprogrammed.as_ref()),
            "the ListenerSet is ready",
        );
        let listeners = own.iter().map(|it| it.status(self.generation, unprogrammed.as_ref()));
        ListenerSetStatus { conditions: conditions.list, listeners: listeners.collect() }
    }
}

fn check_set(
    (key, set): Candidate<'_>,
    allowed: &Namespaces<'_>,
    earlier: usize,
    inputs: Inputs<'_>,
) -> Result<(), Problem> {
    if !allowed.contains(&key.0, inputs.labels_of(&key.0)) {
        let message = format!(
            "the Gateway admits no ListenerSets from the namespace {}: set its spec.allowedListeners",
            quote(&key.0)
        );
        return Err(Problem::new("NotAllowed", message));
    }
    let checked = check_fields("spec", &set.spec.unknown)
        .and(check_fields("parentRef", &set.spec.parent_ref.unknown));
    checked.map_err(|it| it.with_reason("Invalid"))?;
    if earlier + set.spec.listeners.len() > MAX_LISTENERS {
        let message = format!(
            "the Gateway would have more than {MAX_LISTENERS} listeners: use another Gateway"
        );
        return Err(Problem::new("TooManyListeners", message));
    }
    Ok(())
}

fn add_listeners<'a>(
    ((namespace, name), set): Candidate<'a>,
    all: &mut Vec<Listener<'a>>,
    context: &mut ListenerContext<'a>,
) -> Range<usize> {
    // The Gateway's own listeners keep their claims even if they are invalid.
    let of_sets = all[context.gateway.listeners.len()..].iter().filter(|it| it.record.is_some());
    let earlier = Vec::from_iter(context.gateway.listeners.iter().chain(of_sets.map(|it| it.spec)));
    let specs = &set.spec.listeners;
    let conflicts =
        Vec::from_iter(specs.iter().map(|it| find_conflict(it, earlier.iter().copied())));
    let remaining =
        Vec::from_iter(specs.iter().zip(&conflicts).filter(|it| it.1.is_none()).map(|it| it.0));
    let start = all.len();
    for (spec, conflict) in specs.iter().zip(conflicts) {
        let conflict = conflict.or_else(|| find_conflict(spec, remaining.iter().copied()));
        let record_name = format!("{namespace}/{name}/{}", spec.name);
        all.push(Listener::new((spec, record_name), (LISTENER_SET, namespace), conflict, context));
    }
    start..all.len()
}
