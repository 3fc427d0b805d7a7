//! Client and server side of `lictor.server.v1.AutoEncrypt`, which issues certificates to client
//! agents.
//!
//! With ACLs enabled, the request needs a token with `node:write` on the requested node. A new agent
//! gets that token from `Join`.
//!
//! INVARIANT: an agent without a certificate may call only the methods in [`ANONYMOUS_PATHS`].
//! `lictor_transport::listener` rejects all others. The issued certificate identifies a client
//! agent, never a server. The roots and the signing key are replicated, so every server signs
//! locally.

mod join;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use lictor_api::{
    Secret,
    error::{REJOIN_ADVICE, UNKNOWN_AGENT_TOKEN},
    mesh::ACL_TOKEN,
    names::prefix,
    query::Consistency,
    server::{
        PROTOCOL_VERSION,
        v1::{self, auto_encrypt_client::AutoEncryptClient, auto_encrypt_server},
    },
    types::{acl::ANONYMOUS_SECRET, security::Rule},
};
use lictor_cluster::acl::{Acl, AclError};
use lictor_core::acl::{self, Access};
use lictor_node::{Agent, violations};
use lictor_server::ca::CaError;
use lictor_transport::{
    connections::{ConnectError, Connections},
    listener::Caller,
    servers::Servers,
    tls::auto_encrypt::{Issuer, SignRequest, SignedCertificate},
};
use rustls::AlertDescription;
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use super::{MAX_CONFIGURATION_BYTES, ResponseFuture, check_request_limits};

/// The methods that an agent may call without a certificate.
pub const ANONYMOUS_PATHS: &[&str] =
    &["/lictor.server.v1.AutoEncrypt/Sign", "/lictor.server.v1.AutoEncrypt/Join"];
/// Timeout of a `Sign` call. It must exceed the seven seconds that a new server may wait for its CA
/// to be initialized.
const SIGN_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to wait for gossip to discover a server.
const SERVERS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of DNS names and IP addresses in one request. Real agents need far fewer.
const MAX_NAMES: usize = 64;
const MAX_DNS_NAME_BYTES: usize = 253;

pub(super) struct AutoEncrypt {
    agent: Arc<Agent>,
}

impl AutoEncrypt {
    pub(super) fn new(agent: Arc<Agent>) -> Self {
        Self { agent }
    }

    fn handle_sign(
        &self,
        request: Request<v1::SignRequest>,
    ) -> ResponseFuture<'_, v1::SignResponse> {
        Box::pin(async move {
            check_request_limits(&self.agent, false)?;
            let config = self.agent.config.load_full();
            let enabled = self.agent.authority().filter(|_| config.auto_encrypt.allow_tls);
            let Some(authority) = enabled else {
                return Err(Status::failed_precondition(
                    "this server does not issue certificates: auto_encrypt.allow_tls is off",
                ));
            };
            let address = Caller::of(&request)?.address.ip();
            let presented = request.metadata().get(ACL_TOKEN).and_then(|token| token.to_str().ok());
            let presented = presented.map(|token| Secret::new(token.to_owned()));
            let mut request = parse_request(request.into_inner())?;
            let caller = authorize(&self.agent, presented.as_ref(), &request.node).await?;
            retain_own_names(&mut request, address, &config.tls.auto_names);
            add_loopback_names(&mut request);
            if request.datacenter != config.datacenter {
                return Err(Status::invalid_argument(format!(
                    "this server is in datacenter {:?}, not {:?}",
                    config.datacenter, request.datacenter
                )));
            }
            // A starting server does not know the cluster's ACL mode yet, so wait for its state.
            authority.current_ca().await.map_err(|error| ca_error_status(&error))?;
            if self.agent.acl.denies_by_default() {
                retain_allowed_domains(&mut request, &config.auto_encrypt.dns_suffixes);
            }
            let max_lifetime = self.agent.extend_node_token(&caller, &request.node).await;
            let signed = authority.sign_agent(&request, max_lifetime).await;
            let signed = signed.map_err(|error| ca_error_status(&error))?;
            tracing::info!(node = request.node, "issued a certificate to a client agent");
            Ok(Response::new(v1::SignResponse {
                chain: signed.chain.into_iter().map(Into::into).collect(),
                not_after: signed.not_after,
            }))
        })
    }
}

impl auto_encrypt_server::AutoEncrypt for AutoEncrypt {
    fn sign<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::SignRequest>,
    ) -> ResponseFuture<'b, v1::SignResponse> {
        self.handle_sign(request)
    }

    fn join<'a: 'b, 'b>(
        &'a self,
        request: Request<v1::JoinRequest>,
    ) -> ResponseFuture<'b, v1::JoinResponse> {
        join::handle(&self.agent, request.into_inner())
    }
}

