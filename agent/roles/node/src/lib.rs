//! The shared state of one running agent.
//!
//! [`Agent`] holds the components that the HTTP and gRPC handlers use, and applies configuration
//! reloads. This crate also contains the agent's gossip pools, user events, response cache, data
//! directory and security warnings. `lictor_app` builds the agent, and starts and stops its tasks.

#![forbid(unsafe_code)]

use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use lictor_api::{
    error::MISSING_INTENTIONS,
    types::replication::{DatacenterRole, ReplicationReport},
};
use lictor_auth::{kubernetes::Kubernetes, login::Logins};
use lictor_cluster::{
    acl::Acl, forward::Forwarder, prepared_query::Executor, rate::Bucket, views::Views,
};
use lictor_config::{ReloadPlan, RuntimeConfig, plan_reload};
use lictor_core::state::State;
pub use lictor_local::tickets;
use lictor_local::{LocalState, RegistrationError};
use lictor_mesh::proxy::CompileCache;
use lictor_peering::{Peers, Streams};
use lictor_server::{
    Server,
    ca::{
        MeshCa,
        gateway_names::own_names,
        server_tls::{ListenerFiles, ListenerTls},
    },
    rebuild::RebuildMonitor,
    remote_services::RemoteServices,
    replication::{self, Progress, Secondary},
    tokens::InitialTokens,
};
use lictor_store::Store;
use lictor_telemetry::{audit::AuditLog, metrics};
use lictor_transport::tls::TlsError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::events::Events;

pub mod access_defaults;
mod audit;
pub mod certificates;
pub mod data_dir;
mod datacenters;
pub mod default_policy;
pub mod events;
pub mod gauges;
pub mod join;
mod kubernetes;
pub mod pools;
pub mod protected_addresses;
mod rebuild;
pub mod response_cache;
mod security_exceptions;
pub mod security_warnings;
pub mod violations;

pub use pools::{PoolError, Pools};
pub use rebuild::IncompleteState;

/// The components of an agent that request handlers use.
pub struct Agent {
    /// The current configuration. Replaced on reload.
    pub config: ArcSwap<RuntimeConfig>,
    /// This agent's UUID.
    pub node_id: String,
    /// The local copy of the cluster state. A server has the whole state, and a client agent has
    /// only its own node.
    pub store: Arc<Store>,
    /// The server components, or `None` on a client agent.
    pub role: Option<ServerRole>,
    pub pools: Pools,
    /// Serialized responses shared between identical requests.
    pub response_cache: Arc<response_cache::ResponseCache>,
    /// Received user events whose filters match this agent.
    pub events: Arc<Events>,
    /// Forwards requests to other servers.
    pub forwarder: Arc<Forwarder>,
    /// The catalog views that a client agent subscribes to, or `None` on a server.
    pub views: Option<Arc<Views>>,
    /// This agent's own services and checks.
    pub local: Arc<LocalState>,
    /// Resolves ACL tokens to permissions.
    pub acl: Arc<Acl>,
    /// Verifies the credentials that auth methods exchange for ACL tokens.
    pub logins: Arc<Logins>,
    /// The DNS zones that this agent serves. Replaced on reload.
    pub dns: Arc<ArcSwap<lictor_dns::Zone>>,
    /// TLS for HTTPS, gRPC and server RPC. Certificate files are re-read on reload.
    pub tls: Arc<ListenerTls>,
    /// The Kubernetes cluster that the servers run in.
    pub kubernetes: Option<Arc<Kubernetes>>,
    /// Cancelled when this agent starts to leave or stop, so that callers switch to other servers.
    pub leaving: CancellationToken,
    /// Cancelled before this agent stops for an upgrade in place.
    pub upgrading: CancellationToken,
    /// In-flight calls from other agents. They are drained before the agent leaves.
    pub calls: TaskTracker,
    pub requests: mpsc::Sender<Request>,
    /// Notifies subscribers after each configuration reload.
    pub reloaded: watch::Sender<()>,
    pub audit: AuditLog,
    /// The JSON of the entry that a client agent last read for a connected Envoy.
    pub saved_proxy_defaults: ArcSwapOption<Vec<u8>>,
    pub tickets: tickets::Tickets,
}

