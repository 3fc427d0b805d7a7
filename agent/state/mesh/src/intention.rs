//! Evaluates intentions for connections and requests, and lists them as pairs of services.
//!
//! INVARIANT: of the matching intentions, the one with the narrowest destination decides, and then
//! the one with the narrowest source. A service is narrower than its namespace, which is narrower
//! than `*`. A source with L7 permissions or a JWT requirement is denied at L4. Stored and
//! queried names are both converted to lower case, so that no spelling bypasses a deny.
//!
//! INVARIANT: a peer's service matches only the sources of that peer.
//!
//! See Consul's "Service intentions", section "Precedence and match order".

mod default_policy;
mod new_names;
mod proxy_names;
mod request;
mod row;
mod validate;

pub use default_policy::DefaultPolicies;
pub use new_names::unlisted_names;
pub(crate) use proxy_names::denied_proxy_name;
pub use request::{RequestDecision, compile_request_rules, decide_request};
pub(crate) use request::{convert_permissions, convert_request_rules, restricts_requests};
pub use row::IntentionRef;
pub use validate::{InvalidIntention, validate};

use std::{borrow::Cow, cmp::Reverse};

pub use lictor_api::names::ANY;
use lictor_api::{
    names::fold,
    namespace::{Pattern, patterns_matching},
    peer_name,
    types::intention::{Intention, ServiceIntentions, SourceIntention},
};
use lictor_core::state::{ConfigEntries, State};

use crate::selection;

/// The authorization decision for a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// True if the connection may be opened.
    pub allow: bool,
    /// The reason, worded as in Consul.
    pub reason: String,
}

/// Authorizes a connection from service `source` to service `destination`. `default_allow`
/// applies when no intention matches.
pub fn decide(state: &State, source: &str, destination: &str, default_allow: bool) -> Decision {
    match find_for_name(state, source, destination) {
        Some(row) => {
            let layer = if row.inspects_requests() { "L7" } else { "L4" };
            Decision {
                allow: row.allows(),
                reason: format!("Matched {layer} intention: {}", describe(&row.to_intention())),
            }
        }
        None => Decision {
            allow: default_allow,
            reason: "Default behavior configured by ACLs".to_owned(),
        },
    }
}

/// Returns the name whose intentions decide the calls from `source` to `destination`. That can be
/// another name of the destination's pods (see [`crate::selection`]).
pub fn deciding_name<'a>(state: &State, source: &str, destination: &'a str) -> Cow<'a, str> {
    let Some(names) = selection::names_behind(state, destination) else {
        return destination.into();
    };
    let rank = |name: &String| {
        let row = find_for_name(state, source, name);
        let strength = row.map(|row| {
            (narrowness(&row.entry.name), !row.may_allow(), row.restricts_requests(), row.allows())
        });
        (strength, name.eq_ignore_ascii_case(destination))
    };
    names.into_iter().max_by_key(rank).map_or(destination.into(), Cow::Owned)
}

/// Returns 2 for the name of a service, 1 for `*.NAMESPACE` and 0 for `*`.
pub(crate) fn narrowness(name: &str) -> u8 {
    match Pattern::parse(name) {
        Pattern::Service(_) => 2,
        Pattern::Namespace(_) => 1,
        Pattern::Any => 0,
    }
}

/// Returns whether an intention that names `destination` denies `source` entirely.
pub(crate) fn denies_by_name(entries: &ConfigEntries, source: &str, destination: &str) -> bool {
    let entry = entries.intentions_for(destination);
    let row = entry.and_then(|entry| find_in_entry(entries, entry, source, destination));
    row.is_some_and(|row| !row.may_allow())
}

/// Returns whether a connection may be opened. Unlike [`decide`], it ignores claims.
pub fn permits(
    entries: &ConfigEntries,
    source: &str,
    destination: &str,
    default_allow: bool,
) -> bool {
    find_deciding_intention(entries, source, destination)
        .map_or(default_allow, IntentionRef::allows)
}

/// Returns the destination services that have an intention allowing `source`. The result can
/// include wildcards. It can also include destinations for which a deny intention has
/// higher precedence.
pub fn reachable<'a>(entries: &'a ConfigEntries, source: &'a str) -> impl Iterator<Item = &'a str> {
    intentions_matching_source(entries, source)
        .filter(|row| row.allows())
        .map(|row| row.entry.name.as_str())
}

/// Returns whether `source` may open a connection or send at least some HTTP requests.
pub fn may_send(
    entries: &ConfigEntries,
    source: &str,
    destination: &str,
    default_allow: bool,
) -> bool {
    find_deciding_intention(entries, source, destination)
        .map_or(default_allow, IntentionRef::may_allow)
}

/// Like [`reachable`], but also returns the destinations that decide each HTTP request separately.
pub fn possibly_reachable<'a>(
    entries: &'a ConfigEntries,
    source: &'a str,
) -> impl Iterator<Item = &'a str> {
    intentions_matching_source(entries, source)
        .filter(|row| row.may_allow())
        .map(|row| row.entry.name.as_str())
}

/// Returns the intentions of these entries, highest precedence first.
pub fn list<'a>(entries: impl IntoIterator<Item = &'a ServiceIntentions>) -> Vec<IntentionRef<'a>> {
    sort_by_precedence(&mut entries.into_iter().flat_map(IntentionRef::all))
}

