//! The listener of a transparent proxy, which receives connections that the kernel redirects.
//!
//! The listener has routes for every service that the proxy may connect to: one for its virtual
//! IPs, one for the addresses of its pods, and one for each port of the Kubernetes Services that
//! lead to it. Thousands of proxies may each reach thousands of services. To save memory, the
//! listener shares its data with the state instead of copying it. It builds a route only when the
//! data for that route has changed.

mod changes;
mod kubernetes;

use std::collections::BTreeSet;

use lictor_api::{
    ServiceName,
    contract::REDIRECTED_PORT,
    names,
    namespace::{Pattern, namespace_of, patterns_matching},
    types::{
        catalog::{ConnectProxyConfig, NodeService},
        config_entry::{
            GLOBAL, MESH, MeshConfig, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_ROUTER,
            SERVICE_SPLITTER, ServiceDefaults,
        },
    },
};
use lictor_core::{
    acl::Caller,
    feature_level::SERVICE_ROUTES_LEVEL,
    state::{
        CertificateAuthority, ConfigEntries, Folded, Instance, ServiceRoutes, State, Topic,
        WatchSet, catalog::mesh::Mesh, config_entry::is_dialed_directly,
    },
};

pub use self::changes::RouteChange;
use super::{
    CompileOptions,
    config::{RouteMatch, TransparentRoute},
    endpoints::{Candidates, CatalogReader, TargetSelector, is_visible, pod_endpoint},
    failover::ResolvedUpstream,
    service_route::CallerLocation,
    upstream_chain::{ChainContext, UpstreamChain},
    upstream_settings::UpstreamSettings,
};
use crate::{
    chain::Location,
    intention::{self, ANY},
    locality::Locality,
    routing::{CHAIN_KINDS, add_chain_sources, add_chain_targets, has_chain, service_key},
};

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
    /// A superset of the services that the proxy has routes for, and of the targets of their
    /// discovery chains. `None` stands for all services.
    scope: Option<BTreeSet<Folded<ServiceName>>>,
    /// The services in `scope`.
    mesh: Mesh,
    supports_target_ports: bool,
    supports_http: bool,
    supports_http_target_ports: bool,
    locality: Option<Locality>,
    /// The location of the proxy's pod. Set only if the proxy gets routes for the Kubernetes
    /// Services of its cluster.
    location: Option<CallerLocation>,
    service_routes: ServiceRoutes,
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
        locality: Option<&Locality>,
        options: CompileOptions<'_>,
    ) -> Option<Self> {
        if !options.supports_transparent || merged.mode != "transparent" {
            return None;
        }
        let service = &merged.destination_service_name;
        topics.add(Topic::ConfigKind(MESH.into()));
        patterns_matching(service).for_each(|source| topics.add(Topic::intentions_from(&source)));
        let scope = find_scope(state, topics, service, options);
        // These topics also cover each service's `service-defaults` and chain entries, and the
        // chain entries that lead to it.
        match &scope {
            Some(services) => services.iter().for_each(|it| topics.add(Topic::Connect(it.clone()))),
            None => topics.add(Topic::Mesh),
        }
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
            mesh: state.catalog.mesh(scope.as_ref()),
            scope,
            supports_target_ports,
            supports_http: options.supports_http,
            supports_http_target_ports: options.supports_http_target_ports,
            locality: locality.cloned(),
            location: CallerLocation::from_pod_proxy(registered).filter(|_| gets_service_routes),
            service_routes: state.service_routes.clone(),
        })
    }

    /// Returns whether any service in the listener's scope has a router or a splitter.
    pub(super) fn reaches_router_or_splitter(&self) -> bool {
        [SERVICE_ROUTER, SERVICE_SPLITTER].into_iter().any(|kind| match &self.scope {
            Some(scope) => scope.iter().any(|it| self.entries.get(kind, it.as_str()).is_some()),
            None => self.entries.list(kind).next().is_some(),
        })
    }

    /// Returns the routes for the pod addresses and the virtual IPs of a service. The result is
    /// empty if the proxy may not connect to the service.
    fn build_mesh_service_routes(&self, service: &Folded<ServiceName>) -> Vec<TransparentRoute> {
        let Some((chain, settings)) = self.compile_reachable_chain(service) else {
            return Vec::new();
        };
        let reader = self.catalog_reader();
        if reader.authorize_service(service.as_str(), self.mesh.endpoints(service)).is_err() {
            return Vec::new();
        }
        self.build_pod_address_route(service, &settings)
            .into_iter()
            .chain(self.build_virtual_ip_route(service, &chain, &settings))
            .collect()
    }

    /// Returns the discovery chain of a service and the proxy's settings for it. Returns `None`
    /// unless the proxy may connect to the service or to one of the chain's targets.
    fn compile_reachable_chain(
        &self,
        service: &Folded<ServiceName>,
    ) -> Option<(UpstreamChain, UpstreamSettings)> {
        if self.scope.as_ref().is_some_and(|scope| !scope.contains(service)) {
            return None;
        }
        let name = service.as_str();
        let is_allowed = self.may_connect_to(name);
        if !is_allowed && !has_chain(&self.entries, name) {
            return None;
        }
        let context = ChainContext {
            entries: &self.entries,
            location: Location { datacenter: &self.datacenter, trust_domain: &self.trust_domain },
            supports_http: self.supports_http,
        };
        let settings = self.settings_for(name);
        let chain = UpstreamChain::compile(context, name, settings.protocol());
        let is_reachable = is_allowed || chain.local_services().any(|it| self.may_connect_to(it));
        is_reachable.then_some((chain, settings))
    }

    fn may_connect_to(&self, service: &str) -> bool {
        if self.supports_http {
            intention::may_send(&self.entries, &self.service, service, self.default_allow)
        } else {
            intention::permits(&self.entries, &self.service, service, self.default_allow)
        }
    }

    fn settings_for(&self, service: &str) -> UpstreamSettings {
        UpstreamSettings::read(service, None, self.entries.find::<ServiceDefaults>(&self.service))
    }

    fn catalog_reader(&self) -> CatalogReader<'_> {
        CatalogReader {
            trust_domain: &self.trust_domain,
            datacenter: &self.datacenter,
            viewer: self.viewer.as_ref(),
        }
    }

    fn visible_instances(
        &self,
        service: &Folded<ServiceName>,
    ) -> impl Iterator<Item = Instance<'_>> {
        self.mesh.endpoints(service).filter(|it| is_visible(self.viewer.as_ref(), it))
    }

    fn find_catalog_candidates(&self, target: &TargetSelector<'_>) -> Result<Candidates, String> {
        let (reader, service) = (self.catalog_reader(), service_key(target.service));
        reader.authorize_service(target.service, self.mesh.endpoints(&service))?;
        reader.find_candidates(target, self.mesh.endpoints(&service))
    }

    /// Builds the route for the pod IPs of a service, which ignores the service's discovery chain.
    /// Returns `None` if the proxy may reach no pod, or if target ports are not supported.
    fn build_pod_address_route(
        &self,
        service: &Folded<ServiceName>,
        settings: &UpstreamSettings,
    ) -> Option<TransparentRoute> {
        let name = service.as_str();
        if !self.supports_target_ports || !self.may_connect_to(name) {
            return None;
        }
        let pod = |instance| pod_endpoint(instance, &self.trust_domain, &self.datacenter);
        let pods: Vec<_> = self.visible_instances(service).filter_map(pod).collect();
        (!pods.is_empty()).then(|| {
            let resolved = ResolvedUpstream::from_endpoints(pods, None);
            self.build_route(
                format!("{name}:pods"),
                RouteMatch::PodAddresses,
                name,
                resolved,
                settings,
            )
        })
    }

    /// Builds the route for the virtual IPs of a service. Returns `None` if the service has none.
    fn build_virtual_ip_route(
        &self,
        service: &Folded<ServiceName>,
        chain: &UpstreamChain,
        settings: &UpstreamSettings,
    ) -> Option<TransparentRoute> {
        let (name, mut addresses) = (service.as_str(), self.mesh.addresses(service));
        // A chain can lead to other services, so it keeps the addresses of a service without
        // instances. These include the ClusterIPs of a Kubernetes Service that is scaled to zero.
        if addresses.is_empty() && has_chain(&self.entries, name) {
            addresses = self.mesh.reserved_addresses(service);
        }
        if addresses.is_empty() {
            return None;
        }
        let direct_by_entry = [(SERVICE_DEFAULTS, name), (PROXY_DEFAULTS, GLOBAL)]
            .into_iter()
            .any(|(kind, name)| is_dialed_directly(self.entries.get(kind, name).map(|it| &**it)));
        let is_direct = |it: Instance<'_>| it.service.proxy.transparent_proxy.dialed_directly;
        let dialed_directly = direct_by_entry || self.visible_instances(service).any(is_direct);
        let find_candidates = |target: &TargetSelector<'_>| self.find_catalog_candidates(target);
        let resolved = ResolvedUpstream::resolve(chain, self.locality.as_ref(), &find_candidates);
        let matches = RouteMatch::Virtual { addresses, dialed_directly };
        Some(self.build_route(format!("{name}:virtual"), matches, name, resolved, settings))
    }

    fn build_route(
        &self,
        id: String,
        matches: RouteMatch,
        service: &str,
        resolved: ResolvedUpstream,
        settings: &UpstreamSettings,
    ) -> TransparentRoute {
        let (cluster, http) = resolved.into_clusters(&id, service, &self.datacenter, settings);
        TransparentRoute { id, matches, cluster, http }
    }
}

