//! The agent's validated configuration, with defaults, files and flags applied.
//!
//! Each field's comment names the key that sets it. Defaults and allowed values are documented only
//! with the key declarations in `source.rs`.
//!
//! INVARIANT: `reload.rs` lists every field and decides whether a reload may change it.

mod acl;
mod cluster;
mod telemetry;
mod tls;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use lictor_api::{
    Secret,
    types::{
        agent::{CheckDefinition, ServiceDefinition},
        catalog::Locality,
        config_entry::ConfigEntry,
        connect::BuiltinCaConfig,
    },
    watch::Plan,
};

pub use acl::{Acl, AgentTokens, DownPolicy, TokenPersistence};
pub use cluster::{
    AutoEncrypt, Autopilot, Gossip, GossipKey, GossipTiming, InvalidGossipKey, Join, JoinPool,
    Performance, Queries, Raft, Snapshots,
};
pub use lictor_api::network::{InvalidNetwork, Network};
pub use telemetry::{PrefixFilter, Telemetry};
pub use tls::{MinVersion, Tls, TlsProtocol};

/// All settings of an agent.
#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// The node's name in the catalog, DNS and gossip. `key: node_name`
    pub node_name: String,
    /// The node's UUID. `None` uses the ID stored in the data directory. `key: node_id`
    pub node_id: Option<String>,
    /// Node metadata. `key: node_meta`
    pub node_meta: BTreeMap<String, String>,
    /// The node's region and zone. Both are empty if unset. `key: locality`
    pub locality: Locality,
    /// The agent's datacenter, in lowercase. `key: datacenter`
    pub datacenter: String,
    /// DNS domain, in lowercase and without leading or trailing dots. `key: domain`
    pub domain: String,
    /// Alternate DNS domain, normalized like `domain`. Empty if unset. `key: alt_domain`
    pub alt_domain: String,
    /// Whether this agent is a server. `key: server`
    pub server: bool,
    /// Development mode (`-dev`): state is kept in memory, and development defaults apply.
    pub dev: bool,
    /// Number of servers that must join before the first election. With 1, the server elects itself
    /// immediately. With 0, it never bootstraps. `key: bootstrap_expect, bootstrap`
    pub bootstrap_expect: u32,
    /// The authoritative datacenter for config entries and ACL data. `key: primary_datacenter`
    pub primary_datacenter: String,
    /// Empty except on the primary's servers. `key: kubernetes_secondaries`
    pub kubernetes_secondaries: Vec<String>,
    /// Directory for state; `None` with `-dev`. `key: data_dir`
    pub data_dir: Option<PathBuf>,
    /// Bind address for server RPC and gossip. `key: bind_addr`
    pub bind_addr: IpAddr,
    /// Address advertised to agents in this datacenter. `key: advertise_addr`
    pub advertise_addr: IpAddr,
    /// Address advertised to other datacenters. `key: advertise_addr_wan`
    pub advertise_addr_wan: IpAddr,
    /// Tagged addresses other than `lan` and `wan`. `key: tagged_addresses, advertise_addr*_ipv4,
    /// advertise_addr*_ipv6`
    pub tagged_addresses: BTreeMap<String, String>,
    /// Listener addresses by protocol. `key: addresses, ports, client_addr`
    pub listen: Listen,
    /// Server RPC port. `key: ports.server`
    pub server_port: u16,
    /// LAN gossip bind address. `key: serf_lan`
    pub serf_lan_bind: IpAddr,
    /// LAN gossip port. `key: ports.serf_lan`
    pub serf_lan_port: u16,
    /// WAN gossip bind address. `key: serf_wan`
    pub serf_wan_bind: IpAddr,
    /// WAN gossip port, or 0 if disabled. Always 0 on client agents. `key: ports.serf_wan`
    pub serf_wan_port: u16,
    /// Join targets and retry settings. `key: retry_join` and related keys
    pub join: Join,
    /// Gossip encryption and timeouts. `key: encrypt` and related keys
    pub gossip: Gossip,
    /// Election, RPC hold and leave timeouts. `key: performance`
    pub performance: Performance,
    /// Raft snapshot and log compaction settings. `key: raft_*`
    pub raft: Raft,
    /// Initial autopilot configuration of a new cluster. `key: autopilot`
    pub autopilot: Autopilot,
    /// Scheduled snapshots, or `None` if disabled. `key: snapshot`
    pub snapshots: Option<Snapshots>,
    /// Wait times of blocking queries. `key: default_query_time, max_query_time`
    pub queries: Queries,
    /// Minimum session TTL. `key: session_ttl_min`
    pub session_ttl_min: Duration,
    /// Whether responses about other datacenters use WAN addresses. `key: translate_wan_addrs`
    pub translate_wan_addrs: bool,
    /// Ports assigned to sidecars that register without a port. An empty range disables this. `key:
    /// ports.sidecar_min_port, ports.sidecar_max_port`
    pub sidecar_ports: std::ops::RangeInclusive<u16>,
    /// Ports assigned to checks that are exposed through a proxy. An empty range disables this.
    /// `key: ports.expose_min_port, ports.expose_max_port`
    pub expose_ports: std::ops::RangeInclusive<u16>,
    /// DNS server settings. `key: dns_config, recursors`
    pub dns: Dns,
    /// Services declared in files. `key: service, services`
    pub services: Vec<ServiceDefinition>,
    /// Checks declared in files. `key: check, checks`
    pub checks: Vec<CheckDefinition>,
    /// Watches and their handlers. `key: watches`
    pub watches: Vec<Watch>,
    /// Whether script checks from files may run. `key: enable_local_script_checks`
    pub enable_local_script_checks: bool,
    /// Whether script checks registered through the HTTP API may run. `key: enable_script_checks`
    pub enable_remote_script_checks: bool,
    /// Whether the agent ignores `lictor exec` commands. `key: disable_remote_exec`
    pub disable_remote_exec: bool,
    /// Maximum delay before syncing a check whose output changed but whose status did not.
    /// `key: check_update_interval`
    pub check_update_interval: Duration,
    /// Limits on stored check output. `key: check_output_max_size, discard_check_output`
    pub check_output: CheckOutput,
    /// Restrictions on check targets. `key: check_allow_addresses, check_follow_redirects`
    pub check_dialing: CheckDialing,
    /// ACL settings. `key: acl`
    pub acl: Acl,
    /// Service mesh settings. `key: connect, default_intention_policy`
    pub connect: Connect,
    /// The exceptions to the security rules. `key: security`
    pub security: Security,
    /// `key: audit`
    pub audit: Audit,
    /// TLS for server RPC, HTTPS and gRPC. `key: tls` and its legacy aliases
    pub tls: Tls,
    /// Automatic TLS certificates for client agents. `key: auto_encrypt`
    pub auto_encrypt: AutoEncrypt,
    /// Kubernetes integration, if enabled. `key: kubernetes`
    pub kubernetes: Option<Kubernetes>,
    /// Logging settings. `key: log_level, log_json` and related keys
    pub log: Log,
    /// File that holds the PID while the agent runs. `key: pid_file`
    pub pid_file: Option<PathBuf>,
    /// HTTP API restrictions and response headers. `key: http_config`
    pub http: Http,
    /// Resource and rate limits for clients. `key: limits`
    pub limits: Limits,
    /// Metrics filters and sinks. `key: telemetry`
    pub telemetry: Telemetry,
    /// Whether JSON responses are indented. Set by `-dev`.
    pub pretty_json: bool,
    /// Whether the agent leaves the cluster on SIGTERM. `key: leave_on_terminate`
    pub leave_on_terminate: bool,
    /// Whether SIGINT stops the agent without leaving the cluster. `key: skip_leave_on_interrupt`
    pub skip_leave_on_interrupt: bool,
    /// Whether debug endpoints are served. `key: enable_debug`
    pub enable_debug: bool,
    /// Web UI settings. `key: ui_config`
    pub ui: Ui,
    /// Whether the configuration is reloaded when its files change. `key: auto_reload_config`
    pub auto_reload: bool,
    /// Files and directories that a reload reads again, in order.
    pub sources: Vec<PathBuf>,
    /// Warnings to log at startup, for example about deprecated keys.
    pub warnings: Vec<String>,
}

