//! Spawns an agent's background tasks.

use std::{sync::Arc, time::Duration};

use lictor_api::contract::TAG_CLUSTER;
use lictor_consensus::PeerDirectory;
use lictor_dns::Remote;
use lictor_grpc::auto_encrypt::{ANONYMOUS_PATHS, SigningServers};
use lictor_http::{Api, routes::Route};
use lictor_local::{
    anti_entropy, check_states,
    checks::{self, alias},
    registrar::CatalogRegistrar,
};
use lictor_membership::Pool;
use lictor_node::{Agent, ServerRole, certificates};
use lictor_runtime::{Tasks, dedicated::DedicatedRuntime};
use lictor_server::{
    Server, bootstrap, ca::publish::publish_roots_to_config_map, leader, no_leader, tokens, traffic,
};
use lictor_transport::{
    dial::guard::Own,
    listener::{self, RpcLimits},
    tls::auto_encrypt,
};
use tokio::{net::TcpListener, time::sleep};
use tokio_util::sync::CancellationToken;

use super::{
    config_files::{self, FileStamps},
    last_seen,
    leader_tasks::LeaderTasks,
    metrics,
};
use crate::{catalog_writer::RaftWriter, remote_exec::RemoteExec, watch};

/// How often a server checks whether its cluster has an ID yet.
const CLUSTER_ID_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The compiled configuration of a deleted service is freed after two intervals.
const CACHE_EVICTION_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of the "No cluster leader" log line while there is no leader.
const NO_LEADER_LOG_INTERVAL: Duration = Duration::from_secs(20);

/// Spawns the agent's background tasks. After a panic, a task either restarts or stops the agent.
pub(super) struct BackgroundTasks {
    pub(super) agent: Arc<Agent>,
    pub(super) routes: &'static [Route],
    pub(super) tasks: Tasks,
    /// The runtime for Raft and gossip.
    pub(super) cluster: DedicatedRuntime,
}

impl BackgroundTasks {
    /// Returns the agent's HTTP API.
    pub(super) fn api(&self) -> Api {
        Api { agent: self.agent.clone(), routes: self.routes }
    }

    /// Returns a handle that spawns agent tasks on the runtime for Raft and gossip.
    pub(super) fn cluster_tasks(&self) -> Tasks {
        self.tasks.on(self.cluster.handle())
    }

    /// Starts the tasks that spread RPC load over the servers and warn about expiring certificates.
    /// With `auto_encrypt`, also starts the task that renews this agent's certificate.
    pub(super) fn start_transport_tasks(&self, peers: &PeerDirectory) {
        let agent = self.agent.clone();
        // Safe to restart after a panic: the task only repeats its certificate expiry warnings.
        self.spawn_restartable("tls.certificates", move |until| {
            certificates::watch(agent.clone(), until)
        });
        let servers = peers.servers.clone();
        // Safe to restart after a panic: the task only picks a new preferred server for RPCs.
        self.spawn_restartable("servers.rebalance", move |until| {
            let servers = servers.clone();
            async move { servers.rebalance(until).await }
        });
        let config = self.agent.config.load_full();
        if config.auto_encrypt.tls {
            let (connections, servers) = (peers.connections.clone(), peers.servers.clone());
            let (rpc, acl) = (self.agent.tls.rpc.clone(), self.agent.acl.clone());
            let (tls, settings) = (self.agent.tls.clone(), config.clone());
            // Safe to restart after a panic: the task installs the current certificate on the
            // listeners again.
            self.spawn_restartable("tls.listeners", move |until| {
                let (tls, settings) = (tls.clone(), settings.clone());
                async move { tls.serve_auto_encrypt_certificate(&settings, until).await }
            });
            // Safe to restart after a panic: the task requests a new certificate immediately.
            self.spawn_restartable("tls.auto_encrypt", move |until| {
                let servers =
                    SigningServers::new(connections.clone(), servers.clone(), acl.clone());
                auto_encrypt::maintain_certificate(rpc.clone(), servers, config.clone(), until)
            });
        }
    }

