//! Explanations of how the mesh routes and authorizes traffic, for `lictor explain`, `lictor
//! intention check` and the web UI.

use serde::{Deserialize, Serialize};

use super::{
    attached_route::AttachedExplanation, catalog::ServiceKind, gateway::GatewayExplanation,
    intention::Intention,
};
use crate::{contract::META_K8S_CLUSTER, types::managed_entry::META_EMERGENCY_DENY};

/// Path of the endpoint that returns a [`RouteExplanation`].
pub const EXPLAIN_PATH: &str = "/v1/internal/explain";

/// Query parameter with the `Datacenter` of the source's upstream.
pub const UPSTREAM_DATACENTER_PARAMETER: &str = "upstream-dc";

/// Query parameter with the `DestinationPeer` of the source's upstream.
pub const UPSTREAM_PEER_PARAMETER: &str = "upstream-peer";
/// Query parameter that skips all routing. The response then describes only the destination's own
/// sidecars, as the target of a call from another datacenter.
pub const DIRECT_PARAMETER: &str = "direct";

/// The `x-lictor-reason` of a request that is refused before intentions are checked.
pub const BAD_REQUEST_REASON: &str = "bad_request";

/// The routes from a source service to the instances behind a destination name.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RouteExplanation {
    /// The protocol of the destination's discovery chain.
    pub protocol: String,
    /// Whether no router, splitter, resolver, prepared query or upstream datacenter applies.
    pub is_default_chain: bool,
    /// The routes in matching order. If a request was given, only the route that it takes. A TCP
    /// service has one route.
    pub routes: Vec<ExplainedRoute>,
    /// Whether routes or splits were omitted to limit the size of the response.
    pub is_truncated: bool,
    /// If a request was given: the name of a later route that matches it too, but gets no requests
    /// at all. Empty if there is none. It is never the default route.
    pub shadowed_route: String,
    /// The routes before the discovery chain, if the source is a gateway that the caller may read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<GatewayExplanation>,
    /// Set if `routes` are those of HTTPRoutes or GRPCRoutes that are attached to a Kubernetes
    /// Service. They replace the router and the splitter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attached: Option<AttachedExplanation>,
}

/// A route, with the settings that the calling sidecar applies.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExplainedRoute {
    /// The position in the `service-router` entry, counted from 1, or `default`. An attached route
    /// has the name `NAME.NAMESPACE/RULE`.
    pub name: String,
    /// The conditions in words. Empty if the route matches every request.
    pub conditions: String,
    /// The name of an earlier route that takes all requests of this one. Empty if there is none.
    pub shadowed_by: String,
    pub prefix_rewrite: String,
    /// 0 means no timeout.
    pub request_timeout_ms: u64,
    /// 0 means no timeout.
    pub idle_timeout_ms: u64,
    pub max_retries: u32,
    /// The retry conditions and status codes.
    pub retry_on: Vec<String>,
    pub splits: Vec<ExplainedSplit>,
    /// If not 0, the calling sidecar responds with a redirect, and the route has no splits.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub redirect_status: u32,
    /// The backends that get copies, each with its share of the route's requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mirrors: Vec<ExplainedSplit>,
}

/// One weighted destination of a route.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExplainedSplit {
    /// The share of the route's traffic.
    pub percent: f64,
    /// The primary target after all redirects, followed by the failover targets.
    pub targets: Vec<ExplainedTarget>,
    /// The index of the target that receives the traffic. The remaining fields describe its
    /// sidecars. It is 0 if no target is known to have a healthy instance.
    pub active_target: usize,
    /// Whether the target's sidecars see individual HTTP requests.
    pub is_http: bool,
    /// The timeout at the target's sidecars. 0 means no timeout.
    pub local_request_timeout_ms: u64,
    /// Whether a `builtin/ext-authz` extension is configured for the target.
    pub has_external_authorization: bool,
    /// `None` if the caller may not read the target's intentions, or if the target is outside the
    /// mesh. Also `None` for a target in another datacenter, which makes its own decision.
    pub decision: Option<IntentionDecision>,
    /// Set if a request was given and a target is in another datacenter.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded_request: Option<ForwardedRequest>,
    /// The backend of an attached route, as `NAME.NAMESPACE.svc:PORT`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backend: String,
    /// If not 0, the backend is invalid. Its requests get this status, and it has no targets.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub error_status: u32,
    /// Whether the backend has no pod with a sidecar. No intention applies to it.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub is_outside_mesh: bool,
}

/// A request after all rewrites and header changes of the calling proxy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ForwardedRequest {
    pub method: String,
    /// Includes the query.
    pub path: String,
    /// Each as `NAME: VALUE`.
    pub headers: Vec<String>,
}

