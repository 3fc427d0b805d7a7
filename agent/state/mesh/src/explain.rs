//! Explains where the traffic for a service name goes, and whether intentions allow it there.
//!
//! The explanation evaluates the same compiled routes and permissions that sidecars receive.

mod attached;
mod authorizers;
mod backend_ports;
mod caller_mode;
mod decision;
pub mod gateway_report;
mod gateway_stage;
mod gateway_view;
mod header_changes;
mod hops;
pub mod path_report;
mod peers;
mod service_backends;

use http::request::Parts;
use lictor_api::{
    ServiceName,
    mesh::v1,
    peer_name,
    types::{
        catalog::Upstream,
        config_entry::{ChainOverrides, InvalidEntry},
        explain::{
            ExplainedRoute, ExplainedSplit, ExplainedTarget, ForwardedRequest, IntentionDecision,
            RouteExplanation,
        },
        gateway::{PathProblem, is_gateway},
        health::CheckStatus,
        kubernetes::PortProtocol,
        prepared_query::ServiceQuery,
    },
    upstream::{MeshGatewayMode, is_other_datacenter},
};
use lictor_core::{
    acl::{Access, Caller, Resource},
    state::{State, WatchSet},
};
use lictor_rules::{
    HeaderEditor, InvalidRule, MatchList, PrefixRewrite, describe_conditions, shadowing_route,
};

use self::{
    attached::explain_attached_routes,
    caller_mode::is_query,
    gateway_stage::{ClientRequest, explain_gateway},
    header_changes::change_headers,
    hops::{GatewayPath, PathFinder},
    service_backends::{
        count_identity_only_pods, count_unregistered_service, explain_outside_backend,
    },
};
pub(crate) use self::{
    attached::{describe_match, resolve_targets},
    caller_mode::{registered_mode, upstream_service},
    gateway_view::percent,
};
pub use self::{
    decision::{Traffic, explain_decision},
    gateway_view::GatewayView,
    service_backends::is_call_outside_mesh,
};
use crate::{
    chain::{self, CompiledChain, Location},
    extensions::ext_authz_extensions,
    gateway::RefusedTargets,
    intention::DefaultPolicies,
    mesh_gateway::target_mode,
    normalization::request_normalization,
    proxy::RequestHandling,
    remote::RemoteMesh,
    routing::{compile_routes, tcp_route},
    security::links::find_total_refusal,
    selection,
    targets::{Catalogs, ResolvedTarget, is_selective},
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
    pub resolution: Resolution<'a>,
    /// The agent's datacenter.
    pub datacenter: &'a str,
    /// The endpoints in other datacenters.
    pub remote: Option<&'a RemoteMesh>,
    /// They decide if no intention or no permission matches.
    pub default_policies: &'a DefaultPolicies,
    /// The caller whose ACL permissions decide which instance counts and intentions are shown.
    /// `None` shows everything.
    pub viewer: Option<&'a Caller>,
}

