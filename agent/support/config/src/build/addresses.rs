//! Builds the addresses that the agent listens on and advertises.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
    ops::RangeInclusive,
    path::PathBuf,
};

use lictor_api::{contract::GRPC_TLS_PORT, ip};

use super::{
    ConfigError, is_private,
    runtime::{Listen, RuntimeConfig},
    source::{Ports, Source},
};
use crate::machine;

pub(super) fn parse_ip(key: &str, text: &str) -> Result<IpAddr, ConfigError> {
    // COMPAT: Consul's documentation writes IPv6 addresses in brackets, as in `[::]`.
    let address = ip::parse(text.trim());
    address.ok_or_else(|| ConfigError::invalid(key, format!("{text:?} is not an IP address")))
}

/// In a pod with an IPv6 address, makes `0.0.0.0` stand for both families. The chart cannot know the
/// cluster's family.
pub(super) fn widen_pod_listeners(source: &mut Source) {
    let is_pod = source.kubernetes.as_ref().is_some_and(|kubernetes| {
        kubernetes.enabled != Some(false) && kubernetes.host.as_ref().is_none_or(String::is_empty)
    });
    if !is_pod || !source.advertise_addr.as_deref().is_some_and(ip::is_ipv6) {
        return;
    }
    let addresses = &mut source.addresses;
    // An IPv6 socket for DNS does not accept IPv4.
    for (address, widened) in [
        (&mut source.bind_addr, "::"),
        (&mut addresses.https, "::"),
        (&mut addresses.grpc_tls, "::"),
        (&mut addresses.dns, "0.0.0.0 ::"),
    ] {
        if address.as_deref() == Some("0.0.0.0") {
            *address = Some(widened.to_owned());
        }
    }
}

/// The addresses at which other agents reach this agent.
pub(super) struct Advertised {
    /// The address of server RPC and gossip, whose default follows the advertised family.
    pub(super) bind: IpAddr,
    pub(super) lan: IpAddr,
    pub(super) wan: IpAddr,
    /// Addresses by tag: the per-family ones such as `lan_ipv4`, plus `tagged_addresses`.
    pub(super) tagged: BTreeMap<String, String>,
}

/// Resolves the advertised addresses.
///
/// `advertise_addr` takes precedence over `advertise_addr_ipv4` and then `advertise_addr_ipv6`. The
/// WAN keys work the same way and default to the LAN address. Adds a warning if the bind address
/// cannot accept connections to the advertised one.
pub(super) fn advertised(
    source: &Source,
    dev: bool,
    warnings: &mut Vec<String>,
) -> Result<Advertised, ConfigError> {
    let bind = source.bind_addr.as_deref().map(|text| parse_ip("bind_addr", text)).transpose()?;
    let bind = bind.or(dev.then_some(Ipv4Addr::LOCALHOST.into()));
    let lan = [
        ("advertise_addr", None, &source.advertise_addr),
        ("advertise_addr_ipv4", Some("lan_ipv4"), &source.advertise_addr_ipv4),
        ("advertise_addr_ipv6", Some("lan_ipv6"), &source.advertise_addr_ipv6),
    ];
    let wan = [
        ("advertise_addr_wan", None, &source.advertise_addr_wan),
        ("advertise_addr_wan_ipv4", Some("wan_ipv4"), &source.advertise_addr_wan_ipv4),
        ("advertise_addr_wan_ipv6", Some("wan_ipv6"), &source.advertise_addr_wan_ipv6),
    ];
    let mut tagged = BTreeMap::new();
    let lan = match first_configured(lan, &mut tagged)?.or(bind.filter(|it| !it.is_unspecified())) {
        Some(address) => address,
        None => {
            let uses_ipv6 =
                joins_only_ipv6(&source.retry_join) && bind.is_none_or(|it| it.is_ipv6());
            let addresses = match uses_ipv6 {
                true => machine::addresses_without_bridges(),
                false => machine::addresses(),
            };
            let detected = detect_address(bind, &addresses)?;
            warnings.extend(join_family_warning(detected, &source.retry_join));
            detected
        }
    };
    let wan = first_configured(wan, &mut tagged)?.unwrap_or(lan);
    let bind = bind.unwrap_or(match lan.is_ipv6() || wan.is_ipv6() {
        true => Ipv6Addr::UNSPECIFIED.into(),
        false => Ipv4Addr::UNSPECIFIED.into(),
    });
    if bind.is_ipv4() && lan.is_ipv6() {
        warnings.push(format!(
            "other agents cannot reach this agent at advertise_addr {lan}, because bind_addr \
             {bind} accepts only IPv4 connections: set bind_addr to \"::\""
        ));
    }
    tagged.extend(source.tagged_addresses.clone());
    Ok(Advertised { bind, lan, wan, tagged })
}

