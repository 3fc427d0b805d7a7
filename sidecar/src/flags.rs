//! Parses the flags and environment variables of `lictor-sidecar` into a `Config`.
//!
//! In a pod, the webhook sets the environment, and files and ports have fixed locations (see
//! docs/development/internals/kubernetes.md). A flag overrides its variable. The variables that the
//! webhook sets are constants in [`lictor_api::contract`]. The others are defined here.

pub(crate) mod cni;
mod envoy;
mod log;
mod pod;
mod redirect;
#[cfg(test)]
mod released;
mod servers;
mod standalone;

use std::{
    error::Error as _,
    ffi::OsStr,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    process,
    time::Duration,
};

use anyhow::Context as _;
use clap::{ArgAction, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use http::Uri;
use lictor_api::{
    GoDuration,
    contract::{
        ANNOTATIONS_FILE, ENV_DRAIN, ENV_DRAIN_LISTENERS, ENV_METRICS, ENV_METRICS_MERGE,
        ENV_METRICS_PATH, ENV_POD_UID, ENV_POST_QUANTUM, ENV_SHUTDOWN_DELAY, ENV_THREADS,
        POD_ADMIN_PORT, POD_FILES, POD_METRICS_PORT, POD_PROXY_PORT, POD_STATE,
    },
    error::refusal,
    network::Network,
    upstream::{self, Upstream},
};
use lictor_runtime::memory::memory_bytes;
use lictor_sidecar::{
    Config, Metrics, annotations,
    config::{
        AnnotationsFile, Limits, Servers, Source, Subject, Upstreams, parse_key_directory,
        state_file::StateFile,
    },
    pod::Settings,
};

use self::{
    cni::InstallCniFlags, envoy::EnvoyFlags, log::LogFlags, pod::PodFlags, redirect::RedirectFlags,
    servers::ControlFlags, standalone::StaticFlags,
};

/// The wildcard address for both IPv4 and IPv6.
const ANY_ADDRESS: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
/// Default address of the listener for inbound mesh connections in a Kubernetes pod.
const POD_PUBLIC_ADDRESS: SocketAddr = SocketAddr::new(ANY_ADDRESS, POD_PROXY_PORT);
/// Default metrics listener in a pod.
const POD_METRICS_ADDRESS: SocketAddr = SocketAddr::new(ANY_ADDRESS, POD_METRICS_PORT);
/// Default admin listener in a pod.
const POD_ADMIN_ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), POD_ADMIN_PORT);
/// Default time that open connections get to finish at shutdown in a Kubernetes pod.
const POD_DRAIN_PERIOD: Duration = Duration::from_secs(30);

/// Memory that is set aside for the program itself, handshakes and buffered data when the
/// connection limit is derived from the memory limit.
const RESERVED_MEMORY_BYTES: u64 = 16 << 20;
/// The connection limit that is derived from the memory limit is never lower than this.
const MIN_CONNECTIONS: usize = 100;
/// Default limit on concurrent TLS handshakes per source address under Nomad. It is higher than the
/// usual default, because all clients on a Nomad host share the address of the host's bridge.
const MAX_HANDSHAKES_PER_NOMAD_HOST: usize = 128;

const HELP_EXAMPLES: &str = "\
Examples:
  A sidecar for a service registered with the local agent:
    lictor-sidecar --sidecar-for web
  A mesh client that is not registered:
    lictor-sidecar --service shell --upstream web:9191
  A registered ingress or API gateway:
    lictor-sidecar --proxy-id ingress-gateway
  In place of Envoy, as Nomad starts it:
    lictor-sidecar -c envoy_bootstrap.json -l info --concurrency 1 --disable-hot-restart
  Check readiness, as Kubernetes probes do:
    lictor-sidecar probe
  Hot restart with the currently installed binary (not in a pod). The ports stay open, and the old
  process keeps serving its open connections for up to --upgrade-drain:
    kill -USR2 PID";

