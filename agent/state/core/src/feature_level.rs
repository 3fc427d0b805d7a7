//! Feature levels, which keep servers of different versions consistent during an upgrade.
//!
//! All servers apply the same log and must reach the same state. An older server may not know a new
//! command or stored field, or may handle it differently. Each such command or field therefore
//! requires a minimum feature level.
//!
//! The [cluster's level](crate::state::Cluster::feature_level) is supported by all of its servers.
//! A command is not proposed until the cluster reaches [`Command::feature_level`]. A snapshot
//! restore drops the fields that require more than the cluster's level.
//!
//! A new feature takes the next number, which becomes [`FEATURE_LEVEL`]. Released levels never
//! change. Versions that do not report a level have level 0.
//!
//! [`Command::feature_level`]: crate::fsm::Command::feature_level

/// The highest feature level that this version of lictor supports.
pub const FEATURE_LEVEL: u32 = ACCESS_DEFAULTS_LEVEL;

/// Feature level 1, which adds:
///
/// - the cluster ID, ACLs, CA root removal and metadata on intention sources;
/// - ownership of service names by Kubernetes namespaces;
/// - removal of a node's network coordinate when a transaction deletes the node.
pub const ACL_AND_CLUSTER_ID_LEVEL: u32 = 1;
/// The feature level that allows restoring snapshots above 512 MiB, which older servers reject.
/// From this level, only the servers' memory limits the size.
pub const LARGE_STATE_LEVEL: u32 = 2;
/// The feature level that adds prepared queries.
pub const PREPARED_QUERY_LEVEL: u32 = 3;
/// The feature level from which all fields of a health check definition are stored.
pub const CHECK_DEFINITION_LEVEL: u32 = 4;
/// The feature level that adds config entries of every kind. Lower levels support only intentions.
pub const CONFIG_ENTRIES_LEVEL: u32 = 4;
/// The feature level that adds virtual IP addresses for services. From this level, health checks
/// are also updated when the name or tags of their service change.
pub const VIRTUAL_ADDRESS_LEVEL: u32 = 5;
/// The feature level that adds named ports to service instances.
pub const NAMED_PORTS_LEVEL: u32 = 5;
/// The feature level from which a service without mesh instances can have a virtual IP address. The
/// service must have a `service-router`, `service-splitter` or `service-resolver` config entry.
pub const ROUTED_SERVICE_ADDRESS_LEVEL: u32 = 6;
/// The feature level that adds transparent proxy settings.
pub const TRANSPARENT_PROXY_LEVEL: u32 = 6;
/// The feature level that adds a proxy's Unix socket settings: the application's socket path and
/// the file mode of upstream sockets.
pub const UNIX_SOCKETS_LEVEL: u32 = 7;
/// The feature level that allows manually assigned IPv6 addresses for a service.
pub const IPV6_ADDRESSES_LEVEL: u32 = 8;
/// The feature level that adds the routes of Kubernetes Services.
pub const SERVICE_ROUTES_LEVEL: u32 = 9;
/// The feature level from which a pod can have an identity without a service instance.
pub const IDENTITY_ONLY_PODS_LEVEL: u32 = 9;
/// The feature level that adds `JWT` to `service-intentions` config entries.
pub const INTENTION_JWT_LEVEL: u32 = 9;
/// The feature level that adds `RateLimits` to `service-defaults` config entries.
pub const RATE_LIMITS_LEVEL: u32 = 9;
/// The feature level that adds `DestinationPeer` to the upstreams of a proxy.
pub const UPSTREAM_PEER_LEVEL: u32 = 9;
/// The feature level that adds `PrioritizeByLocality` to `service-resolver` and `proxy-defaults`
/// config entries.
pub const LOCALITY_PRIORITY_LEVEL: u32 = 9;
/// The feature level from which every server enforces a `Required` `builtin/ext-authz` extension.
/// Older servers store the extension, but do not send it to their sidecars.
pub const REQUIRED_EXT_AUTHZ_LEVEL: u32 = 9;
/// The feature level from which a new ACL policy may contain rules that have no effect. Older
/// servers cannot parse such a policy, and deny every request of its tokens.
pub const LENIENT_ACL_RULES_LEVEL: u32 = 9;
/// The feature level from which the virtual IP address of a service with a router, splitter or
/// resolver is never reused.
pub const RESERVED_ROUTED_ADDRESS_LEVEL: u32 = 9;
/// The feature level that adds Vault as the CA provider.
pub const VAULT_CA_LEVEL: u32 = 9;
/// The feature level that allows restoring a snapshot that Consul saved. Older servers would drop
/// some of its fields, and could assign one of its virtual IP addresses a second time.
pub const CONSUL_IMPORT_LEVEL: u32 = 9;
/// The feature level that adds namespaces with qualified names, and intentions such as `*.prod`.
/// Older servers would ignore these intentions, and send a short upstream name to another namespace.
pub const QUALIFIED_NAMES_LEVEL: u32 = 10;
/// The feature level that stores the written order and spelling of intentions and CA settings. They
/// affect only responses, so a lower level drops them, as older servers do, and accepts the write.
pub const WRITTEN_FORM_LEVEL: u32 = 10;
/// The feature level that stores which services call each other.
pub const OBSERVED_CALLS_LEVEL: u32 = 11;
/// The feature level from which a secondary datacenter can store a copy of the primary's config
/// entries.
pub const REPLICATION_LEVEL: u32 = 12;
/// The feature level that adds JWT requirements, redirects, CORS, host rewrites, segment prefixes
/// and client settings to the config entries of gateways and their routes.
pub const GATEWAY_OPTIONS_LEVEL: u32 = 13;
/// The feature level that adds the records of the Kubernetes Gateway API. From this level,
/// registering a gateway's pod cancels its revocation.
pub const GATEWAY_API_LEVEL: u32 = 14;

