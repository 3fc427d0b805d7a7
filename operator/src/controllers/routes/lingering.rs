//! Keeps the previous pods of a headless Service in its route. Performs no I/O.
//!
//! Callers dial these pods until their DNS caches expire. A caller that only the Service's
//! intentions admit would otherwise have no route for them, and connect without mTLS.

use std::{collections::BTreeSet, sync::Arc};

use lictor_api::types::kubernetes::{EndpointSlice, EndpointState, ServiceRoute, SliceEndpoint};

use super::mesh_pod::MeshPods;

/// No Kubernetes name contains a tilde.
const SLICE_NAME: &str = "~lingering";

/// Returns the pods of the `stored` route that the `current` slices lack, and that still have the
/// Service's rules. The slice has no ports, so no call is balanced to them.
pub(super) fn lingering_slice(
    stored: &ServiceRoute,
    current: &[Arc<EndpointSlice>],
    pods: &MeshPods,
) -> Option<EndpointSlice> {
    let endpoints = current.iter().flat_map(|slice| &slice.endpoints);
    let mut listed = BTreeSet::from_iter(endpoints.map(|endpoint| endpoint.address));
    let keep = |endpoint: &SliceEndpoint| {
        let pod = pods.get(&endpoint.address).filter(|pod| pod.id == endpoint.pod)?;
        let has_rules =
            pod.proxies.iter().any(|proxy| proxy.selected_by.contains(&stored.own_service));
        (has_rules && listed.insert(endpoint.address)).then(|| SliceEndpoint {
            state: EndpointState::NotReady,
            proxies: pod.proxies.clone(),
            ..endpoint.clone()
        })
    };
    let mut endpoints = Vec::from_iter(stored.endpoints().filter_map(keep));
    endpoints.sort_by_key(|endpoint| endpoint.address);
    let slice = EndpointSlice { name: SLICE_NAME.to_owned(), ports: Vec::new(), endpoints };
    (!slice.endpoints.is_empty()).then_some(slice)
}

pub(super) fn has_lingering_pods(route: &ServiceRoute) -> bool {
    route.slices.iter().any(|slice| slice.name == SLICE_NAME)
}
