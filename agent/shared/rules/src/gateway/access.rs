//! Converts and checks the access policies of gateways.

use std::time::Duration;

use http::{HeaderName, uri::PathAndQuery};
use lictor_api::{
    GoDuration,
    mesh::{
        MAX_AUTHORIZATION_BODY_BYTES,
        v1::{self, text_match::Comparison},
    },
    types::config_entry::{AccessRules, ClientRateLimit, ExternalAuth},
};

use super::{convert::timeout_millis, networks::NetworkFilter, path_change::has_dot_segment};
use crate::{authorization_headers::check_listed_headers, error::InvalidRule};

const DEFAULT_PERIOD: Duration = Duration::from_secs(1);
const MAX_PERIOD: Duration = Duration::from_secs(24 * 3600);
/// A service for single sign-on may have to refresh a session with its provider.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_HEADERS: usize = 64;
const MAX_PATH_BYTES: usize = 1024;
/// In a list of headers, stands for all headers.
const ALL_HEADERS: &str = "*";

/// Returns a policy without an ID and a backend. The `address` of its authorization is the service's
/// name as it is written.
///
/// # Errors
/// The first invalid field. The message starts with its path.
pub fn access_policy(rules: &AccessRules) -> Result<v1::AccessPolicy, InvalidRule> {
    if rules.max_body_bytes == Some(0) {
        return Err(invalid("MaxBodyBytes is 0: use at least 1, or remove it"));
    }
    let policy = v1::AccessPolicy {
        allowed_networks: rules.allowed_networks.clone(),
        denied_networks: rules.denied_networks.clone(),
        rate_limit: rules.rate_limit.as_ref().map(rate_limit).transpose()?,
        max_body_bytes: rules.max_body_bytes.unwrap_or(0),
        authorization: rules.external_auth.as_ref().map(authorization).transpose()?,
        ..v1::AccessPolicy::default()
    };
    NetworkFilter::compile(&policy)?;
    Ok(policy)
}

/// Like [`access_policy`], but also rejects the settings that would have no effect.
///
/// # Errors
/// The first invalid field. The message starts with its path.
pub fn new_access_policy(rules: &AccessRules) -> Result<v1::AccessPolicy, InvalidRule> {
    rules.external_auth.iter().try_for_each(check_listed_headers)?;
    access_policy(rules)
}

/// Returns each rule of a policy in words, with its effect.
pub fn describe_policy(policy: &v1::AccessPolicy, is_http: bool) -> Vec<String> {
    let effect =
        |status: u16| if is_http { format!("gets {status}") } else { "is disconnected".to_owned() };
    if !policy.problem.is_empty() {
        return vec![format!("the policy {} denies everything: {}", policy.id, policy.problem)];
    }
    let networks = |place: &str, list: &[String]| {
        let listed = lictor_api::list::join_first(list, 3);
        (!list.is_empty())
            .then(|| format!("a client {place} {listed} {} (address_denied)", effect(403)))
    };
    let rate = policy.rate_limit.map(|it| {
        let period = GoDuration(Duration::from_millis(it.period_ms));
        let unit = if is_http { "requests" } else { "connections" };
        format!("a client above {} {unit} per {period} {} (rate_limited)", it.requests, effect(429))
    });
    let forwarded = policy.authorization.as_ref().and_then(|service| service.request_body);
    let limits =
        forwarded.map(|body| body.max_bytes.into()).into_iter().chain([policy.max_body_bytes]);
    let body = limits.filter(|bytes| is_http && *bytes > 0).min();
    let body = body.map(|bytes| format!("a body above {bytes} bytes gets 413 (bad_request)"));
    let service = policy.authorization.as_ref().map(|it| {
        format!("{} decides each request, and its failures cause 503 (external_denied)", it.address)
    });
    let lists =
        [networks("outside", &policy.allowed_networks), networks("in", &policy.denied_networks)];
    lists.into_iter().chain([rate, body, service]).flatten().collect()
}

fn invalid(message: impl Into<String>) -> InvalidRule {
    InvalidRule(message.into())
}