/// Checks that `token` has `node:write` on `node`. Always succeeds when ACLs are disabled.
async fn authorize(
    agent: &Agent,
    token: Option<&Secret>,
    node: &str,
) -> Result<acl::Caller, Status> {
    if !agent.acl.is_enabled() {
        return Ok(lictor_cluster::acl::local());
    }
    // Fall back to the anonymous token, because other agents must not get the permissions of this
    // server's default token.
    let token = token.map_or(ANONYMOUS_SECRET, Secret::expose);
    let mut caller = agent.acl.caller(Some(token)).await;
    if let (Err(_), Some(server)) = (&caller, agent.server()) {
        // This server may not have applied the join that created the token.
        let caught_up = server.barrier(Consistency::Default).await;
        caught_up.map_err(|error| Status::unavailable(error.to_string()))?;
        caller = agent.acl.caller(Some(token)).await;
    }
    let (_, caller) = caller.map_err(|error| match error {
        AclError::NoPrimary { .. } => Status::unavailable(error.to_string()),
        _ => Status::unauthenticated(error.to_string()),
    })?;
    agent.audit_caller(&caller);
    let access = Access::Node { name: &node.into(), write: true, synthetic: false };
    caller.authorize(&access).map_err(|error| Status::permission_denied(error.to_string()))?;
    Ok(caller)
}

/// Removes the DNS names outside `suffixes`. Refusing the request would keep the agent from starting.
/// A single label needs no suffix, because [`retain_own_names`] keeps only `localhost` and the
/// node's name.
fn retain_allowed_domains(request: &mut SignRequest, suffixes: &[String]) {
    let is_allowed = |name: &str| {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let mut prefixes = suffixes.iter().filter_map(|suffix| name.strip_suffix(suffix.as_str()));
        !name.contains('.') || prefixes.any(|prefix| prefix.ends_with('.'))
    };
    for name in request.dns_san.extract_if(.., |name| !is_allowed(name)) {
        let [node, name] = [&request.node, &name].map(|text| prefix(text, MAX_DNS_NAME_BYTES));
        let problem = format!("the certificate of the node {node:?} omits the name {name:?}");
        let violation = Rule::AutoEncryptNames.violation("", problem);
        violations::count(&violation);
        tracing::warn!("{violation}");
    }
}

