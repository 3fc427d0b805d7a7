//! Decides whether a caller's ACL rules and the default policy allow a request.
//!
//! Rules match case-sensitively, as in Consul. However, service, node and query names are stored
//! case-insensitively, so `Web` must not bypass a rule that denies `web`. These resources are
//! therefore checked twice: as written, and with the name and all rules in lower case. Both checks
//! must pass.
//!
//! INVARIANT: a check allocates only if the name has upper-case letters.

use std::sync::Arc;

use lictor_api::names::fold;

use super::{
    Access,
    rules::{Level, Rules, Single},
    table::{MergedRules, Resource, RuleTable},
};

/// The default policy, which applies when no rule matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DefaultPolicy {
    #[default]
    Deny,
    /// Permits everything except ACL management and snapshots, which expose secrets.
    Allow,
    /// Permits everything.
    Manage,
}

/// The effective permissions of a caller.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Permissions {
    tables: Vec<Arc<RuleTable>>,
    fallback: DefaultPolicy,
    lists_keys: bool,
    may_write_reserved: bool,
    /// Whether the caller may read every node. This is precomputed, because DNS checks node and
    /// service access for every record.
    reads_all_nodes: bool,
    reads_all_services: bool,
}

impl Permissions {
    /// Returns permissions that allow every access.
    pub fn everything() -> Self {
        Self::of_tables(Vec::new(), DefaultPolicy::Manage)
    }

