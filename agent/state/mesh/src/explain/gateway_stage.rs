//! Explains the first stage of a gateway's routing: from its listeners to one backend.

use std::collections::{BTreeMap, BTreeSet};

use http::{HeaderValue, header::HOST, request::Parts};
use lictor_api::{
    mesh::v1,
    types::gateway::{GatewayExplanation, GatewayRoute, NO_ROUTE_REASON},
};
use lictor_rules::{
    InvalidRule,
    gateway::{HostMap, HostPattern, Route, RouteMatches, ignoring_case},
    normalize_request,
};

use super::{
    backend_ports::BackendPorts,
    gateway_view::{
        GatewayView, describe_listener, tcp_routes, unconditional_redirect, virtual_hosts,
    },
    header_changes::change_headers,
    service_backends::{
        count_ready_endpoints, find_other_ports, find_route_objects, has_outside_name,
    },
};
use crate::gateway::GatewayRoutes;

/// Maximum number of listed routes.
const MAX_LISTED_ROUTES: usize = 10;
/// Maximum number of virtual hosts whose conditions are compiled for one request.
const MAX_SEARCHED_HOSTS: usize = 64;
/// Maximum length of a chain of fallbacks. A hostname has at most 127 labels.
const MAX_FALLBACKS: usize = 128;
const MAX_LISTED_PROBLEMS: usize = 10;

/// A request that a client sends to a gateway.
pub(super) struct ClientRequest<'a> {
    pub(super) parts: &'a Parts,
    /// If false, the request is tried on each virtual host that has the backend.
    pub(super) has_host: bool,
    pub(super) normalization: v1::RequestNormalization,
}

/// The explanation of the first stage, and the input of the backend's discovery chain.
#[derive(Default)]
pub(super) struct GatewayStage {
    pub(super) explanation: GatewayExplanation,
    /// The request as the backend's routes see it.
    pub(super) forwarded: Option<Parts>,
    /// The split whose timeouts and retries apply, unless the traffic can take several.
    pub(super) split: Option<v1::GatewaySplit>,
    pub(super) protocol_override: &'static str,
    /// The ready endpoints of the Kubernetes Services behind the backend, if it has any.
    pub(super) ready_endpoints: Option<usize>,
    /// Whether the backend has an HTTP protocol that applies to none of the gateway's routes.
    pub(super) uses_only_tcp_ports: bool,
}

/// A listener, and the virtual host for a request if one matches.
type Entrance<'a> = (&'a v1::GatewayListener, Option<&'a v1::VirtualHost>);

/// A route that names the backend or takes the request.
struct Candidate<'a> {
    described: GatewayRoute,
    /// `None` for a TCP listener, and for a request without a route.
    route: Option<&'a v1::GatewayRoute>,
}

/// Explains how traffic gets from the gateway's listeners to `backend`.
///
/// # Errors
/// A stored route is invalid.
pub(super) fn explain_gateway(
    view: GatewayView<'_>,
    backend: &str,
    request: Option<&ClientRequest<'_>>,
) -> Result<GatewayStage, InvalidRule> {
    let mut stage = GatewayStage::default();
    stage.explanation.kind = view.kind;
    stage.explanation.has_entry = view.has_entry();
    stage.explanation.are_routes_hidden = view.are_routes_hidden();
    stage.explanation.is_outside_mesh = view.is_kubernetes && has_outside_name(view.state, backend);
    if let Some(routes) = view.routes() {
        Search { view, routes: &routes, backend }.fill(&mut stage, request)?;
        stage.explanation.is_outside_mesh |= routes.is_outside_mesh(backend);
        stage.explanation.other_ports = find_other_ports(view.state, &routes, backend);
        stage.ready_endpoints = count_ready_endpoints(view.state, &routes, backend);
        let ports = BackendPorts::find(view.state, &routes, backend);
        stage.uses_only_tcp_ports = ports.has_tcp && !ports.has_http;
        stage.explanation.tls_to_http_ports = ports.tls_to_http;
    }
    if let Some(gateway) = view.pod_gateway() {
        find_route_objects(view.state, &gateway, &mut stage.explanation.routes);
        stage.explanation.kubernetes_gateway = Some(gateway.name);
    }
    let listed = &stage.explanation.routes;
    let mut problems = view.problems(|entry| {
        let is_entry = |it: &GatewayRoute| {
            it.name.rsplit_once('/').is_some_and(|(name, _)| name == entry.name())
        };
        view.names_service(entry, backend) || listed.iter().any(is_entry)
    });
    problems.truncate(MAX_LISTED_PROBLEMS);
    stage.explanation.problems = problems;
    Ok(stage)
}

