//! Implements the gRPC service `lictor.server.v1.Forward`, which serves requests that other agents
//! forward to this server.
//!
//! INVARIANT: this server either serves or rejects a forwarded request, and does not forward it
//! again within the datacenter. There is one exception: a handler that needs the leader forwards
//! the request once, to the leader.
//!
//! INVARIANT: a forwarded request does not get the trust that a local request gets. The request's
//! token identifies the caller. There is one exception: a server of this datacenter may authorize a
//! request itself and then forward it to the leader. The leader trusts that authorization.
//!
//! INVARIANT: the status FAILED_PRECONDITION makes the sender try another server. It is therefore
//! returned only for requests that certainly had no effect. For example, a server that is leaving
//! the cluster returns it for new requests and for reads in progress.

mod acl_changes;

use std::{io, time::Duration};

use bytes::{Bytes, BytesMut};
use http::{HeaderName, HeaderValue, Method, Uri};
use lictor_api::{
    GoDuration, Secret,
    error::{NO_LEADER, chain},
    query::Consistency,
    server::v1::{self, forward_server},
    types::security::Rule,
};
use lictor_cluster::{
    acl::{self, Acl, AclError},
    message::Origin,
};
use lictor_core::state::{acl::SecretHash, view::View};
use lictor_dns::truncate::Transport;
use lictor_http::Api;
use lictor_telemetry::metrics;
use lictor_transport::{
    MAX_REQUEST_BYTES,
    listener::{Caller, ConnectionEnd},
    tls::Role,
};
use tonic::{Request, Response, Status};

use super::{
    ResponseFuture, ResponseStream, check_request_limits,
    view_stream::{self, Subscriber},
};

/// The gRPC service that handles requests forwarded by other agents.
pub(super) struct Forward {
    api: Api,
}

impl Forward {
    pub(super) fn new(api: Api) -> Self {
        Self { api }
    }

