//! Handles queries that need a server: queries for other datacenters, prepared queries, and queries
//! that a client agent cannot answer from its cache.
//!
//! A client agent answers node and service queries from views. A view is a cached copy of the
//! catalog data for one node or service, which the servers keep up to date. The first query for a
//! name subscribes to its view. Rare queries are forwarded to a server unchanged: SOA, NS, PTR,
//! ingress gateways, prepared queries, peers, unknown nodes, and CNAMEs that point into the served
//! domain.
//!
//! The view of a service in a qualified namespace includes that namespace's claim. A query for any
//! other namespace except `default` is forwarded too, because it depends on other claims.

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use hickory_proto::{
    op::Message,
    rr::{DNSClass, RecordType},
};
use lictor_api::{Secret, namespace, server::v1};
use lictor_cluster::{
    acl,
    forward::{ForwardError, Forwarder},
    message::Origin,
    prepared_query::Executor,
    views::Views,
};
use lictor_core::state::{State, WatchSet, acl::SecretHash, view::View};
use rand::{SeedableRng, rngs::SmallRng};

use super::{
    Zone,
    answer::ResponseSections,
    clock::unix_seconds,
    fast_path,
    general::{self, Environment, NextStep},
    name::{Scope, Subject},
    prepared_query::PreparedQueryExecution,
    query::{self, DecodedPacket, Query},
    recursor, settings,
    truncate::{self, Transport},
};

/// The handle through which the DNS server forwards queries to lictor servers. Its type depends on
/// whether this agent is a server or a client.
#[derive(Clone)]
pub enum Remote {
    /// This agent is a server and forwards only to other datacenters.
    Server(Executor),
    /// This agent is a client.
    Client(Arc<Views>),
}

/// A query that cannot be answered immediately.
pub(super) enum DeferredQuery {
    /// A query that has been processed locally, with the remaining step, such as forwarding it to a
    /// recursor.
    Outcome(Box<Message>, NextStep),
    /// A query that a client agent can answer only after it fetches catalog data from a server.
    OpenView {
        views: Arc<Views>,
        /// The query as it was received.
        packet: Bytes,
        request: Box<Message>,
        upstream_kind: UpstreamKind,
    },
}

/// The kind of destination that a forwarded query waits for. Each kind has its own concurrency
/// limit, so that an unresponsive destination does not block queries to the other kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UpstreamKind {
    Recursors,
    OtherDatacenter,
    /// A server in this datacenter, for catalog data or a prepared query.
    Server,
}

impl DeferredQuery {
    /// Returns whether this query waits for a recursor, a server or another datacenter.
    pub(super) fn upstream_kind(&self) -> UpstreamKind {
        match self {
            Self::Outcome(_, NextStep::OtherDatacenter { .. }) => UpstreamKind::OtherDatacenter,
            Self::Outcome(_, NextStep::PreparedQuery(_) | NextStep::Server) => UpstreamKind::Server,
            Self::Outcome(..) => UpstreamKind::Recursors,
            Self::OpenView { upstream_kind, .. } => *upstream_kind,
        }
    }

    /// Completes the query and returns the encoded response for `client`, if any.
    pub(super) async fn run(
        self,
        client: Option<IpAddr>,
        transport: Transport,
        zone: &Zone,
        remote: Option<&Remote>,
    ) -> Option<Vec<u8>> {
        match self {
            Self::Outcome(request, outcome) => {
                complete_query_remotely(&request, outcome, client, transport, zone, remote).await
            }
            Self::OpenView { views, packet, request, .. } => {
                answer_uncached_query(views, packet, request, client, transport, zone).await
            }
        }
    }

    /// Rejects the query with an encoded SERVFAIL response. Used when too many queries are already
    /// waiting.
    pub(super) fn reject_with_servfail(self, zone: &Zone) -> Option<Vec<u8>> {
        let (Self::Outcome(request, _) | Self::OpenView { request, .. }) = self;
        servfail_response(&request, zone)
    }
}

