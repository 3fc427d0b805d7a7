//! The name, kind, unit, labels, help text and handle of every metric.

use lictor_runtime::{
    log,
    metrics::{Counter, Family, Gauge, Handle, MetricDefinition, Sample, Unit, statsd},
    task,
};

/// Generates a static handle and a `TABLE` entry for each line. A handle in parentheses is defined
/// and updated by another crate.
macro_rules! metrics {
    ($($(#[doc = $help:literal])+ $kind:ident $unit:ident $name:literal => $handle:tt $labels:tt;)+) => {
        $(metrics!(@handle $(#[doc = $help])+ $kind $handle $labels);)+

        /// All agent metrics, sorted by name.
        pub static TABLE: &[MetricDefinition] = &[$(MetricDefinition {
            name: $name,
            unit: Unit::$unit,
            help: concat!($($help),+).trim_ascii(),
            handle: metrics!(@row $kind $handle $labels),
        }),+];
    };
    (@handle $(#[$doc:meta])+ $kind:ident ($handle:expr) $labels:tt) => {};
    (@handle $(#[$doc:meta])+ counter $handle:ident []) => { $(#[$doc])+ pub static $handle: Counter = Counter::new(); };
    (@handle $(#[$doc:meta])+ gauge $handle:ident []) => { $(#[$doc])+ pub static $handle: Gauge = Gauge::new(); };
    (@handle $(#[$doc:meta])+ sample $handle:ident []) => { $(#[$doc])+ pub static $handle: Sample = Sample::new(); };
    (@handle $(#[$doc:meta])+ counter $handle:ident $labels:tt) => { $(#[$doc])+ pub static $handle: Family<Counter> = Family::new(&$labels); };
    (@handle $(#[$doc:meta])+ gauge $handle:ident $labels:tt) => { $(#[$doc])+ pub static $handle: Family<Gauge> = Family::new(&$labels); };
    (@handle $(#[$doc:meta])+ sample $handle:ident $labels:tt) => { $(#[$doc])+ pub static $handle: Family<Sample> = Family::new(&$labels); };
    (@row counter $handle:tt []) => { Handle::Counter(&$handle) };
    (@row gauge $handle:tt []) => { Handle::Gauge(&$handle) };
    (@row sample $handle:tt []) => { Handle::Sample(&$handle) };
    (@row counter $handle:tt $labels:tt) => { Handle::Counters(&$handle) };
    (@row gauge $handle:tt $labels:tt) => { Handle::Gauges(&$handle) };
    (@row sample $handle:tt $labels:tt) => { Handle::Samples(&$handle) };
}

metrics! {
    /// Time until the first of the agent's loaded TLS files expires, including chains and CAs.
    /// Negative after its expiry.
    gauge Seconds "agent.tls.cert.expiry" => AGENT_CERTIFICATE_EXPIRY [];
    /// Duration of HTTP requests, including blocking queries. `path` is the route, with `_` for its
    /// variable part.
    sample Milliseconds "api.http" => API_HTTP ["method", "path"];
    /// Number of servers that can fail without losing the quorum. Leader only.
    gauge Count "autopilot.failure_tolerance" => AUTOPILOT_FAILURE_TOLERANCE [];
    /// Whether all servers are healthy. Leader only.
    gauge Flag "autopilot.healthy" => AUTOPILOT_HEALTHY [];
    /// Catalog queries for a service's mesh endpoints served by this agent.
    counter Count "catalog.connect.query" => CATALOG_CONNECT_QUERY [];
    /// Time to deregister a node, service or check from the catalog.
    sample Milliseconds "catalog.deregister" => CATALOG_DEREGISTER [];
    /// Time to apply a catalog registration.
    sample Milliseconds "catalog.register" => CATALOG_REGISTER [];
    /// Catalog queries for a service's instances served by this agent.
    counter Count "catalog.service.query" => CATALOG_SERVICE_QUERY [];
    /// Requests forwarded to a server in the local datacenter, including retries.
    counter Count "client.rpc" => CLIENT_RPC [];
    /// Requests rejected by `limits.rpc_rate` instead of being forwarded.
    counter Count "client.rpc.exceeded" => CLIENT_RPC_EXCEEDED [];
    /// Failed attempts to forward a request to a server.
    counter Count "client.rpc.failed" => CLIENT_RPC_FAILED [];
    /// Time to apply a config entry write.
    sample Milliseconds "config_entry.apply" => CONFIG_ENTRY_APPLY [];
    /// Time to answer a DNS query for the agent's domain.
    sample Milliseconds "dns.domain_query" => DNS_DOMAIN_QUERY [];
    /// Time to answer a reverse DNS query.
    sample Milliseconds "dns.ptr_query" => DNS_PTR_QUERY [];
    /// Health queries for a service's mesh endpoints served by this agent.
    counter Count "health.connect.query" => HEALTH_CONNECT_QUERY [];
    /// Health queries for a service's instances served by this agent.
    counter Count "health.service.query" => HEALTH_SERVICE_QUERY [];
    /// Time to apply an intention write.
    sample Milliseconds "intention.apply" => INTENTION_APPLY [];
    /// Time to apply a KV write.
    sample Milliseconds "kvs.apply" => KVS_APPLY [];
    /// Time for the leader to reconcile the catalog with the gossip members.
    sample Milliseconds "leader.reconcile" => LEADER_RECONCILE [];
    /// The primary's index up to which ACL policies are replicated. Leader of a secondary with ACL
    /// replication only.
    gauge Count "leader.replication.acl-policies.index" => ACL_POLICIES_INDEX [];
    /// Whether the last attempt to replicate ACL policies succeeded. Leader of a secondary with ACL
    /// replication only.
    gauge Flag "leader.replication.acl-policies.status" => ACL_POLICIES_STATUS [];
    /// The primary's index up to which ACL roles are replicated. Leader of a secondary with ACL
    /// replication only.
    gauge Count "leader.replication.acl-roles.index" => ACL_ROLES_INDEX [];
    /// Whether the last attempt to replicate ACL roles succeeded. Leader of a secondary with ACL
    /// replication only.
    gauge Flag "leader.replication.acl-roles.status" => ACL_ROLES_STATUS [];
    /// The primary's index up to which ACL tokens are replicated. Leader of a secondary with token
    /// replication only.
    gauge Count "leader.replication.acl-tokens.index" => ACL_TOKENS_INDEX [];
    /// Whether the last attempt to replicate ACL tokens succeeded. Leader of a secondary with token
    /// replication only.
    gauge Flag "leader.replication.acl-tokens.status" => ACL_TOKENS_STATUS [];
    /// The primary's index up to which config entries and intentions are replicated. Leader of a
    /// waiting or following secondary only.
    gauge Count "leader.replication.config-entries.index" => CONFIG_ENTRIES_INDEX [];
    /// Whether the last attempt to replicate config entries and intentions succeeded. Leader of a
    /// waiting or following secondary only.
    gauge Flag "leader.replication.config-entries.status" => CONFIG_ENTRIES_STATUS [];
    /// Audit records that a sink has lost. `reason` is `flood`, `queue_full` or `write_failed`.
    counter Count "lictor.audit.dropped" => AUDIT_DROPPED ["reason"];
    /// Connections rejected at a connection limit. `listener` is `http` or `grpc`, and `limit` is
    /// `total` or `address`.
    counter Count "lictor.connections.rejected" => CONNECTIONS_REJECTED ["listener", "limit"];
    /// UDP DNS responses that were dropped or sent empty because of
    /// `dns_config.response_rate_limit`.
    counter Count "lictor.dns.limited_answers" => DNS_LIMITED_ANSWERS [];
    /// Log lines that were dropped because the queue was full or the output failed.
    counter Count "lictor.log.dropped_lines" => (log::DROPPED_LINES) [];
    /// Services in other datacenters whose mesh endpoints this server subscribes to. Servers only.
    gauge Count "lictor.mesh.remote_services" => MESH_REMOTE_SERVICES [];
    /// Caught panics, by task.
    counter Count "lictor.panics" => PANICS ["task"];
    /// Current replication errors in this datacenter. Leader of a federated datacenter only.
    gauge Count "lictor.replication.errors" => REPLICATION_ERRORS [];
    /// The primary's config entries that need a newer version of lictor in this datacenter. Leader
    /// of a waiting or following secondary only.
    gauge Count "lictor.replication.held_back_entries" => REPLICATION_HELD_BACK [];
    /// Time for which the replicated data may have been outdated, or 0 while it is current. It
    /// counts at most from the leader's election. `kind` is `config-entries` or `acls`. Leader of a
    /// secondary only.
    gauge Seconds "lictor.replication.lag_seconds" => REPLICATION_LAG ["kind"];
    /// Current replication warnings in this datacenter, such as an independent secondary or
    /// conflicting primaries. Leader of a federated datacenter only.
    gauge Count "lictor.replication.warnings" => REPLICATION_WARNINGS [];
    /// Requests that break a security rule. `result` is always `refused`.
    counter Count "lictor.security.violations" => SECURITY_VIOLATIONS ["rule", "result"];
    /// Packets that could not be sent to statsd or DogStatsD.
    counter Count "lictor.statsd.send_errors" => (statsd::SEND_ERRORS) [];
    /// Open streams of sidecars. `kind` is `watch` for configuration, `traffic` for reports or
    /// `xds` for Envoy. Servers only.
    gauge Count "lictor.streams.open" => STREAMS_OPEN ["kind"];
    /// Streams of sidecars rejected at a stream limit. `limit` is `total` or `address`.
    counter Count "lictor.streams.rejected" => STREAMS_REJECTED ["kind", "limit"];
    /// Tasks restarted after an unexpected exit.
    counter Count "lictor.task.restarts" => (task::RESTARTS) ["task"];
    /// Time until the first certificate for Vault, the Kubernetes API or an auth method expires.
    /// Servers only.
    gauge Seconds "lictor.tls.external.expiry" => EXTERNAL_CERTIFICATE_EXPIRY [];
    /// Time until the agent's certificate from the mesh CA expires: that of `auto_encrypt`, or of a
    /// server's gRPC and HTTPS listeners. The agent renews it.
    gauge Seconds "lictor.tls.issued.expiry" => ISSUED_CERTIFICATE_EXPIRY [];
    /// The agent's own and external certificates with less than 14 days and less than a fifth
    /// of their lifetime left.
    gauge Count "lictor.tls.overdue" => OVERDUE_CERTIFICATES [];
    /// Live client agents in the datacenter. Servers only.
    gauge Count "members.clients" => MEMBERS_CLIENTS ["datacenter"];
    /// Live servers in the datacenter. Servers only.
    gauge Count "members.servers" => MEMBERS_SERVERS ["datacenter"];
    /// Time until the active root of the mesh CA expires. Negative after its expiry. Servers only.
    gauge Seconds "mesh.active-root-ca.expiry" => MESH_ROOT_EXPIRY [];
    /// Time until the CA certificate that signs leaf certificates expires. This is the intermediate
    /// from Vault or from the primary datacenter, or else the root. Negative after its expiry.
    /// Servers only.
    gauge Seconds "mesh.active-signing-ca.expiry" => MESH_SIGNING_CA_EXPIRY [];
    /// Peerings that are failing or terminated, or that have a rejected resource. Leader only.
    gauge Count "peering.unhealthy" => PEERING_UNHEALTHY [];
    /// Time to apply a prepared query write.
    sample Milliseconds "prepared-query.apply" => PREPARED_QUERY_APPLY [];
    /// Time to execute a prepared query, including failover to other datacenters.
    sample Milliseconds "prepared-query.execute" => PREPARED_QUERY_EXECUTE [];
    /// Index of the last log entry applied on this server.
    gauge Count "raft.applied_index" => RAFT_APPLIED_INDEX [];
    /// Commands that this server proposed and committed as the leader.
    counter Count "raft.apply" => PROPOSALS [];
    /// Time to write a batch of log entries durably to this server's disk.
    sample Milliseconds "raft.boltdb.storeLogs" => LOG_WRITE_TIMES [];
    /// Time on the leader from proposing a command until it is committed and applied.
    sample Milliseconds "raft.commitTime" => COMMIT_TIMES [];
    /// Time to apply a committed command to the state machine.
    sample Milliseconds "raft.fsm.apply" => APPLY_TIMES [];
    /// Index of the last entry in this server's log.
    gauge Count "raft.last_index" => RAFT_LAST_INDEX [];
    /// Time since the leader last heard from each other server, sampled once per interval.
    sample Milliseconds "raft.leader.lastContact" => RAFT_LEADER_LAST_CONTACT [];
    /// Number of Raft servers, including non-voters.
    gauge Count "raft.peers" => RAFT_PEERS [];
    /// Failed snapshot writes, for example because the disk is full. The log grows until a retry
    /// succeeds.
    counter Count "raft.snapshot.failed" => FAILED_SNAPSHOTS [];
    /// Time to encode a snapshot and write it durably to this server's disk.
    sample Milliseconds "raft.snapshot.takeSnapshot" => SNAPSHOT_TIMES [];
    /// Number of times this server became the leader.
    counter Count "raft.state.leader" => RAFT_STATE_LEADER [];
    /// Requests forwarded to a server in another datacenter, including retries.
    counter Count "rpc.cross-dc" => RPC_CROSS_DC ["datacenter"];
    /// Readers waiting for a state change: blocking queries, client subscriptions and internal
    /// tasks.
    gauge Count "rpc.queries_blocking" => RPC_QUERIES_BLOCKING [];
    /// Read queries served by this server.
    counter Count "rpc.query" => RPC_QUERY [];
    /// Requests above `limits.request_limits`. `limit_type` is `global/read` or `global/write`, and
    /// `mode` shows whether they were rejected.
    counter Count "rpc.rate_limit.exceeded" => RPC_RATE_LIMIT_EXCEEDED ["limit_type", "mode"];
    /// Requests that other agents forwarded to this server.
    counter Count "rpc.request" => RPC_REQUEST [];
    /// Forwarded requests that failed with a server error.
    counter Count "rpc.request_error" => RPC_REQUEST_ERROR [];
    /// Anonymous resident memory: heap and stacks.
    gauge Bytes "runtime.alloc_bytes" => RUNTIME_ALLOC_BYTES [];
    /// Live async tasks. The name comes from Consul.
    gauge Count "runtime.num_goroutines" => RUNTIME_NUM_GOROUTINES [];
    /// Resident memory, including the executable.
    gauge Bytes "runtime.sys_bytes" => RUNTIME_SYS_BYTES [];
    /// User events that match this agent.
    counter Count "serf.events" => SERF_EVENTS [];
    /// LAN member failures observed by this agent.
    counter Count "serf.member.failed" => SERF_MEMBER_FAILED [];
    /// LAN member joins and rejoins observed by this agent.
    counter Count "serf.member.join" => SERF_MEMBER_JOIN [];
    /// Graceful LAN member departures observed by this agent.
    counter Count "serf.member.left" => SERF_MEMBER_LEFT [];
    /// Whether this server is the leader. Servers only.
    gauge Flag "server.isLeader" => SERVER_IS_LEADER [];
    /// Time to create or destroy a session.
    sample Milliseconds "session.apply" => SESSION_APPLY [];
    /// Time to renew a session.
    sample Milliseconds "session.renew" => SESSION_RENEW [];
    /// Sessions with a TTL. Always 0 on followers.
    gauge Count "session_ttl.active" => SESSION_TTL_ACTIVE [];
    /// KV entries. Servers only.
    gauge Count "state.kv_entries" => STATE_KV_ENTRIES ["datacenter"];
    /// Nodes in the catalog. Servers only.
    gauge Count "state.nodes" => STATE_NODES ["datacenter"];
    /// Service instances in the catalog. Servers only.
    gauge Count "state.service_instances" => STATE_SERVICE_INSTANCES ["datacenter"];
    /// Distinct service names in the catalog. Servers only.
    gauge Count "state.services" => STATE_SERVICES ["datacenter"];
    /// Time to apply a write transaction.
    sample Milliseconds "txn.apply" => TXN_APPLY [];
    /// Always 1. The label is the Consul version whose API this agent implements.
    gauge Flag "version" => VERSION ["version"];
}
