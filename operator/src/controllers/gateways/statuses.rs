//! Writes the statuses of classes, Gateways, ListenerSets, policies and routes. This runs apart from the records,
//! so that a thousand statuses do not delay a change of the traffic.
//!
//! INVARIANT: each write requires the resource version that its status was computed from, so it
//! never loses the entries of another controller.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
};

use futures_util::{StreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
    core::{ApiResource, DynamicObject},
};
use lictor_api::types::gateway_api::RecordKind;
use lictor_gateway_api::{
    Outputs, class_status_update, gateway_status_update, listener_set_status_update,
    objects::{LISTENER_SET, TLS_POLICY},
    policy_status_update, route_status_update, tls_policy_status_update,
};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    Published,
    discovery::{CLASS_KIND, POLICY_KIND},
    view::{SharedView, View},
};
use crate::{
    controllers::{DEBOUNCE_INTERVAL, LastError, MAX_RETRY_INTERVAL, count_failure},
    watch::cache::Key,
};

/// Maximum number of writes before the statuses are compared again.
const MAX_WRITES_PER_PASS: usize = 64;
const MAX_CONCURRENT_WRITES: usize = 4;

/// The kind, key and resource version of an object.
type ObjectVersion = (&'static str, Key, String);

pub(super) struct StatusWrite {
    resource: ApiResource,
    key: Key,
    patch: Value,
}

/// Collects the writes of one pass.
struct Planner<'a> {
    view: &'a View,
    /// When each version was last written. The watch needs a moment to report the result.
    attempts: &'a mut BTreeMap<ObjectVersion, Instant>,
    writes: Vec<StatusWrite>,
}

pub(super) async fn run(
    client: Client,
    view: Arc<SharedView>,
    mut published: watch::Receiver<Published>,
) {
    let (mut attempts, mut last_error) = (BTreeMap::new(), LastError::default());
    loop {
        attempts.retain(|_, at: &mut Instant| at.elapsed() < MAX_RETRY_INTERVAL);
        let outputs = published.borrow_and_update().clone();
        let writes = outputs.map(|it| plan(&view.lock(), &it, &mut attempts)).unwrap_or_default();
        let has_more = writes.len() == MAX_WRITES_PER_PASS;
        if let Err(error) = send_all(&client, writes).await {
            count_failure("gateways");
            if last_error.is_new(&error) {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(error, "failed to write the status of a Gateway API object");
            }
        }
        if has_more {
            continue;
        }
        tokio::select! {
            Ok(()) = published.changed() => {}
            () = view.touched.notified() => {}
            () = sleep(MAX_RETRY_INTERVAL), if !attempts.is_empty() => {}
        }
        sleep(DEBOUNCE_INTERVAL).await;
    }
}

/// Tries all writes, and returns the first error.
pub(super) async fn send_all(client: &Client, writes: Vec<StatusWrite>) -> Result<(), kube::Error> {
    let sent = stream::iter(writes).map(|it| it.send(client.clone()));
    let results: Vec<_> = sent.buffer_unordered(MAX_CONCURRENT_WRITES).collect().await;
    results.into_iter().collect()
}

pub(super) fn plan(
    view: &View,
    outputs: &Outputs,
    attempts: &mut BTreeMap<ObjectVersion, Instant>,
) -> Vec<StatusWrite> {
    let (mut planner, now) = (Planner { view, attempts, writes: Vec::new() }, Timestamp::now());
    for (key, status) in &outputs.class_statuses {
        let Some(class) = view.classes.known.get(key) else { continue };
        let version = class.metadata.resource_version.as_deref();
        planner.add(CLASS_KIND, key, version, || class_status_update(class, status, now));
    }
    for (key, status) in &outputs.gateway_statuses {
        let Some(gateway) = view.gateways.known.get(key) else { continue };
        let version = gateway.metadata.resource_version.as_deref();
        let update = || gateway_status_update(gateway, status, now);
        planner.add(RecordKind::Gateway.as_str(), key, version, update);
    }
    for (key, status) in &outputs.listener_set_statuses {
        let Some(set) = view.listener_sets.known.get(key) else { continue };
        let version = set.metadata.resource_version.as_deref();
        planner.add(LISTENER_SET, key, version, || listener_set_status_update(set, status, now));
    }
    for (key, entries) in &outputs.tls_policy_statuses {
        let Some(policy) = view.tls_policies.known.get(key) else { continue };
        let version = policy.metadata.resource_version.as_deref();
        planner.add(TLS_POLICY, key, version, || tls_policy_status_update(policy, entries, now));
    }
    for (key, status) in &outputs.policy_statuses {
        let Some(policy) = view.access_policies.known.get(key) else { continue };
        let update = || policy_status_update(policy, status, now);
        planner.add(POLICY_KIND, key, policy.resource_version(), update);
    }
    for (record, parents) in &outputs.route_statuses {
        let routes = match record.kind {
            RecordKind::HttpRoute => &view.http_routes,
            RecordKind::GrpcRoute => &view.grpc_routes,
            RecordKind::TcpRoute => &view.tcp_routes,
            RecordKind::TlsRoute => &view.tls_routes,
            RecordKind::Secret
            | RecordKind::ConfigMap
            | RecordKind::GatewayAccessPolicy
            | RecordKind::Gateway => continue,
        };
        let key = (record.name.namespace.clone(), record.name.name.clone());
        let Some(route) = routes.known.get(&key) else { continue };
        let update = || route_status_update(route, parents, now);
        planner.add(record.kind.as_str(), &key, route.resource_version(), update);
    }
    planner.writes
}

impl Planner<'_> {
    fn add<S: Serialize>(
        &mut self,
        kind: &'static str,
        key: &Key,
        version: Option<&str>,
        update: impl FnOnce() -> Option<S>,
    ) {
        let has_room = self.writes.len() < MAX_WRITES_PER_PASS;
        let Some((version, resource)) = version.zip(self.view.resources.get(kind)) else { return };
        let Some(status) = has_room.then(update).flatten() else { return };
        let attempt = (kind, key.clone(), version.to_owned());
        if let Entry::Vacant(attempt) = self.attempts.entry(attempt) {
            attempt.insert(Instant::now());
            let patch = json!({"metadata": {"resourceVersion": version}, "status": status});
            self.writes.push(StatusWrite { resource: resource.clone(), key: key.clone(), patch });
        }
    }
}

impl StatusWrite {
    async fn send(self, client: Client) -> Result<(), kube::Error> {
        let Self { resource, key: (namespace, name), mut patch } = self;
        let api: Api<DynamicObject> = match namespace.as_str() {
            "" => Api::all_with(client, &resource),
            namespace => Api::namespaced_with(client, namespace, &resource),
        };
        let parameters = PatchParams::default();
        let mut written = api.patch_status(&name, &parameters, &Patch::Merge(&patch)).await;
        // COMPAT: the experimental CRDs before v1.2 have another format for the features.
        if resource.kind == CLASS_KIND
            && matches!(&written, Err(kube::Error::Api(it)) if it.code == 422)
        {
            patch["status"]["supportedFeatures"] = Value::Null;
            written = api.patch_status(&name, &parameters, &Patch::Merge(&patch)).await;
        }
        match written {
            // The object has changed, and its watch starts another pass.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            written => written.map(drop),
        }
    }
}
