//! Converts a proxy's public listener and authorization policy to protobuf messages.

use lictor_api::mesh::v1;

use super::duration::saturating_millis;
use crate::proxy::{
    ExposedPath, InboundListener, LinkedService, Pod, Policy, RequestHandling, Rule,
};

pub fn intentions(policy: &Policy) -> v1::Intentions {
    let peers = policy.peers.iter().map(|peer| v1::PeerIntentions {
        roots: Some(peer.roots.clone()),
        default_allow: peer.default_allow,
        list: peer.rules.iter().map(intention).collect(),
        is_routed: peer.is_routed,
    });
    let ports = policy.ports.iter().map(|group| v1::PortIntentions {
        ports: group.ports.iter().copied().map(u32::from).collect(),
        list: group.rules.iter().map(intention).collect(),
        for_open_connections: group.rules_for_open_connections.iter().map(intention).collect(),
    });
    v1::Intentions {
        ports: ports.collect(),
        default_allow: policy.default_allow,
        list: policy.rules.iter().map(intention).collect(),
        jwt_providers: policy.jwt_providers.clone(),
        peers: peers.collect(),
    }
}

fn intention(rule: &Rule) -> v1::Intention {
    let Rule { source, allow, precedence, http, .. } = rule.clone();
    v1::Intention { source, allow, precedence, http }
}

/// Returns the fields of the proxy message that describe the inbound listener and HTTP handling.
pub(super) fn proxy_message(
    inbound: Option<InboundListener>,
    handling: RequestHandling,
) -> v1::Proxy {
    v1::Proxy {
        inbound_http: handling.inbound_http,
        lenient_http: handling.lenient_http,
        http: handling.settings,
        external_authorization: handling.external_authorization,
        ..inbound.map(listener_fields).unwrap_or_default()
    }
}

pub(super) fn linked_service_message(linked: LinkedService) -> v1::LinkedService {
    let service = linked.name;
    let settings = match linked.settings {
        Ok(settings) => settings,
        Err(problem) => return v1::LinkedService { service, problem, ..Default::default() },
    };
    let proxy = v1::Proxy {
        service: service.clone(),
        max_inbound_connections: settings.max_connections,
        local_idle_timeout_ms: settings.idle_timeout.map(saturating_millis),
        ..proxy_message(None, settings.request_handling)
    };
    v1::LinkedService {
        service,
        problem: String::new(),
        proxy: Some(proxy),
        intentions: Some(intentions(&settings.policy)),
        tls: settings.tls,
        rewrites_host: settings.rewrites_host,
        refuses_local_addresses: settings.refuses_local_addresses,
    }
}

fn listener_fields(inbound: InboundListener) -> v1::Proxy {
    let application = inbound.application;
    v1::Proxy {
        proxy_id: inbound.proxy_id,
        bind_address: inbound.host,
        bind_port: inbound.port,
        local_address: application.host,
        local_port: application.port.into(),
        local_socket_path: application.socket_path.unwrap_or_default(),
        local_connect_timeout_ms: saturating_millis(application.connect_timeout),
        handshake_timeout_ms: saturating_millis(inbound.handshake_timeout),
        local_idle_timeout_ms: inbound.idle_timeout.map(saturating_millis),
        max_inbound_connections: inbound.max_connections,
        exposed_paths: inbound.exposed_paths.into_iter().map(exposed_path).collect(),
        metrics_address: inbound.metrics_address.unwrap_or_default(),
        node_address: inbound.agent_address.unwrap_or_default(),
        pod: inbound.pod.map(pod_message),
        ..v1::Proxy::default()
    }
}

fn pod_message(pod: Pod) -> v1::Pod {
    let protocols = pod.port_protocols.0.into_iter().map(|(port, protocol)| v1::PortProtocol {
        port: port.into(),
        protocol: v1::Protocol::from(protocol).into(),
    });
    v1::Pod {
        port_protocols: protocols.collect(),
        address: pod.address,
        transparent: pod.is_transparent,
        service_ports: pod.service_ports.into_iter().map(u32::from).collect(),
        foreign_ports: pod.foreign_ports.into_iter().map(u32::from).collect(),
        pod_ip_only_ports: pod.pod_ip_only_ports.into_iter().map(u32::from).collect(),
        declared_ports: Some(v1::DeclaredPorts {
            ports: pod.declared_ports.into_iter().map(u32::from).collect(),
            enforced: pod.declared_ranges.is_empty(),
            ranges: (pod.declared_ranges.into_iter())
                .map(|(first, last)| v1::PortRange { first: first.into(), last: last.into() })
                .collect(),
        }),
        default_port_only: pod.default_port_only,
        permissive: pod.is_permissive,
        reports_refusals: pod.reports_refusals,
    }
}

fn exposed_path(exposed: ExposedPath) -> v1::ExposedPath {
    v1::ExposedPath {
        listener_port: exposed.listener_port.into(),
        path: exposed.path,
        local_address: exposed.local_address,
        local_port: exposed.local_port.into(),
        http2: exposed.http2,
        agent_only: exposed.agent_only,
    }
}
