//! `lictor connect proxy`: runs the sidecar of a local service, or a gateway.

pub(super) mod agent_access;
pub(super) mod gateway;
pub(super) mod limits;
mod lookup;
mod process;
pub(super) mod registered_token;
mod registration;
mod restart;

use std::{
    net::{AddrParseError, SocketAddr},
    process::ExitCode,
};

use anyhow::{Context, bail, ensure};
use lictor_api::{
    client::Client,
    mesh::v1::SavedState,
    upstream::{self, Upstream},
};
use lictor_cli::{Subcommand, api_flags::ApiFlags, log_level, output};
use lictor_config::runtime::Log;
use lictor_sidecar::{
    Metrics,
    config::{Config, Limits, Servers, Source, Subject, Upstreams},
};
use lictor_telemetry::log;

pub(super) use self::lookup::find_sidecar_id;
use self::{
    agent_access::{credential, grpc_address},
    gateway::{GatewayFlags, GatewayKind, Selection, first_set_flag},
    limits::LimitFlags,
    registered_token::RegisteredToken,
    registration::{REQUEST_TIMEOUT, Registration},
    restart::{RestartFlags, saved_lookups},
};

/// Flags of `connect proxy`.
#[derive(Debug, clap::Args)]
pub struct ProxyCommand {
    /// ID of the service whose registered sidecar to run
    #[arg(long, env = "CONNECT_SIDECAR_FOR")]
    sidecar_for: Option<String>,
    /// ID of the registered proxy to run
    #[arg(long, env = "CONNECT_PROXY_ID")]
    proxy_id: Option<String>,
    /// Name of the service to represent, which does not have to be registered; with -gateway, the
    /// gateway's name, KIND-gateway by default
    #[arg(long)]
    service: Option<String>,
    /// Upstream service and its local port, as name:port, name:port:datacenter or
    /// name.svc.PEER.peer:port; repeatable
    #[arg(long)]
    upstream: Vec<String>,
    /// With -service: address of the public listener; :8443 listens on all interfaces
    #[arg(long, value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// With -service: address of the application
    #[arg(long, value_parser = application_address)]
    service_addr: Option<SocketAddr>,
    /// Loopback address of the admin listener, which serves GET /ready and GET /failures
    #[arg(long, value_parser = application_address)]
    admin_bind: Option<SocketAddr>,
    /// Address that serves Prometheus metrics at GET /metrics; the proxy's
    /// envoy_prometheus_bind_addr by default
    #[arg(long, value_parser = listen_address)]
    metrics_bind: Option<SocketAddr>,
    /// With -gateway, or -service and -listen: keep the proxy registered while it runs
    #[arg(long)]
    register: bool,
    /// With -register: suffix of the proxy ID, to distinguish several proxies of a service
    #[arg(long, default_value = "", hide_default_value = true)]
    register_id: String,
    #[command(flatten)]
    gateway_flags: GatewayFlags,
    #[command(flatten)]
    limits: LimitFlags,
    #[command(flatten)]
    restart: RestartFlags,
    /// The agent's gRPC address: host:port, https://host:port or unix://PATH; the HTTP address by
    /// default
    #[arg(long, env = "CONSUL_GRPC_ADDR")]
    grpc_addr: Option<String>,
    /// PEM file with the CA of the agent's gRPC certificate; -ca-file by default
    #[arg(long, env = "CONSUL_GRPC_CACERT")]
    grpc_ca_file: Option<String>,
    /// Ignored; for Consul compatibility
    #[arg(long, hide = true)]
    pprof_addr: Option<String>,
    /// Log level: trace, debug, info, warn or error
    #[arg(long, default_value = "info")]
    log_level: String,
    /// Write logs as JSON lines
    #[arg(long)]
    log_json: bool,
    #[command(flatten)]
    api: ApiFlags,
}

/// The flags with which `connect envoy` runs a gateway.
pub(super) struct GatewayArguments {
    pub(super) gateway_flags: GatewayFlags,
    pub(super) limits: LimitFlags,
    pub(super) service: Option<String>,
    pub(super) proxy_id: Option<String>,
    pub(super) register: bool,
    pub(super) admin_bind: SocketAddr,
    pub(super) grpc_addr: Option<String>,
    pub(super) grpc_ca_file: Option<String>,
    pub(super) api: ApiFlags,
}

