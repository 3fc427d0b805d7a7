//! Intentions: rules that allow or deny connections between services
//! (Consul "Intentions HTTP API").
//!
//! They are stored as `service-intentions` config entries, one per destination. An [`Intention`]
//! is the flat view that the intention endpoints and CLI commands show.

use std::{borrow::Cow, collections::BTreeMap};

use serde::{Deserialize, Serialize};

pub use super::config_entry::{IntentionAction, ServiceIntentions, SourceIntention};
use super::{
    config_entry::{IntentionPermission, JwtRequirement},
    is_default,
};

/// The rule for one source and one destination.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Intention {
    /// UUID, or empty for intentions written as config entries.
    #[serde(rename = "ID", skip_serializing_if = "is_default")]
    pub id: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_default")]
    pub description: String,
    /// Always `default`.
    #[serde(rename = "SourceNS")]
    pub source_ns: String,
    /// Service name or `*`.
    pub source_name: String,
    /// The peer that has the source. Empty for a local source.
    #[serde(skip_serializing_if = "is_default")]
    pub source_peer: String,
    /// Always `default`.
    #[serde(rename = "DestinationNS")]
    pub destination_ns: String,
    /// Service name or `*`.
    pub destination_name: String,
    /// Always `consul`.
    pub source_type: String,
    /// Whether to allow or deny connections. `None` if the intention has L7 `permissions` instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<IntentionAction>,
    /// L7 permissions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub permissions: Vec<IntentionPermission>,
    /// The JWT requirement of the destination's `service-intentions` entry. Only a write of that
    /// entry can change it.
    #[serde(rename = "JWT", skip_serializing_if = "Option::is_none")]
    pub jwt: Option<JwtRequirement>,
    /// User-defined key/value pairs.
    #[serde(skip_serializing_if = "is_default")]
    pub meta: BTreeMap<String, String>,
    /// Priority among matching intentions. The intention with the highest value applies.
    pub precedence: u32,
    /// Raft index of the creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
}

impl Intention {
    /// Returns the source with its peer, in the form of [`crate::peer_name::join`].
    pub fn source(&self) -> Cow<'_, str> {
        crate::peer_name::join(&self.source_peer, &self.source_name)
    }
}
