//! Joins the endpoints of a Service with the mesh pods at their addresses.

use std::{collections::BTreeMap, net::IpAddr};

use lictor_api::{
    pod::PodId,
    types::kubernetes::{EndpointProxy, EndpointSlice, EndpointState, ServiceRoute, SliceEndpoint},
};

use super::mesh_pod::MeshPods;

/// Finds the proxies for the endpoints of one Service.
pub(super) struct ProxyLookup<'a> {
    pods: &'a MeshPods,
    /// Each endpoint's proxies in the route that the servers currently store. A deleted pod leaves
    /// the catalog before it leaves its EndpointSlice. These proxies keep callers on mTLS during
    /// that time.
    stored: BTreeMap<(IpAddr, PodId), &'a [EndpointProxy]>,
}

impl<'a> ProxyLookup<'a> {
    pub(super) fn new(pods: &'a MeshPods, stored: Option<&'a ServiceRoute>) -> Self {
        let stored = stored
            .into_iter()
            .flat_map(ServiceRoute::endpoints)
            .filter(|endpoint| !endpoint.proxies.is_empty())
            .filter_map(|endpoint| {
                Some(((endpoint.address, endpoint.pod?), endpoint.proxies.as_slice()))
            });
        Self { pods, stored: stored.collect() }
    }

    /// Returns a copy of `slice` in which each endpoint lists the sidecar proxies of its pod.
    pub(super) fn attach_proxies(&self, slice: &EndpointSlice) -> EndpointSlice {
        let mut slice = slice.clone();
        for endpoint in &mut slice.endpoints {
            self.set_endpoint_proxies(endpoint);
        }
        slice
    }

    fn set_endpoint_proxies(&self, endpoint: &mut SliceEndpoint) {
        if let Some(pod) = self.pods.get(&endpoint.address) {
            let is_other_pod = endpoint.pod.zip(pod.id).is_some_and(|(one, other)| one != other);
            if !is_other_pod {
                endpoint.proxies.clone_from(&pod.proxies);
                endpoint.proxies.sort_by_key(|proxy| proxy.port);
                return;
            }
            // The address was reused, and either the slice or the registration is stale.
            endpoint.state = EndpointState::NotReady;
        }
        let stored = endpoint.pod.and_then(|pod| self.stored.get(&(endpoint.address, pod)));
        endpoint.proxies = stored.map(|proxies| proxies.to_vec()).unwrap_or_default();
    }
}
