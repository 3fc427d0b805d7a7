//! Binds `http-route` and `tcp-route` entries to the listeners of an API gateway.
//!
//! Routes are bound oldest first. A new route therefore never takes a TCP listener or a share of
//! the size limit from an older one.

use std::{collections::BTreeMap, rc::Rc};

use lictor_api::types::config_entry::{ApiGateway, HttpRoute, HttpRouteRule, TcpRoute};
use lictor_rules::gateway::{HostPattern, HostRank};

use super::{
    api_listeners::Listeners,
    builder::{MAX_BYTES, OVERHEAD_BYTES, RouteBuilder, backend_bytes, route_bytes},
    host_table::{HostTable, RouteSize},
    model::{Backend, BackendProtocol, GatewayRoutes},
    route_entry::{RouteEntry, convert_rules, rule_policy_id},
};

/// The reasons why routes are not bound, by protocol, route name and position in `Parents`.
pub(super) type Rejections<'a> = BTreeMap<(&'static str, &'a str, usize), String>;

/// The position of a listener, one of its hosts, and the route's rank there. `None` stands for all
/// of its hosts.
type Placement = (usize, Option<String>, HostRank);

/// `routes` are those that name the gateway as a parent, sorted by name.
pub(super) fn compile<'a>(
    mut builder: RouteBuilder<'_>,
    gateway: &'a ApiGateway,
    mut routes: Vec<RouteEntry<'a>>,
) -> (GatewayRoutes, Rejections<'a>) {
    let listeners = Listeners::compile(&builder.state.config_entries, builder.topics, gateway);
    let tables = Vec::from_iter(listeners.all.iter().map(|listener| {
        let id = || format!("listener/{}", listener.entry.name);
        HostTable::new(listener, builder.add_policy(listener.entry.access.as_ref(), id))
    }));
    let mut binder = Binder {
        builder,
        tables,
        listeners,
        tcp_routes: BTreeMap::new(),
        rejections: Rejections::new(),
    };
    routes.sort_by_cached_key(|route| route.create_index());
    for route in routes {
        match route {
            RouteEntry::Http(route) => binder.bind_http(route),
            RouteEntry::Tcp(route) => binder.bind_tcp(route),
        }
    }
    binder.finish()
}

struct Binder<'a, 'b> {
    builder: RouteBuilder<'b>,
    listeners: Listeners<'a>,
    /// One for each listener.
    tables: Vec<HostTable>,
    /// The name of the route and the ID of its backend, by the position of the listener.
    tcp_routes: BTreeMap<usize, (&'a str, String)>,
    rejections: Rejections<'a>,
}

impl<'a> Binder<'a, '_> {
    fn bind_http(&mut self, route: &'a HttpRoute) {
        let (entry, gateway) = (RouteEntry::Http(route), self.builder.gateway);
        let (mut placements, mut exceeds_limit) = (Vec::new(), false);
        for (position, parent) in entry.parents_for(gateway) {
            match self.find_placements(route, &parent.section_name) {
                Ok(Some(found)) => placements.extend(found),
                Ok(None) => exceeds_limit = true,
                Err(reason) => self.reject(entry, position, reason),
            }
        }
        // Each host keeps its highest rank.
        placements.sort_unstable_by(|one, other| other.cmp(one));
        placements.dedup_by(|one, other| (one.0, &one.1) == (other.0, &other.1));
        if exceeds_limit || !placements.is_empty() && !self.add_rules(route, placements) {
            self.reject_oversized(route);
        }
    }

    /// INVARIANT: the requests of a route with a JWT requirement or access rules never reach a broader route.
    fn reject_oversized(&mut self, route: &'a HttpRoute) {
        let (entry, mut reason) = (RouteEntry::Http(route), size_limit_reason());
        let mut filters = route.rules.iter().flat_map(HttpRouteRule::all_filters);
        let is_protected = filters.any(|filters| filters.jwt.is_some() || filters.access.is_some());
        if is_protected {
            reason.push_str(
                "; until then its listeners serve no route, because it requires a JWT or has Access",
            );
        }
        for (position, parent) in entry.parents_for(self.builder.gateway) {
            self.reject(entry, position, reason.clone());
            let selected = self.listeners.select(&parent.section_name, "http").unwrap_or_default();
            for listener in selected.into_iter().filter(|_| is_protected) {
                self.tables[listener].is_closed = true;
            }
        }
    }

    /// Intersects the route's hosts with those of the listeners that `section` selects. Returns
    /// `None` if the result cannot fit in a gateway.
    fn find_placements(
        &self,
        route: &HttpRoute,
        section: &str,
    ) -> Result<Option<Vec<Placement>>, String> {
        let selected = self.listeners.select(section, "http")?;
        if route.hostnames.is_empty() {
            return Ok(Some(
                selected
                    .into_iter()
                    .map(|position| (position, None, HostRank::Inherited))
                    .collect(),
            ));
        }
        if selected.len() * route.hostnames.len() > MAX_BYTES / OVERHEAD_BYTES {
            return Ok(None);
        }
        let mut placements = Vec::new();
        for host in &route.hostnames {
            let Ok(pattern) = HostPattern::parse(host) else { continue };
            for &position in &selected {
                let of_listener = &self.listeners.all[position].host;
                if self.listeners.owns(position, host) {
                    placements.push((position, Some(host.to_ascii_lowercase()), HostRank::Named));
                } else if pattern.matches(of_listener) {
                    placements.push((
                        position,
                        Some(of_listener.clone()),
                        HostRank::Wider(host.len()),
                    ));
                }
            }
        }
        if placements.is_empty() {
            return Err("none of the route's Hostnames belongs to a selected listener; a host \
                        belongs to the listener with the most specific Hostname on its port"
                .to_owned());
        }
        Ok(Some(placements))
    }

