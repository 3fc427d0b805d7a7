//! Validation of config entry writes. Stored entries and log entries are never rejected.
//!
//! A write passes three stages:
//!
//! 1. [`ConfigEntry::read`] parses the request and checks the rules that clients also run.
//! 2. [`check_entry`] checks the other cheap rules that need no state. It reveals nothing about
//!    other entries, so it can run before authorization.
//! 3. [`check_change`] checks that sidecars can use the entry, and checks the write or delete
//!    against the other entries. It compiles regular expressions, so it runs after authorization.

mod jwt_provider;
mod proxy_settings;
mod request_rules;
mod warnings;

use lictor_api::types::config_entry::{ConfigEntry, InvalidEntry, unapplied::UnappliedEntry};
use lictor_core::{
    fsm::{Command, ConfigEntryCommand, IntentionCommand},
    state::{ConfigEntries, State},
};

pub use self::warnings::unapplied_settings;
use crate::{chain, intention};

/// Checks the cheap validation rules for a config entry that only servers enforce.
pub fn check_entry(entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    entry.check_required_extensions()?;
    let ConfigEntry::ServiceIntentions(entry) = entry else { return Ok(()) };
    intention::validate(entry).map_err(|error| InvalidEntry::Rule(error.to_string()))
}

/// Checks that sidecars can use every setting of an entry. Compiles the entry's regular
/// expressions and filters, so it must not run on the async runtime.
pub fn check_sidecar_settings(entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    let checked = match entry {
        ConfigEntry::JwtProvider(provider) => jwt_provider::check_provider(provider),
        ConfigEntry::ProxyDefaults(defaults) => proxy_settings::check_proxy_config(defaults),
        ConfigEntry::ServiceDefaults(defaults) => proxy_settings::check_header_limit(defaults)
            .and_then(|()| request_rules::check_rate_limits(defaults)),
        ConfigEntry::ServiceIntentions(intentions) => request_rules::check_intentions(intentions),
        ConfigEntry::ServiceResolver(resolver) => request_rules::check_resolver(resolver),
        ConfigEntry::ServiceRouter(router) => request_rules::check_router(router),
        ConfigEntry::ServiceSplitter(splitter) => request_rules::check_splitter(splitter),
        _ => Ok(()),
    };
    checked.map_err(InvalidEntry::Rule)
}

/// Like [`unapplied_settings`], but also reports the error that a write of `entry` would get. An
/// older version may have stored such an entry. As costly as [`check_sidecar_settings`].
pub fn review_stored_entry(entries: &ConfigEntries, entry: &ConfigEntry) -> Option<UnappliedEntry> {
    let unapplied = unapplied_settings(entries, entry);
    let checked = entry.check_required_extensions().and_then(|()| check_stored_permissions(entry));
    match checked.and_then(|()| check_sidecar_settings(entry)) {
        Ok(()) => unapplied,
        Err(error) => Some(warnings::append_error(entry, unapplied, &error)),
    }
}

/// Repeats the checks that [`ConfigEntry::read`] applies to the permissions of a new entry.
fn check_stored_permissions(entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    let ConfigEntry::ServiceIntentions(entry) = entry else { return Ok(()) };
    for source in &entry.sources {
        intention::convert_permissions(&source.permissions).map_err(|error| {
            InvalidEntry::Rule(format!("the source {:?} is denied: {error}", source.name))
        })?;
    }
    Ok(())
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
        request_rules::check_source(source).map_err(InvalidEntry::Rule)?;
    }
    chain::check::check_change(state, command)
}

#[cfg(test)]
mod tests;
