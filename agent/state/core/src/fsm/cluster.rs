//! The commands that set the cluster ID, the feature level and the security settings.

use std::sync::Arc;

use lictor_api::types::security::SecuritySettings;
use serde::{Deserialize, Serialize};

use super::Response;
use crate::{
    feature_level::{REPLICATION_LEVEL, SERVICE_ROUTES_LEVEL},
    state::{AccessDefaults, Cluster, ReplicationMode, State, Topic, watch::Change},
};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterCommand {
    /// The cluster's UUID. Ignored if the cluster already has an ID.
    pub id: String,
    /// The feature level that all servers support. Ignored if it is below the cluster's current
    /// level.
    pub feature_level: u32,
}

pub(super) fn set_security_profile(
    state: &mut State,
    change: &mut Change<'_>,
    settings: SecuritySettings,
) -> Response {
    if *state.cluster.security != settings {
        state.cluster.security = Arc::new(settings);
        // No topic identifies these settings.
        change.touched.mark_everything_changed();
    }
    Response::Done
}

pub(super) fn set_access_defaults(
    state: &mut State,
    change: &mut Change<'_>,
    defaults: AccessDefaults,
) -> Response {
    let effect = |cluster: &Cluster| {
        let servers = cluster.access_defaults.servers;
        (cluster.acl_mode(), servers.is_some_and(|servers| servers.denies_calls))
    };
    let before = effect(&state.cluster);
    state.cluster.access_defaults = state.cluster.access_defaults.updated(defaults);
    change.touch(Topic::Replication);
    // Every permission and proxy configuration depends on the defaults.
    if effect(&state.cluster) != before {
        change.touched.mark_everything_changed();
    }
    Response::Done
}

pub(super) fn apply(
    state: &mut State,
    change: &mut Change<'_>,
    command: &ClusterCommand,
) -> Response {
    let index = state.raft_index();
    if state.is_new() && command.feature_level >= REPLICATION_LEVEL {
        Arc::make_mut(&mut state.replication).mode = ReplicationMode::New;
    }
    change.touch(Topic::Replication);
    let cluster = &mut state.cluster;
    if cluster.id.is_empty() {
        cluster.id = command.id.as_str().into();
        cluster.identified_at = index;
    }
    // Proxy configurations depend on this level, but no topic identifies it.
    if cluster.feature_level < SERVICE_ROUTES_LEVEL && command.feature_level >= SERVICE_ROUTES_LEVEL
    {
        change.touched.mark_everything_changed();
    }
    cluster.feature_level = cluster.feature_level.max(command.feature_level);
    state.refresh_virtual_addresses(change);
    change.link_inputs.affects_all = true;
    Response::Done
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::watch::ChangedTopics;

    #[test]
    fn keeps_first_cluster_id_and_never_lowers_feature_level() {
        let (mut state, mut touched) = (State::default(), ChangedTopics::default());
        for (id, feature_level) in [("first", 2), ("second", 1), ("third", 3)] {
            let change = &mut Change::new(0, &mut touched);
            apply(&mut state, change, &ClusterCommand { id: id.to_owned(), feature_level });
        }
        assert_eq!((&*state.cluster.id, state.cluster.feature_level), ("first", 3));
    }
}
