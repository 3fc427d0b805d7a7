//! Tracks the pods that ignore the routes which are attached to Services.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use kube::{ResourceExt as _, runtime::watcher::Event};
use lictor_api::{
    contract::{ANNOTATION_PORTS, ANNOTATION_UPSTREAMS},
    upstream,
};
use lictor_injection::intentions::resolve_upstream;
use lictor_operator_base::{annotations, claims::Owners, contract::STATE_VOLUME, pod};

use crate::watch::cache::ObjectCache;

#[derive(Default)]
pub(crate) struct BypassingPods(ObjectCache<Option<Box<BypassingPod>>>);

#[derive(PartialEq)]
struct BypassingPod {
    workload: String,
    /// The upstreams for services, as written.
    upstreams: Vec<String>,
    has_old_sidecar: bool,
}

/// Workloads, each as its namespace and name.
pub(crate) type Workloads = BTreeSet<(String, String)>;

#[derive(Default)]
pub(crate) struct BypassingWorkloads {
    /// By the lowercase name of the upstream's service.
    pub(crate) by_upstream: BTreeMap<String, Workloads>,
    pub(crate) with_old_sidecar: Workloads,
}

impl BypassingPods {
    pub(super) fn apply(&mut self, event: Event<Pod>) {
        self.0.apply(event, |pod| BypassingPod::of(&pod).map(Box::new));
    }

    /// Returns `None` until the pods are listed.
    pub(crate) fn workloads(&self, owners: &Owners) -> Option<BypassingWorkloads> {
        let mut all = BypassingWorkloads::default();
        for ((namespace, _), pod) in &self.0.known {
            let Some(pod) = pod else { continue };
            let workload = || (namespace.clone(), pod.workload.clone());
            for name in
                pod.upstreams.iter().filter_map(|it| resolve_upstream(owners, it, namespace))
            {
                all.by_upstream.entry(name).or_default().insert(workload());
            }
            all.with_old_sidecar.extend(pod.has_old_sidecar.then(workload));
        }
        self.0.is_synced.then_some(all)
    }
}

impl BypassingPod {
    fn of(pod: &Pod) -> Option<Self> {
        let annotation = |name| annotations::get(pod.annotations(), name).unwrap_or_default();
        let declared =
            upstream::parse_in_pod(annotation(ANNOTATION_UPSTREAMS), annotation(ANNOTATION_PORTS));
        let services = declared.into_iter().flatten().filter(|it| it.query().is_none());
        let upstreams = Vec::from_iter(services.map(|it| it.service));
        // COMPAT: this volume and attached routes are new in the same release.
        let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        let has_old_sidecar =
            pod::is_transparent(pod) && !volumes.any(|it| it.name == STATE_VOLUME);
        let is_running = pod::is_injected(pod) && !pod::is_finished(pod);
        (is_running && (has_old_sidecar || !upstreams.is_empty())).then(|| {
            let workload =
                pod::workloads(pod).first().map_or_else(|| pod.name_any(), |it| (*it).to_owned());
            Self { workload, upstreams, has_old_sidecar }
        })
    }
}
