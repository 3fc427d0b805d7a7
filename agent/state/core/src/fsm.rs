//! The Raft state machine, which applies committed commands to the [`State`].
//!
//! INVARIANT: `apply` is deterministic and handles every possible command. Timestamps, UUIDs and
//! keys are chosen by the server that proposes the command. An invalid command changes nothing and
//! returns [`Response::Rejected`]. Nothing may panic, because every server applies every entry.
//!
//! A log entry is a version byte followed by MessagePack with field names. A new command needs a
//! new variant. A server stops on an unknown variant instead of skipping it.

pub mod acl;
pub mod autopilot;
pub mod catalog;
pub mod certificate_authority;
pub mod claim;
pub mod cluster;
pub mod config_entry;
pub mod coordinate;
mod disk_usage;
pub mod gateway_record;
pub mod holder;
pub mod join;
pub mod kv;
pub mod observed_calls;
pub mod peering;
pub mod prepared_query;
pub mod replication;
pub mod restore;
pub mod service_route;
pub mod session;
pub mod txn;
pub mod virtual_address;

use lictor_api::{
    ServiceName,
    types::{
        catalog::{DeregisterRequest, RegisterRequest},
        gateway_api::RecordChanges,
        kubernetes::RouteChanges,
        replication::DETACH_COMMAND,
        security::SecuritySettings,
    },
};
use serde::{Deserialize, Serialize};

pub use crate::feature_level::FEATURE_LEVEL;
use crate::{
    feature_level::{
        ACCESS_DEFAULTS_LEVEL, ACL_AND_CLUSTER_ID_LEVEL, CONSUL_ORIGIN_LEVEL, HOLDERS_LEVEL,
        INITIAL_TOKEN_LEVEL, JOIN_TOKENS_LEVEL, PEERING_LEVEL, PREPARED_QUERY_LEVEL,
        SECURITY_PROFILE_LEVEL, SERVICE_ROUTES_LEVEL,
    },
    msgpack::{self, DecodeError},
    state::{
        AccessDefaults, State,
        catalog::feature_level::{check_feature_level, service_feature_level},
        watch::{Change, ChangedTopics},
    },
};
pub use acl::AclCommand;
pub use autopilot::AutopilotCommand;
pub use certificate_authority::CaCommand;
pub use claim::ClaimCommand;
pub use cluster::ClusterCommand;
pub use config_entry::{ConfigEntryCommand, IntentionCommand};
pub use coordinate::CoordinateCommand;
pub use disk_usage::DiskUsageClass;
pub use holder::HolderCommand;
pub use join::JoinCommand;
pub use kv::KvCommand;
pub use observed_calls::ObservedCallsCommand;
pub use peering::PeeringCommand;
pub use prepared_query::PreparedQueryCommand;
pub use replication::ReplicationCommand;
pub use restore::RestoreCommand;
pub use session::{Expired, SessionCommand};
pub use txn::{Operation, TxnOutcome};
pub use virtual_address::VirtualAddressCommand;

/// Version of the encoding of Raft log entries.
const LOG_ENTRY_VERSION: u8 = 1;

/// A change to the replicated state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Insert or update a node, and optionally a service instance and health checks.
    Register(Box<RegisterRequest>),
    /// Remove a node, a service instance or a health check.
    Deregister(DeregisterRequest),
    Kv(KvCommand),
    ConfigEntry(Box<ConfigEntryCommand>),
    /// Change the intention for one pair of source and destination services.
    Intention(Box<IntentionCommand>),
    /// Change the certificate authority.
    Ca(Box<CaCommand>),
    Session(Box<SessionCommand>),
    /// Apply all operations atomically.
    Transaction(Vec<Operation>),
    /// Replace the whole state with a saved snapshot.
    Restore(RestoreCommand),
    Autopilot(AutopilotCommand),
    Coordinate(CoordinateCommand),
    /// Change tokens, policies, roles, auth methods and binding rules.
    Acl(AclCommand),
    /// Change which Kubernetes namespaces own which service names.
    Claim(ClaimCommand),
    /// Set the cluster ID and raise the feature level.
    Cluster(ClusterCommand),
    PreparedQuery(PreparedQueryCommand),
    /// Assign IP addresses to a service manually, in addition to its automatically assigned virtual
    /// IP address.
    VirtualAddress(VirtualAddressCommand),
    /// Update and remove the routes of Kubernetes Services.
    ServiceRoutes(Box<RouteChanges>),
    /// Record which services call each other.
    ObservedCalls(ObservedCallsCommand),
    /// Copy the primary datacenter's config entries, or change the relation to it.
    Replication(Box<ReplicationCommand>),
    /// Update and remove the records of the Kubernetes Gateway API.
    GatewayRecords(Box<RecordChanges>),
    SetSecurityProfile(SecuritySettings),
    /// Record the default policies of the servers, or of the primary datacenter.
    SetAccessDefaults(AccessDefaults),
    /// Record or revoke the holders of mesh certificates.
    Holder(Box<HolderCommand>),
    /// Change join tokens, and the ACL tokens of the agents that used them.
    Join(Box<JoinCommand>),
    Peering(Box<PeeringCommand>),
}

