//! The protocols of services and of their ports, and the choice of a Service's main port. Performs
//! no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};
use kube::ResourceExt as _;
use lictor_api::{
    names::fold,
    types::{
        config_entry::ConfigEntry,
        kubernetes::{PortProtocol, PortProtocols},
    },
};

use crate::pod;

/// Values of `appProtocol` that are known not to be plaintext HTTP. An unknown value declares
/// nothing, so that a typo turns off no HTTP rule.
const TCP_PROTOCOLS: [&str; 18] = [
    "amqp",
    "amqps",
    "https",
    "kafka",
    "kubernetes.io/wss",
    "ldap",
    "memcached",
    "mongo",
    "mongodb",
    "mqtt",
    "mysql",
    "nats",
    "postgres",
    "postgresql",
    "redis",
    "smtp",
    "tcp",
    "tls",
];
/// Words in the name of a port that serves monitoring rather than the service's callers.
const MONITORING_WORDS: [&str; 10] = [
    "debug",
    "health",
    "healthz",
    "metrics",
    "monitoring",
    "pprof",
    "prom",
    "prometheus",
    "stats",
    "telemetry",
];

/// The protocol of each service, from the config entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceProtocols {
    /// By lowercase service name.
    own: BTreeMap<String, PortProtocol>,
    inherited: Option<PortProtocol>,
}

impl ServiceProtocols {
    /// Records the protocol in a config entry that the servers store.
    pub fn record(&mut self, entry: &ConfigEntry) {
        match entry {
            ConfigEntry::ServiceDefaults(entry) => {
                let name = fold(&entry.name).into_owned();
                match parse_protocol(&entry.protocol) {
                    Some(protocol) => self.own.insert(name, protocol),
                    None => self.own.remove(&name),
                };
            }
            ConfigEntry::ProxyDefaults(entry) => {
                let found =
                    entry.config.iter().find(|(key, _)| key.eq_ignore_ascii_case("protocol"));
                self.inherited = found.and_then(|(_, value)| parse_protocol(value.as_str()?));
            }
            _ => {}
        }
    }

    pub fn of(&self, service: &str) -> PortProtocol {
        self.own.get(&*fold(service)).copied().or(self.inherited).unwrap_or(PortProtocol::Tcp)
    }
}

fn parse_protocol(name: &str) -> Option<PortProtocol> {
    match &*name.to_ascii_lowercase() {
        "http" | "grpc-web" | "ws" | "kubernetes.io/ws" => Some(PortProtocol::Http),
        "http2" | "h2c" | "kubernetes.io/h2c" => Some(PortProtocol::Http2),
        "grpc" => Some(PortProtocol::Grpc),
        other => TCP_PROTOCOLS.contains(&other).then_some(PortProtocol::Tcp),
    }
}

/// Returns `None` if the port has no known `appProtocol`.
pub fn declared_protocol(port: &ServicePort) -> Option<PortProtocol> {
    parse_protocol(port.app_protocol.as_deref()?)
}

/// Returns the protocol in a port name of the form `PROTOCOL` or `PROTOCOL-SUFFIX`.
pub fn protocol_in_name(name: &str) -> Option<PortProtocol> {
    parse_protocol(name).or_else(|| parse_protocol(name.split_once('-')?.0))
}

/// Returns the protocols that the Services which select `pod` declare for its ports.
pub fn declared_protocols(pod: &Pod, services: &[&Service]) -> PortProtocols {
    let mut declared = BTreeMap::<u16, PortProtocol>::new();
    let selecting = services.iter().filter(|service| pod::matches_selector(service, pod));
    for port in selecting.flat_map(|service| pod::tcp_service_ports(service)) {
        if let Some((number, protocol)) = pod::target_port(pod, port).zip(declared_protocol(port)) {
            let known = declared.entry(number).or_insert(protocol);
            *known = protocol.min(*known);
        }
    }
    PortProtocols(declared)
}

