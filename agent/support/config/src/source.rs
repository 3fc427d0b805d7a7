//! Declares every key of the configuration files and flags. All keys are optional.
//!
//! This file has the top-level keys, and the submodules have the nested blocks. The doc comment of
//! each key is published in the reference page (see `keys.rs`).
//!
//! Key names follow Consul's "Agent configuration file reference" and ignore case and underscores.
//! `files.rs` rejects unknown keys. Keys marked `ignored` are accepted so that existing Consul
//! configurations load. Setting one logs a warning at startup.

use std::collections::BTreeMap;

use lictor_api::{
    GoDuration,
    types::agent::{CheckDefinition, ServiceDefinition},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::keys;

mod acl;
mod audit;
mod cluster;
mod dns;
mod http;
mod inspect;
mod legacy;
mod limits;
mod listen;
mod mesh;
mod security;
mod telemetry;
mod tls;
mod ui;

pub use acl::{AclSource, AclTokensSource};
pub use audit::{AuditSinkSource, AuditSource};
pub use cluster::{
    AutoEncryptSource, AutopilotSource, GossipTimingSource, LocalitySource, PerformanceSource,
    SnapshotSource,
};
pub use dns::{DnsConfig, SoaSource};
pub use http::HttpSource;
pub(crate) use legacy::is_deprecated_alias;
pub use lictor_api::Secret;
pub use limits::{LimitsSource, QuotasSource, RequestLimitsSource};
pub use listen::{Addresses, Ports};
pub use mesh::{
    CaConfigSource, ConfigEntriesSource, ConnectSource, KubernetesSource, PeeringSource,
    VaultAuthMethodSource,
};
pub use security::SecuritySource;
pub use telemetry::TelemetrySource;
pub use tls::{TlsFiles, TlsSource};
pub use ui::UiSource;

section! {
    /// One configuration file, the flags, or all of them merged.
    Source {
        "This agent" {
            /// Name of the agent's node in the catalog, in DNS and in gossip.
            node_name: Option<String> {
                default: "the host name", bounds: "not empty", reload: Restart,
                example: r#""n1""#
            },
            /// UUID of the node. If unset, a random ID is generated and stored in the data
            /// directory.
            node_id: Option<String> {
                default: "random", bounds: "a UUID", reload: Restart,
                example: r#""0d1b2ad7-8e6e-4a3c-9a59-0f0c0f3b2a11""#
            },
            /// Arbitrary key/value metadata of the node. It appears in the catalog and can be used
            /// in filters and `near`-style queries.
            node_meta: BTreeMap<String, String> {
                default: "none",
                bounds: "at most 64 pairs; keys of 1 to 128 bytes, not beginning with `consul-`; values of at most 512 bytes",
                reload: Live, example: r#"{"rack":"r7"}"#
            },
            /// Region and zone of the agent's node.
            locality: LocalitySource { block },
            /// Datacenter of the agent. The name is converted to lowercase.
            datacenter: Option<String> {
                default: "dc1", bounds: "letters, digits, `-` and `_`", reload: Restart,
                example: r#""home""#
            },
            /// Datacenter that owns the config entries, intentions and ACL policies, roles and
            /// global tokens. Other datacenters replicate them (see `acl.tokens.replication`). It
            /// also signs the intermediate CA of each new secondary.
            primary_datacenter: Option<String> {
                default: "`datacenter`", bounds: "letters, digits, `-` and `_`", reload: Restart,
                example: r#""main""#
            },
            /// Secondary datacenters that have a Kubernetes operator. A primary without an operator
            /// then detects the loss of their custom resources, even if it starts with empty or very
            /// old data while they are unreachable. Its proxies wait until they respond.
            kubernetes_secondaries: Vec<String> {
                default: "none", bounds: "names of other datacenters", reload: Restart,
                example: r#"["cloud"]"#
            },
            /// Runs a server, which keeps the cluster's state, instead of a client agent.
            server: Option<bool> {
                default: "false; true with `-dev`", bounds: "none", reload: Restart,
                example: "true"
            },
            /// Directory for persistent data. You may move a server's directory to another machine,
            /// but never run a copy beside the original.
            data_dir: Option<String> {
                default: "none; `-dev` keeps everything in memory",
                bounds: "required without `-dev`; not shared with another agent",
                reload: Restart, example: r#""/var/lib/lictor""#
            },
            /// Leaves the cluster gracefully on SIGTERM, instead of only stopping the agent.
            leave_on_terminate: Option<bool> {
                default: "true on clients, false on servers", bounds: "none", reload: Live,
                example: "true"
            },
            /// Stops the agent on SIGINT without leaving the cluster.
            skip_leave_on_interrupt: Option<bool> {
                default: "false on clients, true on servers", bounds: "none", reload: Live,
                example: "false"
            },
            /// Serves CPU and memory profiles at `/debug/pprof/`. With ACLs, a token with
            /// `operator:read` can fetch them regardless of this key.
            enable_debug: Option<bool> {
                default: "false; true with `-dev`", bounds: "none", reload: Live, example: "true"
            },
            /// Reloads the configuration when a configuration, certificate or key file changes. In
            /// a directory, only `.hcl` and `.json` files are watched.
            auto_reload_config: Option<bool> {
                default: "false", bounds: "none", reload: Restart, example: "true"
            },
            /// Minimum level of logged messages.
            log_level: Option<String> {
                default: "info; debug with `-dev`",
                bounds: "`trace`, `debug`, `info`, `warn(ing)` or `err(or)`, in any case",
                reload: Live, example: r#""WARN""#
            },
            /// Writes log lines as JSON instead of text.
            log_json: Option<bool> {
                default: "false", bounds: "none", reload: Restart, example: "true"
            },
            /// Log file, written in addition to standard output. Rotation adds a timestamp: `x.log`
            /// becomes `x-1700000000000000000.log`. A path that ends in `/` is a directory for
            /// `consul.log`. A reload reopens the file, for tools such as logrotate.
            log_file: Option<String> {
                default: "none", bounds: "a path in a directory that exists", reload: Restart,
                example: r#""/var/log/x.log""#
            },
            /// Time after which the log file is rotated.
            log_rotate_duration: Option<GoDuration> {
                default: "24h", bounds: "0s or more; 0s selects the default", reload: Restart,
                example: r#""12h""#
            },
            /// Size in bytes at which the log file is rotated.
            log_rotate_bytes: Option<usize> {
                default: "0", bounds: "0 or more; 0 means no limit", reload: Restart,
                example: "1048576"
            },
            /// Number of rotated log files to keep.
            log_rotate_max_files: Option<i64> {
                default: "0 (keep all)", bounds: "-1 or more; -1 keeps none",
                reload: Restart, example: "5"
            },
            /// Also sends logs to the local syslog (`/dev/log`).
            enable_syslog: Option<bool> {
                default: "false", bounds: "none", reload: Restart, example: "true"
            },
            /// Syslog facility.
            syslog_facility: Option<String> {
                default: "LOCAL0",
                bounds: "`LOCAL0` to `LOCAL7`, or another name such as `DAEMON`, in any case",
                reload: Restart, example: r#""LOCAL3""#
            },
            /// File that holds the agent's PID while it runs.
            pid_file: Option<String> {
                default: "none", bounds: "a path in a directory that exists", reload: Restart,
                example: r#""/run/x.pid""#
            },
            /// HTTP API restrictions and response headers.
            http_config: HttpSource { block },
            /// Resource and rate limits for clients.
            limits: LimitsSource { block },
            /// Metrics filters and sinks.
            telemetry: TelemetrySource { block },
            /// Web UI settings.
            ui_config: UiSource { block },
            /// Enables the web UI.
            ui: Option<bool> { legacy_alias_of: "ui_config.enabled", example: "true" },
            /// URL path of the web UI.
            ui_content_path: Option<String> {
                legacy_alias_of: "ui_config.content_path", example: r#""/old-ui/""#
            },
            /// The web UI is built in. Set `ui_config.enabled` to serve it.
            ui_dir: Option<String> { ignored, example: r#""/ui""# },
        }
        "Addresses" {
            /// Address that server RPC and gossip listen on.
            bind_addr: Option<String> {
                default: "0.0.0.0; `::` if an advertised address is IPv6; 127.0.0.1 with `-dev`",
                bounds: "an IP address",
                reload: Restart, example: r#""192.0.2.1""#
            },
            /// Space-separated addresses that HTTP, DNS and gRPC listen on.
            client_addr: Option<String> {
                default: "127.0.0.1", bounds: "IP addresses; `unix://` paths for HTTP",
                reload: Restart, example: r#""192.0.2.1 127.0.0.1""#
            },
            /// Address at which other agents reach this agent.
            advertise_addr: Option<String> {
                default: "`bind_addr`; for a wildcard, the machine's only private IPv4 address, or else its only IPv6 address",
                bounds: "an IP address other than 0.0.0.0 and ::", reload: Restart,
                example: r#""192.0.2.2""#
            },
            /// Advertised IPv4 address, used if `advertise_addr` is not set. DNS returns it for A
            /// queries.
            advertise_addr_ipv4: Option<String> {
                default: "none", bounds: "an IPv4 address", reload: Restart,
                example: r#""192.0.2.3""#
            },
            /// Advertised IPv6 address, used if neither `advertise_addr` nor `advertise_addr_ipv4`
            /// is set. DNS returns it for AAAA queries.
            advertise_addr_ipv6: Option<String> {
                default: "none", bounds: "an IPv6 address", reload: Restart,
                example: r#""2001:db8::3""#
            },
            /// Address at which servers of other datacenters reach this server.
            advertise_addr_wan: Option<String> {
                default: "`advertise_addr`", bounds: "an IP address other than 0.0.0.0 and ::",
                reload: Restart, example: r#""198.51.100.2""#
            },
            /// Advertised WAN IPv4 address, used if `advertise_addr_wan` is not set.
            advertise_addr_wan_ipv4: Option<String> {
                default: "none", bounds: "an IPv4 address", reload: Restart,
                example: r#""198.51.100.3""#
            },
            /// Advertised WAN IPv6 address, used if neither `advertise_addr_wan` nor
            /// `advertise_addr_wan_ipv4` is set.
            advertise_addr_wan_ipv6: Option<String> {
                default: "none", bounds: "an IPv6 address", reload: Restart,
                example: r#""2001:db8::4""#
            },
            /// Returns WAN addresses in responses about other datacenters.
            translate_wan_addrs: Option<bool> {
                default: "false", bounds: "none", reload: Live, example: "true"
            },
            /// Tagged addresses of the node, in addition to `lan` and `wan`.
            tagged_addresses: BTreeMap<String, String> {
                default: "none", bounds: "none", reload: Live, example: r#"{"vpn":"203.0.113.9"}"#
            },
            /// Address that LAN gossip listens on.
            serf_lan: Option<String> {
                default: "`bind_addr`", bounds: "an IP address", reload: Restart,
                example: r#""192.0.2.4""#
            },
            /// Address that WAN gossip listens on.
            serf_wan: Option<String> {
                default: "`bind_addr`", bounds: "an IP address", reload: Restart,
                example: r#""192.0.2.5""#
            },
            /// Listener addresses by protocol.
            addresses: Addresses { block },
            /// Listener ports by protocol.
            ports: Ports { block },
        }
        "Starting and joining a cluster" {
            /// Makes this server the leader immediately. Equivalent to `bootstrap_expect = 1`.
            bootstrap: Option<bool> {
                default: "false", bounds: "servers only; not with `bootstrap_expect`",
                reload: Restart, example: "true"
            },
            /// Number of servers that must join before the first election. With 0, the server waits
            /// to join an existing cluster. Ignored once the server has data.
            bootstrap_expect: Option<i32> {
                default: "0; 1 with `-dev`", bounds: "0 or more; servers only; an odd number is advised",
                reload: Restart, example: "3"
            },
            /// One agent or a list of agents to join. Joining is retried until one of them
            /// responds. Hostnames are resolved again on each attempt.
            /// An entry with `provider=` finds [cloud instances or pods](../vms/auto-join.md).
            #[serde(deserialize_with = "one_or_many")]
            retry_join: Vec<String> {
                default: "none", bounds: "hosts, addresses, or `provider=…`", reload: Restart,
                example: r#"["10.0.0.9","n2.example:8301"]"#
            },
            /// Agents to join.
            #[serde(deserialize_with = "one_or_many")]
            start_join: Vec<String> {
                legacy_alias_of: "retry_join", example: r#"["10.0.0.8"]"#
            },
            /// Maximum delay between join attempts. The delay starts at 1s and never exceeds 10s.
            retry_interval: Option<GoDuration> {
                default: "30s", bounds: "at least 1s", reload: Restart, example: r#""15s""#
            },
            /// The agent exits if it has not joined after this many times `retry_interval`. As in
            /// Consul, an agent that lists itself counts as joined.
            retry_max: Option<i64> {
                default: "0 (no limit)", bounds: "0 or less means no limit", reload: Restart,
                example: "7"
            },
            /// One server or a list of servers in other datacenters to join.
            #[serde(deserialize_with = "one_or_many")]
            retry_join_wan: Vec<String> {
                default: "none", bounds: "as `retry_join`", reload: Restart,
                example: r#"["198.51.100.9"]"#
            },
            /// Servers of other datacenters to join.
            #[serde(deserialize_with = "one_or_many")]
            start_join_wan: Vec<String> {
                legacy_alias_of: "retry_join_wan", example: r#"["198.51.100.8"]"#
            },
            /// Maximum delay between attempts to join the WAN pool.
            retry_interval_wan: Option<GoDuration> {
                default: "30s", bounds: "at least 1s", reload: Restart, example: r#""20s""#
            },
            /// Like `retry_max`, for the WAN pool and `retry_interval_wan`.
            retry_max_wan: Option<i64> {
                default: "0 (no limit)", bounds: "0 or less means no limit", reload: Restart,
                example: "9"
            },
            /// On startup after a `leave`, rejoins the previously known members.
            rejoin_after_leave: Option<bool> {
                default: "false", bounds: "none", reload: Restart, example: "true"
            },
            /// Maximum downtime of a server. After a longer downtime the server does not start,
            /// even if it has the only copy of the data. Consul's default is 168h.
            server_rejoin_age_max: Option<GoDuration> {
                default: "no limit", bounds: "at least 6h", reload: Restart, example: r#""72h""#
            },
        }
        "Gossip" {
            /// Gossip encryption key, as printed by `lictor keygen`. A keyring in the data
            /// directory takes precedence.
            encrypt: Option<Secret> {
                default: "none: gossip is plain text", bounds: "16, 24 or 32 bytes in base64",
                reload: Restart, example: r#""pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=""#
            },
            /// Rejects plaintext gossip when a key is set.
            encrypt_verify_incoming: Option<bool> {
                default: "true", bounds: "none", reload: Restart, example: "false"
            },
            /// Encrypts outgoing gossip when a key is set.
            encrypt_verify_outgoing: Option<bool> {
                default: "true", bounds: "none", reload: Restart, example: "false"
            },
            /// Keeps gossip keys in memory only, so that changes made with `keyring` are lost at a
            /// restart.
            disable_keyring_file: Option<bool> {
                default: "false; true with `-dev`", bounds: "none", reload: Restart,
                example: "true"
            },
            /// How long to try reconnecting to a failed member before removing it. A value below 8h
            /// logs a warning, because a network outage longer than the timeout splits the pool.
            reconnect_timeout: Option<GoDuration> {
                default: "72h", bounds: "at least 1s; 8h or more is safe", reload: Restart,
                example: r#""24h""#
            },
            /// Like `reconnect_timeout`, for the WAN pool.
            reconnect_timeout_wan: Option<GoDuration> {
                default: "72h", bounds: "at least 1s; 8h or more is safe", reload: Restart,
                example: r#""36h""#
            },
            /// Failure detection and gossip timing of the LAN pool.
            gossip_lan: GossipTimingSource { block },
            /// Failure detection and gossip timing of the WAN pool.
            gossip_wan: GossipTimingSource { block },
            /// Networks from which members may join the LAN pool. Members in other networks are
            /// rejected even if they have the gossip key.
            serf_lan_allowed_cidrs: Vec<String> {
                default: "none: all networks",
                bounds: "networks that include this agent's address",
                reload: Restart, example: r#"["192.0.2.0/24"]"#
            },
            /// Like `serf_lan_allowed_cidrs`, for the WAN pool.
            serf_wan_allowed_cidrs: Vec<String> {
                default: "none: all networks",
                bounds: "networks that include this agent's address",
                reload: Restart, example: r#"["198.51.100.0/24"]"#
            },
        }
        "Servers" {
            /// Election, leave and RPC hold timeouts.
            performance: PerformanceSource { block },
            /// Initial autopilot settings of a new cluster.
            autopilot: AutopilotSource { block },
            /// Number of log entries between Raft snapshots.
            raft_snapshot_threshold: Option<i64> {
                default: "8192", bounds: "0 or more; 0 selects the default", reload: Restart,
                example: "4096"
            },
            /// Minimum time between Raft snapshots. It does not apply once the log has grown by 64
            /// MiB and by twice the size of the last snapshot.
            raft_snapshot_interval: Option<GoDuration> {
                default: "30s", bounds: "0s or more", reload: Restart, example: r#""45s""#
            },
            /// Log entries kept after a snapshot, so that a server can catch up from a short outage
            /// without a snapshot transfer.
            raft_trailing_logs: Option<i64> {
                default: "10240", bounds: "0 or more", reload: Restart, example: "2048"
            },
            /// Scheduled snapshots.
            snapshot: Option<SnapshotSource> { block },
            /// Minimum TTL of a session.
            session_ttl_min: Option<GoDuration> {
                default: "10s", bounds: "0s or more", reload: Live, example: r#""20s""#
            },
            /// Wait time of a blocking query without `wait`. It is capped at `max_query_time`.
            default_query_time: Option<GoDuration> {
                default: "5m", bounds: "at least 1s", reload: Live, example: r#""2m""#
            },
            /// Maximum wait time of a blocking query. Longer `wait` values are capped.
            max_query_time: Option<GoDuration> {
                default: "10m", bounds: "at least 1s", reload: Live, example: r#""8m""#
            },
        }
        "Access control" {
            /// Access control lists (ACLs).
            acl: AclSource { block },
            /// Also enables ACLs.
            acl_datacenter: Option<String> {
                legacy_alias_of: "primary_datacenter", example: r#""main""#
            },
            /// Decision for requests that match no rule.
            acl_default_policy: Option<String> {
                legacy_alias_of: "acl.default_policy", example: r#""deny""#
            },
            /// Authorization while no server responds.
            acl_down_policy: Option<String> {
                legacy_alias_of: "acl.down_policy", example: r#""deny""#
            },
            /// How long a client agent caches a token.
            acl_ttl: Option<GoDuration> {
                legacy_alias_of: "acl.token_ttl", example: r#""20s""#
            },
            /// Requires a `list` rule to list keys.
            acl_enable_key_list_policy: Option<bool> {
                legacy_alias_of: "acl.enable_key_list_policy", example: "true"
            },
            /// Replicates the primary datacenter's tokens.
            enable_acl_replication: Option<bool> {
                legacy_alias_of: "acl.enable_token_replication", example: "true"
            },
            /// Secret of the first management token.
            acl_master_token: Option<Secret> {
                legacy_alias_of: "acl.tokens.initial_management", example: r#""0ld-r00t""#
            },
            /// Token for HTTP requests that carry no token.
            acl_token: Option<Secret> {
                legacy_alias_of: "acl.tokens.default", example: r#""0ld-d3fault""#
            },
            /// Token that registers the node.
            acl_agent_token: Option<Secret> {
                legacy_alias_of: "acl.tokens.agent", example: r#""0ld-ag3nt""#
            },
            /// Token that grants write access to this agent.
            acl_agent_master_token: Option<Secret> {
                legacy_alias_of: "acl.tokens.agent_recovery", example: r#""0ld-r3cov""#
            },
            /// Also enables token replication.
            acl_replication_token: Option<Secret> {
                legacy_alias_of: "acl.tokens.replication", example: r#""0ld-r3pl""#
            },
        }
        "Services and checks" {
            /// One service of this agent. In HCL the block may be repeated.
            service: Vec<ServiceDefinition> {
                default: "none", bounds: "as in `agent/service/register`", reload: Live,
                example: r#"{"name":"web","port":80}"#
            },
            /// Services of this agent. Lists in several files are concatenated.
            services: Vec<ServiceDefinition> {
                default: "none", bounds: "as in `agent/service/register`", reload: Live,
                example: r#"[{"name":"db","port":5432}]"#
            },
            /// One check of this agent. In HCL the block may be repeated.
            check: Vec<CheckDefinition> {
                default: "none", bounds: "as in `agent/check/register`", reload: Live,
                example: r#"{"name":"beat","ttl":"30s"}"#
            },
            /// Checks of this agent. Lists in several files are concatenated.
            checks: Vec<CheckDefinition> {
                default: "none", bounds: "as in `agent/check/register`", reload: Live,
                example: r#"[{"name":"disk","ttl":"60s"}]"#
            },
            /// Allows script checks in configuration files.
            enable_local_script_checks: Option<bool> {
                default: "false", bounds: "none", reload: Live, example: "true"
            },
            /// Allows script checks in configuration files and from the HTTP API. Any client with
            /// write access to the API can then run commands.
            enable_script_checks: Option<bool> {
                default: "false", bounds: "none", reload: Live, example: "true"
            },
            /// Ignores commands from `lictor exec`. With `false`, callers can run commands as this
            /// agent's user. They need `event` and `key_prefix` write access to `_rexec`, and for
            /// `lictor exec` also `session` write and `agent` read. Without ACLs, any API client
            /// can run commands. The agent's own token also needs the `key_prefix` rule.
            disable_remote_exec: Option<bool> {
                default: "true", bounds: "none", reload: Live, example: "false"
            },
            /// Maximum delay before a check is written to the catalog when only its output changed.
            check_update_interval: Option<GoDuration> {
                default: "5m", bounds: "0s or more", reload: Live, example: r#""3m""#
            },
            /// Maximum stored size of a check's output, in bytes. A check can set a lower
            /// `output_max_size`. A check registered through the API keeps the limit that applied
            /// at its registration.
            check_output_max_size: Option<u32> {
                default: "4096", bounds: "1 to 1048576", reload: Live, example: "2048"
            },
            /// Discards check output, so that output changes cause no catalog writes.
            discard_check_output: Option<bool> {
                default: "false", bounds: "none", reload: Live, example: "true"
            },
            /// Restricted addresses that checks may reach anyway. By default, checks cannot reach
            /// the agent's own listeners, link-local addresses or cloud metadata services. They can
            /// always open a TCP connection to the agent, and request `/v1/status/leader`,
            /// `/v1/status/peers` and `/v1/agent/ready`.
            check_allow_addresses: Vec<String> {
                default: "none", bounds: "IP addresses and networks such as 169.254.0.0/16",
                reload: Live, example: r#"["169.254.1.0/24","127.0.0.1"]"#
            },
            /// Follows redirects in HTTP checks that do not set `disable_redirects`. If false, a
            /// redirect makes the check critical.
            check_follow_redirects: Option<bool> {
                default: "true", bounds: "none", reload: Live, example: "false"
            },
            /// Watches that run a handler when data changes. Each has a `type`, the parameters of
            /// `lictor watch`, and optionally `token` and `datacenter`. The handler is `args` (a
            /// program) or `handler` (a shell command), which is killed after `timeout` (10m). With
            /// `handler_type = "http"`, set `http_handler_config` (`path`, `method`, `header`,
            /// `timeout`, `tls_skip_verify`); the address restrictions of checks apply. Lists in
            /// several files are concatenated.
            watches: Vec<Map<String, Value>> {
                default: "none", bounds: "one handler each", reload: Live,
                example: r#"[{"type":"key","key":"x","args":["true"]}]"#
            },
        }
        "Mesh and TLS" {
            /// Service mesh and CA settings.
            connect: ConnectSource { block },
            /// Connections to other clusters.
            peering: PeeringSource { block },
            /// Cluster-wide settings of services, proxies and gateways.
            config_entries: ConfigEntriesSource { block },
            /// Action for mesh connections that match no intention. A client agent's `deny` applies to
            /// its own services. See [agents with different defaults](../operations/default-deny.md#agents-with-different-defaults).
            default_intention_policy: Option<String> {
                default: "`acl.default_policy`", bounds: "`allow` or `deny`", reload: Live,
                example: r#""deny""#
            },
            /// The rules that separate teams.
            security: SecuritySource { block },
            /// The audit log.
            audit: AuditSource { block },
            /// Kubernetes integration.
            kubernetes: Option<KubernetesSource> { block },
            /// TLS for server RPC, HTTPS and gRPC.
            tls: TlsSource { block },
            /// Automatic TLS certificates for client agents.
            auto_encrypt: AutoEncryptSource { block },
            /// Certificate, PEM.
            cert_file: Option<String> {
                legacy_alias_of: "tls.defaults.cert_file", example: r#""/old/cert.pem""#
            },
            /// Private key, PEM.
            key_file: Option<String> {
                legacy_alias_of: "tls.defaults.key_file", example: r#""/old/key.pem""#
            },
            /// Trusted CA certificates, PEM.
            ca_file: Option<String> {
                legacy_alias_of: "tls.defaults.ca_file", example: r#""/old/ca.pem""#
            },
            /// Directory of trusted CA certificates.
            ca_path: Option<String> {
                legacy_alias_of: "tls.defaults.ca_path", example: r#""/old/ca""#
            },
            /// Requires client certificates.
            verify_incoming: Option<bool> {
                legacy_alias_of: "tls.defaults.verify_incoming", example: "true"
            },
            /// Requires client certificates for HTTPS.
            verify_incoming_https: Option<bool> {
                legacy_alias_of: "tls.https.verify_incoming", example: "true"
            },
            /// Requires client certificates for server RPC.
            verify_incoming_rpc: Option<bool> {
                legacy_alias_of: "tls.internal_rpc.verify_incoming", example: "true"
            },
            /// Uses TLS for connections to servers.
            verify_outgoing: Option<bool> {
                legacy_alias_of: "tls.defaults.verify_outgoing", example: "true"
            },
            /// Verifies the hostname in server certificates.
            verify_server_hostname: Option<bool> {
                legacy_alias_of: "tls.internal_rpc.verify_server_hostname", example: "true"
            },
            /// Minimum TLS version.
            tls_min_version: Option<String> {
                legacy_alias_of: "tls.defaults.tls_min_version", example: r#""tls12""#
            },
            /// The only TLS 1.2 cipher suites to offer.
            tls_cipher_suites: Option<String> {
                legacy_alias_of: "tls.defaults.tls_cipher_suites",
                example: r#""TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384""#
            },
        }
        "DNS" {
            /// Domain that the DNS server serves. Case and leading or trailing dots are ignored.
            domain: Option<String> {
                default: "consul", bounds: "a DNS name; labels of 1 to 63 bytes", reload: Live,
                example: r#""mesh.example""#
            },
            /// Additional domain that the DNS server serves.
            alt_domain: Option<String> {
                default: "none", bounds: "a DNS name; labels of 1 to 63 bytes", reload: Live,
                example: r#""alt.example""#
            },
            /// DNS servers to which queries for other domains are forwarded, in this order. Host
            /// names are resolved at startup and at each reload.
            recursors: Vec<String> {
                default: "none: such queries are refused",
                bounds: "IP addresses or host names, with or without a port", reload: Live,
                example: r#"["192.0.2.53"]"#
            },
            /// DNS server settings.
            dns_config: DnsConfig { block },
        }
        "Ignored keys" {
            /// To get a client's certificate, gossip key and ACL token from the servers, use
            /// `lictor cluster join` with a join token.
            auto_config: Option<Value> { ignored, example: r#"{"enabled":true}"# },
            /// HashiCorp Cloud Platform (HCP) integration.
            cloud: Option<Value> { ignored, example: r#"{"resource_id":"x"}"# },
            /// The agent sends no usage data.
            disable_anonymous_signature: Option<Value> { ignored, example: "true" },
            /// Node IDs are always random.
            disable_host_node_id: Option<bool> { ignored, example: "true" },
            /// The agent never checks for updates.
            disable_update_check: Option<Value> { ignored, example: "true" },
            /// Maximum staleness of service discovery responses from followers.
            discovery_max_stale: Option<Value> { ignored, example: r#""5s""# },
            /// Central service and proxy configuration is always enabled.
            enable_central_service_config: Option<Value> { ignored, example: "true" },
            /// Experimental features of Consul.
            experiments: Option<Value> { ignored, example: r#"["x"]"# },
            /// License of Consul Enterprise.
            license_path: Option<Value> { ignored, example: r#""/x""# },
            /// Non-voting servers, a feature of Consul Enterprise.
            non_voting_server: Option<Value> { ignored, example: "true" },
            /// Admin partition, a feature of Consul Enterprise.
            partition: Option<Value> { ignored, example: r#""default""# },
            /// Gossip protocol version. Only one version exists.
            protocol: Option<Value> { ignored, example: "3" },
            /// Storage backend of the Raft log. Only one backend exists.
            raft_logstore: Option<Value> { ignored, example: r#"{"backend":"wal"}"# },
            /// Raft protocol version. Only one version exists.
            raft_protocol: Option<Value> { ignored, example: "3" },
            /// Non-voting servers, a feature of Consul Enterprise.
            read_replica: Option<Value> { ignored, example: "true" },
            /// License reporting to HashiCorp. The agent sends no reports.
            reporting: Option<Value> { ignored, example: r#"{"license":{"enabled":false}}"# },
            /// Network segment, a feature of Consul Enterprise.
            segment: Option<Value> { ignored, example: r#""a""# },
            /// Network segments, a feature of Consul Enterprise.
            segments: Option<Value> { ignored, example: r#"[{"name":"a"}]"# },
            /// Owner and mode of Unix sockets. Only the agent's user can access them.
            unix_sockets: Option<Value> { ignored, example: r#"{"mode":"0777"}"# },
            /// Written by the test harness of Consul's Go client.
            version: Option<Value> { ignored, example: r#""1.0""# },
            /// xDS updates have no rate limit. A slow Envoy gets fewer, larger updates.
            xds: Option<Value> { ignored, example: r#"{"update_max_per_second":250}"# },
            /// All ACL rules are always enforced.
            acl_enforce_version_8: Option<Value> { ignored, example: "true" },
            /// Set `reconnect_timeout` on the other agents instead.
            advertise_reconnect_timeout: Option<Value> { ignored, example: r#""1h""# },
            /// Client agents always stream catalog updates from the servers.
            cache: Option<Value> { ignored, example: r#"{"entry_fetch_rate":1}"# },
            /// Network coordinates are always enabled.
            disable_coordinates: Option<Value> { ignored, example: "true" },
            /// A KV key may contain any character.
            disable_http_unprintable_char_filter: Option<Value> { ignored, example: "true" },
            /// Health checks use the system's CAs and present no client certificate.
            enable_agent_tls_for_checks: Option<Value> { ignored, example: "true" },
            /// xDS streams are not rebalanced among the servers.
            enable_xds_load_balancing: Option<Value> { ignored, example: "false" },
            /// Servers do not federate through mesh gateways. Use `retry_join_wan`.
            primary_gateways: Option<Value> { ignored, example: r#"["gw:443"]"# },
            /// Servers do not federate through mesh gateways.
            primary_gateways_interval: Option<Value> { ignored, example: r#""30s""# },
            /// The Raft log does not use BoltDB.
            raft_boltdb: Option<Value> { ignored, example: r#"{"NoFreelistSync":true}"# },
            /// Raft elections have no such option.
            raft_prevote_disabled: Option<Value> { ignored, example: "true" },
            /// Client agents always stream catalog updates from the servers.
            rpc: Option<Value> { ignored, example: r#"{"enable_streaming":true}"# },
            /// Agents identify servers by the name `server.<datacenter>.<domain>`.
            server_name: Option<Value> { ignored, example: r#""a.example""# },
            /// Snapshot agent, a feature of Consul Enterprise. Use the `snapshot` block.
            snapshot_agent: Option<Value> { ignored, example: r#"{"snapshot":{"retain":3}}"# },
            /// The order of cipher suites is fixed.
            tls_prefer_server_cipher_suites: Option<Value> { ignored, example: "true" },
            /// Client agents always stream catalog updates from the servers.
            use_streaming_backend: Option<Value> { ignored, example: "false" },
            /// An internal setting that Consul ignores too.
            ae_interval: Option<Value> { ignored, example: r#""1m""# },
            /// An internal setting that Consul ignores too.
            check_deregister_interval_min: Option<Value> { ignored, example: r#""1m""# },
            /// An internal setting that Consul ignores too.
            check_reap_interval: Option<Value> { ignored, example: r#""30s""# },
            /// An internal setting that Consul ignores too.
            consul: Option<Value> { ignored, example: r#"{"raft":{"election_timeout":"1s"}}"# },
            /// An internal setting that Consul ignores too.
            revision: Option<Value> { ignored, example: r#""abc""# },
            /// An internal setting that Consul ignores too.
            segment_limit: Option<Value> { ignored, example: "64" },
            /// An internal setting that Consul ignores too.
            segment_name_limit: Option<Value> { ignored, example: "64" },
            /// An internal setting that Consul ignores too.
            sync_coordinate_interval_min: Option<Value> { ignored, example: r#""15s""# },
            /// An internal setting that Consul ignores too.
            sync_coordinate_rate_target: Option<Value> { ignored, example: "64" },
            /// An internal setting that Consul ignores too.
            version_metadata: Option<Value> { ignored, example: r#""x""# },
            /// An internal setting that Consul ignores too.
            version_prerelease: Option<Value> { ignored, example: r#""dev""# },
        }
    }
}
