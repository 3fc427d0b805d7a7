//! Summarizes which ports of each registered pod accept connections without mTLS, and which
//! Services lead to the pod. The pod controller writes the summaries. Performs no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use lictor_api::{
    names::fold,
    pod_rules::{PodRules, RULES_ANNOTATION},
};

use crate::{annotations, contract::REDIRECT, pod};

/// The annotation that lists the ports that bypass a transparent pod's sidecar.
pub const EXCLUDE_INBOUND_PORTS: &str = "transparent-proxy-exclude-inbound-ports";
/// The flag of the redirect container that lists all ports that bypass the sidecar.
const OPEN_PORTS_FLAG: &str = "--open-inbound-port=";

/// The summary of one pod. It has no pod name, so that replicas can share one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodExposure {
    /// The pod's lowercase service names.
    pub identities: Vec<String>,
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
    /// The target ports of a LoadBalancer or NodePort Service that require mTLS in strict mode.
    /// Empty for other types of Service.
    pub blocked_ports: Vec<u16>,
}

impl PodExposure {
    /// Summarizes a pod that is registered under `identities`. `selecting` are its Services.
    pub fn of(pod: &Pod, identities: &[&str], selecting: &[&Service]) -> Self {
        let is_transparent = pod::is_transparent(pod);
        let annotated = parse_ports(annotations::get(pod.annotations(), EXCLUDE_INBOUND_PORTS));
        let mut open = open_ports(pod);
        // The rules also open the sidecar's own ports, and application ports that kubelet probes.
        let probed = pod::ports(pod).map(|(_, port)| port).filter(|port| open.contains(port));
        let excluded: BTreeSet<u16> = probed.chain(annotated).collect();
        open.extend(excluded.iter().copied().chain(pod::public_ports(pod)));
        let summarize = |service: &&Service| {
            let kind = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
            let can_block = is_transparent && matches!(kind, Some("LoadBalancer" | "NodePort"));
            let targets = pod::target_ports(pod, service);
            let blocked_ports = targets.filter(|port| can_block && !open.contains(port)).collect();
            SelectingService { name: service.name_any(), uid: service.uid(), blocked_ports }
        };
        Self {
            identities: identities.iter().map(|name| fold(name).into_owned()).collect(),
            is_transparent,
            excluded_ports: excluded.into_iter().collect(),
            services: selecting.iter().map(summarize).collect(),
        }
    }
}

/// Returns all ports that bypass the sidecar, according to the pod's redirection rules.
fn open_ports(pod: &Pod) -> BTreeSet<u16> {
    let for_plugin = pod.annotations().get(RULES_ANNOTATION);
    match for_plugin.and_then(|text| serde_json::from_str::<PodRules>(text).ok()) {
        Some(rules) => rules.open_ports,
        None => parse_ports(open_ports_flag(pod)),
    }
}

fn open_ports_flag(pod: &Pod) -> Option<&str> {
    let containers = pod.spec.as_ref()?.init_containers.as_ref()?;
    let redirect = containers.iter().find(|container| container.name == REDIRECT)?;
    redirect.command.as_ref()?.iter().find_map(|word| word.strip_prefix(OPEN_PORTS_FLAG))
}

/// Reads a comma-separated list. The webhook has already rejected invalid items.
fn parse_ports(list: Option<&str>) -> BTreeSet<u16> {
    list.unwrap_or_default().split(',').filter_map(|port| port.trim().parse().ok()).collect()
}

/// The summaries of all registered pods, by namespace and name.
#[derive(Debug, Default)]
pub struct PodExposures(BTreeMap<(String, String), Arc<PodExposure>>);

impl PodExposures {
    /// Stores a pod's summary, or removes it. Returns whether anything changed.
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

    /// Returns the namespace and summary of each pod.
    pub fn pods(&self) -> impl Iterator<Item = (&str, &PodExposure)> {
        self.0.iter().map(|((namespace, _), summary)| (namespace.as_str(), &**summary))
    }
}
