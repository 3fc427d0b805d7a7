//! Computes the permissions that a catalog write requires, for each entry that it creates, replaces
//! or removes.
//!
//! INVARIANT: whether an entry belongs to the Kubernetes operator depends on both the new and the
//! stored entry. Omitting the ownership metadata from a request does not bypass the check.

use std::collections::BTreeMap;

use lictor_api::{
    NodeName,
    contract::{META_POD_UID, META_SYNTHETIC_NODE},
    types::catalog::{DeregisterRequest, NodeService, RegisterRequest, ServiceKind},
};
use lictor_core::{
    acl::{Access, Caller},
    state::State,
};

/// Returns the permissions that a registration requires.
pub(super) fn registration_permissions<'a>(
    state: &'a State,
    request: &'a RegisterRequest,
) -> Vec<Access<'a>> {
    let node = &request.node;
    let (mut touched, mut along) = (Vec::new(), "");
    if let Some(service) = &request.service {
        let id = if service.id.is_empty() { service.service.as_str() } else { &service.id };
        along = id;
        touched.push(service_write_permission(state, node, id, service));
        touched.extend(service_replacement_permission(state, node, id));
        touched.extend(destination(service));
    }
    for check in request.checks.iter().chain(&request.check) {
        let is_here = check.node.is_empty() || check.node.eq_ignore_ascii_case(node);
        let node = if check.node.is_empty() { node } else { &check.node };
        // A health check needs no permission of its own if it belongs to the service instance in
        // this request, because write access to that instance is already required.
        if !is_here || along.is_empty() || *check.service_id != *along {
            touched.push(stored_entry_permission(state, node, &check.service_id));
        }
        // COMPAT: a check's ID defaults to its name.
        let id = if check.check_id.is_empty() { check.name.as_str() } else { &check.check_id };
        let replaced = state.catalog.check(node, id);
        touched
            .extend(replaced.map(|check| stored_entry_permission(state, node, &check.service_id)));
    }
    // COMPAT: require node write access only if the request changes the node or contains nothing
    // else. Agents resend the unchanged node with each service, using the service's token, which
    // may lack node write access.
    if touched.is_empty() || changes_node(state, request) {
        touched.push(node_write_permission(state, node, &request.node_meta));
    }
    touched
}

/// Returns whether a node's owner updates an instance's health, as an agent does after the
/// deletion of the service's token. The owner could also deregister that instance.
pub(super) fn is_check_update_by_node(
    state: &State,
    request: &RegisterRequest,
    caller: &Caller,
) -> bool {
    let (node, Some(check), None, []) =
        (&request.node, &request.check, &request.service, &request.checks[..])
    else {
        return false;
    };
    check.node.eq_ignore_ascii_case(node)
        && state.catalog.is_health_update(node, check)
        && !is_pod_instance(state, node, &check.service_id)
        && caller.may(&node_write_permission(state, node, &request.node_meta))
}

/// Returns whether a registration creates or changes its node. Also returns true for a synthetic
/// node, which is a node that the Kubernetes operator creates to hold pods.
fn changes_node(state: &State, request: &RegisterRequest) -> bool {
    let Some(known) = state.catalog.node(&request.node) else { return true };
    let is_same = (request.id.is_empty() || request.id == known.id)
        && request.address == known.address
        && request.tagged_addresses == known.tagged_addresses
        && request.node_meta == known.meta
        && request.locality == known.locality;
    is_synthetic(state, &request.node) || !(is_same || request.skip_node_update)
}

/// Returns the permissions that a deregistration requires.
pub(super) fn deregistration_permissions<'a>(
    state: &'a State,
    request: &'a DeregisterRequest,
) -> Vec<Access<'a>> {
    let node = &request.node;
    if !request.service_id.is_empty() {
        return vec![stored_entry_permission(state, node, &request.service_id)];
    }
    if !request.check_id.is_empty() {
        let check = state.catalog.check(node, &request.check_id);
        let service = check.map_or("", |check| &check.service_id);
        return vec![stored_entry_permission(state, node, service)];
    }
    node_removal_permissions(state, node)
}

