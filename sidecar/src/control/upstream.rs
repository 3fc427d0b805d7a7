//! Converts the upstreams of the Watch stream from their protobuf form, and validates them.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use lictor_api::mesh::v1;

use crate::{
    target::{Bind, Ejection, Endpoint, PodEndpoint, ServicePort, Target},
    tls::material::CertificateError,
};

/// A part of a message that was skipped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidConfigItem {
    #[error("upstream {id:?}: bind address {address:?} port {port} is not a valid listen address")]
    Bind { id: String, address: String, port: u32 },
    #[error("upstream {id:?}: {path:?} is not an absolute Unix socket path")]
    SocketPath { id: String, path: String },
    #[error("upstream {id:?}: {address:?} is not a valid virtual IP")]
    VirtualAddress { id: String, address: String },
    #[error("upstream {id:?}: endpoint {host:?} port {port} is not a valid address")]
    Endpoint { id: String, host: String, port: u32 },
    #[error("upstream {id:?}: endpoint {host}:{port} has no usable identity")]
    Identity { id: String, host: String, port: u32, source: lictor_api::spiffe::InvalidSpiffeId },
    #[error("upstream {id:?}: the Service's addresses or ports are not valid")]
    ServicePort { id: String },
    #[error("upstream {id:?}: the routes are not valid, so the previous routes stay in effect")]
    Routing { id: String, source: lictor_rules::InvalidRule },
    #[error("the HTTP settings are not valid, so the previous settings stay in effect")]
    HttpSettings(#[source] lictor_rules::InvalidRule),
    #[error("the roots cannot be used")]
    Roots(#[source] CertificateError),
}

pub(super) fn parse_target(
    upstream: v1::Upstream,
    rejected: &mut Vec<InvalidConfigItem>,
) -> Result<Target, InvalidConfigItem> {
    let bind = parse_bind(&upstream)?;
    let mut endpoints = Vec::with_capacity(upstream.endpoints.len());
    for wire in upstream.endpoints {
        match endpoint(&upstream.id, wire) {
            Ok(endpoint) => endpoints.push(endpoint),
            Err(error) => rejected.push(error),
        }
    }
    let mut virtual_addresses = Vec::with_capacity(upstream.virtual_addresses.len());
    for address in upstream.virtual_addresses {
        match address.parse::<IpAddr>() {
            Ok(address) => virtual_addresses.push(address),
            Err(_) => {
                rejected
                    .push(InvalidConfigItem::VirtualAddress { id: upstream.id.clone(), address });
            }
        }
    }
    let invalid = || InvalidConfigItem::ServicePort { id: upstream.id.clone() };
    let service_port =
        upstream.service_port.map(|wire| parse_service_port(&wire).ok_or_else(invalid));
    let mut ejection = upstream.passive_health_check.map(parse_ejection).unwrap_or_default();
    if upstream.pod_addresses {
        // The application chooses the pod, so there is no load balancing to eject it from.
        ejection.max_percent = 0;
    }
    let timeout = Duration::from_millis(upstream.connect_timeout_ms.into());
    Ok(Target {
        connect_timeout: (!timeout.is_zero()).then_some(timeout),
        max_connections: upstream.max_connections.map(|max| max as usize),
        ejection,
        unsupported: Some(upstream.unsupported).filter(|reason| !reason.is_empty()),
        virtual_addresses,
        dialed_directly: upstream.dialed_directly,
        service_port: service_port.transpose()?,
        routes_pod_addresses: upstream.pod_addresses,
        ..Target::new(upstream.service, bind, endpoints)
    })
}

/// Returns the address of the upstream's listener, or `None` for an upstream that is reached only
/// through redirection.
fn parse_bind(upstream: &v1::Upstream) -> Result<Option<Bind>, InvalidConfigItem> {
    let v1::Upstream { id, bind_address: address, bind_port, bind_socket_path: path, .. } =
        upstream;
    let has_route = upstream.service_port.is_some() || upstream.pod_addresses;
    if has_route || !upstream.virtual_addresses.is_empty() {
        return Ok(None);
    }
    if path.is_empty() {
        let bind = bind_address(address, *bind_port).map(Bind::Tcp);
        let (id, address, port) = (id.clone(), address.clone(), *bind_port);
        return bind.map(Some).ok_or(InvalidConfigItem::Bind { id, address, port });
    }
    if !Path::new(path).is_absolute() {
        return Err(InvalidConfigItem::SocketPath { id: id.clone(), path: path.clone() });
    }
    Ok(Some(Bind::Unix(path.into(), upstream.bind_socket_mode)))
}

fn parse_service_port(wire: &v1::ServicePort) -> Option<ServicePort> {
    let addresses = wire.addresses.iter().map(|address| address.parse().ok());
    let plaintext = wire.plaintext_endpoints.iter().map(|address| address.parse().ok());
    let affinity = Duration::from_secs(wire.affinity_seconds.into());
    Some(ServicePort {
        addresses: addresses.collect::<Option<_>>()?,
        port: port_number(wire.port)?,
        is_cluster_ip: wire.is_cluster_ip,
        plaintext_endpoints: plaintext.collect::<Option<_>>()?,
        affinity: (!affinity.is_zero()).then_some(affinity),
    })
}

/// Converts a pod endpoint from its protobuf form. Returns `None` if a port is out of range. Such
/// an endpoint must not fall back to its default port.
fn parse_pod_endpoint(wire: v1::PodEndpoint) -> Option<PodEndpoint> {
    Some(PodEndpoint {
        target_port: Some(u16::try_from(wire.target_port).ok()?).filter(|port| *port > 0),
        default_port: u16::try_from(wire.default_port).ok()?,
        default_port_only: wire.default_port_only,
        second_address: wire.second_address.parse().ok(),
        former_id: wire.former_spiffe_id.parse().ok().map(Box::new),
    })
}

fn port_number(port: u32) -> Option<u16> {
    u16::try_from(port).ok().filter(|port| *port > 0)
}

fn parse_ejection(wire: v1::PassiveHealthCheck) -> Ejection {
    let usual = Ejection::default();
    Ejection {
        failures: wire.max_failures.max(1),
        pause: match wire.base_ejection_time_ms {
            0 => usual.pause,
            millis => Duration::from_millis(millis.into()),
        },
        max_percent: wire.max_ejection_percent.unwrap_or(usual.max_percent).min(100),
    }
}

/// Parses a listener address. An empty address means 127.0.0.1. Returns `None` for port 0.
pub(crate) fn bind_address(address: &str, port: u32) -> Option<SocketAddr> {
    let ip = match address {
        "" | "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        text => text.parse().ok()?,
    };
    Some(SocketAddr::new(ip, port_number(port)?))
}

fn endpoint(id: &str, wire: v1::Endpoint) -> Result<Endpoint, InvalidConfigItem> {
    let (id, host) = (id.to_owned(), wire.address);
    let pod = wire.pod.map_or(Some(None), |pod| parse_pod_endpoint(pod).map(Some));
    let (port, pod) = match (port_number(wire.port), pod) {
        (Some(port), Some(pod)) if !host.is_empty() => (port, pod.map(Arc::new)),
        _ => return Err(InvalidConfigItem::Endpoint { id, host, port: wire.port }),
    };
    match wire.spiffe_id.parse() {
        Ok(spiffe_id) => Ok(Endpoint { host, port, spiffe_id, weight: wire.weight, pod }),
        Err(source) => Err(InvalidConfigItem::Identity { id, host, port: wire.port, source }),
    }
}
