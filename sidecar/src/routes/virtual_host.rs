//! The compiled routes of a gateway for one set of hosts, or of one port of a Kubernetes Service.
//! This module does no I/O.
//!
//! INVARIANT: an invalid route leaves the others working. If its conditions are valid, its requests
//! get an error, and never reach a broader route. Otherwise every later route, including those of
//! the fallbacks, inherits its guard.

use std::{collections::BTreeMap, iter::successors, sync::Arc};

use http::request::Parts;
use lictor_api::mesh::v1;
use lictor_rules::{
    InvalidRule,
    gateway::{Guard, HostPattern, Route, RouteMatches, has_lower_case_path, ignoring_case},
};
use lictor_sidecar_base::outcome::Side;
use lictor_sidecar_telemetry::requests::RouteMetrics;

/// Maximum number of virtual hosts that one request searches, which also ends a loop. A DNS name has
/// at most 127 labels, so no valid chain is longer.
const MAX_CHAIN_LENGTH: usize = 128;

/// The virtual hosts of all ports, by ID.
pub(crate) type VirtualHosts = BTreeMap<Arc<str>, Arc<VirtualHost>>;

/// A virtual host and its fallbacks. They are looked up for each request, so that a change to one
/// leaves the others as they are.
#[derive(Clone, Copy)]
pub(crate) struct HostChain<'a> {
    pub(crate) first: &'a VirtualHost,
    pub(crate) all: &'a VirtualHosts,
}

#[derive(Debug)]
pub(crate) struct VirtualHost {
    pub(crate) port: u32,
    pub(crate) hosts: Vec<HostPattern>,
    /// The ID of the virtual host that is searched next.
    fallback: Option<Box<str>>,
    /// Consecutive parts of `routes`, each with the position of its first route. There are several
    /// only if the regular expressions are too many for one list.
    matches: Vec<(usize, RouteMatches)>,
    /// Like `matches`, for a backend that ignores the case of paths. Empty without protected routes.
    caseless_matches: Vec<(usize, RouteMatches)>,
    has_lower_case_paths: bool,
    routes: Vec<MeteredRoute>,
    /// The guards of the routes with invalid conditions, each with the position of the first
    /// route that inherits it.
    inherited_guards: Vec<(usize, Guard)>,
    /// Whether any route has a guard.
    has_protected_routes: bool,
}

#[derive(Debug)]
pub(crate) struct MeteredRoute {
    pub(crate) actions: Route,
    /// For each split. A route that forwards nothing has one item, with the name of the [`Owner`].
    pub(crate) metrics: Box<[Arc<RouteMetrics>]>,
    /// For each mirror of each split. Empty for a route without mirrors.
    pub(crate) mirror_metrics: Box<[Vec<Arc<RouteMetrics>>]>,
}

/// The service under whose name a virtual host counts its requests.
#[derive(Clone, Copy)]
pub(crate) enum Owner<'a> {
    /// A forwarded request counts under its backend instead.
    Gateway(&'a str),
    /// The service that the application has dialed. The backend is the target.
    Service(&'a str),
}

impl Owner<'_> {
    /// `backend` is empty for an invalid backend, and for a route that forwards nothing.
    fn metrics(self, route: &str, backend: &str) -> Arc<RouteMetrics> {
        let (Self::Gateway(own) | Self::Service(own)) = self;
        let target = if backend.is_empty() { own } else { backend };
        let service = if matches!(self, Self::Gateway(_)) { target } else { own };
        RouteMetrics::new(Side::Outbound, service, route, target)
    }
}

