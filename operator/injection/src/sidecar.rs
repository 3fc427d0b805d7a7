//! Builds the sidecar container from the chart's settings and the pod's annotations.
//!
//! Environment variables are set only if they differ from the sidecar's built-in pod defaults,
//! which keeps the pod spec small.
//!
//! INVARIANT: injection never makes a valid pod invalid, whichever annotations the user sets.

mod own_probes;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::ResourceExt as _;
use lictor_api::{
    contract::{
        ANNOTATION_SERVICE, ANNOTATION_SERVICES, ENV_DRAIN, ENV_DRAIN_LISTENERS,
        ENV_GRACEFUL_SHUTDOWN_PATH, ENV_GRACEFUL_STARTUP_PATH, ENV_HIDE_CALLER_ADDRESS,
        ENV_HOOK_SOURCES, ENV_IGNORE_CONSUL_ANNOTATIONS, ENV_LIFECYCLE, ENV_LOG_JSON,
        ENV_LOG_LEVEL, ENV_METRICS, ENV_METRICS_MERGE, ENV_METRICS_PATH, ENV_NODE_IP, ENV_POD_UID,
        ENV_POST_QUANTUM, ENV_PROBE_WAIT, ENV_READY, ENV_SERVER_NAME, ENV_SERVERS, ENV_THREADS,
        LICTOR_PREFIX, PLAINTEXT_PORT, POD_FILES, POD_STATE, REDIRECTED_PORT, REDIRECTING_USER,
    },
    pod_relay::HookSource,
    proxy_config::Place,
    upstream::Upstream,
};
use lictor_operator_base::{
    annotations::{self, InvalidValue, Pairs, parse_path},
    config::{self, Config},
    contract::{
        ENABLED, FIXED_PORTS, READY_PORT, SIDECAR, SIDECAR_IMAGE_UID, STATE_VOLUME,
        TRANSPARENT_PROXY, TRANSPARENT_STATUS, VOLUME,
    },
    pod,
};
use serde_json::{Value, json};

use self::own_probes::{probe_wait_seconds, sidecar_probes};
use crate::{
    limits::{self, Constraint},
    probes::{self, MAX_RELAYS, RelaySettings},
    prometheus, resources,
    scraping::{self, ScrapeDecision, Status},
    sysctl,
    transparent::{self, Redirect},
    validate::{InjectionError, check_port},
};

/// The unspecified address, for both IPv4 and IPv6.
const UNSPECIFIED_ADDRESS: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
/// Maximum value of an annotation that gives a duration in seconds. Values above one day are
/// rejected as mistakes.
const MAX_SECONDS: u32 = 86_400;
const CALLER_ADDRESS_ANNOTATION: &str = "transparent-proxy-caller-address";
const HOOK_SOURCES_ANNOTATION: &str = "hook-sources";
const GRACE_PERIOD_ANNOTATION: &str = "sidecar-proxy-lifecycle-shutdown-grace-period-seconds";

/// Inputs to injection other than the pod and the chart's settings.
#[derive(Debug, Clone, Copy, Default)]
pub struct AdmissionContext<'a> {
    /// Comma-separated server addresses for the sidecar.
    pub servers: &'a str,
    /// The namespace's `transparent-proxy` label, if set.
    pub is_transparent: Option<bool>,
    /// The namespace's Pod Security level, if it forbids a container with `NET_ADMIN`.
    pub restrictive_pod_security: Option<&'a str>,
    /// The rules of the namespace's LimitRanges and ResourceQuotas.
    pub constraints: &'a [Constraint],
    /// A random text that authorizes kubelet's calls of the pod's hooks.
    pub hook_token: &'a str,
}

/// Everything that injection adds to a pod.
#[derive(Debug)]
pub struct Sidecar {
    pub(crate) container: Value,
    /// The redirect container of a transparent proxy pod.
    pub(crate) redirect: Option<Redirect>,
    /// Annotations to add, with full keys.
    pub(crate) annotations: Vec<(String, String)>,
    /// Set if the application's probes and hooks go through the sidecar ([`probes`]).
    pub(crate) relays: Option<RelaySettings>,
    /// The handling of the pod's `prometheus.io/` annotations. `None` unless the transparent proxy
    /// blocks the port that Prometheus scrapes.
    pub(crate) scrape: Option<ScrapeDecision>,
    /// The value of the sysctl that lets the sidecar listen below port 1024 ([`sysctl`]).
    pub(crate) unprivileged_port_start: Option<u16>,
    /// Warnings for the user who creates the pod.
    pub(crate) warnings: Vec<String>,
}

