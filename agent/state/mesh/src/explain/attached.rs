//! Explains the routes that are attached to the Kubernetes Service of a destination.

mod backend;

use std::collections::BTreeMap;

use http::{header::HOST, request::Parts};
use lictor_api::{
    ServiceName,
    contract::{META_K8S_CLUSTER, META_K8S_NAMESPACE},
    mesh::v1::{self, text_match::Comparison},
    names::fold,
    types::{
        attached_route::AttachedExplanation,
        explain::{ExplainedRoute, ExplainedSplit, IntentionDecision, RouteExplanation},
        gateway::{parse_service_host, service_host},
        gateway_api::{BackendReference, ObjectName, ServiceParent},
        kubernetes::PodSettings,
    },
};
use lictor_core::{
    acl::Access,
    state::{State, service_route::RouteKey},
};
use lictor_rules::{
    InvalidRule,
    gateway::{Route, RouteMatches},
};

pub(crate) use self::backend::resolve_targets;
use super::{
    RouteExplainer, RouteQuery, apply_gateway_settings, describe_conditions,
    gateway_view::mirror_percents, header_changes::change_headers, hide_added_headers, percent,
};
use crate::{
    attached_routes::{PortRoutes, backend_port, redirect_status, routes_by_port},
    intention::may_send,
    routing::service_key,
};

const MAX_OTHER_PARENTS: usize = 10;

/// Returns `None` unless the source is a transparent pod, and a Service of the destination has
/// routes for it.
///
/// # Errors
/// A stored route is invalid.
pub(super) fn explain_attached_routes(
    state: &State,
    query: RouteQuery<'_>,
) -> Result<Option<RouteExplanation>, InvalidRule> {
    let table = state.gateway_records.attached();
    let Some((cluster, namespace)) = find_transparent_pod(state, query) else { return Ok(None) };
    let services = find_services(state, cluster, query.destination);
    let mut ports = Vec::new();
    for service in &services {
        let routes = routes_by_port(table, service, namespace).into_iter();
        ports.extend(routes.map(|(port, routes)| (service, port, routes)));
    }
    let host = query.request.filter(|_| query.has_host).and_then(|it| it.headers.get(HOST));
    // A host that names none of the Services says nothing about the dialed address.
    let dialed = host.and_then(|it| it.to_str().ok()).map(split_host);
    let dialed = dialed.filter(|(name, _)| services.iter().any(|it| it.name.name == *name));
    let own = services.iter().find(|it| has_name(state, it, query.destination));
    let position = ports.iter().position(|&(service, port, _)| match dialed {
        Some(dialed) => dialed == (service.name.name.as_str(), port),
        None => own.is_none_or(|own| own == service),
    });
    let Some(position) = position else { return Ok(None) };
    let (service, port, routes) = ports.remove(position);
    let parent = |service: &RouteKey, port| ServiceParent { service: service.name.clone(), port };
    let others = ports.iter().take(MAX_OTHER_PARENTS);
    let attached = AttachedExplanation {
        parent: parent(service, port),
        routes: routes.0.iter().map(|it| it.key.clone()).collect(),
        other_parents: others.map(|(service, port, _)| parent(service, *port)).collect(),
        exceeded_limit: routes
            .exceeded_limit(&state.open_routes, service, namespace)
            .filter(|_| !may_call_backend(state, query, service, &routes)),
    };
    let mut explanation = explain_port(RouteExplainer::new(state, query), service, &routes)?;
    hide_added_headers(&mut explanation, query);
    Ok(Some(RouteExplanation { attached: Some(attached), ..explanation }))
}

fn may_call_backend(
    state: &State,
    query: RouteQuery<'_>,
    parent: &RouteKey,
    routes: &PortRoutes<'_>,
) -> bool {
    let (source, default_allow) = (fold(query.source), query.default_policies.servers_allow);
    let backends =
        routes.backends().filter_map(|it| state.service_routes.get(&parent.sibling(&it.service)));
    backends
        .flat_map(|stored| stored.names())
        .any(|name| may_send(&state.config_entries, &source, name.as_str(), default_allow))
}

/// Returns the cluster and the namespace of the source's first transparent pod.
fn find_transparent_pod<'a>(state: &'a State, query: RouteQuery<'_>) -> Option<(&'a str, &'a str)> {
    let source = ServiceName::from(query.source);
    let is_readable = query.viewer.is_none_or(|viewer| viewer.may(&Access::read_service(&source)));
    if !is_readable || state.gateway_records.attached().is_empty() {
        return None;
    }
    let mut proxies = state.catalog.connect_instances(query.source).map(|it| &**it.service);
    let proxy = proxies.find(|it| PodSettings::of(it).is_some_and(|pod| pod.transparent))?;
    Some((proxy.meta.get(META_K8S_CLUSTER)?, proxy.meta.get(META_K8S_NAMESPACE)?))
}

/// Returns the Services that select the destination's pods. Without any, the destination is the name
/// of a Service.
fn find_services(state: &State, cluster: &str, destination: &str) -> Vec<RouteKey> {
    let key = |name| RouteKey { cluster: cluster.to_owned(), name };
    let name = fold(destination);
    let leading = state.service_routes.leading_to(&service_key(&name));
    let mut services = Vec::from_iter(leading.filter(|it| it.cluster == cluster).cloned());
    if services.is_empty() {
        let qualified = name.split_once('.').map(|(name, namespace)| ObjectName {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        });
        services.extend(parse_service_host(&name).or(qualified).map(key));
    }
    services
}