/// Returns the services that the routes of `source` may depend on, or `None` for all services.
fn find_scope(
    state: &State,
    topics: &mut WatchSet,
    source: &str,
    options: CompileOptions<'_>,
) -> Option<BTreeSet<Folded<ServiceName>>> {
    if options.default_allow {
        return None;
    }
    let entries = &state.config_entries;
    let mut services: BTreeSet<_> = if options.supports_http {
        intention::possibly_reachable(entries, source).map(service_key).collect()
    } else {
        intention::reachable(entries, source).map(service_key).collect()
    };
    if services.contains(&service_key(ANY)) {
        return None;
    }
    let wildcards: Vec<_> =
        services.extract_if(.., |it| Pattern::parse(it.as_str()).is_wildcard()).collect();
    if !wildcards.is_empty() {
        let namespaces: BTreeSet<_> =
            wildcards.iter().filter_map(|it| Pattern::parse(it.as_str()).namespace()).collect();
        let mesh = state.catalog.mesh(None);
        let chains = CHAIN_KINDS.into_iter().flat_map(|kind| entries.list(kind));
        let chains = chains.map(|entry| service_key(entry.name()));
        let is_member = |it: &Folded<ServiceName>| namespaces.contains(namespace_of(it.as_str()));
        services.extend(mesh.services().filter(|it| is_member(it)).cloned());
        services.extend(chains.filter(is_member));
    }
    wildcards.into_iter().for_each(|namespace| topics.add(Topic::Connect(namespace)));
    add_chain_sources(entries, &mut services);
    add_chain_targets(entries, &mut services);
    Some(services)
}
