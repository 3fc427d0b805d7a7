//! Syncs custom resources to config entries, and Registration objects to the catalog.
//!
//! One controller handles all [`KINDS`]. The leader caches every object, and each pass writes the
//! difference between the objects and the servers' entries. No finalizers are needed: if an object
//! is deleted while the operator is down, its entry is removed at the next start.
//!
//! INVARIANT: entries of a kind are not touched until all objects of that kind are listed and the
//! owners of service names are known. Ownership decides which objects may write ([`conflict`]).

pub mod conflict;
pub mod entry;
pub mod objects;
pub mod owner;
pub mod plan;
pub mod status;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering},
};

use futures_util::{StreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams},
};
use lictor_api::types::config_entry::SERVICE_INTENTIONS;
use lictor_runtime::Tasks;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use self::{
    conflict::Conflict,
    entry::owner,
    objects::{Object, Objects, changes},
    owner::Owner,
    plan::{Plan, plan},
    status::{SyncFailure, conditions, has_same_content, is_same},
};
use super::{
    DEBOUNCE_INTERVAL, RESYNC_INTERVAL, backoff, count_failure,
    exposure::{self, rules::MeshSecurityRules},
};
use crate::{
    config::Config,
    context::Context,
    contract::FORMER_FINALIZER,
    crds::{KINDS, schema::Condition},
    injection::intentions::IntentionTable,
    servers::{Entry, Servers, ServersError},
};

/// Maximum number of concurrent status updates.
const MAX_CONCURRENT_PATCHES: usize = 8;
/// Seconds after a custom resource's creation during which its status does not report that its
/// service name has no owning namespace. The new resource may cause the pod controller to assign an
/// owner.
const OWNER_GRACE_SECONDS: i64 = 3;

/// Starts the config entries controller and the exposure controller. The exposure controller gets
/// its mesh settings from the config entries controller.
pub fn start<S: Servers>(tasks: &Tasks, context: &Arc<Context<S>>) {
    let controller = Controller::new(Arc::clone(context));
    let warn =
        exposure::publish_exposure_warnings(Arc::clone(context), controller.rules.subscribe());
    tasks.spawn_until_shutdown("controllers.exposure", warn);
    tasks.spawn_until_shutdown("controllers.config_entries", run(controller));
}

async fn run<S: Servers>(mut controller: Controller<S>) {
    let mut owners = controller.context.owners.subscribe();
    let mut changes = changes(&controller.context.client);
    let mut backoff = backoff();
    let mut due = Instant::now() + RESYNC_INTERVAL;
    loop {
        let is_changed = tokio::select! {
            () = sleep_until(due) => {
                let is_in_sync = controller.reconcile().await;
                let pause = if is_in_sync {
                    backoff.reset_delay();
                    RESYNC_INTERVAL
                } else {
                    backoff.next_pause()
                };
                due = Instant::now() + pause;
                false
            }
            Some((kind, event)) = changes.next() => {
                controller.objects.entry(kind.name).or_default().apply(kind, event)
            }
            Ok(()) = owners.changed() => true,
        };
        if is_changed {
            due = due.min(Instant::now() + DEBOUNCE_INTERVAL);
        }
    }
}

/// A custom resource and the result of syncing it. `Ok(true)` means that its config entry was just
/// written, and `Ok(false)` that the entry was already up to date.
type SyncOutcome = (Arc<Object>, Result<bool, SyncFailure>);
/// A pending change to a config entry. With a custom resource, the entry is written. With `None`,
/// the entry is deleted.
type EntryWrite = (Option<Arc<Object>>, Entry);

/// State of the controller that syncs custom resources to config entries.
struct Controller<S> {
    context: Arc<Context<S>>,
    /// Cached objects by kind name.
    objects: BTreeMap<&'static str, Objects>,
    /// The conditions last written to each object, by UID. The watch may lag behind these writes.
    reported: BTreeMap<String, Vec<Condition>>,
    /// The intentions shared with the webhook. Dropped when this replica stops leading.
    allowed: Arc<IntentionTable>,
    /// Sends the intentions and mTLS modes to the exposure controller. The value is `None` until
    /// the config entries have been read from the servers.
    rules: watch::Sender<Option<MeshSecurityRules>>,
}

