//! The listeners, routes, clusters and endpoints of a proxy's configuration.
//!
//! Ports read from a registration's free-form `Config` map are `u32` and are not validated here.
//! The proxy reports an out-of-range port.

use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    iter,
    net::{IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
    time::Duration,
};

use lictor_api::{SpiffeId, mesh::v1, types::kubernetes::PortProtocol};
use lictor_core::state::CertificateAuthority;

use super::shared_list::SharedList;
use crate::{chain::DEFAULT_CONNECT_TIMEOUT, remote::RemoteProblem, routing::route_to_service};

/// The default connect timeout of a TCP upstream without a resolver.
const PLAIN_TCP_CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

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

    /// Returns the identity that may vouch for the callers from peers.
    pub fn mesh_gateway(&self) -> SpiffeId {
        SpiffeId::mesh_gateway(&self.trust_domain, &self.datacenter)
    }
}

/// Upstreams by an ID such as `db:127.0.0.1:5000`. An ID identifies an upstream across updates.
pub type Upstreams = BTreeMap<String, Upstream>;

/// A destination of one proxy's traffic.
#[derive(Debug, Clone)]
pub struct Upstream {
    pub entrance: Entrance,
    /// The name by which the proxy knows the upstream.
    pub service: String,
    pub settings: ClusterSettings,
    pub resolved: Arc<ResolvedUpstream>,
}

impl Upstream {
    pub fn attached_routes(&self) -> Option<&AttachedRouteList> {
        match &self.entrance {
            Entrance::Redirected(RouteMatch::ServicePort(port)) => port.attached_routes.as_ref(),
            _ => None,
        }
    }

    /// Returns the connect timeout of one of the upstream's clusters.
    pub fn connect_timeout(&self, cluster: &Cluster) -> Duration {
        let default = match self.resolved.routes.iter().all(|route| route.is_lenient) {
            true => PLAIN_TCP_CONNECT_TIMEOUT,
            false => DEFAULT_CONNECT_TIMEOUT.0,
        };
        self.settings.connect_timeout.or(cluster.connect_timeout).unwrap_or(default)
    }
}

/// The way in which traffic enters an [`Upstream`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Entrance {
    /// A local port or socket.
    Listener {
        address: ListenAddress,
        /// The catalog name of the upstream, if the proxy knows it by another name.
        resolved_service: Option<String>,
    },
    /// The listener of a transparent proxy.
    Redirected(RouteMatch),
    /// The routes of a gateway.
    Gateway,
    /// The listener of a terminating gateway or a mesh gateway.
    ServerName(v1::SniRoute),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ListenAddress {
    Tcp { host: String, port: u32 },
    Unix { path: String, mode: u32 },
}

/// A proxy's own settings for all clusters of one upstream.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClusterSettings {
    pub datacenter: String,
    /// If set, overrides the timeout of each cluster.
    pub connect_timeout: Option<Duration>,
    pub limits: ClusterLimits,
}

/// An upstream's routes and endpoints. Proxies share them, whatever their IDs and settings.
#[derive(Debug, Default)]
pub struct ResolvedUpstream {
    pub own: Cluster,
    /// Empty for TCP. `Split.cluster` is a key of `others`, or empty for `own`.
    pub routes: SharedList<v1::Route>,
    /// The other clusters that `routes` use, by the ID of their primary target.
    pub others: BTreeMap<String, Cluster>,
    /// Computed by the first stream that needs them.
    pub(crate) hashes: OnceLock<Arc<UpstreamHashes>>,
}

/// The hashes of the parts of a [`ResolvedUpstream`]. Streams keep these instead of the parts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct UpstreamHashes {
    pub(crate) own: u64,
    pub(crate) routes: Option<u64>,
    /// Sorted by key.
    pub(crate) others: Vec<(String, u64)>,
}

impl ResolvedUpstream {
    pub(super) fn clusters(&self) -> impl Iterator<Item = &Cluster> {
        iter::once(&self.own).chain(self.others.values())
    }

    /// Gives a TCP upstream the route for a port that declares `protocol`.
    pub(super) fn declare_protocol(&mut self, service: &str, protocol: PortProtocol) {
        if self.routes.is_empty() {
            let route = route_to_service(service, protocol.as_str());
            let route = route.map(|route| v1::Route { is_lenient: true, ..route });
            self.routes = Vec::from_iter(route).into();
        }
    }

