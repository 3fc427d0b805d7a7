//! The settings and the status that several kinds of gateway entries share.

use super::{
    kinds::Type::{self, Optional, Range},
    schema::Schema,
};
use crate::GoDuration;

const BODY_LIMIT: Type = Optional(&Range(1, i64::MAX, "{at} is {}: use at least 1, or remove it"));

records! {
    /// How a listener learns the address of its clients, and how it limits them.
    pub struct ListenerClients {
        /// Whether each connection starts with a header of the PROXY protocol, version 1 or 2.
        "ProxyProtocol" => proxy_protocol: bool,
        /// The number of HTTP proxies in front of the gateway that append to `x-forwarded-for`.
        "TrustedHops" => trusted_hops: u32,
        /// The networks that may send the PROXY protocol or trusted headers. Empty allows all.
        "TrustedProxies" => trusted_proxies: Vec<String>,
        /// Maximum number of connections of one client.
        "MaxConnections" => max_connections: u32,
    }

    /// Headers that a listener adds for all of its routes.
    pub struct ListenerHeaders {
        /// Adds `x-forwarded-host`, `x-forwarded-port` and `x-real-ip` to requests.
        "Forwarded" => forwarded: bool,
        /// The `strict-transport-security` header of responses over HTTPS.
        "HSTS" => hsts: String,
    }

    /// Redirects the requests that clients send without TLS.
    pub struct HttpsRedirect {
        /// The port that clients use for HTTPS. 0 means 443.
        "Port" => port: u32,
        /// 0 means 308.
        "StatusCode" => status_code: u32,
    }

    /// Answers requests with a redirect. An empty field keeps that part of the request's URL.
    pub struct RedirectFilter {
        "Scheme" => scheme: String,
        "Hostname" => hostname: String,
        "Port" => port: u32,
        /// Replaces the matched part of the path.
        "Path" => path: String,
        /// 0 means 302.
        "StatusCode" => status_code: u32,
    }

    /// Cross-origin resource sharing.
    pub struct CorsPolicy {
        "AllowOrigins" => allow_origins: Vec<String>,
        "AllowMethods" => allow_methods: Vec<String>,
        "AllowHeaders" => allow_headers: Vec<String>,
        "ExposeHeaders" => expose_headers: Vec<String>,
        "AllowCredentials" => allow_credentials: bool,
        "MaxAge" => max_age: GoDuration,
    }

    /// Rules that a gateway's clients must all pass.
    pub struct AccessRules {
        /// If not empty, the client's address must be in one of these networks.
        "AllowedNetworks" => allowed_networks: Vec<String>,
        /// Takes precedence over `allowed_networks`.
        "DeniedNetworks" => denied_networks: Vec<String>,
        "RateLimit" => rate_limit: Option<ClientRateLimit>,
        "MaxBodyBytes" => max_body_bytes: Option<u64> = BODY_LIMIT,
        "ExternalAuth" => external_auth: Option<ExternalAuth>,
    }

    /// Limits the requests of each client on each instance of a gateway.
    pub struct ClientRateLimit {
        "Requests" => requests: u32,
        /// 0 means one second.
        "Per" => per: GoDuration,
        /// 0 means `requests`.
        "Burst" => burst: u32,
    }

    /// A mesh service that decides each request.
    pub struct ExternalAuth {
        "Service" => service: String,
        /// `http`, which is the default, or `grpc`.
        "Protocol" => protocol: String,
        /// 0 means five seconds.
        "Timeout" => timeout: GoDuration,
        /// For HTTP, the text that precedes the request's path.
        "Path" => path: String,
        /// The request headers that the service receives.
        "AllowedHeaders" => allowed_headers: Vec<String>,
        /// For HTTP, the headers of the service's response that the backend receives.
        "AllowedResponseHeaders" => allowed_response_headers: Vec<String>,
        /// If not 0, the service receives the body, and a longer one gets status 413.
        "ForwardBodyBytes" => forward_body_bytes: u32,
    }

    /// The status of an API gateway or a route. Servers compute it for each response. It is empty
    /// in stored entries.
    pub struct EntryStatus {
        "Conditions" always => conditions: Vec<StatusCondition>,
    }

    /// One aspect of an [`EntryStatus`].
    pub struct StatusCondition {
        /// The aspect, such as `Accepted` or `Bound`.
        "Type" always => condition_type: String,
        /// `True` or `False`.
        "Status" always => status: String,
        "Reason" always => reason: String,
        "Message" always => message: String,
        /// The listener, gateway or certificate that the condition is about.
        "Resource" always => resource: Option<ResourceReference>,
    }

    /// A config entry, or one listener of it.
    pub struct ResourceReference {
        "Kind" always => kind: String,
        "Name" always => name: String,
        "SectionName" always => section_name: String,
    }
}
