//! The status of `http-route` and `tcp-route` entries.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    ServiceName,
    names::fold,
    namespace::namespace_of,
    types::config_entry::{ApiGateway, ConfigEntry, HttpRoute, StatusCondition},
};
use lictor_core::{
    acl::{Access, Caller},
    state::{State, WatchSet},
};
use lictor_rules::gateway::{HostPattern, check_route};

use super::condition::{
    Aspect, Problem, find_missing_provider, find_missing_service, gateway_reference,
};
use crate::{
    gateway::{
        api_routes::{self, Rejections},
        builder::RouteBuilder,
        guards::{Guards, RefusedTargets},
        route_entry::{RouteEntry, convert_rules},
    },
    upstream_name,
};

pub(super) struct RouteStatuses<'a> {
    state: &'a State,
    viewer: Option<&'a Caller>,
    /// By the lower-case name of each parent gateway that exists.
    rejections: BTreeMap<String, Rejections<'a>>,
    /// By the lower-case names of the gateway and its backend.
    refused_targets: BTreeMap<String, BTreeMap<String, RefusedTargets>>,
}

impl<'a> RouteStatuses<'a> {
    /// Binds the routes of each gateway that the routes among `entries` name, once per gateway.
    pub(super) fn new(
        state: &'a State,
        viewer: Option<&'a Caller>,
        entries: &[ConfigEntry],
    ) -> Self {
        let mut statuses =
            Self { state, viewer, rejections: BTreeMap::new(), refused_targets: BTreeMap::new() };
        let mut by_gateway: BTreeMap<String, Vec<RouteEntry<'a>>> = BTreeMap::new();
        for route in entries.iter().filter_map(RouteEntry::of) {
            for (_, parent) in route.parents().filter(|(_, it)| statuses.may_read(&it.name)) {
                by_gateway.entry(parent.name.to_ascii_lowercase()).or_default();
            }
        }
        if by_gateway.is_empty() {
            return statuses;
        }
        for route in RouteEntry::all(&state.config_entries) {
            for name in BTreeSet::from_iter(route.parents().map(|(_, it)| fold(&it.name))) {
                if let Some(routes) = by_gateway.get_mut(&*name) {
                    routes.push(route);
                }
            }
        }
        for (name, routes) in by_gateway {
            if let Some(gateway) = state.config_entries.find::<ApiGateway>(&name) {
                let mut topics = WatchSet::default();
                let builder = RouteBuilder::new(state, &mut topics, &gateway.name);
                let (routes, rejections) = api_routes::compile(builder, gateway, routes);
                let refused =
                    Guards::new(&gateway.name, &routes).refused_targets(state, &mut topics);
                statuses.refused_targets.insert(name.clone(), refused);
                statuses.rejections.insert(name, rejections);
            }
        }
        statuses
    }

    pub(super) fn conditions(&self, route: RouteEntry<'_>) -> Vec<StatusCondition> {
        let mut conditions = vec![Aspect::Accepted.condition(find_invalid_setting(route), None)];
        for (position, parent) in route.parents().filter(|(_, it)| self.may_read(&it.name)) {
            let problem = match self.rejections.get(&*fold(&parent.name)) {
                Some(rejections) => rejections
                    .get(&(route.protocol(), route.name(), position))
                    .map(|reason| ("FailedToBind", reason.clone())),
                None => Some((
                    "GatewayNotFound",
                    format!("there is no api-gateway named {:?}; write that entry", parent.name),
                )),
            };
            let resource = gateway_reference(&parent.name, &parent.section_name);
            conditions.push(Aspect::Bound.condition(problem, Some(resource)));
        }
        conditions.extend(self.check_references(route));
        conditions
    }

    /// Returns `None` if the result depends on a service that the viewer may not read.
    fn check_references(&self, route: RouteEntry<'_>) -> Option<StatusCondition> {
        let state = self.state;
        let condition = |problem| Some(Aspect::ResolvedRefs.condition(problem, None));
        // Names resolve in the namespace of the gateway, so one gateway per namespace is enough.
        let parents = route.parents().map(|(_, it)| (namespace_of(&it.name), it.name.as_str()));
        let mut gateways = BTreeMap::from_iter(parents);
        if gateways.is_empty() {
            gateways.insert("", "");
        }
        let (mut topics, mut is_partial) = (WatchSet::default(), false);
        for written in BTreeSet::from_iter([route.services(), route.authorizers()].concat()) {
            for gateway in gateways.values() {
                let resolved = upstream_name::resolve(state, &mut topics, gateway, written);
                if !self.may_read(resolved.as_deref().unwrap_or(written)) {
                    is_partial = true;
                    continue;
                }
                if let Some(problem) = find_missing_service(state, resolved) {
                    return condition(Some(problem));
                }
            }
        }
        let problem = match route {
            RouteEntry::Http(route) => self.find_missing_provider(route),
            RouteEntry::Tcp(_) => None,
        };
        let problem = problem.or_else(|| self.find_refused_target(route));
        if is_partial && problem.is_none() { None } else { condition(problem) }
    }

    fn find_refused_target(&self, route: RouteEntry<'_>) -> Option<Problem> {
        route.parents().find_map(|(_, parent)| {
            let refused =
                self.refused_targets.get(&*fold(&parent.name)).filter(|it| !it.is_empty())?;
            route.services().into_iter().find_map(|written| {
                let name = upstream_name::resolve(
                    self.state,
                    &mut WatchSet::default(),
                    &parent.name,
                    written,
                );
                let name = name.ok().filter(|it| self.may_read(it))?;
                Some(("RefNotPermitted", refused.get(&*fold(&name))?.values().next()?.to_string()))
            })
        })
    }

    fn find_missing_provider(&self, route: &HttpRoute) -> Option<Problem> {
        let filters = route.rules.iter().flat_map(|rule| {
            rule.services.iter().map(|service| &service.filters).chain([&rule.filters])
        });
        find_missing_provider(&self.state.config_entries, filters.filter_map(|it| it.jwt.as_ref()))
    }

    /// The same permission covers a service and the entry of a gateway with its name.
    fn may_read(&self, service: &str) -> bool {
        self.viewer.is_none_or(|it| it.may(&Access::read_service(&ServiceName::from(service))))
    }
}

fn find_invalid_setting(route: RouteEntry<'_>) -> Option<Problem> {
    let mut has_destination = !route.services().is_empty();
    if let RouteEntry::Http(route) = route {
        if let Err(message) = check_http_route(route) {
            return Some(("UnsupportedValue", message));
        }
        has_destination |= route.rules.iter().any(|rule| rule.filters.redirect.is_some());
    }
    let message = "the route has no service; add one to Services";
    (!has_destination).then(|| ("NoUpstreamServicesTargeted", message.to_owned()))
}

fn check_http_route(route: &HttpRoute) -> Result<(), String> {
    for host in &route.hostnames {
        HostPattern::parse(host).map_err(|error| error.to_string())?;
    }
    let rules = convert_rules(route).ok_or("the rules are too large; use fewer Matches")?;
    for rule in &rules {
        check_route(rule).map_err(|error| format!("rule {:?}: {error}", rule.name))?;
    }
    Ok(())
}
