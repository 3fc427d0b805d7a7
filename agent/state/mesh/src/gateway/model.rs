//! The routes of a gateway of either kind, before endpoints and keys are added.

use std::{collections::BTreeMap, sync::Arc};

use lictor_api::{
    go,
    mesh::v1::{self, listener_section::Mode},
    types::{config_entry::IngressDefaults, gateway_api::BackendTls, kubernetes::PortProtocol},
};
use lictor_core::state::service_route::RouteKey;

use super::{access::AccessPolicies, tls_settings::TlsSettings};

/// The listeners and routes of one gateway.
#[derive(Debug, Clone, Default)]
pub struct GatewayRoutes {
    /// Sorted by port. They have no addresses, because those depend on the gateway's instance.
    pub listeners: Vec<v1::GatewayListener>,
    pub virtual_hosts: Vec<v1::VirtualHost>,
    /// By upstream ID.
    pub(crate) backends: BTreeMap<String, Backend>,
    pub(crate) policies: AccessPolicies,
    pub(crate) tls: TlsSettings,
    /// The virtual hosts of TLSRoutes, by ID. Each has at most one route.
    pub(crate) tls_hosts: BTreeMap<String, Mode>,
}

impl GatewayRoutes {
    /// Returns the catalog service behind the TCP listener on `port`.
    pub fn tcp_service(&self, port: u32) -> Option<&str> {
        let listener = self.listeners.iter().find(|listener| listener.port == port)?;
        self.backends.get(&listener.tcp_backend).map(|backend| backend.service.as_str())
    }

    /// Returns whether the `service` of a split is a Kubernetes Service without mesh pods.
    pub fn is_outside_mesh(&self, service: &str) -> bool {
        self.backends.values().any(|it| it.is_outside_mesh() && it.service == service)
    }

    /// Closes everything that a gateway without `supports_gateway_tls` would serve unprotected, or
    /// with the wrong protocol. Returns whether that affects any traffic.
    pub(crate) fn close_tls_features(&mut self) -> bool {
        let (tls, tls_hosts) = (std::mem::take(&mut self.tls), std::mem::take(&mut self.tls_hosts));
        let (count, mut is_affected) = (self.listeners.len(), !tls_hosts.is_empty());
        self.listeners.retain_mut(|listener| {
            let sections = std::mem::take(&mut listener.sections);
            let is_only_tls =
                !sections.is_empty() && sections.iter().all(|it| it.mode() != Mode::Https);
            let needs_certificate = listener.tls.as_mut().is_some_and(|tls| {
                tls.client_cas.take().is_some() && !tls.admits_unverified_clients
            });
            !is_only_tls && !needs_certificate
        });
        for host in self.virtual_hosts.iter_mut().filter(|it| tls_hosts.contains_key(&it.id)) {
            host.routes.clear();
        }
        for (_, backend) in self.backends.iter_mut().filter(|(id, _)| tls.backend(id).is_some()) {
            backend.rejection =
                Some("TLS to a backend needs a newer gateway: restart its pods".to_owned());
            is_affected = true;
        }
        is_affected || self.listeners.len() < count
    }
}

/// A service as the destination of routes. Routes with equal backends share connections.
#[derive(Debug, Clone, Default)]
pub(crate) struct Backend {
    /// The catalog name, or the written name if `rejection` is set.
    pub(crate) service: String,
    /// `Http` defers to the protocol of the service.
    pub(crate) protocol: BackendProtocol,
    /// A limit of zero is not set.
    pub(crate) limits: IngressDefaults,
    /// The reason why the name does not resolve.
    pub(crate) rejection: Option<String>,
    /// If set, Kubernetes selects the endpoints, and `protocol` is unused.
    pub(crate) kubernetes: Option<ServiceBackend>,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum BackendProtocol {
    #[default]
    Http,
    Grpc,
    Tcp,
}

/// One port of a Kubernetes Service.
#[derive(Debug, Clone)]
pub(crate) struct ServiceBackend {
    pub(crate) key: RouteKey,
    pub(crate) port: u16,
    pub(crate) protocol: PortProtocol,
    pub(crate) tls: Option<Arc<BackendTls>>,
    /// The mesh services whose pods the gateway may use, in lower case.
    pub(crate) mesh_services: Vec<String>,
    /// Whether the discovery chain of the backend's service applies to all pods.
    pub(crate) follows_chain: bool,
}

impl From<BackendProtocol> for PortProtocol {
    fn from(protocol: BackendProtocol) -> Self {
        match protocol {
            BackendProtocol::Http => Self::Http,
            BackendProtocol::Grpc => Self::Grpc,
            BackendProtocol::Tcp => Self::Tcp,
        }
    }
}

impl Backend {
    pub(super) fn is_outside_mesh(&self) -> bool {
        self.kubernetes.as_ref().is_some_and(|it| it.mesh_services.is_empty())
    }

    pub(super) fn id(&self) -> String {
        let id = format!("{}:{}", self.service, PortProtocol::from(self.protocol).as_str());
        if self.limits == IngressDefaults::default() {
            return id;
        }
        let limits = serde_json::to_vec(&self.limits).unwrap_or_default();
        format!("{id}:{:x}", go::hash(&limits))
    }
}
