//! Converts and validates one rule of a route.

use lictor_api::{
    mesh::v1::{self, text_match::Comparison},
    types::gateway_api::{Encoded, RecordKey, RecordKind, RouteRule},
};
use lictor_rules::gateway::check_usable_route;

use super::{
    access_rules::AccessRules,
    actions::convert_actions,
    backend::{Backend, backend},
    matches::Match,
    mirrors::{Mirror, convert_mirrors},
};
use crate::{names::route_label, objects::RuleSpec, problem::Problem};

/// The status for an invalid rule or backend.
pub(crate) const ERROR_STATUS: u32 = 500;

/// The starts of the proxy's errors that name the fields of config entries, with replacements.
const FIELD_NAMES: [(&str, &str); 11] = [
    ("CORS.AllowHeaders", "cors.allowHeaders"),
    ("CORS.AllowMethods", "cors.allowMethods"),
    ("CORS.AllowOrigins", "cors.allowOrigins"),
    ("CORS.ExposeHeaders", "cors.exposeHeaders"),
    ("Path ", "the replacement "),
    ("RetryOnStatusCodes", "retry.codes"),
    ("URLRewrite has the Hostname", "urlRewrite has the hostname"),
    ("the redirect has the Hostname", "requestRedirect has the hostname"),
    ("the redirect has the Port", "requestRedirect has the port"),
    ("the redirect has the Scheme", "requestRedirect has the scheme"),
    ("the redirect has the StatusCode", "requestRedirect has the statusCode"),
];

#[derive(Debug, PartialEq)]
pub(crate) struct Rule {
    /// Its splits have no `backend` yet. `None` if no request can match the rule.
    pub(crate) template: Option<RouteRule>,
    /// In the order of the splits. A disabled rule keeps them only for its route's status.
    pub(crate) backends: Vec<Result<Backend, Problem>>,
    pub(crate) mirrors: Vec<Result<Mirror, Problem>>,
    /// Empty for a rule without a name.
    pub(crate) name: String,
    /// The `ExternalAuth` filter. It is an error if any part of the rule is invalid.
    pub(crate) access_filter: Option<Box<Result<AccessRules, Problem>>>,
}

impl Rule {
    /// Also returns the first problem. The caller must then [`disable`] the rule.
    pub(super) fn new<M: Match>(
        route: &RecordKey,
        position: usize,
        spec: &RuleSpec<M>,
    ) -> (Self, Option<Problem>) {
        let is_tcp = route.kind.routes_connections();
        let (matches, problem) = if is_tcp {
            (Vec::new(), check_tcp_rule(route.kind, position, spec).err())
        } else {
            convert_matches(&spec.matches)
        };
        let (mut actions, problem) = match valid_actions(spec, &matches) {
            Ok(actions) => (actions, problem),
            Err(other) => (v1::GatewayRoute::default(), problem.or(Some(other))),
        };
        let rule = if spec.name.is_empty() { position.to_string() } else { spec.name.clone() };
        actions.name = route_label(&route.name, &rule);
        actions.matches_whole_segments = true;
        let can_match = if is_tcp { position == 1 } else { !matches.is_empty() };
        let namespace = &route.name.namespace;
        let access_filter = convert_access_filter(namespace, spec, problem.as_ref()).map(Box::new);
        let problem =
            access_filter.as_deref().and_then(|it| it.as_ref().err().cloned()).or(problem);
        let template = can_match.then(|| RouteRule {
            matches,
            actions: Encoded(actions),
            policies: Vec::new(),
            has_access_filter: access_filter.is_some(),
        });
        let backends = spec.backend_refs.iter().map(|it| backend(namespace, it)).collect();
        let mirrors = convert_mirrors(namespace, spec);
        (Self { template, backends, mirrors, name: spec.name.clone(), access_filter }, problem)
    }
}

/// Keeps the matches, but fails every request.
pub(crate) fn disable(RouteRule { actions: Encoded(actions), .. }: &mut RouteRule) {
    let split = v1::GatewaySplit { weight: 1, error_status: ERROR_STATUS, ..Default::default() };
    *actions = v1::GatewayRoute {
        name: std::mem::take(&mut actions.name),
        matches_whole_segments: true,
        splits: vec![split],
        ..v1::GatewayRoute::default()
    };
}

