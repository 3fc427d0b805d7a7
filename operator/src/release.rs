//! The objects of this operator's Helm release. Detects an uninstall and other releases.
//!
//! A cluster can run only one release, because two would inject the same pods and overwrite each
//! other's root CA ConfigMaps. The older release keeps running, and the operator of the newer
//! release waits.

use std::time::Duration;

use k8s_openapi::{
    api::{
        admissionregistration::v1::MutatingWebhookConfiguration,
        apps::v1::{DaemonSet, Deployment, StatefulSet},
        coordination::v1::Lease,
        core::v1::{ConfigMap, Namespace, Secret, Service, ServiceAccount},
        rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding},
    },
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kube::{
    Api, Client, Resource, ResourceExt as _,
    api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions},
    core::{ApiResource, DynamicObject, PartialObjectMeta},
};
use lictor_operator_base::config::Config;
use serde_json::json;

use crate::{context::Events, health::Readiness};

/// Label selector that matches the chart's objects in any release.
const CHART_LABEL: &str = "app.kubernetes.io/name=lictor";
/// Namespace of cluster DNS and of the roles for editing it.
const DNS_NAMESPACE: &str = "kube-system";
/// Annotation that makes Helm keep an object on uninstall.
const KEEP_ANNOTATION: &str = "helm.sh/resource-policy";
/// Interval between checks for another release.
const OTHER_RELEASE_INTERVAL: Duration = Duration::from_secs(5);
/// How many times the operator checks whether the release's other objects are gone, after its
/// Deployment was deleted. The checks are [`UNINSTALL_CHECK_INTERVAL`] apart. Helm deletes objects
/// one by one, which takes seconds from a remote client.
const UNINSTALL_CHECK_ATTEMPTS: u32 = 8;
const UNINSTALL_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// An object, by kind and name.
#[derive(Debug, Clone)]
pub struct NamedObject {
    kind: ApiResource,
    namespace: Option<String>,
    pub name: String,
}

impl NamedObject {
    /// Refers to an object in `namespace`, or to a cluster-scoped object if it is `None`.
    pub fn new<K: Resource<DynamicType = ()>>(namespace: Option<&str>, name: String) -> Self {
        Self { kind: ApiResource::erase::<K>(&()), namespace: namespace.map(str::to_owned), name }
    }

    fn api(&self, client: &Client) -> Api<DynamicObject> {
        match &self.namespace {
            Some(namespace) => Api::namespaced_with(client.clone(), namespace, &self.kind),
            None => Api::all_with(client.clone(), &self.kind),
        }
    }

    /// Deletes the object. Succeeds if it does not exist.
    pub async fn delete(&self, client: &Client) -> Result<(), kube::Error> {
        self.delete_with(client, &DeleteParams::default()).await
    }

    async fn delete_with(
        &self,
        client: &Client,
        parameters: &DeleteParams,
    ) -> Result<(), kube::Error> {
        match self.api(client).delete(&self.name, parameters).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// Removes the [`KEEP_ANNOTATION`], and returns delete preconditions that match the updated
    /// object. A reinstall restores the annotation, so a later delete with these preconditions
    /// fails.
    async fn mark_for_deletion(&self, client: &Client) -> Result<Preconditions, kube::Error> {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {KEEP_ANNOTATION: null}}}));
        let (api, parameters) = (self.api(client), PatchParams::default());
        let marked = api.patch_metadata(&self.name, &parameters, &patch).await?;
        Ok(Preconditions { resource_version: marked.resource_version(), uid: marked.uid() })
    }

    /// Returns a label's value, or `None` if the label or the object does not exist.
    pub async fn label(&self, client: &Client, key: &str) -> Result<Option<String>, kube::Error> {
        let found = self.api(client).get_metadata_opt(&self.name).await?;
        Ok(found.and_then(|found| found.labels().get(key).cloned()))
    }

    /// Makes `owner` the object's only owner. Returns the updated metadata.
    async fn set_owner(
        &self,
        client: &Client,
        owner: &OwnerReference,
    ) -> Result<PartialObjectMeta<DynamicObject>, kube::Error> {
        // Replace all existing owner references, because an object is garbage collected only when
        // all of its owners are gone.
        let owners = json!([{"$patch": "replace"}, owner]);
        let patch = Patch::Strategic(json!({"metadata": {"ownerReferences": owners}}));
        self.api(client).patch_metadata(&self.name, &PatchParams::default(), &patch).await
    }

    /// Returns whether an error means that the object does not exist. Providers that lock
    /// `kube-system`, such as GKE Autopilot, respond with 403 instead of 404.
    fn is_missing(&self, error: &kube::Error) -> bool {
        let kube::Error::Api(status) = error else { return false };
        let is_of_dns = self.namespace.as_deref() == Some(DNS_NAMESPACE);
        status.code == 404 || (status.code == 403 && is_of_dns)
    }

    /// Returns whether the object does not exist, or is being deleted.
    async fn is_gone(&self, client: &Client) -> Result<bool, kube::Error> {
        let found = self.api(client).get_metadata_opt(&self.name).await?;
        Ok(found.is_none_or(|found| found.metadata.deletion_timestamp.is_some()))
    }
}

