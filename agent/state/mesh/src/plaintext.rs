//! Decides which services accept connections without mTLS, and names the ends of such connections.
//!
//! INVARIANT: a name from this module authorizes no call, because an address proves no identity.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use lictor_api::{
    contract::{META_K8S_CLUSTER, POD_METRICS_PORT},
    names::fold,
    traffic::v1::AddressName,
    types::{
        catalog::{NodeService, ServiceKind},
        config_entry::{GLOBAL, ProxyDefaults, ServiceDefaults},
        kubernetes::PodSettings,
    },
};
use lictor_core::state::{State, service_route::StoredRoute};

use crate::{permissive, selection};

/// The mesh addresses of one Kubernetes cluster.
#[derive(Debug, Default)]
pub struct AddressIndex {
    /// The proxies of each pod, sorted by port.
    pods: BTreeMap<IpAddr, Vec<Arc<NodeService>>>,
    /// Services can share an external IP, so the key includes the port.
    services: BTreeMap<(IpAddr, u16), String>,
    virtual_ips: BTreeMap<IpAddr, String>,
    /// The endpoints without a sidecar of Services that are partly in the mesh.
    outside_endpoints: BTreeMap<IpAddr, String>,
}

impl AddressIndex {
    pub fn new(state: &State, cluster: &str) -> Self {
        let mut index = Self::default();
        for proxy in state.catalog.instances().map(|instance| instance.service) {
            if proxy.kind != ServiceKind::ConnectProxy {
                continue;
            }
            let service = &proxy.proxy.destination_service_name;
            if let Some(address) = state.catalog.virtual_address(service) {
                index.virtual_ips.entry(address.into()).or_insert_with(|| service.clone());
            }
            let is_local = proxy.meta.get(META_K8S_CLUSTER).is_some_and(|it| it == cluster);
            let is_own = is_local && proxy.aliased_identity().is_none();
            let Some(pod) = PodSettings::of(proxy).filter(|_| is_own) else { continue };
            for address in proxy.address.parse().into_iter().chain(pod.second_address) {
                let proxies = index.pods.entry(address).or_default();
                proxies.push(Arc::clone(proxy));
                // Kubernetes can reuse an address before its previous pod is deregistered.
                proxies.sort_by_key(|it| (it.port, std::cmp::Reverse(it.create_index)));
                proxies.dedup_by_key(|it| it.port);
            }
        }
        for (_, stored) in state.service_routes.of_cluster(cluster) {
            let (route, Some(service)) = (&stored.route, main_service(stored)) else { continue };
            let outside = route.endpoints().filter(|it| it.proxies.is_empty());
            index.outside_endpoints.extend(outside.map(|it| (it.address, service.to_owned())));
            for address in route.cluster_ips.iter().chain(&route.external_ips) {
                let ports = route.ports.iter().map(|it| ((*address, it.port), service.to_owned()));
                index.services.extend(ports);
            }
        }
        index
    }

    pub fn caller(&self, address: IpAddr) -> Option<&str> {
        Some(&self.pods.get(&address)?.first()?.proxy.destination_service_name)
    }

    pub fn destination(&self, state: &State, address: IpAddr, port: u16) -> Option<AddressName> {
        if let Some(name) = self.virtual_ips.get(&lictor_api::ip::virtual_ipv4(address)) {
            return Some(AddressName { name: name.clone(), requires_mtls: true });
        }
        let name = self.services.get(&(address, port)).or_else(|| {
            let proxies = self.pods.get(&address).filter(|all| !is_metrics_port(all, port))?;
            let owner = proxies.iter().find(|it| it.proxy.local_service_port == port);
            Some(&owner.or(proxies.first())?.proxy.destination_service_name)
        });
        let Some(name) = name else {
            let name = self.outside_endpoints.get(&address)?.clone();
            return Some(AddressName { name, requires_mtls: false });
        };
        let pod = selection::typical_pod(state, name);
        let configured = pod.map(|pod| selection::settings_service(&state.config_entries, pod));
        let requires_mtls = !is_permissive(state, configured.as_deref().unwrap_or(name))
            && state.catalog.connect_instances(name).any(|it| is_transparent(it.service));
        Some(AddressName { name: name.clone(), requires_mtls })
    }
}

/// Returns whether `port` is open by design and leads to no application, like the sidecar's metrics
/// port. A call to it bypasses no intention.
fn is_metrics_port(proxies: &[Arc<NodeService>], port: u16) -> bool {
    proxies.first().and_then(|proxy| PodSettings::of(proxy)).is_some_and(|pod| {
        pod.auxiliary_ports.contains(&port)
            && !pod.own_ports.contains(&port)
            && (port == POD_METRICS_PORT || !pod.service_ports.contains(&port))
    })
}

/// Intentions name the pods of a Service. If their names differ, the Service's own name wins.
fn main_service(stored: &StoredRoute) -> Option<&str> {
    let proxies = stored.route.endpoints().flat_map(|endpoint| &endpoint.proxies);
    let names = proxies.map(|proxy| proxy.service.as_str());
    names.min_by_key(|name| (fold(name) != fold(&stored.route.mesh_service), *name))
}

/// Removes the ordinal, or the random suffix and the revision, that Kubernetes adds to a pod's name.
pub fn workload_name(pod: &str) -> &str {
    let is_number = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let is_random = |part: &str| !part.contains(['a', 'e', 'i', 'o', 'u', 'y', '0', '1', '3']);
    let is_revision = |part: &str| part.len() >= 6 && (is_random(part) || is_number(part));
    match pod.rsplit_once('-') {
        Some((owner, suffix)) if suffix.len() == 5 && is_random(suffix) => {
            owner.rsplit_once('-').filter(|(_, it)| is_revision(it)).map_or(owner, |(name, _)| name)
        }
        Some((owner, ordinal)) if is_number(ordinal) => owner,
        _ => pod,
    }
}

/// Returns whether callers can reach an instance of `service` without an intention.
pub fn accepts_plaintext(state: &State, service: &str) -> bool {
    is_permissive(state, service) || has_direct_proxy(state, service)
}

/// Returns whether an instance of `service` does not use the transparent proxy.
pub fn has_direct_proxy(state: &State, service: &str) -> bool {
    state.catalog.connect_instances(service).any(|it| !is_transparent(it.service))
}

fn is_transparent(proxy: &NodeService) -> bool {
    &*proxy.proxy.mode == "transparent"
}

/// Returns whether `service` is in permissive mode. Its `service-defaults` entry takes
/// precedence over `proxy-defaults`.
pub(crate) fn is_permissive(state: &State, service: &str) -> bool {
    let entries = &state.config_entries;
    if !permissive::is_allowed(entries) {
        return false;
    }
    let own = entries.find::<ServiceDefaults>(service).map(|entry| &entry.mutual_tls_mode);
    let global = entries.find::<ProxyDefaults>(GLOBAL).map(|entry| &entry.mutual_tls_mode);
    own.filter(|mode| !mode.is_empty()).or(global).is_some_and(|mode| mode == "permissive")
}
