//! Repeats the validation of a write for a stored entry. A restore or an older version may have
//! stored an entry that a write rejects.

use lictor_api::types::config_entry::{ConfigEntry, InvalidEntry, unapplied::UnappliedEntry};
use lictor_core::state::{ConfigEntries, State};
use lictor_validation::{check_sidecar_settings, printable};

use super::{
    check_entry,
    restrictions::http_authorization_fault,
    warnings::{append_warning, unapplied_settings},
};
use crate::{
    chain, intention,
    selection::{has_requests, may_declare_http},
};

const SETTING_IGNORED: &str = "the invalid setting may have no effect";
const CALLERS_DENIED: &str =
    "callers are denied if their permissions or JWT requirement cannot be applied";

/// A reason why a write would reject a stored entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EntryFault {
    pub error: InvalidEntry,
    /// How traffic behaves while the entry is stored.
    pub effect: &'static str,
}

/// Returns the first error of each validation stage. Compiles the entry's regular expressions and
/// its discovery chain, so it must not run on the async runtime.
pub fn check_stored_entry(entries: &ConfigEntries, entry: &ConfigEntry) -> Vec<EntryFault> {
    find_faults(entries, entry, &|_| false)
}

fn find_faults(
    entries: &ConfigEntries,
    entry: &ConfigEntry,
    declares_http: chain::check::DeclaresHttp<'_>,
) -> Vec<EntryFault> {
    let stages = [
        (check_fields(entry), field_effect(entry)),
        (check_sidecar_settings(entry), sidecar_effect(entry)),
        (chain::check::check_stored(entries, entry, declares_http), conflict_effect(entry)),
    ];
    let faults = stages.into_iter();
    faults
        .filter_map(|(checked, effect)| Some(EntryFault { error: checked.err()?, effect }))
        .collect()
}

/// Like [`unapplied_settings`], but also reports the faults of [`check_stored_entry`].
pub fn review_stored_entry(state: &State, entry: &ConfigEntry) -> Option<UnappliedEntry> {
    let entries = &state.config_entries;
    let declares_http =
        |service: &str| has_requests(state, service) || may_declare_http(state, service);
    let mut review = unapplied_settings(entries, entry);
    for EntryFault { error, effect } in find_faults(entries, entry, &declares_http) {
        let warning = format!("the entry is invalid: {}; {effect}", printable(&error.to_string()));
        review = Some(append_warning(entry, review, &warning));
    }
    match http_authorization_fault(entries, entry) {
        Some(warning) => Some(append_warning(entry, review, warning)),
        None => review,
    }
}

fn check_fields(entry: &ConfigEntry) -> Result<(), InvalidEntry> {
    let mut document = None;
    if let ConfigEntry::ServiceIntentions(intentions) = entry {
        // The stored form has fields that a request may not have.
        document = Some(ConfigEntry::ServiceIntentions(intentions.to_written_form()).to_value());
        for source in &intentions.sources {
            intention::convert_permissions(&source.permissions).map_err(|error| {
                InvalidEntry::Rule(format!("the source {:?} is denied: {error}", source.name))
            })?;
        }
    }
    match ConfigEntry::read(document.unwrap_or_else(|| entry.to_value())) {
        Ok(_) | Err(InvalidEntry::Controlled) => {}
        Err(error) => return Err(error),
    }
    if matches!(entry, ConfigEntry::Document(_)) {
        let problem = "it is stored in the format of another version; write it again";
        return Err(InvalidEntry::Rule(problem.to_owned()));
    }
    check_entry(entry)
}

fn field_effect(entry: &ConfigEntry) -> &'static str {
    match entry {
        ConfigEntry::Document(_) => "the whole entry has no effect",
        ConfigEntry::ServiceIntentions(_) => CALLERS_DENIED,
        _ => SETTING_IGNORED,
    }
}

fn sidecar_effect(entry: &ConfigEntry) -> &'static str {
    match entry {
        ConfigEntry::ApiGateway(_) | ConfigEntry::IngressGateway(_) => {
            "the gateway may not serve the listener as configured"
        }
        ConfigEntry::FileSystemCertificate(_) | ConfigEntry::InlineCertificate(_) => {
            "TLS handshakes that need the certificate fail"
        }
        ConfigEntry::HttpRoute(_) | ConfigEntry::TcpRoute(_) => {
            "gateways may not serve the route as configured"
        }
        ConfigEntry::JwtProvider(_) => "the provider's tokens may be rejected",
        ConfigEntry::ServiceResolver(_) => {
            "a subset with an invalid filter has no instances, and invalid load balancer settings \
             are not applied"
        }
        ConfigEntry::ServiceRouter(_) | ConfigEntry::ServiceSplitter(_) => {
            "sidecars may ignore all routes of the service, so requests can reach the wrong service"
        }
        ConfigEntry::TerminatingGateway(_) => "connections to the linked service may fail",
        _ => field_effect(entry),
    }
}

fn conflict_effect(entry: &ConfigEntry) -> &'static str {
    match entry {
        ConfigEntry::ApiGateway(_) | ConfigEntry::HttpRoute(_) => {
            "the gateway rejects the tokens of that provider"
        }
        ConfigEntry::ServiceDefaults(_) => "the rate limits are not enforced",
        ConfigEntry::ServiceIntentions(_) => CALLERS_DENIED,
        _ => "connections to the service fail",
    }
}
