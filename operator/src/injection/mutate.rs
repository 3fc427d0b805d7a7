//! Computes the patch that injects the sidecar into a pod.
//!
//! [`mutate`] is idempotent. The sidecar is a native sidecar and always `initContainers[0]`, so the
//! pod's own init containers can already reach their upstreams. If another webhook moves the
//! sidecar or removes its restart policy, a later call repairs it. In transparent proxy pods, the
//! redirect container comes second.
//!
//! The pod is edited as JSON, so that fields unknown to this build are preserved.

use std::collections::BTreeSet;

use json_patch::{AddOperation, Patch, PatchOperation, jsonptr::PointerBuf};
use lictor_api::{
    contract::{
        ANNOTATION_PORTS, ANNOTATIONS_FILE, ENV_EXPOSE, LICTOR_PREFIX, OPERATOR, ROOTS_CONFIG_MAP,
        ROOTS_KEY, TOKEN_FILE,
    },
    pod_rules::RULES_ANNOTATION,
    upstream::Upstream,
};
use serde_json::{Map, Value, json};

use super::{
    probes,
    scraping::{ScrapeDecision, Status},
    sidecar::Sidecar,
    transparent::Redirect,
};
use crate::{
    config::Config,
    contract::{
        INJECT_MANAGED_BY, INJECT_STATUS, INJECTED, REDIRECT, SCRAPE_STATUS, SIDECAR,
        UNPRIVILEGED_PORT_SYSCTL, VOLUME,
    },
};

/// Adds the sidecar and the upstream environment variables. Returns the new pod and the warnings
/// for the user.
#[must_use]
pub fn mutate(
    pod: &Value,
    upstreams: &[Upstream],
    sidecar: Sidecar,
    config: &Config,
) -> (Value, Vec<String>) {
    let mut pod = pod.clone();
    // Omit Consul's prefix if Consul on Kubernetes runs in the same cluster, because Consul would
    // register every pod that has its label.
    let prefixes = config.inject.prefixes();
    for (field, name, value) in [
        ("annotations", INJECT_STATUS, INJECTED),
        ("labels", INJECT_STATUS, INJECTED),
        ("labels", INJECT_MANAGED_BY, OPERATOR),
    ] {
        let pairs = object_field(object_field(&mut pod, "metadata"), field);
        pairs.extend(prefixes.iter().map(|prefix| (format!("{prefix}{name}"), value.into())));
    }
    let pairs = object_field(object_field(&mut pod, "metadata"), "annotations");
    pairs.extend(sidecar.annotations.into_iter().map(|(name, value)| (name, value.into())));
    let names = upstreams.iter().filter_map(|upstream| {
        Some(format!("{}={}", upstream.bind_port_name.as_ref()?, upstream.bind_port))
    });
    let names: Vec<String> = names.collect();
    if !names.is_empty() {
        pairs.insert(format!("{LICTOR_PREFIX}{ANNOTATION_PORTS}"), names.join(",").into());
    }

    let spec = object_field(&mut pod, "spec");
    let mut container = sidecar.container;
    // In a manifest copied from an injected pod, the probes may already point at the sidecar,
    // regardless of the annotations.
    let before = previous_expose_value(array_field(spec, "initContainers"));
    if sidecar.takes_probes || !before.is_empty() {
        let exposed = probes::redirect(array_field(spec, "containers"), &before);
        if !exposed.is_empty() {
            array_field(&mut container, "env").push(json!({"name": ENV_EXPOSE, "value": exposed}));
        }
    }
    upsert_container(array_field(spec, "initContainers"), 0, container);
    put_volume(array_field(spec, "volumes"), sidecar_volume(&config.audience));
    for name in &config.sidecar.image_pull_secrets {
        let secrets = array_field(spec, "imagePullSecrets");
        if secrets.iter().all(|secret| secret["name"] != name.as_str()) {
            secrets.push(json!({"name": name}));
        }
    }
    let variables = upstream_variables(upstreams);
    for field in ["initContainers", "containers"] {
        for container in array_field(spec, field) {
            if container["name"] != SIDECAR && container["name"] != REDIRECT {
                add_variables(container, &variables);
            }
        }
    }
    if let Some(port) = sidecar.unprivileged_port_start {
        let sysctl = json!({"name": UNPRIVILEGED_PORT_SYSCTL, "value": port.to_string()});
        array_field(object_field(spec, "securityContext"), "sysctls").push(sysctl);
    }
    let mut warnings = sidecar.warnings;
    warnings.extend(put_redirect(&mut pod, sidecar.redirect));
    warnings.extend(update_scrape_status_label(&mut pod, sidecar.scrape));
    (pod, warnings)
}

