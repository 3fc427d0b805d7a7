//! Makes Kubernetes retry the creation of missing server pods, and reports the loss of their data.
//!
//! After a quick reinstall, terminating pods of the old StatefulSet still hold the pod names. The
//! StatefulSet controller then backs off for up to 1,000 seconds, and does not notice when those
//! pods are gone. Any change to the new StatefulSet triggers a retry.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::{
    Api, Resource as _,
    api::{Patch, PatchParams},
    core::{ApiResource, Object},
};
use lictor_api::types::rebuild::{LOST_DATA_EFFECT, LOST_DATA_FIX};
use lictor_runtime::Tasks;
use serde::Deserialize;
use serde_json::json;

use super::{LastError, count_failure};
use crate::{authority::seconds, context::Context};

/// Annotation with the Unix time of the last retry.
const RETRY_ANNOTATION: &str = "lictor.dev/pod-creation-retry";
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Kubernetes' own backoff handles lasting failures, such as an exhausted quota.
const MAX_RETRIES: usize = 120;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct ReplicaCount {
    replicas: i32,
}

/// Starts the controller, unless the servers are external. It is idle once all pods exist.
pub fn start<S: Send + Sync + 'static>(tasks: &Tasks, context: &Arc<Context<S>>) {
    if context.config.servers.external {
        return;
    }
    let context = Arc::clone(context);
    tasks.spawn_until_shutdown("controllers.server_pods", async move {
        retry_until_created(&context, RETRY_INTERVAL).await;
        // The operator exits if a controller's task ends.
        std::future::pending::<()>().await;
    });
}

async fn retry_until_created<S>(context: &Context<S>, interval: Duration) {
    let mut last_error = LastError::default();
    for _ in 0..MAX_RETRIES {
        match reconcile(context).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => {
                count_failure("server_pods");
                let error: &dyn std::error::Error = &error;
                if last_error.is_new(error) {
                    tracing::warn!(error, "failed to check or annotate the servers' StatefulSet");
                }
            }
        }
        tokio::time::sleep(interval).await;
    }
    let (namespace, fullname) = (&context.config.namespace, &context.config.fullname);
    tracing::warn!(
        "stopped waiting for the server pods; look for old terminating pods, and run: \
         kubectl -n {namespace} describe statefulset {fullname}-server"
    );
}

/// Triggers a retry if pods are missing. Returns whether all pods exist.
async fn reconcile<S>(context: &Context<S>) -> kube::Result<bool> {
    let (config, kind) = (&context.config, ApiResource::erase::<StatefulSet>(&()));
    let api: Api<Object<ReplicaCount, ReplicaCount>> =
        Api::namespaced_with(context.client.clone(), &config.namespace, &kind);
    let name = format!("{}-server", config.fullname);
    // Helm creates the StatefulSet after the operator's Deployment.
    let Some(servers) = api.get_opt(&name).await? else { return Ok(false) };
    if servers.status.unwrap_or_default().replicas >= servers.spec.replicas {
        return Ok(true);
    }
    let now = seconds(SystemTime::now()).to_string();
    let patch = json!({"metadata": {"annotations": {RETRY_ANNOTATION: now}}});
    // The status subresource accepts annotations, but gives no access to the pod template.
    api.patch_status(&name, &PatchParams::default(), &Patch::Merge(patch)).await?;
    Ok(false)
}

/// Publishes an Event about the servers' StatefulSet, if the release has one. `lictor doctor` reports
/// the loss too.
pub(super) async fn report_lost_data<S>(context: &Context<S>) {
    let config = &context.config;
    let api = Api::<StatefulSet>::namespaced(context.client.clone(), &config.namespace);
    if let Ok(servers) = api.get_metadata(&format!("{}-server", config.fullname)).await {
        let note = format!("the servers have lost their data: {LOST_DATA_EFFECT}; {LOST_DATA_FIX}");
        context.warn(&servers.object_ref(&()), "ServerDataLost", "Rebuild", &note).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    use http::Method;
    use serde_json::Value;

    use super::*;
    use crate::controllers::api_server;

    fn with_pods(pods: i32) -> (u16, Value) {
        (200, json!({"metadata": {}, "spec": {"replicas": 3}, "status": {"replicas": pods}}))
    }

    /// Counts the status patches. Reads get `responses` in order, and then the last one again.
    async fn count_retries(responses: Vec<(u16, Value)>) -> usize {
        let (reads, retries) = (AtomicUsize::new(0), Arc::new(AtomicUsize::new(0)));
        let patches = Arc::clone(&retries);
        let (context, _stop) = api_server::context(move |request| {
            if request.method() == Method::GET {
                return responses[reads.fetch_add(1, Relaxed).min(responses.len() - 1)].clone();
            }
            assert!(request.uri().path().ends_with("/statefulsets/lictor-server/status"));
            patches.fetch_add(1, Relaxed);
            with_pods(0)
        })
        .await;
        retry_until_created(&context, Duration::ZERO).await;
        retries.load(Relaxed)
    }

    #[tokio::test]
    async fn retries_until_all_pods_exist() {
        let mut responses = vec![api_server::not_found(), api_server::forbidden()];
        responses.extend([0, 2, 3, 2].map(with_pods));
        assert_eq!(count_retries(responses).await, 2);
    }

    #[tokio::test]
    async fn does_not_write_without_missing_pods() {
        assert_eq!(count_retries(vec![with_pods(3)]).await, 0);
        assert_eq!(count_retries(vec![with_pods(5)]).await, 0);
    }

    #[tokio::test]
    async fn retries_are_bounded() {
        assert_eq!(count_retries(vec![with_pods(2)]).await, MAX_RETRIES);
    }
}
