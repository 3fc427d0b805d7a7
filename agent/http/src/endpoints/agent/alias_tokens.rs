//! Stores the registering token in alias checks, which read other nodes with its permissions.

use lictor_api::{
    Secret,
    types::{
        acl::ANONYMOUS_SECRET,
        agent::{CheckDefinition, ServiceDefinition},
    },
};
use lictor_core::acl::{Caller, Principal};

use crate::endpoints::Context;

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
