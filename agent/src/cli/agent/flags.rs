//! Flags of `lictor agent`. Each flag overrides the corresponding key in the configuration files.

use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Command, FromArgMatches, value_parser};
use lictor_api::GoDuration;
use lictor_config::{
    Source,
    files::{self, Format},
    source::{HttpSource, Ports, Secret, UiSource},
};
use serde_json::Value;

/// Flags of `agent`.
#[derive(Clone, clap::Args)]
pub(super) struct Flags {
    /// Run an in-memory server for development
    #[arg(long)]
    pub(super) dev: bool,
    /// Run as a server
    #[arg(long)]
    server: Option<bool>,
    /// Number of servers to wait for before the first election
    #[arg(long, allow_hyphen_values = true)]
    bootstrap_expect: Option<i32>,
    /// Elect this server as leader without waiting for others
    #[arg(long)]
    bootstrap: Option<bool>,
    /// Directory for persistent state
    #[arg(long)]
    data_dir: Option<String>,
    #[command(flatten)]
    pub(super) paths: ConfigPaths,
    /// Format of all configuration files, hcl or json; detected from the file extension by default
    #[arg(long, value_parser = ["hcl", "json"])]
    config_format: Option<String>,
    /// Inline HCL or JSON configuration, such as 'ports { dns = 53 }'; repeatable
    #[arg(long)]
    hcl: Vec<String>,
    /// Reload the configuration when its files change
    #[arg(long)]
    auto_reload_config: Option<bool>,
    /// File to write the process ID to
    #[arg(long)]
    pid_file: Option<String>,
    /// Name of this node; the host name by default
    #[arg(long, help_heading = "Node and datacenter")]
    node: Option<String>,
    /// UUID of this node; generated and stored in the data directory by default
    #[arg(long, help_heading = "Node and datacenter")]
    node_id: Option<String>,
    /// Node metadata as key:value; repeatable
    #[arg(long, help_heading = "Node and datacenter")]
    node_meta: Vec<String>,
    /// Datacenter; dc1 by default
    #[arg(long, help_heading = "Node and datacenter")]
    datacenter: Option<String>,
    /// Datacenter that owns the config entries, intentions and ACL data; -datacenter by default
    #[arg(long, help_heading = "Node and datacenter")]
    primary_datacenter: Option<String>,
    /// Bind address for server RPC and gossip
    #[arg(long, help_heading = "Addresses")]
    bind: Option<String>,
    /// Bind address for HTTP, DNS and gRPC; 127.0.0.1 by default
    #[arg(long, help_heading = "Addresses")]
    client: Option<String>,
    /// Address that other agents use to reach this agent
    #[arg(long, help_heading = "Addresses")]
    advertise: Option<String>,
    /// Address that servers in other datacenters use to reach this agent
    #[arg(long, help_heading = "Addresses")]
    advertise_wan: Option<String>,
    /// Bind address for LAN gossip; the -bind address by default
    #[arg(long, help_heading = "Addresses")]
    serf_lan_bind: Option<String>,
    /// Bind address for WAN gossip; the -bind address by default
    #[arg(long, help_heading = "Addresses")]
    serf_wan_bind: Option<String>,
    /// Address of an agent to join, retried until the join succeeds; repeatable
    #[arg(long, help_heading = "Joining a cluster")]
    retry_join: Vec<String>,
    /// Legacy alias of -retry-join
    #[arg(long, help_heading = "Joining a cluster")]
    join: Vec<String>,
    /// Maximum delay between join attempts; the delay never exceeds 10s
    #[arg(long, help_heading = "Joining a cluster")]
    retry_interval: Option<GoDuration>,
    /// Exit if the agent has not joined after this many times -retry-interval (30s); 0 means no
    /// limit
    #[arg(long, allow_hyphen_values = true, help_heading = "Joining a cluster")]
    retry_max: Option<i64>,
    /// Rejoin the cluster at startup, even after a graceful leave
    #[arg(long, help_heading = "Joining a cluster")]
    rejoin: Option<bool>,
    /// Address of a server in another datacenter to join; repeatable
    #[arg(long, help_heading = "Joining a cluster")]
    retry_join_wan: Vec<String>,
    /// Legacy alias of -retry-join-wan
    #[arg(long, help_heading = "Joining a cluster")]
    join_wan: Vec<String>,
    /// Maximum delay between WAN join attempts
    #[arg(long, help_heading = "Joining a cluster")]
    retry_interval_wan: Option<GoDuration>,
    /// Exit if the agent has not joined the WAN after this many times -retry-interval-wan; 0 means
    /// no limit
    #[arg(long, allow_hyphen_values = true, help_heading = "Joining a cluster")]
    retry_max_wan: Option<i64>,
    /// HTTP port; -1 disables HTTP
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    http_port: Option<i32>,
    /// HTTPS port
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    https_port: Option<i32>,
    /// Plaintext gRPC port
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    grpc_port: Option<i32>,
    /// TLS gRPC port
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    grpc_tls_port: Option<i32>,
    /// DNS port
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    dns_port: Option<i32>,
    /// Server RPC port
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    server_port: Option<i32>,
    /// LAN gossip port
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    serf_lan_port: Option<i32>,
    /// WAN gossip port; -1 disables WAN gossip
    #[arg(long, allow_hyphen_values = true, help_heading = "Ports")]
    serf_wan_port: Option<i32>,
    /// Base64 gossip encryption key, as printed by 'lictor keygen'
    #[arg(long, help_heading = "Security")]
    encrypt: Option<String>,
    /// Keep gossip keys in memory only
    #[arg(long, help_heading = "Security")]
    disable_keyring_file: Option<bool>,
    /// Action when no intention matches: allow or deny
    #[arg(long, help_heading = "Security")]
    default_intention_policy: Option<String>,
    /// Network that LAN members must be in, such as 10.0.0.0/8; repeatable
    #[arg(long, help_heading = "Security")]
    serf_lan_allowed_cidrs: Vec<String>,
    /// Network that WAN members must be in; repeatable
    #[arg(long, help_heading = "Security")]
    serf_wan_allowed_cidrs: Vec<String>,
    /// Network from which HTTP write requests are allowed; repeatable
    #[arg(long, help_heading = "Security")]
    allow_write_http_from: Vec<String>,
    /// Serve the web UI; enabled by -dev
    #[arg(long, help_heading = "Web UI and HTTP API")]
    ui: Option<bool>,
    /// URL path of the web UI; /ui/ by default
    #[arg(long, help_heading = "Web UI and HTTP API")]
    ui_content_path: Option<String>,
    /// Default wait time of blocking queries; 5m by default
    #[arg(long, help_heading = "Web UI and HTTP API")]
    default_query_time: Option<GoDuration>,
    /// Maximum wait time of blocking queries; 10m by default
    #[arg(long, help_heading = "Web UI and HTTP API")]
    max_query_time: Option<GoDuration>,
    /// DNS domain; consul by default
    #[arg(long, help_heading = "DNS")]
    domain: Option<String>,
    /// Additional DNS domain
    #[arg(long, help_heading = "DNS")]
    alt_domain: Option<String>,
    /// Upstream DNS server for other domains; repeatable
    #[arg(long, help_heading = "DNS")]
    recursor: Vec<String>,
    /// Allow script checks defined in configuration files
    #[arg(long, help_heading = "Health checks")]
    enable_local_script_checks: Option<bool>,
    /// Allow script checks defined in configuration files or through the HTTP API
    #[arg(long, help_heading = "Health checks")]
    enable_script_checks: Option<bool>,
    /// Maximum bytes of output stored per check; 4096 by default
    #[arg(long = "check_output_max_size", help_heading = "Health checks")]
    check_output_max_size: Option<u32>,
    /// Log level: trace, debug, info, warn or error
    #[arg(long, help_heading = "Logging")]
    log_level: Option<String>,
    /// Write logs as JSON lines
    #[arg(long, help_heading = "Logging")]
    log_json: Option<bool>,
    /// Also write logs to this file; rotated files get a timestamp in their name
    #[arg(long, help_heading = "Logging")]
    log_file: Option<String>,
    /// Rotate the log file after this time; 24h by default
    #[arg(long, help_heading = "Logging")]
    log_rotate_duration: Option<GoDuration>,
    /// Rotate the log file at this size in bytes; no limit by default
    #[arg(long, help_heading = "Logging")]
    log_rotate_bytes: Option<usize>,
    /// Number of rotated log files to keep; all by default, -1 keeps none
    #[arg(long, allow_hyphen_values = true, help_heading = "Logging")]
    log_rotate_max_files: Option<i64>,
    /// Also write logs to syslog
    #[arg(long, help_heading = "Logging")]
    syslog: Option<bool>,
    /// Ignored; for Consul compatibility (node IDs are always random)
    #[arg(long, help_heading = "Ignored flags")]
    disable_host_node_id: Option<bool>,
    /// Ignored; for Consul compatibility
    #[arg(long, allow_hyphen_values = true, help_heading = "Ignored flags")]
    protocol: Option<String>,
    /// Ignored; for Consul compatibility
    #[arg(long, allow_hyphen_values = true, help_heading = "Ignored flags")]
    raft_protocol: Option<String>,
    /// Ignored; for Consul compatibility
    #[arg(long, help_heading = "Ignored flags")]
    segment: Option<String>,
    /// Ignored; read replicas are a Consul Enterprise feature
    #[arg(long, help_heading = "Ignored flags")]
    read_replica: Option<bool>,
    /// Legacy alias of -read-replica
    #[arg(long, help_heading = "Ignored flags")]
    non_voting_server: Option<bool>,
    /// Ignored; for Consul compatibility (the web UI is built in)
    #[arg(long, help_heading = "Ignored flags")]
    ui_dir: Option<String>,
    /// Ignored; servers do not federate through mesh gateways, so use -retry-join-wan
    #[arg(long, help_heading = "Ignored flags")]
    primary_gateway: Vec<String>,
}

