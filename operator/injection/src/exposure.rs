//! Summarizes which ports of each registered pod accept connections without mTLS, and which
//! Services lead to the pod. The pod controller writes the summaries. Performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use lictor_api::{
    contract::POD_METRICS_PORT,
    go::parse_bool,
    names::fold,
    pod_rules::{NetworkPort, PodRules, RULES_ANNOTATION},
    types::kubernetes::PortsByService,
};
use lictor_operator_base::{
    annotations,
    contract::{READY_PORT, REDIRECT},
    pod,
};

use crate::{
    probes,
    prometheus::{PORT_ANNOTATION, SCRAPE_ANNOTATION},
};

/// The annotation that lists the ports that bypass a transparent pod's sidecar.
pub const EXCLUDE_INBOUND_PORTS: &str = "transparent-proxy-exclude-inbound-ports";
/// The pod annotation that sets the port on which the sidecar serves metrics.
const METRICS_PORT_ANNOTATION: &str = "prometheus-scrape-port";
/// The flag of the redirect container that lists all ports that bypass the sidecar.
const OPEN_PORTS_FLAG: &str = "--open-inbound-port=";

/// Describes which of a pod's ports require mTLS and which Services select the pod. It omits the
/// pod name, so that replicas can share one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodExposure {
    /// The pod's lowercase service names.
    pub identities: Vec<String>,
    /// For each port that a Service with another name selects, the names whose intentions govern it.
    pub shared_ports: BTreeSet<BTreeSet<String>>,
    pub is_transparent: bool,
    /// The application ports that bypass the sidecar of a transparent pod.
    pub excluded_ports: Vec<u16>,
    pub services: Vec<SelectingService>,
}

/// A Service that selects a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectingService {
    pub name: String,
    pub uid: Option<String>,
    /// The Service's target ports that reject external clients in strict mTLS mode. Empty unless
    /// the Service accepts traffic from outside the cluster.
    pub blocked_ports: Vec<u16>,
    /// The pod ports that Prometheus scrapes because of the Service's `prometheus.io/` annotations.
    /// Empty if any of these ports is reachable without mTLS.
    pub blocked_metrics_ports: Vec<u16>,
}

impl PodExposure {
    /// Computes the port exposure of a pod. `identities` are its registered service names, and
    /// `selecting` are the Services that select it.
    pub fn of(pod: &Pod, identities: &[&str], selecting: &[&Service]) -> Self {
        let is_transparent = pod::is_transparent(pod);
        let mut annotated = parse_ports(annotations::get(pod.annotations(), EXCLUDE_INBOUND_PORTS));
        annotated.extend(ports_open_to_every_network(pod));
        let mut open = ports_bypassing_sidecar(pod);
        // The rules also open the sidecar's own ports, and application ports that kubelet probes.
        let mut own = parse_ports(annotations::get(pod.annotations(), METRICS_PORT_ANNOTATION));
        own.extend(pod::public_ports(pod).chain([POD_METRICS_PORT]));
        let targeted = selecting.iter().flat_map(|service| pod::target_ports(pod, service));
        let targeted = targeted.filter(|port| !own.contains(port));
        let declared = pod::ports(pod).map(|(_, port)| port);
        let probed = declared.chain(targeted).filter(|port| open.contains(port));
        let excluded: BTreeSet<u16> = probed.chain(annotated).collect();
        open.extend(excluded.iter().copied().chain(pod::public_ports(pod)));
        open.extend(network_ports(pod).map(|item| item.port));
        let summarize = |service: &&Service| {
            let can_block = is_transparent && accepts_external_traffic(service);
            let targets = pod::target_ports(pod, service);
            let blocked_ports = targets.filter(|port| can_block && !open.contains(port)).collect();
            let mut blocked_metrics_ports = prometheus_scrape_ports(pod, service);
            if !is_transparent || blocked_metrics_ports.iter().any(|port| open.contains(port)) {
                blocked_metrics_ports.clear();
            }
            let (name, uid) = (service.name_any(), service.uid());
            SelectingService { name, uid, blocked_ports, blocked_metrics_ports }
        };
        Self {
            identities: identities.iter().map(|name| fold(name).into_owned()).collect(),
            shared_ports: BTreeSet::new(),
            is_transparent,
            excluded_ports: excluded.into_iter().collect(),
            services: selecting.iter().map(summarize).collect(),
        }
    }

    /// Records the Services that select ports of the pod's proxy for `identity`.
    pub fn add_selecting_services(&mut self, identity: &str, selected_by: &PortsByService) {
        for port in selected_by.values().flatten() {
            let selecting = selected_by.iter().filter(|(_, ports)| ports.contains(port));
            let names = selecting.map(|(name, _)| name.clone());
            self.shared_ports.insert(names.chain([fold(identity).into_owned()]).collect());
        }
    }
}

/// Returns whether a Service accepts traffic from outside the cluster.
fn accepts_external_traffic(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        matches!(spec.type_.as_deref(), Some("LoadBalancer" | "NodePort"))
            || spec.external_ips.as_ref().is_some_and(|addresses| !addresses.is_empty())
    })
}