impl<S: Servers> Controller<S> {
    fn new(context: Arc<Context<S>>) -> Self {
        let (objects, reported) = (BTreeMap::new(), BTreeMap::new());
        Self {
            context,
            objects,
            reported,
            allowed: Arc::default(),
            rules: watch::Sender::new(None),
        }
    }

    /// Returns the objects of all kinds that have been fully listed.
    fn listed_objects(&self) -> impl Iterator<Item = &Arc<Object>> {
        let known = self.objects.values().filter_map(|objects| objects.known.as_ref());
        known.flat_map(BTreeMap::values)
    }

    /// Tells the pod controller which service names the custom resources configure.
    fn publish_configured_service_names(&self) {
        let objects = self.listed_objects().filter(|object| !object.is_terminating());
        let names: BTreeSet<(String, String)> = objects
            .filter_map(|object| {
                Some((object.namespace().to_owned(), object.configured_service_name()?))
            })
            .collect();
        self.context.configured_names.send_if_modified(|known| {
            let differs = *known != names;
            *known = names;
            differs
        });
    }

    /// Adds the ServiceIntentions objects to `rules`, and passes them to the exposure controller.
    fn publish_security_rules(&self, mut rules: MeshSecurityRules) {
        let objects = self.listed_objects().filter(|object| !object.is_terminating());
        let intentions = objects.filter(|object| object.kind.entry == SERVICE_INTENTIONS);
        rules.intentions = intentions
            .filter_map(|object| Some((object.reference(), object.configured_service_name()?)))
            .collect();
        self.rules.send_replace(Some(rules));
    }

    /// Reconciles the config entries with the custom resources once. Returns whether everything was
    /// already in sync.
    async fn reconcile(&mut self) -> bool {
        self.publish_configured_service_names();
        let Some(owners) = self.context.owners.borrow().clone() else { return true };
        let mut outcomes: Vec<SyncOutcome> = Vec::new();
        let (mut removals, mut writes): (Vec<EntryWrite>, Vec<EntryWrite>) =
            (Vec::new(), Vec::new());
        let (mut has_former, mut is_waiting, mut rules) =
            (false, false, MeshSecurityRules::default());
        for kind in &KINDS {
            let objects = self.objects.get(kind.name).and_then(|objects| objects.known.as_ref());
            let Some(objects) = objects else { continue };
            let found = match self.context.servers.entries(kind.entry).await {
                Ok(found) => found,
                Err(error) => return self.report_unreachable(&error).await,
            };
            if kind.entry == SERVICE_INTENTIONS {
                self.allowed =
                    Arc::new(IntentionTable::new(found.iter().filter_map(Entry::intentions)));
                self.context.intentions.share(&self.allowed);
            }
            for entry in &found {
                if let Entry::Config(entry) = entry {
                    rules.record_mtls_mode(entry);
                }
            }
            let plan = plan(objects, &found, &owners, &self.context.config);
            has_former |= plan.has_former;
            let Plan { removals: gone, writes: changed, synced, refused, .. } = plan;
            removals.extend(gone.into_iter().map(|entry| (None, entry)));
            writes.extend(changed.into_iter().map(|(object, entry)| (Some(object), entry)));
            outcomes.extend(synced.into_iter().map(|object| (object, Ok(false))));
            for (object, why) in refused {
                if matches!(why, Conflict::NoOwner { .. }) && is_in_owner_grace_period(&object) {
                    is_waiting = true;
                } else {
                    outcomes.push((object, Err((&why).into())));
                }
            }
        }
        self.context.has_former_entries.store(has_former, Ordering::Relaxed);
        removals.append(&mut writes);
        let mut is_in_sync = removals.is_empty() && !is_waiting;
        for ((object, entry), result) in apply_writes(&self.context.servers, removals).await {
            if let (Some(_), Entry::Config(entry), Ok(())) = (&object, &entry, &result) {
                rules.record_mtls_mode(entry);
            }
            if let Err(error) = &result
                && !(object.is_some() && matches!(error, ServersError::Refused { .. }))
            {
                log_failure(error, "write config entry");
            }
            // Do not report a check-and-set conflict in the status, because the next reconciliation
            // rereads the entry and retries.
            if !matches!(result, Err(ServersError::Changed(_))) {
                let outcome = result.map(|()| true).map_err(|error| SyncFailure::from(&error));
                outcomes.extend(object.map(|object| (object, outcome)));
            }
        }
        self.publish_security_rules(rules);
        is_in_sync &= outcomes.iter().all(|(_, outcome)| outcome.is_ok());
        is_in_sync &= self.update_statuses(outcomes).await;
        self.remove_legacy_finalizers().await && is_in_sync
    }

