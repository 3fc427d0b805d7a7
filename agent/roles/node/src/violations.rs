//! Refuses and counts the requests that break a security rule.

use lictor_api::types::security::Violation;
use lictor_core::acl::PermissionDenied;
use lictor_telemetry::metrics::SECURITY_VIOLATIONS;

/// Returns the first violation of a request as an error.
pub fn refuse(violations: impl IntoIterator<Item = Violation>) -> Result<(), PermissionDenied> {
    let Some(first) = violations.into_iter().next() else { return Ok(()) };
    count(&first);
    Err(PermissionDenied::SecurityRule(first.to_string()))
}

/// Adds a violation to the metric.
pub fn count(violation: &Violation) {
    SECURITY_VIOLATIONS.with(&[&violation.rule, "refused"]).increment();
}
