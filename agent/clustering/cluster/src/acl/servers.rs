//! Token resolution on a client agent. The agent sends the SHA-256 of a secret to a server,
//! receives the token's policies and roles, and compiles them locally.
//!
//! A result is cached for the shortest of `acl.token_ttl`, `policy_ttl` and `role_ttl`. A rejection
//! is cached for one second. Concurrent lookups of the same token share one RPC.
//!
//! While no server is reachable, `acl.down_policy` applies. Callers with a cached token wait only
//! for the first failed attempt.
//!
//! INVARIANT: while servers are reachable, no result is used past its TTL.

mod changes;

use std::{collections::HashMap, sync::Arc, time::Duration};

use arc_swap::ArcSwapOption;
use lictor_api::{default_policy::AclMode, error::chain, types::security::SecuritySettings};
use lictor_config::{RuntimeConfig, runtime::DownPolicy};
use lictor_core::{
    acl::{Caller, Principal},
    state::{State, acl::SecretHash, snapshot::SnapshotError},
};
use lictor_runtime::Tasks;
use parking_lot::Mutex;
use tokio::{
    sync::{Mutex as AsyncMutex, Notify},
    time::{Instant, timeout},
};

use self::changes::ClusterMode;
use super::{AclError, FULL_PERMISSIONS, PermissionCompiler, ResolvedToken};
use crate::forward::{ForwardError, Forwarder};

/// Maximum number of cached tokens. Additional tokens are resolved on every request.
const MAX_ENTRIES: usize = 4096;
/// How long a client agent caches the rejection of a token. The same duration applies to the result
/// of `acl.down_policy` while no server responds.
const REJECTION_TTL: Duration = Duration::from_secs(1);
/// Timeout for refreshing a token that is already cached.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Resolves tokens through the servers and caches the results.
pub struct Servers {
    forwarder: Arc<Forwarder>,
    compiler: PermissionCompiler,
    ttl: Duration,
    down_policy: DownPolicy,
    tasks: Tasks,
    entries: Mutex<HashMap<SecretHash, Arc<TokenEntry>>>,
    cluster_mode: ClusterMode,
    /// The servers' list of mesh gateways. `None` until a server has reported it.
    pub(super) security: ArcSwapOption<SecuritySettings>,
    /// Notified when the cache gets a version of a token that the servers do not watch yet.
    added: Notify,
}

/// The cache entry for one token.
#[derive(Default)]
struct TokenEntry {
    resolution: ArcSwapOption<Resolution>,
    /// Held while the token is fetched from a server, so that concurrent callers wait for that
    /// result instead of sending their own requests.
    fetch_lock: AsyncMutex<()>,
}

/// The cached result of resolving one token through the servers.
struct Resolution {
    known: Result<ResolvedToken, AclError>,
    /// The time after which the token is fetched again in the background. Requests keep using the
    /// cached result in the meantime.
    refresh_at: Instant,
    /// The time at which the cached result expires. Later requests must wait until the token has
    /// been fetched again.
    until: Instant,
    /// The ACL mode at the time of the lookup.
    mode: AclMode,
}

/// A failure to fetch a token from the servers.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Forward(#[from] ForwardError),
    #[error(transparent)]
    Corrupt(#[from] SnapshotError),
    #[error("no response in time")]
    Timeout,
}

impl Servers {
    pub fn new(config: &RuntimeConfig, forwarder: Arc<Forwarder>, tasks: Tasks) -> Arc<Self> {
        let acl = &config.acl;
        Arc::new(Self {
            forwarder,
            compiler: PermissionCompiler::new(config),
            ttl: acl.token_ttl.min(acl.policy_ttl).min(acl.role_ttl),
            down_policy: acl.down_policy,
            tasks,
            entries: Mutex::default(),
            cluster_mode: ClusterMode::load(config.data_dir.as_deref()),
            security: ArcSwapOption::empty(),
            added: Notify::new(),
        })
    }

    /// Returns the stricter of this agent's ACL mode and the last known one of the cluster.
    pub(super) fn mode(&self) -> AclMode {
        self.compiler.configured_mode.max(self.cluster_mode.get())
    }

    /// Returns the last result for a token regardless of its age, or `None` if the token is not
    /// cached.
    pub(super) fn last_result(&self, hash: &SecretHash) -> Option<Result<Caller, AclError>> {
        let entry = self.entries().get(hash)?.clone();
        let resolution = entry.resolution.load();
        Some(resolution.as_ref()?.caller())
    }