impl Sidecar {
    /// Returns warnings if `count` copies of `pod` fit `constraints` only without this sidecar.
    pub fn room_warnings(&self, pod: &Pod, count: u32, constraints: &[Constraint]) -> Vec<String> {
        let spec = pod.spec.as_ref().filter(|spec| spec.resources.is_none());
        let resources = &self.container["resources"];
        let redirect = self
            .redirect
            .as_ref()
            .map_or(&Value::Null, |redirect| &redirect.container()["resources"]);
        spec.map(|spec| limits::room_warnings(spec, resources, redirect, count, constraints))
            .unwrap_or_default()
    }
}

/// Builds the sidecar for `pod`. Fails on the first invalid annotation or port conflict.
pub fn sidecar(
    pod: &Pod,
    upstreams: &[Upstream],
    config: &Config,
    context: AdmissionContext<'_>,
) -> Result<Sidecar, InjectionError> {
    let pairs = pod.annotations();
    let boolean = |name| annotations::boolean(pairs, name);
    let mut settings = effective_settings(pod, &config.sidecar, context)?;
    let scrape = configure_metrics_merging(pod, &mut settings)?;
    let transparent = &settings.transparent_proxy;
    let overwrites = boolean("transparent-proxy-overwrite-probes")?;
    let takes_probes = boolean("probe-localhost")? == Some(true)
        || overwrites.unwrap_or(transparent.enabled && transparent.overwrite_probes);
    check_ports(pod, upstreams, &settings)?;
    let relays =
        takes_probes.then(|| relay_settings(pod, upstreams, &settings, context)).transpose()?;
    let has_http_probes = boolean("use-proxy-health-check")? == Some(true);
    if has_http_probes {
        check_port(pod, upstreams, READY_PORT, " for use-proxy-health-check")?;
    }
    let ports = upstreams.iter().map(|upstream| upstream.bind_port);
    let ports = ports.chain([settings.metrics.port, settings.lifecycle.graceful_port]);
    let unprivileged_port_start = sysctl::unprivileged_port_start(pod, ports)?;

    let merged = if settings.metrics.merging {
        prometheus::application_metrics_endpoint(pod, &settings.metrics)?
    } else {
        None
    };
    let (mut annotations, mut warnings) =
        prometheus::scrape_annotations(pod, &settings.metrics, merged.as_ref());
    annotations.extend(services_annotation(pairs));
    warnings.extend(setting_warnings(pod, upstreams, &settings));
    warnings.extend(check_hook_sources(pod, &settings, takes_probes)?);

    let probe_wait = probe_wait_seconds(pairs, &settings, has_http_probes);
    let mut env = Vec::from_iter(probe_wait.map(|seconds| (ENV_PROBE_WAIT, seconds.to_string())));
    env.extend(merged.map(|(port, path)| {
        (ENV_METRICS_MERGE, format!("http://{}:{port}{path}", Ipv4Addr::LOCALHOST))
    }));
    if has_http_probes {
        env.push(ready_variable());
    }
    if transparent.enabled && !transparent.caller_address {
        env.push((ENV_HIDE_CALLER_ADDRESS, "true".to_owned()));
    }
    env.extend(hook_sources_variable(&settings));
    let spec = pod.spec.as_ref();
    let mut container = json!({
        "name": SIDECAR,
        "image": settings.image,
        "restartPolicy": "Always",
        "env": container_env(context.servers, &settings, config, env),
        "ports": prometheus::ports(&settings.metrics),
        "volumeMounts": volume_mounts(),
        "resources": fitted_resources(pod, &settings, context)?,
        "securityContext": security_context(settings.run_as_user, spec),
    });
    for (field, probe) in sidecar_probes(pairs, &settings, has_http_probes, probe_wait)? {
        container[field] = probe;
    }
    if !settings.image_pull_policy.is_empty() {
        container["imagePullPolicy"] = settings.image_pull_policy.as_str().into();
    }
    let mut redirect = None;
    if transparent.enabled {
        let open = open_ports(pod, &settings).chain(has_http_probes.then_some(READY_PORT));
        redirect = Some(Redirect::new(pod, &container, open, transparent.cni)?);
        let status = |prefix: &&str| (format!("{prefix}{TRANSPARENT_STATUS}"), ENABLED.to_owned());
        annotations.extend(config.inject.prefixes().iter().map(status));
    }
    Ok(Sidecar {
        container,
        redirect,
        annotations,
        relays,
        scrape,
        unprivileged_port_start,
        warnings,
    })
}

