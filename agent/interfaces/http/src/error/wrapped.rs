//! HTTP status codes and messages for errors from other crates.
//!
//! The `*_status` functions return `None` to keep the variant's default status.

use std::fmt::{self, Formatter};

use http::StatusCode;
use lictor_api::{
    error::{NO_DATACENTER, NO_LEADER, NO_SERVERS, chain},
    types::config_entry::InvalidEntry,
    wire::DecodeError,
};
use lictor_cluster::primary::{PrimaryError, PrimaryProblem};
use lictor_cluster::{acl::tokens::PersistError, forward::ForwardError, message::MalformedRequest};
use lictor_core::fsm::Rejection;
use lictor_filter::EvaluateError;
use lictor_local::{RegistrationError, persist};
use lictor_membership::SendError;
use lictor_mesh::intention::InvalidIntention;
use lictor_node::events::FireError;
use lictor_runtime::files::is_disk_full;
use lictor_server::{
    ServerError, acl_validation::InvalidAclObject, archive::ArchiveError, ca::CaError,
    replication::ReplicationError, snapshots::SnapshotError,
};
use lictor_telemetry::log::FollowError;

use super::HttpError;

impl From<MalformedRequest> for HttpError {
    fn from(MalformedRequest: MalformedRequest) -> Self {
        Self::Encoding
    }
}

impl From<EvaluateError> for HttpError {
    fn from(error: EvaluateError) -> Self {
        match error {
            EvaluateError::Encode(error) => Self::Encode(error),
            EvaluateError::TooSlow => Self::SlowFilter,
        }
    }
}

impl From<CaError> for HttpError {
    fn from(error: CaError) -> Self {
        match error {
            CaError::Server(error) => Self::Server(error),
            other => Self::Ca(other),
        }
    }
}

impl From<SnapshotError> for HttpError {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Server(error) => Self::Server(error),
            SnapshotError::Archive(error) => Self::Archive(error),
            SnapshotError::WeakerSecurity(_) | SnapshotError::WeakerDefaults(_) => {
                Self::RestoreRefused(error.to_string())
            }
        }
    }
}

impl From<InvalidAclObject> for HttpError {
    fn from(error: InvalidAclObject) -> Self {
        match error {
            InvalidAclObject::Field(message) => Self::AclInvalid(message),
            InvalidAclObject::Method(error) => Self::Login(error),
        }
    }
}

/// Returns the HTTP status for a registration error, or `None` for the default status.
///
/// COMPAT: Consul returns 500 for errors that occur after a service or check definition has been
/// decoded and validated.
pub(super) fn registration_status(error: &RegistrationError) -> Option<StatusCode> {
    match error {
        RegistrationError::Denied(_) => Some(StatusCode::FORBIDDEN),
        RegistrationError::NoSuchService(_)
        | RegistrationError::UnknownService(_)
        | RegistrationError::UnknownCheck(_) => Some(StatusCode::NOT_FOUND),
        RegistrationError::Persist(persist::PersistError::Io { source, .. })
            if is_disk_full(source) =>
        {
            Some(StatusCode::INSUFFICIENT_STORAGE)
        }
        RegistrationError::ScriptsDisabled
        | RegistrationError::RemoteScriptsDisabled
        | RegistrationError::NotTtl(_)
        | RegistrationError::Persist(_) => Some(StatusCode::INTERNAL_SERVER_ERROR),
        _ => None,
    }
}

/// Formats a registration error together with its causes, such as the underlying disk error.
pub(super) fn fmt_registration_error(
    error: &RegistrationError,
    f: &mut Formatter<'_>,
) -> fmt::Result {
    f.write_str(&chain(error))
}

pub(super) fn ca_status(error: &CaError) -> Option<StatusCode> {
    match error {
        CaError::Revoked => Some(StatusCode::FORBIDDEN),
        CaError::RateLimited | CaError::TableFull(_) => Some(StatusCode::TOO_MANY_REQUESTS),
        CaError::AwaitingPrimary(_) => Some(StatusCode::SERVICE_UNAVAILABLE),
        CaError::ServiceName(_) | CaError::InvalidRevocation(_) | CaError::RootsOfPrimary(_) => {
            Some(StatusCode::BAD_REQUEST)
        }
        CaError::UnknownRoot(_) => Some(StatusCode::NOT_FOUND),
        _ => None,
    }
}

pub(super) fn event_status(error: &FireError) -> Option<StatusCode> {
    match error {
        FireError::Send(SendError::Stopped | SendError::Engine(_)) => {
            Some(StatusCode::INTERNAL_SERVER_ERROR)
        }
        _ => None,
    }
}

pub(super) fn log_stream_status(error: &FollowError) -> Option<StatusCode> {
    match error {
        FollowError::UnknownLevel(_) => None,
        FollowError::NoLog => Some(StatusCode::INTERNAL_SERVER_ERROR),
        FollowError::Refused(_) => Some(StatusCode::TOO_MANY_REQUESTS),
    }
}

pub(super) fn unknown_path(v1: bool) -> &'static str {
    if v1 {
        "Invalid URL path: not a recognized HTTP API endpoint\n"
    } else {
        "Invalid URL path: if attempting to use the HTTP API, ensure the path starts with '/v1/'\n"
    }
}

