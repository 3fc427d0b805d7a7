//! Compiles the configuration of one mesh proxy from the replicated state.
//!
//! The configuration has two parts, because endpoints change far more often than anything else.
//! [`compile`] returns the [`ProxyConfig`] and an [`UpstreamPlan`]. The plan compiles the
//! [`ProxyUpstreams`], mostly from results that all proxies share. [`crate::stream`] translates
//! both parts for lictor's sidecar, and the crate `lictor-xds` does so for Envoy.
//!
//! INVARIANT: equal states compile to equal configurations, so a stream sends nothing unless a
//! relevant record changed.
//!
//! Consul pages: "Proxy configuration" (built-in proxy), "Upstream configuration".

mod cache;
mod config;
mod endpoints;
mod external_authorization;
mod failover;
mod gateway;
mod gateway_hops;
mod inbound;
mod inbound_config;
mod jwt_providers;
mod memo;
mod outbound;
mod policy;
mod request_handling;
pub(crate) mod service_route;
mod settings;
mod shared_list;
mod transparent;
mod upstream_chain;
mod upstream_settings;
mod view;

use std::{
    borrow::Cow,
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use lictor_api::{
    mesh::v1::UpstreamRequest,
    types::{
        catalog::{Node, NodeService},
        config_entry::{PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_ROUTER, SERVICE_SPLITTER},
        gateway::{is_gateway, is_sni_gateway},
        kubernetes::PodSettings,
        prepared_query::PreparedQuery,
    },
    upstream::MeshGatewayMode,
};
pub use lictor_core::state::holders::Revoked;
use lictor_core::{
    acl::Caller,
    state::{ConfigEntries, State, Topic, WatchSet, peering::Peerings},
};

pub(crate) use self::config::UpstreamHashes;
use self::view::MeshView;
pub use self::{
    cache::CompileCache,
    config::{
        AttachedRouteList, Cluster, ClusterLimits, ClusterSettings, Endpoint, Entrance, GatewayHop,
        ListenAddress, OutlierDetection, PodEndpoint, ResolvedUpstream, RouteMatch, ServicePort,
        TrustBundle, Upstream, Upstreams,
    },
    endpoints::wan_address,
    gateway::{GatewayConfig, LinkedService},
    inbound_config::{Application, ExposedPath, InboundListener, Pod},
    policy::{PeerPolicy, Policy, PortPolicy, Revocations, Rule},
    request_handling::RequestHandling,
    shared_list::{Encoding, Role, SharedList},
    transparent::{Redirection, TransparentListener},
};
pub use crate::normalization::request_normalization;
use crate::{
    central,
    extensions::ext_authz_extensions,
    locality::{Locality, locality_of},
    remote::{RemoteKey, RemoteMesh},
    selection, upstream_name,
};

/// The default address of an upstream listener and of the local application.
const LOOPBACK: &str = "127.0.0.1";

/// The configuration of a proxy, without its upstreams.
#[derive(Debug, Clone)]
pub struct ProxyConfig {
    /// The service whose certificate the proxy presents.
    pub service: String,
    pub trust_bundle: TrustBundle,
    /// Applies to callers and to upstreams.
    pub revoked: Revoked,
    /// `None` for a gateway, and for a proxy without a registration, which only makes outbound
    /// connections.
    pub inbound: Option<InboundListener>,
    /// Authorization of inbound connections.
    pub policy: Policy,
    pub request_handling: RequestHandling,
    /// `None` unless the proxy is in transparent mode.
    pub redirection: Option<Redirection>,
    /// `None` for a sidecar.
    pub gateway: Option<GatewayConfig>,
    /// Whether permissions or limits are left out because the proxy does not support HTTP.
    pub omits_http_rules: bool,
    /// Whether the server accepts traffic reports. The caller fills this in.
    pub accepts_traffic_reports: bool,
}

/// The results of [`compile`] that a proxy's upstreams depend on.
#[derive(Debug, Clone, Default)]
pub struct UpstreamPlan {
    redirection: Option<Redirection>,
    /// `None` for a sidecar.
    backends: Option<gateway::Backends>,
}

/// The routes and endpoints of a proxy's upstreams.
#[derive(Debug, Clone)]
pub struct ProxyUpstreams {
    /// The explicit upstreams of a sidecar, or the backends of a gateway.
    pub declared: Upstreams,
    /// `None` unless the proxy is in transparent mode.
    pub transparent: Option<TransparentListener>,
    /// The services in other datacenters that a sidecar's explicit upstreams or a mesh gateway need.
    /// All other routes need only [`crate::remote::resolver_targets`].
    pub remote_services: BTreeSet<RemoteKey>,
    /// Whether routes or limits are left out because the proxy does not support HTTP.
    pub omits_http_rules: bool,
    /// Provides the roots for the endpoints of peers.
    pub peerings: Peerings,
}

/// The proxy to compile a configuration for.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'a> {
    /// A registered sidecar or gateway.
    Proxy(&'a NodeService),
    /// An unregistered proxy that acts as a client for the named service.
    Service(&'a str),
}

impl Subject<'_> {
    /// Returns the service whose certificate the proxy presents.
    pub fn service(&self) -> &str {
        match self {
            Self::Proxy(proxy) => proxy.proxy_identity().unwrap_or_default(),
            Self::Service(service) => service,
        }
    }
}

/// A function that finds a prepared query by name or ID. It also adds the ACL records of the
/// query's token to the watch set. Its error is a message for the administrator.
pub type FindQuery<'a> = &'a dyn Fn(&State, &mut WatchSet, &str) -> Result<FoundQuery, String>;

/// A prepared query that selects the endpoints of an upstream.
#[derive(Debug, Clone)]
pub struct FoundQuery {
    /// The query, with its template already rendered for the requested name.
    pub query: Arc<PreparedQuery>,
    /// The permissions of the ACL token stored in the prepared query, if any. They are used instead
    /// of the proxy's permissions to filter endpoints.
    pub bearer: Option<Caller>,
}

/// The inputs of [`compile`] that are not part of the state.
#[derive(Clone, Copy)]
pub struct CompileOptions<'a> {
    /// The agent's datacenter.
    pub datacenter: &'a str,
    /// Whether a connection is allowed if no intention matches.
    pub default_allow: bool,
    /// Whether the proxy's client agent denies such connections to its own services.
    pub is_restricted_by_agent: bool,
    /// Upstreams from the proxy's flags or annotations, in addition to the registered ones.
    pub upstreams: &'a [UpstreamRequest],
    pub find_query: FindQuery<'a>,
    /// Whether the proxy's version supports transparent mode.
    pub supports_transparent: bool,
    /// Whether the proxy's version can route the ports of Kubernetes Services and pod addresses.
    pub supports_target_ports: bool,
    /// Whether the proxy's version can apply HTTP routes and L7 permissions.
    pub supports_http: bool,
    /// Whether the proxy's version can send HTTP requests to a pod's other ports.
    pub supports_http_target_ports: bool,
    /// Whether the proxy's version can send request bodies to an authorization service.
    pub supports_authorization_body: bool,
    /// Whether the proxy's version can match the source `*.NAMESPACE`.
    pub supports_namespace_wildcards: bool,
    /// Whether the proxy's version can use terminating gateways and mesh gateways.
    pub supports_sni: bool,
    /// Whether a terminating gateway's version can refuse local addresses.
    pub supports_address_guard: bool,
    /// Whether the proxy's version can apply the routes that are attached to Kubernetes Services.
    pub supports_attached_routes: bool,
    /// Whether a gateway applies access policies. If not, it denies their routes.
    pub supports_access_policies: bool,
    pub supports_gateway_tls: bool,
    /// Whether the proxy can verify the endpoints of peers.
    pub supports_peering: bool,
    /// Whether the proxy applies rules by port, and treats declared HTTP ports leniently.
    pub supports_port_rules: bool,
    /// The directories from which a terminating gateway may read private keys.
    pub key_directories: &'a [String],
    /// The catalog node of a registered proxy. The node may supply the proxy's locality.
    pub node: Option<&'a str>,
    /// The caller whose ACL permissions decide which endpoints are included. `None` includes all
    /// endpoints.
    pub viewer: Option<&'a Caller>,
    /// The endpoints in other datacenters. A change to a service there must wake the watchers of its
    /// [`Topic::Connect`].
    pub remote: Option<&'a Arc<RemoteMesh>>,
}

