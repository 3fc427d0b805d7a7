//! Schema of the IngressGateway resource.

use schemars::JsonSchema;

use crate::{
    access_policy::IngressAccess,
    schema::{Duration, HeaderModifiers, NamespaceOrAny, Tenancy},
    service_defaults::PassiveHealthCheck,
};

/// Listeners of the ingress gateway that has this object's name.
#[derive(JsonSchema)]
pub struct IngressGateway {
    /// TLS settings for all listeners.
    pub tls: Option<Tls>,
    /// The gateway's ports, and the services behind them.
    pub listeners: Option<Vec<Listener>>,
    /// Limits for services that set none of their own.
    pub defaults: Option<ServiceLimits>,
}

/// TLS settings for connections from clients.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct Tls {
    /// Whether to serve TLS with a certificate from the mesh CA.
    pub enabled: Option<bool>,
    /// A certificate from Envoy's secret discovery service.
    pub sds: Option<Sds>,
    /// Minimum TLS version.
    #[schemars(extend("enum" = ["", "TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"]))]
    pub tls_min_version: Option<String>,
    /// Maximum TLS version.
    #[schemars(extend("enum" = ["", "TLS_AUTO", "TLSv1_0", "TLSv1_1", "TLSv1_2", "TLSv1_3"]))]
    pub tls_max_version: Option<String>,
    /// Allowed cipher suites.
    pub cipher_suites: Option<Vec<String>>,
}

/// A certificate from Envoy's secret discovery service.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct Sds {
    /// Envoy cluster of the discovery service.
    pub cluster_name: Option<String>,
    /// Name of the certificate.
    pub cert_resource: Option<String>,
}

/// One port of the gateway.
#[derive(JsonSchema)]
pub struct Listener {
    /// Port in the gateway's pods. The chart value `service.ports` of the gateway must list it.
    #[schemars(range(min = 1))]
    pub port: Option<u16>,
    /// `tcp` (the default), `http`, `http2` or `grpc`. It must match the services' protocol.
    pub protocol: Option<String>,
    /// TLS settings for this listener.
    pub tls: Option<Tls>,
    /// The exposed services. A `tcp` listener has exactly one.
    #[schemars(length(max = 1024))]
    pub services: Option<Vec<ExposedService>>,
    /// How the listener learns the address of its clients, and how it limits them.
    pub clients: Option<Clients>,
    /// Redirects the requests that clients send without TLS.
    #[schemars(rename = "redirectToHTTPS")]
    pub https_redirect: Option<HttpsRedirect>,
    /// Headers that the listener adds for all of its services.
    pub headers: Option<ListenerHeaders>,
    /// Rules for the clients of all services of the listener.
    pub access: Option<IngressAccess>,
}

/// Headers of a listener.
#[derive(JsonSchema)]
pub struct ListenerHeaders {
    /// Adds `x-forwarded-host`, `x-forwarded-port` and `x-real-ip` to requests.
    pub forwarded: Option<bool>,
    /// The `strict-transport-security` header of responses over HTTPS, such as `max-age=31536000`.
    pub hsts: Option<String>,
}

/// The clients of a listener, and the load balancers in front of it.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct Clients {
    /// Whether each connection starts with a PROXY protocol header.
    pub proxy_protocol: Option<bool>,
    /// Number of HTTP proxies that append to `x-forwarded-for`.
    pub trusted_hops: Option<u32>,
    /// Addresses or networks of the proxies. An empty list trusts every peer.
    #[schemars(length(max = 1024))]
    pub trusted_proxies: Option<Vec<String>>,
    /// Maximum number of connections of one client.
    pub max_connections: Option<u32>,
}

/// A redirect from HTTP to HTTPS.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct HttpsRedirect {
    /// The port that clients use for HTTPS. The default is 443.
    pub port: Option<u16>,
    /// 301, 302, 303, 307 or 308. The default is 308.
    pub status_code: Option<u16>,
}

/// A service behind a listener.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct ExposedService {
    /// Name of the service, or `*` for all mesh services with the listener's protocol.
    pub name: Option<String>,
    /// Kubernetes namespace of the service, or `default` for an unqualified name.
    pub namespace: Option<NamespaceOrAny>,
    /// Consul admin partition. Only `default` is supported.
    pub partition: Option<Tenancy>,
    /// Host names that select this service. The default is `NAME.ingress.*`.
    #[schemars(length(max = 1024))]
    pub hosts: Option<Vec<String>>,
    /// TLS settings for the service's hosts.
    pub tls: Option<ServiceTls>,
    /// Changes to request headers.
    pub request_headers: Option<HeaderModifiers>,
    /// Changes to response headers.
    pub response_headers: Option<HeaderModifiers>,
    /// Cross-origin resource sharing.
    pub cors: Option<Cors>,
    /// Rules for the service's clients, in addition to those of the listener.
    pub access: Option<IngressAccess>,
    #[schemars(flatten)]
    pub limits: ServiceLimits,
}

/// The origins whose scripts may call a service.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct Cors {
    /// Origins such as `https://example.com` or `https://*.example.com`, or `*`.
    pub allow_origins: Option<Vec<String>>,
    /// Allowed methods, or `*`.
    pub allow_methods: Option<Vec<String>>,
    /// Allowed request headers, or `*`.
    pub allow_headers: Option<Vec<String>>,
    /// Response headers that scripts may read.
    pub expose_headers: Option<Vec<String>>,
    /// Whether requests may carry cookies. It cannot be combined with the origin `*`.
    pub allow_credentials: Option<bool>,
    /// How long browsers cache a preflight response.
    pub max_age: Option<Duration>,
}

/// TLS settings for the hosts of one service.
#[derive(JsonSchema)]
pub struct ServiceTls {
    /// A certificate from Envoy's secret discovery service.
    pub sds: Option<Sds>,
}

/// Limits on the traffic from one gateway pod to a service.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct ServiceLimits {
    /// Maximum number of connections.
    pub max_connections: Option<u32>,
    /// Maximum number of requests waiting for a connection.
    pub max_pending_requests: Option<u32>,
    /// Maximum number of concurrent requests.
    pub max_concurrent_requests: Option<u32>,
    /// Settings for temporarily ejecting failing instances.
    pub passive_health_check: Option<PassiveHealthCheck>,
}
