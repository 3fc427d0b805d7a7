//! Compiles the configuration of one instance of a gateway.
//!
//! An ingress gateway or an API gateway gets the routes from [`crate::gateway`], with addresses and
//! keys. A terminating gateway or a mesh gateway gets backends by TLS server name.

mod addresses;
mod backends;
mod certificates;
mod linked_services;
mod routed_exports;
mod service_backends;
mod sni_backends;

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    mesh::v1::{self, reported_problem::Code},
    types::{
        catalog::{NodeService, ServiceKind},
        config_entry::MESH,
        gateway::is_sni_gateway,
        gateway_api::PodGateway,
        health::is_maintenance_check,
    },
};
use lictor_core::state::{CertificateAuthority, ConfigEntries, State, Topic, WatchSet};
use prost::Message as _;

pub use self::linked_services::LinkedService;
use super::{
    CompileOptions, ProxyConfig,
    config::{TrustBundle, Upstreams},
    jwt_providers,
    policy::{Policy, Revocations},
    request_handling::RequestHandling,
    settings::OpaqueConfig,
    view::MeshView,
};
use crate::{
    central,
    gateway::{
        Backend, GatewayRoutes, Guards, access::deny_protected_routes, kubernetes,
        routes_from_entries,
    },
    normalization::request_normalization,
    remote::RemoteKey,
    security::settings::restrict_trust,
};

/// Maximum total encoded size of one gateway's JWT providers.
const MAX_JWT_PROVIDER_BYTES: usize = 4 << 20;

/// The part of a proxy's configuration that only gateways have.
#[derive(Debug, Clone)]
pub struct GatewayConfig {
    /// The service ID under which the gateway is registered.
    pub proxy_id: String,
    /// The `IP:PORT` at which the gateway serves its metrics.
    pub metrics_address: Option<String>,
    /// The listeners and their keys. The caller fills in `mesh_certificate_names`.
    pub settings: v1::Gateway,
    pub virtual_hosts: Vec<v1::VirtualHost>,
    /// The services of a terminating gateway, or the exports that a mesh gateway routes. Sorted by
    /// name.
    pub linked_services: Vec<LinkedService>,
    /// The reason why some routes are closed or omitted. The server reports it for the gateway.
    pub problem: Option<Code>,
}

/// The backends that a gateway needs endpoints for.
#[derive(Debug, Clone)]
pub(super) enum Backends {
    /// The backends of the routes of an ingress gateway or an API gateway, by upstream ID.
    Routed(BTreeMap<String, Backend>, Guards),
    /// The services that a terminating gateway serves.
    Linked(Vec<String>),
    /// All local services, other datacenters and peers, for a mesh gateway. Has the routed exports.
    Mesh(BTreeSet<String>),
}

/// The caller watches the roots, the gateway's instances, its `service-defaults` and `proxy-defaults`.
pub(super) fn compile(
    state: &State,
    topics: &mut WatchSet,
    ca: &CertificateAuthority,
    registered: &NodeService,
    options: CompileOptions<'_>,
) -> (ProxyConfig, Backends) {
    let (entries, service) = (&state.config_entries, registered.service.as_str());
    let merged = central::merged_config(entries, service, Some(&registered.proxy.config));
    let config = OpaqueConfig(&merged);
    let mut gateway = GatewayConfig {
        proxy_id: registered.id.to_string(),
        metrics_address: config.non_empty_string("envoy_prometheus_bind_addr"),
        settings: v1::Gateway::default(),
        virtual_hosts: Vec::new(),
        linked_services: Vec::new(),
        problem: None,
    };
    let terminates_tls = registered.kind == ServiceKind::TerminatingGateway;
    if is_sni_gateway(registered.kind) {
        let addresses = addresses::listen_sockets(registered, config, options.wildcard(state));
        gateway.settings.sni_listener = Some(v1::SniListener { addresses, terminates_tls });
    }
    let backends = match registered.kind {
        ServiceKind::MeshGateway => {
            match routed_exports::compile(state, topics, options) {
                Ok(exports) => gateway.linked_services = exports,
                Err(code) => gateway.problem = Some(code),
            }
            Backends::Mesh(gateway.linked_services.iter().map(|it| it.name.clone()).collect())
        }
        ServiceKind::TerminatingGateway => {
            gateway.linked_services = linked_services::compile(state, topics, service, options);
            let served = gateway.linked_services.iter().filter(|it| it.settings.is_ok());
            Backends::Linked(served.map(|linked| linked.name.clone()).collect())
        }
        _ => add_routes(state, topics, registered, config, options, &mut gateway),
    };
    let instance = options.node.and_then(|node| state.catalog.instance(node, &registered.id));
    gateway.settings.is_in_maintenance =
        instance.is_some_and(|it| it.checks().any(|check| is_maintenance_check(&check.check_id)));
    let policies = gateway.linked_services.iter().flat_map(|linked| &linked.settings);
    let config = ProxyConfig {
        service: service.to_owned(),
        trust_bundle: TrustBundle::new(ca, options.datacenter),
        revoked: state.holders.revoked().clone(),
        inbound: None,
        policy: Policy {
            revocations: policies.fold(Revocations::new(), |all, it| {
                if all.ptr_eq(&it.policy.revocations) {
                    all
                } else {
                    all.union(it.policy.revocations.clone())
                }
            }),
            ..Policy::default()
        },
        request_handling: RequestHandling::outbound_only(entries, config),
        redirection: None,
        gateway: Some(gateway),
        omits_http_rules: false,
        accepts_traffic_reports: false,
    };
    (config, backends)
}

