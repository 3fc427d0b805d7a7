//! The permission that a request requires: a resource and an access level.

use std::fmt;

use lictor_api::{NodeName, ServiceName};

/// A required permission. Names refer to the records that the request reads or writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Access<'a> {
    /// Read or change tokens, policies and roles.
    Acl { write: bool },
    /// Read an agent's members or metrics, or make the agent reload or leave.
    Agent { node: &'a str, write: bool },
    /// Read or fire user events.
    Event { name: &'a str, write: bool },
    /// Read or change the intentions of a destination.
    Intention { destination: &'a str, write: bool },
    /// Read or change one KV key.
    Key { key: &'a str, write: bool },
    /// List all keys under a prefix, with or without their values.
    KeyList { prefix: &'a str },
    /// Change all KV keys under a prefix, including keys that do not exist yet.
    KeyTree { prefix: &'a str },
    /// Read or change the gossip encryption keys.
    Keyring { write: bool },
    /// Obtain a leaf certificate for a service.
    Leaf { service: &'a str },
    /// Read or change mesh-wide settings: gateways, routes, exports and proxy defaults.
    Mesh { write: bool },
    /// Read or change a node.
    Node {
        name: &'a NodeName,
        write: bool,
        /// Whether the Kubernetes operator manages this node. Such a node has the metadata key
        /// `synthetic-node`.
        synthetic: bool,
    },
    /// Read or change the CA, Raft or autopilot configuration.
    Operator { write: bool },
    /// Read, create or delete peerings.
    Peering { write: bool },
    /// Read or change a prepared query.
    Query {
        /// The query name, or the name prefix of a template.
        name: &'a str,
        write: bool,
    },
    /// Read or change a service's instances.
    Service {
        name: &'a ServiceName,
        write: bool,
        /// Whether the service instance represents a Kubernetes pod. Such an instance has the
        /// metadata key `pod-uid`.
        of_pod: bool,
    },
    /// Read or change the sessions of a node.
    Session { node: &'a str, write: bool },
    /// Save or restore the whole state, including secrets.
    Snapshot,
}

impl<'a> Access<'a> {
    pub fn read_service(name: &'a ServiceName) -> Self {
        Self::Service { name, write: false, of_pod: false }
    }

    pub fn read_node(name: &'a NodeName) -> Self {
        Self::Node { name, write: false, synthetic: false }
    }

    /// Returns whether this access writes a catalog record that represents a Kubernetes node or
    /// pod. Only the Kubernetes operator and administrators may write such records, because
    /// workload identities are derived from them.
    pub(super) fn writes_kubernetes_record(&self) -> bool {
        matches!(
            self,
            Self::Node { write: true, synthetic: true, .. }
                | Self::Service { write: true, of_pod: true, .. }
        )
    }

    /// Returns the resource type, the access level and the resource name if there is one, for
    /// example `("service", "write", Some("web"))`.
    fn resource_level_and_name(&self) -> (&'static str, &'static str, Option<&str>) {
        let level = |write: &bool| if *write { "write" } else { "read" };
        match self {
            Self::Acl { write } => ("acl", level(write), None),
            Self::Agent { node, write } => ("agent", level(write), Some(node)),
            Self::Event { name, write } => ("event", level(write), Some(name)),
            Self::Intention { destination, write } => {
                ("intention", level(write), Some(destination))
            }
            Self::Key { key, write } => ("key", level(write), Some(key)),
            Self::KeyList { prefix } => ("key", "list", Some(prefix)),
            Self::KeyTree { prefix } => ("key", "write", Some(prefix)),
            Self::Keyring { write } => ("keyring", level(write), None),
            Self::Leaf { service } => ("service", "write", Some(service)),
            Self::Mesh { write } => ("mesh", level(write), None),
            Self::Node { name, write, .. } => ("node", level(write), Some(name)),
            Self::Operator { write } => ("operator", level(write), None),
            Self::Peering { write } => ("peering", level(write), None),
            Self::Query { name, write } => ("query", level(write), Some(name)),
            Self::Service { name, write, .. } => ("service", level(write), Some(name)),
            Self::Session { node, write } => ("session", level(write), Some(node)),
            Self::Snapshot => ("acl", "write", None),
        }
    }
}

/// Formats the permission as in Consul's errors, for example `'service:write' on "web"`.
impl fmt::Display for Access<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (resource, level, name) = self.resource_level_and_name();
        write!(f, "'{resource}:{level}'")?;
        match name.filter(|name| !name.is_empty()) {
            Some(name) => write!(f, " on {name:?}"),
            None => Ok(()),
        }
    }
}
