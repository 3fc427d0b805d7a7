//! Validates a pod's annotations and decides whether to inject it.
//!
//! Invalid values are rejected at admission, with an error that names them. Otherwise a pod that
//! can never work would hang in its init phase. The leader decides later whether the pod may use
//! its service name (`claims`).

use std::net::SocketAddr;

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use lictor_api::{
    contract::{
        ANNOTATION_PORTS, ANNOTATION_SERVICE, ANNOTATION_UPSTREAMS, POD_ADMIN_PORT,
        REDIRECTING_USER,
    },
    names::prefix,
    proxy_config::check_proxy_setting,
    spiffe::is_service_name,
    upstream::{self, InvalidUpstream, Upstream},
};
use lictor_operator_base::{
    annotations::{self, InvalidValue, Pairs},
    contract::{
        INBOUND_PORT_RANGES, INJECT, INJECT_STATUS, INJECTED, PROXY_CONFIG, REDIRECT,
        RESERVED_META, SERVICE_DEFAULT_PORT, SERVICE_META, SERVICE_PORT, SIDECAR,
        TRANSPARENT_PROXY, UNPRIVILEGED_PORT_SYSCTL, VOLUME,
    },
    pod::{self, MAX_PORTS, MAX_SERVICES},
};

use serde_json::Value;

use crate::probes::MAX_RELAYS;

/// The Kubernetes limit on the total size of annotations. The API server enforces it after
/// admission.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;
/// Maximum number of upstreams multiplied by the number of containers in a pod. Each container gets
/// three environment variables per upstream. Kubernetes cannot store a pod if this product exceeds
/// about 10,000.
const MAX_CONTAINER_UPSTREAMS: usize = 5_000;

/// Maximum number of user metadata keys: Consul's limit of 64, minus the operator's own keys.
const MAX_META: usize = 64 - RESERVED_META.len();
/// Maximum length of a quoted value in an error message.
const MAX_QUOTED_BYTES: usize = 100;
/// Annotation of a mirror pod, which only represents a static pod in the API.
const MIRROR_POD_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// Node label for the operating system.
const OS_LABEL: &str = "kubernetes.io/os";

/// The injection decision for a pod.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// Leave the pod unchanged.
    Skip,
    /// Inject a sidecar.
    Inject(Injection),
}

/// The validated injection request. [`super::sidecar`] handles the container's own settings.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Injection {
    /// Upstreams of the pod, each with its local port.
    pub upstreams: Vec<Upstream>,
    /// Warnings for the user who creates the pod.
    pub warnings: Vec<String>,
}

