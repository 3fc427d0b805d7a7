//! Explains where the traffic for a service name goes, and whether intentions allow it there.
//!
//! The explanation evaluates the same compiled routes and permissions that sidecars receive.

mod conditions;
mod decision;
pub mod gateway_report;
mod gateway_stage;
mod gateway_view;
mod header_changes;
mod service_backends;

use http::request::Parts;
use lictor_api::{
    ServiceName,
    mesh::v1,
    types::{
        config_entry::{ChainOverrides, InvalidEntry},
        explain::{
            ExplainedRoute, ExplainedSplit, ExplainedTarget, IntentionDecision, RouteExplanation,
        },
    },
};
use lictor_core::{
    acl::{Access, Caller, Resource},
    state::{State, WatchSet},
};
use lictor_rules::{HeaderEditor, InvalidRule, MatchList, PrefixRewrite, shadowing_route};

use self::{
    conditions::describe_conditions,
    gateway_stage::{ClientRequest, explain_gateway},
    header_changes::change_headers,
    service_backends::{count_identity_only_pods, explain_outside_backend},
};
pub use self::{
    decision::{Traffic, explain_decision},
    gateway_view::GatewayView,
    service_backends::is_call_outside_mesh,
};
use crate::{
    chain::{self, CompiledChain, Location},
    normalization::request_normalization,
    proxy::{RequestHandling, ext_authz_extensions},
    routing::{ResolvedTarget, compile_routes, resolve_targets, tcp_route},
};

/// No further split is explained once this many targets are listed.
const MAX_LISTED_TARGETS: usize = 100;

/// The traffic to explain, and who asks.
#[derive(Debug, Clone, Copy)]
pub struct RouteQuery<'a> {
    pub source: &'a str,
    pub destination: &'a str,
    /// If set, only the route of this request is explained.
    pub request: Option<&'a Parts>,
    /// Whether the user chose the request's host. If not, a gateway tries the destination's hosts.
    pub has_host: bool,
    /// The agent's datacenter.
    pub datacenter: &'a str,
    /// Whether traffic is allowed if no intention or no permission matches.
    pub default_allow: bool,
    /// The caller whose ACL permissions decide which instance counts and intentions are shown.
    /// `None` shows everything.
    pub viewer: Option<&'a Caller>,
}

/// Explains the routes of `query.destination`, and those of a gateway that lead to it.
///
/// # Errors
/// [`InvalidEntry::Rule`] if the config entries conflict or a stored route is invalid.
pub fn explain_routes(
    state: &State,
    query: RouteQuery<'_>,
) -> Result<RouteExplanation, InvalidEntry> {
    let Some(view) = GatewayView::find(state, query.viewer, query.source) else {
        return explain_chain(state, query, "");
    };
    let request = query.request.map(|parts| ClientRequest {
        parts,
        has_host: query.has_host,
        normalization: request_normalization(&state.config_entries),
    });
    let stage = explain_gateway(view, query.destination, request.as_ref())
        .map_err(|error| InvalidEntry::Rule(error.0))?;
    let forwarded = RouteQuery { request: stage.forwarded.as_ref().or(query.request), ..query };
    let mut explanation = if stage.explanation.is_outside_mesh {
        let sees_all_nodes = query.viewer.is_none_or(|viewer| viewer.may_read_all(Resource::Node));
        let healthy = stage.ready_endpoints.filter(|_| sees_all_nodes);
        explain_outside_backend(query.destination, stage.protocol_override != "tcp", healthy)
    } else {
        explain_chain(state, forwarded, stage.protocol_override)?
    };
    if let Some(ready) = stage.ready_endpoints {
        count_identity_only_pods(state, &mut explanation, query.destination, ready);
    }
    if let Some(split) = &stage.split {
        explanation.routes.iter_mut().for_each(|route| apply_gateway_settings(route, split));
    }
    Ok(RouteExplanation { gateway: Some(stage.explanation), ..explanation })
}

/// A gateway route's timeouts and retries replace those of the backend's own route.
fn apply_gateway_settings(route: &mut ExplainedRoute, split: &v1::GatewaySplit) {
    if split.request_timeout_ms > 0 {
        route.request_timeout_ms = split.request_timeout_ms;
    }
    if split.idle_timeout_ms > 0 {
        route.idle_timeout_ms = split.idle_timeout_ms;
    }
    if let Some(retry) = &split.retry {
        (route.max_retries, route.retry_on) = (retry.max_retries, retry_conditions(retry));
    }
}

fn retry_conditions(retry: &v1::RetryPolicy) -> Vec<String> {
    retry.conditions.iter().cloned().chain(retry.status_codes.iter().map(u32::to_string)).collect()
}