/// The mesh proxy of one workload: a local port for each upstream, and mutual TLS between sidecars.
///
/// The application connects to an upstream's port on 127.0.0.1. The sidecar picks a healthy
/// instance and connects to that instance's sidecar with mutual TLS. The destination sidecar checks
/// intentions and forwards the connection to its application.
#[derive(Debug, Parser)]
#[command(name = "lictor-sidecar", version, after_help = HELP_EXAMPLES)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Flags {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    control: ControlFlags,
    #[command(flatten)]
    proxy: ProxyFlags,
    #[command(flatten)]
    pod: PodFlags,
    #[command(flatten)]
    envoy: EnvoyFlags,
    #[command(flatten)]
    pub(crate) log: LogFlags,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Check whether a running sidecar is ready; prints one line and exits with 0 or 1
    Probe {
        /// Address of the sidecar's admin listener
        #[arg(long, env = "LICTOR_ADMIN", default_value_t = POD_ADMIN_ADDRESS, value_name = "ADDR:PORT")]
        admin: SocketAddr,
        /// Seconds to wait until the sidecar is ready
        #[arg(long, env = lictor_api::contract::ENV_PROBE_WAIT, default_value_t = 0, value_name = "SECONDS",
            value_parser = integer_in_range::<u16>(0..=3600))]
        wait: u16,
    },
    /// Install rules that redirect this machine's or pod's connections to a sidecar; requires root
    Redirect(RedirectFlags),
    /// Check that the CNI plugin has installed this pod's redirection rules; exits with 0 or 1
    CheckRedirect,
    /// Install the CNI plugin on a Kubernetes node, and keep it installed until SIGTERM
    InstallCni(InstallCniFlags),
    /// Run without servers, with certificates and endpoints from files and flags
    Static(StaticFlags),
}

