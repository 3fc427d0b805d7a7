//! The services and health checks registered on one agent.
//!
//! [`LocalState`] is the source of truth for these registrations. The runners in [`checks`] update
//! check statuses, and [`anti_entropy`] syncs the state to the catalog.
//!
//! INVARIANT: a registration is validated, then persisted ([`persist`]), then made visible. It
//! takes effect completely or not at all, also across a restart.
//!
//! The registration methods block on fsync. One lock serializes their validation. An independent
//! service registration (`pending`) releases that lock before it writes its file, so that
//! concurrent fsyncs overlap. Any other change waits for those writes and holds the lock
//! throughout. Status updates take only the short-lived table lock.

#![forbid(unsafe_code)]

pub mod anti_entropy;
pub mod check_kind;
pub mod check_states;
mod check_url;
pub mod checks;
pub mod consul_import;
mod declared;
pub mod error;
pub mod node;
mod pending;
pub mod persist;
pub mod registrar;
pub mod registration;
mod service_change;
pub mod sidecar;
pub mod state;
pub mod tickets;

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use lictor_api::{
    CheckId, NodeName, ServiceId,
    contract::META_SERVER_NAMES,
    types::{
        agent::{CheckDefinition, ServiceDefinition},
        catalog::{Node, NodeService},
        health::CheckStatus,
    },
};
use lictor_config::{RuntimeConfig, runtime::CheckDialing};
use lictor_core::acl::PermissionDenied;
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout_at},
};

pub use error::RegistrationError;
pub use registration::{CheckPolicy, Source};
pub use state::{Change, LocalCheck, LocalRegistrations, LocalService};

use declared::Declared;
use pending::PendingWrites;
use persist::{FileOperation, PersistError, PersistedCheck, RegistrationFiles};
use service_change::{Admit, ServiceChange};
use state::Registration;

/// Maximum time after a change for which requests wait until the catalog has it. The timeout can
/// expire when there is no leader.
const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

/// The agent settings that apply to its local services and checks.
#[derive(Debug, Clone)]
struct LocalConfig {
    node: Arc<Node>,
    policy: CheckPolicy,
    sidecar_ports: std::ops::RangeInclusive<u16>,
    expose_ports: std::ops::RangeInclusive<u16>,
    check_update_interval: Duration,
    discards_output: bool,
    check_dialing: Arc<CheckDialing>,
    /// Maximum number of checks on this agent, or 0 for no limit.
    max_checks: usize,
    has_access_control: bool,
}

/// A service registration that is valid, authorized and within the limits.
struct PlannedRegistration {
    change: Arc<ServiceChange>,
    steps: Vec<FileOperation>,
    /// Whether the registration may overlap with other registrations.
    is_independent: bool,
}

/// The services and checks of this agent.
pub struct LocalState {
    settings: ArcSwap<LocalConfig>,
    /// The persisted registration files, or `None` without persistence. The lock serializes
    /// changes of definitions.
    registering: Mutex<Option<RegistrationFiles>>,
    pending: PendingWrites,
    table: Mutex<LocalRegistrations>,
    definitions: watch::Sender<u64>,
    changes: watch::Sender<u64>,
    results: watch::Sender<()>,
    /// The last version of local state that was synced to the catalog.
    synced: watch::Sender<u64>,
    /// Ends the debounce or backoff of anti-entropy when a request waits for a sync.
    sync_requested: Notify,
    /// The error message with which the servers most recently rejected a local service or check.
    refusal: Mutex<Option<String>>,
    /// The value of [`META_SERVER_NAMES`]. It outlives reloads.
    server_names: Mutex<String>,
    node_id: String,
}

impl LocalState {
    /// Loads the services and checks from the configuration files, and restores earlier HTTP
    /// registrations. The configuration takes precedence if both define a service.
    ///
    /// # Errors
    /// Fails if a service or check in the configuration is invalid, or the data directory is
    /// unusable.
    pub fn open(config: &RuntimeConfig, node_id: &str) -> Result<Self, RegistrationError> {
        let files = config.data_dir.as_deref().map(RegistrationFiles::open).transpose()?;
        let (services, checks) = match &files {
            Some(files) => files.load()?,
            None => Default::default(),
        };
        let local = Self {
            settings: ArcSwap::from_pointee(LocalConfig::new(config, node_id)),
            registering: Mutex::new(files),
            pending: PendingWrites::default(),
            table: Mutex::new(LocalRegistrations::new(NodeName::from(config.node_name.as_str()))),
            definitions: watch::Sender::new(0),
            changes: watch::Sender::new(0),
            results: watch::Sender::new(()),
            synced: watch::Sender::new(0),
            sync_requested: Notify::new(),
            refusal: Mutex::default(),
            server_names: Mutex::default(),
            node_id: node_id.to_owned(),
        };
        // Restore the persisted services before loading the configuration. Otherwise a sidecar from
        // the configuration could be assigned a port that a restored service uses.
        local.restore_services(services);
        local.reload(config)?;
        local.restore_checks(checks)?;
        if let Some(data_dir) = &config.data_dir {
            check_states::restore(data_dir, &mut local.table.lock());
        }
        Ok(local)
    }

