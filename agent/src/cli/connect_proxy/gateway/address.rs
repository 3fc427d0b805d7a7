//! Parses the values of `-address` and `-bind-address`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::{Context, anyhow, bail};
use lictor_api::types::agent::AgentService;
use lictor_cli::interfaces::render_address;

/// COMPAT: the port that Consul registers for a gateway by default.
const DEFAULT_PORT: u16 = 8443;
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The address of a gateway's registration and health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GatewayAddress {
    /// `None` if only a port was given.
    pub(super) ip: Option<IpAddr>,
    pub(super) port: u16,
}

impl Default for GatewayAddress {
    fn default() -> Self {
        Self { ip: None, port: DEFAULT_PORT }
    }
}

impl GatewayAddress {
    /// Parses `IP:PORT`, `IP` or `:PORT`. The text may be an address template.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let rendered = render_address(text).map_err(|error| anyhow!(error))?;
        let rendered = rendered.trim();
        let (host, port) = match rendered.rsplit_once(':') {
            Some((host, port)) if parse_ip(rendered).is_none() => (host, port.parse::<u16>().ok()),
            _ => (rendered, Some(DEFAULT_PORT)),
        };
        let port = port.filter(|port| *port != 0).context("the port must be from 1 to 65535")?;
        let ip = match host {
            // Without this error, a mistyped interface name would select all interfaces.
            "" if text.trim_start().starts_with("{{") => {
                bail!("the template matches no address on this machine")
            }
            "" => None,
            _ => Some(parse_ip(host).with_context(|| {
                format!("{host:?} is not an IP address; write IP:PORT or :PORT")
            })?),
        };
        Ok(Self { ip, port })
    }

    /// Returns the address of a registered service, or `None` if the service has no port.
    pub(super) fn of_service(service: &AgentService) -> Option<Self> {
        (service.port != 0).then(|| Self { ip: parse_ip(&service.address), port: service.port })
    }

    /// Returns the IP address for the catalog. `None` selects the agent's address.
    pub(super) fn advertised_ip(self) -> Option<IpAddr> {
        self.ip.filter(|ip| !ip.is_unspecified())
    }

    /// Returns the address of the health listener. It is on loopback if the gateway advertises no
    /// address of this machine, as behind NAT.
    pub(super) fn health_listener(self) -> SocketAddr {
        SocketAddr::new(self.ip.filter(|ip| is_local(*ip)).unwrap_or(LOOPBACK), self.port)
    }

    /// Returns the address to which the agent's TCP check connects.
    pub(super) fn check_target(self) -> SocketAddr {
        let ip = self.advertised_ip().filter(|ip| is_local(*ip));
        SocketAddr::new(ip.unwrap_or(LOOPBACK), self.port)
    }
}

/// Parses `NAME=IP:PORT`.
pub(super) fn parse_bind_address(text: &str) -> anyhow::Result<(&str, SocketAddr)> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, address) = pair.context("expected NAME=IP:PORT, as in lan=10.0.0.5:8443")?;
    let GatewayAddress { ip, port } = GatewayAddress::parse(address)?;
    Ok((name, SocketAddr::new(ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port)))
}

/// Returns whether this machine can listen on `ip`.
pub(super) fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if host == "localhost" { Some(LOOPBACK) } else { bracketed.unwrap_or(host).parse().ok() }
}