/// Returns the permissions required to remove a node and all of its instances.
pub(crate) fn node_removal_permissions<'a>(
    state: &'a State,
    node: &'a NodeName,
) -> Vec<Access<'a>> {
    let services = state.catalog.node_services(node);
    services
        .map(|service| stored_entry_permission(state, node, &service.id))
        .chain([Access::Node { name: node, write: true, synthetic: is_synthetic(state, node) }])
        .collect()
}

/// Returns the permission required to write a node with the given metadata.
pub(crate) fn node_write_permission<'a>(
    state: &State,
    node: &'a NodeName,
    meta: &BTreeMap<String, String>,
) -> Access<'a> {
    let synthetic = meta.contains_key(META_SYNTHETIC_NODE) || is_synthetic(state, node);
    Access::Node { name: node, write: true, synthetic }
}

/// Returns the permission required to write the given instance.
pub(crate) fn service_write_permission<'a>(
    state: &State,
    node: &str,
    id: &str,
    service: &'a NodeService,
) -> Access<'a> {
    let of_pod = service.meta.contains_key(META_POD_UID) || is_pod_instance(state, node, id);
    Access::Service { name: &service.service, write: true, of_pod }
}

/// Returns the permission required to replace the stored instance, if there is one.
fn service_replacement_permission<'a>(
    state: &'a State,
    node: &str,
    id: &str,
) -> Option<Access<'a>> {
    let old = state.catalog.service(node, id)?;
    let of_pod = old.meta.contains_key(META_POD_UID);
    Some(Access::Service { name: &old.service, write: true, of_pod })
}

/// Returns the permission that a proxy requires on its destination service.
pub(crate) fn destination(service: &NodeService) -> Option<Access<'_>> {
    let name = &service.proxy.destination_service_name;
    (service.kind == ServiceKind::ConnectProxy && !name.is_empty())
        .then(|| Access::Leaf { service: name })
}

/// Returns the permission required to change the stored instance with this ID. Falls back to node
/// write access if the ID is empty or unknown.
pub(crate) fn stored_entry_permission<'a>(
    state: &'a State,
    node: &'a NodeName,
    service: &str,
) -> Access<'a> {
    match state.catalog.service(node, service) {
        Some(service) => Access::Service {
            name: &service.service,
            write: true,
            of_pod: service.meta.contains_key(META_POD_UID),
        },
        None => Access::Node { name: node, write: true, synthetic: is_synthetic(state, node) },
    }
}

/// Returns whether the Kubernetes operator created this node to hold the instances of pods.
fn is_synthetic(state: &State, node: &str) -> bool {
    state.catalog.node(node).is_some_and(|node| node.meta.contains_key(META_SYNTHETIC_NODE))
}

fn is_pod_instance(state: &State, node: &str, service: &str) -> bool {
    let service = state.catalog.service(node, service);
    service.is_some_and(|service| service.meta.contains_key(META_POD_UID))
}

#[cfg(test)]
mod tests {
    use crate::endpoints::test_caller::caller_with_access_level;
    use lictor_api::wire;
    use lictor_cluster::acl;
    use lictor_core::{
        acl::{Caller, rules::Level},
        fsm::{self, Command},
        state::watch::ChangedTopics,
    };

    use super::*;

