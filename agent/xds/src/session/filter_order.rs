//! Selects the HTTP filters that Envoy can safely apply next.

use super::{Session, channel::Batch};
use crate::{
    inbound::{
        filters::{self, REMOTE_PROVIDERS},
        jwt::is_refresh_cluster,
    },
    resource::{Kind, Resources},
};

impl Session {
    pub(super) fn order_filters(&self, resources: &Resources, batch: &mut Batch) {
        self.keep_next_stage(resources, batch);
        let Some(position) = batch.items.iter().position(|it| it.resource.name == REMOTE_PROVIDERS)
        else {
            return;
        };
        if self.has_outdated_refresh_clusters(resources) {
            batch.items.remove(position);
        } else if !batch.items[position].resource.fallbacks.is_empty() {
            // The rejection of another filter would make Envoy replace this one again.
            batch.items = vec![batch.items.swap_remove(position)];
        }
    }

    /// Envoy serves requests while it applies the filters of one response, in any order. So the
    /// intentions follow their new inputs, and precede the removal of old ones.
    fn keep_next_stage(&self, resources: &Resources, batch: &mut Batch) {
        let (Some(old), Some(new)) = (&self.inputs, resources.inputs()) else { return };
        let stages = batch.items.iter().map(|item| filters::stage(&item.resource));
        let next = match (old.is_subset(new), new.is_subset(old)) {
            (true, false) => stages.min(),
            (false, true) => stages.max(),
            _ => return,
        };
        batch.items.retain(|item| Some(filters::stage(&item.resource)) == next);
    }

    fn has_outdated_refresh_clusters(&self, resources: &Resources) -> bool {
        let channel = self.channel(Kind::Cluster);
        let clusters = channel.changes(Kind::Cluster, resources.of(Kind::Cluster));
        let added = clusters.items.iter().map(|it| &it.resource.name);
        // Envoy removes a cluster before it reads the next response.
        let kept =
            clusters.removed.iter().filter(|it| is_refresh_cluster(it) && !channel.is_removing(it));
        added.chain(kept).any(|name| is_refresh_cluster(name))
    }
}