/// The proxy that the flags select.
struct Role {
    subject: Subject,
    registration: Option<Registration>,
    health_listener: Option<SocketAddr>,
}

impl Subcommand for ProxyCommand {
    const PATH: &'static str = "connect proxy";
    const ABOUT: &'static str = "Run the mesh proxy of a service, or a gateway";
    const DETAILS: &'static str = "\
An ingress or API gateway takes its listeners from the config entry with its name, and the port of
-address serves only its health check. A terminating or mesh gateway accepts traffic at -address.
Each gateway on a machine needs its own port there. Several instances of one gateway on an agent
also need their own -proxy-id, which defaults to the gateway's name.

Examples:
  lictor connect proxy -sidecar-for web
      Run the sidecar that is registered for the service web.
  lictor connect proxy -service web2 -upstream db:9191
      Run a client-only proxy that forwards 127.0.0.1:9191 to the service db.
  lictor connect proxy -gateway ingress -register -service edge
      Register and run the ingress gateway edge.
  lictor connect proxy -gateway terminating -register -service egress
      Register and run a gateway to the services in the terminating-gateway entry egress.
  lictor connect proxy -gateway mesh -register -wan-address dc1.example.com:443
      Register and run a mesh gateway that other datacenters reach at dc1.example.com:443.
  kill -USR2 PID
      Upgrade a running proxy to the installed binary. Its ports stay open, and existing
      connections continue in the old process for up to -upgrade-drain.";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let level = match log_level::parse(&self.log_level) {
            Ok(level) => level,
            Err(error) => {
                output::print_error_line(format!("==> {error}"));
                return Ok(ExitCode::FAILURE);
            }
        };
        // COMPAT: scripts wait for this line.
        output::print_line("==> Consul Connect proxy starting...");
        if self.pprof_addr.is_some() {
            output::print_line("==> -pprof-addr has no effect: this proxy has no profiler");
        }
        let client = self.api.client()?;
        let token = RegisteredToken::new(self.api.config()?.token);
        let prepared = self.prepare(&client).await;
        let (config, registration) = prepared.context("==> Error preparing configuration")?;
        output::print_line("\n==> Log data will now stream in as it occurs:\n");
        let _log = log::start(&Log { level, json: self.log_json, ..Log::default() })?;
        lictor_server::ca::install_crypto_provider();
        lictor_sidecar::limit_memory(self.limits.memory_bytes());
        process::run(config, registration, token, &client.with_timeout(REQUEST_TIMEOUT)).await
    }
}

impl ProxyCommand {
    pub(super) fn for_gateway(arguments: GatewayArguments) -> Self {
        Self {
            sidecar_for: None,
            proxy_id: arguments.proxy_id,
            service: arguments.service,
            upstream: Vec::new(),
            listen: None,
            service_addr: None,
            admin_bind: Some(arguments.admin_bind),
            metrics_bind: None,
            register: arguments.register,
            register_id: String::new(),
            gateway_flags: arguments.gateway_flags,
            limits: arguments.limits,
            restart: RestartFlags::default(),
            grpc_addr: arguments.grpc_addr,
            grpc_ca_file: arguments.grpc_ca_file,
            pprof_addr: None,
            log_level: "info".to_owned(),
            log_json: false,
            api: arguments.api,
        }
    }