    const POD_REGISTRATION: &str = r#"{"Node":"k1-virtual","Address":"10.0.0.1","NodeMeta":{"synthetic-node":"true"},
        "Service":{"ID":"web-1","Service":"web","Meta":{"pod-uid":"u"}},
        "Check":{"CheckID":"ns/web-1","ServiceID":"web-1","Status":"passing"}}"#;

    /// Returns a catalog with instances of both pods and VMs.
    fn sample_catalog() -> State {
        let mut state = State::default();
        let machine = r#"{"Node":"vm","Address":"10.0.0.2","Service":{"ID":"db","Service":"db"}}"#;
        let moved = r#"{"Node":"vm","Address":"10.0.0.2","Service":{"ID":"m","Service":"m","Meta":{"pod-uid":"u"}}}"#;
        for (index, body) in [POD_REGISTRATION, machine, moved].into_iter().enumerate() {
            let command = Command::Register(wire::from_slice(body.as_bytes()).unwrap());
            fsm::apply(&mut state, index as u64 + 1, command, &mut ChangedTopics::default());
        }
        state
    }

    fn has_all_permissions(touched: &[Access<'_>], caller: &Caller) -> bool {
        touched.iter().all(|access| caller.may(access))
    }

    #[test]
    fn only_operator_registers_operator_owned_entries() {
        let state = sample_catalog();
        for (body, others) in [
            (POD_REGISTRATION, false),
            (r#"{"Node":"k1-virtual","Address":"6.6.6.6"}"#, false),
            (r#"{"Node":"K1-Virtual","SkipNodeUpdate":true}"#, false),
            (r#"{"Node":"vm","Address":"10.0.0.2","NodeMeta":{"synthetic-node":""}}"#, false),
            (r#"{"Node":"vm","Service":{"ID":"x","Service":"x","Meta":{"pod-uid":""}}}"#, false),
            (
                r#"{"Node":"vm","Service":{"Kind":"api-gateway","Service":"x","Meta":{"pod-uid":"u"}}}"#,
                false,
            ),
            (r#"{"Node":"vm","Service":{"ID":"m","Service":"other"}}"#, false),
            (r#"{"Node":"vm","Service":{"Service":"m"}}"#, false),
            (r#"{"Node":"vm","Check":{"CheckID":"new","ServiceID":"m"}}"#, false),
            (r#"{"Node":"vm","Check":{"Node":"k1-virtual","CheckID":"ns/web-1"}}"#, false),
            (r#"{"Node":"vm","Checks":[{"Node":"k1-virtual","Name":"ns/web-1"}]}"#, false),
            (r#"{"Node":"vm","Address":"10.0.0.3","Service":{"Service":"db"}}"#, true),
            (r#"{"Node":"new","Address":"10.0.0.4","Check":{"Name":"c"}}"#, true),
        ] {
            let request: RegisterRequest = wire::from_slice(body.as_bytes()).unwrap();
            let touched = registration_permissions(&state, &request);
            assert_eq!(
                has_all_permissions(&touched, &caller_with_access_level(Level::Write)),
                others,
                "{body}"
            );
            assert!(
                !has_all_permissions(&touched, &caller_with_access_level(Level::Read)),
                "{body}"
            );
            assert!(
                has_all_permissions(&touched, &acl::operator())
                    && has_all_permissions(&touched, &acl::local())
            );
        }
    }

    #[test]
    fn only_operator_removes_operator_owned_entries() {
        let state = sample_catalog();
        for (body, others) in [
            (r#"{"Node":"k1-virtual"}"#, false),
            (r#"{"Node":"k1-virtual","ServiceID":"web-1"}"#, false),
            (r#"{"Node":"k1-virtual","CheckID":"ns/web-1"}"#, false),
            (r#"{"Node":"vm","ServiceID":"m"}"#, false),
            (r#"{"Node":"vm"}"#, false),
            (r#"{"Node":"vm","ServiceID":"db"}"#, true),
            (r#"{"Node":"unknown"}"#, true),
        ] {
            let request: DeregisterRequest = wire::from_slice(body.as_bytes()).unwrap();
            let touched = deregistration_permissions(&state, &request);
            assert_eq!(
                has_all_permissions(&touched, &caller_with_access_level(Level::Write)),
                others,
                "{body}"
            );
            assert!(
                !has_all_permissions(&touched, &caller_with_access_level(Level::Read)),
                "{body}"
            );
            assert!(has_all_permissions(&touched, &acl::operator()));
        }
    }
}