/// The components that only a server has.
pub struct ServerRole {
    /// The interface to the replicated state.
    pub server: Arc<Server>,
    /// The mesh's certificate authority.
    pub authority: Arc<MeshCa>,
    /// The parts of proxy configurations that all streams share.
    pub compile_cache: Arc<CompileCache>,
    pub protected_addresses: Arc<protected_addresses::Publisher>,
    /// The subscriptions to mesh endpoints in other datacenters.
    pub remote_services: Arc<RemoteServices>,
    pub rebuild: Arc<RebuildMonitor>,
    pub peer_streams: Arc<Streams>,
    /// The ACL tokens to create in a new cluster.
    pub initial_tokens: InitialTokens,
    /// The progress of replication while this server is the leader.
    pub replication: Arc<Progress>,
    /// `None` in the primary datacenter.
    pub secondary: Option<Arc<Secondary>>,
    /// Rate limiter for read requests (`limits.request_limits`).
    pub reads: Bucket,
    /// Rate limiter for all other requests.
    pub writes: Bucket,
}

/// A request from a handler to the agent's main loop.
#[derive(Debug)]
pub enum Request {
    /// Reload the configuration. The response is the keys that need a restart, or an error message.
    Reload(oneshot::Sender<Result<Vec<&'static str>, String>>),
    /// Leave the cluster and stop. The response is sent once the other members have been notified.
    Leave(oneshot::Sender<()>),
}

/// A failed reload. The old configuration remains in effect.
#[derive(Debug, thiserror::Error)]
pub enum ReloadError {
    /// The DNS domain is not a valid name.
    #[error(transparent)]
    Domain(#[from] lictor_dns::ZoneError),
    /// Certificate files are unreadable or invalid.
    #[error("configuring TLS")]
    Tls(#[from] TlsError),
    /// A configured service or check is invalid.
    #[error("registering the configured services and checks")]
    Registration(#[from] RegistrationError),
    #[error("the agent is stopping")]
    Stopping,
}

/// A new secondary datacenter has not replicated the intentions of the named primary yet.
#[derive(Debug, thiserror::Error)]
#[error("{MISSING_INTENTIONS} {0:?} yet; run `lictor operator replication status` to see why")]
pub struct MissingIntentions(String);

impl Agent {
    /// Returns the server, or `None` on a client agent.
    pub fn server(&self) -> Option<&Arc<Server>> {
        self.role.as_ref().map(|role| &role.server)
    }

    /// Returns the mesh CA, or `None` on a client agent.
    pub fn authority(&self) -> Option<&Arc<MeshCa>> {
        self.role.as_ref().map(|role| &role.authority)
    }

    /// Returns the access to cluster peerings, or `None` on a client agent.
    pub fn peers(&self) -> Option<Peers> {
        let (role, config) = (self.role.as_ref()?, self.config.load_full());
        let members = self.pools.lan_members(&config, &self.node_id);
        Some(Peers {
            server: role.server.clone(),
            config,
            members,
            streams: role.peer_streams.clone(),
        })
    }

    /// Returns the progress of replication, or `None` on a client agent.
    pub fn replication(&self) -> Option<&Arc<Progress>> {
        self.role.as_ref().map(|role| &role.replication)
    }

    /// Returns `None` unless this agent is a server of a secondary datacenter.
    pub fn secondary(&self) -> Option<&Arc<Secondary>> {
        self.role.as_ref()?.secondary.as_ref()
    }

    /// Returns the state of replication, or `None` unless this agent is the leader.
    pub fn replication_report(&self) -> Option<ReplicationReport> {
        let role = self.role.as_ref().filter(|role| role.server.is_leader())?;
        let (state, lost) = (self.store.snapshot(), self.lost_datacenters());
        Some(replication::report(&self.config.load(), &state, &role.replication, &lost))
    }

    /// Checks that `state` can decide about traffic. A new secondary datacenter cannot, because the
    /// primary may deny what its default policy allows.
    pub fn require_intentions(&self, state: &State) -> Result<(), MissingIntentions> {
        match self.secondary() {
            Some(secondary) if state.datacenter_role(true) == DatacenterRole::Waiting => {
                Err(MissingIntentions(secondary.primary.datacenter().to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Counts an HTTP, gRPC or DNS request against `limits.request_limits`, and returns false if
    /// the request must be rejected. Always returns true on a client agent.
    pub fn admits(&self, is_read: bool) -> bool {
        let Some(role) = &self.role else { return true };
        let limits = self.config.load().limits.requests;
        let (name, rate, bucket) = match is_read {
            true => ("global/read", limits.reads, &role.reads),
            false => ("global/write", limits.writes, &role.writes),
        };
        if rate.is_none_or(|rate| bucket.take(rate.per_second, rate.burst)) {
            return true;
        }
        let mode = if limits.is_enforced { "enforcing" } else { "permissive" };
        metrics::RPC_RATE_LIMIT_EXCEEDED.with(&[name, mode]).increment();
        !limits.is_enforced
    }

    /// Puts the names of this server's certificates into the catalog, so that the other servers
    /// withhold them from ingress gateways too (rule `server-names`).
    pub fn publish_server_names(&self) {
        if self.role.is_some() {
            self.local.set_server_names(&own_names(&self.config.load(), &self.tls));
        }
    }

    /// Returns an executor for prepared queries on this server.
    pub fn executor(&self) -> Executor {
        Executor {
            store: self.store.clone(),
            acl: self.acl.clone(),
            forwarder: self.forwarder.clone(),
            wan: self.pools.wan.clone(),
        }
    }

    /// Applies a new configuration. Nothing is changed on error.
    ///
    /// Changed keys that need a restart keep their running values, and are logged and returned.
    pub async fn reload(&self, config: RuntimeConfig) -> Result<Vec<&'static str>, ReloadError> {
        let data_dir = config.data_dir.as_deref().map(data_dir::state_directory);
        let config = RuntimeConfig { data_dir, ..config };
        let ReloadPlan { config, restart_required } = plan_reload(&self.config.load(), config);
        let zone = lictor_dns::Zone::new(&config)?;
        let certificates = ListenerFiles::load(&config)?;
        let config = Arc::new(config);
        let (tls, local, reloaded) = (self.tls.clone(), self.local.clone(), config.clone());
        let prepare_and_commit = move || {
            let certificates = tls.stage(certificates)?;
            // Reloading the local services and checks writes to disk and cannot be undone, so it
            // must be the last operation that can fail.
            local.reload(&reloaded)?;
            certificates.commit();
            Ok::<_, ReloadError>(())
        };
        tokio::task::spawn_blocking(prepare_and_commit)
            .await
            .map_err(|_| ReloadError::Stopping)??;
        self.dns.store(Arc::new(zone));
        self.acl.reload(&config);
        self.forwarder.allow_plaintext(config.security.allows_plaintext);
        self.config.store(config);
        self.publish_server_names();
        self.reloaded.send_replace(());
        Box::pin(self.announce_default_policy()).await;
        if !restart_required.is_empty() {
            let keys = restart_required.join(", ");
            tracing::warn!(target: "agent", keys, "changed keys were not applied; restart the agent to apply them");
        }
        Ok(restart_required)
    }

    /// Requests a configuration reload and waits for it. Returns the changed keys that need a
    /// restart, or the error message if the configuration was rejected.
    pub async fn request_reload(&self) -> Result<Vec<&'static str>, String> {
        let (sender, result) = oneshot::channel();
        let stopping = || "the agent is stopping".to_owned();
        self.requests.send(Request::Reload(sender)).await.map_err(|_| stopping())?;
        result.await.map_err(|_| stopping())?
    }

    /// Requests that the agent leave the cluster and stop; waits until the other members have been
    /// notified.
    pub async fn request_leave(&self) {
        let (sender, left) = oneshot::channel();
        if self.requests.send(Request::Leave(sender)).await.is_err() || left.await.is_err() {
            tracing::debug!("the agent is stopping already");
        }
    }
}
