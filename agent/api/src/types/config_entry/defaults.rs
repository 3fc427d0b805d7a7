//! The `service-defaults` and `proxy-defaults` entries.

use serde_json::{Map, Value};

use super::{
    common::{FAILOVER_POLICY, LocalityPriority, MeshGatewaySettings, PassiveHealthCheck},
    kinds::Type::{self, Host, List, Lower, OneOf, Optional, Range},
    schema::Schema,
};

const PROXY_MODE: Type = OneOf(&["transparent", "direct"], "Invalid proxy mode: \"{}\"");
const MUTUAL_TLS_MODE: Type = OneOf(
    &["strict", "permissive"],
    "Invalid MutualTLSMode \"{}\". Must be one of \"\", \"strict\", or \"permissive\".",
);
/// The allowed values of `BalanceInboundConnections` and `BalanceOutboundConnections`.
const BALANCE: &[&str] = &["exact_balance"];
/// The field type for an optional circuit breaker limit, which must not be negative.
const LIMIT: Type = Optional(&Range(0, i64::MAX, "{at} cannot be negative"));

entries! {
    /// Settings for one service and its proxies. They take precedence over [`ProxyDefaults`].
    pub struct ServiceDefaults: SERVICE_DEFAULTS {
        "Protocol" always => protocol: String = Lower(""),
        "Mode" => mode: String = PROXY_MODE,
        "TransparentProxy" => transparent_proxy: TransparentProxySettings,
        "MutualTLSMode" => mutual_tls_mode: String = MUTUAL_TLS_MODE,
        "MeshGateway" => mesh_gateway: MeshGatewaySettings,
        "Expose" => expose: ExposeSettings,
        /// The TLS server name of a service outside the mesh.
        "ExternalSNI" => external_sni: String,
        "UpstreamConfig" => upstream_config: Option<UpstreamConfig>,
        "Destination" => destination: Option<ExternalDestination>,
        "MaxInboundConnections" => max_inbound_connections: i64,
        "LocalConnectTimeoutMs" => local_connect_timeout_ms: i64,
        "LocalRequestTimeoutMs" => local_request_timeout_ms: i64,
        "BalanceInboundConnections" => balance_inbound_connections: String =
            OneOf(BALANCE, "invalid value for balance_inbound_connections: {}"),
        "RateLimits" => rate_limits: Option<RateLimits>,
        "EnvoyExtensions" => envoy_extensions: Vec<EnvoyExtension>,
        "MaxRequestHeadersKB" => max_request_headers_kb: Option<u32>,
    }

    /// Settings for all proxies. The only entry is named `global`.
    pub struct ProxyDefaults: PROXY_DEFAULTS {
        /// Opaque settings that are merged into each proxy's `Config`.
        "Config" always => config: Map<String, Value>,
        "Mode" => mode: String = PROXY_MODE,
        "TransparentProxy" => transparent_proxy: TransparentProxySettings,
        "MutualTLSMode" => mutual_tls_mode: String = MUTUAL_TLS_MODE,
        "MeshGateway" => mesh_gateway: MeshGatewaySettings,
        "Expose" => expose: ExposeSettings,
        "AccessLogs" => access_logs: AccessLogs,
        "EnvoyExtensions" => envoy_extensions: Vec<EnvoyExtension>,
        "FailoverPolicy" = FAILOVER_POLICY,
        "PrioritizeByLocality" => prioritize_by_locality: Option<LocalityPriority>,
    }
}

