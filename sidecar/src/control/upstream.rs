//! Converts the upstreams of the Watch stream from their protobuf form, and validates them.

use std::{
    mem,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::Path,
    sync::Arc,
    time::Duration,
};

use lictor_api::{
    mesh::v1::{self, load_balancer::Policy, service_port::Role},
    names::prefix,
};
use lictor_sidecar_base::target::{
    Balancing, Bind, Ejection, Endpoint, ExternalDestination, GatewayHop, PodEndpoint,
    ServerErrorEjection, ServicePort, ServiceSubset, Target,
};
use lictor_sidecar_net::tls::material::CertificateError;
use rustls_pki_types::DnsName;

/// Maximum number of endpoints that `least_request` compares, which bounds the cost of a request.
const MAX_CHOICE_COUNT: u32 = 100;
/// A remote problem is cut to this length, because each failed call logs it.
const MAX_PROBLEM_BYTES: usize = 512;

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
    #[error("upstream {id:?}: endpoint {host:?} port {port} has no usable identity")]
    Identity { id: String, host: String, port: u32, source: lictor_api::spiffe::InvalidSpiffeId },
    #[error(
        "upstream {id:?}: endpoint {host:?} port {port} is marked as plaintext, which is valid only for a \
         route's backend without an identity"
    )]
    Plaintext { id: String, host: String, port: u32 },
    #[error(
        "upstream {id:?}: endpoint {host:?} port {port}: {name:?} is not a valid TLS server name"
    )]
    ServerName { id: String, host: String, port: u32, name: String },
    #[error("upstream {id:?}: destination {address:?} port {port} is not a valid address")]
    Destination { id: String, address: String, port: u32 },
    #[error("upstream {id:?}: the Service's addresses or ports are not valid")]
    ServicePort { id: String },
    #[error("upstream {id:?}: the routes are not valid, so the previous routes stay in effect")]
    Routing { id: String, source: lictor_rules::InvalidRule },
    #[error("virtual host {host:?}: the route {route:?} is not valid")]
    GatewayRoute { host: String, route: String, source: lictor_rules::InvalidRule },
    #[error("the roots cannot be used")]
    Roots(#[source] CertificateError),
}

/// Converts an upstream that the application reaches through a listener or through redirection.
pub(super) fn parse_target(
    mut upstream: v1::Upstream,
    is_gateway: bool,
    rejected: &mut Vec<InvalidConfigItem>,
) -> Result<Target, InvalidConfigItem> {
    let bind = parse_bind(&upstream)?;
    let invalid = || InvalidConfigItem::ServicePort { id: upstream.id.clone() };
    let service_port =
        upstream.service_port.as_ref().map(|wire| parse_service_port(wire).ok_or_else(invalid));
    let service_port = service_port.transpose()?;
    let destination = upstream.destination.take().map(|wire| parse_destination(&upstream.id, wire));
    let (destination, sni_route) = (destination.transpose()?, upstream.sni_route.take());
    let mut virtual_addresses = Vec::with_capacity(upstream.virtual_addresses.len());
    for address in mem::take(&mut upstream.virtual_addresses) {
        match address.parse::<IpAddr>() {
            Ok(address) => virtual_addresses.push(address),
            Err(_) => {
                rejected
                    .push(InvalidConfigItem::VirtualAddress { id: upstream.id.clone(), address });
            }
        }
    }
    let (dialed_directly, routes_pod_addresses) =
        (upstream.dialed_directly, upstream.pod_addresses);
    let mut cluster = parse_cluster(upstream, is_gateway, rejected);
    if routes_pod_addresses {
        // The application chooses the pod, so there is no load balancing to eject it from.
        cluster.ejection.max_percent = 0;
        cluster.server_error_ejection.max_percent = Some(0);
    }
    Ok(Target {
        bind,
        virtual_addresses,
        dialed_directly,
        service_port,
        routes_pod_addresses,
        sni_route,
        destination,
        ..cluster
    })
}