/// Listener addresses and limits.
#[derive(Debug, Args)]
#[command(next_help_heading = "Proxy")]
struct ProxyFlags {
    /// Local port for a service, SERVICE:PORT[:DC|:OPTIONS], or for a prepared query,
    /// prepared_query:NAME:PORT; repeatable
    #[arg(long = "upstream", value_name = "SERVICE:PORT")]
    upstreams: Vec<Upstream>,
    /// File with the pod's annotations, reloaded when it changes [in a pod:
    /// /var/run/lictor/annotations]
    #[arg(
        long,
        env = "LICTOR_ANNOTATIONS_FILE",
        value_name = "FILE",
        conflicts_with = "upstreams"
    )]
    annotations_file: Option<PathBuf>,
    /// Address of the public listener [default: as registered; in a pod, port 20000 on all
    /// addresses]
    #[arg(long, env = "LICTOR_LISTEN", value_name = "ADDR:PORT")]
    listen: Option<SocketAddr>,
    /// Address of the application [default: as registered]
    #[arg(long, env = "LICTOR_APP", value_name = "ADDR:PORT")]
    app: Option<SocketAddr>,
    /// Address that serves GET /ready and GET /failures [in a pod: 127.0.0.1:19000; otherwise off]
    #[arg(long, env = "LICTOR_ADMIN", value_name = "ADDR:PORT")]
    admin: Option<SocketAddr>,
    /// Address that serves Prometheus metrics [in a pod: port 20200 on all addresses; otherwise
    /// off]
    #[arg(long, env = ENV_METRICS, value_name = "ADDR:PORT")]
    metrics: Option<SocketAddr>,
    /// URL path of the metrics
    #[arg(
        long,
        env = ENV_METRICS_PATH,
        value_name = "PATH",
        default_value = "/metrics",
        value_parser = pod::parse_url_path
    )]
    metrics_path: String,
    /// URL of application metrics to merge into the sidecar's, http://ADDR:PORT/PATH
    #[arg(long, env = ENV_METRICS_MERGE, value_name = "URL", value_parser = parse_http_url)]
    metrics_merge: Option<Uri>,
    /// Time that open connections get to finish after SIGTERM [default: 5s; in a pod 30s]
    #[arg(long, env = ENV_DRAIN, value_name = "DURATION")]
    drain: Option<GoDuration>,
    /// Time that open connections continue in the old process after a hot restart [default: 1h]
    #[arg(long, env = "LICTOR_UPGRADE_DRAIN", value_name = "DURATION")]
    upgrade_drain: Option<GoDuration>,
    /// Directory for the configuration and the private keys, for a start without servers; empty for
    /// none [default: $STATE_DIRECTORY; in a pod /var/run/lictor-state]
    #[arg(long, env = "LICTOR_STATE_DIR", value_name = "DIR")]
    state_dir: Option<String>,
    /// Directory that may hold a gateway's key files; repeatable [default:
    /// /etc/consul-gateway/NAME and /consul/userconfig; any unless ACLs deny by default]
    #[arg(long, env = "LICTOR_KEY_DIRECTORY", value_name = "DIR", value_parser = parse_key_directory)]
    key_directory: Vec<String>,
    /// Networks that may connect to a mesh gateway, separated by commas [default: all]
    #[arg(long, env = "LICTOR_SOURCE_CIDRS", value_name = "CIDR", value_delimiter = ',')]
    source_cidrs: Vec<Network>,
    /// Time that a gateway keeps accepting connections after SIGTERM, before the drain; has no
    /// effect on a sidecar [default: 0s]
    #[arg(long, env = ENV_SHUTDOWN_DELAY, value_name = "DURATION")]
    shutdown_delay: Option<GoDuration>,
    /// Whether to reject new inbound connections during the drain
    #[arg(
        long,
        env = ENV_DRAIN_LISTENERS,
        value_name = "BOOL",
        default_value_t = true,
        action = ArgAction::Set
    )]
    drain_listeners: bool,
    /// Memory limit in MiB, including socket buffers; connection and buffer limits are derived from
    /// it [default: the control group's limit, or the machine's memory]
    #[arg(long, global = true, env = "LICTOR_MEMORY_MIB", value_name = "N",
        value_parser = integer_in_range::<u32>(16..=1 << 24))]
    memory_mib: Option<u32>,
    /// Maximum number of inbound connections, and of connections to each upstream [default: 10000,
    /// or fewer if memory is limited]
    #[arg(long, env = "LICTOR_MAX_CONNECTIONS", value_name = "N", value_parser = parse_positive_count)]
    max_connections: Option<usize>,
    /// Maximum number of concurrent TLS handshakes on the public listener
    #[arg(
        long,
        env = "LICTOR_MAX_HANDSHAKES",
        value_name = "N",
        default_value = "256",
        value_parser = parse_positive_count
    )]
    max_handshakes: usize,
    /// Maximum number of concurrent TLS handshakes per source address [default: 32; with -c 128]
    #[arg(long, env = "LICTOR_MAX_HANDSHAKES_PER_SOURCE", value_name = "N", value_parser = parse_positive_count)]
    max_handshakes_per_source: Option<usize>,
    /// Whether to use the post-quantum key exchange X25519MLKEM768 with sidecars that support it;
    /// protects recorded traffic against future quantum computers
    #[arg(
        long,
        env = ENV_POST_QUANTUM,
        value_name = "BOOL",
        default_value_t = true,
        action = ArgAction::Set
    )]
    post_quantum: bool,
    /// Number of worker threads [default: the number of CPUs, at most 2]
    #[arg(long, global = true, env = ENV_THREADS, value_name = "N",
        value_parser = integer_in_range::<u8>(1..=64))]
    threads: Option<u8>,
}

