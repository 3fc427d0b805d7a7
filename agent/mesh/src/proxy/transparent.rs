//! The listener of a transparent proxy, which receives connections that the kernel redirects.
//!
//! The listener has routes for every service that the proxy may connect to: one for its virtual
//! IPs, one for the addresses of its pods, and one for each port of the Kubernetes Services that
//! lead to it. Thousands of proxies may each reach thousands of services. To save memory, the
//! listener shares its data with the state instead of copying it. It builds a route only when the
//! data for that route has changed.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    ServiceName,
    contract::REDIRECTED_PORT,
    names,
    types::{
        catalog::{ConnectProxyConfig, NodeService},
        config_entry::{
            GLOBAL, MESH, MeshConfig, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
            ServiceDefaults,
        },
    },
};
use lictor_core::{
    acl::{Access, Caller},
    feature_level::SERVICE_ROUTES_LEVEL,
    state::{
        CertificateAuthority, ConfigEntries, Folded, Instance, ServiceRoutes, State, Topic,
        WatchSet,
        catalog::{fold, mesh::Mesh},
        config_entry::is_dialed_directly,
        service_route::RouteKey,
    },
};

use super::{
    CompileOptions,
    config::{Cluster, Endpoint, RouteMatch, TransparentRoute},
    endpoints::{endpoint, is_healthy, is_visible, pod_endpoint},
    service_route::{self, AllowedIdentities, CallerLocation},
    settings::cluster_limits,
};
use crate::intention::{self, ANY};

#[derive(Debug, Clone)]
pub struct TransparentListener {
    /// The loopback port to which the kernel redirects connections.
    pub port: u16,
    /// Whether connections to addresses outside the mesh are rejected instead of passed through.
    pub mesh_destinations_only: bool,
    /// The proxy's service, in lower case.
    service: String,
    trust_domain: String,
    datacenter: String,
    default_allow: bool,
    viewer: Option<Caller>,
    entries: ConfigEntries,
    /// A superset of the services that the proxy may connect to.
    mesh: Mesh,
    supports_target_ports: bool,
    /// The location of the proxy's pod. Set only if the proxy gets routes for the Kubernetes
    /// Services of its cluster.
    location: Option<CallerLocation>,
    service_routes: ServiceRoutes,
}

/// The mesh services and Kubernetes Services whose routes must be compared.
#[derive(Default)]
struct ServicesToCompare {
    services: BTreeSet<Folded<ServiceName>>,
    kubernetes_services: BTreeSet<RouteKey>,
}

impl TransparentListener {
    /// Compiles the listener for redirected connections. Returns `None` unless the proxy is in
    /// transparent mode and its version supports that mode.
    pub(super) fn compile(
        state: &State,
        topics: &mut WatchSet,
        ca: &CertificateAuthority,
        registered: &NodeService,
        merged: &ConnectProxyConfig,
        options: CompileOptions<'_>,
    ) -> Option<Self> {
        if !options.supports_transparent || merged.mode != "transparent" {
            return None;
        }
        let service = &merged.destination_service_name;
        topics.add(Topic::ConfigKind(MESH.into()));
        topics.add(Topic::intentions_from(service));
        topics.add(Topic::intentions_from(ANY));
        let reachable = || intention::reachable(&state.config_entries, service);
        let services = if options.default_allow || reachable().any(|name| name == ANY) {
            topics.add(Topic::Mesh);
            None
        } else {
            let services: BTreeSet<_> =
                reachable().map(|name| fold(&ServiceName::from(name))).collect();
            services.iter().for_each(|service| topics.add(Topic::Connect(service.clone())));
            Some(services)
        };
        let mesh = state.config_entries.find::<MeshConfig>(MESH);
        // An older server does not tell its sidecars to accept target ports.
        let supports_target_ports =
            options.supports_target_ports && state.cluster.feature_level >= SERVICE_ROUTES_LEVEL;
        // Service routes are not filtered by ACLs, so only a pod's own credential receives them.
        let gets_service_routes = supports_target_ports && options.viewer.is_none();
        Some(Self {
            port: match merged.transparent_proxy.outbound_listener_port {
                0 => REDIRECTED_PORT,
                port => port,
            },
            mesh_destinations_only: mesh
                .is_some_and(|mesh| mesh.transparent_proxy.mesh_destinations_only),
            service: names::fold(service).into_owned(),
            trust_domain: ca.trust_domain(),
            datacenter: options.datacenter.to_owned(),
            default_allow: options.default_allow,
            viewer: options.viewer.cloned(),
            entries: state.config_entries.clone(),
            mesh: state.catalog.mesh(services.as_ref()),
            supports_target_ports,
            location: CallerLocation::from_pod_proxy(registered).filter(|_| gets_service_routes),
            service_routes: state.service_routes.clone(),
        })
    }

