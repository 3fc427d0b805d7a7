//! Accessors for the Pod fields that the operator uses.
//!
//! Admission and registration share these functions, so the leader registers exactly the values
//! that the webhook validated.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use k8s_openapi::{
    api::core::{
        self,
        v1::{Container, ContainerPort, Pod, Service},
    },
    apimachinery::pkg::{apis::meta::v1::OwnerReference, util::intstr::IntOrString},
};
use kube::ResourceExt as _;
use lictor_api::{
    contract::{ANNOTATION_SERVICE, LICTOR_PREFIX, POD_PROXY_PORT},
    names::fold,
    proxy_config::Place,
    types::catalog::ServicePort,
};
use serde_json::Value;

use crate::{
    annotations,
    contract::{
        GATEWAY_CONTAINER, GATEWAY_POD, INJECT, INJECT_STATUS, PROXY_CONFIG, REDIRECT,
        SERVICE_DEFAULT_PORT, SERVICE_PORT, SIDECAR, SIDECAR_PROGRAM,
    },
};

/// Label whose value is the suffix that a ReplicaSet adds to its Deployment's name.
const TEMPLATE_HASH_LABEL: &str = "pod-template-hash";
/// The same for Argo Rollouts, which also adds it to the selectors of a Rollout's Services.
pub const ROLLOUT_HASH_LABEL: &str = "rollouts-pod-template-hash";
/// Minimum length of a CronJob's Job suffix. The suffix is the Unix time in minutes, which has had
/// eight digits since 1989.
const CRON_JOB_DIGITS: usize = 8;
/// Maximum number of services per pod. The chart's NetworkPolicy opens a port for each.
pub const MAX_SERVICES: usize = 8;
/// Maximum number of ports per service in a pod.
pub const MAX_PORTS: usize = 100;

/// Returns the application's own containers, without the sidecar of an earlier injection.
pub fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| &spec.containers).filter(|container| container.name != SIDECAR)
}

fn init_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten())
}

/// Returns the pod's TCP ports in the order in which Kubernetes resolves port names. Ports of
/// regular containers come first, followed by ports of native sidecars (init containers that keep
/// running).
fn serving_ports(pod: &Pod) -> impl Iterator<Item = (u16, &ContainerPort)> {
    let native_sidecars = init_containers(pod).filter(|container| {
        container.name != SIDECAR && container.restart_policy.as_deref() == Some("Always")
    });
    containers(pod).chain(native_sidecars).flat_map(tcp_ports)
}

pub fn sidecar(pod: &Pod) -> Option<&Container> {
    init_containers(pod).find(|container| container.name == SIDECAR)
}

/// Returns whether the pod has a sidecar already.
pub fn is_injected(pod: &Pod) -> bool {
    sidecar(pod).is_some()
}

/// Returns whether the pod has the label of gateway pods. Any pod can set it, so only
/// [`is_gateway`] justifies an exemption.
pub fn has_gateway_label(pod: &Pod) -> bool {
    let status = pod.labels().get(&format!("{LICTOR_PREFIX}{INJECT_STATUS}"));
    status.is_some_and(|status| status == GATEWAY_POD)
}

/// Returns whether the pod has the gateway label and runs the gateway. Other webhooks add containers,
/// but such a pod must opt out of injection, so that the label alone exempts no application.
///
/// The image is not compared, because it differs during an upgrade and other webhooks rewrite it.
pub fn is_gateway(pod: &Pod) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let is_proxy = |container: &Container| {
        container.name == GATEWAY_CONTAINER
            && matches!(container.command.as_deref(), Some([program]) if program == SIDECAR_PROGRAM)
            && container.args.as_ref().is_none_or(Vec::is_empty)
    };
    let opts_out = || annotations::boolean(pod.annotations(), INJECT) == Ok(Some(false));
    spec.containers.iter().any(is_proxy)
        && (spec.containers.len() + init_containers(pod).count() == 1
            || opts_out() && !is_injected(pod))
        && spec.host_network != Some(true)
        && has_gateway_label(pod)
}

/// Returns whether the pod has the form of cert-manager's HTTP-01 solvers. Any pod can take that
/// form, so it must gain no more than an opt-out from injection.
pub fn is_acme_solver(pod: &Pod) -> bool {
    let is_solver =
        |it: &Container| it.name == "acmesolver" && tcp_ports(it).map(|(port, _)| port).eq([8089]);
    pod.labels().get("acme.cert-manager.io/http01-solver").is_some_and(|it| it == "true")
        && pod.name_any().starts_with("cm-acme-http-solver-")
        && containers(pod).any(is_solver)
}

/// Returns whether the pod uses the transparent proxy. This cannot change after the pod is created.
pub fn is_transparent(pod: &Pod) -> bool {
    init_containers(pod).any(|container| container.name == REDIRECT)
}

