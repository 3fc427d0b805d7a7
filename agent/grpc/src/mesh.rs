//! `lictor.mesh.v1`: certificates and configuration for sidecars, and their status reports.
//!
//! INVARIANT: a `Watch` stream keeps one compiled snapshot and sends the delta to the next
//! snapshot. A slow client receives fewer, larger updates; nothing is queued. Thousands of streams
//! have the same endpoints, so a stream keeps only a hash of them. Transparent proxy destinations
//! are shared between streams. A stream is polled by its connection and dropped with it, so a
//! disconnected client uses no resources.
//!
//! INVARIANT: callers are authenticated, and streams start, on state that is at least as fresh as a
//! default-consistency read. A stream ends when its caller loses permission or its server loses
//! contact with the leader.
//!
//! INVARIANT: responses are never logged, because those of a gateway contain private keys.

use std::{hash::RandomState, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use lictor_api::{
    mesh::v1::{
        ReportRequest, ReportResponse, SignRequest, SignResponse, UpstreamRequest, WatchRequest,
        WatchResponse, mesh_server,
    },
    pod::PodId,
    types::config_entry::INGRESS_GATEWAY,
    upstream::PREPARED_QUERY,
};
use lictor_cluster::{
    acl::{self, Acl},
    prepared_query,
};
use lictor_config::RuntimeConfig;
use lictor_core::{
    acl::Caller,
    state::{State, WatchSet},
};
use lictor_mesh::{
    proxy::{self, CompileOptions, FoundQuery, TrustBundle},
    stream::{DeltaEncoder, roots},
};
use lictor_node::Agent;
use lictor_runtime::accept::Slot;
use lictor_server::{
    Server,
    ca::{
        CaError,
        sign::{CertificateRequestError, check_service_name},
    },
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};

use super::{
    ResponseFuture, ResponseStream,
    admission::{Admission, not_a_server},
    check_request_limits, gateway,
    identity::{self, Requester},
    report::authorize_report,
    subject::{self, Target},
    unnamed_pod,
};

/// Maximum number of upstreams in one request.
const MAX_UPSTREAMS: usize = 1024;
/// Minimum time between two updates on a stream. Changes within this time are sent as one update.
const COALESCE_INTERVAL: Duration = Duration::from_millis(20);

/// The server's implementation of the gRPC service that gives sidecars their certificates and
/// configuration.
pub(super) struct Mesh {
    agent: Arc<Agent>,
    shutdown: CancellationToken,
    admission: Admission,
}

impl Mesh {
    pub(super) fn new(agent: Arc<Agent>, shutdown: CancellationToken) -> Self {
        Self { admission: Admission::new(agent.clone()), agent, shutdown }
    }

    fn handle_sign(&self, request: Request<SignRequest>) -> ResponseFuture<'_, SignResponse> {
        Box::pin(async move {
            check_request_limits(&self.agent, false)?;
            let requester = self.admission.identify(&request).await?;
            let request = request.into_inner();
            let service =
                identity::authorized_service(&self.agent, &requester, &request.service).await?;
            let authority = self.agent.authority().ok_or_else(not_a_server)?;
            let pod = requester.pod().and_then(|pod| PodId::of_uid(&pod.uid));
            let names = match request.includes_gateway_names {
                true => self.gateway_names(&requester, &service)?,
                false => Vec::new(),
            };
            let signed = authority.sign_with_names(&request.csr_der, &service, pod, &names);
            let signed = signed.await.map_err(status)?;
            tracing::debug!(service, spiffe_id = %signed.spiffe_id, "certificate signed");
            Ok(Response::new(SignResponse {
                chain_der: signed.issued.chain.iter().map(|der| der.to_vec()).collect(),
                service,
                spiffe_id: signed.spiffe_id.to_string(),
                not_before: signed.issued.not_before,
                not_after: signed.issued.not_after,
                roots: Some(roots(TrustBundle::new(
                    &signed.ca,
                    &self.agent.config.load().datacenter,
                ))),
            }))
        })
    }

    fn gateway_names(&self, requester: &Requester, service: &str) -> Result<Vec<String>, Status> {
        let state = self.agent.store.snapshot();
        gateway::authorize_entry(&self.agent, requester, &state, INGRESS_GATEWAY, service)?;
        Ok(gateway::certificate_names(&self.agent, &state, &mut WatchSet::default(), service))
    }

    fn handle_watch(
        &self,
        request: Request<WatchRequest>,
    ) -> ResponseFuture<'_, ResponseStream<WatchResponse>> {
        Box::pin(async move {
            let slot = self.admission.admit_stream(&request)?;
            let requester = self.admission.identify(&request).await?;
            let request = request.into_inner();
            check_upstreams(&request.upstreams)?;
            let found =
                subject::find(&self.agent, &requester, request.subject, &request.node).await;
            let (target, requester) = match (found, requester) {
                (Ok(target), requester) => (target, requester),
                (Err(status), Requester::Pod { identity, pod })
                    if request.allows_no_identity && status.code() == Code::Unavailable =>
                {
                    let (agent, shutdown) = (self.agent.clone(), self.shutdown.clone());
                    let stream = unnamed_pod::config_stream(agent, (identity, pod), shutdown, slot);
                    return Ok(Response::new(stream));
                }
                (Err(status), _) => return Err(status),
            };
            if let Some((_, registration)) = gateway::find(&target)
                && !request.supports_gateways
            {
                return Err(gateway::unsupported_status(registration));
            }
            let watch = Watch {
                agent: self.agent.clone(),
                server: self.admission.server()?.clone(),
                requester,
                shutdown: self.shutdown.clone(),
                target,
                upstreams: request.upstreams,
                protocol_version: request.protocol_version,
                supports_http: request.supports_http,
                supports_authorization_body: request.supports_authorization_body,
                supports_namespace_wildcards: request.supports_namespace_wildcards,
                has_logged_omitted_rules: false,
                encoder: DeltaEncoder::default(),
                not_before: Instant::now(),
                _slot: slot,
            };
            Ok(Response::new(stream::unfold(Some(watch), next_stream_item).boxed()))
        })
    }

    fn handle_report(&self, request: Request<ReportRequest>) -> ResponseFuture<'_, ReportResponse> {
        Box::pin(async move {
            // Count a report as a read, so that reports cannot use up the write limit of `Sign`.
            check_request_limits(&self.agent, true)?;
            let requester = self.admission.identify(&request).await?;
            let report = authorize_report(&self.agent, &requester, request.into_inner()).await?;
            self.admission.server()?.submit_sidecar_report(report).await?;
            Ok(Response::new(ReportResponse {}))
        })
    }
}