impl VirtualHost {
    /// Passes each problem to `report`.
    pub(crate) fn compile(
        owner: Owner<'_>,
        message: v1::VirtualHost,
        mut report: impl FnMut(&str, InvalidRule),
    ) -> Self {
        let v1::VirtualHost { port, hosts, mut routes, fallback, .. } = message;
        let hosts = hosts.iter().map(|host| HostPattern::parse(host));
        let hosts = hosts.filter_map(|host| host.map_err(|error| report("", error)).ok()).collect();
        let has_protected_routes = routes.iter().any(|route| !Guard::of(route).is_empty());
        let mut inherited_guards = Vec::new();
        let matches =
            RouteMatches::compile(&routes).map(|all| vec![(0, all)]).unwrap_or_else(|_| {
                for route in std::mem::take(&mut routes) {
                    match RouteMatches::compile([&route]).err() {
                        None => routes.push(route),
                        Some(error) => {
                            report(&route.name, error);
                            inherited_guards.push((routes.len(), Guard::of(&route)));
                        }
                    }
                }
                compile_in_parts(&routes, 0)
            });
        let compile = |route: &v1::GatewayRoute| {
            let actions = Route::compile(route).unwrap_or_else(|error| {
                report(&route.name, error);
                Route { guard: Guard::of(route), ..Route::default() }
            });
            let forwards = actions.redirect.is_none() && !actions.splits.is_empty();
            let metrics = |backend| owner.metrics(&route.name, backend);
            let metrics = match forwards {
                true => route.splits.iter().map(|split| metrics(&split.service)).collect(),
                false => [metrics("")].into(),
            };
            MeteredRoute { actions, metrics, mirror_metrics: mirror_metrics(route) }
        };
        let caseless_matches = match has_protected_routes {
            true => compile_in_parts(&Vec::from_iter(routes.iter().map(ignoring_case)), 0),
            false => Vec::new(),
        };
        let has_lower_case_paths = routes.iter().all(has_lower_case_path);
        let routes = routes.iter().map(compile).collect();
        let fallback = (!fallback.is_empty()).then(|| fallback.into_boxed_str());
        Self {
            port,
            hosts,
            fallback,
            matches,
            caseless_matches,
            has_lower_case_paths,
            routes,
            inherited_guards,
            has_protected_routes,
        }
    }

    /// Returns the first route that matches, without the fallbacks.
    pub(crate) fn find(&self, request: &Parts) -> Option<&MeteredRoute> {
        self.position(request).map(|at| &self.routes[at])
    }

    fn position(&self, request: &Parts) -> Option<usize> {
        first_match(&self.matches, request)
    }

    /// Returns the guards of every route that a backend could take the request for. A
    /// backend may read `//admin` or `/ADMIN` as `/admin`, although a broader route has matched.
    /// `matched` is the result of [`Self::position`].
    fn guards(
        &self,
        matched: Option<usize>,
        request: &Parts,
        normalization: &v1::RequestNormalization,
    ) -> impl Iterator<Item = &Guard> {
        let mut routes = Vec::from_iter(matched);
        let mut caseless = &self.caseless_matches[..];
        let has_capitals = || request.uri.path().bytes().any(|byte| byte.is_ascii_uppercase());
        if self.has_lower_case_paths && !has_capitals() {
            caseless = &[];
        }
        routes.extend(first_match(caseless, request));
        for (start, part) in self.matches.iter().chain(caseless) {
            routes.extend(part.other_matches(request, normalization).map(|at| start + at));
        }
        routes.sort_unstable();
        routes.dedup();
        // A request without a match has passed every route.
        let last = matched.and(routes.last().copied()).unwrap_or(usize::MAX);
        let inherited = self.inherited_guards.iter().filter(move |(first, _)| *first <= last);
        let own = routes.into_iter().map(|at| &self.routes[at].actions.guard);
        own.chain(inherited.map(|(_, guard)| guard)).filter(|guard| !guard.is_empty())
    }
}

