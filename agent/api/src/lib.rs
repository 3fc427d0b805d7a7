//! lictor's wire types and HTTP client: the JSON types of the Consul HTTP API, and the gRPC
//! services. Most other crates depend on this one. It contains no server code.
//!
//! Servers also store the structs in [`types`] in their state. A field added to one of them
//! therefore changes the stored and replicated data as well as the API.

pub mod auto_join;
#[cfg(feature = "client")]
pub mod client;
pub mod contract;
pub mod default_policy;
pub mod duration;
pub mod envoy_settings;
pub mod error;
pub mod failure;
pub mod go;
pub mod holder;
pub mod ip;
#[cfg(feature = "tls")]
pub mod join_credential;
pub mod limits;
pub mod list;
pub mod local_address;
pub mod mesh;
pub mod names;
pub mod namespace;
pub mod network;
#[deprecated = "use `collect` or `from_iter`"]
pub mod ordered;
#[cfg(feature = "pattern")]
pub mod pattern;
pub mod peer_name;
pub mod pod;
pub mod pod_relay;
pub mod pod_rules;
pub mod proxy_config;
pub mod query;
#[cfg(feature = "resolve")]
pub mod resolve;
mod secret;
pub mod server;
pub mod similar;
pub mod spiffe;
pub mod text_file;
#[cfg(feature = "tls")]
pub mod tls;
pub mod traffic;
pub mod types;
pub mod upstream;
pub mod watch;
pub mod wire;

pub use duration::GoDuration;
pub use names::{CheckId, NodeName, ServiceId, ServiceName};
pub use secret::Secret;
pub use spiffe::SpiffeId;

/// The Consul release whose API lictor implements. Clients use it for feature detection, so agents
/// report it as their version (gossip tag `build`, node meta `consul-version` and `version`).
pub const CONSUL_VERSION: &str = "1.21.4";