fn has_name(state: &State, service: &RouteKey, name: &str) -> bool {
    let stored = state.service_routes.get(service);
    stored.is_some_and(|stored| {
        let own = [&stored.route.mesh_service, &stored.route.own_service];
        own.iter().any(|own| own.eq_ignore_ascii_case(name))
    })
}

/// Returns the first label and the port of a `host` header.
fn split_host(host: &str) -> (&str, u16) {
    let (name, port) = host.rsplit_once(':').unwrap_or((host, "80"));
    (name.split('.').next().unwrap_or(name), port.parse().unwrap_or_default())
}

fn explain_port(
    mut explainer: RouteExplainer<'_>,
    parent: &RouteKey,
    attached: &PortRoutes<'_>,
) -> Result<RouteExplanation, InvalidRule> {
    let mut routes = attached.expand();
    if let Some(request) = explainer.query.request {
        let taken = RouteMatches::compile(&routes)?.first_match(request);
        routes = Vec::from_iter(taken.map(|at| routes.swap_remove(at)));
    }
    let backends = BTreeMap::from_iter(attached.backends().map(|it| (it.id(), it)));
    let mut explained = Vec::new();
    for route in &routes {
        if explainer.has_reached_limit() {
            break;
        }
        explained.push(explain_route(&mut explainer, parent, route, &backends)?);
    }
    Ok(RouteExplanation {
        protocol: "http".to_owned(),
        routes: explained,
        is_truncated: explainer.is_truncated,
        ..RouteExplanation::default()
    })
}

fn explain_route(
    explainer: &mut RouteExplainer<'_>,
    parent: &RouteKey,
    route: &v1::GatewayRoute,
    backends: &BTreeMap<String, &BackendReference>,
) -> Result<ExplainedRoute, InvalidRule> {
    let mut explained = ExplainedRoute {
        name: route.name.clone(),
        conditions: describe_match(route.r#match.as_ref()),
        redirect_status: redirect_status(route),
        ..ExplainedRoute::default()
    };
    explainer.targets_left = explainer.targets_left.saturating_sub(route.splits.len().max(1));
    if route.redirect.is_some() {
        return Ok(explained);
    }
    let invalid = || ExplainedSplit { percent: 100.0, error_status: 500, ..<_>::default() };
    for (position, split) in route.splits.iter().enumerate().filter(|(_, it)| it.weight > 0) {
        apply_gateway_settings(&mut explained, split);
        let described = match backends.get(&split.backend) {
            Some(backend) => {
                let request = explainer.query.request.map(|it| forwarded(it, route, position));
                explain_backend(explainer, parent, backend, request.transpose()?.as_ref())
            }
            None => invalid(),
        };
        explained
            .splits
            .push(ExplainedSplit { percent: percent(split, &route.splits), ..described });
    }
    if explained.splits.is_empty() {
        explained.splits.push(invalid());
    }
    for (mirror, percent) in mirror_percents(&route.splits).filter(|it| it.1 > 0.0) {
        let Some(backend) = backends.get(&mirror.backend) else { continue };
        explainer.targets_left = explainer.targets_left.saturating_sub(1);
        let described = explain_backend(explainer, parent, backend, None);
        explained.mirrors.push(ExplainedSplit { percent, ..described });
    }
    Ok(explained)
}

/// Returns an empty text for the prefix `/`, which the API server adds to a rule without matches.
pub(crate) fn describe_match(conditions: Option<&v1::HttpMatch>) -> String {
    let mut conditions = conditions.cloned().unwrap_or_default();
    let root = Some(Comparison::Prefix("/".to_owned()));
    conditions.path.take_if(|path| path.comparison == root);
    describe_conditions(Some(&conditions))
}

fn explain_backend(
    explainer: &RouteExplainer<'_>,
    parent: &RouteKey,
    backend: &BackendReference,
    request: Option<&Parts>,
) -> ExplainedSplit {
    let catalogs = explainer.query.catalogs(explainer.state);
    let targets = resolve_targets(catalogs, &parent.sibling(&backend.service), backend.port);
    let is_outside_mesh = targets.iter().all(|it| it.service == service_host(&backend.service));
    let mut split = explainer.explain_split(targets, request);
    if is_outside_mesh {
        split.decision = Some(IntentionDecision { allowed: true, ..IntentionDecision::default() });
    }
    ExplainedSplit { backend: backend_port(backend).to_string(), is_outside_mesh, ..split }
}

/// Returns the request as the calling sidecar forwards it to the split at `position`.
fn forwarded(
    request: &Parts,
    route: &v1::GatewayRoute,
    position: usize,
) -> Result<Parts, InvalidRule> {
    let (mut request, compiled) = (request.clone(), Route::compile(route)?);
    let split = &compiled.splits[position];
    for editor in compiled.request_headers.iter().chain(&split.request_headers) {
        change_headers(&mut request, editor);
    }
    if let Some(change) = &split.path {
        request.uri = change.apply(&request.uri)?;
    }
    if let Some(host) = &split.host {
        request.headers.insert(HOST, host.clone());
    }
    Ok(request)
}
