//! Validation of config entry writes. Stored entries and log entries are never rejected.
//!
//! A write passes three stages:
//!
//! 1. [`ConfigEntry::read`] parses the request and checks the rules that clients also run.
//! 2. [`check_entry`] checks the other cheap rules that need no state. It reveals nothing about
//!    other entries, so it can run before authorization.
//! 3. [`check_change`] checks that sidecars can use the entry, and checks the write or delete
//!    against the other entries. It compiles regular expressions, so it runs after authorization.
//!
//! After a successful write, [`write_warning`] reports unapplied settings and likely mistakes.

mod empty_subsets;
mod gateway_targets;
mod links;
mod misspelled_names;
mod mistakes;
mod restrictions;
mod stored;
mod unknown_datacenters;
mod unknown_parents;
mod warnings;

use lictor_api::types::config_entry::{ConfigEntry, InvalidEntry};
use lictor_core::{
    fsm::{Command, ConfigEntryCommand, IntentionCommand},
    state::State,
};
use lictor_validation::{check_sidecar_settings, check_source};

pub use self::{
    gateway_targets::ignored_by_gateway,
    mistakes::write_warning,
    restrictions::{lost_proxy_restrictions, lost_restrictions},
    stored::{EntryFault, check_stored_entry, review_stored_entry},
    unknown_datacenters::unknown_datacenters,
    warnings::unapplied_settings,
};
use crate::{chain, intention, selection};

/// Checks the cheap validation rules for a config entry that only servers enforce.
pub fn check_entry(entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    entry.check_required_extensions()?;
    let ConfigEntry::ServiceIntentions(entry) = entry else { return Ok(()) };
    intention::validate(entry).map_err(|error| InvalidEntry::Rule(error.to_string()))
}

/// Checks that sidecars can use what `command` writes, and that the config entries would still be
/// consistent afterwards.
///
/// # Errors
/// [`InvalidEntry::Rule`] names the invalid field or the conflicting entry.
pub fn check_change(state: &State, command: &Command) -> Result<(), InvalidEntry> {
    if let Command::ConfigEntry(command) = command
        && let ConfigEntryCommand::Upsert { entry, .. } = &**command
    {
        check_sidecar_settings(entry)?;
    }
    if let Command::Intention(command) = command
        && let IntentionCommand::Upsert { source, .. } = &**command
    {
        check_source(source).map_err(InvalidEntry::Rule)?;
    }
    chain::check::check_change(state, command, |next_state, service, may_be_unknown| {
        selection::has_requests(next_state, service)
            || may_be_unknown && selection::may_declare_http(next_state, service)
    })
}

#[cfg(test)]
mod tests;
