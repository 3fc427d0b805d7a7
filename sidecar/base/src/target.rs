//! Plain data types that describe upstreams and their instances.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use lictor_api::{
    SpiffeId,
    mesh::{DEFAULT_EJECTION_TIME, v1},
    upstream::Upstream,
};

/// The address of a listener.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Bind {
    /// An IP address and port.
    Tcp(SocketAddr),
    /// The path and file mode of a Unix socket.
    Unix(PathBuf, u32),
}

/// Identifies an upstream listener.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UpstreamKey {
    /// The name as it was written, which may differ from the catalog name.
    pub service: String,
    pub bind: Bind,
}

/// An upstream with its endpoints.
// `Eq` lets `Arc` compare by pointer first, which matters with thousands of endpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The catalog name of the destination service.
    pub service: String,
    /// The name in the upstream's declaration, if it differs from `service`. It identifies the
    /// listener, which opens before the catalog name is known.
    pub written_name: Option<String>,
    /// The local address on which the sidecar listens for this upstream. `None` if the upstream is
    /// reachable only through transparent proxying.
    pub bind: Option<Bind>,
    /// The service's virtual IPs. With transparent proxying, a connection to any port of these
    /// addresses goes to this upstream.
    pub virtual_addresses: Vec<IpAddr>,
    /// Whether, with transparent proxying, the application may reach a specific instance by
    /// connecting to that instance's own IP address.
    pub dialed_directly: bool,
    /// The Kubernetes Service port that this upstream represents, if any.
    pub service_port: Option<ServicePort>,
    /// Whether `endpoints` lists all pods of the service. With transparent proxying, a connection
    /// to a pod's address goes to the same port of that pod.
    pub routes_pod_addresses: bool,
    /// The TLS server names that select this backend of a terminating gateway or a mesh gateway.
    pub sni_route: Option<v1::SniRoute>,
    /// The address outside the mesh whose redirected connections go to this upstream.
    pub destination: Option<ExternalDestination>,
    /// Timeout for connecting to one endpoint. `None` uses the sidecar's `connect_timeout`.
    pub connect_timeout: Option<Duration>,
    /// Maximum number of concurrent connections. With `None`, only the sidecar's limit applies.
    pub max_connections: Option<usize>,
    /// Maximum number of concurrent HTTP requests. `None` means no limit.
    pub max_concurrent_requests: Option<usize>,
    /// Maximum number of HTTP requests that wait because of `max_connections`. `None` uses the
    /// sidecar's default.
    pub max_pending_requests: Option<usize>,
    pub balancing: Balancing,
    /// The settings for temporarily ejecting instances after connection failures.
    pub ejection: Ejection,
    /// The settings for temporarily ejecting instances after HTTP server errors.
    pub server_error_ejection: ServerErrorEjection,
    /// If set, the upstream is not supported, and its connections are rejected with this reason.
    pub unsupported: Option<String>,
    /// Healthy instances.
    pub endpoints: Vec<Endpoint>,
    /// Healthy instances of the next failover target. They are tried after `endpoints`.
    pub backup_endpoints: Vec<Endpoint>,
    /// The service and subset of `endpoints`, after redirects and failover. `None` if only their
    /// identities name the service.
    pub active_target: Option<Arc<ServiceSubset>>,
    /// The same for `backup_endpoints`, if it differs from `active_target`.
    pub backup_target: Option<Arc<ServiceSubset>>,
    /// The targets in other datacenters whose endpoints the server has not loaded.
    pub pending_targets: Vec<Arc<ServiceSubset>>,
    /// The number of leading `pending_targets` that rank before `active_target`.
    pub preferred_pending_targets: usize,
    /// The last known endpoints of `pending_targets`, in order of preference. `endpoints` and
    /// `backup_endpoints` can be copies of them.
    pub kept_endpoints: Vec<(Arc<ServiceSubset>, Vec<Endpoint>)>,
    /// The reason why a target in another datacenter or behind a gateway provides no endpoints.
    pub remote_problem: Option<String>,
}

