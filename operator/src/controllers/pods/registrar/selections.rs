//! Tracks when each Service began or ceased to select a pod. Performs no I/O.
//!
//! INVARIANT: a pod has a Service's rules before it gets the Service's calls, and keeps them until
//! the calls have moved. docs/development/internals/selection.md describes the phases.

use std::{sync::Arc, time::Duration};

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt as _;
use lictor_operator_base::claims::HEADLESS_CLUSTER_IP;
use tokio::time::Instant;

/// Time for a sidecar to get new rules, or a new certificate.
pub(in crate::controllers::pods) const SETTLE_TIME: Duration = Duration::from_millis(300);
/// Time for all callers to get a changed route. It exceeds the longest delay of a route.
pub(in crate::controllers::pods) const LINGER_TIME: Duration = Duration::from_secs(5);
/// Replaces [`LINGER_TIME`] for a headless Service. Its callers find the pods through cluster DNS,
/// which caches their addresses for up to 30 seconds.
pub(in crate::controllers::pods) const HEADLESS_LINGER_TIME: Duration = Duration::from_secs(35);
/// Maximum number of former Services that a pod remembers.
const MAX_FORMER: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    Joining,
    Serving,
    Leaving,
    Lingering,
    Former,
}

#[derive(Debug, Clone)]
struct Selection {
    /// The last version of the Service that selected the pod.
    service: Arc<Service>,
    phase: Phase,
    /// `None` for a phase without an end, and until the servers have the phase's records.
    ends: Option<Instant>,
}

/// The Services that select a pod or once did.
#[derive(Debug, Clone, Default)]
pub(super) struct Selections {
    /// The pod's UID. Empty until the pod is registered.
    uid: String,
    all: Vec<Selection>,
}

impl Selections {
    /// Returns the phases at `now`, given the Services that select the pod.
    pub(super) fn advance(&self, uid: &str, selecting: &[&Arc<Service>], now: Instant) -> Self {
        let known = if self.uid == uid { &self.all[..] } else { &[] };
        let is_same = |one: &Service, other: &Service| one.metadata.name == other.metadata.name;
        let next = |before: Option<&Selection>, service: &Arc<Service>, is_selected: bool| {
            let is_due = before.is_some_and(|before| before.ends.is_some_and(|end| end <= now));
            let phase = match (before.map(|before| before.phase), is_selected) {
                // A new pod's sidecar has all rules before the application starts.
                (None, _) if self.uid != uid => Phase::Serving,
                (Some(Phase::Joining), true) if !is_due => Phase::Joining,
                (None | Some(Phase::Former), true) => Phase::Joining,
                (Some(_), true) => Phase::Serving,
                (Some(Phase::Serving), false) => Phase::Leaving,
                (Some(Phase::Leaving), false) if !is_due => Phase::Leaving,
                (Some(Phase::Joining | Phase::Leaving), false) => Phase::Lingering,
                (Some(Phase::Lingering), false) if !is_due => Phase::Lingering,
                (_, false) => Phase::Former,
            };
            let ends = before.filter(|before| before.phase == phase).and_then(|before| before.ends);
            Selection { service: Arc::clone(service), phase, ends }
        };
        let current = selecting.iter().map(|service| {
            next(known.iter().find(|before| is_same(&before.service, service)), service, true)
        });
        let ended = known
            .iter()
            .filter(|before| !selecting.iter().any(|other| is_same(&before.service, other)));
        let ended = ended.take(MAX_FORMER).map(|before| next(Some(before), &before.service, false));
        Self { uid: uid.to_owned(), all: current.chain(ended).collect() }
    }

    /// Starts the time of the new phases, and returns when the first phase ends.
    pub(super) fn start_timers(&mut self, now: Instant) -> Option<Instant> {
        for selection in &mut self.all {
            let address =
                selection.service.spec.as_ref().and_then(|spec| spec.cluster_ip.as_deref());
            let duration = match selection.phase {
                Phase::Joining | Phase::Leaving => SETTLE_TIME,
                Phase::Lingering if address == Some(HEADLESS_CLUSTER_IP) => HEADLESS_LINGER_TIME,
                Phase::Lingering => LINGER_TIME,
                Phase::Serving | Phase::Former => continue,
            };
            selection.ends.get_or_insert(now + duration);
        }
        self.all.iter().filter_map(|selection| selection.ends).min()
    }

    pub(super) fn in_phase(&self, phase: Phase) -> impl Iterator<Item = &Service> {
        let matching = self.all.iter().filter(move |selection| selection.phase == phase);
        matching.map(|selection| &*selection.service)
    }

    /// Returns copies of the Services in `phase` that select `pod`, whose labels may have changed.
    pub(super) fn copies_selecting(&self, phase: Phase, pod: &Pod) -> Vec<Service> {
        let copy = |service: &Service| {
            let mut copy = service.clone();
            copy.spec.get_or_insert_default().selector = Some(pod.labels().clone());
            copy
        };
        self.in_phase(phase).map(copy).collect()
    }

    /// Returns the names of the Services whose calls the pod is ready for, unless they are unknown.
    pub(super) fn served_names(&self) -> Option<Vec<String>> {
        let served = self.in_phase(Phase::Serving).chain(self.in_phase(Phase::Leaving));
        (!self.uid.is_empty()).then(|| served.map(Service::name_any).collect())
    }
}