    fn handle_http(
        &self,
        request: Request<v1::HttpRequest>,
    ) -> ResponseFuture<'_, v1::HttpResponse> {
        Box::pin(async move {
            metrics::RPC_REQUEST.increment();
            let caller = Caller::of(&request)?.clone();
            let datacenter = &self.api.agent.config.load().datacenter;
            let time_left = ConnectionEnd::time_left(&request);
            let mut request = to_request(request.into_inner(), &caller, datacenter)?;
            if let Some(time_left) = time_left {
                let queries = self.api.agent.config.load().queries;
                shorten_wait(&mut request, queries.default_wait, time_left);
            }
            let leaving = || Status::failed_precondition("this server is leaving");
            if self.api.agent.leaving.is_cancelled() {
                return Err(leaving());
            }
            if self.api.agent.server().is_some_and(|server| server.is_stalled_by_full_disk()) {
                return Err(Status::failed_precondition("the disk of this server is full"));
            }
            let _in_flight = self.api.agent.calls.token();
            let is_read = request.method() == Method::GET;
            let response = tokio::select! {
                biased;
                () = self.api.agent.leaving.cancelled(), if is_read => return Err(leaving()),
                response = self.api.handle(request) => response,
            };
            // Add a `Date` header, so that the HTTP client that sent the request can measure clock skew
            // against this server.
            let date = jiff::Timestamp::now().strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
            let response = buffer_body(response).await?.with_header("date", &date);
            // This server knows no leader. Return a status that makes the forwarding agent retry the
            // read on another server.
            if is_read && response.status.is_server_error() && response.body == NO_LEADER.as_bytes()
            {
                return Err(Status::failed_precondition(NO_LEADER));
            }
            if response.status.is_server_error() {
                metrics::RPC_REQUEST_ERROR.increment();
            }
            let headers = response.headers.entries().map(|(name, value)| v1::Header {
                name: name.to_string(),
                value: Bytes::copy_from_slice(value.as_bytes()),
            });
            Ok(Response::new(v1::HttpResponse {
                status: response.status.as_u16().into(),
                headers: headers.collect(),
                body: response.body,
            }))
        })
    }

    fn handle_watch(
        &self,
        request: Request<v1::WatchRequest>,
    ) -> ResponseFuture<'_, ResponseStream<v1::WatchResponse>> {
        Box::pin(async move {
            use v1::watch_request::View as Requested;
            check_request_limits(&self.api.agent, true)?;
            let request = request.into_inner();
            let token_hash = secret_hash(&request.secret_hash)?;
            self.api.agent.acl.load_global_token(&token_hash).await;
            let view = match request.view {
                Some(Requested::Node(node)) => View::node(&node.into()),
                Some(Requested::Service(service)) => View::service(&service.into()),
                Some(Requested::Connect(service)) => View::connect(&service.into()),
                None => return Err(Status::invalid_argument("a view is required")),
            };
            let server = self.api.agent.server().ok_or_else(|| Status::unavailable("no server"))?;
            let (agent, subscriber) = (&self.api.agent, Subscriber::Token(token_hash));
            let is_incremental = request.follows_changes;
            let updates =
                view_stream::open(agent, server.clone(), view, subscriber, is_incremental);
            Ok(Response::new(updates))
        })
    }

    fn handle_dns(&self, request: Request<v1::DnsRequest>) -> ResponseFuture<'_, v1::DnsResponse> {
        Box::pin(async move {
            metrics::RPC_REQUEST.increment();
            check_request_limits(&self.api.agent, true)?;
            let request = request.into_inner();
            let token_hash = dns_token_hash(&self.api.agent.acl, &request).await?;
            let (packet, wan) = (request.message, request.wan);
            let origin = Origin { agent: request.node, client: request.client.parse().ok() };
            let transport = match origin.client {
                _ if request.tcp => Transport::Tcp,
                // Apply the UDP response size limit for untrusted clients only if the forwarding agent
                // sent its DNS domain. Older agents do not send the domain. If a response exceeded the
                // limit, such an agent would drop all of its records.
                Some(client) if !request.domain.is_empty() => Transport::datagrams(client),
                _ => Transport::Udp,
            };
            let (domain, settings) = (request.domain, request.settings);
            let token = Some(Secret::new(request.token)).filter(|token| !token.is_empty());
            let query = lictor_dns::ForwardedQuery {
                packet,
                transport,
                wan,
                domain,
                settings,
                token_hash,
                token,
                origin,
            };
            let zone = self.api.agent.dns.load_full();
            let answer =
                Box::pin(lictor_dns::answer_forwarded(query, &zone, &self.api.agent.executor()))
                    .await;
            let message = answer.ok_or_else(|| Status::invalid_argument("invalid DNS query"))?;
            Ok(Response::new(v1::DnsResponse { message: message.into() }))
        })
    }

    fn require_own_datacenter<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let datacenter = &self.api.agent.config.load().datacenter;
        match &Caller::of(request)?.role {
            Role::Server { datacenter: of } if of != datacenter => Err(Status::permission_denied(
                "tokens are resolved only for agents in this datacenter",
            )),
            _ => Ok(()),
        }
    }

    fn handle_resolve_token(
        &self,
        request: Request<v1::ResolveTokenRequest>,
    ) -> ResponseFuture<'_, v1::ResolveTokenResponse> {
        Box::pin(async move {
            metrics::RPC_REQUEST.increment();
            self.require_own_datacenter(&request)?;
            let hash = secret_hash(&request.into_inner().secret_hash)?;
            let server = self.api.agent.server().ok_or_else(|| Status::unavailable("no server"))?;
            // Confirm that this server's state is current. Otherwise a server that is cut off from the
            // leader would accept a deleted token forever.
            let fresh = server.barrier(Consistency::Default).await;
            fresh.map_err(|error| Status::failed_precondition(error.to_string()))?;
            self.api.agent.acl.load_global_token(&hash).await;
            // Read the cache first, because a token leaves it when it arrives in the state.
            let global = self.api.agent.acl.encoded_global_token(&hash);
            let state = server.store().snapshot();
            let snapshot =
                acl::stored(&state, &hash).map(|token| state.of_token(&token).to_snapshot());
            let snapshot =
                snapshot.transpose().map_err(|error| Status::internal(error.to_string()))?;
            Ok(Response::new(v1::ResolveTokenResponse {
                state: snapshot.map(Into::into).or(global),
                client_rules: [Rule::AliasChecks, Rule::EnvoyBootstrap, Rule::EnvoyToken]
                    .into_iter()
                    .filter(|it| state.cluster.security.profile_has(*it))
                    .map(|it| it.name().to_owned())
                    .collect(),
            }))
        })
    }
}

impl forward_server::Forward for Forward {
    fn http<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::HttpRequest>,
    ) -> ResponseFuture<'b, v1::HttpResponse> {
        self.handle_http(request)
    }

    type WatchStream = ResponseStream<v1::WatchResponse>;

    fn watch<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::WatchRequest>,
    ) -> ResponseFuture<'b, Self::WatchStream> {
        self.handle_watch(request)
    }

    fn dns<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::DnsRequest>,
    ) -> ResponseFuture<'b, v1::DnsResponse> {
        self.handle_dns(request)
    }

    fn resolve_token<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::ResolveTokenRequest>,
    ) -> ResponseFuture<'b, v1::ResolveTokenResponse> {
        self.handle_resolve_token(request)
    }

    fn await_acl_change<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::AclChangeRequest>,
    ) -> ResponseFuture<'b, v1::AclChangeResponse> {
        Box::pin(async move {
            self.require_own_datacenter(&request)?;
            acl_changes::wait(&self.api.agent, request.into_inner()).await.map(Response::new)
        })
    }
}

/// Reads a streamed body into memory, because a forwarded response is a single gRPC message.
async fn buffer_body(mut response: lictor_http::Response) -> Result<lictor_http::Response, Status> {
    let Some(mut parts) = response.parts.take() else { return Ok(response) };
    let mut body = BytesMut::new();
    let failed = |error: io::Error| Status::internal(chain(&error));
    while let Some(part) = parts.next().await.map_err(failed)? {
        if body.len() + part.len() > MAX_REQUEST_BYTES {
            return Err(Status::out_of_range("the response body is too large to forward"));
        }
        body.extend_from_slice(&part);
    }
    response.body = body.freeze();
    Ok(response)
}

