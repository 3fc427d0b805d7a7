//! Schema generation, and the types that several CRDs share.
//!
//! The API server estimates the cost of CEL rules from the largest object that a schema allows, and
//! rejects a CRD that is too expensive. Every string, list and map therefore gets a size limit.

use std::{borrow::Cow, collections::BTreeMap};

use schemars::{
    JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, json_schema,
    transform::RecursiveTransform,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Default `maxLength` of strings.
const MAX_STRING_LENGTH: u32 = 4096;
/// Default size limit of lists and maps.
const MAX_ITEMS: u32 = 64;

/// Returns the schema of a type.
pub(crate) fn generate_schema<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::openapi3().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let settings = settings.with_transform(RecursiveTransform(normalize));
    settings.into_generator().into_root_schema_for::<T>().to_value()
}

/// Adds default size limits and removes keywords that the API server does not need. Without
/// `nullable`, the API server drops `null` values as if they were unset.
fn normalize(schema: &mut Schema) {
    let Some(fields) = schema.as_object_mut() else { return };
    for name in ["default", "format", "nullable", "title"] {
        fields.shift_remove(name);
    }
    if let Some(Value::String(text)) = fields.get_mut("description") {
        *text = text.replace('\n', " ");
    }
    let (bound, most) = match fields.get("type").and_then(Value::as_str) {
        Some("string") if !fields.contains_key("enum") => ("maxLength", MAX_STRING_LENGTH),
        Some("array") => ("maxItems", MAX_ITEMS),
        Some("object") if fields.contains_key("additionalProperties") => {
            ("maxProperties", MAX_ITEMS)
        }
        _ => return,
    };
    fields.entry(bound).or_insert(most.into());
}

/// Returns the columns of `kubectl get`. `has_destination` is true for intentions.
pub(super) fn printer_columns(has_destination: bool) -> Value {
    let destination = json!({
        "name": "Destination", "type": "string", "description": "The protected service",
        "jsonPath": ".spec.destination.name",
    });
    let reason = json!({
        "name": "Reason", "type": "string", "description": "Why the object is not effective",
        "jsonPath": ".status.conditions[?(@.status==\"False\")].reason",
    });
    let common = [
        json!({
            "name": "Synced", "type": "string",
            "description": "Whether the servers store the object",
            "jsonPath": ".status.conditions[?(@.type==\"Synced\")].status",
        }),
        json!({
            "name": "Last Synced", "type": "date",
            "description": "Time of the last successful sync",
            "jsonPath": ".status.lastSyncedTime",
        }),
        json!({"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}),
        json!({
            "name": "Effective", "type": "string", "description": "Whether the object is enforced",
            "jsonPath": ".status.conditions[?(@.type==\"Effective\")].status",
        }),
    ];
    common.into_iter().chain([reason]).chain(has_destination.then_some(destination)).collect()
}

// === status ===

/// Sync status of the object.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct Status {
    /// `Synced` reports whether the servers store the object. `Effective` reports whether it is
    /// enforced.
    pub conditions: Option<Vec<Condition>>,
    /// Time of the last successful sync, in RFC 3339 format.
    pub last_synced_time: Option<String>,
}

/// Sync status of the intentions.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct IntentionsStatus {
    #[schemars(flatten)]
    pub sync: Status,
    /// Sources that `lictor intention create -deny` has denied, whatever this object says.
    #[schemars(length(max = 100_000))]
    pub emergency_denies: Option<Vec<String>>,
}

/// Status of the object and its peering.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct PeeringStatus {
    /// `Synced` reports whether the servers have the object's token. `Ready` reports whether the
    /// peering is active and has no problem.
    pub conditions: Option<Vec<Condition>>,
    /// Time of the last successful sync, in RFC 3339 format.
    pub last_synced_time: Option<String>,
    /// `PENDING`, `ESTABLISHING`, `ACTIVE`, `FAILING` or `TERMINATED`. `NONE` if the object has no
    /// peering, and `UNKNOWN` if the operator cannot read it.
    pub state: Option<String>,
}

/// A standard Kubernetes status condition.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    /// `Synced`, `Effective` or `Ready`.
    pub r#type: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// Machine-readable reason, in CamelCase.
    pub reason: String,
    /// Human-readable explanation.
    pub message: String,
    /// Time of the last change of `status` or of the last sync, in RFC 3339 format.
    pub last_transition_time: String,
    /// The `metadata.generation` that this condition describes.
    pub observed_generation: i64,
}

// === values ===

/// The name of a cluster peer, or an empty string.
pub struct Peer;

impl JsonSchema for Peer {
    fn schema_name() -> Cow<'static, str> {
        "Peer".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        Namespace::json_schema(generator)
    }
}

