//! Creates the Secret that the servers use to authenticate each other, if it is missing.
//! With the strict profile, also creates the Secret with their encryption key.
//!
//! Server pods cannot start without the Secret, so this controller must not depend on the servers
//! or on their root CA certificates. The Secret holds a CA rather than a server certificate. Each
//! server uses the CA daily to sign its own certificate, for a key that never leaves its pod.
//!
//! INVARIANT: the Secret contains no server certificate, and this controller never overwrites an
//! existing Secret. Running servers would not trust servers that start with a different Secret.
//! `rotate-server-ca` replaces the CA safely.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use k8s_openapi::{
    ByteString,
    api::{
        apps::v1::StatefulSet,
        core::v1::{Pod, Secret},
    },
};
use kube::{
    Api, Resource as _,
    api::{ListParams, ObjectMeta, Patch, PatchParams},
    core::{ApiResource, NotUsed, Object},
};
use lictor_api::contract::OPERATOR;
use lictor_operator_base::contract::MANAGED_BY_LABEL;
use lictor_runtime::Tasks;
use metrics::gauge;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{backoff, count_failure};
use crate::{
    authority::{
        Authority, SERVER_CA_BUNDLE, SERVER_CA_CERTIFICATE, SERVER_CA_KEY, seconds, validity,
    },
    context::Context,
    metrics::SERVER_CA_EXPIRY,
};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Remaining CA lifetime below which the operator warns.
const MIN_REMAINING_TTL: Duration = DAY.saturating_mul(90);
/// Interval between checks that the Secret exists.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The servers' StatefulSet, reduced to its status.
type ServerStatefulSet = Object<NotUsed, ReplicaStatus>;
type UntypedPod = Object<Value, Value>;

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ReplicaStatus {
    ready_replicas: i32,
}

/// Starts the controller, unless the servers are external or the user supplies the Secrets.
pub fn start<S: Send + Sync + 'static>(tasks: &Tasks, context: &Arc<Context<S>>) {
    let servers = &context.config.servers;
    if servers.external || (!servers.make_keys && servers.encryption_key_secret.is_none()) {
        return;
    }
    let context = Arc::clone(context);
    tasks.spawn_until_shutdown("controllers.server_keys", async move {
        let (mut backoff, mut is_warned) = (backoff(), false);
        loop {
            let encryption = ensure_encryption_key(&context).await;
            let pause = match reconcile(&context, &mut is_warned).await.and(encryption) {
                Ok(()) => {
                    backoff.reset_delay();
                    CHECK_INTERVAL
                }
                Err(error) => {
                    count_failure("server_keys");
                    let (error, pause): (&dyn std::error::Error, _) =
                        (&*error, backoff.next_pause());
                    tracing::warn!(error, ?pause, "failed to check or create the servers' Secret");
                    pause
                }
            };
            tokio::time::sleep(pause).await;
        }
    });
}

/// Creates the Secret if it is missing. Warns once when its CA is close to expiry.
async fn reconcile<S>(context: &Context<S>, is_warned: &mut bool) -> Result<(), BoxError> {
    let (client, config) = (&context.client, &context.config);
    if !config.servers.make_keys {
        return Ok(());
    }
    let (secrets, name) =
        (Api::<Secret>::namespaced(client.clone(), &config.namespace), config.server_keys());
    let Some(found) = secrets.get_opt(&name).await? else {
        create_secret(&secrets, &name, &config.pod_name, generate_secret_data()?).await?;
        return warn_of_running_servers(context, &name).await;
    };
    let authority = found.data.as_ref().and_then(|data| data.get(SERVER_CA_BUNDLE));
    let Some((_, end)) = authority.and_then(|authority| validity(&authority.0)) else {
        return Ok(());
    };
    gauge!(SERVER_CA_EXPIRY).set(end as f64);
    let is_near = end < seconds(SystemTime::now() + MIN_REMAINING_TTL);
    if is_near && !*is_warned {
        let note = "the servers' CA expires within 90 days: replace it without an outage with \
                    `lictor-operator rotate-server-ca`, whose --help has the commands";
        context.warn(&found.object_ref(&()), "ServerKeysEnd", "Check", note).await;
    }
    *is_warned = is_near;
    Ok(())
}

/// Creates the encryption key before the election, because the servers cannot start without it. The
/// leader retries after a failure, and reports it.
pub async fn create_encryption_key_early<S>(context: &Context<S>) {
    if let Err(error) = ensure_encryption_key(context).await {
        tracing::debug!(
            error = &*error as &dyn std::error::Error,
            "failed to create the encryption key"
        );
    }
}

