//! Finds the targets that get traffic although they have no healthy instance.

use std::collections::BTreeMap;

use lictor_api::{mesh::v1, names::prefix, types::traffic::EmptyTarget};

use crate::{
    chain::{CompiledChain, Target},
    inspection::{Availability, Inspection, is_shadowed},
    routing::{CHAIN_KINDS, remote_datacenter, service_key, targets_in_failover_order},
};

/// Maximum number of targets in a result.
const MAX_TARGETS: usize = 1_000;
/// Maximum length of [`EmptyTarget::filter`]. Each route repeats the filter.
const MAX_FILTER_BYTES: usize = 1 << 10;

/// The result of [`find_empty_targets`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct EmptyTargets {
    /// Sorted by upstream and route.
    pub targets: Vec<EmptyTarget>,
    /// Whether the viewer's permissions prevented the check of a service or target.
    pub is_filtered: bool,
    /// Whether the search ended at the size limit or the time limit.
    pub is_truncated: bool,
}

/// Checks every service that has a router, a splitter or a resolver.
///
/// A target is omitted unless it and all of its failover targets are known to be empty. A
/// datacenter that provides no endpoints counts as empty. Services with an invalid discovery chain
/// are omitted too; `review_stored_entry` reports them.
pub fn find_empty_targets(inspection: Inspection<'_>) -> EmptyTargets {
    let entries = &inspection.state.config_entries;
    let mut services = BTreeMap::new();
    for kind in CHAIN_KINDS {
        services.extend(entries.list(kind).map(|it| (service_key(it.name()), it.name())));
    }
    let mut search = Search { inspection, known: BTreeMap::new(), found: EmptyTargets::default() };
    for service in services.into_values() {
        if !inspection.may_read_service(service) {
            search.found.is_filtered = true;
        } else if !search.has_reached_limit() {
            search.check_service(service);
        }
    }
    search.found.is_truncated |= (inspection.is_expired)();
    search.found
}

struct Search<'a> {
    inspection: Inspection<'a>,
    /// By target ID. Many routes and chains can share a target.
    known: BTreeMap<String, Availability>,
    found: EmptyTargets,
}

impl Search<'_> {
    fn has_reached_limit(&mut self) -> bool {
        let is_full = self.found.targets.len() >= MAX_TARGETS;
        self.found.is_truncated |= is_full || (self.inspection.is_expired)();
        self.found.is_truncated
    }

    fn check_service(&mut self, service: &str) {
        let Some((chain, routes)) = self.inspection.compile_chain(service) else { return };
        for (index, route) in routes.iter().enumerate() {
            for (node, percent) in resolver_shares(route) {
                if self.has_reached_limit() {
                    return;
                }
                let Some(empty) = self.check_resolver(&chain, node) else { continue };
                // This check comes last, because its cost grows with the number of routes.
                if is_shadowed(&routes[..index], route) {
                    break;
                }
                self.found.targets.push(EmptyTarget {
                    route: route.name.clone(),
                    percent,
                    ..empty
                });
            }
        }
    }

    /// Describes the primary target of a resolver node, if all targets of the node are empty.
    fn check_resolver(&mut self, chain: &CompiledChain, node: &str) -> Option<EmptyTarget> {
        let mut targets = targets_in_failover_order(chain, node);
        let primary = targets.next()?;
        let Availability::Unavailable { matching, total } = self.availability(primary) else {
            return None;
        };
        let is_empty =
            targets.all(|it| matches!(self.availability(it), Availability::Unavailable { .. }));
        let inspection = self.inspection;
        let datacenter = |target: &Target| match target.peer.as_str() {
            "" => remote_datacenter(target, inspection.datacenter).unwrap_or_default().to_owned(),
            peer => lictor_api::peer_name::location(peer),
        };
        let problem = targets_in_failover_order(chain, node)
            .find_map(|it| Some(inspection.remote_problem(it)?.describe(&datacenter(it))))
            .or_else(|| inspection.link_problem(primary).filter(|_| primary.peer.is_empty()));
        is_empty.then(|| EmptyTarget {
            datacenter: datacenter(primary),
            problem: problem.unwrap_or_default(),
            upstream: chain.service_name.clone(),
            service: primary.service.clone(),
            subset: primary.service_subset.clone(),
            filter: prefix(&primary.subset.filter, MAX_FILTER_BYTES).to_owned(),
            matching_instances: matching,
            service_instances: total,
            ..EmptyTarget::default()
        })
    }

    fn availability(&mut self, target: &Target) -> Availability {
        let inspection = self.inspection;
        let known = self.known.entry(target.id.clone());
        let availability = *known.or_insert_with(|| inspection.target_availability(target));
        self.found.is_filtered |= availability == Availability::Hidden;
        availability
    }
}

/// Returns the percentage of a route's traffic for each resolver node. Nested splitters can lead to
/// one node several times.
fn resolver_shares(route: &v1::Route) -> impl Iterator<Item = (&str, f64)> {
    let mut weights: BTreeMap<&str, f64> = BTreeMap::new();
    for split in &route.splits {
        *weights.entry(split.cluster.as_str()).or_default() += f64::from(split.weight);
    }
    let total: f64 = weights.values().sum();
    weights.into_iter().map(move |(node, weight)| (node, (weight / total * 1e4).round() / 100.0))
}

#[cfg(test)]
mod tests;
