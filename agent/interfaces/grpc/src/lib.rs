//! The agent's gRPC services.
//!
//! [`service`] builds the router for sidecars, which the HTTP listeners dispatch to.
//! [`server_services`] builds the router for other agents on the server RPC port. Handlers never
//! see a socket: the listener stores the peer in the request's extensions.

#![forbid(unsafe_code)]

mod address_names;
mod admission;
mod audit;
pub mod auto_encrypt;
mod forward;
mod framing;
mod gateway;
mod identity;
mod mesh;
mod mesh_service;
mod peering;
mod recordings;
mod registration;
mod relay;
mod replication;
mod report;
mod subject;
mod tickets;
mod traffic;
mod unnamed_pod;
mod view_stream;
mod watch;
mod withdrawal;
mod xds;

use std::sync::Arc;

use futures_util::{future::BoxFuture, stream::BoxStream};
use lictor_api::{
    mesh::v1::{mesh_server::MeshServer as RelayServer, recovery_server::RecoveryServer},
    server::v1::{
        auto_encrypt_server::AutoEncryptServer, forward_server::ForwardServer,
        replication_server::ReplicationServer,
    },
    traffic::{MAX_REPORT_BYTES, v1::traffic_server::TrafficServer},
};
use lictor_http::{Api, HttpError};
use lictor_node::Agent;
use lictor_server::{
    Server,
    peer_service::{self, check_cluster_id_header},
};
use lictor_transport::{MAX_COMMAND_BYTES, MAX_REQUEST_BYTES};
use tokio_util::sync::CancellationToken;
use tonic::{
    Code, Status,
    service::{Routes, interceptor::InterceptedService},
};

use crate::{audit::audited, tickets::with_tickets};

/// The result of a gRPC handler.
///
/// The services avoid `#[async_trait]`, and their trait methods only call ordinary functions. Under
/// the lifetime bounds of those methods, the compiler needs seconds to prove each future `Send`.
type ResponseFuture<'a, T> = BoxFuture<'a, Result<tonic::Response<T>, tonic::Status>>;
type ResponseStream<T> = BoxStream<'static, Result<T, tonic::Status>>;

/// Maximum size of a request to the mesh or auto-encrypt gRPC service. The limit is several times
/// the size of a certificate signing request plus a few hundred upstreams.
const MAX_CONFIGURATION_BYTES: usize = 256 * 1024;

/// Returns the services of the server RPC port.
pub fn server_services(api: &Api, server: &Arc<Server>, shutdown: &CancellationToken) -> Routes {
    let agent = &api.agent;
    let forward = ForwardServer::new(forward::Forward::new(api.clone()))
        .max_decoding_message_size(MAX_REQUEST_BYTES)
        .max_encoding_message_size(MAX_REQUEST_BYTES);
    let mesh = framing::HandlerService(Arc::new(mesh::Mesh::new(agent.clone(), shutdown.clone())));
    let auto_encrypt = AutoEncryptServer::new(auto_encrypt::AutoEncrypt::new(agent.clone()))
        .max_decoding_message_size(MAX_CONFIGURATION_BYTES);
    let traffic = TrafficServer::new(traffic::Traffic::new(agent.clone(), shutdown.clone()))
        .max_decoding_message_size(MAX_REPORT_BYTES);
    let xds =
        framing::HandlerService(xds::XdsService::for_server(agent.clone(), shutdown.clone(), None));
    let replication = replication::Replication::new(agent.clone(), server.clone());
    let replication = ReplicationServer::new(replication)
        .max_decoding_message_size(MAX_CONFIGURATION_BYTES)
        .max_encoding_message_size(MAX_COMMAND_BYTES);
    let (mesh, xds, traffic) = (audited(agent, mesh), audited(agent, xds), audited(agent, traffic));
    let (auto_encrypt, replication) = (audited(agent, auto_encrypt), audited(agent, replication));
    let within_cluster = |code| {
        let server = server.clone();
        move |request| check_cluster_id_header(&server, &request, code).map(|()| request)
    };
    let between_agents = peer_service::server_to_server_routes(server)
        .add_service(InterceptedService::new(forward, within_cluster(Code::FailedPrecondition)));
    crate::audit::with_denials(agent, between_agents)
        .add_service(replication)
        // The mesh service reports a cluster ID mismatch as UNAVAILABLE, which makes a sidecar
        // retry. FAILED_PRECONDITION would make the sidecar exit.
        .add_service(InterceptedService::new(mesh, within_cluster(Code::Unavailable)))
        .add_service(InterceptedService::new(xds, within_cluster(Code::Unavailable)))
        .add_service(InterceptedService::new(traffic, within_cluster(Code::Unavailable)))
        .add_service(InterceptedService::new(
            auto_encrypt,
            within_cluster(Code::FailedPrecondition),
        ))
}

/// Returns the services for this agent's local clients. Streams end when `shutdown` is cancelled.
pub fn service(agent: Arc<Agent>, shutdown: CancellationToken) -> Routes {
    let reports = xds::Reports::default();
    let routes = Routes::new(framing::HandlerService(reports.clone()))
        .add_service(framing::HandlerService(xds::ConnectionReports(reports.clone())));
    if agent.server().is_none() {
        let relay = relay::Relay::new(agent.clone(), shutdown);
        let traffic = TrafficServer::new(relay.clone()).max_decoding_message_size(MAX_REPORT_BYTES);
        let xds = framing::HandlerService(xds::XdsService::Relay(relay.clone(), reports));
        let recovery =
            RecoveryServer::new(relay.clone()).max_decoding_message_size(MAX_CONFIGURATION_BYTES);
        let mesh = RelayServer::new(relay).max_decoding_message_size(MAX_CONFIGURATION_BYTES);
        return routes
            .add_service(with_tickets(&agent, mesh))
            .add_service(with_tickets(&agent, traffic))
            .add_service(with_tickets(&agent, xds))
            .add_service(with_tickets(&agent, recovery));
    }
    let traffic = TrafficServer::new(traffic::Traffic::new(agent.clone(), shutdown.clone()));
    let traffic = traffic.max_decoding_message_size(MAX_REPORT_BYTES);
    let xds = xds::XdsService::for_server(agent.clone(), shutdown.clone(), Some(reports));
    let xds = framing::HandlerService(xds);
    let mesh = framing::HandlerService(Arc::new(mesh::Mesh::new(agent.clone(), shutdown)));
    routes
        .add_service(audited(&agent, framing::HandlerService(peering::PeerService(agent.clone()))))
        .add_service(audited(&agent, with_tickets(&agent, mesh)))
        .add_service(audited(&agent, with_tickets(&agent, traffic)))
        .add_service(audited(&agent, with_tickets(&agent, xds)))
}

/// Counts a call against the same rate limits as HTTP requests.
///
/// # Errors
/// RESOURCE_EXHAUSTED if the call exceeds `limits.request_limits`.
fn check_request_limits(agent: &Agent, is_read: bool) -> Result<(), Status> {
    let exhausted = || Status::resource_exhausted(HttpError::RequestLimit.to_string());
    agent.admits(is_read).then_some(()).ok_or_else(exhausted)
}

#[cfg(test)]
mod tests;