/// Inserts the redirect container after the sidecar, and sets the rules for the CNI plugin. Returns
/// a warning for each port that must stay open without mTLS.
fn put_redirect(pod: &mut Value, redirect: Option<Redirect>) -> Vec<String> {
    // The plugin must never install rules that came with the manifest.
    object_field(object_field(pod, "metadata"), "annotations").remove(RULES_ANNOTATION);
    let Some(redirect) = redirect else {
        // Remove the redirect init container, which a manifest copied from a transparent proxy pod
        // may still have.
        array_field(object_field(pod, "spec"), "initContainers")
            .retain(|other| other["name"] != REDIRECT);
        return Vec::new();
    };
    let probed = probes::probed_ports(pod);
    let (container, rules) = redirect.into_container_and_cni_rules(probed.keys().copied());
    if let Some(rules) = rules {
        let pairs = object_field(object_field(pod, "metadata"), "annotations");
        pairs.insert(RULES_ANNOTATION.to_owned(), rules.to_json().into());
    }
    upsert_container(array_field(object_field(pod, "spec"), "initContainers"), 1, container);
    probed.into_values().flatten().collect()
}

/// Sets or removes the label [`SCRAPE_STATUS`]. Returns a warning if Prometheus cannot scrape the
/// pod.
fn update_scrape_status_label(pod: &mut Value, scrape: Option<ScrapeDecision>) -> Option<String> {
    // A port that kubelet probes directly is open, so Prometheus also reaches it.
    let is_open = |port: u16| probes::probed_ports(pod).contains_key(&port);
    let scrape = scrape.filter(|it| it.status == Status::Merged || !it.port.is_some_and(is_open));
    let labels = object_field(object_field(pod, "metadata"), "labels");
    let key = format!("{LICTOR_PREFIX}{SCRAPE_STATUS}");
    labels.remove(&key);
    let status = scrape?.status;
    labels.insert(key, status.label_value().into());
    (status != Status::Merged).then(|| status.message())
}

/// Returns the subtrees of `after` that differ from `before`, as a JSON patch; empty if none does.
#[must_use]
pub fn patch(before: &Value, after: &Value) -> Patch {
    let subtrees = [
        ["metadata", "annotations"],
        ["metadata", "labels"],
        ["spec", "initContainers"],
        ["spec", "volumes"],
        ["spec", "imagePullSecrets"],
        ["spec", "containers"],
        ["spec", "securityContext"],
    ];
    let changed = subtrees.into_iter().filter_map(|[parent, child]| {
        let value = &after[parent][child];
        (before[parent][child] != *value).then(|| {
            let path = PointerBuf::from_tokens([parent, child]);
            PatchOperation::Add(AddOperation { path, value: value.clone() })
        })
    });
    Patch(changed.collect())
}

/// Returns the value of the sidecar's `LICTOR_EXPOSE` variable from an earlier mutation.
fn previous_expose_value(containers: &[Value]) -> String {
    let sidecar = containers.iter().find(|container| container["name"] == SIDECAR);
    let variables = sidecar.and_then(|sidecar| sidecar["env"].as_array());
    let mut variables = variables.into_iter().flatten();
    let found = variables.find(|variable| variable["name"] == ENV_EXPOSE);
    found.and_then(|variable| variable["value"].as_str()).unwrap_or_default().to_owned()
}

