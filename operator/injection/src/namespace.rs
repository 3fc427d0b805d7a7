//! Reads the injection settings from a namespace's labels.

use lictor_api::namespace::{DEFAULT, QUALIFIED_NAMES_LABEL};
use lictor_operator_base::{
    annotations::{self, InvalidValue, Pairs},
    config::Config,
    contract::{INJECT, TRANSPARENT_PROXY},
};

/// Namespace label with the Pod Security level that the API server enforces.
const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// Returns whether a namespace may have qualified names. In an administrators' namespace, the
/// destination `*` must keep meaning the whole mesh.
pub fn can_be_qualified(name: &str, config: &Config) -> bool {
    !(name == DEFAULT || config.excludes(name) || config.is_admin_namespace(name))
}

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

    /// Returns the enforced Pod Security level, if it forbids a container with `NET_ADMIN`.
    pub fn restrictive_pod_security(&self) -> Option<&str> {
        let level = self.labels.get(POD_SECURITY_LABEL).map(String::as_str);
        level.filter(|level| *level != "privileged")
    }

    /// Returns whether the label or the chart requests qualified names. The namespace may still
    /// have other names, which only the leader knows.
    pub fn requests_qualified_names(&self, config: &Config) -> bool {
        let label = self.boolean(QUALIFIED_NAMES_LABEL).ok().flatten();
        label.unwrap_or(config.inject.qualified_names) && can_be_qualified(&self.name, config)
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
