//! Executes prepared queries on servers, for the HTTP API and DNS (Consul "Prepared Query HTTP
//! API").
//!
//! [`resolve`] finds the query for a name, and [`matches_query`] selects its instances. Both are pure
//! functions and are also used for prepared query upstreams.
//!
//! An [`Executor`] fails over to other datacenters only if no local instance matches. It calls
//! their health endpoint with `?dc=`, as a client would, so the query need not exist there.
//!
//! INVARIANT: results are filtered by the query's token, or by the caller's token if the query has
//! none. Each datacenter's own servers enforce this.

mod compiled;
pub mod template;

use std::{net::IpAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use lictor_api::{
    GoDuration, NodeName, Secret,
    duration::InvalidDuration,
    types::{
        acl::HIDDEN_SECRET,
        health::CheckServiceNode,
        peering::is_peer_name,
        prepared_query::{PreparedQuery, QueryDns, QueryFailover, QueryTarget, ServiceQuery},
    },
};
use lictor_core::{
    acl::{Caller, ListedAs},
    state::{State, prepared_query::matches_query},
};
use lictor_membership::Pool;
use lictor_runtime::pool;
use lictor_store::Store;
use lictor_telemetry::metrics;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::seq::SliceRandom;
use serde::Serialize;
use tokio::time::timeout;

use crate::{
    acl::{self, Acl, AclError},
    forward::{ForwardError, Forwarder},
    message::{Peer, Request},
};
use template::TemplateError;

/// Timeout for querying one failover datacenter. The timeout is short enough that two datacenters
/// can be tried before a DNS query that a client agent forwarded times out.
const DATACENTER_TIMEOUT: Duration = Duration::from_millis(1400);

/// A failure to validate or execute a query. Messages match Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// No query has this ID or name.
    #[error("Query not found")]
    NotFound,
    /// A template was looked up by ID, so there is no name to interpolate.
    #[error("prepared query templates can only be resolved up by name, not by ID")]
    TemplateById,
    /// The token for the query cannot be resolved.
    #[error(transparent)]
    Acl(#[from] AclError),
    /// The request to create a query contains an ID, but only the servers assign IDs.
    #[error("ID must be empty when creating a new prepared query")]
    IdGiven,
    /// The query to update does not exist.
    #[error("Cannot modify non-existent prepared query: '{0}'")]
    Unknown(String),
    /// The prepared query has neither a name nor a session. An unnamed query needs a session,
    /// because the query would otherwise never be deleted.
    #[error("Invalid prepared query: Must be bound to a session")]
    NoSession,
    /// The client submitted the redacted placeholder as the token.
    #[error(
        "Invalid prepared query: Bad Token '{HIDDEN_SECRET}', it looks like a query definition \
         with a redacted token was submitted"
    )]
    HiddenToken,
    #[error("Invalid prepared query: Must provide a Service name to query")]
    NoService,
    #[error("Invalid prepared query: Bad NearestN '{0}', must be >= 0")]
    NearestN(i64),
    /// The query sets `Targets` together with `NearestN` or `Datacenters`. These failover settings
    /// are mutually exclusive.
    #[error("Invalid prepared query: Targets cannot be populated with NearestN or Datacenters")]
    Targets,
    #[error("Invalid prepared query: {0:?} is not a valid peer name")]
    Peer(String),
    #[error("Invalid prepared query: a failover target cannot have both Peer and Datacenter")]
    PeerWithDatacenter,
    #[error("a prepared query for a peer cannot be an upstream")]
    PeerUpstream,
    /// Sameness groups are a Consul Enterprise feature.
    #[error("Invalid prepared query: sameness groups are an enterprise-only feature")]
    SamenessGroup,
    #[error("Invalid prepared query: Bad DNS TTL '{0}': {1}")]
    Ttl(String, InvalidDuration),
    #[error("failed compiling template: {0}")]
    Template(#[from] TemplateError),
}