/// How the source finds the targets of the destination.
#[derive(Debug, Clone, Copy)]
pub enum Resolution<'a> {
    /// The destination's discovery chain, after the routes of a source that is a gateway.
    Chain,
    /// The discovery chain of an upstream that names this datacenter.
    ChainIn(&'a str),
    /// An upstream that names this peer.
    InPeer(&'a str),
    /// A prepared query that selects the destination. `name` is the name or ID in the upstream.
    PreparedQuery { name: &'a str, query: &'a ServiceQuery },
    /// The source is in another datacenter or in a peer, and has already chosen the local instances.
    Direct,
}

impl<'a> RouteQuery<'a> {
    fn catalogs(self, state: &'a State) -> Catalogs<'a> {
        Catalogs { state, datacenter: self.datacenter, remote: self.remote }
    }

    /// Returns the mesh gateway mode that the source sets, if the viewer may read the source. The
    /// first proxy with a matching upstream stands for all.
    fn source_mode(self, state: &State) -> Option<MeshGatewayMode> {
        let source = ServiceName::from(self.source);
        if self.viewer.is_some_and(|viewer| !viewer.may(&Access::read_service(&source))) {
            return None;
        }
        let gateways = state.catalog.service_instances(self.source);
        let gateways = gateways.filter(|it| is_gateway(it.service.kind));
        let proxies = state.catalog.connect_instances(self.source).chain(gateways);
        let proxies = Vec::from_iter(proxies.map(|it| &**it.service));
        let declared = proxies.iter().find_map(|&proxy| {
            let upstream = proxy.proxy.upstreams.iter().find(|it| self.is_upstream(state, it))?;
            Some((proxy, upstream))
        });
        let (proxy, upstream) = declared.unzip();
        let proxy = proxy.or(proxies.first().copied());
        let peer = if let Resolution::InPeer(peer) = self.resolution { peer } else { "" };
        registered_mode(
            state,
            self.source,
            proxy,
            upstream,
            &peer_name::join(peer, self.destination),
        )
    }

    /// Returns whether `upstream` is the one to explain.
    fn is_upstream(self, state: &State, upstream: &Upstream) -> bool {
        let start = match self.resolution {
            Resolution::PreparedQuery { name, .. } => {
                return is_query(upstream) && upstream.destination_name.eq_ignore_ascii_case(name);
            }
            Resolution::InPeer(peer) => {
                return upstream.destination_peer == peer
                    && upstream.destination_name.eq_ignore_ascii_case(self.destination);
            }
            Resolution::ChainIn(name) => name,
            Resolution::Chain | Resolution::Direct => self.datacenter,
        };
        let named = upstream.datacenter.as_str();
        let named = if named.is_empty() { self.datacenter } else { named };
        named.eq_ignore_ascii_case(start)
            && upstream_service(state, self.source, upstream)
                .is_some_and(|service| service.eq_ignore_ascii_case(self.destination))
    }
}

/// Explains the routes of `query.destination`, and those of a gateway that lead to it.
///
/// # Errors
/// [`InvalidEntry::Rule`] if the config entries conflict or a stored route is invalid.
pub fn explain_routes(
    state: &State,
    query: RouteQuery<'_>,
) -> Result<RouteExplanation, InvalidEntry> {
    let catalogs = query.catalogs(state);
    let targets = match query.resolution {
        Resolution::Chain => {
            return match GatewayView::find(state, query.viewer, query.source) {
                Some(view) => explain_gateway_routes(state, query, view),
                None => explain_attached_routes(state, query)
                    .map_err(|error| InvalidEntry::Rule(error.0))?
                    .map_or_else(|| explain_chain(state, query, "", RefusedTargets::new()), Ok),
            };
        }
        Resolution::ChainIn(_) => return explain_chain(state, query, "", RefusedTargets::new()),
        Resolution::InPeer(peer) => vec![catalogs.resolve_in_peer(peer, query.destination)],
        Resolution::PreparedQuery { query: prepared, .. } => catalogs.resolve_query(prepared),
        Resolution::Direct if query.is_routed_export(state) => {
            return explain_chain(state, query, "", RefusedTargets::new());
        }
        Resolution::Direct => {
            vec![peers::resolve_export(state, query).unwrap_or_else(|| {
                catalogs.resolve(None, query.destination, |it| it.status != CheckStatus::Critical)
            })]
        }
    };
    let split = RouteExplainer::new(state, query).explain_split(targets, query.request);
    let splits = vec![ExplainedSplit { percent: 100.0, ..split }];
    let route = ExplainedRoute { name: "default".to_owned(), splits, ..ExplainedRoute::default() };
    let protocol = peers::declared_protocol(state, query).unwrap_or("tcp").to_owned();
    Ok(RouteExplanation { protocol, routes: vec![route], ..Default::default() })
}

fn explain_gateway_routes(
    state: &State,
    query: RouteQuery<'_>,
    view: GatewayView<'_>,
) -> Result<RouteExplanation, InvalidEntry> {
    let request = query.request.map(|parts| ClientRequest {
        parts,
        has_host: query.has_host,
        normalization: request_normalization(&state.config_entries),
    });
    let mut stage = explain_gateway(view, query.destination, request.as_ref())
        .map_err(|error| InvalidEntry::Rule(error.0))?;
    stage.explanation.unusable_authorizers =
        authorizers::find_unusable(query, view, &stage.explanation.routes);
    let forwarded = RouteQuery { request: stage.forwarded.as_ref().or(query.request), ..query };
    let mut explanation = if stage.explanation.is_outside_mesh {
        let sees_all_nodes = query.viewer.is_none_or(|viewer| viewer.may_read_all(Resource::Node));
        let healthy = stage.ready_endpoints.filter(|_| sees_all_nodes);
        explain_outside_backend(query.destination, stage.protocol_override != "tcp", healthy)
    } else {
        explain_chain(
            state,
            forwarded,
            stage.protocol_override,
            view.refused_targets(query.destination),
        )?
    };
    if stage.uses_only_tcp_ports {
        backend_ports::authorize_connections(state, query, &mut explanation);
    }
    if let Some(ready) = stage.ready_endpoints {
        count_identity_only_pods(state, &mut explanation, query.destination, ready);
    }
    if let Some(split) = &stage.split {
        explanation.routes.iter_mut().for_each(|route| apply_gateway_settings(route, split));
    }
    if view.is_kubernetes {
        hide_added_headers(&mut explanation, query);
    }
    Ok(RouteExplanation { gateway: Some(stage.explanation), ..explanation })
}

/// An HTTPRoute object may set a credential in a header, and no read permission reveals it.
fn hide_added_headers(explanation: &mut RouteExplanation, query: RouteQuery<'_>) {
    let may_write = query.viewer.is_none_or(|viewer| viewer.may(&Access::Mesh { write: true }));
    if let Some(original) = query.request.filter(|_| !may_write) {
        let splits = explanation.routes.iter_mut().flat_map(|route| &mut route.splits);
        for request in splits.filter_map(|split| split.forwarded_request.as_mut()) {
            request.headers = describe_request(original).headers;
        }
    }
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
    refused: RefusedTargets,
) -> Result<RouteExplanation, InvalidEntry> {
    let entries = &state.config_entries;
    let remote_start = match query.resolution {
        Resolution::ChainIn(name) if is_other_datacenter(name, query.datacenter) => Some(name),
        _ => None,
    };
    let datacenter = remote_start.unwrap_or(query.datacenter);
    // The trust domain appears only in server names, which the explanation omits.
    let location = Location { datacenter, trust_domain: "" };
    let overrides =
        ChainOverrides { protocol: protocol_override.to_owned(), ..ChainOverrides::default() };
    let chain = chain::compile(entries, query.destination, location, &overrides)?;
    let routes = compile_routes(entries, &chain)
        .map_or_else(|| vec![tcp_route(&chain)], |compiled| compiled.routes);
    let mut explainer = RouteExplainer { refused, ..RouteExplainer::new(state, query) };
    let routes =
        explainer.explain_selected(&chain, &routes).map_err(|error| InvalidEntry::Rule(error.0))?;
    Ok(RouteExplanation {
        protocol: chain.protocol.clone(),
        is_default_chain: chain.default && remote_start.is_none(),
        routes,
        is_truncated: explainer.is_truncated,
        shadowed_route: explainer.shadowed_route,
        ..RouteExplanation::default()
    })
}

struct RouteExplainer<'a> {
    state: &'a State,
    query: RouteQuery<'a>,
    source_mode: Option<MeshGatewayMode>,
    targets_left: usize,
    is_truncated: bool,
    shadowed_route: String,
    refused: RefusedTargets,
}

impl<'a> RouteExplainer<'a> {
    fn new(state: &'a State, query: RouteQuery<'a>) -> Self {
        let (targets_left, shadowed_route) = (MAX_LISTED_TARGETS, String::new());
        let source_mode = query.source_mode(state);
        Self {
            state,
            query,
            source_mode,
            targets_left,
            is_truncated: false,
            shadowed_route,
            refused: RefusedTargets::new(),
        }
    }

    /// Explains the route that the request takes, or all routes if there is no request.
    fn explain_selected(
        &mut self,
        chain: &CompiledChain,
        routes: &[v1::Route],
    ) -> Result<Vec<ExplainedRoute>, InvalidRule> {
        let matches = Vec::from_iter(routes.iter().map(|route| route.r#match.as_ref()));
        if let Some(request) = self.query.request {
            let taken = MatchList::compile(matches.iter().copied())?.first_match(request);
            let Some(taken) = taken else { return Ok(Vec::new()) };
            if let Some(shadowed) = first_shadowed_match(&matches, taken, request)? {
                self.shadowed_route.clone_from(&routes[shadowed].name);
            }
            return Ok(vec![self.explain_route(chain, &routes[taken])?]);
        }
        let mut explained = Vec::new();
        for (index, route) in routes.iter().enumerate() {
            if self.has_reached_limit() {
                break;
            }
            let earlier = shadowing_route(&matches[..index], matches[index]);
            let shadowed_by = earlier.map(|at| routes[at].name.clone()).unwrap_or_default();
            explained.push(ExplainedRoute { shadowed_by, ..self.explain_route(chain, route)? });
        }
        Ok(explained)
    }

    fn has_reached_limit(&mut self) -> bool {
        self.is_truncated |= self.targets_left == 0;
        self.is_truncated
    }

    fn explain_route(
        &mut self,
        chain: &CompiledChain,
        route: &v1::Route,
    ) -> Result<ExplainedRoute, InvalidRule> {
        let total: f64 = route.splits.iter().map(|split| f64::from(split.weight)).sum();
        let mut splits = Vec::new();
        for split in &route.splits {
            if self.has_reached_limit() {
                break;
            }
            let request = self.query.request.map(|request| forwarded(request, route, split));
            let mut targets =
                self.query.catalogs(self.state).resolve_targets(chain, &split.cluster);
            if self.query.calling_peer().is_some() {
                // An export ignores failover.
                targets.truncate(1);
            }
            if matches!(self.query.resolution, Resolution::Chain) {
                count_unregistered_service(self.state, &mut targets, self.query.destination);
            }
            let mut explained = self.explain_split(targets, request.transpose()?.as_ref());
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
            ..ExplainedRoute::default()
        })
    }

    fn explain_split(
        &self,
        resolved: Vec<ResolvedTarget>,
        request: Option<&Parts>,
    ) -> ExplainedSplit {
        let mut targets: Vec<_> = resolved.into_iter().map(|it| self.explain_target(it)).collect();
        let active_target = find_active_target(&targets);
        for (index, target) in targets.iter_mut().enumerate().take(self.targets_left) {
            if index != active_target && target.is_local() {
                let is_readable = self.may_read_service(&target.service);
                let is_http = self.inbound_http(&target.service, is_readable).is_some();
                target.decision = self.decide(&target.service, is_http, request);
            }
        }
        let ExplainedTarget { service, datacenter, peer, .. } =
            targets.get(active_target).cloned().unwrap_or_default();
        // Only the peer knows its intentions and its settings.
        if !peer.is_empty() {
            return ExplainedSplit { targets, active_target, ..ExplainedSplit::default() };
        }
        let is_readable = self.may_read_service(&service);
        let inbound = self.inbound_http(&service, is_readable && datacenter.is_empty());
        // Another datacenter has its own default policy, and may have its own intentions.
        let decision = match datacenter.is_empty() {
            true => self.decide(&service, inbound.is_some(), request),
            false => None,
        };
        let has_remote_target = targets.iter().any(|target| !target.datacenter.is_empty());
        let has_extension =
            ext_authz_extensions(&self.state.config_entries, &service).next().is_some();
        ExplainedSplit {
            targets,
            active_target,
            is_http: inbound.is_some(),
            local_request_timeout_ms: inbound
                .filter(|_| is_readable)
                .map_or(0, |inbound| inbound.request_timeout_ms),
            has_external_authorization: is_readable && has_extension,
            decision,
            forwarded_request: request.filter(|_| has_remote_target).map(describe_request),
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
            let default_allow = query.default_policies.all_allow(self.state, service);
            let mut decision =
                explain_decision(self.state, query.source, service, default_allow, traffic);
            if !default_allow && decision.intention.is_none() && decision.detail.is_empty() {
                decision.detail = self.describe_denying_client(service).unwrap_or_default();
            }
            decision
        })
    }

    fn describe_denying_client(&self, service: &str) -> Option<String> {
        let is_readable =
            |node: &_| self.query.viewer.is_none_or(|it| it.may(&Access::read_node(node)));
        let mut nodes = self.query.default_policies.denying_nodes_of(self.state, service);
        let node = nodes.find(|it| is_readable(it)).filter(|_| self.may_read_service(service))?;
        Some(format!("the servers allow by default, but the client agent {node} denies"))
    }

    fn explain_target(&self, resolved: ResolvedTarget) -> ExplainedTarget {
        if let Some(refused) = self.explain_foreign_route(&resolved) {
            return refused;
        }
        if !resolved.peer.is_empty() {
            return self.explain_peer_target(resolved);
        }
        let is_readable = self.may_read_service(&resolved.service);
        let mode = match is_readable && !resolved.datacenter.is_empty() {
            true => target_mode(&self.state.config_entries, &resolved.service, self.source_mode),
            false => MeshGatewayMode::None,
        };
        let is_selective_query = matches!(
            self.query.resolution, Resolution::PreparedQuery { query, .. } if is_selective(query)
        );
        let finder =
            PathFinder { catalogs: self.query.catalogs(self.state), viewer: self.query.viewer };
        let path = match is_readable {
            true => finder.find(&resolved, mode, is_selective_query),
            false => GatewayPath::default(),
        };
        let ResolvedTarget { service, subset, datacenter, peer, external, .. } = resolved;
        let remote_problem = resolved.problem.filter(|_| is_readable);
        let remote_problem = remote_problem.map(|it| PathProblem {
            problem: it.describe(&datacenter),
            fix: it.fix(),
            ..Default::default()
        });
        let is_visible = is_readable && finder.sees_all_nodes() && !path.is_hidden;
        let refusal = self.refused.get(&service).cloned().or_else(|| {
            find_total_refusal(self.state, &service).filter(|_| is_visible && datacenter.is_empty())
        });
        let refusal = refusal.map(|it| PathProblem {
            problem: format!("{} (security rule {})", it.problem, it.rule),
            fix: it.fix,
            ..Default::default()
        });
        let refusal = self.refusal_of_peer().or(refusal);
        let (healthy, problem) = match path.problem {
            _ if refusal.is_some() => (Some(0), refusal),
            // Without data from the datacenter, the count reveals nothing about its nodes.
            _ if remote_problem.is_some() && !resolved.is_stale => (Some(0), remote_problem),
            Some(problem) if is_visible => (Some(0), Some(problem)),
            _ => (is_visible.then_some(resolved.healthy), remote_problem),
        };
        let PathProblem { problem, fix, cause, .. } = problem.unwrap_or_default();
        let used_mode = Some(mode).filter(|mode| *mode != MeshGatewayMode::None);
        let pod_services = match is_readable && datacenter.is_empty() {
            true => selection::pod_services(self.state, &service),
            false => Vec::new(),
        };
        ExplainedTarget {
            pod_services,
            service,
            subset,
            datacenter,
            peer,
            healthy,
            problem,
            fix,
            cause,
            decision: None,
            mesh_gateway_mode: used_mode.map(|mode| mode.to_string()).unwrap_or_default(),
            gateways: path.hops,
            external: external.filter(|_| is_visible),
        }
    }

    fn may_read_service(&self, service: &str) -> bool {
        let name = ServiceName::from(service);
        self.query.viewer.is_none_or(|viewer| viewer.may(&Access::read_service(&name)))
    }

    /// Returns the HTTP settings of the sidecars of `service`. A registration can override the
    /// config entries, so with `uses_sidecar` the first local sidecar stands for all.
    fn inbound_http(&self, service: &str, uses_sidecar: bool) -> Option<v1::InboundHttp> {
        let (entries, mut topics) = (&self.state.config_entries, WatchSet::default());
        let first = || self.state.catalog.connect_instances(service).next();
        let sidecar = selection::typical_pod(self.state, service)
            .or_else(|| first().map(|instance| &**instance.service));
        let Some(sidecar) = sidecar.filter(|_| uses_sidecar) else {
            return RequestHandling::compile(entries, &mut topics, service, None, &[]).inbound_http;
        };
        let (service, proxy) = (selection::settings_service(entries, sidecar), &sidecar.proxy);
        let mut handling =
            RequestHandling::compile(entries, &mut topics, &service, Some(proxy), &[]);
        handling.add_lenient_ports(entries, &service, sidecar);
        let declared = selection::port_protocols(entries, sidecar).get(proxy.local_service_port);
        let is_declared = declared.is_some_and(|protocol| protocol != PortProtocol::Tcp);
        handling.inbound_http.or(handling.lenient_http.filter(|_| is_declared))
    }
}

/// Follows the order of the sidecars, which use the last known endpoints only as a last resort.
fn find_active_target(targets: &[ExplainedTarget]) -> usize {
    // A target with hidden health counts as healthy, so that the choice reveals nothing.
    let is_usable = |target: &ExplainedTarget| target.healthy != Some(0);
    // A peer's endpoints keep their rank while its stream is down.
    let is_current =
        |target: &ExplainedTarget| target.problem.is_empty() || !target.peer.is_empty();
    let current = targets.iter().position(|target| is_usable(target) && is_current(target));
    current.or_else(|| targets.iter().position(is_usable)).unwrap_or(0)
}

fn describe_request(request: &Parts) -> ForwardedRequest {
    let headers = request.headers.iter();
    let headers = headers
        .map(|(name, value)| format!("{name}: {}", String::from_utf8_lossy(value.as_bytes())));
    ForwardedRequest {
        method: request.method.to_string(),
        path: request.uri.to_string(),
        headers: headers.collect(),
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
