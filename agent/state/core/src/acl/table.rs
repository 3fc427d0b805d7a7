//! ACL rules compiled for fast lookup. Each policy becomes one [`RuleTable`], which all tokens with
//! that policy share. A lookup combines the results from all tables of a token, so no token needs
//! its own copy of a policy.
//!
//! An exact-match rule wins over a prefix rule, and a longer prefix wins over a shorter one. If two
//! rules have the same name, the greater [`Level`] wins.
//!
//! Source: Consul "ACL Rules", "Rule matching".

use std::{
    collections::BTreeMap,
    ops::Bound::{Included, Unbounded},
    sync::Arc,
};

use lictor_api::names::fold;

use super::rules::{Level, Named, Rules, Single};

/// A type of resource whose ACL rules match by name or name prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// The `agent` resource. Its rules match the agent's node name.
    Agent,
    /// User events.
    Event,
    /// Intentions. Their rules match the name of the destination service.
    Intention,
    /// Keys of the KV store.
    Key,
    /// Nodes of the catalog.
    Node,
    /// Prepared queries.
    Query,
    /// Services of the catalog.
    Service,
    /// The `session` resource. Its rules match the name of the session's node.
    Session,
}

/// Compiled ACL rules. A table holds either one policy or the rules implied by a token's
/// identities.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RuleTable {
    single: BTreeMap<Single, Level>,
    capitalized: BTreeMap<Single, Level>,
    /// The rules for each type of named resource, indexed by [`Resource`].
    named: [ResourceRules; 8],
}

/// The ACL rules for one type of resource, such as nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ResourceRules {
    written: RulesByName,
    /// A copy of the rules with lower-case names. `None` if all names are already in lower case.
    folded: Option<RulesByName>,
    has_deny: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct RulesByName(BTreeMap<Box<str>, RuleLevels>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct RuleLevels {
    exact: Option<Level>,
    prefix: Option<Level>,
}

/// A combined view of the ACL rules that several policies have for one type of resource.
#[derive(Debug, Clone, Copy)]
pub(super) struct MergedRules<'a> {
    tables: &'a [Arc<RuleTable>],
    resource: Resource,
    is_folded: bool,
}

impl Resource {
    /// Returns whether names of this resource type are stored case-insensitively.
    pub(super) fn ignores_case(self) -> bool {
        !matches!(self, Self::Event | Self::Key)
    }
}

impl From<Named> for Resource {
    fn from(named: Named) -> Self {
        match named {
            Named::Agent => Self::Agent,
            Named::Event => Self::Event,
            Named::Key => Self::Key,
            Named::Node => Self::Node,
            Named::Query => Self::Query,
            Named::Service => Self::Service,
            Named::Session => Self::Session,
        }
    }
}

impl RuleTable {
    /// Compiles rules into one table.
    pub fn new<'a>(rules: impl IntoIterator<Item = &'a Rules>) -> Self {
        let mut table = Self::default();
        for rules in rules {
            for (resource, level) in &rules.single {
                let known = table.single.entry(*resource).or_insert(*level);
                *known = (*known).max(*level);
            }
            for (resource, level) in &rules.capitalized {
                let known = table.capitalized.entry(*resource).or_insert(*level);
                *known = (*known).max(*level);
            }
            for rule in &rules.named {
                table.add_rule(rule.resource.into(), &rule.name, rule.is_prefix, rule.level);
                if rule.resource == Named::Service {
                    // COMPAT: read or write access to a service includes reading its intentions.
                    let implied = if rule.level == Level::Deny { Level::Deny } else { Level::Read };
                    let level = rule.intentions.unwrap_or(implied);
                    table.add_rule(Resource::Intention, &rule.name, rule.is_prefix, level);
                }
            }
            for (name, is_prefix) in &rules.denied_intentions {
                table.add_rule(Resource::Intention, name, *is_prefix, Level::Deny);
            }
        }
        table
    }

    /// Returns the access level for a resource without names, such as `operator`.
    pub(super) fn unnamed_resource_level(&self, resource: Single) -> Option<Level> {
        self.single.get(&resource).copied()
    }

    /// Returns the level that [`Rules::capitalized`] sets for a resource.
    pub(super) fn capitalized_level(&self, resource: Single) -> Option<Level> {
        self.capitalized.get(&resource).copied()
    }

    fn add_rule(&mut self, resource: Resource, name: &str, is_prefix: bool, level: Level) {
        let ResourceRules { written, folded, has_deny } = &mut self.named[resource as usize];
        let lower_case = fold(name);
        if folded.is_some() || resource.ignores_case() && lower_case != name {
            folded.get_or_insert_with(|| written.clone()).add(&lower_case, is_prefix, level);
        }
        written.add(name, is_prefix, level);
        *has_deny |= level == Level::Deny;
    }
}

