//! Applies or deletes the objects of one Gateway.

use std::{fmt::Debug, sync::Arc, time::Duration};

use k8s_openapi::{NamespaceResourceScope, api::policy::v1::PodDisruptionBudget};
use kube::{
    Api, Client, Resource, ResourceExt as _,
    api::{DeleteParams, Patch, PatchParams, Preconditions},
};
use lictor_api::{contract::OPERATOR, error::chain, names::prefix};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::timeout;

use super::{
    desired::Workload,
    drift::Applied,
    objects::{Objects, owning_gateway},
};
use crate::{context::permanent_rejection, watch::cache::Key};

/// Timeout for all requests of one job. An admission webhook may take 30 seconds.
const JOB_TIMEOUT: Duration = Duration::from_secs(40);
/// Maximum length of the API server's message in a Gateway's status.
const MAX_MESSAGE_BYTES: usize = 1024;

pub(super) enum Job {
    /// Applies the first workload whose name is free.
    Apply(Vec<Workload>),
    ApplyBudget {
        name: String,
        desired: Value,
        existing: Option<Arc<PodDisruptionBudget>>,
    },
    Delete(Objects),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum WriteError {
    #[error(
        "{kind} {name:?} already exists and does not belong to this Gateway: recreate the \
         Gateway with a free name in the annotation lictor.dev/gateway-workload-name"
    )]
    Foreign { kind: &'static str, name: String },
    #[error("failed to {verb} {kind} {name:?}: {message}")]
    Request { verb: &'static str, kind: String, name: String, message: String, is_permanent: bool },
    #[error("the Kubernetes API server did not respond in time: check its admission webhooks")]
    Timeout,
}

impl WriteError {
    fn request<K: Kind>(verb: &'static str, name: &str, error: &kube::Error) -> Self {
        let message = match error {
            kube::Error::Api(status) => status.message.clone(),
            other => chain(other),
        };
        Self::Request {
            verb,
            kind: K::kind(&()).into_owned(),
            name: name.to_owned(),
            message: prefix(&message, MAX_MESSAGE_BYTES).to_owned(),
            is_permanent: permanent_rejection(error).is_some(),
        }
    }

    pub(super) fn is_permanent(&self) -> bool {
        matches!(self, Self::Foreign { .. } | Self::Request { is_permanent: true, .. })
    }
}

/// A built-in, namespaced kind of object.
trait Kind:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + Serialize
    + DeserializeOwned
{
}

impl<K> Kind for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
        + Clone
        + Debug
        + Serialize
        + DeserializeOwned
{
}

impl Job {
    pub(super) async fn run(
        self,
        client: &Client,
        (namespace, gateway): &Key,
        applied: &mut Applied,
    ) -> Result<(), WriteError> {
        let mut writer = Writer { client, namespace, applied };
        let work = async {
            match self {
                Self::Apply(workloads) => writer.apply_first_free(gateway, &workloads).await,
                Self::ApplyBudget { name, desired, mut existing } => {
                    writer.apply(&name, Some(desired), &mut existing).await
                }
                Self::Delete(objects) => writer.delete_all(&objects).await,
            }
        };
        timeout(JOB_TIMEOUT, Box::pin(work)).await.unwrap_or(Err(WriteError::Timeout))
    }
}

struct Writer<'a> {
    client: &'a Client,
    namespace: &'a str,
    applied: &'a mut Applied,
}

impl Writer<'_> {
    fn api<K: Kind>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), self.namespace)
    }

    async fn apply_first_free(
        &mut self,
        gateway: &str,
        workloads: &[Workload],
    ) -> Result<(), WriteError> {
        let mut result = Ok(());
        for workload in workloads {
            result = Box::pin(self.apply_all(gateway, workload)).await;
            if !matches!(result, Err(WriteError::Foreign { .. })) {
                break;
            }
        }
        result
    }

    /// Reads all three objects before any write, because the caches lack those of other owners.
    async fn apply_all(&mut self, gateway: &str, workload: &Workload) -> Result<(), WriteError> {
        let name = workload.name.as_str();
        let mut objects = Objects {
            account: self.get(name).await?,
            service: self.get(name).await?,
            deployment: self.get(name).await?,
            budget: None,
        };
        let foreign = objects.metadata().find(|(_, meta)| owning_gateway(meta) != Some(gateway));
        if let Some((kind, _)) = foreign {
            return Err(WriteError::Foreign { kind, name: name.to_owned() });
        }
        self.apply(name, Some(workload.account.clone()), &mut objects.account).await?;
        // A rejected Service, for example over a quota, must not block an upgrade of the pods.
        let service = self.apply(name, workload.service(&objects), &mut objects.service).await;
        // Only the Service keeps an application from taking the identity of new pods.
        if objects.service.is_none() && objects.deployment.is_none() {
            return service;
        }
        let deployment = workload.deployment(&objects);
        service.and(self.apply(name, deployment, &mut objects.deployment).await)
    }

    async fn get<K: Kind>(&self, name: &str) -> Result<Option<Arc<K>>, WriteError> {
        let found = self.api::<K>().get_opt(name).await;
        Ok(found.map_err(|error| WriteError::request::<K>("read", name, &error))?.map(Arc::new))
    }

    /// Applies `desired` if `existing` is outdated, and replaces `existing` with the result.
    async fn apply<K: Kind>(
        &mut self,
        name: &str,
        desired: Option<Value>,
        existing: &mut Option<Arc<K>>,
    ) -> Result<(), WriteError> {
        let Some(desired) = desired.filter(|it| self.applied.is_outdated(it, existing.as_deref()))
        else {
            return Ok(());
        };
        let (mut body, mut parameters) = (desired.clone(), PatchParams::apply(OPERATOR));
        // Force only the version whose owner and replicas were read.
        if let Some(version) = existing.as_deref().and_then(|it| it.resource_version()) {
            body["metadata"]["resourceVersion"] = version.into();
            parameters = parameters.force();
        }
        let response = self.api::<K>().patch(name, &parameters, &Patch::Apply(body)).await;
        let object = response.map_err(|error| WriteError::request::<K>("apply", name, &error))?;
        self.applied.record(&desired, &object);
        *existing = Some(Arc::new(object));
        Ok(())
    }

    async fn delete_all(&self, objects: &Objects) -> Result<(), WriteError> {
        let service = self.delete(objects.service.as_deref()).await;
        let deployment = self.delete(objects.deployment.as_deref()).await;
        let account = self.delete(objects.account.as_deref()).await;
        service.and(deployment).and(account).and(self.delete(objects.budget.as_deref()).await)
    }

    async fn delete<K: Kind>(&self, object: Option<&K>) -> Result<(), WriteError> {
        let Some(object) = object else { return Ok(()) };
        // The cached object may have been replaced or orphaned.
        let unchanged =
            Preconditions { uid: object.uid(), resource_version: object.resource_version() };
        let (name, parameters) =
            (object.name_any(), DeleteParams::background().preconditions(unchanged));
        match self.api::<K>().delete_opt(&name, &parameters).await {
            // The watch reports the new version, which starts another job.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            deleted => {
                deleted.map(drop).map_err(|it| WriteError::request::<K>("delete", &name, &it))
            }
        }
    }
}
