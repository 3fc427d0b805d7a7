//! The specs of GatewayClasses, Gateways, ListenerSets and ReferenceGrants.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::{Deserialize, Serialize};

use super::{
    fields::{Fields, ObjectReferenceSpec, ParentReference, RouteGroupKind},
    tls::GatewayTls,
};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewayClassSpec {
    pub controller_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parameters_ref: Option<Fields>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GatewaySpec {
    pub gateway_class_name: String,
    pub listeners: Vec<ListenerSpec>,
    pub addresses: Vec<Address>,
    pub infrastructure: Infrastructure,
    pub allowed_listeners: AllowedListeners,
    pub tls: GatewayTls,
    pub default_scope: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Address {
    pub r#type: Option<String>,
    pub value: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Infrastructure {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub parameters_ref: Option<Fields>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AllowedListeners {
    pub namespaces: NamespaceFilter,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerSetSpec {
    pub parent_ref: ParentReference,
    pub listeners: Vec<ListenerSpec>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerSpec {
    pub name: String,
    pub hostname: String,
    pub port: i64,
    pub protocol: String,
    pub tls: Option<ListenerTls>,
    pub allowed_routes: AllowedRoutes,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ListenerTls {
    pub mode: String,
    pub certificate_refs: Vec<ObjectReferenceSpec>,
    pub options: Fields,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AllowedRoutes {
    pub namespaces: NamespaceFilter,
    pub kinds: Vec<RouteGroupKind>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NamespaceFilter {
    pub from: Option<String>,
    pub selector: Option<LabelSelector>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GrantSpec {
    pub from: Vec<GrantSource>,
    pub to: Vec<GrantTarget>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GrantSource {
    pub group: String,
    pub kind: String,
    pub namespace: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GrantTarget {
    pub group: String,
    pub kind: String,
    /// `None` covers all objects of the kind.
    pub name: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}
