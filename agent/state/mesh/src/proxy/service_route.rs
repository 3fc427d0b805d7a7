//! Selects the endpoints of a Kubernetes Service for one caller, with the rules of kube-proxy.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use lictor_api::{
    SpiffeId,
    contract::{META_K8S_CLUSTER, POD_PROXY_PORT},
    names::fold,
    types::{
        catalog::NodeService,
        kubernetes::{
            EndpointProxy, EndpointState, NamedPort, PodSettings, PortProtocol, RouteName,
            ServiceRoute, SliceEndpoint,
        },
    },
};
use lictor_core::state::{Instance, service_route::RouteKey};

use super::{
    config::{Endpoint, PodEndpoint, ServicePort},
    endpoints::{Candidates, TargetSelector},
};

/// The cluster, node and zone of a calling pod. The default is near no endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct CallerLocation {
    pub(super) cluster: String,
    node: String,
    zone: String,
}

/// The caller of a Service, and the endpoints that it may use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RouteOptions<'a> {
    pub(crate) caller: &'a CallerLocation,
    pub(crate) trust_domain: &'a str,
    pub(crate) datacenter: &'a str,
    /// Lowercase names of the services that the caller may reach.
    pub(crate) allowed: &'a BTreeSet<&'a str>,
    /// Whether the caller may use endpoints without a sidecar.
    pub(crate) allows_plaintext: bool,
}

/// The route of a transparent proxy for some addresses of one Service port.
pub(super) struct AddressedPort<'a> {
    pub(super) id: String,
    pub(super) matches: ServicePort,
    pub(super) port: PortRoute<'a>,
}

/// The endpoints of one IP family behind one port of a Service.
pub(crate) struct PortRoute<'a> {
    /// Whether all traffic goes to the default port of a pod with a sidecar. This is also true for
    /// a Service without endpoints.
    pub(crate) leads_to_default_port: bool,
    /// The HTTP protocol that the Service declares for the port.
    pub(super) protocol: Option<PortProtocol>,
    /// The ready and terminating endpoints that the caller may connect to.
    backends: Vec<Backend<'a>>,
    is_node_local: bool,
    options: RouteOptions<'a>,
}

/// The pods with a sidecar that receive a caller's connections to a Service port.
pub(super) struct SelectedPods<'a> {
    pub(super) pods: Vec<(&'a EndpointProxy, Endpoint)>,
    /// Whether the pods are terminating, because no endpoint is ready.
    pub(super) are_last_resort: bool,
}

/// An endpoint with the target port of one Service port.
type Backend<'a> = (&'a SliceEndpoint, u16);

impl CallerLocation {
    /// Returns the location of a proxy's pod, or `None` unless `proxy` is the registration of a
    /// pod's proxy.
    pub(super) fn from_pod_proxy(proxy: &NodeService) -> Option<Self> {
        let PodSettings { node, zone, .. } = PodSettings::of(proxy)?;
        Some(Self { cluster: proxy.meta.get(META_K8S_CLUSTER)?.clone(), node, zone })
    }

    /// Returns the key of a Service in the pod's cluster.
    pub(super) fn key_of(&self, service: &RouteName) -> RouteKey {
        RouteKey { cluster: self.cluster.clone(), name: service.clone() }
    }

    /// Returns the part of this location that affects the endpoints of `service`. Callers with
    /// equal results share the endpoints.
    pub(super) fn relevant_to(&self, service: &ServiceRoute) -> Self {
        let uses_node =
            service.is_node_local || service.endpoints().any(|it| !it.for_nodes.is_empty());
        let uses_zone = service.endpoints().any(|it| !it.for_zones.is_empty());
        Self {
            cluster: self.cluster.clone(),
            node: if uses_node { self.node.clone() } else { String::new() },
            zone: if uses_zone { self.zone.clone() } else { String::new() },
        }
    }
}

impl<'a> PortRoute<'a> {
    fn new(
        service: &'a ServiceRoute,
        port: &NamedPort,
        is_ipv6: bool,
        options: RouteOptions<'a>,
    ) -> Self {
        let mut backends = backends_for_port(service, port, is_ipv6);
        // A pod that denies the caller would reset its share of the connections.
        backends.retain(|backend| {
            proxy_for_backend(backend)
                .is_none_or(|it| options.allowed.contains(&*fold(&it.service)))
        });
        let leads_to_default_port = leads_to_default_port(service, port, options);
        let protocol = port.protocol;
        Self { leads_to_default_port, protocol, backends, is_node_local: false, options }
    }

