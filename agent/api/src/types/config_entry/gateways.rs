//! The `ingress-gateway` and `terminating-gateway` entries.

use super::{
    common::{HeaderModifiers, PassiveHealthCheck, StringMap, TLS_VERSION},
    gateway_options::{AccessRules, CorsPolicy, HttpsRedirect, ListenerClients, ListenerHeaders},
    kinds::Type::Lower,
    schema::Schema,
};

entries! {
    /// A gateway that lets traffic into the mesh.
    pub struct IngressGateway: INGRESS_GATEWAY {
        "TLS" always => tls: GatewayTls,
        "Listeners" always => listeners: Vec<IngressListener>,
        "Defaults" => defaults: Option<IngressDefaults>,
    }

    /// A gateway that forwards traffic to services outside the mesh.
    pub struct TerminatingGateway: TERMINATING_GATEWAY {
        "Services" always => services: Vec<LinkedService>,
    }
}

records! {
    /// TLS settings of an ingress gateway or of one listener.
    pub struct GatewayTls {
        "Enabled" always => enabled: bool,
        "SDS" => sds: Option<SdsConfig>,
        "TLSMinVersion" => min_version: String = TLS_VERSION,
        "TLSMaxVersion" => max_version: String = TLS_VERSION,
        "CipherSuites" => cipher_suites: Vec<String>,
    }

    /// A certificate from Envoy's secret discovery service.
    pub struct SdsConfig {
        "ClusterName" => cluster_name: String,
        "CertResource" => cert_resource: String,
    }

    /// One port of an ingress gateway.
    pub struct IngressListener {
        "Port" always => port: i64,
        "Protocol" always => protocol: String = Lower("tcp"),
        "TLS" => tls: Option<GatewayTls>,
        "Services" always => services: Vec<IngressService>,
        "Clients" => clients: Option<ListenerClients>,
        "RedirectToHTTPS" => https_redirect: Option<HttpsRedirect>,
        "Headers" => headers: Option<ListenerHeaders>,
        /// Applies to every service of the listener, in addition to the service's own rules.
        "Access" => access: Option<AccessRules>,
    }

    /// A service behind an ingress listener.
    pub struct IngressService {
        /// A service name, or `*` for all mesh services with the listener's protocol.
        "Name" always => name: String,
        "Hosts" always => hosts: Vec<String>,
        "TLS" => tls: Option<IngressServiceTls>,
        "RequestHeaders" => request_headers: Option<HeaderModifiers>,
        "ResponseHeaders" => response_headers: Option<HeaderModifiers>,
        "MaxConnections" => max_connections: u32,
        "MaxPendingRequests" => max_pending_requests: u32,
        "MaxConcurrentRequests" => max_concurrent_requests: u32,
        "PassiveHealthCheck" => passive_health_check: Option<PassiveHealthCheck>,
        "Meta" => meta: StringMap,
        "CORS" => cors: Option<CorsPolicy>,
        "Access" => access: Option<AccessRules>,
    }

    /// The certificate for the hosts of one ingress service.
    pub struct IngressServiceTls {
        "SDS" => sds: Option<SdsConfig>,
    }

    /// Default limits for the services behind an ingress gateway. They apply to a service that does
    /// not set its own limits.
    pub struct IngressDefaults {
        "MaxConnections" always => max_connections: u32,
        "MaxPendingRequests" always => max_pending_requests: u32,
        "MaxConcurrentRequests" always => max_concurrent_requests: u32,
        "PassiveHealthCheck" => passive_health_check: Option<PassiveHealthCheck>,
    }

    /// A service behind a terminating gateway.
    pub struct LinkedService {
        /// A service name, or `*` for all services outside the mesh.
        "Name" => name: String,
        "CAFile" => ca_file: String,
        "CertFile" => cert_file: String,
        "KeyFile" => key_file: String,
        "SNI" => sni: String,
        "DisableAutoHostRewrite" => disable_auto_host_rewrite: bool,
    }
}