/// A reason why a pod cannot be injected. The message is returned to the user who created the pod.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the error messages document the variants")]
pub enum InjectionError {
    #[error(transparent)]
    Value(#[from] InvalidValue),
    #[error("{ANNOTATION_SERVICE}: {0:?} must be 1 to 128 letters, digits, '-', '_' or '.'")]
    ServiceName(String),
    #[error(
        "{ANNOTATION_SERVICE}: {0:?}: a pod can have up to {MAX_SERVICES} distinct services, and \
         {SERVICE_PORT} must list one port for each, in the same order"
    )]
    Services(String),
    #[error("{SERVICE_PORT}: {0:?} is neither a port number nor the name of a container port")]
    ServicePort(String),
    #[error("{SERVICE_PORT}: {0} ports exceed the limit of {MAX_PORTS}")]
    TooManyPorts(usize),
    #[error("{ANNOTATION_UPSTREAMS}: {0}")]
    Upstream(#[from] InvalidUpstream),
    #[error("{ANNOTATION_UPSTREAMS}: {0} upstreams are too many for a pod with {1} containers")]
    TooManyVariables(usize, usize),
    #[error("{ANNOTATION_UPSTREAMS}: {upstream:?} binds {bind}, a port of container {container:?}")]
    ContainerPort { upstream: String, bind: SocketAddr, container: String },
    #[error("{ANNOTATION_UPSTREAMS}: {upstream:?} binds {bind}, a port of the sidecar itself")]
    SidecarPort { upstream: String, bind: SocketAddr },
    #[error("container {container:?} has port {port}, which the sidecar itself listens on{remedy}")]
    PortTaken { container: String, port: u16, remedy: &'static str },
    #[error("{SERVICE_META}{0}: this key is set by the operator")]
    ReservedMeta(String),
    #[error(
        "{SERVICE_META}{0}: keys must be 1 to 128 letters, digits, '-' or '_', and values at most \
         512 bytes; the value is {1}"
    )]
    Meta(String, String),
    #[error("service-meta: {0} keys exceed the limit of {MAX_META}")]
    TooMuchMeta(usize),
    #[error("{PROXY_CONFIG}: {0}")]
    ProxyConfig(String),
    #[error("{0} probes and hooks exceed the limit of {MAX_RELAYS}; use exec probes for some")]
    TooManyProbes(usize),
    #[error(
        "{0} cannot restrict this pod's HTTP hooks, because the sidecar does not relay them: set \
         transparent-proxy and transparent-proxy-overwrite-probes to \"true\", or bind the hooks' \
         ports to 127.0.0.1 and set probe-localhost to \"true\""
    )]
    UnrelayedHooks(&'static str),
    #[error("the annotations have {0} bytes, which exceeds the limit of {MAX_ANNOTATION_BYTES}")]
    TooLarge(usize),
    #[error("sidecar-proxy-{resource}-request: {request:?} is more than the limit, {limit:?}")]
    AboveLimit { resource: String, request: String, limit: String },
    #[error("{0}")]
    LimitRange(String),
    #[error(
        "the namespace enforces the Pod Security level {0}, which forbids the transparent proxy's \
         init container: set the chart value connectInject.cni.enabled=true (see \
         docs/kubernetes/cni.md), or leave the pods' ports open with the namespace label \
         lictor.dev/{TRANSPARENT_PROXY}=false"
    )]
    PodSecurity(String),
    #[error("volume {VOLUME:?} is reserved for the sidecar: choose another name")]
    Volume,
    #[error("container name {0:?} is reserved for the sidecar: choose another name")]
    Container(String),
    #[error(
        "container {0:?} runs as user {REDIRECTING_USER}, which {TRANSPARENT_PROXY} reserves for \
         the sidecar: its connections would bypass the mesh"
    )]
    SidecarUser(String),
    #[error(
        "transparent-proxy-exclude-*: {count} entries exceed the CNI plugin's limit of {limit}; \
         combine addresses into larger networks"
    )]
    TooManyExclusions { count: usize, limit: usize },
    #[error(
        "the sidecar cannot listen on port {port}, because the pod sets the sysctl \
         {UNPRIVILEGED_PORT_SYSCTL} to {value:?}: set it to {port} or less, or use a higher port"
    )]
    PrivilegedPort { port: u16, value: String },
    #[error("hostNetwork pods cannot have a sidecar: it would listen on the node's ports")]
    HostNetwork,
    #[error("Windows pods cannot have a sidecar: it runs on Linux only")]
    Windows,
}

impl InjectionError {
    /// Returns whether the pod belongs to a kind that can never have a sidecar.
    pub fn is_unsupported_pod(&self) -> bool {
        matches!(self, Self::HostNetwork | Self::Windows)
    }

    /// Returns a valid example of the annotation that caused the error, if one did.
    pub fn valid_example(&self) -> Option<String> {
        annotations::table::example(match self {
            Self::Value(invalid) => &invalid.annotation,
            Self::ServiceName(_) => ANNOTATION_SERVICE,
            Self::ServicePort(_) | Self::TooManyPorts(_) => SERVICE_PORT,
            Self::Upstream(_) | Self::ContainerPort { .. } | Self::SidecarPort { .. } => {
                ANNOTATION_UPSTREAMS
            }
            Self::Meta(..) | Self::ReservedMeta(_) => "service-meta-color",
            Self::ProxyConfig(_) => PROXY_CONFIG,
            _ => return None,
        })
    }
}

