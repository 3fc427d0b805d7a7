//! Stores this agent's services and checks in memory, and validates new registrations. The
//! `changes` module modifies the stored data.
//!
//! This module is pure: callers pass in the current time.
//!
//! INVARIANT: a service's check is stored only while the service is registered. A check whose
//! definition is unchanged keeps its status, its output and its running task. Only a new
//! registration of a gateway restarts the task of a critical check.
//!
//! A change touches only one service instance, so its cost does not depend on the number of
//! registrations. Only `set_check` updates the indexes derived from the checks.

mod changes;
mod expose;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use imbl::{OrdMap, OrdSet, ordmap::DiffItem};
use lictor_api::{
    CheckId, NodeName, ServiceId,
    types::{
        agent::{CheckDefinition, ServiceDefinition},
        catalog::NodeService,
        health::HealthCheck,
    },
};
use lictor_core::fsm::catalog::DuplicatedTagSize;
use tokio::time::Instant;

use super::{
    error::RegistrationError,
    registration::{self, CheckPolicy, Source},
    sidecar,
};

/// A service registered on this agent.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalService {
    /// The instance as it is registered in the catalog.
    pub service: NodeService,
    /// The definition with defaults filled in, without its sidecar.
    pub definition: ServiceDefinition,
    pub source: Source,
    /// For a sidecar, the ID of its parent service. Removing the parent also removes the sidecar.
    pub sidecar_of: Option<ServiceId>,
}

// With `Eq`, `Arc` compares pointers first, so a diff of two snapshots skips shared entries.
impl Eq for LocalService {}
impl Eq for LocalCheck {}

/// A check registered on this agent.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalCheck {
    /// The check's catalog entry. It omits the tags of the check's instance, to avoid one copy of
    /// the tags per check. [`LocalRegistrations::check_with_tags`] adds the tags, as the servers
    /// do.
    pub check: HealthCheck,
    /// The definition with defaults filled in.
    pub definition: CheckDefinition,
    pub source: Source,
    /// Whether the check is part of its service's definition, as opposed to a standalone check.
    pub of_service: bool,
    /// A counter that changes whenever the runner must restart, as for a new definition. Results
    /// from an older generation are ignored.
    pub generation: u64,
    /// When the check turned critical, or `None` if it is not critical.
    pub critical_since: Option<Instant>,
    /// When a TTL check expires.
    pub ttl_deadline: Option<Instant>,
    /// When to write the check's latest output to the catalog. If the output changes but the status
    /// does not, the write is postponed to reduce the load on the servers.
    pub output_sync_at: Option<Instant>,
    /// The latest registration or result whose catalog write is not postponed. `None` for
    /// maintenance mode entries.
    pub last_change: Option<Change>,
    /// Whether the catalog's status applies, because only Consul has run this check.
    pub is_result_unknown: bool,
}

/// A change of local state that must reach the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    /// A version of local state that includes the change.
    pub version: u64,
    pub at: Instant,
}

impl LocalCheck {
    /// Returns whether a task runs this check. Only maintenance mode entries have no task.
    pub fn has_runner(&self) -> bool {
        self.check.check_type != MAINTENANCE_CHECK_TYPE
    }

    /// Returns whether the check has been critical for `deregister_critical_service_after`.
    pub fn is_critical_too_long(&self, now: Instant) -> bool {
        let after = self.definition.deregister_critical_service_after.0;
        let expired = self.critical_since.is_some_and(|since| now - since >= after);
        expired && !after.is_zero() && !self.check.service_id.is_empty()
    }
}

/// A validated service and its sidecar, with defaults filled in.
#[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Registration {
    pub service: ServiceDefinition,
    #[serde(default)]
    pub sidecar: Option<ServiceDefinition>,
}

impl Registration {
    /// Returns the checks that are registered with the service and its sidecar.
    pub fn checks(&self) -> impl Iterator<Item = &CheckDefinition> {
        let of_sidecar = self.sidecar.iter().flat_map(|sidecar| &sidecar.checks);
        self.service.checks.iter().chain(of_sidecar)
    }
}

/// Type of the checks that maintenance mode adds.
pub const MAINTENANCE_CHECK_TYPE: &str = "maintenance";
/// ID of the critical check that maintenance mode adds to take the whole node out of service.
pub const NODE_MAINTENANCE_CHECK_ID: &str = "_node_maintenance";

/// Returns the ID of the critical check that maintenance mode adds to the service instance `id`.
pub fn service_maintenance_check_id(id: &ServiceId) -> CheckId {
    CheckId::from(format!("_service_maintenance:{id}"))
}

/// All services and checks registered on this agent. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct LocalRegistrations {
    services: OrdMap<ServiceId, Arc<LocalService>>,
    checks: OrdMap<CheckId, Arc<LocalCheck>>,
    /// Index of checks by instance. Node checks use an empty service ID.
    by_service: OrdSet<(ServiceId, CheckId)>,
    /// Checks whose new output has not been written to the catalog yet, ordered by when the write
    /// is due.
    deferred: OrdSet<(Instant, CheckId)>,
    /// The number of checks, excluding maintenance mode entries.
    runner_count: usize,
    exposed: expose::ExposedChecks,
    node: NodeName,
    generation: u64,
    /// Increases with every change that subscribers are notified of.
    version: u64,
    removed_services: BTreeSet<ServiceId>,
    /// Maps each removed check to its service ID, which is empty for node checks.
    removed_checks: BTreeMap<CheckId, ServiceId>,
}

