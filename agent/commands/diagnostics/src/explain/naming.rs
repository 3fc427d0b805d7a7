//! The steps of `lictor explain` that concern names: their namespace, wildcards and suggestions.

use std::collections::BTreeMap;

use lictor_api::{
    contract::SIDECAR_PROXY_SUFFIX,
    names::fold,
    namespace::{self, Pattern},
};
use strsim::osa_distance;

use super::facts::ExplainFacts;
use crate::diagnosis::{Finding, Verdict};

/// Maximum number of services suggested for one unknown name.
const MAX_SUGGESTIONS: usize = 5;

/// Reports that a short destination name was resolved in the source's namespace.
pub(super) fn short_destination_finding(facts: &ExplainFacts) -> Option<Finding> {
    let (source, destination) = (&facts.source.name, &facts.destination.name);
    let own = facts.owners.qualified_namespace_of(source)?;
    let given = &facts.destination_argument;
    (*destination == format!("{given}.{own}")).then(|| {
        let text = format!("{given} means {destination}, because {source} is in namespace {own}");
        Finding::ok("name", text)
    })
}

/// Warns that a wildcard has no instances or sidecars to check.
pub(super) fn wildcard_finding(facts: &ExplainFacts) -> Option<Finding> {
    let names = [&facts.source.name, &facts.destination.name];
    let wildcard = names.into_iter().find(|name| Pattern::parse(name).is_wildcard())?;
    let text = format!(
        "{wildcard} is a wildcard, so only intentions are checked; an intention for a single \
         service can override the result"
    );
    Some(Finding::new(Verdict::Warning, "name", text, "name two services to check all steps"))
}

/// Returns the message for an unregistered service. It suggests services with the same short name,
/// or else a similar name.
pub(super) fn unregistered_service_message(facts: &ExplainFacts, given: &str) -> String {
    let mut suggestions = same_short_name(facts, given);
    if suggestions.is_empty() {
        let similar = most_similar_name(given, facts.names.iter().flat_map(BTreeMap::keys));
        suggestions.extend(similar.map(String::as_str));
    }
    if suggestions.is_empty() {
        return format!("no service {given} is registered");
    }
    format!("no service {given} is registered; did you mean {}?", suggestions.join(" or "))
}

/// Returns how the source can name the services that share the destination's short name.
pub(super) fn other_namespace_advice(facts: &ExplainFacts) -> Option<String> {
    let others = same_short_name(facts, &facts.destination.name).into_iter();
    let names = Vec::from_iter(others.map(|it| facts.upstream_name(it)));
    (!names.is_empty())
        .then(|| format!("write {} in this command and in upstreams", names.join(" or ")))
}

/// Returns the name closest to `given`, if it is similar enough to suggest a typo.
pub(super) fn most_similar_name<'a>(
    given: &str,
    names: impl Iterator<Item = &'a String>,
) -> Option<&'a String> {
    let name = fold(given);
    let (edits, known) = names.map(|known| (osa_distance(&name, &fold(known)), known)).min()?;
    // A long namespace must not make all of its services look similar.
    let length = short_name(&name).len();
    (edits <= (length / 3).max(1) && edits < length).then_some(known)
}

/// Returns the registered services that differ from `given` only in their namespace.
fn same_short_name<'a>(facts: &'a ExplainFacts, given: &str) -> Vec<&'a str> {
    // A proxy such as `db.prod-sidecar-proxy` would look like `db` in another namespace.
    let is_proxy = |name: &str| name.ends_with(SIDECAR_PROXY_SUFFIX);
    let names = facts.names.iter().flat_map(BTreeMap::keys).map(String::as_str);
    names
        .filter(|name| !is_proxy(name) && !name.eq_ignore_ascii_case(given))
        .filter(|name| short_name(name).eq_ignore_ascii_case(short_name(given)))
        .take(MAX_SUGGESTIONS)
        .collect()
}

fn short_name(name: &str) -> &str {
    namespace::split(name).map_or(name, |(short, _)| short)
}
