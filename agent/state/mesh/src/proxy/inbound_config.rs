//! The public listener of a proxy's configuration.
//!
//! Ports read from a registration's free-form `Config` map are `u32` and are not validated here.
//! The proxy reports an out-of-range port.

use std::time::Duration;

use lictor_api::types::kubernetes::PortProtocols;

/// The public mTLS listener, which forwards connections to the application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InboundListener {
    /// The service ID under which the proxy is registered.
    pub proxy_id: String,
    pub host: String,
    pub port: u32,
    pub application: Application,
    pub handshake_timeout: Duration,
    /// Zero disables the timeout. `None` selects the proxy's default.
    pub idle_timeout: Option<Duration>,
    /// Zero means no limit.
    pub max_connections: u32,
    pub exposed_paths: Vec<ExposedPath>,
    /// The agent's IP address. Exposed health check paths, which are marked `agent_only`, accept
    /// requests only from this address.
    pub agent_address: Option<String>,
    /// The `IP:PORT` at which the proxy serves its metrics.
    pub metrics_address: Option<String>,
    /// The settings of the proxy's pod, if the proxy runs on Kubernetes. Callers may then choose
    /// the application's port.
    pub pod: Option<Pod>,
}

/// The Kubernetes pod of a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    pub address: String,
    pub is_transparent: bool,
    /// Application ports that the proxy dials on 127.0.0.1 if the pod's IP address refuses the
    /// connection.
    pub service_ports: Vec<u16>,
    /// Ports of the pod's other services, which this proxy refuses.
    pub foreign_ports: Vec<u16>,
    /// Ports that the proxy must not dial on 127.0.0.1. May include the default port.
    pub pod_ip_only_ports: Vec<u16>,
    pub declared_ports: Vec<u16>,
    /// The first and last port of each further range.
    pub declared_ranges: Vec<(u16, u16)>,
    pub port_protocols: PortProtocols,
    /// Whether the proxy forwards connections only to the application's default port.
    pub default_port_only: bool,
    /// Whether the proxy's ports also accept connections without mTLS.
    pub is_permissive: bool,
    /// Whether the proxy, and not the kernel, refuses such connections in strict mode.
    pub reports_refusals: bool,
}

/// The local application behind a proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Application {
    pub host: String,
    pub port: u16,
    /// If set, the proxy connects to this Unix socket instead of the host and port.
    pub socket_path: Option<String>,
    pub connect_timeout: Duration,
}

/// An HTTP path of the application that is served without mTLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExposedPath {
    pub listener_port: u16,
    pub path: String,
    /// A host, or the absolute path of a Unix socket.
    pub local_address: String,
    pub local_port: u16,
    pub http2: bool,
    /// Whether the path belongs to a health check, so that only the agent may request it.
    pub agent_only: bool,
}
