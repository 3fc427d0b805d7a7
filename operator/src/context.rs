//! State shared by the controllers, and publishing of Kubernetes Events.

pub mod chains;
pub mod rebuild;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicBool},
};

use k8s_openapi::api::core::v1::ObjectReference;
use kube::{
    Client,
    runtime::events::{Event, EventType, Recorder, Reporter},
};
use lictor_api::{contract::OPERATOR, names::prefix, types::attached_route::OverriddenEntry};
use lictor_injection::exposure::PodExposures;
use lictor_injection::intentions::Intentions;
use lictor_operator_base::{claims::Owners, config::Config, protocols::ServiceProtocols};
use tokio::sync::watch;

use self::{
    chains::Chains,
    rebuild::{KeptNames, Progress},
};
use crate::{servers::fence::Fence, watch::cache::Key};

/// The API server's limit for an Event note.
const MAX_NOTE_BYTES: usize = 1024;
/// The API server's limit for an Event's `reportingInstance`.
const MAX_INSTANCE_BYTES: usize = 128;

/// The clients of the Kubernetes API.
#[derive(Clone)]
pub struct Clients {
    /// Retries a request for minutes while the response has the status 429, 503 or 504.
    pub retrying: Client,
    /// For evictions. A PodDisruptionBudget can answer 429 indefinitely.
    pub single_attempt: Client,
}

impl Clients {
    /// # Errors
    /// The configuration has invalid TLS settings or credentials.
    pub fn new(mut config: kube::Config) -> Result<Self, kube::Error> {
        let retrying = Client::try_from(config.clone())?;
        config.default_retry = false;
        Ok(Self { retrying, single_attempt: Client::try_from(config)? })
    }
}

/// The clients and settings that every controller uses.
pub struct Context<S> {
    /// Kubernetes API client.
    pub client: Client,
    /// See [`Clients::single_attempt`].
    pub single_attempt_client: Client,
    pub config: Arc<Config>,
    /// Client for the lictor servers.
    pub servers: S,
    /// The namespace that owns each service name. `None` until the pod controller has reconciled
    /// once.
    pub owners: watch::Sender<Option<Owners>>,
    /// The namespace and lowercase service name of each namespaced custom resource that configures
    /// a service. Includes resources that are not synced, because they may be waiting for their
    /// namespace to become the name's owner.
    pub configured_names: watch::Sender<BTreeSet<(String, String)>>,
    /// The services that have a router, splitter or resolver.
    pub chains: watch::Sender<Chains>,
    /// The protocol of each service. `None` until the config entries have been read.
    pub protocols: watch::Sender<Option<ServiceProtocols>>,
    /// The services that have cluster IPs only because of their discovery chain. The servers cannot
    /// clear these addresses once the chain is deleted, so the deletion waits for them.
    pub chain_only_services: watch::Sender<BTreeSet<String>>,
    /// For each registered pod, the ports that accept traffic without mTLS and the Services that
    /// select the pod.
    pub pod_exposures: watch::Sender<PodExposures>,
    /// The Services that lead to a ready pod without a sidecar. `None` until they are known.
    pub unprotected_services: watch::Sender<Option<BTreeSet<Key>>>,
    /// The index of the servers' last change to claims or config entries, by any client.
    pub policy_index: watch::Sender<u64>,
    /// The warning for each router and splitter that a route on a Service overrides.
    pub overridden_entries: watch::Sender<BTreeMap<OverriddenEntry, String>>,
    /// Shares the current intentions with the webhook.
    pub intentions: Arc<Intentions>,
    /// Whether some config entries may still carry this cluster's former name in their metadata.
    pub has_former_entries: AtomicBool,
    /// The servers' feature level. 0 if they do not report it.
    pub feature_level: watch::Sender<u32>,
    pub rebuild: Progress,
    pub kept_names: watch::Sender<KeptNames>,
    /// The fence of `servers`.
    pub fence: Fence,
    events: Events,
}

impl<S> Context<S> {
    pub fn new(client: Client, config: Arc<Config>, servers: S) -> Self {
        Self {
            events: Events::new(&client, &config),
            single_attempt_client: client.clone(),
            client,
            config,
            servers,
            feature_level: watch::Sender::default(),
            owners: watch::Sender::new(None),
            configured_names: watch::Sender::new(BTreeSet::new()),
            chains: watch::Sender::new(Chains::default()),
            protocols: watch::Sender::new(None),
            chain_only_services: watch::Sender::new(BTreeSet::new()),
            pod_exposures: watch::Sender::new(PodExposures::default()),
            unprotected_services: watch::Sender::new(None),
            policy_index: watch::Sender::default(),
            overridden_entries: watch::Sender::default(),
            intentions: Arc::default(),
            has_former_entries: AtomicBool::new(true),
            rebuild: Progress::default(),
            kept_names: watch::Sender::default(),
            fence: Fence::default(),
        }
    }

