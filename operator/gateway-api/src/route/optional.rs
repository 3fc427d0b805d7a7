//! The unsupported fields that restrict no access. A rule serves without them.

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
    removed
}
