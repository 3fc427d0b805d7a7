//! The rules of an ACL policy (Consul "ACL Rules").

mod decode;
mod ignored;
#[cfg(test)]
mod tests;

use std::fmt::{self, Formatter};

use lictor_hcl::Position;

pub use decode::DecodedRules;

/// The access level of a rule. If two rules cover the same names, the greater level wins, so `Deny`
/// overrides all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Read,
    /// Allows reading and listing KV keys.
    List,
    Write,
    Deny,
}

/// A resource whose rules match names or name prefixes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Named {
    /// The `agent` resource. Its rules match the agent's node name.
    Agent,
    /// User events.
    Event,
    Key,
    Node,
    /// Prepared queries.
    Query,
    Service,
    /// The `session` resource. Its rules match the name of the session's node.
    Session,
}

/// A resource without names, covered by one rule such as `operator = "read"`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Single {
    /// Tokens, policies and roles.
    Acl,
    /// Gossip encryption keys.
    Keyring,
    /// Mesh-wide settings.
    Mesh,
    /// CA, Raft and autopilot configuration.
    Operator,
    Peering,
}

/// A rule for an exact name or a name prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    pub resource: Named,
    pub name: String,
    /// Whether `name` is a prefix.
    pub is_prefix: bool,
    pub level: Level,
    /// The access level for the service's intentions, if the rule sets one.
    pub intentions: Option<Level>,
}

/// The rules of one policy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// Rules for resources without names, such as `operator = "read"`.
    pub single: Vec<(Single, Level)>,
    /// Rules such as `operator = "Read"`, which restrict access but grant none. Consul ignores
    /// them, and policies that older versions of lictor stored may rely on the restriction.
    pub capitalized: Vec<(Single, Level)>,
    /// Rules that match resources by name, such as `service "web" { policy = "read" }`.
    pub named: Vec<Rule>,
    /// Service names whose intentions are denied without a rule for the service itself, each with
    /// whether it is a prefix. They come from `namespace` and `partition` blocks.
    pub denied_intentions: Vec<(String, bool)>,
}

/// A reason why a policy cannot be parsed or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RulesError {
    /// The input is neither HCL nor JSON.
    #[error("{0}")]
    Syntax(#[from] lictor_hcl::ParseError),
    /// A rule has no `policy` but has another key, which is probably a misspelling.
    #[error("{at}: unknown key {key:?}: expected policy or, for services, intentions")]
    UnknownKey { at: Position, key: String },
    /// A rule has an access level that its resource does not support, such as `list` for a service.
    #[error("{at}: invalid {key} policy {level:?}, expected {expected}")]
    Level {
        at: Position,
        /// The rule's key, such as `service_prefix`.
        key: String,
        level: String,
        /// The access levels that are valid for this rule.
        expected: &'static str,
    },
    /// A rule has the wrong structure, such as a string instead of a block.
    #[error("{at}: {key} must be {expected}")]
    Shape {
        at: Position,
        /// The rule's key, such as `service_prefix`.
        key: String,
        expected: &'static str,
    },
    /// An attribute is set twice, to different values.
    #[error("{at}: {key} appears twice with different values: keep one")]
    Repeated { at: Position, key: String },
    /// A rule that denies or narrows access is in a place where it does not apply.
    #[error("{at}: the restriction in \"{key}\" does not apply as written: {fix}")]
    DroppedRestriction {
        at: Position,
        /// The key that causes the problem, shortened and escaped.
        key: String,
        fix: &'static str,
    },
    /// A deny rule is in a block whose other rules do not apply.
    #[error("{at}: a deny rule is in a namespace or partition block: move it to the top level")]
    ScopedDeny { at: Position },
}

impl Level {
    /// Parses an access level such as `read`. COMPAT: case is ignored, so `Write` is valid.
    fn from_text(text: &str) -> Option<Self> {
        Some(match &*text.to_ascii_lowercase() {
            "deny" => Self::Deny,
            "read" => Self::Read,
            "list" => Self::List,
            "write" => Self::Write,
            _ => return None,
        })
    }
}

impl Named {
    /// Returns the resource of a lower-case key without its `_prefix` suffix.
    fn from_key(key: &str) -> Option<Self> {
        Some(match key {
            "agent" => Self::Agent,
            "event" => Self::Event,
            "key" => Self::Key,
            "node" => Self::Node,
            "query" => Self::Query,
            "service" => Self::Service,
            "session" => Self::Session,
            _ => return None,
        })
    }
}

impl Single {
    /// Returns the resource of a lower-case key.
    fn from_key(key: &str) -> Option<Self> {
        Some(match key {
            "acl" => Self::Acl,
            "keyring" => Self::Keyring,
            "mesh" => Self::Mesh,
            "operator" => Self::Operator,
            "peering" => Self::Peering,
            _ => return None,
        })
    }
}

/// Formats the rules as HCL that [`Rules::parse`] accepts.
impl fmt::Display for Rules {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let word = |value: &dyn fmt::Debug| format!("{value:?}").to_ascii_lowercase();
        for (resource, level) in &self.single {
            writeln!(f, "{} = \"{}\"", word(resource), word(level))?;
        }
        for (resource, level) in &self.capitalized {
            writeln!(f, "{} = \"{level:?}\"", word(resource))?;
        }
        for Rule { resource, name, is_prefix, level, intentions } in &self.named {
            let prefix = if *is_prefix { "_prefix" } else { "" };
            writeln!(f, "{}{prefix} {name:?} {{", word(resource))?;
            writeln!(f, "  policy = \"{}\"", word(level))?;
            if let Some(level) = intentions {
                writeln!(f, "  intentions = \"{}\"", word(level))?;
            }
            writeln!(f, "}}")?;
        }
        for (name, is_prefix) in &self.denied_intentions {
            let prefix = if *is_prefix { "_prefix" } else { "" };
            writeln!(f, "namespace \"default\" {{")?;
            writeln!(f, "  service{prefix} {name:?} {{ intentions = \"deny\" }}")?;
            writeln!(f, "}}")?;
        }
        Ok(())
    }
}