    /// Resolves a token. Waits for a server if the cached result has expired.
    pub(super) async fn caller(self: &Arc<Self>, hash: &SecretHash) -> Result<Caller, AclError> {
        let entry = self.entry(hash);
        let usable = || entry.unexpired_result().filter(|known| known.mode >= self.mode());
        if let Some(resolution) = usable() {
            if resolution.refresh_at <= Instant::now() {
                self.refresh_in_background(*hash, entry.clone());
            }
            return resolution.caller();
        }
        let _guard = entry.fetch_lock.lock().await;
        match usable() {
            Some(resolution) => resolution.caller(),
            None => self.resolve(hash, &entry).await.caller(),
        }
    }

    fn entries(&self) -> parking_lot::MutexGuard<'_, HashMap<SecretHash, Arc<TokenEntry>>> {
        self.entries.lock()
    }

    /// Returns a token's entry, creating it if necessary. If the cache is full, the new entry is
    /// not stored.
    fn entry(&self, hash: &SecretHash) -> Arc<TokenEntry> {
        let mut entries = self.entries();
        if let Some(entry) = entries.get(hash) {
            return entry.clone();
        }
        if entries.len() >= MAX_ENTRIES {
            // Evict invalid and expired tokens.
            entries.retain(|_, entry| {
                entry.unexpired_result().is_some_and(|resolution| resolution.known.is_ok())
            });
        }
        let new = Arc::<TokenEntry>::default();
        if entries.len() < MAX_ENTRIES {
            entries.insert(*hash, new.clone());
        }
        new
    }

    /// Starts a background refresh unless one is already running.
    fn refresh_in_background(self: &Arc<Self>, hash: SecretHash, entry: Arc<TokenEntry>) {
        if entry.fetch_lock.try_lock().is_err() {
            return;
        }
        let servers = self.clone();
        self.tasks.spawn_transient("acl.refresh", async move {
            if let Ok(_guard) = entry.fetch_lock.try_lock() {
                servers.resolve(&hash, &entry).await;
            }
        });
    }

    /// Resolves a token through a server and caches the result.
    async fn resolve(&self, hash: &SecretHash, entry: &TokenEntry) -> Arc<Resolution> {
        let (mode, last) = (self.mode(), entry.resolution.load_full());
        let last = last.filter(|last| last.mode >= mode).and_then(|last| last.known.clone().ok());
        let last_version = last.as_ref().map(|last| last.version);
        let limit = if last.is_some() { REFRESH_TIMEOUT } else { FIRST_FETCH_TIMEOUT };
        let fetched = timeout(limit, self.fetch(hash)).await.unwrap_or(Err(FetchError::Timeout));
        let (known, refresh_after, lifetime) = match fetched {
            Ok(Some(state)) => match self.compiler.compile(&state, hash, mode) {
                Ok(known) if self.down_policy == DownPolicy::AsyncCache => {
                    (Ok(known), self.ttl / 2, self.ttl)
                }
                known => (known, self.ttl, self.ttl),
            },
            Ok(None) => (Err(AclError::NotFound), REJECTION_TTL, REJECTION_TTL.min(self.ttl)),
            Err(error) => {
                tracing::warn!(target: "agent", error = chain(&error), down_policy = ?self.down_policy, "failed to resolve token: no server responded");
                match (self.down_policy, last) {
                    (DownPolicy::ExtendCache | DownPolicy::AsyncCache, Some(last)) => {
                        (Ok(last), REJECTION_TTL, self.ttl)
                    }
                    (DownPolicy::Allow, _) => {
                        let caller = Caller::new(Principal::Anonymous, FULL_PERMISSIONS.clone());
                        let known = ResolvedToken { caller, expires: None, version: 0 };
                        (Ok(known), REJECTION_TTL, REJECTION_TTL)
                    }
                    _ => (Err(AclError::NoServers), REJECTION_TTL, REJECTION_TTL),
                }
            }
        };
        let now = Instant::now();
        let is_new = known.as_ref().is_ok_and(|known| Some(known.version) != last_version);
        let resolution =
            Resolution { known, refresh_at: now + refresh_after, until: now + lifetime, mode };
        let resolution = Arc::new(resolution);
        entry.resolution.store(Some(resolution.clone()));
        if is_new {
            self.added.notify_one();
        }
        resolution
    }

    /// Fetches a token from a server, as a partial state that contains the token, its roles and its
    /// policies. Returns `None` if the token does not exist.
    async fn fetch(&self, hash: &SecretHash) -> Result<Option<State>, FetchError> {
        let state = self.forwarder.resolve_token(&self.compiler.datacenter, hash).await?;
        Ok(state.map(|state| State::from_snapshot(&state)).transpose()?)
    }
}

impl TokenEntry {
    /// Returns the cached result unless it has expired.
    fn unexpired_result(&self) -> Option<Arc<Resolution>> {
        self.resolution.load_full().filter(|resolution| Instant::now() < resolution.until)
    }
}

impl Resolution {
    fn caller(&self) -> Result<Caller, AclError> {
        self.known.clone()?.caller()
    }
}