/// Removes the subject alternative names that do not belong to the requesting node.
///
/// The request may keep the node's name, names that start with `<node>.`, `localhost`, loopback
/// addresses and the source address of the request.
///
/// Names in `server_names` are always removed. The issued certificate is valid for serving TLS, so
/// a node could otherwise impersonate the servers by choosing a matching node name.
fn retain_own_names(request: &mut SignRequest, address: IpAddr, server_names: &[String]) {
    let node = request.node.to_ascii_lowercase();
    let is_own = |name: &String| {
        let name = name.to_ascii_lowercase();
        let rest = name.strip_prefix(&node);
        name == "localhost" || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    let (before, node) = (request.dns_san.len() + request.ip_san.len(), &request.node);
    // Remove DNS names that look like IP addresses, such as `10.0.0.7`. rcgen would encode such a
    // name as an IP address, and the name would bypass the source address check below.
    request.dns_san.retain(|name| is_own(name) && name.parse::<IpAddr>().is_err());
    for reserved in server_names {
        let covers = |name: &str| match (reserved.strip_prefix("*."), name.split_once('.')) {
            (Some(domain), Some((_, parent))) => domain.eq_ignore_ascii_case(parent),
            _ => reserved.eq_ignore_ascii_case(name),
        };
        request.dns_san.retain(|name| name == "localhost" || !covers(name.trim_end_matches('.')));
        request.ip_san.retain(|ip| ip.is_loopback() || reserved.parse() != Ok(ip.to_canonical()));
    }
    request.ip_san.retain(|ip| ip.is_loopback() || ip.to_canonical() == address.to_canonical());
    if request.dns_san.len() + request.ip_san.len() < before {
        tracing::warn!(
            node,
            "auto_encrypt: omitted certificate names that do not belong to the node"
        );
    }
}

/// Adds the loopback names that local programs use to reach the agent's HTTPS port, as Consul does.
fn add_loopback_names(request: &mut SignRequest) {
    if !request.dns_san.iter().any(|name| name == "localhost") {
        request.dns_san.push("localhost".to_owned());
    }
    for ip in [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()] {
        if !request.ip_san.contains(&ip) {
            request.ip_san.push(ip);
        }
    }
}

fn parse_request(message: v1::SignRequest) -> Result<SignRequest, Status> {
    if message.dns_san.len() + message.ip_san.len() > MAX_NAMES {
        return Err(Status::invalid_argument(format!("more than {MAX_NAMES} names")));
    }
    let address = |text: &String| {
        let parsed = text.parse::<IpAddr>();
        parsed.map_err(|_| Status::invalid_argument(format!("{text:?} is not an IP address")))
    };
    Ok(SignRequest {
        csr: message.csr.to_vec(),
        datacenter: message.datacenter,
        node: message.node,
        dns_san: message.dns_san,
        ip_san: message.ip_san.iter().map(address).collect::<Result<_, _>>()?,
    })
}

fn ca_error_status(error: &CaError) -> Status {
    let text = error.to_string();
    match error {
        CaError::RateLimited => Status::resource_exhausted(text),
        CaError::Request(_) | CaError::AgentName(_) => Status::invalid_argument(text),
        CaError::NotInitialized
        | CaError::AwaitingPrimary(_)
        | CaError::NoIntermediate
        | CaError::Server(_) => Status::unavailable(text),
        _ => Status::internal(text),
    }
}

/// A failure to get a certificate from the servers. All variants are retried.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    #[error("no server of datacenter {0:?} is known yet")]
    NoServers(String),
    #[error("server {0} requires a client certificate: set auto_encrypt.allow_tls on the server")]
    CertificateRequired(SocketAddr),
    #[error("failed to connect to a server")]
    Connect(#[source] ConnectError),
    /// The server rejected the request, or the call failed.
    #[error("server {server} failed to sign the certificate: {reason}")]
    Refused { server: SocketAddr, reason: String },
    #[error("{UNKNOWN_AGENT_TOKEN}; {REJOIN_ADVICE} (server {server}: {reason})")]
    UnknownToken { server: SocketAddr, reason: String },
}

/// An [`Issuer`] that requests a client agent's certificate from each server in the gossip pool in
/// turn.
///
/// The issuer connects without a client certificate, because the agent's certificate may have
/// expired while the machine was suspended.
pub struct SigningServers {
    connections: Arc<Connections>,
    servers: Arc<Servers>,
    acl: Arc<Acl>,
}

impl SigningServers {
    /// Creates an issuer that presents this node's agent token to `servers`.
    pub fn new(connections: Arc<Connections>, servers: Arc<Servers>, acl: Arc<Acl>) -> Self {
        Self { connections, servers, acl }
    }

    async fn request_certificate(
        &self,
        server: SocketAddr,
        request: v1::SignRequest,
    ) -> Result<SignedCertificate, SignError> {
        let connected = self.connections.connect_anonymous(server, &request.datacenter).await;
        let connection = connected.map_err(|error| match &error {
            ConnectError::Refused { source, .. } if is_certificate_required(source) => {
                SignError::CertificateRequired(server)
            }
            _ => SignError::Connect(error),
        })?;
        let mut client = AutoEncryptClient::new(self.servers.within_cluster(connection))
            .max_decoding_message_size(MAX_CONFIGURATION_BYTES);
        let refused = |reason: String| SignError::Refused { server, reason };
        let mut request = Request::new(request);
        if let Some(token) = self.acl.tokens().node_token() {
            let token = token.expose().parse();
            let token = token.map_err(|_| refused("acl.tokens.agent is malformed".to_owned()))?;
            request.metadata_mut().insert(ACL_TOKEN, token);
        }
        match timeout(SIGN_TIMEOUT, client.sign(request)).await {
            Ok(Ok(response)) => {
                let response = response.into_inner();
                let chain = response.chain.iter().map(|certificate| certificate.to_vec()).collect();
                Ok(SignedCertificate { chain, not_after: response.not_after })
            }
            Ok(Err(status)) if status.code() == Code::Unauthenticated => {
                Err(SignError::UnknownToken { server, reason: status.message().to_owned() })
            }
            Ok(Err(status)) => Err(refused(status.message().to_owned())),
            Err(_) => Err(refused("request timed out".to_owned())),
        }
    }
}

impl Issuer for SigningServers {
    type Error = SignError;

    async fn sign(&self, request: SignRequest) -> Result<SignedCertificate, SignError> {
        let mut last = SignError::NoServers(request.datacenter.clone());
        let mut known = self.servers.changes();
        let discovered = known.wait_for(|servers| {
            servers.iter().any(|server| server.datacenter == request.datacenter)
        });
        if timeout(SERVERS_TIMEOUT, discovered).await.is_err() {
            return Err(last);
        }
        let message = v1::SignRequest {
            protocol_version: PROTOCOL_VERSION,
            csr: request.csr.into(),
            datacenter: request.datacenter,
            node: request.node,
            dns_san: request.dns_san,
            ip_san: request.ip_san.iter().map(ToString::to_string).collect(),
        };
        for server in self.servers.to_try(&message.datacenter) {
            match self.request_certificate(server.address, message.clone()).await {
                Ok(signed) => return Ok(signed),
                // An unreachable server must not hide a rejection.
                Err(_) if Self::is_token_unknown(&last) => {}
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn is_token_unknown(error: &SignError) -> bool {
        matches!(error, SignError::UnknownToken { .. })
    }
}

fn is_certificate_required(error: &io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::AlertReceived(AlertDescription::CertificateRequired)))
}

#[cfg(test)]
pub(super) mod tests;