/// Finds the route of one request on several virtual hosts.
struct RouteMatcher<'a, 'r> {
    request: &'r Parts,
    normalization: &'r v1::RequestNormalization,
    hosts: BTreeMap<&'a str, &'a v1::VirtualHost>,
    /// By the ID of a virtual host. Many hosts can share a fallback, which is slow to compile.
    results: BTreeMap<&'a str, HostMatches>,
}

/// The positions of the routes of one virtual host that match a request.
struct HostMatches {
    first: Option<usize>,
    /// The routes that a backend could take the request for. Their guards apply too.
    others: BTreeSet<usize>,
}

impl<'a, 'r> RouteMatcher<'a, 'r> {
    fn new(
        routes: &'a GatewayRoutes,
        request: &'r Parts,
        normalization: &'r v1::RequestNormalization,
    ) -> Self {
        let hosts = routes.virtual_hosts.iter().map(|host| (host.id.as_str(), host)).collect();
        Self { request, normalization, hosts, results: BTreeMap::new() }
    }

    /// Searches the routes of `host`, and then those of its fallbacks. The second result is the
    /// route with all guards that apply to the request.
    fn find(
        &mut self,
        mut host: &'a v1::VirtualHost,
    ) -> Result<Option<(&'a v1::GatewayRoute, v1::GatewayRoute)>, InvalidRule> {
        let mut others = Vec::new();
        for _ in 0..=MAX_FALLBACKS {
            if !self.results.contains_key(host.id.as_str()) {
                self.results.insert(host.id.as_str(), self.match_host(host)?);
            }
            let found = &self.results[host.id.as_str()];
            others.extend(found.others.iter().map(|at| &host.routes[*at]));
            if let Some(route) = found.first.map(|at| &host.routes[at]) {
                let mut guarded = route.clone();
                for other in others {
                    extend_distinct(&mut guarded.jwt, &other.jwt);
                    extend_distinct(&mut guarded.access_policies, &other.access_policies);
                }
                return Ok(Some((route, guarded)));
            }
            let Some(&fallback) = self.hosts.get(host.fallback.as_str()) else { break };
            host = fallback;
        }
        Ok(None)
    }

    fn match_host(&self, host: &v1::VirtualHost) -> Result<HostMatches, InvalidRule> {
        let (Self { request, normalization, .. }, exact) =
            (self, RouteMatches::compile(&host.routes)?);
        let mut others = BTreeSet::new();
        if host.routes.iter().any(|it| !it.jwt.is_empty() || !it.access_policies.is_empty()) {
            let caseless =
                RouteMatches::compile(&Vec::from_iter(host.routes.iter().map(ignoring_case)))?;
            others.extend(caseless.first_match(request));
            others.extend(
                [&exact, &caseless]
                    .into_iter()
                    .flat_map(|it| it.other_matches(request, normalization)),
            );
        }
        Ok(HostMatches { first: exact.first_match(request), others })
    }
}

fn extend_distinct<T: Clone + PartialEq>(list: &mut Vec<T>, added: &[T]) {
    for item in added {
        if !list.contains(item) {
            list.push(item.clone());
        }
    }
}

struct Search<'a> {
    view: GatewayView<'a>,
    routes: &'a GatewayRoutes,
    backend: &'a str,
}

impl<'a> Search<'a> {
    fn fill(
        &self,
        stage: &mut GatewayStage,
        request: Option<&ClientRequest<'_>>,
    ) -> Result<(), InvalidRule> {
        let mut normalized = None;
        let mut candidates = match request {
            None => self.routes_with_backend(),
            Some(request) => {
                let mut parts = request.parts.clone();
                let settings =
                    v1::RequestNormalization { keep_raw_path: false, ..request.normalization };
                match normalize_request(&mut parts, &settings) {
                    Ok(()) => {
                        self.taken_routes(normalized.insert(parts), request.has_host, &settings)?
                    }
                    Err(error) => {
                        stage.explanation.rejection = error.to_string();
                        Vec::new()
                    }
                }
            }
        };
        let tcp = tcp_routes(self.routes).filter(|route| {
            route.splits.iter().any(|it| it.service.eq_ignore_ascii_case(self.backend))
        });
        candidates.extend(tcp.map(|described| Candidate { described, route: None }));
        if candidates.iter().any(|it| it.described.forwards_to(self.backend)) {
            candidates.retain(|it| it.described.forwards_to(self.backend));
            stage.explanation.rejection.clear();
            let first = &candidates[0];
            stage.protocol_override =
                self.view.protocol_override(self.backend, first.described.listener.is_http);
            if request.is_some() || candidates.len() == 1 {
                self.forward(stage, first, request.zip(normalized))?;
            }
        }
        stage.explanation.is_truncated = candidates.len() > MAX_LISTED_ROUTES;
        let listed = candidates.into_iter().take(MAX_LISTED_ROUTES);
        stage.explanation.routes = listed.map(|it| it.described).collect();
        Ok(())
    }

