//! Follows the configuration of one sidecar or gateway, for its stream of updates.
//!
//! INVARIANT: a stream compiles an update only when its connection can take one. A slow client
//! therefore receives the newest state in fewer, larger updates, and nothing is queued. A stream is
//! polled by its connection and dropped with it.
//!
//! INVARIANT: the caller is authorized again before each update. A stream ends when its caller
//! loses permission or its server loses contact with the leader.
//!
//! INVARIANT: responses are never logged, because those of a gateway contain private keys.

mod gateway_problem;
mod protected_addresses;

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use lictor_api::{
    default_policy::DefaultPolicy,
    mesh::v1::{WatchRequest, WatchResponse, gateway_certificate::Source},
    types::{acl::HIDDEN_SECRET, catalog::ServiceKind, revocation::TokenProxy, security::Rule},
};
use lictor_cluster::{
    acl::{self, Acl},
    message::PLAINTEXT_HEADER,
    prepared_query,
};
use lictor_core::state::{State, WatchSet, acl::StoredToken};
use lictor_mesh::{
    proxy::{
        self, CompileCache, CompileOptions, FoundQuery, ProxyConfig, ProxyUpstreams, UpstreamPlan,
    },
    stream::{DeltaEncoder, EncodedWatchResponse},
};
use lictor_node::{Agent, default_policy::default_policy};
use lictor_runtime::accept::Slot;
use lictor_server::{
    Server,
    ca::token_streams::ListedStream,
    remote_services::{Leases, RemoteServices},
};
use lictor_store::Subscription;
use lictor_transport::listener;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::{gateway_problem::GatewayProblem, protected_addresses::AddressUpdates};
use super::{
    ResponseStream,
    admission::not_a_server,
    gateway,
    identity::{self, Requester},
    subject::Target,
};

/// Minimum time between two compilations for a stream. Changes within it are sent as one update.
const COALESCE_INTERVAL: Duration = Duration::from_millis(20);
const MAX_MESH_GATEWAY_PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Watch {
    agent: Arc<Agent>,
    server: Arc<Server>,
    cache: Arc<CompileCache>,
    remote_services: Arc<RemoteServices>,
    leases: Leases,
    requester: Requester,
    target: Target,
    request: WatchRequest,
    /// The default intention policy of the last compilation.
    server_policy: DefaultPolicy,
    client_policy: Option<DefaultPolicy>,
    plan: UpstreamPlan,
    gateway_problem: GatewayProblem,
    /// Watches the credential, the registration and the inputs of [`proxy::compile`].
    config_inputs: Subscription,
    /// Watches the inputs of [`UpstreamPlan::compile`].
    upstream_inputs: Subscription,
    /// The result of [`is_plaintext`] for the stream's call.
    pub(super) is_plaintext: bool,
    /// The result of [`Agent::allows_plaintext_keys`] at the last compilation.
    allowed_plaintext_keys: bool,
    has_logged_omitted_rules: bool,
    not_before: Instant,
    _slot: Slot,
    _listed: Option<ListedStream>,
}

/// The result of one compilation.
pub(super) struct Compiled {
    /// `None` if it is unchanged.
    pub(super) config: Option<ProxyConfig>,
    pub(super) upstreams: ProxyUpstreams,
    pub(super) index: u64,
}

/// The updates for lictor's own proxy.
struct MeshUpdates {
    watch: Box<Watch>,
    encoder: DeltaEncoder,
    /// Set for a transparent pod after its snapshot.
    addresses: Option<Box<AddressUpdates>>,
    /// The index of the last update, or `None` before the snapshot.
    sent_index: Option<u64>,
}

impl MeshUpdates {
    fn new(watch: Box<Watch>) -> Box<Self> {
        let encoder = DeltaEncoder::new(watch.cache.clone());
        Box::new(Self { encoder, watch, addresses: None, sent_index: None })
    }

    async fn next(&mut self) -> Result<EncodedWatchResponse, Status> {
        loop {
            let encode = |it: Compiled| {
                Some((self.encoder.encode(it.config, it.upstreams, it.index)?, it.index))
            };
            tokio::select! {
                biased;
                next = self.watch.next(encode) => {
                    let (update, index) = next?;
                    return Ok(self.add_addresses(update, index));
                }
                Some(()) = async { self.addresses.as_mut()?.changed().await; Some(()) } => {}
            }
            self.watch.authorize()?;
            let Some(addresses) = &mut self.addresses else { continue };
            let (agent, target) = (&self.watch.agent, &self.watch.target);
            if target.awaits_rebuild(agent, &agent.store.snapshot(), &mut WatchSet::default()) {
                addresses.defer();
                continue;
            }
            let changes = addresses.take_changes();
            if changes.changes_protected_addresses() {
                let index = self.sent_index.unwrap_or_default();
                return Ok(WatchResponse { index, ..changes }.into());
            }
        }
    }

