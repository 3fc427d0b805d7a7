//! Warnings about intentions that misspell the name of a service.
//!
//! An unknown name alone gets no warning, because intentions often precede their services.

use std::{collections::BTreeSet, iter};

use lictor_api::{
    contract::SIDECAR_PROXY_SUFFIX,
    names::fold,
    namespace::{self, Pattern},
    similar::most_similar,
    types::config_entry::{IntentionAction, ServiceIntentions},
};
use lictor_core::state::State;
use lictor_validation::quote;

use crate::inspection::Inspection;

/// Maximum number of unknown names in one entry that are compared with the catalog.
const MAX_UNKNOWN_NAMES: usize = 64;

pub(super) fn misspelled_names(
    inspection: Inspection<'_>,
    intentions: &ServiceIntentions,
) -> Vec<String> {
    let sources = intentions.sources.iter().map(|source| {
        let is_deny = source.action == Some(IntentionAction::Deny);
        let effect = if is_deny { "its deny blocks" } else { "its intention affects" };
        ("source", source.name.as_str(), effect)
    });
    let names = iter::once(("destination", intentions.name.as_str(), "its intentions affect"));
    let names = names.chain(sources);
    // A warning about a hidden name would reveal that no such service exists.
    let unknown = names.clone().filter(|(_, name, _)| {
        !Pattern::parse(name).is_wildcard()
            && inspection.may_read_service(name)
            && !is_known(inspection.state, name)
    });
    let unknown: Vec<_> = unknown.take(MAX_UNKNOWN_NAMES).collect();
    if unknown.is_empty() {
        return Vec::new();
    }
    // An author who lists both of two similar names means two services.
    let listed: BTreeSet<String> = names.map(|(_, name, _)| fold(name).into_owned()).collect();
    let mut candidates = readable_services(inspection);
    candidates.retain(|name| !listed.contains(&*fold(name)));
    let in_time = unknown.into_iter().take_while(|_| !(inspection.is_expired)());
    let warnings = in_time.filter_map(|(role, name, effect)| {
        let meant = quote(find_meant_service(name, &candidates)?);
        let name = quote(name);
        Some(format!(
            "the {role} {name} is not in the catalog, so {effect} no traffic: did you mean {meant}?"
        ))
    });
    warnings.collect()
}

/// A claim covers pods that have an identity but are no instances, such as Jobs.
fn is_known(state: &State, service: &str) -> bool {
    state.catalog.service_instances(service).next().is_some()
        || state.catalog.connect_instances(service).next().is_some()
        || state.claims.owner(service).is_some()
}

fn readable_services(inspection: Inspection<'_>) -> Vec<&str> {
    let registered = inspection.state.catalog.service_names().map(|name| name.as_str());
    let claimed = inspection.state.claims.list().map(|claim| claim.service.as_str());
    let is_service =
        |name: &str| !name.ends_with(SIDECAR_PROXY_SUFFIX) && !Pattern::parse(name).is_wildcard();
    let names = registered.chain(claimed);
    names.filter(|name| is_service(name) && inspection.may_read_service(name)).collect()
}

/// Prefers a service whose name only adds a namespace.
fn find_meant_service<'a>(given: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let adds_namespace = |name: &&str| {
        namespace::split(name).is_some_and(|(short, _)| short.eq_ignore_ascii_case(given))
    };
    let qualified = candidates.iter().copied().find(adds_namespace);
    qualified.or_else(|| most_similar(given, candidates.iter().copied()))
}
