//! Finds the allowed sources that another name of the same pod port denies. Performs no I/O.
//!
//! See "The decision" in docs/development/internals/selection.md.

use std::collections::{BTreeMap, BTreeSet};

use lictor_api::{
    names::fold,
    namespace::patterns_matching,
    types::config_entry::{list, text},
};
use serde_json::Value;

use crate::exposure::PodExposures;

/// The rules of one ServiceIntentions resource for local sources. All names are in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WrittenIntentions {
    pub destination: String,
    /// Whether each source is denied entirely.
    is_denied: BTreeMap<String, bool>,
}

impl WrittenIntentions {
    /// Reads the `spec` of a resource whose sources have their catalog names.
    pub fn new(destination: String, spec: &Value) -> Self {
        let sources = list(spec, "sources").iter().filter(|source| text(source, "peer").is_empty());
        let rule =
            |source| (fold(text(source, "name")).into_owned(), text(source, "action") == "deny");
        Self { destination, is_denied: sources.map(rule).collect() }
    }
}

/// The names that share a pod port, and the merged rules of each name.
#[derive(Debug, Default)]
pub struct SharedPorts<'a> {
    neighbors: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// Whether a source is denied, by destination and source.
    is_denied: BTreeMap<(&'a str, &'a str), bool>,
}

impl<'a> SharedPorts<'a> {
    pub fn new(pods: &'a PodExposures, all: impl Iterator<Item = &'a WrittenIntentions>) -> Self {
        let mut shared = Self::default();
        for group in BTreeSet::from_iter(pods.pods().flat_map(|(_, pod)| &pod.shared_ports)) {
            for name in group {
                let others = group.iter().filter(|other| *other != name).map(String::as_str);
                shared.neighbors.entry(name).or_default().extend(others);
            }
        }
        for written in all.filter(|written| shared.neighbors.contains_key(&*written.destination)) {
            for (source, is_denied) in &written.is_denied {
                *shared.is_denied.entry((&written.destination, source)).or_default() |= is_denied;
            }
        }
        shared
    }

    /// Returns a message about the first source of `written` that another name denies.
    pub fn find_overruled(&self, written: &WrittenIntentions) -> Option<String> {
        let name = written.destination.as_str();
        let neighbors = self.neighbors.get(name)?;
        let mut allowed = written.is_denied.iter().filter(|(_, is_denied)| !**is_denied);
        allowed.find_map(|(source, _)| {
            let other = neighbors.iter().find(|other| self.denies(other, source))?;
            Some(format!(
                "{name} and {other} share a port of their pods, and the intentions of {other} deny \
                 {source} there; allow it for {other} too, or use separate ports"
            ))
        })
    }

    fn denies(&self, destination: &str, source: &str) -> bool {
        let rule = |pattern: &str| self.is_denied.get(&(destination, pattern)).copied();
        patterns_matching(source).find_map(|pattern| rule(&pattern)).unwrap_or(false)
    }
}
