//! Builds the objects of a Gateway. Performs no I/O.
//!
//! The objects are JSON, like the pod spec that they share with injection.

use k8s_openapi::api::core::v1::Pod;
use lictor_api::contract::{CONSUL_PREFIX, LICTOR_PREFIX, OPERATOR};
use serde_json::{Value, json};

use super::{objects::Objects, replicas::Replicas, service::ServiceSettings};
use crate::{
    annotations::{self, Pairs},
    config::Config,
    contract::{
        GATEWAY_ACCOUNT_UID, GATEWAY_CONFIGURED_REPLICAS, GATEWAY_DIGEST, GATEWAY_NAME_LABEL,
        GATEWAY_OWNER, GATEWAY_POD, INJECT, INJECT_STATUS, MANAGED_BY_LABEL, SERVICE_IGNORE,
        SERVICE_META, SERVICE_TAGS, SYNC, SYNC_NAME, SYNC_PORT, SYNC_WEIGHT,
    },
    gateway_api::{WorkloadProblem, WorkloadSpec, requested_name},
    injection::{
        gateway::{pod_spec, reserved_ports},
        mutate::short_digest,
        prometheus::scrape_annotations,
    },
    watch::cache::Key,
};

/// The Kubernetes limit for a label value.
const MAX_LABEL_BYTES: usize = 63;
/// Time for kube-proxy to route to a new pod before a rollout stops an old one.
const MIN_READY_SECONDS: u32 = 2;
/// The Deployment controller would keep reverting annotations with this prefix.
const DEPLOYMENT_PREFIX: &str = "deployment.kubernetes.io/";

/// The desired objects of a Gateway.
#[derive(Debug)]
pub(super) struct Workload {
    pub(super) name: String,
    pub(super) account: Value,
    pub(super) budget: Value,
    /// These two lack the fields that depend on existing objects.
    service: Value,
    deployment: Value,
    pub(super) service_settings: ServiceSettings,
    replicas: Replicas,
}

impl Workload {
    pub(super) fn build(
        gateway: &Key,
        spec: &WorkloadSpec,
        config: &Config,
    ) -> Result<Self, WorkloadProblem> {
        check_spec(spec, config)?;
        let mut settings = spec.gateway_annotations.clone();
        if config.inject.ignore_consul_annotations {
            annotations::remove_consul_keys(&mut settings);
        }
        let builder = Builder { gateway, spec, config, settings };
        let mut account =
            builder.object("v1", "ServiceAccount", builder.labels(), spec.annotations.clone());
        account["automountServiceAccountToken"] = false.into();
        Ok(Self {
            name: spec.name.clone(),
            account: with_digest(account),
            budget: with_digest(builder.budget()),
            service: builder.service(),
            deployment: with_digest(builder.deployment()?),
            service_settings: ServiceSettings::read(
                spec,
                &builder.settings,
                &config.gateway_api,
                builder.selector(),
            )
            .map_err(invalid_annotation)?,
            replicas: Replicas::read(&builder.settings, &config.gateway_api)
                .map_err(invalid_annotation)?,
        })
    }

    pub(super) fn service(&self, existing: &Objects) -> Value {
        let mut service = self.service.clone();
        service["spec"] = json!(self.service_settings.spec(existing.service.as_deref()));
        with_digest(service)
    }

    pub(super) fn deployment(&self, existing: &Objects) -> Value {
        let mut deployment = self.deployment.clone();
        deployment["metadata"]["annotations"][GATEWAY_CONFIGURED_REPLICAS] =
            self.replicas.configured.to_string().into();
        let spec = &mut deployment["spec"];
        spec["replicas"] = self.replicas.count(existing.deployment.as_deref()).into();
        // Deleting a ServiceAccount invalidates the tokens of its pods, so they must be replaced.
        if let Some(uid) = existing.account.as_ref().and_then(|it| it.metadata.uid.as_deref()) {
            spec["template"]["metadata"]["annotations"][GATEWAY_ACCOUNT_UID] = uid.into();
        }
        deployment
    }
}

fn check_spec(spec: &WorkloadSpec, config: &Config) -> Result<(), WorkloadProblem> {
    requested_name(&spec.gateway_annotations).map_err(invalid_annotation)?;
    let labels = spec.labels.keys().filter(|key| mesh_setting(key).is_some());
    let annotations = spec.annotations.keys().filter(|key| is_reserved_annotation(key));
    if let Some(key) = labels.chain(annotations).next() {
        return Err(WorkloadProblem::InvalidParameters(format!(
            "spec.infrastructure: the key {key:?} is reserved: remove it; gateway settings belong \
             in the Gateway's metadata.annotations"
        )));
    }
    if let Some(port) = reserved_ports(config).into_iter().find(|port| spec.ports.contains(port)) {
        return Err(WorkloadProblem::InvalidParameters(format!(
            "port {port} is reserved for the gateway itself: give the listener another port"
        )));
    }
    Ok(())
}

/// Returns `key` without lictor's or Consul's prefix, or `None` if it has neither.
fn mesh_setting(key: &str) -> Option<&str> {
    key.strip_prefix(LICTOR_PREFIX).or_else(|| key.strip_prefix(CONSUL_PREFIX))
}