/// Returns the sidecar's `resources`. Pod-level resources satisfy a namespace's rules by themselves.
fn fitted_resources(
    pod: &Pod,
    settings: &config::Sidecar,
    context: AdmissionContext<'_>,
) -> Result<Value, InjectionError> {
    let (pairs, spec) = (pod.annotations(), pod.spec.as_ref());
    let mut resources = resources::resources(pairs, &settings.resources, spec)?;
    if spec.is_none_or(|spec| spec.resources.is_none()) {
        limits::fit(&mut resources, pairs, context.constraints)?;
    }
    Ok(resources)
}

/// Enables metrics merging in `settings` if the transparent proxy blocks the port that Prometheus
/// scrapes. If merging is impossible, disables sidecar metrics so that the pod keeps its
/// `prometheus.io/` annotations.
fn configure_metrics_merging(
    pod: &Pod,
    settings: &mut config::Sidecar,
) -> Result<Option<ScrapeDecision>, InvalidValue> {
    if !settings.transparent_proxy.enabled {
        return Ok(None);
    }
    let metrics = &mut settings.metrics;
    let scrape = scraping::decide_metrics_merging(pod, metrics)?;
    match scrape.map(|scrape| scrape.status) {
        Some(Status::Merged) => (metrics.enabled, metrics.merging) = (true, true),
        // Keep the pod's annotations, because they work once the user opens the port.
        Some(_) => metrics.enabled = false,
        None => {}
    }
    Ok(scrape)
}

/// Returns the `sidecar-services` annotation of a multi-service pod. Also overwrites a stale value
/// in a manifest that was copied from another pod.
fn services_annotation(pairs: &Pairs) -> Option<(String, String)> {
    let services = annotations::list(pairs, ANNOTATION_SERVICE);
    let is_needed = services.len() > 1 || annotations::get(pairs, ANNOTATION_SERVICES).is_some();
    is_needed.then(|| (format!("{LICTOR_PREFIX}{ANNOTATION_SERVICES}"), services.join(",")))
}

// === settings ===

/// Returns the chart's settings, overridden by the namespace and the pod.
fn effective_settings(
    pod: &Pod,
    chart: &config::Sidecar,
    context: AdmissionContext<'_>,
) -> Result<config::Sidecar, InjectionError> {
    let pairs = pod.annotations();
    let mut settings = apply_annotations(pairs, chart)?;
    let wanted = annotations::boolean(pairs, TRANSPARENT_PROXY)?;
    let is_transparent = &mut settings.transparent_proxy.enabled;
    override_setting(is_transparent, wanted.or(context.is_transparent));
    if *is_transparent {
        if let Some(level) =
            context.restrictive_pod_security.filter(|_| !chart.transparent_proxy.cni)
        {
            return Err(InjectionError::PodSecurity(level.to_owned()));
        }
        settings.run_as_user = Some(REDIRECTING_USER);
    }
    Ok(settings)
}

fn relay_settings(
    pod: &Pod,
    upstreams: &[Upstream],
    sidecar: &config::Sidecar,
    context: AdmissionContext<'_>,
) -> Result<RelaySettings, InjectionError> {
    let count = probes::count(pod);
    if count > MAX_RELAYS {
        return Err(InjectionError::TooManyProbes(count));
    }
    let mut reserved_ports =
        transparent::excluded_inbound_ports(pod.annotations()).unwrap_or_default();
    reserved_ports.extend(pod::ports(pod).map(|(_, port)| port));
    reserved_ports.extend(pod::service_ports(pod, None).iter().map(|port| port.port));
    reserved_ports.extend(upstreams.iter().map(|upstream| upstream.bind_port));
    reserved_ports.extend([READY_PORT, sidecar.metrics.port, sidecar.lifecycle.graceful_port]);
    Ok(RelaySettings { reserved_ports, hook_token: context.hook_token.to_owned() })
}

