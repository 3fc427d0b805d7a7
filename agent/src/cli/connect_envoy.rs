//! `lictor connect envoy`: runs Envoy as a sidecar, or prints the bootstrap file that tells a proxy
//! how to reach its agent. A gateway runs on lictor's proxy.
//!
//! Nomad runs this command with `-bootstrap` on the host before it starts a sidecar task. The
//! addresses in the file are valid inside the task, so the command prints them as given and never
//! connects to them.

mod flags;
mod launch;
mod listeners;
mod lookup;
mod message;
mod settings;
mod sidecar;
mod stats_tags;

use std::{
    fs,
    hash::{BuildHasher as _, RandomState},
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, bail, ensure};
use clap::ValueEnum as _;
use http::Uri;
use lictor_api::{
    Secret,
    client::{self, Client},
    envoy_settings::static_resource_keys,
};
use lictor_cli::{Subcommand, api_flags::AgentFlags, output};
use lictor_sidecar::config::bootstrap::{AgentAddress, AgentTls, Bootstrap};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use serde_json::Value;

use self::{
    flags::EnvoyFlags,
    launch::Envoy,
    sidecar::{Rendered, Sidecar},
};
use super::connect_proxy::{
    GatewayArguments, ProxyCommand, find_sidecar_id,
    gateway::{GatewayFlags, GatewayKind, Selection, first_set_flag},
    limits::LimitFlags,
    listen_address, non_empty_flag,
};

/// Flags of `connect envoy`.
#[derive(Debug, clap::Args)]
pub struct EnvoyCommand {
    /// Print the bootstrap file instead of running the proxy
    #[arg(long)]
    bootstrap: bool,
    /// ID of the registered proxy
    #[arg(long, env = "CONNECT_PROXY_ID")]
    proxy_id: Option<String>,
    /// ID of the service whose registered sidecar is used
    #[arg(long, env = "CONNECT_SIDECAR_FOR")]
    sidecar_for: Option<String>,
    /// The agent's gRPC address as the proxy sees it: host:port, https://host:port or unix://PATH;
    /// by default the agent's gRPC port on 127.0.0.1, or else the HTTP address
    #[arg(long, env = "CONSUL_GRPC_ADDR")]
    grpc_addr: Option<String>,
    /// PEM file with the CA of the agent's gRPC certificate; enables TLS for a Unix socket
    #[arg(long, env = "CONSUL_GRPC_CACERT")]
    grpc_ca_file: Option<String>,
    /// Directory of PEM files with CAs for the agent's gRPC certificate
    #[arg(long, env = "CONSUL_GRPC_CAPATH")]
    grpc_ca_path: Option<String>,
    /// Address of the proxy's admin listener; by default 127.0.0.1:19000, or a private Unix socket
    /// for an Envoy with an ACL token
    #[arg(long, value_parser = listen_address)]
    admin_bind: Option<SocketAddr>,
    #[command(flatten)]
    gateway_flags: GatewayFlags,
    /// With -gateway: register the gateway with the agent
    #[arg(long)]
    register: bool,
    /// With -gateway: name of the gateway; KIND-gateway by default
    #[arg(long)]
    service: Option<String>,
    #[command(flatten)]
    limits: LimitFlags,
    /// Namespace of the proxy; only "default" exists
    #[arg(long)]
    namespace: Option<String>,
    /// Node of the proxy; must be the agent's own node
    #[arg(long)]
    node_name: Option<String>,
    /// Skip looking up the proxy's registration and proxy-defaults; with -proxy-id and
    /// -grpc-addr, no agent is needed
    #[arg(long)]
    no_central_config: bool,
    /// Print the steps that generate the bootstrap file to stderr
    #[arg(long)]
    enable_config_gen_logging: bool,
    #[command(flatten)]
    envoy: EnvoyFlags,
    /// Arguments for Envoy, after --
    envoy_arguments: Vec<String>,
    #[command(flatten)]
    agent: AgentFlags,
}

/// The proxy that a bootstrap file is for.
struct Target {
    id: String,
    service: String,
    health_listener: Option<SocketAddr>,
    /// `None` for a gateway.
    sidecar: Option<Sidecar>,
}