/// A service, or one of its subsets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExplainedTarget {
    pub service: String,
    pub subset: String,
    /// Empty for the local datacenter.
    pub datacenter: String,
    pub peer: String,
    /// The number of healthy instances that proxies can reach. `None` if the caller may not read
    /// the service, its gateways and all nodes.
    pub healthy: Option<usize>,
    /// The other names of the pods that the Kubernetes Service `service` selects. Their traffic rows
    /// have these names. Empty if the caller may not read the service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pod_services: Vec<String>,
    /// Why a gateway or a link is missing, or why the servers have no current endpoints from
    /// `datacenter`. If set, `healthy` is 0 or counts the last known endpoints, which get traffic
    /// only if no other target is healthy.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// The remedy for `problem`. Commands are in backticks.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fix: String,
    /// The code for `problem`.
    #[serde(skip_serializing_if = "crate::types::is_default")]
    pub cause: crate::failure::PathCause,
    /// The decision if this standby target became active. `None` for the active target, for a
    /// remote target, and if the caller may not read the target's intentions.
    pub decision: Option<IntentionDecision>,
    /// `local` or `remote` if the traffic passes mesh gateways. Empty otherwise.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub mesh_gateway_mode: String,
    /// The gateways that the caller may read, in path order. Gateways with the same kind and
    /// datacenter are alternatives.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<GatewayHop>,
    /// Set if a terminating gateway links the service and `healthy` is visible.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external: Option<ExternalEndpoints>,
}

/// A mesh gateway or a terminating gateway on the way to a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct GatewayHop {
    pub kind: ServiceKind,
    pub name: String,
    /// Empty for the local datacenter.
    pub datacenter: String,
    /// `None` if the caller may not read all nodes.
    pub healthy_instances: Option<usize>,
    /// The `HOST:PORT` of the first few healthy instances. Set only for a mesh gateway in another
    /// datacenter, if the caller may read all nodes.
    #[serde(rename = "WANAddresses", skip_serializing_if = "Vec::is_empty")]
    pub wan_addresses: Vec<String>,
    /// Whether the gateway connects to the service with TLS. Set only for a terminating gateway in
    /// the local datacenter.
    #[serde(rename = "UsesTLS", skip_serializing_if = "Option::is_none")]
    pub uses_tls: Option<bool>,
    /// The name that the gateway verifies. If empty, the endpoint's host name or IP address.
    #[serde(rename = "SNI", skip_serializing_if = "String::is_empty")]
    pub sni: String,
    /// Why the gateway refuses the target's connections. Proxies do not fail over in this case.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
    /// The remedy for `problem`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub fix: String,
}

/// The endpoints that a terminating gateway connects to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ExternalEndpoints {
    /// The number of healthy instances, or of the addresses of a destination.
    pub healthy: usize,
    /// The first few of them as `HOST:PORT`. Instances without a port are omitted.
    pub addresses: Vec<String>,
    /// Whether they come from `Destination` in `service-defaults`.
    pub is_destination: bool,
}

/// The result of checking intentions for a connection, for one request or for any request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct IntentionDecision {
    /// Whether the traffic passes, provided that it has the tokens in `jwt_providers`.
    pub allowed: bool,
    /// Whether only some requests pass. Set only if no request was given.
    pub depends_on_request: bool,
    /// `None` if no intention matches.
    pub intention: Option<DecidingIntention>,
    /// The position of the deciding permission, counted from 1.
    pub permission: Option<usize>,
    /// The request needs a valid JWT from one provider of each list.
    #[serde(rename = "JWTProviders")]
    pub jwt_providers: Vec<Vec<String>>,
    /// The request's path and query after rewriting and normalization. Empty without a request.
    pub path: String,
    /// The `x-lictor-reason` header of the refusal. Empty for allowed traffic and for TCP.
    pub reason: String,
    /// The effect of permissions, JWT requirements and normalization, in words. Empty if the
    /// intention's action or the default policy decides alone.
    pub detail: String,
}

/// Identifies the intention with the highest precedence for a source and a destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct DecidingIntention {
    pub source_name: String,
    pub destination_name: String,
    pub precedence: u32,
    /// Whether the operator manages the intention for a `ServiceIntentions` resource.
    pub is_from_kubernetes: bool,
    /// Whether the intention is a deny that overrides such a resource.
    pub is_emergency_deny: bool,
}

impl ExplainedSplit {
    /// Returns the target that receives the traffic.
    pub fn active(&self) -> Option<&ExplainedTarget> {
        self.targets.get(self.active_target)
    }
}

impl ExplainedTarget {
    /// Returns whether the target is neither in another datacenter nor in a peer.
    pub fn is_local(&self) -> bool {
        self.datacenter.is_empty() && self.peer.is_empty()
    }

    /// Returns the datacenter or the peer, as the rows of traffic name them.
    pub fn location(&self) -> String {
        match self.peer.as_str() {
            "" => self.datacenter.clone(),
            peer => crate::peer_name::location(peer),
        }
    }
}

impl From<&Intention> for DecidingIntention {
    fn from(intention: &Intention) -> Self {
        Self {
            source_name: intention.source().into_owned(),
            destination_name: intention.destination_name.clone(),
            precedence: intention.precedence,
            is_from_kubernetes: intention.meta.contains_key(META_K8S_CLUSTER),
            is_emergency_deny: intention.meta.contains_key(META_EMERGENCY_DENY),
        }
    }
}
