//! Reads the catalog into the registrar's cache.

use futures_util::{StreamExt as _, stream};
use lictor_api::{
    NodeName,
    contract::{META_K8S_CLUSTER, META_K8S_NAMESPACE, META_POD_NAME, META_POD_UID},
    types::{
        catalog::{Node, ServiceKind},
        claim::EndedPod,
    },
};
use lictor_operator_base::contract::VIRTUAL_NODE_SUFFIX;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{MAX_CONCURRENT_NODES, ROUTE_SUPPORT_CHECK_INTERVAL, Registrar};
use crate::{
    catalog::plan::{self, Instance, InstanceSummary},
    controllers::{RESYNC_INTERVAL, pods::view::View},
    servers::{Servers, ServersError},
};

impl<S: Servers> Registrar<'_, S> {
    /// Refreshes the cached catalog state. Reads the whole catalog at startup and every
    /// [`RESYNC_INTERVAL`]. At other times, rereads only the catalog nodes that a failed write
    /// affected.
    pub(super) async fn read(&mut self, view: &Mutex<View>) -> Result<(), ServersError> {
        if self.claims.is_none() {
            let claims = self.servers.claims(0).await?;
            self.set_claims(claims);
        }
        let is_due = self.read_at.is_none_or(|at| at.elapsed() >= RESYNC_INTERVAL);
        let mut has_former = false;
        if is_due {
            let nodes = self.servers.nodes().await?;
            has_former = self.cache_nodes(nodes);
        }
        let (servers, stale) = (self.servers, self.stale.clone());
        // Collect first, because the compiler cannot prove a stream over a lazy iterator to be
        // `Send`.
        let reads: Vec<_> =
            stale.iter().map(|node| async move { (node, servers.instances(node).await) }).collect();
        let mut reads = stream::iter(reads).buffer_unordered(MAX_CONCURRENT_NODES);
        while let Some((node, instances)) = reads.next().await {
            has_former |= self.cache_instances(node, instances?);
            self.stale.remove(node);
        }
        if is_due || self.route_support_check_at.is_some_and(|at| at <= Instant::now()) {
            self.check_route_support(view).await;
        }
        self.has_read_all = is_due;
        if is_due {
            // Renaming the cluster is complete once a full catalog read, other than the first,
            // finds no record with the former cluster name.
            self.is_rename_complete =
                self.read_at.is_some() && self.former.is_some() && !has_former;
            (self.read_at, self.are_owners_stale) = (Some(Instant::now()), true);
            let mut view = view.lock();
            view.mark_all_dirty();
            view.mark_dirty(self.pods.keys().cloned());
        }
        Ok(())
    }

    /// Asks the servers whether they support routes. A failure keeps the previous answer, because
    /// pods can be registered with either answer.
    async fn check_route_support(&mut self, view: &Mutex<View>) {
        match self.servers.supports_routes().await {
            Ok(supports_routes) if supports_routes == self.supports_routes => {}
            Ok(supports_routes) => {
                self.supports_routes = supports_routes;
                view.lock().mark_all_dirty();
            }
            Err(error) => {
                let error: &dyn std::error::Error = &error;
                tracing::debug!(error, "failed to check whether the servers support routes");
            }
        }
        self.route_support_check_at =
            (!self.supports_routes).then(|| Instant::now() + ROUTE_SUPPORT_CHECK_INTERVAL);
    }

    /// Caches the catalog nodes, separating this cluster's nodes from all others. Returns whether
    /// any node still carries this cluster's former name.
    fn cache_nodes(&mut self, nodes: Vec<Node>) -> bool {
        let cluster = |node: &Node| node.meta.get(META_K8S_CLUSTER).cloned();
        let (own, foreign): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|node| cluster(node).is_some_and(|one| self.is_own(&one)));
        self.is_shared = foreign.iter().any(|node| cluster(node).is_some());
        // Pods are registered only on the nodes whose name ends in `-virtual`. Also cache the node
        // that received heartbeats under the former cluster name, so that it is removed like any
        // other empty node.
        let former_heartbeat = self.former.as_deref().map(plan::heartbeat_node);
        let own = own.into_iter().filter(|node| {
            node.name.ends_with(VIRTUAL_NODE_SUFFIX)
                || Some(&node.name) == former_heartbeat.as_ref()
        });
        self.nodes = own.map(|node| (node.name.clone(), node)).collect();
        self.taken_nodes.retain(|name| !self.nodes.contains_key(name));
        let foreign = foreign.into_iter().map(|node| node.name);
        self.foreign_nodes = foreign.chain(self.taken_nodes.iter().cloned()).collect();
        self.stale = self.nodes.keys().cloned().collect();
        for known in self.pods.values_mut() {
            known.retain_rows(|row| self.nodes.contains_key(&row.node));
        }
        self.former.is_some() && self.nodes.values().any(|node| cluster(node) == self.former)
    }

    /// Caches the service instances of a catalog node. Returns whether any instance still carries
    /// this cluster's former name.
    fn cache_instances(&mut self, node: &NodeName, instances: Vec<Instance>) -> bool {
        for known in self.pods.values_mut() {
            known.retain_rows(|row| row.node != *node);
        }
        let mut has_former = false;
        let is_own = |one: &Instance| plan::is_own(&one.service, |cluster| self.is_own(cluster));
        let own: Vec<_> = instances.into_iter().filter(is_own).collect();
        if own.is_empty() {
            self.emptied.insert(node.clone());
        }
        for instance in own {
            let service = &instance.service;
            let meta = |key: &str| service.meta.get(key).cloned();
            has_former |= self.former.is_some() && meta(META_K8S_CLUSTER) == self.former;
            let (namespace, pod) = (meta(META_K8S_NAMESPACE), meta(META_POD_NAME));
            let key = (namespace.unwrap_or_default(), pod.unwrap_or_default());
            let known = self.pods.entry(key).or_default();
            let uid = meta(META_POD_UID).unwrap_or_default();
            // An identity-only pod has no instance, so the proxy must also provide the name.
            let name = match service.kind {
                ServiceKind::ConnectProxy => service.proxy.destination_service_name.clone(),
                _ => service.service.to_string(),
            };
            if service.aliased_identity().is_none() {
                known.add_name(EndedPod { service: name, uid });
            }
            known.add_row(InstanceSummary::of(&instance));
        }
        has_former
    }
}