    /// Builds the sidecar configuration and the optional registration, and prints a summary.
    async fn prepare(&self, client: &Client) -> anyhow::Result<(Config, Option<Registration>)> {
        self.check_gateway_flags()?;
        let api = self.api.config()?;
        let upstreams = parse_upstreams(&self.upstream)?;
        let [grpc_addr, grpc_ca] = [&self.grpc_addr, &self.grpc_ca_file].map(non_empty_flag);
        let (address, tls) = grpc_address(grpc_addr, grpc_ca, &api, client.base())?;
        let state_file = self.restart.state_file(&self.describe_selection())?;
        let saved = Box::pin(saved_lookups(state_file.as_ref(), client)).await;
        let registers_later = saved.is_some() && self.register;
        // This may register a gateway, so it follows the validation of the other flags.
        let Role { subject, registration, health_listener } = match self.gateway_flags.kind() {
            Some(kind) => Box::pin(self.gateway_role(kind, client, saved)).await?,
            None => self.sidecar_role(client, saved).await?,
        };
        self.print(&subject, &upstreams, health_listener);
        let credential = credential(api.token);
        let metrics = Metrics::install().context("starting the metrics")?;
        let config = Config {
            source: Source::Servers(Servers {
                addresses: vec![address],
                tls,
                credential,
                subject,
                state_file,
                registers_later,
                key_directories: self.gateway_flags.key_directory.clone().into(),
            }),
            upstreams: Upstreams::Fixed(upstreams),
            public_listener: self.listen,
            gateway_health_listener: health_listener,
            hides_caller_address: false,
            local_app: self.service_addr,
            admin: self.admin_bind,
            metrics: self.metrics_bind.map(|address| (address, metrics)),
            limits: Limits {
                source_cidrs: self.gateway_flags.source_cidrs.as_slice().into(),
                ..self.restart.apply(self.limits.limits())
            },
        };
        Ok((config, registration))
    }

    /// Names the proxy by its flags, without a lookup.
    fn describe_selection(&self) -> String {
        let flags = [
            ("sidecar for", &self.sidecar_for),
            ("proxy", &self.proxy_id),
            ("service", &self.service),
        ];
        let given =
            flags.into_iter().filter_map(|(name, value)| Some([name, non_empty_flag(value)?]));
        let kind = self.gateway_flags.kind().map(GatewayKind::name);
        Vec::from_iter(kind.into_iter().chain(given.flatten())).join(" ")
    }

    /// Rejects the flags of gateways without `-gateway`, and the flags of sidecars with it.
    fn check_gateway_flags(&self) -> anyhow::Result<()> {
        let flags = &self.gateway_flags;
        flags.check()?;
        if flags.kind().is_none() {
            let has_delay = self.restart.shutdown_delay.is_some();
            let own = [("-address", flags.has_address()), ("-shutdown-delay", has_delay)];
            return match first_set_flag(&own).or(flags.registration_flag()) {
                Some(flag) => bail!("{flag} requires -gateway"),
                None => Ok(()),
            };
        }
        let Some(flag) = first_set_flag(&[
            ("-sidecar-for", non_empty_flag(&self.sidecar_for).is_some()),
            ("-upstream", !self.upstream.is_empty()),
            ("-listen", self.listen.is_some()),
            ("-service-addr", self.service_addr.is_some()),
            ("-register-id", !self.register_id.is_empty()),
        ]) else {
            return Ok(());
        };
        bail!(
            "{flag} cannot be used with -gateway. -service and -proxy-id select the gateway, and \
             config entries define its backends."
        )
    }

    async fn gateway_role(
        &self,
        kind: GatewayKind,
        client: &Client,
        saved: Option<SavedState>,
    ) -> anyhow::Result<Role> {
        if self.gateway_flags.has_address() && !self.register && !kind.has_health_listener() {
            output::print_error_line(
                "Warning: -address has no effect without -register: the gateway listens at its \
                 registered address",
            );
        }
        let selection = Selection {
            service: non_empty_flag(&self.service),
            proxy_id: non_empty_flag(&self.proxy_id),
            register: self.register,
        };
        let gateway = match saved {
            Some(_) if self.register => self.gateway_flags.register(kind, selection, None).await?,
            Some(saved) if !saved.proxy_id.is_empty() => {
                let health_listener = self
                    .gateway_flags
                    .health_listener(kind)?
                    .or(saved.health_listener.parse().ok());
                return Ok(Role {
                    subject: Subject::ProxyId(saved.proxy_id),
                    registration: None,
                    health_listener,
                });
            }
            _ => self.gateway_flags.resolve(kind, selection, client).await?,
        };
        Ok(Role {
            subject: Subject::ProxyId(gateway.id),
            registration: gateway.registration,
            health_listener: gateway.health_listener,
        })
    }

