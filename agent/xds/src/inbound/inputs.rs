//! The parts of a request that other filters prepare for the intentions.

use std::collections::BTreeMap;

use lictor_api::mesh::v1::JwtProvider;
use lictor_rules::stable_hash;

/// The key of the script that finds tokens and repeated headers.
const SCRIPT: u64 = 0;

/// A provider's key is the hash of its name. Its settings are unknown if only a version names it.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Inputs(BTreeMap<u64, Option<JwtProvider>>);

impl Inputs {
    pub(super) fn new(providers: &[JwtProvider], compares_headers: bool) -> Self {
        let script = (compares_headers || !providers.is_empty()).then_some((SCRIPT, None));
        let providers =
            providers.iter().map(|it| (stable_hash(it.name.as_bytes(), 0), Some(it.clone())));
        Self(providers.chain(script).collect())
    }

    /// Reads a version that ends with [`Self::version_suffix`].
    pub(crate) fn from_version(version: &str) -> Self {
        let keys = version.split('/').skip(1).filter_map(|it| u64::from_str_radix(it, 16).ok());
        Self(keys.map(|key| (key, None)).collect())
    }

    /// Envoy returns its versions on the next stream, which then knows what the intentions need.
    pub(super) fn version_suffix(&self) -> String {
        self.0.keys().map(|key| format!("/{key:x}")).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn providers(&self) -> impl Iterator<Item = &JwtProvider> {
        self.0.values().flatten()
    }

    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.0.keys().all(|key| self.0.contains_key(key))
    }

    /// Takes the settings of the common providers from `newer`.
    pub(crate) fn update_settings(&mut self, newer: &Self) {
        for (key, provider) in &mut self.0 {
            if let Some(settings) = newer.0.get(key) {
                provider.clone_from(settings);
            }
        }
    }

    #[must_use]
    pub(crate) fn union(&self, newer: &Self) -> Self {
        Self(self.0.clone().into_iter().chain(newer.0.clone()).collect())
    }
}
