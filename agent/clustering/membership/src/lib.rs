//! Gossip membership: pools of agents that discover each other, detect failures and broadcast small
//! messages.
//!
//! A [`Pool`] is this agent's handle to one group of agents. Callers read [`Pool::members`] and
//! wait on [`Pool::changes`]. The receiver always yields the latest list, so a slow caller only
//! skips intermediate states.
//!
//! # Engine
//!
//! "The engine" means serf 0.5 over memberlist 0.8. Both are ports of the Go libraries that Consul
//! uses, so timings and member states behave as Consul operators expect.
//!
//! From memberlist, this crate uses failure detection, push/pull state exchange and encryption.
//! From serf, it uses the member table, tags, queries, Lamport clocks and coordinates. It replaces
//! user events (`message`), key queries (`keys`), name conflict votes (`gate`), and snapshots and
//! rejoin (`peers`, `join`). Those modules explain why.
//!
//! # Limits
//!
//! The wire format is specific to the engine, so lictor and Consul agents cannot share a pool. Tags
//! and user events are limited to 512 bytes, and queries and responses to 1024 bytes.
//!
//! # Boundaries
//!
//! INVARIANT: only this crate depends on serf and memberlist, and it exposes none of their types.
//! It knows nothing about the catalog, Raft, HTTP or Kubernetes. The caller resolves join targets
//! through [`join::Resolve`].
//!
//! INVARIANT: correctness never depends on gossip alone. Membership is a hint and events are best
//! effort. The catalog and Raft are authoritative.
//!
//! This crate owns the gossip settings (`settings`, `engine`), admission (`gate`), and the
//! published member list and its log lines (`watch`). The server reconciles members into the
//! catalog.
//!
//! Source: SWIM with Lifeguard as in memberlist; events, queries and Lamport clocks as in serf;
//! Consul's settings for both.

#![forbid(unsafe_code)]

mod contact;
mod coordinate;
mod engine;
mod error;
mod gate;
pub mod join;
mod keyring;
mod keys;
mod leaving;
mod member;
mod message;
mod peers;
mod settings;
mod transport;
mod verify;
mod watch;

#[cfg(test)]
mod tests;

