//! Keys of the `locality`, `gossip_lan`, `gossip_wan`, `performance`, `autopilot`, `snapshot` and
//! `auto_encrypt` blocks.

use lictor_api::GoDuration;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::keys;

section! {
    /// Region and zone of the agent's node. They apply to each service of the node that has no
    /// `locality` of its own. With `PrioritizeByLocality`, sidecars prefer the nearest instances.
    LocalitySource {
        /// Region of the node.
        region: Option<String> {
            default: "none", bounds: "none", reload: Live, example: r#""eu-west-1""#
        },
        /// Zone of the node within its region.
        zone: Option<String> {
            default: "none", bounds: "none", reload: Live, example: r#""eu-west-1a""#
        },
    }
}

section! {
    /// Failure detection and gossip timing of one pool. Use the same values on all members.
    GossipTimingSource {
        /// Time between two probes of a random member. A shorter time detects failures sooner.
        probe_interval: Option<GoDuration> {
            default: "1s on the LAN, 5s on the WAN", bounds: "1ms to 1h", reload: Restart,
            example: r#""2s""#
        },
        /// How long to wait for the response to a probe.
        probe_timeout: Option<GoDuration> {
            default: "500ms on the LAN, 3s on the WAN", bounds: "1ms to 1h", reload: Restart,
            example: r#""1s""#
        },
        /// An unresponsive member is declared failed after this many times `probe_interval`,
        /// scaled by the logarithm of the pool's size.
        suspicion_mult: Option<usize> {
            default: "4 on the LAN, 6 on the WAN", bounds: "1 to 1000", reload: Restart,
            example: "5"
        },
        /// Time between two rounds of gossip.
        gossip_interval: Option<GoDuration> {
            default: "200ms on the LAN, 500ms on the WAN", bounds: "1ms to 1h", reload: Restart,
            example: r#""300ms""#
        },
        /// Number of members that receive each round of gossip.
        gossip_nodes: Option<usize> {
            default: "3 on the LAN, 4 on the WAN", bounds: "1 to 1000", reload: Restart,
            example: "5"
        },
        /// A message is retransmitted this many times, scaled by the logarithm of the pool's size.
        retransmit_mult: Option<usize> {
            default: "4", bounds: "1 to 1000", reload: Restart, example: "3"
        },
    }
}