impl RuntimeConfig {
    /// Returns whether this agent is a server outside the primary datacenter.
    pub fn is_secondary_server(&self) -> bool {
        self.server && self.primary_datacenter != self.datacenter
    }
}

/// Web UI settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ui {
    /// Whether the UI is served. `key: ui_config.enabled`
    pub enabled: bool,
    /// URL path of the UI, with a leading and a trailing slash. `key: ui_config.content_path`
    pub path: String,
    /// URL templates of external dashboards, by kind (`service`).
    /// `key: ui_config.dashboard_url_templates`
    pub dashboards: BTreeMap<String, String>,
    /// Whether the UI shows sidecar metrics. `key: ui_config.metrics_provider`
    pub shows_metrics: bool,
    /// URL of the Prometheus server with sidecar metrics. `key: ui_config.metrics_proxy.base_url`
    pub metrics_url: Option<String>,
}

impl Ui {
    /// Strips [`Self::path`] from a request path. The result is empty or starts with a slash.
    /// Returns `None` if the request is not for the UI.
    pub fn strip_base_path<'a>(&self, path: &'a str) -> Option<&'a str> {
        let below = path.strip_prefix(self.path.trim_end_matches('/'))?;
        (below.is_empty() || below.starts_with('/')).then_some(below)
    }
}