/// Where a client agent gets the answer to a query: from cached catalog data, from the name alone,
/// or from a server.
pub(super) enum AnswerSource {
    View(View),
    /// The view of `<service>.<namespace>`, if that namespace is qualified. Otherwise a server
    /// answers the query.
    QualifiedView(View),
    /// The query does not need the catalog.
    Nothing,
    /// A server answers the query.
    Server,
    /// A server executes a prepared query, and may present this agent's token to other datacenters.
    PreparedQuery,
    /// A server forwards the query to another datacenter.
    OtherDatacenter,
    /// A reverse (PTR) lookup, which a server answers. If the catalog does not have the address,
    /// the recursors are tried.
    Reverse,
}

impl AnswerSource {
    /// Decides where a client agent gets the answer to a query. `scope` is the parsed form of the
    /// queried name.
    pub(super) fn for_query(query: &Query<'_>, scope: &Scope<'_>, zone: &Zone) -> Self {
        if !matches!(query.class(), DNSClass::IN | DNSClass::ANY) {
            return Self::Nothing;
        }
        let question = match scope {
            Scope::Outside | Scope::ReversePrefix => return Self::Nothing,
            Scope::Reverse(_) => return Self::Reverse,
            Scope::Inside(question) => question,
        };
        let about_domain = matches!(query.qtype(), RecordType::SOA | RecordType::NS);
        if about_domain && question.subject == Subject::Domain {
            return Self::Server;
        }
        if question.other_datacenter(zone).is_some() {
            return Self::OtherDatacenter;
        }
        if question.peer.is_some() {
            return Self::Server;
        }
        let namespace = question.namespace.unwrap_or(namespace::DEFAULT);
        let service = namespace::qualify(question.service(), namespace);
        match view_for(&question.subject, &service) {
            Some(view) if namespace.eq_ignore_ascii_case(namespace::DEFAULT) => Self::View(view),
            Some(view) => Self::QualifiedView(view),
            None if question.subject.is_independent_of_catalog() => Self::Nothing,
            None if matches!(question.subject, Subject::PreparedQuery(_)) => Self::PreparedQuery,
            None => Self::Server,
        }
    }

    /// Returns the kind of destination that the query waits for if it cannot be answered locally: a
    /// recursor, a server or another datacenter.
    pub(super) fn upstream_kind(&self) -> UpstreamKind {
        match self {
            Self::OtherDatacenter => UpstreamKind::OtherDatacenter,
            // Most reverse lookups end up at the recursors, because their addresses are not in the
            // catalog.
            Self::Reverse => UpstreamKind::Recursors,
            Self::View(_)
            | Self::QualifiedView(_)
            | Self::Nothing
            | Self::Server
            | Self::PreparedQuery => UpstreamKind::Server,
        }
    }

    /// Returns the catalog data to answer from, or `None` if the data is not cached yet or a server
    /// must answer.
    pub(super) fn catalog_data(&self, views: &Views) -> Option<Arc<State>> {
        match self {
            Self::View(view) | Self::QualifiedView(view) => {
                let state = views.get(&(view.clone(), views.dns_token_hash()));
                state.filter(|state| self.can_answer_from(view, state))
            }
            Self::Nothing => Some(Arc::default()),
            Self::Server | Self::PreparedQuery | Self::OtherDatacenter | Self::Reverse => None,
        }
    }

    /// Returns the catalog data to answer from, subscribing to it and waiting if it is not cached
    /// yet. Returns `None` if a server must answer.
    async fn wait_for_catalog_data(&self, views: &Arc<Views>) -> Option<Arc<State>> {
        match self {
            Self::View(view) | Self::QualifiedView(view) => {
                let state = views.wait(&(view.clone(), views.dns_token_hash())).await;
                state.filter(|state| self.can_answer_from(view, state))
            }
            other => other.catalog_data(views),
        }
    }

    fn can_answer_from(&self, view: &View, state: &State) -> bool {
        match self {
            Self::QualifiedView(_) => {
                view.namespace().is_some_and(|namespace| state.claims.is_qualified(namespace))
            }
            _ => is_cached_data_sufficient(view, state),
        }
    }
}

/// Returns the view that holds the records of `subject`, if there is one. `service` is the catalog
/// name of the subject's service.
fn view_for(subject: &Subject<'_>, service: &str) -> Option<View> {
    match subject {
        Subject::Node(name) => Some(View::node(&name.as_ref().into())),
        Subject::Service { .. } | Subject::Port { .. } => Some(View::service(&service.into())),
        Subject::Connect(_) | Subject::Virtual(_) => Some(View::connect(&service.into())),
        Subject::Ingress(_)
        | Subject::PreparedQuery(_)
        | Subject::Address(_)
        | Subject::Domain
        | Subject::Branch
        | Subject::Malformed => None,
    }
}