    /// Returns the routes that are new or changed in `new`, and the IDs of the removed ones.
    pub fn changes(old: Option<&Self>, new: Option<&Self>) -> (Vec<TransparentRoute>, Vec<String>) {
        let candidates = match (old, new) {
            (Some(old), Some(new)) if new.has_same_inputs(old) => new.possibly_changed_since(old),
            _ => ServicesToCompare::from_listeners(old.into_iter().chain(new)),
        };
        let (mut changed, mut removed) = (Vec::new(), Vec::new());
        let mut compare = |build: &dyn Fn(&Self) -> Vec<TransparentRoute>| {
            let before = old.into_iter().flat_map(build).map(|route| (route.id.clone(), route));
            let mut before: BTreeMap<_, _> = before.collect();
            let now = new.into_iter().flat_map(build);
            changed.extend(now.filter(|route| before.remove(&route.id).as_ref() != Some(route)));
            removed.extend(before.into_keys());
        };
        for service in &candidates.services {
            compare(&|listener| listener.build_mesh_service_routes(service));
        }
        for key in &candidates.kubernetes_services {
            compare(&|listener| listener.build_kubernetes_service_routes(key));
        }
        (changed, removed)
    }

    /// Returns the routes for the pod addresses and the virtual IPs of a service. The result is
    /// empty if the proxy may not connect to the service.
    fn build_mesh_service_routes(&self, service: &Folded<ServiceName>) -> Vec<TransparentRoute> {
        // ACL rules are case-sensitive, but `service` was converted to lower case. Check the
        // permission against the spelling that each instance used in its registration.
        let may_read = |viewer: &Caller| {
            let instances = self.mesh.endpoints(service);
            let mut spellings = instances.filter_map(|it| it.service.mesh_destination());
            spellings.any(|spelling| viewer.may(&Access::read_service(&spelling.into())))
        };
        if !self.may_connect_to(service) || !self.viewer.as_ref().is_none_or(may_read) {
            return Vec::new();
        }
        self.build_pod_address_route(service)
            .into_iter()
            .chain(self.build_virtual_ip_route(service))
            .collect()
    }

    fn may_connect_to(&self, service: &Folded<ServiceName>) -> bool {
        intention::permits(&self.entries, &self.service, service.as_str(), self.default_allow)
    }