/// Decides whether and how to inject a pod. `default_inject` applies to pods without the
/// annotation. Returns the first problem found.
pub fn validate(pod: &Pod, default_inject: bool) -> Result<Verdict, InjectionError> {
    if pod::is_gateway(pod) {
        return Ok(Verdict::Skip);
    }
    let none = Pairs::new();
    let pairs = pod.metadata.annotations.as_ref().unwrap_or(&none);
    let wanted = annotations::boolean(pairs, INJECT)?;
    // No intention can list a solver's random name in advance.
    if !wanted.unwrap_or(default_inject && !pod::is_acme_solver(pod))
        || pairs.contains_key(MIRROR_POD_ANNOTATION)
    {
        return Ok(Verdict::Skip);
    }
    check_pod_spec(pod)?;
    let bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
    if bytes > MAX_ANNOTATION_BYTES {
        return Err(InjectionError::TooLarge(bytes));
    }
    check_service(pairs, pod)?;
    annotations::port_ranges(pairs, INBOUND_PORT_RANGES)?;
    check_meta(pairs)?;
    check_proxy_config(pairs, pod).map_err(InjectionError::ProxyConfig)?;
    let upstreams = check_upstreams(pairs, pod)?;
    for port in pod::public_ports(pod).chain([POD_ADMIN_PORT]) {
        check_port(pod, &upstreams, port, "")?;
    }
    let mut warnings = annotations::conflicts(pairs);
    warnings.extend(annotations::table::ignored_annotation_warnings(pairs));
    Ok(Verdict::Inject(Injection { upstreams, warnings }))
}

fn check_pod_spec(pod: &Pod) -> Result<(), InjectionError> {
    let Some(spec) = &pod.spec else { return Ok(()) };
    if spec.host_network == Some(true) {
        return Err(InjectionError::HostNetwork);
    }
    if is_for_windows(spec) {
        return Err(InjectionError::Windows);
    }
    // The injection status label or the sidecar's volume marks a pod that is already injected, or a
    // copy of such a pod. Its init containers may use the reserved names.
    let has_volume = spec.volumes.iter().flatten().any(|volume| volume.name == VOLUME);
    let labels = pod.metadata.labels.as_ref();
    let is_ours = has_volume
        || labels.is_some_and(|labels| annotations::get(labels, INJECT_STATUS) == Some(INJECTED));
    let others = spec.init_containers.iter().flatten().filter(|_| !is_ours);
    let mut names = spec.containers.iter().chain(others).map(|container| &container.name);
    if let Some(name) = names.find(|name| [SIDECAR, REDIRECT].contains(&name.as_str())) {
        return Err(InjectionError::Container(name.clone()));
    }
    if has_volume && !pod::is_injected(pod) {
        return Err(InjectionError::Volume);
    }
    Ok(())
}

fn is_for_windows(spec: &PodSpec) -> bool {
    let selected = spec.node_selector.as_ref().and_then(|labels| labels.get(OS_LABEL));
    let os = spec.os.as_ref().map(|os| &os.name).or(selected);
    os.is_some_and(|os| os == "windows")
}

fn check_service(pairs: &Pairs, pod: &Pod) -> Result<(), InjectionError> {
    let services = annotations::list(pairs, ANNOTATION_SERVICE);
    if let Some(name) = services.iter().find(|name| !is_service_name(name)) {
        return Err(InjectionError::ServiceName((*name).to_owned()));
    }
    let ports = annotations::list(pairs, SERVICE_PORT);
    if ports.len() > MAX_PORTS {
        return Err(InjectionError::TooManyPorts(ports.len()));
    }
    for port in &ports {
        pod::resolve_port(pod, port)
            .ok_or_else(|| InjectionError::ServicePort((*port).to_owned()))?;
    }
    let may_be = pod::is_valid_service_list(&services) && ports.len() == services.len();
    if services.len() > 1 && !may_be {
        return Err(InjectionError::Services(services.join(",")));
    }
    let expected = "a port number or the name of a container port";
    let resolve = |port: &str| pod::resolve_port(pod, port);
    annotations::parse(pairs, SERVICE_DEFAULT_PORT, expected, resolve)?;
    Ok(())
}