impl LocalRegistrations {
    pub fn new(node: NodeName) -> Self {
        Self { node, ..Self::default() }
    }

    /// Returns all services, by ID.
    pub fn services(&self) -> impl Iterator<Item = &Arc<LocalService>> {
        self.services.values()
    }

    pub fn service(&self, id: &str) -> Option<&Arc<LocalService>> {
        self.services.get(id)
    }

    /// Returns all checks, by ID.
    pub fn checks(&self) -> impl Iterator<Item = &Arc<LocalCheck>> {
        self.checks.values()
    }

    /// Returns the number of checks, excluding maintenance mode entries.
    pub fn runner_count(&self) -> usize {
        self.runner_count
    }

    pub fn check(&self, id: &str) -> Option<&Arc<LocalCheck>> {
        self.checks.get(id)
    }

    /// Returns an instance's checks in ID order. An empty `id` selects the node checks.
    pub fn service_checks<'a>(
        &'a self,
        id: &ServiceId,
    ) -> impl Iterator<Item = &'a Arc<LocalCheck>> + use<'a> {
        let id = id.clone();
        self.by_service
            .range((id.clone(), CheckId::default())..)
            .take_while(move |(of, _)| *of == id)
            .filter_map(|(_, check)| self.checks.get(check))
    }

    /// Returns a check as the API reports it, including the instance's tags.
    pub fn check_with_tags(&self, local: &LocalCheck) -> HealthCheck {
        let service_tags = self.tags(&local.check.service_id).to_vec();
        HealthCheck { service_tags, ..local.check.clone() }
    }

    /// Returns the size of the service tags and names that the catalog copies into each check of an
    /// instance.
    pub fn duplicated_tag_size(&self, id: &ServiceId) -> DuplicatedTagSize {
        let service = self.service(id).map(|local| &local.service);
        DuplicatedTagSize::new(&self.node, service, self.service_checks(id).count())
    }

    fn tags(&self, id: &ServiceId) -> &[String] {
        self.service(id).map(|local| &*local.service.tags).unwrap_or_default()
    }

    /// Returns the IDs of the checks that were added, changed or removed since `before`.
    pub fn changed_checks<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = &'a CheckId> {
        before.checks.diff(&self.checks).map(|change| match change {
            DiffItem::Add(id, _)
            | DiffItem::Update { new: (id, _), .. }
            | DiffItem::Remove(id, _) => id,
        })
    }

    /// Returns the IDs of the registrations that were changed or removed since `before`. A
    /// `sidecar_service` is reported under its parent's ID.
    pub fn changed_registrations<'a>(&'a self, before: &'a Self) -> BTreeSet<&'a ServiceId> {
        let changes = before.services.diff(&self.services).flat_map(|change| match change {
            DiffItem::Add(id, local) | DiffItem::Remove(id, local) => [Some((id, local)), None],
            DiffItem::Update { old, new } => [Some(old), Some(new)],
        });
        BTreeSet::from_iter(
            changes.flatten().map(|(id, local)| local.sidecar_of.as_ref().unwrap_or(id)),
        )
    }

    /// Returns the IDs of the service instances whose definition or checks were added or changed
    /// since the snapshot `before`. An empty ID means that a node-level check changed.
    pub fn changed_services<'a>(&'a self, before: &'a Self) -> BTreeSet<&'a ServiceId> {
        let services = before.services.diff(&self.services).filter_map(|change| match change {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } => Some(id),
            DiffItem::Remove(..) => None,
        });
        let checks = self.changed_checks(before).filter_map(|id| self.checks.get(id));
        BTreeSet::from_iter(services.chain(checks.map(|local| &local.check.service_id)))
    }

    /// Returns whether every instance of the snapshot `before` still has its port and its parent,
    /// and every check still has its owner.
    pub(crate) fn keeps_ports_and_checks_of(&self, before: &Self) -> bool {
        let keeps_ports = before.services.diff(&self.services).all(|change| match change {
            DiffItem::Add(..) => true,
            DiffItem::Update { old: (_, old), new: (_, new) } => {
                old.service.port == new.service.port && old.sidecar_of == new.sidecar_of
            }
            DiffItem::Remove(..) => false,
        });
        let keeps_checks = before.checks.diff(&self.checks).all(|change| match change {
            DiffItem::Add(..) => true,
            DiffItem::Update { old: (_, old), new: (_, new) } => {
                old.check.service_id == new.check.service_id && old.of_service == new.of_service
            }
            DiffItem::Remove(..) => false,
        });
        keeps_ports && keeps_checks
    }

    /// Returns the checks whose postponed output must now be written to the catalog.
    pub fn checks_with_output_due(&self, now: Instant) -> impl Iterator<Item = &Arc<LocalCheck>> {
        let due = self.deferred.iter().take_while(move |(at, _)| *at <= now);
        due.filter_map(|(_, id)| self.checks.get(id))
    }

    /// Returns when the next postponed check output must be written to the catalog.
    pub fn next_output(&self, now: Instant) -> Option<Instant> {
        self.deferred.iter().map(|(at, _)| *at).find(|at| *at > now)
    }

    /// Returns the instances that were deregistered here and may still be in the catalog.
    pub fn removed_services(&self) -> &BTreeSet<ServiceId> {
        &self.removed_services
    }

    /// Returns the checks that were deregistered here and may still be in the catalog.
    pub fn removed_checks(&self) -> &BTreeMap<CheckId, ServiceId> {
        &self.removed_checks
    }

    /// Returns a service with its sidecar and embedded checks. The sidecar is omitted if it has a
    /// different source than the service, for example if the sidecar comes from a configuration
    /// file and the service from the HTTP API.
    pub fn registration(&self, id: &ServiceId) -> Option<Registration> {
        let service = self.service(id)?;
        let sidecar = self.find_sidecar(id).filter(|sidecar| sidecar.source == service.source);
        let sidecar = sidecar.map(|local| local.definition.clone());
        Some(Registration { service: service.definition.clone(), sidecar })
    }

    fn find_sidecar(&self, id: &ServiceId) -> Option<&Arc<LocalService>> {
        let sidecar = self.service(&sidecar::sidecar_id(id));
        sidecar.filter(|local| local.sidecar_of.as_ref() == Some(id))
    }

    fn free_port(&self, range: &RangeInclusive<u16>, id: &ServiceId) -> Result<u16, String> {
        if let Some(own) = self.service(id).filter(|own| range.contains(&own.service.port)) {
            return Ok(own.service.port);
        }
        let ports = self.services().map(|local| local.service.port);
        let taken = BTreeSet::from_iter(ports.filter(|port| range.contains(port)));
        range.clone().find(|port| !taken.contains(port)).ok_or_else(|| {
            format!(
                "no port provided for sidecar_service and none left in the configured range [{}, {}]",
                range.start(),
                range.end()
            )
        })
    }
}

