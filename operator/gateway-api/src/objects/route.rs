//! The specs of routes. The kinds of routes differ in the type `M` of their matches.

use serde::{Deserialize, Serialize};

use super::fields::{Fields, ParentReference};

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[serde(bound(deserialize = "M: Default + Deserialize<'de>"))]
pub struct RouteSpec<M> {
    pub parent_refs: Vec<ParentReference>,
    pub use_default_gateways: Option<String>,
    pub hostnames: Vec<String>,
    pub rules: Vec<RuleSpec<M>>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RuleSpec<M> {
    pub name: String,
    pub matches: Vec<M>,
    pub filters: Vec<Filter>,
    pub backend_refs: Vec<BackendSpec>,
    pub timeouts: Option<Timeouts>,
    pub retry: Option<Retry>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpMatch {
    pub path: Option<PathMatch>,
    pub headers: Vec<FieldMatch>,
    pub query_params: Vec<FieldMatch>,
    pub method: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PathMatch {
    pub r#type: Option<String>,
    pub value: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

/// A condition on a header or a query parameter.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FieldMatch {
    pub r#type: Option<String>,
    pub name: String,
    pub value: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct GrpcMatch {
    pub method: MethodMatch,
    pub headers: Vec<FieldMatch>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MethodMatch {
    pub r#type: Option<String>,
    pub service: String,
    pub method: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Filter {
    pub r#type: String,
    pub request_header_modifier: Option<HeaderFilter>,
    pub response_header_modifier: Option<HeaderFilter>,
    pub request_redirect: Option<RedirectFilter>,
    pub url_rewrite: Option<RewriteFilter>,
    pub cors: Option<CorsFilter>,
    pub external_auth: Option<Box<ExternalAuthSpec>>,
    pub request_mirror: Option<Box<MirrorFilter>>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MirrorFilter {
    pub backend_ref: BackendSpec,
    pub percent: Option<i64>,
    pub fraction: Option<Fraction>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Fraction {
    pub numerator: i64,
    pub denominator: Option<i64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HeaderFilter {
    pub set: Vec<Header>,
    pub add: Vec<Header>,
    pub remove: Vec<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Header {
    pub name: String,
    pub value: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RedirectFilter {
    pub scheme: String,
    pub hostname: String,
    pub path: Option<PathModifier>,
    pub port: i64,
    pub status_code: i64,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RewriteFilter {
    pub hostname: String,
    pub path: Option<PathModifier>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PathModifier {
    pub r#type: String,
    pub replace_full_path: String,
    pub replace_prefix_match: String,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct CorsFilter {
    pub allow_origins: Vec<String>,
    pub allow_credentials: bool,
    pub allow_methods: Vec<String>,
    pub allow_headers: Vec<String>,
    pub expose_headers: Vec<String>,
    pub max_age: i64,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackendSpec {
    pub group: String,
    pub kind: Option<String>,
    pub namespace: Option<String>,
    pub name: String,
    pub port: Option<i64>,
    pub weight: Option<i64>,
    pub filters: Vec<Filter>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Timeouts {
    pub request: Option<String>,
    pub backend_request: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Retry {
    pub codes: Vec<i64>,
    pub attempts: Option<i64>,
    pub backoff: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ExternalAuthSpec {
    pub protocol: String,
    pub backend_ref: BackendSpec,
    pub http: Option<AuthProtocolSpec>,
    pub grpc: Option<AuthProtocolSpec>,
    pub forward_body: ForwardBodySpec,
    /// Only a policy has this field.
    pub timeout: Option<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct AuthProtocolSpec {
    pub path: String,
    pub allowed_headers: Vec<String>,
    pub allowed_response_headers: Vec<String>,
    #[serde(flatten)]
    pub unknown: Fields,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ForwardBodySpec {
    pub max_size: i64,
    #[serde(flatten)]
    pub unknown: Fields,
}
