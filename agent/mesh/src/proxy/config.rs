//! The listeners, routes, clusters and endpoints of a proxy's configuration.
//!
//! Ports read from a registration's free-form `Config` map are `u32` and are not validated here.
//! The proxy reports an out-of-range port.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use lictor_api::mesh::v1;
use lictor_core::state::CertificateAuthority;

/// The root certificates that a proxy trusts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustBundle {
    pub trust_domain: String,
    pub datacenter: String,
    /// Includes old roots until all of their leaf certificates have expired.
    pub roots_der: Vec<Vec<u8>>,
}

impl TrustBundle {
    pub fn new(ca: &CertificateAuthority, datacenter: &str) -> Self {
        Self {
            trust_domain: ca.trust_domain(),
            datacenter: datacenter.to_owned(),
            roots_der: ca.bundle_der().iter().map(|root| root.to_vec()).collect(),
        }
    }
}

/// A local port or socket through which the application reaches one upstream.
#[derive(Debug, Clone, PartialEq)]
pub struct OutboundListener {
    pub address: ListenAddress,
    /// The name of the cluster with the upstream's own endpoints.
    pub cluster: String,
    /// The catalog name of the upstream, if the proxy knows it by another name.
    pub resolved_service: Option<String>,
    /// `None` for an upstream that is proxied as TCP.
    pub http: Option<HttpRouting>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ListenAddress {
    Tcp { host: String, port: u32 },
    Unix { path: String, mode: u32 },
}

/// The HTTP routes of one upstream.
#[derive(Debug, Clone, PartialEq)]
pub struct HttpRouting {
    pub routes: Vec<v1::Route>,
    /// The clusters that the routes use besides the upstream's own, by ID.
    pub clusters: BTreeMap<String, Cluster>,
}

/// A route of a transparent proxy, from the addresses that an application dials to a cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct TransparentRoute {
    /// Identifies the route across updates.
    pub id: String,
    pub matches: RouteMatch,
    pub cluster: Cluster,
    /// `None` for a route that is proxied as TCP.
    pub http: Option<HttpRouting>,
}

/// The destinations that select a [`TransparentRoute`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RouteMatch {
    /// Any port of a service's virtual IPs.
    Virtual {
        addresses: Vec<IpAddr>,
        /// Whether the IP address of a healthy endpoint also selects that endpoint.
        dialed_directly: bool,
    },
    /// Any port of the cluster's pods. The connection goes to the same pod and port.
    PodAddresses,
    ServicePort(ServicePort),
}

/// One port of a Kubernetes Service, for the addresses of one IP family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServicePort {
    pub addresses: Vec<IpAddr>,
    pub port: u16,
    /// Whether `addresses` are ClusterIPs, as opposed to external IPs or load balancer IPs.
    pub is_cluster_ip: bool,
    /// Endpoints without a sidecar. They share the connections with the cluster's endpoints.
    pub plaintext_endpoints: Vec<SocketAddr>,
    /// Timeout of the session affinity. Zero means no affinity.
    pub affinity_seconds: u32,
}

/// A set of equivalent endpoints, and the limits for connections to them.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    pub service: String,
    pub datacenter: String,
    pub connect_timeout: Duration,
    pub limits: ClusterLimits,
    /// `None` selects the proxy's default.
    pub load_balancer: Option<v1::LoadBalancer>,
    pub endpoints: Vec<Endpoint>,
    /// The next locality tier or failover target, for connections that `endpoints` fail to accept.
    pub backup_endpoints: Vec<Endpoint>,
    /// The target that provides `endpoints`, or the primary target if there are none. `None` for
    /// endpoints that do not come from a discovery chain.
    pub active_target: Option<v1::ServiceSubset>,
    /// The target that provides `backup_endpoints`, if it differs from `active_target`.
    pub backup_target: Option<v1::ServiceSubset>,
    /// If set, the proxy rejects the cluster's traffic and logs this reason. The cluster then has
    /// no endpoints.
    pub rejection: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterLimits {
    pub max_connections: Option<u32>,
    pub max_concurrent_requests: Option<u32>,
    pub max_pending_requests: Option<u32>,
    /// `None` selects the proxy's defaults.
    pub outlier_detection: Option<OutlierDetection>,
}

/// Settings for temporarily ejecting endpoints that fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutlierDetection {
    /// Number of consecutive failures that ejects an endpoint. Zero selects the default.
    pub max_failures: u32,
    /// Duration of the first ejection. Zero selects the proxy's default.
    pub base_ejection_time: Duration,
    /// Maximum percentage of endpoints ejected at once.
    pub max_ejection_percent: Option<u32>,
    /// Probability, in percent, that HTTP server errors eject an endpoint.
    pub enforcing_percent: Option<u32>,
}

/// The public listener of another proxy, or a mesh-native application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// An IP address or a host name.
    pub address: String,
    pub port: u16,
    /// The identity that the endpoint's certificate must have.
    pub spiffe_id: String,
    pub node: String,
    /// This endpoint's share of connections, relative to the weights of the other endpoints. An
    /// endpoint with weight zero receives no connections.
    pub weight: u32,
    /// The details of the endpoint's pod. Set only in the routes for Kubernetes Services and pod
    /// addresses.
    pub pod: Option<Box<PodEndpoint>>,
    /// Whether this is a gateway's backend without a sidecar. It has no `spiffe_id`.
    pub is_plaintext: bool,
}

/// The ports and addresses of an endpoint's pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodEndpoint {
    /// The application port to request. `None` requests the port that was dialed.
    pub target_port: Option<u16>,
    /// The application port that the endpoint uses if no port is requested.
    pub default_port: u16,
    pub default_port_only: bool,
    /// The second IP address of a dual-stack pod.
    pub second_address: Option<IpAddr>,
    /// The identity that a renamed pod presents until it has a new certificate.
    pub former_spiffe_id: Option<String>,
}
