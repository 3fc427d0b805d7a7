//! The values of `-gateway`.

use anyhow::ensure;
use lictor_api::types::catalog::ServiceKind;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum GatewayKind {
    Api,
    Ingress,
    Mesh,
    Terminating,
}

impl GatewayKind {
    /// Returns the `Kind` of the registration, which is also the default service name.
    pub(super) fn name(self) -> &'static str {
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

    /// Returns whether lictor's proxy can run as this kind of gateway.
    pub(crate) fn is_supported(self) -> bool {
        matches!(self, Self::Api | Self::Ingress)
    }

    pub(crate) fn ensure_supported(self) -> anyhow::Result<()> {
        ensure!(
            self.is_supported(),
            "A {} is not supported yet; -gateway must be ingress or api",
            self.name()
        );
        Ok(())
    }
}
