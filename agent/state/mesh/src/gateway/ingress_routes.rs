//! Compiles the listeners and routes of an `ingress-gateway` entry.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    ServiceName,
    mesh::v1,
    types::config_entry::{
        GatewayTls, IngressDefaults, IngressGateway, IngressListener, IngressService,
        PROXY_DEFAULTS, PassiveHealthCheck, SERVICE_DEFAULTS, SdsConfig,
    },
};
use lictor_core::{
    acl::{Access, Caller},
    state::Topic,
};
use lictor_rules::gateway::{HostPattern, convert};

use super::{
    builder::{RouteBuilder, backend_bytes, host_bytes, route_bytes},
    catalog::{WILDCARD, listener_can_serve, typical_services},
    model::{Backend, BackendProtocol, GatewayRoutes},
    tls::{self, MESH_CERTIFICATE},
};
use crate::chain::is_http;

/// A wildcard covers only the services that `viewer` may read.
pub(super) fn compile(
    builder: RouteBuilder<'_>,
    entry: &IngressGateway,
    viewer: Option<&Caller>,
) -> GatewayRoutes {
    let defaults = entry.defaults.clone().unwrap_or_default();
    let mut compiler =
        IngressCompiler { builder, defaults, viewer, hosts: BTreeSet::new(), is_closed: false };
    let mut by_port = BTreeMap::new();
    for listener in &entry.listeners {
        if let Ok(port @ 1..) = u16::try_from(listener.port) {
            by_port.entry(u32::from(port)).or_insert(listener);
        }
    }
    for (port, listener) in by_port {
        let mut access_policies = Vec::new();
        let tcp_backend = if is_http(&listener.protocol) {
            compiler.add_http_services(port, listener);
            (!std::mem::take(&mut compiler.is_closed)).then(String::new)
        } else {
            listener.services.first().and_then(|service| {
                access_policies = compiler.add_policies(listener, service);
                compiler.add_tcp_backend(service)
            })
        };
        let Some(tcp_backend) = tcp_backend else { continue };
        compiler.builder.routes.listeners.push(v1::GatewayListener {
            port,
            tcp_backend,
            access_policies,
            tls: compile_tls(&entry.tls, listener),
            ..convert::listener_options(
                listener.clients.as_ref(),
                listener.https_redirect.as_ref(),
                listener.headers.as_ref(),
            )
        });
    }
    compiler.builder.routes
}

struct IngressCompiler<'a, 'b> {
    builder: RouteBuilder<'a>,
    defaults: IngressDefaults,
    viewer: Option<&'b Caller>,
    /// The hosts of the current listener that already have a service.
    hosts: BTreeSet<String>,
    /// Whether the current listener stays closed.
    is_closed: bool,
}

impl IngressCompiler<'_, '_> {
    /// Returns the IDs of the listener's and the service's policies.
    fn add_policies(
        &mut self,
        listener: &IngressListener,
        service: &IngressService,
    ) -> Vec<String> {
        let (builder, port) = (&mut self.builder, listener.port);
        let shared = builder.add_policy(listener.access.as_ref(), || format!("listener/{port}"));
        let own = builder
            .add_policy(service.access.as_ref(), || format!("listener/{port}/{}", service.name));
        shared.into_iter().chain(own).collect()
    }

    fn add_tcp_backend(&mut self, service: &IngressService) -> Option<String> {
        if !self.builder.reserve(backend_bytes(&service.name)) {
            return None;
        }
        let limits = merge_limits(service, &self.defaults);
        let backend = Backend {
            protocol: BackendProtocol::Tcp,
            limits,
            ..self.builder.resolve(&service.name)
        };
        Some(self.builder.add_backend(backend))
    }

    fn add_http_services(&mut self, port: u32, listener: &IngressListener) {
        self.hosts.clear();
        let mut named = BTreeSet::new();
        for service in listener.services.iter().filter(|service| service.name != WILDCARD) {
            let backend = self.builder.resolve(&service.name);
            named.insert(backend.service.to_ascii_lowercase());
            self.add_virtual_host((port, listener), &service.name, service, backend);
        }
        let Some(wildcard) = listener.services.iter().find(|it| it.name == WILDCARD) else {
            return;
        };
        self.builder.topics.add(Topic::Services);
        self.builder.topics.add(Topic::ConfigKind(SERVICE_DEFAULTS.into()));
        self.builder.topics.add(Topic::ConfigKind(PROXY_DEFAULTS.into()));
        let (state, viewer) = (self.builder.state, self.viewer);
        let is_covered = |name: &&str| {
            !named.contains(&name.to_ascii_lowercase())
                && listener_can_serve(state, listener, name)
                && viewer.is_none_or(|it| it.may(&Access::read_service(&ServiceName::from(*name))))
        };
        for name in typical_services(state).filter(is_covered) {
            let backend = Backend { service: name.to_owned(), ..Backend::default() };
            self.add_virtual_host((port, listener), name, wildcard, backend);
        }
    }

