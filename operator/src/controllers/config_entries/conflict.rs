//! Decides which objects may write which config entries. Performs no I/O.
//!
//! An object may write entries for the service names that its namespace owns
//! ([`lictor_operator_base::claims`]).
//! Objects in the release namespace belong to the mesh administrators. They may also write entries
//! for any other service, wildcard and mesh-wide entries, and may adopt entries created elsewhere.
//! Cluster-scoped objects, and objects in the namespaces of the chart value `crds.adminNamespaces`,
//! have the same rights. No object may write an entry that another datacenter's operator manages.

use lictor_api::types::{
    claim::{ClaimError, check_owner},
    config_entry::InvalidEntry,
};
use lictor_crds::Kind;
use lictor_operator_base::{
    annotations,
    claims::{self, Owners},
    config::Config,
    contract::MIGRATE_ENTRY,
};

use super::{objects::Object, owner::Owner};

/// Condition reason for a reference that cannot be resolved.
pub const UNKNOWN_NAMESPACE: &str = "UnknownNamespace";

/// A reason why a custom resource may not write its config entry. The message is published in the
/// resource's status and in an Event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// The entry was created through the CLI, the HTTP API or another cluster.
    #[error(
        "config entry {name:?} was created outside this Kubernetes cluster, or released: delete it \
         with lictor config delete, or adopt it with an object in namespace {release:?} that has \
         the annotation lictor.dev/migrate-entry: \"true\""
    )]
    ExternallyManagedConfigError {
        name: String,
        /// The release's namespace.
        release: String,
    },
    /// The operator of another datacenter manages the entry.
    #[error(
        "config entry {name:?} is managed in datacenter {datacenter:?}: change it there, because \
         all datacenters share it; if that cluster is gone, write the entry again with lictor config \
         write -release"
    )]
    OtherDatacenter { name: String, datacenter: String },
    /// Another object already manages the entry. Only intentions can share one.
    #[error("config entry {name:?} is already managed by object {owner}")]
    Duplicate {
        name: String,
        /// The other object, as `namespace/name`.
        owner: String,
    },
    /// Another namespace owns the service's name.
    #[error(
        "service {service:?} belongs to namespace {owner:?}: create this object there, or in \
         namespace {release:?}"
    )]
    NotOwner {
        service: String,
        owner: String,
        /// The release's namespace.
        release: String,
    },
    /// No namespace owns the service's name yet.
    #[error(
        "service {service:?} belongs to no namespace yet: create its Service in namespace \
         {namespace:?}, or this object in namespace {release:?}"
    )]
    NoOwner {
        service: String,
        /// The object's namespace.
        namespace: String,
        /// The release's namespace.
        release: String,
    },
    /// The service name belongs to hosts outside Kubernetes, or to the lictor servers.
    #[error(
        "service {service:?} belongs to no namespace: create this object in namespace {release:?}"
    )]
    Outside {
        service: String,
        /// The release's namespace.
        release: String,
    },
    /// The object applies to the whole mesh, but is not in the release namespace.
    #[error(
        "this object applies to the whole mesh: create the object in namespace {release:?}, or add \
         its namespace to the chart value crds.adminNamespaces"
    )]
    WholeMesh {
        /// The release's namespace.
        release: String,
    },
    /// The object's intentions require a JWT provider that does not exist or is being deleted.
    #[error(
        "JWT provider {provider:?} does not exist, so sources that need its tokens are denied: \
         create the JWTProvider in namespace {release:?}"
    )]
    MissingJwtProvider {
        provider: String,
        /// The release's namespace.
        release: String,
    },
    /// The object sends traffic to, or protects, a service in a namespace that does not have it.
    #[error("{0}")]
    UnknownNamespace(String),
    /// Another client has changed the exports that the operator wrote.
    #[error(
        "config entry exported-services was edited outside Kubernetes, so no export changes: make \
         the ExportedServices objects match it, or discard the edit with annotation migrate-entry \
         in an administrators' namespace"
    )]
    EditedExports,
    #[error(
        "service {service:?} forwards to {target:?} by a rule of a team that does not own it: \
         remove that route, split or redirect, or export {target:?} to the same peers in this object"
    )]
    UndeclaredForward { service: String, target: String },
    /// The export would expose a service of another namespace.
    #[error(
        "service {service:?} forwards to {target:?}, which this namespace does not own: remove \
         that route, split or redirect, or export both services in namespace {release:?}"
    )]
    ExportedForward {
        service: String,
        target: String,
        /// The release's namespace.
        release: String,
    },
    #[error(
        "service {service:?} exceeds the limit of {limit} bytes for the exports of {scope}: remove \
         other exports"
    )]
    TooManyExports { service: String, scope: &'static str, limit: usize },
    /// The object sets a metadata key that is reserved for the operator.
    #[error("meta key {0:?} is reserved for pods: remove it")]
    ReservedMeta(String),
    /// The entry fails the servers' validation.
    #[error(transparent)]
    Invalid(#[from] InvalidEntry),
}

impl Conflict {
    /// Returns the reason in the object's condition and in the Event.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::ExternallyManagedConfigError { .. }
            | Self::OtherDatacenter { .. }
            | Self::EditedExports => "ExternallyManagedConfigError",
            Self::Duplicate { .. } => "DuplicateDestination",
            Self::NotOwner { .. }
            | Self::NoOwner { .. }
            | Self::Outside { .. }
            | Self::ExportedForward { .. }
            | Self::UndeclaredForward { .. }
            | Self::WholeMesh { .. } => "DestinationNotOwned",
            Self::TooManyExports { .. } => "TooManyExports",
            Self::MissingJwtProvider { .. } => "MissingJWTProvider",
            Self::UnknownNamespace(_) => UNKNOWN_NAMESPACE,
            Self::ReservedMeta(_) | Self::Invalid(_) => "Invalid",
        }
    }

    /// Returns whether the custom resource's existing config entry must be deleted, because the
    /// resource's namespace may not configure that service.
    ///
    /// A chain entry can redirect the service's traffic, so it is deleted as soon as the namespace
    /// stops owning the name. Other entries stay unless another namespace owns the name, because
    /// they may protect the service.
    pub fn revokes(&self, kind: &Kind) -> bool {
        match self {
            Self::NotOwner { .. } | Self::WholeMesh { .. } => true,
            Self::NoOwner { .. } | Self::Outside { .. } => kind.is_chain_kind(),
            _ => false,
        }
    }
}

