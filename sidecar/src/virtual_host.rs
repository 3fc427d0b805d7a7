//! The compiled routes of a gateway for one set of hosts. This module does no I/O.
//!
//! INVARIANT: an invalid route leaves the others working. If its conditions are valid, its requests
//! get an error, and never reach a broader route.

use std::sync::Arc;

use http::request::Parts;
use lictor_api::mesh::v1;
use lictor_rules::{
    InvalidRule,
    gateway::{HostPattern, Route, RouteMatches},
};

use crate::{outcome::Side, telemetry::RouteMetrics};

#[derive(Debug)]
pub(crate) struct VirtualHost {
    pub(crate) port: u32,
    pub(crate) hosts: Vec<HostPattern>,
    /// Consecutive parts of `routes`, each with the position of its first route. There are several
    /// only if the regular expressions are too many for one list.
    matches: Vec<(usize, RouteMatches)>,
    routes: Vec<MeteredRoute>,
    /// Whether any route requires a JWT.
    has_protected_routes: bool,
}

#[derive(Debug)]
pub(crate) struct MeteredRoute {
    pub(crate) actions: Route,
    /// For each split. A route that forwards nothing has one item, with the gateway's own name.
    pub(crate) metrics: Box<[Arc<RouteMetrics>]>,
}

impl VirtualHost {
    /// Compiles a virtual host of the gateway `gateway`, and passes each problem to `report`.
    pub(crate) fn compile(
        gateway: &str,
        message: v1::VirtualHost,
        mut report: impl FnMut(&str, InvalidRule),
    ) -> Self {
        let v1::VirtualHost { port, hosts, mut routes, .. } = message;
        let hosts = hosts.iter().map(|host| HostPattern::parse(host));
        let hosts = hosts.filter_map(|host| host.map_err(|error| report("", error)).ok()).collect();
        let matches =
            RouteMatches::compile(&routes).map(|all| vec![(0, all)]).unwrap_or_else(|_| {
                routes.retain(|route| {
                    RouteMatches::compile([route])
                        .map_err(|error| report(&route.name, error))
                        .is_ok()
                });
                compile_in_parts(&routes, 0)
            });
        let compile = |route: &v1::GatewayRoute| {
            let actions = Route::compile(route).unwrap_or_else(|error| {
                report(&route.name, error);
                Route { jwt: route.jwt.clone(), ..Route::default() }
            });
            let forwards = actions.redirect.is_none() && !actions.splits.is_empty();
            let metrics =
                |service| RouteMetrics::new(Side::Outbound, service, &route.name, service);
            let metrics = match forwards {
                true => route.splits.iter().map(|split| metrics(&split.service)).collect(),
                false => [metrics(gateway)].into(),
            };
            MeteredRoute { actions, metrics }
        };
        let has_protected_routes = routes.iter().any(|route| !route.jwt.is_empty());
        let routes = routes.iter().map(compile).collect();
        Self { port, hosts, matches, routes, has_protected_routes }
    }

    /// Returns the first route that matches a normalized request.
    pub(crate) fn find(&self, request: &Parts) -> Option<&MeteredRoute> {
        self.position(request).map(|at| &self.routes[at])
    }

    fn position(&self, request: &Parts) -> Option<usize> {
        self.matches.iter().find_map(|(start, part)| Some(start + part.first_match(request)?))
    }

    /// Returns the JWT requirements of every route that a backend could take the request for. A
    /// backend may read `//admin` or `/ADMIN` as `/admin`, although a broader route has matched.
    pub(crate) fn jwt_requirements(
        &self,
        request: &Parts,
        normalization: &v1::RequestNormalization,
    ) -> Vec<&v1::JwtRequirement> {
        if !self.has_protected_routes {
            return Vec::new();
        }
        let mut routes = Vec::from_iter(self.position(request));
        for (start, part) in &self.matches {
            routes
                .extend(part.possible_matches(request, normalization).iter().map(|at| start + at));
        }
        routes.sort_unstable();
        routes.dedup();
        routes.into_iter().flat_map(|at| &self.routes[at].actions.jwt).collect()
    }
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
        (VirtualHost::compile("edge", message, |route, _| invalid.push(route.to_owned())), invalid)
    }

    fn find<'a>(host: &'a VirtualHost, path: &str) -> (&'a str, usize) {
        let found = host.find(&http::Request::get(path).body(()).unwrap().into_parts().0).unwrap();
        (&found.metrics[0].route, found.actions.splits.len())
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
