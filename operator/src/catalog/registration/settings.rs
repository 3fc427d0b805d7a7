//! Computes the [`PodSettings`] of a pod's proxies.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use lictor_api::types::kubernetes::PodSettings;
use lictor_injection::exposure::auxiliary_ports;
use lictor_operator_base::{
    annotations,
    contract::{INBOUND_PORT_RANGES, SERVICE_PORT},
    pod,
};

/// Maximum length of a port list in [`PodSettings`]. Further ports count as undeclared.
const MAX_SERVICE_PORTS: usize = 1000;

/// Returns the [`PodSettings`] to store with one of a pod's proxies. The proxy belongs to the
/// service at `index` among the pod's `count` services. `zone` is the zone of the pod's node.
pub(super) fn pod_settings(
    pod: &Pod,
    services: &[&Service],
    zone: &str,
    index: usize,
    count: usize,
) -> PodSettings {
    let listed = |index| Some(pod::port_at_index(pod, index)?.port);
    let own_port = listed(index);
    let foreign_ports: BTreeSet<u16> =
        (0..count).filter_map(listed).filter(|port| Some(*port) != own_port).collect();
    // All ports that a multi-service pod does not list belong to its first service.
    let ports = if index == 0 {
        annotated_and_target_ports(pod, services)
    } else {
        own_port.into_iter().collect()
    };
    let mut own_ports = annotated_ports(pod);
    own_ports.extend(pod::ports(pod).map(|(_, port)| port).chain(own_port));
    PodSettings {
        transparent: pod::is_transparent(pod),
        second_address: pod::second_address(pod),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        zone: zone.to_owned(),
        service_ports: ports.difference(&foreign_ports).copied().take(MAX_SERVICE_PORTS).collect(),
        own_ports: own_ports.difference(&foreign_ports).copied().take(MAX_SERVICE_PORTS).collect(),
        auxiliary_ports: auxiliary_ports(pod).into_iter().take(MAX_SERVICE_PORTS).collect(),
        foreign_ports: foreign_ports.into_iter().collect(),
        // The webhook rejects an invalid value, and a later edit to one opens no port.
        port_ranges: annotations::port_ranges(pod.annotations(), INBOUND_PORT_RANGES)
            .unwrap_or_default(),
        ..PodSettings::default()
    }
}

/// Returns the ports in the pod's `connect-service-port` annotation and the target ports of all
/// Services that select the pod. Services with the `service-ignore` label are included, because
/// they still route connections to the pod.
fn annotated_and_target_ports(pod: &Pod, services: &[&Service]) -> BTreeSet<u16> {
    let selecting = services.iter().filter(|service| pod::matches_selector(service, pod));
    let targeted = selecting.flat_map(|service| pod::target_ports(pod, service));
    targeted.chain(annotated_ports(pod)).collect()
}

fn annotated_ports(pod: &Pod) -> BTreeSet<u16> {
    let annotated = annotations::list(pod.annotations(), SERVICE_PORT).into_iter();
    annotated.take(pod::MAX_PORTS).filter_map(|port| pod::resolve_port(pod, port)).collect()
}
