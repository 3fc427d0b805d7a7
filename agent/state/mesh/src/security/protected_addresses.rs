//! Finds the addresses that transparent pods must not reach without mTLS (`plaintext-fallback`).
//!
//! A sidecar has routes only for the services that it may call. Without these addresses, it would
//! take any other service for a destination outside the mesh.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use imbl::OrdMap;
use lictor_api::{
    contract::META_K8S_CLUSTER,
    mesh::v1,
    types::{
        catalog::{NodeService, ServiceKind},
        config_entry::{MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS},
        kubernetes::{NamedPort, PodSettings, ServiceRoute},
    },
};
use lictor_core::state::{State, Topic, WatchSet, changed_keys};

use crate::{plaintext::is_permissive, selection::settings_service};

/// The addresses of each Kubernetes cluster.
pub type ByCluster = BTreeMap<String, BTreeSet<SocketAddr>>;

/// The addresses of one cluster. Its versions share memory, so each stream can keep the one it sent.
#[derive(Debug, Clone, Default)]
pub struct ProtectedAddresses(OrdMap<SocketAddr, ()>);

impl ProtectedAddresses {
    /// Returns whether the addresses have changed.
    pub fn replace(&mut self, wanted: &BTreeSet<SocketAddr>) -> bool {
        let removed = Vec::from_iter(self.0.keys().filter(|it| !wanted.contains(it)).copied());
        let added = Vec::from_iter(wanted.iter().filter(|it| !self.0.contains_key(*it)));
        for address in &removed {
            self.0.remove(address);
        }
        self.0.extend(added.iter().map(|address| (**address, ())));
        !(removed.is_empty() && added.is_empty())
    }

    /// Returns an update with only the differences from `sent`.
    pub fn changes_since(&self, sent: &Self) -> v1::WatchResponse {
        let mut update = v1::WatchResponse::default();
        for address in changed_keys(&sent.0, &self.0) {
            match self.0.contains_key(&address) {
                true => update.protected_addresses.push(address.into()),
                false => update.removed_protected_addresses.push(address.into()),
            }
        }
        update
    }
}

/// Like [`find`], and also adds the topics on which the result depends.
pub fn find_watched(state: &State, topics: &mut WatchSet) -> ByCluster {
    topics.add(Topic::Mesh);
    for kind in [MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS] {
        topics.add(Topic::ConfigKind(kind.into()));
    }
    find(state)
}

/// Returns the declared ports of all pods with a sidecar, and the ClusterIP ports that lead only to
/// them. External IPs and node ports are meant for clients outside the mesh, so they are omitted.
pub fn find(state: &State) -> ByCluster {
    let mut found = ByCluster::new();
    for proxy in state.catalog.instances().map(|instance| instance.service) {
        if proxy.kind == ServiceKind::ConnectProxy
            && let Some(cluster) = proxy.meta.get(META_K8S_CLUSTER)
            && !is_permissive(state, &settings_service(&state.config_entries, proxy))
        {
            found.entry(cluster.clone()).or_default().extend(pod_addresses(proxy));
        }
    }
    for (cluster, addresses) in &mut found {
        let mut of_services = Vec::new();
        for (_, stored) in state.service_routes.of_cluster(cluster) {
            let route = &stored.route;
            for port in route.ports.iter().filter(|it| leads_only_to(addresses, route, it)) {
                of_services
                    .extend(route.cluster_ips.iter().map(|it| SocketAddr::new(*it, port.port)));
            }
        }
        addresses.extend(of_services);
    }
    found
}

/// Metrics ports and ports that bypass the sidecar are open to all clients, so they are omitted.
fn pod_addresses(proxy: &NodeService) -> Vec<SocketAddr> {
    let Some(pod) = PodSettings::of(proxy) else { return Vec::new() };
    let mut ports = pod.declared_ports();
    ports.insert(proxy.proxy.local_service_port);
    ports.retain(|port| *port != 0 && !pod.auxiliary_ports.contains(port));
    let addresses = proxy.address.parse().into_iter().chain(pod.second_address);
    addresses.flat_map(|ip| ports.iter().map(move |port| SocketAddr::new(ip, *port))).collect()
}

fn leads_only_to(pods: &BTreeSet<SocketAddr>, route: &ServiceRoute, port: &NamedPort) -> bool {
    let targets = route.slices.iter().flat_map(|slice| {
        let target = slice.ports.iter().find(|it| it.name == port.name);
        let endpoints = slice.endpoints.iter();
        endpoints.filter_map(move |it| Some(SocketAddr::new(it.address, target?.port)))
    });
    let mut targets = targets.peekable();
    targets.peek().is_some() && targets.all(|target| pods.contains(&target))
}