/// Compiles the configuration of the proxy `subject`. Adds the parts of the state that the result
/// depends on to the watch set `topics`. Returns `None` until the CA is initialized.
pub fn compile(
    state: &State,
    topics: &mut WatchSet,
    subject: Subject<'_>,
    options: CompileOptions<'_>,
) -> Option<(ProxyConfig, UpstreamPlan)> {
    topics.add(Topic::Roots);
    topics.add(Topic::PeerRoots);
    topics.add(Topic::RevokedHolders);
    let ca = state.ca.as_deref()?;
    let service = subject.service();
    topics.add(Topic::config_entry(SERVICE_DEFAULTS, service));
    topics.add(Topic::ConfigKind(PROXY_DEFAULTS.into()));
    if let Subject::Proxy(registered) = subject
        && (is_gateway(registered.kind) || is_sni_gateway(registered.kind))
    {
        let (config, backends) = gateway::compile(state, topics, ca, registered, options);
        return Some((config, UpstreamPlan { redirection: None, backends: Some(backends) }));
    }
    let (mut inbound, mut redirection) = (None, None);
    if let Subject::Proxy(registered) = subject {
        let mut merged = registered.proxy.clone();
        let selecting = PodSettings::of_selected(registered).map(|pod| pod.selected_by);
        for name in selecting.iter().flat_map(|all| all.keys()) {
            topics.add(Topic::config_entry(SERVICE_DEFAULTS, name));
        }
        let configured = selection::settings_service(&state.config_entries, registered);
        central::merge(&state.config_entries, &configured, &mut merged);
        inbound = Some(inbound::compile(state, topics, registered, &merged, options));
        redirection = Redirection::compile(state, topics, &merged, options);
    }
    let (policy, request_handling) = compile_inbound_rules(state, topics, subject, options);
    let mut config = ProxyConfig {
        service: service.to_owned(),
        trust_bundle: TrustBundle::new(ca, options.datacenter),
        revoked: state.holders.revoked().clone(),
        inbound,
        policy,
        request_handling,
        redirection,
        gateway: None,
        omits_http_rules: false,
        accepts_traffic_reports: false,
    };
    if !options.supports_http {
        config.omits_http_rules = has_inbound_http_rules(&config);
        config.request_handling.restrict_to_tcp(&mut config.policy);
    } else if !options.supports_authorization_body {
        let services = &mut config.request_handling.external_authorization;
        external_authorization::disable_body_checks(services);
    }
    Some((config, UpstreamPlan { redirection, backends: None }))
}