    /// Updates the agent's services and checks to match a new configuration. Unchanged definitions
    /// and HTTP registrations are preserved. Blocks on disk I/O.
    ///
    /// # Errors
    /// Reports the first invalid definition and leaves the state unchanged.
    pub fn reload(&self, config: &RuntimeConfig) -> Result<(), RegistrationError> {
        let files = self.lock_exclusively();
        let settings = LocalConfig::new(config, &self.node_id);
        let (table, now) = (self.snapshot(), Instant::now());
        let declared = Declared::plan(&table, config, &settings, now)?;
        persist_change(files.as_ref(), &table, |table| declared.apply(table, now))?;
        self.settings.store(Arc::new(settings));
        self.modify_and_notify(|table| declared.apply(table, now));
        Ok(())
    }

    /// Registers a service with its checks and its sidecar. `replace_existing_checks` removes the
    /// instance's other checks. Blocks on disk I/O.
    pub fn register_service(
        &self,
        definition: ServiceDefinition,
        source: Source,
        replace_existing_checks: bool,
    ) -> Result<(), RegistrationError> {
        self.register_service_if(definition, source, replace_existing_checks, |_| Ok(()))
    }

    /// Registers a service like [`Self::register_service`], but only if the authorization callback
    /// `admit` succeeds. Blocks on disk I/O.
    ///
    /// `admit` is called for the service, its sidecar, and each instance that would be replaced or
    /// lose a check. It is called with `None` if a node-level check would be replaced.
    pub fn register_service_if(
        &self,
        definition: ServiceDefinition,
        source: Source,
        replace_existing_checks: bool,
        admit: impl Fn(Option<&NodeService>) -> Result<(), PermissionDenied>,
    ) -> Result<(), RegistrationError> {
        let files = self.registering.lock();
        let plan = |definition: ServiceDefinition| {
            self.plan_registration(definition, source, replace_existing_checks, &admit)
        };
        let mut planned = plan(definition.clone());
        // A plan assumes that the pending registrations succeed, and so does a rejection.
        if !planned.as_ref().is_ok_and(|planned| planned.is_independent) && !self.pending.drain() {
            planned = plan(definition);
        }
        let PlannedRegistration { change, steps, is_independent } = planned?;
        let Some(writer) = Option::clone(&files) else {
            self.modify_and_notify(|table| change.apply(table));
            return Ok(());
        };
        if is_independent && let [step] = &steps[..] {
            writer.replay_journal()?;
            let write = self.pending.add(change.clone());
            drop(files);
            writer.apply(step)?;
            self.modify_and_notify(|table| change.apply(table));
            write.complete();
        } else {
            writer.commit(steps)?;
            self.modify_and_notify(|table| change.apply(table));
        }
        Ok(())
    }

    /// Plans a registration on top of the pending ones, so that their ports and checks count as
    /// taken. The caller must hold the registration lock.
    fn plan_registration(
        &self,
        definition: ServiceDefinition,
        source: Source,
        replace_existing_checks: bool,
        admit: Admit<'_>,
    ) -> Result<PlannedRegistration, RegistrationError> {
        // Take the snapshot last. A registration that completes in between is then applied twice,
        // which is harmless, instead of being missed.
        let pending = self.pending.wait_for_capacity();
        let (settings, mut table) = (self.settings.load(), self.snapshot());
        pending.iter().for_each(|change| change.apply(&mut table));
        let registration =
            table.plan_service(definition, source, settings.policy, &settings.sidecar_ports)?;
        let change =
            ServiceChange::plan(&table, registration, source, replace_existing_checks, admit)?;
        let mut after = table.clone();
        change.apply(&mut after);
        settings.enforce_registration_limits(&table, &after)?;
        let steps = persist::steps(&table, &after);
        let is_independent = steps.len() <= 1
            && pending.iter().all(|other| other.id() != change.id())
            && after.keeps_ports_and_checks_of(&table);
        Ok(PlannedRegistration { change: Arc::new(change), steps, is_independent })
    }