// === the objects ===

fn operator_deployment(config: &Config) -> NamedObject {
    NamedObject::new::<Deployment>(Some(&config.namespace), config.operator_name())
}

/// Returns the webhook's configuration.
pub fn webhook(config: &Config) -> NamedObject {
    NamedObject::new::<MutatingWebhookConfiguration>(None, config.webhook.configuration.clone())
}

/// Returns the Secret that the servers share.
pub fn server_keys(config: &Config) -> NamedObject {
    NamedObject::new::<Secret>(Some(&config.namespace), config.server_keys())
}

/// Returns the objects that the operator creates for itself, and those of the CNI plugin.
///
/// The plugin can be in another namespace. It gets no owner reference, because the permission to
/// patch its DaemonSet would give the operator root on every node.
pub fn own_objects(config: &Config) -> Vec<NamedObject> {
    let namespace = Some(config.namespace.as_str());
    let mut objects = vec![
        NamedObject::new::<Secret>(namespace, config.webhook_secret()),
        NamedObject::new::<Lease>(namespace, config.lease_name()),
    ];
    if let namespace @ Some(_) = config.cni_namespace.as_deref() {
        let name = format!("{}-cni", config.fullname);
        objects.push(NamedObject::new::<DaemonSet>(namespace, name.clone()));
        objects.push(NamedObject::new::<ServiceAccount>(namespace, name));
    }
    objects
}

/// Returns one of the release's ClusterRoles and its binding.
fn cluster_role(config: &Config, component: &str) -> [NamedObject; 2] {
    let name = format!("{}:{}-{component}", config.namespace, config.fullname);
    let binding = NamedObject::new::<ClusterRoleBinding>(None, name.clone());
    [NamedObject::new::<ClusterRole>(None, name), binding]
}

/// Returns one of the release's RoleBindings for cluster DNS, and its Role.
fn dns_role(config: &Config, component: &str) -> [NamedObject; 2] {
    let name = format!("{}:{}-{component}-dns", config.namespace, config.fullname);
    let binding = NamedObject::new::<RoleBinding>(Some(DNS_NAMESPACE), name.clone());
    [binding, NamedObject::new::<Role>(Some(DNS_NAMESPACE), name)]
}

/// Returns the RBAC objects that the cleanup deletes, in order.
///
/// Two deletions end the operator's access, so they come last. Deleting the ClusterRoleBinding
/// leaves only the rights of [`cleanup_role`]. Deleting the operator's ServiceAccount invalidates its
/// token. Kubernetes garbage collects the remaining roles with these two objects.
fn cleanup_rbac(config: &Config) -> Vec<NamedObject> {
    let account = |name| NamedObject::new::<ServiceAccount>(Some(&config.namespace), name);
    let [_, binding] = cluster_role(config, "cleanup");
    let mut cleanup_rbac = Vec::from(dns_role(config, "cleanup"));
    if config.servers.external {
        // External servers use this ServiceAccount to validate the operator's token with a
        // TokenReview.
        cleanup_rbac.push(account(format!("{}-server", config.fullname)));
    }
    cleanup_rbac.extend([binding, account(config.operator_name())]);
    cleanup_rbac
}

/// Returns the cleanup's RoleBinding and Role in the release's namespace. They allow the deletion of
/// the operator's ServiceAccount.
fn cleanup_role(config: &Config) -> [NamedObject; 2] {
    let (namespace, name) = (Some(config.namespace.as_str()), config.cleanup_name());
    [
        NamedObject::new::<RoleBinding>(namespace, name.clone()),
        NamedObject::new::<Role>(namespace, name),
    ]
}

// === another release ===

type WebhookConfigurationMeta = PartialObjectMeta<MutatingWebhookConfiguration>;

/// Returns the name of a webhook configuration that is older than the configuration `own`.
fn older_release<'a>(own: &str, found: &'a [WebhookConfigurationMeta]) -> Option<&'a str> {
    let age =
        |one: &WebhookConfigurationMeta| (one.creation_timestamp().map(|time| time.0), one.uid());
    let is_own = |one: &&WebhookConfigurationMeta| one.metadata.name.as_deref() == Some(own);
    let own = found.iter().find(is_own).map(age);
    let mut others = found.iter().filter(|one| !is_own(one));
    let first = others.find(|other| own.as_ref().is_none_or(|own| age(other) < *own))?;
    first.metadata.name.as_deref()
}