impl UpstreamPlan {
    /// Compiles the upstreams of the proxy that the plan was made for. Call this again whenever
    /// `topics` or the topics of [`compile`] change. Returns `None` until the CA is initialized.
    pub fn compile(
        &self,
        state: &State,
        topics: &mut WatchSet,
        subject: Subject<'_>,
        options: CompileOptions<'_>,
        cache: &Arc<CompileCache>,
    ) -> Option<ProxyUpstreams> {
        let supports_http = options.supports_http || self.backends.is_some();
        // A gateway's listeners and routes decide its protocols.
        let supports_port_rules = options.supports_port_rules && self.backends.is_none();
        let options = CompileOptions { supports_http, supports_port_rules, ..options };
        let locality = proxy_locality(state, subject, options.node);
        let gateway_mode = match subject {
            Subject::Proxy(proxy) => MeshGatewayMode::parse(&proxy.proxy.mesh_gateway.mode),
            Subject::Service(_) => None,
        };
        let view = MeshView::new(cache, state, locality, gateway_mode, options)?;
        let (declared, remote_services) = match (&self.backends, subject) {
            (Some(backends), Subject::Proxy(gateway)) => {
                backends.compile(state, topics, &view, gateway, options.default_allow)
            }
            _ => outbound::compile(state, topics, &view, subject, options),
        };
        let transparent = match (self.redirection, subject) {
            (Some(redirection), Subject::Proxy(proxy)) => {
                Some(TransparentListener::compile(state, topics, view, proxy, redirection, options))
            }
            _ => None,
        };
        let mut upstreams = ProxyUpstreams {
            declared,
            transparent,
            remote_services,
            omits_http_rules: false,
            peerings: state.peerings.clone(),
        };
        upstreams.omits_http_rules =
            !supports_http && has_outbound_http_rules(&state.config_entries, &upstreams);
        Some(upstreams)
    }
}