/// Returns the intentions that can match connections to `destination`, highest precedence
/// first.
pub fn for_destination<'a>(entries: &'a ConfigEntries, destination: &str) -> Vec<IntentionRef<'a>> {
    list(patterns_matching(destination).filter_map(|name| entries.intentions_for(&name)))
}

/// Returns the intentions that can match connections from `source`, highest precedence
/// first.
pub fn for_source<'a>(entries: &'a ConfigEntries, source: &str) -> Vec<IntentionRef<'a>> {
    sort_by_precedence(&mut intentions_matching_source(entries, source))
}

/// Returns the intention between exactly these two names, ignoring case.
pub fn exact(state: &State, source: &str, destination: &str) -> Option<Intention> {
    IntentionRef::find(state.config_entries.intentions_for(destination)?, source)
        .map(IntentionRef::to_intention)
}

/// Returns the intention that was created with this ID through the legacy endpoints.
pub fn by_id(state: &State, id: &str) -> Option<Intention> {
    let (source, destination) = state.config_entries.intentions_with_id(id).next()?;
    exact(state, source, destination)
}

/// Checks that no other destination has an intention with one of the IDs in `sources`. With a
/// duplicate ID, an update by ID could change the wrong intention.
pub fn check_ids(
    entries: &ConfigEntries,
    destination: &str,
    sources: &[SourceIntention],
) -> Result<(), InvalidIntention> {
    let is_taken = |id: &str| {
        let owners: Vec<&str> = entries.intentions_with_id(id).map(|(_, owner)| owner).collect();
        // Accept an ID that this destination already uses, even if another destination uses it too.
        // Otherwise a config entry that already has a duplicate ID could never be updated.
        !owners.is_empty() && !owners.contains(&&*fold(destination))
    };
    match sources.iter().position(|source| is_taken(&source.legacy_id)) {
        Some(index) => Err(InvalidIntention::IdTaken(index, sources[index].legacy_id.clone())),
        None => Ok(()),
    }
}

/// Formats an intention as in Consul's reasons and errors.
pub fn describe(intention: &Intention) -> String {
    let id = match intention.id.as_str() {
        "" => String::new(),
        id => format!("ID: {id}, "),
    };
    let verdict = match intention.permissions.len() {
        0 => {
            let action = intention.action.unwrap_or_default();
            format!("Action: {}", action.as_str().to_ascii_uppercase())
        }
        count => format!("Permissions: {count}"),
    };
    format!(
        "{}/{} => {}/{} ({id}Precedence: {}, {verdict})",
        intention.source_ns,
        intention.source(),
        intention.destination_ns,
        intention.destination_name,
        intention.precedence,
    )
}

/// Returns the intentions that can match connections from a source, ignoring case.
fn intentions_matching_source<'a: 'b, 'b>(
    entries: &'a ConfigEntries,
    source: &'b str,
) -> impl Iterator<Item = IntentionRef<'a>> + use<'a, 'b> {
    patterns_matching(source).flat_map(move |name| {
        entries.intentions_from(&name).filter_map(move |entry| IntentionRef::find(entry, &name))
    })
}

/// Returns the intention that decides a connection or a request, if any.
pub fn find_deciding_intention<'a>(
    entries: &'a ConfigEntries,
    source: &str,
    destination: &str,
) -> Option<IntentionRef<'a>> {
    let mut stored = patterns_matching(destination).filter_map(|it| entries.intentions_for(&it));
    stored.find_map(|entry| find_in_entry(entries, entry, source, destination))
}

fn find_in_entry<'a>(
    entries: &ConfigEntries,
    entry: &'a ServiceIntentions,
    source: &str,
    destination: &str,
) -> Option<IntentionRef<'a>> {
    patterns_matching(source).find_map(|it| {
        IntentionRef::find(entry, &it)
            .or_else(|| proxy_names::find_denial(entries, destination, entry, &it))
    })
}

/// Returns the intention that decides at the sidecars of `destination`.
pub(crate) fn find_enforced_intention<'a>(
    state: &'a State,
    source: &str,
    destination: &str,
) -> Option<IntentionRef<'a>> {
    find_for_name(state, source, &deciding_name(state, source, destination))
}

/// Like [`find_deciding_intention`], but also denies [`unlisted_names`], as sidecars do.
fn find_for_name<'a>(
    state: &'a State,
    source: &str,
    destination: &str,
) -> Option<IntentionRef<'a>> {
    let entries = &state.config_entries;
    let mut stored = patterns_matching(destination).filter_map(|it| entries.intentions_for(&it));
    stored.find_map(|entry| {
        new_names::find_denial(state, entry, source)
            .or_else(|| find_in_entry(entries, entry, source, destination))
    })
}

fn sort_by_precedence<'a>(
    rows: &mut dyn Iterator<Item = IntentionRef<'a>>,
) -> Vec<IntentionRef<'a>> {
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| {
        let (peer, source) = peer_name::split(&row.source.name);
        (Reverse(row.source.shown_precedence()), peer, Pattern::parse(source), &row.entry.name)
    });
    rows
}

#[cfg(test)]
mod tests;
