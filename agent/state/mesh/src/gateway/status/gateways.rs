//! The status of an API gateway and its listeners.

use lictor_api::{
    ServiceName,
    types::config_entry::{ApiGateway, StatusCondition},
};
use lictor_core::{
    acl::{Access, Caller},
    state::{State, WatchSet},
};

use super::condition::{
    Aspect, Problem, find_missing_provider, find_missing_service, gateway_reference,
};
use crate::{
    gateway::api_listeners::{Listener, ListenerProblem, Listeners},
    upstream_name,
};

pub(super) fn conditions(
    state: &State,
    viewer: Option<&Caller>,
    gateway: &ApiGateway,
) -> Vec<StatusCondition> {
    let entries = &state.config_entries;
    let listeners = Listeners::compile(entries, &mut WatchSet::default(), gateway).all;
    // Certificates and JWT providers need this permission, but the gateway's own entry does not.
    let may_read_references = viewer.is_none_or(|it| it.may(&Access::Mesh { write: false }));
    let problem = listeners.iter().find_map(|it| find_invalid_setting(it, may_read_references));
    let mut conditions = vec![Aspect::Accepted.condition(problem, None)];
    for listener in listeners {
        let entry = listener.entry;
        let resource = Some(gateway_reference(&gateway.name, &entry.name));
        let conflict = match listener.problem {
            Some(ListenerProblem::Conflict { reason, message }) => Some((reason, message)),
            _ => None,
        };
        conditions.push(Aspect::Conflicted.condition(conflict, resource.clone()));
        if may_read_references {
            let policies = entry.override_policy.iter().chain(&entry.default_policy);
            let requirements = policies.filter_map(|policy| policy.jwt.as_ref());
            let problem = listener.certificate_problem.map(|it| ("InvalidCertificateRef", it));
            let problem = problem.or_else(|| find_missing_provider(entries, requirements));
            let problem = problem.or_else(|| {
                let written = &entry.access.as_ref()?.external_auth.as_ref()?.service;
                let topics = &mut WatchSet::default();
                let resolved = upstream_name::resolve(state, topics, &gateway.name, written);
                let name = ServiceName::from(resolved.as_deref().unwrap_or(written));
                let is_readable = viewer.is_none_or(|it| it.may(&Access::read_service(&name)));
                find_missing_service(state, resolved).filter(|_| is_readable)
            });
            conditions.push(Aspect::ResolvedRefs.condition(problem, resource));
        }
    }
    conditions
}

fn find_invalid_setting(listener: &Listener<'_>, may_read_references: bool) -> Option<Problem> {
    let name = &listener.entry.name;
    if let Some(ListenerProblem::Invalid(problem)) = &listener.problem {
        return Some(("ListenersNotValid", format!("listener {name:?} is not served: {problem}")));
    }
    let problem = listener.certificate_problem.as_ref().filter(|_| may_read_references)?;
    Some(("InvalidCertificates", format!("listener {name:?} lacks a certificate: {problem}")))
}