/// The schema rejects any value, because ignoring it would select a local service.
pub struct SamenessGroup;

impl JsonSchema for SamenessGroup {
    fn schema_name() -> Cow<'static, str> {
        "SamenessGroup".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        string_schema_with_rule("self == ''")
    }
}

/// The name of a Kubernetes namespace, or an empty string.
pub struct Namespace;

impl JsonSchema for Namespace {
    fn schema_name() -> Cow<'static, str> {
        "Namespace".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "maxLength": 63, "pattern": "^([a-z0-9]([a-z0-9-]*[a-z0-9])?)?$"})
    }
}

/// A [`Namespace`], or `*` for all namespaces.
pub struct NamespaceOrAny;

impl JsonSchema for NamespaceOrAny {
    fn schema_name() -> Cow<'static, str> {
        "NamespaceOrAny".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "maxLength": 63, "pattern": "^([*]|[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$"})
    }
}

/// A Consul Enterprise namespace or partition name. The schema rejects values other than `default`,
/// because ignoring them would make the reference match a different service.
pub struct Tenancy;

impl JsonSchema for Tenancy {
    fn schema_name() -> Cow<'static, str> {
        "Tenancy".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        string_schema_with_rule("self in ['', 'default']")
    }
}

fn string_schema_with_rule(rule: &str) -> Schema {
    json_schema!({
        "type": "string",
        "maxLength": 253,
        "x-kubernetes-validations": [{
            "rule": rule,
            "message": "is not supported: resources cannot name sameness groups or partitions, and \
                        a Registration has no namespace",
        }],
    })
}

/// An object with any content.
pub struct Json;

impl JsonSchema for Json {
    fn schema_name() -> Cow<'static, str> {
        "Json".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
    }
}

/// A duration in Go format, for example `1m30s`.
#[derive(JsonSchema)]
#[schemars(extend("maxLength" = 32, "pattern" = r"^(0|([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$"))]
pub struct Duration(pub String);

/// A duration in Go format, for example `1m30s`. Zero or a negative value means no timeout.
#[derive(JsonSchema)]
#[schemars(extend("maxLength" = 32, "pattern" = r"^(0|-?([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+)$"))]
pub struct Timeout(pub String);

// === objects ===

/// Use of mesh gateways for connections to other datacenters.
#[derive(JsonSchema)]
pub struct MeshGateway {
    /// Gateway mode: `none`, `local` or `remote`.
    #[schemars(extend("enum" = ["", "none", "local", "remote"]))]
    pub mode: Option<String>,
}

/// Preference for instances in the caller's own zone and region.
#[derive(JsonSchema)]
pub struct LocalityPriority {
    /// `failover` uses more distant instances only if no nearer one is healthy. `none` ignores
    /// zones and regions.
    #[schemars(extend("enum" = ["", "none", "failover"]))]
    pub mode: Option<String>,
}

/// Transparent proxy settings.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct TransparentProxy {
    /// Port to which outbound connections are redirected.
    pub outbound_listener_port: Option<u16>,
    /// Whether clients may connect to an instance's own IP address. Pods do not need this.
    pub dialed_directly: Option<bool>,
}

/// HTTP paths to expose without mTLS.
#[derive(JsonSchema)]
pub struct Expose {
    /// Whether to expose the paths of the service's HTTP and gRPC checks.
    pub checks: Option<bool>,
    /// Additional paths to expose.
    pub paths: Option<Vec<ExposePath>>,
}

/// An HTTP path to expose without mTLS.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
pub struct ExposePath {
    /// Port on which the proxy serves the path.
    pub listener_port: Option<u16>,
    /// The path, starting with a slash.
    #[schemars(regex(pattern = "^(/.*)?$"))]
    pub path: Option<String>,
    /// The application's port.
    pub local_path_port: Option<u16>,
    /// Protocol of the listener: `http` or `http2`.
    #[schemars(extend("enum" = ["", "http", "http2"]))]
    pub protocol: Option<String>,
}

/// An Envoy extension.
#[derive(JsonSchema)]
pub struct EnvoyExtension {
    /// Name of the extension.
    pub name: Option<String>,
    /// Whether the proxy must fail if the extension cannot be applied.
    pub required: Option<bool>,
    /// Extension-specific settings.
    pub arguments: Option<Json>,
}

/// Changes to the headers of requests or responses.
#[derive(JsonSchema)]
pub struct HeaderModifiers {
    /// Headers to add. Existing values are kept.
    pub add: Option<BTreeMap<String, String>>,
    /// Headers to set. Existing values are replaced.
    pub set: Option<BTreeMap<String, String>>,
    /// Names of headers to remove.
    pub remove: Option<Vec<String>>,
}
