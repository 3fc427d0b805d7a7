//! The desired state of the servers and the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::types::gateway_api::{ObjectName, Record, RecordKey};

use crate::{
    conditions::{IGNORED_BY_CALLERS, NO_WEIGHTED_BACKEND, PARTIALLY_INVALID, UNSUPPORTED_FIELD},
    inputs::ObjectMap,
    objects::{Condition, GatewayClassStatus, GatewayStatus, PolicyStatus, RouteParentStatus},
    workload::WorkloadSpec,
};

/// The statuses contain only this controller's parts, without transition times.
#[derive(Debug, Default)]
pub struct Outputs {
    pub records: BTreeMap<RecordKey, Arc<Record>>,
    /// The Secrets that listeners refer to and may use, whether they exist or not.
    pub secrets: BTreeSet<(String, String)>,
    /// By Gateway.
    pub workloads: ObjectMap<WorkloadSpec>,
    pub class_statuses: ObjectMap<GatewayClassStatus>,
    pub gateway_statuses: ObjectMap<GatewayStatus>,
    /// Has an empty list for a route whose status still has entries of this controller although
    /// none of its parents belongs to it. Omits the other routes of other controllers.
    pub route_statuses: BTreeMap<RecordKey, Vec<RouteParentStatus>>,
    pub policy_statuses: ObjectMap<PolicyStatus>,
    /// One for each route record, and for each authorization service.
    pub backend_uses: Vec<BackendUse>,
}

impl Outputs {
    /// Returns `KIND NAMESPACE/NAME (REASON)` for each Gateway, policy and route with a problem.
    pub fn unhealthy_objects(&self) -> impl Iterator<Item = String> {
        let is_problem = |it: &&Condition| {
            it.status == "False"
                || [PARTIALLY_INVALID, UNSUPPORTED_FIELD, IGNORED_BY_CALLERS, NO_WEIGHTED_BACKEND]
                    .contains(&it.r#type.as_str())
        };
        let gateways =
            self.gateway_statuses.iter().filter_map(move |((namespace, name), status)| {
                let of_listeners = status.listeners.iter().flat_map(|it| &it.conditions);
                let first = status.conditions.iter().chain(of_listeners).find(is_problem)?;
                Some(format!("Gateway {namespace}/{name} ({})", first.reason))
            });
        let policies =
            self.policy_statuses.iter().filter_map(move |((namespace, name), status)| {
                let first = status.conditions.iter().find(is_problem)?;
                Some(format!("GatewayAccessPolicy {namespace}/{name} ({})", first.reason))
            });
        gateways.chain(policies).chain(self.route_statuses.iter().filter_map(
            move |(key, parents)| {
                let first = parents.iter().flat_map(|it| &it.conditions).find(is_problem)?;
                Some(format!("{key} ({})", first.reason))
            },
        ))
    }
}

/// The Services whose endpoints a route needs.
#[derive(Debug, Clone, PartialEq)]
pub struct BackendUse {
    pub route: ObjectReference,
    /// The names of the gateways' records, without duplicates.
    pub gateways: Vec<ObjectName>,
    /// The backends, without duplicates.
    pub services: Vec<ObjectName>,
    /// The Services to which the route is attached, without duplicates.
    pub parents: Vec<ObjectName>,
}
