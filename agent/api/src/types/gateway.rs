//! Descriptions of gateways, for `lictor explain`, `lictor doctor` and the web UI.

use serde::{Deserialize, Serialize};

use super::{
    catalog::ServiceKind,
    config_entry::StatusCondition,
    gateway_api::{ObjectName, RecordKey},
};
use crate::namespace::is_namespace_name;

/// Path of the endpoint that returns a [`GatewayReport`].
pub const GATEWAYS_PATH: &str = "/v1/internal/gateways";

/// Query parameter that adds [`GatewayReport::path_problems`].
pub const PATHS_PARAMETER: &str = "paths";

/// The `x-lictor-reason` of a request that matches no route of a gateway.
pub const NO_ROUTE_REASON: &str = "no_route";

/// The `x-lictor-reason` of a request whose gateway route cannot be served.
pub const INVALID_ROUTE_REASON: &str = "invalid_route";

/// The gateways that the caller may read.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayReport {
    pub gateways: Vec<GatewaySummary>,
    pub problems: Vec<StatusProblem>,
    /// Listed only with [`PATHS_PARAMETER`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub path_problems: Vec<PathProblem>,
    /// Whether the report ended at a size limit or the time limit.
    pub is_truncated: bool,
}

/// A missing terminating gateway, mesh gateway or link.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PathProblem {
    pub problem: String,
    /// Commands are in backticks.
    pub fix: String,
    /// The code for `problem`.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub cause: crate::failure::PathCause,
    /// The service without a link. Empty for other problems.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub service: String,
}

/// A gateway and its backends.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewaySummary {
    pub name: String,
    pub kind: ServiceKind,
    /// Whether a config entry defines the gateway.
    pub has_entry: bool,
    /// The Gateway object that defines the gateway instead of a config entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes_gateway: Option<ObjectName>,
    /// Whether the caller lacks `mesh:read`, which the routes of an API gateway need.
    pub are_routes_hidden: bool,
    /// Whether an ingress or API gateway is known to have no route.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_no_routes: bool,
    /// `None` if the caller may not read all nodes.
    pub healthy_instances: Option<usize>,
    pub backends: Vec<GatewayBackend>,
    /// Listeners and routes are listed only if the request names one gateway.
    pub listeners: Vec<GatewayListener>,
    pub routes: Vec<GatewayRoute>,
}

/// A service that a gateway exposes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayBackend {
    pub service: String,
    /// Whether only the service name `*` of an ingress listener includes it.
    pub is_from_wildcard: bool,
    /// The first local target of the backend that denies all calls of the gateway. Empty if there
    /// is none, or if the caller may not read its intentions.
    pub denied_target: String,
    /// Whether the default policy causes that denial, because no intention matches.
    pub is_denied_by_default: bool,
    /// Whether no route forwards to it, because it is an authorization service or a mirror.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_hidden_from_clients: bool,
    /// Whether it is a Kubernetes Service without mesh pods. No mTLS or intention applies to it.
    pub is_outside_mesh: bool,
    /// The Service ports to which the gateway sends TLS, although their sidecars expect HTTP.
    #[serde(rename = "TLSToHTTPPorts", skip_serializing_if = "Vec::is_empty")]
    pub tls_to_http_ports: Vec<u16>,
}

/// One port of a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayListener {
    pub port: u32,
    pub is_http: bool,
    #[serde(rename = "HasTLS")]
    pub has_tls: bool,
    #[serde(rename = "RedirectsToHTTPS")]
    pub redirects_to_https: bool,
    /// Whether the gateway forwards the client's TLS unchanged. Set only in a [`GatewayRoute`].
    #[serde(rename = "PassesTLSThrough", skip_serializing_if = "std::ops::Not::not")]
    pub passes_tls_through: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub requires_client_certificate: bool,
}

/// One route of a listener. A TCP listener has one route without hosts, and a TLS listener one for
/// each server name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayRoute {
    pub listener: GatewayListener,
    pub hosts: Vec<String>,
    /// The label of an API gateway's HTTP rule, such as `ROUTE/RULE`. Empty for other routes.
    pub name: String,
    /// The Kubernetes route that has the rule. Set only in a [`GatewayExplanation`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes_route: Option<RecordKey>,
    /// The conditions in words. Empty if the route matches every request.
    pub conditions: String,
    /// The request needs a valid JWT from one provider of each list.
    #[serde(rename = "JWTProviders")]
    pub jwt_providers: Vec<Vec<String>>,
    /// Each rule of the route's access policies in words, with its effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub access_rules: Vec<String>,
    /// The authorization services of those policies.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub authorizers: Vec<String>,
    /// If not 0, requests get a redirect with this status.
    pub redirect_status: u32,
    /// The `x-lictor-reason` if the gateway refuses every request of the route.
    pub refusal: String,
    pub splits: Vec<GatewaySplit>,
    /// The backends that get copies, each with its share of all requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirrors: Vec<GatewaySplit>,
}