section! {
    /// Election, leave and RPC hold timeouts.
    PerformanceSource {
        /// Scales the election and heartbeat timeouts. With 1, an election takes about a second.
        /// Consul's default is 5.
        raft_multiplier: Option<i32> {
            default: "1", bounds: "1 to 10", reload: Restart, example: "2"
        },
        /// How long a leaving server keeps serving requests from other agents.
        leave_drain_time: Option<GoDuration> {
            default: "5s", bounds: "0s or more", reload: Live, example: r#""4s""#
        },
        /// How long a request waits for a leader before it fails.
        rpc_hold_timeout: Option<GoDuration> {
            default: "7s", bounds: "0s or more", reload: Restart, example: r#""8s""#
        },
        /// xDS streams are not rebalanced among the servers.
        enable_xds_load_balancing: Option<Value> { ignored, example: "false" },
        /// Keepalive interval of connections to servers.
        grpc_keepalive_interval: Option<Value> { ignored, example: r#""30s""# },
        /// Keepalive timeout of connections to servers.
        grpc_keepalive_timeout: Option<Value> { ignored, example: r#""20s""# },
    }
}

section! {
    /// Initial autopilot settings of a new cluster. Change them later with
    /// `lictor operator autopilot set-config`.
    AutopilotSource {
        /// Removes failed servers when a new one takes their place.
        cleanup_dead_servers: Option<bool> {
            default: "true", bounds: "none", reload: Restart, example: "false"
        },
        /// Maximum time since a server's last contact with the leader before it is unhealthy.
        last_contact_threshold: Option<GoDuration> {
            default: "200ms", bounds: "0s or more", reload: Restart, example: r#""300ms""#
        },
        /// Maximum number of entries that a server's log may lag before it is unhealthy.
        max_trailing_logs: Option<i64> {
            default: "250", bounds: "0 or more", reload: Restart, example: "500"
        },
        /// Minimum number of servers that dead server cleanup keeps.
        min_quorum: Option<i64> {
            default: "0", bounds: "0 to 4294967295", reload: Restart, example: "3"
        },
        /// How long a new server must be healthy before it becomes a voter.
        server_stabilization_time: Option<GoDuration> {
            default: "10s", bounds: "0s or more", reload: Restart, example: r#""20s""#
        },
        /// Upgrade migration, a feature of Consul Enterprise.
        disable_upgrade_migration: Option<Value> { ignored, example: "true" },
        /// Redundancy zones, a feature of Consul Enterprise.
        redundancy_zone_tag: Option<Value> { ignored, example: r#""zone""# },
        /// Upgrade migration, a feature of Consul Enterprise.
        upgrade_version_tag: Option<Value> { ignored, example: r#""version""# },
    }
}

section! {
    /// Snapshots that the leader saves on a schedule. Setting any key in the block enables them. In
    /// Consul, this is an Enterprise feature.
    SnapshotSource {
        /// Time between two snapshots.
        interval: Option<GoDuration> {
            default: "1h", bounds: "at least 1s", reload: Restart, example: r#""6h""#
        },
        /// Number of snapshots to keep. Older snapshots are deleted.
        retain: Option<i64> {
            default: "30", bounds: "at least 1", reload: Restart, example: "5"
        },
        /// Directory in which snapshots are saved.
        path: Option<String> {
            default: "`snapshots` in `data_dir`", bounds: "required with `-dev`", reload: Restart,
            example: r#""/var/backups/lictor""#
        },
    }
}

section! {
    /// Automatic certificates for client agents, signed by the mesh CA.
    AutoEncryptSource {
        /// Requests this agent's certificate from the servers.
        tls: Option<bool> {
            default: "false", bounds: "clients only", reload: Restart, example: "true"
        },
        /// Issues certificates to client agents. Implies `connect.enabled`.
        allow_tls: Option<bool> {
            default: "false", bounds: "servers only", reload: Restart, example: "true"
        },
        /// Admits new agents with join tokens. A token for a server yields this server's keys.
        allow_join: Option<bool> {
            default: "false",
            bounds: "servers only; needs `allow_tls`, ACLs, gossip encryption, `verify_incoming`, and a CA in `tls.internal_rpc.cert_file`",
            reload: Restart, example: "true"
        },
        /// Maximum lifetime of the certificates that this server issues to itself and to client agents.
        cert_ttl: Option<GoDuration> {
            default: "48h for a server, and `leaf_cert_ttl` for a client",
            bounds: "servers only; 10s to 8760h", reload: Restart, example: r#""12h""#
        },
        /// Time for which a client that used a join token may be off. After that, its ACL token expires and its name is free.
        node_token_ttl: Option<GoDuration> {
            default: "2160h", bounds: "servers only; 30s to 87600h", reload: Restart, example: r#""72h""#
        },
        /// Extra DNS names in this agent's certificate.
        dns_san: Vec<String> {
            default: "none", bounds: "names without `*` that do not begin with `server.`",
            reload: Restart, example: r#"["agent.example"]"#
        },
        /// Domains in which client agents may request DNS names while ACLs deny by default.
        dns_suffixes: Vec<String> {
            default: "none", bounds: "servers only; DNS names without `*` or a leading dot",
            reload: Restart, example: r#"["nodes.example"]"#
        },
        /// Extra addresses in this agent's certificate.
        ip_san: Vec<String> {
            default: "none", bounds: "IP addresses", reload: Restart, example: r#"["192.0.2.6"]"#
        },
    }
}