    /// Returns the port `number` of a route's backend. A dual-stack Service lists each pod twice, so
    /// the other IP family is used only if the preferred one has no endpoint.
    pub(crate) fn of_backend(
        service: &'a ServiceRoute,
        number: u16,
        prefers_ipv6: bool,
        options: RouteOptions<'a>,
    ) -> Option<Self> {
        let port = service.ports.iter().find(|port| port.port == number)?;
        let preferred = Self::new(service, port, prefers_ipv6, options);
        Some(match preferred.backend_count() {
            0 => Self::new(service, port, !prefers_ipv6, options),
            _ => preferred,
        })
    }

    /// Applies the Service's `internalTrafficPolicy`, as for a call to its ClusterIP.
    pub(super) fn at_cluster_ip(self, service: &ServiceRoute) -> Self {
        Self { is_node_local: service.is_node_local, ..self }
    }

    pub(crate) fn backend_count(&self) -> usize {
        self.backends.len()
    }

    /// Returns the proxy and the target port of each backend with a sidecar.
    pub(crate) fn mesh_backends(&self) -> impl Iterator<Item = (&'a EndpointProxy, u16)> {
        self.backends.iter().filter_map(|backend| Some((proxy_for_backend(backend)?, backend.1)))
    }

    /// Returns whether the caller may use a backend without a sidecar.
    pub(super) fn has_plaintext_backend(&self) -> bool {
        self.options.allows_plaintext && self.backends.iter().any(|it| it.0.proxies.is_empty())
    }

    /// Applies the rules of kube-proxy to the pods in a subset. The subset comes first, so that
    /// topology hints cannot hide all of its pods.
    pub(super) fn select_pods(
        &self,
        is_in_subset: impl Fn(&EndpointProxy) -> bool,
    ) -> SelectedPods<'a> {
        let mut backends = self.backends.clone();
        backends.retain(|backend| proxy_for_backend(backend).is_none_or(&is_in_subset));
        let selected =
            select_backends_for_caller(backends, self.options.caller, self.is_node_local);
        SelectedPods {
            are_last_resort: selected.iter().all(|(it, _)| it.state == EndpointState::Terminating),
            pods: selected.into_iter().filter_map(|it| mesh_endpoint(it, self.options)).collect(),
        }
    }

    /// Returns the pods that belong to `target`. Subset filters and localities need the pod's
    /// catalog registration, which is found among `instances` by the proxy's address.
    pub(super) fn find_candidates<'i, I: Iterator<Item = Instance<'i>>>(
        &self,
        target: &TargetSelector<'_>,
        instances: impl FnOnce() -> I,
    ) -> Candidates {
        let registered = LazyCell::new(|| index_by_address(instances()));
        let registration =
            |proxy: &EndpointProxy| registered.get(&(proxy.address, proxy.port)).copied();
        let selected = self.select_pods(|proxy| {
            !target.subset.is_selective()
                || registration(proxy).is_some_and(|instance| target.subset.includes(&instance))
        });
        let mut candidates: Candidates = Candidates {
            are_last_resort: selected.are_last_resort,
            examined: self.backend_count(),
            ..Candidates::default()
        };
        for (proxy, endpoint) in selected.pods {
            candidates.tiers[target.tier(|| registration(proxy))].push(endpoint);
        }
        candidates
    }

    /// Like [`Self::find_candidates`], but includes the endpoints without a sidecar. They belong to
    /// no subset.
    pub(super) fn find_backend_candidates<'i, I: Iterator<Item = Instance<'i>>>(
        &self,
        target: &TargetSelector<'_>,
        instances: impl FnOnce() -> I,
    ) -> Candidates {
        let mut candidates = self.find_candidates(target, instances);
        if !target.subset.is_selective() {
            candidates.tiers[target.tier(|| None)].extend(self.plaintext_endpoints());
        }
        candidates
    }

    /// Returns the endpoints with and without a sidecar.
    pub(super) fn all_endpoints(&self) -> Vec<Endpoint> {
        let pods = self.select_pods(|_| true).pods.into_iter().map(|(_, endpoint)| endpoint);
        pods.chain(self.plaintext_endpoints()).collect()
    }

    fn plaintext_endpoints(&self) -> impl Iterator<Item = Endpoint> + use<> {
        self.select_plaintext_endpoints().into_iter().map(|address| Endpoint {
            address: address.ip().to_string(),
            port: address.port(),
            weight: 1,
            is_plaintext: true,
            ..Endpoint::default()
        })
    }

    fn select_plaintext_endpoints(&self) -> Vec<SocketAddr> {
        let is_plaintext = |backend: &Backend<'_>| backend.0.proxies.is_empty();
        if !self.has_plaintext_backend() {
            return Vec::new();
        }
        let backends = self.backends.clone();
        let selected =
            select_backends_for_caller(backends, self.options.caller, self.is_node_local);
        let plaintext = selected.into_iter().filter(is_plaintext);
        plaintext.map(|(endpoint, port)| SocketAddr::new(endpoint.address, port)).collect()
    }
}

