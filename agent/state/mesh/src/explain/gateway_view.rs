//! Reads the routes, backends and statuses of gateways, within a caller's permissions.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    ServiceName,
    failure::Class,
    mesh::v1::{self, listener_section::Mode},
    names::fold,
    types::{
        catalog::ServiceKind,
        config_entry::{
            API_GATEWAY, ApiGateway, ConfigEntry, HTTP_ROUTE, INGRESS_GATEWAY, JwtProvider,
            ParentReference, StatusCondition, TCP_ROUTE,
        },
        gateway::{
            GatewayListener, GatewayRoute, GatewaySplit, INVALID_ROUTE_REASON, StatusProblem,
            is_gateway,
        },
        gateway_api::PodGateway,
    },
};
use lictor_core::{
    acl::{Access, Caller},
    state::{State, WatchSet},
};
use lictor_rules::{describe_conditions, gateway::describe_policy};

use crate::{
    chain::{is_http, protocol},
    gateway::{self, GatewayRoutes, Guards, RefusedTargets},
    upstream_name,
};

/// A gateway that the viewer may read.
#[derive(Clone, Copy)]
pub struct GatewayView<'a> {
    pub(super) state: &'a State,
    viewer: Option<&'a Caller>,
    pub(super) kind: ServiceKind,
    pub(super) name: &'a str,
    /// Config entries with the name of a Kubernetes gateway do not apply to it.
    pub(super) is_kubernetes: bool,
}

impl<'a> GatewayView<'a> {
    /// Returns `None` if `kind` is not a gateway, or if the viewer may not read its entry.
    pub fn new(
        state: &'a State,
        viewer: Option<&'a Caller>,
        kind: ServiceKind,
        name: &'a str,
    ) -> Option<Self> {
        if !is_gateway(kind) || !may_read_service(viewer, name) {
            return None;
        }
        let is_kubernetes =
            kind == ServiceKind::ApiGateway && gateway::pod_gateway(state, name).is_some();
        Some(Self { state, viewer, kind, name, is_kubernetes })
    }

    /// Finds a gateway by its instances, or else by its entry. A service with sidecars is not a
    /// gateway just because an entry has its name.
    pub(super) fn find(
        state: &'a State,
        viewer: Option<&'a Caller>,
        name: &'a str,
    ) -> Option<Self> {
        let with_kind = |kind| Self::new(state, viewer, kind, name);
        let mut kinds = state.catalog.service_instances(name).map(|it| it.service.kind);
        match kinds.find(|kind| is_gateway(*kind)) {
            Some(kind) => with_kind(kind),
            None if state.catalog.connect_instances(name).next().is_some() => None,
            None => [ServiceKind::ApiGateway, ServiceKind::IngressGateway]
                .into_iter()
                .filter_map(with_kind)
                .find(|view| view.has_entry()),
        }
    }

    pub(super) fn has_entry(self) -> bool {
        let kind = if self.kind == ServiceKind::ApiGateway { API_GATEWAY } else { INGRESS_GATEWAY };
        !self.is_kubernetes && self.state.config_entries.get(kind, self.name).is_some()
    }

    pub(super) fn pod_gateway(self) -> Option<PodGateway> {
        self.is_kubernetes.then(|| gateway::pod_gateway(self.state, self.name))?
    }

    pub(super) fn are_routes_hidden(self) -> bool {
        self.kind == ServiceKind::ApiGateway && !may_read_routes(self.viewer)
    }

    /// Returns the mesh backends that the viewer may read.
    pub fn backends(self) -> Vec<String> {
        if self.are_routes_hidden() {
            return Vec::new();
        }
        let services = gateway::backend_services(self.state, self.kind, self.name).into_iter();
        services.filter(|service| may_read_service(self.viewer, service)).collect()
    }

    /// Returns the backends outside the mesh that the viewer may read.
    pub(super) fn outside_backends(self, routes: &GatewayRoutes) -> BTreeSet<String> {
        let names = routes.backends.values().map(|backend| &backend.service);
        let outside = names.filter(|name| routes.is_outside_mesh(name));
        outside.filter(|name| may_read_service(self.viewer, name)).cloned().collect()
    }

    /// Returns a test for the backends that only the wildcard of an ingress listener includes.
    pub(super) fn wildcard_test(self) -> impl Fn(&str) -> bool {
        let (mut matched, mut named) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
        if self.kind == ServiceKind::IngressGateway {
            for link in gateway::services(self.state, self.name) {
                let names = if link.from_wildcard { &mut matched } else { &mut named };
                names.insert(fold(&link.service.name).into_owned());
            }
        }
        matched.retain(|name| !named.contains(name));
        move |service: &str| matched.contains(&*fold(service))
    }