    async fn sidecar_role(
        &self,
        client: &Client,
        saved: Option<SavedState>,
    ) -> anyhow::Result<Role> {
        let subject = self.subject(client, saved).await?;
        let registration = match (self.register, &self.service, self.listen) {
            (false, ..) => None,
            (true, Some(service), Some(listen)) => {
                Some(Registration::new(service, &self.register_id, listen))
            }
            _ => bail!("-register may only be specified with -service and -listen, or -gateway"),
        };
        Ok(Role { subject, registration, health_listener: None })
    }

    /// Returns the proxy to run. `-sidecar-for` is resolved immediately, so that a wrong name fails
    /// instead of waiting silently.
    async fn subject(&self, client: &Client, saved: Option<SavedState>) -> anyhow::Result<Subject> {
        match (
            non_empty_flag(&self.sidecar_for),
            non_empty_flag(&self.proxy_id),
            non_empty_flag(&self.service),
        ) {
            (Some(id), None, None) => Ok(match saved {
                None => Subject::ProxyId(find_sidecar_id(client, id).await?),
                Some(saved) if saved.proxy_id.is_empty() => Subject::SidecarFor(id.to_owned()),
                Some(saved) => Subject::ProxyId(saved.proxy_id),
            }),
            (None, Some(id), None) => Ok(Subject::ProxyId(id.to_owned())),
            (None, None, Some(name)) => Ok(Subject::Service(name.to_owned())),
            (None, None, None) => bail!("one of -sidecar-for, -proxy-id or -service is required"),
            _ => bail!("-sidecar-for, -proxy-id and -service are mutually exclusive"),
        }
    }

    /// Prints a summary of the configuration.
    fn print(
        &self,
        subject: &Subject,
        upstreams: &[Upstream],
        health_listener: Option<SocketAddr>,
    ) {
        let field = |name: &str, value: &str| output::print_line(format!("{name:>23}: {value}"));
        match subject {
            Subject::Service(name) | Subject::OptionalService(name) => {
                field("Configuration mode", "Flags");
                field("Service", name);
            }
            Subject::ProxyId(proxy) | Subject::SidecarFor(proxy) => {
                field("Configuration mode", "Agent API");
                if let Some(id) = non_empty_flag(&self.sidecar_for) {
                    field("Sidecar for ID", id);
                }
                field("Proxy ID", proxy);
            }
        }
        if let Some(address) = health_listener {
            field("Health check listener", &address.to_string());
        }
        for upstream in upstreams {
            let place = upstream.datacenter.as_ref().map(|name| format!(" in {name}"));
            let (service, place) = (&upstream.service, place.unwrap_or_default());
            field("Upstream", &format!("{service}{place} => {}", upstream.bind()));
        }
    }
}

/// Returns a flag's value. COMPAT: an empty value, as from an empty environment variable, counts as
/// unset.
pub(super) fn non_empty_flag(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|value| !value.is_empty())
}

/// Parses a listen address. COMPAT: `:8443` means all interfaces.
pub(super) fn listen_address(text: &str) -> Result<SocketAddr, AddrParseError> {
    parse_with_default_host(
        text,
        if lictor_config::machine::wildcard().is_ipv6() { "[::]" } else { "0.0.0.0" },
    )
}

/// Parses the application's address. COMPAT: `:8080` means `127.0.0.1:8080`.
fn application_address(text: &str) -> Result<SocketAddr, AddrParseError> {
    parse_with_default_host(text, "127.0.0.1")
}

/// Parses an address, using `host` if the address has only a port.
fn parse_with_default_host(text: &str, host: &str) -> Result<SocketAddr, AddrParseError> {
    match text.rsplit_once(':') {
        Some(("", port)) => format!("{host}:{port}").parse(),
        Some(("localhost", port)) => format!("127.0.0.1:{port}").parse(),
        _ => text.parse(),
    }
}

pub(super) fn parse_upstreams(flags: &[String]) -> anyhow::Result<Vec<Upstream>> {
    let mut list = Vec::new();
    for text in flags {
        for upstream in upstream::parse(&normalize_upstream(text))? {
            ensure!(
                upstream.destination_port.is_none()
                    || upstream::split_peer_label(&upstream.service).is_none(),
                "-upstream {text:?} names a peer, so it cannot have a datacenter or a destination port"
            );
            upstream::push(&mut list, upstream)?;
        }
    }
    Ok(list)
}

