//! Selects the HTTP filters that Envoy can safely apply next.
//!
//! Envoy serves requests while it applies the filters of one response, in any order.
//!
//! INVARIANT: the other filters prepare all inputs of the intentions that Envoy has. If a provider
//! replaces another, Envoy has both until it has the new intentions.

use std::collections::BTreeMap;

use super::channel::{Batch, Channel};
use crate::{
    inbound::{
        filters::INTENTIONS,
        inputs::Inputs,
        jwt::is_refresh_cluster,
        preparation::{self, AFTER_INTENTIONS, REMOTE_PROVIDERS},
    },
    resource::{Kind, Resources},
};

#[derive(Default)]
pub(super) struct FilterOrder {
    /// The inputs of the intentions that Envoy got last. `None` if it has no intentions.
    applied: Option<Inputs>,
    /// The inputs that the resources prepare, if they are more than the new intentions need.
    extended: Option<Inputs>,
}

/// A filter needs those of the earlier stages.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Cleanup,
    Preparation,
    Decision,
}

impl Stage {
    fn of(filter: &str) -> Self {
        match filter {
            INTENTIONS => Self::Decision,
            AFTER_INTENTIONS => Self::Cleanup,
            _ => Self::Preparation,
        }
    }
}

impl FilterOrder {
    /// Continues with the filters that Envoy has from an earlier stream.
    pub(super) fn resume(&mut self, versions: &BTreeMap<String, String>) {
        self.applied = versions.get(INTENTIONS).map(|it| Inputs::from_version(it));
    }

    pub(super) fn record_sent(&mut self, batch: &Batch) {
        if let Some(inputs) = batch.items.iter().find_map(|it| it.resource.inputs.as_deref()) {
            self.applied = Some(inputs.clone());
        }
    }

    /// Like [`Self::update`], for resources that come straight from the translation.
    pub(super) fn adapt(&mut self, resources: &mut Resources) {
        self.extended = None;
        self.update(resources);
    }

    /// Makes `resources` keep the invariant. Returns whether they have changed.
    pub(super) fn update(&mut self, resources: &mut Resources) -> bool {
        let (Some(applied), Some(wanted)) = (&mut self.applied, resources.inputs().cloned()) else {
            return false;
        };
        // A provider that stays for a moment must not get back keys that an edit has removed.
        applied.update_settings(&wanted);
        let is_swap = !applied.includes(&wanted) && !wanted.includes(applied);
        let extended = is_swap.then(|| applied.union(&wanted));
        if extended == self.extended {
            return false;
        }
        let earlier = std::mem::replace(&mut self.extended, extended);
        let [old, new] = [&earlier, &self.extended].map(|it| it.as_ref().unwrap_or(&wanted));
        preparation::replace(resources, old, new);
        true
    }

    pub(super) fn reduce(&self, resources: &Resources, clusters: &Channel, batch: &mut Batch) {
        self.keep_next_stage(resources, batch);
        let Some(position) = batch.items.iter().position(|it| it.resource.name == REMOTE_PROVIDERS)
        else {
            return;
        };
        if has_outdated_refresh_clusters(resources, clusters) {
            batch.items.remove(position);
        } else if batch.items[position].resource.jwt_filter.is_some() {
            // The rejection of another filter would make Envoy replace this one again.
            batch.items = vec![batch.items.swap_remove(position)];
        }
    }

    /// The intentions follow their new inputs, and precede all other changes.
    fn keep_next_stage(&self, resources: &Resources, batch: &mut Batch) {
        let (Some(applied), Some(wanted)) = (&self.applied, resources.inputs()) else { return };
        let stages = batch.items.iter().map(|item| Stage::of(&item.resource.name));
        let next = if applied.includes(wanted) { stages.max() } else { stages.min() };
        batch.items.retain(|item| Some(Stage::of(&item.resource.name)) == next);
    }
}

fn has_outdated_refresh_clusters(resources: &Resources, channel: &Channel) -> bool {
    let clusters = channel.changes(Kind::Cluster, resources.of(Kind::Cluster));
    let added = clusters.items.iter().map(|it| &it.resource.name);
    // Envoy removes a cluster before it reads the next response.
    let kept =
        clusters.removed.iter().filter(|it| is_refresh_cluster(it) && !channel.is_removing(it));
    added.chain(kept).any(|name| is_refresh_cluster(name))
}
