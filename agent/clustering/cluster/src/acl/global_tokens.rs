//! Token resolution through the primary datacenter, on a server of a secondary.
//!
//! A token that the local state lacks is fetched from the primary. A background task refreshes it
//! until it is deleted, replicated or unused. While the primary is unreachable, a cached token
//! stays valid unless `acl.down_policy` is `deny`. An unknown token is never allowed.
//!
//! INVARIANT: a lookup never overrides newer replicated tokens, so a deletion takes effect with
//! replication.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use lictor_api::default_policy::AclMode;
use lictor_config::{RuntimeConfig, runtime::DownPolicy};
use lictor_core::state::{
    State, Topic, WatchSet,
    acl::{SecretHash, StoredToken},
};
use lictor_runtime::Tasks;
use lictor_store::Store;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Semaphore, oneshot},
    time::{Instant, sleep, timeout},
};

use super::{AclError, PermissionCompiler, ResolvedToken};
use crate::primary::{Primary, PrimaryProblem, ProbedServer};

/// Maximum number of valid tokens, and of rejections, in the cache. A new token evicts the least
/// recently used one.
const MAX_ENTRIES: usize = 32_768;
const REJECTION_TTL: Duration = Duration::from_secs(1);
/// Interval between refreshes if tokens are replicated, and the minimum interval otherwise.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which an unused token leaves the cache.
const MAX_IDLE_TIME: Duration = Duration::from_secs(3600);
/// Timeout for one token, including the wait for a permit.
const FETCH_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum wait for a token on behalf of another agent. After one second, a client agent assumes
/// that the servers are down and keeps using a deleted token.
const BRIEF_WAIT: Duration = Duration::from_millis(750);
/// Maximum number of concurrent lookups for requests, and for refreshes. Any caller can cause a
/// lookup with an invented token.
const MAX_CONCURRENT_FETCHES: usize = 64;

/// Resolves the primary datacenter's global tokens and caches the results.
pub struct GlobalTokens {
    primary: Arc<Primary>,
    store: Arc<Store>,
    compiler: PermissionCompiler,
    replicates_tokens: bool,
    refresh_interval: Duration,
    down_policy: DownPolicy,
    tasks: Tasks,
    permits: Semaphore,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    tokens: HashMap<SecretHash, CachedToken>,
    rejected: HashMap<SecretHash, Rejection>,
}

/// A recent lookup that found no token.
struct Rejection {
    until: Instant,
    /// Why the primary was not asked, if it was not.
    problem: Option<&'static str>,
}

impl Cache {
    fn reject(&mut self, hash: &SecretHash, problem: Option<&'static str>) {
        if self.rejected.len() >= MAX_ENTRIES {
            self.rejected.clear();
        }
        let until = Instant::now() + REJECTION_TTL;
        self.rejected.insert(*hash, Rejection { until, problem });
    }
}

struct CachedToken {
    known: Result<ResolvedToken, AclError>,
    stored: Option<Arc<StoredToken>>,
    /// The token with its roles and policies, for client agents.
    encoded: Bytes,
    /// The index of the primary's ACL data at the lookup.
    index: u64,
    /// The ACL mode for which `known` was compiled.
    mode: AclMode,
    version: Option<u64>,
    used_at: Instant,
}

impl GlobalTokens {
    pub fn new(
        config: &RuntimeConfig,
        primary: Arc<Primary>,
        store: Arc<Store>,
        tasks: Tasks,
    ) -> Self {
        let acl = &config.acl;
        let ttl = acl.token_ttl.min(acl.policy_ttl).min(acl.role_ttl).max(MIN_REFRESH_INTERVAL);
        Self {
            primary,
            store,
            compiler: PermissionCompiler::new(config),
            replicates_tokens: acl.replicates_tokens,
            refresh_interval: if acl.replicates_tokens { MIN_REFRESH_INTERVAL } else { ttl },
            down_policy: acl.down_policy,
            tasks,
            permits: Semaphore::new(MAX_CONCURRENT_FETCHES),
            cache: Mutex::default(),
        }
    }

