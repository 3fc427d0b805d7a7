//! Parses the values of `-address`, `-bind-address` and `-wan-address`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::{Context, anyhow, ensure};
use lictor_api::types::{agent::AgentService, catalog::ServiceAddress};
use lictor_cli::interfaces::render_address;
use lictor_config::machine::{loopback, wildcard};
use rustls_pki_types::DnsName;

/// COMPAT: the port that Consul registers for a gateway by default.
const DEFAULT_PORT: u16 = 8443;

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
        Self::parse_with_default_port(text, DEFAULT_PORT)
    }

    fn parse_with_default_port(text: &str, default_port: u16) -> anyhow::Result<Self> {
        let (host, port) = split_host_port(text, default_port)?;
        let ip = parse_ip(&host);
        ensure!(
            ip.is_some() || host.is_empty(),
            "{host:?} is not an IP address; write IP:PORT or :PORT"
        );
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
        SocketAddr::new(self.ip.filter(|ip| is_local(*ip)).unwrap_or_else(loopback), self.port)
    }

    /// Returns the address to which the agent's TCP check connects.
    pub(super) fn check_target(self) -> SocketAddr {
        let ip = self.advertised_ip().filter(|ip| is_local(*ip));
        SocketAddr::new(ip.unwrap_or_else(loopback), self.port)
    }

    /// Returns whether `sockets` replace this address without covering it. An address behind NAT
    /// does not count, because its mapping is unknown.
    pub(super) fn is_closed_by(self, sockets: &[SocketAddr]) -> bool {
        let ip = self.advertised_ip();
        let is_cover = |socket: &SocketAddr| {
            socket.port() == self.port
                && (socket.ip().is_unspecified() || ip.is_none_or(|ip| ip == socket.ip()))
        };
        !sockets.is_empty() && ip.is_none_or(is_local) && !sockets.iter().any(is_cover)
    }

    /// Returns the check's target for a gateway without a health listener. `sockets` replace the
    /// registered address, if there are any. The socket that local callers use is preferred.
    pub(super) fn check_target_among(self, sockets: &[SocketAddr]) -> SocketAddr {
        let best = sockets.iter().min_by_key(|socket| {
            let has_other_ip = !socket.ip().is_unspecified() && Some(socket.ip()) != self.ip;
            (socket.port() != self.port, has_other_ip)
        });
        match best {
            Some(any) if any.ip().is_unspecified() => SocketAddr::new(loopback(), any.port()),
            Some(socket) => *socket,
            None => self.check_target(),
        }
    }
}

/// Parses `NAME=IP:PORT`.
pub(super) fn parse_bind_address(
    text: &str,
    default_port: u16,
) -> anyhow::Result<(&str, SocketAddr)> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    let (name, address) = pair.context("expected NAME=IP:PORT, as in lan=10.0.0.5:8443")?;
    let GatewayAddress { ip, port } =
        GatewayAddress::parse_with_default_port(address, default_port)?;
    Ok((name, SocketAddr::new(ip.unwrap_or_else(wildcard), port)))
}

/// Parses `HOST:PORT` or `HOST`. A host name is kept, so that other datacenters resolve it.
pub(super) fn parse_wan_address(text: &str, default_port: u16) -> anyhow::Result<ServiceAddress> {
    let (host, port) = split_host_port(text, default_port)?;
    let address = match parse_ip(&host) {
        Some(ip) => (!ip.is_unspecified()).then(|| ip.to_string()),
        None => DnsName::try_from(host.as_str()).is_ok().then(|| host.clone()),
    };
    let address = address.with_context(|| {
        format!(
            "other datacenters cannot connect to {host:?}; write an IP address or a host name, as \
             in gateway.example.com:{port}"
        )
    })?;
    Ok(ServiceAddress { address, port })
}

/// Renders an address template and splits the result. The host is empty for `:PORT`.
fn split_host_port(text: &str, default_port: u16) -> anyhow::Result<(String, u16)> {
    let rendered = render_address(text).map_err(|error| anyhow!(error))?;
    let rendered = rendered.trim();
    ensure!(!rendered.contains("://"), "write the address without a scheme");
    let (host, port) = match rendered.rsplit_once(':') {
        Some((host, port)) if parse_ip(rendered).is_none() => (host, port.parse::<u16>().ok()),
        _ => (rendered, Some(default_port)),
    };
    let port = port.filter(|port| *port != 0).context("the port must be from 1 to 65535")?;
    // Without this error, a mistyped interface name would select all interfaces.
    ensure!(
        !host.is_empty() || !text.trim_start().starts_with("{{"),
        "the template matches no address on this machine"
    );
    Ok((host.to_owned(), port))
}

/// Returns whether this machine can listen on `ip`.
pub(super) fn is_local(ip: IpAddr) -> bool {
    UdpSocket::bind((ip, 0)).is_ok()
}

fn parse_ip(host: &str) -> Option<IpAddr> {
    if host == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { lictor_api::ip::parse(host) }
}
