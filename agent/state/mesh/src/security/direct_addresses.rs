//! Keeps a team from sharing the address of another team's directly dialed instance. A transparent
//! proxy passes the calls to a shared address through, without mTLS.

use lictor_api::types::{
    catalog::NodeService,
    config_entry::{GLOBAL, PROXY_DEFAULTS, SERVICE_DEFAULTS},
    security::{Rule, Violation},
};
use lictor_core::{
    acl::{Access, Caller},
    state::{Instance, State, config_entry::is_dialed_directly},
};

/// An instance that may not be stored yet.
#[derive(Clone, Copy)]
pub(super) struct Placement<'a> {
    pub(super) node: &'a str,
    pub(super) address: &'a str,
    pub(super) instance: &'a NodeService,
}

impl<'a> From<Instance<'a>> for Placement<'a> {
    fn from(it: Instance<'a>) -> Self {
        Self { node: &it.node.name, address: it.address(), instance: it.service }
    }
}

pub(super) fn check(
    state: &State,
    caller: Option<&Caller>,
    placement: Placement<'_>,
) -> Option<Violation> {
    let service = placement.instance.mesh_destination()?;
    if !has_flag(placement.instance) {
        return is_direct(state, service).then(|| check_if_direct(state, caller, placement))?;
    }
    // One instance with the flag turns it on for all.
    check_if_direct(state, caller, placement).or_else(|| {
        (!is_direct(state, service)).then(|| check_all_instances(state, caller, service))?
    })
}

/// Assumes that `service` is dialed directly.
pub(super) fn check_all_instances(
    state: &State,
    caller: Option<&Caller>,
    service: &str,
) -> Option<Violation> {
    state
        .catalog
        .connect_instances(service)
        .find_map(|it| check_if_direct(state, caller, it.into()))
}

pub(super) fn is_direct(state: &State, service: &str) -> bool {
    is_set_by(state, PROXY_DEFAULTS, GLOBAL)
        || is_set_by(state, SERVICE_DEFAULTS, service)
        || state.catalog.connect_instances(service).any(|it| has_flag(it.service))
}

fn check_if_direct(
    state: &State,
    caller: Option<&Caller>,
    placement: Placement<'_>,
) -> Option<Violation> {
    let (catalog, service) = (&state.catalog, placement.instance.mesh_destination()?);
    let address = placement.address.parse().ok()?;
    let inherited = catalog.nodes_with_address(address).flat_map(|node| {
        let services = catalog.node_services(&node.name).filter(|it| it.address.is_empty());
        services.map(move |it| (node, it))
    });
    let neighbors =
        catalog.instances_with_address(address).map(|it| (it.node, it.service)).chain(inherited);
    // With the global setting, the services of one machine have no way to avoid sharing.
    let is_global = is_set_by(state, PROXY_DEFAULTS, GLOBAL);
    let neighbors = neighbors
        .filter(|(node, _)| !(is_global && node.name.eq_ignore_ascii_case(placement.node)));
    let is_shared = neighbors.filter_map(|it| it.1.mesh_destination()).any(|other| {
        !other.eq_ignore_ascii_case(service)
            && caller.is_none_or(|it| !it.may(&Access::Leaf { service: other }))
            && is_direct(state, other)
    });
    is_shared.then(|| {
        let problem =
            format!("{service:?} and another service are both dialed directly at {address}");
        Rule::DirectAddress.violation(service, problem)
    })
}

fn has_flag(instance: &NodeService) -> bool {
    instance.proxy.transparent_proxy.dialed_directly
}

fn is_set_by(state: &State, kind: &str, name: &str) -> bool {
    is_dialed_directly(state.config_entries.get(kind, name).map(|it| &**it))
}
