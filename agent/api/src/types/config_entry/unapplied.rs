//! The config entry kinds and fields that servers store but that have no effect on traffic.
//!
//! [`TABLE`] is the source of the warnings about them: the response header of a write, `doctor`,
//! `explain`, the web UI, admission warnings and the CRD status. Implementing a field means
//! removing it from the table.

mod table;

use serde::{Deserialize, Serialize};

use self::table::{Limitation, Scope, Setting, TABLE};
use super::{
    ConfigEntry, EnvoyExtension, InvalidEntry,
    ext_authz::{EXT_AUTHZ, ExtAuthz},
};
use crate::list::join_first;
use crate::{
    contract::META_K8S_CLUSTER,
    failure::UnappliedCause,
    names::prefix,
    proxy_config::{ENVOY_ONLY_KEYS, Place},
};

/// Response header of a successful write, with the entry's [`UnappliedEntry::warning`].
pub const WARNING_HEADER: &str = "x-lictor-warning";
/// Path of the endpoint that returns a [`Report`].
pub const REPORT_PATH: &str = "/v1/internal/unapplied-config";

/// Maximum number of user-chosen names in one warning, which has to fit into a header.
const MAX_NAMES: usize = 5;
/// Maximum length of each name in a warning.
const MAX_NAME_BYTES: usize = 64;
/// Maximum length of an extension's parse error in a warning.
const MAX_ERROR_BYTES: usize = 300;

fn extensions(entry: &ConfigEntry) -> &[EnvoyExtension] {
    match entry {
        ConfigEntry::ServiceDefaults(entry) => &entry.envoy_extensions,
        ConfigEntry::ProxyDefaults(entry) => &entry.envoy_extensions,
        _ => &[],
    }
}

/// The config entry kinds and stored entries that have no effect on traffic, in whole or in part.
/// Returned by the endpoint at [`REPORT_PATH`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Report {
    /// The kinds whose entries have no effect at all. Only older servers have such kinds.
    pub kinds: Vec<UnappliedKind>,
    /// The stored entries that the caller may read and that are not fully applied.
    pub entries: Vec<UnappliedEntry>,
    /// The number of readable entries that were not validated, because the time limit was reached.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub unchecked: usize,
}

/// A kind whose entries have no effect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnappliedKind {
    /// The name of the kind.
    pub kind: String,
    /// The warning for any config entry of this kind.
    pub warning: String,
}

/// An entry that is stored but not fully applied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnappliedEntry {
    /// The entry's kind.
    pub kind: String,
    /// The entry's name.
    pub name: String,
    /// True if only some fields of the entry have no effect. False if the whole entry has no
    /// effect.
    pub partial: bool,
    /// The unapplied settings and their consequences, as one line of printable ASCII.
    pub warning: String,
    /// Known only if it is the sole cause of the warning.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub cause: UnappliedCause,
}

impl UnappliedEntry {
    /// Returns whether Envoy applies all settings of the entry, although lictor's sidecar does not.
    pub fn is_applied_by_envoy(&self) -> bool {
        match self.cause {
            // COMPAT: older servers report no cause.
            UnappliedCause::Unknown => {
                self.warning.starts_with("only Envoy applies") && !self.warning.contains(';')
            }
            cause => cause == UnappliedCause::EnvoyOnly,
        }
    }
}

impl ConfigEntry {
    /// Describes the settings that have no effect. Returns `None` if all settings apply.
    pub fn unapplied(&self) -> Option<UnappliedEntry> {
        let mut warnings = self.keyword_warnings();
        let mut is_envoy_only = warnings.is_empty();
        for limitation in TABLE {
            let Some(warning) = limitation.warning(self) else { continue };
            is_envoy_only &= matches!(limitation.scope, Scope::EnvoyOnlyConfig);
            warnings.push(warning);
        }
        (!warnings.is_empty()).then(|| UnappliedEntry {
            kind: self.kind().to_owned(),
            name: self.name().to_owned(),
            partial: true,
            warning: warnings.join("; "),
            cause: if is_envoy_only { UnappliedCause::EnvoyOnly } else { UnappliedCause::Unknown },
        })
    }

