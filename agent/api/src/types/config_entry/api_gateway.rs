//! API gateways, with their routes and certificates.

use std::time::Duration;

use super::{
    API_GATEWAY, ConfigEntry, INLINE_CERTIFICATE,
    common::{StringMap, TLS_VERSION},
    gateway_options::{
        AccessRules, CorsPolicy, EntryStatus, HttpsRedirect, ListenerClients, ListenerHeaders,
        RedirectFilter,
    },
    kinds::Type::{Integer, Lower, Range, Status, Text, Upper},
    permissions::JwtRequirement,
    schema::Schema,
};

/// The type of path match for a prefix that consists of whole segments.
pub const SEGMENT_PREFIX: &str = "segment-prefix";

entries! {
    /// A gateway whose listeners serve [`HttpRoute`] and [`TcpRoute`] entries.
    pub struct ApiGateway: API_GATEWAY {
        "Listeners" always => listeners: Vec<ApiGatewayListener>,
        "Status" always => status: EntryStatus = Status,
    }

    /// Consul's internal record of the routes bound to an API gateway. Clients cannot write it.
    pub struct BoundApiGateway: BOUND_API_GATEWAY {}

    /// Routes HTTP requests from API gateways to services.
    pub struct HttpRoute: HTTP_ROUTE {
        "Parents" always => parents: Vec<ParentReference>,
        "Rules" always => rules: Vec<HttpRouteRule>,
        "Hostnames" always => hostnames: Vec<String>,
        "Status" always => status: EntryStatus = Status,
    }

    /// Routes TCP connections from API gateways to a service.
    pub struct TcpRoute: TCP_ROUTE {
        "Parents" always => parents: Vec<ParentReference>,
        "Services" always => services: Vec<TcpService>,
        "Status" always => status: EntryStatus = Status,
    }

    /// A listener certificate and its private key, both in PEM format.
    pub struct InlineCertificate: INLINE_CERTIFICATE {
        "Certificate" always => certificate: String,
        "PrivateKey" always => private_key: String,
    }

    /// The paths of a listener certificate and its private key on the gateway's host.
    pub struct FileSystemCertificate: FILE_SYSTEM_CERTIFICATE {
        "Certificate" always => certificate: String,
        "PrivateKey" always => private_key: String,
    }
}