/// Explains the destination's discovery chain. `protocol_override` may be empty.
fn explain_chain(
    state: &State,
    query: RouteQuery<'_>,
    protocol_override: &str,
) -> Result<RouteExplanation, InvalidEntry> {
    let entries = &state.config_entries;
    // The trust domain appears only in server names, which the explanation omits.
    let location = Location { datacenter: query.datacenter, trust_domain: "" };
    let overrides =
        ChainOverrides { protocol: protocol_override.to_owned(), ..ChainOverrides::default() };
    let chain = chain::compile(entries, query.destination, location, &overrides)?;
    let routes = compile_routes(entries, &chain)
        .map_or_else(|| vec![tcp_route(&chain)], |compiled| compiled.routes);
    let mut explainer = RouteExplainer {
        state,
        query,
        chain: &chain,
        targets_left: MAX_LISTED_TARGETS,
        is_truncated: false,
        shadowed_route: String::new(),
    };
    let routes =
        explainer.explain_selected(&routes).map_err(|error| InvalidEntry::Rule(error.0))?;
    Ok(RouteExplanation {
        protocol: chain.protocol.clone(),
        is_default_chain: chain.default,
        routes,
        is_truncated: explainer.is_truncated,
        shadowed_route: explainer.shadowed_route,
        gateway: None,
    })
}

struct RouteExplainer<'a> {
    state: &'a State,
    query: RouteQuery<'a>,
    chain: &'a CompiledChain,
    targets_left: usize,
    is_truncated: bool,
    shadowed_route: String,
}

