//! Schema of the GatewayAccessPolicy resource, and of the access rules of an IngressGateway.

use schemars::{
    JsonSchema, Schema,
    transform::{RecursiveTransform, Transform as _},
};
use serde_json::{Value, json};

use crate::schema::{Duration, generate_schema};

pub(crate) const PLURAL: &str = "gatewayaccesspolicies";

/// Rules that the clients of Gateways or routes must all pass. Several policies add up.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct GatewayAccessPolicy {
    /// The protected objects in the policy's namespace.
    #[schemars(length(min = 1))]
    pub target_refs: Vec<Target>,
    #[schemars(flatten)]
    pub rules: ClientRules,
    /// Requires a valid JSON Web Token.
    pub jwt: Option<Jwt>,
    /// A Service that decides each request.
    pub external_auth: Option<ExternalAuth>,
}

/// The rules that need no other service.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct ClientRules {
    /// Addresses or networks, such as `10.0.0.0/8`. Other clients are denied.
    #[schemars(length(min = 1, max = 16384))]
    pub allowed_networks: Option<Vec<String>>,
    /// Addresses or networks whose clients are denied, even if they are also allowed.
    #[schemars(length(max = 16384))]
    pub denied_networks: Option<Vec<String>>,
    /// Limits the requests of each client on each pod of the gateway.
    pub rate_limit: Option<RateLimit>,
    /// Maximum size of a request's body.
    #[schemars(range(min = 1, max = 1_u64 << 53))]
    pub max_body_bytes: Option<u64>,
}

/// A Gateway or a route, or one section of it.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct Target {
    /// API group of the object.
    #[schemars(extend("enum" = ["gateway.networking.k8s.io"]))]
    pub group: Option<String>,
    /// Kind of the object.
    #[schemars(extend("enum" = ["Gateway", "ListenerSet", "HTTPRoute", "GRPCRoute", "TCPRoute", "TLSRoute"]))]
    pub kind: String,
    /// Name of the object.
    #[schemars(length(max = 253))]
    pub name: String,
    /// Name of a Gateway's listener or of a route's rule. The default is all of them.
    #[schemars(length(min = 1, max = 253))]
    pub section_name: Option<String>,
}

/// A request rate per client.
#[derive(JsonSchema)]
pub struct RateLimit {
    /// Number of requests in each period.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub requests: u32,
    /// Length of the period, up to `24h`. The default is `1s`.
    pub per: Option<Duration>,
    /// Number of requests that a client may send at once. The default is `requests`.
    #[schemars(range(min = 1, max = 1_000_000_000))]
    pub burst: Option<u32>,
}

/// A requirement for a token.
#[derive(JsonSchema)]
pub struct Jwt {
    /// A token from any of these providers is accepted.
    #[schemars(length(min = 1))]
    pub providers: Vec<Provider>,
}

/// An accepted issuer of tokens.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct Provider {
    /// Name of a JWTProvider.
    pub name: String,
    /// Claims that the token must all have.
    pub verify_claims: Option<Vec<Claim>>,
}

/// A required claim.
#[derive(JsonSchema)]
pub struct Claim {
    /// The keys that lead to the claim.
    pub path: Vec<String>,
    /// Value of the claim.
    pub value: String,
}

/// An authorization service. The fields are those of the Gateway API's `ExternalAuth` filter.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct ExternalAuth {
    /// `GRPC` is Envoy's authorization API.
    #[schemars(extend("enum" = ["HTTP", "GRPC"]))]
    pub protocol: String,
    /// The Service. One in another namespace needs a ReferenceGrant.
    pub backend_ref: BackendRef,
    /// Settings for the protocol `HTTP`.
    pub http: Option<HttpAuth>,
    /// Settings for the protocol `GRPC`.
    pub grpc: Option<GrpcAuth>,
    /// Sends the request's body.
    pub forward_body: Option<ForwardBody>,
    /// Timeout for the decision, up to `1m`. The default is `5s`.
    pub timeout: Option<Duration>,
}

