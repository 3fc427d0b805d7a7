//! Finds the Envoy proxies on the path of a call, and fetches their configuration problems.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use lictor_api::client::Client;

use super::{envoys::Envoys, facts::ExplainFacts, routing::all_splits};
use crate::diagnosis::envoy::fetch_problems;

/// Maximum number of other targets and gateways whose problems are read.
const MAX_OTHER_SERVICES: usize = 8;

/// Adds the configuration problems to `facts`. The cluster must have a leader.
pub(super) async fn gather(client: &Client, facts: &mut ExplainFacts) {
    let names = other_services(facts);
    let (source, destination, others) = tokio::join!(
        Box::pin(fetch_envoys(client, &facts.source.name)),
        Box::pin(fetch_envoys(client, &facts.destination.name)),
        join_all(names.iter().map(|name| fetch_envoys(client, name))),
    );
    (facts.source.envoys, facts.destination.envoys) = (source, destination);
    facts.other_envoy_problems = others.into_iter().flat_map(|it| it.problems).collect();
}

async fn fetch_envoys(client: &Client, service: &str) -> Envoys {
    match fetch_problems(client, service).await {
        Ok(list) => {
            let problems = list.map(|it| it.value.proxies).unwrap_or_default();
            Envoys { problems, ..Envoys::default() }
        }
        Err(error) => Envoys { error: Some(error), ..Envoys::default() },
    }
}

/// Returns the targets and gateways in this datacenter that calls can pass through, apart from the
/// source and the destination.
fn other_services(facts: &ExplainFacts) -> Vec<String> {
    let mut names: BTreeSet<&str> = BTreeSet::new();
    let splits = facts.explanation().into_iter().flat_map(all_splits);
    for target in splits.flat_map(|split| &split.targets) {
        if target.datacenter.is_empty() {
            names.insert(target.service.as_str());
        }
        let hops = target.gateways.iter().filter(|hop| hop.datacenter.is_empty());
        names.extend(hops.map(|hop| hop.name.as_str()));
    }
    names.retain(|name| !name.is_empty() && !facts.is_source(name) && !facts.is_destination(name));
    names.into_iter().take(MAX_OTHER_SERVICES).map(str::to_owned).collect()
}