/// Returns whether a port's protocol is TCP, the Kubernetes default. The mesh carries only TCP.
fn is_tcp(protocol: Option<&str>) -> bool {
    protocol.is_none_or(|protocol| protocol == "TCP")
}

/// Returns a container's TCP ports. Other protocols cannot conflict with the sidecar.
fn tcp_ports(container: &Container) -> impl Iterator<Item = (u16, &ContainerPort)> {
    let ports = container.ports.iter().flatten().filter(|port| is_tcp(port.protocol.as_deref()));
    ports.filter_map(|port| Some((u16::try_from(port.container_port).ok()?, port)))
}

/// Returns every TCP port of the application, with its container's name.
pub fn ports(pod: &Pod) -> impl Iterator<Item = (&str, u16)> {
    let own = init_containers(pod).filter(|container| container.name != SIDECAR);
    containers(pod).chain(own).flat_map(|container| {
        tcp_ports(container).map(|(number, _)| (container.name.as_str(), number))
    })
}

/// Returns the application's named ports, formatted as `http=8080,admin=9090`.
pub fn port_names(pod: &Pod) -> String {
    let named = serving_ports(pod).filter_map(|(number, port)| {
        let name = port.name.as_deref().filter(|name| !name.is_empty())?;
        Some(format!("{name}={number}"))
    });
    named.collect::<Vec<_>>().join(",")
}

/// Parses the `proxy-config-map` annotation. Returns `None` if it is not a JSON object.
pub fn proxy_config(pod: &Pod) -> Option<BTreeMap<String, Value>> {
    let text = annotations::get(pod.annotations(), PROXY_CONFIG);
    text.map_or_else(|| Some(BTreeMap::new()), |text| serde_json::from_str(text).ok())
}

/// Returns the supported proxy settings, for the catalog.
pub fn proxy_settings(pod: &Pod) -> BTreeMap<String, Value> {
    let mut config = proxy_config(pod).unwrap_or_default();
    config.retain(|key, _| Place::Pod.applies(key));
    config
}

/// Resolves a port number or a container port name.
pub fn resolve_port(pod: &Pod, port: &str) -> Option<u16> {
    if let Ok(number) = port.parse::<u16>() {
        return (number > 0).then_some(number);
    }
    let named = serving_ports(pod).find(|(_, candidate)| candidate.name.as_deref() == Some(port));
    named.map(|(number, _)| number)
}

/// Returns whether a Service's selector matches a pod in the same namespace, even if the Service
/// has the `service-ignore` label.
pub fn matches_selector(service: &Service, pod: &Pod) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| {
        !selector.is_empty()
            && service.metadata.namespace == pod.metadata.namespace
            && selector.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
    })
}

/// Returns whether a Service selects another version of the pod's Argo Rollout.
pub fn selects_other_version(service: &Service, pod: &Pod) -> bool {
    let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| {
        let differs = |(key, value): &(&String, &String)| pod.labels().get(*key) != Some(*value);
        selector.len() > 1
            && pod.labels().contains_key(ROLLOUT_HASH_LABEL)
            && service.metadata.namespace == pod.metadata.namespace
            && selector.iter().filter(differs).map(|(key, _)| key).eq([ROLLOUT_HASH_LABEL])
    })
}

pub fn tcp_service_ports(service: &Service) -> impl Iterator<Item = &core::v1::ServicePort> {
    let ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
    ports.filter(|port| is_tcp(port.protocol.as_deref()))
}

/// Returns the pod ports that a Service targets.
pub fn target_ports(pod: &Pod, service: &Service) -> impl Iterator<Item = u16> {
    tcp_service_ports(service).filter_map(move |port| target_port(pod, port))
}

/// Returns the pod port that a Service port targets.
pub fn target_port(pod: &Pod, port: &core::v1::ServicePort) -> Option<u16> {
    let number = match &port.target_port {
        Some(IntOrString::String(name)) => return resolve_port(pod, name),
        Some(IntOrString::Int(number)) => *number,
        None => port.port,
    };
    u16::try_from(number).ok().filter(|number| *number > 0)
}

pub fn first_container_port(pod: &Pod) -> Option<u16> {
    containers(pod).flat_map(tcp_ports).next().map(|(number, _)| number)
}