/// Returns the chart's settings, overridden by the pod's annotations.
fn apply_annotations(
    pairs: &Pairs,
    chart: &config::Sidecar,
) -> Result<config::Sidecar, InvalidValue> {
    let mut sidecar = chart.clone();
    let boolean = |name| annotations::boolean(pairs, name);
    let seconds = |name| annotations::parse(pairs, name, "a number of seconds", seconds);
    let port = |name| annotations::parse(pairs, name, "a free port number", port);
    let path = |name| annotations::parse(pairs, name, "a path that begins with /", parse_path);

    let shows_callers = boolean(CALLER_ADDRESS_ANNOTATION)?;
    override_setting(&mut sidecar.transparent_proxy.caller_address, shows_callers);
    annotations::check_spelling(pairs, HOOK_SOURCES_ANNOTATION)?;
    let expected = "a list of \"node\" and networks such as 10.0.0.0/8";
    let sources = annotations::parse(pairs, HOOK_SOURCES_ANNOTATION, expected, |text| {
        text.split(',').map(|item| item.trim().parse().ok()).collect()
    })?;
    override_setting(&mut sidecar.hook_sources, sources);

    let metrics = &mut sidecar.metrics;
    override_setting(&mut metrics.enabled, boolean("enable-metrics")?);
    override_setting(&mut metrics.port, port("prometheus-scrape-port")?);
    override_setting(&mut metrics.path, path("prometheus-scrape-path")?);
    override_setting(&mut metrics.merging, boolean("enable-metrics-merging")?);

    let lifecycle = &mut sidecar.lifecycle;
    let drains = boolean("enable-sidecar-proxy-lifecycle-shutdown-drain-listeners")?;
    override_setting(&mut lifecycle.drain_listeners, drains);
    override_setting(
        &mut lifecycle.shutdown_grace_period_seconds,
        seconds(GRACE_PERIOD_ANNOTATION)?,
    );
    if boolean("enable-sidecar-proxy-lifecycle")? == Some(false) {
        lifecycle.shutdown_grace_period_seconds = 0;
    }
    override_setting(&mut lifecycle.graceful_port, port("sidecar-proxy-lifecycle-graceful-port")?);
    let shutdown = path("sidecar-proxy-lifecycle-graceful-shutdown-path")?;
    override_setting(&mut lifecycle.graceful_shutdown_path, shutdown);
    let startup = path("sidecar-proxy-lifecycle-graceful-startup-path")?;
    override_setting(&mut lifecycle.graceful_startup_path, startup);

    override_setting(
        &mut sidecar.startup_failure_seconds,
        seconds("sidecar-proxy-startup-failure-seconds")?,
    );
    override_setting(
        &mut sidecar.liveness_failure_seconds,
        seconds("sidecar-proxy-liveness-failure-seconds")?,
    );
    let threads = |text: &str| text.parse::<u8>().ok().filter(|threads| *threads <= 64);
    let threads = annotations::parse(
        pairs,
        "consul-envoy-proxy-concurrency",
        "a number of threads from 0 to 64",
        threads,
    );
    override_setting(&mut sidecar.concurrency, threads?);
    Ok(sidecar)
}

fn override_setting<T>(setting: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *setting = value;
    }
}

/// Parses a number of seconds, up to `MAX_SECONDS`.
fn seconds(text: &str) -> Option<u32> {
    text.parse::<u32>().ok().filter(|seconds| *seconds <= MAX_SECONDS)
}

/// Parses a port number. Rejects 0 and the sidecar's fixed ports.
fn port(text: &str) -> Option<u16> {
    text.parse::<u16>().ok().filter(|port| *port > 0 && !FIXED_PORTS.contains(port))
}

