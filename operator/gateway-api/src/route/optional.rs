//! The unsupported fields that restrict no access. A rule serves without them.

use lictor_api::GoDuration;

use super::mirrors;
use crate::objects::RuleSpec;

/// Removes these fields from `rule`, and returns their names.
pub(super) fn remove_optional_fields<M>(rule: &mut RuleSpec<M>) -> Vec<&'static str> {
    let mut removed = Vec::new();
    if rule.backend_refs.is_empty() {
        let mirrors = rule.filters.extract_if(.., |it| it.r#type == mirrors::FILTER_TYPE);
        removed.extend(mirrors.map(|_| "the filter RequestMirror in a rule without backendRefs"));
    }
    removed.extend(rule.unknown.remove("sessionPersistence").map(|_| "sessionPersistence"));
    rule.retry.take_if(|it| it.attempts == Some(0));
    let Some(retry) = &mut rule.retry else { return removed };
    let is_set = |text: &mut String| !text.parse::<GoDuration>().is_ok_and(|it| it.0.is_zero());
    // The field is a minimum, and the proxy's random pause can be as short as zero.
    removed.extend(retry.backoff.take_if(is_set).map(|_| "retry.backoff"));
    // The proxy has one timeout for all attempts.
    let per_attempt = rule.timeouts.as_mut().and_then(|it| it.backend_request.take_if(is_set));
    removed.extend(per_attempt.map(|_| "timeouts.backendRequest together with retry"));
    removed
}
