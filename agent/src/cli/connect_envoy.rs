//! `lictor connect envoy -bootstrap`: prints the bootstrap file that tells a proxy how to reach its
//! agent. Without `-bootstrap`, a gateway runs on lictor's proxy.
//!
//! Nomad runs this command on the host before it starts a sidecar task. The addresses in the file
//! are valid inside the task, so the command prints them as given and never connects to them.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, bail, ensure};
use http::Uri;
use lictor_api::{
    Secret,
    client::{self, Client, escape},
    types::{agent::AgentService, catalog::ServiceKind},
};
use lictor_cli::{Subcommand, api_flags::AgentFlags, output};
use lictor_sidecar::bootstrap::{AgentAddress, AgentTls, Bootstrap};
use rustls_pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use serde::Deserialize;

use super::connect_proxy::{
    GatewayArguments, ProxyCommand, find_sidecar_id,
    gateway::{GatewayFlags, GatewayKind, Selection, first_set_flag},
    limits::LimitFlags,
    listen_address, non_empty_flag,
};

/// Flags of `connect envoy`.
#[derive(Debug, clap::Args)]
pub struct EnvoyCommand {
    /// Print the bootstrap file; required for sidecars
    #[arg(long)]
    bootstrap: bool,
    /// ID of the registered proxy
    #[arg(long, env = "CONNECT_PROXY_ID")]
    proxy_id: Option<String>,
    /// ID of the service whose registered sidecar is used
    #[arg(long, env = "CONNECT_SIDECAR_FOR")]
    sidecar_for: Option<String>,
    /// The agent's gRPC address as the proxy sees it: host:port, https://host:port or unix://PATH;
    /// the agent's gRPC port on 127.0.0.1 by default
    #[arg(long, env = "CONSUL_GRPC_ADDR")]
    grpc_addr: Option<String>,
    /// PEM file with the CA of the agent's gRPC certificate; enables TLS for a Unix socket
    #[arg(long, env = "CONSUL_GRPC_CACERT")]
    grpc_ca_file: Option<String>,
    /// Directory of PEM files with CAs for the agent's gRPC certificate
    #[arg(long, env = "CONSUL_GRPC_CAPATH")]
    grpc_ca_path: Option<String>,
    /// Address of the proxy's admin listener
    #[arg(long, default_value = "127.0.0.1:19000", value_parser = listen_address)]
    admin_bind: SocketAddr,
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
    /// Skip looking up the proxy's registration; requires -proxy-id and -grpc-addr
    #[arg(long)]
    no_central_config: bool,
    /// Arguments for Envoy, after --; ignored with a warning
    envoy_arguments: Vec<String>,
    #[command(flatten)]
    agent: AgentFlags,
}

/// The proxy that a bootstrap file is for.
struct Target {
    id: String,
    service: String,
    health_listener: Option<SocketAddr>,
}

