//! `lictor.mesh.v1` on a client agent: forwards the calls of local sidecars to a server.
//!
//! The client agent resolves the requested proxy, because it holds the registration. The server
//! does everything else. When the server's stream breaks, the sidecar's stream ends too. The
//! sidecar then reconnects and may reach another server.

use std::sync::Arc;

use futures_util::StreamExt as _;
use lictor_api::{
    Secret,
    mesh::{
        ACL_TOKEN, AUTHORIZATION,
        v1::{
            ReportRequest, ReportResponse, SignRequest, SignResponse, WatchRequest, WatchResponse,
            mesh_client::MeshClient, mesh_server, watch_request::Subject,
        },
    },
    types::acl::ANONYMOUS_SECRET,
};
use lictor_node::Agent;
use lictor_transport::{MAX_REQUEST_BYTES, connections::Connection};
use tonic::{Request, Response, Status, metadata::MetadataMap};

use super::{ResponseFuture, ResponseStream, subject};

/// The mesh gRPC service of a client agent, which forwards each call to a server.
pub(super) struct Relay {
    agent: Arc<Agent>,
}

impl Relay {
    pub(super) fn new(agent: Arc<Agent>) -> Self {
        Self { agent }
    }

    async fn client(&self) -> Result<MeshClient<Connection>, Status> {
        let datacenter = self.agent.config.load().datacenter.clone();
        let (_, connection) = self
            .agent
            .forwarder
            .connect(&datacenter)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(MeshClient::new(connection).max_decoding_message_size(MAX_REQUEST_BYTES))
    }

    /// Builds the request to forward, with the caller's credentials and no other metadata.
    ///
    /// Without credentials, this agent's default token is added. The server's default token applies
    /// only to the server's local clients.
    fn prepare_forwarded_request<T>(&self, request: Request<T>) -> Request<T> {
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
        let mut request = Request::new(message);
        *request.metadata_mut() = credentials;
        request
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
            let mut request = request;
            let message = request.get_mut();
            if let Some(id) = subject::local_proxy(&self.agent, message.subject.as_ref())? {
                message.subject = Some(Subject::ProxyId(id));
            }
            message.node = self.agent.config.load().node_name.clone();
            let mut client = self.client().await?;
            let stream = client.watch(self.prepare_forwarded_request(request)).await?.into_inner();
            Ok(Response::new(stream.boxed()))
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