impl<'a> HostChain<'a> {
    /// Returns the first route that matches a normalized request.
    pub(crate) fn find(self, request: &Parts) -> Option<&'a MeteredRoute> {
        self.hosts().find_map(|host| host.find(request))
    }

    /// Returns the route of a connection that has selected this host by its TLS server name.
    pub(crate) fn connection_route(self) -> Option<&'a Route> {
        self.hosts().find_map(|host| host.routes.first()).map(|route| &route.actions)
    }

    /// Returns the guards of the request's route, and of the other routes that a backend
    /// could take the request for.
    pub(crate) fn guards(
        self,
        request: &Parts,
        normalization: &v1::RequestNormalization,
    ) -> Vec<&'a Guard> {
        let mut guards = Vec::new();
        if !self.hosts().any(|host| host.has_protected_routes) {
            return guards;
        }
        for host in self.hosts() {
            let matched = host.position(request);
            guards.extend(host.guards(matched, request, normalization));
            if matched.is_some() {
                break;
            }
        }
        guards
    }

    fn hosts(self) -> impl Iterator<Item = &'a VirtualHost> {
        let Self { first, all } = self;
        successors(Some(first), move |host| {
            let next = all.get(host.fallback.as_deref()?)?;
            (next.port == host.port).then_some(&**next)
        })
        .take(MAX_CHAIN_LENGTH)
    }
}

fn first_match(parts: &[(usize, RouteMatches)], request: &Parts) -> Option<usize> {
    parts.iter().find_map(|(start, part)| Some(start + part.first_match(request)?))
}

/// A copy counts under its mirror, so that its failures are not those of the original's service.
fn mirror_metrics(route: &v1::GatewayRoute) -> Box<[Vec<Arc<RouteMetrics>>]> {
    if route.splits.iter().all(|split| split.mirrors.is_empty()) {
        return Box::default();
    }
    let name = format!("{}/mirror", route.name);
    let metrics =
        |it: &v1::RequestMirror| RouteMetrics::new(Side::Outbound, &it.service, &name, &it.service);
    route.splits.iter().map(|split| split.mirrors.iter().map(metrics).collect()).collect()
}

/// Halves a list of valid routes until each part compiles. `start` is the position of the list.
fn compile_in_parts(routes: &[v1::GatewayRoute], start: usize) -> Vec<(usize, RouteMatches)> {
    match RouteMatches::compile(routes) {
        Ok(part) => vec![(start, part)],
        Err(_) if routes.len() <= 1 => Vec::new(),
        Err(_) => {
            let (first, second) = routes.split_at(routes.len() / 2);
            let mut parts = compile_in_parts(first, start);
            parts.extend(compile_in_parts(second, start + first.len()));
            parts
        }
    }
}

#[cfg(test)]
mod tests {
    use v1::text_match::Comparison;

    use super::*;

    fn route(name: &str, path: Comparison) -> v1::GatewayRoute {
        let path = Some(v1::TextMatch { comparison: Some(path), ignore_case: false });
        v1::GatewayRoute {
            name: name.to_owned(),
            r#match: Some(v1::HttpMatch { path, ..<_>::default() }),
            splits: vec![v1::GatewaySplit { weight: 1, ..<_>::default() }],
            ..<_>::default()
        }
    }

    fn compile(routes: Vec<v1::GatewayRoute>) -> (VirtualHost, Vec<String>) {
        let (message, mut invalid) = (v1::VirtualHost { routes, ..<_>::default() }, Vec::new());
        (
            VirtualHost::compile(Owner::Gateway("edge"), message, |route, _| {
                invalid.push(route.to_owned())
            }),
            invalid,
        )
    }

    fn request(path: &str) -> Parts {
        http::Request::get(path).body(()).unwrap().into_parts().0
    }