    fn visible_instances(
        &self,
        service: &Folded<ServiceName>,
    ) -> impl Iterator<Item = Instance<'_>> {
        self.mesh.endpoints(service).filter(|it| is_visible(self.viewer.as_ref(), it))
    }

    /// Builds the route for the pod IPs of a service. Returns `None` if the service has no pods, or
    /// if target ports are not supported.
    fn build_pod_address_route(&self, service: &Folded<ServiceName>) -> Option<TransparentRoute> {
        let instances = self.supports_target_ports.then(|| self.visible_instances(service))?;
        let pod = |instance| pod_endpoint(instance, &self.trust_domain, &self.datacenter);
        let pods: Vec<_> = instances.filter_map(pod).collect();
        (!pods.is_empty()).then(|| TransparentRoute {
            id: format!("{service}:pods"),
            matches: RouteMatch::PodAddresses,
            cluster: self.build_cluster(service.as_str(), pods),
        })
    }

    /// Builds the route for the virtual IPs of a service. Returns `None` if the service has none.
    fn build_virtual_ip_route(&self, service: &Folded<ServiceName>) -> Option<TransparentRoute> {
        let (name, addresses) = (service.as_str(), self.mesh.addresses(service));
        if addresses.is_empty() {
            return None;
        }
        let direct_by_entry = [(SERVICE_DEFAULTS, name), (PROXY_DEFAULTS, GLOBAL)]
            .into_iter()
            .any(|(kind, name)| is_dialed_directly(self.entries.get(kind, name).map(|it| &**it)));
        let is_direct = |it: Instance<'_>| it.service.proxy.transparent_proxy.dialed_directly;
        let dialed_directly = direct_by_entry || self.visible_instances(service).any(is_direct);
        let endpoint = |instance| endpoint(instance, &self.trust_domain, &self.datacenter);
        let healthy = self.visible_instances(service).filter(is_healthy);
        Some(TransparentRoute {
            id: format!("{service}:virtual"),
            matches: RouteMatch::Virtual { addresses, dialed_directly },
            cluster: self.build_cluster(name, healthy.filter_map(endpoint).collect()),
        })
    }

    /// Returns the routes for the ports of a Kubernetes Service. The result is empty unless the
    /// Service leads to a mesh service that the proxy may connect to.
    fn build_kubernetes_service_routes(&self, key: &RouteKey) -> Vec<TransparentRoute> {
        let location = self.location.as_ref().filter(|location| location.cluster == key.cluster);
        let Some((location, stored)) = location.zip(self.service_routes.get(key)) else {
            return Vec::new();
        };
        let allowed = stored.mesh_services.iter().filter(|name| self.may_connect_to(name));
        let allowed: BTreeSet<&str> = allowed.map(Folded::as_str).collect();
        let Some(first) = allowed.first() else { return Vec::new() };
        // Logs, metrics and limits use the name of a mesh service. Prefer the Service's own name.
        let name = allowed.get(&*names::fold(&stored.route.mesh_service)).unwrap_or(first);
        let (trust_domain, datacenter) = (&*self.trust_domain, &*self.datacenter);
        let identities = AllowedIdentities { trust_domain, datacenter, allowed: &allowed };
        let route = |mut port: service_route::PortRoute| {
            if self.mesh_destinations_only {
                port.matches.plaintext_endpoints.clear();
            }
            let cluster = self.build_cluster(name, port.endpoints);
            TransparentRoute {
                id: port.id,
                matches: RouteMatch::ServicePort(port.matches),
                cluster,
            }
        };
        service_route::compile_port_routes(&stored.route, location, identities)
            .into_iter()
            .map(route)
            .collect()
    }

    fn build_cluster(&self, service: &str, endpoints: Vec<Endpoint>) -> Cluster {
        let defaults = self.entries.find::<ServiceDefaults>(&self.service);
        Cluster {
            service: service.to_owned(),
            datacenter: self.datacenter.clone(),
            limits: cluster_limits(service, None, defaults),
            endpoints,
        }
    }

    fn possibly_changed_since(&self, before: &Self) -> ServicesToCompare {
        let mut configured = BTreeSet::new();
        for (kind, name) in self.entries.changed_since(&before.entries) {
            let affects_all = match (&*kind, name.as_str()) {
                (PROXY_DEFAULTS, _) | (SERVICE_INTENTIONS, ANY) => true,
                (SERVICE_DEFAULTS, name) if name == self.service => true,
                (SERVICE_DEFAULTS | SERVICE_INTENTIONS, name) => {
                    configured.insert(fold(&ServiceName::from(name)));
                    false
                }
                _ => false,
            };
            if affects_all {
                return ServicesToCompare::from_listeners([before, self]);
            }
        }
        let mut kubernetes_services: BTreeSet<_> =
            self.service_routes.changed_since(&before.service_routes).collect();
        if let Some(location) = self.location.as_ref().filter(|_| !configured.is_empty()) {
            let routes = self.service_routes.of_cluster(&location.cluster);
            let affected = routes.filter(|(_, it)| !it.mesh_services.is_disjoint(&configured));
            kubernetes_services.extend(affected.map(|(key, _)| key.clone()));
        }
        let mut services = self.mesh.changed_since(&before.mesh);
        services.extend(configured);
        ServicesToCompare { services, kubernetes_services }
    }

    /// Returns whether two versions of this listener agree on the settings that all upstreams
    /// depend on, such as the ACL permissions and the proxy's identity. If any of these settings
    /// differs, every upstream must be rebuilt.
    fn has_same_inputs(&self, other: &Self) -> bool {
        let same_permissions = match (&self.viewer, &other.viewer) {
            (Some(viewer), Some(other)) => viewer.has_same_permissions(other),
            (viewer, other) => viewer.is_none() && other.is_none(),
        };
        same_permissions
            && self.service == other.service
            && self.trust_domain == other.trust_domain
            && self.datacenter == other.datacenter
            && self.default_allow == other.default_allow
            && self.mesh_destinations_only == other.mesh_destinations_only
            && self.location == other.location
            && self.supports_target_ports == other.supports_target_ports
    }
}

impl ServicesToCompare {
    /// Returns all mesh services and Kubernetes Services that any of the listeners may have a route
    /// for.
    fn from_listeners<'a>(listeners: impl IntoIterator<Item = &'a TransparentListener>) -> Self {
        let mut all = Self::default();
        for listener in listeners {
            all.services.extend(listener.mesh.services().cloned());
            if let Some(location) = &listener.location {
                let routes = listener.service_routes.of_cluster(&location.cluster);
                all.kubernetes_services.extend(routes.map(|(key, _)| key.clone()));
            }
        }
        all
    }
}
