//! The reasons for which a join token is not created or not accepted.

use std::io;

use lictor_api::{
    names::prefix,
    types::join::{JOINABLE_NAME_RULE, is_joinable_name},
};
use lictor_core::fsm::join::MAX_JOIN_TOKENS;
use lictor_server::{ServerError, ca::sign::CertificateRequestError};
use lictor_transport::tls::server_ca::ServerCaError;

/// Joins stop at this number of ACL tokens, so that a leaked join token cannot fill the servers.
pub(super) const MAX_ACL_TOKENS: usize = 200_000;

/// INVARIANT: no message contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(
        "this server does not accept join tokens; set auto_encrypt.allow_join on all servers, as \
         docs/vms/offline-ca.md describes"
    )]
    Disabled,
    #[error("{0}")]
    Invalid(String),
    #[error("there are {MAX_JOIN_TOKENS} join tokens already; delete some, or reuse one")]
    TooManyTokens,
    #[error(
        "the join token is unknown, because it was deleted or has expired; create a new one with \
         'lictor join-token create'"
    )]
    UnknownToken,
    #[error("the join token expired at {0}; create a new one with 'lictor join-token create'")]
    Expired(String),
    #[error(
        "the cluster has a node named {name:?}; choose another name with -node. If that node is gone, \
         wait until 'lictor members' shows it as failed, and run on a server: lictor force-leave \
         -prune {name}{}",
        accessor.as_ref().map(|it| format!("; lictor acl token delete -id {it}")).unwrap_or_default()
    )]
    NodeExists { name: String, accessor: Option<String> },
    #[error(
        "the name {name:?} belongs to a node with its own token; choose another name with -node. \
         If that node is gone, run 'lictor acl token delete -id {accessor}' on a server"
    )]
    NodeHasToken { name: String, accessor: String },
    #[error(
        "the datacenter {0:?} exists; to add a server to it, run 'lictor join-token create -role \
         server -datacenter {0}'"
    )]
    DatacenterExists(String),
    #[error(
        "the datacenter {name:?} has its first server, whose output has the command for the others. \
         If that datacenter is gone, run 'lictor acl token delete -id {accessor}' on a server"
    )]
    DatacenterAdmitted { name: String, accessor: String },
    #[error(
        "the datacenter has {MAX_ACL_TOKENS} ACL tokens; delete those of terminated machines, and \
         lower auto_encrypt.node_token_ttl"
    )]
    TooManyNodes,
    #[error("another change to the cluster interrupted the join")]
    Interrupted,
    #[error("failed to read connect.ca_encryption_key_file on the server: {0}")]
    KeyFile(io::Error),
    #[error(transparent)]
    Csr(#[from] CertificateRequestError),
    #[error(transparent)]
    Ca(#[from] ServerCaError),
    #[error(transparent)]
    Server(#[from] ServerError),
}

pub(super) fn check_name(kind: &str, name: &str) -> Result<(), JoinError> {
    if is_joinable_name(name) {
        return Ok(());
    }
    let name = prefix(name, 128);
    Err(JoinError::Invalid(format!("the {kind} name {name:?} is invalid; {JOINABLE_NAME_RULE}")))
}