impl Flags {
    /// Parses the command line and the environment, and exits if they are invalid. Empty variables
    /// count as unset, because generated files often contain them.
    pub(crate) fn read() -> Self {
        let is_empty = |name: &OsStr| std::env::var_os(name).is_some_and(|value| value.is_empty());
        let matches = ignore_environment_variables(Self::command(), is_empty).try_get_matches();
        let flags = matches.and_then(|matches| Self::from_arg_matches(&matches));
        flags.unwrap_or_else(|error| {
            if !error.use_stderr() {
                error.exit();
            }
            crate::print_error(format_error(&error).trim_end());
            process::exit(error.exit_code())
        })
    }

    /// Returns the number of the runtime's worker threads.
    pub(crate) fn threads(&self) -> usize {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        self.proxy.threads.or(self.envoy.threads()).map_or_else(|| cpus.min(2), usize::from)
    }

    /// Returns whether SIGUSR2 may replace this process.
    pub(crate) fn allows_handover(&self) -> bool {
        !self.envoy.disable_hot_restart
    }

    /// Returns the memory limit of the process in bytes, or 0 if it is unknown.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.proxy.memory_mib.map_or_else(memory_bytes, |mib| u64::from(mib) << 20)
    }

    /// Validates the flags. Returns the configuration of the main proxy, the configurations for the
    /// pod's other services, and the pod listeners.
    ///
    /// # Errors
    /// The error names the invalid flag or file.
    pub(crate) fn into_config(self) -> anyhow::Result<(Config, Vec<Config>, Settings)> {
        let is_in_pod = is_in_pod();
        let drain = if is_in_pod { POD_DRAIN_PERIOD } else { Limits::default().drain };
        let max_connections = self.proxy.max_connections;
        let bootstrap = self.envoy.bootstrap()?;
        let per_source = match bootstrap {
            Some(_) => MAX_HANDSHAKES_PER_NOMAD_HOST,
            None => Limits::default().max_handshakes_per_source,
        };
        let limits = Limits {
            drain: self.proxy.drain.map_or(drain, |given| given.0),
            upgrade_drain: self
                .proxy
                .upgrade_drain
                .map_or(Limits::default().upgrade_drain, |given| given.0),
            shutdown_delay: self.proxy.shutdown_delay.map_or(Duration::ZERO, |given| given.0),
            accepts_while_draining: !self.proxy.drain_listeners,
            max_connections: max_connections
                .unwrap_or_else(|| connection_limit_for_memory(self.memory_bytes())),
            max_handshakes: self.proxy.max_handshakes,
            max_handshakes_per_source: self.proxy.max_handshakes_per_source.unwrap_or(per_source),
            post_quantum: self.proxy.post_quantum,
            source_cidrs: self.proxy.source_cidrs.as_slice().into(),
            ..Limits::default()
        };
        if let Some(Command::Static(flags)) = self.command {
            return Ok((flags.into_config(limits)?, Vec::new(), Settings::default()));
        }
        let ignores_consul = self.pod.ignore_consul_annotations;
        let admin = bootstrap.as_ref().and_then(|bootstrap| bootstrap.admin);
        let health_listener = bootstrap.as_ref().and_then(|file| file.gateway_health_listener);
        let proxy = ProxyFlags { admin: self.proxy.admin.or(admin), ..self.proxy };
        let servers = match bootstrap {
            Some(bootstrap) => self.control.with_bootstrap(bootstrap)?,
            None => self.control.into_servers(is_in_pod, ignores_consul)?,
        };
        let mut config = config_with_servers(servers, proxy, limits, is_in_pod, ignores_consul)?;
        config.gateway_health_listener = health_listener;
        config.hides_caller_address = self.pod.hide_caller_address;
        let others = additional_service_configs(&mut config);
        Ok((config, others, self.pod.into_settings(is_in_pod)))
    }
}