/// One weighted backend of a route.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewaySplit {
    /// With an `error_status`, it can be empty or name a service that does not exist.
    pub service: String,
    pub percent: f64,
    /// If not 0, requests get this status instead of being forwarded, and connections are reset.
    pub error_status: u32,
    /// See [`GatewayBackend::is_outside_mesh`].
    pub is_outside_mesh: bool,
    /// Set if the gateway opens TLS to the application.
    #[serde(rename = "TLSServerName", skip_serializing_if = "String::is_empty")]
    pub tls_server_name: String,
}

/// An unhealthy status condition of an `api-gateway`, `http-route` or `tcp-route` entry.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct StatusProblem {
    pub kind: String,
    pub name: String,
    pub condition: StatusCondition,
    /// The parents of a route, or the gateway itself.
    pub gateways: Vec<String>,
}

/// The routes from a gateway's listeners to one backend.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayExplanation {
    pub kind: ServiceKind,
    /// See [`GatewaySummary::has_entry`].
    pub has_entry: bool,
    /// See [`GatewaySummary::kubernetes_gateway`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes_gateway: Option<ObjectName>,
    /// Whether the backend's name is that of a Service outside the mesh. It then has one route,
    /// without a decision.
    pub is_outside_mesh: bool,
    /// The ports of the backend's pods that routes use besides the default port. The discovery chain
    /// does not apply to them.
    pub other_ports: Vec<u16>,
    /// See [`GatewayBackend::tls_to_http_ports`].
    #[serde(rename = "TLSToHTTPPorts", skip_serializing_if = "Vec::is_empty")]
    pub tls_to_http_ports: Vec<u16>,
    /// See [`GatewaySummary::are_routes_hidden`].
    pub are_routes_hidden: bool,
    /// The routes that forward to the backend. If none does, the routes that name it or that take
    /// the given request. A request without a route has the refusal [`NO_ROUTE_REASON`].
    pub routes: Vec<GatewayRoute>,
    pub is_truncated: bool,
    /// Why the gateway rejects the given request as invalid. Empty if it does not.
    pub rejection: String,
    /// The path and query of the given request, if its first route changes them.
    pub forwarded_path: String,
    /// The problems of the gateway, and of its routes that name the backend or take the request.
    pub problems: Vec<StatusProblem>,
    /// The authorization services of `routes` that the gateway cannot call.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unusable_authorizers: Vec<UnusableAuthorizer>,
}

/// An authorization service whose routes respond with status 503.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct UnusableAuthorizer {
    pub service: String,
    /// Whether intentions deny the gateway's calls. Otherwise it has no healthy instance.
    pub is_denied: bool,
}

impl GatewayRoute {
    /// Returns whether some traffic of the route goes to `service`, which may be a mirror.
    pub fn forwards_to(&self, service: &str) -> bool {
        let forwards = |split: &GatewaySplit| {
            split.service.eq_ignore_ascii_case(service)
                && split.percent > 0.0
                && split.error_status == 0
        };
        let mut backends = self.splits.iter().chain(&self.mirrors);
        self.redirect_status == 0 && self.refusal.is_empty() && backends.any(forwards)
    }
}

/// Returns whether services of this kind forward external traffic into the mesh.
pub fn is_gateway(kind: ServiceKind) -> bool {
    matches!(kind, ServiceKind::IngressGateway | ServiceKind::ApiGateway)
}

/// Returns whether services of this kind route mesh connections by their TLS server name.
pub fn is_sni_gateway(kind: ServiceKind) -> bool {
    matches!(kind, ServiceKind::TerminatingGateway | ServiceKind::MeshGateway)
}

/// Parses `NAME.NAMESPACE.svc`, the name of a backend outside the mesh. A mesh service can have a
/// name of this form too.
pub fn parse_service_host(backend: &str) -> Option<ObjectName> {
    let (name, namespace) = backend.strip_suffix(".svc")?.split_once('.')?;
    (is_namespace_name(name) && is_namespace_name(namespace))
        .then(|| ObjectName { namespace: namespace.to_owned(), name: name.to_owned() })
}

/// The inverse of [`parse_service_host`].
pub fn service_host(service: &ObjectName) -> String {
    format!("{}.{}.svc", service.name, service.namespace)
}