    /// The snapshot includes the addresses, so that no connection can precede them.
    fn add_addresses(
        &mut self,
        mut update: EncodedWatchResponse,
        index: u64,
    ) -> EncodedWatchResponse {
        if self.sent_index.replace(index).is_none() {
            self.addresses = AddressUpdates::of(&self.watch.agent, &self.watch.target);
        }
        if let Some(addresses) = &mut self.addresses {
            update.merge(&addresses.take_changes());
        }
        update
    }
}

impl Watch {
    pub(super) fn new(
        agent: &Arc<Agent>,
        requester: Requester,
        target: Target,
        mut request: WatchRequest,
        client_policy: Option<DefaultPolicy>,
        slot: Slot,
    ) -> Result<Box<Self>, Status> {
        request.upstreams.shrink_to_fit();
        let role = agent.role.as_ref().ok_or_else(not_a_server)?;
        let proxy = || TokenProxy {
            service: target.subject().service().to_owned(),
            node: target.node().unwrap_or_default().to_owned(),
            proxy_id: target.registration().map(|it| it.id.to_string()).unwrap_or_default(),
        };
        Ok(Box::new(Self {
            _listed: requester
                .token(agent)?
                .map(|it| role.authority.token_streams.add(it, proxy())),
            agent: agent.clone(),
            server: role.server.clone(),
            cache: role.compile_cache.clone(),
            remote_services: role.remote_services.clone(),
            leases: Leases::default(),
            requester,
            target,
            request,
            server_policy: agent.default_policy(),
            client_policy,
            plan: UpstreamPlan::default(),
            gateway_problem: GatewayProblem::default(),
            config_inputs: Subscription::new(agent.store.clone()),
            upstream_inputs: Subscription::new(agent.store.clone()),
            is_plaintext: true,
            allowed_plaintext_keys: agent.allows_plaintext_keys(),
            has_logged_omitted_rules: false,
            not_before: Instant::now(),
            _slot: slot,
        }))
    }

    /// Returns the updates. The stream ends after its first error.
    pub(super) fn into_stream(
        self: Box<Self>,
        shutdown: CancellationToken,
    ) -> ResponseStream<EncodedWatchResponse> {
        let next_item = |state: Option<(Box<MeshUpdates>, CancellationToken)>| async move {
            let (mut updates, shutdown) = state?;
            let item = tokio::select! {
                biased;
                () = shutdown.cancelled() => Err(Status::unavailable("the server is stopping")),
                item = updates.next() => item,
            };
            let state = item.is_ok().then_some((updates, shutdown));
            Some((item, state))
        };
        stream::unfold(Some((MeshUpdates::new(self), shutdown)), next_item).boxed()
    }

    pub(super) fn token(&self) -> Result<Option<Arc<StoredToken>>, Status> {
        self.requester.token(&self.agent)
    }

    pub(super) fn target(&self) -> &Target {
        &self.target
    }

    /// Checks that the caller may still act for the proxy's service.
    pub(super) fn authorize(&self) -> Result<(), Status> {
        identity::authorize(&self.agent, &self.requester, self.target.subject().service()).map(drop)
    }

    /// Checks that the stream can carry a private key. Otherwise only the key is withheld, because the
    /// proxy must still get new intentions and revocations.
    pub(super) fn check_connection(&self) -> Result<(), String> {
        if !self.is_plaintext || self.agent.allows_plaintext_keys() {
            return Ok(());
        }
        let subject = self.target.subject();
        let service = subject.service();
        let problem = format!("a private key of {service:?} would cross the network in plaintext");
        let result =
            lictor_node::violations::refuse([Rule::PlaintextKeys.violation(service, problem)]);
        result.map_err(|refusal| refusal.to_string())
    }

    pub(super) fn authorize_certificate(&self) -> Result<(), Status> {
        identity::authorize_certificate(
            &self.agent,
            &self.requester,
            self.target.subject().service(),
        )
    }

