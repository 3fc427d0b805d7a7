//! DNS queries to a chosen server.

use std::net::SocketAddr;

use anyhow::Context as _;
use hickory_resolver::{
    Resolver, TokioResolver,
    config::{ConnectionConfig, NameServerConfig, ResolverConfig},
    net::runtime::TokioRuntimeProvider,
    proto::rr::RecordType,
};

/// Queries one server and returns one line per record, in the format of `dig +noall +answer`.
pub async fn query_records(
    server: SocketAddr,
    name: &str,
    kind: &str,
) -> anyhow::Result<Vec<String>> {
    let kind: RecordType = kind.parse().with_context(|| format!("record type {kind:?}"))?;
    let answer = single_server_resolver(server)?
        .lookup(name, kind)
        .await
        .with_context(|| format!("look up {name} {kind}"))?;
    Ok(answer.answers().iter().map(ToString::to_string).collect())
}

/// The result of checking whether a DNS name exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DnsResult {
    /// The name exists, with or without an address record.
    Exists,
    /// The server answered NXDOMAIN.
    NoSuchName,
    /// The server did not answer or returned an error.
    NoAnswer,
}

/// Checks whether a name exists, using `server` or else the servers in `/etc/resolv.conf`.
pub async fn probe_name(server: Option<SocketAddr>, name: &str) -> DnsResult {
    let resolver = match server {
        Some(server) => single_server_resolver(server).ok(),
        None => Resolver::builder_tokio().and_then(|builder| builder.build()).ok(),
    };
    let Some(resolver) = resolver else { return DnsResult::NoAnswer };
    match resolver.lookup(name, RecordType::A).await {
        Ok(_) => DnsResult::Exists,
        Err(error) if error.is_nx_domain() => DnsResult::NoSuchName,
        Err(error) if error.is_no_records_found() => DnsResult::Exists,
        Err(_) => DnsResult::NoAnswer,
    }
}

/// Creates a resolver that queries only the server at `address`, without search domains.
pub fn single_server_resolver(address: SocketAddr) -> anyhow::Result<TokioResolver> {
    let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut connection| {
        connection.port = address.port();
        connection
    });
    let server = NameServerConfig::new(address.ip(), true, connections.into());
    let config = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
    Ok(Resolver::builder_with_config(config, TokioRuntimeProvider::default()).build()?)
}
