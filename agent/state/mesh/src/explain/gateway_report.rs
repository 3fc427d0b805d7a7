//! Lists gateways with their instances, backends, routes and unhealthy statuses.

use std::{cell::LazyCell, collections::BTreeSet};

use lictor_api::{
    names::fold,
    types::{
        catalog::ServiceKind,
        config_entry::API_GATEWAY,
        gateway::{GatewayBackend, GatewayReport, GatewayRoute, GatewaySummary, StatusProblem},
        health::CheckStatus,
    },
};
use lictor_core::acl::Resource;

use super::{
    Resolution, RouteQuery,
    backend_ports::{BackendPorts, authorize_connections},
    explain_chain,
    gateway_view::{
        GatewayView, describe_listener, readable_routes, status_problems, tcp_routes, virtual_hosts,
    },
};
use crate::{
    gateway::{GatewayRoutes, all_gateways},
    inspection::Inspection,
    intention::DefaultPolicies,
};

/// Maximum number of problems in a report, and of routes or backends of one gateway.
const MAX_LISTED: usize = 1_000;

/// The subject of a report.
#[derive(Debug, Clone, Copy)]
pub enum Selection<'a> {
    /// All gateways that have an entry or Kubernetes pods, and the problems of all entries.
    All,
    /// One gateway with its listeners, routes and problems.
    Gateway(&'a str),
    /// The gateways that expose a service. No other backend and no problem is listed.
    Backend(&'a str),
}

/// Returns the report, and whether the viewer's permissions hid a gateway.
pub fn report_gateways(
    inspection: Inspection<'_>,
    default_policies: &DefaultPolicies,
    selection: Selection<'_>,
) -> (GatewayReport, bool) {
    let Inspection { state, viewer, .. } = inspection;
    let mut views: Vec<GatewayView<'_>> = Vec::new();
    let mut is_filtered = false;
    if let Selection::Gateway(name) = selection {
        is_filtered = !inspection.may_read_service(name);
        views.extend(GatewayView::find(state, viewer, name));
    } else {
        for (kind, name) in all_gateways(state) {
            let view = GatewayView::new(state, viewer, kind, name);
            is_filtered |= view.is_none();
            views.extend(view);
        }
    }
    let mut reporter = Reporter { inspection, default_policies, selection, is_truncated: false };
    let mut problems = reporter.problems(&views);
    reporter.limit(&mut problems);
    let gateways = views.into_iter().filter_map(|view| reporter.summarize(view)).collect();
    let is_truncated = reporter.is_truncated;
    (GatewayReport { gateways, problems, is_truncated, ..GatewayReport::default() }, is_filtered)
}

struct Reporter<'a> {
    inspection: Inspection<'a>,
    default_policies: &'a DefaultPolicies,
    selection: Selection<'a>,
    is_truncated: bool,
}

