//! Attaches routes to the listeners of Gateways and to the ports of Services.

mod host_owners;
mod limits;
mod parent;
mod ports;
mod service;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use lictor_api::types::gateway_api::{
    Attachment, ListenerProtocol, ObjectName, RANKS_AND_BACKOFF_LEVEL, Record, RecordKind,
    RouteRecord,
};
use lictor_operator_base::contract::GATEWAY_CONTROLLER;

use self::{
    host_owners::HostOwners,
    parent::{Parent, bind},
    service::ServiceAttacher,
};
use crate::{
    backend_tls::{PolicyUses, TlsPolicies},
    backends::{BackendResolver, TlsUse, needs_gateway},
    gateway::ManagedGateway,
    grants::Grants,
    inputs::Inputs,
    objects::LISTENER_SET,
    outputs::{BackendUse, Outputs},
    problem::Problem,
    protection::Protector,
    route::Route,
};

/// For the kind, namespace and name of each parent, the positions of its Gateway and of its
/// listeners there. A rejected ListenerSet has no listeners.
type Positions<'a> = BTreeMap<(&'a str, &'a str, &'a str), (usize, Option<Range<usize>>)>;
/// The hostnames of a route, by the positions of the Gateway and the listener.
type Bindings<'a> = BTreeMap<(usize, usize), Vec<&'a str>>;

/// Adds the records and statuses of all routes. An older route wins every conflict. Returns the
/// gateways of each BackendTLSPolicy.
pub(super) fn attach_routes<'a>(
    inputs: Inputs<'a>,
    grants: &'a Grants<'a>,
    tls_policies: &TlsPolicies<'a>,
    gateways: &mut [ManagedGateway<'a>],
    outputs: &mut Outputs,
) -> PolicyUses<'a> {
    let positions = index_parents(gateways);
    let kinds = [inputs.http_routes, inputs.grpc_routes, inputs.tcp_routes, inputs.tls_routes];
    let mut routes: Vec<&'a Route> = kinds.into_iter().flat_map(BTreeMap::values).collect();
    routes.sort_by_key(|&route| (route.created, &route.key.name));
    let mut protector = Protector::new(inputs, grants, tls_policies);
    for gateway in gateways.iter_mut() {
        protector.protect_gateway(gateway);
        gateway.limit_record();
    }
    let host_owners = Vec::from_iter(gateways.iter().map(HostOwners::new));
    let (mut attacher, mut tls_uses) = (ServiceAttacher::new(inputs, &routes), PolicyUses::new());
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
            let gateway = &mut gateways[parent.gateway];
            gateway.has_name_of_backend |= route.backends().any(|it| it.service == gateway.name);
        }
        // Other callers would lend their identities to a backend that they have not chosen.
        let has_other_callers =
            !parents.is_empty() || services.iter().any(|it| it.is_local_to(route));
        let grants = has_other_callers.then_some(grants);
        let mut resolver =
            BackendResolver::new(inputs, grants, tls_policies, tls_use(&parents, gateways));
        let (mut record, mut unresolved) = resolver.resolve_route(route);
        let of_sidecars =
            record.backends.iter().find(|it| it.tls.is_some() && !services.is_empty());
        let of_sidecars = of_sidecars.map(|it| needs_gateway(&it.service, it.port));
        if !record.rules.is_empty() {
            record.attachments = attachments(route, &bindings(&parents), gateways);
            if inputs.feature_level < RANKS_AND_BACKOFF_LEVEL {
                record.remove_ranks_and_backoff();
            }
            let denial = protector.protect_route(route, &mut record, !parents.is_empty());
            unresolved = unresolved.or(denial);
            attacher.admit(route, &mut record, &mut services);
            limits::admit(&mut record, &mut parents, gateways);
        }
        let bound = bindings(&parents);
        for (&(gateway, listener), hostnames) in &bound {
            gateways[gateway].listeners[listener].attach(route, hostnames);
        }
        let statuses = parents.iter().map(|parent| {
            let gateway = &gateways[parent.gateway];
            let lost_host = host_owners[parent.gateway].find_loss(gateway, parent, &bound);
            parent.status(route, gateway, unresolved.as_ref(), lost_host.as_ref())
        });
        let of_sidecars = unresolved.as_ref().or(of_sidecars.as_ref());
        let of_services = services.iter().map(|it| attacher.status(route, it, of_sidecars));
        outputs.route_statuses.insert(route.key.clone(), statuses.chain(of_services).collect());
        for policy in resolver.concerned {
            tls_uses
                .entry(policy)
                .or_default()
                .extend(record.attachments.iter().map(|it| it.gateway.clone()));
        }
        if !(record.attachments.is_empty() && record.services.is_empty()) {
            outputs.backend_uses.push(backend_use(route, &record));
            outputs.records.insert(route.key.clone(), Arc::new(Record::Route(record)));
        }
    }
    protector.finish(&mut tls_uses, outputs);
    tls_uses
}