impl Subcommand for EnvoyCommand {
    const PATH: &'static str = "connect envoy";
    const ABOUT: &'static str = "Run Envoy as a sidecar, or print its bootstrap file";
    const DETAILS: &'static str = "\
The command generates a bootstrap file in memory and replaces itself with Envoy. The file includes
the metrics and tracing keys of the proxy's Config and of proxy-defaults. Envoy receives all other
configuration from the agent's gRPC port. Unless Envoy's arguments say otherwise, hot restart is off,
and a drain takes 30 seconds.

-bootstrap prints the file for Envoy or lictor-sidecar. Nomad uses this before it starts a sidecar.
In the file, a ticket for this sidecar or gateway replaces the ACL token. Envoy's admin API shows
the ticket too, so keep both private.

Gateways do not run on Envoy. Without -bootstrap, -gateway runs lictor's proxy, like
'lictor connect proxy'.

Examples:
  lictor connect envoy -sidecar-for web
  lictor connect envoy -sidecar-for db -admin-bind 127.0.0.1:19001 -- -l debug
  lictor connect envoy -bootstrap -sidecar-for web > bootstrap.json
  lictor connect envoy -gateway ingress -register -service edge -address :8888";

    async fn run(self) -> anyhow::Result<ExitCode> {
        self.check_flags()?;
        self.unused_flag_warnings().iter().for_each(warn);
        if let Some(name) = non_empty_flag(&self.node_name) {
            Box::pin(lookup::check_node_name(&self.agent.client()?, name)).await?;
        }
        if self.bootstrap {
            let document = Box::pin(self.build()).await?;
            output::print_bytes(format!("{document:#}\n").as_bytes())?;
            return Ok(ExitCode::SUCCESS);
        }
        match self.gateway_flags.kind() {
            Some(kind) => Box::pin(self.into_gateway_command(kind).run()).await,
            None => Box::pin(self.run_envoy()).await,
        }
    }
}

