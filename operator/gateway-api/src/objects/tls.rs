//! The TLS settings of a Gateway, and the spec of a BackendTLSPolicy.

use serde::{Deserialize, Serialize};

use super::fields::{Fields, ObjectReferenceSpec};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewayTls {
    pub frontend: FrontendTls,
    pub backend: GatewayBackendTls,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewayBackendTls {
    pub client_certificate_ref: Option<ObjectReferenceSpec>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FrontendTls {
    pub default: ClientTls,
    /// An entry replaces `default` for its port.
    pub per_port: Vec<PortTls>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PortTls {
    pub port: i64,
    pub tls: ClientTls,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientTls {
    pub validation: Option<ClientValidationSpec>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientValidationSpec {
    pub ca_certificate_refs: Vec<ObjectReferenceSpec>,
    pub mode: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsPolicySpec {
    pub target_refs: Vec<PolicyTarget>,
    /// The only target in the version `v1alpha2`.
    pub target_ref: Option<PolicyTarget>,
    pub validation: ServerValidationSpec,
    pub options: Fields,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyTarget {
    pub group: String,
    pub kind: String,
    pub name: String,
    pub section_name: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServerValidationSpec {
    pub ca_certificate_refs: Vec<ObjectReferenceSpec>,
    #[serde(rename = "wellKnownCACertificates")]
    pub well_known_cas: String,
    pub hostname: String,
    pub subject_alt_names: Vec<AltNameSpec>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AltNameSpec {
    pub r#type: String,
    pub hostname: String,
    pub uri: String,
    #[serde(flatten)]
    pub unknown: Fields,
}