/// Returns the pod port that upstreams reach: the target of the Service's main port.
///
/// `protocol` is that of the pod's service, if it is known. `registered` is the pod's current
/// default port. The order of the ports decides only if nothing else tells them apart, and then only
/// for a new pod.
pub fn main_port(
    pod: &Pod,
    service: &Service,
    protocol: Option<PortProtocol>,
    registered: Option<u16>,
) -> Option<u16> {
    let candidates = main_port_candidates(pod, service, protocol);
    let mut all = pod::tcp_service_ports(service).filter_map(|it| pod::target_port(pod, it));
    let keeps = match protocol {
        None => all.any(|number| Some(number) == registered),
        Some(_) => candidates.iter().any(|(_, number)| Some(*number) == registered),
    };
    if keeps { registered } else { candidates.first().map(|(_, number)| *number) }
}

/// Returns a warning if the order of a Service's ports decides which of them is HTTP.
pub fn ambiguous_port_warning(
    pod: &Pod,
    service: &Service,
    protocol: PortProtocol,
) -> Option<String> {
    let candidates = main_port_candidates(pod, service, Some(protocol));
    let numbers: BTreeSet<u16> = candidates.iter().map(|(_, number)| *number).collect();
    let is_undeclared = candidates.iter().any(|(port, _)| declared_protocol(port).is_none());
    (protocol != PortProtocol::Tcp && is_undeclared && numbers.len() > 1).then(|| {
        let ports: Vec<String> = candidates.iter().map(|(port, _)| port.port.to_string()).collect();
        format!(
            "Service {} does not say which of its ports {} are HTTP, so HTTP rules may apply to the \
             wrong port: set appProtocol on each port, for example to http or tcp",
            service.name_any(),
            ports.join(", "),
        )
    })
}

fn has_word(port: &ServicePort, words: &[&str]) -> bool {
    port.name.as_deref().unwrap_or_default().split('-').any(|word| words.contains(&word))
}

/// Returns whether a Service has ports, and all of them serve monitoring.
pub fn is_for_monitoring(service: &Service) -> bool {
    let mut ports = pod::tcp_service_ports(service).peekable();
    ports.peek().is_some() && ports.all(|port| has_word(port, &MONITORING_WORDS))
}

/// Returns the Service's ports that are equally suitable as the main port, each with its target.
fn main_port_candidates<'a>(
    pod: &Pod,
    service: &'a Service,
    protocol: Option<PortProtocol>,
) -> Vec<(&'a ServicePort, u16)> {
    let ports = pod::tcp_service_ports(service);
    let mut ports: Vec<_> = ports.filter_map(|it| Some((it, pod::target_port(pod, it)?))).collect();
    let http = protocol.filter(|protocol| *protocol != PortProtocol::Tcp);
    let is_declared = http.is_some() && ports.iter().any(|(it, _)| declared_protocol(it) == http);
    let rank = |(port, _): &(&ServicePort, u16)| {
        let name = port.name.as_deref().unwrap_or_default();
        let declared = http.and(declared_protocol(port));
        let presumed = declared.or_else(|| http.and(parse_protocol(name)));
        // A port named `http` must not lose its place to another port that declares HTTP.
        let has_protocol = is_declared && presumed == http;
        (
            declared == Some(PortProtocol::Tcp),
            has_word(port, &MONITORING_WORDS),
            declared.is_some() && has_word(port, &["admin", "management"]),
            // The name `tcp` often refers to the transport, and says nothing about HTTP.
            presumed == Some(PortProtocol::Tcp) && name != "tcp",
            !has_protocol,
            declared.is_some() && !has_protocol,
        )
    };
    let best = ports.iter().map(rank).min();
    ports.retain(|port| Some(rank(port)) == best);
    ports
}

#[cfg(test)]
mod tests {
    use PortProtocol::{Grpc, Http, Tcp};
    use serde_json::json;

    use super::*;

    fn pod() -> Pod {
        serde_json::from_value(json!({"metadata": {"labels": {"app": "web"}}})).unwrap()
    }

