//! Caches the Kubernetes objects that registration needs, and tracks which pods must be reconciled.
//! Performs no I/O.
//!
//! A pod is stored as the JSON of the few fields that registration reads, because a [`Pod`] struct
//! takes 5 KiB, mostly for unset fields. Changes to other fields do not trigger reconciliation of
//! the pod.

mod labels;
mod manual_endpoints;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use k8s_openapi::api::core::v1::{
    Container, Namespace, Node, Pod, PodCondition, PodSpec, PodStatus, Service, ServiceSpec,
    ServiceStatus,
};
use kube::{ResourceExt as _, api::ObjectMeta, core::PartialObjectMeta, runtime::watcher::Event};
use lictor_api::{
    contract::{CONSUL_PREFIX, LICTOR_PREFIX},
    names::fold,
    namespace::QUALIFIED_NAMES_LABEL,
    types::{catalog::Locality, kubernetes::SELECTION_LEVEL},
};
use lictor_injection::prometheus::{PORT_ANNOTATION, SCRAPE_ANNOTATION};
use lictor_operator_base::{
    annotations::{self, InvalidValue, remove_consul_keys},
    contract::{GATEWAY_CONTAINER, REDIRECT, REGION_LABEL, ZONE_LABEL},
    pod,
    protocols::ServiceProtocols,
};

pub(super) use self::manual_endpoints::MANUAL_SLICES_SELECTOR;
use self::{labels::LabelHashes, manual_endpoints::ManualSlice};
use crate::{
    context::chains::Chains,
    watch::cache::{Key, ObjectCache, object_key},
};

/// Sort key that puts a pod at the front of the reconciliation queue.
const URGENT_SORT_KEY: i64 = i64::MIN;

/// The cached cluster state.
#[derive(Debug, Default)]
pub(super) struct View {
    /// Whether to ignore annotations and labels with Consul's prefix.
    pub(super) ignores_consul: bool,
    pods: ObjectCache<CompactPod>,
    services: ObjectCache<CachedService>,
    /// The number of injected pods that each Service selects. Services without any have no entry.
    selected_pods: BTreeMap<Key, usize>,
    /// The service names that custom resources configure, as namespace and lowercase name.
    configured_names: BTreeSet<(String, String)>,
    chains: Chains,
    protocols: Option<ServiceProtocols>,
    supports_selection: bool,
    namespaces: ObjectCache<CachedNamespace>,
    manual_slices: ObjectCache<ManualSlice>,
    /// The region and zone labels of each Kubernetes node. A missing label is an empty string.
    nodes: ObjectCache<Locality>,
    dirty: DirtySet,
}

/// Changes that have not been reconciled yet.
#[derive(Debug, Default)]
struct DirtySet {
    /// Pods that need reconciliation, ordered by creation time in seconds. If pods in different
    /// namespaces request the same unowned service name, the oldest pod therefore gets it.
    pods: BTreeSet<(i64, Key)>,
    /// Namespaces in which every pod needs reconciliation.
    namespaces: BTreeSet<String>,
    all_pods: bool,
    services: BTreeSet<Key>,
    /// Namespace and name of each changed Service. Used to find pods that are registered under a
    /// Service's name but that the Service does not select.
    service_names: BTreeSet<Key>,
    /// Whether the owner of any service name may have changed.
    names: bool,
    deleted_namespaces: BTreeSet<String>,
}

