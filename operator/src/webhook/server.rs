//! The webhook's HTTP endpoints. Each takes an AdmissionReview.
//!
//! - `POST /mutate` handles pods that opt in by annotation. A pod that cannot be injected is
//!   denied, with HTTP 200 and status code 400 in the body, as the admission API requires.
//! - `POST /mutate/default` handles pods that are injected because of their namespace or the
//!   chart's default. It denies pods in the same way, except those that can never have a sidecar.
//! - `POST /check` handles custom resources ([`resources`]), [`workloads`], [`gateways`] and
//!   [`operations`](super::operations).
//!
//! Except for an uninstall, responses depend only on in-memory state.

use std::{sync::Arc, time::Instant};

use bytes::{Bytes, BytesMut};
use http::{Method, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, Response, body::Incoming};
use k8s_openapi::api::core::v1::{Namespace, Service};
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
use lictor_injection::{intentions::Intentions, namespace::NamespaceLabels};
use lictor_operator_base::config::Config;
use lictor_runtime::{Tasks, pool};
use metrics::{counter, histogram};
use serde_json::Value;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};

use super::{
    constraints::Constraints,
    gateways,
    operations::Operation,
    pods::{self, Injector},
    resources, workloads,
};
use crate::{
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

/// A cache of namespace metadata.
pub type Namespaces = Store<PartialObjectMeta<Namespace>>;

/// Responds to admission reviews.
pub struct Webhook {
    config: Arc<Config>,
    /// The current intentions. Available only while this process is the leader.
    pub intentions: Arc<Intentions>,
    /// The Service of the release's servers.
    servers: Option<Store<Service>>,
    /// The namespaces that match the chart's selector.
    namespaces: Option<Namespaces>,
    constraints: Constraints,
    /// `None` until [`Self::follow_namespaces`] is called.
    client: Option<Client>,
    large_bodies: Semaphore,
}

impl Webhook {
    /// Returns a webhook that injects sidecars with these settings.
    pub fn new(config: Arc<Config>) -> Self {
        let large_bodies = Semaphore::new(MAX_LARGE_BODIES);
        Self {
            config,
            intentions: Arc::default(),
            servers: None,
            namespaces: None,
            constraints: Constraints::default(),
            client: None,
            large_bodies,
        }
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

    /// Watches the namespaces that allow injection, and their resource rules. The caller must wait
    /// for the returned cache to sync, or pods would be injected with the wrong mode.
    pub fn follow_namespaces(&mut self, tasks: &Tasks, client: &Client) -> Namespaces {
        self.constraints.watch(tasks, client);
        self.client = Some(client.clone());
        let all = Api::<PartialObjectMeta<Namespace>>::all(client.clone());
        let selected = watcher::Config::default().labels(&self.config.inject.namespace_selector);
        // The change notification is never awaited, because each admission request reads the cache.
        self.namespaces.insert(reflect(tasks, all, selected, &Arc::new(Notify::new()))).clone()
    }

    /// Returns the injector for the namespace of `request`, or `None` if that namespace is excluded.
    fn injector<'a>(
        &'a self,
        request: &'a AdmissionRequest<DynamicObject>,
    ) -> Option<Injector<'a>> {
        let (config, namespace) = (&*self.config, request.namespace.as_deref().unwrap_or_default());
        let cached = self.namespaces.as_ref().and_then(|all| all.get(&ObjectRef::new(namespace)));
        (!config.excludes(namespace)).then(|| Injector {
            config,
            namespace,
            labels: cached.map(|it| NamespaceLabels::new(namespace, it.labels(), config)),
            server_ip: self.servers.as_ref().and_then(cluster_address),
            intentions: &self.intentions,
            constraints: self.constraints.of_namespace(namespace),
        })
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
            Endpoint::Resource => Box::pin(self.review_resource(&body)).await.into_review(),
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
            Ok((request, pod)) => match self.injector(&request) {
                Some(injector) => pods::admit(&request, &pod, &injector, is_default),
                None => (AdmissionResponse::from(&request), "skipped"),
            },
        };
        counter!(ADMISSIONS, "result" => result).increment(1);
        response.into_review()
    }

    /// Returns the response to the review of anything other than a pod.
    async fn review_resource(&self, body: &[u8]) -> AdmissionResponse {
        let request = match pool::run(|| decode_request(body)).await {
            Ok(request) => request,
            Err(error) => return AdmissionResponse::invalid(error),
        };
        match Operation::of(&request).zip(self.client.as_ref()) {
            Some((operation, client)) => operation.admit(&request, client, &self.config).await,
            // Validation compiles the resource's regular expressions, which must not delay pods.
            None => pool::run(|| self.admit_resource(&request)).await,
        }
    }

    fn admit_resource(&self, request: &AdmissionRequest<DynamicObject>) -> AdmissionResponse {
        if let Some(response) = gateways::admit(request, &self.config) {
            return response;
        }
        if let Some((template, injector)) =
            workloads::pod_template(request).zip(self.injector(request))
        {
            return workloads::admit(request, template, &injector);
        }
        let labels = self.injector(request).and_then(|injector| injector.labels);
        let is_qualified = labels.is_some_and(|it| it.requests_qualified_names(&self.config));
        resources::admit(request, &self.config, is_qualified)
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

/// Returns the cluster IP of the cached Service, if it has one.
fn cluster_address(services: &Store<Service>) -> Option<String> {
    let service = services.state().into_iter().next()?;
    let address = service.spec.as_ref()?.cluster_ip.clone()?;
    (!matches!(&*address, "" | "None")).then_some(address)
}

#[cfg(test)]
mod tests;
