//! The services for sidecars on a client agent, which forward each call to a server.
//!
//! The client agent resolves the requested proxy, because it holds the registration. The server
//! does everything else. When the server's stream breaks, the sidecar's stream ends too. The
//! sidecar then reconnects and may reach another server.

mod handover;
mod recovery;

use std::{future::ready, sync::Arc};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture};
use lictor_api::{
    Secret,
    default_policy::{DEFAULT_POLICY_KEY, DefaultPolicy},
    mesh::{
        ACL_TOKEN, AUTHORIZATION,
        saved::SAVED_STATE_KEY,
        v1::{
            ReportRequest, ReportResponse, SignRequest, SignResponse, WatchRequest, WatchResponse,
            mesh_client::MeshClient, mesh_server, watch_request::Subject,
        },
    },
    traffic::v1::{
        Instruction, Reporter, TrafficReport, traffic_client::TrafficClient, traffic_server,
    },
    types::acl::ANONYMOUS_SECRET,
};
use lictor_cluster::message::PLAINTEXT_HEADER;
use lictor_node::Agent;
use lictor_transport::{MAX_REQUEST_BYTES, connections::Connection};
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Response, Status, Streaming,
    metadata::{MetadataMap, MetadataValue},
};

use super::{ResponseFuture, ResponseStream, gateway::SIGNING_GATEWAY_KEY, recordings::Recordings};

#[derive(Clone)]
pub(super) struct Relay {
    pub(super) agent: Arc<Agent>,
    pub(super) shutdown: CancellationToken,
    pub(super) recordings: Arc<Recordings>,
}

/// Reads the result of [`Relay::add_policy`]. It can only restrict, so it needs no proof.
pub(super) fn client_policy(metadata: &MetadataMap) -> Option<DefaultPolicy> {
    Some(DefaultPolicy::from_name(metadata.get(DEFAULT_POLICY_KEY)?.to_str().unwrap_or_default()))
}

impl Relay {
    pub(super) fn new(agent: Arc<Agent>, shutdown: CancellationToken) -> Self {
        Self { agent, shutdown, recordings: Arc::default() }
    }

    pub(super) async fn connect(&self) -> Result<Connection, Status> {
        let datacenter = self.agent.config.load().datacenter.clone();
        let connected = self.agent.forwarder.connect(&datacenter).await;
        Ok(connected.map_err(|error| Status::unavailable(error.to_string()))?.1)
    }

    async fn client(&self) -> Result<MeshClient<Connection>, Status> {
        Ok(MeshClient::new(self.connect().await?).max_decoding_message_size(MAX_REQUEST_BYTES))
    }

    /// Builds the request to forward, with only the caller's credentials and their restrictions.
    ///
    /// Without credentials, this agent's default token is added. The server's default token applies
    /// only to the server's local clients.
    pub(super) fn prepare_forwarded_request<T>(&self, request: Request<T>) -> Request<T> {
        let (metadata, _, message) = request.into_parts();
        let mut credentials = MetadataMap::new();
        for key in [AUTHORIZATION, ACL_TOKEN] {
            if let Some(value) = metadata.get(key).filter(|value| !value.is_empty()) {
                credentials.insert(key, value.clone());
            }
        }
        if credentials.is_empty() {
            let default = self.agent.acl.tokens().default_token();
            let token = default.as_ref().map_or(ANONYMOUS_SECRET, Secret::expose);
            if let Ok(token) = token.parse() {
                credentials.insert(ACL_TOKEN, token);
            }
        }
        if metadata.contains_key(PLAINTEXT_HEADER) {
            credentials.insert(PLAINTEXT_HEADER, MetadataValue::from_static("1"));
        }
        if let Some(gateway) = metadata.get(SIGNING_GATEWAY_KEY) {
            credentials.insert(SIGNING_GATEWAY_KEY, gateway.clone());
        }
        let mut request = Request::new(message);
        *request.metadata_mut() = credentials;
        request
    }

