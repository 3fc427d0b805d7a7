//! Selects the endpoints of a proxy's upstream from the catalog.

use lictor_api::{
    SpiffeId,
    contract::POD_PROXY_PORT,
    types::{catalog::NodeService, health::CheckStatus, kubernetes::PodSettings},
};
use lictor_core::{
    acl::{Caller, ListedAs},
    state::{CertificateAuthority, Instance, State, prepared_query::matches_query},
};

use super::{
    FoundQuery,
    config::{Endpoint, PodEndpoint},
};

/// Returns the healthy mesh endpoints of a service, or those that `query` selects. Endpoints that
/// `viewer` may not read are omitted.
///
/// # Errors
/// A message for the operator if the service has instances and `viewer` may read none of them.
pub(super) fn select(
    state: &State,
    ca: &CertificateAuthority,
    service: &str,
    query: Option<&FoundQuery>,
    viewer: Option<&Caller>,
    datacenter: &str,
) -> Result<Vec<Endpoint>, String> {
    let instances = || state.catalog.connect_instances(service);
    let mut visible = instances().filter(|instance| is_visible(viewer, instance)).peekable();
    if visible.peek().is_none() && instances().next().is_some() {
        return Err(format!(
            "the token may see no instance of {service:?}: it needs 'node:read' on their nodes \
             and 'service:read' on their proxies"
        ));
    }
    // A prepared query has its own health rules, which may ignore some checks.
    let is_selected = |instance: &Instance<'_>| match query {
        Some(found) => matches_query(&found.query.service, &instance.to_check_service_node()),
        None => is_healthy(instance),
    };
    let trust_domain = ca.trust_domain();
    let selected = visible.filter(is_selected);
    Ok(selected.filter_map(|instance| endpoint(instance, &trust_domain, datacenter)).collect())
}

pub(super) fn is_visible(viewer: Option<&Caller>, instance: &Instance<'_>) -> bool {
    let Instance { node, service, .. } = instance;
    viewer.is_none_or(|caller| caller.may_see_instance(&node.name, service, ListedAs::MeshEndpoint))
}

pub(super) fn is_healthy(instance: &Instance<'_>) -> bool {
    instance.status != CheckStatus::Critical
}

/// Converts a catalog instance to an endpoint. Returns `None` if the instance is not in the mesh.
pub(super) fn endpoint(
    instance: Instance<'_>,
    trust_domain: &str,
    datacenter: &str,
) -> Option<Endpoint> {
    let weight = match instance.status {
        CheckStatus::Warning => instance.service.weights.warning,
        // COMPAT: Go's client sends a zero weight when none is set.
        CheckStatus::Passing | CheckStatus::Critical => instance.service.weights.passing.max(1),
    };
    let service = instance.service.mesh_destination()?;
    Some(Endpoint {
        address: instance.address().to_owned(),
        port: instance.service.port,
        spiffe_id: SpiffeId::service(trust_domain, datacenter, service).to_string(),
        node: instance.node.name.to_string(),
        weight,
        pod: None,
    })
}

/// Converts the proxy of a pod to an endpoint that is reached by the pod's own address. Returns
/// `None` for any other instance.
pub(super) fn pod_endpoint(
    instance: Instance<'_>,
    trust_domain: &str,
    datacenter: &str,
) -> Option<Endpoint> {
    let proxy = instance.service;
    let pod = PodEndpoint {
        second_address: PodSettings::of(proxy)?.second_address,
        default_port: proxy.proxy.local_service_port,
        default_port_only: serves_default_port_only(proxy),
        ..PodEndpoint::default()
    };
    let endpoint = endpoint(instance, trust_domain, datacenter)?;
    Some(Endpoint { weight: 1, pod: Some(Box::new(pod)), ..endpoint })
}

/// Returns whether a pod's proxy belongs to the second or a later service of the pod. Such a proxy
/// serves only its default port. The proxy of the first service serves all remaining ports.
pub(super) fn serves_default_port_only(proxy: &NodeService) -> bool {
    proxy.port != POD_PROXY_PORT
}