/// Returns how many inbound connections, and as many outbound connections, fit in `memory_bytes`.
/// If `memory_bytes` is 0 (unknown), returns the default limit.
fn connection_limit_for_memory(memory_bytes: u64) -> usize {
    let usual = Limits::default().max_connections;
    if memory_bytes == 0 {
        return usual;
    }
    let enough = memory_bytes.saturating_sub(RESERVED_MEMORY_BYTES)
        / (2 * lictor_copy::CONNECTION_BYTES as u64);
    usize::try_from(enough).unwrap_or(usual).clamp(MIN_CONNECTIONS, usual)
}

/// Formats a command-line error. Rust's parse errors, such as "invalid digit", are replaced by a
/// description of a valid value.
fn format_error(error: &clap::Error) -> String {
    let text = error.to_string();
    match error.source() {
        Some(reason) => text.replace(&reason.to_string(), &refusal(reason)),
        None => text,
    }
}

/// Returns a parser for integers within `range`.
fn integer_in_range<N: TryFrom<u32>>(
    range: RangeInclusive<u32>,
) -> impl Fn(&str) -> Result<N, String> + Clone {
    move |text: &str| {
        let number = text.parse::<u32>().ok().filter(|number| range.contains(number));
        let (first, last) = (range.start(), range.end());
        let expected = || format!("expected a whole number from {first} to {last}");
        number.and_then(|number| N::try_from(number).ok()).ok_or_else(expected)
    }
}

/// Parses a positive integer.
fn parse_positive_count(text: &str) -> Result<usize, &'static str> {
    let count = text.parse::<usize>().ok().filter(|count| *count > 0);
    count.ok_or("expected a whole number above 0")
}

/// Parses an `http` URL.
fn parse_http_url(text: &str) -> Result<Uri, &'static str> {
    let uri = text.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"));
    uri.ok_or("expected http://ADDR:PORT/PATH")
}

