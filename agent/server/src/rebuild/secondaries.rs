//! Detects that a primary has lost the custom resources of a secondary datacenter.
//!
//! The primary may have no operator and no checkpoint, so the secondary's copy is the evidence. Data
//! is lost only while a server is down, so each server asks until a secondary has confirmed it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::future::join_all;
use lictor_api::{
    query::Consistency,
    server::v1,
    types::{rebuild::RebuildRisk, security_records::EntriesVersion},
};
use lictor_cluster::{forward::Forwarder, primary::ProbedServer};
use lictor_core::{
    feature_level::REBUILD_LEVEL,
    fsm::{Command, ReplicationCommand},
    state::{State, WatchSet},
};
use lictor_mesh::{rebuild, security_records::digest};
use lictor_runtime::pool;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::{RETRY_INTERVAL, RebuildMonitor};
use crate::{Server, ServerError};

/// A primary must start without its secondaries.
const STARTUP_WAIT: Duration = Duration::from_secs(4);
/// Sidecars follow older data after a minute. A later wait would only keep a new deny from them.
const LAST_HOLD: Duration = Duration::from_secs(45);
/// Allows for two servers that do not respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

enum Comparison {
    /// The secondary's copy is part of this state's history.
    Confirmed,
    /// The histories differ, but the resources are equal or the proxies wait.
    Protected,
    /// The resources differ, and the proxies do not wait.
    Lost,
}

/// Returns a secondary's response to its primary.
pub fn describe_own(state: &State, datacenter: &str) -> Option<v1::CustomResources> {
    let copy = &state.replication;
    state.heartbeats().next().and(copy.followed_datacenter())?;
    Some(v1::CustomResources {
        cluster_id: copy.primary.as_ref()?.cluster_id.clone(),
        index: copy.entries.index,
        epoch: copy.entries.epoch,
        digest: digest(state, datacenter),
        is_rebuilding: rebuild::awaited_source(state, &mut WatchSet::default()).is_some(),
    })
}

impl RebuildMonitor {
    /// Never returns.
    pub async fn watch_secondaries(
        &self,
        server: &Server,
        forwarder: &Arc<Forwarder>,
        is_primary: bool,
    ) {
        let [startup_end, last_hold] = [STARTUP_WAIT, LAST_HOLD].map(|it| Instant::now() + it);
        let (mut servers, mut confirmed) = (forwarder.servers().changes(), BTreeSet::new());
        loop {
            let cluster = server.store().snapshot().cluster.clone();
            let mut names = BTreeSet::from_iter(forwarder.servers().datacenters());
            names.extend(cluster.known_datacenters.iter().cloned());
            names
                .retain(|it| is_primary && it != forwarder.datacenter() && !confirmed.contains(it));
            names.extend(cluster.awaited_secondaries.iter().cloned());
            let has_served = *self.has_asked_secondaries.borrow();
            let is_starting = !has_served && Instant::now() < startup_end;
            let deadline =
                if is_starting { startup_end } else { Instant::now() + RESPONSE_TIMEOUT };
            let results = join_all(names.iter().map(|name| async move {
                let description = timeout_at(deadline, ask(forwarder, name)).await.ok()??;
                let follows =
                    is_primary && description.followed_datacenter == forwarder.datacenter();
                let copy = description.custom_resources.filter(|_| follows);
                Some(compare(server, name, copy, !has_served || Instant::now() < last_hold).await)
            }))
            .await;
            let (mut is_settled, mut lost) = (true, None);
            for (name, result) in names.into_iter().zip(results) {
                match result {
                    None => is_settled &= Instant::now() >= startup_end,
                    Some(Ok(Comparison::Confirmed)) => drop(confirmed.insert(name)),
                    Some(Ok(Comparison::Protected)) => {}
                    Some(Ok(Comparison::Lost)) => lost = Some(name),
                    Some(Err(error)) => {
                        tracing::debug!(%error, datacenter = name, "failed to compare the custom resources");
                        is_settled = false;
                    }
                }
            }
            self.secondary_risk
                .store(lost.map(|datacenter| Arc::new(RebuildRisk::LostResources { datacenter })));
            if is_settled {
                self.has_asked_secondaries.send_replace(true);
            }
            if is_settled || !is_starting {
                drop(timeout(RETRY_INTERVAL, servers.changed()).await);
            }
            sleep(MIN_POLL_INTERVAL).await;
        }
    }
}

async fn ask(forwarder: &Arc<Forwarder>, datacenter: &str) -> Option<v1::Description> {
    for server in forwarder.servers().to_try(datacenter) {
        if let Ok(probed) = ProbedServer::probe(forwarder, &server, [0, 0]).await {
            return match probed.description {
                Some(_) => probed.describe_custom_resources().await.ok(),
                // COMPAT: an older version copies no entries.
                None => Some(v1::Description::default()),
            };
        }
    }
    None
}

/// Begins or ends the wait for a secondary.
async fn compare(
    server: &Server,
    name: &str,
    copy: Option<v1::CustomResources>,
    is_in_time: bool,
) -> Result<Comparison, ServerError> {
    let version = copy.clone().map(|it| EntriesVersion {
        cluster_id: it.cluster_id,
        index: it.index,
        epoch: it.epoch,
    });
    let is_lost = |state: &State| version.as_ref().is_some_and(|it| !state.has_entries_version(it));
    if is_lost(&server.store().snapshot()) {
        // This server may only lag behind the leader.
        server.barrier(Consistency::Consistent).await?;
    }
    let (state, copy) = (server.store().snapshot(), copy.unwrap_or_default());
    let was_awaited = state.cluster.awaited_secondaries.contains(name);
    let differs = is_lost(&state) && pool::run(|| digest(&state, name)).await != copy.digest;
    // A new cluster joins the others at any time before its restore.
    let may_hold = state.cluster.feature_level >= REBUILD_LEVEL
        && (is_in_time || *state.cluster.id != *copy.cluster_id);
    // A secondary that accepts the primary loses the entries too, until its operators write them.
    let is_awaited = if was_awaited { differs || copy.is_rebuilding } else { differs && may_hold };
    if is_awaited != was_awaited {
        let command = ReplicationCommand::AwaitSecondary { name: name.to_owned(), is_awaited };
        server.propose(Command::Replication(Box::new(command))).await?;
        server.barrier(Consistency::Consistent).await?;
        match is_awaited {
            true => tracing::warn!(
                datacenter = name,
                "the state lacks custom resources of a secondary; proxies wait for them, see lictor doctor"
            ),
            false => tracing::info!(datacenter = name, "proxies no longer wait for the secondary"),
        }
    }
    Ok(match is_lost(&state) {
        false => Comparison::Confirmed,
        true if differs && !is_awaited => Comparison::Lost,
        true => Comparison::Protected,
    })
}
