//! Arranges the HTTPRoutes and GRPCRoutes that are attached to a Kubernetes Service.
//!
//! On a port with such routes, requests skip the routers and splitters of the Service and of its
//! backends. The resolvers of the backends still apply.

use std::collections::BTreeMap;

use lictor_api::{
    mesh::v1,
    names::fold,
    types::{
        gateway::service_host,
        gateway_api::{BackendReference, RouteRule, ServiceParent},
        route_memory::OpenRouteLimit,
    },
};
use lictor_core::state::{
    AttachedRoutes, Folded, OpenRoutes,
    attached_route::AttachedRecord,
    service_route::{RouteKey, StoredRoute},
};
use lictor_rules::gateway::sort_by_precedence;

use crate::gateway::kubernetes::expand_rules;

/// The routes of one port for one caller, oldest first. All of them are in one namespace.
#[derive(Default)]
pub(crate) struct PortRoutes<'a>(pub(crate) Vec<AttachedRecord<'a>>);

/// Returns the routes of each port of `parent` for the pods in `namespace`. The routes in that
/// namespace replace those in the Service's.
pub(crate) fn routes_by_port<'a>(
    table: &'a AttachedRoutes,
    parent: &'a RouteKey,
    namespace: &'a str,
) -> BTreeMap<u16, PortRoutes<'a>> {
    let in_namespace = |namespace| {
        let mut ports = BTreeMap::<u16, PortRoutes<'_>>::new();
        let mut routes = Vec::from_iter(table.in_namespace(parent, namespace));
        routes.sort_by_key(|it| (it.route.created, &it.key.name));
        for attached in routes {
            for own in attached.route.services.iter().filter(|it| it.service == parent.name) {
                ports.entry(own.port).or_default().0.push(attached);
            }
        }
        ports
    };
    let mut ports = in_namespace(&parent.name.namespace);
    if namespace != parent.name.namespace {
        ports.extend(in_namespace(namespace));
    }
    ports
}

impl<'a> PortRoutes<'a> {
    /// Omits the backends that need TLS, which only a Gateway among the route's parents can use.
    pub(crate) fn backends(&self) -> impl Iterator<Item = &'a BackendReference> {
        self.0.iter().flat_map(|it| &it.route.backends).filter(|it| it.tls.is_none())
    }

    /// Returns the limit that keeps open routes from a pod in `namespace`.
    pub(crate) fn exceeded_limit(
        &self,
        open_routes: &OpenRoutes,
        parent: &RouteKey,
        namespace: &str,
    ) -> Option<OpenRouteLimit> {
        let is_own = self.0.first().is_some_and(|it| it.key.name.namespace == namespace);
        open_routes.exceeded_limit(parent).filter(|_| !is_own)
    }

    /// Returns one route for each match, in matching order. Splits refer to
    /// [`BackendReference::id`].
    pub(crate) fn expand(&self) -> Vec<v1::GatewayRoute> {
        let backends = BTreeMap::from_iter(self.backends().map(|it| (it.id(), it)));
        let name_of = |id: &str| Some(service_host(&backends.get(id)?.service));
        let mut routes = Vec::from_iter(
            self.0.iter().flat_map(|it| expand_rules(it.route, name_of, fail_if_filtered)),
        );
        for split in routes.iter_mut().flat_map(|route| &mut route.splits) {
            if !backends.contains_key(&split.backend) {
                split.backend.clear();
                split.error_status = if split.error_status == 0 { 500 } else { split.error_status };
            }
        }
        sort_by_precedence(&mut routes);
        routes
    }
}

/// Only gateways apply the `ExternalAuth` filter.
fn fail_if_filtered(rule: &RouteRule, actions: &mut v1::GatewayRoute) {
    if rule.has_access_filter {
        (actions.splits, actions.redirect) = (Vec::new(), None);
    }
}

pub(crate) fn backend_port(backend: &BackendReference) -> ServiceParent {
    ServiceParent { service: backend.service.clone(), port: backend.port }
}

/// Returns 0 for a route without a redirect.
pub(crate) fn redirect_status(route: &v1::GatewayRoute) -> u32 {
    route.redirect.as_ref().map_or(0, |it| if it.status == 0 { 302 } else { it.status })
}

/// Returns the name of a Service in logs and metrics: that of a mesh service, if it has one.
pub(crate) fn service_name(stored: &StoredRoute) -> String {
    let own = fold(&stored.route.mesh_service);
    let mut names = stored.mesh_services.iter().map(Folded::as_str);
    let name = names.clone().find(|name| *name == own).or_else(|| names.next());
    name.map_or_else(|| service_host(&stored.route.route_name()), str::to_owned)
}
