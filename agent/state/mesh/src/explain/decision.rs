//! Explains which intention and which permission decide, and what a refused request receives.

use http::request::Parts;
use lictor_api::{
    failure::Class,
    mesh::v1,
    types::{
        config_entry::JwtProvider,
        explain::{BAD_REQUEST_REASON, DecidingIntention, IntentionDecision},
    },
};
use lictor_core::state::{ConfigEntries, State};
use lictor_rules::{NormalizationError, describe_conditions};

use crate::intention::{
    IntentionRef, RequestDecision, compile_request_rules, decide_request, find_enforced_intention,
};

/// Maximum number of permissions that a summary lists.
const MAX_LISTED_PERMISSIONS: usize = 5;

/// The traffic that a destination's sidecar authorizes.
#[derive(Debug)]
pub enum Traffic<'a> {
    /// A connection to a TCP service.
    Connection,
    /// All requests to an HTTP service.
    AnyRequest,
    /// One request to an HTTP service. It is normalized in place.
    Request(&'a mut Parts),
}

/// Authorizes `traffic` from `source` to `destination`, and gives the reasons for the result.
pub fn explain_decision(
    state: &State,
    source: &str,
    destination: &str,
    default_allow: bool,
    traffic: Traffic<'_>,
) -> IntentionDecision {
    let entries = &state.config_entries;
    let intention = find_enforced_intention(state, source, destination);
    let rules = intention.and_then(|intention| compile_request_rules(intention, default_allow));
    let rules = rules.map(|compiled| compiled.map(|(rules, _)| rules));
    let mut decision = IntentionDecision {
        allowed: intention.map_or(default_allow, IntentionRef::allows),
        intention: intention.map(|row| DecidingIntention::from(&row.to_intention())),
        ..IntentionDecision::default()
    };
    if let Some(Err(problem)) = &rules {
        decision.detail = format!("a stored permission is invalid: {problem}");
    }
    let rules = rules.and_then(Result::ok);
    match (traffic, rules) {
        (Traffic::Connection, None) => return decision,
        (Traffic::Connection, Some(_)) => {
            let detail =
                "L7 permissions and JWT requirements need the protocol http, http2 or grpc";
            return IntentionDecision { detail: detail.to_owned(), ..decision };
        }
        (Traffic::AnyRequest, None) => {}
        (Traffic::AnyRequest, Some(rules)) => summarize_rules(entries, &rules, &mut decision),
        (Traffic::Request(request), rules) => {
            let result = decide_request(state, source, destination, default_allow, request);
            decision.path = request.uri.to_string();
            let has_permissions = rules.is_some_and(|rules| !rules.permissions.is_empty());
            describe_result(entries, result, has_permissions, &mut decision);
        }
    }
    if !decision.allowed && decision.reason.is_empty() {
        Class::Denied.as_str().clone_into(&mut decision.reason);
    }
    decision
}

fn summarize_rules(
    entries: &ConfigEntries,
    rules: &v1::HttpIntention,
    decision: &mut IntentionDecision,
) {
    let permissions = &rules.permissions;
    decision.allowed = rules.otherwise_allow || permissions.iter().any(|it| it.allow);
    decision.depends_on_request = decision.allowed && !permissions.is_empty();
    let listed = permissions.iter().take(MAX_LISTED_PERMISSIONS).enumerate();
    let mut clauses = Vec::from_iter(listed.map(|(index, permission)| {
        let has_jwt = permission.allow && permission.jwt.is_some();
        let jwt = if has_jwt { ", with a valid JWT" } else { "" };
        format!("{}{jwt}", describe_permission(index, permission))
    }));
    if permissions.len() > MAX_LISTED_PERMISSIONS {
        clauses.push(format!("{} more follow", permissions.len() - MAX_LISTED_PERMISSIONS));
    }
    if !permissions.is_empty() {
        clauses.push(format!("the default {} all other requests", verb(rules.otherwise_allow)));
    }
    if decision.allowed {
        clauses.extend(apply_jwt_requirements(entries, rules.jwt.as_slice(), decision));
    }
    decision.detail = clauses.join("; ");
}

fn describe_result(
    entries: &ConfigEntries,
    result: RequestDecision,
    has_permissions: bool,
    decision: &mut IntentionDecision,
) {
    decision.allowed = result.allow;
    if let Some(rejection) = result.rejection {
        BAD_REQUEST_REASON.clone_into(&mut decision.reason);
        decision.detail = match rejection {
            NormalizationError::Rejected(why) => format!("the request is rejected: {why}"),
            NormalizationError::Redirect(path) => format!("the request is redirected to {path}"),
        };
        return;
    }
    let mut clauses = Vec::new();
    if let Some((index, permission)) = &result.permission {
        decision.permission = Some(index + 1);
        clauses.push(describe_permission(*index, permission));
    } else if has_permissions {
        clauses.push(format!("no permission matches, and the default {} it", verb(result.allow)));
    }
    clauses.extend(apply_jwt_requirements(entries, &result.jwt, decision));
    if !clauses.is_empty() {
        decision.detail = clauses.join("; ");
    }
}

/// Adds the requirements to `decision` and returns a clause for each. The decision becomes a denial
/// if no token can meet a requirement.
fn apply_jwt_requirements(
    entries: &ConfigEntries,
    requirements: &[v1::JwtRequirement],
    decision: &mut IntentionDecision,
) -> Vec<String> {
    let mut clauses = Vec::new();
    for requirement in requirements {
        let names = Vec::from_iter(requirement.providers.iter().map(|it| it.name.clone()));
        let listed = names.join(" or ");
        if names.iter().any(|name| entries.find::<JwtProvider>(name).is_some()) {
            clauses.push(format!("a request without a valid JWT from {listed} is refused"));
        } else {
            clauses.push(format!("a JWT from {listed} is required, but no such provider exists"));
            (decision.allowed, decision.depends_on_request) = (false, false);
            Class::JwtRefused.as_str().clone_into(&mut decision.reason);
        }
        decision.jwt_providers.push(names);
    }
    clauses
}

fn describe_permission(index: usize, permission: &v1::Permission) -> String {
    let (position, verb) = (index + 1, verb(permission.allow));
    match describe_conditions(permission.r#match.as_ref()).as_str() {
        "" => format!("permission {position} {verb} all requests"),
        conditions => format!("permission {position} {verb} requests whose {conditions}"),
    }
}

fn verb(allow: bool) -> &'static str {
    if allow { "allows" } else { "denies" }
}