    /// Starts the task that reloads the configuration when its files change. `loaded` holds the
    /// files' modification times and sizes at startup, or `None` if automatic reload is disabled.
    pub(super) fn start_config_reload(&self, loaded: Option<FileStamps>) {
        let Some(loaded) = loaded else { return };
        let agent = self.agent.clone();
        // Safe to restart after a panic: at worst, the task causes one unnecessary configuration
        // reload.
        self.spawn_restartable("config.files", move |until| {
            config_files::reload_on_change(agent.clone(), loaded.clone(), until)
        });
    }

    /// Starts the tasks that collect and send metrics.
    pub(super) fn start_metrics(&self) {
        let counted = self.agent.clone();
        // Safe to restart after a panic: the task keeps no state and reads the current metric
        // values.
        self.spawn_restartable("metrics", move |until| {
            metrics::flush_periodically(counted.clone(), until)
        });
        if let Some(pool) = &self.agent.pools.lan {
            let changes = pool.changes();
            // Safe to restart after a panic: the task starts from the current member list.
            self.spawn_restartable("metrics.members", move |until| {
                metrics::count_member_changes(changes.clone(), until)
            });
        }
    }

    /// Starts a server's cluster tasks. They bootstrap Raft, run the leader-only work, log leader
    /// changes, publish the cluster ID through gossip, and record when the server last ran.
    pub(super) fn start_cluster_tasks(&self, role: &ServerRole) {
        let Self { agent, tasks, .. } = self;
        let (server, config) = (&role.server, agent.config.load_full());
        let (announced, expect) = (server.clone(), config.bootstrap_expect);
        // Safe to restart after a panic: the task logs the current leader again.
        self.spawn_restartable("raft.announce", move |until| {
            log_leader_changes(announced.clone(), expect, until)
        });
        for pool in agent.pools.all() {
            let (server, pool) = (server.clone(), pool.clone());
            // Safe to restart after a panic: the task sets the same cluster ID gossip tag again.
            self.spawn_restartable("cluster.announce", move |until| {
                announce_cluster_id(server.clone(), pool.clone(), until)
            });
        }
        if let Some(dir) = config.data_dir.clone() {
            // Safe to restart after a panic: the task immediately records the current time in the
            // data directory again.
            self.spawn_restartable("last_seen", move |until| {
                last_seen::record_last_seen_periodically(dir.clone(), until)
            });
        }
        if expect > 1 {
            let (server, own) = (server.clone(), agent.node_id.clone());
            // Safe to restart after a panic: the task first checks whether the cluster is already
            // bootstrapped.
            self.spawn_restartable("raft.bootstrap", move |until| {
                let (server, own) = (server.clone(), own.clone());
                async move {
                    bootstrap::bootstrap_when_servers_are_known(server, own, expect, until.clone())
                        .await;
                    until.cancelled().await;
                }
            });
        }
        if role.secondary.is_some() {
            let acl = agent.acl.clone();
            // Safe to restart after a panic: the task refreshes all cached tokens again.
            tasks.restart_until_shutdown("acl.global_tokens", move || {
                let acl = acl.clone();
                async move { acl.maintain_global_tokens().await }
            });
        }
        if role.initial_tokens.management.is_some() {
            let parts = (agent.clone(), server.clone(), role.initial_tokens.clone());
            // Safe to restart after a panic: the task creates only the tokens that are missing.
            tasks.restart_until_shutdown("acl.bootstrap", move || {
                let (agent, server, initial) = parts.clone();
                async move {
                    agent.wait_for_acls().await;
                    tokens::bootstrap_acls_as_follower(&server, &initial).await;
                    std::future::pending().await
                }
            });
        }
        let forwarding = server.clone();
        // Safe to restart after a panic: only the reports of one batch are lost.
        self.spawn_restartable("traffic", move |until| {
            traffic::forward_traffic_reports(forwarding.clone(), until)
        });
        let leader_tasks = LeaderTasks { server: server.clone(), agent: agent.clone() };
        let leading = leader::supervise_leader_tasks(
            server.clone(),
            move |term| leader_tasks.start(term),
            tasks.clone(),
        );
        // If this task fails, the agent stops and another server takes over. Without the task, the
        // leader-only tasks would keep running after this server loses leadership.
        tasks.spawn("leader", leading);
    }