/// The compact form of a cached pod.
#[derive(Debug, PartialEq, Eq)]
struct CompactPod {
    json: Box<[u8]>,
    /// Creation time in Unix seconds.
    created: i64,
    is_ready: bool,
    is_transparent: bool,
    account: Box<str>,
    labels: LabelHashes,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct CachedNamespace {
    pub(super) uid: Option<String>,
    pub(super) is_terminating: bool,
    /// The value of the label `qualified-names`.
    pub(super) wants_qualified_names: Result<Option<bool>, InvalidValue>,
}

#[derive(Debug, PartialEq)]
struct CachedService {
    service: Arc<Service>,
    selector: LabelHashes,
    /// The selector without the version of an Argo Rollout, if it has one.
    rollout_selector: LabelHashes,
}

impl View {
    /// Returns whether the initial list of every watched kind is complete. Until then, an object
    /// that is missing from the cache may still exist in the cluster.
    pub(super) fn is_synced(&self) -> bool {
        let Self { pods, services, namespaces, manual_slices, nodes, .. } = self;
        pods.is_synced
            && services.is_synced
            && namespaces.is_synced
            && manual_slices.is_synced
            && nodes.is_synced
    }

    /// Returns whether any change is waiting to be reconciled.
    pub(super) fn has_work(&self) -> bool {
        let DirtySet { pods, namespaces, all_pods, services, service_names, names, .. } =
            &self.dirty;
        !(pods.is_empty()
            && namespaces.is_empty()
            && services.is_empty()
            && service_names.is_empty())
            || *all_pods
            || *names
    }

    /// Returns whether a pod has stopped being ready.
    pub(super) fn is_urgent(&self) -> bool {
        self.dirty.pods.first().is_some_and(|(age, _)| *age == URGENT_SORT_KEY)
    }

    /// Applies a watch event for injected pods and gateway pods. Ignores other pods with the
    /// gateway label.
    pub(super) fn pod(&mut self, event: Event<Pod>) {
        let is_ignored = |pod: &Pod| pod::has_gateway_label(pod) && !pod::is_gateway(pod);
        let event = match event {
            Event::Apply(pod) | Event::InitApply(pod) if is_ignored(&pod) => Event::Delete(pod),
            other => other,
        };
        let ignores_consul = self.ignores_consul;
        for (key, before) in self.pods.apply(event, |pod| CompactPod::of(pod, ignores_consul)) {
            let now = self.pods.known.get(&key);
            let was_ready = before.as_ref().is_some_and(|before| before.is_ready);
            let stops = was_ready && now.is_none_or(|now| !now.is_ready);
            let created = now.map_or(0, |now| now.created);
            self.update_selected_pod_counts(&key, before.as_ref().map(|before| &before.labels));
            self.dirty.pods.insert((if stops { URGENT_SORT_KEY } else { created }, key));
        }
    }

    /// Updates the number of pods that each Service selects after `pod` changed. `before` holds the
    /// pod's previous labels.
    fn update_selected_pod_counts(&mut self, pod: &Key, before: Option<&LabelHashes>) {
        let now = self.pods.known.get(pod).map(|pod| &pod.labels);
        if before == now {
            return;
        }
        for (key, service) in self.services.objects_in_namespace(&pod.0) {
            let selects = |labels: &LabelHashes| service.selector.selects(labels);
            let (was_selected, is_selected) =
                (before.is_some_and(selects), now.is_some_and(selects));
            if was_selected == is_selected {
                continue;
            }
            let count = self.selected_pods.remove(key).unwrap_or_default();
            // The first injected pod makes the Service part of the mesh.
            self.dirty.names |= count == 0;
            let count = if is_selected { count + 1 } else { count.saturating_sub(1) };
            if count > 0 {
                self.selected_pods.insert(key.clone(), count);
            }
        }
    }

