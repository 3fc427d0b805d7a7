//! The errors of the HTTP API, with their messages and status codes.
//!
//! The messages are part of the wire contract, because Consul clients print them and match on them.
//! Errors detected in handlers are rows of the table in this module. Errors from other crates are
//! wrapped, and their messages are defined there:
//!
//! - Registrations: `agent/roles/local/src/error.rs`.
//! - Config entries: `lictor_api::types::config_entry`.
//! - Intentions: `agent/state/mesh/src/intention/validate.rs`.
//! - Rejected commands: `agent/state/core/src/fsm.rs`.
//! - Service routes: `agent/state/core/src/fsm/service_route/validate.rs`.
//! - Gateway API records: `agent/state/core/src/fsm/gateway_record/validate.rs`.
//! - Certificates and archives: `ca.rs` and `archive.rs` in `agent/roles/server/src`.
//! - Events: `agent/roles/node/src/events.rs`.
//! - Log streaming: `agent/shared/runtime/src/log.rs`.
//! - Filters: `lictor_filter`.
//!
//! A few messages are not `HttpError`s: transaction operation errors
//! (`endpoints/txn/operation.rs`), the 404 responses of the agent health endpoints, connection
//! rejections (`server.rs`) and the errors of the gRPC mesh service (`agent/interfaces/grpc/src/subject.rs`).

mod wrapped;

use std::time::Duration;

use http::{Method, StatusCode};
use lictor_api::{
    GoDuration, ServiceId,
    duration::InvalidDuration,
    error::{NO_DATACENTER, NO_SERVERS, plain},
    limits::LimitExceeded,
    types::{
        config_entry::{InvalidEntry, kinds::valid_kinds},
        kv::MAX_KEY_BYTES,
        session::MAX_TTL,
        txn::MAX_OPERATIONS,
    },
    wire::DecodeError,
};
use lictor_auth::{kubernetes::KubernetesError, login::LoginError};
use lictor_cluster::{
    acl::{AclError, tokens::PersistError},
    forward::ForwardError,
    prepared_query::QueryError,
    primary::PrimaryError,
};
use lictor_core::{
    acl::{PermissionDenied, RulesError, identity::InvalidIdentity},
    fsm::{gateway_record::InvalidRecord, service_route::InvalidRoute},
};
use lictor_filter::FilterError;
use lictor_local::RegistrationError;
use lictor_membership::{KeyringError, SendError};
use lictor_mesh::{intention::InvalidIntention, qualification::QualificationError};
use lictor_node::{IncompleteState, MissingIntentions, events::FireError};
use lictor_peering::PeeringError;
use lictor_server::{
    ServerError, archive::ArchiveError, ca::CaError, replication::ReplicationError,
};
use lictor_telemetry::log::FollowError;

use super::{Response, quota::QuotaExceeded};
use wrapped::unknown_path;

/// Generates [`HttpError`] from rows of the form `Name { fields } = STATUS("message", arguments);`.
///
/// Each row needs a doc comment of exactly one line. Clients only see the message, so a wrapped
/// error must appear in it, either as `{0}` or through a function in `wrapped` (`fmt =`).
macro_rules! errors {
    ($(
        #[doc = $doc:literal]
        $name:ident $(($($tuple:tt)*))? $({ $($fields:tt)* })? = $status:ident($($text:tt)*);
    )*) => {
        /// Error returned by HTTP handlers.
        #[derive(Debug, thiserror::Error)]
        pub enum HttpError {
            $(
                #[doc = $doc]
                #[error($($text)*)]
                $name $(($($tuple)*))? $({ $($fields)* })?,
            )*
        }

        impl HttpError {
            /// Returns the default status of the variant.
            fn default_status(&self) -> StatusCode {
                match self {
                    $(Self::$name { .. } => StatusCode::$status,)*
                }
            }
        }
    };
}

