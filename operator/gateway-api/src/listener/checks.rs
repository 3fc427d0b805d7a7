//! Checks a listener's own settings, and compares it with the other listeners of its port.

use lictor_api::types::gateway_api::ListenerProtocol;
use lictor_validation::quote;

use crate::{
    client_validation::check_validation,
    hostnames::{check_hostname, intersect},
    objects::{FrontendTls, ListenerSpec},
    problem::{Problem, check_fields},
};

pub(super) fn parse_protocol(spec: &ListenerSpec) -> Option<ListenerProtocol> {
    match spec.protocol.as_str() {
        "HTTP" => Some(ListenerProtocol::Http),
        "HTTPS" => Some(ListenerProtocol::Https),
        "TLS" if spec.tls.as_ref().is_some_and(|it| it.mode == "Passthrough") => {
            Some(ListenerProtocol::Passthrough)
        }
        "TLS" => Some(ListenerProtocol::Tls),
        "TCP" => Some(ListenerProtocol::Tcp),
        _ => None,
    }
}

/// Returns the record's port and protocol, if the listener's port and hostname can be served.
pub(super) fn check_binding(
    spec: &ListenerSpec,
    reserved_ports: &[u16],
) -> Result<(u16, ListenerProtocol), Problem> {
    let protocol = parse_protocol(spec).ok_or_else(|| {
        Problem::keyword("the protocol", &spec.protocol, "HTTP, HTTPS, TLS or TCP")
            .with_reason("UnsupportedProtocol")
    })?;
    let port = u16::try_from(spec.port).ok().filter(|it| *it > 0 && !reserved_ports.contains(it));
    let port = port.ok_or_else(|| {
        let message = format!(
            "port {} is not available: use a port from 1 to 65535, except the pod's own ports \
             {reserved_ports:?}",
            spec.port
        );
        Problem::new("PortUnavailable", message)
    })?;
    if !spec.hostname.is_empty() {
        check_hostname(&spec.hostname)?;
        if protocol == ListenerProtocol::Tcp {
            return Err(Problem::unsupported("a TCP listener cannot have a hostname: remove it"));
        }
    }
    Ok((port, protocol))
}

pub(super) fn check_settings(spec: &ListenerSpec, frontend: &FrontendTls) -> Result<(), Problem> {
    check_fields("listeners", &spec.unknown)?;
    let allowed = &spec.allowed_routes;
    check_fields("allowedRoutes", &allowed.unknown)?;
    check_fields("allowedRoutes.namespaces", &allowed.namespaces.unknown)?;
    allowed.kinds.iter().try_for_each(|it| check_fields("allowedRoutes.kinds", &it.unknown))?;
    let protocol = parse_protocol(spec);
    if protocol.is_some_and(ListenerProtocol::terminates_tls) {
        check_validation(frontend, spec.port)?;
    }
    let Some(tls) = &spec.tls else { return Ok(()) };
    match (protocol, tls.mode.as_str()) {
        (Some(ListenerProtocol::Https | ListenerProtocol::Tls), "" | "Terminate")
        | (Some(ListenerProtocol::Passthrough), _) => {}
        (Some(ListenerProtocol::Https), other) => {
            return Err(Problem::keyword("tls.mode", other, "Terminate, or the protocol TLS"));
        }
        (Some(ListenerProtocol::Tls), other) => {
            return Err(Problem::keyword("tls.mode", other, "Terminate or Passthrough"));
        }
        _ => {
            return Err(Problem::unsupported(
                "tls needs the protocol HTTPS or TLS: set it, or remove tls",
            ));
        }
    }
    check_fields("tls", &tls.unknown)?;
    check_fields("tls.options", &tls.options)
}

/// Finds a listener among `others` that is indistinct from `spec`.
pub(crate) fn find_conflict<'a>(
    spec: &'a ListenerSpec,
    others: impl IntoIterator<Item = &'a ListenerSpec, IntoIter: Clone>,
) -> Option<Problem> {
    let (protocol, mut neighbors) = (parse_protocol(spec)?, neighbors(spec, others.into_iter()));
    let (reason, other, difference) = (neighbors.clone())
        .find(|other| !parse_protocol(other).is_some_and(|it| it.can_share_port(protocol)))
        .map(|other| ("ProtocolConflict", other, "another protocol"))
        .or_else(|| {
            let other = neighbors.find(|other| other.hostname == spec.hostname)?;
            Some(("HostnameConflict", other, "the same hostname"))
        })?;
    let message = format!(
        "the listener {} uses port {} with {difference}: change or remove one of them",
        quote(&other.name),
        spec.port
    );
    Some(Problem::new(reason, message))
}

/// Finds an HTTPS listener whose connections a client could reuse for the hosts of `spec`.
pub(super) fn find_overlap(spec: &ListenerSpec, all: &[&ListenerSpec]) -> Option<Problem> {
    let other = neighbors(spec, all.iter().copied()).find(|other| {
        spec.protocol == "HTTPS"
            && other.protocol == "HTTPS"
            && intersect(&spec.hostname, &other.hostname).is_some()
    })?;
    let message = format!(
        "the hostname overlaps with that of the listener {}, so a client that uses one \
         connection for both gets status 421: use distinct hostnames or ports to prevent this",
        quote(&other.name)
    );
    Some(Problem::new("OverlappingHostnames", message))
}

/// Returns the other listeners on the port of `spec` that have a supported protocol.
fn neighbors<'a>(
    spec: &'a ListenerSpec,
    all: impl Iterator<Item = &'a ListenerSpec> + Clone,
) -> impl Iterator<Item = &'a ListenerSpec> + Clone {
    all.filter(move |other| {
        other.port == spec.port && !std::ptr::eq(*other, spec) && parse_protocol(other).is_some()
    })
}
