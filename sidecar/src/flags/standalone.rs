//! `lictor-sidecar static`: certificates and endpoints from files and flags, for benchmarks and
//! for setups whose certificates come from elsewhere.

use std::{net::SocketAddr, path::PathBuf};

use anyhow::Context as _;
use clap::Args;
use lictor_api::{SpiffeId, text_file};
use lictor_sidecar::{
    Config, Endpoint, Leaf, Policy, Roots, Target,
    config::{Limits, Source, Static, Upstreams},
};

/// A sidecar without servers: either an upstream (--endpoint) or a public listener (--app).
#[derive(Debug, Args)]
pub(crate) struct StaticFlags {
    /// Address to listen on
    #[arg(long, value_name = "ADDR:PORT")]
    listen: SocketAddr,
    /// Outbound: the other sidecar's public listener; repeatable
    #[arg(
        long = "endpoint",
        value_name = "HOST:PORT",
        requires = "spiffe_id",
        value_parser = host_and_port
    )]
    endpoints: Vec<(String, u16)>,
    /// Outbound: SPIFFE ID that the other sidecar's certificate must have
    #[arg(long, value_name = "ID")]
    spiffe_id: Option<SpiffeId>,
    /// Inbound: address of the application
    #[arg(
        long,
        value_name = "ADDR:PORT",
        conflicts_with = "endpoints",
        required_unless_present = "endpoints"
    )]
    app: Option<SocketAddr>,
    /// PEM file with this sidecar's certificate chain, leaf first
    #[arg(long, value_name = "FILE")]
    cert: PathBuf,
    /// PEM file with the certificate's private key
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// PEM file with the trusted root certificates
    #[arg(long, value_name = "FILE")]
    ca: PathBuf,
}

impl StaticFlags {
    pub(super) fn into_config(self, limits: Limits) -> anyhow::Result<Config> {
        let read = |path: &PathBuf| {
            text_file::read_bytes(path).with_context(|| format!("failed to read {path:?}"))
        };
        let leaf = Leaf::from_pem(&read(&self.cert)?, &read(&self.key)?)
            .with_context(|| format!("certificate {:?} with key {:?}", self.cert, self.key))?;
        let trust_domain = leaf.summary().spiffe_id.trust_domain().to_owned();
        let roots = Roots::from_pem(&trust_domain, &read(&self.ca)?)
            .with_context(|| format!("roots {:?}", self.ca))?;
        let mut targets = Vec::new();
        if let Some(spiffe_id) = self.spiffe_id {
            let endpoint = |(host, port)| Endpoint::new(host, port, spiffe_id.clone());
            targets.push(Target::new(
                spiffe_id.service_name().unwrap_or_default().to_owned(),
                Some(self.listen.into()),
                self.endpoints.into_iter().map(endpoint).collect(),
            ));
        }
        let policy = Policy::without_rules(true);
        Ok(Config {
            source: Source::Static(Box::new(Static { leaf, roots, policy, targets })),
            upstreams: Upstreams::Fixed(Vec::new()),
            public_listener: self.app.map(|_| self.listen),
            gateway_health_listener: None,
            hides_caller_address: false,
            local_app: self.app,
            admin: None,
            metrics: None,
            limits,
        })
    }
}

/// Parses `HOST:PORT`.
fn host_and_port(text: &str) -> Result<(String, u16), &'static str> {
    let read = |(host, port): (&str, &str)| {
        Some((host.trim_matches(['[', ']']).to_owned(), port.parse().ok()?))
    };
    text.rsplit_once(':').and_then(read).ok_or("expected HOST:PORT")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ipv6_and_named_endpoints() {
        assert_eq!(host_and_port("[::1]:20000"), Ok(("::1".to_owned(), 20000)));
        assert_eq!(host_and_port("db:20000"), Ok(("db".to_owned(), 20000)));
    }
}