    fn find<'a>(host: &'a VirtualHost, path: &str) -> (&'a str, usize) {
        let found = &host.routes[host.position(&request(path)).unwrap()];
        (&found.metrics[0].route, found.actions.splits.len())
    }

    fn prefix_route(prefix: &str) -> v1::GatewayRoute {
        route(prefix, Comparison::Prefix(prefix.to_owned()))
    }

    fn protected(route: v1::GatewayRoute) -> v1::GatewayRoute {
        v1::GatewayRoute { jwt: vec![v1::JwtRequirement::default()], ..route }
    }

    /// Compiles virtual hosts from their IDs, ports, fallbacks and routes.
    fn compile_all(hosts: Vec<(&str, u32, &str, Vec<v1::GatewayRoute>)>) -> VirtualHosts {
        let mut all = VirtualHosts::new();
        for (id, port, fallback, routes) in hosts {
            let fallback = fallback.to_owned();
            let message = v1::VirtualHost { port, fallback, routes, ..<_>::default() };
            all.insert(
                id.into(),
                Arc::new(VirtualHost::compile(Owner::Gateway("edge"), message, |_, _| ())),
            );
        }
        all
    }

    #[test]
    fn search_follows_the_fallbacks_of_one_port() {
        let all = compile_all(vec![
            ("exact", 80, "wildcard", vec![prefix_route("/a")]),
            ("wildcard", 80, "any", vec![prefix_route("/a/b"), prefix_route("/b")]),
            ("any", 80, "missing", vec![prefix_route("/c")]),
            ("other port", 81, "any", vec![]),
            ("loop", 80, "loop", vec![]),
        ]);
        for (id, path, expected) in [
            ("exact", "/a/b", Some("/a")),
            ("exact", "/b", Some("/b")),
            ("exact", "/c", Some("/c")),
            ("exact", "/d", None),
            ("any", "/b", None),
            ("other port", "/c", None),
            ("loop", "/c", None),
        ] {
            let found = HostChain { first: &all[id], all: &all }.find(&request(path));
            assert_eq!(found.map(|it| &*it.metrics[0].route), expected, "{id} {path}");
        }
    }

    #[test]
    fn later_routes_and_fallbacks_cannot_bypass_a_jwt_requirement() {
        let unreadable = protected(route("unreadable", Comparison::Regex("(".to_owned())));
        let keys = route("keys", Comparison::Regex("/v1/x|/v[0-9]/keys".to_owned()));
        let all = compile_all(vec![
            ("invalid", 80, "any", vec![prefix_route("/early"), unreadable, prefix_route("/late")]),
            ("valid", 80, "any", vec![protected(prefix_route("/admin")), prefix_route("/own")]),
            ("capitals", 80, "any", vec![protected(prefix_route("/Reports")), protected(keys)]),
            ("any", 80, "", vec![protected(prefix_route("/o")), prefix_route("/")]),
        ]);
        for (id, path, expected) in [
            ("invalid", "/early", 0),
            ("invalid", "/late", 1),
            ("invalid", "/shop", 1),
            ("valid", "/shop", 0),
            ("valid", "//admin", 1),
            ("valid", "/ADMIN", 1),
            ("valid", "//aDmin", 1),
            ("valid", "/Shop", 0),
            ("valid", "/own", 0),
            ("valid", "/Other", 1),
            ("capitals", "/reports", 1),
            ("capitals", "/v2/KEYS", 1),
            ("capitals", "/v2/other", 0),
            ("valid", "/other", 1),
        ] {
            let chain = HostChain { first: &all[id], all: &all };
            let requirements = chain.guards(&request(path), &<_>::default());
            assert_eq!(requirements.len(), expected, "{id} {path}");
        }
    }

    #[test]
    fn invalid_routes_leave_the_others_working() {
        let mut broken = route("broken", Comparison::Prefix("/admin".to_owned()));
        broken.splits[0].host = "not a host".to_owned();
        let unreadable = route("unreadable", Comparison::Regex("(".to_owned()));
        let rest = route("rest", Comparison::Prefix("/".to_owned()));
        let (host, invalid) = compile(vec![unreadable, broken, rest]);
        assert_eq!(invalid, ["unreadable", "broken"]);
        assert_eq!([find(&host, "/admin"), find(&host, "/shop")], [("broken", 0), ("rest", 1)]);
    }

    #[test]
    fn host_can_have_more_expressions_than_one_list() {
        let numbered = |at: usize| route(&at.to_string(), Comparison::Regex(format!("/{at}x?")));
        let (host, invalid) = compile((0..2_001).map(numbered).collect());
        assert!(invalid.is_empty());
        assert_eq!([find(&host, "/3"), find(&host, "/2000x")], [("3", 1), ("2000", 1)]);
    }
}
