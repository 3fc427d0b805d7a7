//! Attaches routes to the listeners of Gateways and to the ports of Services.

mod limits;
mod parent;
mod ports;
mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lictor_api::types::gateway_api::{Attachment, ObjectName, Record, RouteRecord};
use lictor_operator_base::contract::GATEWAY_CONTROLLER;

use self::{
    parent::{Parent, bind},
    service::ServiceAttacher,
};
use crate::{
    backend_tls::TlsBackends,
    backends::resolve_backends,
    gateway::ManagedGateway,
    grants::Grants,
    inputs::Inputs,
    objects::GROUP,
    outputs::{BackendUse, Outputs},
    protection::Protector,
    route::Route,
};

/// The positions of the Gateways, by namespace and name.
type Positions<'a> = BTreeMap<(&'a str, &'a str), usize>;
/// The hostnames of a route, by the positions of the Gateway and the listener.
type Bindings<'a> = BTreeMap<(usize, usize), Vec<&'a str>>;

/// Adds the records and statuses of all routes. An older route wins every conflict.
pub(super) fn attach_routes<'a>(
    inputs: Inputs<'a>,
    grants: &Grants<'a>,
    gateways: &mut [ManagedGateway<'a>],
    outputs: &mut Outputs,
) {
    let mut positions = Positions::new();
    for (position, gateway) in gateways.iter().enumerate() {
        let (namespace, name) = gateway.key;
        positions.insert((namespace.as_str(), name.as_str()), position);
    }
    let kinds = [inputs.http_routes, inputs.grpc_routes, inputs.tcp_routes];
    let mut routes: Vec<&'a Route> = kinds.into_iter().flat_map(BTreeMap::values).collect();
    routes.sort_by_key(|&route| (route.created, &route.key.name));
    let tls_backends = TlsBackends::new(inputs.tls_policies);
    let mut protector = Protector::new(inputs, grants, &tls_backends);
    gateways.iter_mut().for_each(|gateway| protector.protect_gateway(gateway));
    let mut attacher = ServiceAttacher::new(inputs, &routes);
    for route in routes {
        let mut parents = find_parents(route, inputs, &positions, gateways);
        let mut services = attacher.find_parents(route);
        if parents.is_empty() && services.is_empty() {
            if route.status.parents.iter().any(|it| it.controller_name == GATEWAY_CONTROLLER) {
                outputs.route_statuses.insert(route.key.clone(), Vec::new());
            }
            continue;
        }
        for parent in &parents {
            let mut backends = route.rules.iter().flat_map(|it| it.backends.iter().flatten());
            let gateway = &mut gateways[parent.gateway];
            gateway.has_name_of_backend |= backends.any(|it| it.service == gateway.name);
        }
        // Other callers would lend their identities to a backend that they have not chosen.
        let has_other_callers =
            !parents.is_empty() || services.iter().any(|it| it.is_local_to(route));
        let grants = has_other_callers.then_some(grants);
        let (mut record, mut unresolved) =
            resolve_backends(route, inputs.services, grants, &tls_backends);
        if !record.rules.is_empty() {
            record.attachments = attachments(&bindings(&parents), gateways);
            let denial = protector.protect_route(route, &mut record, !parents.is_empty());
            unresolved = unresolved.or(denial);
            attacher.admit(route, &mut record, &mut services);
            limits::admit(&mut record, &mut parents, gateways);
        }
        for ((gateway, listener), hostnames) in bindings(&parents) {
            gateways[gateway].listeners[listener].attach(route, &hostnames);
        }
        let statuses =
            parents.iter().map(|it| it.status(route, &gateways[it.gateway], unresolved.as_ref()));
        let of_services = services.iter().map(|it| attacher.status(route, it, unresolved.as_ref()));
        outputs.route_statuses.insert(route.key.clone(), statuses.chain(of_services).collect());
        if !(record.attachments.is_empty() && record.services.is_empty()) {
            outputs.backend_uses.push(backend_use(route, &record));
            outputs.records.insert(route.key.clone(), Arc::new(Record::Route(record)));
        }
    }
    protector.finish(outputs);
}

fn find_parents<'a>(
    route: &'a Route,
    inputs: Inputs<'_>,
    positions: &Positions<'a>,
    gateways: &[ManagedGateway<'a>],
) -> Vec<Parent<'a>> {
    let namespace = route.key.name.namespace.as_str();
    let labels = inputs.namespace_labels.get(&(String::new(), namespace.to_owned()));
    let mut parents = Vec::new();
    for reference in &route.parents {
        let is_gateway = reference.group.as_deref().unwrap_or(GROUP) == GROUP
            && reference.kind.as_deref().unwrap_or("Gateway") == "Gateway";
        let name = (reference.namespace.as_deref().unwrap_or(namespace), reference.name.as_str());
        if is_gateway && let Some(&gateway) = positions.get(&name) {
            let bindings = bind(route, reference, &gateways[gateway].listeners, labels);
            parents.push(Parent { reference, gateway, bindings });
        }
    }
    parents
}

/// Several parent references can select the same listener.
fn bindings<'a>(parents: &[Parent<'a>]) -> Bindings<'a> {
    let mut all = Bindings::new();
    for parent in parents {
        for binding in parent.bindings.iter().flatten() {
            all.insert((parent.gateway, binding.listener), binding.hostnames.clone());
        }
    }
    all
}

/// Omits rejected listeners, and TCP listeners that have an older route.
fn attachments(bindings: &Bindings<'_>, gateways: &[ManagedGateway<'_>]) -> Vec<Attachment> {
    let mut attachments = Vec::with_capacity(bindings.len());
    for (&(gateway, listener), hostnames) in bindings {
        let gateway = &gateways[gateway];
        let listener = &gateway.listeners[listener];
        let is_accepted = gateway.rejection.is_none() && listener.rejection.is_none();
        if is_accepted && listener.tcp_route.is_none() {
            attachments.push(Attachment {
                gateway: gateway.name.clone(),
                listener: listener.spec.name.clone(),
                hostnames: hostnames.iter().map(|hostname| (*hostname).to_owned()).collect(),
            });
        }
    }
    attachments
}

fn backend_use(route: &Route, record: &RouteRecord) -> BackendUse {
    BackendUse {
        route: route.reference(),
        gateways: distinct(record.attachments.iter().map(|it| &it.gateway)),
        services: distinct(record.backends.iter().map(|it| &it.service)),
        parents: distinct(record.services.iter().map(|it| &it.service)),
    }
}

fn distinct<'a>(names: impl Iterator<Item = &'a ObjectName>) -> Vec<ObjectName> {
    names.collect::<BTreeSet<_>>().into_iter().cloned().collect()
}
