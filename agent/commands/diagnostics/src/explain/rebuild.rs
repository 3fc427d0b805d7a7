//! The step of `lictor explain` that reports a rebuild. Proxies do not follow the catalog meanwhile.

use lictor_api::{
    client::Client,
    types::rebuild::{REBUILD_PATH, RebuildRisk, RebuildStatus},
};

use crate::diagnosis::{Finding, Verdict, fetch};

/// Returns the reason why proxies wait. A failed request needs no finding, because the intention
/// check also fails then.
pub(super) async fn fetch_rebuild_wait(client: &Client) -> Option<String> {
    let status: RebuildStatus = fetch(client, REBUILD_PATH, &[], "").await.ok()?;
    if let Some((cluster, _)) = status.clusters.iter().find(|(_, state)| state.holds_all_proxies())
    {
        return Some(format!(
            "the servers are rebuilding their state from Kubernetes cluster {cluster}"
        ));
    }
    if let Some(datacenter) = status.awaited_secondaries.first() {
        return Some(format!(
            "the servers may have lost custom resources of datacenter {datacenter}"
        ));
    }
    let mut risks = status.risks.iter();
    risks
        .any(|it| {
            matches!(it, RebuildRisk::AwaitedCheckpoint { .. } | RebuildRisk::AwaitedFirstSync)
        })
        .then(|| "Kubernetes has not confirmed the data of the servers".to_owned())
}

pub(super) fn rebuild_finding(reason: &str) -> Finding {
    let text = format!("{reason}; proxies keep their last configuration");
    Finding::new(Verdict::Unknown, "rebuild", text, "if this persists, run lictor doctor")
}