/// HTTP API settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Http {
    /// Additional `Host` header values allowed in plaintext requests.
    /// `key: http_config.allowed_hosts`
    pub allowed_hosts: Vec<String>,
    /// Networks allowed to send writes. Empty allows all. `key: http_config.allow_write_http_from`
    pub allow_write_from: Vec<Network>,
    /// Path prefixes that are blocked. `key: http_config.block_endpoints`
    pub block_endpoints: Vec<String>,
    /// Validated headers to add to every response. `key: http_config.response_headers`
    pub response_headers: BTreeMap<String, String>,
    /// Maximum size of request headers. `None` uses the HTTP/1 and HTTP/2 server defaults.
    /// `key: http_config.max_header_bytes`
    pub max_header_bytes: Option<u32>,
}

/// Listener addresses by protocol. An empty list disables the protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listen {
    /// HTTP: TCP addresses. `key: addresses.http, ports.http`
    pub http: Vec<SocketAddr>,
    /// HTTP: Unix sockets (`unix:///path`).
    pub http_unix: Vec<PathBuf>,
    /// HTTPS. `key: addresses.https, ports.https`
    pub https: Vec<SocketAddr>,
    /// gRPC. `key: addresses.grpc, ports.grpc`
    pub grpc: Vec<SocketAddr>,
    /// gRPC over TLS. `key: addresses.grpc_tls, ports.grpc_tls`
    pub grpc_tls: Vec<SocketAddr>,
    /// DNS, UDP and TCP. `key: addresses.dns, ports.dns`
    pub dns: Vec<SocketAddr>,
}

/// DNS server settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dns {
    /// TTL of node lookup answers. `key: dns_config.node_ttl`
    pub node_ttl: Duration,
    /// TTL of service lookup answers, by service name, `prefix*` or `*`.
    /// `key: dns_config.service_ttl`
    pub service_ttl: BTreeMap<String, Duration>,
    /// Whether instances with a warning status are omitted. `key: dns_config.only_passing`
    pub only_passing: bool,
    /// Whether trimmed answers set the TC bit. `key: dns_config.enable_truncate`
    pub enable_truncate: bool,
    /// Maximum instances in a UDP answer without EDNS. `key: dns_config.udp_answer_limit`
    pub udp_answer_limit: usize,
    /// Maximum size of a UDP answer. `key: dns_config.udp_answer_max_bytes`
    pub udp_answer_max_bytes: u16,
    /// Maximum UDP answers of one kind per second to one public network, or 0 for no limit.
    /// `key: dns_config.response_rate_limit`
    pub response_rate_limit: u32,
    /// Maximum A and AAAA records per answer, or 0 for no limit. `key: dns_config.a_record_limit`
    pub a_record_limit: usize,
    /// Whether DNS name compression is disabled. `key: dns_config.disable_compression`
    pub disable_compression: bool,
    /// Whether node answers include node metadata as TXT records.
    /// `key: dns_config.enable_additional_node_meta_txt`
    pub node_meta_txt: bool,
    /// SOA fields. `key: dns_config.soa`
    pub soa: Soa,
    /// Upstream DNS servers for names outside the agent's domains. `key: recursors`
    pub recursors: Vec<SocketAddr>,
    /// Timeout for each recursor. `key: dns_config.recursor_timeout`
    pub recursor_timeout: Duration,
    /// Whether recursors are tried in random order. `key: dns_config.recursor_strategy`
    pub recursor_random: bool,
    /// Client networks that may use recursion. `key: dns_config.allow_recursion_from`
    pub allow_recursion_from: Vec<Network>,
}

/// Limits on stored health check output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckOutput {
    /// Maximum output size per check. `key: check_output_max_size`
    pub max_bytes: u32,
    /// Whether all output is discarded. `key: discard_check_output`
    pub is_discarded: bool,
}

/// Restrictions on the addresses that health checks connect to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CheckDialing {
    /// Networks that are exempt from the default address restrictions. `key: check_allow_addresses`
    pub allow_addresses: Vec<Network>,
    /// Whether HTTP checks follow redirects. `key: check_follow_redirects`
    pub follow_redirects: bool,
}