    pub(super) fn is_enabled(&self, state: &State) -> bool {
        self.replicates_tokens || state.trusts_primary()
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }

    /// Returns whether the replicated tokens are newer than the lookup. A token that they lack has
    /// then been deleted, possibly before replication saw it. A stricter ACL mode outdates it too.
    fn is_superseded(&self, token: &CachedToken, state: &State) -> bool {
        self.replicates_tokens && state.replication.acls.index > token.index
            || token.mode < state.cluster.acl_mode()
    }

    fn read_cached<T>(&self, hash: &SecretHash, read: fn(&CachedToken) -> T) -> Option<T> {
        let (state, mut cache) = (self.store.snapshot(), self.cache());
        let token =
            cache.tokens.get_mut(hash).filter(|token| !self.is_superseded(token, &state))?;
        token.used_at = Instant::now();
        Some(read(token))
    }

    pub(super) fn cached(&self, hash: &SecretHash) -> Option<Result<ResolvedToken, AclError>> {
        self.read_cached(hash, |token| token.known.clone())
    }

    pub(super) fn cached_token(&self, hash: &SecretHash) -> Option<Arc<StoredToken>> {
        self.read_cached(hash, |token| token.stored.clone())?
    }

    pub(super) fn cached_version(&self, hash: &SecretHash) -> Option<u64> {
        self.read_cached(hash, |token| token.version)?
    }

    pub(super) fn cached_encoding(&self, hash: &SecretHash) -> Option<Bytes> {
        self.read_cached(hash, |token| token.encoded.clone())
    }

    /// Fetches a token into the cache, unless it is known or was just rejected.
    ///
    /// # Errors
    /// Fails if the primary cannot be asked.
    pub(super) async fn load(&self, hash: &SecretHash) -> Result<(), AclError> {
        let unreachable = PrimaryProblem::Unreachable(String::new()).summary();
        let fetch = async {
            let _permit = self.permits.acquire().await.map_err(|_| unreachable)?;
            // Another request may have fetched the token in the meantime.
            if let Some(outcome) = self.last_outcome(hash) {
                return outcome;
            }
            let server = self.primary.connect().await.map_err(|error| error.problem.summary())?;
            self.fetch(&server, hash).await.ok_or(unreachable)
        };
        let outcome = match self.last_outcome(hash) {
            Some(outcome) => outcome,
            None => {
                let outcome = timeout(FETCH_TIMEOUT, fetch).await.unwrap_or(Err(unreachable));
                outcome.inspect_err(|problem| self.cache().reject(hash, Some(problem)))
            }
        };
        let datacenter = || self.primary.datacenter().to_owned();
        outcome.map_err(|problem| AclError::NoPrimary { datacenter: datacenter(), problem })
    }

    /// Starts [`Self::load`] in the background, and waits for it at most [`BRIEF_WAIT`].
    pub(super) async fn load_briefly(self: &Arc<Self>, hash: SecretHash) {
        if self.last_outcome(&hash).is_some() {
            return;
        }
        let (tokens, (loading, loaded)) = (self.clone(), oneshot::channel::<()>());
        self.tasks.spawn_transient("acl.global_token", async move {
            drop(tokens.load(&hash).await);
            drop(loading);
        });
        drop(timeout(BRIEF_WAIT, loaded).await);
    }