    /// Applies a watch event for Services. Queues the pods that the old or new selector matches,
    /// and those whose ServiceAccount has the Service's name.
    pub(super) fn service(&mut self, event: Event<Service>) {
        let ignores_consul = self.ignores_consul;
        let strip = |service| CachedService::from_service(service, ignores_consul);
        for (key, before) in self.services.apply(event, strip) {
            let (now, mut count) = (self.services.known.get(&key), 0);
            for (pod_key, pod) in self.pods.objects_in_namespace(&key.0) {
                let selects = |service: &CachedService| service.selector.selects(&pod.labels);
                let is_selected = now.is_some_and(selects);
                count += usize::from(is_selected);
                let mut versions = now.into_iter().chain(&before);
                if versions.any(|service| service.may_name(pod)) || *pod.account == key.1 {
                    self.dirty.pods.insert((pod.created, pod_key.clone()));
                }
            }
            if count > 0 {
                self.selected_pods.insert(key.clone(), count);
            } else {
                self.selected_pods.remove(&key);
            }
            self.dirty.names = true;
            self.dirty.service_names.insert(key.clone());
            self.dirty.services.insert(key);
        }
    }

    /// Replaces the service names that custom resources configure. Each entry is the resource's
    /// namespace and the lowercase service name.
    pub(super) fn set_configured_names(&mut self, names: BTreeSet<(String, String)>) {
        self.dirty.names |= names != self.configured_names;
        self.configured_names = names;
    }

    pub(super) fn set_chains(&mut self, chains: Chains) {
        self.dirty.names |= chains != self.chains;
        self.chains = chains;
    }

    pub(super) fn set_protocols(&mut self, protocols: Option<ServiceProtocols>) {
        // A service's protocol decides which port of its pods is the default.
        self.dirty.all_pods |= protocols != self.protocols;
        self.protocols = protocols;
    }

    pub(super) fn set_feature_level(&mut self, level: u32) {
        let supports_selection = level >= SELECTION_LEVEL;
        self.dirty.all_pods |= supports_selection != self.supports_selection;
        self.supports_selection = supports_selection;
    }

    /// Returns whether the servers know aliases, and the rules of selecting Services.
    pub(super) fn supports_selection(&self) -> bool {
        self.supports_selection
    }

    pub(super) fn protocols(&self) -> Option<&ServiceProtocols> {
        self.protocols.as_ref()
    }

    pub(super) fn chains(&self) -> &Chains {
        &self.chains
    }

    /// Applies a watch event for namespaces.
    pub(super) fn namespace(&mut self, event: Event<PartialObjectMeta<Namespace>>) {
        let ignores_consul = self.ignores_consul;
        let compact = |object: PartialObjectMeta<Namespace>| {
            let mut labels = object.metadata.labels.unwrap_or_default();
            if ignores_consul {
                remove_consul_keys(&mut labels);
            }
            CachedNamespace {
                uid: object.metadata.uid,
                is_terminating: object.metadata.deletion_timestamp.is_some(),
                wants_qualified_names: annotations::boolean(&labels, QUALIFIED_NAMES_LABEL),
            }
        };
        for (key, _) in self.namespaces.apply(event, compact) {
            self.dirty.names = true;
            if !self.namespaces.known.contains_key(&key) {
                self.dirty.deleted_namespaces.insert(key.1.clone());
            }
            self.dirty.namespaces.insert(key.1);
        }
    }

    /// Applies a watch event for nodes.
    pub(super) fn node(&mut self, event: Event<PartialObjectMeta<Node>>) {
        for (key, before) in self.nodes.apply(event, |node| locality_from_node_labels(&node)) {
            // A pod may be seen before its node, so reconcile all pods when a node's locality
            // appears or changes. A deleted node leaves the locality of its pods unchanged.
            let now = self.nodes.known.get(&key);
            self.dirty.all_pods |= now.is_some_and(|now| *now != before.unwrap_or_default());
        }
    }

    /// Queues the given pods for reconciliation.
    pub(super) fn mark_dirty(&mut self, pods: impl IntoIterator<Item = Key>) {
        for key in pods {
            let created = self.pods.known.get(&key).map_or(0, |pod| pod.created);
            self.dirty.pods.insert((created, key));
        }
    }

    /// Queues the pods of one namespace for reconciliation.
    pub(super) fn mark_namespace_dirty(&mut self, namespace: &str) {
        self.dirty.namespaces.insert(namespace.to_owned());
    }