pub(crate) fn index_by_address<'i>(
    instances: impl Iterator<Item = Instance<'i>>,
) -> BTreeMap<(IpAddr, u16), Instance<'i>> {
    let with_key = |it: Instance<'i>| Some(((it.address().parse().ok()?, it.service.port), it));
    instances.filter_map(with_key).collect()
}

/// Returns a route for each port, kind of address and IP family of a Service.
pub(super) fn compile_port_routes<'a>(
    service: &'a ServiceRoute,
    options: RouteOptions<'a>,
) -> Vec<AddressedPort<'a>> {
    let mut routes = Vec::new();
    for (is_cluster_ip, is_ipv6) in [(true, false), (true, true), (false, false), (false, true)] {
        let all = if is_cluster_ip { &service.cluster_ips } else { &service.external_ips };
        let addresses: Vec<IpAddr> =
            all.iter().copied().filter(|address| address.is_ipv6() == is_ipv6).collect();
        if addresses.is_empty() {
            continue;
        }
        let kind = if is_cluster_ip { "cluster" } else { "external" };
        let family = if is_ipv6 { "ipv6" } else { "ipv4" };
        // `internalTrafficPolicy` does not apply to external addresses.
        let is_node_local = service.is_node_local && is_cluster_ip;
        for port in &service.ports {
            let route =
                PortRoute { is_node_local, ..PortRoute::new(service, port, is_ipv6, options) };
            routes.push(AddressedPort {
                id: format!("{}/{}:{}:{kind}-{family}", service.namespace, service.name, port.port),
                matches: ServicePort {
                    addresses: addresses.clone(),
                    port: port.port,
                    is_cluster_ip,
                    plaintext_endpoints: route.select_plaintext_endpoints(),
                    affinity_seconds: service.affinity_seconds,
                    ..ServicePort::default()
                },
                port: route,
            });
        }
    }
    routes
}

/// Returns the pods that a Service selects under another name, whatever their state, as endpoints
/// that are reached by their own addresses.
pub(super) fn selected_pods(service: &ServiceRoute, options: RouteOptions<'_>) -> Vec<Endpoint> {
    // A dual-stack Service lists each pod twice.
    let mut pods = BTreeMap::<(IpAddr, u16), (&EndpointProxy, Option<IpAddr>)>::new();
    for endpoint in service.endpoints() {
        let selected = endpoint.proxies.iter();
        for proxy in selected.filter(|proxy| proxy.selected_by.contains(&service.own_service)) {
            let (_, second) = pods.entry((proxy.address, proxy.port)).or_insert((proxy, None));
            *second = second.or(Some(endpoint.address).filter(|ip| *ip != proxy.address));
        }
    }
    let endpoint = |(proxy, second_address): (&EndpointProxy, Option<IpAddr>)| {
        let pod = PodEndpoint {
            second_address,
            default_port: proxy.default_port,
            default_port_only: proxy.port != POD_PROXY_PORT,
            ..PodEndpoint::default()
        };
        let identity = SpiffeId::service(options.trust_domain, options.datacenter, &proxy.service);
        Endpoint {
            address: proxy.address.to_string(),
            port: proxy.port,
            spiffe_id: identity.to_string(),
            weight: 1,
            pod: Some(Box::new(pod)),
            ..Endpoint::default()
        }
    };
    pods.into_values().map(endpoint).collect()
}

