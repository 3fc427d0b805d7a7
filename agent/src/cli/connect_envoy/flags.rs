//! The flags of `connect envoy` that only Envoy uses.

use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, ensure};

use crate::cli::connect_proxy::non_empty_flag;

const DEFAULT_SCRAPE_PATH: &str = "/metrics";

#[derive(Debug, clap::Args)]
pub(super) struct EnvoyFlags {
    /// Path of the Envoy program; envoy on PATH by default
    #[arg(long)]
    pub(super) envoy_binary: Option<String>,
    /// Version of Envoy, such as 1.40.2; the output of 'envoy --version' by default
    #[arg(long)]
    pub(super) envoy_version: Option<String>,
    /// Run Envoy even if its version is not supported
    #[arg(long)]
    pub(super) ignore_envoy_compatibility: bool,
    /// Apply the static listeners and clusters of this proxy's Config, as the agent's key
    /// connect.allow_bootstrap_overrides does; they can bypass intentions
    #[arg(long)]
    pub(super) allow_bootstrap_overrides: bool,
    /// File for the access log of Envoy's admin listener; no log by default
    #[arg(long)]
    pub(super) admin_access_log_path: Option<String>,
    /// IP address that serves Envoy's GET /ready; replaces the proxy's envoy_ready_bind_addr
    #[arg(long)]
    envoy_ready_bind_address: Option<String>,
    /// Port for -envoy-ready-bind-address
    #[arg(long)]
    envoy_ready_bind_port: Option<u16>,
    /// Has no effect, because lictor never adds Consul's deprecated metric tags
    #[arg(long)]
    omit_deprecated_tags: bool,
    #[command(flatten)]
    pub(super) prometheus: PrometheusFlags,
}

#[derive(Debug, clap::Args)]
pub(super) struct PrometheusFlags {
    /// Path at which the proxy's envoy_prometheus_bind_addr serves metrics; /metrics by default
    #[arg(long)]
    prometheus_scrape_path: Option<String>,
    /// Forward scrapes to /stats/prometheus at this port of the -admin-bind host, instead of to
    /// Envoy's admin listener
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=65535))]
    pub(super) prometheus_backend_port: Option<u16>,
    /// PEM file with the certificate of the Prometheus listener; enables TLS
    #[arg(long)]
    pub(super) prometheus_cert_file: Option<String>,
    /// PEM file with the key of -prometheus-cert-file
    #[arg(long)]
    pub(super) prometheus_key_file: Option<String>,
    /// PEM file with the CA that verifies a scraper's certificate; scrapers may omit the
    /// certificate
    #[arg(long)]
    pub(super) prometheus_ca_file: Option<String>,
    /// Directory of PEM files with CAs, used like -prometheus-ca-file
    #[arg(long)]
    pub(super) prometheus_ca_path: Option<String>,
}

impl EnvoyFlags {
    /// Returns the names of all flags that are set.
    pub(super) fn set_flags(&self) -> Vec<&'static str> {
        let bootstrap = set_names(&[
            ("-admin-access-log-path", is_set(&self.admin_access_log_path)),
            ("-allow-bootstrap-overrides", self.allow_bootstrap_overrides),
            ("-envoy-ready-bind-address", is_set(&self.envoy_ready_bind_address)),
            ("-envoy-ready-bind-port", self.ready_port().is_some()),
            ("-omit-deprecated-tags", self.omit_deprecated_tags),
        ]);
        [self.set_launch_flags(), bootstrap, self.prometheus.set_flags()].concat()
    }

    /// Returns the names of the flags that are set and do not affect the bootstrap file.
    pub(super) fn set_launch_flags(&self) -> Vec<&'static str> {
        set_names(&[
            ("-envoy-binary", is_set(&self.envoy_binary)),
            ("-envoy-version", is_set(&self.envoy_version)),
            ("-ignore-envoy-compatibility", self.ignore_envoy_compatibility),
        ])
    }

    /// Returns the address of the readiness listener, if both of its flags are set.
    pub(super) fn ready_address(&self) -> anyhow::Result<Option<SocketAddr>> {
        let Some(host) = non_empty_flag(&self.envoy_ready_bind_address) else { return Ok(None) };
        let ip = parse_ip(host)
            .with_context(|| format!("-envoy-ready-bind-address {host:?} must be an IP address"))?;
        Ok(self.ready_port().map(|port| SocketAddr::new(ip, port)))
    }

    /// Returns a warning if only one flag of the readiness listener is set.
    pub(super) fn ready_warning(&self) -> Option<&'static str> {
        (is_set(&self.envoy_ready_bind_address) != self.ready_port().is_some()).then_some(
            "-envoy-ready-bind-address and -envoy-ready-bind-port have no effect unless both are \
             set",
        )
    }

    /// COMPAT: port 0 means unset.
    fn ready_port(&self) -> Option<u16> {
        self.envoy_ready_bind_port.filter(|port| *port != 0)
    }
}

impl PrometheusFlags {
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let path = self.scrape_path();
        let is_path_character = |c: char| c.is_ascii_graphic() && c != '?' && c != '#';
        ensure!(
            path.starts_with('/') && path.chars().all(is_path_character),
            "-prometheus-scrape-path {path:?} must be a path without a query, such as /metrics"
        );
        let has_certificate = is_set(&self.prometheus_cert_file);
        let has_ca = is_set(&self.prometheus_ca_file) || is_set(&self.prometheus_ca_path);
        ensure!(
            has_certificate == is_set(&self.prometheus_key_file) && (has_certificate || !has_ca),
            "TLS for the Prometheus listener requires both -prometheus-cert-file and \
             -prometheus-key-file"
        );
        Ok(())
    }

    pub(super) fn scrape_path(&self) -> &str {
        non_empty_flag(&self.prometheus_scrape_path).unwrap_or(DEFAULT_SCRAPE_PATH)
    }

    pub(super) fn set_flags(&self) -> Vec<&'static str> {
        set_names(&[
            ("-prometheus-scrape-path", is_set(&self.prometheus_scrape_path)),
            ("-prometheus-backend-port", self.prometheus_backend_port.is_some()),
            ("-prometheus-cert-file", is_set(&self.prometheus_cert_file)),
            ("-prometheus-key-file", is_set(&self.prometheus_key_file)),
            ("-prometheus-ca-file", is_set(&self.prometheus_ca_file)),
            ("-prometheus-ca-path", is_set(&self.prometheus_ca_path)),
        ])
    }
}

/// Parses an IP address. It may be `localhost`, and IPv6 needs no brackets.
pub(super) fn parse_ip(host: &str) -> Option<IpAddr> {
    let host = if host == "localhost" { "127.0.0.1" } else { host };
    host.trim_matches(['[', ']']).parse().ok()
}

fn is_set(flag: &Option<String>) -> bool {
    non_empty_flag(flag).is_some()
}

fn set_names(flags: &[(&'static str, bool)]) -> Vec<&'static str> {
    flags.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect()
}
