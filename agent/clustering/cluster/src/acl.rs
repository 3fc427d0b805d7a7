//! Authentication: resolves a credential to a caller and its permissions. A credential is an ACL
//! token, a reviewed Kubernetes token, or local access as the agent's own user.
//!
//! INVARIANT: a caller's identity comes from a verified credential, never from the source address.
//! Loopback connections are not trusted, because checks, proxies and browsers open them on behalf
//! of others. Only a Unix socket is trusted, through its file permissions.
//!
//! INVARIANT: secrets never appear in logs, errors or `Debug` output. Caches store only their
//! SHA-256.
//!
//! Each policy is compiled once ([`policies`]), and each token's list of compiled policies is
//! cached. A server keeps the list until a token, policy or role changes. A client agent keeps it
//! for a TTL ([`servers`]). A server of a secondary datacenter asks the primary for the tokens that
//! it lacks ([`global_tokens`]). [`tokens`] holds the agent's own tokens.
//!
//! INVARIANT: an agent applies the stricter of its own ACL mode and the cluster's ([`Acl::mode`]).

mod global_tokens;
mod policies;
mod servers;
pub mod tokens;

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock},
    time::Duration,
};

use aws_lc_rs::digest;
use bytes::Bytes;
use lictor_api::{
    default_policy::AclMode,
    error::{NO_SERVER_FOR_TOKEN, UNVERIFIED_TOKEN},
    types::{
        acl::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, HIDDEN_SECRET},
        security::SecuritySettings,
    },
};
use lictor_config::runtime::RuntimeConfig;
use lictor_core::{
    acl::{
        Caller, DefaultPolicy, Permissions, Principal, Rules,
        resolve::{self, UnresolvableToken},
        rules::{Level, Named, Rule, Single},
    },
    state::{
        State, Topic, WatchSet,
        acl::{SecretHash, StoredToken},
    },
};
use lictor_runtime::clock::unix_now;
use lictor_store::Store;
use parking_lot::RwLock;

pub use global_tokens::GlobalTokens;
use policies::PolicyCache;
pub use servers::Servers;
use tokens::Tokens;

/// Maximum number of cached tokens. Additional tokens are resolved on every request.
const MAX_CACHED_TOKENS: usize = 32_768;
/// Interval at which a server of a secondary datacenter looks up a DNS token that it lacks.
const DNS_TOKEN_INTERVAL: Duration = Duration::from_secs(5);