/// Returns the token that filters the answer to a forwarded DNS query. `None` selects this server's
/// DNS token, for a query from a datacenter whose token is unknown here.
async fn dns_token_hash(acl: &Acl, request: &v1::DnsRequest) -> Result<Option<SecretHash>, Status> {
    let (hash, is_required) = match &request.secret_hash {
        Some(hash) => (secret_hash(hash)?, true),
        None if request.preferred_secret_hash.is_empty() => return Ok(None),
        None => (secret_hash(&request.preferred_secret_hash)?, false),
    };
    acl.load_global_token(&hash).await;
    let is_unknown =
        || matches!(acl.by_hash(&hash), Err(AclError::NotFound | AclError::NotBootstrapped));
    Ok((is_required || !is_unknown()).then_some(hash))
}

/// Parses the SHA-256 hash of a token secret. Empty bytes mean the anonymous token.
pub(super) fn secret_hash(bytes: &[u8]) -> Result<SecretHash, Status> {
    match bytes {
        [] => Ok(acl::ANONYMOUS),
        bytes => bytes.try_into().map_err(|_| Status::invalid_argument("hash must be 32 bytes")),
    }
}

fn to_request(
    message: v1::HttpRequest,
    caller: &Caller,
    datacenter: &str,
) -> Result<lictor_http::Request, Status> {
    let invalid = |part: &str| Status::invalid_argument(format!("forwarded request: {part}"));
    let mut builder = http::Request::builder()
        .method(Method::from_bytes(message.method.as_bytes()).map_err(|_| invalid("method"))?)
        .uri(message.uri.parse::<Uri>().map_err(|_| invalid("uri"))?);
    for header in message.headers {
        let name = HeaderName::from_bytes(header.name.as_bytes());
        let value = HeaderValue::from_maybe_shared(header.value);
        builder = builder
            .header(name.map_err(|_| invalid("header"))?, value.map_err(|_| invalid("header"))?);
    }
    let (head, ()) = builder.body(()).map_err(|_| invalid("head"))?.into_parts();
    let is_authorized =
        head.headers.contains_key(lictor_http::TO_LEADER) && caller.role.is_server_of(datacenter);
    let peer = lictor_http::Peer::Forwarded { address: caller.address, is_authorized };
    let request = lictor_http::Request::new(head, message.body, peer);
    let mut request = request.map_err(|_| invalid("encoding"))?;
    if caller.is_plaintext {
        request.mark_plaintext();
    }
    // Record the originating node and client address only if the request comes from this
    // datacenter. Both are looked up in the local catalog, which does not contain the nodes of
    // other datacenters.
    if message.datacenter == datacenter {
        let client = message.client.parse().ok();
        request.set_origin(Origin { agent: message.node, client });
    }
    Ok(request)
}

/// Makes a blocking query return before its connection ends with a certificate. The HTTP client
/// repeats the query as after any timeout, and so reaches the connection's replacement.
fn shorten_wait(request: &mut lictor_http::Request, default: Duration, time_left: Duration) {
    if !request.has("index") {
        return;
    }
    let wait = match request.param("wait").filter(|text| !text.is_empty()) {
        None => default,
        Some(text) => match text.parse::<GoDuration>() {
            Ok(wait) if wait.is_zero() => default,
            Ok(wait) => wait.0,
            // The endpoint reports the invalid value.
            Err(_) => return,
        },
    };
    // The other half is for the jitter and the response. A wait of 0 would select the default.
    let limit = (time_left / 2).max(Duration::from_millis(100));
    if wait > limit {
        request.set_param("wait", &format!("{}ms", limit.as_millis()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_query_returns_before_its_connection_ends() {
        let address = ([127, 0, 0, 1], 1).into();
        let caller = Caller { address, role: Role::Client, is_plaintext: false };
        for (query, seconds_left, expected) in [
            ("index=1", 8, Some("4000ms")),
            ("index=1&wait=0s", 8, Some("4000ms")),
            ("index=1&wait=1m", 8, Some("4000ms")),
            ("index=1&wait=1m", 0, Some("100ms")),
            ("index=1&wait=3s", 8, Some("3s")),
            ("index=1&wait=soon", 8, Some("soon")),
            ("index=1", 3600, None),
            ("stale", 8, None),
        ] {
            let (method, uri) = ("GET".to_owned(), format!("/v1/kv/a?{query}"));
            let message = v1::HttpRequest { method, uri, ..v1::HttpRequest::default() };
            let mut request = to_request(message, &caller, "dc1").unwrap();
            shorten_wait(&mut request, Duration::from_secs(300), Duration::from_secs(seconds_left));
            assert_eq!(request.param("wait"), expected, "{query}");
        }
    }
}
