//! The `http-route` and `tcp-route` entries of API gateways.

use lictor_api::{
    mesh::v1,
    types::config_entry::{
        API_GATEWAY, ConfigEntry, HTTP_ROUTE, HttpRoute, HttpRouteRule, ParentReference, TCP_ROUTE,
        TcpRoute,
    },
};
use lictor_core::state::ConfigEntries;
use lictor_rules::gateway::convert::http_rule;

use super::builder::{MAX_BYTES, route_bytes};

/// Each match gets a copy of its rule's actions. Above this number of matches, the size of the
/// copies is checked before they are made.
const MAX_UNCHECKED_MATCHES: usize = 16;

#[derive(Clone, Copy)]
pub(super) enum RouteEntry<'a> {
    Http(&'a HttpRoute),
    Tcp(&'a TcpRoute),
}

impl<'a> RouteEntry<'a> {
    pub(super) fn of(entry: &'a ConfigEntry) -> Option<Self> {
        match entry {
            ConfigEntry::HttpRoute(route) => Some(Self::Http(route)),
            ConfigEntry::TcpRoute(route) => Some(Self::Tcp(route)),
            _ => None,
        }
    }

    /// Returns all stored routes, sorted by kind and name.
    pub(super) fn all(entries: &'a ConfigEntries) -> impl Iterator<Item = RouteEntry<'a>> {
        let stored = entries.list(HTTP_ROUTE).chain(entries.list(TCP_ROUTE));
        stored.filter_map(|entry| Self::of(entry))
    }

    /// Returns the protocol of the listeners that can serve the route.
    pub(super) fn protocol(self) -> &'static str {
        match self {
            Self::Http(_) => "http",
            Self::Tcp(_) => "tcp",
        }
    }

    pub(super) fn name(self) -> &'a str {
        match self {
            Self::Http(route) => &route.name,
            Self::Tcp(route) => &route.name,
        }
    }

    pub(super) fn create_index(self) -> u64 {
        match self {
            Self::Http(route) => route.create_index,
            Self::Tcp(route) => route.create_index,
        }
    }

    /// Returns the references to API gateways, each with its position in `Parents`.
    pub(super) fn parents(self) -> impl Iterator<Item = (usize, &'a ParentReference)> {
        let parents = match self {
            Self::Http(route) => &route.parents,
            Self::Tcp(route) => &route.parents,
        };
        parents.iter().enumerate().filter(|(_, parent)| parent.kind == API_GATEWAY)
    }

    pub(super) fn parents_for(
        self,
        gateway: &str,
    ) -> impl Iterator<Item = (usize, &'a ParentReference)> {
        self.parents().filter(move |(_, parent)| parent.name.eq_ignore_ascii_case(gateway))
    }

    /// Returns the names of the authorization services as they are written.
    pub(super) fn authorizers(self) -> Vec<&'a str> {
        let Self::Http(route) = self else { return Vec::new() };
        let rules = route.rules.iter().flat_map(|rule| &rule.filters.access);
        rules.flat_map(|it| &it.external_auth).map(|it| it.service.as_str()).collect()
    }

    /// Returns the service names as they are written. A name can occur more than once.
    pub(super) fn services(self) -> Vec<&'a str> {
        match self {
            Self::Http(route) => {
                let services = route.rules.iter().flat_map(|rule| &rule.services);
                services.map(|service| service.name.as_str()).collect()
            }
            Self::Tcp(route) => route.services.iter().map(|it| it.name.as_str()).collect(),
        }
    }
}

pub(super) fn rule_policy_id(route: &HttpRoute, position: usize) -> String {
    format!("{HTTP_ROUTE}/{}/{}", route.name, position + 1)
}

/// Converts the rules of `route`, in written order. Returns `None` if they cannot fit in a gateway.
pub(super) fn convert_rules(route: &HttpRoute) -> Option<Vec<v1::GatewayRoute>> {
    let (mut converted, mut bytes) = (Vec::with_capacity(route.rules.len()), 0);
    for (position, rule) in route.rules.iter().enumerate() {
        let name = format!("{}/{}", route.name, position + 1);
        if rule.matches.len() > MAX_UNCHECKED_MATCHES {
            let actions = HttpRouteRule { matches: Vec::new(), ..rule.clone() };
            let of_one_match: usize = http_rule(&name, &actions).iter().map(route_bytes).sum();
            bytes += of_one_match * rule.matches.len();
            if bytes > MAX_BYTES {
                return None;
            }
        }
        let policy = rule.filters.access.as_ref().map(|_| rule_policy_id(route, position));
        converted.extend(http_rule(&name, rule).into_iter().map(|mut converted| {
            converted.access_policies.extend(policy.clone());
            converted
        }));
    }
    Some(converted)
}
