//! Descriptions of the HTTPRoutes and GRPCRoutes that are attached to Kubernetes Services, for the
//! operator, `lictor doctor`, `lictor explain` and the web UI.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{
    gateway::service_host,
    gateway_api::{ObjectName, RecordKey, ServiceParent},
    route_memory::OpenRouteLimit,
};

/// Path of the endpoint that returns an [`AttachedRoutesReport`].
pub const ATTACHED_ROUTES_PATH: &str = "/v1/internal/attached-routes";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedRoutesReport {
    pub routes: Vec<AttachedRoute>,
    /// Whether routes were omitted, because the time limit was reached.
    pub is_truncated: bool,
}

/// A route on one of its Services.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AttachedRoute {
    /// The name of the Kubernetes cluster.
    pub cluster: String,
    pub route: RecordKey,
    pub service: ObjectName,
    pub ports: Vec<u16>,
    /// The mesh services of the Service's pods and of its name, in lower case.
    #[serde(default)]
    pub mesh_services: Vec<String>,
    /// Listed only in the report for one service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<AttachedRule>,
    /// The backends that have a weight, but no endpoint for their requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub empty_backends: Vec<ServiceParent>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overridden_entries: Vec<OverriddenEntry>,
    /// The services whose registered upstreams name one of `mesh_services`, and so bypass the route.
    /// The catalog does not have the upstreams of pods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upstream_callers: Vec<String>,
    /// If set, pods in other namespaces get the route only if they may call one of its backends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exceeded_limit: Option<OpenRouteLimit>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedRule {
    /// The name in metrics and logs.
    pub name: String,
    /// Each match in words. An empty text matches every request.
    pub matches: Vec<String>,
    /// 0 unless the rule responds with a redirect.
    pub redirect_status: u32,
    pub backends: Vec<BackendShare>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct BackendShare {
    /// `NAME.NAMESPACE.svc:PORT`. Empty for an invalid backend, whose requests get status 500.
    pub backend: String,
    pub percent: f64,
}

/// A `service-router` or `service-splitter` entry that the requests of a route skip.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct OverriddenEntry {
    pub kind: String,
    /// In lower case.
    pub name: String,
}

/// The Service port whose routes an explanation follows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AttachedExplanation {
    pub parent: ServiceParent,
    pub routes: Vec<RecordKey>,
    /// The first few other ports with routes that lead to the destination.
    pub other_parents: Vec<ServiceParent>,
    /// If set, the source does not get the routes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exceeded_limit: Option<OpenRouteLimit>,
}

impl AttachedRoute {
    /// Returns the only namespace whose pods follow the route, or `None` for all namespaces.
    pub fn caller_namespace(&self) -> Option<&str> {
        Some(self.route.name.namespace.as_str()).filter(|it| *it != self.service.namespace)
    }

    /// Returns the warning for an entry in [`Self::overridden_entries`], as printable ASCII.
    pub fn override_warning(&self) -> String {
        let callers = self.caller_namespace().map(|it| format!(" from the namespace {it}"));
        let warning = format!(
            "{} takes precedence for the requests to {}{}: move these rules into that route, or \
             delete it",
            self.route,
            service_host(&self.service),
            callers.unwrap_or_default()
        );
        warning.escape_default().to_string()
    }
}

/// Formats the port as `NAME.NAMESPACE.svc:PORT`.
impl fmt::Display for ServiceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", service_host(&self.service), self.port)
    }
}
