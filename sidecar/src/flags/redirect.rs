//! `lictor-sidecar redirect`: installs the kernel rules that redirect a pod's connections to its
//! sidecar. It runs in an init container, so the sidecar itself never needs NET_ADMIN.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use lictor_api::{
    contract::{ENV_PLAINTEXT_PORT, REDIRECTED_PORT},
    network::Network,
    pod_rules::NetworkPort,
};
use lictor_redirect::Rules;

use super::integer_in_range;

const MAX_PORT_NUMBER: u32 = u16::MAX as u32;

/// Selects the connections to redirect to the sidecar.
#[derive(Debug, Args)]
pub(crate) struct RedirectFlags {
    /// Port on 127.0.0.1 and ::1 at which the sidecar accepts outbound connections
    #[arg(long, value_name = "PORT", default_value_t = REDIRECTED_PORT,
        value_parser = integer_in_range::<u16>(1..=MAX_PORT_NUMBER))]
    port: u16,
    /// Users whose connections are not redirected; must include the sidecar's user
    #[arg(long, value_name = "UID", value_delimiter = ',', required = true,
        value_parser = integer_in_range::<u32>(0..=u32::MAX))]
    exclude_uid: Vec<u32>,
    /// Destination ports that bypass the sidecar
    #[arg(long, value_name = "PORT", value_delimiter = ',',
        value_parser = integer_in_range::<u16>(0..=MAX_PORT_NUMBER))]
    exclude_outbound_port: Vec<u16>,
    /// Destination networks that bypass the sidecar, such as 10.0.0.0/8
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    exclude_outbound_cidr: Vec<Network>,
    /// Sidecar and application ports that accept inbound connections; all others are blocked
    /// [default: all]
    #[arg(long, value_name = "PORT", value_delimiter = ',',
        value_parser = integer_in_range::<u16>(0..=MAX_PORT_NUMBER))]
    open_inbound_port: Vec<u16>,
    /// Ports that accept inbound connections from one network, such as 8443=10.0.0.0/16
    #[arg(long, value_name = "PORT=CIDR", value_delimiter = ',', requires = "open_inbound_port")]
    open_to_network: Vec<NetworkPort>,
    /// Port to which inbound connections to all other ports are redirected; the sidecar listens on
    /// it in permissive mode [default: these connections are refused]
    #[arg(long, env = ENV_PLAINTEXT_PORT, value_name = "PORT", requires = "open_inbound_port",
        value_parser = integer_in_range::<u16>(1..=MAX_PORT_NUMBER))]
    plaintext_port: Option<u16>,
}

impl RedirectFlags {
    /// Installs the rules, replacing any earlier ones.
    pub(crate) fn run(&self) -> anyhow::Result<ExitCode> {
        let rules = Rules {
            port: self.port,
            excluded_users: self.exclude_uid.clone(),
            excluded_ports: self.exclude_outbound_port.clone(),
            excluded_networks: self.exclude_outbound_cidr.clone(),
            open_ports: self.open_inbound_port.clone(),
            network_ports: self.open_to_network.clone(),
            plaintext_port: self.plaintext_port,
            resolver: None,
        };
        rules.apply().context("failed to install the redirection rules")?;
        Ok(ExitCode::SUCCESS)
    }
}
