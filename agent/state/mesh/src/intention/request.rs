//! Evaluates intentions for an HTTP request, with the same rules that sidecars receive.

use http::request::Parts;
use lictor_api::{
    mesh::v1,
    types::config_entry::{IntentionPermission, read_permissions},
};
use lictor_core::state::State;
use lictor_rules::{InvalidRule, NormalizationError, Permissions, normalize_request};

use super::{find_enforced_intention, row::IntentionRef};
use crate::normalization::request_normalization;

/// The authorization decision for an HTTP request.
#[derive(Debug, Default)]
pub struct RequestDecision {
    /// True if the request passes, provided that it meets all requirements in `jwt`.
    pub allow: bool,
    /// The permission that matched, and its position, counted from 0.
    pub permission: Option<(usize, v1::Permission)>,
    /// The JWT requirements of an allowed request.
    pub jwt: Vec<v1::JwtRequirement>,
    /// Set if normalization rejects or redirects the request, or if the request is ambiguous.
    pub rejection: Option<NormalizationError>,
}

/// Normalizes `request` in place and authorizes it, as a sidecar of the HTTP service `destination`
/// does. `default_allow` applies when no intention or no permission matches. Tokens are not
/// verified.
pub fn decide_request(
    state: &State,
    source: &str,
    destination: &str,
    default_allow: bool,
    request: &mut Parts,
) -> RequestDecision {
    let entries = &state.config_entries;
    let settings = request_normalization(entries);
    if let Err(rejection) = normalize_request(request, &settings) {
        return RequestDecision { rejection: Some(rejection), ..RequestDecision::default() };
    }
    let intention = find_enforced_intention(state, source, destination);
    let compiled = intention.and_then(|intention| compile_request_rules(intention, default_allow));
    let Some(Ok((rules, permissions))) = compiled else {
        let allow = intention.map_or(default_allow, IntentionRef::allows);
        return RequestDecision { allow, ..RequestDecision::default() };
    };
    let verdict = match permissions.decide(request, &settings) {
        Ok(verdict) => verdict,
        Err(ambiguous) => {
            let rejection = Some(NormalizationError::Rejected(ambiguous.0));
            return RequestDecision { rejection, ..RequestDecision::default() };
        }
    };
    let permission = |index: usize| Some((index, rules.permissions.get(index)?.clone()));
    RequestDecision {
        allow: verdict.allow,
        permission: verdict.permission.and_then(permission),
        jwt: verdict.jwt.into_iter().flatten().filter(|_| verdict.allow).cloned().collect(),
        rejection: None,
    }
}

/// Returns the rules of an intention for HTTP requests, as a message and in compiled form. Returns
/// `None` if the intention treats all requests like TCP connections.
///
/// # Errors
/// A stored permission is invalid. The source must then be denied entirely, because skipping a
/// permission that denies would allow more requests.
pub fn compile_request_rules(
    intention: IntentionRef<'_>,
    default_allow: bool,
) -> Option<Result<(v1::HttpIntention, Permissions), InvalidRule>> {
    let converted = convert_request_rules(intention, default_allow)?;
    Some(converted.and_then(|rules| Permissions::compile(&rules).map(|it| (rules, it))))
}

/// Like [`compile_request_rules`], but does not compile regular expressions, which is costly. A
/// sidecar denies a source whose permissions it cannot compile.
pub(crate) fn convert_request_rules(
    intention: IntentionRef<'_>,
    default_allow: bool,
) -> Option<Result<v1::HttpIntention, InvalidRule>> {
    intention.inspects_requests().then(|| {
        let stored = &intention.source.permissions;
        Ok(v1::HttpIntention {
            permissions: convert_permissions(stored)?,
            // Without permissions, this is an `allow` intention that only adds a JWT requirement.
            otherwise_allow: stored.is_empty() || default_allow,
            jwt: intention.entry.jwt.as_ref().and_then(lictor_rules::jwt_requirement),
        })
    })
}

/// Returns whether `rules` refuse some requests explicitly, so that another Service's allow must not
/// replace them.
pub(crate) fn restricts_requests(rules: &v1::HttpIntention) -> bool {
    rules.jwt.is_some()
        || rules.permissions.iter().any(|permission| !permission.allow || permission.jwt.is_some())
}

/// COMPAT: the first release stored permissions without validating them.
pub(crate) fn convert_permissions(
    stored: &[IntentionPermission],
) -> Result<Vec<v1::Permission>, InvalidRule> {
    if stored.is_empty() {
        return Ok(Vec::new());
    }
    let is_unparsed = |it: &IntentionPermission| matches!(it, IntentionPermission::Unparsed(_));
    if let Some(index) = stored.iter().position(is_unparsed) {
        return Err(InvalidRule(format!("Permissions[{index}] is stored in an unknown format")));
    }
    let valid =
        read_permissions(stored.to_vec()).map_err(|error| InvalidRule(error.to_string()))?;
    let converted = valid.iter().filter_map(|permission| match permission {
        IntentionPermission::Parsed(permission) => Some(lictor_rules::permission(permission)),
        // `read_permissions` returns only parsed permissions.
        IntentionPermission::Unparsed(_) => None,
    });
    Ok(converted.collect())
}