/// Validates a query before it is stored, and returns the first violation. The state machine checks
/// that the name is unique and that the session exists.
pub fn check(query: &PreparedQuery) -> Result<(), QueryError> {
    let (service, ttl) = (&query.service, &query.dns.ttl);
    let QueryFailover { nearest_n, datacenters, targets } = &service.failover;
    if !query.is_named() && query.session.is_empty() {
        return Err(QueryError::NoSession);
    }
    if query.token.expose() == HIDDEN_SECRET {
        return Err(QueryError::HiddenToken);
    }
    if service.service.is_empty() {
        return Err(QueryError::NoService);
    }
    if *nearest_n < 0 {
        return Err(QueryError::NearestN(*nearest_n));
    }
    if !targets.is_empty() && (*nearest_n != 0 || !datacenters.is_empty()) {
        return Err(QueryError::Targets);
    }
    if let Some(peer) = service.peers().find(|peer| !is_peer_name(peer)) {
        return Err(QueryError::Peer(peer.clone()));
    }
    if targets.iter().any(|target| !target.peer.is_empty() && !target.datacenter.is_empty()) {
        return Err(QueryError::PeerWithDatacenter);
    }
    if !service.sameness_group.is_empty() {
        return Err(QueryError::SamenessGroup);
    }
    if !ttl.is_empty() {
        let parsed = ttl.parse::<GoDuration>();
        parsed.map_err(|reason| QueryError::Ttl(ttl.clone(), reason))?;
    }
    if query.is_template() {
        // Validate the template by rendering it with the template's own name as the requested name.
        // That is the shortest name that matches the template.
        template::render(query, &query.name)?;
    }
    Ok(())
}

/// Finds a prepared query by ID or name. If the name matches a query template, returns the template
/// rendered for that name.
pub fn resolve(state: &State, id_or_name: &str) -> Result<Arc<PreparedQuery>, QueryError> {
    let found = state.prepared_queries.find(id_or_name).ok_or(QueryError::NotFound)?;
    if !found.is_template() {
        return Ok(found.clone());
    }
    if found.id == id_or_name {
        return Err(QueryError::TemplateById);
    }
    Ok(Arc::new(template::render(found, id_or_name)?))
}

/// Like [`resolve`], for a query that a sidecar uses.
pub fn resolve_upstream(state: &State, id_or_name: &str) -> Result<Arc<PreparedQuery>, QueryError> {
    let query = resolve(state, id_or_name)?;
    if query.service.peer.is_empty() { Ok(query) } else { Err(QueryError::PeerUpstream) }
}

/// Returns whether [`resolve`] would have to compile a regular expression. Compiling is slow, so
/// the caller should then use the worker [`pool`].
pub fn needs_compiling(state: &State, id_or_name: &str) -> bool {
    let found = state.prepared_queries.find(id_or_name);
    let regexp = found.filter(|query| query.is_template()).map(|query| &query.template.regexp);
    regexp.is_some_and(|regexp| !regexp.is_empty() && compiled::CACHE.find(regexp).is_none())
}

/// Returns the identity and permissions of the token stored in a prepared query, or `None` if the
/// query has no token.
pub fn bearer(acl: &Acl, query: &PreparedQuery) -> Result<Option<Caller>, AclError> {
    match query.token.expose() {
        "" => Ok(None),
        token => acl.by_hash(&acl::hash(token)).map(Some),
    }
}

/// Returns the failover targets in order, without duplicates. `nearest` lists all known remote
/// datacenters, nearest first.
fn failover_targets(failover: &QueryFailover, nearest: &[String]) -> Vec<QueryTarget> {
    let count = usize::try_from(failover.nearest_n).unwrap_or(0).min(nearest.len());
    let datacenters = nearest[..count].iter().chain(&failover.datacenters);
    let datacenters =
        datacenters.map(|it| QueryTarget { datacenter: it.clone(), ..<_>::default() });
    let mut chosen = Vec::new();
    for target in datacenters.chain(failover.targets.iter().cloned()) {
        let is_known = !target.peer.is_empty() || nearest.contains(&target.datacenter);
        if is_known && !chosen.contains(&target) {
            chosen.push(target);
        }
    }
    chosen
}

/// Per-request options for executing a query.
#[derive(Debug, Clone)]
pub struct ExecuteOptions<'a> {
    /// ID or name of the query.
    pub query: &'a str,
    /// Overrides the query's `Near` field unless empty.
    pub near: &'a str,
    /// Node name of the agent that received the request. Used for `near=_agent`.
    pub agent: &'a str,
    /// The client's address. Used for `near=_ip`.
    pub client: Option<IpAddr>,
    /// Maximum number of instances, or 0 for no limit.
    pub limit: usize,
    /// Whether to return only mesh endpoints.
    pub connect: bool,
    /// The requester, whose permissions filter the results unless the prepared query has its own
    /// token.
    pub caller: Caller,
    /// The caller's token, which is sent to failover datacenters.
    pub secret: Option<Secret>,
}