impl mesh_server::Mesh for Mesh {
    type WatchStream = ResponseStream<WatchResponse>;

    fn sign<'a: 'b, 'b>(
        &'a self,
        request: Request<SignRequest>,
    ) -> ResponseFuture<'b, SignResponse> {
        self.handle_sign(request)
    }

    fn watch<'a: 'b, 'b>(
        &'a self,
        request: Request<WatchRequest>,
    ) -> ResponseFuture<'b, Self::WatchStream> {
        self.handle_watch(request)
    }

    fn report<'a: 'b, 'b>(
        &'a self,
        request: Request<ReportRequest>,
    ) -> ResponseFuture<'b, ReportResponse> {
        self.handle_report(request)
    }
}

/// The state of one stream of configuration updates to a sidecar.
struct Watch {
    agent: Arc<Agent>,
    server: Arc<Server>,
    requester: Requester,
    shutdown: CancellationToken,
    target: Target,
    upstreams: Vec<UpstreamRequest>,
    /// The version of the mesh protocol that the client supports.
    protocol_version: u32,
    /// Whether the sidecar, and the agent that relays its stream, support HTTP.
    supports_http: bool,
    supports_authorization_body: bool,
    supports_namespace_wildcards: bool,
    has_logged_omitted_rules: bool,
    encoder: DeltaEncoder<RandomState>,
    not_before: Instant,
    _slot: Slot,
}

type NextStreamItem = Option<(Result<WatchResponse, Status>, Option<Watch>)>;

/// Waits for the next configuration update for a sidecar. Returns the update, and the stream's
/// state for the following call.
async fn next_stream_item(watch: Option<Watch>) -> NextStreamItem {
    let mut watch = watch?;
    let shutdown = watch.shutdown.clone();
    tokio::select! {
        biased;
        () = shutdown.cancelled() => Some((Err(Status::unavailable("the server is stopping")), None)),
        response = watch.next() => match response {
            Ok(response) => Some((Ok(response), Some(watch))),
            Err(ended) => Some((Err(ended), None)),
        },
    }
}

