//! Merges this controller's statuses into those that the objects have.
//!
//! Existing entries keep their positions, so that two controllers never reorder each other's.

use k8s_openapi::jiff::Timestamp;
use lictor_operator_base::contract::GATEWAY_CONTROLLER;

use crate::{
    conditions::{
        ACCEPTED, CONFLICTED, INSECURE_VALIDATION, OVERLAPPING_TLS, PARTIALLY_INVALID, PROGRAMMED,
        RESOLVED_REFS,
    },
    objects::{
        AncestorsStatus, BackendTlsPolicy, Condition, Gateway, GatewayClass, GatewayClassStatus,
        GatewayStatus, ListenerSet, ListenerSetStatus, ListenerStatus, PolicyStatus,
        RouteParentStatus, RouteStatus,
    },
    policy::Policy,
    route::Route,
};

/// The limits of the CRDs. New entries beyond them are left out.
const MAX_CONDITIONS: usize = 8;
const MAX_PARENTS: usize = 32;
const MAX_ANCESTORS: usize = 16;

/// This controller owns every condition with this prefix.
const OWN_PREFIX: &str = "lictor.dev/";
/// The standard types of conditions that this controller owns.
const CLASS_TYPES: &[&str] = &[ACCEPTED];
const GATEWAY_TYPES: &[&str] = &[ACCEPTED, PROGRAMMED, RESOLVED_REFS, INSECURE_VALIDATION];
const LISTENER_TYPES: &[&str] = &[ACCEPTED, PROGRAMMED, RESOLVED_REFS, CONFLICTED, OVERLAPPING_TLS];
const POLICY_TYPES: &[&str] = &[ACCEPTED, RESOLVED_REFS];
const ROUTE_TYPES: &[&str] = &[ACCEPTED, RESOLVED_REFS, PARTIALLY_INVALID];

/// Returns the whole status to write, or `None` if the class already has it.
pub fn class_status_update(
    class: &GatewayClass,
    desired: &GatewayClassStatus,
    now: Timestamp,
) -> Option<GatewayClassStatus> {
    let absent = GatewayClassStatus::default();
    let current = class.status.as_ref().unwrap_or(&absent);
    let conditions = merge(&current.conditions, &desired.conditions, CLASS_TYPES, now);
    // Older CRDs prune the features, so their absence alone must not cause a write.
    let has_features = current.supported_features.is_empty()
        || current.supported_features == desired.supported_features;
    if has_features && conditions == current.conditions {
        return None;
    }
    Some(GatewayClassStatus { conditions, supported_features: desired.supported_features.clone() })
}

/// Returns the whole status to write, or `None` if the Gateway already has it.
pub fn gateway_status_update(
    gateway: &Gateway,
    desired: &GatewayStatus,
    now: Timestamp,
) -> Option<GatewayStatus> {
    let absent = GatewayStatus::default();
    let current = gateway.status.as_ref().unwrap_or(&absent);
    let merged = GatewayStatus {
        addresses: desired.addresses.clone(),
        conditions: merge(&current.conditions, &desired.conditions, GATEWAY_TYPES, now),
        listeners: merge_listeners(&current.listeners, &desired.listeners, now),
        // Older CRDs prune the field, and a merge patch keeps an omitted one.
        attached_listener_sets: desired
            .attached_listener_sets
            .or(current.attached_listener_sets.map(|_| 0)),
    };
    (merged != *current).then_some(merged)
}

/// Returns the whole status to write, or `None` if the set already has it.
pub fn listener_set_status_update(
    set: &ListenerSet,
    desired: &ListenerSetStatus,
    now: Timestamp,
) -> Option<ListenerSetStatus> {
    let absent = ListenerSetStatus::default();
    let current = set.status.as_ref().unwrap_or(&absent);
    let merged = ListenerSetStatus {
        conditions: merge(&current.conditions, &desired.conditions, &[ACCEPTED, PROGRAMMED], now),
        listeners: merge_listeners(&current.listeners, &desired.listeners, now),
    };
    (merged != *current).then_some(merged)
}