    /// Returns whether a route entry has `service` as a backend. It may use a short name.
    pub(super) fn names_service(self, route: &ConfigEntry, service: &str) -> bool {
        let is_service = |written: &str| {
            let mut topics = WatchSet::default();
            upstream_name::resolve(self.state, &mut topics, self.name, written)
                .is_ok_and(|name| name.eq_ignore_ascii_case(service))
        };
        match route {
            ConfigEntry::HttpRoute(route) => {
                route.rules.iter().flat_map(|rule| &rule.services).any(|it| is_service(&it.name))
            }
            ConfigEntry::TcpRoute(route) => route.services.iter().any(|it| is_service(&it.name)),
            _ => false,
        }
    }

    /// Compiles the routes. Returns `None` if they are hidden.
    pub(super) fn routes(self) -> Option<GatewayRoutes> {
        let Self { state, viewer, kind, name, .. } = self;
        (!self.are_routes_hidden())
            .then(|| gateway::visible_routes(state, &mut WatchSet::default(), kind, name, viewer))
    }

    pub(super) fn refused_targets(self, backend: &str) -> RefusedTargets {
        let (Self { state, kind, name, .. }, topics) = (self, &mut WatchSet::default());
        let guards = Guards::new(name, &gateway::routes(state, topics, kind, name));
        guards.refused_targets(state, topics).remove(&*fold(backend)).unwrap_or_default()
    }

    /// Returns the protocol override of a backend's discovery chain, which may be empty.
    pub(super) fn protocol_override(self, service: &str, is_http_listener: bool) -> &'static str {
        if !is_http_listener {
            return "tcp";
        }
        if is_http(&protocol(&self.state.config_entries, service)) { "" } else { "http" }
    }

    pub(super) fn describe_route(
        self,
        routes: &GatewayRoutes,
        listener: &v1::GatewayListener,
        host: &v1::VirtualHost,
        route: &v1::GatewayRoute,
    ) -> GatewayRoute {
        let jwt_providers = Vec::from_iter(route.jwt.iter().map(|requirement| {
            Vec::from_iter(requirement.providers.iter().map(|it| it.name.clone()))
        }));
        let exists = |name: &String| self.state.config_entries.find::<JwtProvider>(name).is_some();
        let redirect = unconditional_redirect(listener)
            .filter(|_| !lictor_rules::gateway::is_acme_route(route))
            .or(route.redirect.as_ref());
        let policies = || routes.policies.select(&route.access_policies);
        let refusal = if policies().any(|policy| !policy.problem.is_empty()) {
            INVALID_ROUTE_REASON
        } else if !jwt_providers.iter().all(|names| names.iter().any(exists)) {
            Class::JwtRefused.as_str()
        } else if redirect.is_none() && route.splits.iter().all(|split| split.weight == 0) {
            INVALID_ROUTE_REASON
        } else {
            ""
        };
        let mut conditions = describe_conditions(route.r#match.as_ref());
        if route.matches_whole_segments {
            conditions = conditions.replacen("path starts with", "path is or lies below", 1);
        }
        GatewayRoute {
            listener: describe_listener(listener),
            hosts: host.hosts.clone(),
            name: route.name.clone(),
            kubernetes_route: None,
            conditions,
            jwt_providers,
            access_rules: policies().flat_map(|it| describe_policy(it, true)).collect(),
            authorizers: policies()
                .flat_map(|it| &it.authorization)
                .map(|it| it.address.clone())
                .collect(),
            redirect_status: redirect.map_or(0, |it| if it.status == 0 { 302 } else { it.status }),
            refusal: refusal.to_owned(),
            splits: describe_splits(routes, &route.splits),
            mirrors: describe_mirrors(routes, &route.splits),
        }
    }

    /// Returns the problems of the gateway's entry, and of the selected routes that refer to it.
    pub(super) fn problems(self, is_selected: impl Fn(&ConfigEntry) -> bool) -> Vec<StatusProblem> {
        if self.kind != ServiceKind::ApiGateway || self.is_kubernetes {
            return Vec::new();
        }
        let is_own = |name: &str| name.eq_ignore_ascii_case(self.name);
        let own = self.state.config_entries.find::<ApiGateway>(self.name).cloned();
        let routes = readable_routes(self.state, self.viewer)
            .filter(|route| parents(route).iter().any(|it| is_own(&it.name)) && is_selected(route));
        let entries = own.map(ConfigEntry::from).into_iter().chain(routes.cloned());
        let mut problems = status_problems(self.state, self.viewer, entries.collect());
        // A route can have other parents.
        problems.retain(|problem| {
            let resource = problem.condition.resource.as_ref();
            resource.is_none_or(|it| it.kind != API_GATEWAY || is_own(&it.name))
        });
        problems
    }
}

