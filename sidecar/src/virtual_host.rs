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
    /// `None` if the conditions are too costly together. Every request then fails.
    matches: Option<RouteMatches>,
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

/// The result of a search for a route.
pub(crate) enum Found<'a> {
    Route(&'a MeteredRoute),
    Nothing,
    InvalidHost,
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
        let matches = RouteMatches::compile(&routes).or_else(|_| {
            routes.retain(|route| {
                RouteMatches::compile([route]).map_err(|error| report(&route.name, error)).is_ok()
            });
            RouteMatches::compile(&routes)
        });
        let matches = matches.map_err(|error| report("", error)).ok();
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
    pub(crate) fn find(&self, request: &Parts) -> Found<'_> {
        let Some(matches) = &self.matches else { return Found::InvalidHost };
        matches.first_match(request).map_or(Found::Nothing, |at| Found::Route(&self.routes[at]))
    }

    /// Returns the JWT requirements of every route that a backend could take the request for. A
    /// backend may read `//admin` or `/ADMIN` as `/admin`, although a broader route has matched.
    pub(crate) fn jwt_requirements(
        &self,
        request: &Parts,
        normalization: &v1::RequestNormalization,
    ) -> Vec<&v1::JwtRequirement> {
        let Some(matches) = self.matches.as_ref().filter(|_| self.has_protected_routes) else {
            return Vec::new();
        };
        let routes = matches.first_match(request).into_iter();
        let mut routes: Vec<_> =
            routes.chain(matches.possible_matches(request, normalization)).collect();
        routes.dedup();
        routes.into_iter().flat_map(|at| &self.routes[at].actions.jwt).collect()
    }
}
