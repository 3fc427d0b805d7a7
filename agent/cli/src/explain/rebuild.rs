//! The step of `lictor explain` that reports a rebuild. Proxies do not follow the catalog meanwhile.

use lictor_api::{
    client::Client,
    types::rebuild::{REBUILD_PATH, RebuildStatus},
};

use crate::diagnosis::{Finding, Verdict, fetch};

/// A failed request needs no finding, because the intention check also fails during a rebuild.
pub(super) async fn fetch_awaited_cluster(client: &Client) -> Option<String> {
    let status: RebuildStatus = fetch(client, REBUILD_PATH, &[], "").await.ok()?;
    status.clusters.into_iter().find_map(|(name, state)| state.holds_all_proxies().then_some(name))
}

pub(super) fn rebuild_finding(cluster: &str) -> Finding {
    let text = format!(
        "the servers are rebuilding their state from Kubernetes cluster {cluster}; proxies keep \
         their last configuration"
    );
    Finding::new(Verdict::Unknown, "rebuild", text, "if this persists, run lictor doctor")
}
