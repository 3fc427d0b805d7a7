//! The fields of `lictor.mesh.v1.WatchResponse` that the simulator reads. Decoding the routes and
//! clusters of thousands of streams would take CPU time from the servers.

use bytes::Bytes;
use lictor_api::mesh::v1::Roots;

#[derive(prost::Message)]
pub(crate) struct Update {
    #[prost(bool, tag = "2")]
    pub(crate) snapshot: bool,
    #[prost(message, optional, tag = "3")]
    pub(crate) roots: Option<Roots>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) upstreams: Vec<Upstream>,
}

#[derive(prost::Message)]
pub(crate) struct Upstream {
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) service: Bytes,
    #[prost(message, repeated, tag = "7")]
    pub(crate) endpoints: Vec<Endpoint>,
}

#[derive(prost::Message)]
pub(crate) struct Endpoint {
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) node: Bytes,
}
