//! Selects the ports of a Service for one parent reference of a route.
//!
//! A route makes its ports HTTP, which breaks every other protocol. A reference without a port
//! therefore selects only the ports that are evidently HTTP.

use lictor_api::types::{gateway_api::RecordKind, kubernetes::PortProtocol};
use lictor_operator_base::protocols::protocol_in_name;

use crate::{inputs::BackendPort, objects::ParentReference, problem::Problem};

pub(super) const NO_MATCHING_PARENT: &str = "NoMatchingParent";

const HTTP_PORTS: [u16; 2] = [80, 8080];
/// The usual ports of TLS, mail, directories, databases and message brokers.
const OTHER_PORTS: [u16; 16] =
    [22, 25, 389, 443, 587, 636, 1433, 1883, 3306, 4222, 5432, 5672, 6379, 8443, 9092, 27017];

/// Never returns an empty list.
pub(super) fn select_ports(
    kind: RecordKind,
    reference: &ParentReference,
    ports: &[BackendPort],
) -> Result<Vec<u16>, Problem> {
    if reference.port.is_none() && reference.section_name.is_none() {
        return select_http_ports(kind, ports);
    }
    let is_selected = |port: &&BackendPort| {
        reference.port.is_none_or(|number| number == i64::from(port.number))
            && reference.section_name.as_ref().is_none_or(|name| *name == port.name)
    };
    let Some(port) = ports.iter().find(is_selected) else {
        let message = "no TCP port of the Service has this port and sectionName: correct them";
        return Err(Problem::new(NO_MATCHING_PARENT, message));
    };
    if port.declared == Some(PortProtocol::Tcp) {
        return Err(Problem::unsupported(format!(
            "the appProtocol of port {} is not plaintext HTTP: use another port",
            port.number
        )));
    }
    Ok(vec![port.number])
}

fn select_http_ports(kind: RecordKind, ports: &[BackendPort]) -> Result<Vec<u16>, Problem> {
    let fits = |port: &&BackendPort| match presumed_protocol(port) {
        None | Some(PortProtocol::Tcp) => false,
        Some(PortProtocol::Http) => kind == RecordKind::HttpRoute,
        Some(PortProtocol::Http2 | PortProtocol::Grpc) => true,
    };
    let selected = Vec::from_iter(ports.iter().filter(fits).map(|port| port.number));
    let others =
        Vec::from_iter(ports.iter().filter(|it| presumed_protocol(it) != Some(PortProtocol::Tcp)));
    match others[..] {
        _ if !selected.is_empty() => Ok(selected),
        [only] => Ok(vec![only.number]),
        _ => Err(Problem::new(
            NO_MATCHING_PARENT,
            "the Service does not say which port has this protocol: set port in parentRefs, or \
             appProtocol in the Service",
        )),
    }
}

fn presumed_protocol(port: &BackendPort) -> Option<PortProtocol> {
    let by_number = || match port.number {
        number if HTTP_PORTS.contains(&number) => Some(PortProtocol::Http),
        number => OTHER_PORTS.contains(&number).then_some(PortProtocol::Tcp),
    };
    port.declared.or_else(|| protocol_in_name(&port.name)).or_else(by_number)
}