fn check_ports(
    pod: &Pod,
    upstreams: &[Upstream],
    sidecar: &config::Sidecar,
) -> Result<(), InjectionError> {
    let (metrics, lifecycle) = (sidecar.metrics.port, sidecar.lifecycle.graceful_port);
    let redirected: &[u16] =
        if sidecar.transparent_proxy.enabled { &[REDIRECTED_PORT, PLAINTEXT_PORT] } else { &[] };
    let is_own =
        |port: &u16| redirected.contains(port) || pod::public_ports(pod).any(|own| own == *port);
    let taken = [metrics, lifecycle].into_iter().find(is_own);
    if let Some(port) = taken.or((metrics == lifecycle).then_some(metrics)) {
        return Err(InjectionError::PortTaken { container: SIDECAR.to_owned(), port, remedy: "" });
    }
    check_port(pod, upstreams, metrics, "; set prometheus-scrape-port to change it")?;
    let remedy = "; set sidecar-proxy-lifecycle-graceful-port to change it";
    check_port(pod, upstreams, lifecycle, remedy)?;
    let check = |port: &u16| check_port(pod, upstreams, *port, " for redirected connections");
    redirected.iter().try_for_each(check)
}

/// Returns the sidecar's ports that must be reachable from outside the pod.
fn open_ports(pod: &Pod, sidecar: &config::Sidecar) -> impl Iterator<Item = u16> {
    let metrics = (!sidecar.metrics.address.is_loopback()).then_some(sidecar.metrics.port);
    pod::public_ports(pod).chain(metrics)
}

// === the container ===

/// Returns the environment variables for settings that differ from the sidecar's defaults.
fn non_default_variables(sidecar: &config::Sidecar) -> Vec<(&'static str, String)> {
    let values = |sidecar: &config::Sidecar| {
        let config::Sidecar { metrics, lifecycle, .. } = sidecar;
        let shown =
            if metrics.address.is_unspecified() { UNSPECIFIED_ADDRESS } else { metrics.address };
        [
            (ENV_METRICS, SocketAddr::new(shown, metrics.port).to_string()),
            (ENV_METRICS_PATH, metrics.path.clone()),
            (ENV_DRAIN, format!("{}s", lifecycle.shutdown_grace_period_seconds)),
            (ENV_DRAIN_LISTENERS, lifecycle.drain_listeners.to_string()),
            (ENV_LIFECYCLE, format!("{}:{}", Ipv4Addr::LOCALHOST, lifecycle.graceful_port)),
            (ENV_GRACEFUL_SHUTDOWN_PATH, lifecycle.graceful_shutdown_path.clone()),
            (ENV_GRACEFUL_STARTUP_PATH, lifecycle.graceful_startup_path.clone()),
            (ENV_THREADS, sidecar.concurrency.to_string()),
            (ENV_POST_QUANTUM, sidecar.post_quantum.to_string()),
            (ENV_LOG_LEVEL, sidecar.log_level.clone()),
            (ENV_LOG_JSON, sidecar.log_json.to_string()),
        ]
    };
    let plain = values(&config::Sidecar::default());
    let values = values(sidecar).into_iter().zip(plain);
    values.filter(|(value, plain)| value != plain).map(|(value, _)| value).collect()
}

/// Only a relay can restrict a hook. The annotation is refused without one. The chart's value gets
/// a warning, because it must not stop the pods of every team.
fn check_hook_sources(
    pod: &Pod,
    sidecar: &config::Sidecar,
    has_relays: bool,
) -> Result<Option<String>, InjectionError> {
    if has_relays || sidecar.hook_sources.is_empty() || !probes::has_http_hooks(pod) {
        return Ok(None);
    }
    if annotations::get(pod.annotations(), HOOK_SOURCES_ANNOTATION).is_some() {
        return Err(InjectionError::UnrelayedHooks(HOOK_SOURCES_ANNOTATION));
    }
    Ok(Some(InjectionError::UnrelayedHooks("connectInject.hookSources").to_string()))
}

fn hook_sources_variable(sidecar: &config::Sidecar) -> Option<(&'static str, String)> {
    let sources = Vec::from_iter(sidecar.hook_sources.iter().map(HookSource::to_string));
    (!sources.is_empty()).then(|| (ENV_HOOK_SOURCES, sources.join(",")))
}

/// Returns the variable that enables the endpoint of [`ready_action`].
pub(super) fn ready_variable() -> (&'static str, String) {
    (ENV_READY, SocketAddr::new(UNSPECIFIED_ADDRESS, READY_PORT).to_string())
}

/// Returns the `httpGet` action of a probe.
pub(super) fn ready_action() -> Value {
    json!({"path": "/ready", "port": READY_PORT})
}

pub(super) fn volume_mounts() -> Value {
    json!([
        {"name": VOLUME, "mountPath": POD_FILES, "readOnly": true},
        {"name": STATE_VOLUME, "mountPath": POD_STATE},
    ])
}