impl ExecuteOptions<'_> {
    /// Returns the node from which distances are measured when the results are sorted, or `None` if
    /// there is no such node.
    fn near(&self, state: &State, query: &ServiceQuery) -> Option<NodeName> {
        let near = if self.near.is_empty() { query.near.as_str() } else { self.near };
        match near {
            "" => None,
            "_agent" => Some(self.agent.into()),
            "_ip" => {
                let client = self.client?.to_canonical();
                state.catalog.nodes_with_address(client).next().map(|node| node.name.clone())
            }
            name => Some(name.into()),
        }
    }
}

/// The result of a query.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct QueryResult {
    /// Name of the queried service.
    pub service: String,
    /// Matching instances, with their nodes and checks.
    pub nodes: Vec<CheckServiceNode>,
    /// The query's DNS settings.
    #[serde(rename = "DNS")]
    pub dns: QueryDns,
    /// Empty if the instances belong to a peer.
    pub datacenter: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub peer_name: String,
    /// Number of failover targets that were tried.
    pub failovers: usize,
    /// Whether ACLs filtered out any instances.
    #[serde(skip)]
    pub is_filtered: bool,
}

/// Executes prepared queries on a server. Cheap to clone.
#[derive(Clone)]
pub struct Executor {
    pub store: Arc<Store>,
    pub acl: Arc<Acl>,
    pub forwarder: Arc<Forwarder>,
    /// The WAN gossip pool, used to rank datacenters by distance.
    pub wan: Option<Pool>,
}

impl Executor {
    /// Executes a query locally, and fails over as configured if no instance matches. An
    /// unresponsive datacenter is skipped and causes no error.
    pub async fn execute(&self, options: ExecuteOptions<'_>) -> Result<QueryResult, QueryError> {
        let started = std::time::Instant::now();
        let is_costly = needs_compiling(&self.store.snapshot(), options.query);
        let state = self.store.snapshot();
        let query = pool::run_if(is_costly, || resolve(&state, options.query)).await?;
        drop(state);
        let mut found = self.select(&query, &query.service.peer, &options)?;
        if found.nodes.is_empty() {
            self.fail_over(&query, &options, &mut found).await;
        }
        metrics::PREPARED_QUERY_EXECUTE.observe_since(started);
        Ok(found)
    }

    /// Selects among the local instances, or among the imports of `peer` unless it is empty.
    fn select(
        &self,
        query: &PreparedQuery,
        peer: &str,
        options: &ExecuteOptions<'_>,
    ) -> Result<QueryResult, QueryError> {
        let mut state = self.store.snapshot();
        let mut caller = bearer(&self.acl, query)?.unwrap_or_else(|| options.caller.clone());
        let mut datacenter = self.forwarder.datacenter();
        if !peer.is_empty() {
            (state, caller, datacenter) = (Arc::new(state.of_peer(peer)), caller.for_imports(), "");
        }
        let (service, catalog) = (&query.service, &state.catalog);
        let is_mesh = options.connect || service.connect;
        let role = if is_mesh { ListedAs::MeshEndpoint } else { ListedAs::Instance };
        let mut nodes: Vec<_> = if is_mesh {
            let endpoints = catalog.connect_instances(&service.service);
            endpoints.map(|instance| instance.to_check_service_node()).collect()
        } else {
            let instances = catalog.service_instances(&service.service);
            instances.map(|instance| instance.to_check_service_node()).collect()
        };
        nodes.retain(|row| matches_query(service, row));
        let all = nodes.len();
        nodes.retain(|row| caller.may_see_instance(&row.node.name, &row.service, role));
        let is_filtered = nodes.len() < all;
        nodes.shuffle(&mut rand::rng());
        if let Some(near) = options.near(&state, service) {
            state.coordinates.sort_by_distance_from(&near, &mut nodes, |row| &row.node.name);
            // Put the `near` node's own instances first, because other nodes may have an equally
            // low estimated distance.
            nodes.sort_by_key(|row| !row.node.name.eq_ignore_ascii_case(&near));
        }
        Ok(QueryResult {
            service: service.service.clone(),
            nodes: truncate_to_limit(nodes, options.limit),
            dns: query.dns.clone(),
            datacenter: datacenter.to_owned(),
            peer_name: peer.to_owned(),
            failovers: 0,
            is_filtered,
        })
    }

