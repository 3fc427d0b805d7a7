//! `lictor connect envoy -bootstrap`: prints the bootstrap file that tells a proxy how to reach its
//! agent.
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
use clap::ValueEnum;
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

use super::connect_proxy::{find_sidecar_id, listen_address, non_empty_flag};

/// Flags of `connect envoy`.
#[derive(Debug, clap::Args)]
pub struct EnvoyCommand {
    /// Print the bootstrap file; required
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
    /// Kind of gateway that -proxy-id names; gateways do not carry traffic yet
    #[arg(long, value_enum)]
    gateway: Option<Gateway>,
    /// Address of a gateway; ignored for sidecars, as in Consul
    #[arg(long)]
    address: Option<String>,
    /// Namespace of the proxy; only "default" exists
    #[arg(long)]
    namespace: Option<String>,
    /// Skip looking up the proxy's registration; requires -proxy-id and -grpc-addr
    #[arg(long)]
    no_central_config: bool,
    #[command(flatten)]
    agent: AgentFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Gateway {
    Api,
    Ingress,
    Mesh,
    Terminating,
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
    const ABOUT: &'static str = "Print an Envoy bootstrap file for a registered proxy";
    const DETAILS: &'static str = "\
Nomad runs this command before it starts a sidecar. lictor-sidecar reads the file. Envoy accepts it
too, but gets no configuration, because the agent does not serve xDS yet.

The file contains the ACL token. Keep it private.

Example:
  lictor connect envoy -bootstrap -sidecar-for web > bootstrap.json
  lictor-sidecar -c bootstrap.json";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let bootstrap = self.build().await?;
        if self.gateway.is_some() {
            output::print_error_line(
                "Warning: this gateway will carry no traffic. Gateways need Envoy, and the agent \
                 does not serve xDS yet.",
            );
        }
        output::print_bytes(bootstrap.to_json().as_bytes())?;
        Ok(ExitCode::SUCCESS)
    }
}

impl EnvoyCommand {
    async fn build(&self) -> anyhow::Result<Bootstrap> {
        let (proxy_id, sidecar_for) =
            (non_empty_flag(&self.proxy_id), non_empty_flag(&self.sidecar_for));
        if !self.bootstrap {
            let subject = match proxy_id {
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
        let (api, client) = (self.agent.config()?, self.agent.client()?);
        let proxy_id = match (proxy_id, sidecar_for) {
            (Some(id), _) => id.to_owned(),
            (None, Some(service)) => find_sidecar_id(&client, service).await?,
            (None, None) => bail!("No proxy ID specified. Give -proxy-id or -sidecar-for."),
        };
        let service = match self.no_central_config {
            true => proxy_id.clone(),
            false => self.look_up_service_name(&client, &proxy_id).await?,
        };
        let address = match non_empty_flag(&self.grpc_addr) {
            Some(address) => address.to_owned(),
            None => grpc_address(&client).await?,
        };
        let (agent, tls) = self.agent(&address, &api)?;
        let token = api.token.read()?.filter(|token| !token.is_empty()).map(Secret::new);
        Ok(Bootstrap { proxy_id, service, agent, tls, token, admin: Some(self.admin_bind) })
    }

    /// Returns the service name of a registered proxy or gateway. Nomad retries this command until
    /// the lookup succeeds, so the sidecar never starts before it is registered.
    async fn look_up_service_name(&self, client: &Client, id: &str) -> anyhow::Result<String> {
        let found = client.get_json(&format!("/v1/agent/service/{}", escape(id)), &[]).await;
        let found: AgentService = found.with_context(|| format!("looking up proxy {id:?}"))?;
        let expected = match self.gateway {
            None => ServiceKind::ConnectProxy,
            Some(Gateway::Api) => ServiceKind::ApiGateway,
            Some(Gateway::Ingress) => ServiceKind::IngressGateway,
            Some(Gateway::Mesh) => ServiceKind::MeshGateway,
            Some(Gateway::Terminating) => ServiceKind::TerminatingGateway,
        };
        match found.kind {
            ServiceKind::Typical => {
                bail!("service {id:?} is not a proxy; did you mean -sidecar-for?")
            }
            kind if kind != expected => bail!("-gateway does not match the kind of service {id:?}"),
            ServiceKind::ConnectProxy => {
                Ok(found.proxy.unwrap_or_default().destination_service_name)
            }
            _ => Ok(found.service.to_string()),
        }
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