/// Converts an `-upstream` value to the syntax of `upstream::parse`. COMPAT: Consul's flag is
/// `NAME[.service|.query]:[ADDRESS:]PORT`.
fn normalize_upstream(text: &str) -> String {
    let Some((name, rest)) = text.split_once(':') else { return text.to_owned() };
    let typed = name.rsplit_once('.').filter(|(_, kind)| matches!(*kind, "service" | "query"));
    let (name, kind) = typed.unwrap_or((name, ""));
    let prefix = if kind == "query" { upstream::PREPARED_QUERY } else { "" };
    if let Some((address, port)) = rest.rsplit_once(':')
        && (address.starts_with('[') || !address.contains(':'))
        && let Some(address) = lictor_api::ip::parse(&address.replace("localhost", "127.0.0.1"))
        && port.parse::<u16>().is_ok()
    {
        return format!("{prefix}{name}:{port}:local_bind_address={address}");
    }
    format!("{prefix}{name}:{rest}")
}

#[cfg(test)]
mod tests {
    use lictor_cli::go_flags::parse;

    use super::*;

    #[test]
    fn sidecar_and_gateway_flags_do_not_mix() {
        let check = |flags: &str| {
            let command: ProxyCommand = parse(&Vec::from_iter(flags.split(' '))).unwrap();
            command.check_gateway_flags().map_err(|error| error.to_string())
        };
        check("-gateway api -register -service edge -proxy-id edge-1 -address :1").unwrap();
        check("-mesh-gateway -register -wan-address a:1").unwrap();
        for (flags, expected) in [
            ("-mesh-gateway -gateway api", "alias of -gateway mesh"),
            ("-mesh-gateway -upstream db:1", "-upstream cannot"),
            ("-gateway mesh -expose-servers", "with retry_join_wan"),
            ("-service web -wan-address a:1", "-wan-address requires -gateway"),
            ("-gateway api -sidecar-for web", "-sidecar-for cannot be used with -gateway"),
            ("-gateway api -upstream db:1", "-upstream cannot"),
            ("-gateway ingress -listen :1", "-listen cannot"),
            ("-gateway ingress -service-addr :1", "-service-addr cannot"),
            ("-gateway ingress -register-id 2", "-register-id cannot"),
            ("-service web -address :1", "-address requires -gateway"),
            ("-service web -bind-address a=:1", "-bind-address requires -gateway"),
        ] {
            let message = check(flags).unwrap_err();
            assert!(message.contains(expected), "{flags}: {message}");
        }
    }

    #[test]
    fn parses_addresses_and_upstreams_like_consul() {
        let text = |address: Result<SocketAddr, AddrParseError>| address.unwrap().to_string();
        assert_eq!(text(listen_address(":8443")), "0.0.0.0:8443");
        assert_eq!(text(application_address(":8080")), "127.0.0.1:8080");
        assert_eq!(text(application_address("localhost:8080")), "127.0.0.1:8080");
        assert_eq!(text(listen_address("[::1]:8443")), "[::1]:8443");
        for (given, expected) in [
            ("web:9191", "web:9191"),
            ("web.service:9191", "web:9191"),
            ("web:127.0.0.2:9191", "web:9191:local_bind_address=127.0.0.2"),
            ("web:[::1]:9191", "web:9191:local_bind_address=::1"),
            ("web.query:localhost:9191", "prepared_query:web:9191"),
            ("web:9191:dc2", "web:9191:datacenter=dc2"),
            ("prepared_query:web.v2:9191", "prepared_query:web.v2:9191"),
        ] {
            let upstream: Upstream = normalize_upstream(given).parse().unwrap();
            assert_eq!(upstream.to_string(), expected);
        }
        let list = upstream::parse(&normalize_upstream("web:127.0.0.2:9191,db:9192"));
        assert!(list.is_err(), "a bind address must not apply to another upstream: {list:?}");
    }
}