/// `problem` is that of the rule's other parts.
fn convert_access_filter<M>(
    namespace: &str,
    spec: &RuleSpec<M>,
    problem: Option<&Problem>,
) -> Option<Result<AccessRules, Problem>> {
    let mut filters =
        spec.filters.iter().chain(spec.backend_refs.iter().flat_map(|it| &it.filters));
    let filter = filters.find(|it| it.r#type == "ExternalAuth" || it.external_auth.is_some())?;
    let rules = match problem {
        Some(problem) => Err(problem.clone()),
        None => AccessRules::of_filter(namespace, filter.external_auth.as_deref()?),
    };
    Some(rules.map_err(|problem| Problem { may_restrict: true, ..problem }))
}

fn check_tcp_rule<M>(kind: RecordKind, position: usize, spec: &RuleSpec<M>) -> Result<(), Problem> {
    let has_http_fields = !spec.matches.is_empty()
        || !spec.filters.is_empty()
        || spec.timeouts.is_some()
        || spec.retry.is_some()
        || spec.backend_refs.iter().any(|backend| !backend.filters.is_empty());
    let kind = kind.as_str();
    let message = if position > 1 {
        format!("a {kind} uses only its first rule: move the backends there")
    } else if has_http_fields {
        format!("a {kind} cannot have matches, filters, timeouts or retries: remove them")
    } else if spec.backend_refs.is_empty() {
        "backendRefs is empty: add a Service".to_owned()
    } else {
        return Ok(());
    };
    Err(Problem::unsupported(message))
}

/// Returns the valid matches and the first problem. A match with an unknown field keeps its other
/// conditions, so that the disabled rule covers all requests that the match could select.
fn convert_matches<M: Match>(specs: &[M]) -> (Vec<Encoded<v1::HttpMatch>>, Option<Problem>) {
    let any_request = [M::default()];
    let specs = if specs.is_empty() { any_request.as_slice() } else { specs };
    let (mut matches, mut problem) = (Vec::with_capacity(specs.len()), None);
    for spec in specs {
        problem = problem.or_else(|| spec.check_known().err());
        match spec.convert().and_then(check_match) {
            Ok(conditions) => matches.push(Encoded(conditions)),
            Err(other) => {
                problem = problem.or(Some(other));
                matches.extend(spec.convert().ok().and_then(without_malformed_values).map(Encoded));
            }
        }
    }
    (matches, problem)
}

fn check_match(conditions: v1::HttpMatch) -> Result<v1::HttpMatch, Problem> {
    check_with_proxy(&v1::GatewayRoute {
        r#match: Some(conditions.clone()),
        matches_whole_segments: true,
        ..v1::GatewayRoute::default()
    })?;
    Ok(conditions)
}

/// Lets a header or query parameter with a malformed value match any value. The precedence stays
/// the same. Returns `None` without a specific path, because a typo would then fail a whole host.
fn without_malformed_values(mut conditions: v1::HttpMatch) -> Option<v1::HttpMatch> {
    match conditions.path.as_ref()?.comparison.as_ref()? {
        Comparison::Exact(_) => {}
        Comparison::Prefix(prefix) if prefix.len() > 1 => {}
        _ => return None,
    }
    for field in conditions.headers.iter_mut().chain(&mut conditions.query_parameters) {
        let alone = v1::HttpMatch { query_parameters: vec![field.clone()], ..<_>::default() };
        if check_match(alone).is_err() {
            field.value = None;
        }
    }
    check_match(conditions).ok()
}

fn valid_actions<M>(
    spec: &RuleSpec<M>,
    matches: &[Encoded<v1::HttpMatch>],
) -> Result<v1::GatewayRoute, Problem> {
    let actions = convert_actions(spec)?;
    check_with_proxy(&actions)?;
    let of_splits = actions.splits.iter().filter_map(|split| split.path.as_ref());
    let of_redirect = actions.redirect.as_ref().and_then(|redirect| redirect.path.as_ref());
    let replaces_prefix = of_splits.chain(of_redirect).any(|path| !path.replaces_whole_path);
    let has_only_prefixes = matches.iter().all(|Encoded(conditions)| {
        let path = conditions.path.as_ref().and_then(|path| path.comparison.as_ref());
        matches!(path, Some(Comparison::Prefix(_)))
    });
    if replaces_prefix && !has_only_prefixes {
        return Err(Problem::unsupported(
            "ReplacePrefixMatch needs matches of the type PathPrefix: change the matches, or use \
             ReplaceFullPath",
        ));
    }
    Ok(actions)
}

fn check_with_proxy(route: &v1::GatewayRoute) -> Result<(), Problem> {
    check_usable_route(route).map_err(|error| {
        let rephrased = FIELD_NAMES.into_iter().find_map(|(start, replacement)| {
            error.0.strip_prefix(start).map(|rest| format!("{replacement}{rest}"))
        });
        Problem::unsupported(rephrased.unwrap_or(error.0))
    })
}
