//! Keeps a token from acting under a name that belongs to another team.
//!
//! ACL rules match a name as written, but the catalog, the entries and the intentions ignore case.

use std::collections::BTreeSet;

use lictor_api::{
    names::fold,
    types::{
        config_entry::{
            API_GATEWAY, ConfigEntry, INGRESS_GATEWAY, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
            SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER, TERMINATING_GATEWAY,
        },
        security::{Rule, Violation},
    },
};
use lictor_core::{
    acl::{Access, Caller, Resource},
    state::State,
};

use crate::intention::IntentionRef;

/// The kinds of entries that the owner of a service writes.
pub(super) const OWNED_KINDS: [&str; 5] =
    [SERVICE_DEFAULTS, SERVICE_INTENTIONS, SERVICE_RESOLVER, SERVICE_ROUTER, SERVICE_SPLITTER];

/// `resource` selects the rules for services or for intentions.
pub(super) fn may_write(caller: &Caller, resource: Resource, name: &str) -> bool {
    caller.may(&match resource {
        Resource::Intention => Access::Intention { destination: name, write: true },
        _ => Access::Leaf { service: name },
    })
}

pub(super) fn check(
    state: &State,
    caller: &Caller,
    resource: Resource,
    name: &str,
) -> Vec<Violation> {
    // A wildcard needs permission for all names.
    if name.starts_with('*') {
        return Vec::new();
    }
    let is_own = |spelling: &str| spelling == name || may_write(caller, resource, spelling);
    let suffix = check_suffix(state, name).filter(|_| caller.writes_only_by_prefix(resource, name));
    check_spelling(state, name, is_own).into_iter().chain(suffix).collect()
}

pub(super) fn check_suffix(state: &State, name: &str) -> Option<Violation> {
    let namespace = state.claims.qualified_namespace_of(name)?;
    let problem = format!(
        "{name:?} belongs to the Kubernetes namespace {namespace:?}, so a prefix rule does not grant it"
    );
    Some(Rule::ReservedSuffix.violation(name, problem))
}

/// An entry proves ownership too, so nobody can lock the owner out while it has no instance.
fn check_spelling(state: &State, name: &str, is_own: impl Fn(&str) -> bool) -> Option<Violation> {
    if registered_spellings(state, name).any(&is_own)
        || configured_spellings(state, name).any(&is_own)
    {
        return None;
    }
    // A destination has a link instead of instances.
    let linked = state.catalog.link(name).filter(|it| it.destination.is_some());
    match registered_spellings(state, name).chain(linked.map(|it| it.name.as_str())).next() {
        Some(other) => Some(other_spelling(Rule::NameSpelling, name, other)),
        None => check_entry_spelling(state, name, is_own),
    }
}

/// Checks the name of a service without instances.
pub(super) fn check_entry_spelling(
    state: &State,
    name: &str,
    is_own: impl Fn(&str) -> bool,
) -> Option<Violation> {
    if configured_spellings(state, name).any(&is_own) {
        return None;
    }
    if let Some(other) = configured_spellings(state, name).next() {
        return Some(other_spelling(Rule::EntrySpelling, name, other));
    }
    // Any team can name any source. Only lower case counts, so that no team can lock such a name.
    let lower_case = Some(fold(name)).filter(|it| !is_own(it))?;
    let entries = state.config_entries.intentions_from(name);
    let mut intentions = entries.filter_map(|it| IntentionRef::find(it, name));
    intentions.find(|it| it.source.written_name() == lower_case)?;
    let problem = format!(
        "{name:?} is the same service as the source {lower_case:?} of an intention (see lictor intention match -source)"
    );
    Some(Rule::EntrySpelling.violation(name, problem))
}

pub(super) fn other_spelling(rule: Rule, name: &str, other: &str) -> Violation {
    let problem = format!(
        "{name:?} is the same service as the existing {other:?}, so its token needs permission for both"
    );
    rule.violation(name, problem)
}

pub(super) fn registered_spellings<'a>(
    state: &'a State,
    name: &str,
) -> impl Iterator<Item = &'a str> + use<'a> {
    let proxies =
        state.catalog.connect_instances(name).filter_map(|it| it.service.mesh_destination());
    state.catalog.service_instances(name).map(|it| it.service.service.as_str()).chain(proxies)
}

fn configured_spellings<'a>(state: &'a State, name: &'a str) -> impl Iterator<Item = &'a str> {
    let kinds = OWNED_KINDS.into_iter().chain([API_GATEWAY, INGRESS_GATEWAY, TERMINATING_GATEWAY]);
    let entries = kinds.filter_map(|kind| state.config_entries.get(kind, name));
    entries
        .flat_map(|it| spellings_of(it))
        .chain(state.catalog.link(name).map(|it| it.name.as_str()))
}

/// Each intention has its own spelling of the destination.
pub(super) fn spellings_of(entry: &ConfigEntry) -> BTreeSet<&str> {
    match entry {
        ConfigEntry::ServiceIntentions(it) if !it.sources.is_empty() => {
            let written = it.sources.iter().map(|source| source.written.destination.as_str());
            written.map(|name| if name.is_empty() { &it.name } else { name }).collect()
        }
        _ => [entry.name()].into(),
    }
}
