//! The default intention policy of an agent, and its effect on the services of a client agent.

/// The gossip tag, gRPC metadata key and query parameter that carry an agent's policy.
pub const DEFAULT_POLICY_KEY: &str = "intention-policy";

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