/// Result of a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Response {
    Done,
    /// The result of a conditional command. True if the condition held and the command was applied.
    Applied(bool),
    /// The command was rejected and changed nothing.
    Rejected(Rejection),
    /// The results of a transaction, or the errors that rolled it back.
    Transaction(TxnOutcome),
    /// The services whose manually assigned IP addresses were moved to another service by this
    /// command.
    Unassigned(Vec<ServiceName>),
}

/// The reason for rejecting a committed command. The messages match Consul's, because clients print
/// them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// A registration has no node name.
    #[error("Must provide node")]
    MissingNode,
    /// A registration of a new or changed node has no address.
    #[error("Must provide address if SkipNodeUpdate is not set")]
    MissingAddress,
    /// A service instance or health check refers to a node that does not exist.
    #[error("node {0:?} does not exist")]
    UnknownNode(String),
    /// A health check refers to a service instance that does not exist.
    #[error("service ID {service:?} does not exist on node {node:?}")]
    UnknownService { node: String, service: String },
    /// The CA is not initialized yet.
    #[error("the certificate authority is not initialized")]
    NoAuthority,
    /// The CA root to remove is still the active root, which signs new certificates.
    #[error(
        "root {0:?} is active and cannot be removed; make another root active first, with a new \
         PrivateKey in the CA configuration"
    )]
    ActiveRoot(String),
    /// A request to lock or unlock a key has no session ID.
    #[error("missing session")]
    MissingSession,
    /// The command refers to a session that does not exist.
    #[error("invalid session {0:?}")]
    InvalidSession(String),
    /// The ID of a new session is empty or already in use.
    #[error("session ID {0:?} cannot be used")]
    SessionId(String),
    /// A session or service instance refers to a node that does not exist.
    #[error("Missing node registration")]
    MissingNodeRegistration,
    /// A health check refers to a service instance that does not exist.
    #[error("Missing service registration")]
    MissingServiceRegistration,
    /// A session depends on a check that does not exist.
    #[error("Missing check '{0}' registration")]
    MissingCheckRegistration(String),
    /// A session depends on a check that is critical.
    #[error("Check '{0}' is in critical state")]
    CriticalCheck(String),
    /// A restore command refers to a restore that is not in progress.
    #[error("the restore was aborted because another restore started")]
    NoRestore,
    /// The ACL system was already bootstrapped. Holds the Raft index of that bootstrap.
    #[error("Permission denied: ACL bootstrap no longer allowed (reset index: {0})")]
    Bootstrapped(u64),
    /// Another token already uses the same secret ID.
    #[error("Invalid Token: SecretID is already in use")]
    SecretTaken,
    /// Another policy already uses the same name.
    #[error("Invalid Policy: A Policy with Name {0:?} already exists")]
    PolicyName(String),
    /// Another role already uses the same name.
    #[error("Invalid Role: A Role with Name {0:?} already exists")]
    RoleName(String),
    /// The snapshot to restore is corrupt or is not a snapshot.
    #[error("the state to restore is not usable: {0}")]
    Unrestorable(String),
    /// The snapshot to restore is intact, but this version cannot decode it. Newer servers have
    /// restored it, so this server must stop to avoid diverging.
    #[error("the state to restore cannot be read: {0}")]
    NewerState(String),
    /// The command changes the type of an auth method. The type is immutable, because the method's
    /// binding rules and tokens depend on it.
    #[error("Changing an auth method's type from {from:?} to {to:?} is not permitted")]
    AuthMethodType { from: String, to: String },
    /// A binding rule names an auth method that does not exist.
    #[error("Invalid Binding Rule: cannot find auth method with name {0:?}")]
    NoAuthMethod(String),
    /// A binding rule cannot move to another auth method.
    #[error("the AuthMethod field of a Binding Rule is immutable")]
    BindingRuleMethod,
    /// The prepared query to update does not exist, or the ID of a new query is already in use.
    #[error("Cannot modify non-existent prepared query: '{0}'")]
    NoPreparedQuery(String),
    /// Another prepared query already uses the same name.
    #[error("name '{0}' aliases an existing query name")]
    QueryName(String),
    /// The requested query name equals the ID of an existing prepared query.
    #[error("name '{0}' aliases an existing query ID")]
    QueryNameIsId(String),
    /// A query template with an empty name already exists. Such a template matches every name, so
    /// only one is allowed.
    #[error("a query template with an empty name already exists")]
    QueryWithoutName,
    /// The config entries are a copy of those of the named datacenter.
    #[error(
        "the config entries here are a copy from datacenter {0:?}, so nothing was changed: write \
         them there, or run `{DETACH_COMMAND}` first"
    )]
    ReplicatedEntries(String),
    #[error(transparent)]
    Peering(peering::PeeringRejection),
}

