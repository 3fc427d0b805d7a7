//! Operator startup and shutdown. Every replica serves the webhook; only the leader runs the
//! controllers.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use kube::Client;
use lictor_injection::intentions::Intentions;
use lictor_operator_base::config::Config;
use lictor_runtime::{TaskFailed, Tasks, accept::bindable_listen_address};
use metrics::gauge;
use metrics_exporter_prometheus::PrometheusHandle;
use tokio::{net::TcpListener, sync::watch};
use tokio_util::sync::CancellationToken;

use crate::{
    cleanup, cluster,
    context::{Clients, Context},
    controllers::{coredns, ownership, roots, server_keys, server_pods, sidecars, supervisor},
    election::Candidate,
    health::{Health, Readiness},
    metrics::{LEADER, aggregate_histograms},
    net::{self, CloseOnShutdown},
    release,
    servers::http::HttpServers,
    webhook::{
        cert_rotation,
        certs::ServedLeaf,
        server::{Namespaces, Webhook},
    },
};

/// Time the webhook keeps serving after SIGTERM. The API server sends requests to this pod until
/// every node has the Service's new endpoints.
const LINGER_TIMEOUT: Duration = Duration::from_secs(3);

/// A failure to bind a listener.
#[derive(Debug, thiserror::Error)]
#[error("failed to listen on {address} for {what}")]
pub struct BindError {
    pub address: SocketAddr,
    /// Purpose of the listener, for example "the webhook".
    pub what: &'static str,
    pub source: io::Error,
}

/// A fatal error of the operator.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Bind(#[from] BindError),
    /// An essential task failed. Without it, the operator would look healthy but do no work.
    #[error("an essential operator task failed")]
    Task(#[from] TaskFailed),
}

/// Time allowed for listeners and connections to close at shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

async fn bind_listener(address: SocketAddr, what: &'static str) -> Result<TcpListener, BindError> {
    let bound = TcpListener::bind(bindable_listen_address(address)).await;
    bound.map_err(|source| BindError { address, what, source })
}

/// Runs the operator until `stop` is cancelled.
///
/// Fails if a listener cannot be bound or a task fails. All other errors are retried. The lease is
/// released before this function returns.
pub async fn run(
    clients: Clients,
    config: Arc<Config>,
    metrics: PrometheusHandle,
    stop: CancellationToken,
) -> Result<(), RunError> {
    let client = clients.retrying.clone();
    let webhook = bind_listener(config.webhook.listen, "the webhook").await?;
    let health = bind_listener(config.health_listen, "probes and metrics").await?;
    let (readiness, leaf) = (Readiness::default(), Arc::new(ServedLeaf::default()));
    let tasks = Tasks::new();
    let mut handler = Webhook::new(Arc::clone(&config));
    handler.follow_servers(&tasks, &client);
    let namespaces = handler.follow_namespaces(&tasks, &client);
    let intentions = Arc::clone(&handler.intentions);
    let handler = Arc::new(CloseOnShutdown { handler, ending: stop.clone() });
    let acceptor = Some(leaf.acceptor());
    tasks.spawn("webhook.accept", net::serve(webhook, acceptor, handler, tasks.clone()));
    tasks.spawn_until_shutdown("metrics.upkeep", aggregate_histograms(metrics.clone()));
    let handler = Arc::new(Health { readiness: readiness.clone(), metrics });
    tasks.spawn("health.accept", net::serve(health, None, handler, tasks.clone()));

    let led = tokio::select! {
        config = Box::pin(wait_for_startup(&client, &config, &readiness, &namespaces)) => {
            cert_rotation::start(&tasks, &client, &config, leaf, readiness);
            let mesh_roots = roots::watch_source(&tasks, &client, &config);
            let begin =
                |term: &Tasks| start_controllers(term, &clients, &config, &mesh_roots, &intentions);
            let last = Box::pin(cleanup::run_if_uninstalled(&client, &config, mesh_roots.clone()));
            run_election_until_failure(&client, &config, &tasks, &stop, begin, last).await
        }
        failed = tasks.failed() => Err(failed),
        () = stop.cancelled() => Ok(()),
    };
    tokio::time::sleep(LINGER_TIMEOUT).await;
    tasks.stop(STOP_TIMEOUT).await;
    Ok(led?)
}