records! {
    /// Settings for proxies that receive redirected connections.
    pub struct TransparentProxySettings {
        "OutboundListenerPort" => outbound_listener_port: i64,
        /// Whether other proxies may connect to the addresses of individual instances.
        "DialedDirectly" => dialed_directly: bool,
    }

    /// HTTP paths that a proxy serves without mTLS.
    pub struct ExposeSettings {
        /// Whether to expose the paths of HTTP and gRPC checks.
        "Checks" => checks: bool,
        "Paths" => paths: Vec<ExposePathSettings>,
    }

    /// One exposed path. The ports are not range-checked when the entry is written.
    pub struct ExposePathSettings {
        "ListenerPort" => listener_port: i64,
        "Path" => path: String,
        "LocalPathPort" => local_path_port: i64,
        "Protocol" => protocol: String,
        "ParsedFromCheck" => parsed_from_check: bool,
    }

    /// Limits on the rate of HTTP requests that a service accepts.
    pub struct RateLimits {
        "InstanceLevel" always => instance_level: InstanceRateLimits,
    }

    /// The rate limits that each instance's proxy enforces on its own.
    pub struct InstanceRateLimits {
        /// The average rate for requests that match no route. 0 means no limit.
        "RequestsPerSecond" always => requests_per_second: i64,
        /// The size of the token bucket. 0 means `requests_per_second`.
        "RequestsMaxBurst" always => requests_max_burst: i64,
        /// The first matching route applies.
        "Routes" always => routes: Vec<RouteRateLimit>,
    }

    /// The rate limit for some paths. Exactly one path condition is set.
    pub struct RouteRateLimit {
        "PathExact" always => path_exact: String,
        "PathPrefix" always => path_prefix: String,
        "PathRegex" always => path_regex: String,
        "RequestsPerSecond" always => requests_per_second: i64,
        /// The size of the token bucket. 0 means `requests_per_second`.
        "RequestsMaxBurst" always => requests_max_burst: i64,
    }

    /// A plugin for Envoy proxies.
    pub struct EnvoyExtension {
        "Name" always => name: String,
        /// Whether traffic must not flow without the extension.
        "Required" always => required: bool,
        /// Opaque settings of the extension.
        "Arguments" always => arguments: Map<String, Value>,
        "ConsulVersion" always => consul_version: String,
        "EnvoyVersion" always => envoy_version: String,
    }

    /// Settings for the upstreams of a service.
    pub struct UpstreamConfig {
        /// Settings for individual upstreams, which take precedence over `defaults`.
        "Overrides" => overrides: Vec<UpstreamSettings>,
        "Defaults" => defaults: Option<UpstreamSettings>,
    }

    /// Settings for one upstream, or for all upstreams.
    pub struct UpstreamSettings {
        /// The upstream service. Empty in the defaults.
        "Name" => name: String,
        "Peer" always => peer: String,
        "EnvoyListenerJSON" => envoy_listener_json: String,
        "EnvoyClusterJSON" => envoy_cluster_json: String,
        "Protocol" => protocol: String = Lower(""),
        "ConnectTimeoutMs" => connect_timeout_ms: i64,
        "Limits" => limits: Option<UpstreamLimits>,
        "PassiveHealthCheck" => passive_health_check: Option<PassiveHealthCheck>,
        "MeshGateway" => mesh_gateway: MeshGatewaySettings,
        "BalanceOutboundConnections" => balance_outbound_connections: String =
            OneOf(BALANCE, "invalid value for balance_outbound_connections: {}"),
    }

    /// Circuit breaker limits of an upstream.
    pub struct UpstreamLimits {
        "MaxConnections" => max_connections: Option<i64> = LIMIT,
        "MaxPendingRequests" => max_pending_requests: Option<i64> = LIMIT,
        "MaxConcurrentRequests" => max_concurrent_requests: Option<i64> = LIMIT,
    }

    /// The addresses of a service that is not in the catalog.
    pub struct ExternalDestination {
        "Addresses" => addresses: Vec<String> = List(&Host),
        "Port" => port: i64,
    }

    /// Access log settings for Envoy proxies.
    pub struct AccessLogs {
        "Enabled" => enabled: bool,
        "DisableListenerLogs" => disable_listener_logs: bool,
        "Type" => sink: String =
            OneOf(&["file", "stderr", "stdout"], "invalid access log type: {}"),
        "Path" => path: String,
        "JSONFormat" => json_format: String,
        "TextFormat" => text_format: String,
    }
}