/// A failure to encode or decode a log entry. A server that cannot decode an entry must stop.
#[derive(Debug, thiserror::Error)]
pub enum LogEntryError {
    /// The log entry was written by a newer version of lictor.
    #[error(
        "log entry format {0} is newer than {LOG_ENTRY_VERSION}, the newest this version reads"
    )]
    Version(u8),
    /// The log entry is empty or corrupt.
    #[error("failed to decode log entry")]
    Decode(#[from] DecodeError),
    /// A command could not be encoded. This is not expected to happen in practice.
    #[error("failed to encode log entry")]
    Encode(#[from] rmp_serde::encode::Error),
}

impl Command {
    /// Returns the feature level that every server must have before this command is proposed.
    pub fn feature_level(&self) -> u32 {
        match self {
            Self::Acl(AclCommand::CreateInitialToken { .. }) => INITIAL_TOKEN_LEVEL,
            Self::Acl(_) => ACL_AND_CLUSTER_ID_LEVEL,
            Self::Claim(command) => command.feature_level(),
            // An older server would run the query on its own catalog.
            Self::PreparedQuery(PreparedQueryCommand::Set { query, .. })
                if query.service.peers().next().is_some() =>
            {
                PEERING_LEVEL
            }
            Self::Peering(_) => PEERING_LEVEL,
            Self::PreparedQuery(_) => PREPARED_QUERY_LEVEL,
            Self::SetSecurityProfile(_) => SECURITY_PROFILE_LEVEL,
            Self::SetAccessDefaults(_) => ACCESS_DEFAULTS_LEVEL,
            Self::Holder(_) => HOLDERS_LEVEL,
            Self::Join(_) => JOIN_TOKENS_LEVEL,
            Self::ServiceRoutes(changes)
                if changes.updated.iter().any(|update| update.route.has_selections()) =>
            {
                lictor_api::types::kubernetes::SELECTION_LEVEL
            }
            Self::ServiceRoutes(_) => SERVICE_ROUTES_LEVEL,
            Self::ObservedCalls(command) => command.feature_level(),
            Self::Restore(RestoreCommand::RecordConsulOrigin) => CONSUL_ORIGIN_LEVEL,
            Self::Replication(command) => command.feature_level(),
            Self::GatewayRecords(changes) => gateway_record::feature_level(changes),
            Self::ConfigEntry(command) => command.feature_level(),
            Self::Intention(command) => command.feature_level(),
            Self::VirtualAddress(command) => command.feature_level(),
            Self::Ca(command) => command.feature_level(),
            Self::Register(request) => {
                let checks = request.checks.iter().chain(&request.check).map(check_feature_level);
                checks.chain(request.service.iter().map(service_feature_level)).max().unwrap_or(0)
            }
            Self::Transaction(operations) => {
                let levels = operations.iter().map(|operation| match operation {
                    Operation::Check { check, .. } => check_feature_level(check),
                    Operation::Service { service, .. } => service_feature_level(service),
                    _ => 0,
                });
                levels.max().unwrap_or(0)
            }
            // This command raises the feature level, so it must be accepted at any level.
            Self::Cluster(_) => 0,
            Self::Deregister(_)
            | Self::Kv(_)
            | Self::Session(_)
            | Self::Restore(_)
            | Self::Autopilot(_)
            | Self::Coordinate(_) => 0,
        }
    }

    /// Encodes the command as the payload of a log entry.
    pub fn encode(&self) -> Result<Vec<u8>, LogEntryError> {
        let mut bytes = vec![LOG_ENTRY_VERSION];
        // Write through `dyn Write`, as snapshots do, so that each type's serializer is compiled
        // only once.
        rmp_serde::encode::write_named(&mut bytes as &mut dyn std::io::Write, self)?;
        Ok(bytes)
    }

    /// Decodes the payload of a log entry. Fails if the entry is corrupt or from a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, LogEntryError> {
        match bytes {
            [version, ..] if *version != LOG_ENTRY_VERSION => Err(LogEntryError::Version(*version)),
            _ => Ok(msgpack::from_slice(bytes.get(1..).unwrap_or_default())?),
        }
    }
}

