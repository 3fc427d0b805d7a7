//! `lictor run`: runs a program as a service of the mesh, with its sidecar in this process.

mod instance;
mod lifecycle;
mod program;

use std::{io, process::ExitCode, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use http::StatusCode;
use lictor_api::{
    GoDuration,
    client::{Client, ClientError},
    error::{NO_SERVER_FOR_TOKEN, chain},
    spiffe::is_service_name,
    types::agent::{CheckDefinition, ServiceDefinition},
    upstream::Upstream,
};
use lictor_cli::{Subcommand, api_flags::AgentFlags, log_level};
use lictor_config::runtime::Log;
use lictor_sidecar::{
    Metrics,
    config::{Config, Limits, Servers, Source, Subject, Upstreams},
};
use lictor_telemetry::log;
use tonic::Code;

use self::{instance::Instance, lifecycle::Timing, program::Program};
use super::connect_proxy::{
    agent_access::{credential, grpc_address},
    limits::LimitFlags,
    non_empty_flag, parse_upstreams,
    registered_token::RegisteredToken,
};

/// Longer than an agent waits for a leader.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_WAIT: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, clap::Args)]
pub struct RunCommand {
    /// Name of the service
    #[arg(long)]
    name: String,
    /// The program's port on 127.0.0.1; without it, the program only calls upstreams and is not
    /// registered
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Upstream service and its local port, as name:port, name:port:datacenter or
    /// name.svc.PEER.peer:port; repeatable
    #[arg(long)]
    upstream: Vec<String>,
    /// Port on which the sidecar accepts mesh connections; the agent assigns one from 21000 by default
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    sidecar_port: Option<u16>,
    /// Path of an HTTP health check, such as /health; a TCP check by default
    #[arg(long)]
    check_path: Option<String>,
    /// Interval of the health check; 2s by default
    #[arg(long)]
    check_interval: Option<GoDuration>,
    /// Tag of the instance; repeatable
    #[arg(long)]
    tag: Vec<String>,
    /// Metadata of the instance as key=value; repeatable
    #[arg(long)]
    meta: Vec<String>,
    /// Time to wait for the agent and the sidecar, before the program starts
    #[arg(long, default_value = "1m")]
    start_timeout: GoDuration,
    /// Time for callers to move away after SIGTERM or SIGINT, before the program gets the signal; 2s
    /// by default
    #[arg(long)]
    shutdown_delay: Option<GoDuration>,
    /// Time that open connections continue after the program has ended
    #[arg(long, default_value = "5s")]
    drain: GoDuration,
    #[command(flatten)]
    limits: LimitFlags,
    /// The agent's gRPC address: host:port, https://host:port or unix://PATH; the HTTP address by
    /// default
    #[arg(long, env = "CONSUL_GRPC_ADDR")]
    grpc_addr: Option<String>,
    /// PEM file with the CA of the agent's gRPC certificate; -ca-file by default
    #[arg(long, env = "CONSUL_GRPC_CACERT")]
    grpc_ca_file: Option<String>,
    /// Level of the sidecar's log on stderr: trace, debug, info, warn or error
    #[arg(long, default_value = "warn")]
    log_level: String,
    #[command(flatten)]
    api: AgentFlags,
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    program: Vec<String>,
}

impl Subcommand for RunCommand {
    const PATH: &'static str = "run";
    const ABOUT: &'static str = "Run a program as a service of the mesh";
    const DETAILS: &'static str = "\
Registers the service with a health check, starts its sidecar, and starts the program once the
upstream ports are open. It needs only a token with the service's identity. The program does not
inherit that token. Pass it in CONSUL_HTTP_TOKEN, because the program could read -token in the
process list. The program gets NAME_CONNECT_SERVICE_HOST and NAME_CONNECT_SERVICE_PORT for each
upstream.

After SIGTERM or SIGINT, the instance turns critical, and the program gets the signal after
-shutdown-delay. SIGHUP, SIGQUIT, SIGUSR1 and SIGUSR2 are passed on at once. When the program ends,
the sidecar drains and the service is deregistered. The exit code is the program's, or 128 plus the
number of the signal that ended it. It is 127 for a missing program, 126 for one that cannot be
executed, and 1 if the registration or the sidecar fails.

Examples:
  lictor run -name api -port 8080 -check-path /health -- ./api
  lictor run -name web -port 8081 -upstream api:9191 -- ./web
  lictor run -name migration -upstream db:5432 -- psql -h 127.0.0.1 -f schema.sql";

    async fn run(self) -> anyhow::Result<ExitCode> {
        self.check_flags()?;
        let level = log_level::parse(&self.log_level).map_err(anyhow::Error::msg)?;
        let upstreams = parse_upstreams(&self.upstream)?;
        let Some(program) = Program::prepare(&self.program, &upstreams)? else {
            return Ok(ExitCode::from(super::bound_child::NOT_FOUND));
        };
        let client = self.api.client()?.with_timeout(REQUEST_TIMEOUT);
        let definition = self.port.map(|port| self.definition(port)).transpose()?;
        let claim = |it| Instance::claim(client.clone(), it, self.sidecar_port, &upstreams);
        let instance = definition.map(claim).transpose()?;
        instance::check_ports(self.port, self.sidecar_port, &upstreams)?;
        let config = self.sidecar_config(&client, instance.as_ref(), upstreams)?;
        // Stdout belongs to the program.
        let _log =
            log::start_with_console(&Log { level, ..Log::default() }, Box::new(io::stderr()))?;
        lictor_server::ca::install_crypto_provider();
        lictor_sidecar::limit_memory(self.limits.memory_bytes());
        lictor_sidecar::raise_file_limit();
        let timing = Timing {
            start_timeout: self.start_timeout.0,
            shutdown_delay: self.shutdown_delay.unwrap_or(GoDuration::from_secs(2)).0,
        };
        let token = RegisteredToken::new(self.api.config()?.token);
        let result = Box::pin(lifecycle::run(config, instance, token, program, timing)).await;
        result.map_err(|error| with_token_hint(error, &self.name))
    }
}

/// Replaces the general hint for a denied request, which would suggest `-token`.
fn with_token_hint(error: anyhow::Error, service: &str) -> anyhow::Error {
    let is_denied = match (error.downcast_ref::<ClientError>(), error.downcast_ref()) {
        (Some(ClientError::Status { status, body }), _) => {
            *status == StatusCode::FORBIDDEN && !body.contains(NO_SERVER_FOR_TOKEN)
        }
        (_, Some(lictor_sidecar::Error::Refused { status, .. })) => {
            matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
        }
        _ => false,
    };
    if !is_denied {
        return error;
    }
    anyhow!(
        "{}\n\nSet CONSUL_HTTP_TOKEN to the SecretID from 'lictor acl token create \
         -service-identity {service}'.",
        chain(error.as_ref())
    )
}

impl RunCommand {
    fn check_flags(&self) -> anyhow::Result<()> {
        let name = &self.name;
        ensure!(
            is_service_name(name),
            "-name {name:?} is not a service name; use letters, digits and -"
        );
        for (flag, is_set) in [
            ("-sidecar-port", self.sidecar_port.is_some()),
            ("-check-path", self.check_path.is_some()),
            ("-check-interval", self.check_interval.is_some()),
            ("-tag", !self.tag.is_empty()),
            ("-meta", !self.meta.is_empty()),
            ("-shutdown-delay", self.shutdown_delay.is_some()),
        ] {
            ensure!(!is_set || self.port.is_some(), "{flag} requires -port");
        }
        ensure!(self.port.is_some() || !self.upstream.is_empty(), "Pass -port, -upstream or both");
        if let Some(path) = self.check_path.as_ref().filter(|it| !it.starts_with('/')) {
            bail!("-check-path {path:?} must start with /");
        }
        for (flag, given, min_seconds) in [
            ("-start-timeout", Some(self.start_timeout), 1),
            ("-check-interval", self.check_interval, 1),
            ("-shutdown-delay", self.shutdown_delay, 0),
            ("-drain", Some(self.drain), 0),
        ] {
            let range = Duration::from_secs(min_seconds)..=MAX_WAIT;
            if let Some(given) = given.filter(|it| !range.contains(&it.0)) {
                bail!("{flag} {given} is not between {min_seconds}s and 24h");
            }
        }
        Ok(())
    }

    fn definition(&self, port: u16) -> anyhow::Result<ServiceDefinition> {
        let mut check = CheckDefinition {
            name: format!("{} responds", self.name),
            interval: self.check_interval.unwrap_or(GoDuration::from_secs(2)),
            ..CheckDefinition::default()
        };
        match &self.check_path {
            Some(path) => check.http = format!("http://127.0.0.1:{port}{path}"),
            None => check.tcp = format!("127.0.0.1:{port}"),
        }
        let pair = |text: &String| {
            let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
            pair.with_context(|| format!("-meta {text:?} is not key=value"))
        };
        Ok(ServiceDefinition {
            id: format!("{}-{port}", self.name).into(),
            name: self.name.as_str().into(),
            port,
            tags: self.tag.clone(),
            meta: self.meta.iter().map(pair).collect::<Result<_, _>>()?,
            checks: vec![check],
            ..ServiceDefinition::default()
        })
    }

    fn sidecar_config(
        &self,
        client: &Client,
        instance: Option<&Instance>,
        upstreams: Vec<Upstream>,
    ) -> anyhow::Result<Config> {
        let api = self.api.config()?;
        let [grpc_addr, grpc_ca] = [&self.grpc_addr, &self.grpc_ca_file].map(non_empty_flag);
        let (address, tls) = grpc_address(grpc_addr, grpc_ca, &api, client.base())?;
        // A registration has the upstreams, so that `explain` and the UI show them.
        let (subject, upstreams) = match instance {
            Some(instance) => (Subject::ProxyId(instance.sidecar_id()), Vec::new()),
            None => (Subject::Service(self.name.clone()), upstreams),
        };
        Metrics::install().context("starting the metrics")?;
        Ok(Config {
            source: Source::Servers(Servers {
                addresses: vec![address],
                tls,
                credential: credential(api.token),
                subject,
                state_file: None,
                registers_later: instance.is_some(),
                key_directories: Vec::new().into(),
            }),
            upstreams: Upstreams::Fixed(upstreams),
            public_listener: None,
            gateway_health_listener: None,
            hides_caller_address: false,
            local_app: None,
            admin: None,
            metrics: None,
            limits: Limits { drain: self.drain.0, ..self.limits.limits() },
        })
    }
}
