//! The leader task that asks the other datacenters for their primary, to detect conflicts.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use lictor_api::types::replication::OtherDatacenter;
use lictor_cluster::{forward::Forwarder, primary::ProbedServer};
use tokio::time::{sleep, timeout};

use super::{Progress, report::conflict};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between two polls while servers join and leave.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Records the primary of each other datacenter in `progress`. `primary` is this server's setting.
/// Never returns.
pub async fn watch_other_datacenters(
    forwarder: Arc<Forwarder>,
    primary: String,
    progress: Arc<Progress>,
) {
    let mut servers = forwarder.servers().changes();
    progress.other_datacenters().clear();
    loop {
        let names = forwarder.servers().datacenters();
        let names = names.into_iter().filter(|name| name != forwarder.datacenter());
        let others = join_all(names.map(|name| describe(&forwarder, name))).await;
        let before = std::mem::replace(&mut *progress.other_datacenters(), others.clone());
        for other in others.iter().filter(|other| !before.contains(other)) {
            if let Some(problem) = conflict(forwarder.datacenter(), &primary, other) {
                tracing::warn!(target: "agent.server.replication", fix = problem.fix, "{}", problem.message);
            }
        }
        sleep(MIN_POLL_INTERVAL).await;
        drop(timeout(POLL_INTERVAL, servers.changed()).await);
    }
}

async fn describe(forwarder: &Arc<Forwarder>, name: String) -> OtherDatacenter {
    let mut description = None;
    for server in forwarder.servers().to_try(&name) {
        if let Ok(probed) = ProbedServer::probe(forwarder, &name, server.address).await {
            description = probed.description;
            break;
        }
    }
    let primary_datacenter = description.map(|it| it.primary_datacenter).unwrap_or_default();
    OtherDatacenter { name, primary_datacenter }
}
