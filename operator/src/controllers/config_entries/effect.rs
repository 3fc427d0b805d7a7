//! Decides whether the stored intentions of a ServiceIntentions object are enforced as written.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    contract::NEW_NAMES_SOURCE_DESCRIPTION,
    list::join_first,
    namespace::Pattern,
    types::config_entry::{SERVICE_INTENTIONS, list, text},
};
use lictor_crds::{merge::Conflicts, schema::Condition};
use lictor_operator_base::claims::Owners;

use super::{emergency::EmergencyDenies, entry, objects::Object};
use crate::{
    catalog::registration::Notice, context::Context,
    controllers::exposure::enforcement::NO_SIDECAR, servers::Servers,
};

/// Reason for a source that names no service.
pub(super) const UNKNOWN_SOURCE: &str = "UnknownSource";
/// Maximum number of sources in a condition's message.
const MAX_NAMED_SOURCES: usize = 10;

/// What one reconciliation knows about the effect of intentions.
pub(super) struct Effects<'a> {
    pub(super) denies: EmergencyDenies<'a>,
    conflicts: Conflicts,
    /// The objects that pods do not enforce, by UID.
    unenforced: BTreeMap<String, Notice>,
    /// Whether the pods without a sidecar are known. They are not right after an election.
    knows_all_pods: bool,
    owners: &'a Owners,
    /// The services outside Kubernetes. `None` if a source may be in another datacenter.
    machine_services: Option<BTreeSet<String>>,
}

impl<'a> Effects<'a> {
    pub(super) async fn find<S: Servers>(
        context: &Context<S>,
        objects: &[&Object],
        denies: EmergencyDenies<'a>,
        conflicts: Conflicts,
        unenforced: Vec<Notice>,
        owners: &'a Owners,
    ) -> Self {
        let knows_all_pods = context.unprotected_services.borrow().is_some();
        let servers = &context.config.servers;
        let is_needed = !(servers.federated || servers.external)
            && objects.iter().any(|object| unclaimed_sources(object, owners).next().is_some());
        let machine_services = match is_needed {
            true => Some(context.servers.services_of_machines().await.unwrap_or_default()),
            false => None,
        };
        let by_uid = |notice: Notice| (notice.about.uid.clone().unwrap_or_default(), notice);
        let unenforced = unenforced.into_iter().map(by_uid).collect();
        Self { denies, conflicts, unenforced, knows_all_pods, owners, machine_services }
    }

    /// Makes the condition `Effective` of a synced object false if it is not enforced. `before` are
    /// the object's current conditions.
    pub(super) fn mark(&self, conditions: &mut [Condition], object: &Object, before: &[Condition]) {
        let [_, effective] = conditions else { return };
        let overruled = self.emergency_problem(object).or_else(|| self.conflict(object));
        let problem = overruled.or_else(|| {
            let found = || self.pod_problem(object, before).or_else(|| self.source_problem(object));
            (effective.status == "True").then(found).flatten()
        });
        if let Some((reason, message)) = problem {
            (effective.status, effective.reason, effective.message) =
                ("False".to_owned(), reason.to_owned(), message);
        }
    }

    fn emergency_problem(&self, object: &Object) -> Option<(&'static str, String)> {
        let denies = self.denies.of(object);
        let message = format!(
            "emergency denies override this object for these sources: {}; to lift one, run lictor \
             intention delete '{}' '{}'",
            join_first(denies.iter().map(|deny| &deny.name), MAX_NAMED_SOURCES),
            denies.first()?.name,
            entry::name(object)
        );
        Some(("EmergencyDeny", message))
    }

    fn conflict(&self, object: &Object) -> Option<(&'static str, String)> {
        let message = self.conflicts.get(&object.resource())?;
        (object.kind.entry == SERVICE_INTENTIONS).then(|| ("Conflict", message.clone()))
    }

    fn pod_problem(&self, object: &Object, before: &[Condition]) -> Option<(&'static str, String)> {
        let earlier = before.iter().find(|condition| condition.reason == NO_SIDECAR);
        if let Some(earlier) = earlier.filter(|_| !self.knows_all_pods) {
            return Some((NO_SIDECAR, earlier.message.clone()));
        }
        let notice = self.unenforced.get(object.data.metadata.uid.as_ref()?)?;
        Some((notice.reason, notice.note.clone()))
    }

    fn source_problem(&self, object: &Object) -> Option<(&'static str, String)> {
        let others = self.machine_services.as_ref()?;
        let unknown = unclaimed_sources(object, self.owners).filter(|name| !others.contains(*name));
        let names = join_first(unknown, MAX_NAMED_SOURCES);
        let message = format!(
            "these sources name no service: {names}; compare them with lictor claims, and set \
             namespace for a service of another namespace. A workload gets its name when its first \
             pod starts"
        );
        (!names.is_empty()).then_some((UNKNOWN_SOURCE, message))
    }
}

/// Returns the local services that the user has named as sources, and that no namespace owns.
fn unclaimed_sources<'a>(object: &'a Object, owners: &Owners) -> impl Iterator<Item = &'a str> {
    let sources = list(object.spec(), "sources").iter();
    let written = sources.filter(|source| {
        object.kind.entry == SERVICE_INTENTIONS
            && text(source, "peer").is_empty()
            && text(source, "description") != NEW_NAMES_SOURCE_DESCRIPTION
    });
    let names = written.map(|source| text(source, "name"));
    names.filter(|name| !Pattern::parse(name).is_wildcard() && !owners.contains_key(*name))
}
