//! Removes the state that `helm uninstall` leaves in other namespaces, in cluster DNS and on
//! external servers.
//!
//! There is no Helm hook. The leader cleans up when it is terminated and its Deployment or
//! namespace is gone. `lictor-operator cleanup` runs the same steps manually.
//!
//! The rest of the release is already deleted at that point. A pod's token is valid only while its
//! ServiceAccount exists, and a permission ends as soon as its binding is deleted. The chart therefore
//! tells Helm to keep the operator's ServiceAccount and the cleanup roles, and the cleanup deletes
//! them last. External servers must still validate the operator's
//! token with a TokenReview, so their ServiceAccount and role are kept too.
//!
//! The release can be reinstalled at any moment under the same names, and Helm then adopts the
//! existing objects. Each cleanup attempt therefore starts by checking for a reinstall. It then
//! deletes the most urgent objects first: those whose late deletion would break a new installation.
//! Before its final check, the cleanup modifies the kept ServiceAccounts and roles in a way that a
//! reinstall reverts. It deletes them only if they have not changed since.
//!
//! A failed cleanup is harmless. Kubernetes deletes the webhook configuration with the release or
//! its namespace, and then garbage collects the copies of the root CA ConfigMap. A leftover DNS
//! forwarding rule affects only lictor's domain.

mod intentions;

use std::{sync::Arc, time::Duration};

use kube::Client;
use lictor_operator_base::{config::Config, contract::MANAGED_BY_LABEL};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::{
    context::permanent_rejection,
    controllers::{
        config_entries,
        coredns::{self, CorednsError},
        gateways, peerings, pods, roots, routes,
    },
    release,
    servers::http::HttpServers,
};

/// Timeout of the whole cleanup. The chart gives operator pods a 60-second grace period.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(40);
/// Total timeout of the requests to the servers.
const SERVERS_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the statuses of intentions, Gateways and routes.
const STATUSES_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before the cleanup is retried, if some objects could not be deleted.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The checks for an immediate reinstall, which are [`RETRY_INTERVAL`] apart. They outlast Helm's start
/// on a busy machine. Helm fails if the ServiceAccount disappears between its read and its patch.
const REINSTALL_CHECKS: u32 = 15;

/// The cleanup could not start or did not finish.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    /// The release is still installed.
    #[error(
        "release {0} is still installed: uninstall it, and its operator cleans up; use this \
         command only if that cleanup did not run"
    )]
    Installed(String),
    /// The API server could not confirm that the release is uninstalled.
    #[error("failed to check whether release {release} is installed")]
    Unknown { release: String, source: kube::Error },
    /// The cleanup timed out. The log names the objects that could not be deleted.
    #[error(
        "cleanup did not finish within {CLEANUP_TIMEOUT:?}; run `lictor-operator cleanup` again"
    )]
    TimedOut,
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Cleans up if the release is uninstalled. Failures are logged.
pub async fn run_if_uninstalled(
    client: &Client,
    config: &Arc<Config>,
    mesh_roots: watch::Receiver<Option<String>>,
) {
    match clean_up_release(client, config, mesh_roots).await {
        Ok(()) => tracing::info!("cleaned up after the release"),
        // The release is still installed, so this is a normal pod termination with nothing to clean
        // up.
        Err(CleanupError::Installed(_)) => {}
        Err(error) => {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "failed to clean up after the release");
        }
    }
}

/// Runs the cleanup manually. External servers are not cleaned up, because the root CA certificates
/// needed to connect to them were deleted with the release.
pub async fn run(client: &Client, config: &Arc<Config>) -> Result<(), CleanupError> {
    let (_, no_roots) = watch::channel(None);
    clean_up_release(client, config, no_roots).await
}

async fn clean_up_release(
    client: &Client,
    config: &Arc<Config>,
    mesh_roots: watch::Receiver<Option<String>>,
) -> Result<(), CleanupError> {
    let work = async {
        check_uninstalled(client, config).await?;
        if config.servers.external {
            clear_servers(config, mesh_roots).await;
            check_uninstalled(client, config).await?;
        }
        while !remove_objects(client, config).await {
            sleep(RETRY_INTERVAL).await;
            check_uninstalled(client, config).await?;
        }
        Box::pin(retire_statuses(client, config)).await;
        // Delete the operator's own RBAC objects last, because the retries above need their
        // permissions.
        check_uninstalled(client, config).await?;
        let cleanup_rbac = release::mark_cleanup_rbac(client, config).await;
        for _ in 0..REINSTALL_CHECKS {
            sleep(RETRY_INTERVAL).await;
            check_uninstalled(client, config).await?;
        }
        match release::delete_cleanup_rbac(client, config, cleanup_rbac).await {
            true => Ok(()),
            false => Err(CleanupError::Installed(config.release())),
        }
    };
    timeout(CLEANUP_TIMEOUT, work).await.unwrap_or(Err(CleanupError::TimedOut))
}