/// Returns whether all endpoints of a Service port are default ports of pods with a sidecar.
fn leads_to_default_port(
    service: &ServiceRoute,
    port: &NamedPort,
    options: RouteOptions<'_>,
) -> bool {
    service.slices.iter().all(|slice| {
        let Some(target) = slice.ports.iter().find(|target| target.name == port.name) else {
            return true;
        };
        slice.endpoints.iter().all(|endpoint| match proxy_for_backend(&(endpoint, target.port)) {
            Some(proxy) => proxy.default_port == target.port,
            // A starting pod has no proxy until the operator has registered it.
            None => endpoint.state == EndpointState::NotReady || !options.allows_plaintext,
        })
    })
}

/// Returns the endpoints of one IP family that have a target port for `port`.
fn backends_for_port<'a>(
    service: &'a ServiceRoute,
    port: &NamedPort,
    is_ipv6: bool,
) -> Vec<Backend<'a>> {
    // An endpoint can be in two slices while Kubernetes moves it.
    let mut unique = BTreeMap::new();
    for slice in &service.slices {
        let Some(target) = slice.ports.iter().find(|target| target.name == port.name) else {
            continue;
        };
        let usable = slice.endpoints.iter().filter(|endpoint| {
            endpoint.address.is_ipv6() == is_ipv6 && endpoint.state != EndpointState::NotReady
        });
        unique.extend(usable.map(|it| ((it.address, target.port), (it, target.port))));
    }
    unique.into_values().collect()
}

/// Returns the backends that `caller` may use, according to the Service's internal traffic policy,
/// endpoint readiness and topology hints.
fn select_backends_for_caller<'a>(
    mut backends: Vec<Backend<'a>>,
    caller: &CallerLocation,
    is_node_local: bool,
) -> Vec<Backend<'a>> {
    if is_node_local {
        backends.retain(|(endpoint, _)| endpoint.node == caller.node);
    }
    let (mut ready, terminating): (Vec<_>, Vec<_>) =
        backends.into_iter().partition(|(endpoint, _)| endpoint.state == EndpointState::Ready);
    if ready.is_empty() {
        return terminating;
    }
    if !is_node_local && !filter_by_topology_hints(&mut ready, &caller.node, |it| &it.for_nodes) {
        filter_by_topology_hints(&mut ready, &caller.zone, |it| &it.for_zones);
    }
    ready
}

/// Keeps the endpoints whose topology hints name the node or zone `place`. Changes nothing and
/// returns false if an endpoint has no hints, or if no endpoint would remain.
fn filter_by_topology_hints(
    backends: &mut Vec<Backend<'_>>,
    place: &str,
    hints: fn(&SliceEndpoint) -> &Vec<String>,
) -> bool {
    let is_near = |backend: &Backend<'_>| hints(backend.0).iter().any(|hint| hint == place);
    let applies = backends.iter().all(|(endpoint, _)| !hints(endpoint).is_empty())
        && backends.iter().any(is_near);
    if applies {
        backends.retain(is_near);
    }
    applies
}

/// Returns the proxy that serves a backend's target port, or `None` if the pod has no sidecar.
fn proxy_for_backend<'a>((endpoint, target_port): &Backend<'a>) -> Option<&'a EndpointProxy> {
    let owner = endpoint.proxies.iter().find(|proxy| proxy.default_port == *target_port);
    owner.or(endpoint.proxies.first())
}

fn mesh_endpoint<'a>(
    backend: Backend<'a>,
    options: RouteOptions<'_>,
) -> Option<(&'a EndpointProxy, Endpoint)> {
    let ((endpoint, target_port), proxy) = (backend, proxy_for_backend(&backend)?);
    let spiffe_id = |service: &str| {
        SpiffeId::service(options.trust_domain, options.datacenter, service).to_string()
    };
    let former = Some(proxy.former_service.as_str()).filter(|name| !name.is_empty());
    let pod = PodEndpoint {
        target_port: Some(target_port),
        default_port: proxy.default_port,
        former_spiffe_id: former.map(spiffe_id),
        ..PodEndpoint::default()
    };
    let endpoint = Endpoint {
        address: proxy.address.to_string(),
        port: proxy.port,
        spiffe_id: spiffe_id(&proxy.service),
        node: endpoint.node.clone(),
        weight: 1,
        pod: Some(Box::new(pod)),
        ..Endpoint::default()
    };
    Some((proxy, endpoint))
}
