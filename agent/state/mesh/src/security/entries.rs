//! Checks a change to the config entries or intentions of a service.

use std::collections::BTreeSet;

use lictor_api::types::{
    config_entry::{ConfigEntry, SERVICE_DEFAULTS, SERVICE_INTENTIONS, ServiceDefaults},
    security::{Rule, Violation},
};
use lictor_core::{
    acl::{Caller, Resource},
    fsm::{self, Command, ConfigEntryCommand},
    state::{State, watch::ChangedTopics},
};

use super::{
    direct_addresses, is_administrator,
    names::{self, OWNED_KINDS, may_write},
    settings,
};
use crate::{
    extensions::ext_authz_extensions,
    gateway::all_refusals,
    routing::{add_chain_sources, service_key},
};

/// An eighth of the size that a secondary datacenter replicates.
const MAX_OWNED_BYTES: usize = 8 << 20;

/// Checks `command`, which the caller's ACL rules allow. `name` has the spelling of the request.
/// It can compile the routes of all gateways, so it must not run on the async runtime.
pub fn check_entry_change(
    state: &State,
    caller: &Caller,
    kind: &str,
    name: &str,
    command: &Command,
) -> Vec<Violation> {
    if !OWNED_KINDS.contains(&kind) {
        return Vec::from_iter(check_gateway(command));
    }
    let mut violations = names::check(state, caller, resource_of(kind), name);
    if let Some(stored) = find_foreign_entry(state, caller, kind, name) {
        let other = names::spellings_of(stored).pop_first().unwrap_or_default();
        violations.insert(0, names::other_spelling(Rule::NameSpelling, name, other));
    }
    if is_administrator(caller) || !violations.is_empty() {
        return violations;
    }
    let mut next = state.clone();
    fsm::apply(
        &mut next,
        state.raft_index() + 1,
        without_index_check(command),
        &mut ChangedTopics::default(),
    );
    let change = Change { state, next: &next, caller, kind, name };
    if kind == SERVICE_DEFAULTS {
        violations.extend(change.check_destination());
        violations.extend(change.check_authorization());
        violations.extend(change.check_direct_dialing());
    }
    violations.extend(change.check_other_backends());
    violations.extend(change.check_share());
    violations
}

fn check_gateway(command: &Command) -> Option<Violation> {
    let Command::ConfigEntry(change) = command else { return None };
    let ConfigEntryCommand::Upsert { entry, .. } = &**change else { return None };
    Some(Violation { affects_traffic: false, ..settings::check_trusted_proxies(entry)? })
}

/// A `cas` index that does not match yet can match when the command is applied.
fn without_index_check(command: &Command) -> Command {
    let mut command = command.clone();
    if let Command::ConfigEntry(change) = &mut command {
        let (ConfigEntryCommand::Upsert { expected, .. }
        | ConfigEntryCommand::Delete { expected, .. }) = &mut **change;
        *expected = None;
    }
    command
}

/// Returns an entry with a spelling of `name` that the caller may not write. A service can have
/// entries but no instance in this datacenter.
fn find_foreign_entry<'a>(
    state: &'a State,
    caller: &Caller,
    kind: &str,
    name: &str,
) -> Option<&'a ConfigEntry> {
    let get = |kind| state.config_entries.get(kind, name).map(|it| &**it);
    if let Some(replaced) = get(kind) {
        return Some(replaced).filter(|it| !name.starts_with('*') && !is_owner(caller, it));
    }
    let is_own = |spelling| may_write(caller, resource_of(kind), spelling);
    // COMPAT: older versions stored all intentions in lower case.
    let ignores_intentions = names::registered_spellings(state, name).any(is_own);
    let kinds =
        OWNED_KINDS.into_iter().filter(|it| !ignores_intentions || *it != SERVICE_INTENTIONS);
    let others = Vec::from_iter(kinds.filter_map(get));
    others
        .first()
        .copied()
        .filter(|_| !others.iter().flat_map(|it| names::spellings_of(it)).any(is_own))
}

struct Change<'a> {
    state: &'a State,
    next: &'a State,
    caller: &'a Caller,
    kind: &'a str,
    name: &'a str,
}