impl Watch {
    /// Waits until the sidecar's configuration changes, and returns the changes.
    ///
    /// # Errors
    /// Returns the error of [`Target::follow`] if that call fails. Returns `PERMISSION_DENIED` if
    /// the requester may no longer act for the service. Returns `UNAVAILABLE` if this server has
    /// lost contact with the leader.
    async fn next(&mut self) -> Result<WatchResponse, Status> {
        tokio::time::sleep_until(self.not_before).await;
        let (agent, server) = (self.agent.clone(), self.server.clone());
        let mut reloaded = agent.reloaded.subscribe();
        let response = loop {
            let config = agent.config.load_full();
            let default_allow = config.connect.default_allow;
            let changed = agent.store.wait_for(|state: &State, topics: &mut WatchSet| {
                self.changed(&config, state, topics)
            });
            tokio::select! {
                changed = changed => break changed?,
                () = server.wait_for_leader_loss() => {
                    let reason = "this server has lost contact with the leader";
                    return Err(Status::unavailable(reason));
                }
                // After a configuration reload, wake up only if the default intention policy
                // changed. No other reloadable setting affects sidecars, and recomputing the
                // configuration for thousands of streams is expensive.
                _ = reloaded.wait_for(|_| {
                    agent.config.load().connect.default_allow != default_allow
                }) => {}
            }
        };
        self.not_before = Instant::now() + COALESCE_INTERVAL;
        Ok(response)
    }

    /// Returns the changes since the last configuration that was sent to the sidecar, or `None` if
    /// there are none. The returned changes are recorded as sent.
    ///
    /// The result is an error if the proxy is no longer registered or the requester is no longer
    /// authorized.
    fn changed(
        &mut self,
        config: &RuntimeConfig,
        state: &State,
        topics: &mut WatchSet,
    ) -> Option<Result<WatchResponse, Status>> {
        if let Requester::Other(credential, _) = &self.requester
            && let Some(hash) = credential.hash()
        {
            self.agent.acl.watch(state, &hash, topics);
        }
        if let Err(missing) = self.agent.require_intentions(state) {
            return Some(Err(Status::unavailable(missing.to_string())));
        }
        match self.target.follow(state, topics) {
            Ok(target) => self.target = target,
            Err(ended) => return Some(Err(ended)),
        }
        let subject = self.target.subject();
        let viewer = match self.authorize(state) {
            Ok(viewer) => viewer,
            Err(denied) => return Some(Err(denied)),
        };
        let find_query = |state: &State, topics: &mut WatchSet, name: &str| {
            find_query(&self.agent.acl, state, topics, name)
        };
        let options = CompileOptions {
            datacenter: &config.datacenter,
            default_allow: config.connect.default_allow,
            upstreams: &self.upstreams,
            find_query: &find_query,
            supports_transparent: self.protocol_version >= 2,
            supports_target_ports: self.protocol_version >= 3,
            supports_http: self.supports_http,
            supports_http_target_ports: self.protocol_version >= 4,
            supports_authorization_body: self.supports_authorization_body,
            supports_namespace_wildcards: self.supports_namespace_wildcards,
            node: match &self.target {
                Target::Proxy { node, .. } | Target::Pod { node, .. } => Some(node.as_str()),
                Target::Service(_) => None,
            },
            viewer: viewer.as_ref(),
        };
        let mut compiled = proxy::compile(state, topics, subject, options)?;
        if compiled.omits_http_rules && !self.has_logged_omitted_rules {
            self.has_logged_omitted_rules = true;
            tracing::warn!(
                service = subject.service(),
                node = options.node,
                "a sidecar or its client agent does not support HTTP, so its HTTP routes, L7 \
                 permissions, limits and ext-authz are not applied; upgrade both"
            );
        }
        if let Some(inbound) = &mut compiled.inbound
            && inbound.exposed_paths.iter().any(|path| path.agent_only)
        {
            inbound.agent_address = Some(self.target.node_address(state));
        }
        if let Some((INGRESS_GATEWAY, _)) = gateway::find(&self.target)
            && let Some(compiled) = compiled.gateway.as_mut()
        {
            compiled.settings.mesh_certificate_names =
                gateway::certificate_names(&self.agent, state, topics, subject.service());
        }
        let mut response = self.encoder.encode(compiled, state.index)?;
        if let Some(proxy) = &mut response.proxy {
            proxy.accepts_traffic_reports = true;
        }
        Some(Ok(response))
    }

