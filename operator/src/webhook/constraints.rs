//! Caches the rules of all LimitRanges and ResourceQuotas.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{LimitRange, ResourceQuota};
use kube::{Api, Client, runtime::watcher};
use lictor_injection::limits::Constraint;
use lictor_runtime::Tasks;
use parking_lot::Mutex;

use crate::watch::{cache::ObjectCache, follow};

type Cache = Arc<Mutex<ObjectCache<Vec<Constraint>>>>;

/// The rules of each namespace. Nothing waits for the caches, because a pod that misses a rule is
/// rejected by Kubernetes, and its controller tries again.
#[derive(Default)]
pub(super) struct Constraints {
    ranges: Cache,
    quotas: Cache,
}

impl Constraints {
    pub(super) fn watch(&self, tasks: &Tasks, client: &Client) {
        let (ranges, quotas) = (Arc::clone(&self.ranges), Arc::clone(&self.quotas));
        follow(
            tasks,
            Api::<LimitRange>::all(client.clone()),
            watcher::Config::default(),
            move |event| {
                ranges.lock().apply(event, |range| Constraint::of_limit_range(&range));
            },
        );
        follow(
            tasks,
            Api::<ResourceQuota>::all(client.clone()),
            watcher::Config::default(),
            move |event| {
                quotas.lock().apply(event, |quota| Constraint::of_quota(&quota));
            },
        );
    }

    pub(super) fn of_namespace(&self, namespace: &str) -> Vec<Constraint> {
        let mut all = Vec::new();
        for cache in [&self.ranges, &self.quotas] {
            all.extend(
                cache.lock().objects_in_namespace(namespace).flat_map(|(_, rules)| rules).cloned(),
            );
        }
        all
    }
}
