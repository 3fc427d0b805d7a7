//! The handler context and helpers for parsing Consul's request conventions.
//!
//! [`Context::identify`] is the only place that authenticates callers.

use std::sync::Arc;

use futures_util::TryFutureExt;
use lictor_api::{
    Secret,
    limits::{self, LimitExceeded, Names},
    query::{Consistency, QueryOptions},
    types::{acl::ANONYMOUS_SECRET, security::Violation},
    wire,
};
use lictor_cluster::{
    acl::{self, AclError, Credential},
    views::Cached,
};
use lictor_consensus::Committed;
use lictor_core::{
    acl::{Access, Caller, Principal},
    fsm::{self, Command},
    state::State,
};
use lictor_filter::{Filter, is_costly};
use lictor_mesh::remote::RemoteMesh;
use lictor_node::Agent;
use lictor_runtime::pool;
use lictor_server::Server;
use serde::de::DeserializeOwned;

use super::{
    HttpError, Peer, Request, Response, anonymous, audit, quota,
    routes::{Handler, Route},
};

/// The agent and the authenticated caller, passed to every handler.
#[derive(Clone)]
pub struct Context {
    pub agent: Arc<Agent>,
    /// The caller and its permissions at the time the request arrived.
    caller: Caller,
    credential: Credential,
    /// A client agent's local copy of a service's instances, which serves `?cached` reads. Boxed to
    /// keep `Context` small.
    pub(super) view: Option<Box<Cached>>,
}

impl Context {
    /// Authenticates the sender of `request`.
    ///
    /// # Errors
    /// [`HttpError::Acl`] or [`HttpError::AclWithoutLeader`] if the token does not exist, or
    /// [`HttpError::Kubernetes`] if the token review is unavailable.
    pub async fn identify(agent: &Arc<Agent>, request: &Request) -> Result<Self, HttpError> {
        let (credential, caller) = authenticate_caller(agent, request).await?;
        agent.audit_caller(&caller);
        Ok(Self { agent: agent.clone(), caller, credential, view: None })
    }

    /// Returns a context without any permissions, for public routes.
    pub(super) fn unauthenticated(agent: &Arc<Agent>) -> Self {
        let caller = Caller::new(Principal::Anonymous, Arc::default());
        Self { agent: agent.clone(), caller, credential: Credential::None, view: None }
    }

    /// Runs a handler. For anonymous callers, also replaces the `X-Consul-Results-Filtered-By-ACLs`
    /// header, which would reveal that hidden entries exist.
    pub(super) fn run(
        self,
        route: &'static Route,
        handler: Handler,
        request: Request,
    ) -> impl Future<Output = Result<Response, HttpError>> {
        let is_anonymous =
            self.agent.acl.is_enabled() && *self.caller.principal() == Principal::Anonymous;
        let mask = is_anonymous.then(|| anonymous::may_be_filtered(&self.caller, route, &request));
        // Replace the ACL filter header after the handler has run, because the handler's response
        // is shared with other callers that have equal permissions.
        route.run_with_profiling(handler(self, request)).map_ok(move |response| match mask {
            Some(may_be_filtered) => anonymous::mask_filter_header(response, may_be_filtered),
            None => response,
        })
    }

    /// Returns the caller with its current permissions, which may have changed while the request
    /// was blocked.
    ///
    /// # Errors
    /// [`HttpError::Acl`] if the caller's token no longer exists.
    pub fn caller(&self) -> Result<Caller, HttpError> {
        Ok(self.agent.acl.revalidate(&self.credential, &self.caller)?)
    }

    /// Returns the caller's ACL token on a server, unless the caller has none.
    pub(crate) fn token(
        &self,
    ) -> Result<Option<Arc<lictor_core::state::acl::StoredToken>>, HttpError> {
        Ok(self.agent.acl.require_token(&self.agent.store.snapshot(), &self.credential)?)
    }

    /// Resolves the caller's token again after the request has been blocked. A client agent may
    /// have to query a server.
    ///
    /// # Errors
    /// [`HttpError::Acl`] if the token no longer exists or no server is reachable.
    pub async fn refresh(&self) -> Result<(), HttpError> {
        Ok(self.agent.acl.refresh(&self.credential).await?)
    }

