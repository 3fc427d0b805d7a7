//! The protobuf messages between peers. Only the field numbers, paths and type URLs are Consul's.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::{Message, Oneof};

pub const EXCHANGE_SECRET_PATH: &str =
    "/hashicorp.consul.internal.peerstream.PeerStreamService/ExchangeSecret";
pub const STREAM_PATH: &str =
    "/hashicorp.consul.internal.peerstream.PeerStreamService/StreamResources";
/// The only operation of an [`Update`].
const UPSERT: i32 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ResourceKind {
    Roots,
    /// Only the dialer subscribes to these.
    ServerAddresses,
    Names,
    Service,
}

impl ResourceKind {
    pub const ALL: [Self; 4] = [Self::Roots, Self::ServerAddresses, Self::Names, Self::Service];

    pub fn url(self) -> &'static str {
        match self {
            Self::Roots => {
                "type.googleapis.com/hashicorp.consul.internal.peering.PeeringTrustBundle"
            }
            Self::ServerAddresses => {
                "type.googleapis.com/hashicorp.consul.internal.peering.PeeringServerAddresses"
            }
            Self::Names => {
                "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedServiceList"
            }
            Self::Service => {
                "type.googleapis.com/hashicorp.consul.internal.peerstream.ExportedService"
            }
        }
    }

    pub fn from_url(url: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.url() == url)
    }

    /// Returns the ID of the only resource of this kind. A service's ID is its name.
    pub fn id(self) -> &'static str {
        match self {
            Self::Roots => "roots",
            Self::ServerAddresses => "server-addrs",
            Self::Names => "exported-service-list",
            Self::Service => "",
        }
    }
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct SecretRequest {
    #[prost(string, tag = 1)]
    pub peer_id: String,
    #[prost(string, tag = 2)]
    pub establishment_secret: String,
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct SecretResponse {
    #[prost(string, tag = 1)]
    pub stream_secret: String,
}

/// A message of the stream, in either direction.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Envelope {
    #[prost(oneof = "Payload", tags = "1, 2, 3, 4, 5")]
    pub payload: Option<Payload>,
}

#[derive(Clone, PartialEq, Oneof)]
#[prost(skip_debug)]
pub enum Payload {
    #[prost(message, tag = 1)]
    Open(Open),
    #[prost(message, tag = 2)]
    Request(Request),
    #[prost(message, tag = 3)]
    Update(Update),
    #[prost(message, tag = 4)]
    Terminated(()),
    #[prost(message, tag = 5)]
    Heartbeat(()),
}