    /// Compiles and combines the rules of several policies.
    pub fn new<'a>(rules: impl IntoIterator<Item = &'a Rules>, fallback: DefaultPolicy) -> Self {
        Self::of_tables(vec![Arc::new(RuleTable::new(rules))], fallback)
    }

    /// Combines policies that are already compiled.
    pub fn of_tables(tables: Vec<Arc<RuleTable>>, fallback: DefaultPolicy) -> Self {
        let permissions = Self { tables, fallback, ..Self::default() };
        Self {
            reads_all_nodes: permissions.may_read_all_names(Resource::Node),
            reads_all_services: permissions.may_read_all_names(Resource::Service),
            may_write_reserved: permissions.allows_secret_resource(Single::Acl, true),
            ..permissions
        }
    }

    /// If `lists_keys` is true, listing a key prefix requires the `list` or `write` level.
    #[must_use]
    pub fn with_key_list_policy(self, lists_keys: bool) -> Self {
        Self { lists_keys, ..self }
    }

    /// Allows writing the catalog records that represent Kubernetes nodes and pods. These records
    /// are restricted because workload identities are derived from them.
    #[must_use]
    pub fn with_kubernetes_write_access(self) -> Self {
        Self { may_write_reserved: true, ..self }
    }

    pub fn allow(&self, access: &Access<'_>) -> bool {
        if access.writes_kubernetes_record() && !self.may_write_reserved {
            return false;
        }
        match access {
            Access::Acl { write } => self.allows_secret_resource(Single::Acl, *write),
            Access::Agent { node, write } => {
                self.allows_named_resource(Resource::Agent, node, *write)
            }
            Access::Event { name, write } => {
                self.allows_named_resource(Resource::Event, name, *write)
            }
            // A prefix rule cannot select a namespace, so `*.prod` needs the same rights as `*`.
            Access::Intention { destination, write } if destination.starts_with('*') => {
                let rules = self.merged_rules(Resource::Intention);
                [rules, rules.with_lowercase_names()].into_iter().all(|rules| match write {
                    true => self.may_write_all_under_prefix(rules, ""),
                    false => self.may_read_any_name(rules),
                })
            }
            Access::Intention { destination, write } => {
                self.allows_named_resource(Resource::Intention, destination, *write)
            }
            Access::Key { key, write } => self.allows_named_resource(Resource::Key, key, *write),
            Access::KeyList { prefix } => {
                !self.lists_keys || self.may_list_keys_under_prefix(prefix)
            }
            Access::KeyTree { prefix } => {
                self.may_write_all_under_prefix(self.merged_rules(Resource::Key), prefix)
            }
            Access::Keyring { write } => self.allows_unnamed_resource(&[Single::Keyring], *write),
            Access::Leaf { service } => {
                self.allows_named_resource(Resource::Service, service, true)
            }
            // Without a `mesh` rule, the `operator` rule applies.
            Access::Mesh { write } => {
                self.allows_unnamed_resource(&[Single::Mesh, Single::Operator], *write)
            }
            Access::Node { write: false, .. } if self.reads_all_nodes => true,
            Access::Node { name, write, .. } => {
                self.allows_named_resource(Resource::Node, name, *write)
            }
            Access::Operator { write } => self.allows_unnamed_resource(&[Single::Operator], *write),
            Access::Peering { write } => {
                self.allows_unnamed_resource(&[Single::Peering, Single::Operator], *write)
            }
            Access::Query { name, write } => {
                self.allows_named_resource(Resource::Query, name, *write)
            }
            Access::Service { write: false, .. } if self.reads_all_services => true,
            Access::Service { name, write, .. } => {
                self.allows_named_resource(Resource::Service, name, *write)
            }
            Access::Session { node, write } => {
                self.allows_named_resource(Resource::Session, node, *write)
            }
            Access::Snapshot => self.allows_secret_resource(Single::Acl, true),
        }
    }

    /// Returns whether the caller may read all objects of one resource type, such as all nodes.
    pub(super) fn may_read_all_names(&self, resource: Resource) -> bool {
        let rules = self.merged_rules(resource);
        !rules.has_deny() && self.level_permits(rules.longest_prefix(""), false)
    }

    pub(super) fn may_write_any_name(&self, resource: Resource) -> bool {
        let rules = self.merged_rules(resource);
        self.level_permits(rules.longest_prefix(""), true)
            || rules.levels_under_prefix("").any(|level| level == Level::Write)
    }

    pub(super) fn writes_only_by_prefix(&self, resource: Resource, name: &str) -> bool {
        let rules = self.merged_rules(resource);
        !rules.has_rule_named(name) && !self.level_permits(rules.longest_prefix(""), true)
    }

    fn may_read_any_name(&self, rules: MergedRules<'_>) -> bool {
        self.level_permits(rules.longest_prefix(""), false)
            || rules.levels_under_prefix("").any(|level| level != Level::Deny)
    }

    /// Returns whether the caller may write every name that starts with `prefix`.
    fn may_write_all_under_prefix(&self, rules: MergedRules<'_>, prefix: &str) -> bool {
        self.level_permits(rules.longest_prefix(prefix), true)
            && rules.levels_under_prefix(prefix).all(|level| level == Level::Write)
    }

    /// Returns whether the caller may list the keys that start with `prefix`.
    fn may_list_keys_under_prefix(&self, prefix: &str) -> bool {
        let rules = self.merged_rules(Resource::Key);
        let Some(base) = rules.longest_prefix(prefix) else {
            return self.level_permits(None, false);
        };
        matches!(base, Level::List | Level::Write)
            && rules.levels_under_prefix(prefix).all(|level| level != Level::Deny && level >= base)
    }

    fn allows_named_resource(&self, resource: Resource, name: &str, write: bool) -> bool {
        let rules = self.merged_rules(resource);
        let as_written = self.level_permits(rules.level_for_name(name), write);
        if !as_written || !resource.ignores_case() {
            return as_written;
        }
        let lower_case = fold(name);
        let is_same_check = lower_case == name && !rules.has_upper_case();
        is_same_check
            || self.level_permits(rules.with_lowercase_names().level_for_name(&lower_case), write)
    }

    fn merged_rules(&self, resource: Resource) -> MergedRules<'_> {
        MergedRules::new(&self.tables, resource)
    }

    /// Returns the access level for a resource without names, such as `operator`.
    fn unnamed_resource_level(&self, resource: Single) -> Option<Level> {
        self.tables.iter().filter_map(|table| table.unnamed_resource_level(resource)).max()
    }

    /// Checks access to a resource that holds secrets. The default policy `allow` does not cover
    /// such resources.
    fn allows_secret_resource(&self, resource: Single, write: bool) -> bool {
        let level = self.unnamed_resource_level(resource);
        (level.is_some() || self.fallback == DefaultPolicy::Manage)
            && self.allows_unnamed_resource(&[resource], write)
    }

    /// Applies the rule of the first of `resources` that has one. The access must be allowed both
    /// with and without [`Rules::capitalized`], so those rules only restrict.
    fn allows_unnamed_resource(&self, resources: &[Single], write: bool) -> bool {
        let level = resources.iter().find_map(|&resource| self.unnamed_resource_level(resource));
        let with_capitalized = resources.iter().find_map(|&resource| {
            let levels = self.tables.iter().filter_map(|table| table.capitalized_level(resource));
            levels.chain(self.unnamed_resource_level(resource)).max()
        });
        self.level_permits(level, write) && self.level_permits(with_capitalized, write)
    }

    /// Returns whether `level` allows the read or write. `None` means that no rule matched, so the
    /// default policy decides.
    fn level_permits(&self, level: Option<Level>, write: bool) -> bool {
        match level {
            None => self.fallback != DefaultPolicy::Deny,
            Some(Level::Deny) => false,
            Some(Level::Read | Level::List) => !write,
            Some(Level::Write) => true,
        }
    }
}
