//! Records in the statuses of ServiceIntentions resources that new pods no longer enforce them.

use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, Client, ResourceExt as _,
    api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams},
};
use serde_json::{Value, json};

use crate::controllers::next_page_token;

const PAGE_SIZE: u32 = 500;

/// Makes the condition `Effective` of all resources false.
pub(super) async fn retire_statuses(client: &Client) -> Result<(), kube::Error> {
    let kind = GroupVersionKind::gvk("consul.hashicorp.com", "v1alpha1", "ServiceIntentions");
    let resource = ApiResource::from_gvk_with_plural(&kind, "serviceintentions");
    let all = Api::<DynamicObject>::all_with(client.clone(), &resource);
    let mut params = ListParams::default().limit(PAGE_SIZE);
    loop {
        let page = all.list(&params).await?;
        for object in &page {
            let Some(patch) = status_patch(object) else { continue };
            let namespace = object.namespace().unwrap_or_default();
            let api = Api::<DynamicObject>::namespaced_with(client.clone(), &namespace, &resource);
            let (name, patch) = (object.name_any(), Patch::Merge(patch));
            match api.patch_status(&name, &PatchParams::default(), &patch).await {
                // The object is gone, or the operator of a new installation has written it.
                Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
                other => drop(other?),
            }
        }
        let Some(token) = next_page_token(&page) else { return Ok(()) };
        params.continue_token = Some(token);
    }
}

/// Returns the patch for a resource that has the condition. `Synced` stays, because a rebuild relies on it.
fn status_patch(object: &DynamicObject) -> Option<Value> {
    let mut conditions = object.data["status"]["conditions"].as_array()?.clone();
    *conditions.iter_mut().find(|condition| condition["type"] == "Effective")? = json!({
        "type": "Effective", "status": "False", "reason": "Uninstalled",
        "message": "lictor is uninstalled, so new pods get no sidecar and accept all calls",
        "lastTransitionTime": Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
    });
    let metadata = json!({"resourceVersion": object.metadata.resource_version});
    Some(json!({"metadata": metadata, "status": {"conditions": conditions}}))
}
