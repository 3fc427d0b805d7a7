//! Authorization. Every read or write calls [`Caller::authorize`], and lists are filtered with
//! [`Caller::may`].
//!
//! A caller's permissions come from its token's policies, roles and identities (see [`resolve`]).
//! Callers without a token have a fixed set of permissions. Check access against the name in the
//! record that is stored or returned. A name that only appears in the request may differ from that
//! name.

mod access;
pub mod binding;
pub mod identity;
mod permissions;
pub mod resolve;
pub mod rules;
mod share;
mod table;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use lictor_api::{NodeName, types::catalog::NodeService};

pub use access::Access;
pub use permissions::{DefaultPolicy, Permissions};
pub use rules::{DecodedRules, Rules, RulesError};
pub use table::{Resource, RuleTable};

/// The role in which a service instance appears in a query result. The role determines which
/// permissions a caller needs to see the instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListedAs {
    /// The instance is listed under its own service name.
    Instance,
    /// The instance is listed because it accepts mesh connections for a destination service, as a
    /// sidecar proxy does.
    MeshEndpoint,
}

/// The identity of a caller, as reported in permission errors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Principal {
    /// A caller without a credential.
    #[default]
    Anonymous,
    /// The agent itself, or a local caller on a socket that is restricted to the agent's user.
    Local,
    /// The Kubernetes operator, authenticated through the Kubernetes `TokenReview` API.
    Operator,
    /// An ACL token, identified by its accessor ID.
    Token(Arc<str>),
}

/// A caller's identity and permissions. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Caller {
    principal: Principal,
    permissions: Arc<Permissions>,
}

/// A denied request. The messages match Consul's and name the missing permission.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PermissionDenied {
    #[error(
        "Permission denied: anonymous token lacks permission {0}. The anonymous token is used implicitly when a request does not specify a token."
    )]
    Anonymous(String),
    #[error("Permission denied: token with AccessorID '{accessor}' lacks permission {permission}")]
    Token { accessor: Arc<str>, permission: String },
    /// The caller used a credential other than an ACL token.
    #[error("Permission denied: provided token lacks permission {0}")]
    Other(String),
    /// The ACL rules allow the request, but a security rule does not.
    #[error("Permission denied: {0}")]
    SecurityRule(String),
}

impl Caller {
    pub fn new(principal: Principal, permissions: Arc<Permissions>) -> Self {
        Self { principal, permissions }
    }

    /// Creates a caller with all permissions.
    pub fn unrestricted(principal: Principal) -> Self {
        Self::new(principal, Arc::new(Permissions::everything()))
    }

    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Returns whether the caller has the permission `access`.
    pub fn may(&self, access: &Access<'_>) -> bool {
        self.permissions.allow(access)
    }

    /// Returns whether the caller may see a service instance on `node`. Every API that returns
    /// instances (HTTP, DNS and gRPC) uses this check.
    ///
    /// The caller needs read access to the node and to the instance's service. If the instance is
    /// listed as a mesh endpoint, such as a sidecar proxy, the caller also needs read access to the
    /// service behind that proxy.
    pub fn may_see_instance(
        &self,
        node: &NodeName,
        instance: &NodeService,
        role: ListedAs,
    ) -> bool {
        let destination = instance.mesh_destination().filter(|_| role == ListedAs::MeshEndpoint);
        self.may(&Access::read_node(node))
            && self.may(&Access::read_service(&instance.service))
            && destination.is_none_or(|name| self.may(&Access::read_service(&name.into())))
    }

    /// Returns whether the caller may read all objects of one resource type, such as all nodes.
    pub fn may_read_all(&self, resource: Resource) -> bool {
        self.permissions.may_read_all_names(resource)
    }

    /// Returns whether the caller may read the catalogs of peers. COMPAT: rules name only local
    /// services and nodes, so the caller must read all of them, or be a service itself.
    pub fn may_read_imports(&self) -> bool {
        self.may_read_all(Resource::Service) && self.may_read_all(Resource::Node)
            || self.permissions.may_write_any_name(Resource::Service)
    }

    /// Returns a caller that may read either all of a peer's catalog, or none of it.
    pub fn for_imports(&self) -> Self {
        let fallback =
            if self.may_read_imports() { DefaultPolicy::Allow } else { DefaultPolicy::Deny };
        Self::new(self.principal.clone(), Arc::new(Permissions::of_tables(Vec::new(), fallback)))
    }

    /// Returns whether the caller may read every config entry. `acl:write` is sufficient, because
    /// it can create a token with any permission.
    pub fn may_read_all_config_entries(&self) -> bool {
        self.may(&Access::Acl { write: true })
            || self.may(&Access::Mesh { write: false })
                && self.may_read_all(Resource::Service)
                && self.may_read_all(Resource::Intention)
    }

    /// Returns whether only a rule for a part of `name`, such as a team's prefix, lets the caller write it.
    pub fn writes_only_by_prefix(&self, resource: Resource, name: &str) -> bool {
        self.permissions.writes_only_by_prefix(resource, name)
    }

    /// Returns whether both callers have identical permissions.
    pub fn has_same_permissions(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.permissions, &other.permissions) || self.permissions == other.permissions
    }

    /// Returns an error that names the missing permission if the caller lacks `access`.
    pub fn authorize(&self, access: &Access<'_>) -> Result<(), PermissionDenied> {
        if self.may(access) {
            return Ok(());
        }
        let permission = access.to_string();
        Err(match &self.principal {
            Principal::Anonymous => PermissionDenied::Anonymous(permission),
            Principal::Token(accessor) => {
                PermissionDenied::Token { accessor: accessor.clone(), permission }
            }
            Principal::Local | Principal::Operator => PermissionDenied::Other(permission),
        })
    }
}
