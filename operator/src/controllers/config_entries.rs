//! Syncs custom resources to config entries, and Registration objects to the catalog.
//!
//! One controller handles all [`KINDS`]. The leader caches every object, and each pass writes the
//! difference between the objects and the servers' entries. No finalizers are needed: if an object
//! is deleted while the operator is down, its entry is removed at the next start.
//!
//! INVARIANT: entries of a kind are not touched until all objects of that kind are listed and the
//! owners of service names are known. Ownership decides which objects may write ([`conflict`]).

mod chain_changes;
pub mod conflict;
mod effect;
mod emergency;
pub mod entry;
mod exports;
pub mod objects;
pub mod owner;
pub mod plan;
mod rebuild;
pub mod status;
mod substitutes;
mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{StreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use kube::{
    ResourceExt as _,
    api::{Patch, PatchParams},
};
use lictor_api::types::config_entry::SERVICE_INTENTIONS;
use lictor_crds::{KINDS, schema::Condition};
use lictor_injection::{intentions::IntentionTable, overruled::WrittenIntentions};
use lictor_operator_base::{
    claims::Owners, contract::FORMER_FINALIZER, protocols::ServiceProtocols,
};
use lictor_runtime::Tasks;
use serde_json::{Map, Value, json};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep_until},
};

use self::{
    chain_changes::ChainChanges,
    conflict::Conflict,
    effect::{Effects, UNKNOWN_SOURCE},
    emergency::EmergencyDenies,
    objects::{Object, Objects, changes, entry_kinds},
    plan::{Plan, StoredEntries, plan},
    rebuild::WriteResult,
    status::{SyncFailure, conditions, has_same_content, is_same, mark_overridden},
    substitutes::{Substitutes, refuse_intentions_without_provider},
    writes::{EntryWrite, apply_writes, read_entries},
};
pub use self::{exports::remove_exports, writes::remove_all};
use super::{
    DEBOUNCE_INTERVAL, RESYNC_INTERVAL, backoff, count_failure,
    exposure::{self, rules::MeshSecurityRules},
};
use crate::{
    catalog::registration::Notice,
    context::{
        Context,
        rebuild::{Pass, Stage},
    },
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
    let (rules, outdated) =
        (controller.rules.subscribe(), Arc::clone(&controller.outdated_statuses));
    let warn = exposure::publish_exposure_warnings(Arc::clone(context), rules, outdated);
    tasks.spawn_until_shutdown("controllers.exposure", warn);
    tasks.spawn_until_shutdown("controllers.config_entries", run(controller));
}

async fn run<S: Servers>(mut controller: Controller<S>) {
    let mut owners = controller.context.owners.subscribe();
    let mut chain_only_services = controller.context.chain_only_services.subscribe();
    let mut overridden_entries = controller.context.overridden_entries.subscribe();
    let mut policy_index = controller.context.policy_index.subscribe();
    let mut changes = changes(&controller.context.client, entry_kinds(&controller.context.config));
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
                let objects = controller.objects.entry(kind.name).or_default();
                objects.is_not_installed |= event.is_none();
                event.is_none_or(|event| objects.apply(kind, event))
            }
            () = controller.pass.next_turn() => {
                controller.begin_pass();
                true
            }
            Ok(()) = owners.changed() => true,
            Ok(()) = chain_only_services.changed() => true,
            Ok(()) = overridden_entries.changed() => true,
            Ok(()) = policy_index.changed() => true,
            () = controller.outdated_statuses.notified() => true,
        };
        if is_changed {
            due = due.min(Instant::now() + DEBOUNCE_INTERVAL);
        }
    }
}

/// A custom resource and the result of syncing it. `Ok(true)` means that its config entry was just
/// written, and `Ok(false)` that the entry was already up to date.
type SyncOutcome = (Arc<Object>, Result<bool, SyncFailure>);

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
    /// Notified by the exposure controller when the pods no longer match the statuses.
    outdated_statuses: Arc<Notify>,
    pass: Pass,
    last_writes: WriteResult,
}