/// Converts the endpoints, limits and load balancing settings of an upstream. The result has no
/// listener or address of its own.
pub(super) fn parse_cluster(
    upstream: v1::Upstream,
    is_gateway: bool,
    rejected: &mut Vec<InvalidConfigItem>,
) -> Target {
    let is_route_backend =
        upstream.service_port.as_ref().is_some_and(|it| it.role() == Role::Backend);
    let allows_plaintext = is_gateway && upstream.is_gateway_backend || is_route_backend;
    let id = &upstream.id;
    let endpoints = parse_endpoints(id, upstream.endpoints, allows_plaintext, rejected);
    let backup_endpoints =
        parse_endpoints(id, upstream.backup_endpoints, allows_plaintext, rejected);
    let timeout = Duration::from_millis(upstream.connect_timeout_ms.into());
    let check = upstream.passive_health_check.unwrap_or_default();
    let remote_problem = prefix(&upstream.remote_problem, MAX_PROBLEM_BYTES);
    let (service, written_name) = if upstream.resolved_service.is_empty() {
        (upstream.service, None)
    } else {
        (upstream.resolved_service, Some(upstream.service))
    };
    Target {
        written_name,
        connect_timeout: (!timeout.is_zero()).then_some(timeout),
        max_connections: upstream.max_connections.map(|max| max as usize),
        max_concurrent_requests: upstream.max_concurrent_requests.map(|max| max as usize),
        max_pending_requests: upstream.max_pending_requests.map(|max| max as usize),
        balancing: upstream.load_balancer.map(parse_balancing).unwrap_or_default(),
        ejection: parse_ejection(check),
        server_error_ejection: parse_server_error_ejection(check),
        unsupported: Some(upstream.unsupported).filter(|reason| !reason.is_empty()),
        backup_endpoints,
        active_target: upstream.active_target.map(parse_subset),
        backup_target: upstream.backup_target.map(parse_subset),
        pending_targets: upstream.pending_targets.into_iter().map(parse_subset).collect(),
        preferred_pending_targets: upstream.preferred_pending_targets as usize,
        remote_problem: (!remote_problem.is_empty()).then(|| remote_problem.to_owned()),
        ..Target::new(service, None, endpoints)
    }
}

fn parse_subset(wire: v1::ServiceSubset) -> Arc<ServiceSubset> {
    let v1::ServiceSubset { service, subset, datacenter } = wire;
    let datacenter = (!datacenter.is_empty()).then(|| Arc::<str>::from(datacenter));
    Arc::new(ServiceSubset { service, subset, datacenter })
}

fn parse_endpoints(
    id: &str,
    messages: Vec<v1::Endpoint>,
    allows_plaintext: bool,
    rejected: &mut Vec<InvalidConfigItem>,
) -> Vec<Endpoint> {
    let mut endpoints = Vec::with_capacity(messages.len());
    for wire in messages {
        match endpoint(id, wire, allows_plaintext) {
            Ok(endpoint) => endpoints.push(endpoint),
            Err(error) => rejected.push(error),
        }
    }
    endpoints
}

fn parse_balancing(wire: v1::LoadBalancer) -> Balancing {
    match wire.policy() {
        Policy::Default => Balancing::Default,
        Policy::RoundRobin => Balancing::RoundRobin,
        Policy::Random => Balancing::Random,
        Policy::LeastRequest => {
            Balancing::LeastRequest { choice_count: wire.choice_count.clamp(2, MAX_CHOICE_COUNT) }
        }
        Policy::RingHash => Balancing::RingHash {
            min_size: wire.min_ring_size,
            max_size: if wire.max_ring_size == 0 { u64::MAX } else { wire.max_ring_size },
        },
        Policy::Maglev => Balancing::Maglev,
    }
}