impl RouteExplainer<'_> {
    /// Explains the route that the request takes, or all routes if there is no request.
    fn explain_selected(
        &mut self,
        routes: &[v1::Route],
    ) -> Result<Vec<ExplainedRoute>, InvalidRule> {
        let matches = Vec::from_iter(routes.iter().map(|route| route.r#match.as_ref()));
        if let Some(request) = self.query.request {
            let taken = MatchList::compile(matches.iter().copied())?.first_match(request);
            let Some(taken) = taken else { return Ok(Vec::new()) };
            if let Some(shadowed) = first_shadowed_match(&matches, taken, request)? {
                self.shadowed_route.clone_from(&routes[shadowed].name);
            }
            return Ok(vec![self.explain_route(&routes[taken])?]);
        }
        let mut explained = Vec::new();
        for (index, route) in routes.iter().enumerate() {
            if self.has_reached_limit() {
                break;
            }
            let earlier = shadowing_route(&matches[..index], matches[index]);
            let shadowed_by = earlier.map(|at| routes[at].name.clone()).unwrap_or_default();
            explained.push(ExplainedRoute { shadowed_by, ..self.explain_route(route)? });
        }
        Ok(explained)
    }

    fn has_reached_limit(&mut self) -> bool {
        self.is_truncated |= self.targets_left == 0;
        self.is_truncated
    }

    fn explain_route(&mut self, route: &v1::Route) -> Result<ExplainedRoute, InvalidRule> {
        let total: f64 = route.splits.iter().map(|split| f64::from(split.weight)).sum();
        let mut splits = Vec::new();
        for split in &route.splits {
            if self.has_reached_limit() {
                break;
            }
            let request = self.query.request.map(|request| forwarded(request, route, split));
            let mut explained = self.explain_split(split, request.transpose()?.as_ref());
            explained.percent = (f64::from(split.weight) / total * 1e4).round() / 100.0;
            self.targets_left = self.targets_left.saturating_sub(explained.targets.len().max(1));
            splits.push(explained);
        }
        let retry = route.retry.clone().unwrap_or_default();
        Ok(ExplainedRoute {
            name: route.name.clone(),
            conditions: describe_conditions(route.r#match.as_ref()),
            shadowed_by: String::new(),
            prefix_rewrite: route.prefix_rewrite.clone(),
            request_timeout_ms: route.request_timeout_ms,
            idle_timeout_ms: route.idle_timeout_ms,
            max_retries: retry.max_retries,
            retry_on: retry_conditions(&retry),
            splits,
        })
    }

    fn explain_split(&self, split: &v1::Split, request: Option<&Parts>) -> ExplainedSplit {
        let (state, query) = (self.state, self.query);
        let resolved = resolve_targets(state, self.chain, &split.cluster, query.datacenter);
        let mut targets: Vec<_> = resolved.into_iter().map(|it| self.explain_target(it)).collect();
        // A target with hidden health counts as healthy, so that the choice reveals nothing.
        let active_target = targets.iter().position(|it| it.healthy != Some(0)).unwrap_or(0);
        for (index, target) in targets.iter_mut().enumerate().take(self.targets_left) {
            if index != active_target && target.datacenter.is_empty() && target.peer.is_empty() {
                let is_readable = self.may_read_service(&target.service);
                let is_http = self.inbound_http(&target.service, is_readable).is_some();
                target.decision = self.decide(&target.service, is_http, request);
            }
        }
        let service = targets.get(active_target).map(|it| it.service.clone()).unwrap_or_default();
        let is_readable = self.may_read_service(&service);
        let inbound = self.inbound_http(&service, is_readable);
        let decision = self.decide(&service, inbound.is_some(), request);
        let has_extension = ext_authz_extensions(&state.config_entries, &service).next().is_some();
        ExplainedSplit {
            targets,
            active_target,
            is_http: inbound.is_some(),
            local_request_timeout_ms: inbound
                .filter(|_| is_readable)
                .map_or(0, |inbound| inbound.request_timeout_ms),
            has_external_authorization: is_readable && has_extension,
            decision,
            ..ExplainedSplit::default()
        }
    }

    /// Returns `None` if the viewer may not read the intentions of `service`.
    fn decide(
        &self,
        service: &str,
        is_http: bool,
        request: Option<&Parts>,
    ) -> Option<IntentionDecision> {
        let query = self.query;
        // Authorization normalizes the request in place.
        let mut request = request.cloned();
        let traffic = match &mut request {
            _ if !is_http => Traffic::Connection,
            Some(request) => Traffic::Request(request),
            None => Traffic::AnyRequest,
        };
        let intentions = Access::Intention { destination: service, write: false };
        query.viewer.is_none_or(|viewer| viewer.may(&intentions)).then(|| {
            explain_decision(self.state, query.source, service, query.default_allow, traffic)
        })
    }

    fn explain_target(&self, resolved: ResolvedTarget) -> ExplainedTarget {
        let ResolvedTarget { target, healthy } = resolved;
        let is_visible = self.may_read_service(&target.service)
            && self.query.viewer.is_none_or(|viewer| viewer.may_read_all(Resource::Node));
        let is_remote = |name: &String| !name.eq_ignore_ascii_case(self.query.datacenter);
        ExplainedTarget {
            service: target.service,
            subset: target.service_subset,
            datacenter: target.datacenter.filter(is_remote).unwrap_or_default(),
            peer: target.peer,
            healthy: is_visible.then_some(healthy),
            decision: None,
        }
    }

    fn may_read_service(&self, service: &str) -> bool {
        let name = ServiceName::from(service);
        self.query.viewer.is_none_or(|viewer| viewer.may(&Access::read_service(&name)))
    }

    /// Returns the HTTP settings of the sidecars of `service`. A registration can override the
    /// config entries, so the first registered sidecar stands for all if the viewer may read it.
    fn inbound_http(&self, service: &str, is_readable: bool) -> Option<v1::InboundHttp> {
        let sidecar = self.state.catalog.connect_instances(service).next().filter(|_| is_readable);
        let registration = sidecar.as_ref().map(|sidecar| &sidecar.service.proxy);
        let (entries, mut topics) = (&self.state.config_entries, WatchSet::default());
        RequestHandling::compile(entries, &mut topics, service, registration, &[]).inbound_http
    }
}

/// Returns the first configured route after `taken` that matches `request` but is unreachable.
fn first_shadowed_match(
    matches: &[Option<&v1::HttpMatch>],
    taken: usize,
    request: &Parts,
) -> Result<Option<usize>, InvalidRule> {
    // The last route is the default route, which a catch-all route may replace on purpose.
    let configured = matches.iter().copied().enumerate().take(matches.len().saturating_sub(1));
    for (index, route) in configured.skip(taken + 1).take(MAX_LISTED_TARGETS) {
        if shadowing_route(&matches[..index], route).is_some()
            && MatchList::compile(std::iter::once(route))?.first_match(request).is_some()
        {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

/// Returns the request as the calling sidecar forwards it to the target of `split`.
fn forwarded(request: &Parts, route: &v1::Route, split: &v1::Split) -> Result<Parts, InvalidRule> {
    let mut request = request.clone();
    if let Some(rewrite) = PrefixRewrite::compile(route)? {
        rewrite.apply(&mut request)?;
    }
    for changes in [&split.request_headers, &route.request_headers] {
        change_headers(&mut request, &HeaderEditor::compile(changes.as_ref())?);
    }
    Ok(request)
}

#[cfg(test)]
mod tests;