/// Waits until the cluster has no older lictor release. Meanwhile, the readiness probe fails with
/// the reason.
pub async fn wait_until_oldest_release(client: &Client, config: &Config, readiness: &Readiness) {
    let configurations = Api::<WebhookConfigurationMeta>::all(client.clone());
    let of_lictor = ListParams::default().labels(CHART_LABEL);
    let mut is_reported = false;
    loop {
        match configurations.list(&of_lictor).await {
            Ok(found) => {
                let own = &config.webhook.configuration;
                let Some(other) = older_release(own, &found.items) else { return };
                if !is_reported {
                    report_other_release(client, config, readiness, other).await;
                    is_reported = true;
                }
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::warn!(error, "failed to check for another release");
            }
        }
        tokio::time::sleep(OTHER_RELEASE_INTERVAL).await;
    }
}

async fn report_other_release(
    client: &Client,
    config: &Config,
    readiness: &Readiness,
    other: &str,
) {
    let text = format!(
        "the cluster has another release of lictor, whose MutatingWebhookConfiguration is \
         {other:?}: uninstall one of the two, or delete that object if nothing else is left of its \
         release"
    );
    tracing::error!("{text}");
    readiness.set_not_ready(text.clone());
    let deployment = operator_deployment(config);
    match deployment.api(client).get_metadata(&deployment.name).await {
        Ok(found) => {
            let about = found.object_ref(&deployment.kind);
            Events::new(client, config).warn(&about, "AnotherRelease", "Start", &text).await;
        }
        Err(error) => {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "failed to publish event about the other release");
        }
    }
}

// === Uninstall ===

/// Returns whether the release is being uninstalled.
///
/// That is the case if its namespace is terminating, or if the operator's Deployment, the servers,
/// the webhook Service and the operator's ConfigMap are all gone. If the Deployment is only being
/// recreated, the other objects still exist. The ConfigMap is checked last, because a reinstall
/// creates it first.
pub async fn is_uninstalled(client: &Client, config: &Config) -> Result<bool, kube::Error> {
    let namespace = config.namespace.as_str();
    if NamedObject::new::<Namespace>(None, namespace.to_owned()).is_gone(client).await? {
        return Ok(true);
    }
    let servers =
        NamedObject::new::<StatefulSet>(Some(namespace), format!("{}-server", config.fullname));
    let webhook = NamedObject::new::<Service>(Some(namespace), config.webhook.service.clone());
    let settings = NamedObject::new::<ConfigMap>(Some(namespace), config.operator_name());
    for attempt in 0..UNINSTALL_CHECK_ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(UNINSTALL_CHECK_INTERVAL).await;
        }
        if !operator_deployment(config).is_gone(client).await? {
            return Ok(false);
        }
        if servers.is_gone(client).await?
            && webhook.is_gone(client).await?
            && settings.is_gone(client).await?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Marks the operator's remaining RBAC objects for deletion. Pass the result to
/// [`delete_cleanup_rbac`].
pub async fn mark_cleanup_rbac(
    client: &Client,
    config: &Config,
) -> Vec<(NamedObject, Preconditions)> {
    let mut marked = Vec::new();
    for object in cleanup_rbac(config) {
        match object.mark_for_deletion(client).await {
            Ok(state) => marked.push((object, state)),
            Err(error) if object.is_missing(&error) => {}
            Err(error) => log_delete_failure(&object, &error),
        }
    }
    marked
}

/// Deletes the RBAC objects that `mark_cleanup_rbac` returned. Stops and returns false if a
/// reinstall has changed any of them in the meantime.
pub async fn delete_cleanup_rbac(
    client: &Client,
    config: &Config,
    marked: Vec<(NamedObject, Preconditions)>,
) -> bool {
    let account = marked.last().filter(|(object, _)| object.name == config.operator_name());
    if let Some((account, Preconditions { uid: Some(uid), .. })) = account {
        let owner = OwnerReference {
            api_version: account.kind.api_version.clone(),
            kind: account.kind.kind.clone(),
            name: account.name.clone(),
            uid: uid.clone(),
            ..OwnerReference::default()
        };
        for object in cleanup_role(config) {
            match object.set_owner(client, &owner).await {
                Err(error) if !object.is_missing(&error) => log_delete_failure(&object, &error),
                _ => {}
            }
        }
    }
    // A reinstall changes the ServiceAccount before any role, so a dry run detects it in time.
    let dry_run = account.map(|marked| (marked, true));
    for ((object, state), dry_run) in dry_run.into_iter().chain(marked.iter().map(|it| (it, false)))
    {
        let preconditions = Some(state.clone());
        let parameters = DeleteParams { preconditions, dry_run, ..DeleteParams::default() };
        match object.delete_with(client, &parameters).await {
            Ok(()) => {}
            Err(kube::Error::Api(status)) if status.code == 409 => return false,
            Err(error) => log_delete_failure(object, &error),
        }
    }
    true
}

