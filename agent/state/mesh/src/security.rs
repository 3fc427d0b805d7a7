//! Checks the [rules](lictor_api::types::security::Rule) that separate teams.
//!
//! INVARIANT: `service:write` on a service changes only the calls that were addressed to it, and
//! grants no access that the service lacks.

mod direct_addresses;
mod entries;
pub mod links;
mod names;
pub mod protected_addresses;
pub(crate) mod settings;
pub mod stored;
pub(crate) mod subset_share;

use std::borrow::Cow;

use lictor_api::types::{
    catalog::{NodeService, ServiceKind},
    security::{Rule, SecuritySettings, Violation},
};
use lictor_core::{
    acl::{Access, Caller, Resource},
    fsm::{self, Command, Operation, catalog::check_duplicated_tags_limit, txn::CatalogVerb},
    state::{State, watch::ChangedTopics},
};

use self::direct_addresses::Placement;
pub use self::entries::check_entry_change;

/// Checks a request for a certificate, which the caller's ACL rules allow.
pub fn check_certificate(state: &State, caller: &Caller, service: &str) -> Vec<Violation> {
    names::check(state, caller, Resource::Service, service)
}

/// Checks a registration, which the caller's ACL rules allow. `node_address` is empty unless the
/// request sets it.
pub fn check_instance(
    state: &State,
    caller: &Caller,
    node: &str,
    node_address: &str,
    instance: &NodeService,
) -> Vec<Violation> {
    // An agent repeats the instance with its health. A refusal would freeze that health.
    if state.catalog.service(node, &instance.id).is_some_and(|it| it.same_registration(instance)) {
        return Vec::new();
    }
    let destination = instance.mesh_destination().filter(|it| *it != instance.service.as_str());
    let names = destination.into_iter().chain([instance.service.as_str()]);
    let mut violations = Vec::from_iter(names.flat_map(|it| check_certificate(state, caller, it)));
    if !is_administrator(caller) {
        violations.extend(check_mesh_gateway(&state.cluster.security, instance));
        let stored = state.catalog.node(node).map_or("", |it| &it.address);
        let address = [&*instance.address, node_address].into_iter().find(|it| !it.is_empty());
        let placement = Placement { node, address: address.unwrap_or(stored), instance };
        violations.extend(direct_addresses::check(state, Some(caller), placement));
    }
    violations
}

/// Checks a new address of a node, which its instances can inherit.
pub fn check_node(state: &State, caller: &Caller, node: &str, address: &str) -> Vec<Violation> {
    if address.is_empty()
        || is_administrator(caller)
        || state.catalog.node(node).is_none_or(|it| it.address == address)
    {
        return Vec::new();
    }
    let moved = state.catalog.node_services(node).filter(|it| it.address.is_empty());
    let placements = moved.map(|instance| Placement { node, address, instance });
    placements.filter_map(|it| direct_addresses::check(state, Some(caller), it)).collect()
}

/// Checks an operation, and applies it to `state` for the later operations of its transaction.
pub fn check_operation(
    state: &mut Cow<'_, State>,
    caller: &Caller,
    operation: &Operation,
) -> Vec<Violation> {
    use CatalogVerb::{Cas, Set};
    let (violations, unconditional) = match operation {
        Operation::Node { verb: Set | Cas, node } => (
            check_node(state, caller, &node.name, &node.address),
            Operation::Node { verb: Set, node: node.clone() },
        ),
        Operation::Service { verb: Set | Cas, node, service } => (
            check_instance(state, caller, node, "", service),
            Operation::Service { verb: Set, node: node.clone(), service: service.clone() },
        ),
        _ => return Vec::new(),
    };
    let (command, index) = (Command::Transaction(vec![unconditional]), state.raft_index() + 1);
    if !is_administrator(caller) && check_duplicated_tags_limit(state, &command).is_ok() {
        fsm::apply(state.to_mut(), index, command, &mut ChangedTopics::default());
    }
    violations
}

fn is_administrator(caller: &Caller) -> bool {
    caller.may(&Access::Mesh { write: true })
}

/// Checks a registration on a client agent, which has no catalog. The servers apply the other rules
/// when the agent syncs the instance.
pub fn check_instance_on_client(
    settings: &SecuritySettings,
    caller: &Caller,
    instance: &NodeService,
) -> Option<Violation> {
    check_mesh_gateway(settings, instance).filter(|_| !is_administrator(caller))
}

fn check_mesh_gateway(settings: &SecuritySettings, instance: &NodeService) -> Option<Violation> {
    let name = instance.service.as_str();
    (instance.kind == ServiceKind::MeshGateway && !settings.lists_mesh_gateway(name)).then(|| {
        let problem =
            format!("the mesh gateway {name:?} is not listed, so its token needs 'mesh:write'");
        Rule::MeshGateways.violation(name, problem)
    })
}