    /// Rejects an Envoy extension that is marked `Required` and that sidecars cannot run. Such
    /// extensions often authorize requests, so a warning would not be enough. Also rejects an
    /// optional `ext-authz` extension that is invalid, because it would deny all traffic.
    ///
    /// This is not part of [`Self::read`], because entries that are already stored must still be
    /// read and deleted.
    ///
    /// # Errors
    /// [`InvalidEntry::Rule`] names the extension.
    pub fn check_required_extensions(&self) -> Result<(), InvalidEntry> {
        let numbered = extensions(self).iter().enumerate();
        for (position, extension) in numbered.clone() {
            let problem = match ExtAuthz::parse(extension).map(|parsed| parsed.check_body_limit()) {
                Ok(Err(error)) => format!(".{error}"),
                Err(error) if extension.name == EXT_AUTHZ && !extension.required => {
                    format!(" ({EXT_AUTHZ:?}) cannot be applied: {error}")
                }
                _ => continue,
            };
            return Err(InvalidEntry::Rule(format!("EnvoyExtensions[{position}]{problem}")));
        }
        for (position, extension) in numbered.filter(|(_, extension)| extension.required) {
            let problem = if extension.name == EXT_AUTHZ {
                let Err(error) = ExtAuthz::parse(extension) else { continue };
                format!("it cannot be applied: {error}")
            } else {
                format!(
                    "lictor's sidecar runs only {EXT_AUTHZ} and would let traffic through without \
                     it; remove the extension, or set Required to false to store it without effect"
                )
            };
            return Err(InvalidEntry::Rule(format!(
                "EnvoyExtensions[{position}] (\"{}\") is Required, but {problem}",
                printable(&extension.name)
            )));
        }
        Ok(())
    }
}

impl Limitation {
    fn warning(&self, entry: &ConfigEntry) -> Option<String> {
        let fields: Vec<String> = match (&self.scope, entry) {
            (Scope::Extensions, _) => return self.extensions_warning(extensions(entry)),
            (Scope::PodsOnly(settings), _) if entry.meta(META_K8S_CLUSTER).is_none() => {
                let path = settings.iter().find(|field| field.is_unapplied(entry))?.path();
                return Some(format!(
                    "{path} applies only to Kubernetes pods: {}",
                    self.consequence
                ));
            }
            (Scope::EnvoyOnlyConfig, ConfigEntry::ProxyDefaults(entry)) => {
                let is_set = |key: &&str| entry.config.get(*key).is_some_and(|it| !it.is_null());
                let keys = ENVOY_ONLY_KEYS.into_iter().filter(is_set);
                let keys: Vec<String> = keys.map(|key| format!("Config.{key}")).collect();
                let consequence = self.consequence;
                return (!keys.is_empty()).then(|| {
                    format!("only Envoy applies {}: {consequence}", join_first(&keys, MAX_NAMES))
                });
            }
            (Scope::Fields(settings), _) => settings
                .iter()
                .filter(|field| field.is_unapplied(entry))
                .map(Setting::path)
                .collect(),
            (Scope::UnknownProxyConfig, ConfigEntry::ProxyDefaults(entry)) => {
                let is_applied = |key: &str| {
                    Place::PROXIES.iter().any(|place| place.applies(key))
                        || ENVOY_ONLY_KEYS.contains(&key)
                        || key.eq_ignore_ascii_case("protocol")
                };
                let others =
                    entry.config.iter().filter(|(key, value)| !is_applied(key) && !value.is_null());
                others.map(|(key, _)| format!("Config.{}", printable(key))).collect()
            }
            _ => return None,
        };
        let verb = match fields.len() {
            0 => return None,
            1 => "is",
            _ => "are",
        };
        Some(format!(
            "{} {verb} stored but not applied: {}",
            join_first(&fields, MAX_NAMES),
            self.consequence
        ))
    }

    /// Describes the extensions that sidecars do not run. Only the first invalid `ext-authz`
    /// extension is explained, because the warning has to fit into a header.
    fn extensions_warning(&self, extensions: &[EnvoyExtension]) -> Option<String> {
        let mut warnings = Vec::new();
        if extensions.iter().any(|extension| extension.name != EXT_AUTHZ) {
            warnings.push(format!(
                "EnvoyExtensions other than {EXT_AUTHZ} are stored but not applied: {}",
                self.consequence
            ));
        }
        let mut ext_authz = extensions.iter().filter(|extension| extension.name == EXT_AUTHZ);
        if let Some(error) = ext_authz.find_map(|extension| ExtAuthz::parse(extension).err()) {
            let error = prefix(&error, MAX_ERROR_BYTES)
                .replace(|character: char| !(' '..='~').contains(&character), "?");
            warnings.push(format!("the {EXT_AUTHZ} extension is stored but not applied: {error}"));
        }
        (!warnings.is_empty()).then(|| warnings.join("; "))
    }
}

/// Shortens and escapes a user-chosen name, so that it is safe in headers and terminals.
fn printable(name: &str) -> String {
    prefix(name, MAX_NAME_BYTES).escape_default().to_string()
}

#[cfg(test)]
mod tests;
