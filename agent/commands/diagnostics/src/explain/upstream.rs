//! Selects the upstream that `lictor explain` follows, and fetches its routes.

use std::{collections::BTreeSet, time::Duration};

use futures_util::future::join_all;
use lictor_api::{
    client::Client,
    types::explain::{
        EXPLAIN_PATH, RouteExplanation, UPSTREAM_DATACENTER_PARAMETER, UPSTREAM_PEER_PARAMETER,
    },
    upstream::{PREPARED_QUERY, is_other_datacenter},
};

use super::facts::{ExplainFacts, UpstreamChoice};
use crate::diagnosis::{FetchError, Fetched, fetch_with_timeout};

/// The servers wait up to two seconds for the endpoints of another datacenter.
const ROUTING_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of the source's prepared queries that are searched for the destination.
const MAX_SEARCHED_QUERIES: usize = 8;

type ExplainedUpstream = (UpstreamChoice, Fetched<RouteExplanation>);

/// Returns `None` if the routes in `facts` already describe the upstream. `given` comes from the
/// command line.
pub(super) async fn explain(
    client: &Client,
    facts: &ExplainFacts,
    given: UpstreamChoice,
    request: &[(&'static str, String)],
) -> Option<ExplainedUpstream> {
    let choice = if given.is_plain() { registered_choice(facts) } else { Some(given) };
    match choice {
        Some(choice) if choice.is_plain() => None,
        Some(choice) => Some(fetch_routes(client, facts, choice, request).await),
        None => {
            let queries = registered_queries(facts).into_iter();
            let requests = queries.map(|choice| fetch_routes(client, facts, choice, request));
            join_all(requests).await.into_iter().find(|(choice, routing)| {
                queried_service(choice, routing).is_some_and(|name| facts.is_destination(name))
            })
        }
    }
}

/// Returns the service that a prepared query selects.
pub(super) fn queried_service<'a>(
    choice: &UpstreamChoice,
    routing: &'a Fetched<RouteExplanation>,
) -> Option<&'a str> {
    let explanation = routing.as_ref().ok().filter(|_| choice.query.is_some())?;
    Some(&explanation.routes.first()?.splits.first()?.targets.first()?.service)
}

/// Finds a registered upstream with the destination's name. A local one takes precedence.
pub(super) fn registered_choice(facts: &ExplainFacts) -> Option<UpstreamChoice> {
    if let Some(datacenter) = facts.upstream_datacenters().min() {
        return Some(UpstreamChoice {
            datacenter: datacenter.to_owned(),
            ..UpstreamChoice::default()
        });
    }
    if let Some(peer) = facts.upstream_peers().min() {
        return Some(UpstreamChoice { peer: peer.to_owned(), ..UpstreamChoice::default() });
    }
    let name = facts.query_upstreams().find(|name| **name == facts.destination_argument)?;
    Some(query_choice(name))
}

fn registered_queries(facts: &ExplainFacts) -> Vec<UpstreamChoice> {
    let names = BTreeSet::from_iter(facts.query_upstreams());
    names.into_iter().take(MAX_SEARCHED_QUERIES).map(query_choice).collect()
}

fn query_choice(name: &str) -> UpstreamChoice {
    UpstreamChoice { query: Some(name.to_owned()), ..UpstreamChoice::default() }
}

async fn fetch_routes(
    client: &Client,
    facts: &ExplainFacts,
    choice: UpstreamChoice,
    request: &[(&'static str, String)],
) -> ExplainedUpstream {
    if let Some(reason) = conflict(facts, &choice) {
        return (choice, Err(FetchError::Rejected(reason.to_owned())));
    }
    let destination = match &choice.query {
        Some(name) => format!("{PREPARED_QUERY}{name}"),
        None => facts.destination.name.clone(),
    };
    let mut query = vec![
        ("source", facts.source.name.as_str()),
        ("destination", destination.as_str()),
        (UPSTREAM_DATACENTER_PARAMETER, choice.datacenter.as_str()),
    ];
    query.extend((!choice.peer.is_empty()).then_some((UPSTREAM_PEER_PARAMETER, &*choice.peer)));
    query.extend(request.iter().map(|(name, value)| (*name, value.as_str())));
    let routing = fetch_with_timeout(ROUTING_TIMEOUT, client, EXPLAIN_PATH, &query, "").await;
    let routing = routing.and_then(|explanation| check_version(facts, &choice, explanation));
    (choice, routing)
}

fn conflict(facts: &ExplainFacts, choice: &UpstreamChoice) -> Option<&'static str> {
    if facts.gateway_kind().is_some() {
        return Some("a gateway has no upstreams: name a service, without -upstream-datacenter");
    }
    let has_remote_source = !lictor_api::peer_name::split(&facts.source.name).0.is_empty();
    if has_remote_source {
        return Some("a peer calls only this datacenter's services: name one of them");
    }
    if !choice.peer.is_empty() && !choice.datacenter.is_empty() {
        return Some("a peer has no datacenters: omit -upstream-datacenter");
    }
    (choice.query.is_some() && !choice.datacenter.is_empty())
        .then_some("a prepared query runs in the source's datacenter: omit -upstream-datacenter")
}

/// Older servers ignore the choice, and explain a local service instead.
fn check_version(
    facts: &ExplainFacts,
    choice: &UpstreamChoice,
    explanation: RouteExplanation,
) -> Fetched<RouteExplanation> {
    let mut proxies = facts.source.endpoints.iter().flatten();
    let is_remote = proxies.any(|it| is_other_datacenter(&choice.datacenter, &it.node.datacenter));
    if explanation.is_default_chain
        && (is_remote || choice.query.is_some() || !choice.peer.is_empty())
    {
        let reason = "the servers cannot explain this upstream: upgrade them";
        return Err(FetchError::Rejected(reason.to_owned()));
    }
    Ok(explanation)
}