/// One address of a service that is reached through a terminating gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExternalDestination {
    Address(SocketAddr),
    /// A host name in lower case without a trailing dot, and a port.
    Host(String, u16),
}

/// A service, or one of its subsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceSubset {
    pub service: String,
    /// Empty for all instances of the service.
    pub subset: String,
    /// `None` for the sidecar's own datacenter, and `peer:NAME` for a peered cluster.
    pub datacenter: Option<Arc<str>>,
}

/// A load balancing policy. Every policy honors the weights of the endpoints.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Balancing {
    /// HTTP requests avoid slow, failing and busy endpoints. A TCP connection goes to the less
    /// loaded of two.
    #[default]
    Default,
    RoundRobin,
    Random,
    /// The least loaded of `choice_count` random endpoints.
    LeastRequest {
        choice_count: u32,
    },
    /// Consistent hashing on a ring with a bounded number of entries.
    RingHash {
        min_size: u64,
        max_size: u64,
    },
    /// Consistent hashing with a lookup table of fixed size.
    Maglev,
}

/// One port of a Kubernetes Service, which transparent proxying routes to an upstream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServicePort {
    pub addresses: Vec<IpAddr>,
    pub port: u16,
    /// Whether the addresses are ClusterIPs. False for external addresses, whose other ports may
    /// belong to other programs.
    pub is_cluster_ip: bool,
    /// Endpoints without a sidecar.
    pub plaintext_endpoints: Vec<SocketAddr>,
    /// The session affinity timeout. Connections go to the same endpoint until no connection has
    /// been opened for this duration.
    pub affinity: Option<Duration>,
    pub role: v1::service_port::Role,
}

/// Outlier detection settings: when a failing endpoint is ejected, and for how long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ejection {
    /// Number of consecutive failures that eject an endpoint.
    pub failures: u32,
    /// Duration of the first ejection. Each further ejection lasts twice as long.
    pub pause: Duration,
    /// Maximum percentage of endpoints ejected at once.
    pub max_percent: u32,
}

/// Settings of the passive health check for HTTP responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServerErrorEjection {
    /// Number of consecutive server errors that eject an endpoint.
    pub errors: u32,
    /// An ejection lasts this long, multiplied by the endpoint's number of recent ejections.
    pub base_time: Duration,
    /// Limit for the duration of repeated ejections.
    pub max_time: Duration,
    /// Maximum percentage of endpoints ejected at once, if one is written.
    pub max_percent: Option<u32>,
    /// Probability, in percent, that reaching `errors` ejects the endpoint.
    pub enforcing_percent: u32,
}

/// One instance of an upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// IP address or host name.
    pub host: String,
    /// The public port of the instance's sidecar, or the application's port if it has none.
    pub port: u16,
    /// The identity that the instance's certificate must have. `None` for a route's backend
    /// without a sidecar, which is reached in plaintext.
    pub spiffe_id: Option<SpiffeId>,
    /// Relative share of connections. An endpoint with weight 0 gets none.
    pub weight: u32,
    /// The details of the endpoint's pod. Set only in upstreams for Kubernetes Services and pod
    /// addresses.
    pub pod: Option<Arc<PodEndpoint>>,
    /// Set if `host` and `port` belong to a gateway.
    pub gateway: Option<Arc<GatewayHop>>,
}

/// A terminating gateway or a mesh gateway on the way to an upstream's instances.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GatewayHop {
    /// The gateway's service name. Empty for the sidecar of a peered cluster.
    pub name: String,
    /// The TLS server name by which the gateway routes the connection.
    pub server_name: String,
    /// The number of instances behind a mesh gateway. Zero for a terminating gateway, and from
    /// older agents.
    pub backend_count: usize,
    /// Changes with the instances and gateways behind a mesh gateway.
    pub backend_hash: u64,
    /// Further identities that the endpoint of a peered cluster may present.
    pub other_ids: Vec<SpiffeId>,
}