impl EnvoyCommand {
    fn admin_address(&self) -> SocketAddr {
        self.admin_bind.unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 19000)))
    }

    /// Returns the socket that hides a token from other users. Its name is random, so that none of
    /// them can take it first.
    fn admin_socket(&self, has_token: bool) -> Option<String> {
        (has_token && self.admin_bind.is_none()).then(|| {
            let name = format!("lictor-envoy-{:016x}.sock", RandomState::new().hash_one(0_u8));
            std::env::temp_dir().join(name).display().to_string()
        })
    }

    fn check_flags(&self) -> anyhow::Result<()> {
        self.gateway_flags.check()?;
        ensure!(
            !self.bootstrap || self.gateway_flags.key_directory.is_empty(),
            "A bootstrap file contains no key directories. Pass --key-directory to lictor-sidecar."
        );
        ensure!(
            !self.bootstrap || self.gateway_flags.source_cidrs.is_empty(),
            "A bootstrap file contains no source networks. Pass --source-cidrs to lictor-sidecar."
        );
        let is_gateway = self.gateway_flags.kind().is_some();
        if is_gateway {
            let sidecar_for = non_empty_flag(&self.sidecar_for);
            ensure!(sidecar_for.is_none(), "-sidecar-for cannot be used with -gateway");
        } else if let Some(flag) = self.gateway_only_flag() {
            bail!("{flag} requires -gateway");
        } else {
            self.envoy.prometheus.check()?;
        }
        if let Some(namespace) = non_empty_flag(&self.namespace).filter(|name| *name != "default") {
            bail!(
                "-namespace {namespace:?} does not exist; lictor has only the namespace \"default\""
            );
        }
        ensure!(
            !self.bootstrap || !self.limits.is_any_set(),
            "A bootstrap file contains no limits. Pass --memory-mib and --max-connections to \
             lictor-sidecar."
        );
        ensure!(
            is_gateway || !self.limits.is_any_set(),
            "-memory-mib and -max-connections do not apply to Envoy. Remove them, or run lictor's \
             own proxy with '{}'.",
            self.equivalent_proxy_command()
        );
        Ok(())
    }

    fn unused_flag_warnings(&self) -> Vec<String> {
        let is_gateway = self.gateway_flags.kind().is_some();
        let has_version = non_empty_flag(&self.envoy.envoy_version).is_some();
        let (mut unused, cause) = if is_gateway {
            (self.envoy.set_flags(), "-gateway")
        } else if self.bootstrap {
            (self.envoy.set_launch_flags(), "-bootstrap")
        } else if has_version && self.envoy.ignore_envoy_compatibility {
            (vec!["-envoy-version"], "-ignore-envoy-compatibility")
        } else {
            (Vec::new(), "")
        };
        if is_gateway && !self.bootstrap && self.enable_config_gen_logging {
            unused.push("-enable-config-gen-logging");
        }
        let mut warnings = Vec::new();
        if !unused.is_empty() {
            let names = unused.join(", ");
            warnings.push(format!("these flags have no effect with {cause}: {names}"));
        }
        if (is_gateway || self.bootstrap) && !self.envoy_arguments.is_empty() {
            let arguments = self.envoy_arguments.join(" ");
            warnings.push(format!("Envoy's arguments are ignored: {arguments:?}"));
        }
        warnings
    }

    /// Returns the command that runs this sidecar on lictor's proxy.
    fn equivalent_proxy_command(&self) -> String {
        let service = non_empty_flag(&self.sidecar_for).unwrap_or("SERVICE");
        match non_empty_flag(&self.proxy_id) {
            Some(id) => format!("lictor connect proxy -proxy-id {id}"),
            None => format!("lictor connect proxy -sidecar-for {service}"),
        }
    }

    /// Replaces this process with Envoy. Returns only on failure.
    async fn run_envoy(&self) -> anyhow::Result<ExitCode> {
        let program = non_empty_flag(&self.envoy.envoy_binary);
        let envoy = Envoy::new(program, &self.envoy_arguments, self.equivalent_proxy_command())?;
        if !self.envoy.ignore_envoy_compatibility {
            let version = match non_empty_flag(&self.envoy.envoy_version) {
                Some(version) => version.to_owned(),
                None => envoy.probe_version().await?,
            };
            self.log_step(&format!("Envoy's version is {version}"));
            if let Some(warning) = launch::check_version(&version)? {
                output::print_error_line(format!("Warning: {warning}"));
            }
        }
        if let Some(address) = self.admin_bind {
            envoy.check_admin_address(address)?;
        }
        let document = Box::pin(self.build()).await?;
        if self.admin_bind.is_none() && document["admin"]["address"]["pipe"].is_null() {
            envoy.check_admin_address(self.admin_address())?;
        }
        self.log_step(&format!("starting {:?}", envoy.program));
        Err(envoy.exec(&document.to_string()))
    }

    fn log_step(&self, step: &str) {
        if self.enable_config_gen_logging {
            output::print_error_line(format!("==> {step}"));
        }
    }

    /// Fails if Envoy is about to start with settings missing. With `-bootstrap` this only warns,
    /// because the file may be for `lictor-sidecar`, which does not need those settings.
    fn report_missing_settings(&self, errors: &[String]) -> anyhow::Result<()> {
        ensure!(self.bootstrap || errors.is_empty(), "{}", errors.join("\n"));
        for error in errors {
            warn(format!("left out of the bootstrap file: {error}"));
        }
        Ok(())
    }

    /// COMPAT: `-address` is not among these flags, because Nomad passes it for sidecars too.
    fn gateway_only_flag(&self) -> Option<&'static str> {
        let has_service = non_empty_flag(&self.service).is_some();
        first_set_flag(&[("-register", self.register), ("-service", has_service)])
            .or(self.gateway_flags.registration_flag())
    }

    fn into_gateway_command(self, kind: GatewayKind) -> ProxyCommand {
        let kind = kind.to_possible_value();
        output::print_error_line(format!(
            "Note: gateways run on lictor's proxy, not on Envoy. The equivalent command is \
             'lictor connect proxy -gateway {} ...'.",
            kind.as_ref().map_or("KIND", |kind| kind.get_name())
        ));
        if non_empty_flag(&self.grpc_ca_path).is_some() {
            warn("-grpc-ca-path has no effect on a running gateway; use -grpc-ca-file");
        }
        ProxyCommand::for_gateway(GatewayArguments {
            admin_bind: self.admin_address(),
            gateway_flags: self.gateway_flags,
            limits: self.limits,
            service: self.service,
            proxy_id: self.proxy_id,
            register: self.register,
            grpc_addr: self.grpc_addr,
            grpc_ca_file: self.grpc_ca_file,
            api: self.agent.into(),
        })
    }

    /// Returns the bootstrap document, which includes the token or a ticket.
    async fn build(&self) -> anyhow::Result<Value> {
        let (api, client) = (self.agent.config()?, self.agent.client()?);
        let mut token = api.token.read()?.filter(|token| !token.is_empty()).map(Secret::new);
        let target = match self.gateway_flags.kind() {
            Some(kind) => Box::pin(self.gateway_target(kind, &client)).await?,
            None => Box::pin(self.sidecar_target(&client)).await?,
        };
        self.log_step(&format!("proxy {:?} serves {:?}", target.id, target.service));
        let address = match non_empty_flag(&self.grpc_addr) {
            Some(address) => address.to_owned(),
            None => lookup::grpc_address(&client, &api).await?,
        };
        let (agent, tls) = self.agent(&address, &api)?;
        if token.is_some() {
            token = Box::pin(self.ticket(&client, &target.id)).await?.or(token);
        }
        self.log_step(&format!(
            "the agent's gRPC address is {address} (TLS: {}, ACL token: {})",
            tls.is_some(),
            token.is_some()
        ));
        let bootstrap = Bootstrap {
            proxy_id: target.id,
            service: target.service,
            agent,
            tls,
            token,
            admin: Some(self.admin_address()),
            gateway_health_listener: target.health_listener,
        };
        let Some(mut sidecar) = target.sidecar else { return Ok(bootstrap.to_value()) };
        sidecar.admin_socket = self.admin_socket(bootstrap.token.is_some());
        let keys = Vec::from_iter(sidecar.proxy.config.keys());
        self.log_step(&format!("the proxy's Config has the keys {keys:?}"));
        let Rendered { document, errors, warnings } = sidecar.render(&bootstrap, &self.envoy)?;
        warnings.iter().for_each(warn);
        self.report_missing_settings(&errors)?;
        if let Some(path) = &sidecar.admin_socket {
            output::print_error_line(format!("Note: Envoy's admin API is at unix://{path}"));
        }
        Ok(document)
    }

    /// COMPAT: `-no-central-config` works without an agent. There is no ticket then.
    async fn ticket(&self, client: &Client, id: &str) -> anyhow::Result<Option<Secret>> {
        match Box::pin(lookup::ticket(client, id, self.bootstrap)).await {
            Err(error) if self.no_central_config && lookup::is_unreachable(&error) => {
                warn(format!("the bootstrap contains the ACL token: {error:#}"));
                Ok(None)
            }
            ticket => ticket.map(Some),
        }
    }

    async fn sidecar_target(&self, client: &Client) -> anyhow::Result<Target> {
        let id = match (non_empty_flag(&self.proxy_id), non_empty_flag(&self.sidecar_for)) {
            (Some(id), _) => id.to_owned(),
            (None, Some(service)) => find_sidecar_id(client, service).await?,
            (None, None) => {
                bail!("No proxy ID specified. Give -proxy-id, -sidecar-for or -gateway.")
            }
        };
        if self.no_central_config {
            let (service, sidecar) = (id.clone(), Some(Sidecar::default()));
            return Ok(Target { id, service, health_listener: None, sidecar });
        }
        self.log_step(&format!("looking up proxy {id:?} and proxy-defaults"));
        let found = lookup::sidecar(client, &id).await?;
        let mut sidecar = Sidecar {
            datacenter: found.datacenter,
            proxy: found.proxy.unwrap_or_default(),
            ..Sidecar::default()
        };
        let defaults = Box::pin(lookup::defaults(client)).await;
        let has_servers = !defaults.as_ref().is_ok_and(|it| it.is_saved);
        match defaults {
            Ok(defaults) => sidecar.merge_defaults(defaults.config),
            Err(error) => self
                .report_missing_settings(&[format!("proxy-defaults cannot be read: {error:#}")])?,
        }
        if !static_resource_keys(&sidecar.proxy.config).is_empty() {
            sidecar.is_restricted = Box::pin(lookup::is_restricted(client, &id)).await?;
        }
        let service = sidecar.proxy.destination_service_name.clone();
        if !self.bootstrap && has_servers {
            lookup::check_token(client, &service).await?;
        }
        Ok(Target { id, service, health_listener: None, sidecar: Some(sidecar) })
    }

    async fn gateway_target(&self, kind: GatewayKind, client: &Client) -> anyhow::Result<Target> {
        let (service, proxy_id) = (non_empty_flag(&self.service), non_empty_flag(&self.proxy_id));
        if let Some(id) = proxy_id.filter(|_| self.no_central_config && !self.register) {
            return Ok(Target {
                id: id.to_owned(),
                service: service.unwrap_or(id).to_owned(),
                health_listener: self.gateway_flags.health_listener(kind)?,
                sidecar: None,
            });
        }
        let selection = Selection { service, proxy_id, register: self.register };
        let gateway = self.gateway_flags.resolve(kind, selection, client).await?;
        Ok(Target {
            id: gateway.id,
            service: gateway.service,
            health_listener: gateway.health_listener,
            sidecar: None,
        })
    }

    /// Parses the agent's gRPC address, and loads the CA if the connection uses TLS.
    fn agent(
        &self,
        address: &str,
        api: &client::Config,
    ) -> anyhow::Result<(AgentAddress, Option<AgentTls>)> {
        let path = |flag| non_empty_flag(flag).map(PathBuf::from);
        let grpc_ca = (path(&self.grpc_ca_file), path(&self.grpc_ca_path));
        let has_grpc_ca = grpc_ca != (None, None);
        let (agent, has_tls, host) = match address.strip_prefix("unix://") {
            Some("") => bail!("-grpc-addr {address:?} has no socket path"),
            Some(socket) => (AgentAddress::Unix(socket.into()), has_grpc_ca, None),
            None => {
                let (host, port, has_tls) = tcp_address(address).with_context(|| {
                    format!(
                        "-grpc-addr {address:?} must be host:port, https://host:port or unix://PATH"
                    )
                })?;
                if has_grpc_ca && !has_tls {
                    warn(format!(
                        "the gRPC CA is not used, because {address} does not begin with https://"
                    ));
                }
                (AgentAddress::Tcp(host.clone(), port), has_tls, Some(host))
            }
        };
        if !has_tls {
            return Ok((agent, None));
        }
        let (file, directory) =
            if has_grpc_ca { grpc_ca } else { (api.ca_file.clone(), api.ca_path.clone()) };
        ensure!(
            file.is_some() || directory.is_some(),
            "gRPC over TLS needs the agent's CA; give -grpc-ca-file"
        );
        let ca_pem = read_ca(file, directory.as_deref())?;
        let server_name = api.tls_server_name.clone().or(host);
        Ok((agent, Some(AgentTls { ca_pem, server_name })))
    }
}

