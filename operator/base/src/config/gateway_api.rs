//! The settings of the Kubernetes Gateway API.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Toleration;
use serde::Deserialize;
use serde_json::Value;

/// Whether the operator implements the Gateway API, and the defaults for each Gateway's workload.
/// The image, the user, metrics and logging follow the sidecar's settings.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct GatewayApi {
    pub enabled: bool,
    /// Whether routes can attach to Services. Does not depend on `enabled`.
    pub mesh_routes: bool,
    /// The GatewayClasses that the operator creates if they do not exist.
    pub class_names: Vec<String>,
    /// Number of pods of a new Gateway.
    pub replicas: u16,
    /// The range within which an autoscaler or a user may scale a Gateway.
    pub min_replicas: Option<u16>,
    pub max_replicas: Option<u16>,
    /// `requests` and `limits`, by resource name.
    pub resources: BTreeMap<String, BTreeMap<String, Value>>,
    pub service_type: ServiceType,
    pub load_balancer_class: Option<String>,
    pub external_traffic_policy: Option<String>,
    pub load_balancer_source_ranges: Vec<String>,
    pub priority_class_name: Option<String>,
    pub service_annotations: BTreeMap<String, String>,
    /// The annotations that are copied from a Gateway to its Service.
    pub copied_annotations: Vec<String>,
    pub node_selector: BTreeMap<String, String>,
    pub tolerations: Vec<Toleration>,
}

/// The type of a Gateway's Service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub enum ServiceType {
    #[default]
    LoadBalancer,
    NodePort,
    #[serde(rename = "ClusterIP")]
    ClusterIp,
}

impl GatewayApi {
    /// Returns whether the operator reads routes, for Gateways or for Services.
    pub fn has_routes(&self) -> bool {
        self.enabled || self.mesh_routes
    }
}

impl Default for GatewayApi {
    fn default() -> Self {
        Self {
            enabled: false,
            mesh_routes: false,
            class_names: vec!["lictor".to_owned(), "consul".to_owned()],
            replicas: 1,
            min_replicas: None,
            max_replicas: None,
            resources: BTreeMap::new(),
            service_type: ServiceType::default(),
            load_balancer_class: None,
            external_traffic_policy: None,
            load_balancer_source_ranges: Vec::new(),
            priority_class_name: None,
            service_annotations: BTreeMap::new(),
            copied_annotations: Vec::new(),
            node_selector: BTreeMap::new(),
            tolerations: Vec::new(),
        }
    }
}