/// Returns the queried part of the catalog with WAN addresses, or `None` if no view can answer the
/// query.
fn wan_view(state: &State, scope: &Scope<'_>, zone: &Zone) -> Option<State> {
    let Scope::Inside(question) = scope else { return None };
    if question.other_datacenter(zone).is_some() || question.peer.is_some() {
        return None;
    }
    let view = view_for(&question.subject, &question.catalog_name(&state.claims)?)?;
    let mut seen = state.view(&view, &mut WatchSet::default());
    // The lookup resolves the namespace again, and must get the same catalog name.
    seen.claims = state.claims.clone();
    is_cached_data_sufficient(&view, &seen).then(|| seen.translate_to_wan_addresses())
}

/// Returns whether a client agent's cached catalog data is enough to answer a query.
///
/// The cache is not enough if the queried node does not exist. The name may be a suffix of another
/// node's name, like `example` in `web.example`, and only a server can check that.
fn is_cached_data_sufficient(view: &View, state: &State) -> bool {
    !matches!(view, View::Node(_)) || state.catalog.nodes().next().is_some()
}

impl Remote {
    fn forwarder(&self) -> &Forwarder {
        match self {
            Self::Server(executor) => &executor.forwarder,
            Self::Client(views) => views.forwarder(),
        }
    }

    /// Returns the hash of this agent's DNS token.
    fn token_hash(&self) -> SecretHash {
        match self {
            Self::Server(executor) => executor.acl.dns_token_hash(),
            Self::Client(views) => views.dns_token_hash(),
        }
    }
}

/// Answers a query whose catalog data is not cached, either by subscribing to the data or by
/// forwarding the query to a server.
async fn answer_uncached_query(
    views: Arc<Views>,
    packet: Bytes,
    request: Box<Message>,
    client: Option<IpAddr>,
    transport: Transport,
    zone: &Zone,
) -> Option<Vec<u8>> {
    let query = Query::Message(request);
    let scope = query.scope(zone);
    let source = AnswerSource::for_query(&query, &scope, zone);
    let Some(state) = source.wait_for_catalog_data(&views).await else {
        let request = query.into_message();
        return forward_to_server(&views, packet, &request, &source, client, transport, zone).await;
    };
    let mut out = Vec::new();
    let outcome = {
        let mut rng = SmallRng::from_rng(&mut rand::rng());
        // No ACL filter is needed, because the server filtered this data before sending it.
        let (now, viewer) = (unix_seconds(), None);
        let environment = Environment { state: &state, zone, transport, now, viewer };
        fast_path::answer(&query, &scope, &environment, &mut rng, &mut out)
    };
    match outcome {
        Ok(NextStep::Send) | Err(_) => Some(out),
        Ok(outcome) => {
            let (request, remote) = (query.into_message(), Remote::Client(views));
            complete_query_remotely(&request, outcome, client, transport, zone, Some(&remote)).await
        }
    }
}

/// Forwards a query to a server in this datacenter and returns the response. A reverse lookup falls
/// back to the recursors if the address is not in the catalog or no server responds.
async fn forward_to_server(
    views: &Views,
    packet: Bytes,
    request: &Message,
    source: &AnswerSource,
    client: Option<IpAddr>,
    transport: Transport,
    zone: &Zone,
) -> Option<Vec<u8>> {
    let token_hash = views.dns_token_hash();
    let token = views.dns_token().filter(|_| matches!(source, AnswerSource::PreparedQuery));
    let question = v1::DnsRequest {
        wan: zone.wan && matches!(source, AnswerSource::OtherDatacenter),
        token: token.map_or_else(String::new, |token| token.expose().to_owned()),
        secret_hash: Some(Bytes::copy_from_slice(&token_hash)),
        ..build_forward_request(packet, request, client, transport, zone)
    };
    let answer = views.forwarder().dns(views.datacenter(), question).await;
    if let Err(error) = &answer {
        tracing::debug!(%error, "failed to forward dns query to a server");
    }
    let is_found = answer.as_ref().is_ok_and(|answer| !is_nxdomain(answer));
    if !is_found && matches!(source, AnswerSource::Reverse) && zone.has_recursors() {
        return recursor::resolve(request, NextStep::Forward, transport, zone).await;
    }
    answer.map_or_else(|_| servfail_response(request, zone), |answer| Some(answer.into()))
}

