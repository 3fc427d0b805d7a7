//! Claims record which Kubernetes namespace owns a service name. `/v1/internal/claims` is a lictor
//! extension.
//!
//! [`check_owner`] makes every ownership decision. The operator calls it before registering a pod
//! or writing intentions. Servers call it before giving a pod a certificate or a configuration.

use serde::{Deserialize, Serialize};

use crate::{contract::CONSUL_SERVICE, namespace::namespace_of};

/// The owner recorded for a service name that is used by workloads outside Kubernetes, such as VMs.
/// It takes the place of a namespace name.
///
/// The name stays reserved after those workloads deregister, because they may return. Only an
/// administrator can release it.
pub const MACHINES: &str = "";

/// A record that a Kubernetes namespace owns a service name. Pods in other namespaces cannot use
/// the name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Claim {
    /// The service name, stored in lowercase. `*.NAMESPACE` records that the namespace has
    /// [qualified names](crate::namespace).
    pub service: String,
    /// The Kubernetes namespace that owns the service name, or [`MACHINES`] if workloads outside
    /// Kubernetes own it.
    pub namespace: String,
    /// Time at which the owner acquired the name (RFC 3339). Set by the server.
    pub since: String,
    pub by: ClaimedBy,
    /// Raft index at which the service name first got an owner.
    pub create_index: u64,
    pub modify_index: u64,
}

impl Claim {
    /// Returns whether an administrator has given the namespace a name with its own suffix. Only
    /// such names allow a namespace to become qualified without a conversion.
    pub fn is_assigned_with_suffix(&self) -> bool {
        self.by == ClaimedBy::Administrator && namespace_of(&self.service) == self.namespace
    }
}

/// The way in which a namespace acquired a service name.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClaimedBy {
    /// The namespace has a Kubernetes Service with the same name as the mesh service.
    #[default]
    Service,
    /// A pod in the namespace was the first pod that was allowed to use the service name.
    Pod,
    /// An administrator assigned the name.
    Administrator,
}

/// Changes to the ownership of service names, which the operator derives from the Kubernetes
/// cluster. Servers apply `gone` before the other fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ClaimChanges {
    /// Namespaces that were deleted. The service names that they owned are released.
    pub gone: Vec<String>,
    /// Service names to assign to namespaces. A name that already has an owner is not reassigned.
    pub made: Vec<Claim>,
    /// Pods that may no longer use their service name, because the pod terminated or another
    /// namespace owns the name. The certificates of these pods are revoked.
    pub ended: Vec<EndedPod>,
}

/// A pod and the service name that it used.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct EndedPod {
    pub service: String,
    /// The pod's UID.
    #[serde(rename = "UID")]
    pub uid: String,
}

/// Error returned by [`check_owner`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// No namespace owns the name yet.
    #[error("service name {0:?} belongs to no namespace yet")]
    Unclaimed(String),
    /// Another namespace owns the name.
    #[error(
        "service name {service:?} belongs to namespace {owner:?}: to use the same name in both, label \
         namespace {namespace:?} with lictor.dev/qualified-names=true; or give this workload \
         another name (its Service, or annotation connect-service), or let an administrator hand \
         the name over: lictor claims set {service} {namespace}"
    )]
    Taken {
        service: String,
        owner: String,
        /// The namespace that requested the name.
        namespace: String,
    },
    /// Workloads outside Kubernetes, such as VMs, own the service name.
    #[error(
        "service name {service:?} belongs to machines outside of Kubernetes: give this workload \
         another name (its Service, or annotation connect-service), or let an administrator have \
         both share this one: lictor claims set {service} {namespace}"
    )]
    OfMachines {
        service: String,
        /// The namespace that requested the name.
        namespace: String,
    },
    /// The name is reserved for the servers' own service.
    #[error(
        "service name {0:?} belongs to the servers: give this workload another name (its Service, \
         or annotation connect-service)"
    )]
    OfServers(String),
}

/// Checks that `namespace` is the `owner` of a service name. The error message is shown to the
/// owners of rejected pods.
pub fn check_owner(service: &str, namespace: &str, owner: Option<&str>) -> Result<(), ClaimError> {
    match owner {
        Some(MACHINES) if service.eq_ignore_ascii_case(CONSUL_SERVICE) => {
            Err(ClaimError::OfServers(service.to_owned()))
        }
        Some(MACHINES) => Err(ClaimError::OfMachines {
            service: service.to_owned(),
            namespace: namespace.to_owned(),
        }),
        Some(owner) if owner == namespace => Ok(()),
        Some(owner) => Err(ClaimError::Taken {
            service: service.to_owned(),
            owner: owner.to_owned(),
            namespace: namespace.to_owned(),
        }),
        None => Err(ClaimError::Unclaimed(service.to_owned())),
    }
}