/// A watch, which runs a handler whenever the result of a query changes.
#[derive(Debug, Clone, PartialEq)]
pub struct Watch {
    /// The query to watch.
    pub plan: Plan,
    /// ACL token for the query. `None` uses the agent's default token.
    pub token: Option<Secret>,
    /// The handler, expressed as a check definition with `args` or `http`, and `timeout`.
    pub handler: CheckDefinition,
}

/// Fields of SOA records, in seconds. `key: dns_config.soa`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Soa {
    /// Refresh interval of secondary servers.
    pub refresh: u32,
    /// Delay before a secondary server retries a failed refresh.
    pub retry: u32,
    /// Time after which a secondary server discards its copy of the zone.
    pub expire: u32,
    /// TTL of negative answers.
    pub min_ttl: u32,
}

/// Service mesh settings.
#[derive(Debug, Clone, PartialEq)]
pub struct Connect {
    /// Whether the mesh is enabled. `key: connect.enabled`
    pub enabled: bool,
    /// Whether the servers may connect to other clusters. `key: peering.enabled`
    pub allows_peering: bool,
    /// File with the keys that encrypt the Raft data and the secrets in snapshots.
    /// `key: connect.ca_encryption_key_file`
    pub ca_encryption_key_file: Option<PathBuf>,
    /// Initial settings of the CA. `key: connect.ca_config`
    pub ca: BuiltinCaConfig,
    /// Whether to allow connections that match no intention. `key: default_intention_policy`
    pub default_allow: bool,
    /// False if `default_allow` follows the ACL policy. `key: default_intention_policy`
    pub is_default_explicit: bool,
    /// Config entries to create if they do not exist. `key: config_entries.bootstrap`
    pub bootstrap_entries: Vec<ConfigEntry>,
    /// Whether this agent's Envoys get static listeners and clusters.
    /// `key: connect.allow_bootstrap_overrides`
    pub allows_bootstrap_overrides: bool,
}

/// A server's exceptions to the security rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Security {
    /// The list that this server stores as the leader. `None` keeps the stored one.
    /// `key: security.mesh_gateways`
    pub mesh_gateways: Option<std::collections::BTreeSet<String>>,
    /// Whether keys and replicated data may travel without TLS. `key: security.allow_plaintext`
    pub allows_plaintext: bool,
}

/// Settings of the Kubernetes integration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kubernetes {
    /// Audience of the sidecars' and the operator's ServiceAccount tokens.
    /// `key: kubernetes.audience`
    pub audience: String,
    /// The servers' namespace. `key: kubernetes.namespace`
    pub namespace: String,
    /// ConfigMap in `namespace` to which the servers publish the CA roots.
    /// `key: kubernetes.roots_config_map`
    pub roots_config_map: String,
    /// `key: kubernetes.identify_callers`
    pub identifies_callers: bool,
    /// `key: kubernetes.ca_backup_secret`
    pub ca_backup_secret: Option<String>,
    /// `key: kubernetes.require_checkpoint`
    pub requires_checkpoint: bool,
    /// `namespace/name` of the operator's ServiceAccount. `key: kubernetes.operator_service_account`
    pub operator_service_account: String,
    /// API server settings for servers outside the cluster. `None` uses the in-cluster settings.
    pub api_server: Option<ApiServer>,
    /// The ACL objects that the leader creates for this cluster.
    pub acl: KubernetesAcl,
}

/// Settings for the first management token and the auth method of a Kubernetes cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KubernetesAcl {
    /// The Secret with the first management token. `key: kubernetes.bootstrap_token_secret`
    pub token_secret: Option<String>,
    /// Key of the token in that Secret. `key: kubernetes.bootstrap_token_key`
    pub token_key: String,
    /// Whether the Secret's token becomes a management token even if ACLs are already bootstrapped.
    /// `key: kubernetes.enforce_bootstrap_token`
    pub enforces_token: bool,
    /// Name of the auth method for the cluster's ServiceAccounts. `key: kubernetes.auth_method`
    pub auth_method: Option<String>,
}

impl Kubernetes {
    /// Returns whether the servers run as pods in this Kubernetes cluster.
    pub fn servers_run_in_cluster(&self) -> bool {
        self.api_server.is_none()
    }
}

/// Address of a Kubernetes API server and the credentials for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiServer {
    /// Host of the API server, with a port unless it is 443. `key: kubernetes.host`
    pub authority: String,
    /// CA certificates that verify the API server, in PEM format. `key: kubernetes.ca_cert`
    pub ca_cert: String,
    /// Token of the servers' ServiceAccount. `key: kubernetes.service_account_jwt`
    pub token: Secret,
}

