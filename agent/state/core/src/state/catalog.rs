//! The catalog: nodes, their service instances and their health checks.
//!
//! The submodule `read` has the queries, and `write` has the changes that the state machine makes.
//! `joined` and `links` maintain secondary indexes. `part` extracts the subsets of the catalog that client
//! agents cache.
//!
//! INVARIANT: table keys hold lower-case names ([`Folded`]), while records keep the case of their
//! registration.
//!
//! INVARIANT: a change to a node, instance or check raises the modification index of every affected
//! service. A change to a proxy also raises the modification index of the service behind the proxy.

pub mod feature_level;
mod ip_addresses;
mod joined;
pub mod links;
pub mod mesh;
mod part;
mod read;
pub mod revoked;
#[cfg(test)]
mod tests;
pub mod virtual_address;
pub(crate) mod weight;
mod write;

pub use super::folded::fold;
pub use ip_addresses::IpAddresses;
pub(super) use part::NodeOrInstance;

use std::sync::Arc;

use imbl::OrdMap;
use lictor_api::{
    CheckId, NodeName, ServiceId, ServiceName,
    types::{
        catalog::{Node, NodeService},
        health::{CheckServiceNode, CheckStatus, HealthCheck},
    },
};

use self::{joined::CatalogLookups, revoked::RevokedPods, virtual_address::VirtualAddress};
use super::folded::Folded;

type InstanceKey = (Folded<NodeName>, ServiceId);
type CheckKey = (Folded<NodeName>, CheckId);
/// The health checks of one service instance or one node, sorted by ID. `None` if there are no
/// checks.
type HealthCheckList = Option<Arc<[Arc<HealthCheck>]>>;

#[derive(Debug, Clone, Default)]
pub struct Catalog {
    pub(super) nodes: OrdMap<Folded<NodeName>, Arc<Node>>,
    pub(super) services: OrdMap<InstanceKey, Arc<NodeService>>,
    pub(super) checks: OrdMap<CheckKey, Arc<HealthCheck>>,
    pub(super) joined: CatalogLookups,
    pub(super) links: links::Links,
    /// Terminated pods whose certificates must be rejected, by service name.
    pub(super) revoked: OrdMap<Folded<ServiceName>, RevokedPods>,
    pub(super) virtual_addresses: OrdMap<Folded<ServiceName>, VirtualAddress>,
    pub(super) indexes: ModificationIndexes,
    /// The numbers of nodes, service instances and checks that count toward quotas. A large record
    /// counts once per 4 KiB of its size. All counts are 0 on client agents, which cache only part
    /// of the catalog.
    pub(super) weights: weight::QuotaUsage,
}

/// The Raft index at which each part of the catalog last changed.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub(super) struct ModificationIndexes {
    nodes: u64,
    services: u64,
    checks: u64,
    #[serde(deserialize_with = "crate::msgpack::deserialize_ord_map")]
    by_node: OrdMap<Folded<NodeName>, u64>,
    #[serde(deserialize_with = "crate::msgpack::deserialize_ord_map")]
    by_service: OrdMap<Folded<ServiceName>, u64>,
    #[serde(deserialize_with = "crate::msgpack::deserialize_ord_map")]
    by_destination: OrdMap<Folded<ServiceName>, u64>,
    /// Raft index at which a node or the last instance of a service was last removed. A query for a
    /// name that does not exist reports this value as its `X-Consul-Index`.
    extinction: u64,
}

impl Catalog {
    /// Builds a catalog from the tables of a snapshot.
    pub(super) fn from_records(
        nodes: Vec<Arc<Node>>,
        services: Vec<(Folded<NodeName>, Arc<NodeService>)>,
        checks: Vec<Arc<HealthCheck>>,
        indexes: ModificationIndexes,
    ) -> Self {
        let services = services.into_iter().map(|(node, it)| ((node, it.id.clone()), it));
        let checks = checks.into_iter().map(|it| ((fold(&it.node), it.check_id.clone()), it));
        let mut catalog = Self {
            nodes: nodes.into_iter().map(|node| (fold(&node.name), node)).collect(),
            services: services.collect(),
            checks: checks.collect(),
            indexes,
            ..Self::default()
        };
        catalog.reindex();
        catalog.recompute_quota_usage();
        catalog
    }

    pub(super) fn service_records(&self) -> Vec<(Folded<NodeName>, Arc<NodeService>)> {
        self.services.iter().map(|((node, _), it)| (node.clone(), it.clone())).collect()
    }
}

/// A service instance together with its node and health checks. It borrows from the catalog, so
/// reading it copies no records.
#[derive(Debug, Clone, Copy)]
pub struct Instance<'a> {
    pub node: &'a Arc<Node>,
    pub service: &'a Arc<NodeService>,
    /// Two lists of health checks: those of the node, and those of the service instance.
    checks: &'a [HealthCheckList; 2],
    /// The worst status among the node and instance checks. Passing if there are no checks.
    pub status: CheckStatus,
    /// The IP addresses that clients connect to.
    pub ips: IpAddresses,
}

impl<'a> Instance<'a> {
    /// Returns the health checks of the node, followed by those of the service instance.
    pub fn checks(&self) -> impl Iterator<Item = &'a Arc<HealthCheck>> + use<'a> {
        let [of_node, of_service] = self.checks;
        let list = |checks: &'a HealthCheckList| checks.as_deref().unwrap_or_default();
        list(of_node).iter().chain(list(of_service))
    }

    /// Returns the instance's address, or the node's address if the instance has none.
    pub fn address(&self) -> &'a str {
        let Self { node, service, .. } = *self;
        if service.address.is_empty() { &node.address } else { &service.address }
    }

    /// Converts the instance to the type that the health endpoints return.
    pub fn to_check_service_node(&self) -> CheckServiceNode {
        CheckServiceNode {
            node: self.node.clone(),
            service: self.service.clone(),
            checks: self.checks().cloned().collect(),
        }
    }
}
