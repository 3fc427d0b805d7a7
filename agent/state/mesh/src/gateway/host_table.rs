//! Arranges the routes of one API gateway listener into virtual hosts.

use std::{collections::BTreeMap, rc::Rc};

use lictor_api::mesh::v1;
use lictor_rules::gateway::{HostRank, sort_by_precedence, sort_by_rank};
use prost::Message as _;

use super::{
    api_listeners::{ANY_HOST, Listener},
    builder::host_bytes,
};

/// A route that several hosts may use. The last of them takes it without a copy.
type SharedRoute = Rc<v1::GatewayRoute>;

/// The number and total size of the routes of one entry.
#[derive(Clone, Copy)]
pub(super) struct RouteSize {
    pub(super) count: usize,
    pub(super) bytes: usize,
}

/// The routes of one listener. Each list is in the order in which its routes were added.
pub(super) struct HostTable {
    /// Whether the listener serves none of its routes.
    pub(super) is_closed: bool,
    port: u32,
    own_host: String,
    own_routes: Vec<(HostRank, SharedRoute)>,
    /// The hosts that are more specific than the listener's.
    specific_hosts: BTreeMap<String, Vec<SharedRoute>>,
    /// The routes without `Hostnames`. They are also in `own_routes`.
    fallback_routes: Vec<SharedRoute>,
    fallback_bytes: usize,
    override_jwt: Option<v1::JwtRequirement>,
    default_jwt: Option<v1::JwtRequirement>,
    /// The ID of the listener's access policy.
    pub(super) policy: Option<String>,
}

impl HostTable {
    pub(super) fn new(listener: &Listener<'_>, policy: Option<String>) -> Self {
        Self {
            is_closed: false,
            port: listener.entry.port,
            own_host: listener.host.clone(),
            own_routes: Vec::new(),
            specific_hosts: BTreeMap::new(),
            fallback_routes: Vec::new(),
            fallback_bytes: 0,
            override_jwt: listener.override_jwt(),
            default_jwt: listener.default_jwt(),
            policy,
        }
    }

    /// Returns by how many bytes [`Self::add`] would enlarge the virtual hosts.
    pub(super) fn added_bytes(&self, host: Option<&str>, size: RouteSize) -> usize {
        let bytes = self.bytes_with_guards(size);
        match host {
            None => bytes * (1 + self.specific_hosts.len()),
            Some(host) if host == self.own_host || self.specific_hosts.contains_key(host) => bytes,
            Some(host) => bytes + host_bytes(host) + self.fallback_bytes,
        }
    }

    /// Adds routes to one host, or to all hosts of the listener if `host` is `None`.
    pub(super) fn add(
        &mut self,
        (host, rank): (Option<String>, HostRank),
        routes: &[SharedRoute],
        size: RouteSize,
    ) {
        if host.is_none() {
            self.fallback_routes.extend_from_slice(routes);
            self.fallback_bytes += self.bytes_with_guards(size);
        }
        match host.filter(|host| *host != self.own_host) {
            Some(host) => self.specific_hosts.entry(host).or_default().extend_from_slice(routes),
            None => self.own_routes.extend(routes.iter().map(|route| (rank, Rc::clone(route)))),
        }
    }

    pub(super) fn append_virtual_hosts(mut self, virtual_hosts: &mut Vec<v1::VirtualHost>) {
        if self.is_closed {
            self.specific_hosts.clear();
            self.own_routes.clear();
        }
        let Self {
            port, override_jwt, default_jwt, policy, mut fallback_routes, own_routes, ..
        } = self;
        let with_guards = |route: SharedRoute| {
            let mut route = Rc::unwrap_or_clone(route);
            if route.jwt.is_empty() {
                route.jwt.extend(default_jwt.clone());
            }
            route.jwt.extend(override_jwt.clone());
            route.access_policies.splice(..0, policy.clone());
            route
        };
        let virtual_host = |host: String, routes: Vec<SharedRoute>| v1::VirtualHost {
            id: format!("{port}/{host}"),
            port,
            hosts: vec![host],
            routes: routes.into_iter().map(with_guards).collect(),
            ..v1::VirtualHost::default()
        };
        sort_by_precedence(&mut fallback_routes);
        virtual_hosts.reserve(self.specific_hosts.len() + 1);
        for (host, mut routes) in self.specific_hosts {
            sort_by_precedence(&mut routes);
            routes.extend_from_slice(&fallback_routes);
            virtual_hosts.push(virtual_host(host, routes));
        }
        // Without these references, the listener's own host takes the routes without a copy.
        drop(fallback_routes);
        // An empty virtual host keeps its requests away from a wildcard listener on the same port.
        if !own_routes.is_empty() || self.own_host != ANY_HOST {
            virtual_hosts.push(virtual_host(self.own_host, sort_by_rank(own_routes)));
        }
    }

    fn bytes_with_guards(&self, size: RouteSize) -> usize {
        let requirements = self.override_jwt.iter().chain(&self.default_jwt);
        let of_jwt: usize = requirements.map(|it| it.encoded_len()).sum();
        size.bytes + size.count * (of_jwt + self.policy.as_ref().map_or(0, String::len))
    }
}
