//! The parts that several kinds of objects share.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub const GROUP: &str = "gateway.networking.k8s.io";
pub const LISTENER_SET: &str = "ListenerSet";
pub const TLS_POLICY: &str = "BackendTLSPolicy";

/// Fields without a type of their own. In a spec, they are reported as unsupported. In a status,
/// they are written back unchanged.
pub type Fields = BTreeMap<String, Value>;

/// Absent fields stay absent, because a status repeats the reference.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ParentReference {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<i64>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RouteGroupKind {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    pub kind: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

/// A reference to a Secret or a ConfigMap.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectReferenceSpec {
    pub group: String,
    pub kind: Option<String>,
    pub namespace: Option<String>,
    pub name: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

impl ParentReference {
    /// Returns the kind, namespace and name of a parent in the Gateway API's group.
    pub(crate) fn target<'a>(
        &'a self,
        own_namespace: &'a str,
    ) -> Option<(&'a str, &'a str, &'a str)> {
        let kind = self.kind.as_deref().unwrap_or("Gateway");
        let namespace = self.namespace.as_deref().unwrap_or(own_namespace);
        (self.group.as_deref().unwrap_or(GROUP) == GROUP).then_some((kind, namespace, &self.name))
    }

    /// The API server fills in the Gateway API's group if a reference omits its own.
    pub(crate) fn is_service(&self) -> bool {
        self.kind.as_deref() == Some("Service")
            && matches!(self.group.as_deref(), None | Some("" | "core" | super::GROUP))
    }
}