fn merge_listeners(
    current: &[ListenerStatus],
    desired: &[ListenerStatus],
    now: Timestamp,
) -> Vec<ListenerStatus> {
    let merged = desired.iter().map(|desired| {
        let known = current.iter().find(|it| it.name == desired.name);
        let known = known.map(|it| it.conditions.as_slice()).unwrap_or_default();
        let conditions = merge(known, &desired.conditions, LISTENER_TYPES, now);
        ListenerStatus { conditions, ..desired.clone() }
    });
    merged.collect()
}

/// Returns the whole status to write, or `None` if the route already has it.
pub fn route_status_update(
    route: &Route,
    desired: &[RouteParentStatus],
    now: Timestamp,
) -> Option<RouteStatus> {
    merge_parents(&route.status.parents, desired, MAX_PARENTS, now)
        .map(|parents| RouteStatus { parents })
}

/// Returns the whole status to write, or `None` if the policy already has it.
pub fn tls_policy_status_update(
    policy: &BackendTlsPolicy,
    desired: &[RouteParentStatus],
    now: Timestamp,
) -> Option<AncestorsStatus> {
    let current = policy.status.iter().flat_map(|it| it.ancestors.iter().cloned().map(Into::into));
    let merged = merge_parents(&Vec::from_iter(current), desired, MAX_ANCESTORS, now)?;
    Some(AncestorsStatus { ancestors: merged.into_iter().map(Into::into).collect() })
}

/// Returns `None` if nothing changes.
fn merge_parents(
    known: &[RouteParentStatus],
    desired: &[RouteParentStatus],
    limit: usize,
    now: Timestamp,
) -> Option<Vec<RouteParentStatus>> {
    let mut missing: Vec<&RouteParentStatus> = desired.iter().collect();
    let mut parents = Vec::with_capacity(desired.len());
    for current in known {
        if current.controller_name != GATEWAY_CONTROLLER {
            parents.push(current.clone());
        } else if let Some(at) = missing.iter().position(|it| it.parent_ref == current.parent_ref) {
            let wanted = &missing.remove(at).conditions;
            parents.push(with_conditions(
                current,
                merge(&current.conditions, wanted, ROUTE_TYPES, now),
            ));
        }
    }
    for new in missing {
        parents.push(with_conditions(new, merge(&[], &new.conditions, ROUTE_TYPES, now)));
    }
    parents.truncate(limit);
    (parents != known).then_some(parents)
}

/// Returns the whole status to write, or `None` if the policy already has it.
pub fn policy_status_update(
    policy: &Policy,
    desired: &PolicyStatus,
    now: Timestamp,
) -> Option<PolicyStatus> {
    let conditions = merge(&policy.status.conditions, &desired.conditions, POLICY_TYPES, now);
    (conditions != policy.status.conditions).then_some(PolicyStatus { conditions })
}

fn with_conditions(entry: &RouteParentStatus, conditions: Vec<Condition>) -> RouteParentStatus {
    RouteParentStatus {
        parent_ref: entry.parent_ref.clone(),
        controller_name: entry.controller_name.clone(),
        conditions,
        unknown: entry.unknown.clone(),
    }
}

/// Replaces the conditions whose types are in `own_types` or have [`OWN_PREFIX`].
fn merge(
    current: &[Condition],
    desired: &[Condition],
    own_types: &[&str],
    now: Timestamp,
) -> Vec<Condition> {
    let with_time = |wanted: &Condition, known: Option<&Condition>| {
        let last_transition_time = match known.filter(|known| known.status == wanted.status) {
            Some(known) => known.last_transition_time.clone(),
            None => Timestamp::from_second(now.as_second()).unwrap_or(now).to_string(),
        };
        Condition { last_transition_time, ..wanted.clone() }
    };
    let mut merged = Vec::with_capacity(desired.len());
    for known in current {
        if !own_types.contains(&known.r#type.as_str()) && !known.r#type.starts_with(OWN_PREFIX) {
            merged.push(known.clone());
        } else if let Some(wanted) = desired.iter().find(|it| it.r#type == known.r#type) {
            merged.push(with_time(wanted, Some(known)));
        }
    }
    let new = desired.iter().filter(|wanted| current.iter().all(|it| it.r#type != wanted.r#type));
    merged.extend(new.map(|wanted| with_time(wanted, None)));
    merged.truncate(MAX_CONDITIONS);
    merged
}
