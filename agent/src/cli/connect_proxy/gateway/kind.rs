//! The values of `-gateway`.

use lictor_api::types::{catalog::ServiceKind, gateway::is_sni_gateway};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum GatewayKind {
    Api,
    Ingress,
    Mesh,
    Terminating,
}

impl GatewayKind {
    /// Returns the `Kind` of the registration, which is also the default service name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Api => "api-gateway",
            Self::Ingress => "ingress-gateway",
            Self::Mesh => "mesh-gateway",
            Self::Terminating => "terminating-gateway",
        }
    }

    pub(crate) fn service_kind(self) -> ServiceKind {
        match self {
            Self::Api => ServiceKind::ApiGateway,
            Self::Ingress => ServiceKind::IngressGateway,
            Self::Mesh => ServiceKind::MeshGateway,
            Self::Terminating => ServiceKind::TerminatingGateway,
        }
    }

    /// The other kinds listen on their registered port, so the check connects to that listener.
    pub(crate) fn has_health_listener(self) -> bool {
        !is_sni_gateway(self.service_kind())
    }
}