/// Returns whether the proxy has permissions or limits that need HTTP support.
fn has_inbound_http_rules(config: &ProxyConfig) -> bool {
    let handling = &config.request_handling;
    config.policy.rules.iter().any(|rule| rule.http.is_some())
        || !handling.external_authorization.is_empty()
        || handling.inbound_http.as_ref().is_some_and(|http| !http.rate_limits.is_empty())
}

/// Returns whether the upstreams have routes or limits that need HTTP support.
fn has_outbound_http_rules(entries: &ConfigEntries, upstreams: &ProxyUpstreams) -> bool {
    let has_rules = |upstream: &Upstream| {
        let limits = &upstream.settings.limits;
        let has_entry = |kind: &&str| entries.get(kind, &upstream.service).is_some();
        limits.max_concurrent_requests.or(limits.max_pending_requests).is_some()
            || [SERVICE_ROUTER, SERVICE_SPLITTER].iter().any(has_entry)
    };
    upstreams.declared.values().any(has_rules)
        || upstreams.transparent.iter().any(TransparentListener::reaches_router_or_splitter)
}

impl CompileOptions<'_> {
    const fn admits_by_default(self) -> bool {
        self.default_allow && !self.is_restricted_by_agent
    }

    /// Returns the address that a proxy without one listens on. `::` also accepts IPv4. It is not
    /// the default everywhere, because a firewall for IPv4 may not cover IPv6.
    fn wildcard(self, state: &State) -> IpAddr {
        match self.node.and_then(|it| state.catalog.node(it)).is_some_and(|it| it.advertises_ipv6())
        {
            true => Ipv6Addr::UNSPECIFIED.into(),
            false => Ipv4Addr::UNSPECIFIED.into(),
        }
    }
}

/// Compiles the authorization policy and the HTTP settings.
fn compile_inbound_rules(
    state: &State,
    topics: &mut WatchSet,
    subject: Subject<'_>,
    options: CompileOptions<'_>,
) -> (Policy, RequestHandling) {
    let (entries, service) = (&state.config_entries, subject.service());
    let mut policy =
        Policy::compile(state, topics, options.datacenter, service, options.admits_by_default());
    let proxy = match subject {
        Subject::Proxy(registered) => Some(registered),
        Subject::Service(_) => None,
    };
    if let Some(proxy) = proxy {
        policy.add_selecting_services(state, topics, options.datacenter, proxy);
    }
    if !options.supports_port_rules {
        policy.flatten_ports();
    }
    if !options.supports_namespace_wildcards {
        policy.expand_namespace_wildcards(state, topics);
    }
    // An authorization service is found by its catalog name. Otherwise a namespace could replace
    // the mesh-wide `authz` with its own.
    let mut resolve = |name: &mut String| {
        *name = upstream_name::resolve(state, topics, service, name).unwrap_or_default().into();
    };
    let configured = proxy.map(|proxy| selection::settings_service(entries, proxy));
    let configured = configured.as_deref().unwrap_or(service);
    let mut registration = proxy.map(|proxy| Cow::Borrowed(&proxy.proxy));
    let mut upstreams = Cow::Borrowed(options.upstreams);
    if ext_authz_extensions(entries, configured).next().is_some() {
        let registered = registration.iter_mut().flat_map(|it| &mut it.to_mut().upstreams);
        registered.for_each(|upstream| resolve(&mut upstream.destination_name));
        upstreams.to_mut().iter_mut().for_each(|upstream| resolve(&mut upstream.service));
    }
    let mut handling =
        RequestHandling::compile(entries, topics, configured, registration.as_deref(), &upstreams);
    if let Some(proxy) = proxy.filter(|_| options.supports_port_rules) {
        handling.add_lenient_ports(entries, configured, proxy);
    }
    (policy, handling)
}

fn proxy_locality(state: &State, subject: Subject<'_>, node: Option<&str>) -> Option<Locality> {
    let Subject::Proxy(proxy) = subject else { return None };
    match node.and_then(|name| state.catalog.node(name)) {
        Some(node) => locality_of(node, proxy),
        None => locality_of(&Node::default(), proxy),
    }
}

#[cfg(test)]
mod tests;
