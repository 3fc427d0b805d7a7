//! `lictor.server.v1`: the gRPC services that agents and other servers call on a server.
//!
//! Generated from `proto/lictor/server/v1/server.proto`. Field numbers are never reused and unknown
//! fields are ignored, so a cluster can be upgraded one agent at a time.

/// Generated messages, clients and servers.
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    clippy::too_many_lines,
    reason = "generated code"
)]
pub mod v1 {
    tonic::include_proto!("lictor.server.v1");
}

/// The protocol version sent with every request.
pub const PROTOCOL_VERSION: u32 = 1;
/// Maximum time for which a server holds a call of `Forward.AwaitAclChange`.
pub const ACL_CHANGE_WAIT: std::time::Duration = std::time::Duration::from_secs(300);