/// Returns the container's complete `env` list.
pub(super) fn container_env(
    servers: &str,
    settings: &config::Sidecar,
    config: &Config,
    mut more: Vec<(&'static str, String)>,
) -> Value {
    if config.inject.ignore_consul_annotations {
        more.push((ENV_IGNORE_CONSUL_ANNOTATIONS, "true".to_owned()));
    }
    let of_pod = [
        ("POD_NAME", "metadata.name"),
        ("POD_NAMESPACE", "metadata.namespace"),
        (ENV_POD_UID, "metadata.uid"),
        ("POD_IP", "status.podIP"),
        ("NODE_NAME", "spec.nodeName"),
    ];
    let needs_node = more.iter().any(|(name, _)| *name == ENV_HOOK_SOURCES);
    let of_pod = of_pod
        .into_iter()
        .chain(needs_node.then_some((ENV_NODE_IP, "status.hostIP")))
        .map(|(name, path)| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}}));
    let servers =
        [(ENV_SERVERS, servers.to_owned()), (ENV_SERVER_NAME, config.servers.name.clone())];
    let given = servers.into_iter().chain(non_default_variables(settings)).chain(more);
    of_pod.chain(given.map(|(name, value)| json!({"name": name, "value": value}))).collect()
}

/// Returns a security context that meets the "restricted" Pod Security Standard.
///
/// If the chart sets no user, the cluster (as on OpenShift) or the image chooses one. If the pod
/// runs as root, the image's user is set explicitly, because the sidecar must not inherit root.
pub(super) fn security_context(user: Option<u32>, spec: Option<&PodSpec>) -> Value {
    let pod = spec.and_then(|spec| spec.security_context.as_ref());
    let inherits_root = pod.is_some_and(|context| context.run_as_user == Some(0));
    let mut context = json!({
        "runAsNonRoot": true,
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    if let Some(user) = user.or(inherits_root.then_some(SIDECAR_IMAGE_UID)) {
        context["runAsUser"] = user.into();
        context["runAsGroup"] = user.into();
    }
    context
}

/// Returns warnings about settings that will not have the intended effect.
fn setting_warnings(pod: &Pod, upstreams: &[Upstream], sidecar: &config::Sidecar) -> Vec<String> {
    let mut setting_warnings = Vec::new();
    for upstream in upstreams {
        if upstream.destination_port.is_some() {
            setting_warnings.push(format!(
                "upstream {upstream} connects to the service's default port: to reach another \
                 port, register it as a separate service, for example with {ANNOTATION_SERVICE}: \
                 \"web,web-admin\" on its pods"
            ));
        }
    }
    if !sidecar.transparent_proxy.enabled {
        setting_warnings.extend(transparent::unused_exclusions(pod.annotations()));
        if annotations::get(pod.annotations(), CALLER_ADDRESS_ANNOTATION).is_some() {
            setting_warnings.push(format!(
                "{CALLER_ADDRESS_ANNOTATION} has no effect without transparent-proxy"
            ));
        }
    }
    if pod.spec.as_ref().is_some_and(|spec| spec.resources.is_some()) {
        let requests = ["sidecar-proxy-cpu-request", "sidecar-proxy-memory-request"].into_iter();
        let given = requests.filter(|name| annotations::get(pod.annotations(), name).is_some());
        setting_warnings.extend(given.map(|name| {
            format!("{name} has no effect: the sidecar shares the pod-level resource requests")
        }));
    }
    let config = pod::proxy_config(pod).unwrap_or_default();
    for key in config.keys().filter(|key| !Place::Pod.applies(key)) {
        setting_warnings.push(format!("proxy-config-map: {key:?} has no effect here"));
    }
    let grace = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds);
    let (grace, wanted) = (grace.unwrap_or(30), sidecar.lifecycle.shutdown_grace_period_seconds);
    if annotations::get(pod.annotations(), GRACE_PERIOD_ANNOTATION).is_some()
        && i64::from(wanted) > grace
    {
        setting_warnings.push(format!(
            "{GRACE_PERIOD_ANNOTATION}: exceeds the pod's terminationGracePeriodSeconds of \
             {grace} seconds"
        ));
    }
    setting_warnings
}

#[cfg(test)]
mod tests;