fn joins_only_ipv6(join: &[String]) -> bool {
    !join.is_empty() && join.iter().all(|it| ip::is_ipv6(it) || it.parse::<SocketAddrV6>().is_ok())
}

/// A private IPv4 address is preferred, even if the other agents use IPv6.
pub(super) fn join_family_warning(detected: IpAddr, join: &[String]) -> Option<String> {
    (detected.is_ipv4() && joins_only_ipv6(join)).then(|| {
        format!(
            "this agent advertises the IPv4 address {detected}, but joins only IPv6 addresses: \
             set advertise_addr to an address that the other agents can reach"
        )
    })
}

/// Validates all `choices` and returns the first address that is set. Also adds each per-family
/// address to `tagged`.
fn first_configured(
    choices: [(&str, Option<&str>, &Option<String>); 3],
    tagged: &mut BTreeMap<String, String>,
) -> Result<Option<IpAddr>, ConfigError> {
    let mut first = None;
    for (key, tag, text) in choices {
        let Some(text) = text.as_deref().filter(|text| !text.is_empty()) else { continue };
        let address = parse_ip(key, text)?;
        if address.is_unspecified() {
            return Err(ConfigError::invalid(key, format!("cannot be {address}")));
        }
        if let Some(tag) = tag {
            if tag.ends_with("_ipv4") != address.is_ipv4() {
                return Err(ConfigError::invalid(
                    key,
                    format!("{address} has the wrong IP version"),
                ));
            }
            tagged.insert(tag.to_owned(), address.to_string());
        }
        first = first.or(Some(address));
    }
    Ok(first)
}

/// Chooses among the machine's `addresses`: a private IPv4 address, a private IPv6 address, or any
/// IPv6 address. `wildcard` is the configured bind address.
///
/// # Errors
/// Fails if there is no address, or if there are several and the operator has to choose.
pub(super) fn detect_address(
    wildcard: Option<IpAddr>,
    addresses: &[IpAddr],
) -> Result<IpAddr, ConfigError> {
    let allows_ipv6 = wildcard.is_none_or(|it| it.is_ipv6());
    // A machine with only public IPv4 still needs a decision by the operator.
    let allows_public = allows_ipv6 && (wildcard.is_some() || machine::is_ipv6_only(addresses));
    let rank = |ip: &IpAddr| match (ip.is_ipv4(), is_private(ip)) {
        (true, is_private) => is_private.then_some(0),
        (false, true) => allows_ipv6.then_some(1),
        (false, false) => allows_public.then_some(2),
    };
    let best = addresses.iter().filter_map(rank).min().ok_or(ConfigError::NoPrivateAddress)?;
    match Vec::from_iter(addresses.iter().copied().filter(|ip| rank(ip) == Some(best))) {
        found if found.len() == 1 => Ok(found[0]),
        found if found[0].is_ipv4() => Err(ConfigError::ManyPrivateAddresses),
        found => Err(ConfigError::ManyIpv6Addresses(found)),
    }
}

/// Returns the configured or default port, or `None` if a value of 0 or less disables it.
pub(super) fn port(
    key: &str,
    given: Option<i32>,
    default: i32,
) -> Result<Option<u16>, ConfigError> {
    match given.unwrap_or(default) {
        port if port <= 0 => Ok(None),
        port => u16::try_from(port).map(Some).map_err(|_| {
            ConfigError::invalid(
                key,
                format!("{port} is not a port; use 1 to 65535, or -1 to turn it off"),
            )
        }),
    }
}

/// Like [`port`], for a port that cannot be disabled.
pub(super) fn required_port(
    key: &str,
    given: Option<i32>,
    default: i32,
) -> Result<u16, ConfigError> {
    port(key, given, default)?.ok_or_else(|| {
        ConfigError::invalid(
            key,
            format!(
                "is {}; this port is required and must be 1 to 65535",
                given.unwrap_or(default)
            ),
        )
    })
}

/// Returns the port range for sidecars. The range is empty if either end is 0 or less.
pub(super) fn sidecar_ports(ports: &Ports) -> Result<RangeInclusive<u16>, ConfigError> {
    let min = port("ports.sidecar_min_port", ports.sidecar_min_port, 21000)?;
    let max = port("ports.sidecar_max_port", ports.sidecar_max_port, 21255)?;
    port_range(("ports.sidecar_min_port", min), ("sidecar_max_port", max))
}

/// Returns the port range for exposed checks. The range is empty if either end is 0 or less.
pub(super) fn expose_ports(ports: &Ports) -> Result<RangeInclusive<u16>, ConfigError> {
    let min = port("ports.expose_min_port", ports.expose_min_port, 21500)?;
    let max = port("ports.expose_max_port", ports.expose_max_port, 21755)?;
    port_range(("ports.expose_min_port", min), ("expose_max_port", max))
}