    /// Returns the token to present to other datacenters on the caller's behalf. This is the
    /// request's token, or the agent's default token if the request was not forwarded.
    pub fn secret(&self, request: &Request) -> Option<Secret> {
        let shown = request.token().filter(|token| !token.is_empty()).map(Secret::from);
        let is_own_client = !request.peer.is_forwarded();
        shown.or_else(|| self.agent.acl.tokens().default_token().filter(|_| is_own_client))
    }

    /// Checks that the caller has `access`.
    ///
    /// # Errors
    /// [`HttpError::PermissionDenied`] with the missing permission.
    pub fn authorize(&self, access: &Access<'_>) -> Result<(), HttpError> {
        // Fast path. Without ACLs all callers share one `Arc`, and cloning it for each request
        // would cause contention between cores.
        if !self.agent.acl.is_enabled() {
            return Ok(());
        }
        Ok(self.caller()?.authorize(access)?)
    }

    /// Applies the security rules to a request that the caller's ACL rules allow.
    pub(super) fn enforce(
        &self,
        check: impl FnOnce(&Caller) -> Vec<Violation>,
    ) -> Result<(), HttpError> {
        let Some(caller) = self.viewer()? else { return Ok(()) };
        Ok(lictor_node::violations::refuse(check(&caller))?)
    }

    /// Checks that the caller has `agent:read` or `agent:write` on this agent.
    pub fn authorize_agent(&self, write: bool) -> Result<(), HttpError> {
        self.authorize(&Access::Agent { node: &self.agent.local.node().name, write })
    }

    /// Returns the caller for filtering results, or `None` if ACLs are disabled.
    pub(super) fn viewer(&self) -> Result<Option<Caller>, HttpError> {
        self.agent.acl.is_enabled().then(|| self.caller()).transpose()
    }

    /// Removes the entries that the caller may not see, and returns whether any were removed.
    ///
    /// # Errors
    /// [`HttpError::Acl`] if the caller's token no longer exists.
    pub fn retain_visible<T>(
        &self,
        rows: &mut Vec<T>,
        may_see: impl Fn(&Caller, &T) -> bool,
    ) -> Result<bool, HttpError> {
        Ok(retain_visible(self.viewer()?.as_ref(), rows, may_see))
    }

    /// Returns this agent's server component.
    ///
    /// # Errors
    /// [`HttpError::NoServers`] on a client agent, which normally forwards such requests.
    pub fn server(&self) -> Result<&Arc<Server>, HttpError> {
        self.agent.server().ok_or(HttpError::NoServers)
    }

    /// Returns the known mesh endpoints in other datacenters, or `None` on a client agent.
    pub(super) fn remote_mesh(&self) -> Option<Arc<RemoteMesh>> {
        self.agent.role.as_ref().map(|role| role.remote_services.snapshot())
    }

    /// Returns a state that includes every acknowledged write, for validating a new write.
    ///
    /// # Errors
    /// [`HttpError::Server`] if no leader confirms the state.
    pub async fn current(&self) -> Result<Arc<State>, HttpError> {
        let server = self.server()?;
        server.barrier(Consistency::Default).await?;
        Ok(server.store().snapshot())
    }

    /// Returns the state to use for permission checks that depend on stored entries.
    ///
    /// With ACLs this is [`Self::current`], because a follower may be behind and the leader does
    /// not authorize the write again. Without ACLs, the local state is sufficient.
    pub async fn state_for_authorization(&self) -> Result<Arc<State>, HttpError> {
        match self.agent.acl.is_enabled() {
            true => self.current().await,
            false => Ok(self.server()?.store().snapshot()),
        }
    }

    /// Replicates a command through Raft. Returns `false` if the command's condition, such as a
    /// check-and-set index, did not hold.
    pub async fn propose(&self, command: Command) -> Result<bool, HttpError> {
        Ok(self.submit(command).await? != fsm::Response::Applied(false))
    }

