//! Converts the actions of a rule: its filters, backends, timeouts and retries.

use lictor_api::{GoDuration, mesh::v1};
use lictor_rules::gateway::convert::timeout_millis;
use lictor_validation::quote;

use super::filters::{Filters, Rewrite, incompatible, saturate};
use crate::{
    objects::{BackendSpec, Retry, RuleSpec, Timeouts},
    problem::{Problem, check_fields},
};

/// The proxy's longest timeout. It stands for `0s`, because 0 would keep the backend's timeout.
const DISABLED_TIMEOUT_MS: u64 = 365 * 24 * 3600 * 1000;
/// The retry conditions under which a backend has not processed the request.
const UNPROCESSED_CONDITIONS: [&str; 3] = ["connect-failure", "refused-stream", "unavailable"];

/// Returns a route with one split for each backend.
pub(super) fn convert_actions<M>(spec: &RuleSpec<M>) -> Result<v1::GatewayRoute, Problem> {
    check_fields("rules", &spec.unknown)?;
    let filters = Filters::convert(&spec.filters)?;
    if filters.redirect.is_some() && !spec.backend_refs.is_empty() {
        return Err(incompatible("RequestRedirect and backendRefs exclude each other"));
    }
    let (request_timeout_ms, retry) =
        timeouts_and_retries(spec.timeouts.as_ref(), spec.retry.as_ref())?;
    let mut splits = Vec::with_capacity(spec.backend_refs.len());
    for backend in &spec.backend_refs {
        let own = split(backend, &filters)?;
        splits.push(v1::GatewaySplit { request_timeout_ms, retry: retry.clone(), ..own });
    }
    Ok(v1::GatewayRoute {
        cors: filters.cors,
        redirect: filters.redirect,
        splits,
        request_headers: filters.request_headers,
        response_headers: filters.response_headers,
        ..v1::GatewayRoute::default()
    })
}

fn split(spec: &BackendSpec, of_rule: &Filters) -> Result<v1::GatewaySplit, Problem> {
    check_fields("backendRefs", &spec.unknown)?;
    let filters = Filters::convert(&spec.filters)?;
    if filters.has_external_auth {
        let message = "a backend cannot have the filter ExternalAuth: move it to the rule";
        return Err(Problem::restriction(message.to_owned()));
    }
    if filters.redirect.is_some() || filters.cors.is_some() {
        return Err(Problem::unsupported(
            "a backend cannot have the filter RequestRedirect or CORS: move it to the rule",
        ));
    }
    if filters.rewrite.is_some() && of_rule.rewrite.is_some() {
        return Err(incompatible("both the rule and a backend have the filter URLRewrite"));
    }
    let Rewrite { host, path } =
        filters.rewrite.or_else(|| of_rule.rewrite.clone()).unwrap_or_default();
    let header = filters.host.or_else(|| of_rule.host.clone());
    if !host.is_empty() && header.as_ref().is_some_and(|it| *it != host) {
        return Err(incompatible("both URLRewrite and a header filter set the host"));
    }
    Ok(v1::GatewaySplit {
        weight: saturate(spec.weight.unwrap_or(1).max(0)),
        host: header.unwrap_or(host),
        path,
        request_headers: filters.request_headers,
        response_headers: filters.response_headers,
        ..v1::GatewaySplit::default()
    })
}

/// Returns the timeout of all attempts together, and the retry policy. Without one, the shorter of
/// the two timeouts applies.
fn timeouts_and_retries(
    timeouts: Option<&Timeouts>,
    retry: Option<&Retry>,
) -> Result<(u64, Option<v1::RetryPolicy>), Problem> {
    let (mut request, mut attempt) = (None, None);
    if let Some(spec) = timeouts {
        check_fields("timeouts", &spec.unknown)?;
        request = parse_millis("timeouts.request", spec.request.as_deref())?;
        attempt = parse_millis("timeouts.backendRequest", spec.backend_request.as_deref())?;
    }
    let mut retry = retry.map(retry_policy).transpose()?;
    if let Some(policy) = retry.as_mut().filter(|policy| policy.max_retries > 0) {
        policy.attempt_timeout_ms = attempt.take().unwrap_or(0);
    }
    let totals = request.into_iter().chain(attempt);
    let shortest =
        totals.map(|millis| if millis == 0 { DISABLED_TIMEOUT_MS } else { millis }).min();
    Ok((shortest.unwrap_or(0), retry))
}

fn retry_policy(spec: &Retry) -> Result<v1::RetryPolicy, Problem> {
    check_fields("retry", &spec.unknown)?;
    let attempts = spec.attempts.unwrap_or(1);
    if attempts < 0 {
        let message = format!("retry.attempts is {attempts}: use 0 or more");
        return Err(Problem::unsupported(message));
    }
    Ok(v1::RetryPolicy {
        max_retries: saturate(attempts),
        conditions: UNPROCESSED_CONDITIONS.map(str::to_owned).into(),
        status_codes: spec.codes.iter().copied().map(saturate).collect(),
        backoff_ms: parse_millis("retry.backoff", spec.backoff.as_deref())?.unwrap_or(0),
        attempt_timeout_ms: 0,
    })
}

fn parse_millis(field: &str, text: Option<&str>) -> Result<Option<u64>, Problem> {
    let Some(text) = text else { return Ok(None) };
    let duration = text.parse::<GoDuration>().map_err(|_| {
        Problem::unsupported(format!("{field} is {}: use a duration such as 10s", quote(text)))
    })?;
    Ok(Some(timeout_millis(duration.0)))
}