/// Waits until no other release is installed and the webhook's namespace cache has synced. The
/// webhook gets no certificate before then. Returns the configuration with the cluster name set.
async fn wait_for_startup(
    client: &Client,
    config: &Arc<Config>,
    readiness: &Readiness,
    namespaces: &Namespaces,
) -> Arc<Config> {
    release::wait_until_oldest_release(client, config, readiness).await;
    let context = Context::new(client.clone(), Arc::clone(config), ());
    server_keys::create_encryption_key_early(&context).await;
    if namespaces.wait_until_ready().await.is_err() {
        // The watch has stopped, so the operator is shutting down.
        std::future::pending::<()>().await;
    }
    if !config.cluster.is_empty() {
        return Arc::clone(config);
    }
    Arc::new(Config { cluster: cluster::derive_name(client).await, ..Config::clone(config) })
}

/// Takes part in leader election until `stop` is cancelled.
///
/// Calls `begin` to start the controllers each time this replica becomes the leader. At shutdown,
/// the leader awaits the future `last` after its controllers have stopped. If a task fails, this
/// function releases the lease so that another replica can take over, and returns the failure.
async fn run_election_until_failure(
    client: &Client,
    config: &Config,
    tasks: &Tasks,
    stop: &CancellationToken,
    begin: impl Fn(&Tasks),
    last: impl Future<Output = ()>,
) -> Result<(), TaskFailed> {
    let ending = stop.child_token();
    let mut campaign = std::pin::pin!(campaign(client, config, tasks, &ending, begin, last));
    tokio::select! {
        () = campaign.as_mut() => Ok(()),
        failed = tasks.failed() => {
            tracing::error!(task = failed.name, "releasing the lease after a task failure");
            ending.cancel();
            campaign.await;
            Err(failed)
        }
    }
}

/// Runs the leader election and calls `begin` each time this replica becomes the leader. Releases
/// the lease only after the tasks that `begin` started have stopped.
async fn campaign(
    client: &Client,
    config: &Config,
    tasks: &Tasks,
    stop: &CancellationToken,
    begin: impl Fn(&Tasks),
    last: impl Future<Output = ()>,
) {
    let (sender, mut leading) = watch::channel(false);
    let mut candidate = Candidate::new(client, config);
    let duty = async {
        // The loop exits when the election stops, which closes the `leading` channel.
        while leading.wait_for(|leads| *leads).await.is_ok() {
            gauge!(LEADER).set(1.0);
            let term = tasks.group();
            begin(&term);
            // An error means that the election has stopped, so this replica is no longer the leader
            // either.
            drop(leading.wait_for(|leads| !*leads).await);
            term.end().await;
            gauge!(LEADER).set(0.0);
        }
    };
    let (led, ()) = tokio::join!(candidate.run(sender, stop), duty);
    if led {
        last.await;
    }
    candidate.release().await;
}

/// Starts the controllers. Controllers that call the servers first wait for the mesh's root CA
/// certificates.
fn start_controllers(
    tasks: &Tasks,
    clients: &Clients,
    config: &Arc<Config>,
    mesh_roots: &watch::Receiver<Option<String>>,
    intentions: &Arc<Intentions>,
) {
    let Clients { retrying: client, single_attempt } = clients.clone();
    let context = Arc::new(Context::new(client.clone(), Arc::clone(config), ()));
    server_keys::start(tasks, &context);
    server_pods::start(tasks, &context);
    ownership::start(tasks, &context);
    roots::start(tasks, &context);
    coredns::start(tasks, &context);
    sidecars::start(tasks, &context);
    let (config, intentions) = (Arc::clone(config), Arc::clone(intentions));
    let (later, mut mesh_roots) = (tasks.clone(), mesh_roots.clone());
    tasks.spawn_until_shutdown("controllers.start", async move {
        // Wait until the servers publish their root CA certificates, which are needed to verify TLS
        // connections to them.
        if mesh_roots.wait_for(Option::is_some).await.is_ok() {
            let former_cluster = cluster::read_former_name(&client, &config).await;
            let config = Arc::new(Config { former_cluster, ..Config::clone(&config) });
            let new_context = move || {
                let servers = HttpServers::new(Arc::clone(&config), mesh_roots.clone());
                let mut context = Context::new(client.clone(), Arc::clone(&config), servers);
                context.fence = context.servers.fence.clone();
                context.intentions = Arc::clone(&intentions);
                context.single_attempt_client = single_attempt.clone();
                context
            };
            later.spawn("controllers.supervisor", supervisor::run(later.clone(), new_context));
        }
        std::future::pending().await
    });
}

#[cfg(test)]
mod tests;