/// A port of a Service.
#[derive(JsonSchema)]
pub struct BackendRef {
    /// Name of the Service.
    pub name: String,
    /// Namespace of the Service. The default is that of the policy.
    pub namespace: Option<String>,
    /// Port of the Service.
    pub port: u16,
}

/// Settings of an HTTP authorization service.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct HttpAuth {
    /// Text that precedes the request's path, such as `/check`.
    pub path: Option<String>,
    /// Request headers that the service receives besides `Host` and `Authorization`.
    pub allowed_headers: Option<Vec<String>>,
    /// Headers of the service's response that the backend receives. The default is none.
    pub allowed_response_headers: Option<Vec<String>>,
}

/// Settings of a gRPC authorization service.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct GrpcAuth {
    /// Request headers that the service receives. The default is all.
    pub allowed_headers: Option<Vec<String>>,
}

/// The limit of the bodies that an authorization service receives.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct ForwardBody {
    /// Maximum size in bytes. A request with a longer body gets status 413.
    #[schemars(range(max = 1_048_576))]
    pub max_size: Option<u32>,
}

/// Rules that the clients of an ingress gateway must all pass.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", transform = RecursiveTransform(keep_unknown_fields))]
pub struct IngressAccess {
    #[schemars(flatten)]
    pub rules: ClientRules,
    /// A mesh service that decides each request.
    pub external_auth: Option<MeshAuth>,
}

/// An authorization service in the mesh.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct MeshAuth {
    /// Name of the service in the catalog, such as `sso` or `sso.NAMESPACE`.
    pub service: String,
    /// `http` (the default), or `grpc` for Envoy's authorization API.
    pub protocol: Option<String>,
    /// Timeout for the decision, up to `1m`. The default is `5s`.
    pub timeout: Option<Duration>,
    /// Text that precedes the request's path, such as `/check`.
    pub path: Option<String>,
    /// Request headers for the service. HTTP also gets `Authorization`, and gRPC gets all by default.
    pub allowed_headers: Option<Vec<String>>,
    /// Headers of the service's response that the backend receives.
    pub allowed_response_headers: Option<Vec<String>>,
    /// Maximum size of the body that the service receives. A longer body gets status 413.
    pub forward_body_bytes: Option<u32>,
}

/// The API server would drop a misspelt field, and the policy would admit more clients. The operator
/// rejects it instead.
fn keep_unknown_fields(schema: &mut Schema) {
    if schema.get("properties").is_some() {
        schema.insert("x-kubernetes-preserve-unknown-fields".to_owned(), true.into());
    }
}

/// Returns the CustomResourceDefinition.
pub(crate) fn definition() -> Value {
    use lictor_operator_base::contract::{OWN_GROUP, OWN_VERSION};
    let mut spec = Schema::try_from(generate_schema::<GatewayAccessPolicy>()).unwrap_or_default();
    RecursiveTransform(keep_unknown_fields).transform(&mut spec);
    let column = |name: &str| {
        let path = format!(".status.conditions[?(@.type==\"{name}\")].status");
        json!({"name": name, "type": "string", "jsonPath": path})
    };
    let age = json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"});
    let status = json!({
        "description": "The conditions Accepted and ResolvedRefs.",
        "type": "object", "x-kubernetes-preserve-unknown-fields": true,
    });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": format!("{PLURAL}.{OWN_GROUP}"),
            "labels": {"gateway.networking.k8s.io/policy": "Direct"},
        },
        "spec": {
            "group": OWN_GROUP,
            "names": {
                "kind": "GatewayAccessPolicy", "listKind": "GatewayAccessPolicyList",
                "plural": PLURAL, "singular": "gatewayaccesspolicy", "categories": [crate::CATEGORY],
            },
            "scope": "Namespaced",
            "versions": [{
                "name": OWN_VERSION, "served": true, "storage": true,
                "additionalPrinterColumns": [column("Accepted"), column("ResolvedRefs"), age],
                "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": {
                    "description": spec.get("description"), "type": "object", "required": ["spec"],
                    "properties": {"spec": spec, "status": status},
                }},
            }],
        },
    })
}