/// The ports and addresses of an endpoint's pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodEndpoint {
    /// The application port to request, unless the application dialed the pod's own address.
    pub target_port: Option<u16>,
    /// The application port that the endpoint uses if no port is requested.
    pub default_port: u16,
    /// Whether the pod's other ports belong to another endpoint.
    pub default_port_only: bool,
    /// The second IP address of a dual-stack pod.
    pub second_address: Option<IpAddr>,
    /// The identity that a renamed pod presents until it has a new certificate.
    pub former_id: Option<Box<SpiffeId>>,
}

impl Bind {
    /// Returns the address, or `None` for a Unix socket.
    pub fn address(&self) -> Option<SocketAddr> {
        match self {
            Self::Tcp(address) => Some(*address),
            Self::Unix(..) => None,
        }
    }
}

impl From<SocketAddr> for Bind {
    fn from(address: SocketAddr) -> Self {
        Self::Tcp(address)
    }
}

impl fmt::Display for Bind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => write!(f, "{address}"),
            Self::Unix(path, _) => write!(f, "{}", path.display()),
        }
    }
}

impl Endpoint {
    /// Returns an endpoint with weight 1 that is reached at its default port.
    pub fn new(host: String, port: u16, spiffe_id: SpiffeId) -> Self {
        Self { host, port, spiffe_id: Some(spiffe_id), weight: 1, pod: None, gateway: None }
    }
}

impl GatewayHop {
    /// Returns `None` if the hop only provides a server name.
    pub fn gateway_name(&self) -> Option<&str> {
        Some(self.name.as_str()).filter(|name| !name.is_empty())
    }
}

impl Default for Ejection {
    fn default() -> Self {
        Self { failures: 1, pause: Duration::from_secs(1), max_percent: 50 }
    }
}

impl Default for ServerErrorEjection {
    fn default() -> Self {
        let (base_time, max_time) = (DEFAULT_EJECTION_TIME, DEFAULT_EJECTION_TIME);
        Self { errors: 5, base_time, max_time, max_percent: None, enforcing_percent: 100 }
    }
}

impl ServerErrorEjection {
    /// Returns whether every endpoint keeps its share, whatever its responses.
    pub fn is_off(&self) -> bool {
        self.max_percent == Some(0) || self.enforcing_percent == 0
    }
}

impl Target {
    /// Returns an upstream with default settings.
    pub fn new(service: String, bind: Option<Bind>, endpoints: Vec<Endpoint>) -> Self {
        Self {
            service,
            written_name: None,
            bind,
            virtual_addresses: Vec::new(),
            dialed_directly: false,
            service_port: None,
            routes_pod_addresses: false,
            sni_route: None,
            destination: None,
            connect_timeout: None,
            max_connections: None,
            max_concurrent_requests: None,
            max_pending_requests: None,
            balancing: Balancing::default(),
            ejection: Ejection::default(),
            server_error_ejection: ServerErrorEjection::default(),
            unsupported: None,
            endpoints,
            backup_endpoints: Vec::new(),
            active_target: None,
            backup_target: None,
            pending_targets: Vec::new(),
            preferred_pending_targets: 0,
            kept_endpoints: Vec::new(),
            remote_problem: None,
        }
    }

    pub fn port_role(&self) -> Option<v1::service_port::Role> {
        self.service_port.as_ref().map(|port| port.role)
    }

    /// Returns the key of the upstream's listener, if it has one.
    pub fn key(&self) -> Option<UpstreamKey> {
        let bind = self.bind.clone()?;
        let service = self.written_name.as_ref().unwrap_or(&self.service).clone();
        Some(UpstreamKey { service, bind })
    }
}

impl From<&Upstream> for UpstreamKey {
    fn from(upstream: &Upstream) -> Self {
        Self { service: upstream.service.clone(), bind: upstream.bind().into() }
    }
}