/// Returns the ports to register in the catalog. Exactly one is the default, unless the list is
/// empty.
///
/// These are the ports in the `connect-service-port` annotation. Each is named after its container
/// port, or after its number if it has no name. Without the annotation, `fallback` is the only port.
pub fn service_ports(pod: &Pod, fallback: Option<u16>) -> Vec<ServicePort> {
    let Some(annotated) = annotations::get(pod.annotations(), SERVICE_PORT) else {
        let port =
            fallback.map(|port| ServicePort { port, default: true, ..ServicePort::default() });
        return port.into_iter().collect();
    };
    let (mut ports, mut numbers, mut names) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let annotated = annotated.split(',').take(MAX_PORTS);
    for port in annotated.filter_map(|port| resolve_port(pod, port.trim())) {
        if numbers.insert(port) {
            // Two containers may use the same port name, but the catalog requires unique names.
            let name = Some(port_name(pod, port)).filter(|name| names.insert(name.clone()));
            let name = name.unwrap_or_else(|| port.to_string());
            ports.push(ServicePort { name, port, default: false });
        }
    }
    let default = annotations::get(pod.annotations(), SERVICE_DEFAULT_PORT);
    let default = default.and_then(|port| resolve_port(pod, port.trim()));
    let chosen = ports.iter().position(|port| Some(port.port) == default).unwrap_or_default();
    if let Some(port) = ports.get_mut(chosen) {
        port.default = true;
    }
    ports
}

/// Returns whether the names are valid for a multi-service pod: 2 to [`MAX_SERVICES`], all
/// distinct.
pub fn is_valid_service_list(services: &[&str]) -> bool {
    let different = || services.iter().map(|name| fold(name)).collect::<BTreeSet<_>>();
    (2..=MAX_SERVICES).contains(&services.len()) && different().len() == services.len()
}

/// Returns the port of the service at index `place` in a multi-service pod.
pub fn port_at_index(pod: &Pod, place: usize) -> Option<ServicePort> {
    let ports = annotations::list(pod.annotations(), SERVICE_PORT);
    let port = resolve_port(pod, ports.get(place)?)?;
    Some(ServicePort { port, default: true, ..ServicePort::default() })
}

/// Returns the sidecar's inbound mTLS ports, one per service.
pub fn public_ports(pod: &Pod) -> impl Iterator<Item = u16> {
    let services = annotations::list(pod.annotations(), ANNOTATION_SERVICE).len();
    (POD_PROXY_PORT..).take(services.max(1))
}

/// Returns the name of a container port, or its number if it has no name.
fn port_name(pod: &Pod, number: u16) -> String {
    let named = serving_ports(pod).find(|(known, _)| *known == number);
    named.and_then(|(_, port)| port.name.clone()).unwrap_or_else(|| number.to_string())
}

/// Returns whether the pod uses a ServiceAccount other than `default`.
pub fn has_own_account(pod: &Pod) -> bool {
    service_account(pod) != "default"
}

/// Returns the pod's ServiceAccount.
pub fn service_account(pod: &Pod) -> &str {
    let spec = pod.spec.as_ref();
    spec.and_then(|spec| spec.service_account_name.as_deref()).unwrap_or("default")
}

pub fn controlling_owner(pod: &Pod) -> Option<&OwnerReference> {
    pod.owner_references().iter().find(|owner| owner.controller == Some(true))
}

pub fn belongs_to_job(pod: &Pod) -> bool {
    controlling_owner(pod).is_some_and(|owner| owner.kind == "Job")
}

/// Returns the names of the workloads that control the pod, the most stable name first. For a
/// ReplicaSet's pod, this is the Deployment name. For a Job's pod, it is the CronJob name (if any),
/// followed by the Job name.
pub fn workloads(pod: &Pod) -> Vec<&str> {
    let Some(owner) = controlling_owner(pod) else { return Vec::new() };
    let name = owner.name.as_str();
    match owner.kind.as_str() {
        "ReplicaSet" => {
            let hash = [TEMPLATE_HASH_LABEL, ROLLOUT_HASH_LABEL]
                .iter()
                .find_map(|key| pod.labels().get(*key));
            let deployment = hash.and_then(|hash| name.strip_suffix(hash)?.strip_suffix('-'));
            vec![deployment.unwrap_or(name)]
        }
        // A CronJob names its Jobs `NAME-MINUTES`, after their scheduled time.
        "Job" => {
            let cron_job = name.rsplit_once('-').filter(|(_, minutes)| {
                minutes.len() >= CRON_JOB_DIGITS && minutes.bytes().all(|b| b.is_ascii_digit())
            });
            cron_job.map(|(name, _)| name).into_iter().chain([name]).collect()
        }
        _ => vec![name],
    }
}

/// Returns the second IP address of a dual-stack pod. The first is always `status.podIP`.
pub fn second_address(pod: &Pod) -> Option<IpAddr> {
    pod.status.as_ref()?.pod_ips.as_ref()?.get(1)?.ip.parse().ok()
}

/// Returns whether the pod's application has not started yet.
pub fn is_pending(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"))
}

/// Returns whether the pod is in a terminal phase.
pub fn is_finished(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// Returns whether the pod may receive traffic. A terminating pod is never ready, so that peers
/// stop sending at once.
pub fn is_ready(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready =
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
    ready && pod.metadata.deletion_timestamp.is_none()
}