pub use error::{ContactError, EngineError, JoinError, StartError, TagsError};
pub use gate::Holder;
pub use keyring::{Key, Keyring, KeyringError};
pub use keys::{KeyOperation, KeyReport};
pub use member::{Member, MemberStatus};
pub use message::{Query, QueryResponse, QueryResponses, SendError, UserEvent};
pub use settings::{PoolSettings, Profile, Timing};

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use futures_util::future::BoxFuture;
use lictor_api::{
    contract::{ROLE_SERVER, TAG_ROLE},
    failure::JoinCause,
};
use lictor_runtime::{TaskFailed, Tasks};
use parking_lot::Mutex;
use serf::event::EventProducer;
use tokio::{
    sync::{
        Notify,
        watch::{Receiver, Sender},
    },
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use engine::Engine;
use gate::LocalMember;
use member::EngineMember;

/// Capacity of serf's event queue. The task that drains the queue never blocks.
const MAX_PENDING_EVENTS: usize = 1024;
/// Timeout for a graceful or forced leave.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(7);
/// How long [`Pool::withdraw`] may take.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for stopping serf, and separately for stopping the pool's tasks.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

/// This agent's handle to a gossip pool. Clones share the same pool.
#[derive(Clone)]
pub struct Pool(Arc<Inner>);

struct Inner {
    engine: Engine,
    local: Arc<LocalMember>,
    node_id: String,
    members: Sender<Arc<Vec<Member>>>,
    tags: Mutex<BTreeMap<String, String>>,
    messages: message::Messages,
    /// Locked during key changes, because each change rewrites the whole file.
    keyring: Option<Mutex<Keyring>>,
    encrypts: bool,
    peers: peers::PeerFile,
    rejoin_after_leave: bool,
    /// The error of the last join attempt, if it failed.
    join_problem: Mutex<Option<(String, JoinCause)>>,
    /// serf's member list at the time when `members` was last updated.
    published: tokio::sync::Mutex<Vec<EngineMember>>,
    /// Wakes the task that refreshes `members`.
    refresh: Notify,
    redirects: Arc<transport::GossipRedirects>,
    stop: CancellationToken,
    tasks: Tasks,
}

impl Pool {
    /// Starts gossiping. The agent is alone until it joins another agent or another agent joins it.
    pub fn start(settings: PoolSettings) -> BoxFuture<'static, Result<Self, StartError>> {
        // Return a boxed future. With an `async fn`, the calling crate would compile most of serf's
        // generic code again.
        Box::pin(Self::open(settings))
    }

    async fn open(mut settings: PoolSettings) -> Result<Self, StartError> {
        settings.bind = engine::free_address(settings.bind)?;
        let mut address = settings.advertise;
        if address.port() == 0 {
            address.set_port(settings.bind.port());
        }
        let started = now_millis();
        let mut tags = settings.tags.clone();
        tags.insert("id".into(), settings.node_id.clone());
        tags.insert(member::STARTED_TAG.into(), started.to_string());
        engine::encode_tags(&tags).map_err(StartError::Tags)?;
        let is_server = tags.get(TAG_ROLE).is_some_and(|role| role == ROLE_SERVER);
        // By default, this is longer than a leave can take.
        let repair_interval = settings.timing.push_pull_interval / 3;
        let datacenter = tags.get("dc").cloned().unwrap_or_default();
        let (name, profile) = (&settings.name, settings.profile);
        let local = Arc::new(LocalMember::new(name, address, profile, &datacenter, started));
        let (producer, events) = EventProducer::bounded(MAX_PENDING_EVENTS);
        let transport = engine::transport(&settings, address)
            .map_err(|source| StartError::Engine { address, source })?;
        let redirects = transport.redirects.clone();
        let engine = Engine::with_event_producer_and_delegate(
            transport,
            engine::options(&settings, &tags),
            producer,
            engine::delegate(local.clone()),
        )
        .await
        .map_err(|error| StartError::Engine { address, source: EngineError::new(&error) })?;
        let encrypts = settings.encrypts();
        if settings.keyring.is_some() && !engine.encryption_enabled() {
            engine::stop(&engine).await;
            return Err(StartError::NotEncrypted);
        }
        let tasks = Tasks::new();
        let pool = Self(Arc::new(Inner {
            engine,
            local,
            node_id: settings.node_id,
            members: Sender::default(),
            tags: Mutex::new(tags),
            messages: message::Messages::default(),
            keyring: settings.keyring.map(Mutex::new),
            encrypts,
            peers: peers::PeerFile::new(settings.snapshot),
            rejoin_after_leave: settings.rejoin_after_leave,
            join_problem: Mutex::default(),
            published: tokio::sync::Mutex::default(),
            refresh: Notify::new(),
            redirects,
            stop: tasks.shutdown().clone(),
            tasks,
        }));
        keys::handle_queries(&pool);
        // This task is not restarted: it exits only when serf stops, and the agent cannot run
        // without gossip.
        pool.0.tasks.spawn("gossip.events", message::drain(pool.clone(), events));
        engine::list_early_members(&pool.0.engine).await;
        pool.refresh_members().await;
        // This task is safe to restart, because it rereads serf's whole member list.
        let watched = pool.clone();
        pool.0.tasks.restart("gossip.members", move || watched.clone().watch());
        // Only servers do this, because all clients of a large pool would send the same message.
        if is_server {
            let server = pool.clone();
            let repair = move || server.clone().repair_leaving_members(repair_interval);
            pool.0.tasks.restart("gossip.leaving", repair);
        }
        if pool.profile() == Profile::Lan && is_server {
            let server = pool.clone();
            pool.0.tasks.restart("gossip.servers", move || server.clone().sync_with_servers());
        }
        if pool.profile() == Profile::Wan {
            let (server, timing) = (pool.clone(), &settings.timing);
            let (interval, limit) = (timing.reconnect_interval, timing.reconnect_timeout);
            let rejoin = move || server.clone().rejoin_datacenters(interval, limit);
            pool.0.tasks.restart_until_shutdown("gossip.datacenters", rejoin);
        }
        Ok(pool)
    }

    /// Returns this agent's name in the pool.
    pub fn name(&self) -> &str {
        &self.0.local.name
    }

    /// Returns this agent's UUID.
    pub fn node_id(&self) -> &str {
        &self.0.node_id
    }

    /// Returns whether this is the LAN or the WAN pool.
    pub fn profile(&self) -> Profile {
        self.0.local.profile
    }

    /// Returns the gossip address that other members use for this agent.
    pub fn local_address(&self) -> SocketAddr {
        self.0.local.address
    }

    /// Returns whether outgoing gossip is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.0.encrypts
    }

    /// Returns all known members, including this agent, sorted by name.
    pub fn members(&self) -> Arc<Vec<Member>> {
        self.0.members.borrow().clone()
    }

    /// Subscribes to changes of the member list.
    pub fn changes(&self) -> Receiver<Arc<Vec<Member>>> {
        self.0.members.subscribe()
    }

    /// Returns the addresses of the last known live members. The list survives restarts.
    pub fn saved_peer_addresses(&self) -> Vec<SocketAddr> {
        self.0.peers.saved_peer_addresses()
    }

    /// Replaces this agent's tags, except the node ID (`id`) and start time (`st`). Members that
    /// miss the broadcast receive the tags in the next state exchange.
    pub async fn set_tags(&self, mut tags: BTreeMap<String, String>) -> Result<(), TagsError> {
        if self.0.stop.is_cancelled() {
            return Err(TagsError::Stopped);
        }
        tags.insert("id".into(), self.0.node_id.clone());
        tags.insert(member::STARTED_TAG.into(), self.0.local.started.to_string());
        let encoded = engine::encode_tags(&tags).map_err(TagsError::TooLarge)?;
        {
            let mut known = self.0.tags.lock();
            if *known == tags {
                return Ok(());
            }
            *known = tags;
        }
        // An error is only logged, because serf applies the tags locally even if the broadcast
        // times out.
        if let Err(error) = self.0.engine.set_tags(encoded).await {
            tracing::debug!(%error, "failed to broadcast tags; the next state exchange will spread them");
        }
        self.refresh_members().await;
        Ok(())
    }

    /// Returns this agent's current tags.
    pub fn tags(&self) -> BTreeMap<String, String> {
        self.0.tags.lock().clone()
    }

    /// Announces that this agent is leaving permanently. Returns within seven seconds. Call
    /// [`Pool::shutdown`] next.
    pub async fn leave(&self) {
        match timeout(LEAVE_TIMEOUT, self.0.engine.leave()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!(%error, "failed to leave the pool"),
            Err(_) => tracing::warn!(
                "leaving the pool took too long; other members may count this agent as failed"
            ),
        }
        if !self.0.rejoin_after_leave {
            self.0.peers.forget().await;
        }
        self.refresh_members().await;
    }

    /// Announces that this agent is stopping temporarily. Call [`Pool::shutdown`] next.
    ///
    /// Other members mark the agent as failed immediately instead of after seconds of failed
    /// probes. They then accept its name from a new address.
    pub async fn withdraw(&self) {
        if let Err(error) = self.0.engine.memberlist().leave(WITHDRAW_TIMEOUT).await {
            tracing::debug!(%error, "failed to announce stop; other members will detect it by probing");
        }
    }

    /// Marks a failed member as left, or removes it from the list if `prune` is set. Returns
    /// whether the member is known. A live member refutes the leave and stays.
    pub async fn force_leave(&self, name: &str, prune: bool) -> bool {
        let members = self.members();
        let Some(member) = members.iter().find(|member| member.name == name) else {
            return self.0.peers.edit_remote_servers(|it| it.remove(|known| known == name)).await;
        };
        // Never prune a live member: that has no effect and locks serf's member list for seconds.
        let prune = prune && !member.is_alive() && member.status != MemberStatus::Leaving;
        let forced = if prune {
            timeout(LEAVE_TIMEOUT, self.0.engine.remove_failed_node_prune(name.into())).await
        } else {
            timeout(LEAVE_TIMEOUT, self.0.engine.remove_failed_node(name.into())).await
        };
        if let Ok(Err(error)) = forced {
            tracing::debug!(%error, name, "failed to broadcast removal; the next state exchange will spread it");
        }
        self.refresh_members().await;
        true
    }

    /// Stops gossiping, within four seconds. Other members mark this agent as failed unless
    /// [`Pool::leave`] was called first.
    pub async fn shutdown(&self) {
        self.0.stop.cancel();
        engine::stop(&self.0.engine).await;
        self.0.tasks.stop(SHUTDOWN_TIMEOUT).await;
    }

    /// Waits until an essential task of this pool fails. The agent should then exit.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn failed(&self) -> TaskFailed {
        self.0.tasks.failed().await
    }
}

/// Returns the Unix time in milliseconds.
fn now_millis() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