errors! {
    /// No route matches the path. `v1` is set if the path contains `/v1/`.
    UnknownPath { v1: bool } = NOT_FOUND("{}", unknown_path(*v1));
    /// The path belongs to the web UI, which is disabled.
    UiDisabled = NOT_FOUND(
        "Invalid URL path: the UI is disabled; set ui_config.enabled = true and restart the agent\n"
    );
    /// The route does not support the method. `allow` is the value of the `Allow` header.
    MethodNotAllowed { method: Method, allow: String } = METHOD_NOT_ALLOWED(
        "method {method} not allowed"
    );
    /// The path or query is not percent-encoded UTF-8.
    Encoding = BAD_REQUEST("Invalid URL: not percent-encoded UTF-8");
    /// The body upload was interrupted or too slow.
    Body = BAD_REQUEST("Request body could not be read");
    /// The body exceeds `limit`. `bytes` is its length, or the amount received so far.
    BodyTooLarge { bytes: u64, limit: usize } = PAYLOAD_TOO_LARGE(
        "Request body({bytes} bytes) too large, max size: {limit} bytes. See https://developer.hashicorp.com/docs/agent/config/config-files#kv_max_value_size."
    );
    /// The memory budget for request bodies is exhausted. The request had no effect.
    TooManyBodies = TOO_MANY_REQUESTS(
        "rate limit exceeded, try again later or against a different server"
    );
    /// A name or list in the request is too long.
    Limit(#[from] LimitExceeded) = PAYLOAD_TOO_LARGE("{0}");
    /// The body does not match the endpoint's schema.
    Decode(#[source] DecodeError) = BAD_REQUEST(fmt = wrapped::fmt_decode_error);
    /// The response cannot be serialized as JSON.
    Encode(#[source] serde_json::Error) = INTERNAL_SERVER_ERROR("failed to encode the response");
    /// The request has a Consul Enterprise query parameter.
    EnterpriseParameter { parameter: &'static str, feature: &'static str } = BAD_REQUEST(
        "Invalid query parameter: \"{parameter}\" - {feature} are a Consul Enterprise feature"
    );
    /// The request has a Consul Enterprise header.
    EnterpriseHeader { header: &'static str, feature: &'static str } = BAD_REQUEST(
        "Invalid header: \"{header}\" - {feature} are a Consul Enterprise feature"
    );
    /// The requested datacenter is not reachable.
    NoDatacenter = INTERNAL_SERVER_ERROR("{NO_DATACENTER}");
    /// This client agent knows no servers.
    NoServers = INTERNAL_SERVER_ERROR("{NO_SERVERS}");
    /// Forwarding the request failed.
    Forward(#[from] ForwardError) = INTERNAL_SERVER_ERROR(fmt = wrapped::fmt_forward_error);
    /// A write was not sent to the primary datacenter.
    Primary(#[from] PrimaryError) = SERVICE_UNAVAILABLE(fmt = wrapped::fmt_primary_error);
    /// The connection failed after a write was sent to the primary datacenter.
    PrimaryWriteUnknown { primary: String, reason: String } = INTERNAL_SERVER_ERROR(
        "the connection to the primary datacenter {primary:?} failed, so the write may have been applied: {reason}"
    );
    /// The primary datacenter does not know the token of a forwarded write.
    LocalToken(String) = FORBIDDEN(
        "Permission denied: this write goes to the primary datacenter {0:?}, which does not know the token; a local token is not valid there, so use a global token of the primary"
    );
    /// The primary datacenter denied a write that was forwarded with the replication token.
    ReplicationTokenDenied { primary: String, reason: String } = FORBIDDEN(
        "{reason}; this write goes to the primary datacenter {primary:?} with the replication token, so give acl.tokens.replication that permission"
    );
    /// A new secondary datacenter cannot decide about traffic yet.
    MissingIntentions(#[from] MissingIntentions) = SERVICE_UNAVAILABLE("{0}");
    /// The state may lack intentions from Kubernetes.
    IncompleteState(#[from] IncompleteState) = SERVICE_UNAVAILABLE("{0}");
    /// A review of the primary's config entries, or the switch to them, failed.
    Replication(#[from] ReplicationError) = SERVICE_UNAVAILABLE(fmt = wrapped::fmt_replication_error);
    /// The request needs a secondary datacenter.
    NotSecondary(String) = CONFLICT(
        "datacenter {0:?} is its own primary: send the request to a secondary, or set primary_datacenter on the servers and restart them"
    );
    /// A secondary datacenter gets its management token from the primary.
    BootstrapInSecondary(String) = FORBIDDEN(
        "Permission denied: ACL bootstrap is not allowed in a secondary datacenter; use a management token of the primary datacenter {0:?}"
    );
    /// Forwarding would exceed `limits.rpc_rate`. The request was not sent.
    RateLimited = TOO_MANY_REQUESTS("RPC rate limit exceeded");
    /// The server's `limits.request_limits` is exceeded. The request had no effect.
    RequestLimit = TOO_MANY_REQUESTS(
        "rate limit exceeded, try again later or against a different server"
    );
    /// A write exceeds `limits.request_limits` on the leader, so no other server can help.
    LeaderLimit = SERVICE_UNAVAILABLE(
        "rate limit exceeded for operation that can only be performed by the leader, try again later"
    );
    /// The `Host` header could belong to another site (DNS rebinding).
    ForeignHost(String) = FORBIDDEN(
        "Permission denied: the Host header {0:?} is not a name of this agent; use its IP address, or add the name to http_config.allowed_hosts"
    );
    /// The path is listed in `http_config.block_endpoints`.
    Blocked = FORBIDDEN("Endpoint is blocked by agent configuration");
    /// A write comes from an address outside `http_config.allow_write_http_from`.
    RestrictedWrite = FORBIDDEN("Access is restricted");
    /// A browser sent a cross-site request that writes or reads secrets.
    CrossSite = FORBIDDEN(
        "Permission denied: this request was sent by a page of another site; use the CLI or another non-browser client"
    );
    /// The request to `ui_config.metrics_proxy` failed.
    Metrics(String) = INTERNAL_SERVER_ERROR("failed to query ui_config.metrics_proxy.base_url: {0}");
    /// A peer forwarded a request for an agent-local route, which regular agents never do.
    ForwardedAgentLocal(&'static str) = FORBIDDEN(
        "Permission denied: {0} is local to each agent and cannot be forwarded; send the request to this agent's HTTP API"
    );
    /// The caller lacks a required permission.
    PermissionDenied(#[from] PermissionDenied) = FORBIDDEN("{0}");
    /// The caller's token does not exist or cannot be resolved.
    Acl(#[from] AclError) = FORBIDDEN("{0}");
    /// The caller's token is unknown to a server that has no tokens and no leader yet.
    AclWithoutLeader { hint: String } = FORBIDDEN("{}; {hint}", AclError::NotBootstrapped);
    /// The Kubernetes token review failed. The request can be retried.
    Kubernetes(#[from] KubernetesError) = SERVICE_UNAVAILABLE("{0}");
    /// ACL bootstrap was requested over the network from a server that runs in Kubernetes.
    BootstrapByPod { namespace: String, pod: String } = FORBIDDEN(
        "Permission denied: in Kubernetes, ACL bootstrap must run inside a server pod: kubectl -n {namespace} exec {pod} -- /lictor acl bootstrap"
    );
    /// ACL bootstrap was requested over the network from an external server that pods reach.
    BootstrapOverNetwork = FORBIDDEN(
        "Permission denied: pods can reach this server, so ACL bootstrap is allowed over a Unix socket only; add unix:///PATH to addresses.http and set CONSUL_HTTP_ADDR to that address"
    );
    /// ACLs are disabled.
    AclDisabled = UNAUTHORIZED("ACL support disabled");
    /// The path names an unknown kind of agent token.
    UnknownAgentToken(String) = NOT_FOUND("Token {0:?} is unknown");
    /// The key for tickets cannot be read or written.
    Ticket(String) = INTERNAL_SERVER_ERROR("failed to issue a ticket: {0}");
    /// The request for a ticket has no token, or its service is not a proxy.
    TicketRequest = BAD_REQUEST("a ticket needs an ACL token and the ID of a sidecar or gateway");
    /// An agent token could not be persisted.
    AgentToken(#[from] PersistError) = INTERNAL_SERVER_ERROR(fmt = wrapped::fmt_agent_token_error);

    /// An ACL object failed validation.
    AclInvalid(String) = INTERNAL_SERVER_ERROR("{0}");
    /// A token list request has more than one filter.
    AclFilters = BAD_REQUEST("can only filter by one of policy, role, servicename and authmethod at a time");
    /// The rules of a policy cannot be parsed.
    AclRules(#[source] RulesError) = INTERNAL_SERVER_ERROR("Invalid Policy: failed to parse ACL rules: {0}");
    /// The requested ACL object does not exist.
    AclNotFound(&'static str) = NOT_FOUND("Requested {0} does not exist: ACL not found");
    /// A join token cannot be created.
    JoinToken(#[from] lictor_node::join::JoinError) = BAD_REQUEST("{0}");
    /// The path is not quoted, because it may contain a whole token.
    NoJoinToken = NOT_FOUND("no join token has this ID; see 'lictor join-token list'");
    /// The ACL object to delete does not exist.
    AclNothingToDelete(&'static str) = NOT_FOUND("Cannot find {0} to delete");
    /// A linked policy or role does not exist.
    AclNoSuchLink { kind: &'static str, by: &'static str, value: String } = INTERNAL_SERVER_ERROR(
        "No such ACL {kind} with {by} {value:?}"
    );
    /// A login names an auth method that does not exist.
    NoAuthMethod(String) = FORBIDDEN("ACL not found: auth method {0:?} not found");
    /// The auth method rejected the credential or could not verify it.
    Login(#[from] LoginError) = INTERNAL_SERVER_ERROR("{0}");
    /// No binding rule matches the login, or the token of a logout is not a login token.
    NoLogin = FORBIDDEN("Permission denied");
    /// A create request specifies an ID.
    AclIdGiven(&'static str) = BAD_REQUEST("Cannot specify the ID when creating a new {0}");
    /// The path has no ID.
    AclMissingId(&'static str) = BAD_REQUEST("Missing {0} ID");
    /// The variables are invalid for the templated policy.
    AclTemplate(#[from] InvalidIdentity) = BAD_REQUEST("validation error for templated policy: {0}");
    /// The IDs in the path and the body differ.
    AclIdMismatch(&'static str) = BAD_REQUEST("The {0} ID in the URL and in the payload do not match");
    /// An authorization request has more permission checks than this limit.
    TooManyPermissionChecks(usize) = BAD_REQUEST("Refusing to process more than {0} authorizations at once");
    /// A permission check names an unknown resource.
    UnknownResource(String) = BAD_REQUEST("Invalid ACL resource requested: {0:?}");
    /// A permission check names an access level that the resource does not have.
    UnknownAccess { resource: String, access: String } = BAD_REQUEST(
        "Invalid access level for {resource} resource: {access}"
    );
    /// The servers failed to process the request or rejected it.
    Server(#[from] ServerError) = INTERNAL_SERVER_ERROR(fmt = wrapped::fmt_server_error);
    /// The write would exceed a storage quota.
    Quota(#[from] QuotaExceeded) = INSUFFICIENT_STORAGE("{0}");
    /// Prometheus output is disabled by `telemetry.prometheus_retention_time`.
    PrometheusOff = UNSUPPORTED_MEDIA_TYPE(
        "Prometheus is not enabled since its retention time is not positive"
    );
    /// The profile name is unknown.
    UnknownProfile = NOT_FOUND("Unknown profile");
    /// Too many CPU profiles or traces are already being recorded.
    TooManyProfiles = TOO_MANY_REQUESTS("Could not enable profiling: too many profiles are in use");
    /// A handler panicked. The log has the details.
    Panicked = INTERNAL_SERVER_ERROR("internal error");
    /// The state machine returned a result for another command type. The log has the details.
    UnexpectedResponse = INTERNAL_SERVER_ERROR("internal error");

    /// `?index=` is not a number.
    InvalidIndex = BAD_REQUEST("Invalid index");
    /// `?wait=` is not a duration.
    InvalidWait = BAD_REQUEST("Invalid wait time");
    /// `?max_stale=` is not a duration.
    InvalidMaxStale(String) = BAD_REQUEST("Invalid max_stale value {0:?}");
    /// The request has both `?stale` and `?consistent`.
    StaleWithConsistent = BAD_REQUEST(
        "Cannot specify ?stale with ?consistent, conflicting semantics."
    );
    /// The request has both `?cached` and `?consistent`.
    CachedWithConsistent = BAD_REQUEST(
        "Cannot specify ?cached with ?consistent, conflicting semantics."
    );
    /// `?filter=` is invalid.
    Filter(#[from] FilterError) = INTERNAL_SERVER_ERROR(
        "Failed to create boolean expression evaluator: {0}"
    );
    /// Evaluating `?filter=` exceeded its time budget.
    SlowFilter = BAD_REQUEST(
        "the filter takes too long to evaluate: request fewer results or simplify the filter"
    );
    /// A numeric parameter is not a number.
    Number(String) = INTERNAL_SERVER_ERROR("strconv.ParseUint: parsing {0:?}: invalid syntax");

    /// The path names no key.
    MissingKey = BAD_REQUEST("Missing key name");
    /// The key is too long to be written. Holds its length in bytes.
    KeyTooLong(usize) = PAYLOAD_TOO_LARGE(
        "Key is too long ({0} bytes, max size: {MAX_KEY_BYTES} bytes)"
    );
    /// The request has mutually exclusive parameters. Holds the full query string.
    ConflictingFlags(String) = BAD_REQUEST("Conflicting flags: {0}\n");

    /// The path names no session.
    MissingSession = BAD_REQUEST("Missing session");
    /// The session to renew does not exist.
    NoSession(String) = NOT_FOUND("Session id '{0}' not found");
    /// `Behavior` is neither `release` nor `delete`.
    InvalidBehavior(String) = INTERNAL_SERVER_ERROR("Invalid Behavior setting '{0}'");
    /// `TTL` is not a duration.
    UnparsableTtl { ttl: String, reason: InvalidDuration } = INTERNAL_SERVER_ERROR(
        "Session TTL '{ttl}' invalid: {reason}"
    );
    /// `TTL` is out of range. `shortest` is `session_ttl_min`.
    InvalidTtl { ttl: Duration, shortest: Duration } = INTERNAL_SERVER_ERROR(
        "Invalid Session TTL '{}', must be between [{}={}]", .ttl.as_nanos(), GoDuration(*.shortest), GoDuration(MAX_TTL)
    );
    /// The body of a transaction cannot be decoded.
    TxnDecode(#[source] DecodeError) = BAD_REQUEST(fmt = wrapped::fmt_txn_decode_error);
    /// A transaction has too many operations.
    TooManyOperations(usize) = PAYLOAD_TOO_LARGE(
        "Transaction contains too many operations ({0} > {MAX_OPERATIONS})"
    );
    /// A transaction has a value that is larger than `limit`.
    TxnValueTooLarge { key: String, bytes: usize, limit: usize } = PAYLOAD_TOO_LARGE(
        "Value for key {key:?} is too large ({bytes} > {limit} bytes)"
    );
    /// The body of a transaction is larger than `limit`.
    TxnTooLarge { bytes: usize, limit: usize } = PAYLOAD_TOO_LARGE(
        "Request body({bytes} bytes) too large, max size: {limit} bytes. See https://developer.hashicorp.com/docs/agent/config/config-files#txn_max_req_len."
    );

    /// A prepared query is invalid or failed to execute.
    PreparedQuery(#[from] QueryError) = INTERNAL_SERVER_ERROR("{0}");

    /// The path names no service.
    MissingServiceName = BAD_REQUEST("Missing service name");
    /// The path names no gateway.
    MissingGatewayName = BAD_REQUEST("Missing gateway name");
    /// The path names no node.
    MissingNodeName = BAD_REQUEST("Missing node name");
    /// The path has no check state, such as `passing`.
    MissingCheckState = BAD_REQUEST("Missing check state");
    /// `?passing=` is not a boolean.
    InvalidPassing = BAD_REQUEST("Invalid value for ?passing");
    /// A deregistration names no node.
    MissingNode = INTERNAL_SERVER_ERROR("Must provide node");
    /// An instance has an ID and no service name.
    ServiceIdWithoutName = INTERNAL_SERVER_ERROR(
        "Must provide service name (Service.Service) when service ID is provided"
    );
    /// A check has neither an ID nor a name.
    UnnamedCheck = INTERNAL_SERVER_ERROR(
        "Must provide a check's ID or name (Check.CheckID, Check.Name)"
    );
    /// A node ID cannot move to another node name.
    NodeRename { id: String, reason: String } = INTERNAL_SERVER_ERROR(
        "Error while renaming Node ID: {id:?}: {reason}"
    );
    /// A proxy has no destination.
    MissingProxyDestination = INTERNAL_SERVER_ERROR(
        "Proxy.DestinationServiceName must be non-empty for Connect proxy services"
    );
    /// The request assigns more manual virtual IPs than this limit.
    TooManyAddresses(usize) = INTERNAL_SERVER_ERROR(
        "cannot associate more than {0} manual virtual IPs with the same service"
    );
    /// A manual virtual IP is not a valid IP address.
    InvalidIpAddress(String) = INTERNAL_SERVER_ERROR("{0:?} is not a valid IP address");
    /// A claim has no namespace.
    MissingNamespace = BAD_REQUEST("Must provide the namespace that will own the service name");
    /// A change would break the rules for qualified names.
    Qualification(#[from] QualificationError) = CONFLICT("{0}");
    /// At least one server is too old for qualified names.
    QualifiedNamesUnsupported { wanted: u32, level: u32 } = NOT_IMPLEMENTED(
        "qualified names need feature level {wanted} and the cluster has {level}: run the newest version on every server"
    );
    /// A request to list Service routes or Gateway API records has no `?cluster=`.
    MissingCluster = BAD_REQUEST("Missing cluster name: add ?cluster=NAME");
    /// A change to Service routes is invalid.
    InvalidRoute(#[from] InvalidRoute) = BAD_REQUEST("Invalid route: {0}");
    /// At least one server is too old to store Kubernetes Service routes. The Kubernetes operator
    // detects this case by the HTTP status 501.
    RoutesUnsupported { wanted: u32, level: u32 } = NOT_IMPLEMENTED(
        "Service routes need feature level {wanted} and the cluster has {level}: run the newest version on every server"
    );
    /// A change to Gateway API records is invalid.
    InvalidGatewayRecord(#[from] InvalidRecord) = BAD_REQUEST("Invalid gateway record: {0}");
    /// At least one server is too old to store Gateway API records.
    GatewayRecordsUnsupported { wanted: u32, level: u32 } = NOT_IMPLEMENTED(
        "Gateway API records need feature level {wanted} and the cluster has {level}: run the newest version on every server"
    );
    /// At least one server is too old to store observed calls.
    ObservedCallsUnsupported { wanted: u32, level: u32 } = NOT_IMPLEMENTED(
        "observed calls need feature level {wanted} and the cluster has {level}: run the newest version on every server"
    );
    /// The Kubernetes operator must discard its caches.
    StateReplaced = PRECONDITION_FAILED(
        "the servers' state was lost or restored after the position in the parameter 'continues'"
    );
    /// The validation of a plan's entries has reached its time limit.
    PlanTooSlow { validated: usize } = BAD_REQUEST(
        "validation reached its time limit after {validated} entries: plan fewer entries at once"
    );
    /// A planned entry is invalid, and the reason could name entries that the caller may not read.
    HiddenPlanError { kind: String, name: String } = BAD_REQUEST(
        "the {kind} entry {name:?} would be rejected: to see the reason, use a token that may write it, or read all services and intentions"
    );
    /// `?sg=` names a sameness group, which Consul CE does not have.
    SamenessGroup = INTERNAL_SERVER_ERROR("sameness groups are not supported in consul CE");

    /// The agent rejected a service definition, check definition or check update.
    Registration(#[from] RegistrationError) = BAD_REQUEST(fmt = wrapped::fmt_registration_error);
    /// A read names an instance that is not registered on this agent.
    UnknownServiceId(ServiceId) = NOT_FOUND("unknown service ID: {0}");
    /// The path names no instance.
    MissingServiceId = BAD_REQUEST("Missing service ID");
    /// The path names no check.
    MissingCheckId = BAD_REQUEST("Missing check ID");
    /// A check update has an unknown status.
    InvalidCheckStatus(String) = BAD_REQUEST("Invalid check status: '{0}'");
    /// A maintenance request has no `?enable=`.
    MissingEnable = BAD_REQUEST("Missing value for enable");
    /// `?enable=` is not a boolean.
    InvalidEnable(String) = BAD_REQUEST("Invalid value for enable: {0:?}");
    /// Reloading the configuration failed. Holds the loader's error message.
    Reload(String) = INTERNAL_SERVER_ERROR("{0}");
    /// The requested gossip pool is disabled on this agent.
    NoGossip = INTERNAL_SERVER_ERROR(
        "this agent is not in that gossip pool: its port is disabled in the configuration"
    );
    /// Joining failed for every address.
    Join(String) = INTERNAL_SERVER_ERROR("{0}");
    /// The pool has no such member.
    NoMember(String) = INTERNAL_SERVER_ERROR("agent: No node found with name '{0}'");
    /// The event cannot be fired.
    Event(#[from] FireError) = BAD_REQUEST("{0}");
    /// The agent's log cannot be streamed.
    Follow(#[from] FollowError) = BAD_REQUEST("{0}");

    /// A coordinate has numbers that are not finite.
    InvalidCoordinate = BAD_REQUEST("invalid coordinate");
    /// A coordinate has the wrong number of dimensions.
    IncompatibleCoordinate = BAD_REQUEST("incompatible coordinate");
    /// The value is not a valid gossip key.
    Key(KeyringError) = BAD_REQUEST("{0}");
    /// `?relay-factor=` is out of range.
    RelayFactor(u64) = BAD_REQUEST("Relay factor {0} is out of range; the range is [0, 5]");
    /// The gossip pool failed to send the message.
    Send(#[from] SendError) = INTERNAL_SERVER_ERROR("{0}");
    /// Some members failed a key operation or did not respond.
    Keyring { pool: &'static str, failed: usize, responded: usize, nodes: usize, errors: String } = INTERNAL_SERVER_ERROR(
        "{pool} keyring: {failed}/{nodes} nodes reported failure, {responded}/{nodes} responded: {errors}"
    );

    /// The config entry kind is unknown.
    UnknownKind(String) = BAD_REQUEST(
        "invalid config entry kind: {0}; {valid}", valid = valid_kinds()
    );
    /// The body is not a valid config entry.
    ConfigEntry(#[from] InvalidEntry) = INTERNAL_SERVER_ERROR(fmt = wrapped::fmt_config_entry_error);
    /// An intention is invalid. The message uses the field names of the legacy endpoints.
    InvalidIntention(InvalidIntention) = INTERNAL_SERVER_ERROR(fmt = wrapped::fmt_legacy_intention_error);
    /// There is no such config entry.
    NoEntry { kind: String, name: String } = NOT_FOUND(
        "Config entry not found for {kind:?} / {name:?}"
    );
    /// A discovery chain request names no service.
    MissingChain = BAD_REQUEST("Missing chain name");
    /// A discovery chain request has an unknown mesh gateway mode.
    OverrideMode = BAD_REQUEST("Invalid OverrideMeshGateway.Mode parameter");
    /// A request to read config entries has no kind in its path.
    MissingKindAndName = NOT_FOUND("Must provide either a kind or both kind and name");
    /// A request to delete a config entry has no kind or no name in its path.
    MissingKindOrName = NOT_FOUND("Must provide both a kind and name to delete");

    /// The archive cannot be written or read.
    Archive(#[source] ArchiveError) = INTERNAL_SERVER_ERROR(fmt = wrapped::fmt_archive_error);
    /// The restore of a Consul snapshot would weaken security.
    RestoreRefused(String) = BAD_REQUEST("{0}");

    /// A request to remove a Raft peer has neither `?id` nor `?address`.
    MissingPeer = BAD_REQUEST(
        "Must specify either ?id with the server's ID or ?address with IP:port of peer to remove"
    );
    /// The request has both `?id` and `?address`.
    ConflictingPeer = BAD_REQUEST("Must specify only one of ?id or ?address");
    /// The peer does not exist. `name` is the query parameter that identified it.
    UnknownPeer { name: &'static str, value: String } = INTERNAL_SERVER_ERROR(
        "{name} {value:?} was not found in the Raft configuration"
    );

    /// The service mesh is disabled.
    ConnectDisabled = INTERNAL_SERVER_ERROR(
        "Connect must be enabled in order to use this endpoint"
    );
    /// The CA failed to process the request or rejected it.
    Ca(CaError) = INTERNAL_SERVER_ERROR("{0}");
    /// An authorization request names no destination.
    MissingTarget = BAD_REQUEST("Target service must be specified");
    /// The client certificate URI is not a service identity.
    InvalidClientCertUri = BAD_REQUEST("ClientCertURI not a valid Connect identifier");
    /// There is no such intention.
    NoIntention = NOT_FOUND("Intention not found");
    /// An update by ID tries to change the destination.
    IntentionDestination = BAD_REQUEST(
        "Cannot modify Destination partition/namespace/name for an intention once it exists."
    );
    /// A create request specifies an intention ID.
    IntentionIdGiven = INTERNAL_SERVER_ERROR("ID must be empty when creating an intention");
    /// `PUT /exact` sets `Meta`, which belongs to the whole config entry.
    IntentionMeta = INTERNAL_SERVER_ERROR(
        "Meta must not be specified; it belongs to the service-intentions config entry"
    );
    /// A Kubernetes resource manages the entry. The text names the resource and the change to make.
    ManagedEntry(String) = CONFLICT("{0}");
    /// The parameter `kubernetes-owner` has an unknown value.
    OwnerParameter(String) = BAD_REQUEST("kubernetes-owner is {0:?}: use release or keep");
    /// The ID in the path is not a UUID.
    IntentionId = BAD_REQUEST("failed intention lookup: index error: UUID must be 36 characters");
    /// An intention with the same source and destination already exists.
    DuplicateIntention(String) = INTERNAL_SERVER_ERROR("duplicate intention found: {0}");
    /// A required query parameter is missing.
    MissingParameter(&'static str) = INTERNAL_SERVER_ERROR(
        "required query parameter '{0}' not set"
    );
    /// `?path=`, `?method=` or `?header=` does not describe a valid HTTP request.
    SampleRequest(String) = BAD_REQUEST("{0}");
    /// `?by=` is neither `source` nor `destination`.
    InvalidMatchBy = INTERNAL_SERVER_ERROR(
        "'by' parameter must be one of 'source' or 'destination'"
    );
    /// A match request has more `?name=` parameters than this limit.
    TooManyNames(usize) = BAD_REQUEST("Refusing to match more than {0} names at once");
    /// A peering cannot be created.
    Peering(#[from] PeeringError) = BAD_REQUEST("{0}");
    /// No peering has this name.
    NoPeering(String) = NOT_FOUND("Peering not found for {0:?}");
    /// The path has no peer name.
    MissingPeerName = BAD_REQUEST("Must specify a name to fetch.");
    /// An intention request has `?peer=`. Ignoring it would address a local service.
    IntentionPeer = BAD_REQUEST(
        "intentions take no 'peer' parameter: write the source as peer:PEER/SERVICE"
    );
    /// The destination of an intention is in a peer.
    DestinationPeer(String) = BAD_REQUEST(
        "the destination {0:?} is in a peer: use that cluster's intentions"
    );
    /// A name is in a namespace or partition that does not exist.
    IntentionName { parameter: &'static str, value: String } = BAD_REQUEST(
        "error parsing {parameter} {value:?}: the mesh has no such namespace or partition, or the namespace has no such service; see lictor claims"
    );
}

impl HttpError {
    /// Returns the HTTP status for this error.
    pub fn status(&self) -> StatusCode {
        let wrapped = match self {
            Self::Registration(error) => wrapped::registration_status(error),
            Self::Ca(error) => wrapped::ca_status(error),
            Self::Event(error) => wrapped::event_status(error),
            Self::Follow(error) => wrapped::log_stream_status(error),
            Self::Server(error) => wrapped::server_status(error),
            Self::Peering(PeeringError::Server(error)) => {
                wrapped::server_status(error).or(Some(StatusCode::INTERNAL_SERVER_ERROR))
            }
            Self::Peering(
                PeeringError::NoCa | PeeringError::Unreachable(_) | PeeringError::Exchange(_),
            ) => Some(StatusCode::SERVICE_UNAVAILABLE),
            Self::Replication(error) => wrapped::replication_status(error),
            Self::Archive(ArchiveError::DiskFull) => Some(StatusCode::INSUFFICIENT_STORAGE),
            Self::Login(LoginError::Refused(_)) => Some(StatusCode::FORBIDDEN),
            Self::ConfigEntry(InvalidEntry::Document(_)) => Some(StatusCode::BAD_REQUEST),
            Self::ConfigEntry(InvalidEntry::Controlled) => Some(StatusCode::FORBIDDEN),
            Self::PreparedQuery(QueryError::NotFound) => Some(StatusCode::NOT_FOUND),
            Self::PreparedQuery(QueryError::Acl(_)) => Some(StatusCode::FORBIDDEN),
            _ => None,
        };
        wrapped.unwrap_or_else(|| self.default_status())
    }

    /// Converts the error to a plain-text response.
    pub fn into_response(self) -> Response {
        let response = Response::text(self.status(), plain(&self.to_string()));
        match self {
            Self::MethodNotAllowed { allow, .. } => response.with_header("allow", &allow),
            Self::Server(ServerError::Overloaded)
            | Self::TooManyBodies
            | Self::RateLimited
            | Self::RequestLimit
            | Self::LeaderLimit => response.with_header("retry-after", "1"),
            _ => response,
        }
    }
}