/// The feature level from which a secondary datacenter can sign with an intermediate of the primary,
/// and the primary keeps the roots that its secondaries use.
pub const SHARED_CA_LEVEL: u32 = 15;

/// The feature level that adds terminating gateways and mesh gateways. From this level, a linked
/// service has a virtual IP address, and its gateways count as its mesh endpoints.
pub const LINKED_SERVICES_LEVEL: u32 = 16;

/// The feature level that adds calls without mTLS to the observed calls.
pub const PLAINTEXT_CALLS_LEVEL: u32 = 17;
/// The feature level that adds rebuilds from Kubernetes. From this level, a restore keeps the
/// operators' heartbeats, a secondary records a restore of its primary, and a CA can be recovered.
pub const REBUILD_LEVEL: u32 = 17;
/// The feature level from which every server confirms its connected Envoys in each traffic round.
pub const ENVOY_ROUNDS_LEVEL: u32 = 17;
/// The feature level from which a cluster stores the names of the other datacenters.
pub const KNOWN_DATACENTERS_LEVEL: u32 = 17;
/// The feature level from which a restore in a secondary keeps the data of the primary.
pub const SECONDARY_RESTORE_LEVEL: u32 = 17;

/// The level at which a renewed root certificate replaces its predecessor.
pub const ROOT_RENEWAL_LEVEL: u32 = 17;
/// The feature level that adds the `Headers` of listeners, and CORS origins such as `https://*`.
pub const EDGE_OPTIONS_LEVEL: u32 = 17;
/// The feature level that adds the `Access` rules of gateways and routes.
pub const ACCESS_RULES_LEVEL: u32 = 17;
/// The feature level that adds health checks of type `session`.
pub const SESSION_CHECKS_LEVEL: u32 = 17;
/// The feature level from which routing entries keep a written `Namespace` or `Partition`.
pub const WRITTEN_TENANCY_LEVEL: u32 = 17;
/// The feature level from which a cluster records that its data was imported from Consul.
pub const CONSUL_ORIGIN_LEVEL: u32 = 17;
/// The feature level that stores the `security` block.
pub const SECURITY_PROFILE_LEVEL: u32 = 17;
/// The feature level that adds the table of certificate holders.
pub const HOLDERS_LEVEL: u32 = 17;
/// The feature level from which a server with an encryption key seals its files and archives.
pub const SEALING_LEVEL: u32 = 17;
/// The feature level that adds join tokens.
pub const JOIN_TOKENS_LEVEL: u32 = 17;
/// The feature level that adds cluster peering.
pub const PEERING_LEVEL: u32 = 17;

/// The feature level from which a cluster stores its default policies.
pub const ACCESS_DEFAULTS_LEVEL: u32 = 18;
/// The feature level from which a cluster remembers which configured tokens it has created.
pub const INITIAL_TOKEN_LEVEL: u32 = 18;
/// The feature level that adds `FailureModeAllow` to `builtin/ext-authz`. Older servers would skip
/// such an extension, or deny all traffic.
pub const FAILURE_MODE_LEVEL: u32 = 18;

/// The highest feature level supported by a release that loads data without checking its feature
/// level. Such a release must not open data of a higher level, so that data needs a newer format
/// version of the data directory.
pub const LAST_UNCHECKED_LEVEL: u32 = IPV6_ADDRESSES_LEVEL;

/// The data to load has a higher feature level than this version of lictor supports. Loading the
/// data would drop the tables and fields that this version does not know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data has feature level {level}, and this version of lictor supports up to {supported}: use a \
     version with feature level {level} or higher, such as the one that wrote the data"
)]
pub struct UnsupportedLevel {
    level: u32,
    supported: u32,
}

impl UnsupportedLevel {
    /// Fails if `level` is above [`FEATURE_LEVEL`].
    pub fn check(level: u32) -> Result<(), Self> {
        Self::check_against(level, FEATURE_LEVEL)
    }

    /// Fails if `level` is above `supported`.
    pub fn check_against(level: u32, supported: u32) -> Result<(), Self> {
        if level > supported { Err(Self { level, supported }) } else { Ok(()) }
    }
}