    /// Queues every pod for reconciliation.
    pub(super) fn mark_all_dirty(&mut self) {
        self.dirty.all_pods = true;
    }

    /// Removes up to `limit` pods from the reconciliation queue and returns them. Pods that stopped
    /// being ready come first, followed by the oldest pods.
    pub(super) fn take_pods(&mut self, limit: usize) -> Vec<Key> {
        let all_pods = mem::take(&mut self.dirty.all_pods);
        let namespaces = mem::take(&mut self.dirty.namespaces);
        let all = self.pods.known.iter().filter(|_| all_pods);
        let some =
            namespaces.iter().flat_map(|namespace| self.pods.objects_in_namespace(namespace));
        let pods = all.chain(some).map(|(key, pod)| (pod.created, key.clone()));
        self.dirty.pods.extend(pods);
        // Remove duplicates, because a pod that was recreated under the same name may be queued
        // with both creation times.
        let mut taken = BTreeSet::new();
        let pods = std::iter::from_fn(|| self.dirty.pods.pop_first()).map(|(_, key)| key);
        pods.filter(|key| taken.insert(key.clone())).take(limit).collect()
    }

    /// Returns whether the owner of any service name may have changed, and clears that flag.
    pub(super) fn take_owners_changed(&mut self) -> bool {
        mem::take(&mut self.dirty.names)
    }

    /// Takes the namespace and name of each Service that changed since the previous call.
    pub(super) fn take_changed_service_names(&mut self) -> BTreeSet<Key> {
        mem::take(&mut self.dirty.service_names)
    }

    /// Takes the set of deleted namespaces.
    pub(super) fn take_deleted_namespaces(&mut self) -> BTreeSet<String> {
        mem::take(&mut self.dirty.deleted_namespaces)
    }

    /// Takes the changed Services. A deleted Service has the value `None`.
    pub(super) fn take_services(&mut self) -> Vec<(Key, Option<Arc<Service>>)> {
        let changed = mem::take(&mut self.dirty.services);
        let service = |key: Key| {
            let service = self.services.known.get(&key).map(|known| Arc::clone(&known.service));
            (key, service)
        };
        changed.into_iter().map(service).collect()
    }

    /// Returns a pod, with the fields that registration reads.
    pub(super) fn get(&self, key: &Key) -> Option<Pod> {
        let text = &self.pods.known.get(key)?.json;
        Some(serde_json::from_slice(text).expect("the JSON was serialized from a pod"))
    }

    pub(super) fn has_pod(&self, key: &Key) -> bool {
        self.pods.known.contains_key(key)
    }

    /// Returns whether any pod uses the transparent proxy.
    pub(super) fn has_transparent_pods(&self) -> bool {
        self.pods.known.values().any(|pod| pod.is_transparent)
    }

    pub(super) fn selecting_services(&self, key: &Key) -> Vec<&Arc<Service>> {
        let Some(pod) = self.pods.known.get(key) else { return Vec::new() };
        let all = self.services.objects_in_namespace(&key.0).map(|(_, known)| known);
        all.filter(|known| known.selector.selects(&pod.labels))
            .map(|known| &known.service)
            .collect()
    }

    /// Returns the Services in a pod's namespace that may name the pod or have one of the `names`.
    pub(super) fn services_for_pod(&self, key: &Key, names: &BTreeSet<&str>) -> Vec<&Service> {
        let Some(pod) = self.pods.known.get(key) else { return Vec::new() };
        let selects = |known: &&CachedService| known.may_name(pod);
        let all = self.services.objects_in_namespace(&key.0).map(|(_, known)| known);
        let by_name = |name: &&str| self.services.known.get(&(key.0.clone(), (*name).to_owned()));
        let named = names.iter().filter_map(by_name).filter(|known| !selects(known));
        all.filter(selects).chain(named).map(|known| &*known.service).collect()
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.known.values().map(|known| &known.service)
    }

