//! Merges the ServiceIntentions resources of one destination into one entry. Performs no I/O.
//!
//! Sources with different names keep their usual precedence, so one resource can deny `*` while
//! others allow single callers.
//!
//! INVARIANT: if resources disagree about a source, the entry allows no request that one of them
//! denies, and drops no JWT requirement.

use std::collections::BTreeMap;

use lictor_api::{
    contract::{META_K8S_RESOURCE, NEW_NAMES_SOURCE_DESCRIPTION},
    list::join_first,
    names::fold,
    types::config_entry::{
        IntentionAction, IntentionPermission, JwtRequirement, ServiceIntentions, SourceIntention,
    },
};

/// The servers' limit for a value in a source's meta.
const MAX_META_VALUE_BYTES: usize = 512;
/// Maximum number of resources in a conflict's message.
const MAX_NAMED_RESOURCES: usize = 5;

/// The share of one resource in an entry.
#[derive(Debug, Clone)]
pub struct Part {
    /// The resource, as `namespace/name`.
    pub resource: String,
    pub sources: Vec<SourceIntention>,
    pub jwt: Option<JwtRequirement>,
}

/// The first disagreement of each resource with another one, by `namespace/name`.
pub type Conflicts = BTreeMap<String, String>;

/// How far a source restricts its caller. The strictest one decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Strictness {
    Allow,
    Permissions,
    Deny,
}

/// A source with its resource.
type Written<'a> = (&'a str, SourceIntention);

impl Part {
    /// Returns the share of `resource` in a stored entry.
    pub fn stored(entry: &ServiceIntentions, resource: &str) -> Self {
        let is_own = |source: &&SourceIntention| is_from(entry, source, resource);
        let sources = Vec::from_iter(entry.sources.iter().filter(is_own).cloned());
        let jwt = entry.jwt.clone().filter(|_| !sources.is_empty());
        Self { resource: resource.to_owned(), sources, jwt }
    }
}

/// Returns whether `resource` has contributed a source of a stored entry. A source names its
/// resources unless it comes only from the one in the entry's meta.
pub fn is_from(entry: &ServiceIntentions, source: &SourceIntention, resource: &str) -> bool {
    let listed = source.legacy_meta.get(META_K8S_RESOURCE).or(entry.meta.get(META_K8S_RESOURCE));
    listed.is_some_and(|listed| listed.split(',').any(|name| name == resource))
}

/// Returns whether a source of the entry comes from a second resource.
pub fn is_merged(entry: &ServiceIntentions) -> bool {
    entry.sources.iter().any(|source| source.legacy_meta.contains_key(META_K8S_RESOURCE))
}

/// Replaces the sources and the JWT requirement of `entry` with the merged `parts`.
pub fn merge(entry: &mut ServiceIntentions, parts: &[Part]) -> Conflicts {
    let mut conflicts = Conflicts::new();
    let requiring = parts.iter().find(|part| part.jwt.is_some());
    entry.jwt = requiring.and_then(|part| part.jwt.clone());
    let mut by_name = BTreeMap::<String, Vec<Written<'_>>>::new();
    for part in parts {
        let other = requiring.filter(|requiring| requiring.jwt != part.jwt);
        if let Some(requiring) = other {
            let message = jwt_conflict_message(requiring, part);
            record(&mut conflicts, &[&requiring.resource, &part.resource], &message);
        }
        for mut source in part.sources.iter().cloned() {
            // An entry has room for one requirement.
            if other.is_some() && part.jwt.is_some() {
                (source.action, source.permissions) = (Some(IntentionAction::Deny), Vec::new());
            }
            let name = fold(&source.name).into_owned();
            by_name.entry(name).or_default().push((&part.resource, source));
        }
    }
    let meta = &entry.meta;
    let merged = by_name.into_values().filter_map(|all| merge_source(all, meta, &mut conflicts));
    entry.sources = merged.collect();
    conflicts
}

fn jwt_conflict_message(requiring: &Part, other: &Part) -> String {
    let effect = if other.jwt.is_some() { "are denied" } else { "need that JWT too" };
    format!(
        "{} requires a JWT for this destination, so the sources of {} {effect}; give both \
         resources the same jwt",
        requiring.resource, other.resource
    )
}

fn record(conflicts: &mut Conflicts, resources: &[&str], message: &str) {
    for resource in resources {
        conflicts.entry((*resource).to_owned()).or_insert_with(|| message.to_owned());
    }
}

fn strictness(source: &SourceIntention) -> Strictness {
    match source.action {
        Some(IntentionAction::Allow) => Strictness::Allow,
        None => Strictness::Permissions,
        Some(IntentionAction::Deny) => Strictness::Deny,
    }
}

/// Merges the sources that have one name. `meta` is that of the entry.
fn merge_source(
    mut all: Vec<Written<'_>>,
    meta: &BTreeMap<String, String>,
    conflicts: &mut Conflicts,
) -> Option<SourceIntention> {
    let resources = Vec::from_iter(all.iter().map(|(resource, _)| *resource));
    let strictest = all.iter().map(|(_, source)| strictness(source)).max()?;
    all.retain(|(_, source)| strictness(source) == strictest);
    // The servers recognize the restriction of a namespace by this description.
    all.sort_by_key(|(_, source)| source.description != NEW_NAMES_SOURCE_DESCRIPTION);
    let mut merged = all.first()?.1.clone();
    let differ = all.iter().any(|(_, source)| source.permissions != merged.permissions);
    if differ {
        merged.permissions = merge_permissions(&all);
    }
    let winners = Vec::from_iter(all.iter().map(|(resource, _)| *resource));
    if winners.len() < resources.len() || differ && merged.permissions.iter().any(denies) {
        let result = match strictest {
            Strictness::Deny => "it is denied",
            _ if differ => "denying permissions win",
            _ => "only its permissions apply",
        };
        let message = format!(
            "these resources disagree about the source {}, so {result}: {}; make them agree, or \
             keep the source in only one",
            merged.name,
            join_first(&resources, MAX_NAMED_RESOURCES)
        );
        record(conflicts, &resources, &message);
    }
    // In the API, the meta of a source replaces that of its entry.
    let mut own = meta.clone();
    own.insert(META_K8S_RESOURCE.to_owned(), list_within_limit(&winners));
    merged.legacy_meta = if own == *meta { BTreeMap::new() } else { own };
    Some(merged)
}

fn denies(permission: &IntentionPermission) -> bool {
    !matches!(permission, IntentionPermission::Parsed(parsed)
        if parsed.action == Some(IntentionAction::Allow))
}

/// Joins lists in which the first match applies. A list with denies comes first, and keeps its
/// exceptions. With several such lists, an exception could hide another list's deny, so all denies
/// come first.
fn merge_permissions(all: &[Written<'_>]) -> Vec<IntentionPermission> {
    let lists = all.iter().map(|(_, source)| &source.permissions);
    let (denying, allowing): (Vec<_>, Vec<_>) = lists.partition(|list| list.iter().any(denies));
    let mut merged = Vec::new();
    for permission in denying.iter().chain(&allowing).copied().flatten() {
        if !merged.contains(permission) {
            merged.push(permission.clone());
        }
    }
    if denying.iter().any(|list| *list != denying[0]) {
        merged.sort_by_key(|permission| !denies(permission));
    }
    merged
}

fn list_within_limit(resources: &[&str]) -> String {
    let mut list = resources.join(",");
    while list.len() > MAX_META_VALUE_BYTES {
        list.truncate(list.rfind(',').unwrap_or_default());
    }
    list
}

#[cfg(test)]
mod tests;
