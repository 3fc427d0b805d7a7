//! Compiles the configuration of one instance of an ingress gateway or an API gateway. It adds
//! addresses and keys to the routes from [`crate::gateway`].

mod addresses;
mod backends;
mod certificates;
mod service_backends;

use std::collections::BTreeMap;

use lictor_api::{
    mesh::v1,
    types::{catalog::NodeService, config_entry::MESH, gateway_api::PodGateway},
};
use lictor_core::state::{CertificateAuthority, ConfigEntries, State, Topic, WatchSet};
use prost::Message as _;

pub(super) use self::backends::compile as compile_backends;
use super::{
    CompileOptions, ProxyConfig,
    config::TrustBundle,
    jwt_providers,
    policy::{Policy, Revocations},
    request_handling::RequestHandling,
    settings::OpaqueConfig,
};
use crate::{
    central,
    gateway::{Backend, GatewayRoutes, kubernetes, routes_from_entries},
    normalization::request_normalization,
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
}

/// Returns the configuration, and the backends of its routes by upstream ID.
///
/// The caller watches the roots, the gateway's `service-defaults` and `proxy-defaults`.
pub(super) fn compile(
    state: &State,
    topics: &mut WatchSet,
    ca: &CertificateAuthority,
    registered: &NodeService,
    options: CompileOptions<'_>,
) -> (ProxyConfig, BTreeMap<String, Backend>) {
    let (entries, service) = (&state.config_entries, registered.service.as_str());
    let merged = central::merged_config(entries, service, Some(&registered.proxy.config));
    let config = OpaqueConfig(&merged);
    let pod_gateway = PodGateway::of(registered);
    let addresses = match pod_gateway {
        Some(_) => addresses::pod_addresses(),
        None => addresses::listen_addresses(registered, config),
    };
    // INVARIANT: the registration selects the routes and keys, not the name. A gateway on a VM may
    // have the name of one in Kubernetes.
    let GatewayRoutes { mut listeners, virtual_hosts, backends } = match &pod_gateway {
        Some(gateway) => kubernetes::compile(state, topics, gateway),
        None if addresses.is_empty() => GatewayRoutes::default(),
        None => routes_from_entries(state, topics, registered.kind, service, options.viewer),
    };
    listeners.iter_mut().for_each(|listener| listener.addresses.clone_from(&addresses));
    topics.add(Topic::ConfigKind(MESH.into()));
    let settings = v1::Gateway {
        certificates: certificates::referenced_by(state, pod_gateway.as_ref(), &listeners),
        listeners,
        mesh_certificate_names: Vec::new(),
        jwt_providers: compile_jwt_providers(entries, topics, &virtual_hosts),
        normalization: Some(request_normalization(entries)),
    };
    let gateway = GatewayConfig {
        proxy_id: registered.id.to_string(),
        metrics_address: config.non_empty_string("envoy_prometheus_bind_addr"),
        settings,
        virtual_hosts,
    };
    let config = ProxyConfig {
        service: service.to_owned(),
        trust_bundle: TrustBundle::new(ca, options.datacenter),
        inbound: None,
        policy: Policy {
            rules: Vec::new(),
            default_allow: false,
            jwt_providers: Vec::new(),
            revocations: Revocations::new(),
        },
        request_handling: RequestHandling::outbound_only(entries, config),
        redirection: None,
        gateway: Some(gateway),
        omits_http_rules: false,
        accepts_traffic_reports: false,
    };
    (config, backends)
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
