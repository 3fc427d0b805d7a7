//! Computes the desired catalog state of each pod, and the owners of service names.
//!
//! Works only on cached state and sends no requests.

use std::{borrow::Cow, collections::BTreeSet, mem, sync::Arc};

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::{Resource as _, ResourceExt as _};
use lictor_api::{
    contract::SIDECAR_PROXY_SUFFIX,
    types::claim::{EndedPod, MACHINES},
};
use lictor_operator_base::{
    claims::{self, Naming, Owners},
    pod,
};
use tokio::time::Instant;

use super::{
    MAX_PODS, PlannedBatch, PodChange, RegisteredPod, Registrar,
    selections::{Phase, Selections},
};
use crate::{
    catalog::{
        plan::{self, InstanceSummary},
        registration::{self, PodContext, Transitions},
        sync,
    },
    controllers::pods::view::View,
    servers::Servers,
    watch::cache::Key,
};

impl<S: Servers> Registrar<'_, S> {
    /// Plans the catalog writes for the next group of pods that need reconciliation.
    pub(super) fn plan_batch(&mut self, view: &mut View) -> PlannedBatch {
        let mut planned = PlannedBatch::default();
        if view.take_owners_changed() | mem::take(&mut self.are_owners_stale) {
            self.deleted_namespaces.append(&mut view.take_deleted_namespaces());
            planned.claims.gone = self.release_deleted_namespaces(view);
            self.plan_naming_changes(view);
            let before = self.find_owners(view);
            if before.iter().any(|(name, owner)| self.owners.get(name) != Some(owner)) {
                view.mark_all_dirty();
            }
            let added = self.owners.iter().filter(|(name, _)| !before.contains_key(*name));
            for (_, namespace) in added.filter(|(name, _)| claims::is_namespace_record(name)) {
                view.mark_namespace_dirty(namespace);
            }
        }
        self.requeue_pods_by_service_name(view);
        for key in view.take_pods(MAX_PODS) {
            self.plan_pod(view, key, &mut planned);
        }
        let claims = self.claims.as_ref().map_or(&[][..], |(_, claims)| claims.as_slice());
        if self.owners.len() > claims.len() + self.naming_changes.waiting.len() {
            let services = self.naming_services(view);
            planned.claims.made = claims::new_claims(claims, &self.owners, &services, self.naming);
        }
        planned
    }

    /// Queues for reconciliation each pod whose registered service name is the name of a changed
    /// Kubernetes Service. Even if that Service does not select the pod, its existence determines
    /// whether the pod is registered as a service instance.
    fn requeue_pods_by_service_name(&self, view: &mut View) {
        let changed = view.take_changed_service_names();
        if changed.is_empty() {
            return;
        }
        let changed: BTreeSet<(&str, &str)> =
            changed.iter().map(|(namespace, name)| (namespace.as_str(), name.as_str())).collect();
        let affected = self.pods.iter().filter(|((namespace, _), known)| {
            known.names().iter().any(|EndedPod { service, .. }| {
                let short = |naming: Naming| naming.without_suffix(service, namespace);
                [Some(service.as_str()), short(self.naming), short(Naming::Qualified)]
                    .into_iter()
                    .flatten()
                    .any(|name| changed.contains(&(namespace.as_str(), name)))
            })
        });
        view.mark_dirty(affected.map(|(key, _)| key.clone()));
    }

    /// Returns the Kubernetes Services that can make their namespace the owner of a service name.
    /// Only Services that are part of the mesh can. Any other Service would just prevent other
    /// namespaces from using its name.
    fn naming_services(&self, view: &View) -> Vec<Arc<Service>> {
        let is_in_mesh = |service: &Service| {
            let Some((name, namespace)) = self.naming.addressed_name_and_namespace(service) else {
                return false;
            };
            // The labels of a namespace decide its naming, and its watch may be behind.
            if self.config.excludes(&namespace) || view.find_namespace(&namespace).is_none() {
                return false;
            }
            if claims::service_selector(service).is_none() {
                return view.chains().is_requested(&namespace, &name);
            }
            // Catalog sync usually adds a suffix. The Service then does not use the plain name.
            let is_synced = || {
                let synced = sync::synced_name(service, self.config);
                synced.is_some_and(|synced| synced.eq_ignore_ascii_case(&name))
            };
            view.selects_injected_pod(service)
                || view.is_configured(&namespace, &name)
                || is_synced()
        };
        view.services().filter(|service| is_in_mesh(service)).cloned().collect()
    }

    /// Forgets the claims of deleted namespaces, and returns these namespaces.
    fn release_deleted_namespaces(&mut self, view: &View) -> Vec<String> {
        let Some((_, claims)) = &mut self.claims else { return Vec::new() };
        let namespaces = claims.iter().map(|claim| &claim.namespace);
        let namespaces: BTreeSet<&String> = namespaces.filter(|name| *name != MACHINES).collect();
        self.deleted_namespaces.retain(|name| namespaces.contains(name));
        // An ownership record (claim) names a namespace but no cluster. If several clusters share
        // the catalog, a namespace that is missing here may exist in another cluster. Only a full
        // catalog read detects a new cluster. Between full reads, a namespace therefore counts as
        // gone only if the operator observed its deletion.
        let is_gone = |name: &&String| {
            let is_ours =
                !self.is_shared && (self.has_read_all || self.deleted_namespaces.contains(*name));
            is_ours && !view.has_namespace(name)
        };
        let gone: Vec<String> = namespaces.into_iter().filter(is_gone).cloned().collect();
        claims.retain(|claim| !gone.contains(&claim.namespace));
        gone
    }

    /// Recomputes which namespace owns each service name. Returns the previous owners.
    fn find_owners(&mut self, view: &View) -> Owners {
        let claims = self.claims.as_ref().map_or(&[][..], |(_, claims)| claims.as_slice());
        let (waiting, services) = (&self.naming_changes.waiting, self.naming_services(view));
        let pods = self.pods.iter().filter(|(key, _)| view.has_namespace(&key.0));
        let registered = pods.flat_map(|(key, known)| {
            known.names().iter().map(|pod| (pod.service.as_str(), key.0.as_str()))
        });
        let owners = claims::compute_owners(claims, waiting, registered, &services, self.naming);
        mem::replace(&mut self.owners, owners)
    }

    /// Returns whether a pod's instance ID has or needs a UID suffix to be unique. Comparing IDs
    /// with all other pods is slow, so it is done only after the servers have rejected the pod.
    fn has_id_conflict(&self, key: &Key, uid: &str) -> bool {
        let (suffix, prefix) = (format!("-{uid}"), format!("{}-", key.1));
        let mut own = self.pods.get(key).into_iter().flat_map(RegisteredPod::rows);
        let others = self.pods.iter().filter(|(other, _)| *other != key);
        let mut others = others.flat_map(|(_, known)| known.rows());
        // An identity-only pod has only the proxy's ID.
        let has_suffix = |row: &InstanceSummary| {
            row.id.strip_suffix(SIDECAR_PROXY_SUFFIX).unwrap_or(&row.id).ends_with(&suffix)
        };
        own.any(has_suffix)
            || (self.refused.contains_key(key) && others.any(|row| row.id.starts_with(&prefix)))
    }

    fn plan_pod(&mut self, view: &View, key: Key, planned: &mut PlannedBatch) {
        let has_gateway_api = self.config.gateway_api.enabled;
        let pod =
            view.get(&key).filter(|pod| has_gateway_api || !registration::is_api_gateway(pod));
        let uid = pod.as_ref().and_then(|pod| pod.uid()).unwrap_or_default();
        let known = self.pods.get(&key);
        let names = known.map(RegisteredPod::names).unwrap_or_default();
        let kept = self.kept_name(&key, &uid);
        let registered = names.iter().rfind(|name| name.uid == uid).or(kept.as_ref());
        let registered = registered.map(|name| name.service.as_str());
        let rows = known.map(RegisteredPod::rows).unwrap_or_default();
        let proxies = rows.iter().filter_map(|row| row.proxy.as_deref());
        let proxies: Vec<_> =
            proxies.filter(|proxy| proxy.uid == uid).map(|proxy| &proxy.endpoint).collect();
        let has_id_conflict = self.has_id_conflict(&key, &uid);
        let before = known.map(RegisteredPod::selections).cloned().unwrap_or_default();
        let selections = before.advance(&uid, &view.selecting_services(&key), Instant::now());
        let desired = pod.as_ref().map(|pod| {
            if self.naming_changes.waiting.contains(&key.0)
                || view.find_namespace(&key.0).is_none() && registered.is_none()
            {
                return self.naming_changes.state_of_waiting_pod(pod);
            }
            let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
            let naming = self.naming.in_namespace(&self.owners, &key.0);
            let found = find_services(view, (&key, pod), registered, naming, &selections);
            let services: Vec<&Service> = found.iter().map(AsRef::as_ref).collect();
            let lingering = selections.copies_selecting(Phase::Lingering, pod);
            let transitions = Transitions {
                joining: &Vec::from_iter(selections.in_phase(Phase::Joining)),
                lingering: &Vec::from_iter(&lingering),
                former: &Vec::from_iter(selections.in_phase(Phase::Former)),
            };
            let context = PodContext {
                services: &services,
                registered_proxies: &proxies,
                is_terminating: view.is_terminating(&key.0),
                locality: node.and_then(|node| view.locality(node)),
                zone: node.map_or("", |node| view.zone(node)),
                foreign_nodes: &self.foreign_nodes,
                has_id_conflict,
                cluster: &self.config.cluster,
                release_namespace: &self.config.namespace,
                has_gateway_api,
                naming,
                supports_routes: self.supports_routes,
                supports_selection: view.supports_selection(),
                transitions,
                protocols: view.protocols(),
            };
            registration::desired_state(pod, registered, context, &mut self.owners)
        });
        let desired = desired.unwrap_or_default();
        self.update_kept_name(&key, &uid, &desired);

        let runs = pod.as_ref().is_some_and(|pod| !pod::is_finished(pod));
        let has_lost = |name: &&EndedPod| {
            let owner = claims::owner(&self.owners, &name.service);
            !runs || name.uid != uid || owner.is_some_and(|owner| owner != key.0)
        };
        if let Some(known) = known {
            let lost = names.iter().filter(has_lost);
            planned.claims.ended.extend(lost.flat_map(|name| known.revocations(name)));
        }

        let change = plan::change((&key.0, &key.1), desired.wanted, rows);
        if let Some(node) = desired.node
            && plan::node(&node, self.nodes.get(&node.name)).is_some()
        {
            planned.nodes.insert(node.name.clone(), node);
        }
        if change.operations.is_empty() {
            self.refused.remove(&key);
        } else {
            let about = pod.map(|pod| pod.object_ref(&()));
            let services = desired.services.into_iter();
            let names = services.map(|service| EndedPod { service, uid: uid.clone() }).collect();
            planned.changes.push_back(PodChange { key: key.clone(), about, names, change });
        }
        planned.selections.push((key.clone(), selections));
        planned.notices.insert(key, desired.notices);
    }
}

/// Returns the Services that affect a pod's registration. A Service that has just moved on still
/// selects the pod here, so that it has instances until its new pods have its rules.
fn find_services<'a>(
    view: &'a View,
    (key, pod): (&Key, &Pod),
    registered: Option<&str>,
    naming: Naming,
    selections: &Selections,
) -> Vec<Cow<'a, Service>> {
    let leaving = selections.copies_selecting(Phase::Leaving, pod);
    let related = claims::related_service_names(pod, registered, naming);
    let mut current = view.services_for_pod(key, &related);
    current.retain(|service| leaving.iter().all(|old| old.metadata.name != service.metadata.name));
    let current = current.into_iter().map(|service| {
        let manual = || view.with_equivalent_selector(service, pod);
        let manual = (naming == Naming::Qualified).then(manual).flatten();
        manual.map_or(Cow::Borrowed(service), Cow::Owned)
    });
    current.chain(leaving.into_iter().map(Cow::Owned)).collect()
}