    /// Adds this agent's default intention policy to a stream's request. Returns the stream's end:
    /// a change of the policy or of the default token in use, or the shutdown, which an open stream
    /// would delay.
    pub(super) fn add_policy(&self, metadata: &mut MetadataMap) -> BoxFuture<'static, ()> {
        let (agent, policy) = (self.agent.clone(), self.agent.default_policy());
        metadata.insert(DEFAULT_POLICY_KEY, MetadataValue::from_static(policy.as_str()));
        let default_token = agent.acl.token_hash(None);
        let token = metadata.get(ACL_TOKEN).map(|it| agent.acl.token_hash(it.to_str().ok()));
        let changed = async move {
            let (mut reloads, mut tokens) =
                (agent.reloaded.subscribe(), agent.acl.tokens().changes());
            tokio::select! {
                _ = reloads.wait_for(|()| agent.default_policy() != policy) => {}
                _ = tokens.wait_for(|()| agent.acl.token_hash(None) != default_token), if token == Some(default_token) => {}
            }
        };
        self.shutdown.clone().run_until_cancelled_owned(changed).map(drop).boxed()
    }

    fn handle_sign(&self, request: Request<SignRequest>) -> ResponseFuture<'_, SignResponse> {
        Box::pin(async move {
            let mut client = self.client().await?;
            client.sign(self.prepare_forwarded_request(request)).await
        })
    }

    fn handle_watch(
        &self,
        request: Request<WatchRequest>,
    ) -> ResponseFuture<'_, ResponseStream<WatchResponse>> {
        Box::pin(async move {
            let mut request = self.prepare_forwarded_request(request);
            let owner = match self.owner(request.metadata(), request.get_ref()) {
                Ok(owner) => owner,
                Err(status) => {
                    return Err(self.prefer_token_error(request.metadata(), status).await);
                }
            };
            let may_save = self.may_save(request.metadata());
            let (is_recorded, message) = (self.may_record(request.metadata()), request.get_mut());
            if let Some(id) = &owner.proxy.id {
                message.subject = Some(Subject::ProxyId(id.clone()));
            }
            message.node = self.agent.config.load().node_name.clone();
            let end = self.add_policy(request.metadata_mut());
            let response = handover::watch(self, request).await;
            let response =
                response.inspect_err(|status| self.forget_if_rejected(&owner, status))?;
            self.accept_stream(&owner).await;
            let mut response = self.record(is_recorded.then_some(owner), response, end);
            // The proxy may still save its state on its own disk.
            if may_save && !is_recorded {
                response.metadata_mut().remove(SAVED_STATE_KEY);
            }
            Ok(response)
        })
    }

    fn handle_report(&self, request: Request<ReportRequest>) -> ResponseFuture<'_, ReportResponse> {
        Box::pin(async move {
            let mut request = self.prepare_forwarded_request(request);
            request.get_mut().node = self.agent.config.load().node_name.clone();
            let mut client = self.client().await?;
            client.report(request).await
        })
    }

    fn handle_traffic(
        &self,
        request: Request<Streaming<TrafficReport>>,
    ) -> ResponseFuture<'_, ResponseStream<Instruction>> {
        Box::pin(async move {
            let node = self.agent.config.load().node_name.clone();
            let reporter = Reporter { node, ..Reporter::read_from(request.metadata())? };
            // Read no report until the server has authorized the sidecar.
            let authorized = CancellationToken::new();
            let mut request = self.prepare_forwarded_request(request).map(|reports| {
                let reports = reports.scan((), |(), report| ready(report.ok()));
                authorized.clone().cancelled_owned().map(|()| reports).flatten_stream()
            });
            reporter.write_to(request.metadata_mut());
            let connection = self.connect().await?;
            let replaced = connection.replaced();
            let response = TrafficClient::new(connection).report(request).await?;
            authorized.cancel();
            let shutdown = self.shutdown.clone().cancelled_owned();
            Ok(Response::new(
                response.into_inner().take_until(shutdown).take_until(replaced).boxed(),
            ))
        })
    }
}

impl mesh_server::Mesh for Relay {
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

impl traffic_server::Traffic for Relay {
    type ReportStream = ResponseStream<Instruction>;

    fn report<'a: 'b, 'b>(
        &'a self,
        request: Request<Streaming<TrafficReport>>,
    ) -> ResponseFuture<'b, Self::ReportStream> {
        self.handle_traffic(request)
    }
}