/// Corrects the statuses that would otherwise still claim an effect. Failures are logged.
async fn retire_statuses(client: &Client, config: &Config) {
    let of_gateways = async {
        match config.gateway_api.has_routes() {
            true => gateways::retire_statuses(client, &gateways::ALL_KINDS).await,
            false => Ok(()),
        }
    };
    let both = async {
        let (of_intentions, of_gateways) =
            tokio::join!(intentions::retire_statuses(client), of_gateways);
        of_intentions.and(of_gateways).map_err(BoxError::from)
    };
    if let Err(error) = timeout(STATUSES_TIMEOUT, both).await.map_err(BoxError::from).flatten() {
        tracing::warn!(%error, "failed to update the statuses of custom resources");
    }
}

/// Checks that the release is still uninstalled. A reinstall reuses the names of all the objects
/// that the cleanup deletes.
async fn check_uninstalled(client: &Client, config: &Config) -> Result<(), CleanupError> {
    let release = config.release();
    match release::is_uninstalled(client, config).await {
        Ok(true) => Ok(()),
        Ok(false) => Err(CleanupError::Installed(release)),
        Err(source) => Err(CleanupError::Unknown { release, source }),
    }
}

/// Tries to delete each object that the operator created. Returns false if a deletion failed with
/// an error that is worth retrying.
async fn remove_objects(client: &Client, config: &Config) -> bool {
    let mut is_complete = true;
    let mut record = |what: &str, removed: Result<(), BoxError>| {
        if let Err(error) = removed {
            let is_final =
                error.downcast_ref::<kube::Error>().and_then(permanent_rejection).is_some()
                    || error.downcast_ref().is_some_and(CorednsError::is_final);
            is_complete &= is_final;
            let error: &dyn std::error::Error = &*error;
            tracing::warn!(error, what, "failed to delete object");
        }
    };
    let removed = release::webhook(config).delete(client).await;
    record("the webhook's configuration", removed.map_err(Into::into));
    // Delete the Secret with the servers' keys early. Otherwise some servers of a reinstalled
    // release could start with the old keys and others with new keys.
    let removed = remove_server_keys(client, config).await;
    record("the servers' keys", removed.map_err(Into::into));
    // Clear the DNS rule even if DNS management is off, because the operator may have stopped
    // before it removed an earlier rule.
    let removed = coredns::clear(client).await;
    record("the block in cluster DNS", removed.map_err(Into::into));
    let removed = roots::remove_all(client, config).await;
    record("copies of the mesh roots", removed.map_err(Into::into));
    for object in release::own_objects(config) {
        let removed = object.delete(client).await;
        record(&object.name, removed.map_err(Into::into));
    }
    is_complete
}

/// Deletes the servers' shared Secret if lictor created it. Federated servers keep the Secret,
/// because the other datacenters would reject a reinstalled release with new keys.
async fn remove_server_keys(client: &Client, config: &Config) -> Result<(), kube::Error> {
    if config.servers.federated {
        return Ok(());
    }
    let secret = release::server_keys(config);
    match secret.label(client, MANAGED_BY_LABEL).await? {
        // Older releases created the Secret in a Job, with the label value `lictor`.
        Some(manager) if manager.starts_with("lictor") => secret.delete(client).await,
        _ => Ok(()),
    }
}

/// Removes this cluster's instances, gateways, routes, config entries and peerings from external
/// servers. Failures are logged.
async fn clear_servers(config: &Arc<Config>, mut mesh_roots: watch::Receiver<Option<String>>) {
    let servers = HttpServers::new(Arc::clone(config), mesh_roots.clone());
    let work = async {
        // Ignore the result: if the root CA certificates never arrive, the requests below report
        // the error.
        drop(mesh_roots.wait_for(Option::is_some).await);
        // Continue after a failure. Another client's entry can depend on one of this cluster's,
        // such as a JWT provider, and the servers then reject that deletion.
        let clear_catalog = async {
            let cleared = pods::clear(&servers, config).await;
            let cleared = cleared.and(gateways::clear(&servers, config).await);
            cleared.and(routes::clear(&servers, config).await)
        };
        let clear_peerings = async {
            if !config.peering.enabled {
                return Ok(());
            }
            let cleared = config_entries::remove_exports(&servers, config).await;
            cleared.and(peerings::remove_all(&servers, config).await)
        };
        // Run concurrently, because entry deletions wait for an unreachable primary datacenter.
        let (removed, cleared, unpeered) = tokio::join!(
            config_entries::remove_all(&servers, config),
            clear_catalog,
            Box::pin(clear_peerings)
        );
        removed.and(cleared).and(unpeered)
    };
    match timeout(SERVERS_TIMEOUT, work).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            let error: &dyn std::error::Error = &error;
            tracing::warn!(error, "failed to clear the catalog");
        }
        Err(_) => tracing::warn!("failed to clear the catalog: the servers did not respond"),
    }
}

#[cfg(test)]
mod tests;