/// Checks that a custom resource may write the config entry `name`. `owner` is the creator of the
/// existing entry, if any. A resource may still update its existing entry when no namespace owns
/// the service name anymore, unless it is a chain entry.
pub fn may_write(
    object: &Object,
    name: &str,
    owner: Option<&Owner<'_>>,
    owners: &Owners,
    config: &Config,
) -> Result<(), Conflict> {
    let resource = object.resource();
    let (owns_entry, is_foreign) = match owner {
        Some(Owner::Object(other)) => (*other == resource, false),
        Some(Owner::Former(other)) => (*other == resource, *other != resource),
        Some(Owner::OtherDatacenter(_) | Owner::Elsewhere) => (false, true),
        None => (false, false),
    };
    let unusable = object.resolved.as_ref().filter(|resolved| resolved.is_unusable);
    let unknown = unusable.and_then(|it| it.problem.clone()).map(Conflict::UnknownNamespace);
    let permitted = check_namespace(object, name, owns_entry, owners, config);
    // The loss of the right to an entry comes first, because that removes the entry.
    if let Some(unknown) = unknown.filter(|_| !owns_entry || permitted.is_ok()) {
        return Err(unknown);
    }
    permitted?;
    // `migrate-entry` does not apply. With the same manifest in two datacenters, their operators
    // would overwrite each other forever.
    if let Some(Owner::OtherDatacenter(datacenter)) = owner {
        let (name, datacenter) = (name.to_owned(), (*datacenter).to_owned());
        return Err(Conflict::OtherDatacenter { name, datacenter });
    }
    if is_foreign && !may_adopt_entry(object, config) {
        let (name, release) = (name.to_owned(), config.namespace.clone());
        return Err(Conflict::ExternallyManagedConfigError { name, release });
    }
    Ok(())
}

/// Checks that the custom resource's namespace may configure the service `name`.
fn check_namespace(
    object: &Object,
    name: &str,
    owns_entry: bool,
    owners: &Owners,
    config: &Config,
) -> Result<(), Conflict> {
    if object.kind.is_cluster_scoped() || config.is_admin_namespace(object.namespace()) {
        return Ok(());
    }
    if object.kind.is_mesh_wide(name) {
        return Err(Conflict::WholeMesh { release: config.namespace.clone() });
    }
    match check_service_owner(name, object.namespace(), owners, config) {
        Err(Conflict::NoOwner { .. }) if owns_entry && !object.kind.is_chain_kind() => Ok(()),
        result => result,
    }
}

/// Checks that `namespace` owns the service `name`.
pub(super) fn check_service_owner(
    name: &str,
    namespace: &str,
    owners: &Owners,
    config: &Config,
) -> Result<(), Conflict> {
    let (service, namespace) = (name.to_owned(), namespace.to_owned());
    let release = config.namespace.clone();
    match check_owner(name, &namespace, claims::owner(owners, name)) {
        Ok(()) => Ok(()),
        Err(ClaimError::Taken { owner, .. }) => Err(Conflict::NotOwner { service, owner, release }),
        Err(ClaimError::Unclaimed(_)) => Err(Conflict::NoOwner { service, namespace, release }),
        Err(ClaimError::OfMachines { .. } | ClaimError::OfServers(_)) => {
            Err(Conflict::Outside { service, release })
        }
    }
}

/// Returns whether the custom resource may take over a config entry that was created outside this
/// cluster. The resource needs the `migrate-entry` annotation, and must be cluster-scoped or in an
/// administrators' namespace.
pub(super) fn may_adopt_entry(object: &Object, config: &Config) -> bool {
    let is_requested =
        object.data.metadata.annotations.as_ref().is_some_and(|annotations| {
            annotations::get(annotations, MIGRATE_ENTRY) == Some("true")
        });
    is_requested
        && (object.kind.is_cluster_scoped() || config.is_admin_namespace(object.namespace()))
}

#[cfg(test)]
mod tests;