    /// Checks that the requester may still act as the proxy. Returns the caller whose permissions
    /// filter the catalog, as [`identity::authorize`] does.
    fn authorize(&self, state: &State) -> Result<Option<Caller>, Status> {
        let subject = self.target.subject();
        let viewer = identity::authorize(&self.agent, &self.requester, subject.service())?;
        gateway::authorize(&self.agent, &self.requester, state, &self.target)?;
        Ok(viewer)
    }
}

fn find_query(
    acl: &Acl,
    state: &State,
    topics: &mut WatchSet,
    name: &str,
) -> Result<FoundQuery, String> {
    let query = prepared_query::resolve(state, name).map_err(|error| error.to_string())?;
    if !query.token.is_empty() {
        acl.watch(state, &acl::hash(query.token.expose()), topics);
    }
    let bearer = prepared_query::bearer(acl, &query).map_err(|error| error.to_string())?;
    Ok(FoundQuery { query, bearer })
}

fn check_upstreams(upstreams: &[UpstreamRequest]) -> Result<(), Status> {
    if upstreams.len() > MAX_UPSTREAMS {
        return Err(Status::invalid_argument(format!(
            "{} upstreams, at most {MAX_UPSTREAMS} are possible",
            upstreams.len()
        )));
    }
    for upstream in upstreams {
        let service = &upstream.service;
        check_service_name(service.strip_prefix(PREPARED_QUERY).unwrap_or(service))
            .map_err(|error| Status::invalid_argument(format!("upstream: {error}")))?;
        if !(1..=u32::from(u16::MAX)).contains(&upstream.bind_port) {
            return Err(Status::invalid_argument(format!(
                "upstream {:?}: port {} is not a number from 1 to 65535",
                upstream.service, upstream.bind_port
            )));
        }
    }
    Ok(())
}

