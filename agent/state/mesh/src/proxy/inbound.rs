//! Compiles a proxy's public listener and its exposed paths (Consul: "Expose paths configuration").

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use lictor_api::{
    contract::META_POD_UID,
    types::{
        catalog::{ConnectProxyConfig, ExposePath, NodeService},
        config_entry::MESH,
        kubernetes::PodSettings,
    },
};
use lictor_core::state::{State, Topic, WatchSet};

use super::{
    CompileOptions, LOOPBACK,
    endpoints::serves_default_port_only,
    inbound_config::{Application, ExposedPath, InboundListener, Pod},
    settings::OpaqueConfig,
};
use crate::{plaintext::is_permissive, selection};

const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const DEFAULT_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Compiles the public listener of a registered proxy. `merged` is the proxy's configuration with
/// `service-defaults` and `proxy-defaults` merged in.
pub(super) fn compile(
    state: &State,
    topics: &mut WatchSet,
    registered: &NodeService,
    merged: &ConnectProxyConfig,
    options: CompileOptions<'_>,
) -> InboundListener {
    // The `mesh` entry decides whether a pod may be permissive.
    if registered.meta.contains_key(META_POD_UID) {
        topics.add(Topic::ConfigKind(MESH.into()));
    }
    let config = OpaqueConfig(&merged.config);
    let application = compile_application(merged);
    let host = config.non_empty_string("bind_address");
    let mut host = host.unwrap_or_else(|| bind_address(registered, options.wildcard(state)));
    lictor_api::ip::normalize(&mut host);
    InboundListener {
        proxy_id: registered.id.to_string(),
        host,
        port: config.number("bind_port").unwrap_or(registered.port.into()),
        handshake_timeout: config
            .milliseconds("handshake_timeout_ms")
            .unwrap_or(DEFAULT_HANDSHAKE_TIMEOUT),
        idle_timeout: config.milliseconds("local_idle_timeout_ms"),
        max_connections: config.number("max_inbound_connections").unwrap_or_default(),
        exposed_paths: merged
            .expose
            .paths
            .iter()
            .map(|path| compile_exposed_path(path, &application))
            .collect(),
        agent_address: None,
        metrics_address: config.non_empty_string("envoy_prometheus_bind_addr"),
        pod: compile_pod(state, registered),
        application,
    }
}

fn compile_pod(state: &State, registered: &NodeService) -> Option<Pod> {
    let (mut settings, entries) = (PodSettings::of(registered)?, &state.config_entries);
    let declared_ports = Vec::from_iter(settings.declared_ports());
    let service_only = settings.service_only_ports(registered.proxy.local_service_port);
    settings.service_ports.retain(|port| !service_only.contains(port));
    Some(Pod {
        address: registered.address.clone(),
        is_transparent: settings.transparent,
        service_ports: settings.service_ports,
        foreign_ports: settings.foreign_ports,
        pod_ip_only_ports: Vec::from_iter(service_only),
        declared_ports,
        declared_ranges: settings.port_ranges,
        port_protocols: selection::port_protocols(entries, registered),
        default_port_only: serves_default_port_only(registered),
        reports_refusals: false,
        is_permissive: is_permissive(state, &selection::settings_service(entries, registered)),
    })
}

fn compile_application(merged: &ConnectProxyConfig) -> Application {
    let config = OpaqueConfig(&merged.config);
    let connect_timeout =
        config.milliseconds("local_connect_timeout_ms").unwrap_or(DEFAULT_CONNECT_TIMEOUT);
    if let Some((host, port)) = config.address("local_service_address") {
        return Application { host, port, socket_path: None, connect_timeout };
    }
    let non_empty = |text: &String| (!text.is_empty()).then(|| text.clone());
    Application {
        host: non_empty(&merged.local_service_address).unwrap_or_else(|| LOOPBACK.to_owned()),
        port: merged.local_service_port,
        socket_path: non_empty(&merged.local_service_socket_path),
        connect_timeout,
    }
}

/// Returns the registered address if it is an IP address, and otherwise the node's `wildcard`.
/// A pod has its own network namespace, so its proxy always listens on all addresses.
fn bind_address(registered: &NodeService, wildcard: IpAddr) -> String {
    let address = &registered.address;
    let is_pod = registered.meta.contains_key(META_POD_UID);
    match address.parse::<IpAddr>() {
        Ok(ip) if is_pod && ip.is_ipv6() => "::".to_owned(),
        Ok(_) if !is_pod => address.clone(),
        Err(_) if !is_pod && address == "localhost" => LOOPBACK.to_owned(),
        Ok(_) => Ipv4Addr::UNSPECIFIED.to_string(),
        Err(_) => wildcard.to_string(),
    }
}

fn compile_exposed_path(exposed: &ExposePath, application: &Application) -> ExposedPath {
    let port = exposed.local_path_port;
    // COMPAT: if an exposed path uses the application's own port, the proxy forwards its requests
    // to the application's address. For any other port, the proxy forwards them to the loopback
    // address.
    let (local_address, local_port) = match &application.socket_path {
        Some(socket) if port == 0 => (socket.clone(), 0),
        _ if port == 0 || port == application.port => (application.host.clone(), application.port),
        _ => (LOOPBACK.to_owned(), port),
    };
    ExposedPath {
        listener_port: exposed.listener_port,
        // Strip the query string, which Nomad includes when it copies a health check's path.
        path: exposed.path.split('?').next().unwrap_or_default().to_owned(),
        local_address,
        local_port,
        http2: exposed.protocol.eq_ignore_ascii_case("http2"),
        agent_only: exposed.parsed_from_check,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exposed_path_forwards_to_application_or_to_loopback_port() {
        let target = |local_path_port, application: &Application| {
            let (path, protocol) = ("/health?full".to_owned(), "HTTP2".to_owned());
            let exposed = ExposePath { path, protocol, local_path_port, ..<_>::default() };
            let compiled = compile_exposed_path(&exposed, application);
            assert_eq!((compiled.path.as_str(), compiled.http2), ("/health", true));
            format!("{}:{}", compiled.local_address, compiled.local_port)
        };
        let tcp = Application {
            host: "10.0.0.5".into(),
            port: 8080,
            socket_path: None,
            connect_timeout: DEFAULT_CONNECT_TIMEOUT,
        };
        assert_eq!(target(8080, &tcp), "10.0.0.5:8080");
        assert_eq!(target(0, &tcp), "10.0.0.5:8080");
        assert_eq!(target(9102, &tcp), "127.0.0.1:9102");
        let unix = Application { socket_path: Some("/run/web.sock".into()), ..tcp };
        assert_eq!(target(0, &unix), "/run/web.sock:0");
    }
}
