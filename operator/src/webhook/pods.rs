//! Admission of pods.
//!
//! INVARIANT: a pod that should have a sidecar gets one or is denied. The only exception is a pod
//! that can never have a sidecar and did not ask for one.

use k8s_openapi::api::core::v1::Pod;
use kube::{
    api::DynamicObject,
    core::admission::{AdmissionRequest, AdmissionResponse},
};
use lictor_api::{
    contract::{GRPC_TLS_PORT, LICTOR_PREFIX},
    names::join_host_port,
};
use lictor_injection::{
    intentions::Intentions,
    limits::Constraint,
    mutate,
    namespace::NamespaceLabels,
    sidecar::{AdmissionContext, Sidecar, sidecar},
    validate::{Injection, InjectionError, Verdict, validate},
};
use lictor_operator_base::{annotations, config::Config, contract::INJECT};
use serde::Deserialize as _;
use serde_json::Value;

/// Limit on the JSON objects in a pod's `spec` and `status`. Large pods have hundreds. This limits
/// memory use, because an empty object can take 7 KiB as a Kubernetes struct.
pub(super) const MAX_OBJECTS: usize = 5_000;

/// Injects the pods of one namespace.
pub(super) struct Injector<'a> {
    pub(super) config: &'a Config,
    pub(super) namespace: &'a str,
    /// `None` if the namespace is new, or does not match the chart's selector.
    pub(super) labels: Option<NamespaceLabels>,
    /// The cluster IP of the servers' Service.
    pub(super) server_ip: Option<String>,
    pub(super) intentions: &'a Intentions,
    /// The rules of the namespace's LimitRanges and ResourceQuotas.
    pub(super) constraints: Vec<Constraint>,
}

impl Injector<'_> {
    /// Converts a pod or a pod template to its struct.
    pub(super) fn decode(&self, pod: &Value) -> Result<Pod, String> {
        if objects(&pod["spec"]) + objects(&pod["status"]) > MAX_OBJECTS {
            return Err(format!("the pod has more than {MAX_OBJECTS} JSON objects"));
        }
        let mut typed = Pod::deserialize(pod).map_err(|error| format!("pod: {error}"))?;
        if self.config.inject.ignore_consul_annotations {
            typed.metadata.annotations.iter_mut().for_each(annotations::remove_consul_keys);
        }
        Ok(typed)
    }

    /// Validates a pod and builds its sidecar. Returns `None` if the pod should have none.
    pub(super) fn plan(
        &self,
        pod: &Pod,
        is_default: bool,
    ) -> Result<Option<(Injection, Sidecar)>, InjectionError> {
        let Verdict::Inject(injection) = validate(pod, is_default)? else { return Ok(None) };
        let unknown = NamespaceLabels::default();
        let labels = self.labels.as_ref().unwrap_or(&unknown);
        if is_default {
            labels.injects()?;
        }
        let context = AdmissionContext {
            servers: &self.server_addresses(pod),
            is_transparent: labels.is_transparent()?,
            restrictive_pod_security: labels.restrictive_pod_security(),
            constraints: &self.constraints,
            hook_token: &format!("{:032x}", rand::random::<u128>()),
        };
        let sidecar = sidecar(pod, &injection.upstreams, self.config, context)?;
        Ok(Some((injection, sidecar)))
    }

    /// Returns the server addresses for a pod's sidecar. A pod that does not use cluster DNS also
    /// gets the Service's cluster IP.
    fn server_addresses(&self, pod: &Pod) -> String {
        let names = &self.config.servers.grpc;
        let policy = pod.spec.as_ref().and_then(|spec| spec.dns_policy.as_deref());
        match self.server_ip.as_ref().filter(|_| matches!(policy, Some("None" | "Default"))) {
            Some(address) => format!("{},{names}", join_host_port(address, GRPC_TLS_PORT)),
            None => names.clone(),
        }
    }
}

/// Returns the response for a pod, and its result for the metrics. `is_default` is true if the pod
/// did not opt in by annotation.
pub(super) fn admit(
    request: &AdmissionRequest<DynamicObject>,
    pod: &Value,
    injector: &Injector<'_>,
    is_default: bool,
) -> (AdmissionResponse, &'static str) {
    let mut response = AdmissionResponse::from(request);
    let typed = match injector.decode(pod) {
        Ok(typed) => typed,
        Err(reason) => return deny(response, &reason),
    };
    let Injector { config, namespace, intentions, .. } = *injector;
    let (Injection { upstreams, mut warnings }, sidecar) = match injector.plan(&typed, is_default) {
        Ok(Some(planned)) => planned,
        Ok(None) => return (response, "skipped"),
        Err(error) if is_default && error.is_unsupported_pod() => {
            response.warnings = Some(vec![format!("lictor: no sidecar: {error}")]);
            return (response, "skipped");
        }
        Err(error) => {
            let name = typed.metadata.name.as_ref().or(typed.metadata.generate_name.as_ref());
            let pod = name.map_or("", String::as_str);
            tracing::info!(namespace, pod, refusal = %error, is_default, "pod rejected");
            return deny(response, &describe_rejection(&error, is_default));
        }
    };
    warnings.extend(intentions.warnings(&typed, namespace, &upstreams, &config.inject));
    let (injected, others) = mutate::mutate(pod, &upstreams, sidecar, config);
    warnings.extend(others);
    let patch = mutate::patch(pod, &injected);
    if patch.is_empty() {
        return (response, "unchanged");
    }
    response.warnings = Some(warnings).filter(|warnings| !warnings.is_empty());
    match response.with_patch(patch) {
        Ok(response) => (response, "injected"),
        Err(error) => (AdmissionResponse::invalid(error), "malformed"),
    }
}

/// Returns the reason for rejecting a pod, with the fix.
pub(super) fn describe_rejection(error: &InjectionError, is_default: bool) -> String {
    match error.valid_example() {
        Some(example) => format!("{error}; a valid example is {example}"),
        None if is_default && !matches!(error, InjectionError::Value(_)) => format!(
            "{error}; to run the pod outside the mesh, annotate it with {LICTOR_PREFIX}{INJECT}: \
             \"false\""
        ),
        None => error.to_string(),
    }
}

fn deny(response: AdmissionResponse, reason: &str) -> (AdmissionResponse, &'static str) {
    let mut response = response.deny(format!("lictor: {reason}"));
    response.result.code = 400;
    "BadRequest".clone_into(&mut response.result.reason);
    (response, "refused")
}

/// Counts the JSON objects in a value, recursively.
fn objects(value: &Value) -> usize {
    match value {
        Value::Object(fields) => 1 + fields.values().map(objects).sum::<usize>(),
        Value::Array(items) => items.iter().map(objects).sum(),
        _ => 0,
    }
}
