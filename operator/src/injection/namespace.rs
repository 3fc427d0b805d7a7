//! Reads the injection settings from a namespace's labels.

use crate::{
    annotations::{self, InvalidValue, Pairs},
    config::Config,
    contract::{INJECT, TRANSPARENT_PROXY},
};

/// A namespace's labels. Each accessor returns `None` if its label is not set.
#[derive(Debug, Clone, Default)]
pub struct NamespaceLabels {
    name: String,
    labels: Pairs,
}

impl NamespaceLabels {
    pub fn new(name: &str, labels: &Pairs, config: &Config) -> Self {
        let mut labels = labels.clone();
        if config.inject.ignore_consul_annotations {
            annotations::remove_consul_keys(&mut labels);
        }
        Self { name: name.to_owned(), labels }
    }

    pub fn injects(&self) -> Result<Option<bool>, InvalidValue> {
        self.boolean(INJECT)
    }

    pub fn is_transparent(&self) -> Result<Option<bool>, InvalidValue> {
        self.boolean(TRANSPARENT_PROXY)
    }

    /// Returns whether the API server sends pods without the annotation to the webhook. It also
    /// does so for an invalid label, which the webhook reports.
    pub fn injects_by_default(&self, config: &Config) -> bool {
        self.injects().unwrap_or(Some(true)).unwrap_or(config.inject.default)
    }

    fn boolean(&self, label: &str) -> Result<Option<bool>, InvalidValue> {
        annotations::boolean(&self.labels, label).map_err(|invalid| InvalidValue {
            annotation: format!("label {label} of namespace {}", self.name),
            expected: "\"true\" or \"false\"",
            ..invalid
        })
    }
}