    /// Replicates a command through Raft and returns the state machine's result.
    pub async fn submit(&self, command: Command) -> Result<fsm::Response, HttpError> {
        Ok(self.commit(command).await?.response)
    }

    /// Checks the storage quotas, replicates a command and returns its index and result.
    ///
    /// # Errors
    /// [`HttpError::Quota`] if a quota is exceeded, or [`HttpError::Server`] if the write fails.
    pub async fn commit(&self, command: Command) -> Result<Committed, HttpError> {
        let server = self.server()?;
        // The Kubernetes operator is exempt from storage quotas, so that other clients' data cannot
        // block pod registration.
        if !matches!(self.caller.principal(), Principal::Operator) {
            let quotas = self.agent.config.load().limits.quotas;
            let reserves = quota::check_quotas(&server.store().snapshot(), &command, &quotas)?;
            self.enforce_shares(reserves).await?;
        }
        audit::note_submission(&self.agent, &command);
        let result = server.commit(command).await;
        audit::note_commit(&result);
        Ok(result?)
    }

    /// Applies the shares of quotas to a registration with this agent. A server syncs it without a token.
    pub(super) async fn enforce_local_shares(&self) -> Result<(), HttpError> {
        let Some(server) = self.agent.server() else { return Ok(()) };
        let quotas = self.agent.config.load().limits.quotas;
        let reserves = quota::ReserveUse::of_registrations(&server.store().snapshot(), &quotas);
        self.enforce_shares(reserves).await
    }

    async fn enforce_shares(&self, reserves: Vec<quota::ReserveUse>) -> Result<(), HttpError> {
        if reserves.is_empty() {
            return Ok(());
        }
        let check = |caller: &Caller| reserves.iter().filter_map(|it| it.check(caller)).collect();
        lictor_runtime::pool::run(|| self.enforce(check)).await
    }
}

/// Removes the entries that `viewer` may not see. `None` keeps all entries. Returns whether any
/// were removed, which the response must report in a header.
pub fn retain_visible<T>(
    viewer: Option<&Caller>,
    rows: &mut Vec<T>,
    may_see: impl Fn(&Caller, &T) -> bool,
) -> bool {
    let (Some(caller), before) = (viewer, rows.len()) else { return false };
    rows.retain(|row| may_see(caller, row));
    rows.len() < before
}

async fn authenticate_caller(
    agent: &Arc<Agent>,
    request: &Request,
) -> Result<(Credential, Caller), HttpError> {
    if request.peer == Peer::Unix || request.peer.is_authorized() {
        return Ok((Credential::Verified, acl::local()));
    }
    let shown = request.token().filter(|token| !token.is_empty());
    if let (Some(kubernetes), Some(token)) = (&agent.kubernetes, shown)
        && Box::pin(kubernetes.is_operator(token, request.peer.ip())).await?
    {
        return Ok((Credential::Verified, acl::operator()));
    }
    // The forwarding agent has already applied its default token. This agent's default token is
    // only for direct clients.
    let shown = shown.or(request.peer.is_forwarded().then_some(ANONYMOUS_SECRET));
    let known = agent.acl.caller(shown).await;
    if let (Err(AclError::NotFound | AclError::NoPrimary { .. }), Some(server)) = (&known, agent.server())
        // The token may have just been created on another server. Catch up with the leader and look
        // the token up again.
        && Box::pin(server.barrier(Consistency::Default)).await.is_ok()
    {
        return Ok(agent.acl.caller(shown).await?);
    }
    known.map_err(|error| match agent.server() {
        // The leader creates the initial tokens, so even a configured token is unknown until the
        // first election.
        Some(server) if error == AclError::NotBootstrapped && !server.known_leader() => {
            let hint = no_leader_hint(server, agent.config.load().bootstrap_expect);
            HttpError::AclWithoutLeader { hint }
        }
        _ => HttpError::Acl(error),
    })
}