    /// Builds a Service from `NAME=PORT` and `NAME=PORT:APP_PROTOCOL` items.
    fn service<'a>(ports: impl Iterator<Item = &'a str>) -> Service {
        let port = |item: &str| {
            let mut parts = item.split(['=', ':']);
            let (name, port) = (parts.next(), parts.next().unwrap().parse::<u16>().unwrap());
            json!({"name": name, "port": port, "appProtocol": parts.next()})
        };
        let ports: Vec<_> = ports.map(port).collect();
        serde_json::from_value(json!({"spec": {"selector": {"app": "web"}, "ports": ports}}))
            .unwrap()
    }

    #[test]
    fn main_port_does_not_depend_on_the_order() {
        for (protocol, ports) in [
            (Http, "http=1:http metrics=2"),
            (Http, "api=1:http redis=2"),
            (Http, "api=1 redis=2:redis"),
            (Http, "http=1 https=2"),
            (Http, "api=1 http-metrics=2:http"),
            (Http, "api=1 admin=2:http"),
            (Http, "http=1:http http-admin=2:http"),
            (Http, "api=1:HTTP rpc=2:grpc"),
            (Grpc, "api=1 gateway=2:http"),
            (Tcp, "db=1 metrics=2:http"),
        ] {
            for service in [service(ports.split(' ')), service(ports.split(' ').rev())] {
                for registered in [None, Some(2)] {
                    let main = main_port(&pod(), &service, Some(protocol), registered);
                    assert_eq!(main, Some(1), "{protocol:?} {ports} {registered:?}");
                }
            }
        }
    }

    #[test]
    fn equal_ports_keep_the_registered_or_the_first_port() {
        for (protocol, ports) in
            [(Tcp, "db=1 api=2:http"), (Http, "a=1 http=2"), (Http, "http=1 other=2:http")]
        {
            let service = service(ports.split(' '));
            let main = |registered| main_port(&pod(), &service, Some(protocol), registered);
            assert_eq!(
                [main(None), main(Some(2)), main(Some(3))],
                [Some(1), Some(2), Some(1)],
                "{ports}"
            );
        }
        let service = service("db=1 metrics=2".split(' '));
        assert_eq!(main_port(&pod(), &service, None, Some(2)), Some(2), "the protocol is unknown");
    }

    #[test]
    fn warns_only_if_the_order_decides_which_port_is_http() {
        for (protocol, ports, warns) in [
            (Http, "cache=1 http=2", true),
            (Tcp, "cache=1 http=2", false),
            (Http, "cache=1 http=2:http", false),
            (Http, "a=1:http b=2:http", false),
            (Http, "http=1 metrics=2", false),
        ] {
            let warning = ambiguous_port_warning(&pod(), &service(ports.split(' ')), protocol);
            assert_eq!(warning.is_some(), warns, "{ports}");
        }
    }

    #[test]
    fn http_wins_if_services_disagree_and_typos_declare_nothing() {
        let one = service("a=1:tcp b=2:kubernetes.io/h2c c=3:htp d=4:https".split(' '));
        let other = service("a=1:http".split(' '));
        for services in [[&one, &other], [&other, &one]] {
            let declared = declared_protocols(&pod(), &services).to_value();
            assert_eq!(declared, json!({"1": "http", "2": "http2", "4": "tcp"}));
        }
    }

    #[test]
    fn service_inherits_the_protocol_unless_it_sets_one() {
        let mut protocols = ServiceProtocols::default();
        assert_eq!(protocols.of("web"), Tcp);
        for entry in [
            json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}}),
            json!({"Kind": "service-defaults", "Name": "DB", "Protocol": "tcp"}),
            json!({"Kind": "service-defaults", "Name": "web", "MaxInboundConnections": 1}),
        ] {
            protocols.record(&ConfigEntry::read(entry).unwrap());
        }
        assert_eq!([protocols.of("web"), protocols.of("db")], [Http, Tcp]);
    }
}