/// A failure to resolve a credential. Messages match Consul's where Consul has the same error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// The token does not exist or has expired.
    #[error("ACL not found")]
    NotFound,
    /// The token does not exist, and the ACL system has not been bootstrapped.
    #[error(
        "ACL system must be bootstrapped before making any requests that require authorization: \
         ACL not found"
    )]
    NotBootstrapped,
    /// One of the token's policies cannot be parsed.
    #[error(transparent)]
    UnresolvableToken(#[from] UnresolvableToken),
    /// The token is not cached on this client agent, and no server is reachable.
    #[error("Permission denied: {NO_SERVER_FOR_TOKEN}")]
    NoServers,
    /// The token is not known in this secondary datacenter, and the primary cannot be asked.
    #[error("{UNVERIFIED_TOKEN}, and the primary datacenter {datacenter:?} {problem}")]
    NoPrimary { datacenter: String, problem: &'static str },
}

/// Resolves the ACL token of a request to the caller's identity and permissions.
pub struct Acl {
    source: Source,
    compiler: PermissionCompiler,
    tokens: Tokens,
    /// The identity and permissions of a request that presents this agent's recovery token.
    recovery: Caller,
    cache: RwLock<TokenCache>,
    /// Set on a server of a secondary datacenter.
    global_tokens: Option<Arc<GlobalTokens>>,
}

/// The source of tokens, policies and roles.
pub enum Source {
    /// The agent is a server and reads ACL data from its own replicated state.
    State(Arc<Store>),
    /// The agent is a client agent and fetches ACL data from the servers.
    Servers(Arc<Servers>),
}

/// Compiles a token's permissions using the agent's ACL settings.
struct PermissionCompiler {
    datacenter: String,
    configured_mode: AclMode,
    lists_keys: bool,
    is_kubernetes: bool,
    policies: PolicyCache,
}

/// Cache of resolved tokens. It is discarded when any token, policy or role changes.
#[derive(Default)]
struct TokenCache {
    index: u64,
    /// The flag is true if the permissions include [`POD_RULES`].
    callers: HashMap<(SecretHash, AclMode, bool), ResolvedToken>,
}

#[derive(Clone)]
struct ResolvedToken {
    caller: Caller,
    expires: Option<u64>,
    /// The result of [`permissions_version`].
    version: u64,
}

/// The credential that a request presented.
#[derive(Debug, Clone, Copy, Default)]
pub enum Credential {
    #[default]
    None,
    /// An ACL token, identified by the SHA-256 of its secret.
    Token(SecretHash),
    /// A credential that was verified once and stays valid for the whole request.
    Verified,
}

impl Credential {
    /// Returns the hash of the token to look up when the credential is checked again. Returns
    /// `None` if the credential stays valid for the whole request.
    pub fn hash(&self) -> Option<SecretHash> {
        match *self {
            Self::None => Some(ANONYMOUS),
            Self::Token(hash) => Some(hash),
            Self::Verified => None,
        }
    }
}

static FULL_PERMISSIONS: LazyLock<Arc<Permissions>> =
    LazyLock::new(|| Arc::new(Permissions::everything()));

/// Permissions of DNS queries without a token on Kubernetes. The rule `anonymous-catalog` withholds
/// them from HTTP requests.
static POD_RULES: LazyLock<Rules> = LazyLock::new(|| Rules {
    named: [Named::Node, Named::Service].map(read_all_rule).into(),
    ..Rules::default()
});

/// Permissions of the Kubernetes operator. The operator may write to the catalog, to config
/// entries and to peerings. It may also read the data that the `agent` and `operator` ACL rules protect.
static OPERATOR_PERMISSIONS: LazyLock<Arc<Permissions>> = LazyLock::new(|| {
    let writes = |resource| Rule {
        level: Level::Write,
        intentions: (resource == Named::Service).then_some(Level::Write),
        ..read_all_rule(resource)
    };
    let rules = Rules {
        named: vec![writes(Named::Node), writes(Named::Service), read_all_rule(Named::Agent)],
        single: vec![
            (Single::Operator, Level::Read),
            (Single::Mesh, Level::Write),
            (Single::Peering, Level::Write),
        ],
        ..Rules::default()
    };
    Arc::new(Permissions::new([&rules], DefaultPolicy::Deny).with_kubernetes_write_access())
});

/// Placeholder hash for callers without a token. No secret hashes to this value.
pub const ANONYMOUS: SecretHash = [0; 32];

fn read_all_rule(resource: Named) -> Rule {
    Rule { resource, name: String::new(), is_prefix: true, level: Level::Read, intentions: None }
}

/// Returns the SHA-256 of a secret.
pub fn hash(secret: &str) -> SecretHash {
    let mut hash = SecretHash::default();
    hash.copy_from_slice(digest::digest(&digest::SHA256, secret.as_bytes()).as_ref());
    hash
}

/// Returns the unrestricted caller that represents the agent itself or its local user.
pub fn local() -> Caller {
    Caller::new(Principal::Local, FULL_PERMISSIONS.clone())
}

/// Returns the caller that represents lictor's Kubernetes operator.
pub fn operator() -> Caller {
    Caller::new(Principal::Operator, OPERATOR_PERMISSIONS.clone())
}

/// Returns the identity and permissions that the recovery token of `node` grants. The token has
/// write access to that node's agent and read access to all nodes.
fn recovery_caller(node: &str) -> Caller {
    let own = Rule { name: node.to_owned(), is_prefix: false, ..read_all_rule(Named::Agent) };
    let own = Rule { level: Level::Write, ..own };
    let rules = Rules { named: vec![own, read_all_rule(Named::Node)], ..Rules::default() };
    let who = Principal::Token("agent-recovery".into());
    Caller::new(who, Arc::new(Permissions::new([&rules], DefaultPolicy::Deny)))
}

impl Acl {
    pub fn new(config: &RuntimeConfig, source: Source) -> Self {
        Self {
            source,
            compiler: PermissionCompiler::new(config),
            tokens: Tokens::load(config),
            recovery: recovery_caller(&config.node_name),
            cache: RwLock::default(),
            global_tokens: None,
        }
    }

    /// Also resolves the tokens of the primary datacenter. The caller must run
    /// [`Self::maintain_global_tokens`].
    #[must_use]
    pub fn with_global_tokens(self, tokens: GlobalTokens) -> Self {
        Self { global_tokens: Some(Arc::new(tokens)), ..self }
    }

    /// Refreshes the tokens from the primary datacenter. Never returns.
    pub async fn maintain_global_tokens(&self) {
        let Some(global) = &self.global_tokens else { return std::future::pending().await };
        // DNS workers cannot wait for the primary, so their token is loaded in advance.
        let load_dns_token = async {
            let mut changes = self.tokens.changes();
            loop {
                if self.is_enabled() {
                    drop(global.load(&self.dns_token_hash()).await);
                }
                drop(tokio::time::timeout(DNS_TOKEN_INTERVAL, changes.changed()).await);
            }
        };
        tokio::select! {
            () = global.maintain() => {}
            () = load_dns_token => {}
        }
    }

    /// Fetches a token that this server lacks from the primary datacenter, so that
    /// [`Self::by_hash`] finds it. Waits less than a second, and does nothing in the primary.
    pub async fn load_global_token(&self, hash: &SecretHash) {
        if let Some(global) = self.global_tokens.as_ref().filter(|_| self.is_enabled()) {
            Box::pin(global.load_briefly(*hash)).await;
        }
    }

    /// Returns a loaded token of the primary datacenter, as `Forward.ResolveToken` encodes it.
    pub fn encoded_global_token(&self, hash: &SecretHash) -> Option<Bytes> {
        self.global_tokens.as_ref()?.cached_encoding(hash)
    }

    /// Returns the permissions of a global token in another datacenter. `state` must hold the token.
    pub fn caller_in(&self, datacenter: &str, state: &State, hash: &SecretHash) -> Option<Caller> {
        if stored(state, hash)?.token.local {
            return None;
        }
        self.compiler.compile_in(datacenter, state, hash, self.mode(), false).ok()?.caller().ok()
    }

    /// Applies the tokens of a reloaded configuration.
    pub fn reload(&self, config: &RuntimeConfig) {
        self.tokens.reload(&config.acl.tokens);
    }

    /// Returns the agent's own tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// Returns the ACL mode in effect: the stricter of this agent's and the cluster's.
    pub fn mode(&self) -> AclMode {
        match &self.source {
            Source::State(store) => self.compiler.mode_in(store),
            Source::Servers(servers) => servers.mode(),
        }
    }

    /// Returns whether ACLs are enabled.
    pub fn is_enabled(&self) -> bool {
        self.mode() != AclMode::Disabled
    }

    /// Returns whether ACLs deny what no rule allows.
    pub fn denies_by_default(&self) -> bool {
        self.mode() == AclMode::Deny
    }

    /// On a client agent, follows the changes of the cluster's ACL mode and of the cached tokens.
    /// Never returns.
    pub async fn follow_servers(&self) {
        match &self.source {
            Source::Servers(servers) => servers.follow_changes().await,
            Source::State(_) => std::future::pending().await,
        }
    }

    /// Returns the cluster's security settings, or `None` on a client agent that has not learned
    /// them yet.
    pub fn security_settings(&self) -> Option<Arc<SecuritySettings>> {
        match &self.source {
            Source::Servers(servers) => servers.security.load_full(),
            Source::State(store) => Some(store.read(|state| state.cluster.security.clone())),
        }
    }

    /// On a server, returns the version of a token's permissions, or `None` if the token is unknown.
    pub fn version(&self, state: &State, hash: &SecretHash) -> Option<u64> {
        let global = || self.global_tokens.as_ref()?.cached_version(hash);
        permissions_version(state, hash).or_else(global)
    }

    /// Returns the policy that applies when no rule matches: `allow` or `deny`.
    pub fn default_policy(&self) -> &'static str {
        if self.denies_by_default() { "deny" } else { "allow" }
    }

    /// Resolves a token secret to the caller's identity and permissions. If `secret` is `None`, the
    /// agent's default token is used. On a client agent, the call may wait for a server. A
    /// server waits only if it must ask the primary datacenter.
    pub async fn caller(&self, secret: Option<&str>) -> Result<(Credential, Caller), AclError> {
        let credential = match self.token_hash(secret) {
            _ if !self.is_enabled() => Credential::None,
            _ if secret == Some(HIDDEN_SECRET) => return Err(AclError::NotFound),
            ANONYMOUS => Credential::None,
            hash => Credential::Token(hash),
        };
        let hash = credential.hash().unwrap_or(ANONYMOUS);
        let caller = match self.remote_resolver(&hash) {
            // Box the future, so that it does not enlarge this function's future. Servers never
            // take this branch and should not pay for its size.
            Some(servers) => Box::pin(servers.caller(&hash)).await?,
            None => match self.by_hash(&hash) {
                Err(AclError::NotFound | AclError::NotBootstrapped) => {
                    if let Some(global) = &self.global_tokens {
                        Box::pin(global.load(&hash)).await?;
                    }
                    self.by_hash(&hash)?
                }
                known => known?,
            },
        };
        Ok((credential, caller))
    }

    /// Returns a client agent's last result for a token, whatever its age.
    pub fn cached(&self, hash: &SecretHash) -> Option<Result<Caller, AclError>> {
        self.remote_resolver(hash)?.last_result(hash)
    }

    /// Returns the hash of a request's token without looking it up. Falls back to the agent's
    /// default token, and then to [`ANONYMOUS`].
    pub fn token_hash(&self, secret: Option<&str>) -> SecretHash {
        match secret.unwrap_or_default() {
            "" => self.tokens.active().default.unwrap_or(ANONYMOUS),
            ANONYMOUS_SECRET => ANONYMOUS,
            secret => hash(secret),
        }
    }

    /// Returns the hash of the token used to register the node.
    pub fn node_token_hash(&self) -> SecretHash {
        self.tokens.node_token().map_or(ANONYMOUS, |token| hash(token.expose()))
    }

    /// Returns the hash of the token that filters DNS results.
    pub fn dns_token_hash(&self) -> SecretHash {
        let tokens = self.tokens.active();
        tokens.dns.or(tokens.default).unwrap_or(ANONYMOUS)
    }

    /// Returns the identity and permissions that apply to DNS queries, or `None` if ACLs are
    /// disabled.
    pub fn dns_caller(&self) -> Option<Caller> {
        self.viewer(&self.dns_token_hash())
    }

    /// Returns the identity and permissions that filter DNS results for the token `hash`.
    /// Returns `None` if ACLs are disabled. An invalid token gets no permissions.
    pub fn viewer(&self, hash: &SecretHash) -> Option<Caller> {
        self.is_enabled().then_some(())?;
        let caller = match &self.source {
            Source::State(store) if *hash == ANONYMOUS => {
                self.cached_caller(hash, &store.snapshot(), self.compiler.is_kubernetes)
            }
            _ => self.by_hash(hash),
        };
        Some(caller.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to resolve the DNS token");
            Caller::new(Principal::Anonymous, Arc::default())
        }))
    }

    /// Resolves a previously verified credential again, so that token changes take effect. A client
    /// agent does not contact a server here and uses its cached result.
    ///
    /// # Errors
    /// Fails if the token has been deleted or has expired.
    pub fn revalidate(&self, credential: &Credential, known: &Caller) -> Result<Caller, AclError> {
        let Some(hash) = credential.hash() else { return Ok(known.clone()) };
        match self.remote_resolver(&hash) {
            Some(servers) => servers.last_result(&hash).unwrap_or_else(|| Ok(known.clone())),
            None => self.by_hash(&hash),
        }
    }

    /// On a client agent, fetches the credential's token from a server again if the cached copy has
    /// expired. A blocking query calls this method after it has waited, and before it calls
    /// [`Self::revalidate`].
    ///
    /// # Errors
    /// Fails if the token no longer exists or no server is reachable.
    pub async fn refresh(&self, credential: &Credential) -> Result<(), AclError> {
        let servers = credential.hash().and_then(|hash| Some((self.remote_resolver(&hash)?, hash)));
        match servers {
            Some((servers, hash)) => Box::pin(servers.caller(&hash)).await.map(drop),
            None => Ok(()),
        }
    }

    /// Returns the remote resolver for a token, or `None` if the token is resolved locally.
    fn remote_resolver(&self, hash: &SecretHash) -> Option<&Arc<Servers>> {
        match &self.source {
            Source::Servers(servers) if self.is_enabled() && !self.is_recovery(hash) => {
                Some(servers)
            }
            _ => None,
        }
    }

    /// Resolves a token hash using this server's state, and the loaded tokens of the primary.
    pub fn by_hash(&self, hash: &SecretHash) -> Result<Caller, AclError> {
        match &self.source {
            _ if !self.is_enabled() => {
                Ok(Caller::new(Principal::Anonymous, FULL_PERMISSIONS.clone()))
            }
            _ if self.is_recovery(hash) => Ok(self.recovery.clone()),
            Source::State(store) => {
                self.cached_caller(hash, &store.snapshot(), false).or_else(|error| {
                    let Some(global) = &self.global_tokens else { return Err(error) };
                    match error {
                        // The primary bootstraps the ACL system, so that is no cause here.
                        AclError::NotFound | AclError::NotBootstrapped
                            if global.is_enabled(&store.snapshot()) =>
                        {
                            global.cached(hash).unwrap_or(Err(AclError::NotFound))?.caller()
                        }
                        error => Err(error),
                    }
                })
            }
            Source::Servers(_) => Err(AclError::NoServers),
        }
    }

    /// Returns the token of `credential` on a server. The anonymous token does not count.
    pub fn token(&self, state: &State, credential: &Credential) -> Option<Arc<StoredToken>> {
        let Credential::Token(hash) = credential else { return None };
        stored(state, hash).or_else(|| self.global_tokens.as_ref()?.cached_token(hash))
    }

    /// Like [`Self::token`]. A deleted token is an error, so that it gets no certificate without a holder.
    pub fn require_token(
        &self,
        state: &State,
        credential: &Credential,
    ) -> Result<Option<Arc<StoredToken>>, AclError> {
        match (self.token(state, credential), credential) {
            (None, Credential::Token(_)) => Err(AclError::NotFound),
            (token, _) => Ok(token),
        }
    }

    /// Adds the token `hash`, its roles and its policies to the watch set `topics`, so that a
    /// change to any of them wakes the watcher.
    pub fn watch(&self, state: &State, hash: &SecretHash, topics: &mut WatchSet) {
        if !self.is_enabled() {
            return;
        }
        match stored(state, hash) {
            Some(stored) => state.acl.watch_permissions(&stored.token, topics),
            // The token does not exist yet. Watch all ACL changes, so that the watcher wakes up
            // when the token is created.
            None => topics.add(Topic::Acl),
        }
    }

    /// Returns whether a token is this agent's recovery token. As in Consul, the recovery token is
    /// recognized locally, so it works without a server.
    fn is_recovery(&self, hash: &SecretHash) -> bool {
        self.tokens.active().recovery.as_ref() == Some(hash)
    }

    /// Returns the identity and permissions of a token from the cache. On a cache miss, the
    /// permissions are compiled first.
    fn cached_caller(
        &self,
        hash: &SecretHash,
        state: &State,
        has_pod_rules: bool,
    ) -> Result<Caller, AclError> {
        let (compiler, mode) = (&self.compiler, self.mode());
        let key = (*hash, mode, has_pod_rules);
        // Key the cache by the index of the last ACL change notification. The index stored in the
        // ACL tables is unsuitable, because a snapshot restore can lower it or leave it unchanged.
        let index = state.topic_index(&Topic::Acl);
        let known = {
            let cache = self.cache.read();
            cache.callers.get(&key).filter(|_| cache.index == index).cloned()
        };
        let known = match known {
            Some(known) => known,
            None => {
                let known =
                    compiler.compile_in(&compiler.datacenter, state, hash, mode, has_pod_rules)?;
                let mut cache = self.cache.write();
                // Clear the cache if this state is newer than the cached results. If this state is
                // older, do not cache its result.
                if cache.index < index {
                    *cache = TokenCache { index, callers: HashMap::new() };
                }
                if cache.index == index && cache.callers.len() < MAX_CACHED_TOKENS {
                    cache.callers.insert(key, known.clone());
                }
                known
            }
        };
        known.caller()
    }
}