/// Applies one committed command. Records in `touched` which parts of the state changed, so that
/// their watchers can be woken.
pub fn apply(
    state: &mut State,
    index: u64,
    command: Command,
    touched: &mut ChangedTopics,
) -> Response {
    let change = &mut Change::new(state.advance(index), touched);
    // These commands update both the catalog's revoked pods and the holders.
    let updates_both = matches!(command, Command::Ca(_) | Command::Holder(_) | Command::Restore(_));
    let revoked_pods = (!updates_both).then(|| state.catalog.revoked().clone());
    let response = match command {
        Command::Register(request) => catalog::register(state, change, *request),
        Command::Deregister(request) => catalog::deregister(state, change, &request),
        Command::Kv(command) => kv::apply(state, change, command),
        Command::ConfigEntry(command) => replication::apply_local_write(state, |state| {
            config_entry::apply(state, change, *command)
        }),
        Command::Intention(command) => replication::apply_local_write(state, |state| {
            config_entry::apply_intention(state, change, *command)
        }),
        Command::Replication(command) => replication::apply(state, change, *command),
        Command::Ca(command) => certificate_authority::apply(state, change, *command),
        Command::Session(command) => session::apply(state, change, *command),
        Command::Transaction(operations) => txn::apply(state, change, operations),
        Command::Restore(command) => restore::apply(state, command, change.touched),
        Command::Autopilot(command) => autopilot::apply(state, change.index, command),
        Command::Coordinate(command) => coordinate::apply(state, change, command),
        Command::Acl(command) => acl::apply(state, change, command),
        Command::Claim(command) => claim::apply(state, change, command),
        Command::Cluster(command) => cluster::apply(state, change, &command),
        Command::SetAccessDefaults(defaults) => {
            cluster::set_access_defaults(state, change, defaults)
        }
        Command::SetSecurityProfile(settings) => {
            cluster::set_security_profile(state, change, settings)
        }
        Command::PreparedQuery(command) => prepared_query::apply(state, change, command),
        Command::VirtualAddress(command) => virtual_address::apply(state, change, command),
        Command::ServiceRoutes(changes) => service_route::apply(state, change, *changes),
        Command::GatewayRecords(changes) => gateway_record::apply(state, change, *changes),
        Command::ObservedCalls(command) => observed_calls::apply(state, &command),
        Command::Holder(command) => holder::apply(state, change, *command),
        Command::Join(command) => join::apply(state, change, *command),
        Command::Peering(command) => peering::apply(state, change, *command),
    };
    if let Some(before) = revoked_pods {
        holder::copy_from_catalog(state, change, &before);
    }
    state.catalog.propagate_node_changes(change);
    state.update_links(change);
    response
}