    /// Returns whether a Service selects at least one injected pod, in any phase.
    pub(super) fn selects_injected_pod(&self, service: &Service) -> bool {
        self.selected_pods.contains_key(&object_key(service))
    }

    /// Returns whether a custom resource in `namespace` configures the service `name`.
    pub(super) fn is_configured(&self, namespace: &str, name: &str) -> bool {
        self.configured_names.contains(&(namespace.to_owned(), fold(name).into_owned()))
    }

    /// Returns whether a namespace exists. A cached pod or Service in the namespace also counts as
    /// proof, because their watches may be ahead of the namespace watch.
    pub(super) fn has_namespace(&self, name: &str) -> bool {
        self.find_namespace(name).is_some()
            || self.services.objects_in_namespace(name).next().is_some()
            || self.pods.objects_in_namespace(name).next().is_some()
    }

    /// Returns whether a namespace is terminating.
    pub(super) fn is_terminating(&self, namespace: &str) -> bool {
        self.find_namespace(namespace).is_some_and(|namespace| namespace.is_terminating)
    }

    pub(super) fn find_namespace(&self, name: &str) -> Option<&CachedNamespace> {
        self.namespaces.known.get(&(String::new(), name.to_owned()))
    }

    pub(super) fn namespaces(&self) -> impl Iterator<Item = (&str, &CachedNamespace)> {
        self.namespaces.known.iter().map(|((_, name), namespace)| (name.as_str(), namespace))
    }

    /// Returns the region and zone of a node. In Consul, a locality requires a region.
    pub(super) fn locality(&self, node: &str) -> Option<&Locality> {
        let locality = self.nodes.known.get(&(String::new(), node.to_owned()));
        locality.filter(|locality| !locality.region.is_empty())
    }

    /// Returns the zone label of a Kubernetes node, or an empty string if the zone is unknown.
    pub(super) fn zone(&self, node: &str) -> &str {
        let locality = self.nodes.known.get(&(String::new(), node.to_owned()));
        locality.map_or("", |locality| locality.zone.as_str())
    }
}

// === Stripping unused fields ===

impl CompactPod {
    /// Reduces a pod to the fields that registration reads.
    fn of(pod: Pod, ignores_consul: bool) -> Self {
        let created = pod.creation_timestamp().map_or(0, |time| time.0.as_second());
        let (is_ready, is_transparent) = (pod::is_ready(&pod), pod::is_transparent(&pod));
        // A Service that selects a gateway pod is not part of the mesh, and claims no name.
        let labels = match pod::is_gateway(&pod) {
            true => LabelHashes::default(),
            false => LabelHashes::from_labels(pod.labels()),
        };
        let account = pod::service_account(&pod).into();
        let pod = strip_pod(pod, ignores_consul);
        let json = serde_json::to_vec(&pod).expect("a pod serializes to JSON");
        Self { json: json.into(), created, is_ready, is_transparent, account, labels }
    }
}

impl CachedService {
    fn from_service(service: Service, ignores_consul: bool) -> Self {
        let selector = service.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let mut of_rollout = selector.cloned().unwrap_or_default();
        let rollout_selector = of_rollout
            .remove(pod::ROLLOUT_HASH_LABEL)
            .map(|_| LabelHashes::from_labels(&of_rollout));
        let selector = selector.map(LabelHashes::from_labels).unwrap_or_default();
        let service = Arc::new(strip_service(service, ignores_consul));
        Self { service, selector, rollout_selector: rollout_selector.unwrap_or_default() }
    }