impl PermissionCompiler {
    fn new(config: &RuntimeConfig) -> Self {
        Self {
            datacenter: config.datacenter.clone(),
            configured_mode: config.acl.mode(),
            lists_keys: config.acl.lists_keys,
            is_kubernetes: config.kubernetes.is_some(),
            policies: PolicyCache::default(),
        }
    }

    /// Returns the ACL mode of a server.
    fn mode_in(&self, store: &Store) -> AclMode {
        match self.configured_mode {
            AclMode::Deny => AclMode::Deny,
            weaker => weaker.max(store.read(|state| state.cluster.acl_mode())),
        }
    }

    /// Compiles a token's permissions from `state`.
    fn compile(
        &self,
        state: &State,
        hash: &SecretHash,
        mode: AclMode,
    ) -> Result<ResolvedToken, AclError> {
        self.compile_in(&self.datacenter, state, hash, mode, false)
    }

    fn compile_in(
        &self,
        datacenter: &str,
        state: &State,
        hash: &SecretHash,
        mode: AclMode,
        has_pod_rules: bool,
    ) -> Result<ResolvedToken, AclError> {
        let stored = stored(state, hash).ok_or_else(|| {
            // The anonymous token always exists, so the token count is 1 if no token has been
            // created yet.
            let is_new = state.acl.bootstrap_index() == 0 && state.acl.tokens().len() <= 1;
            if is_new { AclError::NotBootstrapped } else { AclError::NotFound }
        })?;
        let (acl, token) = (&state.acl, &stored.token);
        let built_in = has_pod_rules.then_some(&*POD_RULES);
        let compile = |text: &str| self.policies.compile(text);
        let fallback =
            if mode == AclMode::Deny { DefaultPolicy::Deny } else { DefaultPolicy::Allow };
        let permissions =
            resolve::permissions(acl, token, datacenter, fallback, built_in, &compile)?;
        let permissions = permissions.with_key_list_policy(self.lists_keys);
        let who = match *hash {
            ANONYMOUS => Principal::Anonymous,
            _ => Principal::Token(token.accessor_id.as_str().into()),
        };
        Ok(ResolvedToken {
            caller: Caller::new(who, Arc::new(permissions)),
            expires: stored.expires,
            version: acl.permissions_version(token),
        })
    }
}

impl ResolvedToken {
    fn caller(self) -> Result<Caller, AclError> {
        if self.expires.is_some_and(|expires| expires <= unix_now()) {
            return Err(AclError::NotFound);
        }
        Ok(self.caller)
    }
}

/// Returns the version of a stored token's permissions.
fn permissions_version(state: &State, hash: &SecretHash) -> Option<u64> {
    Some(state.acl.permissions_version(&stored(state, hash)?.token))
}

/// Returns the token with this hash, or the anonymous token for [`ANONYMOUS`].
pub fn stored(state: &State, hash: &SecretHash) -> Option<Arc<StoredToken>> {
    match *hash {
        ANONYMOUS => state.acl.token(ANONYMOUS_ACCESSOR),
        _ => state.acl.token_by_secret(hash).cloned(),
    }
}

#[cfg(test)]
mod tests;
