//! Finds the rules under keys that a policy's decoder does not know, such as `namespace` or a
//! misspelled `keys_prefix`.
//!
//! The search accepts any structure, because a stored policy must keep parsing.

use lictor_hcl::{Item, Position, Value};

use super::{Level, Named, Rule, Rules, Single};

/// The name of the only namespace and partition.
const DEFAULT_SCOPE: &str = "default";
/// A partition can contain a namespace, which contains rules.
const MAX_SCOPE_DEPTH: usize = 2;

/// An access level that is written in a place where it grants nothing.
#[derive(Debug)]
pub(super) struct IgnoredRule {
    pub(super) at: Position,
    pub(super) target: Target,
    pub(super) level: Level,
    /// Whether every enclosing `namespace` and `partition` block covers `default`.
    pub(super) covers_default: bool,
}

/// What an ignored rule is for. A resource is `None` if its key is unknown.
#[derive(Debug)]
pub(super) enum Target {
    Single(Option<Single>),
    Named { resource: Option<Named>, name: String, is_prefix: bool },
    Intentions { name: String, is_prefix: bool },
    Unknown,
}

impl IgnoredRule {
    /// Returns the rules at any depth of `item`.
    pub(super) fn find_all(item: &Item) -> Vec<Self> {
        let mut found = Vec::new();
        visit_item(item, &mut Vec::new(), &mut found);
        found
    }

    /// Adds this rule to `rules` if it is a deny of a known resource in the default namespace and
    /// partition. Returns whether it was added. Any other level could grant access.
    pub(super) fn apply_deny(&self, rules: &mut Rules) -> bool {
        if self.level != Level::Deny || !self.covers_default {
            return false;
        }
        match &self.target {
            Target::Single(Some(resource)) => {
                rules.single.retain(|(other, _)| other != resource);
                rules.single.push((*resource, Level::Deny));
            }
            Target::Named { resource: Some(resource), name, is_prefix } => rules.named.push(Rule {
                resource: *resource,
                name: name.clone(),
                is_prefix: *is_prefix,
                level: Level::Deny,
                intentions: None,
            }),
            Target::Intentions { name, is_prefix } => {
                rules.denied_intentions.push((name.clone(), *is_prefix));
            }
            _ => return false,
        }
        true
    }

    /// Returns whether this rule denies access, or allows less than a broader one of `rules`.
    pub(super) fn restricts(&self, rules: &Rules) -> bool {
        if self.level == Level::Deny {
            return true;
        }
        let allows_more = |level: Level| level != Level::Deny && level > self.level;
        let is_broader = |rule: &Rule, name: &str, is_prefix: bool| {
            rule.is_prefix && name.starts_with(&rule.name) && (!is_prefix || name != rule.name)
        };
        match &self.target {
            // Without a rule of their own, `mesh` and `peering` follow `operator`.
            Target::Single(None | Some(Single::Mesh | Single::Peering)) => rules
                .single
                .iter()
                .any(|&(resource, level)| resource == Single::Operator && allows_more(level)),
            Target::Named { resource, name, is_prefix } => rules.named.iter().any(|rule| {
                resource.is_none_or(|resource| resource == rule.resource)
                    && allows_more(rule.level)
                    && is_broader(rule, name, *is_prefix)
            }),
            Target::Intentions { name, is_prefix } => rules.named.iter().any(|rule| {
                rule.intentions.is_some_and(allows_more) && is_broader(rule, name, *is_prefix)
            }),
            Target::Single(Some(_)) | Target::Unknown => false,
        }
    }

    /// Returns the rule that sets `level` at `path`, such as `["namespace", "default", "acl"]`.
    fn at_path(at: Position, mut path: &[&str], level: Level) -> Self {
        let mut covers_default = true;
        for _ in 0..MAX_SCOPE_DEPTH {
            let [key, name, inner @ ..] = path else { break };
            covers_default &= match fold_key(key).as_str() {
                "namespace" | "partition" => {
                    name.is_empty() || name.eq_ignore_ascii_case(DEFAULT_SCOPE)
                }
                "namespace_prefix" | "partition_prefix" => {
                    DEFAULT_SCOPE.starts_with(&name.to_ascii_lowercase())
                }
                _ => break,
            };
            path = inner;
        }
        let target = match *path {
            [key] => Target::Single(Single::from_key(&fold_key(key))),
            [key, name, attribute] => {
                let (key, name) = (fold_key(key), name.to_owned());
                let base = key.strip_suffix("_prefix").unwrap_or(&key);
                let (resource, is_prefix) = (Named::from_key(base), base != key);
                match (fold_key(attribute).as_str(), resource) {
                    ("policy", _) => Target::Named { resource, name, is_prefix },
                    ("intentions", Some(Named::Service)) => Target::Intentions { name, is_prefix },
                    _ => Target::Unknown,
                }
            }
            _ => Target::Unknown,
        };
        Self { at, target, level, covers_default }
    }
}

/// Returns a key in lower case. Consul compares keys with Unicode case folding.
pub(super) fn fold_key(key: &str) -> String {
    key.to_lowercase().replace('\u{17f}', "s")
}

/// Labels and the keys of nested objects both extend `path`, so HCL and JSON give the same paths.
fn visit_item<'a>(item: &'a Item, path: &mut Vec<&'a str>, found: &mut Vec<IgnoredRule>) {
    let depth = path.len();
    path.extend(item.keys.iter().map(|key| key.as_str()));
    visit_value(item.position, &item.value, path, found);
    path.truncate(depth);
}

fn visit_value<'a>(
    at: Position,
    value: &'a Value,
    path: &mut Vec<&'a str>,
    found: &mut Vec<IgnoredRule>,
) {
    match value {
        Value::String(text) => {
            found.extend(Level::from_text(text).map(|level| IgnoredRule::at_path(at, path, level)));
        }
        Value::List(values) => values.iter().for_each(|value| visit_value(at, value, path, found)),
        Value::Object(body) => body.items.iter().for_each(|item| visit_item(item, path, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
