//! Warns the user of `kubectl apply` about the pods of a workload. A controller creates those pods,
//! so the user would otherwise see errors only in an Event, and warnings not at all.
//!
//! The workload itself is always admitted.

use kube::{
    ResourceExt as _,
    api::DynamicObject,
    core::admission::{AdmissionRequest, AdmissionResponse},
};
use lictor_api::contract::LICTOR_PREFIX;
use lictor_injection::mutate::mutate;
use lictor_operator_base::{
    annotations,
    contract::{INJECT, TRANSPARENT_PROXY},
};
use serde_json::Value;

use super::pods::{Injector, describe_rejection};

/// Returns the pod template of the reviewed object, if it is a workload.
pub(super) fn pod_template(request: &AdmissionRequest<DynamicObject>) -> Option<&Value> {
    let object = &request.object.as_ref()?.data;
    object.pointer("/spec/template").or_else(|| object.pointer("/spec/jobTemplate/spec/template"))
}

pub(super) fn admit(
    request: &AdmissionRequest<DynamicObject>,
    template: &Value,
    injector: &Injector<'_>,
) -> AdmissionResponse {
    let mut response = AdmissionResponse::from(request);
    let (kind, name) = (&request.kind.kind, &request.name);
    let warnings = template_warnings(template, new_pods(request), injector);
    let named = warnings.iter().map(|text| format!("lictor: {kind} {name}: {text}"));
    response.warnings = (!warnings.is_empty()).then(|| named.collect());
    response
}

/// Returns how many pods the workload starts at once. An update replaces them gradually.
fn new_pods(request: &AdmissionRequest<DynamicObject>) -> u32 {
    let created = request.object.as_ref().filter(|_| request.old_object.is_none());
    let replicas = created.and_then(|object| object.data["spec"]["replicas"].as_u64());
    replicas.and_then(|count| count.try_into().ok()).unwrap_or(1)
}

fn template_warnings(template: &Value, count: u32, injector: &Injector<'_>) -> Vec<String> {
    let (Some(labels), Ok(pod)) = (&injector.labels, injector.decode(template)) else {
        return Vec::new();
    };
    let is_default = annotations::get(pod.annotations(), INJECT).is_none();
    if is_default && !labels.injects_by_default(injector.config) {
        let own = annotations::boolean(pod.annotations(), TRANSPARENT_PROXY).ok().flatten();
        let is_transparent = own.or_else(|| labels.is_transparent().ok().flatten());
        let warning = format!(
            "its pods get no sidecar: {TRANSPARENT_PROXY} has no effect without \
             {LICTOR_PREFIX}{INJECT} on the namespace or the pod template"
        );
        // A misspelled injection annotation would otherwise leave the pods open without a word.
        let mut own = pod.annotations().clone();
        own.retain(|key, _| key.starts_with(LICTOR_PREFIX));
        let mut warnings = annotations::table::ignored_annotation_warnings(&own);
        warnings.extend((is_transparent == Some(true)).then_some(warning));
        if annotations::get(pod.labels(), INJECT) == Some("true") {
            warnings.push(format!(
                "its pods get no sidecar: {LICTOR_PREFIX}{INJECT} must be an annotation of the pod \
                 template, not a label"
            ));
        }
        return warnings;
    }
    match injector.plan(&pod, is_default) {
        Ok(None) => Vec::new(),
        Ok(Some((injection, sidecar))) => {
            let room = sidecar.room_warnings(&pod, count, &injector.constraints);
            let (_, others) = mutate(template, &injection.upstreams, sidecar, injector.config);
            [room, injection.warnings, others].concat()
        }
        Err(error) if is_default && error.is_unsupported_pod() => {
            vec![format!("its pods get no sidecar: {error}")]
        }
        Err(error) => {
            vec![format!("its pods will be rejected: {}", describe_rejection(&error, is_default))]
        }
    }
}
