//! The entries that form a discovery chain: routers, splitters and resolvers.

use std::time::Duration;

use indexmap::IndexMap;
use serde_json::Value;

use super::{
    InvalidEntry,
    common::{
        FAILOVER_POLICY, HeaderModifiers, LocalityPriority, MeshGatewaySettings, SAMENESS_GROUP,
    },
    kinds::Type::{List, Lower, OneOf, Percentage, Upper},
    read_overrides,
    schema::Schema,
    tenancy::TENANCY,
};
use crate::GoDuration;

entries! {
    /// Routes the HTTP requests for a service by path, header, query parameter or method.
    pub struct ServiceRouter: SERVICE_ROUTER {
        /// The first matching route applies.
        "Routes" always => routes: Vec<ServiceRoute>,
    }

    /// Divides the requests for a service among services or subsets.
    pub struct ServiceSplitter: SERVICE_SPLITTER {
        "Splits" always => splits: Vec<ServiceSplit>,
    }

    /// Selects the instances that a service name resolves to.
    pub struct ServiceResolver: SERVICE_RESOLVER {
        "ConnectTimeout" => connect_timeout: GoDuration,
        "RequestTimeout" => request_timeout: GoDuration,
        "DefaultSubset" => default_subset: String,
        "Subsets" => subsets: IndexMap<String, ResolverSubset>,
        "Redirect" => redirect: Option<ResolverRedirect>,
        /// Failover by subset name. The key `*` covers all other subsets.
        "Failover" => failover: IndexMap<String, ResolverFailover>,
        "PrioritizeByLocality" => prioritize_by_locality: Option<LocalityPriority>,
        "LoadBalancer" => load_balancer: Option<LoadBalancer>,
    }
}