    fn has_backend(&self, route: &v1::GatewayRoute) -> bool {
        let mirrors = route.splits.iter().flat_map(|split| &split.mirrors).map(|it| &it.service);
        let mut services = route.splits.iter().map(|split| &split.service).chain(mirrors);
        services.any(|service| service.eq_ignore_ascii_case(self.backend))
    }

    fn routes_with_backend(&self) -> Vec<Candidate<'a>> {
        let mut found = Vec::new();
        for (listener, host) in virtual_hosts(self.routes) {
            let routes = host.routes.iter().filter(|route| self.has_backend(route));
            found.extend(routes.map(|route| Candidate {
                described: self.view.describe_route(self.routes, listener, host, route),
                route: Some(route),
            }));
        }
        found
    }

    /// Returns the result of a normalized request on each listener or virtual host.
    fn taken_routes(
        &self,
        request: &Parts,
        has_host: bool,
        normalization: &v1::RequestNormalization,
    ) -> Result<Vec<Candidate<'a>>, InvalidRule> {
        let searched = if has_host {
            self.hosts_for(request)?
        } else {
            virtual_hosts(self.routes)
                .filter(|(_, host)| host.routes.iter().any(|route| self.has_backend(route)))
                .map(|(listener, host)| (listener, Some(host)))
                .collect()
        };
        let mut found = Vec::new();
        let mut matcher = RouteMatcher::new(self.routes, request, normalization);
        for (listener, host) in searched.into_iter().take(MAX_SEARCHED_HOSTS) {
            if let Some(host) = host
                && let Some((route, guarded)) = matcher.find(host)?
            {
                let described = self.view.describe_route(self.routes, listener, host, &guarded);
                found.push(Candidate { described, route: Some(route) });
                continue;
            }
            let redirect_status = unconditional_redirect(listener).map_or(0, |it| it.status);
            let described = GatewayRoute {
                listener: describe_listener(listener),
                hosts: host.map(|host| host.hosts.clone()).unwrap_or_default(),
                redirect_status,
                refusal: if redirect_status == 0 { NO_ROUTE_REASON } else { "" }.to_owned(),
                ..GatewayRoute::default()
            };
            found.push(Candidate { described, route: None });
        }
        Ok(found)
    }

    /// Returns the request's virtual host on each HTTP listener. If the `host` header has the port
    /// of a listener, only that listener is searched.
    fn hosts_for(&self, request: &Parts) -> Result<Vec<Entrance<'a>>, InvalidRule> {
        let name = request.headers.get(HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
        let routes: &'a GatewayRoutes = self.routes;
        let port = name.rsplit_once(':').and_then(|(_, port)| port.parse::<u32>().ok());
        let port = port.filter(|port| routes.listeners.iter().any(|it| it.port == *port));
        let mut found = Vec::new();
        for listener in &routes.listeners {
            if !describe_listener(listener).is_http
                || port.is_some_and(|port| port != listener.port)
            {
                continue;
            }
            let mut hosts = HostMap::default();
            for host in routes.virtual_hosts.iter().filter(|host| host.port == listener.port) {
                for pattern in &host.hosts {
                    hosts.insert(HostPattern::parse(pattern)?, host);
                }
            }
            let host = hosts.find(name).filter(|it| !routes.tls_hosts.contains_key(&it.id));
            found.push((listener, host.copied()));
        }
        Ok(found)
    }

    /// Records the split that leads to the backend, and applies its changes to the request.
    fn forward(
        &self,
        stage: &mut GatewayStage,
        taken: &Candidate<'_>,
        request: Option<(&ClientRequest<'_>, Parts)>,
    ) -> Result<(), InvalidRule> {
        let Some(route) = taken.route else { return Ok(()) };
        let position = route.splits.iter().position(|split| {
            split.service.eq_ignore_ascii_case(self.backend)
                && split.weight > 0
                && split.error_status == 0
        });
        let Some(position) = position else { return Ok(()) };
        stage.split = Some(route.splits[position].clone());
        let Some((original, mut parts)) = request else { return Ok(()) };
        let compiled = Route::compile(route)?;
        let split = &compiled.splits[position];
        if let Some(change) = &split.path {
            match change.apply(&parts.uri) {
                Ok(uri) => parts.uri = uri,
                Err(error) => stage.explanation.rejection = error.0,
            }
        }
        let exact = taken.described.hosts.iter().find(|it| !original.has_host && !it.contains('*'));
        let assumed = exact.and_then(|host| HeaderValue::from_str(host).ok());
        if let Some(host) = split.host.clone().or(assumed) {
            parts.headers.insert(HOST, host);
        }
        for editor in compiled.request_headers.iter().chain(&split.request_headers) {
            change_headers(&mut parts, editor);
        }
        if parts.uri != original.parts.uri {
            stage.explanation.forwarded_path = parts.uri.to_string();
        }
        stage.forwarded = Some(parts);
        Ok(())
    }
}