    /// `name` is that of `service`, or of a service that its wildcard covers.
    fn add_virtual_host(
        &mut self,
        (port, listener): (u32, &IngressListener),
        name: &str,
        service: &IngressService,
        backend: Backend,
    ) {
        let mut hosts = service.hosts.clone();
        if hosts.is_empty() {
            hosts.push(format!("{name}.ingress.*"));
        }
        hosts.retain_mut(|host| {
            host.make_ascii_lowercase();
            HostPattern::parse(host).is_ok() && self.hosts.insert(host.clone())
        });
        let Some(first_host) = hosts.first() else { return };
        let id = format!("{port}/{first_host}");
        let mut route = convert::ingress_route(name, service);
        route.access_policies = self.add_policies(listener, service);
        let of_hosts: usize = hosts.iter().map(|host| host_bytes(host)).sum();
        if !self.builder.reserve(route_bytes(&route) + backend_bytes(name) + of_hosts) {
            // INVARIANT: the requests of a service with its own rules never reach a broader host.
            self.is_closed |= service.access.is_some();
            return;
        }
        if let Some(split) = route.splits.first_mut() {
            let limits = merge_limits(service, &self.defaults);
            self.builder.set_backend(split, Backend { limits, ..backend });
        }
        let virtual_host =
            v1::VirtualHost { id, port, hosts, routes: vec![route], ..Default::default() };
        self.builder.routes.virtual_hosts.push(virtual_host);
    }
}

/// Each setting of the service replaces the same setting of the gateway's `Defaults`.
fn merge_limits(service: &IngressService, defaults: &IngressDefaults) -> IngressDefaults {
    let either = |own: u32, default: u32| if own == 0 { default } else { own };
    let passive_health_check = match (&service.passive_health_check, &defaults.passive_health_check)
    {
        (Some(own), Some(default)) => Some(PassiveHealthCheck {
            max_failures: either(own.max_failures, default.max_failures),
            enforcing_consecutive_5xx: own
                .enforcing_consecutive_5xx
                .or(default.enforcing_consecutive_5xx),
            max_ejection_percent: own.max_ejection_percent.or(default.max_ejection_percent),
            base_ejection_time: own.base_ejection_time.or(default.base_ejection_time),
            interval: own.interval,
        }),
        (own, default) => own.as_ref().or(default.as_ref()).cloned(),
    };
    IngressDefaults {
        max_connections: either(service.max_connections, defaults.max_connections),
        max_pending_requests: either(service.max_pending_requests, defaults.max_pending_requests),
        max_concurrent_requests: either(
            service.max_concurrent_requests,
            defaults.max_concurrent_requests,
        ),
        passive_health_check,
    }
}

/// Returns `None` for a plaintext listener.
///
/// INVARIANT: a listener whose TLS settings cannot be applied gets TLS without a certificate, so
/// that every handshake fails.
fn compile_tls(of_gateway: &GatewayTls, listener: &IngressListener) -> Option<v1::GatewayTls> {
    let own = listener.tls.as_ref().unwrap_or(of_gateway);
    let of_services = listener.services.iter().filter_map(|it| it.tls.as_ref()?.sds.as_ref());
    let mut sds = of_services.chain(&own.sds).chain(&of_gateway.sds);
    if sds.any(|sds| *sds != SdsConfig::default()) {
        return Some(v1::GatewayTls::default());
    }
    // COMPAT: a listener cannot turn off the TLS of its gateway.
    if !own.enabled && !of_gateway.enabled {
        return None;
    }
    let source = |is_unset: bool| if is_unset { of_gateway } else { own };
    let settings = tls::settings(
        &source(own.min_version.is_empty()).min_version,
        &source(own.max_version.is_empty()).max_version,
        &source(own.cipher_suites.is_empty()).cipher_suites,
    );
    let mesh = v1::ListenerCertificate { id: MESH_CERTIFICATE.to_owned(), host: String::new() };
    let settings = settings.map(|it| v1::GatewayTls { certificates: vec![mesh], ..it });
    Some(settings.unwrap_or_default())
}