    /// Starts the service mesh tasks that run the CA, renew this server's listener certificate and
    /// distribute the CA root certificates.
    pub(super) fn start_mesh_tasks(&self, role: &ServerRole) {
        let agent = &self.agent;
        let config = agent.config.load_full();
        let parts = (role.rebuild.clone(), role.server.clone(), agent.forwarder.clone());
        let is_primary = !config.is_secondary_server();
        let declared = config.kubernetes_secondaries.clone();
        // Safe to restart after a panic: the task asks all secondaries again.
        self.tasks.restart_until_shutdown("rebuild.secondaries", move || {
            let (monitor, server, forwarder) = parts.clone();
            let declared = declared.clone();
            async move { monitor.watch_secondaries(&server, &forwarder, is_primary, &declared).await }
        });
        if let Some(kubernetes) = agent.kubernetes.clone() {
            let parts =
                (role.rebuild.clone(), role.server.clone(), role.authority.clone(), config.clone());
            // Safe to restart after a panic: the task reads the checkpoint again.
            self.tasks.restart_until_shutdown("kubernetes.rebuild", move || {
                let ((monitor, server, ca, config), kubernetes) =
                    (parts.clone(), kubernetes.clone());
                async move { monitor.run(&kubernetes, &server, &ca, &config.datacenter).await }
            });
        }
        if !config.connect.enabled {
            return;
        }
        let (authority, settings) = (role.authority.clone(), config.connect.ca.clone());
        // Safe to restart after a panic: the task creates the CA only if none exists.
        self.spawn_restartable("connect.ca", move |until| {
            let (authority, settings) = (authority.clone(), settings.clone());
            async move { authority.maintain_ca(&settings, until).await }
        });
        let cache = role.compile_cache.clone();
        self.tasks.spawn_until_shutdown("mesh.cache", async move {
            loop {
                sleep(CACHE_EVICTION_INTERVAL).await;
                cache.evict_unused();
            }
        });
        let (publisher, store) = (role.protected_addresses.clone(), agent.store.clone());
        // Safe to restart after a panic: the task finds all addresses again.
        self.tasks.restart_until_shutdown("mesh.protected_addresses", move || {
            let (publisher, store) = (publisher.clone(), store.clone());
            async move { publisher.run(store).await }
        });
        let remote_services = role.remote_services.clone();
        // Safe to restart after a panic: the task reads the resolvers again.
        self.tasks.restart_until_shutdown("mesh.remote_services", move || {
            let remote_services = remote_services.clone();
            async move { remote_services.maintain().await }
        });
        if config.auto_encrypt.allow_tls {
            let (rpc, store) = (agent.tls.rpc.clone(), agent.store.clone());
            // Safe to restart after a panic: the task starts from the current CA roots.
            self.spawn_restartable("tls.trust_agents", move |until| {
                auto_encrypt::trust_agents(rpc.clone(), store.clone(), until)
            });
        }
        self.start_listener_certificates(role);
        if let Some(kubernetes) = agent.kubernetes.clone() {
            let server = role.server.clone();
            // Safe to restart after a panic: the task writes the CA roots to Kubernetes again.
            self.spawn_restartable("kubernetes.roots", move |until| {
                let (kubernetes, server) = (kubernetes.clone(), server.clone());
                async move { publish_roots_to_config_map(&kubernetes, &server, until).await }
            });
        }
    }

    /// These tasks are safe to restart after a panic: each issues a new certificate.
    fn start_listener_certificates(&self, role: &ServerRole) {
        let parts = (self.agent.tls.clone(), role.authority.clone(), self.agent.config.load_full());
        if parts.2.connect.allows_peering {
            let parts = parts.clone();
            self.tasks.restart_until_shutdown("tls.peering", move || {
                let (tls, authority, config) = parts.clone();
                async move { tls.serve_peering_certificate(&authority, &config).await }
            });
        }
        self.spawn_restartable("tls.listeners", move |until| {
            let (tls, authority, config) = parts.clone();
            async move {
                tls.serve_mesh_certificate(&authority, &config, until.clone()).await;
                until.cancelled().await;
            }
        });
    }