/// Builds the RPC request that forwards a packet to another agent.
fn build_forward_request(
    packet: Bytes,
    request: &Message,
    client: Option<IpAddr>,
    transport: Transport,
    zone: &Zone,
) -> v1::DnsRequest {
    let asked = request.queries.first().and_then(|query| zone.matching_domain(query.name()));
    v1::DnsRequest {
        message: packet,
        tcp: transport == Transport::Tcp,
        client: client.map_or_else(String::new, |address| address.to_string()),
        domain: asked.unwrap_or(&zone.domain).to_ascii(),
        settings: Some(settings::to_wire(&zone.settings)),
        ..v1::DnsRequest::default()
    }
}

/// Encodes the token of a query for another datacenter. That datacenter uses its own DNS token if
/// the sender has none, or has one that is unknown there.
fn preferred_token(hash: &SecretHash) -> Bytes {
    if *hash == acl::ANONYMOUS { Bytes::new() } else { Bytes::copy_from_slice(hash) }
}

/// Returns whether a response has the NXDOMAIN code (RFC 1035 section 4.1.1).
fn is_nxdomain(answer: &[u8]) -> bool {
    const NXDOMAIN: u8 = 3;
    answer.get(3).is_some_and(|flags| flags & 0x0f == NXDOMAIN)
}

/// Completes a query that could not be answered locally, and returns the encoded response, if any.
///
/// Depending on `outcome`, this executes a prepared query, or forwards the query to another
/// datacenter, a server or the recursors.
async fn complete_query_remotely(
    request: &Message,
    outcome: NextStep,
    client: Option<IpAddr>,
    transport: Transport,
    zone: &Zone,
    remote: Option<&Remote>,
) -> Option<Vec<u8>> {
    let (datacenter, otherwise) = match outcome {
        NextStep::OtherDatacenter { datacenter, otherwise } => (datacenter, otherwise),
        NextStep::PreparedQuery(name) => {
            let Some(Remote::Server(executor)) = remote else {
                return servfail_response(request, zone);
            };
            let agent = executor.forwarder.node_name();
            let token_hash = executor.acl.dns_token_hash();
            let origin = Origin { agent: agent.to_owned(), client };
            let execution = PreparedQueryExecution {
                name: &name,
                origin: &origin,
                token_hash,
                token: None,
                wan: false,
            };
            return Box::pin(execution.answer(request, executor, transport, zone)).await;
        }
        NextStep::Server => {
            let Some(Remote::Client(views)) = remote else {
                return servfail_response(request, zone);
            };
            let (packet, source) = (request.to_vec().ok()?.into(), AnswerSource::Server);
            let asked = forward_to_server(views, packet, request, &source, client, transport, zone);
            return Box::pin(asked).await;
        }
        outcome => return recursor::resolve(request, outcome, transport, zone).await,
    };
    let Some(remote) = remote else {
        return unknown_datacenter_response(request, *otherwise, transport, zone);
    };
    let token_hash = remote.token_hash();
    let question =
        build_forward_request(request.to_vec().ok()?.into(), request, client, transport, zone);
    let question = match remote {
        Remote::Server(_) => {
            v1::DnsRequest { preferred_secret_hash: preferred_token(&token_hash), ..question }
        }
        Remote::Client(_) => {
            v1::DnsRequest { secret_hash: Some(Bytes::copy_from_slice(&token_hash)), ..question }
        }
    };
    let question = v1::DnsRequest { wan: zone.wan, ..question };
    let answer = remote.forwarder().dns(&datacenter, question).await;
    remote_datacenter_response(answer, request, *otherwise, transport, zone)
}

