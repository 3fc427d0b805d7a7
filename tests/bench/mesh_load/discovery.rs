//! The fields of Envoy's messages that the simulator uses. The generated messages are slow to
//! compile, and decoding them in full would take CPU time from the servers.

use bytes::Bytes;

pub(crate) const SECRET: &str =
    "type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.Secret";
pub(crate) const CLUSTER: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
pub(crate) const ENDPOINTS: &str =
    "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
pub(crate) const HTTP_FILTER: &str =
    "type.googleapis.com/envoy.config.core.v3.TypedExtensionConfig";
pub(crate) const LISTENER: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";
pub(crate) const ROUTES: &str = "type.googleapis.com/envoy.config.route.v3.RouteConfiguration";

#[derive(prost::Message)]
pub(crate) struct DeltaRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) node: Option<Node>,
    #[prost(string, tag = "2")]
    pub(crate) type_url: String,
    #[prost(string, repeated, tag = "3")]
    pub(crate) subscribe: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub(crate) unsubscribe: Vec<String>,
    #[prost(string, tag = "6")]
    pub(crate) response_nonce: String,
}

impl DeltaRequest {
    pub(crate) fn new(type_url: &str) -> Self {
        Self { type_url: type_url.to_owned(), ..Self::default() }
    }
}

#[derive(prost::Message)]
pub(crate) struct Node {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
}

#[derive(prost::Message)]
pub(crate) struct DeltaResponse {
    #[prost(message, repeated, tag = "2")]
    pub(crate) resources: Vec<Resource>,
    #[prost(string, tag = "4")]
    pub(crate) type_url: String,
    #[prost(string, tag = "5")]
    pub(crate) nonce: String,
    #[prost(string, repeated, tag = "6")]
    pub(crate) removed: Vec<String>,
}

#[derive(prost::Message)]
pub(crate) struct Resource {
    #[prost(message, optional, tag = "2")]
    pub(crate) content: Option<Any>,
    #[prost(string, tag = "3")]
    pub(crate) name: String,
}

#[derive(prost::Message)]
pub(crate) struct Any {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) type_url: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
}

#[derive(prost::Message)]
pub(crate) struct Cluster {
    #[prost(message, optional, tag = "3")]
    pub(crate) eds_cluster_config: Option<EdsClusterConfig>,
}

#[derive(prost::Message)]
pub(crate) struct EdsClusterConfig {
    #[prost(string, tag = "2")]
    pub(crate) service_name: String,
}

#[derive(prost::Message)]
pub(crate) struct ClusterLoadAssignment {
    #[prost(message, repeated, tag = "2")]
    pub(crate) localities: Vec<Locality>,
}

#[derive(prost::Message)]
pub(crate) struct Locality {
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) endpoints: Vec<Bytes>,
}

#[derive(prost::Message)]
pub(crate) struct Listener {
    #[prost(message, repeated, tag = "3")]
    pub(crate) filter_chains: Vec<FilterChain>,
}

#[derive(prost::Message)]
pub(crate) struct FilterChain {
    #[prost(message, repeated, tag = "3")]
    pub(crate) filters: Vec<Filter>,
}

#[derive(prost::Message)]
pub(crate) struct Filter {
    #[prost(message, optional, tag = "4")]
    pub(crate) typed_config: Option<Any>,
}

#[derive(prost::Message)]
pub(crate) struct HttpConnectionManager {
    #[prost(message, optional, tag = "3")]
    pub(crate) rds: Option<Rds>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) http_filters: Vec<HttpFilter>,
}

#[derive(prost::Message)]
pub(crate) struct Rds {
    #[prost(string, tag = "2")]
    pub(crate) route_config_name: String,
}

#[derive(prost::Message)]
pub(crate) struct HttpFilter {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    /// Present if the filter is a resource of its own.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub(crate) config_discovery: Option<Bytes>,
}