    /// Takes the registration lock and waits for the pending registrations.
    fn lock_exclusively(&self) -> MutexGuard<'_, Option<RegistrationFiles>> {
        let files = self.registering.lock();
        self.pending.drain();
        files
    }

    /// Registers a node or service check. Blocks on disk I/O.
    pub fn register_check(
        &self,
        definition: CheckDefinition,
        source: Source,
    ) -> Result<(), RegistrationError> {
        let files = self.lock_exclusively();
        let (settings, table) = (self.settings.load(), self.snapshot());
        let check = table.plan_check(definition, source, settings.policy)?;
        let apply = |table: &mut LocalRegistrations| {
            let now = Instant::now();
            table.upsert_check(&check, source, now);
            table.restart_timers(&check.id, now);
        };
        let mut after = table.clone();
        apply(&mut after);
        settings.enforce_registration_limits(&table, &after)?;
        persist_change(files.as_ref(), &table, apply)?;
        self.modify_and_notify(apply);
        Ok(())
    }

    /// Removes an instance with its checks and its sidecar. Blocks on disk I/O.
    pub fn deregister_service(&self, id: &ServiceId) -> Result<(), RegistrationError> {
        let files = self.lock_exclusively();
        let table = self.snapshot();
        if table.service(id).is_none() {
            return Err(RegistrationError::UnknownService(id.clone()));
        }
        persist_change(files.as_ref(), &table, |table| table.remove_service(id))?;
        self.modify_and_notify(|table| table.remove_service(id));
        Ok(())
    }

    /// Deregisters the service instance of the check `id` if the check has been critical for
    /// `deregister_critical_service_after`. Returns whether the instance was removed. Blocks on
    /// disk I/O.
    pub fn deregister_if_critical_too_long(&self, id: &CheckId) -> Result<bool, RegistrationError> {
        let files = self.lock_exclusively();
        let table = self.snapshot();
        let Some(check) =
            table.check(id).filter(|check| check.is_critical_too_long(Instant::now()))
        else {
            return Ok(false);
        };
        let service = &check.check.service_id;
        persist_change(files.as_ref(), &table, |table| table.remove_service(service))?;
        self.modify_and_notify(|table| table.remove_service(service));
        Ok(true)
    }

    /// Removes a check. Blocks on disk I/O.
    pub fn deregister_check(&self, id: &CheckId) -> Result<(), RegistrationError> {
        let files = self.lock_exclusively();
        let table = self.snapshot();
        if table.check(id).is_none() {
            return Err(RegistrationError::UnknownCheck(id.clone()));
        }
        persist_change(files.as_ref(), &table, |table| table.remove_check(id))?;
        self.modify_and_notify(|table| table.remove_check(id));
        Ok(())
    }

    /// Records a client's status update for a TTL check and restarts the TTL.
    ///
    /// Returns the change that gave the check this status. It is an earlier change if the update
    /// repeats the status, and a concurrent writer may still be waiting for its sync.
    pub fn update_ttl(
        &self,
        id: &CheckId,
        status: CheckStatus,
        output: &str,
    ) -> Result<Option<Change>, RegistrationError> {
        let (generation, limit) = {
            let mut table = self.table.lock();
            let local =
                table.check(id).ok_or_else(|| RegistrationError::UnknownCheck(id.clone()))?;
            if local.ttl_deadline.is_none() {
                return Err(RegistrationError::NotTtl(id.clone()));
            }
            let found = (local.generation, local.definition.output_max_size as usize);
            table.renew_ttl(id, Instant::now());
            found
        };
        self.results.send_replace(());
        let bounded = match lictor_api::names::prefix(output, limit) {
            whole if whole.len() == output.len() => whole.to_owned(),
            cut => format!("{cut} ... (captured {limit} of {} bytes)", output.len()),
        };
        self.update_check(id, generation, status, &bounded);
        Ok(self.table.lock().check(id).and_then(|local| local.last_change))
    }

    /// Marks a TTL check critical, unless a status update has moved its deadline into the future.
    pub fn expire_ttl(&self, id: &CheckId, generation: u64) {
        let mut table = self.table.lock();
        if table.expire_ttl(id, generation, Instant::now()) {
            self.publish(table);
        }
    }

    /// Records the result of a check run. `generation` is the version of the check's definition
    /// that ran. The result is ignored if the definition has changed since then.
    pub fn update_check(&self, id: &CheckId, generation: u64, status: CheckStatus, output: &str) {
        let (interval, output) = {
            let settings = self.settings.load();
            let kept = if settings.discards_output { "" } else { output };
            (settings.check_update_interval, kept)
        };
        let defer = interval / 2 + interval.mul_f64(rand::random::<f64>());
        let mut table = self.table.lock();
        if table.set_status(id, generation, status, output, Instant::now(), defer) {
            self.publish(table);
        }
    }

    /// Enables or disables maintenance mode for an instance, or for the node if `service` is
    /// `None`. A `reason`, which may be empty, enables the mode. Blocks on disk I/O.
    pub fn set_maintenance(
        &self,
        service: Option<&ServiceId>,
        reason: Option<&str>,
    ) -> Result<(), RegistrationError> {
        let files = self.lock_exclusively();
        let table = self.snapshot();
        if let Some(id) = service.filter(|id| table.service(id).is_none()) {
            return Err(RegistrationError::UnknownService(id.clone()));
        }
        persist_change(files.as_ref(), &table, |table| table.set_maintenance(service, reason))?;
        self.modify_and_notify(|table| table.set_maintenance(service, reason));
        Ok(())
    }

    /// Returns a copy of the current services and checks.
    pub fn snapshot(&self) -> LocalRegistrations {
        self.table.lock().clone()
    }

    /// Returns this agent's node as registered in the catalog.
    pub fn node(&self) -> Arc<Node> {
        self.settings.load().node.clone()
    }

    /// Sets the certificate names that this server publishes in the catalog.
    pub fn set_server_names(&self, names: &[String]) {
        let names = names.join(",");
        let previous = std::mem::replace(&mut *self.server_names.lock(), names.clone());
        if previous != names {
            self.changes.send_modify(|_| {});
        }
    }

    fn node_with_server_names(&self) -> Arc<Node> {
        let (mut node, names) = (self.node(), self.server_names.lock().clone());
        if !names.is_empty() {
            Arc::make_mut(&mut node).meta.insert(META_SERVER_NAMES.to_owned(), names);
        }
        node
    }

    /// Returns the current restrictions on the addresses that checks may connect to.
    pub fn check_dialing(&self) -> Arc<CheckDialing> {
        self.settings.load().check_dialing.clone()
    }

    /// Returns whether ACLs are enabled.
    pub fn has_access_control(&self) -> bool {
        self.settings.load().has_access_control
    }

    /// Subscribes to all changes of the agent's services and checks, including changes of a check's
    /// status or output.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Returns a change that covers all completed changes.
    pub fn changes_so_far(&self) -> Change {
        Change { version: *self.changes.borrow(), at: Instant::now() }
    }

    /// Waits until the servers have applied or rejected `change` and all earlier changes.
    ///
    /// The timeout counts from the change. During an outage, heartbeats that repeat an unsynced
    /// status therefore do not wait again.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub async fn wait_for_sync(&self, change: Change) {
        let deadline = change.at + SYNC_TIMEOUT;
        if *self.synced.borrow() >= change.version || deadline <= Instant::now() {
            return;
        }
        self.sync_requested.notify_one();
        let mut synced = self.synced.subscribe();
        let waiting = synced.wait_for(|synced| *synced >= change.version);
        if timeout_at(deadline, waiting).await.is_err() {
            tracing::debug!(target: "agent", "change is not synced to the catalog yet");
        }
    }

    /// Returns the servers' error message if they currently reject a local registration.
    pub fn refusal(&self) -> Option<String> {
        self.refusal.lock().clone()
    }

    /// Subscribes to check results, including TTL renewals.
    pub fn results(&self) -> watch::Receiver<()> {
        self.results.subscribe()
    }

    /// Subscribes to changes of the registered definitions.
    pub fn definitions(&self) -> watch::Receiver<u64> {
        self.definitions.subscribe()
    }

    /// Changes the services and checks, and notifies all subscribers.
    fn modify_and_notify<T>(&self, change: impl FnOnce(&mut LocalRegistrations) -> T) {
        let mut table = self.table.lock();
        let before = table.clone();
        change(&mut table);
        table.expose_checks(&before, &self.settings.load().expose_ports);
        self.publish(table);
        self.definitions.send_modify(|version| *version += 1);
    }

    /// Gives the changed table a new version, unlocks it and notifies the subscribers of changes
    /// and results.
    fn publish(&self, mut table: MutexGuard<'_, LocalRegistrations>) {
        let version = table.advance_version();
        drop(table);
        self.results.send_replace(());
        // A concurrent writer may have published a later version first.
        self.changes.send_modify(|published| *published = version.max(*published));
    }

    /// Changes local state without notifying subscribers. Anti-entropy uses this to mark entries as
    /// synced.
    fn modify_without_notifying(&self, change: impl FnOnce(&mut LocalRegistrations)) {
        change(&mut self.table.lock());
    }

    /// Restores the services registered over HTTP before the agent stopped.
    fn restore_services(&self, services: Vec<Registration>) {
        let policy = self.settings.load().policy;
        for registration in services {
            let parts = [Some(&registration.service), registration.sidecar.as_ref()];
            let refused = parts.into_iter().flatten().find_map(|definition| {
                registration::service(definition.clone(), Source::Http, policy).err()
            });
            if let Some(error) = refused {
                tracing::warn!(target: "agent", service = %registration.service.id, %error, "persisted service is no longer allowed, not restoring it");
                continue;
            }
            self.modify_and_notify(|table| {
                table.upsert(&registration, Source::Http, Instant::now())
            });
        }
    }

    /// Restores the checks registered over HTTP before the agent stopped, and maintenance mode.
    fn restore_checks(&self, checks: Vec<PersistedCheck>) -> Result<(), RegistrationError> {
        let files = self.lock_exclusively();
        let policy = self.settings.load().policy;
        let mut stale = Vec::new();
        for PersistedCheck { check, maintenance } in checks {
            let table = self.snapshot();
            let owner = Some(&check.service_id).filter(|id| !id.is_empty());
            let orphaned = owner.is_some_and(|id| table.service(id).is_none());
            if orphaned || table.check(&check.id).is_some() {
                stale.push(FileOperation::RemoveCheck(check.id));
                continue;
            }
            if maintenance {
                self.modify_and_notify(|table| table.set_maintenance(owner, Some(&check.notes)));
                continue;
            }
            match table.plan_check(check.clone(), Source::Http, policy) {
                Ok(check) => {
                    self.modify_and_notify(|table| {
                        table.upsert_check(&check, Source::Http, Instant::now())
                    });
                }
                Err(error) => {
                    tracing::warn!(target: "agent", check = %check.id, %error, "persisted check is no longer allowed, not restoring it");
                }
            }
        }
        if let Some(files) = &*files {
            files.commit(stale)?;
        }
        Ok(())
    }
}