/// Explains why `server` has no leader. `expected` is the server's `bootstrap_expect` setting.
///
/// Callers without a valid token receive this text, so it contains no names or addresses.
fn no_leader_hint(server: &Server, expected: u32) -> String {
    if !server.consensus().peers().is_empty() {
        return "no leader yet: an election needs a majority of the servers".to_owned();
    }
    let directory = server.peers();
    let known = directory.servers.known();
    let joined = known.iter().filter(|peer| peer.datacenter == directory.datacenter).count();
    // The count includes this server, unless its gossip pool is disabled or still starting.
    match (expected, joined) {
        (0, _) => "no leader yet: this server has not joined a cluster".to_owned(),
        (_, 0 | 1) => format!("no leader yet: 1 of {expected} servers has joined"),
        _ => format!("no leader yet: {joined} of {expected} servers have joined"),
    }
}

/// Reads Consul's conventional parameters and bodies from a [`Request`].
pub trait RequestExt: Sized {
    /// Parses a numeric query parameter, or returns `None` if it is absent.
    ///
    /// # Errors
    /// [`HttpError::Number`] if the value is not a number. An empty value is an error too, so that
    /// `?cas=` never becomes an unconditional write.
    fn number(&self, name: &str) -> Result<Option<u64>, HttpError>;

    /// Decodes the JSON body with the rules of Go's `encoding/json`.
    ///
    /// # Errors
    /// [`HttpError::Decode`] with the name of the invalid field.
    fn decode<T: DeserializeOwned>(&self) -> Result<T, HttpError>;

    /// Parses the index, wait time and consistency mode.
    ///
    /// # Errors
    /// Fails on invalid values and conflicting consistency modes.
    fn options(&self) -> Result<QueryOptions, HttpError>;

    /// Compiles `?filter=` for values of type `T`. Without the parameter, the filter matches
    /// everything.
    fn filter<T: DeserializeOwned>(&self)
    -> impl Future<Output = Result<Filter, HttpError>> + Send;

    /// Runs `work`, which compiles or evaluates the request's `?filter=` expression. Costly filters
    /// run in the thread [`pool`]. Handlers that use [`Context::respond`] do not need this method,
    /// because `respond` calls it.
    fn filtering<T, W: FnOnce() -> T>(&self, work: W) -> impl Future<Output = T> + use<Self, T, W>;
}

impl RequestExt for Request {
    fn number(&self, name: &str) -> Result<Option<u64>, HttpError> {
        let Some(text) = self.param(name) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| HttpError::Number(text.to_owned()))
    }

    fn decode<T: DeserializeOwned>(&self) -> Result<T, HttpError> {
        wire::from_slice(&self.body).map_err(HttpError::Decode)
    }

    fn options(&self) -> Result<QueryOptions, HttpError> {
        crate::query::query_options(self)
    }

    async fn filter<T: DeserializeOwned>(&self) -> Result<Filter, HttpError> {
        let text = self.param("filter").unwrap_or_default();
        Ok(self.filtering(|| Filter::parse::<T>(text)).await?)
    }

    fn filtering<T, W: FnOnce() -> T>(&self, work: W) -> impl Future<Output = T> + use<T, W> {
        pool::run_if(self.param("filter").is_some_and(is_costly), work)
    }
}

/// Checks the request against [`limits`] before its body is decoded.
pub(super) fn check_limits(request: &Request, route: &Route) -> Result<(), LimitExceeded> {
    if request.query().nth(limits::MAX_PARAMETERS).is_some() {
        return Err(LimitExceeded::Parameters);
    }
    if route.takes_bytes || route.takes_archive {
        return Ok(());
    }
    let names = if route.names_catalog_rows { Names::Unlimited } else { Names::Limited };
    limits::check_body(&request.body, names)
}

/// Rejects Consul Enterprise parameters and headers.
pub(super) fn check_parameters(request: &Request) -> Result<(), HttpError> {
    for (parameter, feature) in [("ns", "Namespaces"), ("partition", "Partitions")] {
        if request.param(parameter).is_some_and(|value| !value.is_empty()) {
            return Err(HttpError::EnterpriseParameter { parameter, feature });
        }
    }
    let Some(header) = request.enterprise_header() else { return Ok(()) };
    let is_namespace = header == "X-Consul-Namespace";
    let feature = if is_namespace { "Namespaces" } else { "Partitions" };
    Err(HttpError::EnterpriseHeader { header, feature })
}