/// Of the mesh's annotations, only those of catalog sync are allowed.
fn is_reserved_annotation(key: &str) -> bool {
    let is_for_sync = |name: &str| {
        [SYNC, SYNC_NAME, SYNC_PORT, SYNC_WEIGHT, SERVICE_TAGS].contains(&name)
            || name.starts_with(SERVICE_META)
    };
    key.starts_with(DEPLOYMENT_PREFIX) || mesh_setting(key).is_some_and(|name| !is_for_sync(name))
}

fn invalid_annotation(error: impl std::fmt::Display) -> WorkloadProblem {
    WorkloadProblem::InvalidParameters(format!("annotation {error}"))
}

/// Adds a digest of the object. Without it, a comparison would miss the removal of a field.
fn with_digest(mut object: Value) -> Value {
    let digest = short_digest(&object);
    object["metadata"]["annotations"][GATEWAY_DIGEST] = digest.into();
    object
}

struct Builder<'a> {
    gateway: &'a Key,
    spec: &'a WorkloadSpec,
    config: &'a Config,
    /// The Gateway's annotations, without Consul's if the chart ignores those.
    settings: Pairs,
}

impl Builder<'_> {
    fn name_label(&self) -> (String, String) {
        let name = &self.gateway.1;
        let value = if name.len() <= MAX_LABEL_BYTES { name } else { &self.spec.name };
        (GATEWAY_NAME_LABEL.to_owned(), value.clone())
    }

    fn selector(&self) -> Pairs {
        let status = (format!("{LICTOR_PREFIX}{INJECT_STATUS}"), GATEWAY_POD.to_owned());
        Pairs::from([self.name_label(), status])
    }

    fn labels(&self) -> Pairs {
        let mut labels = self.spec.labels.clone();
        labels.extend([self.name_label(), (MANAGED_BY_LABEL.to_owned(), OPERATOR.to_owned())]);
        labels
    }

    fn object(
        &self,
        api_version: &str,
        kind: &str,
        labels: Pairs,
        mut annotations: Pairs,
    ) -> Value {
        let (namespace, gateway) = self.gateway;
        annotations.insert(GATEWAY_OWNER.to_owned(), gateway.clone());
        // `blockOwnerDeletion` would need the right to update the Gateway's finalizers.
        let owner = json!({
            "apiVersion": self.spec.api_version, "kind": "Gateway", "name": gateway,
            "uid": self.spec.gateway_uid, "controller": true,
        });
        json!({
            "apiVersion": api_version,
            "kind": kind,
            "metadata": {
                "name": self.spec.name, "namespace": namespace, "labels": labels,
                "annotations": annotations, "ownerReferences": [owner],
            },
        })
    }

    fn budget(&self) -> Value {
        let mut budget = self.object(
            "policy/v1",
            "PodDisruptionBudget",
            self.labels(),
            self.spec.annotations.clone(),
        );
        // The workload's own name stays free for a budget of the user.
        budget["metadata"]["name"] = format!("lictor-gateway-{}", self.spec.name).into();
        budget["spec"] = json!({
            "maxUnavailable": 1, "unhealthyPodEvictionPolicy": "AlwaysAllow",
            "selector": {"matchLabels": self.selector()},
        });
        budget
    }

    fn service(&self) -> Value {
        let defaults = &self.config.gateway_api;
        let mut labels = self.labels();
        // Keeps the Service's cluster IP out of the mesh, because a gateway accepts no mTLS.
        labels.insert(format!("{LICTOR_PREFIX}{SERVICE_IGNORE}"), "true".to_owned());
        let mut copied = self.spec.gateway_annotations.clone();
        copied.retain(|key, _| defaults.copied_annotations.contains(key));
        let mut annotations = defaults.service_annotations.clone();
        annotations.extend(copied.into_iter().chain(self.spec.annotations.clone()));
        self.object("v1", "Service", labels, annotations)
    }

    fn deployment(&self) -> Result<Value, WorkloadProblem> {
        let (spec, selector) = (self.spec, self.selector());
        let pod_spec = pod_spec(&spec.name, &self.settings, &selector, self.config)
            .map_err(invalid_annotation)?;
        let mut pod = Pod::default();
        pod.metadata.annotations = Some(spec.annotations.clone());
        let mut annotations = spec.annotations.clone();
        annotations.extend(scrape_annotations(&pod, &self.config.sidecar.metrics, None).0);
        // The pod then bypasses the webhook, and also the injector of Consul on Kubernetes.
        let opt_out = |prefix: &str| (format!("{prefix}{INJECT}"), "false".to_owned());
        annotations.extend([opt_out(LICTOR_PREFIX), opt_out(CONSUL_PREFIX)]);
        let mut labels = self.labels();
        labels.extend(selector.clone());

        let mut deployment =
            self.object("apps/v1", "Deployment", self.labels(), spec.annotations.clone());
        deployment["spec"] = json!({
            "selector": {"matchLabels": selector},
            "minReadySeconds": MIN_READY_SECONDS,
            "strategy": {
                "type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": 0, "maxSurge": "25%"},
            },
            "template": {
                "metadata": {"labels": labels, "annotations": annotations}, "spec": pod_spec,
            },
        });
        Ok(deployment)
    }
}

#[cfg(test)]
mod tests;