    /// Returns false and adds nothing if the rules exceed the size limit.
    fn add_rules(&mut self, route: &HttpRoute, placements: Vec<Placement>) -> bool {
        let Some(mut rules) = convert_rules(route) else { return false };
        let size = RouteSize { count: rules.len(), bytes: rules.iter().map(route_bytes).sum() };
        let services = route.rules.iter().flat_map(|rule| &rule.services);
        let of_backends = services.map(|service| backend_bytes(&service.name));
        let of_hosts = placements
            .iter()
            .map(|(position, host, _)| self.tables[*position].added_bytes(host.as_deref(), size));
        let bytes = of_backends.chain(of_hosts).fold(0, usize::saturating_add);
        if !self.builder.reserve(bytes) {
            return false;
        }
        for (position, rule) in route.rules.iter().enumerate() {
            self.builder
                .add_policy(rule.filters.access.as_ref(), || rule_policy_id(route, position));
        }
        for split in rules.iter_mut().flat_map(|rule| &mut rule.splits) {
            let backend = self.builder.resolve(&split.service);
            self.builder.set_backend(split, backend);
        }
        let rules: Vec<_> = rules.into_iter().map(Rc::new).collect();
        for (position, host, rank) in placements {
            self.tables[position].add((host, rank), &rules, size);
        }
        true
    }

    fn bind_tcp(&mut self, route: &'a TcpRoute) {
        let (entry, gateway) = (RouteEntry::Tcp(route), self.builder.gateway);
        for (position, parent) in entry.parents_for(gateway) {
            if let Err(reason) = self.claim_tcp_listeners(route, &parent.section_name) {
                self.reject(entry, position, reason);
            }
        }
    }

    /// Gives the route each selected listener that has none. Fails if the route ends up with none.
    fn claim_tcp_listeners(&mut self, route: &'a TcpRoute, section: &str) -> Result<(), String> {
        let selected = self.listeners.select(section, "tcp")?;
        let service = route.services.first().ok_or("the route has no service; add one")?;
        let (mut is_bound, mut older_route) = (false, None);
        for position in selected {
            match self.tcp_routes.get(&position).map(|(name, _)| *name) {
                Some(name) if name == route.name => is_bound = true,
                Some(name) => older_route = Some(name),
                None if self.builder.reserve(backend_bytes(&service.name)) => {
                    let backend = Backend {
                        protocol: BackendProtocol::Tcp,
                        ..self.builder.resolve(&service.name)
                    };
                    let id = self.builder.add_backend(backend);
                    self.tcp_routes.insert(position, (route.name.as_str(), id));
                    is_bound = true;
                }
                None => {}
            }
        }
        match older_route {
            _ if is_bound => Ok(()),
            Some(name) => Err(format!(
                "the listener already has the route {name:?}, and a tcp listener has only one; \
                 use another listener or delete that route"
            )),
            None => Err(size_limit_reason()),
        }
    }

    fn reject(&mut self, route: RouteEntry<'a>, parent: usize, reason: String) {
        self.rejections.entry((route.protocol(), route.name(), parent)).or_insert(reason);
    }

    fn finish(self) -> (GatewayRoutes, Rejections<'a>) {
        let Self { builder, listeners, tables, mut tcp_routes, rejections } = self;
        let mut routes = builder.routes;
        let mut policies = Vec::from_iter(tables.iter().map(|table| table.policy.clone()));
        for (listener, table) in listeners.all.iter().zip(tables) {
            if listener.problem.is_none() && listener.entry.protocol == "http" {
                table.append_virtual_hosts(&mut routes.virtual_hosts);
            }
        }
        for port in listeners.ports.into_values() {
            let tcp_backend = tcp_routes.remove(&port.first).map(|(_, backend)| backend);
            // A TCP listener without a route stays closed, because an empty backend selects HTTP.
            if tcp_backend.is_some() || listeners.all[port.first].entry.protocol == "http" {
                let policy = policies[port.first].take().filter(|_| tcp_backend.is_some());
                let mut message = port.into_message(tcp_backend.unwrap_or_default());
                message.access_policies.extend(policy);
                routes.listeners.push(message);
            }
        }
        (routes, rejections)
    }
}

fn size_limit_reason() -> String {
    format!(
        "with this route, the gateway's routes exceed {MAX_BYTES} bytes; each host has its own \
         copy of its routes and of the routes without Hostnames, so use fewer hosts or another \
         gateway"
    )
}