records! {
    /// One route of a [`ServiceRouter`].
    pub struct ServiceRoute {
        /// `None` matches every request.
        "Match" => matcher: Option<RouteMatch>,
        /// `None` stands for the router's own service.
        "Destination" => destination: Option<RouteDestination>,
    }

    /// The conditions of a route.
    pub struct RouteMatch {
        "HTTP" => http: Option<HttpRouteMatch>,
    }

    /// Conditions that an HTTP request must all meet. At most one path condition is set.
    pub struct HttpRouteMatch {
        "PathExact" => path_exact: String,
        "PathPrefix" => path_prefix: String,
        "PathRegex" => path_regex: String,
        "CaseInsensitive" => case_insensitive: bool,
        "Header" => headers: Vec<HeaderMatch>,
        "QueryParam" => query_params: Vec<QueryParamMatch>,
        "Methods" => methods: Vec<String> = List(&Upper),
    }

    /// A condition on a header. Exactly one comparison is set.
    pub struct HeaderMatch {
        "Name" always => name: String,
        "Present" => present: bool,
        "Exact" => exact: String,
        "Prefix" => prefix: String,
        "Suffix" => suffix: String,
        "Regex" => regex: String,
        "Invert" => invert: bool,
    }

    /// A condition on a query parameter. Exactly one comparison is set.
    pub struct QueryParamMatch {
        "Name" always => name: String,
        "Present" => present: bool,
        "Exact" => exact: String,
        "Regex" => regex: String,
    }

    /// The target of a route, with its timeouts, retries and rewrites.
    pub struct RouteDestination {
        "RequestTimeout" => request_timeout: GoDuration,
        "IdleTimeout" => idle_timeout: GoDuration,
        /// Empty for the router's own service.
        "Service" => service: String,
        "ServiceSubset" => service_subset: String,
        "Namespace" => namespace: String = TENANCY,
        "Partition" => partition: String = TENANCY,
        "PrefixRewrite" => prefix_rewrite: String,
        "NumRetries" => num_retries: u32,
        "RetryOnConnectFailure" => retry_on_connect_failure: bool,
        "RetryOn" => retry_on: Vec<String>,
        "RetryOnStatusCodes" => retry_on_status_codes: Vec<u32>,
        "RequestHeaders" => request_headers: Option<HeaderModifiers>,
        "ResponseHeaders" => response_headers: Option<HeaderModifiers>,
    }

    /// One destination of a [`ServiceSplitter`], and the percentage of requests that it receives.
    pub struct ServiceSplit {
        /// The share in percent. `None` if the client sent NaN or infinity, which counts as 0.
        "Weight" always => weight: Option<f64> = Percentage,
        /// Empty for the splitter's own service.
        "Service" => service: String,
        "ServiceSubset" => service_subset: String,
        "Namespace" => namespace: String = TENANCY,
        "Partition" => partition: String = TENANCY,
        "RequestHeaders" => request_headers: Option<HeaderModifiers>,
        "ResponseHeaders" => response_headers: Option<HeaderModifiers>,
    }

    /// A named selection of a service's instances.
    pub struct ResolverSubset {
        /// A filter expression over instances. Empty selects all instances.
        "Filter" => filter: String,
        /// Whether to exclude instances with warnings.
        "OnlyPassing" => only_passing: bool,
    }

    /// Redirects the traffic for a resolver's service to another service, subset, datacenter or
    /// peer. An empty field leaves that part of the destination unchanged.
    pub struct ResolverRedirect {
        "Service" => service: String,
        "ServiceSubset" => service_subset: String,
        "Namespace" => namespace: String = TENANCY,
        "Partition" => partition: String = TENANCY,
        "Datacenter" => datacenter: String,
        "Peer" => peer: String,
        "SamenessGroup" = SAMENESS_GROUP,
    }

    /// The targets to use when a subset has no healthy instances.
    pub struct ResolverFailover {
        "Service" => service: String,
        "ServiceSubset" => service_subset: String,
        "Namespace" => namespace: String = TENANCY,
        "Datacenters" => datacenters: Vec<String>,
        /// Failover destinations, in order. Cannot be combined with `service`, `service_subset` or
        /// `datacenters`.
        "Targets" => targets: Vec<FailoverTarget>,
        "Policy" = FAILOVER_POLICY,
        "SamenessGroup" = SAMENESS_GROUP,
    }

    /// One failover destination. An empty field has the same value as in the primary destination.
    pub struct FailoverTarget {
        "Service" => service: String,
        "ServiceSubset" => service_subset: String,
        "Namespace" => namespace: String = TENANCY,
        "Partition" => partition: String = TENANCY,
        "Datacenter" => datacenter: String,
        "Peer" => peer: String,
    }

    /// The load balancing policy for a service's instances.
    pub struct LoadBalancer {
        "Policy" => policy: String = OneOf(
            &["random", "round_robin", "least_request", "ring_hash", "maglev"],
            "Bad LoadBalancer policy: \"{}\" is not supported",
        ),
        "RingHashConfig" => ring_hash_config: Option<RingHashConfig>,
        "LeastRequestConfig" => least_request_config: Option<LeastRequestConfig>,
        "HashPolicies" => hash_policies: Vec<HashPolicy>,
    }

    /// Settings of the `ring_hash` policy.
    pub struct RingHashConfig {
        "MinimumRingSize" => minimum_ring_size: i64,
        "MaximumRingSize" => maximum_ring_size: i64,
    }

    /// Settings of the `least_request` policy.
    pub struct LeastRequestConfig {
        "ChoiceCount" => choice_count: u32,
    }

    /// One input of the hash that selects an instance.
    pub struct HashPolicy {
        /// `header`, `cookie` or `query_parameter`.
        "Field" => field: String,
        /// The name of the header, cookie or query parameter.
        "FieldValue" => field_value: String,
        "CookieConfig" => cookie_config: Option<CookieConfig>,
        "SourceIP" => source_ip: bool,
        /// Whether to skip the remaining policies if this policy yields a hash.
        "Terminal" => terminal: bool,
    }

    /// The affinity cookie that a proxy sets if the request has none.
    pub struct CookieConfig {
        "Session" => session: bool,
        "TTL" => ttl: Duration,
        "Path" => path: String,
    }

    /// Settings in a discovery chain request that replace those of the config entries. Empty
    /// fields change nothing.
    pub struct ChainOverrides {
        "OverrideMeshGateway" => mesh_gateway: MeshGatewaySettings,
        "OverrideProtocol" => protocol: String = Lower(""),
        "OverrideConnectTimeout" => connect_timeout: GoDuration,
    }
}

impl LoadBalancer {
    /// Returns whether the policy selects instances by a hash of the request.
    pub fn is_hash_based(&self) -> bool {
        matches!(self.policy.as_str(), "ring_hash" | "maglev")
    }
}

impl ChainOverrides {
    /// Reads the body of a discovery chain request.
    ///
    /// # Errors
    /// The body has an unknown field or an unknown mesh gateway mode.
    pub fn read(body: Value) -> Result<Self, InvalidEntry> {
        read_overrides(body).map(|normalized| Self::decode(&normalized))
    }
}