    /// Compiles the configuration after each change, until `encode` returns an update. Cancel safe.
    ///
    /// # Errors
    /// The errors of [`Self::compile_changes`], or UNAVAILABLE if this server has lost contact with
    /// the leader.
    pub(super) async fn next<T>(
        &mut self,
        mut encode: impl FnMut(Compiled) -> Option<T>,
    ) -> Result<T, Status> {
        let mut reloaded = self.agent.reloaded.subscribe();
        loop {
            tokio::select! {
                () = self.config_inputs.changed() => {}
                () = self.upstream_inputs.changed() => {}
                () = self.gateway_problem.report(&self.server, &self.target) => {}
                // No other reloadable setting affects sidecars.
                _ = reloaded.wait_for(|_| {
                    self.agent.default_policy() != self.server_policy
                        || self.agent.allows_plaintext_keys() != self.allowed_plaintext_keys
                }) => {}
                () = self.server.wait_for_leader_loss() => {
                    return Err(Status::unavailable("this server has lost contact with the leader"));
                }
            }
            // A timer would add up to a millisecond even if its deadline has passed.
            if self.not_before > Instant::now() {
                tokio::time::sleep_until(self.not_before).await;
            }
            let started = Instant::now();
            let changes = self.compile_changes()?.and_then(&mut encode);
            self.not_before = Instant::now() + self.pause_after(started.elapsed());
            if let Some(changes) = changes {
                return Ok(changes);
            }
        }
    }

    /// Records the reloadable settings that affect a proxy. Returns whether they have changed.
    fn take_settings(&mut self, state: &State) -> bool {
        let before = (self.server_policy, self.allowed_plaintext_keys);
        self.server_policy = default_policy(&self.agent.config.load(), state);
        self.allowed_plaintext_keys = self.agent.allows_plaintext_keys();
        before != (self.server_policy, self.allowed_plaintext_keys)
    }

    fn is_mesh_gateway(&self) -> bool {
        self.target.registration().is_some_and(|it| it.kind == ServiceKind::MeshGateway)
    }

    /// A mesh gateway depends on every service, so its stream gets a bounded share of a core.
    fn pause_after(&self, compile_time: Duration) -> Duration {
        match self.is_mesh_gateway() {
            true => (compile_time * 9).clamp(COALESCE_INTERVAL, MAX_MESH_GATEWAY_PAUSE),
            false => COALESCE_INTERVAL,
        }
    }

    /// Compiles the parts whose inputs have changed. Returns `None` until the CA is initialized,
    /// and during a rebuild.
    ///
    /// # Errors
    /// The error of [`Target::follow`]. PERMISSION_DENIED if the requester may no longer act for
    /// the service.
    fn compile_changes(&mut self) -> Result<Option<Compiled>, Status> {
        let has_new_inputs = self.config_inputs.take_change();
        self.upstream_inputs.take_change();
        let (state, remote) = (&self.agent.store.snapshot(), self.remote_services.snapshot());
        let is_config_outdated = self.take_settings(state) || has_new_inputs;
        let (agent, settings) = (&*self.agent, self.agent.config.load());
        let (mut config_topics, mut upstream_topics) = <(WatchSet, WatchSet)>::default();
        let intentions = agent.require_intentions(state);
        intentions.map_err(|missing| Status::unavailable(missing.to_string()))?;
        // The stream stays open, because a pod may not trust the CA of a restored snapshot yet.
        if self.target.awaits_rebuild(agent, state, &mut config_topics) {
            self.config_inputs.follow(config_topics, state);
            return Ok(None);
        }
        if is_config_outdated {
            if let Requester::Other(credential, _) = &self.requester
                && let Some(hash) = credential.hash()
            {
                agent.acl.watch(state, &hash, &mut config_topics);
            }
            self.target = self.target.follow(state, &mut config_topics)?;
        }
        let subject = self.target.subject();
        let viewer = identity::authorize(agent, &self.requester, subject.service())?;
        gateway::authorize(agent, &self.requester, state, &self.target)?;
        let find_query = |state: &State, topics: &mut WatchSet, name: &str| {
            find_query(&agent.acl, state, topics, name)
        };
        let options = CompileOptions {
            datacenter: &settings.datacenter,
            default_allow: self.server_policy.allows(),
            is_restricted_by_agent: self
                .client_policy
                .is_some_and(|it| it.restricts(self.server_policy)),
            upstreams: &self.request.upstreams,
            find_query: &find_query,
            supports_transparent: self.request.protocol_version >= 2,
            supports_target_ports: self.request.protocol_version >= 3,
            supports_http: self.request.supports_http,
            supports_http_target_ports: self.request.protocol_version >= 4,
            supports_authorization_body: self.request.supports_authorization_body,
            supports_namespace_wildcards: self.request.supports_namespace_wildcards,
            supports_sni: self.request.supports_sni,
            supports_address_guard: self.request.supports_address_guard,
            supports_attached_routes: self.request.supports_attached_routes,
            supports_access_policies: self.request.supports_access_policies,
            supports_gateway_tls: self.request.supports_gateway_tls,
            supports_peering: self.request.supports_peering,
            supports_port_rules: self.request.supports_port_rules,
            key_directories: &self.request.key_directories,
            node: self.target.node(),
            viewer: viewer.as_ref(),
            remote: Some(&remote),
        };
        let mut config = None;
        if is_config_outdated {
            let compiled = proxy::compile(state, &mut config_topics, subject, options);
            if let Some((mut compiled, plan)) = compiled {
                if private_keys(&mut compiled).next().is_some() && self.check_connection().is_err()
                {
                    private_keys(&mut compiled).for_each(|it| HIDDEN_SECRET.clone_into(it));
                }
                add_agent_settings(agent, state, &mut config_topics, &self.target, &mut compiled);
                (config, self.plan) = (Some(compiled), plan);
            }
            let problem = config.iter().flat_map(|it| &it.gateway).find_map(|it| it.problem);
            self.gateway_problem.set(problem, self.is_mesh_gateway() && state.peerings.index() > 0);
            self.config_inputs.follow(config_topics, state);
        }
        let upstreams =
            self.plan.compile(state, &mut upstream_topics, subject, options, &self.cache);
        let is_current = || Arc::ptr_eq(&remote, &self.remote_services.snapshot());
        self.upstream_inputs.follow_with(upstream_topics, state, is_current);
        let Some(upstreams) = upstreams else { return Ok(None) };
        self.remote_services.lease(&mut self.leases, subject.service(), &upstreams.remote_services);
        let omits_rules = upstreams.omits_http_rules || config.iter().any(|it| it.omits_http_rules);
        if omits_rules && !std::mem::replace(&mut self.has_logged_omitted_rules, true) {
            log_omitted_rules(&self.target);
        }
        Ok(Some(Compiled { config, upstreams, index: state.index }))
    }
}

