//! Plans a configuration reload by comparing the running and the new configuration.
//!
//! INVARIANT: every field of the runtime configuration is classified here as reloadable or not. A
//! new field does not compile until it is classified. A test compares the classification with the
//! key metadata, so the reference page stays correct.
//!
//! INVARIANT: a setting that needs a restart keeps its running value. Otherwise Raft, gossip and
//! certificates would use the old value while the catalog shows the new one.

mod dependent;
mod derived;

use super::runtime::{
    self, Acl, Audit, AutoEncrypt, Connect, Gossip, Http, Join, JoinPool, Limits, Log, LogRotation,
    Performance, Raft, RuntimeConfig, Telemetry, Tls,
};

/// The result of comparing the running configuration with a newly loaded one.
#[derive(Debug)]
pub struct ReloadPlan {
    /// The new configuration, except that the keys in `restart_required` keep their running values.
    pub config: RuntimeConfig,
    /// Sorted names of the changed keys that take effect only after a restart.
    pub restart_required: Vec<&'static str>,
}

/// Names of changed keys that require a restart.
type Keys = Vec<&'static str>;

/// Plans a reload from the `running` configuration to the `loaded` one.
pub fn plan_reload(running: &RuntimeConfig, loaded: RuntimeConfig) -> ReloadPlan {
    let (mut config, mut keys) = (loaded, Keys::new());
    // The `dependent` checks run first because they need the new values, which later steps revert.
    dependent::keep_defaults(running, &mut config, &mut keys);
    dependent::keep_tls_files(running, &mut config, &mut keys);
    dependent::keep_remote_execution_off(running, &mut config, &mut keys);
    derived::keep(running, &mut config, &mut keys);
    top_level(running, &mut config, &mut keys);
    blocks(running, &mut config, &mut keys);
    keys.sort_unstable();
    ReloadPlan { config, restart_required: keys }
}

/// Reverts each changed `restart` field to its running value and records its key.
///
/// Fields in `elsewhere` are reloadable or are handled by another function. The struct pattern has
/// no `..`, so an unlisted field is a compile error.
macro_rules! compare {
    ($struct:ident($old:expr, $new:expr) => $keys:expr;
        restart { $($restart:ident: $key:literal,)* }
        elsewhere { $($elsewhere:ident,)* }
    ) => {
        let $struct { $($restart: _,)* $($elsewhere: _,)* } = $old;
        $(keep(&$old.$restart, &mut $new.$restart, $key, $keys);)*
    };
}

/// If `new` differs from `old`, reverts it and records `key`.
fn keep<T: Clone + PartialEq>(old: &T, new: &mut T, key: &'static str, keys: &mut Keys) {
    if old != new {
        new.clone_from(old);
        keys.push(key);
    }
}

fn top_level(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    compare! { RuntimeConfig(old, new) => keys;
        restart {
            node_name: "node_name",
            node_id: "node_id",
            datacenter: "datacenter",
            server: "server",
            data_dir: "data_dir",
            bind_addr: "bind_addr",
            server_port: "ports.server",
            serf_lan_port: "ports.serf_lan",
            kubernetes: "kubernetes",
            autopilot: "autopilot",
            kubernetes_secondaries: "kubernetes_secondaries",
            pid_file: "pid_file",
            auto_reload: "auto_reload_config",
        }
        elsewhere {
            // Handled by `derived` and `blocks`.
            primary_datacenter, bootstrap_expect, advertise_addr, advertise_addr_wan,
            serf_lan_bind, serf_wan_bind, serf_wan_port, snapshots, join, gossip, listen,
            performance, raft, acl, connect, tls, auto_encrypt, log, http, limits, telemetry, audit,
            // Read at every use, or replaced by a reload.
            node_meta, locality, domain, alt_domain, tagged_addresses, queries, session_ttl_min,
            translate_wan_addrs, sidecar_ports, expose_ports, dns, services, checks, watches,
            enable_local_script_checks, enable_remote_script_checks, disable_remote_exec,
            check_update_interval, check_output, check_dialing, security,
            leave_on_terminate, skip_leave_on_interrupt, enable_debug, ui,
            // Command-line flags, which cannot change, and metadata about the load itself.
            dev, pretty_json, sources, warnings,
        }
    }
}