impl LocalConfig {
    fn new(config: &RuntimeConfig, node_id: &str) -> Self {
        Self {
            node: Arc::new(node::from_config(config, node_id)),
            policy: CheckPolicy {
                local_scripts: config.enable_local_script_checks,
                remote_scripts: config.enable_remote_script_checks,
                max_output_bytes: config.check_output.max_bytes,
                is_ipv6_node: config.advertise_addr.is_ipv6(),
            },
            sidecar_ports: config.sidecar_ports.clone(),
            expose_ports: config.expose_ports.clone(),
            check_update_interval: config.check_update_interval,
            discards_output: config.check_output.is_discarded,
            check_dialing: Arc::new(config.check_dialing.clone()),
            max_checks: config.limits.max_checks,
            has_access_control: config.acl.enabled,
        }
    }

    /// Verifies that a registration stays within the limits on the number of checks and on the size
    /// of the tags that are copied into checks. A registration that increases neither is always
    /// accepted, even if a reload lowered a limit below the current usage.
    fn enforce_registration_limits(
        &self,
        table: &LocalRegistrations,
        after: &LocalRegistrations,
    ) -> Result<(), RegistrationError> {
        for id in after.changed_services(table) {
            after.duplicated_tag_size(id).check(table.duplicated_tag_size(id), id)?;
        }
        let (before, after) = (table.runner_count(), after.runner_count());
        if after > before { self.check_limit(after) } else { Ok(()) }
    }

    fn check_limit(&self, checks: usize) -> Result<(), RegistrationError> {
        match self.max_checks {
            max if max > 0 && checks > max => Err(RegistrationError::TooManyChecks { checks, max }),
            _ => Ok(()),
        }
    }
}

/// Persists a change to the agent's services and checks before the change takes effect. `change` is
/// applied to a copy of `table`, and the result is written to disk.
fn persist_change<T>(
    files: Option<&RegistrationFiles>,
    table: &LocalRegistrations,
    change: impl FnOnce(&mut LocalRegistrations) -> T,
) -> Result<(), PersistError> {
    let Some(files) = files else { return Ok(()) };
    let mut after = table.clone();
    change(&mut after);
    files.commit(persist::steps(table, &after))
}

#[cfg(test)]
mod tests;