/// The gRPC ports in the response of `/v1/agent/self`. A disabled port is -1.
#[derive(Deserialize)]
struct AgentSelf {
    #[serde(rename = "xDS")]
    xds: Xds,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Xds {
    ports: GrpcPorts,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct GrpcPorts {
    plaintext: i32,
    #[serde(rename = "TLS")]
    tls: i32,
}

impl Subcommand for EnvoyCommand {
    const PATH: &'static str = "connect envoy";
    const ABOUT: &'static str = "Print an Envoy bootstrap file, or run a gateway";
    const DETAILS: &'static str = "\
Nomad runs this command before it starts a sidecar. lictor-sidecar reads the file. Envoy accepts it
too, but gets no configuration, because the agent does not serve xDS yet.

The file contains the ACL token. Keep it private.

Without -bootstrap, -gateway runs lictor's proxy, like 'lictor connect proxy'.

Examples:
  lictor connect envoy -bootstrap -sidecar-for web > bootstrap.json
  lictor-sidecar -c bootstrap.json
  lictor connect envoy -gateway ingress -register -service edge -address :8888";

    async fn run(self) -> anyhow::Result<ExitCode> {
        self.check_flags()?;
        if !self.envoy_arguments.is_empty() {
            output::print_error_line(format!(
                "Warning: Envoy's arguments are ignored: {:?}",
                self.envoy_arguments.join(" ")
            ));
        }
        if !self.bootstrap {
            return Box::pin(self.into_gateway_command().run()).await;
        }
        let bootstrap = self.build().await?;
        output::print_bytes(bootstrap.to_json().as_bytes())?;
        Ok(ExitCode::SUCCESS)
    }
}

impl EnvoyCommand {
    fn check_flags(&self) -> anyhow::Result<()> {
        let sidecar_for = non_empty_flag(&self.sidecar_for);
        self.gateway_flags.check()?;
        if self.gateway_flags.kind().is_some() {
            ensure!(sidecar_for.is_none(), "-sidecar-for cannot be used with -gateway");
        } else if let Some(flag) = self.gateway_only_flag() {
            bail!("{flag} requires -gateway");
        } else if !self.bootstrap {
            let subject = match non_empty_flag(&self.proxy_id) {
                Some(id) => format!("-proxy-id {id}"),
                None => format!("-sidecar-for {}", sidecar_for.unwrap_or("SERVICE")),
            };
            bail!(
                "lictor cannot run Envoy yet, because the agent does not serve xDS. Run lictor's \
                 own proxy with 'lictor connect proxy {subject}', or add -bootstrap to print the \
                 bootstrap file."
            );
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
        Ok(())
    }

    /// COMPAT: `-address` is not among these flags, because Nomad passes it for sidecars too.
    fn gateway_only_flag(&self) -> Option<&'static str> {
        let has_service = non_empty_flag(&self.service).is_some();
        first_set_flag(&[("-register", self.register), ("-service", has_service)])
            .or(self.gateway_flags.registration_flag())
    }

    fn into_gateway_command(self) -> ProxyCommand {
        if non_empty_flag(&self.grpc_ca_path).is_some() {
            output::print_error_line(
                "Warning: -grpc-ca-path is used only with -bootstrap; use -grpc-ca-file",
            );
        }
        ProxyCommand::for_gateway(GatewayArguments {
            gateway_flags: self.gateway_flags,
            limits: self.limits,
            service: self.service,
            proxy_id: self.proxy_id,
            register: self.register,
            admin_bind: self.admin_bind,
            grpc_addr: self.grpc_addr,
            grpc_ca_file: self.grpc_ca_file,
            api: self.agent.into(),
        })
    }

    async fn build(&self) -> anyhow::Result<Bootstrap> {
        let (api, client) = (self.agent.config()?, self.agent.client()?);
        let target = match self.gateway_flags.kind() {
            Some(kind) => Box::pin(self.gateway_target(kind, &client)).await?,
            None => self.sidecar_target(&client).await?,
        };
        let address = match non_empty_flag(&self.grpc_addr) {
            Some(address) => address.to_owned(),
            None => grpc_address(&client).await?,
        };
        let (agent, tls) = self.agent(&address, &api)?;
        let token = api.token.read()?.filter(|token| !token.is_empty()).map(Secret::new);
        Ok(Bootstrap {
            proxy_id: target.id,
            service: target.service,
            agent,
            tls,
            token,
            admin: Some(self.admin_bind),
            gateway_health_listener: target.health_listener,
        })
    }

    async fn sidecar_target(&self, client: &Client) -> anyhow::Result<Target> {
        let id = match (non_empty_flag(&self.proxy_id), non_empty_flag(&self.sidecar_for)) {
            (Some(id), _) => id.to_owned(),
            (None, Some(service)) => find_sidecar_id(client, service).await?,
            (None, None) => {
                bail!("No proxy ID specified. Give -proxy-id, -sidecar-for or -gateway.")
            }
        };
        let service = match self.no_central_config {
            true => id.clone(),
            false => look_up_service_name(client, &id).await?,
        };
        Ok(Target { id, service, health_listener: None })
    }

    async fn gateway_target(&self, kind: GatewayKind, client: &Client) -> anyhow::Result<Target> {
        let (service, proxy_id) = (non_empty_flag(&self.service), non_empty_flag(&self.proxy_id));
        if let Some(id) = proxy_id.filter(|_| self.no_central_config && !self.register) {
            return Ok(Target {
                id: id.to_owned(),
                service: service.unwrap_or(id).to_owned(),
                health_listener: self.gateway_flags.health_listener(kind)?,
            });
        }
        let selection = Selection { service, proxy_id, register: self.register };
        let gateway = self.gateway_flags.resolve(kind, selection, client).await?;
        Ok(Target {
            id: gateway.id,
            service: gateway.service,
            health_listener: gateway.health_listener,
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
                    output::print_error_line(format!(
                        "Warning: the gRPC CA is not used, because {address} does not begin with https://"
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
        let ca_pem = read_ca(file, directory.as_deref())?;
        let server_name = api.tls_server_name.clone().or(host);
        Ok((agent, Some(AgentTls { ca_pem, server_name })))
    }
}

/// Returns the name of the service behind a registered sidecar. Nomad retries this command until
/// the lookup succeeds, so the sidecar never starts before it is registered.
async fn look_up_service_name(client: &Client, id: &str) -> anyhow::Result<String> {
    let found = client.get_json(&format!("/v1/agent/service/{}", escape(id)), &[]).await;
    let found: AgentService = found.with_context(|| format!("looking up proxy {id:?}"))?;
    match found.kind {
        ServiceKind::ConnectProxy => Ok(found.proxy.unwrap_or_default().destination_service_name),
        ServiceKind::Typical => bail!("service {id:?} is not a proxy; did you mean -sidecar-for?"),
        _ => bail!("service {id:?} is a gateway; add -gateway with its kind"),
    }
}

/// Looks up the agent's gRPC port. The plaintext port is preferred, because it needs no CA.
async fn grpc_address(client: &Client) -> anyhow::Result<String> {
    let own: AgentSelf = (client.get_json("/v1/agent/self", &[]).await)
        .context("looking up the agent's gRPC port; give -grpc-addr to skip this")?;
    match own.xds.ports {
        GrpcPorts { tls: port @ 1.., plaintext: ..=0 } => Ok(format!("https://127.0.0.1:{port}")),
        GrpcPorts { plaintext: port @ 1.., .. } => Ok(format!("127.0.0.1:{port}")),
        _ => bail!(
            "the agent has no gRPC port; set ports.grpc or ports.grpc_tls in its configuration"
        ),
    }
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
    ensure!(!files.is_empty(), "gRPC over TLS needs the agent's CA; give -grpc-ca-file");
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
