//! `lictor resolve`: a DNS lookup tool for container images that contain only this binary.
//!
//! The output matches `dig +short`. Tracing, zone transfers and other classes are not supported. An
//! answer without records is a failure, so script checks can use this command.

use std::{net::SocketAddr, process::ExitCode};

use anyhow::{Context as _, bail};
use hickory_resolver::{Resolver, TokioResolver, proto::rr::RecordType};

use super::{Subcommand, dns::single_server_resolver, output};

#[derive(Debug, clap::Args)]
pub struct ResolveCommand {
    /// DNS server as host or host:port, instead of those in /etc/resolv.conf
    #[arg(long)]
    server: Option<String>,
    /// Name to look up, and optionally the record type (default A)
    #[arg(required = true, num_args = 1..=2, value_names = ["NAME", "TYPE"])]
    question: Vec<String>,
}

impl Subcommand for ResolveCommand {
    const PATH: &'static str = "resolve";
    const ABOUT: &'static str = "Look up a name in DNS";
    const DETAILS: &'static str = "\
Prints one record per line, as dig +short does, and fails if there is none:

  lictor resolve -server 127.0.0.1:8600 consul.service.consul SRV";

    async fn run(self) -> anyhow::Result<ExitCode> {
        let (name, kind) = (&self.question[0], self.question.get(1).map_or("A", String::as_str));
        let kind: RecordType =
            kind.to_ascii_uppercase().parse().with_context(|| format!("record type {kind:?}"))?;
        let system = Resolver::builder_tokio().context("read /etc/resolv.conf")?.build()?;
        let resolver = match &self.server {
            None => system,
            Some(server) => single_server_resolver(server_address(&system, server).await?)?,
        };
        let answer = resolver
            .lookup(name.as_str(), kind)
            .await
            .with_context(|| format!("look up {name} {kind}"))?;
        for record in answer.answers() {
            output::print_line(record.data.to_string());
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Resolves `host` or `host:port` to an address. The default port is 53.
async fn server_address(system: &TokioResolver, server: &str) -> anyhow::Result<SocketAddr> {
    if let Ok(address) = server.parse() {
        return Ok(address);
    }
    if let Some(ip) = lictor_api::ip::parse(server) {
        return Ok(SocketAddr::new(ip, 53));
    }
    let (host, port) = match server.rsplit_once(':') {
        Some((host, port)) => {
            (host, port.parse().with_context(|| format!("port of server {server:?}"))?)
        }
        None => (server, 53),
    };
    let found = system.lookup_ip(host).await.with_context(|| format!("look up server {host}"))?;
    match found.iter().next() {
        Some(ip) => Ok(SocketAddr::new(ip, port)),
        None => bail!("server {host} has no address"),
    }
}
