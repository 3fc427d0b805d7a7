//! Transparent proxying: serves the connections that the kernel redirects to the sidecar. An
//! application can then dial a service's normal address, without a local upstream port.
//!
//! The kernel reports each connection's original destination (see [`lictor_redirect::rules`] for
//! the rules), and [`super::routes`] maps it to an upstream. Without a route, [`hosts`] may select
//! a destination behind a terminating gateway. Other connections are passed through, unless the
//! mesh forbids that or the servers list the address as one of the mesh.
//!
//! As in Envoy, the port stays closed until the servers have sent the routes. Otherwise mesh
//! traffic would leave unencrypted, and forbidden destinations would be reachable.
//!
//! The servers omit services without instances. After a service loses its last instance,
//! connections wait for a new one, as for any upstream. If none appears, they are passed through.
//!
//! INVARIANT: a direct connection to this port is rejected. Otherwise any local process could use
//! the sidecar's address and user to reach more than it can itself.

mod first_bytes;
mod host_addresses;
mod hosts;
mod late_routes;
mod requests;

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Instant};

use lictor_api::mesh::v1::service_port::Role;
use lictor_sidecar_base::{
    drain::Drain,
    outcome::{Class, Outcome, Side},
    target::{ExternalDestination, Target},
};
use lictor_sidecar_net::listener::{Accepted, original_destination};
use lictor_sidecar_telemetry::access_log::Record;
use tokio::{
    net::TcpStream,
    sync::watch,
    time::{self, timeout_at},
};

use self::{
    hosts::{HostDestinations, Selected},
    late_routes::LateRoutes,
};
use super::{
    Destination, Outbound,
    attached::Backends,
    http::{FindRouter, HttpRoutes},
    routes::RoutingTable,
};
use crate::{
    config::Limits,
    control::{snapshot::Snapshot, state::State},
};

/// The service name that logs and metrics show for connections to destinations outside the mesh.
/// COMPAT: Consul uses the same name in Envoy.
const PASSTHROUGH_SERVICE: &str = "original-destination";

/// Routes all redirected connections of an application.
#[derive(Debug)]
pub(crate) struct Redirected {
    /// The proxy for connections to destinations outside the mesh.
    original: Arc<Outbound>,
    routes: watch::Sender<Arc<Routes>>,
    late_routes: LateRoutes,
}

#[derive(Debug, Default)]
struct Routes {
    /// Upstreams by the ID that the configuration stream uses.
    upstreams: BTreeMap<String, Arc<Outbound>>,
    backends: Arc<Backends>,
    table: RoutingTable,
    /// The destinations with host names, by port.
    hosts: BTreeMap<u16, Arc<HostDestinations>>,
}

impl Redirected {
    pub(crate) fn new(state: Arc<State>, limits: Limits, drain: Drain) -> Self {
        let original = Arc::new(Outbound::new(PASSTHROUGH_SERVICE, state, limits, drain));
        Self { original, routes: watch::Sender::default(), late_routes: LateRoutes::default() }
    }

    /// Replaces the routes. Open connections are not affected.
    pub(crate) fn update(&self, snapshot: &Snapshot) {
        let (before, mut routes) = (Arc::clone(&self.routes.borrow()), Routes::default());
        let mut hosts = BTreeMap::<u16, BTreeMap<String, Arc<Outbound>>>::new();
        let is_backend =
            |it: &Target| matches!(it.port_role(), Some(Role::Backend | Role::DeniedBackend));
        let backends = snapshot.targets.iter().filter(|(_, target)| is_backend(target));
        let backends = backends.map(|(id, target)| {
            let backend = self.reuse_or_create(before.backends.get(id), target);
            backend.update(id, target, snapshot);
            (id.clone(), backend)
        });
        routes.backends = Arc::new(backends.collect());
        for (id, target) in
            snapshot.targets.iter().filter(|(_, it)| it.bind.is_none() && !is_backend(it))
        {
            let upstream = self.reuse_or_create(before.upstreams.get(id), target);
            match snapshot.port_routes.get(id) {
                Some(attached) => upstream.attach(target, attached, &routes.backends),
                None => upstream.update(id, target, snapshot),
            }
            routes.table.add(target, &upstream);
            if let Some(ExternalDestination::Host(name, port)) = &target.destination {
                let on_port = hosts.entry(*port).or_default();
                on_port.entry(name.clone()).or_insert_with(|| Arc::clone(&upstream));
            }
            routes.upstreams.insert(id.clone(), upstream);
        }
        for (port, by_name) in hosts {
            let previous = before.hosts.get(&port).map(|it| &**it);
            routes.hosts.insert(port, Arc::new(HostDestinations::new(by_name, previous)));
        }
        routes.keep_removed_upstreams(&before);
        self.routes.send_replace(Arc::new(routes));
    }

    fn reuse_or_create(&self, known: Option<&Arc<Outbound>>, target: &Target) -> Arc<Outbound> {
        known.filter(|it| it.cluster.service() == target.service).cloned().unwrap_or_else(|| {
            let Outbound { cluster, drain, .. } = &*self.original;
            let (state, limits) = (Arc::clone(&cluster.state), cluster.limits.clone());
            Arc::new(Outbound::new(&target.service, state, limits, drain.clone()))
        })
    }

