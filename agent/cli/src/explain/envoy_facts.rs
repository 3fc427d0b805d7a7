//! Finds the Envoy proxies on the path of a call, and fetches their configuration problems.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use lictor_api::{client::Client, mesh::CONFIG_REJECTED, types::health::CheckServiceNode};

use super::{
    facts::{ConnectionFailure, ExplainFacts},
    routing::all_splits,
};
use crate::diagnosis::{
    FetchError,
    envoy::{ProxyProblems, fetch_problems},
    reports::{MAX_REPORTS_PER_SERVICE, ProxyReport},
};

/// Maximum number of other targets and gateways whose problems are read.
const MAX_OTHER_SERVICES: usize = 8;

/// The Envoy proxies of one service.
#[derive(Debug, Default)]
pub(super) struct Envoys {
    /// The node and ID of each Envoy among the proxies whose status report was read.
    pub(super) sampled: Vec<(String, String)>,
    pub(super) problems: Vec<ProxyProblems>,
    /// The reason why `problems` could not be read.
    pub(super) error: Option<FetchError>,
}

impl Envoys {
    pub(super) fn add_sample(&mut self, reports: &[ProxyReport]) {
        let envoys = reports.iter().filter(|report| report.is_envoy);
        self.sampled.extend(envoys.map(|it| (it.node.clone(), it.proxy_id.clone())));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sampled.is_empty() && self.problems.is_empty()
    }

    /// Returns whether a proxy is Envoy. If a full sample has only Envoys, the other proxies count
    /// as Envoys too.
    pub(super) fn contains(&self, node: &str, proxy_id: &str) -> bool {
        self.sampled.len() >= MAX_REPORTS_PER_SERVICE
            || self.sampled.iter().any(|it| it.0.eq_ignore_ascii_case(node) && it.1 == proxy_id)
            || self.problems_of(node, proxy_id).is_some()
    }

    pub(super) fn contains_row(&self, row: &CheckServiceNode) -> bool {
        self.contains(row.node.name.as_str(), row.service.id.as_str())
    }

    /// Returns a rejection that can keep a running Envoy from listening on its registered port.
    pub(super) fn inbound_rejection(
        &self,
        row: &CheckServiceNode,
    ) -> Option<(&ProxyProblems, &ConnectionFailure)> {
        let proxy = self.problems_of(row.node.name.as_str(), row.service.id.as_str())?;
        let mut problems = proxy.failures.iter();
        let rejection = problems.find(|it| it.is_inbound() && it.result == CONFIG_REJECTED)?;
        proxy.is_connected().then_some((proxy, rejection))
    }

    fn problems_of(&self, node: &str, proxy_id: &str) -> Option<&ProxyProblems> {
        let mut proxies = self.problems.iter();
        proxies.find(|it| it.node.eq_ignore_ascii_case(node) && it.proxy_id == proxy_id)
    }
}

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
