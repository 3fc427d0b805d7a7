//! Envoy's aggregated discovery service (ADS), in its incremental variant.
//!
//! INVARIANT: a stream is authorized like a `Watch` stream. It gets the configuration and the
//! certificate of one registered sidecar, whatever resources it requests.

mod relay;
mod replay;
mod reports;
mod revoked_connections;
mod status;
mod stream;
mod withdrawn;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use lictor_api::{
    mesh::v1::{WatchRequest, watch_request::Subject},
    types::catalog::{NodeService, ServiceKind},
};
use lictor_http::server::{MAX_XDS_REQUEST_BYTES, XDS_SERVICE};
use lictor_node::Agent;
use lictor_telemetry::audit;
use lictor_xds::{Greeting, Node};
use prost::Message as _;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Status, body::Body};

pub(super) use self::reports::{ConnectionReports, Reports};
use self::{status::StatusReporter, stream::EnvoyStream};
use crate::{
    admission::Admission,
    framing::{Handler, HttpFuture, request_messages, stream_response},
    gateway,
    identity::{self, Requester},
    relay::Relay,
    subject::{self, Target},
    watch::Watch,
    withdrawal::{self, is_withdrawal},
};

pub(super) const DELTA_PATH: &str =
    "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
/// gRPC metadata key with the name of the client agent that relays a stream.
pub(super) const NODE_KEY: &str = "x-lictor-node-bin";
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

type Requests = BoxStream<'static, Result<Bytes, Status>>;

#[derive(Clone)]
pub(super) enum XdsService {
    Server(Arc<XdsServer>),
    Relay(Relay, Reports),
}

pub(super) struct XdsServer {
    agent: Arc<Agent>,
    shutdown: CancellationToken,
    admission: Admission,
    /// `None` for relayed streams, whose client agent receives the reports.
    reports: Option<Reports>,
}

/// A stream whose first request has arrived.
struct Opening {
    node: Node,
    first: Bytes,
    rest: Requests,
}

impl XdsService {
    pub(super) fn for_server(
        agent: Arc<Agent>,
        shutdown: CancellationToken,
        reports: Option<Reports>,
    ) -> Self {
        let admission = Admission::for_xds(agent.clone());
        Self::Server(Arc::new(XdsServer { agent, shutdown, admission, reports }))
    }

    async fn serve(self, request: http::Request<Body>) -> Result<http::Response<Body>, Status> {
        if request.uri().path() != DELTA_PATH {
            return Err(Status::unimplemented("set the api_type of ads_config to DELTA_GRPC"));
        }
        let uri = request.uri().clone();
        let (metadata, mut extensions, body) = Request::from_http(request).into_parts();
        extensions.insert(uri);
        let head = Request::from_parts(metadata, extensions, ());
        match self {
            Self::Server(server) => server.serve(head, body).await,
            Self::Relay(relay, reports) => {
                let opening = reports.attach(&head, Opening::read(body).await?);
                relay::forward(&relay, head, opening).await
            }
        }
    }
}

impl Handler for XdsService {
    const NAME: &'static str = XDS_SERVICE;

    fn handle(self, request: http::Request<Body>) -> HttpFuture {
        Box::pin(async move { Ok(self.serve(request).await.unwrap_or_else(Status::into_http)) })
    }
}

impl XdsServer {
    async fn identify(&self, head: &Request<()>) -> Result<Requester, Status> {
        match self.admission.identify(head).await {
            Ok(Requester::Pod { .. }) => Err(Status::permission_denied(
                "Envoy is supported on VMs and Nomad only; a pod needs lictor-sidecar",
            )),
            Ok(requester) => Ok(requester),
            Err(refusal) => Err(self.classify(head, refusal).await),
        }
    }