/// Makes the flags ignore the environment variables that match `is_left_out`.
fn ignore_environment_variables(
    command: clap::Command,
    is_left_out: impl Fn(&OsStr) -> bool + Copy,
) -> clap::Command {
    let change = |arg: clap::Arg| {
        let is_changed = arg.get_env().is_some_and(is_left_out);
        if is_changed { arg.env(None::<&'static str>) } else { arg }
    };
    command.mut_args(change).mut_subcommands(|subcommand| subcommand.mut_args(change))
}

/// Returns whether this process runs in a pod. The webhook always sets `POD_UID`.
fn is_in_pod() -> bool {
    std::env::var_os(ENV_POD_UID).is_some()
}

fn config_with_servers(
    mut servers: Servers,
    proxy: ProxyFlags,
    limits: Limits,
    pod: bool,
    ignores_consul: bool,
) -> anyhow::Result<Config> {
    // COMPAT: an older operator mounts no volume for the state.
    let of_pod = Some(Path::new(POD_STATE)).filter(|it| pod && it.is_dir());
    let directory = proxy.state_dir.as_deref().map(Path::new).or(of_pod);
    servers.state_file =
        StateFile::select(directory, &servers.subject.to_string()).with_context(|| {
            format!(
                "--state-dir {:?} must be a writable directory",
                directory.unwrap_or(Path::new(""))
            )
        })?;
    if directory == of_pod && of_pod.is_some() {
        servers.state_file = servers.state_file.map(StateFile::in_memory);
    }
    servers.key_directories = proxy.key_directory.into();
    let in_pod = |address: SocketAddr| pod.then_some(address);
    let annotations = proxy.annotations_file.or_else(|| pod.then(|| pod_file(ANNOTATIONS_FILE)));
    let upstreams = match annotations {
        Some(path) if proxy.upstreams.is_empty() => {
            Upstreams::Annotations(AnnotationsFile { path, ignores_consul })
        }
        _ => {
            let mut list = Vec::new();
            for upstream in proxy.upstreams {
                upstream::push(&mut list, upstream)?;
            }
            Upstreams::Fixed(list)
        }
    };
    let metrics = match proxy.metrics.or(in_pod(POD_METRICS_ADDRESS)) {
        Some(address) => {
            let metrics = Metrics::install().context("failed to install the metrics recorder")?;
            Some((address, metrics.shown_at(proxy.metrics_path, proxy.metrics_merge)))
        }
        None => None,
    };
    Ok(Config {
        source: Source::Servers(servers),
        upstreams,
        public_listener: proxy.listen.or(in_pod(POD_PUBLIC_ADDRESS)),
        gateway_health_listener: None,
        hides_caller_address: false,
        local_app: proxy.app,
        admin: proxy.admin.or(in_pod(POD_ADMIN_ADDRESS)),
        metrics,
        limits,
    })
}

/// Returns the proxy configurations for all but the first service of a pod with several services.
///
/// The additional services inherit the settings in `config`, which belongs to the first service.
/// Only the first service has upstreams. The connection limit is divided evenly among all services.
fn additional_service_configs(config: &mut Config) -> Vec<Config> {
    let (Source::Servers(servers), Upstreams::Annotations(file)) =
        (&config.source, &config.upstreams)
    else {
        return Vec::new();
    };
    let services = annotations::services(file);
    let share = config.limits.max_connections.div_ceil(services.len().max(1));
    config.limits.max_connections = share;
    let other = |(service, port)| {
        let subject = Subject::SidecarFor(service);
        let state_file = servers.state_file.as_ref().map(|it| it.sibling(&subject.to_string()));
        Config {
            source: Source::Servers(Servers { subject, state_file, ..servers.clone() }),
            upstreams: Upstreams::Fixed(Vec::new()),
            public_listener: Some(SocketAddr::new(ANY_ADDRESS, port)),
            gateway_health_listener: None,
            hides_caller_address: config.hides_caller_address,
            local_app: None,
            admin: None,
            metrics: None,
            limits: config.limits.clone(),
        }
    };
    services.into_iter().zip(POD_PROXY_PORT..).skip(1).map(other).collect()
}

/// Returns the path of a file that the injection webhook mounts into the sidecar's container.
fn pod_file(name: &str) -> PathBuf {
    Path::new(POD_FILES).join(name)
}

#[cfg(test)]
mod tests {
    use lictor_api::error::chain;

    use super::*;

    fn parse(args: &[&str]) -> Result<Config, String> {
        let flags = Flags::try_parse_from(["lictor-sidecar"].iter().chain(args));
        let config = flags.map_err(|error| format_error(&error))?.into_config();
        Ok(config.map_err(|error| chain(error.as_ref()))?.0)
    }

    #[test]
    fn clap_definitions_are_valid() {
        Flags::command().debug_assert();
    }

    #[test]
    fn empty_variable_counts_as_unset() {
        let has_variable = |command: &clap::Command, name: &str| {
            command.get_arguments().any(|arg| arg.get_env().is_some_and(|it| it == name))
        };
        let command = ignore_environment_variables(Flags::command(), |name| name == "LICTOR_ADMIN");
        assert!(!has_variable(&command, "LICTOR_ADMIN") && has_variable(&command, "LICTOR_DRAIN"));
        assert!(!has_variable(command.find_subcommand("probe").unwrap(), "LICTOR_ADMIN"));
    }

    #[test]
    fn errors_name_the_invalid_value() {
        for (args, names) in [
            (&["--service", "a", "--upstream", "web:0"][..], "port \"0\" is not a number"),
            (&["--service", "a", "--upstream", "web:1", "--upstream", "b:1"], "already taken"),
            (&["--upstream", "web:1"], "--sidecar-for, --proxy-id or --service"),
            (&["--service", "a", "--server", "ftp://x"], "ftp://x"),
            (&["--service", "a", "--server", "https://x:8503"], "--server-name"),
            (&["--service", "a", "--server", "x:70000"], "--server \"x:70000\": expected http://"),
            (
                &["--drain", "5"],
                "invalid value '5' for '--drain <DURATION>': it is not a duration, as in 1m30s\n",
            ),
            (
                &["--listen", "20000"],
                "invalid value '20000' for '--listen <ADDR:PORT>': it is not an IP address with a \
                 port, as in 10.0.0.1:80\n",
            ),
            (&["--max-handshakes", "0"], "'--max-handshakes <N>': expected a whole number above 0"),
            (&["--threads", "65"], "'--threads <N>': expected a whole number from 1 to 64"),
            (&["--threads", "x"], "'--threads <N>': expected a whole number from 1 to 64"),
            (&["--service", "a", "--metrics-path", "stats"], "a path must start with /"),
            (&["--service", "a", "--metrics-merge", "app:80"], "expected http://ADDR:PORT/PATH"),
            (&["--service", "a", "--expose", "1=http://a:80/"], "\"1=http://a:80/\" is neither"),
        ] {
            let message = parse(args).unwrap_err();
            assert!(message.contains(names), "{args:?}: {message}");
        }
    }

    #[test]
    fn errors_contain_no_rust_jargon() {
        const RUST_JARGON: [&str; 5] =
            ["invalid digit", "address syntax", "target type", "..=", "(os"];
        let flags = Flags::command();
        let commands = flags.get_subcommands().map(|command| (vec![command.get_name()], command));
        let mut refused = 0;
        for (before, command) in commands.chain([(vec!["--service=a"], &flags)]) {
            for flag in command.get_arguments().filter_map(clap::Arg::get_long) {
                for value in ["", "x", "-1", "70000", "99999999999999999999"] {
                    let given = format!("--{flag}={value}");
                    let args = [&before[..], &[given.as_str()]].concat();
                    let Err(message) = parse(&args) else { continue };
                    let found = RUST_JARGON.iter().find(|word| message.contains(**word));
                    assert_eq!(found, None, "{args:?}: {message}");
                    refused += 1;
                }
            }
        }
        assert!(refused > 100, "{refused}");
    }

    #[test]
    fn post_quantum_is_on_by_default() {
        let has_them = |args: &[&str]| parse(args).unwrap().limits.post_quantum;
        assert!(has_them(&["--service", "a"]));
        assert!(!has_them(&["--service", "a", "--post-quantum", "false"]));
    }

    #[test]
    fn shutdown_delay_is_off_by_default() {
        let delay = |args: &[&str]| parse(args).unwrap().limits.shutdown_delay;
        assert_eq!(delay(&["--proxy-id", "a"]), Duration::ZERO);
        assert_eq!(delay(&["--proxy-id", "a", "--shutdown-delay", "5s"]), Duration::from_secs(5));
    }

    #[test]
    fn multi_service_pod_gets_one_proxy_per_service() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "lictor.dev/sidecar-services=\"web,web-admin\"\n").unwrap();
        let path = file.path().to_str().unwrap();
        let args = ["--service", "web", "--annotations-file", path, "--max-connections", "100"];
        let flags = Flags::try_parse_from(["lictor-sidecar"].iter().chain(&args)).unwrap();
        let (first, others, _) = flags.into_config().unwrap();
        let [admin] = &others[..] else { panic!("{others:?}") };
        let Source::Servers(servers) = &admin.source else { panic!("{admin:?}") };
        assert_eq!(servers.subject, Subject::SidecarFor("web-admin".to_owned()));
        assert_eq!(admin.public_listener, Some(SocketAddr::new(ANY_ADDRESS, 20001)));
        assert!(matches!(first.upstreams, Upstreams::Annotations(_)));
        assert!(matches!(&admin.upstreams, Upstreams::Fixed(list) if list.is_empty()));
        assert_eq!([&first, admin].map(|config| config.limits.max_connections), [50, 50]);
    }

    #[test]
    fn derives_connection_limit_from_memory() {
        let accepted = |mib: u64| connection_limit_for_memory(mib << 20);
        assert_eq!([0, 16, 64, 1024].map(accepted), [10_000, 100, 1024, 10_000]);
    }
}
