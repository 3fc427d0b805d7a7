//! Runs the controllers that cache server state, and restarts them when that state is lost,
//! restored or rolled back.
//!
//! INVARIANT: before a controller reads a replaced state, the servers withhold updates from
//! proxies and have the claims of the checkpoint.
//!
//! INVARIANT: the checkpoint describes only complete states.

mod checkpoint;
mod security_records;

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use k8s_openapi::jiff::Timestamp;
use lictor_api::{
    error::chain,
    types::rebuild::{LastCompleteState, RebuildState, RebuildStatus, StatePosition},
};
use lictor_runtime::Tasks;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use self::checkpoint::Checkpoint;
use super::{catalog_sync, config_entries, peerings, pods, server_pods};
use crate::{
    catalog::plan,
    context::Context,
    servers::{Servers as _, ServersError, http::HttpServers},
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until `tasks` shut down and the controllers have stopped.
pub async fn run(tasks: Tasks, new_context: impl Fn() -> Context<HttpServers>) {
    let Context { client, config, servers, .. } = new_context();
    let stop = tasks.shutdown();
    let Some(saved) = stop.run_until_cancelled(checkpoint::load(&client, &config)).await else {
        return;
    };
    let checkpoint = watch::Sender::new(saved);
    let save = checkpoint::keep_saved(client, config, checkpoint.subscribe());
    tasks.spawn_until_shutdown("controllers.checkpoint", save);
    let records = security_records::LastRead::default();
    while !stop.is_cancelled() {
        let (group, context) = (tasks.group(), Arc::new(new_context()));
        context.fence.close("the servers have not responded yet".to_owned());
        context.kept_names.send_replace(checkpoint.borrow().pod_names.clone());
        // Statuses, evictions and the workloads of Gateways do not wait for the servers.
        pods::start(&group, &context);
        config_entries::start(&group, &context);
        catalog_sync::start(&group, &context);
        peerings::start(&group, &context);
        let monitor = Monitor {
            servers: &servers,
            context: &context,
            checkpoint: &checkpoint,
            records: &records,
        };
        stop.run_until_cancelled(Box::pin(monitor.run())).await;
        group.end().await;
    }
}

struct Monitor<'a> {
    /// Has no fence.
    servers: &'a HttpServers,
    context: &'a Context<HttpServers>,
    checkpoint: &'a watch::Sender<Checkpoint>,
    records: &'a security_records::LastRead,
}

