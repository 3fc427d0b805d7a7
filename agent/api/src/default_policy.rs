//! The default policies of an agent for API requests and for mesh calls.

use serde::{Deserialize, Serialize};

/// The gossip tag, gRPC metadata key and query parameter that carry an agent's policy.
pub const DEFAULT_POLICY_KEY: &str = "intention-policy";

/// The effect of `acl.enabled` and `acl.default_policy`. A later variant is stricter.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum AclMode {
    #[default]
    Disabled,
    Allow,
    Deny,
}

impl AclMode {
    pub const fn new(is_enabled: bool, allows_by_default: bool) -> Self {
        match (is_enabled, allows_by_default) {
            (false, _) => Self::Disabled,
            (true, true) => Self::Allow,
            (true, false) => Self::Deny,
        }
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "disabled",
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }

    /// Returns `None` for an empty name, which an agent of 0.5.0 sends. An unknown name denies.
    pub fn from_name(name: &str) -> Option<Self> {
        let known = [Self::Disabled, Self::Allow].into_iter().find(|mode| mode.as_str() == name);
        (!name.is_empty()).then(|| known.unwrap_or(Self::Deny))
    }

    /// Returns the configuration that selects this mode.
    pub const fn settings(self) -> &'static str {
        match self {
            Self::Disabled => "acl.enabled = false",
            Self::Allow => "acl.enabled = true",
            Self::Deny => "acl.enabled = true and acl.default_policy = \"deny\"",
        }
    }
}

/// The action for calls that match no intention. An implied one comes from `acl.default_policy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DefaultPolicy {
    Allow,
    Deny,
    ImpliedAllow,
    ImpliedDeny,
}

impl DefaultPolicy {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
            Self::ImpliedAllow => "acl-allow",
            Self::ImpliedDeny => "acl-deny",
        }
    }

    pub const fn allows(self) -> bool {
        matches!(self, Self::Allow | Self::ImpliedAllow)
    }

    /// An unknown name denies.
    pub fn from_name(name: &str) -> Self {
        let mut others = [Self::Allow, Self::ImpliedAllow, Self::ImpliedDeny].into_iter();
        others.find(|it| it.as_str() == name).unwrap_or(Self::Deny)
    }

    /// Returns whether this policy of a client agent denies calls that the `server` would allow.
    pub const fn restricts(self, server: Self) -> bool {
        matches!(
            (self, server),
            (Self::Deny, Self::Allow) | (Self::Deny | Self::ImpliedDeny, Self::ImpliedAllow)
        )
    }
}
