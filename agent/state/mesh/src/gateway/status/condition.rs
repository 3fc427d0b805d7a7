//! Builds status conditions. Types and reasons are Consul's, or else those of the Gateway API.

use std::borrow::Cow;

use lictor_api::types::config_entry::{
    API_GATEWAY, JwtProvider, JwtRequirement, ResourceReference, StatusCondition,
};
use lictor_core::state::{ConfigEntries, State};

use crate::{gateway::catalog::is_in_mesh, routing::has_chain};

/// The reason and the message of a condition that is not healthy.
pub(super) type Problem = (&'static str, String);

/// The types of conditions.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Aspect {
    Accepted,
    Bound,
    Conflicted,
    ResolvedRefs,
}

impl Aspect {
    pub(super) fn condition(
        self,
        problem: Option<Problem>,
        resource: Option<ResourceReference>,
    ) -> StatusCondition {
        let (name, healthy_reason, healthy_message) = match self {
            Self::Accepted => ("Accepted", "Accepted", "the entry is valid"),
            Self::Bound => ("Bound", "Bound", "the gateway serves the route"),
            Self::Conflicted => ("Conflicted", "NoConflict", "the listener has no conflict"),
            Self::ResolvedRefs => ("ResolvedRefs", "ResolvedRefs", "all references are resolved"),
        };
        let is_true = problem.is_some() == (self == Self::Conflicted);
        let (reason, message) =
            problem.unwrap_or_else(|| (healthy_reason, healthy_message.to_owned()));
        StatusCondition {
            condition_type: name.to_owned(),
            status: if is_true { "True" } else { "False" }.to_owned(),
            reason: reason.to_owned(),
            message,
            resource,
        }
    }
}

/// An empty `listener` refers to the whole gateway.
pub(super) fn gateway_reference(gateway: &str, listener: &str) -> ResourceReference {
    ResourceReference {
        kind: API_GATEWAY.to_owned(),
        name: gateway.to_owned(),
        section_name: listener.to_owned(),
    }
}

pub(super) fn find_missing_provider<'a>(
    entries: &ConfigEntries,
    requirements: impl Iterator<Item = &'a JwtRequirement>,
) -> Option<Problem> {
    let mut names = requirements.flat_map(|it| &it.providers).map(|provider| &provider.name);
    let name = names.find(|name| entries.find::<JwtProvider>(name).is_none())?;
    let message = format!("there is no jwt-provider named {name:?}; write that entry");
    Some(("JWTProviderNotFound", message))
}

/// `resolved` is the catalog name of a service, or the reason why its name does not resolve.
pub(super) fn find_missing_service(
    state: &State,
    resolved: Result<Cow<'_, str>, String>,
) -> Option<Problem> {
    let message = match resolved {
        Ok(name) if is_in_mesh(state, &name) || has_chain(&state.config_entries, &name) => {
            return None;
        }
        Ok(name) => format!(
            "the service {name:?} has no instance in the mesh; check the name, or register the \
             service with a sidecar"
        ),
        Err(reason) => reason,
    };
    Some(("BackendNotFound", message))
}