/// Returns the address of the upstream's listener, or `None` for an upstream that is reached only
/// through redirection or a gateway's routes.
fn parse_bind(upstream: &v1::Upstream) -> Result<Option<Bind>, InvalidConfigItem> {
    let v1::Upstream { id, bind_address: address, bind_port, bind_socket_path: path, .. } =
        upstream;
    let has_route = upstream.service_port.is_some()
        || upstream.pod_addresses
        || upstream.sni_route.is_some()
        || upstream.destination.is_some();
    if has_route || upstream.is_gateway_backend || !upstream.virtual_addresses.is_empty() {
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

fn parse_destination(
    id: &str,
    v1::ExternalDestination { address, port }: v1::ExternalDestination,
) -> Result<ExternalDestination, InvalidConfigItem> {
    match (lictor_api::ip::parse(&address), port_number(port)) {
        (Some(ip), Some(port)) => Ok(ExternalDestination::Address(SocketAddr::new(ip, port))),
        (None, Some(port)) if !address.is_empty() => Ok(ExternalDestination::Host(address, port)),
        _ => Err(InvalidConfigItem::Destination { id: id.to_owned(), address, port }),
    }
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
        role: wire.role.try_into().ok()?,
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

fn parse_server_error_ejection(wire: v1::PassiveHealthCheck) -> ServerErrorEjection {
    const MAX_REPEATED_EJECTION_TIME: Duration = Duration::from_secs(300);
    let usual = ServerErrorEjection::default();
    let (base_time, max_time) = match Duration::from_millis(wire.base_ejection_time_ms.into()) {
        Duration::ZERO => (usual.base_time, usual.max_time),
        written => (written, written.max(MAX_REPEATED_EJECTION_TIME)),
    };
    ServerErrorEjection {
        errors: if wire.max_failures == 0 { usual.errors } else { wire.max_failures },
        base_time,
        max_time,
        max_percent: wire.max_ejection_percent.map(|percent| percent.min(100)),
        enforcing_percent: wire.enforcing_percent.unwrap_or(usual.enforcing_percent).min(100),
    }
}

/// Parses a listener address. An empty address means 127.0.0.1. Returns `None` for port 0.
pub(crate) fn bind_address(address: &str, port: u32) -> Option<SocketAddr> {
    let ip = match address {
        "" | "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
        text => lictor_api::ip::parse(text)?,
    };
    Some(SocketAddr::new(ip, port_number(port)?))
}

fn endpoint(
    id: &str,
    wire: v1::Endpoint,
    allows_plaintext: bool,
) -> Result<Endpoint, InvalidConfigItem> {
    let (id, host) = (id.to_owned(), wire.address);
    let pod = wire.pod.map_or(Some(None), |pod| parse_pod_endpoint(pod).map(Some));
    let (port, pod) = match (port_number(wire.port), pod) {
        (Some(port), Some(pod)) if !host.is_empty() => (port, pod.map(Arc::new)),
        _ => return Err(InvalidConfigItem::Endpoint { id, host, port: wire.port }),
    };
    let weight = wire.weight;
    let is_gateway = !wire.server_name.is_empty() || !wire.gateway.is_empty();
    if is_gateway && DnsName::try_from(wire.server_name.as_str()).is_err() {
        let name = wire.server_name;
        return Err(InvalidConfigItem::ServerName { id, host, port: wire.port, name });
    }
    if wire.is_plaintext {
        return match allows_plaintext && wire.spiffe_id.is_empty() && !is_gateway {
            true => Ok(Endpoint { host, port, spiffe_id: None, weight, pod: None, gateway: None }),
            false => Err(InvalidConfigItem::Plaintext { id, host, port: wire.port }),
        };
    }
    let (name, server_name) = (wire.gateway, wire.server_name);
    let (backend_count, backend_hash) = (wire.backend_count as usize, wire.backend_hash);
    let other_ids = wire.other_spiffe_ids.iter().filter_map(|id| id.parse().ok()).collect();
    let gateway = is_gateway.then(|| {
        Arc::new(GatewayHop { name, server_name, backend_count, backend_hash, other_ids })
    });
    match wire.spiffe_id.parse() {
        Ok(identity) => {
            Ok(Endpoint { host, port, spiffe_id: Some(identity), weight, pod, gateway })
        }
        Err(source) => Err(InvalidConfigItem::Identity { id, host, port: wire.port, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint_message(port: u32) -> v1::Endpoint {
        let spiffe_id = "spiffe://t.consul/ns/default/dc/dc1/svc/web".to_owned();
        v1::Endpoint { address: "10.0.0.1".into(), port, spiffe_id, weight: 1, ..<_>::default() }
    }

    #[test]
    fn cluster_has_backup_endpoints_and_request_limits() {
        let upstream = v1::Upstream {
            endpoints: vec![endpoint_message(1)],
            backup_endpoints: vec![endpoint_message(2), endpoint_message(0)],
            max_concurrent_requests: Some(3),
            max_pending_requests: Some(0),
            ..<_>::default()
        };
        let mut rejected = Vec::new();
        let target = parse_cluster(upstream, false, &mut rejected);
        assert_eq!((target.endpoints[0].port, target.backup_endpoints[0].port), (1, 2));
        assert_eq!((target.backup_endpoints.len(), rejected.len()), (1, 1));
        assert_eq!(
            (target.max_concurrent_requests, target.max_pending_requests),
            (Some(3), Some(0))
        );
        assert_eq!((target.bind, target.ejection), (None, Ejection::default()));
        assert_eq!(target.server_error_ejection, ServerErrorEjection::default());
    }

    #[test]
    fn gateway_endpoint_needs_a_valid_server_name() {
        let parse = |server_name: &str| {
            let (gateway, server_name) = ("egress".to_owned(), server_name.to_owned());
            endpoint("db", v1::Endpoint { gateway, server_name, ..endpoint_message(1) }, false)
        };
        let hop = parse("v2.my_db.default").unwrap().gateway.unwrap();
        assert_eq!([hop.name.as_str(), hop.server_name.as_str()], ["egress", "v2.my_db.default"]);
        for invalid in ["", "10.0.0.1", "a b", "*.default"] {
            let error = parse(invalid).unwrap_err().to_string();
            assert!(error.ends_with("is not a valid TLS server name"), "{error}");
        }
        assert_eq!(endpoint("db", endpoint_message(1), false).unwrap().gateway, None);
    }

    #[test]
    fn destination_has_an_address_and_no_listener() {
        let parse = |address: &str, port| {
            let destination = Some(v1::ExternalDestination { address: address.to_owned(), port });
            let upstream = v1::Upstream { destination, ..<_>::default() };
            let target = parse_target(upstream, false, &mut Vec::new()).ok()?;
            assert_eq!(target.bind, None);
            target.destination
        };
        let address = ExternalDestination::Address("[fd00::1]:443".parse().unwrap());
        assert_eq!(parse("fd00::1", 443), Some(address));
        assert_eq!(parse("db.test", 1), Some(ExternalDestination::Host("db.test".to_owned(), 1)));
        assert_eq!([parse("", 1), parse("db.test", 0)], [None, None]);
    }

    #[test]
    fn passive_health_check_configures_ejection_for_server_errors() {
        let rules = parse_server_error_ejection(v1::PassiveHealthCheck {
            max_failures: 2,
            base_ejection_time_ms: 8_000,
            max_ejection_percent: Some(500),
            enforcing_percent: Some(0),
        });
        let base_time = Duration::from_secs(8);
        let expected = ServerErrorEjection {
            errors: 2,
            base_time,
            max_time: Duration::from_secs(300),
            max_percent: Some(100),
            enforcing_percent: 0,
        };
        assert_eq!(rules, expected);
    }

    #[test]
    fn load_balancer_settings_have_defaults_and_bounds() {
        let parse = |policy: Policy, choice_count| {
            parse_balancing(v1::LoadBalancer {
                policy: policy.into(),
                choice_count,
                ..<_>::default()
            })
        };
        let least_request = |choice_count| Balancing::LeastRequest { choice_count };
        assert_eq!(parse(Policy::LeastRequest, 0), least_request(2));
        assert_eq!(parse(Policy::LeastRequest, u32::MAX), least_request(MAX_CHOICE_COUNT));
        let unbounded_ring = Balancing::RingHash { min_size: 0, max_size: u64::MAX };
        assert_eq!(parse(Policy::RingHash, 0), unbounded_ring);
    }
}
