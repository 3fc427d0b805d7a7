//! The webhook's HTTP endpoints. Each takes an AdmissionReview.
//!
//! - `POST /mutate` handles pods that opt in by annotation. A pod that cannot be injected is
//!   denied, with HTTP 200 and status code 400 in the body, as the admission API requires.
//! - `POST /mutate/default` handles pods that are injected because of their namespace or the
//!   chart's default. A pod that cannot be injected is admitted unchanged, with a warning.
//! - `POST /check` handles custom resources ([`resources`]).
//!
//! Responses depend only on in-memory state that is loaded before the first request.

use std::{sync::Arc, time::Instant};

use bytes::{Bytes, BytesMut};
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, Response, body::Incoming};
use k8s_openapi::api::core::v1::{Namespace, Pod, Service};
use kube::{
    Api, Client, ResourceExt as _,
    api::DynamicObject,
    core::{
        PartialObjectMeta,
        admission::{AdmissionRequest, AdmissionResponse, AdmissionReview},
    },
    runtime::{
        reflector::{ObjectRef, Store},
        watcher,
    },
};
use lictor_api::{contract::GRPC_TLS_PORT, names::join_host_port};
use lictor_runtime::Tasks;
use metrics::{counter, histogram};
use serde_json::Value;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::resources;
use crate::{
    annotations::{self, InvalidValue},
    config::Config,
    contract::TRANSPARENT_PROXY,
    injection::{
        intentions::Intentions,
        mutate,
        sidecar::{AdmissionContext, sidecar},
        validate::{InjectionError, Verdict, validate},
    },
    metrics::{ADMISSIONS, WEBHOOK_LATENCY},
    net::{Handler, HttpResponse, text},
    watch::{named, reflect},
};

/// Request body limit. Larger than the API server's own limit for an object.
const MAX_BODY_BYTES: usize = 4 << 20;
/// Body size that any connection may buffer without counting against [`MAX_LARGE_BODIES`]. Most
/// pods fit.
const SMALL_BODY_BYTES: usize = 64 << 10;
/// Maximum number of request bodies larger than `SMALL_BODY_BYTES` that are in memory at once.
/// Further requests wait, up to their timeout.
const MAX_LARGE_BODIES: usize = 8;
/// Limit on the commas in a request body, which approximates the number of JSON values. This limits
/// memory use, because a two-byte value takes about 300 bytes once parsed.
const MAX_COMMAS: usize = 200_000;
/// Limit on the JSON objects in a pod's `spec` and `status`. Large pods have hundreds. This limits
/// memory use, because an empty object can take 7 KiB as a Kubernetes struct.
const MAX_OBJECTS: usize = 5_000;

/// A cache of namespace metadata.
pub type Namespaces = Store<PartialObjectMeta<Namespace>>;

/// Responds to admission reviews.
pub struct Webhook {
    config: Arc<Config>,
    /// The current intentions. Available only while this process is the leader.
    pub intentions: Arc<Intentions>,
    /// The Service of the release's servers.
    servers: Option<Store<Service>>,
    /// Namespaces that have the `transparent-proxy` label: one cache per label prefix, in order of
    /// precedence.
    namespaces: Vec<Namespaces>,
    large_bodies: Semaphore,
}

impl Webhook {
    /// Returns a webhook that injects sidecars with these settings.
    pub fn new(config: Arc<Config>) -> Self {
        let large_bodies = Semaphore::new(MAX_LARGE_BODIES);
        let (intentions, namespaces) = (Arc::default(), Vec::new());
        Self { config, intentions, servers: None, namespaces, large_bodies }
    }

    /// Watches the cluster IP of the servers' Service, for pods that cannot resolve its name.
    pub fn follow_servers(&mut self, tasks: &Tasks, client: &Client) {
        if !self.config.servers.external {
            let services = Api::<Service>::namespaced(client.clone(), &self.config.namespace);
            let name = format!("{}-server", self.config.fullname);
            // This notification is never awaited, because each admission request reads the current
            // address.
            let changed = Arc::new(Notify::new());
            self.servers = Some(reflect(tasks, services, named(&name), &changed));
        }
    }

    /// Watches the namespaces that have the `transparent-proxy` label. The caller must wait for the
    /// returned caches to sync, or pods would be injected with the wrong mode.
    pub fn follow_namespaces(&mut self, tasks: &Tasks, client: &Client) -> Vec<Namespaces> {
        let follow = |prefix: &&str| {
            let all = Api::<PartialObjectMeta<Namespace>>::all(client.clone());
            let label = format!("{prefix}{TRANSPARENT_PROXY}");
            let labeled = watcher::Config::default().labels(&label);
            // The change notification is never awaited, because each admission request reads the
            // cache.
            reflect(tasks, all, labeled, &Arc::new(Notify::new()))
        };
        self.namespaces = self.config.inject.prefixes().iter().map(follow).collect();
        self.namespaces.clone()
    }

