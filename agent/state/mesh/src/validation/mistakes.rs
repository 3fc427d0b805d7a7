//! Warnings about a valid write that probably does not do what its author meant.

use lictor_api::types::config_entry::{
    API_GATEWAY, ConfigEntry, HTTP_ROUTE, INGRESS_GATEWAY, SERVICE_RESOLVER, SERVICE_ROUTER,
    SERVICE_SPLITTER, TCP_ROUTE,
};
use lictor_core::{
    fsm::{self, Command, ConfigEntryCommand},
    state::{State, watch::ChangedTopics},
};
use lictor_validation::{MAX_WARNINGS, likely_mistakes};

use super::{
    empty_subsets::empty_subsets,
    gateway_targets::{
        GATEWAY_KINDS, earlier_settings_of_gateway, inbound_settings_of_gateway,
        intentions_of_gateway, redirected_route,
    },
    links::{links_with_sidecars, shared_addresses},
    misspelled_names::{misspelled_links, misspelled_names},
    unknown_parents::unknown_parents,
    warnings::unapplied_settings,
};
use crate::{attached_report::overridden_entries, inspection::Inspection, security::stored};

/// Returns the warning for a write of `entry` that has passed validation, as one line of printable
/// ASCII. It covers unapplied settings and likely mistakes. The state may or may not include the
/// write. Evaluates filters, so it must not run on the async runtime.
pub fn write_warning(inspection: Inspection<'_>, entry: &ConfigEntry) -> Option<String> {
    let mut mistakes = likely_mistakes(entry);
    mistakes.extend(crate::peer_report::write_warnings(inspection, entry));
    mistakes.extend(match entry {
        ConfigEntry::HttpRoute(route) => {
            let mut warnings = unknown_parents(inspection, &route.parents);
            warnings.extend(redirected_route(inspection, route));
            warnings
        }
        ConfigEntry::ServiceDefaults(defaults) if defaults.destination.is_some() => {
            let state = state_with_entry(inspection.state, entry);
            shared_addresses(Inspection { state: &state, ..inspection }, entry)
        }
        ConfigEntry::ServiceDefaults(defaults) => {
            Vec::from_iter(inbound_settings_of_gateway(inspection, defaults))
        }
        ConfigEntry::ServiceIntentions(intentions) => {
            let mut warnings = Vec::from_iter(intentions_of_gateway(inspection, intentions));
            warnings.extend(misspelled_names(inspection, intentions));
            warnings
        }
        ConfigEntry::TcpRoute(route) => unknown_parents(inspection, &route.parents),
        ConfigEntry::TerminatingGateway(gateway) => {
            let state = state_with_entry(inspection.state, entry);
            let mut warnings = shared_addresses(Inspection { state: &state, ..inspection }, entry);
            warnings.extend(misspelled_links(inspection, gateway));
            warnings.extend(links_with_sidecars(inspection, gateway));
            warnings
        }
        _ => Vec::new(),
    });
    if matches!(entry.kind(), SERVICE_RESOLVER | SERVICE_ROUTER | SERVICE_SPLITTER) {
        let state = state_with_entry(inspection.state, entry);
        let inspection = Inspection { state: &state, ..inspection };
        mistakes.extend(stored::write_warnings(inspection, entry));
        mistakes.extend(empty_subsets(inspection, entry));
        let overridden = overridden_entries(inspection).into_iter();
        let overridden = overridden
            .filter(|it| it.kind == entry.kind() && it.name.eq_ignore_ascii_case(entry.name()));
        mistakes.extend(overridden.map(|it| it.warning));
    }
    if matches!(entry.kind(), API_GATEWAY | HTTP_ROUTE | INGRESS_GATEWAY | TCP_ROUTE) {
        let state = &state_with_entry(inspection.state, entry);
        mistakes.extend(stored::write_warnings(Inspection { state, ..inspection }, entry));
    }
    if GATEWAY_KINDS.contains(&entry.kind()) {
        let state = &state_with_entry(inspection.state, entry);
        mistakes
            .extend(earlier_settings_of_gateway(Inspection { state, ..inspection }, entry.name()));
    }
    mistakes.truncate(MAX_WARNINGS);
    let unapplied = unapplied_settings(&inspection.state.config_entries, entry);
    let warnings: Vec<String> =
        unapplied.map(|it| it.warning).into_iter().chain(mistakes).collect();
    (!warnings.is_empty()).then(|| warnings.join("; "))
}

fn state_with_entry(state: &State, entry: &ConfigEntry) -> State {
    let upsert = ConfigEntryCommand::Upsert { entry: entry.clone(), expected: None };
    let command = Command::ConfigEntry(Box::new(upsert));
    let mut next = state.clone();
    fsm::apply(&mut next, state.raft_index() + 1, command, &mut ChangedTopics::default());
    next
}

#[cfg(test)]
mod tests;
