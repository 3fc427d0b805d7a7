//! Matches Service selectors against pod labels without parsing the cached pods.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher as _, RandomState},
    sync::LazyLock,
};

/// Hashes label key-value pairs. Its key is random, so that users cannot craft colliding labels.
static LABEL_HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// The sorted hashes of the key-value pairs in a set of labels or in a selector.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LabelHashes(Box<[u64]>);

impl LabelHashes {
    pub(super) fn from_labels(pairs: &BTreeMap<String, String>) -> Self {
        let mut hashes: Box<[u64]> = pairs.iter().map(|pair| LABEL_HASHER.hash_one(pair)).collect();
        hashes.sort_unstable();
        Self(hashes)
    }

    /// Returns whether this selector matches `labels`. An empty Service selector matches nothing.
    pub(super) fn selects(&self, labels: &Self) -> bool {
        !self.0.is_empty() && self.0.iter().all(|pair| labels.0.binary_search(pair).is_ok())
    }
}