impl<S: Servers> Controller<S> {
    fn new(context: Arc<Context<S>>) -> Self {
        let (objects, reported) = (BTreeMap::new(), BTreeMap::new());
        Self {
            pass: context.rebuild.begin_pass(&[Stage::ConfigEntries]),
            last_writes: WriteResult::Applied,
            context,
            objects,
            reported,
            allowed: Arc::default(),
            rules: watch::Sender::new(None),
            outdated_statuses: Arc::default(),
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

    /// Tells the pod controller for which services the custom resources define a chain entry.
    fn publish_requested_chains(&self) {
        let objects = self.listed_objects().filter(|object| !object.is_terminating());
        let requested: BTreeSet<(String, String)> = objects
            .filter(|object| object.kind.is_chain_kind())
            .map(|object| (object.namespace().to_owned(), object.name().to_owned()))
            .collect();
        self.context.chains.send_if_modified(|chains| {
            let differs = chains.requested != requested;
            chains.requested = requested;
            differs
        });
    }

    /// Tells the pod controller which services have a chain on the servers.
    fn publish_stored_chains(&self, changes: ChainChanges) {
        let stored = Some(changes.into_stored_chains());
        self.context.chains.send_if_modified(|chains| {
            let differs = chains.stored != stored;
            chains.stored = stored;
            differs
        });
    }

    /// Adds the ServiceIntentions objects to `rules`, and passes them to the exposure controller.
    fn publish_security_rules(&self, mut rules: MeshSecurityRules, owners: &Owners) {
        let objects = self.listed_objects().filter(|object| !object.is_terminating());
        let intentions = objects.filter(|object| object.kind.entry == SERVICE_INTENTIONS);
        rules.intentions = intentions
            .map(|object| object.resolve(owners))
            .map(|object| {
                (object.reference(), WrittenIntentions::new(entry::name(&object), object.spec()))
            })
            .collect();
        rules.owners.clone_from(owners);
        rules.reported = exposure::unenforced_intentions(&self.context, &rules);
        self.rules.send_replace(Some(rules));
    }

    /// Returns the intentions that the pods did not enforce in this reconciliation.
    fn unenforced_intentions(&self) -> Vec<Notice> {
        self.rules.borrow().as_ref().map(|rules| rules.reported.clone()).unwrap_or_default()
    }

    /// Reconciles the config entries with the custom resources once. Returns whether everything was
    /// already in sync.
    async fn reconcile(&mut self) -> bool {
        self.begin_pass();
        self.publish_configured_service_names();
        self.publish_requested_chains();
        let Some(owners) = self.context.owners.borrow().clone() else { return true };
        let stored = match read_entries(&self.context.servers).await {
            Ok(stored) => stored,
            Err(error) => return self.report_unreachable(&error).await,
        };
        let intentions = stored.values().flatten().filter_map(Entry::intentions);
        self.allowed = Arc::new(IntentionTable::new(intentions, owners.clone()));
        self.context.intentions.share(&self.allowed);

        let mut plan = self.plan_listed_kinds(&stored, &owners);
        self.context.has_former_entries.store(plan.has_former, Ordering::Relaxed);
        let rebuild = &self.context.rebuild;
        let denies = EmergencyDenies::new(&stored, rebuild.has_lost_state() && !rebuild.is_done());
        let mut substitutes = denies.keep_in(&mut plan);
        substitutes.extend(plan.reductions.drain(..).map(Substitutes::only));
        let (followers, conflicts) =
            (mem::take(&mut plan.followers), mem::take(&mut plan.conflicts));
        let mut is_in_sync = plan.removals.is_empty() && plan.writes.is_empty();
        let mut writes = WriteResult::Applied;
        substitutes.extend(refuse_intentions_without_provider(
            &mut plan,
            &stored,
            &self.context.config,
        ));
        for substitutes in substitutes {
            writes = writes.max(self.store_substitutes(substitutes, &stored).await);
        }
        let mut outcomes: Vec<SyncOutcome> =
            plan.synced.drain(..).map(|object| (object, Ok(false))).collect();
        for (object, why) in plan.refused.drain(..) {
            if matches!(why, Conflict::NoOwner { .. } | Conflict::UnknownNamespace(_))
                && is_in_owner_grace_period(&object)
            {
                is_in_sync = false;
            } else {
                outcomes.push((object, Err((&why).into())));
            }
        }
        let exports = Box::pin(self.end_exports(&mut plan, &stored, &owners)).await;
        outcomes.extend(self.apply_plan(plan, &stored, &owners, &mut writes).await);
        if let Some(exports) = exports {
            outcomes.extend(Box::pin(self.apply_exports(exports, &mut writes)).await);
            is_in_sync &= writes == WriteResult::Applied;
        }
        outcomes.extend(outcomes_of_followers(followers, &outcomes));
        self.complete_pass(&outcomes, writes);
        is_in_sync &= outcomes.iter().all(|(_, outcome)| outcome.is_ok());
        let objects = Vec::from_iter(outcomes.iter().map(|(object, _)| &**object));
        let unenforced = self.unenforced_intentions();
        let effects =
            Effects::find(&self.context, &objects, denies, conflicts, unenforced, &owners).await;
        is_in_sync &= self.update_statuses(outcomes, Some(&effects)).await;
        self.remove_legacy_finalizers().await && is_in_sync
    }

    /// Plans the writes for every kind whose objects have been fully listed.
    fn plan_listed_kinds(&self, stored: &StoredEntries, owners: &Owners) -> Plan {
        let mut all = Plan::default();
        for kind in &KINDS {
            let objects = self.objects.get(kind.name).and_then(|objects| objects.known.as_ref());
            if let Some((objects, found)) = objects.zip(stored.get(kind.entry)) {
                all.append(plan(objects, found, owners, &self.context.config));
            }
        }
        all
    }

    /// Applies the removals and writes of `plan`, and tells the other controllers what the servers
    /// store afterwards. Returns the outcomes of the written objects. A failure raises `worst`.
    async fn apply_plan(
        &self,
        mut plan: Plan,
        stored: &StoredEntries,
        owners: &Owners,
        worst: &mut WriteResult,
    ) -> Vec<SyncOutcome> {
        let (mut rules, mut protocols) =
            (MeshSecurityRules::default(), ServiceProtocols::default());
        for entry in stored.values().flatten() {
            if let Entry::Config(entry) = entry {
                rules.record_mtls_mode(entry);
                protocols.record(entry);
            }
        }
        let mut chains = ChainChanges::new(stored, &plan);
        chains.postpone_last_removals(&mut plan, &self.context.chain_only_services.borrow());
        let mut writes: Vec<EntryWrite> =
            plan.removals.into_iter().map(|entry| (None, entry)).collect();
        writes.extend(plan.writes.into_iter().map(|(object, entry)| (Some(object), entry)));
        let mut outcomes: Vec<SyncOutcome> = Vec::new();
        for ((object, entry), result) in apply_writes(&self.context.servers, writes).await {
            // A restored entry that allows calls must be deleted, or get a substitute.
            let is_invalid = result.as_ref().is_err_and(ServersError::is_content_rejection);
            let is_required = object.is_none() && (!is_invalid || entry.intentions().is_some());
            *worst = WriteResult::of(&result, is_required).max(*worst);
            if result.is_ok() {
                chains.record_applied(&entry);
            }
            if let (Some(_), Entry::Config(entry), Ok(())) = (&object, &entry, &result) {
                rules.record_mtls_mode(entry);
                protocols.record(entry);
            }
            let is_rejected = matches!(result, Err(ServersError::Refused { .. }));
            if let Err(error) = &result
                && !(object.is_some() && is_rejected)
            {
                log_failure(error, "write config entry");
            }
            let substitutes = match &object {
                _ if !is_invalid => None,
                Some(_) => Substitutes::for_rejected_write(&entry),
                None => Substitutes::for_rejected_removal(&entry),
            };
            let mut outcome = result.as_ref().map(|()| true).map_err(SyncFailure::from);
            if let Some(substitutes) = substitutes {
                *worst = self.store_substitutes(substitutes, stored).await.max(*worst);
                if let Err(failure) = &mut outcome {
                    failure
                        .text
                        .push_str("; sources that need a JWT are denied until this is fixed");
                }
            } else if let Some(others) = Substitutes::for_rejected_merge(&entry, stored)
                && is_invalid
                && object.is_some()
            {
                *worst = self.store_substitutes(others, stored).await.max(*worst);
            }
            // Do not report a check-and-set conflict in the status, because the next reconciliation
            // rereads the entry and retries.
            if !matches!(result, Err(ServersError::Changed(_))) {
                outcomes.extend(object.map(|object| (object, outcome)));
            }
        }
        self.publish_stored_chains(chains);
        self.publish_security_rules(rules, owners);
        self.context.protocols.send_if_modified(|known| known.replace(protocols) != *known);
        outcomes
    }

    /// Logs a failure. The next reconciliation retries, because the original change is still due.
    async fn store_substitutes(
        &self,
        substitutes: Substitutes,
        stored: &StoredEntries,
    ) -> WriteResult {
        let result = substitutes.store(&self.context.servers, stored).await;
        if let Err(error) = &result {
            log_failure(error, "write substitute config entry");
        }
        WriteResult::of(&result, false)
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
        self.update_statuses(outcomes, None).await;
        false
    }

    /// Returns the current status conditions of an object.
    fn current_conditions(&self, object: &Object) -> Vec<Condition> {
        let uid = object.data.metadata.uid.as_deref().unwrap_or_default();
        self.reported.get(uid).cloned().unwrap_or_else(|| object.conditions())
    }

    /// Updates the status of each object whose conditions changed or whose entry was written.
    /// Returns whether all updates succeeded. `effects` is `None` if the servers are unreachable.
    async fn update_statuses(
        &mut self,
        outcomes: Vec<SyncOutcome>,
        effects: Option<&Effects<'_>>,
    ) -> bool {
        let mut writes = Vec::new();
        for (object, outcome) in outcomes {
            let (before, wrote) = (self.current_conditions(&object), matches!(outcome, Ok(true)));
            let effects = effects.filter(|_| outcome.is_ok());
            let mut now = conditions(&object, outcome.err(), &self.context.config);
            mark_overridden(&mut now, &object, &self.context.overridden_entries.borrow());
            let mut fields = Map::new();
            if let Some(effects) = effects {
                effects.mark(&mut now, &object, &before);
                let denied =
                    Vec::from_iter(effects.denies.of(&object).into_iter().map(|deny| deny.name));
                if denied != emergency::listed_in_status(&object) {
                    let denied = (!denied.is_empty()).then_some(denied);
                    fields.insert(emergency::STATUS_FIELD.to_owned(), denied.into());
                }
            }
            let is_known = is_same(&before, &now) && fields.is_empty();
            // Earlier versions let the two times drift apart.
            let has_stale_times =
                !self.reported.contains_key(&object.data.uid().unwrap_or_default())
                    && !object.has_equal_sync_times();
            if wrote || !is_known || has_stale_times {
                writes.push(publish_conditions(&self.context, object, before, now, fields));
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

/// Gives each follower the outcome of the object that writes their shared entry.
fn outcomes_of_followers(
    followers: Vec<(Arc<Object>, Arc<Object>)>,
    outcomes: &[SyncOutcome],
) -> Vec<SyncOutcome> {
    let by_object = outcomes.iter().map(|(object, outcome)| (Arc::as_ptr(object), outcome));
    let by_object = BTreeMap::from_iter(by_object);
    let follow = |(follower, writer): (Arc<Object>, Arc<Object>)| {
        Some((follower, (*by_object.get(&Arc::as_ptr(&writer))?).clone()))
    };
    followers.into_iter().filter_map(follow).collect()
}

/// Returns whether a custom resource is less than [`OWNER_GRACE_SECONDS`] old.
fn is_in_owner_grace_period(object: &Object) -> bool {
    let created = object.data.creation_timestamp();
    // The API server's clock may be ahead of this one.
    created.is_some_and(|created| {
        (Timestamp::now().as_second() - created.0.as_second()).abs() < OWNER_GRACE_SECONDS
    })
}

/// Writes an object's conditions and other `fields` of its status, and publishes an Event about a new
/// failure. Returns the UID and the written conditions, or `None` if the update failed.
pub(super) async fn publish_conditions<S>(
    context: &Context<S>,
    object: Arc<Object>,
    before: Vec<Condition>,
    mut now: Vec<Condition>,
    fields: Map<String, Value>,
) -> Option<(String, Vec<Condition>)> {
    let time = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    for condition in &mut now {
        // COMPAT: Argo Rollouts' Consul plugin stops unless `Synced` changed within two seconds of
        // `lastSyncedTime`.
        let is_new_sync = condition.r#type == "Synced" && condition.status == "True";
        let since = before.iter().filter(|_| !is_new_sync).find(|before| {
            (&before.r#type, &before.status) == (&condition.r#type, &condition.status)
        });
        let since = since.map_or(&time, |before| &before.last_transition_time);
        since.clone_into(&mut condition.last_transition_time);
    }
    let mut status = Value::Object(fields);
    status["conditions"] = json!(now);
    let is_synced = now.first().is_some_and(|condition| condition.status == "True");
    if is_synced {
        status["lastSyncedTime"] = time.into();
    }
    if !patch_object(context, &object, json!({"status": status})).await {
        return None;
    }
    // Only the first failed condition is a cause: an object that is not synced is not effective.
    // Sources are often unknown only until their pods have started, so they get no Event.
    if let Some(failed) = now.iter().find(|condition| condition.status == "False")
        && failed.reason != UNKNOWN_SOURCE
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