impl Backends {
    /// Returns the backends with their endpoints, and the subscriptions that a mesh gateway needs.
    pub(super) fn compile(
        &self,
        state: &State,
        topics: &mut WatchSet,
        view: &MeshView,
        registered: &NodeService,
        default_allow: bool,
    ) -> (Upstreams, BTreeSet<RemoteKey>) {
        let upstreams = match self {
            Self::Routed(all, guards) => {
                backends::compile(state, topics, view, registered, default_allow, all, guards)
            }
            Self::Linked(services) => {
                sni_backends::of_linked_services(state, topics, view, registered, services)
            }
            Self::Mesh(routed) => {
                return sni_backends::of_mesh(state, topics, view, registered, routed);
            }
        };
        (upstreams, BTreeSet::new())
    }
}

/// Adds the listeners and routes of an ingress gateway or an API gateway. Returns their backends.
fn add_routes(
    state: &State,
    topics: &mut WatchSet,
    registered: &NodeService,
    config: OpaqueConfig<'_>,
    options: CompileOptions<'_>,
    gateway: &mut GatewayConfig,
) -> Backends {
    let (entries, service) = (&state.config_entries, registered.service.as_str());
    let pod_gateway = PodGateway::of(registered);
    let addresses = match addresses::is_pod(registered) {
        true => addresses::pod_addresses(),
        false => addresses::listen_addresses(registered, config, options.wildcard(state)),
    };
    // INVARIANT: the registration selects the routes and keys, not the name. A gateway on a VM may
    // have the name of one in Kubernetes.
    let mut routes = match &pod_gateway {
        Some(gateway) => kubernetes::compile(state, topics, gateway),
        None if addresses.is_empty() => GatewayRoutes::default(),
        None => routes_from_entries(state, topics, registered.kind, service, options.viewer),
    };
    let guards = Guards::new(service, &routes);
    let mut is_outdated = !options.supports_gateway_tls && routes.close_tls_features();
    let GatewayRoutes { mut listeners, mut virtual_hosts, backends, policies, tls, .. } = routes;
    listeners.iter_mut().for_each(|listener| listener.addresses.clone_from(&addresses));
    restrict_trust(&mut listeners);
    topics.add(Topic::ConfigKind(MESH.into()));
    gateway.settings = v1::Gateway {
        listeners,
        jwt_providers: compile_jwt_providers(entries, topics, &virtual_hosts),
        access_policies: policies.into_messages(),
        normalization: Some(request_normalization(entries)),
        ..tls.into_message()
    };
    gateway.settings.certificates =
        certificates::referenced_by(state, pod_gateway.as_ref(), &gateway.settings);
    if !options.supports_access_policies {
        is_outdated |= !gateway.settings.access_policies.is_empty();
        deny_protected_routes(&mut gateway.settings, &mut virtual_hosts);
    }
    let used = &mut gateway.settings.certificates;
    certificates::restrict_key_files(state, service, options.key_directories, used);
    gateway.problem = is_outdated.then_some(Code::GatewayOutdated);
    gateway.virtual_hosts = virtual_hosts;
    Backends::Routed(backends, guards)
}

/// Leaves out the providers above the size limit. The gateway rejects their tokens.
fn compile_jwt_providers(
    entries: &ConfigEntries,
    topics: &mut WatchSet,
    virtual_hosts: &[v1::VirtualHost],
) -> Vec<v1::JwtProvider> {
    let routes = virtual_hosts.iter().flat_map(|host| &host.routes);
    let mut providers =
        jwt_providers::compile_required(entries, topics, routes.flat_map(|route| &route.jwt));
    let mut bytes = 0;
    providers.retain(|provider| {
        bytes += provider.encoded_len();
        bytes <= MAX_JWT_PROVIDER_BYTES
    });
    providers
}