    /// Starts the tasks that every agent runs for its own node: health checks, watches, user
    /// events, and the sync of local services to the catalog (anti-entropy). `own` lists the
    /// agent's own addresses, which checks and watch handlers may not connect to.
    pub(super) fn start_node_tasks(&self, own: Own) {
        let Self { agent, tasks, .. } = self;
        let local = agent.local.clone();
        let registrar = match agent.server() {
            Some(server) => CatalogRegistrar::Server(Box::new(RaftWriter(server.clone()))),
            None => {
                let datacenter = agent.config.load().datacenter.clone();
                CatalogRegistrar::Client(agent.forwarder.clone(), datacenter, agent.acl.clone())
            }
        };
        let catalog = match &agent.views {
            Some(views) => alias::Catalog::Client(views.clone(), agent.acl.clone()),
            None => alias::Catalog::Server(agent.store.clone(), agent.acl.clone()),
        };
        let (watching, dialed, watchers) = (self.api(), own.clone(), tasks.clone());
        // Safe to restart after a panic: the old watches are cancelled, and each new watch calls
        // its handler with the current state.
        tasks.restart("watches", move || {
            watch::configured::run(watching.clone(), dialed.clone(), watchers.clone())
        });
        let (checked, runners) = (local.clone(), tasks.clone());
        // Safe to restart after a panic: the old health check runners are cancelled, and every
        // registered check gets a new runner.
        tasks.restart("checks", move || {
            checks::run(checked.clone(), catalog.clone(), own.clone(), runners.clone())
        });
        if let Some(pool) = agent.pools.lan.clone() {
            let (events, local) = (agent.events.clone(), local.clone());
            let jobs = Arc::new(RemoteExec::new(self.api(), tasks.clone()));
            // Safe to restart after a panic: the task only misses the user events that are fired
            // while it is down.
            self.spawn_restartable("events", move |until| {
                let (events, pool, local) = (events.clone(), pool.clone(), local.clone());
                let jobs = jobs.clone();
                async move { events.run(pool, local, &|event| jobs.start(event), until).await }
            });
        }
        if let Some(data_dir) = agent.config.load().data_dir.clone() {
            let results = local.clone();
            // Safe to restart after a panic: the task saves the check results to disk again.
            self.spawn_restartable("checks.results", move |until| {
                check_states::save_on_change(results.clone(), data_dir.clone(), until)
            });
        }
        self.start_security_task();
        let (registrar, store) = (Arc::new(registrar), agent.store.clone());
        let (leaving, lan) = (agent.leaving.clone(), agent.pools.lan.clone());
        // Safe to restart after a panic: the task immediately runs a full sync with the catalog.
        self.spawn_restartable("anti_entropy", move |until| {
            let lan = lan.clone();
            let members = move || lan.as_ref().map_or(1, |pool| pool.members().len());
            // Stop syncing to the catalog once the agent starts to leave. The servers deregister
            // the node of a leaving agent, and a later sync would register the node again
            // permanently.
            let syncing = anti_entropy::run(
                local.clone(),
                registrar.clone(),
                store.clone(),
                members,
                leaving.clone(),
            );
            async move {
                syncing.await;
                until.cancelled().await;
            }
        });
    }

    fn start_security_task(&self) {
        // The first sync would otherwise remove the published names.
        self.agent.publish_server_names();
        let acl = self.agent.acl.clone();
        if self.agent.server().is_none() {
            self.tasks.restart_until_shutdown("acl.changes", move || {
                let acl = acl.clone();
                async move { acl.follow_servers().await }
            });
        }
    }