fn log_delete_failure(object: &NamedObject, error: &kube::Error) {
    let error: &dyn std::error::Error = error;
    let (kind, name) = (object.kind.kind.as_str(), object.name.as_str());
    tracing::warn!(error, kind, name, "failed to delete object");
}

/// Makes the release namespace the owner of the release's objects outside it, so that they are
/// garbage collected with the namespace.
///
/// The ClusterRoles that the uninstall cleanup needs until its last step are an exception. Their
/// owner is the cleanup's ClusterRoleBinding, because the operator cannot delete them once that
/// binding is gone. Tries all objects before returning the first error.
pub async fn set_owner_references(client: &Client, config: &Config) -> Result<(), kube::Error> {
    let namespaces = Api::<PartialObjectMeta<Namespace>>::all(client.clone());
    let namespace = namespaces.get(&config.namespace).await?;
    let Some(owner) = namespace.owner_ref(&()) else { return Ok(()) };
    let webhook = webhook(config);
    let [last_role, last_binding] = cluster_role(config, "cleanup");
    let mut objects = vec![webhook.clone(), last_binding.clone()];
    let mut of_last = vec![last_role];
    let of_gateways = cluster_role(config, "cleanup-gateways");
    of_last.extend(of_gateways.clone());
    objects.extend(cluster_role(config, "operator"));
    // The roles that Kubernetes aggregates have no bindings.
    objects.extend(
        ["view", "edit"].map(|component| cluster_role(config, component)).map(|[role, _]| role),
    );
    let of_servers = if config.servers.external { &mut of_last } else { &mut objects };
    of_servers.extend(cluster_role(config, "server"));
    objects.extend(
        ["cleanup", "operator"].into_iter().flat_map(|component| dns_role(config, component)),
    );
    let mut result = Ok(());
    for object in objects {
        match object.set_owner(client, &owner).await {
            Ok(binding) if object.name == last_binding.name => {
                let Some(binding) = binding.owner_ref(&last_binding.kind) else { continue };
                for role in &of_last {
                    let is_optional =
                        !config.gateway_api.has_routes() && role.name == of_gateways[0].name;
                    match role.set_owner(client, &binding).await {
                        Err(kube::Error::Api(status))
                            if is_optional && matches!(status.code, 403 | 404) => {}
                        other => result = result.and(other.map(drop)),
                    }
                }
            }
            Ok(_) => {}
            // Ignore missing objects, because some roles are optional. A missing webhook
            // configuration is an error that causes a retry, because Helm creates that object last.
            Err(error) if object.is_missing(&error) && object.name != webhook.name => {}
            Err(error) => result = result.and(Err(error)),
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::api_server;

    fn configuration(name: &str, second: u32) -> WebhookConfigurationMeta {
        let created = format!("2026-01-01T00:00:{second:02}Z");
        let metadata = json!({"name": name, "uid": name, "creationTimestamp": created});
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    }

    #[test]
    fn only_newer_release_detects_a_conflict() {
        let (first, second) = (configuration("b", 1), configuration("a", 2));
        let both = [second.clone(), first.clone()];
        assert_eq!(older_release("b", &both), None);
        assert_eq!(older_release("a", &both), Some("b"));
        assert_eq!(older_release("c", &both[..1]), Some("a"), "the own configuration is missing");
        assert_eq!(older_release("a", &[second]), None);
        assert_eq!(older_release("a", &[]), None);
    }

    #[test]
    fn deletes_external_server_account_near_the_end() {
        let mut config = Config::for_tests();
        let names = |config: &Config| -> Vec<String> {
            cleanup_rbac(config).into_iter().map(|right| right.name).collect()
        };
        assert_eq!(names(&config)[2..], ["lictor:lictor-cleanup", "lictor-operator"]);
        config.servers.external = true;
        let last = ["lictor-server", "lictor:lictor-cleanup", "lictor-operator"];
        assert_eq!(names(&config)[2..], last);
    }

    /// GKE Autopilot forbids writes to `kube-system`.
    #[tokio::test]
    async fn sets_owner_references_even_if_kube_system_is_forbidden() {
        let (context, _server) = api_server::context(|request| {
            let path = request.uri().path();
            if path.contains("/namespaces/kube-system/") {
                return api_server::forbidden();
            }
            (200, json!({"metadata": {"name": path.rsplit('/').next(), "uid": path}}))
        })
        .await;
        set_owner_references(&context.client, &context.config).await.unwrap();
    }

    #[test]
    fn uid_breaks_tie_between_releases() {
        let both = [configuration("a", 1), configuration("b", 1)];
        assert_eq!((older_release("a", &both), older_release("b", &both)), (None, Some("a")));
    }
}