    /// Reports that the servers are unreachable in the status of every object that is not yet
    /// synced.
    async fn report_unreachable(&mut self, error: &ServersError) -> bool {
        log_failure(error, "read config entries");
        let is_synced = |object: &Arc<Object>| {
            self.current_conditions(object).first().is_some_and(|condition| {
                condition.status == "True"
                    && Some(condition.observed_generation) == object.data.metadata.generation
            })
        };
        let waiting =
            self.listed_objects().filter(|object| !object.is_terminating() && !is_synced(object));
        let outcomes: Vec<SyncOutcome> =
            waiting.map(|object| (Arc::clone(object), Err(error.into()))).collect();
        self.update_statuses(outcomes).await;
        false
    }

    /// Returns the current status conditions of an object.
    fn current_conditions(&self, object: &Object) -> Vec<Condition> {
        let uid = object.data.metadata.uid.as_deref().unwrap_or_default();
        self.reported.get(uid).cloned().unwrap_or_else(|| object.conditions())
    }

    /// Updates the status of each object whose conditions changed or whose entry was written.
    /// Returns whether all updates succeeded.
    async fn update_statuses(&mut self, outcomes: Vec<SyncOutcome>) -> bool {
        let mut writes = Vec::new();
        for (object, outcome) in outcomes {
            let (before, wrote) = (self.current_conditions(&object), matches!(outcome, Ok(true)));
            let now = conditions(&object, outcome.err());
            let is_known = before.len() == now.len()
                && before.iter().zip(&now).all(|(before, now)| is_same(before, now));
            if wrote || !is_known {
                writes.push(publish_conditions(&self.context, object, before, now));
            }
        }
        let count = writes.len();
        let writes = stream::iter(writes).buffer_unordered(MAX_CONCURRENT_PATCHES);
        let written: Vec<_> = writes.filter_map(std::future::ready).collect().await;
        let is_complete = written.len() == count;
        self.reported.extend(written);
        let uids = self.listed_objects().filter_map(|object| object.data.metadata.uid.clone());
        let uids = BTreeSet::from_iter(uids);
        self.reported.retain(|uid, _| uids.contains(uid));
        is_complete
    }

    /// Removes the finalizers that older releases set. Returns whether all removals succeeded.
    ///
    /// Consul on Kubernetes uses the same finalizer name. Only this operator sets
    /// `observedGeneration` in status conditions, so objects without that field are left unchanged.
    async fn remove_legacy_finalizers(&self) -> bool {
        if self.context.config.inject.ignore_consul_annotations {
            return true;
        }
        let is_held = |object: &&Arc<Object>| {
            object.kind.entry == SERVICE_INTENTIONS
                && object.data.finalizers().iter().any(|name| name == FORMER_FINALIZER)
                && object.conditions().iter().any(|condition| condition.observed_generation > 0)
        };
        let held: Vec<&Arc<Object>> = self.listed_objects().filter(is_held).collect();
        let mut is_complete = true;
        for object in held {
            let mut finalizers = object.data.finalizers().to_vec();
            finalizers.retain(|name| name != FORMER_FINALIZER);
            let version = &object.data.metadata.resource_version;
            let metadata = json!({"finalizers": finalizers, "resourceVersion": version});
            is_complete &= patch_object(&self.context, object, json!({"metadata": metadata})).await;
        }
        is_complete
    }
}

/// Returns whether a custom resource is less than [`OWNER_GRACE_SECONDS`] old.
fn is_in_owner_grace_period(object: &Object) -> bool {
    let created = object.data.creation_timestamp();
    // The API server's clock may be ahead of this one.
    created.is_some_and(|created| {
        (Timestamp::now().as_second() - created.0.as_second()).abs() < OWNER_GRACE_SECONDS
    })
}

