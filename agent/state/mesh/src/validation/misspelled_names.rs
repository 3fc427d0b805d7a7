//! Warnings about intentions and terminating gateways that misspell the name of a service.
//!
//! An unknown name alone gets no warning, because entries often precede their services.

use std::{collections::BTreeSet, iter};

use lictor_api::{
    contract::SIDECAR_PROXY_SUFFIX,
    names::fold,
    namespace::{self, Pattern},
    peer_name,
    similar::most_similar,
    types::config_entry::{
        ConfigEntry, IntentionAction, SERVICE_DEFAULTS, ServiceIntentions, TerminatingGateway,
    },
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
    let local = intentions.sources.iter().filter(|it| peer_name::split(&it.name).0.is_empty());
    let sources = local.map(|source| {
        let is_deny = source.action == Some(IntentionAction::Deny);
        let effect = if is_deny { "its deny blocks" } else { "its intention affects" };
        ("source", source.name.as_str(), effect)
    });
    let names = iter::once(("destination", intentions.name.as_str(), "its intentions affect"));
    let catalog = &inspection.state.catalog;
    let is_linked = |name: &str| catalog.link(name).is_some();
    find_misspellings(inspection, names.chain(sources), is_linked, |_| true)
}

pub(super) fn misspelled_links(
    inspection: Inspection<'_>,
    gateway: &TerminatingGateway,
) -> Vec<String> {
    let services = gateway.services.iter();
    let names = services.map(|it| ("linked service", it.name.as_str(), "the gateway sends it"));
    let catalog = &inspection.state.catalog;
    let is_external = |name: &str| catalog.connect_instances(name).next().is_none();
    find_misspellings(inspection, names, |_| false, is_external)
}

/// Each item of `names` is the role of a name, the name, and the start of the consequence.
fn find_misspellings<'a>(
    inspection: Inspection<'_>,
    names: impl Iterator<Item = (&'a str, &'a str, &'a str)> + Clone,
    is_exempt: impl Fn(&str) -> bool,
    is_candidate: impl Fn(&str) -> bool,
) -> Vec<String> {
    // A warning about a hidden name would reveal that no such service exists.
    let unknown = names.clone().filter(|(_, name, _)| {
        !Pattern::parse(name).is_wildcard()
            && inspection.may_read_service(name)
            && !is_known(inspection.state, name)
            && !is_exempt(name)
    });
    let unknown: Vec<_> = unknown.take(MAX_UNKNOWN_NAMES).collect();
    if unknown.is_empty() {
        return Vec::new();
    }
    // An author who lists both of two similar names means two services.
    let listed: BTreeSet<String> = names.map(|(_, name, _)| fold(name).into_owned()).collect();
    let mut candidates = readable_services(inspection);
    candidates.retain(|name| !listed.contains(&*fold(name)) && is_candidate(name));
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
        || state.config_entries.get(SERVICE_DEFAULTS, service).is_some_and(|it| has_destination(it))
}

fn has_destination(entry: &ConfigEntry) -> bool {
    matches!(entry, ConfigEntry::ServiceDefaults(defaults) if defaults.destination.is_some())
}

fn readable_services(inspection: Inspection<'_>) -> Vec<&str> {
    let registered = inspection.state.catalog.service_names().map(|name| name.as_str());
    let claimed = inspection.state.claims.list().map(|claim| claim.service.as_str());
    let is_service =
        |name: &str| !name.ends_with(SIDECAR_PROXY_SUFFIX) && !Pattern::parse(name).is_wildcard();
    let defaults = inspection.state.config_entries.list(SERVICE_DEFAULTS);
    let destinations = defaults.filter(|entry| has_destination(entry)).map(|entry| entry.name());
    let names = registered.chain(claimed).chain(destinations);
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
