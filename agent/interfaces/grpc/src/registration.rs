//! Finds the service instance and the proxy that the operator registered for a pod. An
//! identity-only pod, such as a Job, has a proxy but no service instance. The pod of a gateway has
//! one instance, which is also its proxy.
//!
//! INVARIANT: a catalog entry belongs to a pod only if the pod's namespace owns the service name
//! and the entry's metadata matches the token's pod UID, namespace and pod name. An entry on an
//! agent's own node or of another pod never grants an identity, regardless of its
//! author.
//!
//! The lookups are pure functions of the state and do not depend on the order of nodes.

use std::sync::Arc;

use lictor_api::{
    NodeName,
    contract::{
        META_K8S_NAMESPACE, META_K8S_SERVICE_NAME, META_MANAGED_BY, META_POD_NAME, META_POD_UID,
        META_SYNTHETIC_NODE, OPERATOR,
    },
    namespace::qualify,
    types::{
        catalog::{Node, NodeService, ServiceKind},
        gateway_api::PodGateway,
        kubernetes::is_identity_only,
    },
};
use lictor_auth::kubernetes::{Identity, Pod};
use lictor_core::state::{
    State, WatchSet,
    catalog::{Instance, fold},
};
use lictor_mesh::rebuild;

/// Logged when a gateway with the pod's UID is ignored because it has another ServiceAccount.
const IGNORE_REASON_WRONG_ACCOUNT: &str = "account";
/// Logged when a proxy with the pod's UID is ignored because its destination service is not
/// registered for that pod.
const IGNORE_REASON_WRONG_DESTINATION: &str = "destination";
/// Logged when a catalog entry with the pod's UID is ignored because the pod's namespace does not
/// own the service name.
const IGNORE_REASON_WRONG_CLAIM: &str = "claim";

/// Looks up the catalog entries that belong to one pod. The pod is identified by its Kubernetes
/// token.
#[derive(Debug, Clone, Copy)]
pub(super) struct PodRegistrations<'a> {
    namespace: &'a str,
    account: &'a str,
    pod: &'a Pod,
}

impl<'a> PodRegistrations<'a> {
    pub(super) fn new(identity: &'a Identity, pod: &'a Pod) -> Self {
        Self { namespace: &identity.namespace, account: &identity.service_account, pod }
    }

    /// Returns the service name for the pod's certificate. If the pod has several names, the
    /// `requested` name is preferred, and then the name of the newest registration.
    pub(super) fn service_name(self, state: &State, requested: &str) -> Option<String> {
        self.owned_entries(state)
            .filter_map(|entry| Some((identity_granted_by_entry(entry.service)?, entry.service)))
            .max_by_key(|&(name, entry)| {
                (self.is_name(name, requested), entry.create_index, entry.id.as_str())
            })
            .map(|(name, _)| name.to_owned())
    }

    pub(super) fn awaits_rebuild(self, state: &State, topics: &mut WatchSet) -> bool {
        self.owned_entries(state).any(|entry| rebuild::holds_pod(state, topics, entry.service))
    }

    /// Returns whether the pod is a terminating gateway whose config entry links `service`.
    pub(super) fn serves_link(self, state: &State, service: &str) -> bool {
        state.catalog.link(service).filter(|link| link.name == *service).is_some_and(|link| {
            self.owned_entries(state).any(|entry| {
                entry.service.kind == ServiceKind::TerminatingGateway
                    && link.linked_by.contains(&fold(&entry.service.service))
            })
        })
    }

    /// Returns the pod's newest proxy and its node. If `service` is set, only proxies of that
    /// service are considered.
    pub(super) fn proxy(
        self,
        state: &State,
        service: Option<&str>,
    ) -> Option<(NodeName, Arc<NodeService>)> {
        let has_destination = |proxy: &NodeService| {
            service.is_none_or(|it| self.is_name(proxy.proxy_identity().unwrap_or_default(), it))
        };
        self.newest_proxy(state, has_destination)
    }

    /// A sidecar takes `requested` from its pod's annotation, which has no namespace suffix.
    fn is_name(self, registered: &str, requested: &str) -> bool {
        registered == requested || registered == qualify(requested, self.namespace)
    }

    fn newest_proxy(
        self,
        state: &State,
        matches: impl Fn(&NodeService) -> bool,
    ) -> Option<(NodeName, Arc<NodeService>)> {
        self.owned_entries(state)
            .filter(|entry| entry.service.kind != ServiceKind::Typical && matches(entry.service))
            .max_by_key(|entry| (entry.service.create_index, entry.service.id.as_str()))
            .map(|entry| (entry.node.name.clone(), entry.service.clone()))
    }

