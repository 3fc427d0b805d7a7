//! The Envoy proxies of one service, and their configuration problems.

use lictor_api::{
    mesh::CONFIG_REJECTED,
    types::{health::CheckServiceNode, security::Rule},
};

use crate::diagnosis::{
    FetchError,
    envoy::{ProxyProblems, cites_security_rule},
    reports::{ConnectionFailure, MAX_REPORTS_PER_SERVICE, ProxyReport},
};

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
        // An Envoy whose key is withheld opens no listener.
        let rejection = proxy.failures.iter().find(|problem| {
            problem.is_inbound() && problem.result == CONFIG_REJECTED
                || cites_security_rule(problem)
                    && problem.error.contains(Rule::PlaintextKeys.name())
        })?;
        proxy.is_connected().then_some((proxy, rejection))
    }

    fn problems_of(&self, node: &str, proxy_id: &str) -> Option<&ProxyProblems> {
        let mut proxies = self.problems.iter();
        proxies.find(|it| it.node.eq_ignore_ascii_case(node) && it.proxy_id == proxy_id)
    }
}