/// Maps a CA error to a status. `UNAVAILABLE` and `RESOURCE_EXHAUSTED` are retryable.
fn status(error: CaError) -> Status {
    match &error {
        CaError::NotInitialized | CaError::NoIntermediate | CaError::Server(_) => {
            Status::unavailable(error.to_string())
        }
        CaError::RateLimited => Status::resource_exhausted(error.to_string()),
        CaError::Request(CertificateRequestError::OtherIdentity(..)) => {
            Status::permission_denied(error.to_string())
        }
        CaError::Request(_) | CaError::ServiceName(_) => {
            Status::invalid_argument(error.to_string())
        }
        _ => {
            tracing::error!(error = &error as &dyn std::error::Error, "certificate not signed");
            Status::internal("the certificate authority cannot sign")
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use futures_util::FutureExt;
    use lictor_api::types::{
        acl::{ServiceIdentity, Token},
        config_entry::ConfigEntry,
    };
    use lictor_core::{
        fsm::{self, AclCommand, Command, ConfigEntryCommand},
        state::{acl::StoredToken, watch::ChangedTopics},
    };
    use lictor_http::Peer;
    use lictor_runtime::accept::ConnectionLimiter;

    use super::*;
    use crate::tests::TestAgent;

    /// Returns a stream for the service `web` with the upstream `db`.
    fn web_service_watch(agent: &Arc<Agent>, requester: Requester) -> Watch {
        let db = UpstreamRequest { service: "db".to_owned(), bind_port: 9191, ..<_>::default() };
        Watch {
            agent: agent.clone(),
            server: agent.server().unwrap().clone(),
            requester,
            shutdown: CancellationToken::new(),
            target: Target::Service("web".to_owned()),
            upstreams: vec![db],
            protocol_version: 1,
            supports_http: false,
            supports_authorization_body: false,
            supports_namespace_wildcards: false,
            has_logged_omitted_rules: false,
            encoder: DeltaEncoder::default(),
            not_before: Instant::now(),
            _slot: ConnectionLimiter::with_connection_limits(1, 0)
                .try_take_connection_slot(Ipv4Addr::LOCALHOST.into())
                .unwrap(),
        }
    }

    #[tokio::test]
    async fn stream_wakes_only_for_its_own_token() {
        let test = TestAgent::start_with(|config| config.acl.enabled = true).await;
        let agent = test.running.agent();
        let set_token = |secret: &str, replaces| {
            let web = ServiceIdentity { service_name: "web".to_owned(), ..<_>::default() };
            let accessor_id = format!("of-{secret}");
            let token = Token { accessor_id, service_identities: vec![web], ..Token::default() };
            let token = StoredToken { token, secret_hash: acl::hash(secret), expires: None };
            Command::Acl(AclCommand::SetToken { token: Box::new(token), replaces })
        };
        agent.server().unwrap().propose(set_token("own", false)).await.unwrap();
        let (credential, caller) = agent.acl.caller(Some("own")).await.unwrap();
        let mut watch = web_service_watch(agent, Requester::Other(credential, caller));
        watch.next().await.unwrap();
        let (state, mut topics) = (agent.store.snapshot(), WatchSet::default());
        watch.changed(&agent.config.load(), &state, &mut topics);
        for (secret, exists) in [("other", false), ("own", true)] {
            let (registry, mut touched) =
                (lictor_store::Registry::default(), ChangedTopics::default());
            let waiter = registry.register(&topics);
            let (mut next, index) = (State::clone(&state), state.raft_index() + 1);
            fsm::apply(&mut next, index, set_token(secret, exists), &mut touched);
            registry.wake(&touched);
            assert_eq!(waiter.changed().now_or_never().is_some(), exists, "{secret}");
        }
        drop(watch);
        test.stop().await;
    }

    #[tokio::test]
    async fn required_authorization_denies_unless_the_request_declares_http_support() {
        let test = TestAgent::start_with(|config| config.connect.default_allow = true).await;
        let agent = test.running.agent();
        let entry = r#"{"Kind": "service-defaults", "Name": "web", "EnvoyExtensions": [{
            "Name": "builtin/ext-authz", "Required": true,
            "Arguments": {"Config": {"GrpcService": {"Target": {"URI": "127.0.0.1:9191"}}}}}]}"#;
        let entry = ConfigEntry::read(entry.parse().unwrap()).unwrap();
        let command = Box::new(ConfigEntryCommand::Upsert { entry, expected: None });
        agent.server().unwrap().propose(Command::ConfigEntry(command)).await.unwrap();
        for supports_http in [false, true] {
            let requester = identity::identify(agent, &<_>::default(), Some(Peer::Unix)).await;
            let mut watch = web_service_watch(agent, requester.unwrap());
            (watch.protocol_version, watch.supports_http) = (u32::MAX, supports_http);
            let intentions = watch.next().await.unwrap().intentions.unwrap();
            assert_eq!(intentions.default_allow, supports_http);
            assert_eq!(watch.has_logged_omitted_rules, !supports_http);
        }
        test.stop().await;
    }

    #[tokio::test]
    async fn stream_state_does_not_grow_with_endpoint_count() {
        let test = TestAgent::start().await;
        let agent = test.running.agent();
        let requester = identity::identify(agent, &<_>::default(), Some(Peer::Unix)).await;
        let mut watch = web_service_watch(agent, requester.unwrap());
        let mut kept = Vec::new();
        for nodes in [0..1, 1..100] {
            for node in nodes.clone() {
                test.register_db_proxy_on_node(&format!("node-{node}"), "passing").await;
            }
            assert_eq!(watch.next().await.unwrap().upstreams[0].endpoints.len(), nodes.end);
            kept.push(format!("{:?}", watch.encoder).len());
        }
        assert!(kept[1] < kept[0] + 100, "{kept:?}");
        test.register_db_proxy_on_node("node-0", "critical").await;
        test.register_db_proxy_on_node("node-100", "passing").await;
        let replaced = tokio::time::timeout(Duration::from_secs(10), watch.next()).await;
        let replaced = replaced.expect("replacing an instance sends an update").unwrap();
        assert!(replaced.upstreams[0].endpoints.iter().any(|it| it.node == "node-100"));
        let again =
            watch.changed(&agent.config.load(), &agent.store.snapshot(), &mut <_>::default());
        assert!(again.is_none(), "sent an update without a change: {again:?}");
        drop(watch);
        test.stop().await;
    }
}