fn sidecar_volume(audience: &str) -> Value {
    let field = |path: &str, field: &str| json!({"path": path, "fieldRef": {"fieldPath": field}});
    // Mode 0444 lets the sidecar's user read the token when the pod has no `fsGroup`.
    json!({"name": VOLUME, "projected": {"defaultMode": 0o444, "sources": [
        {"serviceAccountToken": {
            "audience": audience, "expirationSeconds": 3600, "path": TOKEN_FILE,
        }},
        {"configMap": {
            "name": ROOTS_CONFIG_MAP, "items": [{"key": ROOTS_KEY, "path": ROOTS_KEY}],
        }},
        {"downwardAPI": {"items": [
            field(ANNOTATIONS_FILE, "metadata.annotations"), field("labels", "metadata.labels"),
        ]}},
    ]}})
}

/// Inserts `container` at index `place`. If a container of that name exists, its other fields are
/// preserved, because another webhook may have set them.
fn upsert_container(containers: &mut Vec<Value>, place: usize, container: Value) {
    let is_same = |other: &Value| other["name"] == container["name"];
    let position = containers.iter().position(is_same);
    let mut merged = position.map_or_else(|| json!({}), |position| containers.remove(position));
    containers.retain(|other| !is_same(other));
    merge_json(&mut merged, container);
    containers.insert(place, merged);
}

fn put_volume(volumes: &mut Vec<Value>, volume: Value) {
    match volumes.iter_mut().find(|other| other["name"] == VOLUME) {
        Some(other) => *other = volume,
        None => volumes.push(volume),
    }
}

/// Merges `fields` into `target` recursively.
fn merge_json(target: &mut Value, fields: Value) {
    match (target, fields) {
        (Value::Object(target), Value::Object(fields)) => {
            for (name, value) in fields {
                merge_json(target.entry(name).or_insert(Value::Null), value);
            }
        }
        (target, value) => *target = value,
    }
}

/// Returns `<NAME>_CONNECT_SERVICE_{HOST,PORT,ADDR}` for each upstream, without duplicates.
fn upstream_variables(upstreams: &[Upstream]) -> Vec<(String, String)> {
    let mut variables: Vec<(String, String)> = Vec::new();
    for upstream in upstreams {
        let name = upstream.env_name();
        let (host, port) = (upstream.bind_address.to_string(), upstream.bind_port.to_string());
        let address = upstream.bind().to_string();
        for (part, value) in [("HOST", host), ("PORT", port), ("ADDR", address)] {
            let name = format!("{name}_CONNECT_SERVICE_{part}");
            if variables.iter().all(|(known, _)| *known != name) {
                variables.push((name, value));
            }
        }
    }
    variables
}

/// Prepends variables, so that the container's own variables can refer to them as `$(NAME)`. Skips
/// variables that the container already sets.
fn add_variables(container: &mut Value, variables: &[(String, String)]) {
    if variables.is_empty() {
        return;
    }
    let own = array_field(container, "env");
    let known: BTreeSet<_> = own.iter().filter_map(|variable| variable["name"].as_str()).collect();
    let new = variables.iter().filter(|(name, _)| !known.contains(name.as_str()));
    let new: Vec<Value> = new.map(|(name, value)| json!({"name": name, "value": value})).collect();
    own.splice(0..0, new);
}

// === JSON accessors; the API server has already validated the pod's structure ===

trait JsonObject {
    fn fields(&mut self) -> &mut Map<String, Value>;
}

impl JsonObject for Map<String, Value> {
    fn fields(&mut self) -> &mut Map<String, Value> {
        self
    }
}

impl JsonObject for Value {
    fn fields(&mut self) -> &mut Map<String, Value> {
        if !self.is_object() {
            *self = json!({});
        }
        self.as_object_mut().expect("the value was just set to an object")
    }
}

fn object_field<'a>(parent: &'a mut impl JsonObject, field: &str) -> &'a mut Map<String, Value> {
    parent.fields().entry(field).or_insert_with(|| json!({})).fields()
}

fn array_field<'a>(parent: &'a mut impl JsonObject, field: &str) -> &'a mut Vec<Value> {
    let value = parent.fields().entry(field).or_insert_with(|| json!([]));
    if !value.is_array() {
        *value = json!([]);
    }
    value.as_array_mut().expect("the value was just set to an array")
}

#[cfg(test)]
mod tests;