/// Compares the nested settings field by field, because some of their fields are reloadable.
fn blocks(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    join(old, new, keys);
    compare! { Gossip(&old.gossip, &mut new.gossip) => keys;
        restart {
            encrypt: "encrypt",
            verify_incoming: "encrypt_verify_incoming",
            verify_outgoing: "encrypt_verify_outgoing",
            disable_keyring_file: "disable_keyring_file",
            reconnect_timeout: "reconnect_timeout",
            reconnect_timeout_wan: "reconnect_timeout_wan",
            timing_lan: "gossip_lan",
            timing_wan: "gossip_wan",
            allowed_lan: "serf_lan_allowed_cidrs",
            allowed_wan: "serf_wan_allowed_cidrs",
        }
        elsewhere {}
    }
    compare! { Performance(&old.performance, &mut new.performance) => keys;
        restart {
            raft_multiplier: "performance.raft_multiplier",
            rpc_hold_timeout: "performance.rpc_hold_timeout",
        }
        elsewhere { leave_drain_time, }
    }
    compare! { Raft(&old.raft, &mut new.raft) => keys;
        restart {
            snapshot_threshold: "raft_snapshot_threshold",
            snapshot_interval: "raft_snapshot_interval",
            trailing_logs: "raft_trailing_logs",
        }
        elsewhere {}
    }
    compare! { Acl(&old.acl, &mut new.acl) => keys;
        restart {
            enabled: "acl.enabled",
            default_allow: "acl.default_policy",
            lists_keys: "acl.enable_key_list_policy",
            down_policy: "acl.down_policy",
            token_ttl: "acl.token_ttl",
            policy_ttl: "acl.policy_ttl",
            role_ttl: "acl.role_ttl",
            initial_management: "acl.tokens.initial_management",
            initial_tokens: "acl.initial_tokens",
            token_persistence: "acl.enable_token_persistence",
            replicates_tokens: "acl.enable_token_replication",
        }
        elsewhere { tokens, }
    }
    compare! { Connect(&old.connect, &mut new.connect) => keys;
        restart {
            enabled: "connect.enabled",
            allows_peering: "peering.enabled",
            ca_encryption_key_file: "connect.ca_encryption_key_file",
            ca: "connect.ca_config",
            bootstrap_entries: "config_entries.bootstrap",
            allows_bootstrap_overrides: "connect.allow_bootstrap_overrides",
        }
        elsewhere { default_allow, is_default_explicit, }
    }
    compare! { Http(&old.http, &mut new.http) => keys;
        restart { max_header_bytes: "http_config.max_header_bytes", }
        elsewhere { allowed_hosts, allow_write_from, block_endpoints, response_headers, }
    }
    compare! { Limits(&old.limits, &mut new.limits) => keys;
        restart {
            rpc_handshake_timeout: "limits.rpc_handshake_timeout",
            rpc_max_conns_per_client: "limits.rpc_max_conns_per_client",
        }
        elsewhere {
            http_max_conns_per_client, kv_max_value_bytes, txn_max_bytes,
            https_handshake_timeout, rpc_rate, max_checks, quotas, requests,
        }
    }
    log(old, new, keys);
    telemetry(old, new, keys);
    tls(old, new, keys);
}

fn log(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    compare! { Log(&old.log, &mut new.log) => keys;
        restart {
            json: "log_json",
            file: "log_file",
            syslog: "enable_syslog",
            syslog_facility: "syslog_facility",
        }
        elsewhere { level, rotation, }
    }
    compare! { Audit(&old.audit, &mut new.audit) => keys;
        restart { enabled: "audit.enabled", sinks: "audit.sink", }
        elsewhere {}
    }
    compare! { LogRotation(&old.log.rotation, &mut new.log.rotation) => keys;
        restart {
            every: "log_rotate_duration",
            bytes: "log_rotate_bytes",
            max_files: "log_rotate_max_files",
        }
        elsewhere {}
    }
}

fn telemetry(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    compare! { Telemetry(&old.telemetry, &mut new.telemetry) => keys;
        restart {
            prometheus_retention: "telemetry.prometheus_retention_time",
            disable_hostname: "telemetry.disable_hostname",
            metrics_prefix: "telemetry.metrics_prefix",
            statsd_address: "telemetry.statsd_address",
            dogstatsd_address: "telemetry.dogstatsd_addr",
            dogstatsd_tags: "telemetry.dogstatsd_tags",
        }
        elsewhere { prefix_filter, filter_default, }
    }
}

fn join(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    compare! { Join(&old.join, &mut new.join) => keys;
        restart {
            rejoin_after_leave: "rejoin_after_leave",
            server_rejoin_age_max: "server_rejoin_age_max",
        }
        elsewhere { lan, wan, }
    }
    compare! { JoinPool(&old.join.lan, &mut new.join.lan) => keys;
        restart {
            targets: "retry_join",
            interval: "retry_interval",
            max: "retry_max",
        }
        elsewhere {}
    }
    compare! { JoinPool(&old.join.wan, &mut new.join.wan) => keys;
        restart {
            targets: "retry_join_wan",
            interval: "retry_interval_wan",
            max: "retry_max_wan",
        }
        elsewhere {}
    }
}

/// Compares the `tls` and `auto_encrypt` settings.
fn tls(old: &RuntimeConfig, new: &mut RuntimeConfig, keys: &mut Keys) {
    compare! { Tls(&old.tls, &mut new.tls) => keys;
        restart {
            auto: "tls.auto",
            auto_names: "tls.auto_names",
        }
        // A reload rereads the certificate files and applies the verification settings.
        elsewhere { internal_rpc, https, grpc, verify_server_hostname, }
    }
    compare! { AutoEncrypt(&old.auto_encrypt, &mut new.auto_encrypt) => keys;
        restart {
            tls: "auto_encrypt.tls",
            allow_tls: "auto_encrypt.allow_tls",
            allow_join: "auto_encrypt.allow_join",
            cert_ttl: "auto_encrypt.cert_ttl",
            node_token_ttl: "auto_encrypt.node_token_ttl",
            dns_san: "auto_encrypt.dns_san",
            dns_suffixes: "auto_encrypt.dns_suffixes",
            ip_san: "auto_encrypt.ip_san",
        }
        elsewhere {}
    }
}
