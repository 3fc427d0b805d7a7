//! Caches one pod's catalog records, and derives the [`MeshPod`] for the route controller.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, OnceLock},
};

use lictor_api::{names::ANY, pod::PodId, types::claim::EndedPod};

use super::selections::Selections;
use crate::{
    catalog::plan::InstanceSummary,
    controllers::routes::mesh_pod::{MeshPod, MeshPods},
    watch::cache::Key,
};

#[derive(Default)]
pub(super) struct RegisteredPod {
    rows: Vec<InstanceSummary>,
    /// Service names that the pod has been registered under, and whose certificates are not yet
    /// revoked. The pod's current names come last.
    names: Vec<EndedPod>,
    /// Whether any row has been a mesh gateway. The pod can outlive its rows.
    was_mesh_gateway: bool,
    selections: Selections,
    /// Cached result of `to_routable`. Every change to its inputs clears it.
    routable: OnceLock<Option<RoutablePod>>,
}

/// A pod whose proxy is in the catalog.
struct RoutablePod {
    pod: Arc<MeshPod>,
    addresses: [Option<IpAddr>; 2],
    /// `ModifyIndex` of the pod's newest proxy.
    index: u64,
}

impl RegisteredPod {
    pub(super) fn rows(&self) -> &[InstanceSummary] {
        &self.rows
    }

    pub(super) fn names(&self) -> &[EndedPod] {
        &self.names
    }

    pub(super) fn selections(&self) -> &Selections {
        &self.selections
    }

    pub(super) fn set_selections(&mut self, selections: Selections) {
        if selections.served_names() != self.selections.served_names() {
            self.routable.take();
        }
        self.selections = selections;
    }

    /// Returns the revocations for a lost name. A mesh gateway also has a certificate without one.
    pub(super) fn revocations(&self, name: &EndedPod) -> impl Iterator<Item = EndedPod> + use<> {
        let unnamed = || EndedPod { service: ANY.to_owned(), uid: name.uid.clone() };
        [name.clone()].into_iter().chain(self.was_mesh_gateway.then(unnamed))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.names.is_empty()
    }

    pub(super) fn set_rows(&mut self, rows: Vec<InstanceSummary>) {
        self.was_mesh_gateway |= rows.iter().any(|row| row.is_mesh_gateway);
        self.rows = rows;
        self.routable.take();
    }

    pub(super) fn add_row(&mut self, row: InstanceSummary) {
        self.was_mesh_gateway |= row.is_mesh_gateway;
        self.rows.push(row);
        self.routable.take();
    }

    pub(super) fn retain_rows(&mut self, keep: impl FnMut(&InstanceSummary) -> bool) {
        let before = self.rows.len();
        self.rows.retain(keep);
        if self.rows.len() != before {
            self.routable.take();
        }
    }

    /// Records `name` as the service name that the pod was most recently registered under.
    pub(super) fn add_name(&mut self, name: EndedPod) {
        self.names.retain(|known| *known != name);
        self.names.push(name);
        self.routable.take();
    }

    /// Removes the service names whose certificates were revoked for this pod.
    pub(super) fn remove_names(&mut self, revoked: &[EndedPod]) {
        self.names.retain(|name| !revoked.contains(name));
        self.routable.take();
    }

    fn to_routable(&self, namespace: &str) -> Option<RoutablePod> {
        let all =
            || self.rows.iter().filter_map(|row| Some((row.modify_index(), row.proxy.as_deref()?)));
        let (index, newest) = all().max_by_key(|(index, _)| *index)?;
        let own = all().filter(|(_, proxy)| proxy.uid == newest.uid);
        let mut proxies: Vec<_> = own.map(|(_, proxy)| proxy.endpoint.clone()).collect();
        proxies.sort_by_key(|proxy| proxy.port);
        if let [only] = &mut proxies[..]
            && !newest.has_foreign_ports
        {
            let is_former =
                |name: &&EndedPod| name.uid == newest.uid && name.service != only.service;
            let former = self.names.iter().rfind(is_former);
            only.former_service = former.map(|name| name.service.clone()).unwrap_or_default();
        }
        let (id, namespace) = (PodId::of_uid(&newest.uid), namespace.to_owned());
        let addresses = [Some(newest.endpoint.address), newest.second_address];
        let pod = MeshPod { id, namespace, proxies, served: self.selections.served_names() };
        Some(RoutablePod { pod: Arc::new(pod), addresses, index })
    }
}

/// Indexes the pods by address. Kubernetes can reuse an address before the previous pod is
/// deregistered, so the newer registration wins.
pub(super) fn index_pods_by_address(pods: &BTreeMap<Key, RegisteredPod>) -> MeshPods {
    let mut newest = BTreeMap::<IpAddr, &RoutablePod>::new();
    for ((namespace, _), known) in pods {
        let Some(pod) = known.routable.get_or_init(|| known.to_routable(namespace)) else {
            continue;
        };
        for address in pod.addresses.into_iter().flatten() {
            let winner = newest.entry(address).or_insert(pod);
            if winner.index < pod.index {
                *winner = pod;
            }
        }
    }
    newest.into_iter().map(|(address, routable)| (address, Arc::clone(&routable.pod))).collect()
}