fn rate_limit(limit: &ClientRateLimit) -> Result<v1::ClientRateLimit, InvalidRule> {
    if limit.requests == 0 {
        return Err(invalid("RateLimit.Requests is 0 or missing: use at least 1"));
    }
    Ok(v1::ClientRateLimit {
        requests: limit.requests,
        period_ms: millis("RateLimit.Per", limit.per, DEFAULT_PERIOD, MAX_PERIOD)?,
        burst: if limit.burst == 0 { limit.requests } else { limit.burst },
    })
}

fn millis(
    field: &str,
    value: GoDuration,
    default: Duration,
    max: Duration,
) -> Result<u64, InvalidRule> {
    if value.0 > max {
        return Err(invalid(format!("{field} is {value}: use at most {}", GoDuration(max))));
    }
    Ok(timeout_millis(if value.0.is_zero() { default } else { value.0 }))
}

fn authorization(service: &ExternalAuth) -> Result<v1::ExternalAuthorization, InvalidRule> {
    if matches!(service.service.trim(), "" | "*") {
        return Err(invalid("ExternalAuth.Service is blank or a wildcard: name a service"));
    }
    let grpc = match service.protocol.to_ascii_lowercase().as_str() {
        "" | "http" => false,
        "grpc" => true,
        other => {
            return Err(invalid(format!("ExternalAuth.Protocol is {other:?}: use HTTP or GRPC")));
        }
    };
    if grpc && !(service.path.is_empty() && service.allowed_response_headers.is_empty()) {
        return Err(invalid(
            "ExternalAuth has a path or response headers, which only HTTP uses: remove them",
        ));
    }
    let max_bytes = service.forward_body_bytes;
    if max_bytes > MAX_AUTHORIZATION_BODY_BYTES {
        return Err(invalid(format!(
            "ExternalAuth forwards {max_bytes} bytes of the body: use at most {MAX_AUTHORIZATION_BODY_BYTES}"
        )));
    }
    let timeout = millis("ExternalAuth.Timeout", service.timeout, DEFAULT_TIMEOUT, MAX_TIMEOUT)?;
    // With a partial body, a client could hide its request behind padding.
    let body = v1::AuthorizationBody { max_bytes, allow_partial: false, pack_as_bytes: false };
    Ok(v1::ExternalAuthorization {
        address: service.service.clone(),
        grpc,
        timeout_ms: timeout.try_into().unwrap_or(u32::MAX),
        status_on_error: 503,
        authority: "ext-authz".to_owned(),
        path_prefix: path_prefix(&service.path)?,
        allowed_headers: header_names(&service.allowed_headers)?,
        upstream_headers: header_names(&service.allowed_response_headers)?,
        // A service renews a session with this header.
        client_headers_on_success: header_names(&["set-cookie".to_owned()])?,
        request_body: (max_bytes > 0).then_some(body),
        ..v1::ExternalAuthorization::default()
    })
}

fn path_prefix(path: &str) -> Result<String, InvalidRule> {
    let is_valid = path.starts_with('/')
        && path.len() <= MAX_PATH_BYTES
        && path.parse::<PathAndQuery>().is_ok_and(|it| it.path() == path)
        && !has_dot_segment(path);
    if !path.is_empty() && !is_valid {
        return Err(invalid(format!(
            "ExternalAuth has the path {path:?}: use a path such as /check"
        )));
    }
    Ok(path.trim_end_matches('/').to_owned())
}

fn header_names(names: &[String]) -> Result<Vec<v1::TextMatch>, InvalidRule> {
    if names.len() > MAX_HEADERS {
        let count = names.len();
        return Err(invalid(format!(
            "ExternalAuth lists {count} headers: use at most {MAX_HEADERS}"
        )));
    }
    let convert = |name: &String| {
        let comparison = match HeaderName::try_from(name) {
            _ if name == ALL_HEADERS => Comparison::Prefix(String::new()),
            Ok(parsed) if !name.contains('*') => Comparison::Exact(parsed.to_string()),
            _ => {
                let fix = "use a whole name such as cookie, or * for all headers";
                return Err(invalid(format!("ExternalAuth lists the header {name:?}: {fix}")));
            }
        };
        Ok(v1::TextMatch { comparison: Some(comparison), ignore_case: true })
    };
    names.iter().map(convert).collect()
}
