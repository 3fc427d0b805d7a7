//! Converts the HTTP rules in config entries to the messages that sidecars receive.

use lictor_api::{
    mesh::v1::{self, hash_policy::Source, text_match::Comparison},
    types::config_entry::{
        CookieConfig, HashPolicy, HeaderMatch, HeaderModifiers, HttpHeaderPermission,
        HttpPermission, HttpRouteMatch, IntentionAction, JwtClaim, JwtProviderRequirement,
        JwtRequirement, LoadBalancer, Permission, QueryParamMatch, RouteDestination, StringMap,
    },
};

/// Converts the conditions of a route. As in Consul, `CaseInsensitive` affects only `PathExact` and
/// `PathPrefix`.
pub fn route_match(rule: &HttpRouteMatch) -> v1::HttpMatch {
    let path = path_comparison(&rule.path_exact, &rule.path_prefix, &rule.path_regex);
    v1::HttpMatch {
        path: text_match(path, rule.case_insensitive),
        headers: rule.headers.iter().map(route_header).collect(),
        query_parameters: rule.query_params.iter().map(route_query_parameter).collect(),
        methods: rule.methods.clone(),
    }
}

fn route_header(header: &HeaderMatch) -> v1::FieldMatch {
    let comparison = non_empty(&header.exact)
        .map(Comparison::Exact)
        .or_else(|| non_empty(&header.regex).map(Comparison::Regex))
        .or_else(|| non_empty(&header.prefix).map(Comparison::Prefix))
        .or_else(|| non_empty(&header.suffix).map(Comparison::Suffix));
    let value = text_match(comparison, false);
    v1::FieldMatch { name: header.name.clone(), value, invert: header.invert }
}

fn route_query_parameter(parameter: &QueryParamMatch) -> v1::FieldMatch {
    let comparison = non_empty(&parameter.exact)
        .map(Comparison::Exact)
        .or_else(|| non_empty(&parameter.regex).map(Comparison::Regex));
    let value = text_match(comparison, false);
    v1::FieldMatch { name: parameter.name.clone(), value, invert: false }
}

/// Converts an L7 permission. A permission without an action denies.
pub fn permission(rule: &Permission) -> v1::Permission {
    v1::Permission {
        allow: matches!(rule.action, Some(IntentionAction::Allow)),
        r#match: rule.http.as_ref().map(permission_match),
        jwt: rule.jwt.as_ref().and_then(jwt_requirement),
    }
}

fn permission_match(rule: &HttpPermission) -> v1::HttpMatch {
    let path = path_comparison(&rule.path_exact, &rule.path_prefix, &rule.path_regex);
    v1::HttpMatch {
        path: text_match(path, false),
        headers: rule.headers.iter().map(permission_header).collect(),
        query_parameters: Vec::new(),
        methods: rule.methods.clone(),
    }
}

fn permission_header(header: &HttpHeaderPermission) -> v1::FieldMatch {
    let comparison = non_empty(&header.exact)
        .map(Comparison::Exact)
        .or_else(|| non_empty(&header.regex).map(Comparison::Regex))
        .or_else(|| non_empty(&header.prefix).map(Comparison::Prefix))
        .or_else(|| non_empty(&header.suffix).map(Comparison::Suffix))
        .or_else(|| non_empty(&header.contains).map(Comparison::Contains));
    let value = text_match(comparison, header.ignore_case);
    v1::FieldMatch { name: header.name.clone(), value, invert: header.invert }
}

/// Converts a JWT requirement. Returns `None` if it names no provider.
pub fn jwt_requirement(requirement: &JwtRequirement) -> Option<v1::JwtRequirement> {
    let convert_claim =
        |claim: &JwtClaim| v1::JwtClaim { path: claim.path.clone(), value: claim.value.clone() };
    let convert_provider = |provider: &JwtProviderRequirement| v1::JwtProviderRequirement {
        name: provider.name.clone(),
        claims: provider.verify_claims.iter().map(convert_claim).collect(),
    };
    let providers: Vec<_> = requirement.providers.iter().map(convert_provider).collect();
    (!providers.is_empty()).then_some(v1::JwtRequirement { providers })
}

/// Converts the header changes of a route or split.
pub fn header_changes(modifiers: &HeaderModifiers) -> v1::HeaderChanges {
    v1::HeaderChanges {
        remove: modifiers.remove.clone(),
        add: header_list(&modifiers.add),
        set: header_list(&modifiers.set),
    }
}

pub(crate) fn header_list(headers: &StringMap) -> Vec<v1::Header> {
    let pairs = headers.iter();
    pairs.map(|(name, value)| v1::Header { name: name.clone(), value: value.clone() }).collect()
}

/// Converts the retry settings of a route. Returns `None` if they name no condition, whatever
/// `NumRetries` is. A condition without `NumRetries` allows one retry.
pub fn retry_policy(destination: &RouteDestination) -> Option<v1::RetryPolicy> {
    const CONNECT_FAILURE: &str = "connect-failure";
    let mut conditions = destination.retry_on.clone();
    if destination.retry_on_connect_failure && conditions.iter().all(|it| it != CONNECT_FAILURE) {
        conditions.push(CONNECT_FAILURE.to_owned());
    }
    let status_codes = destination.retry_on_status_codes.clone();
    if conditions.is_empty() && status_codes.is_empty() {
        return None;
    }
    let max_retries = destination.num_retries.max(1);
    Some(v1::RetryPolicy { max_retries, conditions, status_codes, ..v1::RetryPolicy::default() })
}

/// Converts the hash policies of a load balancer. Returns none unless its policy is hash-based.
pub fn hash_policies(balancer: &LoadBalancer) -> Vec<v1::HashPolicy> {
    if !balancer.is_hash_based() {
        return Vec::new();
    }
    balancer.hash_policies.iter().filter_map(hash_policy).collect()
}

fn hash_policy(policy: &HashPolicy) -> Option<v1::HashPolicy> {
    let name = policy.field_value.clone();
    let source = match policy.field.as_str() {
        _ if policy.source_ip => Source::SourceIp(true),
        "header" => Source::Header(name),
        "query_parameter" => Source::QueryParameter(name),
        "cookie" => {
            let config = policy.cookie_config.as_ref();
            let path = config.map(|it| it.path.clone()).unwrap_or_default();
            Source::Cookie(v1::HashCookie { name, ttl_seconds: config.and_then(cookie_ttl), path })
        }
        _ => return None,
    };
    Some(v1::HashPolicy { source: Some(source), terminal: policy.terminal })
}

fn cookie_ttl(config: &CookieConfig) -> Option<u64> {
    if config.session {
        return Some(0);
    }
    // A TTL below one second must not become 0, which stands for a session cookie.
    (!config.ttl.is_zero()).then(|| config.ttl.as_secs().max(1))
}

fn path_comparison(exact: &str, prefix: &str, regex: &str) -> Option<Comparison> {
    non_empty(exact)
        .map(Comparison::Exact)
        .or_else(|| non_empty(prefix).map(Comparison::Prefix))
        .or_else(|| non_empty(regex).map(Comparison::Regex))
}

fn text_match(comparison: Option<Comparison>, ignore_case: bool) -> Option<v1::TextMatch> {
    comparison.map(|comparison| v1::TextMatch { comparison: Some(comparison), ignore_case })
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests;