    /// Returns the outcome of the last lookup of a token, or `None` if a lookup is needed.
    fn last_outcome(&self, hash: &SecretHash) -> Option<Result<(), &'static str>> {
        let (state, cache) = (self.store.snapshot(), self.cache());
        let is_stored = super::stored(&state, hash).is_some();
        let is_cached = cache.tokens.get(hash).is_some_and(|it| !self.is_superseded(it, &state));
        if is_stored || is_cached || !self.is_enabled(&state) {
            return Some(Ok(()));
        }
        let rejection = cache.rejected.get(hash).filter(|it| Instant::now() < it.until)?;
        Some(rejection.problem.map_or(Ok(()), Err))
    }

    /// Caches the primary's answer for one token. Returns `None` if there is no answer.
    async fn fetch(&self, server: &ProbedServer, hash: &SecretHash) -> Option<()> {
        let encoded = match server.description {
            Some(_) => timeout(FETCH_TIMEOUT, server.resolve_token(hash)).await.ok()?.ok()?,
            None => None,
        };
        let token = match encoded {
            Some(encoded) => {
                let state = State::from_snapshot(&encoded).ok()?;
                let mode = self.compiler.mode_in(&self.store);
                let (known, index) =
                    (self.compiler.compile(&state, hash, mode), state.topic_index(&Topic::Acl));
                Some(CachedToken {
                    known,
                    stored: super::stored(&state, hash),
                    encoded,
                    index,
                    mode,
                    version: super::permissions_version(&state, hash),
                    used_at: Instant::now(),
                })
            }
            None => None,
        };
        self.replace(hash, token);
        Some(())
    }

    /// Stores or removes a token, and wakes the streams that depend on a changed one.
    fn replace(&self, hash: &SecretHash, token: Option<CachedToken>) {
        let (mut cache, now) = (self.cache(), Instant::now());
        let old = cache.tokens.remove(hash);
        let is_changed = old.as_ref().is_some_and(|old| {
            token.as_ref().is_none_or(|token| !has_same_permissions(&old.known, &token.known))
        });
        match token {
            // Replication may have delivered the token during the lookup.
            Some(_) if super::stored(&self.store.snapshot(), hash).is_some() => {}
            Some(token) => {
                if cache.tokens.len() >= MAX_ENTRIES {
                    let oldest = cache.tokens.iter().min_by_key(|(_, token)| token.used_at);
                    let oldest = oldest.map(|(hash, _)| *hash).unwrap_or_default();
                    cache.tokens.remove(&oldest);
                }
                let used_at = old.map_or(now, |old| old.used_at);
                cache.tokens.insert(*hash, CachedToken { used_at, ..token });
            }
            None => cache.reject(hash, None),
        }
        drop(cache);
        if is_changed {
            self.store.wake(Topic::Acl);
        }
    }

    /// Keeps the cache current. Never returns.
    pub(super) async fn maintain(&self) {
        let refresh = async {
            loop {
                sleep(self.refresh_interval).await;
                self.refresh().await;
            }
        };
        let forget_replicated = async {
            let topics = WatchSet::from(Topic::Acl);
            loop {
                let waiter = self.store.watch(&topics);
                let state = self.store.snapshot();
                let is_enabled = self.is_enabled(&state);
                self.cache()
                    .tokens
                    .retain(|hash, _| is_enabled && state.acl.token_by_secret(hash).is_none());
                drop(state);
                waiter.changed().await;
            }
        };
        tokio::select! {
            () = refresh => {}
            () = forget_replicated => {}
        }
    }

    async fn refresh(&self) {
        let hashes: Vec<SecretHash> = {
            let (mut cache, now) = (self.cache(), Instant::now());
            cache.rejected.retain(|_, rejection| now < rejection.until);
            cache.tokens.retain(|_, token| now < token.used_at + MAX_IDLE_TIME);
            cache.tokens.keys().copied().collect()
        };
        if hashes.is_empty() {
            return;
        }
        let server = self.primary.connect().await.ok();
        let refresh_token = async |hash: SecretHash| {
            let fetched = match &server {
                Some(server) => self.fetch(server, &hash).await,
                None => None,
            };
            if fetched.is_none() && self.down_policy == DownPolicy::Deny {
                self.replace(&hash, None);
            }
        };
        stream::iter(hashes).for_each_concurrent(MAX_CONCURRENT_FETCHES, refresh_token).await;
    }
}

fn has_same_permissions(
    old: &Result<ResolvedToken, AclError>,
    new: &Result<ResolvedToken, AclError>,
) -> bool {
    match (old, new) {
        (Ok(old), Ok(new)) => old.caller.has_same_permissions(&new.caller),
        (Err(old), Err(new)) => old == new,
        _ => false,
    }
}