fn warn(warning: impl AsRef<str>) {
    output::print_error_line(format!("Warning: {}", warning.as_ref()));
}

/// Parses an address into its host, its port and whether it uses TLS.
fn tcp_address(address: &str) -> Option<(String, u16, bool)> {
    let uri: Uri = address.parse().ok()?;
    let has_tls = match uri.scheme_str() {
        None | Some("http") => false,
        Some("https") => true,
        Some(_) => return None,
    };
    let host = uri.host()?.trim_matches(['[', ']']);
    // Replace `localhost` with its address, because the proxy's container may have no hosts file.
    let host = if host == "localhost" && !has_tls { "127.0.0.1" } else { host };
    ServerName::try_from(host).ok()?;
    Some((host.to_owned(), uri.port_u16()?, has_tls))
}

/// Returns the certificates in a file and in the files of a directory, as PEM.
fn read_ca(file: Option<PathBuf>, directory: Option<&Path>) -> anyhow::Result<String> {
    let mut files: Vec<PathBuf> = file.into_iter().collect();
    if let Some(directory) = directory {
        let entries = fs::read_dir(directory).with_context(|| format!("reading {directory:?}"))?;
        let mut listed: Vec<PathBuf> =
            entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<_>>()?;
        listed.sort();
        files.extend(listed.into_iter().filter(|path| path.is_file()));
    }
    ensure!(!files.is_empty(), "the CA directory has no files");
    // Only certificates are copied: a key in the same file must not end up in the bootstrap.
    let mut certificates = Vec::new();
    for path in &files {
        let bytes =
            lictor_api::text_file::read_bytes(path).with_context(|| format!("reading {path:?}"))?;
        for certificate in CertificateDer::pem_slice_iter(&bytes) {
            let der =
                certificate.with_context(|| format!("reading the certificates in {path:?}"))?;
            certificates.push(pem::Pem::new("CERTIFICATE", der.to_vec()));
        }
    }
    ensure!(!certificates.is_empty(), "found no PEM certificate in {files:?}");
    Ok(pem::encode_many(&certificates))
}

#[cfg(test)]
mod tests;
