//! Warnings about stored config entries that sidecars cannot apply in full.

use lictor_api::{
    names::prefix,
    types::config_entry::{ConfigEntry, unapplied::UnappliedEntry},
};
use lictor_core::state::ConfigEntries;

use crate::chain;

/// Maximum length of a validation error in a warning.
const MAX_ERROR_BYTES: usize = 500;

/// Describes the settings of `entry` that have no effect, including those that depend on the other
/// `entries`. Returns `None` if all settings apply.
pub fn unapplied_settings(entries: &ConfigEntries, entry: &ConfigEntry) -> Option<UnappliedEntry> {
    let unapplied = entry.unapplied();
    let ConfigEntry::ServiceResolver(resolver) = entry else { return unapplied };
    let has_hashing = resolver.load_balancer.iter().any(|it| !it.hash_policies.is_empty());
    let is_http = chain::is_http(&chain::protocol(entries, entry.name()));
    if !has_hashing || is_http {
        return unapplied;
    }
    let warning = "LoadBalancer.HashPolicies are not applied while the service has the protocol \
                   tcp, not even SourceIP: connections go to random instances";
    Some(append_warning(entry, unapplied, warning))
}

/// Shortens an error, and makes it one line of printable ASCII.
pub(super) fn printable(error: &str) -> String {
    let words: Vec<&str> = prefix(error, MAX_ERROR_BYTES).split_whitespace().collect();
    words.join(" ").replace(|character: char| !(' '..='~').contains(&character), "?")
}

pub(super) fn append_warning(
    entry: &ConfigEntry,
    unapplied: Option<UnappliedEntry>,
    warning: &str,
) -> UnappliedEntry {
    match unapplied {
        Some(known) => UnappliedEntry { warning: format!("{}; {warning}", known.warning), ..known },
        None => UnappliedEntry {
            kind: entry.kind().to_owned(),
            name: entry.name().to_owned(),
            partial: true,
            warning: warning.to_owned(),
        },
    }
}