impl RulesByName {
    fn add(&mut self, name: &str, is_prefix: bool, level: Level) {
        let entry = self.0.entry(name.into()).or_default();
        let known = if is_prefix { &mut entry.prefix } else { &mut entry.exact };
        *known = (*known).max(Some(level));
    }

    /// Returns the length and the level of the longest prefix rule that matches `name`.
    fn longest_prefix(&self, name: &str) -> Option<(usize, Level)> {
        let mut end = name.len();
        loop {
            // Check the last rule that sorts at or before `name[..end]`. If that rule's name is not
            // a prefix of `name`, retry with the common prefix of the two names.
            let (known, entry) =
                self.0.range::<str, _>((Unbounded, Included(&name[..end]))).next_back()?;
            let shared = known.bytes().zip(name.bytes()).take_while(|(a, b)| a == b).count();
            match entry.prefix {
                Some(level) if shared == known.len() => return Some((shared, level)),
                // The rule found matches only an exact name, not a prefix. Continue the search with
                // a shorter prefix of `name`.
                _ if shared == known.len() => {
                    end = name.floor_char_boundary(shared.checked_sub(1)?)
                }
                _ => end = name.floor_char_boundary(shared),
            }
        }
    }
}

impl<'a> MergedRules<'a> {
    /// Creates a merged view of the rules for `resource`. Rule names keep their original case.
    pub(super) fn new(tables: &'a [Arc<RuleTable>], resource: Resource) -> Self {
        Self { tables, resource, is_folded: false }
    }

    /// Returns a view of the rules with lower-case names.
    pub(super) fn with_lowercase_names(self) -> Self {
        Self { is_folded: true, ..self }
    }

    /// Returns whether [`Self::with_lowercase_names`] changes any name.
    pub(super) fn has_upper_case(self) -> bool {
        self.resource_rules().any(|names| names.folded.is_some())
    }

    pub(super) fn has_deny(self) -> bool {
        self.resource_rules().any(|names| names.has_deny)
    }

    pub(super) fn has_rule_named(self, name: &str) -> bool {
        self.levels_for_name(name) != RuleLevels::default()
    }

    /// Returns the level of the most specific rule for `name`.
    pub(super) fn level_for_name(self, name: &str) -> Option<Level> {
        self.levels_for_name(name).exact.or_else(|| self.longest_prefix(name))
    }

    /// Returns the level of the longest prefix rule that matches `name`.
    pub(super) fn longest_prefix(self, name: &str) -> Option<Level> {
        let longest =
            self.rules_per_policy().filter_map(|entries| entries.longest_prefix(name)).max();
        longest.map(|(_, level)| level)
    }

    /// Returns the levels of all rules whose names start with `prefix`.
    pub(super) fn levels_under_prefix(self, prefix: &'a str) -> impl Iterator<Item = Level> + 'a {
        let names = self.rules_per_policy().flat_map(move |entries| {
            let from_prefix = entries.0.range::<str, _>((Included(prefix), Unbounded));
            from_prefix.map(|(name, _)| name).take_while(move |name| name.starts_with(prefix))
        });
        let entries = names.map(move |name| self.levels_for_name(name));
        entries.flat_map(|entry| [entry.exact, entry.prefix]).flatten()
    }

    fn levels_for_name(self, name: &str) -> RuleLevels {
        let entries = self.rules_per_policy().filter_map(|entries| entries.0.get(name));
        entries.fold(RuleLevels::default(), |merged, entry| RuleLevels {
            exact: merged.exact.max(entry.exact),
            prefix: merged.prefix.max(entry.prefix),
        })
    }

    fn rules_per_policy(self) -> impl Iterator<Item = &'a RulesByName> {
        self.resource_rules().map(move |names| match &names.folded {
            Some(folded) if self.is_folded => folded,
            _ => &names.written,
        })
    }

    fn resource_rules(self) -> impl Iterator<Item = &'a ResourceRules> {
        self.tables.iter().map(move |table| &table.named[self.resource as usize])
    }
}