/// A query that another agent forwards to this server.
#[derive(Debug, Clone)]
pub struct ForwardedQuery {
    pub packet: Bytes,
    /// The transport between the DNS client and the sending agent.
    pub transport: Transport,
    /// Whether to return WAN addresses.
    pub wan: bool,
    /// The DNS domain of the agent that forwarded the query. If empty, this agent's domain is used.
    pub domain: String,
    /// The DNS settings of the agent that forwarded the query. If `None`, this agent's settings are
    /// used.
    pub settings: Option<v1::DnsSettings>,
    /// Hash of the token that filters the results. `None` selects this agent's DNS token.
    pub token_hash: Option<SecretHash>,
    /// The token's secret, needed when a prepared query fails over to other datacenters.
    pub token: Option<Secret>,
    /// The name of the agent that forwarded the query, and the address of the DNS client that sent
    /// it.
    pub origin: Origin,
}

/// Answers a query forwarded by another agent, possibly for another datacenter. Returns `None` if
/// the packet is not a query. The sending agent handles recursion itself.
pub async fn answer_forwarded(
    query: ForwardedQuery,
    zone: &Zone,
    executor: &Executor,
) -> Option<Vec<u8>> {
    let ForwardedQuery { packet, transport, wan, domain, settings, token_hash, token, origin } =
        query;
    let Executor { store, acl, forwarder, .. } = executor;
    let token_hash = token_hash.unwrap_or_else(|| acl.dns_token_hash());
    let zone = &zone.for_forwarded_query(&domain, settings);
    let mut out = Vec::new();
    let query = match query::decode(&packet) {
        DecodedPacket::Query(query) => query,
        DecodedPacket::Ignored => return None,
        DecodedPacket::Refused(request, code) => {
            truncate::encode_error(&request, code, &mut out).ok()?;
            return Some(out);
        }
    };
    let outcome = {
        let scope = query.scope(zone);
        let mut state = store.snapshot();
        if wan && let Some(translated) = wan_view(&state, &scope, zone) {
            state = Arc::new(translated);
        }
        let mut rng = SmallRng::from_rng(&mut rand::rng());
        let (now, viewer) = (unix_seconds(), acl.viewer(&token_hash));
        let viewer = viewer.as_ref();
        let environment = Environment { state: &state, zone, transport, now, viewer };
        fast_path::answer(&query, &scope, &environment, &mut rng, &mut out)
    };
    match outcome {
        Ok(NextStep::Send) | Err(_) => Some(out),
        Ok(NextStep::OtherDatacenter { datacenter, otherwise }) => {
            let request = query.into_message();
            let question = build_forward_request(packet, &request, origin.client, transport, zone);
            let preferred_secret_hash = preferred_token(&token_hash);
            let question = v1::DnsRequest { wan, preferred_secret_hash, ..question };
            let answer = forwarder.dns(&datacenter, question).await;
            remote_datacenter_response(answer, &request, *otherwise, transport, zone)
        }
        Ok(NextStep::PreparedQuery(name)) => {
            let request = query.into_message();
            let execution =
                PreparedQueryExecution { name: &name, origin: &origin, token_hash, token, wan };
            Box::pin(execution.answer(&request, executor, transport, zone)).await
        }
        Ok(NextStep::Forward | NextStep::Resolve(_) | NextStep::Server) => None,
    }
}

/// Converts the result of forwarding a query to another datacenter into a DNS response. If that
/// datacenter is unknown, encodes the fallback answer `otherwise`. Any other error becomes
/// SERVFAIL.
fn remote_datacenter_response(
    answer: Result<Bytes, ForwardError>,
    request: &Message,
    otherwise: ResponseSections,
    transport: Transport,
    zone: &Zone,
) -> Option<Vec<u8>> {
    match answer {
        Ok(answer) => Some(answer.into()),
        Err(ForwardError::NoPath(_)) => {
            unknown_datacenter_response(request, otherwise, transport, zone)
        }
        Err(error) => {
            tracing::debug!(%error, "failed to forward dns query to another datacenter");
            servfail_response(request, zone)
        }
    }
}

/// Encodes the negative response for an unknown datacenter.
fn unknown_datacenter_response(
    request: &Message,
    answer: ResponseSections,
    transport: Transport,
    zone: &Zone,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    general::encode_with_resolved_aliases(request, answer, Vec::new(), transport, zone, &mut out)
        .ok()
        .map(|()| out)
}

fn servfail_response(request: &Message, zone: &Zone) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    general::encode_servfail(request, zone, &mut out).ok().map(|()| out)
}
