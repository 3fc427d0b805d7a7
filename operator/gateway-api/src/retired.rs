//! The statuses that remain after this controller has stopped for good.

use lictor_operator_base::contract::GATEWAY_CONTROLLER;

use crate::{
    conditions::{ACCEPTED, Conditions, PROGRAMMED, WORKLOAD},
    inputs::ObjectMap,
    listener_set::rejected_status,
    objects::{
        BackendTlsPolicy, Gateway, GatewayClass, GatewayClassStatus, ListenerSet, PolicyStatus,
        RouteParentStatus,
    },
    outputs::Outputs,
    policy::Policy,
    problem::Problem,
    route::Route,
};

const MESSAGE: &str = "lictor no longer manages this object: install its chart with \
                       gatewayAPI.enabled=true, or delete the object";

/// The objects that can have a status of this controller.
pub struct ServedObjects<'a> {
    pub classes: &'a ObjectMap<GatewayClass>,
    pub gateways: &'a ObjectMap<Gateway>,
    pub listener_sets: &'a ObjectMap<ListenerSet>,
    pub routes: [&'a ObjectMap<Route>; 4],
    pub tls_policies: &'a ObjectMap<BackendTlsPolicy>,
    pub access_policies: &'a ObjectMap<Policy>,
}

/// A Gateway keeps its addresses, because its Service still has them.
pub fn retired_statuses(objects: &ServedObjects<'_>) -> Outputs {
    let ServedObjects { classes, gateways, listener_sets, routes, tls_policies, access_policies } =
        *objects;
    let (mut outputs, problem) = (Outputs::default(), Problem::new("ControllerDisabled", MESSAGE));
    let failed = |generation, kinds: &[&str]| {
        let mut conditions = Conditions::new(generation);
        kinds.iter().for_each(|kind| conditions.report(kind, Some(&problem), ""));
        conditions.list
    };
    for (key, class) in
        classes.iter().filter(|(_, it)| it.spec.controller_name == GATEWAY_CONTROLLER)
    {
        let conditions = failed(class.metadata.generation, &[ACCEPTED]);
        outputs
            .class_statuses
            .insert(key.clone(), GatewayClassStatus { conditions, ..<_>::default() });
    }
    for (key, gateway) in gateways {
        let class = classes.get(&(String::new(), gateway.spec.gateway_class_name.clone()));
        let mut status = gateway.status.clone().unwrap_or_default();
        let was_served = status.conditions.iter().any(|it| it.r#type == WORKLOAD);
        if class.map_or(was_served, |it| it.spec.controller_name == GATEWAY_CONTROLLER) {
            status.conditions = failed(gateway.metadata.generation, &[ACCEPTED, PROGRAMMED]);
            for listener in &mut status.listeners {
                (listener.conditions, listener.attached_routes) = (status.conditions.clone(), 0);
            }
            status.attached_listener_sets = None;
            outputs.gateway_statuses.insert(key.clone(), status);
        }
    }
    for (key, set) in listener_sets {
        let parent = set
            .spec
            .parent_ref
            .target(&key.0)
            .map(|(_, namespace, name)| (namespace.to_owned(), name.to_owned()));
        if parent.is_some_and(|it| outputs.gateway_statuses.contains_key(&it)) {
            outputs
                .listener_set_statuses
                .insert(key.clone(), rejected_status(set.metadata.generation, &problem));
        }
    }
    let own_entries = |mut entries: Vec<RouteParentStatus>, generation| {
        entries.retain(|it| it.controller_name == GATEWAY_CONTROLLER);
        entries.iter_mut().for_each(|it| it.conditions = failed(generation, &[ACCEPTED]));
        entries
    };
    for route in routes.into_iter().flat_map(ObjectMap::values) {
        outputs
            .route_statuses
            .insert(route.key.clone(), own_entries(route.status.parents.clone(), route.generation));
    }
    for (key, policy) in tls_policies {
        let ancestors =
            policy.status.iter().flat_map(|it| it.ancestors.iter().cloned().map(Into::into));
        outputs
            .tls_policy_statuses
            .insert(key.clone(), own_entries(ancestors.collect(), policy.metadata.generation));
    }
    for (key, policy) in access_policies {
        let conditions = failed(policy.generation, &[ACCEPTED]);
        outputs.policy_statuses.insert(key.clone(), PolicyStatus { conditions });
    }
    outputs
}