/// Applies the writes in sequence and returns their results. Stops early if the servers are
/// unreachable.
///
/// Entries can depend on each other: a router needs its service's protocol to be set first.
/// Rejected writes are therefore retried while other writes make progress.
async fn apply_writes(
    servers: &impl Servers,
    mut writes: Vec<EntryWrite>,
) -> Vec<(EntryWrite, Result<(), ServersError>)> {
    let mut results = Vec::new();
    loop {
        let (mut refused, before) = (Vec::new(), results.len());
        for (object, entry) in writes {
            let result = match &object {
                Some(_) => servers.put_entry(&entry).await,
                None => servers.delete_entry(&entry).await,
            };
            match result {
                Err(error @ ServersError::Refused { .. }) => refused.push(((object, entry), error)),
                Err(error @ ServersError::Unreachable { .. }) => {
                    results.push(((object, entry), Err(error)));
                    return results;
                }
                other => results.push(((object, entry), other)),
            }
        }
        if refused.is_empty() || results.len() == before {
            results.extend(refused.into_iter().map(|(write, error)| (write, Err(error))));
            return results;
        }
        writes = refused.into_iter().map(|(write, _)| write).collect();
    }
}

/// Deletes every config entry that this cluster created. Tries all entries before returning the
/// first error.
pub async fn remove_all(servers: &impl Servers, config: &Config) -> Result<(), ServersError> {
    let mut own: Vec<EntryWrite> = Vec::new();
    for kind in &KINDS {
        let mut entries = servers.entries(kind.entry).await?;
        entries.retain(|entry| matches!(owner(entry, config), Owner::Object(_)));
        own.extend(entries.into_iter().map(|entry| (None, entry)));
    }
    apply_writes(servers, own).await.into_iter().try_for_each(|(_, result)| result)
}

/// Writes an object's conditions and publishes an Event about a new failure. Returns the
/// UID and the written conditions, or `None` if the update failed.
async fn publish_conditions<S>(
    context: &Context<S>,
    object: Arc<Object>,
    before: Vec<Condition>,
    mut now: Vec<Condition>,
) -> Option<(String, Vec<Condition>)> {
    let time = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    for condition in &mut now {
        let since = before.iter().find(|before| {
            (&before.r#type, &before.status) == (&condition.r#type, &condition.status)
        });
        let since = since.map_or(&time, |before| &before.last_transition_time);
        since.clone_into(&mut condition.last_transition_time);
    }
    let mut status = json!({"conditions": now});
    let is_synced = now.first().is_some_and(|condition| condition.status == "True");
    if is_synced {
        status["lastSyncedTime"] = time.into();
    }
    if !patch_object(context, &object, json!({"status": status})).await {
        return None;
    }
    // Only the first failed condition is a cause: an object that is not synced is not effective.
    if let Some(failed) = now.iter().find(|condition| condition.status == "False")
        && !before.iter().any(|one| has_same_content(one, failed))
    {
        context.warn(&object.reference(), &failed.reason, "Sync", &failed.message).await;
    }
    Some((object.data.uid().unwrap_or_default(), now))
}

/// Merge-patches an object, or its status subresource if `change` has no metadata. Returns false if
/// the patch must be retried.
async fn patch_object<S>(context: &Context<S>, object: &Object, change: Value) -> bool {
    let (api, name) = (object.api(&context.client), object.data.name_any());
    let (is_status, change) = (change["metadata"].is_null(), Patch::Merge(change));
    let parameters = PatchParams::default();
    let result = match is_status {
        true => api.patch_status(&name, &parameters, &change).await,
        false => api.patch(&name, &parameters, &change).await,
    };
    match result {
        Ok(_) => true,
        Err(kube::Error::Api(status)) if status.code == 404 => true,
        Err(error) => {
            log_failure(&error, "update object");
            false
        }
    }
}

fn log_failure(error: &(dyn std::error::Error + 'static), what: &str) {
    count_failure("config_entries");
    tracing::warn!(error, what, "failed to sync custom resources");
}

#[cfg(test)]
mod tests;