    /// Returns the server addresses for a pod's sidecar. A pod that does not use cluster DNS also
    /// gets the Service's cluster IP.
    fn server_addresses(&self, pod: &Pod) -> String {
        let names = &self.config.servers.grpc;
        let policy = pod.spec.as_ref().and_then(|spec| spec.dns_policy.as_deref());
        let services = self.servers.as_ref().filter(|_| matches!(policy, Some("None" | "Default")));
        match services.and_then(cluster_address) {
            Some(address) => format!("{},{names}", join_host_port(&address, GRPC_TLS_PORT)),
            None => names.clone(),
        }
    }

    /// Reads a request body. A large body first acquires a semaphore permit, which is returned with
    /// the body. Fails if the body exceeds [`MAX_BODY_BYTES`] or [`MAX_COMMAS`], or if the
    /// connection breaks.
    async fn read_body(
        &self,
        body: Incoming,
    ) -> Result<(Bytes, Option<SemaphorePermit<'_>>), BoxError> {
        let mut body = Limited::new(body, MAX_BODY_BYTES);
        let (mut received, mut permit) = (BytesMut::new(), None);
        while let Some(frame) = body.frame().await {
            // Skip trailers.
            let Ok(data) = frame?.into_data() else { continue };
            if permit.is_none() && received.len() + data.len() > SMALL_BODY_BYTES {
                permit = Some(self.large_bodies.acquire().await?);
            }
            received.extend_from_slice(&data);
        }
        if received.iter().filter(|byte| **byte == b',').count() > MAX_COMMAS {
            return Err("too many values".into());
        }
        Ok((received.freeze(), permit))
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The type of object in an admission review, as determined by the request path.
enum Endpoint {
    Pod { is_default: bool },
    Resource,
}

impl Handler for Webhook {
    async fn respond(&self, request: Request<Incoming>) -> HttpResponse {
        let endpoint = match (request.method(), request.uri().path()) {
            (&Method::POST, "/mutate") => Endpoint::Pod { is_default: false },
            (&Method::POST, "/mutate/default") => Endpoint::Pod { is_default: true },
            (&Method::POST, "/check") => Endpoint::Resource,
            _ => {
                let expected = "expected POST /mutate, /mutate/default or /check\n";
                return text(StatusCode::NOT_FOUND, expected);
            }
        };
        let Ok((body, _permit)) = self.read_body(request.into_body()).await else {
            return text(StatusCode::PAYLOAD_TOO_LARGE, "the review is too large\n");
        };
        let received = Instant::now();
        let review = match endpoint {
            Endpoint::Pod { is_default } => self.review(&body, is_default),
            // Validation compiles the resource's regular expressions, which must not delay pods.
            Endpoint::Resource => lictor_runtime::pool::run(|| self.review_resource(&body)).await,
        };
        match serde_json::to_vec(&review) {
            Ok(body) => {
                histogram!(WEBHOOK_LATENCY).record(received.elapsed());
                let mut response = Response::new(Full::new(Bytes::from(body)));
                let json = http::HeaderValue::from_static("application/json");
                response.headers_mut().insert(http::header::CONTENT_TYPE, json);
                response
            }
            Err(error) => {
                tracing::error!(%error, "failed to encode admission review");
                text(StatusCode::INTERNAL_SERVER_ERROR, "failed to encode the response\n")
            }
        }
    }
}

impl Webhook {
    /// Handles the review of a pod. `is_default` is true if the pod did not opt in by annotation.
    pub fn review(&self, body: &[u8], is_default: bool) -> AdmissionReview<DynamicObject> {
        let (response, result) = match decode_pod_request(body) {
            Err(error) => (AdmissionResponse::invalid(error), "malformed"),
            Ok((request, pod)) => self.admit_pod(&request, &pod, is_default),
        };
        counter!(ADMISSIONS, "result" => result).increment(1);
        response.into_review()
    }

    /// Returns the response to the review of a custom resource.
    fn review_resource(&self, body: &[u8]) -> AdmissionReview<DynamicObject> {
        let response = match decode_request(body) {
            Err(error) => AdmissionResponse::invalid(error),
            Ok(request) => resources::admit(&request, &self.config),
        };
        response.into_review()
    }

    fn admit_pod(
        &self,
        request: &AdmissionRequest<DynamicObject>,
        pod: &Value,
        is_default: bool,
    ) -> (AdmissionResponse, &'static str) {
        let response = AdmissionResponse::from(request);
        let namespace = request.namespace.as_deref().unwrap_or_default();
        if self.config.excludes(namespace) {
            return (response, "skipped");
        }
        if objects(&pod["spec"]) + objects(&pod["status"]) > MAX_OBJECTS {
            let reason = format!("the pod has more than {MAX_OBJECTS} JSON objects");
            return deny_or_skip(response, &reason, is_default);
        }
        let mut typed: Pod = match serde_json::from_value(pod.clone()) {
            Ok(typed) => typed,
            Err(error) => return deny_or_skip(response, &format!("pod: {error}"), is_default),
        };
        if self.config.inject.ignore_consul_annotations {
            typed.metadata.annotations.iter_mut().for_each(annotations::remove_consul_keys);
        }
        match self.inject(pod, &typed, namespace, is_default) {
            Ok(None) => (response, "skipped"),
            Ok(Some((patch, warnings))) => match response.with_patch(patch) {
                Ok(mut response) => {
                    response.warnings = Some(warnings).filter(|warnings| !warnings.is_empty());
                    (response, "injected")
                }
                Err(error) => (AdmissionResponse::invalid(error), "malformed"),
            },
            Err(refusal) => {
                let metadata = &typed.metadata;
                let name = metadata.name.as_ref().or(metadata.generate_name.as_ref());
                let pod = name.map_or("", String::as_str);
                tracing::info!(namespace, pod, %refusal, is_default, "pod not injected");
                deny_or_skip(response, &refusal.to_string(), is_default)
            }
        }
    }

    /// Returns the injection patch and the warnings for the user, or `None` if the pod should not
    /// be injected.
    fn inject(
        &self,
        pod: &Value,
        typed: &Pod,
        namespace: &str,
        is_default: bool,
    ) -> Result<Option<(json_patch::Patch, Vec<String>)>, InjectionError> {
        let config = &*self.config;
        let Verdict::Inject(injection) = validate(typed, is_default)? else { return Ok(None) };
        let (upstreams, mut warnings) = (injection.upstreams, injection.warnings);
        let servers = self.server_addresses(typed);
        let is_transparent = self.is_transparent(namespace)?;
        let context = AdmissionContext { servers: &servers, is_default, is_transparent };
        let sidecar = sidecar(typed, &upstreams, config, context)?;
        warnings.extend(self.intentions.warnings(typed, namespace, &upstreams, &config.inject));
        let (injected, others) = mutate::mutate(pod, &upstreams, sidecar, config);
        warnings.extend(others);
        Ok(Some((mutate::patch(pod, &injected), warnings)))
    }

    /// Returns the value of a namespace's `transparent-proxy` label.
    fn is_transparent(&self, namespace: &str) -> Result<Option<bool>, InvalidValue> {
        let name = ObjectRef::new(namespace);
        let labeled = self.namespaces.iter().find_map(|namespaces| namespaces.get(&name));
        let Some(labeled) = labeled else { return Ok(None) };
        let labels = labeled.labels();
        let value = annotations::boolean(labels, TRANSPARENT_PROXY);
        value.map_err(|invalid| {
            let annotation = format!("label {} of namespace {namespace}", invalid.annotation);
            InvalidValue { annotation, ..invalid }
        })
    }
}

fn decode_request(body: &[u8]) -> Result<AdmissionRequest<DynamicObject>, String> {
    let review: AdmissionReview<DynamicObject> =
        serde_json::from_slice(body).map_err(|error| format!("admission review: {error}"))?;
    review.try_into().map_err(|_| "admission review without a request".to_owned())
}

fn decode_pod_request(body: &[u8]) -> Result<(AdmissionRequest<DynamicObject>, Value), String> {
    let request = decode_request(body)?;
    let object = request.object.as_ref().ok_or("admission request without an object")?;
    let pod = serde_json::to_value(object).map_err(|error| format!("pod: {error}"))?;
    Ok((request, pod))
}

/// Counts the JSON objects in a value, recursively.
fn objects(value: &Value) -> usize {
    match value {
        Value::Object(fields) => 1 + fields.values().map(objects).sum::<usize>(),
        Value::Array(items) => items.iter().map(objects).sum(),
        _ => 0,
    }
}

/// Returns the cluster IP of the cached Service, if it has one.
fn cluster_address(services: &Store<Service>) -> Option<String> {
    let service = services.state().into_iter().next()?;
    let address = service.spec.as_ref()?.cluster_ip.clone()?;
    (!matches!(&*address, "" | "None")).then_some(address)
}

/// Denies the pod. If the pod did not opt in, admits it unchanged with a warning instead.
fn deny_or_skip(
    mut response: AdmissionResponse,
    reason: &str,
    is_default: bool,
) -> (AdmissionResponse, &'static str) {
    if is_default {
        response.warnings = Some(vec![format!("lictor: no sidecar: {reason}")]);
        return (response, "skipped");
    }
    response = response.deny(format!("lictor: {reason}"));
    response.result.code = 400;
    "BadRequest".clone_into(&mut response.result.reason);
    (response, "refused")
}

#[cfg(test)]
mod tests;