impl LocalRegistrations {
    /// Validates a service and its sidecar, and fills in their defaults. The services that are
    /// already registered on this agent determine which sidecar ports are free.
    ///
    /// # Errors
    /// [`RegistrationError`] names the first invalid field.
    pub fn plan_service(
        &self,
        definition: ServiceDefinition,
        source: Source,
        policy: CheckPolicy,
        sidecar_ports: &RangeInclusive<u16>,
    ) -> Result<Registration, RegistrationError> {
        let mut service = registration::service(definition, source, policy)?;
        let requested = service.connect.as_mut().and_then(|connect| connect.sidecar_service.take());
        let sidecar = match requested {
            None => None,
            Some(requested) => {
                let id = sidecar::sidecar_id(&service.id);
                let sidecar = sidecar::expand(&service, *requested, policy.is_ipv6_node, || {
                    self.free_port(sidecar_ports, &id)
                })?;
                Some(registration::service(sidecar, source, policy)?)
            }
        };
        let proxies = [Some(&service), sidecar.as_ref()].into_iter().flatten();
        for proxy in proxies.flat_map(|it| &it.proxy) {
            registration::validate_expose(proxy)?;
            registration::validate_mesh_gateway_modes(proxy)?;
        }
        registration::validate_gateway(&service)?;
        self.warn_about_replaced_checks(&service.checks);
        Ok(Registration { service, sidecar })
    }

    /// Validates a standalone check and fills in its defaults.
    pub fn plan_check(
        &self,
        definition: CheckDefinition,
        source: Source,
        policy: CheckPolicy,
    ) -> Result<CheckDefinition, RegistrationError> {
        let definition = registration::check(definition, source, policy)?;
        if !definition.service_id.is_empty() && self.service(&definition.service_id).is_none() {
            return Err(RegistrationError::NoSuchService(definition.service_id));
        }
        self.warn_about_replaced_checks(std::slice::from_ref(&definition));
        Ok(definition)
    }

    /// Logs a warning for each check that replaces another service's check with the same ID.
    /// COMPAT: check IDs are unique per agent, not per service.
    fn warn_about_replaced_checks(&self, checks: &[CheckDefinition]) {
        for check in checks {
            let known = self.check(&check.id).map(|known| &known.check.service_id);
            if let Some(other) = known.filter(|other| **other != check.service_id) {
                tracing::warn!(target: "agent", check = %check.id, service = %check.service_id, of = %other, "a check of another service has this ID and is replaced");
            }
        }
    }

    /// Adds the instance's existing checks to a new definition. COMPAT: registering a service again
    /// keeps its checks unless the request asks to replace them.
    pub fn keep_existing_checks(&self, definition: &mut ServiceDefinition) {
        let Some(old) = self.service(&definition.id) else { return };
        let new = BTreeSet::from_iter(definition.checks.iter().map(|check| check.id.clone()));
        let older = old.definition.checks.iter().filter(|check| !new.contains(&check.id));
        definition.checks.extend(older.cloned());
    }
}
