//! Passes summaries of the reconciled pods to the exposure controller.

use lictor_injection::exposure::{PodExposure, PodExposures};
use tokio::sync::watch;

use super::Registrar;
use crate::{controllers::pods::view::View, watch::cache::Key};

impl<S> Registrar<'_, S> {
    /// Recomputes the [`PodExposure`] of each of `pods`, and notifies the exposure controller if
    /// any changed.
    pub(in crate::controllers::pods) fn publish_exposure<'k>(
        &self,
        view: &View,
        pods: impl Iterator<Item = &'k Key>,
        shared: &watch::Sender<PodExposures>,
    ) {
        shared.send_if_modified(|shared| {
            let mut is_changed = false;
            for key in pods {
                is_changed |= shared.set(key, self.summarize_pod_exposure(view, key));
            }
            is_changed
        });
    }

    /// Returns the summary of a pod that the exposure controller checks. Returns `None` if the pod
    /// is deleted or has no proxy in the catalog.
    fn summarize_pod_exposure(&self, view: &View, key: &Key) -> Option<PodExposure> {
        let proxies = self.pods.get(key)?.rows().iter().filter_map(|row| row.proxy.as_deref());
        let identities: Vec<&str> =
            proxies.clone().map(|proxy| proxy.endpoint.service.as_str()).collect();
        let pod = view.get(key).filter(|_| !identities.is_empty())?;
        let selecting = view.selecting_services(key).into_iter().map(|service| &**service);
        let mut exposure = PodExposure::of(&pod, &identities, &Vec::from_iter(selecting));
        for proxy in proxies {
            exposure.add_selecting_services(&proxy.endpoint.service, &proxy.selected_by);
        }
        Some(exposure)
    }
}