impl Change<'_> {
    fn violation(&self, rule: Rule, problem: String) -> Violation {
        rule.violation(self.name, problem)
    }

    fn old_and_new(&self) -> [Option<&ConfigEntry>; 2] {
        [self.state, self.next]
            .map(|it| it.config_entries.get(self.kind, self.name).map(|it| &**it))
    }

    /// The addresses redirect the connections of all transparent proxies. Without them, a denied
    /// caller connects directly.
    fn check_destination(&self) -> Option<Violation> {
        let (name, both) = (self.name, [self.state, self.next]);
        let [old, new] =
            both.map(|it| it.config_entries.find::<ServiceDefaults>(name)?.destination.as_ref());
        (old != new && super::links::is_linkable(&self.state.config_entries, name)).then(|| {
            let problem = format!("the token lacks permission 'mesh:write' to change or remove the linked Destination of {name:?}");
            self.violation(Rule::LinkedDestination, problem)
        })
    }

    fn check_authorization(&self) -> Option<Violation> {
        let name = self.name;
        let is_kept =
            |old| ext_authz_extensions(&self.next.config_entries, name).any(|it| it == old);
        let is_weakened =
            ext_authz_extensions(&self.state.config_entries, name).any(|old| !is_kept(old));
        (is_weakened && !may_write(self.caller, Resource::Intention, name)).then(|| {
            let problem =
                format!("the write changes or removes the ext-authz extension of {name:?}");
            self.violation(Rule::RequiredAuthorization, problem)
        })
    }

    fn check_direct_dialing(&self) -> Option<Violation> {
        let [old, new] =
            [self.state, self.next].map(|it| direct_addresses::is_direct(it, self.name));
        (new && !old).then(|| {
            direct_addresses::check_all_instances(self.next, Some(self.caller), self.name)
        })?
    }

    /// A target without a route takes the conditions of each backend that leads to it. A new
    /// reference could therefore cut it off from another team's backend.
    fn check_other_backends(&self) -> Vec<Violation> {
        let [old, new] =
            self.old_and_new().map(|it| it.map(ConfigEntry::destinations).unwrap_or_default());
        if new.is_subset(&old) {
            return Vec::new();
        }
        let mut own = BTreeSet::from([service_key(self.name)]);
        add_chain_sources(&self.next.config_entries, &mut own);
        let refusals = |state| {
            let others = all_refusals(state).filter(|it| !own.contains(&service_key(&it.backend)));
            BTreeSet::from_iter(others.map(|it| (it.rule, it.backend, it.target)))
        };
        let after = refusals(self.next);
        if after.is_empty() {
            return Vec::new();
        }
        let rules = BTreeSet::from_iter(after.difference(&refusals(self.state)).map(|it| it.0));
        let problem = format!(
            "a new target of {:?} already serves another backend of its gateway, under other conditions",
            self.name
        );
        let fix = "remove that target, or let its owner create an allow intention from each forwarding service";
        rules
            .into_iter()
            .map(|it| Violation { fix: fix.to_owned(), ..self.violation(it, problem.clone()) })
            .collect()
    }

    /// A token for all services belongs to no single team.
    fn check_share(&self) -> Option<Violation> {
        if may_write(self.caller, resource_of(self.kind), "") {
            return None;
        }
        let [old, new] = self.old_and_new().map(|it| it.map_or(0, size_of_entry));
        if new <= old {
            return None;
        }
        let all = OWNED_KINDS.into_iter().flat_map(|kind| self.next.config_entries.list(kind));
        let mut owned = all.filter(|it| is_owner(self.caller, it));
        let left = owned.try_fold(MAX_OWNED_BYTES, |left, it| left.checked_sub(size_of_entry(it)));
        left.is_none().then(|| {
            let problem = format!(
                "with {:?}, the config entries of one token exceed {MAX_OWNED_BYTES} bytes",
                self.name
            );
            self.violation(Rule::EntryShare, problem)
        })
    }
}

fn resource_of(kind: &str) -> Resource {
    if kind == SERVICE_INTENTIONS { Resource::Intention } else { Resource::Service }
}

fn is_owner(caller: &Caller, entry: &ConfigEntry) -> bool {
    names::spellings_of(entry)
        .into_iter()
        .any(|it| may_write(caller, resource_of(entry.kind()), it))
}

fn size_of_entry(entry: &ConfigEntry) -> usize {
    serde_json::to_vec(entry).map_or(0, |it| it.len())
}
