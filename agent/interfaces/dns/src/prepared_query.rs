//! Answers DNS queries for prepared queries (Consul's "Query the DNS interface for prepared
//! queries").
//!
//! If the instances are in another datacenter, the response uses that datacenter's names, and WAN
//! addresses if `translate_wan_addrs` is set.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use hickory_proto::{
    ProtoError,
    op::Message,
    rr::rdata::opt::{EdnsCode, EdnsOption},
};
use lictor_api::{GoDuration, Secret};
use lictor_cluster::{
    acl,
    message::Origin,
    prepared_query::{ExecuteOptions, Executor, QueryError, QueryResult},
};
use lictor_config::runtime::Dns;
use lictor_core::state::{State, acl::SecretHash};
use rand::{SeedableRng, rngs::SmallRng};

use super::{
    Zone,
    clock::unix_seconds,
    general::{self, Environment, NextStep},
    recursor,
    truncate::Transport,
};

/// One execution of a prepared query for a DNS client.
pub(super) struct PreparedQueryExecution<'a> {
    /// Name or ID of the query.
    pub(super) name: &'a str,
    /// The DNS client and the agent that received its query.
    pub(super) origin: &'a Origin,
    /// Hash of the token that filters the results, unless the prepared query has its own token.
    pub(super) token_hash: SecretHash,
    /// The token to present to other datacenters. `None` selects this agent's token.
    pub(super) token: Option<Secret>,
    /// Whether to return WAN addresses even for the local datacenter.
    pub(super) wan: bool,
}

impl PreparedQueryExecution<'_> {
    /// Executes the query and returns the encoded response, if any.
    pub(super) async fn answer(
        self,
        request: &Message,
        executor: &Executor,
        transport: Transport,
        zone: &Zone,
    ) -> Option<Vec<u8>> {
        let viewer = executor.acl.viewer(&self.token_hash);
        let asked = ExecuteOptions {
            query: self.name,
            near: "",
            agent: &self.origin.agent,
            client: client_subnet(request).or(self.origin.client),
            limit: 0,
            connect: false,
            caller: viewer.clone().unwrap_or_else(acl::local),
            secret: self.token.or_else(|| executor.acl.tokens().by_hash(&self.token_hash)),
        };
        let mut out = Vec::new();
        let found = match executor.execute(asked).await {
            Ok(found) => found,
            // The prepared query was deleted between the lookup of its name and its execution, so
            // return no instances.
            Err(QueryError::NotFound) => QueryResult::default(),
            Err(error) => {
                tracing::debug!(query = self.name, %error, "failed to execute prepared query");
                return general::encode_servfail(request, zone, &mut out).ok().map(|()| out);
            }
        };
        let wan = found.peer_name.is_empty()
            && (self.wan || zone.wan && found.datacenter != zone.datacenter);
        let zone = zone_for_result(&found, zone);
        let state = executor.store.snapshot();
        let (now, viewer) = (unix_seconds(), viewer.as_ref());
        let environment = Environment { state: &state, zone: &zone, transport, now, viewer };
        match encode(request, &found, wan, &environment, &mut out) {
            Ok(NextStep::Send) | Err(_) => Some(out),
            Ok(outcome) => recursor::resolve(request, outcome, transport, &zone).await,
        }
    }
}

/// Returns the address in the EDNS client subnet option (RFC 7871).
fn client_subnet(request: &Message) -> Option<IpAddr> {
    match request.edns.as_ref()?.option(EdnsCode::Subnet)? {
        EdnsOption::Subnet(subnet) => Some(subnet.addr()),
        _ => None,
    }
}

/// Returns the DNS settings for answering a prepared query: a copy of `zone` with the datacenter of
/// the instances found and the prepared query's TTL.
fn zone_for_result(found: &QueryResult, zone: &Zone) -> Zone {
    let ttl = match found.dns.ttl.parse::<GoDuration>() {
        Ok(GoDuration(ttl)) => ttl,
        // The prepared query sets no TTL, so use the TTL that is configured for its service.
        Err(_) => Duration::from_secs(zone.service_ttl(&found.service).into()),
    };
    let service_ttl = BTreeMap::from([("*".to_owned(), ttl)]);
    let datacenter = match found.datacenter.as_str() {
        "" => zone.datacenter.clone(),
        datacenter => datacenter.to_owned(),
    };
    Zone { datacenter, settings: Dns { service_ttl, ..zone.settings.clone() }, ..zone.clone() }
}

/// Encodes the instances that a prepared query found into `out`. If they have host names that
/// recursors must resolve first, returns `NextStep::Resolve` instead.
fn encode(
    request: &Message,
    found: &QueryResult,
    wan: bool,
    environment: &Environment<'_>,
    out: &mut Vec<u8>,
) -> Result<NextStep, ProtoError> {
    let rows = State::of_instances(&found.nodes);
    let rows = if wan { rows.translate_to_wan_addresses() } else { rows };
    let instances = found.nodes.iter();
    let instances =
        instances.filter_map(|row| rows.catalog.instance(&row.node.name, &row.service.id));
    let mut rng = SmallRng::from_rng(&mut rand::rng());
    general::answer_instances(request, instances.collect(), environment, &mut rng, out)
}