    async fn authorize(
        &self,
        head: &Request<()>,
        requester: Result<Requester, Status>,
        proxy_id: &str,
    ) -> Result<(Requester, Target), Status> {
        let node = head.metadata().get_bin(NODE_KEY).and_then(|name| name.to_bytes().ok());
        let node = String::from_utf8_lossy(node.as_deref().unwrap_or_default());
        let requested = Subject::ProxyId(proxy_id.to_owned());
        let refusal = match requester {
            Ok(requester) => {
                match subject::find(&self.agent, &requester, Some(requested.clone()), &node).await {
                    Ok(target) => return Ok((requester, target)),
                    Err(refusal) => self.classify(head, refusal).await,
                }
            }
            Err(refusal) => refusal,
        };
        let token = identity::token_hash(&self.agent, head);
        withdrawal::report(&self.agent, token, &node, Some(&requested), &refusal).await;
        Err(refusal)
    }

    async fn classify(&self, head: &Request<()>, refusal: Status) -> Status {
        withdrawal::classify(&self.agent, identity::token_hash(&self.agent, head), refusal).await
    }

    async fn serve(
        self: Arc<Self>,
        head: Request<()>,
        body: Body,
    ) -> Result<http::Response<Body>, Status> {
        let slot = self.admission.admit_stream(&head)?;
        let requester = match self.identify(&head).await {
            Err(refusal) if !is_withdrawal(&refusal) => return Err(refusal),
            result => result,
        };
        let opening = Opening::read(body).await?;
        let (requester, target) = match self.authorize(&head, requester, &opening.node.id).await {
            Err(refusal) if is_withdrawal(&refusal) => {
                audit::note(|it| it.deny(refusal.message()));
                return withdrawn::serve(self, head, opening, refusal, slot).map(stream_response);
            }
            result => result?,
        };
        let server = self.admission.server()?.clone();
        let reporter = StatusReporter::new(server, &target, opening.node.version());
        if let Some(gateway) = gateway::find(&target) {
            let message = describe_gateway(gateway);
            reporter.submit_refusal(&message).await;
            return Err(Status::failed_precondition(message));
        }
        crate::audit::note_key_stream(target.subject().service());
        let policy = crate::relay::client_policy(head.metadata());
        let mut watch = Watch::new(&self.agent, requester, target, capabilities(), policy, slot)?;
        watch.is_plaintext = crate::watch::is_plaintext(&head);
        if let Err(refusal) = watch.check_connection() {
            audit::note(|it| it.deny(&refusal));
        }
        let opening = match &self.reports {
            Some(reports) => reports.attach(&head, opening),
            None => opening,
        };
        let stream = EnvoyStream::new(self.agent.clone(), watch, reporter, opening)?;
        Ok(stream_response(crate::audit::with_caller(stream.into_responses(self.shutdown.clone()))))
    }
}

impl Opening {
    /// Decodes only the node, because the caller is not authorized yet.
    async fn read(body: Body) -> Result<Self, Status> {
        let mut rest = request_messages(body, MAX_XDS_REQUEST_BYTES);
        let first = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, rest.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("the stream has sent no request"));
        let first = first??.unwrap_or_default();
        let node = Greeting::decode(&*first).map_err(invalid_request)?.node;
        let node = node.filter(|node| !node.id.is_empty()).ok_or_else(|| {
            Status::invalid_argument("node.id must be the service ID of a registered sidecar")
        })?;
        Ok(Self { node, first, rest: rest.boxed() })
    }
}

/// Describes Envoy to the compiler. It lacks target ports.
fn capabilities() -> WatchRequest {
    WatchRequest {
        protocol_version: 2,
        supports_http: true,
        supports_authorization_body: true,
        supports_namespace_wildcards: true,
        supports_sni: true,
        supports_peering: true,
        supports_port_rules: false,
        ..WatchRequest::default()
    }
}

fn describe_gateway(gateway: &NodeService) -> String {
    let kind = match gateway.kind {
        ServiceKind::IngressGateway => "ingress",
        ServiceKind::ApiGateway => "api",
        ServiceKind::TerminatingGateway => "terminating",
        _ => "mesh",
    };
    let id = &gateway.id;
    format!(
        "Envoy cannot run the gateway {id}; run 'lictor connect proxy -gateway {kind} -proxy-id \
         {id}', or set Nomad's connect.gateway_image to the image of lictor-sidecar"
    )
}

fn invalid_request(error: prost::DecodeError) -> Status {
    Status::invalid_argument(format!("the request is not a DeltaDiscoveryRequest: {error}"))
}
