//! The desired state of the servers and the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::types::gateway_api::{ObjectName, Record, RecordKey};

use crate::{
    conditions::{
        HOST_TAKEN, IGNORED_BY_CALLERS, NO_WEIGHTED_BACKEND, PARTIALLY_INVALID, UNSUPPORTED_FIELD,
    },
    inputs::ObjectMap,
    objects::{
        Condition, GatewayClassStatus, GatewayStatus, LISTENER_SET, ListenerSetStatus,
        ListenerStatus, PolicyStatus, RouteParentStatus, TLS_POLICY,
    },
    workload::WorkloadSpec,
};

/// The statuses contain only this controller's parts, without transition times.
#[derive(Debug, Default)]
pub struct Outputs {
    pub records: BTreeMap<RecordKey, Arc<Record>>,
    /// The Secrets that Gateways refer to and may use, whether they exist or not.
    pub secrets: BTreeSet<(String, String)>,
    /// The same for the ConfigMaps with CAs.
    pub config_maps: BTreeSet<(String, String)>,
    /// By Gateway.
    pub workloads: ObjectMap<WorkloadSpec>,
    pub class_statuses: ObjectMap<GatewayClassStatus>,
    pub gateway_statuses: ObjectMap<GatewayStatus>,
    pub listener_set_statuses: ObjectMap<ListenerSetStatus>,
    /// Has an empty list for a route whose status still has entries of this controller although
    /// none of its parents belongs to it. Omits the other routes of other controllers.
    pub route_statuses: BTreeMap<RecordKey, Vec<RouteParentStatus>>,
    pub policy_statuses: ObjectMap<PolicyStatus>,
    /// One entry for each Gateway. Empty lists are as in `route_statuses`.
    pub tls_policy_statuses: ObjectMap<Vec<RouteParentStatus>>,
    /// Problems that no condition reports, in the format of [`Self::unhealthy_objects`].
    pub problems_without_status: Vec<String>,
    /// One for each route record, and for each authorization service.
    pub backend_uses: Vec<BackendUse>,
}

impl Outputs {
    /// Returns `KIND NAMESPACE/NAME (REASON)` for each object with a problem.
    pub fn unhealthy_objects(&self) -> impl Iterator<Item = String> {
        fn with_listeners<'a>(
            own: &'a [Condition],
            listeners: &'a [ListenerStatus],
        ) -> Option<&'a str> {
            first_problem(own.iter().chain(listeners.iter().flat_map(|it| &it.conditions)))
        }
        fn of_parents(parents: &[RouteParentStatus]) -> Option<&str> {
            first_problem(parents.iter().flat_map(|it| &it.conditions))
        }
        let gateways = (self.gateway_statuses.iter())
            .map(|(key, it)| ("Gateway", key, with_listeners(&it.conditions, &it.listeners)));
        let sets = (self.listener_set_statuses.iter())
            .map(|(key, it)| (LISTENER_SET, key, with_listeners(&it.conditions, &it.listeners)));
        let access_policies = (self.policy_statuses.iter())
            .map(|(key, it)| ("GatewayAccessPolicy", key, first_problem(&it.conditions)));
        let tls_policies =
            self.tls_policy_statuses.iter().map(|(key, it)| (TLS_POLICY, key, of_parents(it)));
        let routes = (self.route_statuses.iter())
            .filter_map(|(key, parents)| Some(format!("{key} ({})", of_parents(parents)?)));
        let others = gateways.chain(sets).chain(access_policies).chain(tls_policies);
        others
            .filter_map(|(kind, (namespace, name), reason)| {
                Some(format!("{kind} {namespace}/{name} ({})", reason?))
            })
            .chain(routes)
            .chain(self.problems_without_status.iter().cloned())
    }
}

/// Returns the reason of the first condition that reports a problem.
fn first_problem<'a>(conditions: impl IntoIterator<Item = &'a Condition>) -> Option<&'a str> {
    let warnings =
        [PARTIALLY_INVALID, UNSUPPORTED_FIELD, IGNORED_BY_CALLERS, NO_WEIGHTED_BACKEND, HOST_TAKEN];
    let is_problem =
        |it: &&Condition| it.status == "False" || warnings.contains(&it.r#type.as_str());
    conditions.into_iter().find(is_problem).map(|it| it.reason.as_str())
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
