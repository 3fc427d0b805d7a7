//! Selects the listeners for one parent reference of a route.

use std::collections::BTreeMap;

use lictor_operator_base::contract::GATEWAY_CONTROLLER;
use lictor_validation::quote;

use crate::{
    conditions::{
        ACCEPTED, Conditions, HOST_TAKEN, INSECURE_CORS, NO_WEIGHTED_BACKEND, PARTIALLY_INVALID,
        RESOLVED_REFS, UNSUPPORTED_FIELD,
    },
    gateway::ManagedGateway,
    hostnames::intersect,
    listener::Listener,
    names::quote_object,
    objects::{ParentReference, RouteParentStatus},
    problem::{Problem, check_fields},
    route::Route,
};

/// A reference to a Gateway of this controller, or to one of its ListenerSets.
pub(super) struct Parent<'a> {
    pub(super) reference: &'a ParentReference,
    /// The position among the Gateways.
    pub(super) gateway: usize,
    /// Never an empty list.
    pub(super) bindings: Result<Vec<Binding<'a>>, Problem>,
}

pub(super) struct Binding<'a> {
    /// The position among the Gateway's listeners.
    pub(super) listener: usize,
    /// Empty for all hosts of the listener.
    pub(super) hostnames: Vec<&'a str>,
}

/// `listeners` are those of the parent, with their positions. `labels` are those of the route's
/// namespace.
pub(super) fn bind<'a: 'l, 'l>(
    route: &'a Route,
    reference: &ParentReference,
    listeners: impl Iterator<Item = (usize, &'l Listener<'a>)>,
    labels: Option<&BTreeMap<String, String>>,
) -> Result<Vec<Binding<'a>>, Problem> {
    check_fields("parentRefs", &reference.unknown)?;
    let (mut bindings, mut is_selected, mut is_admitted) = (Vec::new(), false, false);
    for (index, listener) in listeners {
        let spec = listener.spec;
        if reference.section_name.as_ref().is_some_and(|name| *name != spec.name)
            || reference.port.is_some_and(|port| port != spec.port)
        {
            continue;
        }
        is_selected = true;
        if !listener.filter.admits(&route.key, labels) {
            continue;
        }
        is_admitted = true;
        let Some(hostnames) = shared_hostnames(route, &spec.hostname) else { continue };
        if let Some(rival) = listener.rival(route.key.kind, &hostnames) {
            let message = format!(
                "the older {} {} uses the same hosts on the listener {}: give HTTPRoutes and \
                 GRPCRoutes distinct hostnames",
                rival.kind.as_str(),
                quote_object(&rival.name),
                quote(&spec.name)
            );
            return Err(Problem::new("HostnameConflict", message));
        }
        bindings.push(Binding { listener: index, hostnames });
    }
    if !is_selected {
        let message = "no listener of the parent has this sectionName and port: correct them";
        Err(Problem::new("NoMatchingParent", message))
    } else if !is_admitted {
        let message = format!(
            "no selected listener allows the kind {} from the namespace {}: check the protocol \
             and allowedRoutes of the parent's listeners",
            route.key.kind.as_str(),
            quote(&route.key.name.namespace)
        );
        Err(Problem::new("NotAllowedByListeners", message))
    } else if bindings.is_empty() {
        let message = "no selected listener matches one of the route's hostnames: correct them";
        Err(Problem::new("NoMatchingListenerHostname", message))
    } else {
        Ok(bindings)
    }
}

/// Returns `None` if no host matches both the route and the listener.
fn shared_hostnames<'a>(route: &'a Route, of_listener: &'a str) -> Option<Vec<&'a str>> {
    let Some(own) = &route.hostnames else { return Some(Vec::new()) };
    let mut shared: Vec<&str> = own.iter().filter_map(|it| intersect(of_listener, it)).collect();
    shared.sort_unstable();
    shared.dedup();
    (!shared.is_empty()).then_some(shared)
}

/// Returns the conditions that every kind of parent has. `acceptance` is the parent's message.
pub(super) fn route_conditions(
    route: &Route,
    acceptance: Result<String, &Problem>,
    unresolved: Option<&Problem>,
    skipped: Option<&Problem>,
) -> Conditions {
    let rejection = route.rejection.as_ref().or(acceptance.as_ref().err().copied());
    let mut conditions = Conditions::new(route.generation);
    conditions.report(ACCEPTED, rejection, &acceptance.unwrap_or_default());
    conditions.report(RESOLVED_REFS, unresolved, "all backends are resolved");
    if rejection.is_none() {
        conditions.warn(PARTIALLY_INVALID, route.dropped_rules.as_ref());
        conditions.warn(INSECURE_CORS, route.insecure_cors().as_ref());
        conditions.warn(NO_WEIGHTED_BACKEND, route.zero_weights().as_ref());
    }
    conditions.warn(UNSUPPORTED_FIELD, skipped);
    conditions
}

pub(super) fn parent_status(
    reference: &ParentReference,
    conditions: Conditions,
) -> RouteParentStatus {
    RouteParentStatus {
        parent_ref: reference.clone(),
        controller_name: GATEWAY_CONTROLLER.to_owned(),
        conditions: conditions.list,
        ..RouteParentStatus::default()
    }
}

impl Parent<'_> {
    /// `unresolved` is the problem of the route's backends.
    pub(super) fn status(
        &self,
        route: &Route,
        gateway: &ManagedGateway<'_>,
        unresolved: Option<&Problem>,
        lost_host: Option<&Problem>,
    ) -> RouteParentStatus {
        let acceptance = self.bindings.as_ref().map(|_| self.describe_acceptance(route, gateway));
        let mut conditions =
            route_conditions(route, acceptance, unresolved, route.skipped.as_ref());
        conditions.warn(HOST_TAKEN, lost_host);
        parent_status(self.reference, conditions)
    }

    /// The specification also accepts a route that gets no traffic, so the message says why.
    fn describe_acceptance(&self, route: &Route, gateway: &ManagedGateway<'_>) -> String {
        let bindings = self.bindings.iter().flatten();
        let mut listeners = bindings.map(|it| (&gateway.listeners[it.listener], &it.hostnames));
        if gateway.rejection.is_some() || !listeners.clone().any(|(it, _)| it.can_serve()) {
            return "the route is accepted, but its listeners do not serve: see the parent's status"
                .to_owned();
        }
        match listeners.find_map(|(it, hostnames)| it.older_route(route, hostnames)) {
            Some(oldest) => format!(
                "the route is accepted, but the older {} {} gets the connections of a shared \
                 listener or hostname: use another one",
                oldest.kind.as_str(),
                quote_object(&oldest.name)
            ),
            None => "the route is accepted".to_owned(),
        }
    }
}