fn index_parents<'a>(gateways: &[ManagedGateway<'a>]) -> Positions<'a> {
    let mut positions = Positions::new();
    for (position, gateway) in gateways.iter().enumerate() {
        let own = (RecordKind::Gateway.as_str(), gateway.key, Some(gateway.own_listeners()));
        let sets = gateway.sets.iter().map(|it| (LISTENER_SET, it.key, it.listeners.clone().ok()));
        for (kind, (namespace, name), listeners) in sets.chain([own]) {
            positions.insert((kind, namespace, name), (position, listeners));
        }
    }
    positions
}

fn tls_use(parents: &[Parent<'_>], gateways: &[ManagedGateway<'_>]) -> TlsUse {
    let selected = Vec::from_iter(bindings(parents).into_keys());
    let passes_through = |&(gateway, listener): &(usize, usize)| {
        gateways[gateway].listeners[listener].protocol == Some(ListenerProtocol::Passthrough)
    };
    match parents {
        [] => TlsUse::Impossible,
        _ if !selected.is_empty() && selected.iter().all(passes_through) => TlsUse::Unneeded,
        _ => TlsUse::Applied,
    }
}

fn find_parents<'a>(
    route: &'a Route,
    inputs: Inputs<'_>,
    positions: &Positions<'a>,
    gateways: &[ManagedGateway<'a>],
) -> Vec<Parent<'a>> {
    let namespace = route.key.name.namespace.as_str();
    let labels = inputs.labels_of(namespace);
    let parents = route.parents.iter().filter_map(|reference| {
        let (gateway, listeners) = positions.get(&reference.target(namespace)?)?.clone();
        let message = "the ListenerSet is not attached to its Gateway: see its status";
        let bindings =
            listeners.ok_or_else(|| Problem::new("NoMatchingParent", message)).and_then(|own| {
                let listeners = own.clone().zip(&gateways[gateway].listeners[own]);
                bind(route, reference, listeners, labels)
            });
        Some(Parent { reference, gateway, bindings })
    });
    parents.collect()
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
fn attachments(
    route: &Route,
    bindings: &Bindings<'_>,
    gateways: &[ManagedGateway<'_>],
) -> Vec<Attachment> {
    let mut attachments = Vec::with_capacity(bindings.len());
    for (&(gateway, listener), hostnames) in bindings {
        let gateway = &gateways[gateway];
        let listener = &gateway.listeners[listener];
        let is_accepted = gateway.rejection.is_none() && listener.rejection.is_none();
        let is_taken =
            route.key.kind == RecordKind::TcpRoute && listener.older_route(route, &[]).is_some();
        if let Some(record) = listener.record.as_ref().filter(|_| is_accepted && !is_taken) {
            attachments.push(Attachment {
                gateway: gateway.name.clone(),
                listener: record.name.clone(),
                hostnames: hostnames.iter().map(|hostname| (*hostname).to_owned()).collect(),
                wider_hostname: listener.wider_hostname(route).unwrap_or_default().to_owned(),
                is_closed: false,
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