    /// Publishes a Warning Event about a Kubernetes object.
    pub async fn warn(&self, about: &ObjectReference, reason: &str, action: &str, note: &str) {
        self.events.warn(about, reason, action, note).await;
    }

    /// Publishes a Normal Event about a Kubernetes object.
    pub async fn inform(&self, about: &ObjectReference, reason: &str, action: &str, note: &str) {
        self.events.inform(about, reason, action, note).await;
    }
}

/// Publishes Kubernetes Events.
pub struct Events {
    client: Client,
    reporter: Reporter,
}

impl Events {
    /// Creates a publisher that reports as this pod.
    pub fn new(client: &Client, config: &Config) -> Self {
        let instance = Some(prefix(&config.pod_name, MAX_INSTANCE_BYTES).to_owned());
        let reporter = Reporter { controller: OPERATOR.to_owned(), instance };
        Self { client: client.clone(), reporter }
    }

    /// Publishes a Warning Event, truncating the note to [`MAX_NOTE_BYTES`]. Failures are logged.
    /// Events about cluster-scoped objects go to the `default` namespace.
    pub async fn warn(&self, about: &ObjectReference, reason: &str, action: &str, note: &str) {
        let name = about.name.as_deref().unwrap_or_default();
        let namespace = about.namespace.as_deref().unwrap_or_default();
        tracing::info!(namespace, name, reason, note, "object needs attention");
        self.publish(EventType::Warning, about, reason, action, note).await;
    }

    /// Like [`Events::warn`], but publishes a Normal Event.
    pub async fn inform(&self, about: &ObjectReference, reason: &str, action: &str, note: &str) {
        self.publish(EventType::Normal, about, reason, action, note).await;
    }

    async fn publish(
        &self,
        type_: EventType,
        about: &ObjectReference,
        reason: &str,
        action: &str,
        note: &str,
    ) {
        let event = event(type_, reason, action, note);
        // Use a new recorder each time. A reused recorder would only increment the count of an
        // earlier Event with the same reason, and drop the new note.
        let recorder = Recorder::new(self.client.clone(), self.reporter.clone());
        if let Err(error) = recorder.publish(&event, about).await {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, reason, "failed to publish event");
        }
    }
}

fn event(type_: EventType, reason: &str, action: &str, note: &str) -> Event {
    Event {
        type_,
        reason: reason.to_owned(),
        note: Some(prefix(note, MAX_NOTE_BYTES).to_owned()),
        action: action.to_owned(),
        secondary: None,
    }
}

/// Returns the API server's message if the error is permanent: a missing permission, an exceeded
/// quota or an invalid object.
///
/// Returns `None` for errors that may be transient, including 404, 409 and 429.
pub fn permanent_rejection(error: &kube::Error) -> Option<&str> {
    match error {
        kube::Error::Api(status)
            if (400..500).contains(&status.code) && ![404, 409, 429].contains(&status.code) =>
        {
            Some(&status.message)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use http::Method;
    use serde_json::json;
    use tokio::sync::mpsc;

    use super::*;
    use crate::controllers::api_server;

    #[tokio::test]
    async fn publishes_each_note_as_new_event() {
        let (methods, mut asked) = mpsc::unbounded_channel();
        let (context, _server) = api_server::context(move |request| {
            drop(methods.send(request.method().clone()));
            (201, json!({"metadata": {"name": "web-1"}}))
        })
        .await;
        let about = ObjectReference { name: Some("web-1".to_owned()), ..Default::default() };
        for note in ["this is no port", "this is no service"] {
            context.warn(&about, "InvalidAnnotation", "Register", note).await;
            assert_eq!(asked.recv().await, Some(Method::POST), "{note}");
        }
    }

    #[test]
    fn truncates_long_note() {
        let note = "é".repeat(MAX_NOTE_BYTES);
        let event = event(EventType::Warning, "InvalidAnnotation", "Register", &note);
        assert_eq!(event.note.unwrap().len(), MAX_NOTE_BYTES);
    }
}
