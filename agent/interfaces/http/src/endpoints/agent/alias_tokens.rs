//! Stores the registering token in alias checks, which read other nodes with its permissions.
//! An alias of a local service is authorized at its registration.

use lictor_api::{
    Secret, ServiceName,
    names::prefix,
    types::{
        acl::ANONYMOUS_SECRET,
        agent::{CheckDefinition, ServiceDefinition},
        security::Rule,
    },
};
use lictor_core::acl::{Access, Caller, Principal};

use crate::endpoints::{Context, HttpError};

const MAX_QUOTED_BYTES: usize = 256;

/// Returns `presented`, or else the default or anonymous token. The result is empty if no ACL token
/// determines the caller's permissions.
pub(super) fn effective(cx: &Context, caller: &Caller, presented: &Secret) -> Secret {
    let acl = &cx.agent.acl;
    if !acl.is_enabled() || matches!(caller.principal(), Principal::Local | Principal::Operator) {
        return Secret::default();
    }
    acl.tokens().service_token(presented, false).unwrap_or_else(|| ANONYMOUS_SECRET.into())
}

pub(super) fn set_in_check(check: &mut CheckDefinition, token: &Secret) {
    if !check.alias_node.is_empty() {
        check.token.clone_from(token);
    }
}

pub(super) fn set_in_service(service: &mut ServiceDefinition, token: &Secret) {
    for check in service.check.iter_mut().chain(&mut service.checks) {
        set_in_check(check, token);
    }
    if let Some(sidecar) = service.connect.as_mut().and_then(|it| it.sidecar_service.as_mut()) {
        let token = if sidecar.token.is_empty() { token.clone() } else { sidecar.token.clone() };
        set_in_service(sidecar, &token);
    }
}

/// Applies the rule `alias-checks` to a service and its sidecar. Both may alias that service.
pub(super) fn authorize_service(
    cx: &Context,
    service: &ServiceDefinition,
) -> Result<(), HttpError> {
    let own = if service.id.is_empty() { service.name.as_str() } else { service.id.as_str() };
    let sidecar = service.connect.as_ref().and_then(|it| it.sidecar_service.as_deref());
    let checks =
        [service].into_iter().chain(sidecar).flat_map(|it| it.check.iter().chain(&it.checks));
    checks.filter(|it| it.alias_service.as_str() != own).try_for_each(|it| authorize_check(cx, it))
}

/// Applies the rule `alias-checks` to one check.
pub(super) fn authorize_check(cx: &Context, check: &CheckDefinition) -> Result<(), HttpError> {
    let (agent, node, id) = (&cx.agent, &check.alias_node, check.alias_service.as_str());
    let is_local = node.is_empty() || node.eq_ignore_ascii_case(&agent.local.node().name);
    if id.is_empty() || !is_local {
        return Ok(());
    }
    // A missing instance counts as the service whose default ID this is.
    let name = match agent.local.snapshot().service(id) {
        Some(aliased) => aliased.service.service.clone(),
        None => ServiceName::from(id),
    };
    if cx.authorize(&Access::read_service(&name)).is_ok() {
        return Ok(());
    }
    let id = prefix(id, MAX_QUOTED_BYTES);
    let problem = format!("an alias check reveals the health of the instance {id:?}");
    cx.enforce(|_| vec![Rule::AliasChecks.violation("", problem)])
}