impl Monitor<'_> {
    /// Returns when the controllers' caches are invalid.
    async fn run(&self) {
        let position = loop {
            match self.prepare().await {
                Ok(position) => break position,
                // The controllers log the reason.
                Err(error) => self.context.fence.close(chain(&error)),
            }
            sleep(POLL_INTERVAL).await;
        };
        self.context.fence.open(position.clone());
        let finish = async {
            let started = Instant::now();
            if !self.context.rebuild.is_done() {
                let saved = self.checkpoint.borrow().state.clone();
                let loss = security_records::restore(self.context, &saved, self.records).await;
                tracing::info!(duration = ?started.elapsed(), "the servers' state is complete");
                // A damaged checkpoint may have caused the rebuild.
                self.checkpoint
                    .send_modify(|it| it.state.records_loss = loss.or(saved.records_loss));
            }
            let report = |error: Option<String>| {
                self.checkpoint.send_if_modified(|it| {
                    mem::replace(&mut it.state.records_error, error) != it.state.records_error
                });
            };
            security_records::keep_saved(self.context, self.records, report).await;
        };
        tokio::select! {
            () = self.follow(position) => {}
            () = Box::pin(finish) => {}
        }
    }

    async fn read_status(&self) -> Result<RebuildStatus, ServersError> {
        let status = self.servers.rebuild_status().await?;
        self.context
            .feature_level
            .send_if_modified(|it| mem::replace(it, status.feature_level) != *it);
        if let Some(StatePosition { policy_index, .. }) = status.position {
            let known = &self.context.policy_index;
            known.send_if_modified(|index| mem::replace(index, policy_index) != policy_index);
        }
        Ok(status)
    }

    /// Starts a rebuild if necessary. Returns the servers' position.
    async fn prepare(&self) -> Result<Option<StatePosition>, ServersError> {
        let Context { config, rebuild, .. } = self.context;
        let status = self.read_status().await?;
        let Some(position) = status.position else { return Ok(None) };
        let saved = self.checkpoint.borrow().clone();
        let names = [Some(&config.cluster), config.former_cluster.as_ref()];
        let state = names.into_iter().flatten().find_map(|name| status.clusters.get(name));
        let is_replaced = match &saved.state.position {
            Some(earlier) => !position.continues(earlier),
            // A new release can reach old data before the starting servers have marked it.
            None => {
                state == Some(&RebuildState::Synced)
                    && self.servers.expects_checkpoint(&config.cluster).await?
            }
        };
        if !is_replaced && state == Some(&RebuildState::Synced) && rebuild.is_done() {
            return Ok(Some(position));
        }
        // The writes of an interrupted rebuild can hide a rollback.
        let has_lost_state = is_replaced
            || saved.state.position.is_some() && state.is_some()
            || state.is_some_and(|it| it.holds_all_proxies() || *it == RebuildState::Unconfirmed);
        let has_lost_data =
            saved.state.position.as_ref().is_some_and(|earlier| position.has_lost_data_of(earlier));
        rebuild.start(has_lost_state);
        let progress = rebuild.describe().unwrap_or_default();
        let marker = plan::rebuild_marker(&config.cluster, progress, has_lost_state);
        let marked = self.servers.transact(&marker).await?;
        marked.map_err(|errors| ServersError::Changed(pods::reasons(&errors)))?;
        if has_lost_state {
            tracing::warn!(
                "the servers' state was lost or restored; rebuilding it from Kubernetes"
            );
            for owners in saved.owner_batches() {
                self.servers.restore_claims(&owners).await?;
            }
        }
        if has_lost_data {
            let now = Some(Timestamp::now().as_second());
            self.checkpoint.send_modify(|checkpoint| checkpoint.state.data_lost_at = now);
            server_pods::report_lost_data(self.context).await;
        }
        Ok(Some(position))
    }

    /// Moves the fence and the checkpoint forward, until the state does not continue `last`.
    async fn follow(&self, mut last: Option<StatePosition>) {
        last = last.or_else(|| self.checkpoint.borrow().state.position.clone());
        loop {
            sleep(POLL_INTERVAL).await;
            let Ok(status) = self.read_status().await else { continue };
            let positions = status.position.as_ref().zip(last.as_ref());
            // A starting server can ask for a rebuild, because its checkpoint can differ from this one.
            let own = status.clusters.get(&self.context.config.cluster);
            let is_awaited =
                matches!(own, Some(RebuildState::AwaitingOperator | RebuildState::Unconfirmed));
            if positions.is_some_and(|(now, last)| is_awaited || !now.continues(last)) {
                return;
            }
            self.context.fence.open(status.position.clone());
            let Some(position) = status.position else { continue };
            last = Some(position.clone());
            if self.context.rebuild.is_done()
                && let Err(error) = self.update_checkpoint(position, status.clusters).await
            {
                tracing::debug!(error = chain(&error), "failed to read the claims");
            }
        }
    }

    async fn update_checkpoint(
        &self,
        position: StatePosition,
        mut clusters: BTreeMap<String, RebuildState>,
    ) -> Result<(), ServersError> {
        let (fenced, mut claims) = (&self.context.servers, None);
        if !self.checkpoint.borrow().has_policy_of(&position) {
            claims = Some(fenced.claims(0).await?.1);
            // The fence is checked before the read, so a restore could have come in between.
            fenced.rebuild_status().await?;
        }
        let pod_names = self.context.kept_names.borrow();
        clusters.retain(|_, state| *state != RebuildState::Unconfirmed);
        let state = LastCompleteState {
            position: Some(position),
            clusters: clusters.into_keys().collect(),
            ..self.checkpoint.borrow().state.clone()
        };
        self.checkpoint.send_if_modified(|it| it.update(state, claims, &pod_names));
        Ok(())
    }
}