records! {
    /// One port of an API gateway.
    pub struct ApiGatewayListener {
        "Name" always => name: String,
        "Hostname" always => hostname: String,
        "Port" always => port: u32 = Range(1, 65535, "listener port {} not in the range 1-65535"),
        "Protocol" always => protocol: String = Lower(""),
        "TLS" always => tls: ApiGatewayTls,
        /// Applies to every route of the listener, in addition to the route's own policy.
        "Override" => override_policy: Option<ListenerPolicy>,
        /// Applies to the routes that have no policy of their own.
        "Default" => default_policy: Option<ListenerPolicy>,
        "MaxRequestHeadersKB" => max_request_headers_kb: Option<u32>,
        "Clients" => clients: Option<ListenerClients>,
        "RedirectToHTTPS" => https_redirect: Option<HttpsRedirect>,
        "Headers" => headers: Option<ListenerHeaders>,
        /// Applies to every route of the listener, in addition to the route's own rules.
        "Access" => access: Option<AccessRules>,
    }

    /// Requirements for the requests of an API gateway listener.
    pub struct ListenerPolicy {
        "JWT" => jwt: Option<JwtRequirement>,
    }

    /// TLS settings of an API gateway listener.
    pub struct ApiGatewayTls {
        "Certificates" always => certificates: Vec<CertificateReference>,
        "MaxVersion" always => max_version: String = TLS_VERSION,
        "MinVersion" always => min_version: String = TLS_VERSION,
        "CipherSuites" always => cipher_suites: Vec<String>,
    }

    /// A reference to a certificate entry.
    pub struct CertificateReference {
        "Kind" always => kind: String = Text(INLINE_CERTIFICATE),
        "Name" always => name: String,
        "SectionName" always => section_name: String,
    }

    /// A reference from a route to an API gateway.
    pub struct ParentReference {
        "Kind" always => kind: String = Text(API_GATEWAY),
        "Name" always => name: String,
        /// The name of a listener, or empty for all listeners.
        "SectionName" always => section_name: String,
    }

    /// A rule of an HTTP route. A request that satisfies any element of `matches` is sent to
    /// `services`.
    pub struct HttpRouteRule {
        "Filters" always => filters: HttpFilters,
        "ResponseFilters" always => response_filters: HttpResponseFilters,
        "Matches" always => matches: Vec<HttpMatch>,
        "Services" always => services: Vec<HttpService>,
    }

    /// Changes to a request before it is forwarded.
    pub struct HttpFilters {
        "Headers" always => headers: Vec<HttpHeaderFilter>,
        "URLRewrite" always => url_rewrite: Option<UrlRewrite>,
        "RetryFilter" always => retry_filter: Option<RetryFilter>,
        "TimeoutFilter" always => timeout_filter: Option<TimeoutFilter>,
        "JWT" always => jwt: Option<JwtRequirement>,
        "Redirect" => redirect: Option<RedirectFilter>,
        "CORS" => cors: Option<CorsPolicy>,
        "Access" => access: Option<AccessRules>,
    }

    /// Changes to a response before it is returned.
    pub struct HttpResponseFilters {
        "Headers" always => headers: Vec<HttpHeaderFilter>,
    }

    /// Changes to headers.
    pub struct HttpHeaderFilter {
        "Add" always => add: StringMap,
        "Remove" always => remove: Vec<String>,
        "Set" always => set: StringMap,
    }

    /// A replacement for the matched path, or for the host.
    pub struct UrlRewrite {
        "Path" always => path: String,
        "Hostname" => hostname: String,
    }

    /// Retry settings of a rule or service.
    pub struct RetryFilter {
        "NumRetries" always => num_retries: u32,
        "RetryOn" always => retry_on: Vec<String>,
        "RetryOnStatusCodes" always => retry_on_status_codes: Vec<u32>,
        "RetryOnConnectFailure" always => retry_on_connect_failure: bool,
    }

    /// Timeouts of a rule or service.
    pub struct TimeoutFilter {
        "RequestTimeout" always => request_timeout: Duration,
        "IdleTimeout" always => idle_timeout: Duration,
    }

    /// A set of conditions on an HTTP request. The request matches only if it meets all of them.
    pub struct HttpMatch {
        "Headers" always => headers: Vec<HttpValueMatch>,
        "Method" always => method: String = Upper,
        "Path" always => path: HttpPathMatch,
        "Query" always => query: Vec<HttpValueMatch>,
    }

    /// A condition on a header or query parameter.
    pub struct HttpValueMatch {
        /// `present`, `exact` or `regex`. Headers also allow `prefix` and `suffix`.
        "Match" always => match_type: String,
        "Name" always => name: String,
        "Value" always => value: String,
    }

    /// A condition on the path.
    pub struct HttpPathMatch {
        /// `exact`, `prefix`, `regex` or [`SEGMENT_PREFIX`].
        "Match" always => match_type: String = Text("prefix"),
        "Value" always => value: String = Text("/"),
    }

    /// A backend of an HTTP route.
    pub struct HttpService {
        "Name" always => name: String,
        /// The share of requests, relative to the other services of the rule.
        "Weight" always => weight: i64 = Integer(1),
        "Filters" always => filters: HttpFilters,
        "ResponseFilters" always => response_filters: HttpResponseFilters,
    }

    /// The backend of a TCP route.
    pub struct TcpService {
        "Name" always => name: String,
    }
}

impl HttpRouteRule {
    /// Returns the filters of the rule and of each of its services.
    pub fn all_filters(&self) -> impl Iterator<Item = &HttpFilters> {
        self.services.iter().map(|service| &service.filters).chain([&self.filters])
    }
}

impl ConfigEntry {
    /// Returns the access rules of a gateway's entry or of a route.
    pub fn access_rules(&self) -> Vec<&AccessRules> {
        match self {
            Self::ApiGateway(gateway) => {
                gateway.listeners.iter().flat_map(|it| &it.access).collect()
            }
            Self::IngressGateway(gateway) => {
                let services = gateway.listeners.iter().flat_map(|it| &it.services);
                let of_listeners = gateway.listeners.iter().flat_map(|it| &it.access);
                of_listeners.chain(services.flat_map(|it| &it.access)).collect()
            }
            Self::HttpRoute(route) => {
                let filters = route.rules.iter().flat_map(HttpRouteRule::all_filters);
                filters.flat_map(|it| &it.access).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the JWT requirements of an `api-gateway` or `http-route` entry.
    pub fn gateway_jwt_requirements(&self) -> Vec<&JwtRequirement> {
        match self {
            Self::ApiGateway(gateway) => {
                let listeners = gateway.listeners.iter();
                let policies =
                    listeners.flat_map(|it| it.override_policy.iter().chain(&it.default_policy));
                policies.filter_map(|policy| policy.jwt.as_ref()).collect()
            }
            Self::HttpRoute(route) => {
                let filters = route.rules.iter().flat_map(HttpRouteRule::all_filters);
                filters.filter_map(|filters| filters.jwt.as_ref()).collect()
            }
            _ => Vec::new(),
        }
    }
}