    /// Returns the current registration of `proxy` and its node. If `proxy` is no longer registered
    /// for the pod, returns the pod's newest proxy on the same public port, because a change of the
    /// pod's service name replaces its proxy.
    pub(super) fn follow(
        self,
        state: &State,
        node: &NodeName,
        proxy: &NodeService,
    ) -> Option<(NodeName, Arc<NodeService>)> {
        match state.catalog.node(node).zip(state.catalog.service(node, &proxy.id)) {
            Some((host, current)) if self.mismatch(state, host, current).is_none() => {
                Some((node.clone(), current.clone()))
            }
            _ => self.newest_proxy(state, |other| other.port == proxy.port),
        }
    }

    /// Returns the catalog entries that have the pod's UID but do not belong to the pod. Each entry
    /// is paired with the reason why it is ignored.
    pub(super) fn mismatches(
        self,
        state: &State,
    ) -> impl Iterator<Item = (Instance<'_>, &'static str)> {
        self.entries_with_uid(state).filter_map(move |entry| {
            Some((entry, self.mismatch(state, entry.node, entry.service)?))
        })
    }

    fn owned_entries(self, state: &State) -> impl Iterator<Item = Instance<'_>> {
        self.entries_with_uid(state)
            .filter(move |entry| self.mismatch(state, entry.node, entry.service).is_none())
    }

    /// Omits aliases, because a Service that selects a pod grants it no identity.
    fn entries_with_uid(self, state: &State) -> impl Iterator<Item = Instance<'_>> {
        let entries = state.catalog.instances_with_pod_uid(&self.pod.uid);
        entries.filter(|entry| entry.service.aliased_identity().is_none())
    }

    /// Returns the reason why the catalog entry does not belong to the pod, or `None` if it does
    /// belong to the pod.
    fn mismatch(self, state: &State, node: &Node, entry: &NodeService) -> Option<&'static str> {
        let in_meta = self.meta_mismatch(node, entry);
        in_meta.or_else(|| match entry.kind {
            ServiceKind::Typical => self.claim_mismatch(state, &entry.service),
            ServiceKind::ConnectProxy
                if !is_identity_only(entry) && !self.is_destination(state, node, entry) =>
            {
                Some(IGNORE_REASON_WRONG_DESTINATION)
            }
            ServiceKind::ConnectProxy => {
                self.claim_mismatch(state, &entry.proxy.destination_service_name)
            }
            // The name of the gateway's record selects its private keys.
            ServiceKind::ApiGateway => match PodGateway::of(entry) {
                Some(gateway) if gateway.name.name == self.account => {
                    self.claim_mismatch(state, &entry.service)
                }
                _ => Some(IGNORE_REASON_WRONG_ACCOUNT),
            },
            // The operator registers these kinds only for the chart's pods.
            _ if entry.meta.get(META_K8S_SERVICE_NAME).is_some_and(|it| it == self.account) => {
                self.claim_mismatch(state, &entry.service)
            }
            _ => Some(IGNORE_REASON_WRONG_ACCOUNT),
        })
    }

    /// Returns a mismatch reason unless the pod's namespace owns the name `service`.
    fn claim_mismatch(self, state: &State, service: &str) -> Option<&'static str> {
        state.claims.check(service, self.namespace).is_err().then_some(IGNORE_REASON_WRONG_CLAIM)
    }

    /// Returns the first metadata key whose value differs from the value that the operator writes.
    fn meta_mismatch(self, node: &Node, service: &NodeService) -> Option<&'static str> {
        if !node.meta.contains_key(META_SYNTHETIC_NODE) {
            return Some(META_SYNTHETIC_NODE);
        }
        let expected = [
            (META_MANAGED_BY, OPERATOR),
            (META_POD_UID, self.pod.uid.as_str()),
            (META_K8S_NAMESPACE, self.namespace),
            (META_POD_NAME, self.pod.name.as_str()),
        ];
        expected
            .into_iter()
            .find(|&(key, value)| service.meta.get(key).is_none_or(|found| found != value))
            .map(|(key, _)| key)
    }

    /// Returns whether the proxy's destination service is registered for this pod.
    fn is_destination(self, state: &State, node: &Node, proxy: &NodeService) -> bool {
        let destination = &proxy.proxy;
        state.catalog.service(&node.name, &destination.destination_service_id).is_some_and(
            |instance| {
                instance.kind == ServiceKind::Typical
                    && instance.service == *destination.destination_service_name.as_str()
                    && self.meta_mismatch(node, instance).is_none()
            },
        )
    }
}

/// Returns the service name that a pod may use in its certificate because of the catalog entry
/// `entry`. A service instance or a gateway grants its own name, and the proxy of an identity-only pod grants
/// its destination's name. Returns `None` for all other entries.
fn identity_granted_by_entry(entry: &NodeService) -> Option<&str> {
    if is_identity_only(entry) {
        return Some(entry.proxy.destination_service_name.as_str());
    }
    (entry.kind != ServiceKind::ConnectProxy).then_some(entry.service.as_str())
}

#[cfg(test)]
pub(super) mod tests;