/// Logging settings. The `Default` value has no level and logs only to standard output.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Log {
    /// `trace`, `debug`, `info`, `warn` or `error`. `key: log_level`
    pub level: String,
    /// Whether lines are JSON instead of text. `key: log_json`
    pub json: bool,
    /// Log file, written in addition to standard output. `key: log_file`
    pub file: Option<PathBuf>,
    pub rotation: LogRotation,
    /// Whether logs are also sent to syslog. `key: enable_syslog`
    pub syslog: bool,
    /// Syslog facility code (RFC 3164). `key: syslog_facility`
    pub syslog_facility: u8,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audit {
    /// `key: audit.enabled`
    pub enabled: bool,
    /// `key: audit.sink`
    pub sinks: Vec<AuditSink>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuditSink {
    pub name: String,
    /// `None` stands for standard output.
    pub path: Option<PathBuf>,
    pub mode: u32,
    pub rotation: LogRotation,
}

/// Log file rotation and retention.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogRotation {
    /// Time after which the file is rotated. `key: log_rotate_duration`
    pub every: Duration,
    /// Size at which the file is rotated, or 0 for no limit. `key: log_rotate_bytes`
    pub bytes: usize,
    /// Number of rotated files to keep. `None` keeps all. `key: log_rotate_max_files`
    pub max_files: Option<usize>,
}

/// Upper limit for `limits.kv_max_value_size` and `limits.txn_max_req_len`. A larger body would not
/// fit in a request that one agent forwards to another.
pub const MAX_KV_VALUE_BYTES: usize = 63 << 20;

/// Resource and rate limits for clients.
#[derive(Debug, Clone, PartialEq)]
pub struct Limits {
    /// Maximum HTTP and HTTPS connections per client address, or 0 for no limit.
    /// `key: limits.http_max_conns_per_client`
    pub http_max_conns_per_client: usize,
    /// Maximum size of a KV value. `key: limits.kv_max_value_size`
    pub kv_max_value_bytes: usize,
    /// Maximum size of a transaction body, at least `kv_max_value_bytes`.
    /// `key: limits.txn_max_req_len`
    pub txn_max_bytes: usize,
    /// TLS handshake timeout for HTTPS. [`Duration::MAX`] disables it.
    /// `key: limits.https_handshake_timeout`
    pub https_handshake_timeout: Duration,
    /// TLS handshake timeout for server RPC. [`Duration::MAX`] disables it.
    /// `key: limits.rpc_handshake_timeout`
    pub rpc_handshake_timeout: Duration,
    /// Maximum server RPC connections per client address, or 0 for no limit.
    /// `key: limits.rpc_max_conns_per_client`
    pub rpc_max_conns_per_client: usize,
    /// Rate limit for HTTP requests that a client agent forwards, or `None` for no limit.
    /// `key: limits.rpc_rate, limits.rpc_max_burst`
    pub rpc_rate: Option<Rate>,
    /// Maximum number of checks on this agent, or 0 for no limit. `key: limits.max_checks`
    pub max_checks: usize,
    /// Cluster-wide storage quotas. `key: limits.quotas`
    pub quotas: Quotas,
    /// Request rate limits of a server. `key: limits.request_limits`
    pub requests: RequestLimits,
}

/// Request rate limits of a server.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct RequestLimits {
    /// Whether excess requests are rejected, instead of only counted.
    /// `key: limits.request_limits.mode`
    pub is_enforced: bool,
    /// Limit for reads such as GET, or `None` for no limit. `key: limits.request_limits.read_rate`
    pub reads: Option<Rate>,
    /// Limit for writes, or `None` for no limit. `key: limits.request_limits.write_rate`
    pub writes: Option<Rate>,
}

/// Cluster-wide storage quotas. A value of 0 disables that quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Quotas {
    /// Maximum total size of the KV store. `key: limits.quotas.kv_bytes`
    pub kv_bytes: usize,
    /// Maximum nodes in the catalog. `key: limits.quotas.nodes`
    pub nodes: usize,
    /// Maximum service instances in the catalog. `key: limits.quotas.services`
    pub services: usize,
    /// Maximum checks in the catalog. `key: limits.quotas.checks`
    pub checks: usize,
    /// Maximum sessions. `key: limits.quotas.sessions`
    pub sessions: usize,
}

/// Parameters of a token bucket rate limiter.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Rate {
    /// Tokens added per second.
    pub per_second: f64,
    /// Capacity of the bucket.
    pub burst: f64,
}