fn may_read_service(viewer: Option<&Caller>, name: &str) -> bool {
    viewer.is_none_or(|viewer| viewer.may(&Access::read_service(&ServiceName::from(name))))
}

fn may_read_routes(viewer: Option<&Caller>) -> bool {
    viewer.is_none_or(|viewer| viewer.may(&Access::Mesh { write: false }))
}

pub(super) fn readable_routes<'a>(
    state: &'a State,
    viewer: Option<&Caller>,
) -> impl Iterator<Item = &'a ConfigEntry> + use<'a> {
    let (entries, is_readable) = (&state.config_entries, may_read_routes(viewer));
    let routes = entries.list(HTTP_ROUTE).chain(entries.list(TCP_ROUTE));
    routes.take_while(move |_| is_readable).map(|entry| &**entry)
}

fn parents(route: &ConfigEntry) -> &[ParentReference] {
    match route {
        ConfigEntry::HttpRoute(route) => &route.parents,
        ConfigEntry::TcpRoute(route) => &route.parents,
        _ => &[],
    }
}

/// Returns the unhealthy conditions of `entries`.
pub(super) fn status_problems(
    state: &State,
    viewer: Option<&Caller>,
    mut entries: Vec<ConfigEntry>,
) -> Vec<StatusProblem> {
    gateway::with_visible_status(state, viewer, &mut entries);
    let mut problems = Vec::new();
    for entry in &entries {
        let status = match entry {
            ConfigEntry::ApiGateway(gateway) => &gateway.status,
            ConfigEntry::HttpRoute(route) => &route.status,
            ConfigEntry::TcpRoute(route) => &route.status,
            _ => continue,
        };
        let unhealthy = status.conditions.iter().filter(|condition| !is_healthy(condition));
        problems.extend(unhealthy.map(|condition| StatusProblem {
            kind: entry.kind().to_owned(),
            name: entry.name().to_owned(),
            condition: condition.clone(),
            gateways: match entry {
                ConfigEntry::ApiGateway(_) => vec![entry.name().to_owned()],
                route => parents(route).iter().map(|parent| parent.name.clone()).collect(),
            },
        }));
    }
    problems
}

fn is_healthy(condition: &StatusCondition) -> bool {
    (condition.status == "True") != (condition.condition_type == "Conflicted")
}

pub(super) fn describe_listener(listener: &v1::GatewayListener) -> GatewayListener {
    let v1::GatewayListener { sections, tls, .. } = listener;
    let serves_http = sections.is_empty() || sections.iter().any(|it| it.mode() == Mode::Https);
    GatewayListener {
        port: listener.port,
        is_http: listener.tcp_backend.is_empty() && serves_http,
        has_tls: tls.is_some() || !sections.is_empty(),
        redirects_to_https: listener.https_redirect.is_some(),
        passes_tls_through: false,
        requires_client_certificate: tls
            .as_ref()
            .is_some_and(|it| it.client_cas.is_some() && !it.admits_unverified_clients),
    }
}

/// Returns the listener's redirect if no request can count as HTTPS.
pub(super) fn unconditional_redirect(listener: &v1::GatewayListener) -> Option<&v1::Redirect> {
    let is_plain = listener.tls.is_none() && listener.trusted_hops == 0;
    listener.https_redirect.as_ref().filter(|_| is_plain)
}