fn log_omitted_rules(target: &Target) {
    tracing::warn!(
        service = target.subject().service(),
        node = target.node(),
        "a sidecar or its client agent does not support HTTP, so its HTTP routes, L7 permissions, \
         limits and ext-authz are not applied; upgrade both"
    );
}

/// Returns whether any hop of a call is a plaintext connection beyond loopback.
pub(super) fn is_plaintext<T>(request: &tonic::Request<T>) -> bool {
    request.metadata().contains_key(PLAINTEXT_HEADER)
        || request.extensions().get::<listener::Caller>().is_some_and(|it| it.is_plaintext)
}

fn private_keys(config: &mut ProxyConfig) -> impl Iterator<Item = &mut String> {
    let certificates = config.gateway.iter_mut().flat_map(|it| &mut it.settings.certificates);
    certificates.filter_map(|it| match &mut it.source {
        Some(Source::Inline(pair)) => Some(&mut pair.private_key_pem),
        _ => None,
    })
}

/// Fills in the parts of `config` that the replicated state alone does not determine.
fn add_agent_settings(
    agent: &Agent,
    state: &State,
    topics: &mut WatchSet,
    target: &Target,
    config: &mut ProxyConfig,
) {
    config.accepts_traffic_reports = true;
    if let Some(pod) = config.inbound.as_mut().and_then(|inbound| inbound.pod.as_mut()) {
        pod.reports_refusals = agent.kubernetes.as_ref().is_some_and(|it| it.identifies_callers());
    }
    if let Some(inbound) = &mut config.inbound
        && inbound.exposed_paths.iter().any(|path| path.agent_only)
    {
        inbound.agent_address = Some(target.node_address(state));
    }
    if gateway::find(target).is_some_and(|it| it.kind == ServiceKind::IngressGateway)
        && let Some(compiled) = config.gateway.as_mut()
    {
        compiled.settings.mesh_certificate_names =
            gateway::certificate_names(agent, state, topics, &config.service);
    }
}

fn find_query(
    acl: &Acl,
    state: &State,
    topics: &mut WatchSet,
    name: &str,
) -> Result<FoundQuery, String> {
    let query = prepared_query::resolve_upstream(state, name).map_err(|error| error.to_string())?;
    if !query.token.is_empty() {
        acl.watch(state, &acl::hash(query.token.expose()), topics);
    }
    let bearer = prepared_query::bearer(acl, &query).map_err(|error| error.to_string())?;
    Ok(FoundQuery { query, bearer })
}

#[cfg(test)]
mod tests;