    /// Starts the server RPC listener.
    pub(super) fn start_server_rpc(&self, role: &ServerRole, listener: TcpListener) {
        let Self { agent, tasks, .. } = self;
        let services = lictor_grpc::server_services(&self.api(), &role.server, tasks.shutdown());
        let (tls, bounds) =
            (agent.tls.rpc.clone(), RpcLimits::new(&agent.config.load(), ANONYMOUS_PATHS));
        let serving = listener::serve(listener, tls, services, bounds, tasks.clone());
        // If the accept task fails, the agent stops, because a server that other servers cannot
        // reach must not stay the leader. Each connection runs in its own task, so a panic in a
        // connection does not stop the agent.
        self.cluster_tasks().spawn("rpc.accept", serving);
    }

    /// Starts the DNS server.
    pub(super) fn start_dns(&self, listeners: lictor_dns::Listeners) {
        // If the DNS task fails, the agent stops, because the task owns the DNS sockets. A panic in
        // a DNS worker thread does not stop the agent.
        self.tasks.spawn("dns", serve_dns(self.agent.clone(), listeners, self.tasks.clone()));
    }

    /// Spawns the future that `make` returns, and calls `make` again if the future panics. `make`
    /// receives a token that is cancelled at shutdown.
    fn spawn_restartable<F>(
        &self,
        name: &'static str,
        mut make: impl FnMut(CancellationToken) -> F + Send + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let until = self.tasks.shutdown().clone();
        self.tasks.restart(name, move || make(until.clone()));
    }
}

async fn serve_dns(agent: Arc<Agent>, listeners: lictor_dns::Listeners, tasks: Tasks) {
    let remote = match &agent.views {
        Some(views) => Remote::Client(views.clone()),
        None => Remote::Server(agent.executor()),
    };
    // Only a server checks ACLs for DNS queries. A client agent answers from data that the servers
    // have already filtered by its token.
    let acl = agent.views.is_none().then(|| agent.acl.clone());
    let answering = agent.server().map(|_| agent.clone());
    let backend = lictor_dns::Backend {
        store: agent.store.clone(),
        zone: agent.dns.clone(),
        acl,
        remote: Some(remote),
        admits: answering
            .map(|agent| -> lictor_dns::RateLimitCheck { Arc::new(move || agent.admits(true)) }),
    };
    if let Err(error) = lictor_dns::serve(listeners, backend, tasks).await {
        tracing::error!(%error, "failed to serve DNS");
    }
}

/// Publishes the cluster ID as a gossip tag once the ID is known.
async fn announce_cluster_id(server: Arc<Server>, pool: Pool, until: CancellationToken) {
    loop {
        if let Some(cluster) = server.consensus().cluster() {
            let mut tags = pool.tags();
            tags.insert(TAG_CLUSTER.to_owned(), cluster.to_string());
            if let Err(error) = pool.set_tags(tags).await {
                tracing::warn!(target: "agent.server", %error, "failed to set the cluster ID gossip tag");
            }
            return until.cancelled().await;
        }
        if until.run_until_cancelled(sleep(CLUSTER_ID_POLL_INTERVAL)).await.is_none() {
            return;
        }
    }
}

/// Logs each leader change, and periodically logs the reason while there is no leader.
///
/// COMPAT: scripts and tutorials grep for the "New leader elected" line.
async fn log_leader_changes(server: Arc<Server>, expect: u32, shutdown: CancellationToken) {
    let mut leader = server.consensus().leader();
    let mut announced = None;
    loop {
        let name = leader.borrow_and_update().as_ref().map(|leader| leader.node_name.clone());
        if name != announced {
            if let Some(name) = &name {
                tracing::info!(target: "agent.server", "New leader elected: {name}");
            }
            announced = name;
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = leader.changed() => if changed.is_err() {
                // Raft has stopped. `Running::failed` reports that failure, so only wait for
                // shutdown here.
                return shutdown.cancelled().await;
            },
            // COMPAT: Consul tutorials search the log for "No cluster leader" while servers wait
            // for each other.
            () = sleep(NO_LEADER_LOG_INTERVAL), if announced.is_none() => {
                let reason = no_leader::missing_leader_reason(&server, expect);
                tracing::error!(target: "agent", reason, "No cluster leader");
            }
        }
    }
}