    /// Tries the failover targets in order until one has matching instances.
    async fn fail_over(
        &self,
        query: &PreparedQuery,
        options: &ExecuteOptions<'_>,
        found: &mut QueryResult,
    ) {
        let service = &query.service;
        let secret =
            if query.token.is_empty() { options.secret.as_ref() } else { Some(&query.token) };
        let kind = if options.connect || service.connect { "connect" } else { "service" };
        for target in failover_targets(&service.failover, &self.nearest_datacenters()) {
            let QueryTarget { peer, datacenter } = target;
            found.failovers += 1;
            if !peer.is_empty() {
                let imported = self.select(query, &peer, options).unwrap_or_default();
                found.is_filtered |= imported.is_filtered;
                if imported.nodes.is_empty() {
                    continue;
                }
                *found = QueryResult { failovers: found.failovers, ..imported };
                return;
            }
            let fetch = Box::pin(self.fetch_instances(&datacenter, kind, &service.service, secret));
            let result = timeout(DATACENTER_TIMEOUT, fetch).await;
            let result = result.unwrap_or_else(|_| {
                Err(ForwardError::Call(format!("no response within {DATACENTER_TIMEOUT:?}")))
            });
            match result {
                Ok(mut nodes) => {
                    nodes.retain(|row| matches_query(service, row));
                    nodes.shuffle(&mut rand::rng());
                    found.nodes = truncate_to_limit(nodes, options.limit);
                    (found.datacenter, found.peer_name) = (datacenter, String::new());
                }
                Err(error) => {
                    let service = &service.service;
                    tracing::debug!(datacenter, service, %error, "skipping failover datacenter");
                }
            }
            if !found.nodes.is_empty() {
                return;
            }
        }
    }

    /// Fetches a service's instances or mesh endpoints from another datacenter. That datacenter
    /// filters the results by the permissions of the token `secret`.
    async fn fetch_instances(
        &self,
        datacenter: &str,
        kind: &str,
        service: &str,
        secret: Option<&Secret>,
    ) -> Result<Vec<CheckServiceNode>, ForwardError> {
        let name = utf8_percent_encode(service, NON_ALPHANUMERIC);
        let named = utf8_percent_encode(datacenter, NON_ALPHANUMERIC);
        let uri = format!("/v1/health/{kind}/{name}?dc={named}");
        let malformed = |_| ForwardError::Call(format!("{uri:?} is not a valid path"));
        let (head, ()) = http::Request::get(&uri).body(()).map_err(malformed)?.into_parts();
        let request = Request::new(head, Bytes::new(), Peer::Unix);
        let mut request = request.map_err(|error| ForwardError::Call(error.to_string()))?;
        request.add_hop();
        if let Some(secret) = secret {
            request.set_token(secret);
        }
        let response = self.forwarder.http(datacenter, &request, Duration::ZERO).await?;
        if !response.status.is_success() {
            let text = String::from_utf8_lossy(&response.body).into_owned();
            return Err(ForwardError::Call(text));
        }
        let rows = CheckServiceNode::read_rows(&response.body);
        rows.map_err(|error| ForwardError::Call(error.to_string()))
    }

    /// Returns the remote datacenters, nearest first. Datacenters without coordinates come last.
    pub fn nearest_datacenters(&self) -> Vec<String> {
        let others = self.forwarder.servers().datacenters();
        let others = others.into_iter().filter(|name| name != self.forwarder.datacenter());
        let mut ranked: Vec<_> = others.map(|name| (self.seconds_to(&name), name)).collect();
        ranked.sort_by(|(one, _), (other, _)| one.total_cmp(other));
        ranked.into_iter().map(|(_, name)| name).collect()
    }

    /// Returns the estimated round-trip time to the nearest server in a datacenter.
    fn seconds_to(&self, datacenter: &str) -> f64 {
        let Some(pool) = &self.wan else { return f64::INFINITY };
        let here = pool.coordinate();
        let members = pool.members();
        let there = members.iter().filter(|member| member.datacenter() == datacenter);
        let there = there.filter_map(|member| pool.coordinate_of(&member.name));
        there.map(|coordinate| here.seconds_to(&coordinate)).fold(f64::INFINITY, f64::min)
    }
}

/// Truncates `rows` to `limit`. A limit of 0 means no limit.
fn truncate_to_limit(mut rows: Vec<CheckServiceNode>, limit: usize) -> Vec<CheckServiceNode> {
    if limit > 0 {
        rows.truncate(limit);
    }
    rows
}

#[cfg(test)]
mod tests;
