//! Derives the warnings from the pods and the mesh settings. Performs no I/O.
//!
//! A warning names no pod, so that it stays the same while pods are replaced.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::list::join_first;
use lictor_injection::exposure::{EXCLUDE_INBOUND_PORTS, PodExposure, PodExposures};

use super::rules::MeshSecurityRules;
use crate::catalog::registration::Notice;

/// Maximum number of names or ports in a warning, so that the advice fits into an Event.
pub(super) const MAX_ITEMS_PER_WARNING: usize = 5;

/// The mesh identities and blocked ports of the pods that one Kubernetes Service selects.
#[derive(Default)]
struct SelectedPods<'a> {
    uid: Option<&'a str>,
    identities: BTreeSet<&'a str>,
    /// Target ports that require mTLS, and so reject connections from a load balancer, node port or
    /// external IP.
    blocked_ports: BTreeSet<u16>,
    /// Metrics ports that require mTLS, and so reject the Prometheus scrapes that the Service's
    /// annotations request.
    blocked_metrics_ports: BTreeSet<u16>,
}

/// Returns warnings about Service ports that mTLS makes unreachable.
pub(super) fn find_exposure_warnings(
    pods: &PodExposures,
    rules: &MeshSecurityRules,
) -> Vec<Notice> {
    let mut services = BTreeMap::<(&str, &str), SelectedPods<'_>>::new();
    for (namespace, pod) in pods.pods() {
        for service in &pod.services {
            let selection = services.entry((namespace, service.name.as_str())).or_default();
            selection.uid = service.uid.as_deref();
            selection.identities.extend(pod.identities.iter().map(String::as_str));
            if requires_mtls(pod, rules) {
                selection.blocked_ports.extend(&service.blocked_ports);
                selection.blocked_metrics_ports.extend(&service.blocked_metrics_ports);
            }
        }
    }
    let mut notices = Vec::new();
    notices.extend(services.iter().filter_map(|(key, it)| blocked_ports_notice(*key, it)));
    notices.extend(services.iter().filter_map(|(key, it)| blocked_metrics_notice(*key, it)));
    notices
}

fn requires_mtls(pod: &PodExposure, rules: &MeshSecurityRules) -> bool {
    !pod.identities.iter().any(|name| rules.is_permissive(name))
}

fn service_reference(
    (namespace, name): (&str, &str),
    selection: &SelectedPods<'_>,
) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Service".to_owned()),
        namespace: Some(namespace.to_owned()),
        name: Some(name.to_owned()),
        uid: selection.uid.map(str::to_owned),
        ..ObjectReference::default()
    }
}

fn blocked_metrics_notice(key: (&str, &str), selection: &SelectedPods<'_>) -> Option<Notice> {
    if selection.blocked_metrics_ports.is_empty() {
        return None;
    }
    let note = format!(
        "this Service's prometheus.io/scrape annotation fails from outside the mesh, because its \
         transparent pods require mTLS on these ports: {}; move the prometheus.io annotations to \
         the pod template so that the sidecar serves the metrics, list the metrics port in the \
         pod annotation lictor.dev/{EXCLUDE_INBOUND_PORTS}, or set mutualTLSMode: permissive in \
         the ServiceDefaults for {}",
        join_first(&selection.blocked_metrics_ports, MAX_ITEMS_PER_WARNING),
        join_first(&selection.identities, MAX_ITEMS_PER_WARNING)
    );
    Some(Notice { about: service_reference(key, selection), reason: "MetricsUnreachable", note })
}

fn blocked_ports_notice(key: (&str, &str), selection: &SelectedPods<'_>) -> Option<Notice> {
    if selection.blocked_ports.is_empty() {
        return None;
    }
    let about = service_reference(key, selection);
    let note = format!(
        "connections through this Service's load balancer, node ports or external IPs are \
         refused, because its transparent pods require mTLS on these target ports: {}; list the \
         ports in the pod annotation lictor.dev/{EXCLUDE_INBOUND_PORTS}, \
         set mutualTLSMode: permissive in the \
         ServiceDefaults for {}, or use an ingress controller with a sidecar",
        join_first(&selection.blocked_ports, MAX_ITEMS_PER_WARNING),
        join_first(&selection.identities, MAX_ITEMS_PER_WARNING)
    );
    Some(Notice { about, reason: "ExternalTrafficRefused", note })
}

#[cfg(test)]
mod tests;