impl Reporter<'_> {
    fn limit<T>(&mut self, list: &mut Vec<T>) {
        self.is_truncated |= list.len() > MAX_LISTED;
        list.truncate(MAX_LISTED);
    }

    fn is_expired(&mut self) -> bool {
        let is_expired = (self.inspection.is_expired)();
        self.is_truncated |= is_expired;
        is_expired
    }

    fn problems(&self, views: &[GatewayView<'_>]) -> Vec<StatusProblem> {
        let Inspection { state, viewer, .. } = self.inspection;
        match self.selection {
            Selection::Backend(_) => Vec::new(),
            Selection::Gateway(_) => views.iter().flat_map(|it| it.problems(|_| true)).collect(),
            Selection::All => {
                let gateways = views
                    .iter()
                    .filter(|it| it.kind == ServiceKind::ApiGateway && !it.is_kubernetes);
                let gateways =
                    gateways.filter_map(|it| state.config_entries.get(API_GATEWAY, it.name));
                let entries = gateways.map(|entry| &**entry).chain(readable_routes(state, viewer));
                status_problems(state, viewer, entries.cloned().collect())
            }
        }
    }

    fn summarize(&mut self, view: GatewayView<'_>) -> Option<GatewaySummary> {
        if self.is_expired() {
            return None;
        }
        let routes = LazyCell::new(|| view.routes());
        let mut services = view.backends();
        if view.is_kubernetes
            && let Some(routes) = &*routes
        {
            services.extend(view.outside_backends(routes));
        }
        if let Selection::Backend(wanted) = self.selection {
            services.retain(|service| service.eq_ignore_ascii_case(wanted));
            if services.is_empty() {
                return None;
            }
        }
        self.limit(&mut services);
        let Inspection { state, viewer, .. } = self.inspection;
        let instances = state.catalog.service_instances(view.name);
        let healthy = instances
            .filter(|it| it.service.kind == view.kind && it.status != CheckStatus::Critical);
        let sees_all_nodes = viewer.is_none_or(|viewer| viewer.may_read_all(Resource::Node));
        let mut summary = GatewaySummary {
            name: view.name.to_owned(),
            kind: view.kind,
            has_entry: view.has_entry(),
            kubernetes_gateway: view.pod_gateway().map(|gateway| gateway.name),
            are_routes_hidden: view.are_routes_hidden(),
            healthy_instances: sees_all_nodes.then(|| healthy.count()),
            ..GatewaySummary::default()
        };
        let Some(routes) = &*routes else { return Some(summary) };
        summary.has_no_routes = viewer.is_none_or(|it| it.may_read_all(Resource::Service))
            && tcp_routes(routes).next().is_none()
            && virtual_hosts(routes).all(|(_, host)| host.routes.is_empty());
        if let Selection::Gateway(_) = self.selection {
            summary.listeners = routes.listeners.iter().map(describe_listener).collect();
            summary.routes = list_routes(view, routes);
            self.limit(&mut summary.routes);
        }
        summary.backends = self.check_backends(view, routes, services);
        Some(summary)
    }

    fn check_backends(
        &mut self,
        view: GatewayView<'_>,
        routes: &GatewayRoutes,
        services: Vec<String>,
    ) -> Vec<GatewayBackend> {
        let http_routes = Vec::from_iter(virtual_hosts(routes).flat_map(|(_, host)| &host.routes));
        let policies =
            http_routes.iter().flat_map(|it| routes.policies.select(&it.access_policies));
        let authorizers = policies.flat_map(|it| &it.authorization).map(|it| &it.address);
        let splits = || http_routes.iter().flat_map(|route| &route.splits);
        let mirrors = splits().flat_map(|split| &split.mirrors).map(|mirror| &mirror.service);
        let hidden = BTreeSet::from_iter(authorizers.chain(mirrors).map(|it| fold(it)));
        let forwarded = BTreeSet::from_iter(splits().map(|split| fold(&split.service)));
        let is_from_wildcard = view.wildcard_test();
        let mut backends = Vec::new();
        for service in services {
            let [is_forwarded, is_hidden] =
                [&forwarded, &hidden].map(|it| it.contains(&*fold(&service)));
            let is_http = is_forwarded || is_hidden;
            let is_outside_mesh = routes.is_outside_mesh(&service);
            let is_checked = !is_outside_mesh && !self.is_expired();
            let ports = is_checked.then(|| BackendPorts::find(view.state, routes, &service));
            let denial = ports.as_ref().and_then(|it| self.denial(view, &service, is_http, it));
            let (denied_target, is_denied_by_default) = denial.unwrap_or_default();
            backends.push(GatewayBackend {
                is_from_wildcard: is_from_wildcard(service.as_str()),
                service,
                denied_target,
                is_denied_by_default,
                is_hidden_from_clients: is_hidden && !is_forwarded,
                is_outside_mesh,
                tls_to_http_ports: ports.unwrap_or_default().tls_to_http,
            });
        }
        backends
    }

    /// Returns the first local target that denies all calls, and whether the default decides.
    fn denial(
        &self,
        view: GatewayView<'_>,
        service: &str,
        is_http: bool,
        ports: &BackendPorts,
    ) -> Option<(String, bool)> {
        let Inspection { state, datacenter, remote, viewer, .. } = self.inspection;
        let query = RouteQuery {
            source: view.name,
            destination: service,
            request: None,
            has_host: false,
            resolution: Resolution::Chain,
            datacenter,
            remote,
            default_policies: self.default_policies,
            viewer,
        };
        let mut chain =
            explain_chain(state, query, view.protocol_override(service, is_http), <_>::default())
                .ok()?;
        if ports.has_tcp {
            authorize_connections(state, query, &mut chain);
        }
        let routes = chain.routes.iter().filter(|route| route.shadowed_by.is_empty());
        routes.flat_map(|route| &route.splits).filter(|it| it.percent > 0.0).find_map(|split| {
            let denial = split.decision.as_ref().filter(|decision| !decision.allowed)?;
            Some((split.active()?.service.clone(), denial.intention.is_none()))
        })
    }
}

/// Lists one route beyond the limit, so that the caller notices the truncation.
fn list_routes(view: GatewayView<'_>, routes: &GatewayRoutes) -> Vec<GatewayRoute> {
    let http = virtual_hosts(routes).flat_map(|(listener, host)| {
        host.routes.iter().map(move |route| view.describe_route(routes, listener, host, route))
    });
    let mut listed = Vec::from_iter(tcp_routes(routes).chain(http).take(MAX_LISTED + 1));
    listed.sort_by_key(|route| route.listener.port);
    listed
}
