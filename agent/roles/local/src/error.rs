//! Registration and persistence errors. Clients print the messages, so most match Consul's.

use std::{io, path::PathBuf};

use lictor_api::{CheckId, ServiceId, wire::DecodeError};
use lictor_core::{acl::PermissionDenied, fsm::catalog::TooManyTags};

/// Error returned when the agent rejects a change to local state. The state is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RegistrationError {
    /// The caller lacks ACL write permission for a service instance that the request would change.
    #[error(transparent)]
    Denied(#[from] PermissionDenied),
    #[error("Missing service name")]
    MissingServiceName,
    /// A service with another name uses the ID `consul`.
    #[error(
        "the service ID \"consul\" is reserved for the servers' own service; choose another ID"
    )]
    ReservedServiceId,
    #[error("Missing check name")]
    MissingCheckName,
    /// The address is unspecified, such as `0.0.0.0`, so clients cannot connect to it.
    #[error("Invalid service address")]
    InvalidServiceAddress,
    /// The check definition is incomplete or inconsistent.
    #[error("Invalid check: {0}")]
    InvalidCheck(&'static str),
    /// An initial status that is not passing, warning or critical.
    #[error("Bad check status")]
    BadCheckStatus,
    /// The service's load balancing weights are out of range.
    #[error("Invalid Weights: {0}")]
    InvalidWeights(&'static str),
    /// The metadata exceeds a limit or has an invalid key.
    #[error("Invalid Service Meta: {0}")]
    InvalidMeta(String),
    /// The service or check definition has fields that contradict each other.
    #[error("Validation failed: {0}")]
    Contradiction(&'static str),
    /// A path in the proxy's `expose.paths` is invalid.
    #[error("Validation failed: expose.paths: {0}")]
    InvalidExpose(String),
    /// A gateway's `envoy_gateway_bind_addresses` setting is invalid.
    #[error("Validation failed: Proxy.Config.envoy_gateway_bind_addresses: {0}")]
    InvalidBindAddress(String),
    #[error("Validation failed: {field} must be none, local or remote, not {mode:?}")]
    InvalidMeshGatewayMode { field: String, mode: String },
    /// The `sidecar_service` block is invalid, or no sidecar port is free.
    #[error("Invalid SidecarService: {0}")]
    InvalidSidecar(String),
    /// A script check was registered, but script checks are disabled.
    #[error(
        "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or 'enable_local_script_checks' to true"
    )]
    ScriptsDisabled,
    /// A script check was registered over HTTP, but only local script checks are enabled.
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
    )]
    RemoteScriptsDisabled,
    /// The registration would exceed `limits.max_checks`.
    #[error(
        "this agent would have {checks} checks and limits.max_checks is {max}; deregister checks or raise the limit"
    )]
    TooManyChecks {
        /// The number of checks including the new registration.
        checks: usize,
        max: usize,
    },
    /// The catalog copies an instance's tags into each of its checks, and the copies would exceed
    /// the size limit.
    #[error(transparent)]
    TooManyTags(#[from] TooManyTags),
    /// A check refers to an instance that is not registered on this agent.
    #[error("ServiceID \"{0}\" does not exist")]
    NoSuchService(ServiceId),
    #[error(
        "Unknown service ID \"{0}\". Ensure that the service ID is passed, not the service name."
    )]
    UnknownService(ServiceId),
    #[error("Unknown check ID \"{0}\". Ensure that the check ID is passed, not the check name.")]
    UnknownCheck(CheckId),
    /// A status update targets a check that is not a TTL check.
    #[error("CheckID \"{0}\" does not have associated TTL")]
    NotTtl(CheckId),
    /// A service or check in the configuration is invalid.
    #[error("{what} {name:?}")]
    Declared {
        /// The kind of the invalid definition: `service` or `check`.
        what: &'static str,
        /// The definition's name, or its ID if the name is empty.
        name: String,
        source: Box<RegistrationError>,
    },
    /// The definition could not be persisted.
    #[error(transparent)]
    Persist(#[from] PersistError),
}

/// A failure to read or write persisted registrations.
#[derive(Debug, thiserror::Error)]
pub enum PersistError {
    /// A system call failed.
    #[error("{action} {path:?}")]
    Io {
        /// The failed operation, for example `writing`.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The definition cannot be encoded as JSON.
    #[error("encoding registration")]
    Encode(#[source] serde_json::Error),
    /// The journal of pending registration file changes is damaged or was not written by an agent.
    #[error("reading {path:?}; move it aside to start with the files as they are")]
    Journal { path: PathBuf, source: DecodeError },
}