/// Returns the pod ports that Prometheus scrapes because of a Service's annotations. Without a port
/// number, Prometheus scrapes every target port.
fn prometheus_scrape_ports(pod: &Pod, service: &Service) -> Vec<u16> {
    let pairs = service.annotations();
    if pairs.get(SCRAPE_ANNOTATION).and_then(|value| parse_bool(value)) != Some(true) {
        return Vec::new();
    }
    match pairs.get(PORT_ANNOTATION).and_then(|port| port.parse::<u16>().ok()) {
        Some(port) => vec![port],
        None => pod::target_ports(pod, service).collect(),
    }
}

/// Returns the ports of a transparent pod that accept connections without mTLS, except those of its
/// sidecar. Needs the pod's full spec.
pub fn open_application_ports(pod: &Pod) -> BTreeSet<u16> {
    let mut open = ports_bypassing_sidecar(pod);
    open.extend(ports_open_to_every_network(pod));
    let Some(sidecar) = pod::sidecar(pod) else { return open };
    let relays = probes::existing_relays(|name| {
        sidecar.env.iter().flatten().find(|variable| variable.name == name)?.value.as_deref()
    });
    let declared =
        sidecar.ports.iter().flatten().filter_map(|it| it.container_port.try_into().ok());
    let ready = sidecar.readiness_probe.as_ref().map(|_| READY_PORT);
    let relayed = relays.iter().map(|relay| relay.listen);
    for port in relayed.chain(declared).chain(ready).chain(pod::public_ports(pod)) {
        open.remove(&port);
    }
    open
}

/// Returns the ports that bypass the sidecar, and the metrics ports. A transparent caller with an
/// intention reaches these through the sidecar too.
pub fn auxiliary_ports(pod: &Pod) -> BTreeSet<u16> {
    let mut ports = ports_bypassing_sidecar(pod);
    ports.extend(parse_ports(pod.annotations().get(PORT_ANNOTATION).map(String::as_str)));
    let declared = pod::sidecar(pod).into_iter().flat_map(|it| it.ports.iter().flatten());
    ports.extend(declared.filter_map(|it| u16::try_from(it.container_port).ok()));
    for port in pod::public_ports(pod) {
        ports.remove(&port);
    }
    ports
}

/// Returns all ports that bypass the sidecar, according to the pod's redirection rules.
fn ports_bypassing_sidecar(pod: &Pod) -> BTreeSet<u16> {
    let for_plugin = pod.annotations().get(RULES_ANNOTATION);
    match for_plugin.and_then(|text| serde_json::from_str::<PodRules>(text).ok()) {
        Some(rules) => rules.open_ports,
        None => parse_ports(open_ports_flag_value(pod)),
    }
}

fn network_ports(pod: &Pod) -> impl Iterator<Item = NetworkPort> {
    let items = annotations::list(pod.annotations(), EXCLUDE_INBOUND_PORTS);
    items.into_iter().filter_map(|item| item.parse().ok())
}

/// Returns the ports with a network such as `0.0.0.0/0`.
fn ports_open_to_every_network(pod: &Pod) -> impl Iterator<Item = u16> {
    network_ports(pod).filter(|item| item.network.parts().1 == 0).map(|item| item.port)
}

fn open_ports_flag_value(pod: &Pod) -> Option<&str> {
    let containers = pod.spec.as_ref()?.init_containers.as_ref()?;
    let redirect = containers.iter().find(|container| container.name == REDIRECT)?;
    redirect.command.as_ref()?.iter().find_map(|word| word.strip_prefix(OPEN_PORTS_FLAG))
}

/// Parses a comma-separated list of port numbers. Skips invalid items, which the webhook rejects at
/// admission.
fn parse_ports(list: Option<&str>) -> BTreeSet<u16> {
    list.unwrap_or_default().split(',').filter_map(|port| port.trim().parse().ok()).collect()
}

/// The [`PodExposure`] of each registered pod, keyed by namespace and pod name.
#[derive(Debug, Default)]
pub struct PodExposures(BTreeMap<(String, String), Arc<PodExposure>>);

impl PodExposures {
    /// Stores the exposure of the pod `key`, or removes it if `summary` is `None`. Returns whether
    /// the stored value changed.
    pub fn set(&mut self, key: &(String, String), summary: Option<PodExposure>) -> bool {
        let Some(summary) = summary else { return self.0.remove(key).is_some() };
        if self.0.get(key).is_some_and(|known| **known == summary) {
            return false;
        }
        // Replicas have adjacent names, so a neighbor usually has an equal value to share.
        let is_equal = |known: &&Arc<PodExposure>| ***known == summary;
        let before = self.0.range(..key.clone()).next_back().map(|(_, known)| known);
        let after = self.0.range(key.clone()..).next().map(|(_, known)| known);
        let shared = before.filter(is_equal).or(after.filter(is_equal)).cloned();
        self.0.insert(key.clone(), shared.unwrap_or_else(|| Arc::new(summary)));
        true
    }

    /// Returns the namespace and [`PodExposure`] of each registered pod.
    pub fn pods(&self) -> impl Iterator<Item = (&str, &PodExposure)> {
        self.0.iter().map(|((namespace, _), summary)| (namespace.as_str(), &**summary))
    }
}