pub(super) fn fmt_decode_error(error: &DecodeError, f: &mut Formatter<'_>) -> fmt::Result {
    write!(f, "Request decode failed: {}", describe_decode_error(error))
}

pub(super) fn fmt_txn_decode_error(error: &DecodeError, f: &mut Formatter<'_>) -> fmt::Result {
    write!(f, "Failed to parse body: {}", describe_decode_error(error))
}

/// Formats a decode error, with a hint if the unknown field belongs to Consul Enterprise.
fn describe_decode_error(error: &DecodeError) -> String {
    let feature = match error {
        DecodeError::UnknownField(field) if field == "Namespace" => "Namespaces",
        DecodeError::UnknownField(field) if field == "Partition" => "Partitions",
        _ => return error.to_string(),
    };
    format!("{error} - {feature} are a Consul Enterprise feature")
}

pub(super) fn fmt_forward_error(error: &ForwardError, f: &mut Formatter<'_>) -> fmt::Result {
    match error {
        ForwardError::NoServers => f.write_str(NO_SERVERS),
        ForwardError::NoPath(_) => f.write_str(NO_DATACENTER),
        other => write!(f, "{other}"),
    }
}

pub(super) fn fmt_server_error(error: &ServerError, f: &mut Formatter<'_>) -> fmt::Result {
    match error {
        ServerError::NoLeader => f.write_str(NO_LEADER),
        other => write!(f, "{other}"),
    }
}

pub(super) fn server_status(error: &ServerError) -> Option<StatusCode> {
    match error {
        ServerError::Rejected(Rejection::Bootstrapped(_)) => Some(StatusCode::FORBIDDEN),
        ServerError::Rejected(Rejection::ReplicatedEntries(_)) => Some(StatusCode::CONFLICT),
        ServerError::Overloaded => Some(StatusCode::TOO_MANY_REQUESTS),
        ServerError::DiskFull(_) => Some(StatusCode::INSUFFICIENT_STORAGE),
        ServerError::TooLarge(_) => Some(StatusCode::PAYLOAD_TOO_LARGE),
        _ => None,
    }
}

pub(super) fn replication_status(error: &ReplicationError) -> Option<StatusCode> {
    match error {
        ReplicationError::OutdatedReview(_)
        | ReplicationError::OutdatedCaReview(_)
        | ReplicationError::NotIndependent => Some(StatusCode::CONFLICT),
        ReplicationError::Server(error) => server_status(error),
        _ => None,
    }
}

/// Omits the address and error of the last attempt, so that retries get the same text.
pub(super) fn fmt_primary_error(error: &PrimaryError, f: &mut Formatter<'_>) -> fmt::Result {
    match error.problem {
        PrimaryProblem::Unreachable(_) => write!(
            f,
            "the primary datacenter {:?} is unreachable, so nothing was changed; run `lictor \
             operator replication status`",
            error.datacenter
        ),
        _ => write!(f, "{error}, so nothing was changed; {}", error.fix()),
    }
}

pub(super) fn fmt_replication_error(
    error: &ReplicationError,
    f: &mut Formatter<'_>,
) -> fmt::Result {
    match error {
        ReplicationError::Primary(_)
        | ReplicationError::Denied(_)
        | ReplicationError::NoToken
        | ReplicationError::NoSharedCa
        | ReplicationError::PrimaryCa(_)
        | ReplicationError::TooLarge => write!(f, "{error}; {}", error.fix()),
        other => f.write_str(&chain(other)),
    }
}

pub(super) fn fmt_agent_token_error(error: &PersistError, f: &mut Formatter<'_>) -> fmt::Result {
    f.write_str(&chain(error))
}

pub(super) fn fmt_archive_error(error: &ArchiveError, f: &mut Formatter<'_>) -> fmt::Result {
    write!(f, "failed to read snapshot file: {}", chain(error))
}

pub(super) fn fmt_config_entry_error(error: &InvalidEntry, f: &mut Formatter<'_>) -> fmt::Result {
    match error {
        InvalidEntry::Document(_) => write!(f, "Request decoding failed: {error}"),
        InvalidEntry::Rule(_) | InvalidEntry::Controlled => write!(f, "{error}"),
    }
}

/// Formats an error from the legacy intention endpoints, which do not use config entry fields.
pub(super) fn fmt_legacy_intention_error(
    error: &InvalidIntention,
    f: &mut Formatter<'_>,
) -> fmt::Result {
    f.write_str(&error.flat())
}

#[cfg(test)]
mod tests {
    use std::io;

    use lictor_local::persist;

    use super::*;

    #[test]
    fn full_disk_returns_507_with_cause() {
        let source = io::Error::from(io::ErrorKind::StorageFull);
        let full = persist::PersistError::Io { action: "writing", path: "/x".into(), source };
        let error = HttpError::from(RegistrationError::from(full));
        assert_eq!(error.status(), StatusCode::INSUFFICIENT_STORAGE);
        assert_eq!(error.to_string(), "writing \"/x\": no storage space");
    }
}