/// Configuration files and directories in merge order. COMPAT: `-config-file` and `-config-dir` are
/// merged in their order on the command line.
#[derive(Clone)]
pub(super) struct ConfigPaths(pub(super) Vec<PathBuf>);

impl clap::Args for ConfigPaths {
    fn augment_args(command: Command) -> Command {
        let flag = |id: &'static str, long: &'static str| {
            Arg::new(id).long(long).action(ArgAction::Append).value_parser(value_parser!(PathBuf))
        };
        let file = flag("config_file", "config-file");
        let dir = flag("config_dir", "config-dir");
        command
            .arg(file.help("Configuration file; repeatable, merged in order"))
            .arg(dir.help("Directory of *.hcl and *.json configuration files; repeatable"))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ConfigPaths {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = |id: &'static str| {
            let positions = matches.indices_of(id).into_iter().flatten();
            positions.zip(matches.get_many::<PathBuf>(id).into_iter().flatten())
        };
        let mut paths: Vec<_> = given("config_file").chain(given("config_dir")).collect();
        paths.sort_by_key(|(position, _)| *position);
        Ok(Self(paths.into_iter().map(|(_, path)| path.clone()).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl std::fmt::Debug for Flags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Print only `-dev`, because the other flags may contain secrets.
        f.debug_struct("Flags").field("dev", &self.dev).finish_non_exhaustive()
    }
}

impl Flags {
    /// Returns the format set by `-config-format`.
    pub(super) fn format(&self) -> Option<Format> {
        self.config_format.as_deref().and_then(Format::from_name)
    }

    /// Merges the flags over the configuration read from files. COMPAT: `-hcl` overrides the other
    /// flags and is merged like an additional file.
    ///
    /// # Errors
    /// Fails if an `-hcl` value is invalid.
    pub(super) fn merge_with_files(&self, read: Source) -> anyhow::Result<Source> {
        let mut source = files::with_flags(read, self.source());
        for text in &self.hcl {
            source = files::overlay(source, files::parse_flag(text)?);
        }
        Ok(source)
    }

    /// Converts all flags except `-hcl` to configuration keys.
    fn source(&self) -> Source {
        let flags = self.clone();
        let mut source = Source {
            server: flags.server,
            bootstrap: flags.bootstrap,
            bootstrap_expect: flags.bootstrap_expect,
            data_dir: flags.data_dir,
            node_name: flags.node,
            node_id: flags.node_id,
            datacenter: flags.datacenter,
            primary_datacenter: flags.primary_datacenter,
            domain: flags.domain,
            alt_domain: flags.alt_domain,
            bind_addr: flags.bind,
            client_addr: flags.client,
            advertise_addr: flags.advertise,
            advertise_addr_wan: flags.advertise_wan,
            serf_lan: flags.serf_lan_bind,
            serf_wan: flags.serf_wan_bind,
            serf_lan_allowed_cidrs: flags.serf_lan_allowed_cidrs,
            serf_wan_allowed_cidrs: flags.serf_wan_allowed_cidrs,
            retry_join: flags.retry_join,
            start_join: flags.join,
            retry_interval: flags.retry_interval,
            retry_max: flags.retry_max,
            retry_join_wan: flags.retry_join_wan,
            start_join_wan: flags.join_wan,
            retry_interval_wan: flags.retry_interval_wan,
            retry_max_wan: flags.retry_max_wan,
            rejoin_after_leave: flags.rejoin,
            encrypt: flags.encrypt.map(Secret::new),
            disable_keyring_file: flags.disable_keyring_file,
            default_query_time: flags.default_query_time,
            max_query_time: flags.max_query_time,
            recursors: flags.recursor,
            enable_local_script_checks: flags.enable_local_script_checks,
            enable_script_checks: flags.enable_script_checks,
            check_output_max_size: flags.check_output_max_size,
            default_intention_policy: flags.default_intention_policy,
            log_level: flags.log_level,
            log_json: flags.log_json,
            log_file: flags.log_file,
            log_rotate_duration: flags.log_rotate_duration,
            log_rotate_bytes: flags.log_rotate_bytes,
            log_rotate_max_files: flags.log_rotate_max_files,
            enable_syslog: flags.syslog,
            pid_file: flags.pid_file,
            auto_reload_config: flags.auto_reload_config,
            http_config: HttpSource {
                allow_write_http_from: flags.allow_write_http_from,
                ..HttpSource::default()
            },
            ui_config: UiSource {
                enabled: flags.ui,
                content_path: flags.ui_content_path,
                ..UiSource::default()
            },
            ..self.ignored_keys()
        };
        for pair in &flags.node_meta {
            // COMPAT: a key without a colon has an empty value.
            let (key, value) = pair.split_once(':').unwrap_or((pair.as_str(), ""));
            source.node_meta.insert(key.to_owned(), value.to_owned());
        }
        source.ports = Ports {
            http: flags.http_port,
            https: flags.https_port,
            grpc: flags.grpc_port,
            grpc_tls: flags.grpc_tls_port,
            dns: flags.dns_port,
            server: flags.server_port,
            serf_lan: flags.serf_lan_port,
            serf_wan: flags.serf_wan_port,
            ..Ports::default()
        };
        source
    }

    /// Converts the ignored flags to their configuration keys, so that each one logs a warning.
    fn ignored_keys(&self) -> Source {
        let gateways = &self.primary_gateway;
        Source {
            disable_host_node_id: self.disable_host_node_id,
            protocol: self.protocol.clone().map(Value::from),
            raft_protocol: self.raft_protocol.clone().map(Value::from),
            segment: self.segment.clone().map(Value::from),
            read_replica: self.read_replica.map(Value::from),
            non_voting_server: self.non_voting_server.map(Value::from),
            ui_dir: self.ui_dir.clone(),
            primary_gateways: (!gateways.is_empty()).then(|| Value::from(gateways.clone())),
            ..Source::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_cli::go_flags::parse;

    fn source(words: &[&str]) -> anyhow::Result<Source> {
        parse::<Flags>(words)?.merge_with_files(Source::default())
    }

    #[test]
    fn join_flags_set_config_keys() {
        let flags: Flags = parse(&[
            "-join",
            "node1",
            "-retry-join=10.0.0.2",
            "--retry-join",
            "10.0.0.3:8301",
            "-retry-interval",
            "5s",
            "-retry-max=3",
            "-join-wan=far",
            "-rejoin",
            "-serf-wan-port=-1",
            "-raft-protocol",
            "3",
            "-segment",
            "",
            "-encrypt",
            "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=",
        ])
        .unwrap();
        let read = Source { retry_join: vec!["a".into()], ..Source::default() };
        let config =
            lictor_config::build(flags.merge_with_files(read).unwrap(), true, Vec::new()).unwrap();
        assert_eq!(config.join.lan.targets, ["10.0.0.2", "10.0.0.3:8301", "a", "node1"]);
        assert_eq!((config.join.lan.interval.as_secs(), config.join.lan.max), (5, 3));
        assert_eq!(config.join.wan.targets, ["far"]);
        assert!(config.join.rejoin_after_leave);
        assert_eq!(config.serf_wan_port, 0);
        assert_eq!(config.gossip.encrypt.unwrap().expose().len(), 32);
    }

    #[test]
    fn config_paths_keep_command_line_order() {
        let words = ["-config-dir", "/a", "-config-file=/b", "-dev", "-config-dir=/c"];
        let flags: Flags = parse(&words).unwrap();
        assert_eq!(flags.paths.0, ["/a", "/b", "/c"].map(PathBuf::from));
    }

    #[test]
    fn hcl_flag_overrides_other_flags() {
        let source = source(&[
            "-hcl",
            "datacenter = \"b\"",
            "-datacenter=a",
            "-recursor=192.0.2.1",
            r#"-hcl={"recursors": ["192.0.2.2"], "ports": {"dns": 53}}"#,
        ])
        .unwrap();
        assert_eq!(source.datacenter.as_deref(), Some("b"));
        assert_eq!(source.recursors, ["192.0.2.1", "192.0.2.2"]);
        assert_eq!(source.ports.dns, Some(53));
        let error = self::source(&["-hcl", "server = maybe"]).unwrap_err().to_string();
        assert_eq!(error, "failed to parse -hcl: expected a value, found 'm' at line 1 column 10");
    }

    #[test]
    fn network_check_and_reload_flags_set_config_keys() {
        let source = source(&[
            "-allow-write-http-from=127.0.0.0/8",
            "-serf-lan-allowed-cidrs",
            "127.0.0.1",
            "-check_output_max_size=100",
            "-auto-reload-config",
        ])
        .unwrap();
        let config = lictor_config::build(source, true, Vec::new()).unwrap();
        assert_eq!(config.http.allow_write_from.len(), 1);
        assert_eq!(format!("{:?}", config.gossip.allowed_lan), "[127.0.0.1/32]");
        assert_eq!((config.check_output.max_bytes, config.auto_reload), (100, true));
    }

    #[test]
    fn log_flags_set_config_keys() {
        let source = source(&[
            "-log-file=/l/",
            "-log-rotate-duration=1h",
            "-log-rotate-bytes",
            "10",
            "-log-rotate-max-files",
            "-1",
            "-syslog",
            "-pid-file=/p",
        ])
        .unwrap();
        let config = lictor_config::build(source, true, Vec::new()).unwrap();
        assert_eq!(config.log.file, Some("/l/consul.log".into()));
        let rotation = config.log.rotation;
        assert_eq!((rotation.every.as_secs(), rotation.bytes), (3600, 10));
        assert_eq!((rotation.max_files, config.log.syslog), (Some(0), true));
        assert_eq!(config.pid_file, Some("/p".into()));
    }

    #[test]
    fn ignored_flags_give_one_warning_each() {
        let source = source(&["-primary-gateway=gw:443", "-raft-protocol=3"]).unwrap();
        let warnings = lictor_config::build(source, true, Vec::new()).unwrap().warnings;
        assert_eq!(warnings.len(), 2, "{warnings:?}");
    }

    #[test]
    fn invalid_duration_error_names_the_flag() {
        let error = source(&["-retry-interval", "soon"]).unwrap_err().to_string();
        assert!(error.contains("soon") && error.contains("retry-interval"), "{error}");
    }
}