/// Returns the only route of each TCP listener, and of each server name of a TLS listener.
pub(super) fn tcp_routes(routes: &GatewayRoutes) -> impl Iterator<Item = GatewayRoute> {
    let of_listeners = routes.listeners.iter().filter_map(|listener| {
        let mut splits = listener.tcp_splits.clone();
        if splits.is_empty() {
            let service = routes.tcp_service(listener.port)?.to_owned();
            splits.push(v1::GatewaySplit { service, weight: 1, ..v1::GatewaySplit::default() });
        }
        let access_policies = listener.access_policies.clone();
        let route = v1::GatewayRoute { splits, access_policies, ..<_>::default() };
        Some(describe_tcp_route(routes, listener, &route))
    });
    let of_server_names = hosts_with_listeners(routes).filter_map(|(listener, host)| {
        let passes_through = *routes.tls_hosts.get(&host.id)? == Mode::Passthrough;
        let mut described = describe_tcp_route(routes, listener, host.routes.first()?);
        if passes_through {
            described.listener.passes_tls_through = true;
            described.listener.requires_client_certificate = false;
            described.splits.iter_mut().for_each(|split| split.tls_server_name.clear());
        }
        Some(GatewayRoute { hosts: host.hosts.clone(), ..described })
    });
    of_listeners.chain(of_server_names)
}

fn describe_tcp_route(
    routes: &GatewayRoutes,
    listener: &v1::GatewayListener,
    route: &v1::GatewayRoute,
) -> GatewayRoute {
    let policies = || routes.policies.select(&route.access_policies);
    let is_denied = !route.jwt.is_empty()
        || route.splits.is_empty()
        || policies().any(|it| !it.problem.is_empty() || it.authorization.is_some());
    GatewayRoute {
        listener: GatewayListener { is_http: false, ..describe_listener(listener) },
        name: route.name.clone(),
        splits: describe_splits(routes, &route.splits),
        access_rules: policies().flat_map(|it| describe_policy(it, false)).collect(),
        refusal: if is_denied { INVALID_ROUTE_REASON } else { "" }.to_owned(),
        ..GatewayRoute::default()
    }
}

fn describe_backend(routes: &GatewayRoutes, id: &str, service: &str) -> GatewaySplit {
    GatewaySplit {
        service: service.to_owned(),
        is_outside_mesh: routes.is_outside_mesh(service),
        tls_server_name: routes
            .tls
            .backend(id)
            .map(|it| it.server_name.clone())
            .unwrap_or_default(),
        ..GatewaySplit::default()
    }
}

fn describe_splits(routes: &GatewayRoutes, splits: &[v1::GatewaySplit]) -> Vec<GatewaySplit> {
    let described = splits.iter().map(|split| GatewaySplit {
        percent: percent(split, splits),
        error_status: split.error_status,
        ..describe_backend(routes, &split.backend, &split.service)
    });
    described.collect()
}

fn describe_mirrors(routes: &GatewayRoutes, splits: &[v1::GatewaySplit]) -> Vec<GatewaySplit> {
    let described = mirror_percents(splits).map(|(mirror, percent)| GatewaySplit {
        percent,
        ..describe_backend(routes, &mirror.backend, &mirror.service)
    });
    described.collect()
}

/// Returns one mirror for each backend, with the percentage of all requests that it gets.
pub(super) fn mirror_percents(
    splits: &[v1::GatewaySplit],
) -> impl Iterator<Item = (&v1::RequestMirror, f64)> {
    let mut by_backend = BTreeMap::new();
    for split in splits {
        for mirror in &split.mirrors {
            let share = f64::from(mirror.numerator) / f64::from(mirror.denominator.max(1));
            by_backend.entry(&mirror.backend).or_insert((mirror, 0.0)).1 +=
                percent(split, splits) * share;
        }
    }
    by_backend.into_values().map(|(mirror, percent)| (mirror, (percent * 100.0).ceil() / 100.0))
}

/// Returns the virtual hosts that serve HTTP requests.
pub(super) fn virtual_hosts(
    routes: &GatewayRoutes,
) -> impl Iterator<Item = (&v1::GatewayListener, &v1::VirtualHost)> {
    hosts_with_listeners(routes).filter(|(_, host)| !routes.tls_hosts.contains_key(&host.id))
}

fn hosts_with_listeners(
    routes: &GatewayRoutes,
) -> impl Iterator<Item = (&v1::GatewayListener, &v1::VirtualHost)> {
    routes.virtual_hosts.iter().filter_map(|host| {
        Some((routes.listeners.iter().find(|listener| listener.port == host.port)?, host))
    })
}

/// A small weight is not rounded to 0, which means that a backend gets no traffic.
pub(crate) fn percent(split: &v1::GatewaySplit, all: &[v1::GatewaySplit]) -> f64 {
    let (weight, total) = (f64::from(split.weight), all.iter().map(|it| f64::from(it.weight)));
    let total: f64 = total.sum();
    if weight == 0.0 { 0.0 } else { (weight / total * 1e4).round().max(1.0) / 100.0 }
}
