//! The checks and certificate names that apply only to gateways.

use lictor_api::{
    contract::CONSUL_SERVICE,
    types::{
        catalog::{NodeService, ServiceKind},
        config_entry::{API_GATEWAY, INGRESS_GATEWAY},
        gateway_api::PodGateway,
    },
};
use lictor_core::state::{State, Topic, WatchSet, catalog::fold};
use lictor_mesh::gateway_names::mesh_certificate_names;
use lictor_node::Agent;
use lictor_server::ca::gateway_names::reserved_names;
use tonic::Status;

use super::{
    identity::{self, Requester},
    subject::Target,
};

/// If `target` is a gateway, returns the kind of its config entry and its registration.
pub(super) fn find(target: &Target) -> Option<(&'static str, &NodeService)> {
    let registration = target.registration()?;
    match registration.kind {
        ServiceKind::IngressGateway => Some((INGRESS_GATEWAY, registration)),
        ServiceKind::ApiGateway => Some((API_GATEWAY, registration)),
        _ => None,
    }
}

/// Returns the error for a gateway's `Watch` call without `supports_gateways`.
pub(super) fn unsupported_status(gateway: &NodeService) -> Status {
    Status::failed_precondition(format!(
        "service {} is a gateway, but the proxy or its client agent is too old to run one: upgrade \
         lictor-sidecar and the lictor agent on its node to the version of the servers",
        gateway.id
    ))
}

/// Checks that `requester` may receive the routes and private keys of `target`, if it is a gateway.
///
/// # Errors
/// PERMISSION_DENIED unless a Kubernetes Gateway is requested by its own pod. For other gateways,
/// see [`authorize_entry`].
pub(super) fn authorize(
    agent: &Agent,
    requester: &Requester,
    state: &State,
    target: &Target,
) -> Result<(), Status> {
    let Some((kind, registration)) = find(target) else { return Ok(()) };
    match (PodGateway::of(registration), target) {
        (Some(_), Target::Pod { .. }) => Ok(()),
        (Some(_), _) => {
            Err(Status::permission_denied("only its own pods can act as a Kubernetes Gateway"))
        }
        (None, _) => authorize_entry(agent, requester, state, kind, &registration.service),
    }
}

/// Checks that `requester` may use the config entry of the gateway `name`, if there is one.
///
/// Entries are found regardless of case, but ACL rules grant only the name as written. Without this
/// check, a token for `EDGE` could register a gateway and get the private keys of `edge`.
///
/// # Errors
/// PERMISSION_DENIED for a pod, or if the token does not allow the entry's name.
pub(super) fn authorize_entry(
    agent: &Agent,
    requester: &Requester,
    state: &State,
    kind: &str,
    name: &str,
) -> Result<(), Status> {
    if requester.pod().is_some() {
        return Err(Status::permission_denied("a pod's token cannot use a gateway's config entry"));
    }
    let Some(entry) = state.config_entries.get(kind, name) else { return Ok(()) };
    identity::authorize(agent, requester, entry.name()).map(drop)
}

/// Returns the names for the mesh certificate of the ingress gateway `name`. Adds the parts of
/// `state` that they depend on to `topics`.
pub(super) fn certificate_names(
    agent: &Agent,
    state: &State,
    topics: &mut WatchSet,
    name: &str,
) -> Vec<String> {
    topics.add(Topic::config_entry(INGRESS_GATEWAY, name));
    topics.add(Topic::Roots);
    topics.add(Topic::Service(fold(&CONSUL_SERVICE.into())));
    let config = agent.config.load();
    let reserved = reserved_names(&config, &agent.tls, state);
    mesh_certificate_names(&state.config_entries, name, &config.datacenter, &reserved)
}