fn check_meta(pairs: &Pairs) -> Result<(), InjectionError> {
    let meta = annotations::starting_with(pairs, SERVICE_META);
    if meta.len() > MAX_META {
        return Err(InjectionError::TooMuchMeta(meta.len()));
    }
    for (key, value) in meta {
        if RESERVED_META.contains(&key) {
            return Err(InjectionError::ReservedMeta(key.to_owned()));
        }
        let letters = |b: u8| b.is_ascii_alphanumeric() || b == b'-' || b == b'_';
        if key.len() > 128 || value.len() > 512 || !key.bytes().all(letters) {
            return Err(InjectionError::Meta(key.to_owned(), quote_start(value)));
        }
    }
    Ok(())
}

/// Checks the supported keys of `proxy-config-map`, because sidecars ignore an invalid value.
fn check_proxy_config(pairs: &Pairs, pod: &Pod) -> Result<(), String> {
    if pod::proxy_config(pod).is_none() {
        let text = annotations::get(pairs, PROXY_CONFIG).unwrap_or_default();
        return Err(format!("{} is not a JSON object", quote_start(text)));
    }
    for (key, value) in pod::proxy_settings(pod) {
        check_proxy_setting(&key, &value)
            .map_err(|it| it.trim_start_matches("Config.").to_owned())?;
        let is_number = match &value {
            Value::String(text) => text.parse::<u32>().is_ok(),
            value => value.as_f64().is_some_and(|it| (0.0..=f64::from(u32::MAX)).contains(&it)),
        };
        if !(key.starts_with("tracing_") || is_number || value.is_null()) {
            return Err(format!("{key} must be a whole number, not {value}"));
        }
    }
    Ok(())
}

/// Quotes the start of a value that may be too long for an error message.
fn quote_start(value: &str) -> String {
    let start = prefix(value, MAX_QUOTED_BYTES);
    format!("{start:?}{}", if start.len() < value.len() { "..." } else { "" })
}

fn check_upstreams(pairs: &Pairs, pod: &Pod) -> Result<Vec<Upstream>, InjectionError> {
    let text = annotations::get(pairs, ANNOTATION_UPSTREAMS).unwrap_or_default();
    let ports = if pod::is_injected(pod) {
        // Use the port names that were recorded for the sidecar at admission.
        annotations::get(pairs, ANNOTATION_PORTS).unwrap_or_default().to_owned()
    } else {
        pod::port_names(pod)
    };
    let upstreams = upstream::parse_in_pod(text, &ports)?;
    let spec = pod.spec.as_ref();
    let containers = spec
        .map_or(0, |spec| spec.containers.len() + spec.init_containers.iter().flatten().count());
    if upstreams.len() * containers > MAX_CONTAINER_UPSTREAMS {
        return Err(InjectionError::TooManyVariables(upstreams.len(), containers));
    }
    // An upstream that refers to a container port by name binds that port on purpose.
    for upstream in upstreams.iter().filter(|upstream| upstream.bind_port_name.is_none()) {
        let mut taken = pod::ports(pod);
        if let Some((container, _)) = taken.find(|(_, taken)| *taken == upstream.bind_port) {
            let container = container.to_owned();
            let (upstream, bind) = (upstream.to_string(), upstream.bind());
            return Err(InjectionError::ContainerPort { upstream, bind, container });
        }
    }
    Ok(upstreams)
}

/// Checks that neither a container nor an upstream uses the sidecar's `port`. `remedy` is appended
/// to the error message.
pub(super) fn check_port(
    pod: &Pod,
    upstreams: &[Upstream],
    port: u16,
    remedy: &'static str,
) -> Result<(), InjectionError> {
    if let Some((container, _)) = pod::ports(pod).find(|(_, taken)| *taken == port) {
        return Err(InjectionError::PortTaken { container: container.to_owned(), port, remedy });
    }
    match upstreams.iter().find(|upstream| upstream.bind_port == port) {
        Some(upstream) => {
            let (upstream, bind) = (upstream.to_string(), upstream.bind());
            Err(InjectionError::SidecarPort { upstream, bind })
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
