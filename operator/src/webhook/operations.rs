//! Warns the user of `kubectl drain`, `helm uninstall` and `kubectl delete namespace` about the
//! effect on the mesh. The operation itself is always admitted.
//!
//! The chart's match conditions select these requests. Helm updates the Secret of its release before
//! it deletes anything, so that update is the last request that reaches the webhook.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client,
    api::{DynamicObject, ListParams},
    core::{
        PartialObjectMeta,
        admission::{AdmissionRequest, AdmissionResponse},
    },
};
use lictor_operator_base::{config::Config, contract::registered_pods};
use tokio::time::timeout;

use crate::{controllers::next_page_token, watch::cache::object_key};

/// Maximum number of pods that a warning names.
const MAX_NAMED_PODS: u32 = 5;
/// Timeout for listing those pods. The API server waits two seconds for the webhook.
const LIST_TIMEOUT: Duration = Duration::from_millis(1500);

/// An administrator's operation that affects the whole mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    EvictOnlyServer,
    Uninstall,
}

impl Operation {
    pub(super) fn of(request: &AdmissionRequest<DynamicObject>) -> Option<Self> {
        match request.kind.kind.as_str() {
            "Eviction" => Some(Self::EvictOnlyServer),
            "Secret" | "Namespace" => Some(Self::Uninstall),
            _ => None,
        }
    }

    pub(super) async fn admit(
        self,
        request: &AdmissionRequest<DynamicObject>,
        client: &Client,
        config: &Config,
    ) -> AdmissionResponse {
        let warning = match self {
            Self::EvictOnlyServer => Some(format!(
                "{} is the only server, so no mesh pod can start until it runs again. With a \
                 node-local volume, it stays Pending until you uncordon its node. For production, \
                 set the chart value server.replicas=3",
                request.name
            )),
            Self::Uninstall => uninstall_warning(client, config).await,
        };
        let mut response = AdmissionResponse::from(request);
        response.warnings = warning.map(|text| vec![format!("lictor: {text}")]);
        response
    }
}

/// Returns a warning unless it is certain that no pod depends on the release.
async fn uninstall_warning(client: &Client, config: &Config) -> Option<String> {
    let running = format!(
        "metadata.namespace!={},status.phase!=Succeeded,status.phase!=Failed",
        config.namespace
    );
    let first =
        ListParams::default().labels(&registered_pods()).fields(&running).limit(MAX_NAMED_PODS);
    let pods = Api::<PartialObjectMeta<Pod>>::all(client.clone());
    let subject = match timeout(LIST_TIMEOUT, pods.list(&first)).await {
        Ok(Ok(page)) if page.items.is_empty() => return None,
        Ok(Ok(page)) => {
            let names =
                page.iter().map(object_key).map(|(namespace, name)| format!("{namespace}/{name}"));
            let more = if next_page_token(&page).is_some() { " and others" } else { "" };
            format!("these pods are still in the mesh: {}{more}", Vec::from_iter(names).join(", "))
        }
        Ok(Err(_)) | Err(_) => "pods may still be in the mesh".to_owned(),
    };
    Some(format!(
        "{subject}. Their calls will fail when a destination restarts or a certificate expires, \
         and their replacements will be open to all. Install lictor again, and follow docs/kubernetes/leave.md first"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::controllers::api_server;

    async fn warning(response: (u16, Value)) -> Option<String> {
        let (context, _server) = api_server::context(move |_| response.clone()).await;
        uninstall_warning(&context.client, &context.config).await
    }

    #[tokio::test]
    async fn uninstall_is_silent_only_without_mesh_pods() {
        assert_eq!(warning((200, json!({"metadata": {}, "items": []}))).await, None);
        let pod = json!({"metadata": {"namespace": "shop", "name": "web-1"}});
        let page = json!({"metadata": {"continue": "next"}, "items": [pod]});
        let text = warning((200, page)).await.unwrap();
        assert!(text.contains("in the mesh: shop/web-1 and others."), "{text}");
        assert!(warning(api_server::forbidden()).await.unwrap().starts_with("pods may"));
    }
}