    fn may_name(&self, pod: &CompactPod) -> bool {
        self.selector.selects(&pod.labels) || self.rollout_selector.selects(&pod.labels)
    }
}

fn strip_pod(pod: Pod, ignores_consul: bool) -> Pod {
    let scrape_port =
        pod.annotations().get(PORT_ANNOTATION).map(|it| (PORT_ANNOTATION.to_owned(), it.clone()));
    let containers = |containers: Vec<Container>| -> Vec<Container> {
        let strip = |container: Container| Container {
            command: container
                .command
                .filter(|_| [REDIRECT, GATEWAY_CONTAINER].contains(&container.name.as_str())),
            name: container.name,
            ports: container.ports,
            restart_policy: container.restart_policy,
            ..Container::default()
        };
        containers.into_iter().map(strip).collect()
    };
    let spec = pod.spec.map(|spec| PodSpec {
        containers: containers(spec.containers),
        init_containers: spec.init_containers.map(containers),
        host_network: spec.host_network,
        node_name: spec.node_name,
        service_account_name: spec.service_account_name,
        ..PodSpec::default()
    });
    let status = pod.status.map(|status| {
        // Drop the timestamps, which change more often than the status.
        let conditions = status.conditions.into_iter().flatten().map(|condition| PodCondition {
            type_: condition.type_,
            status: condition.status,
            ..PodCondition::default()
        });
        PodStatus {
            conditions: Some(conditions.filter(|one| one.type_ == "Ready").collect()),
            host_ip: status.host_ip,
            phase: status.phase,
            pod_ip: status.pod_ip,
            pod_ips: status.pod_ips.filter(|addresses| addresses.len() > 1),
            ..PodStatus::default()
        }
    });
    let mut metadata = strip_meta(pod.metadata, ignores_consul);
    metadata.annotations.get_or_insert_default().extend(scrape_port);
    Pod { metadata, spec, status }
}

fn strip_service(service: Service, ignores_consul: bool) -> Service {
    let scrape_annotations = [SCRAPE_ANNOTATION, PORT_ANNOTATION]
        .map(|key| Some((key.to_owned(), service.annotations().get(key)?.clone())));
    let spec = service.spec.map(|spec| ServiceSpec {
        cluster_ip: spec.cluster_ip,
        cluster_ips: spec.cluster_ips,
        external_ips: spec.external_ips,
        ports: spec.ports,
        selector: spec.selector,
        type_: spec.type_,
        ..ServiceSpec::default()
    });
    let mut metadata = strip_meta(service.metadata, ignores_consul);
    metadata.annotations.get_or_insert_default().extend(scrape_annotations.into_iter().flatten());
    if ignores_consul {
        metadata.labels.iter_mut().for_each(remove_consul_keys);
    }
    // A load balancer's address is the WAN address of a gateway.
    let load_balancer = service.status.and_then(|status| status.load_balancer);
    let load_balancer = load_balancer.filter(|it| it.ingress.is_some());
    let status = load_balancer
        .map(|it| ServiceStatus { load_balancer: Some(it), ..ServiceStatus::default() });
    Service { metadata, spec, status }
}

/// Drops unrelated annotations, and fields that change with every write.
fn strip_meta(meta: ObjectMeta, ignores_consul: bool) -> ObjectMeta {
    let mut annotations = meta.annotations.unwrap_or_default();
    annotations.retain(|key, _| key.starts_with(LICTOR_PREFIX) || key.starts_with(CONSUL_PREFIX));
    if ignores_consul {
        remove_consul_keys(&mut annotations);
    }
    ObjectMeta {
        annotations: Some(annotations),
        creation_timestamp: meta.creation_timestamp,
        deletion_timestamp: meta.deletion_timestamp,
        labels: meta.labels,
        name: meta.name,
        namespace: meta.namespace,
        owner_references: meta.owner_references,
        uid: meta.uid,
        ..ObjectMeta::default()
    }
}

fn locality_from_node_labels(node: &PartialObjectMeta<Node>) -> Locality {
    let label = |name: &str| node.labels().get(name).cloned().unwrap_or_default();
    Locality { region: label(REGION_LABEL), zone: label(ZONE_LABEL) }
}

#[cfg(test)]
mod tests;