/// Creates the Secret with the encryption key if it is missing. Nothing deletes that Secret, because
/// volumes and snapshots outlive the release.
async fn ensure_encryption_key<S>(context: &Context<S>) -> Result<(), BoxError> {
    let (client, config) = (&context.client, &context.config);
    let Some(name) = &config.servers.encryption_key_secret else { return Ok(()) };
    let secrets = Api::<Secret>::namespaced(client.clone(), &config.namespace);
    if secrets.get_opt(name).await?.is_some() {
        return Ok(());
    }
    // With a new Secret, kubelet would overwrite the mounted key, which may be the last copy.
    let kind = ApiResource::erase::<Pod>(&());
    let pods = Api::<UntypedPod>::namespaced_with(client.clone(), &config.namespace, &kind);
    let selector = ListParams::default().labels("app.kubernetes.io/component=server");
    let servers = pods.list(&selector).await?.items;
    if let Some(server) = servers.iter().find(|pod| has_mounted(pod, name)) {
        let note = format!(
            "Secret {name} is missing: restore it before any server restarts; see \
             docs/kubernetes/encryption.md"
        );
        context.warn(&server.object_ref(&kind), "EncryptionKeyMissing", "Check", &note).await;
        return Err(note.into());
    }
    let key: String = serde_json::from_value(json!(generate_key()?))?;
    let data = [("keys".to_owned(), ByteString(format!("{key}\n").into_bytes()))];
    create_secret(&secrets, name, &config.pod_name, data.into()).await
}

fn has_mounted(pod: &UntypedPod, secret: &str) -> bool {
    let mut volumes = pod.spec["volumes"].as_array().into_iter().flatten();
    pod.status.as_ref().is_some_and(|status| status["phase"] == "Running")
        && volumes.any(|volume| {
            // Without the strict profile, servers mount the Secret whether or not it exists.
            volume["secret"]["secretName"] == secret && volume["secret"]["optional"] != true
        })
}

async fn create_secret(
    secrets: &Api<Secret>,
    name: &str,
    manager: &str,
    data: BTreeMap<String, ByteString>,
) -> Result<(), BoxError> {
    let secret = Secret {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([(MANAGED_BY_LABEL.to_owned(), OPERATOR.to_owned())].into()),
            ..ObjectMeta::default()
        },
        data: Some(data),
        ..Secret::default()
    };
    // Use server-side apply, because RBAC can restrict `patch` to one Secret name but not
    // `create`. A Secret created concurrently causes a conflict.
    let parameters = PatchParams::apply(manager);
    secrets.patch(name, &parameters, &Patch::Apply(secret)).await?;
    tracing::info!(secret = name, "created the servers' Secret");
    Ok(())
}

/// Publishes a warning if servers are already running with the previous Secret and need a restart.
async fn warn_of_running_servers<S>(context: &Context<S>, secret: &str) -> Result<(), BoxError> {
    let (namespace, kind) = (&context.config.namespace, ApiResource::erase::<StatefulSet>(&()));
    let api = Api::<ServerStatefulSet>::namespaced_with(context.client.clone(), namespace, &kind);
    let Some(servers) = api.get_opt(&format!("{}-server", context.config.fullname)).await? else {
        return Ok(());
    };
    if servers.status.as_ref().is_some_and(|status| status.ready_replicas > 0) {
        let note = format!(
            "Secret {secret} was missing and has been recreated: new server pods will not trust \
             the running ones, so restart all at once: kubectl -n {namespace} delete pods -l \
             app.kubernetes.io/name=lictor,app.kubernetes.io/component=server"
        );
        context.warn(&servers.object_ref(&kind), "ServerKeysReplaced", "Create", &note).await;
    }
    Ok(())
}

/// Generates the Secret's data: the files that the servers' configuration refers to.
fn generate_secret_data() -> Result<BTreeMap<String, ByteString>, BoxError> {
    let authority = Authority::generate_server_ca()?;
    let gossip = json!({ "encrypt": generate_key()? }).to_string();
    let files = [
        (SERVER_CA_BUNDLE, authority.certificate.clone()),
        (SERVER_CA_CERTIFICATE, authority.certificate),
        (SERVER_CA_KEY, authority.key),
        ("gossip.json", gossip),
    ];
    Ok(files.map(|(name, text)| (name.to_owned(), ByteString(text.into_bytes()))).into())
}

/// The result serializes as base64, the format of `lictor keygen`.
fn generate_key() -> Result<ByteString, BoxError> {
    let mut key = vec![0; 32];
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.secure_random.fill(&mut key).map_err(rustls::Error::from)?;
    Ok(ByteString(key))
}

#[cfg(test)]
mod tests;