    pub(super) fn endpoint_count(&self) -> usize {
        self.clusters().map(|it| it.endpoints.len() + it.backup_endpoints.len()).sum()
    }
}

/// The destinations that select an upstream of a transparent proxy.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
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
    /// One address of a destination behind a terminating gateway.
    Destination(v1::ExternalDestination),
}

/// One port of a Kubernetes Service, for the addresses of one IP family.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ServicePort {
    pub addresses: Vec<IpAddr>,
    pub port: u16,
    /// Whether `addresses` are ClusterIPs, as opposed to external IPs or load balancer IPs.
    pub is_cluster_ip: bool,
    /// Endpoints without a sidecar. They share the connections with the cluster's endpoints.
    pub plaintext_endpoints: Vec<SocketAddr>,
    /// Timeout of the session affinity. Zero means no affinity.
    pub affinity_seconds: u32,
    pub role: v1::service_port::Role,
    /// If set, these routes replace those of the upstream.
    pub attached_routes: Option<AttachedRouteList>,
}

/// The routes that are attached to one port of a Service. Lists with the same hash count as equal.
#[derive(Debug, Clone)]
pub struct AttachedRouteList {
    /// See [`v1::VirtualHost::encoded_routes`].
    pub encoded: Arc<[u8]>,
    pub(crate) hash: u64,
}

impl PartialEq for AttachedRouteList {
    fn eq(&self, other: &Self) -> bool {
        self.hash == other.hash
    }
}

impl Eq for AttachedRouteList {}

impl Hash for AttachedRouteList {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.hash.hash(hasher);
    }
}

/// A set of equivalent endpoints.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The service of the primary target.
    pub service: String,
    /// The timeout of the resolver, if there is one.
    pub connect_timeout: Option<Duration>,
    /// `None` selects the proxy's default.
    pub load_balancer: Option<v1::LoadBalancer>,
    pub endpoints: SharedList<Endpoint>,
    /// The next locality tier or failover target, for connections that `endpoints` fail to accept.
    pub backup_endpoints: SharedList<Endpoint>,
    /// The target that provides `endpoints`, or the primary target if there are none. `None` for
    /// endpoints that do not come from a discovery chain.
    pub active_target: Option<v1::ServiceSubset>,
    /// The target that provides `backup_endpoints`, if it differs from `active_target`.
    pub backup_target: Option<v1::ServiceSubset>,
    /// If set, the proxy rejects the cluster's traffic and logs this reason. The cluster then has
    /// no endpoints.
    pub rejection: Option<String>,
    /// The targets in other datacenters whose endpoints are not known yet. A proxy keeps the
    /// endpoints that another server has sent for them.
    pub pending_targets: Vec<v1::ServiceSubset>,
    /// The problems of the leading `pending_targets`, which rank before `active_target`.
    pub preferred_pending: Vec<RemoteProblem>,
    /// The reason why a target in another datacenter provides no endpoints, if `endpoints` is empty.
    pub remote_problem: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ClusterLimits {
    pub max_connections: Option<u32>,
    pub max_concurrent_requests: Option<u32>,
    pub max_pending_requests: Option<u32>,
    /// `None` selects the proxy's defaults.
    pub outlier_detection: Option<OutlierDetection>,
}

/// Settings for temporarily ejecting endpoints that fail.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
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

/// The public listener of another proxy or of a gateway, or a mesh-native application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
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
    /// Whether this is a route's backend without a sidecar. It has no `spiffe_id`.
    pub is_plaintext: bool,
    /// Set if the address belongs to a terminating gateway or a mesh gateway.
    pub gateway: Option<Box<GatewayHop>>,
}

/// A gateway between a proxy and its target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct GatewayHop {
    /// The gateway's service name. Empty for a peer's sidecar.
    pub name: String,
    /// The TLS server name by which the gateway finds the target.
    pub server_name: String,
    /// The number of healthy instances behind a mesh gateway. Zero for a terminating gateway, which
    /// selects an instance for each call.
    pub backend_count: u32,
    /// Changes with the instances and gateways behind a mesh gateway.
    pub backend_hash: u64,
    /// Further identities that the instances behind the gateway may present.
    pub other_spiffe_ids: Arc<[String]>,
    /// The roots that verify the endpoint of a peer, as PEM.
    pub peer_roots: Option<Arc<str>>,
}

/// The ports and addresses of an endpoint's pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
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