    /// Routes and proxies one accepted connection.
    pub(crate) async fn serve(self: Arc<Self>, accepted: Accepted) {
        let to = original_destination(&accepted.stream);
        let (mut upstream, mut destination) = self.route(to, Instant::now());
        if let Destination::Outside(dialed) = destination
            && accepted.slot.is_some()
            && self.original.is_protected(dialed)
        {
            Box::pin(self.wait_for_route(dialed)).await;
            (upstream, destination) = self.route(to, Instant::now());
        }
        if let Some(dialed) = to.filter(|it| self.routes.borrow().table.yields_to_destinations(*it))
            && accepted.slot.is_some()
            && Box::pin(self.is_host_address(dialed)).await
        {
            (upstream, destination) = (Arc::clone(&self.original), Destination::Outside(dialed));
        }
        if let Destination::Outside(dialed) = destination
            && accepted.slot.is_some()
            && let Some(hosts) = self.hosts_on_port(dialed.port())
        {
            let selected = Box::pin(self.select_host(&hosts, &accepted.stream, dialed)).await;
            drop(hosts);
            match selected {
                Selected::Outside(host) => {
                    if let Err(forbidden) = upstream.check_pass_through(dialed, host.as_deref()) {
                        return refuse(&upstream, accepted, dialed, &forbidden);
                    }
                }
                Selected::Stream(found) => (upstream, destination) = (found, Destination::Any),
                Selected::Requests { first, is_proxy_client } => {
                    let upstream = first.unwrap_or(upstream);
                    return Box::pin(self.serve_requests(
                        &upstream,
                        accepted,
                        dialed,
                        is_proxy_client,
                    ))
                    .await;
                }
                Selected::Refused(found, outcome) => {
                    let upstream = found.unwrap_or(upstream);
                    return refuse(&upstream, accepted, dialed, &outcome);
                }
            }
        }
        // The address may lead to another upstream later, so each request is routed anew.
        let find_router = || -> FindRouter {
            Box::new(move || match self.route(to, Instant::now()) {
                (upstream, Destination::Any | Destination::Next(_)) => upstream.http_routes(),
                _ => None,
            })
        };
        upstream.serve(accepted, destination, find_router).await;
    }

    /// Returns when the mesh address `to` has a route, or when it is too late for one.
    async fn wait_for_route(&self, to: SocketAddr) {
        let Some(deadline) = self.late_routes.deadline(to, time::Instant::now()) else { return };
        let mut routes = self.routes.subscribe();
        let routed = routes.wait_for(|routes| routes.table.find(to, Instant::now()).is_some());
        drop(timeout_at(deadline, routed).await);
    }

    async fn is_host_address(&self, to: SocketAddr) -> bool {
        let Some(hosts) = self.hosts_on_port(to.port()) else { return false };
        hosts.has_address(&self.original.cluster.state.dns, to).await
    }

    fn hosts_on_port(&self, port: u16) -> Option<Arc<HostDestinations>> {
        self.routes.borrow().hosts.get(&port).cloned()
    }

    async fn select_host(
        &self,
        hosts: &HostDestinations,
        stream: &TcpStream,
        to: SocketAddr,
    ) -> Selected {
        let Outbound { cluster, drain, .. } = &*self.original;
        let selecting =
            hosts.select(&cluster.state.dns, stream, to, cluster.limits.handshake_timeout);
        let selected = drain.cut.run_until_cancelled(selecting).await;
        selected.unwrap_or_else(|| Selected::Refused(None, Outcome::new(Class::Drained)))
    }

    /// Returns the upstream and destination for a connection to `to` that arrives at `now`.
    fn route(&self, to: Option<SocketAddr>, now: Instant) -> (Arc<Outbound>, Destination) {
        let routes = self.routes.borrow();
        let outside = (&self.original, to.map_or(Destination::NotRedirected, Destination::Outside));
        let (upstream, destination) =
            to.and_then(|to| routes.table.find(to, now)).unwrap_or(outside);
        (Arc::clone(upstream), destination)
    }
}

fn refuse(upstream: &Outbound, accepted: Accepted, to: SocketAddr, outcome: &Outcome) {
    let mut record = Record::open(Side::Outbound, upstream.cluster.service_label(), accepted.peer);
    record.dst_addr = Some(to);
    upstream.close_connection(accepted.stream, record, outcome);
}

impl Routes {
    /// Keeps the upstreams that were removed from the configuration, so that their connections can
    /// wait briefly for a new instance. The first update after that grace period drops them.
    fn keep_removed_upstreams(&mut self, before: &Self) {
        for (id, upstream) in &before.upstreams {
            let target = upstream.cluster.target();
            let Some(target) = target.filter(|_| !self.upstreams.contains_key(id)) else {
                continue;
            };
            // The backends of attached routes are gone too.
            if matches!(upstream.http_routes(), Some(HttpRoutes::Attached(_))) {
                upstream.retire();
            }
            // A Service with endpoints outside the mesh still works through Kubernetes.
            if target
                .service_port
                .as_ref()
                .is_some_and(|it| it.role == Role::RoutesOnly || !it.plaintext_endpoints.is_empty())
            {
                continue;
            }
            let (endpoints, backup_endpoints) = (Vec::new(), Vec::new());
            let vacant = Target { endpoints, backup_endpoints, ..Target::clone(&target) };
            upstream.cluster.update(Some(&Arc::new(vacant)));
            if !upstream.cluster.grace_period_left(Instant::now()).is_zero() {
                self.table.add_removed_upstream(&target, upstream);
                self.upstreams.insert(id.clone(), Arc::clone(upstream));
            }
        }
    }
}

#[cfg(test)]
mod tests;