impl From<Payload> for Envelope {
    fn from(payload: Payload) -> Self {
        Self { payload: Some(payload) }
    }
}

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Open {
    #[prost(string, tag = 1)]
    pub peer_id: String,
    #[prost(string, tag = 2)]
    pub stream_secret: String,
    #[prost(message, optional, tag = 3)]
    pub remote: Option<Remote>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Remote {
    #[prost(string, tag = 1)]
    pub partition: String,
    #[prost(string, tag = 2)]
    pub datacenter: String,
}

/// Without a nonce, a subscription. Otherwise it acknowledges or rejects an [`Update`].
#[derive(Clone, PartialEq, Message)]
pub struct Request {
    #[prost(string, tag = 1)]
    pub peer_id: String,
    #[prost(string, tag = 2)]
    pub nonce: String,
    #[prost(string, tag = 3)]
    pub url: String,
    #[prost(message, optional, tag = 5)]
    pub error: Option<Failure>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Failure {
    #[prost(int32, tag = 1)]
    pub code: i32,
    #[prost(string, tag = 2)]
    pub message: String,
}

/// Replaces one resource.
#[derive(Clone, PartialEq, Message)]
pub struct Update {
    #[prost(string, tag = 1)]
    pub nonce: String,
    #[prost(string, tag = 2)]
    pub url: String,
    #[prost(string, tag = 3)]
    pub id: String,
    #[prost(message, optional, tag = 4)]
    pub resource: Option<Any>,
    #[prost(int32, tag = 5)]
    pub operation: i32,
}

impl Update {
    /// The nonce is the resource's ID, so that a rejection names the resource.
    pub fn new(kind: ResourceKind, id: &str, value: Vec<u8>) -> Self {
        let url = kind.url().to_owned();
        let resource = Some(Any { url: url.clone(), value: value.into() });
        Self { nonce: id.to_owned(), url, id: id.to_owned(), resource, operation: UPSERT }
    }

    pub fn value(&self) -> Option<&Bytes> {
        self.resource.as_ref().filter(|_| self.operation == UPSERT).map(|it| &it.value)
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Any {
    #[prost(string, tag = 1)]
    pub url: String,
    #[prost(bytes = "bytes", tag = 2)]
    pub value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub struct TrustBundle {
    #[prost(string, tag = 1)]
    pub trust_domain: String,
    #[prost(string, repeated, tag = 4)]
    pub pems: Vec<String>,
}

/// The server addresses, or the names of the exported services.
#[derive(Clone, PartialEq, Message)]
pub struct Strings {
    #[prost(string, repeated, tag = 1)]
    pub items: Vec<String>,
}

/// Each row is an encoded [`Instance`], so that its size can be checked before it is decoded.
#[derive(Clone, PartialEq, Message)]
pub struct Instances {
    #[prost(bytes = "bytes", repeated, tag = 1)]
    pub rows: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Instance {
    #[prost(message, optional, tag = 1)]
    pub node: Option<Node>,
    #[prost(message, optional, tag = 2)]
    pub service: Option<Service>,
    #[prost(message, repeated, tag = 3)]
    pub checks: Vec<Check>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Node {
    #[prost(string, tag = 1)]
    pub id: String,
    #[prost(string, tag = 2)]
    pub name: String,
    #[prost(string, tag = 3)]
    pub address: String,
    #[prost(string, tag = 4)]
    pub datacenter: String,
    #[prost(btree_map = "string, string", tag = 5)]
    pub tagged_addresses: BTreeMap<String, String>,
    #[prost(btree_map = "string, string", tag = 6)]
    pub meta: BTreeMap<String, String>,
    #[prost(message, optional, tag = 10)]
    pub locality: Option<Locality>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Service {
    #[prost(string, tag = 1)]
    pub kind: String,
    #[prost(string, tag = 2)]
    pub id: String,
    #[prost(string, tag = 3)]
    pub name: String,
    #[prost(string, repeated, tag = 4)]
    pub tags: Vec<String>,
    #[prost(string, tag = 5)]
    pub address: String,
    #[prost(btree_map = "string, string", tag = 6)]
    pub meta: BTreeMap<String, String>,
    #[prost(int32, tag = 7)]
    pub port: i32,
    #[prost(message, optional, tag = 8)]
    pub weights: Option<Weights>,
    #[prost(message, optional, tag = 11)]
    pub proxy: Option<Proxy>,
    #[prost(message, optional, tag = 12)]
    pub connect: Option<Connect>,
    #[prost(btree_map = "string, message", tag = 15)]
    pub tagged_addresses: BTreeMap<String, Address>,
    #[prost(message, optional, tag = 19)]
    pub locality: Option<Locality>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub struct Weights {
    #[prost(int32, tag = 1)]
    pub passing: i32,
    #[prost(int32, tag = 2)]
    pub warning: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Proxy {
    #[prost(string, tag = 1)]
    pub destination_name: String,
    #[prost(string, tag = 2)]
    pub destination_id: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Connect {
    #[prost(message, optional, tag = 4)]
    pub dialing: Option<Dialing>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Dialing {
    #[prost(string, repeated, tag = 1)]
    pub server_names: Vec<String>,
    #[prost(string, repeated, tag = 2)]
    pub spiffe_ids: Vec<String>,
    #[prost(string, tag = 3)]
    pub protocol: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Address {
    #[prost(string, tag = 1)]
    pub address: String,
    #[prost(int32, tag = 2)]
    pub port: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct Locality {
    #[prost(string, tag = 1)]
    pub region: String,
    #[prost(string, tag = 2)]
    pub zone: String,
}

#[derive(Clone, PartialEq, Message)]
pub struct Check {
    #[prost(string, tag = 1)]
    pub node: String,
    #[prost(string, tag = 2)]
    pub id: String,
    #[prost(string, tag = 3)]
    pub name: String,
    #[prost(string, tag = 4)]
    pub status: String,
    #[prost(string, tag = 7)]
    pub service_id: String,
    #[prost(string, tag = 8)]
    pub service_name: String,
}