fn port_range(
    (min_key, min): (&'static str, Option<u16>),
    (max_key, max): (&str, Option<u16>),
) -> Result<RangeInclusive<u16>, ConfigError> {
    let (Some(min), Some(max)) = (min, max) else { return Ok(RangeInclusive::new(1, 0)) };
    if min > max {
        let problem = format!("is {min}, greater than {max_key}, which is {max}");
        return Err(ConfigError::invalid(min_key, problem));
    }
    Ok(min..=max)
}

/// Rejects a configuration in which two listeners would bind the same address and port.
pub(super) fn check_port_conflicts(config: &RuntimeConfig) -> Result<(), ConfigError> {
    let listen = &config.listen;
    let agents = |port, ip| vec![SocketAddr::new(ip, port)];
    let ports = [
        ("ports.http", listen.http.clone()),
        ("ports.https", listen.https.clone()),
        ("ports.grpc", listen.grpc.clone()),
        ("ports.grpc_tls", listen.grpc_tls.clone()),
        ("ports.dns", listen.dns.clone()),
        ("ports.serf_lan", agents(config.serf_lan_port, config.serf_lan_bind)),
        ("ports.serf_wan", agents(config.serf_wan_port, config.serf_wan_bind)),
        ("ports.server", agents(config.server_port, config.bind_addr)),
    ];
    // The last entry, `ports.server`, applies only to servers.
    let ports = &ports[..ports.len() - usize::from(!config.server)];
    for (at, (key, addresses)) in ports.iter().enumerate() {
        let others =
            ports[..at].iter().flat_map(|(key, own)| own.iter().map(move |own| (key, own)));
        for (other, own) in others {
            let overlaps = |address: &&SocketAddr| {
                let any = own.ip().is_unspecified() || address.ip().is_unspecified();
                own.port() != 0 && own.port() == address.port() && (any || own.ip() == address.ip())
            };
            if let Some(address) = addresses.iter().find(overlaps) {
                let port = address.port();
                let text = format!("{other} and {key} are both {port}; give each its own port");
                return Err(ConfigError::Conflict(text));
            }
        }
    }
    Ok(())
}

/// Returns the addresses that each protocol listens on.
pub(super) fn listen(source: &Source, server: bool, dev: bool) -> Result<Listen, ConfigError> {
    let client = source.client_addr.as_deref().unwrap_or("127.0.0.1");
    let (addresses, ports) = (&source.addresses, &source.ports);
    let tcp = |key: &str,
               given: &Option<String>,
               port: Option<u16>|
     -> Result<Vec<SocketAddr>, ConfigError> {
        let Some(port) = port else { return Ok(Vec::new()) };
        let (key, text) = match given.as_deref().filter(|text| !text.is_empty()) {
            Some(text) => (format!("addresses.{key}"), text),
            None => ("client_addr".to_owned(), client),
        };
        let is_socket = |address: &&str| address.starts_with("unix://");
        if let Some(socket) = text.split_whitespace().find(is_socket)
            && !matches!(&*key, "client_addr" | "addresses.http")
        {
            let problem = format!("{socket:?}: only HTTP without TLS supports Unix sockets");
            return Err(ConfigError::invalid(&key, problem));
        }
        text.split_whitespace()
            .filter(|address| !is_socket(address))
            .map(|address| Ok(SocketAddr::new(parse_ip(&key, address)?, port)))
            .collect()
    };
    let http_port = port("ports.http", ports.http, 8500)?;
    let http_text = addresses.http.as_deref().filter(|text| !text.is_empty()).unwrap_or(client);
    let http_unix = http_text
        .split_whitespace()
        .filter_map(|address| address.strip_prefix("unix://"))
        .filter(|_| http_port.is_some())
        .map(PathBuf::from)
        .collect();
    Ok(Listen {
        http: tcp("http", &addresses.http, http_port)?,
        http_unix,
        https: tcp("https", &addresses.https, port("ports.https", ports.https, -1)?)?,
        grpc: tcp(
            "grpc",
            &addresses.grpc,
            port("ports.grpc", ports.grpc, if dev { 8502 } else { -1 })?,
        )?,
        grpc_tls: tcp(
            "grpc_tls",
            &addresses.grpc_tls,
            port(
                "ports.grpc_tls",
                ports.grpc_tls,
                if server { i32::from(GRPC_TLS_PORT) } else { -1 },
            )?,
        )?,
        dns: tcp("dns", &addresses.dns, port("ports.dns", ports.dns, 8600)?)?,
    })
}
