//! L7 permissions of intentions, and the request form of a `service-intentions` entry.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use super::{
    IntentionAction, InvalidEntry, ServiceIntentions, SourceIntention, WrittenForm,
    common::{SAMENESS_GROUP, StringMap},
    kinds::Type::{Dropped, List, OneOf, Upper},
    rules,
    schema::{Schema, is_identical},
};

records! {
    /// Allows or denies the HTTP requests that meet all its conditions.
    pub struct Permission {
        /// Whether to allow or deny a matching request. Never `None` after validation.
        "Action" always => action: Option<IntentionAction>,
        "HTTP" => http: Option<HttpPermission>,
        "JWT" => jwt: Option<JwtRequirement>,
    }

    /// The HTTP conditions of a permission. At most one path condition is set.
    pub struct HttpPermission {
        "PathExact" => path_exact: String,
        "PathPrefix" => path_prefix: String,
        "PathRegex" => path_regex: String,
        "Header" => headers: Vec<HttpHeaderPermission>,
        "Methods" => methods: Vec<String> = List(&Upper),
    }

    /// A condition on a header. Exactly one comparison is set.
    pub struct HttpHeaderPermission {
        "Name" always => name: String,
        "Present" => present: bool,
        "Exact" => exact: String,
        "Prefix" => prefix: String,
        "Suffix" => suffix: String,
        "Contains" => contains: String,
        "Regex" => regex: String,
        "Invert" => invert: bool,
        "IgnoreCase" => ignore_case: bool,
    }

    /// Requires a valid token from one of the providers.
    pub struct JwtRequirement {
        "Providers" => providers: Vec<JwtProviderRequirement>,
    }

    /// Names a `jwt-provider` entry, and lists the JWT claims that a token from that provider must
    /// have.
    pub struct JwtProviderRequirement {
        "Name" => name: String,
        "VerifyClaims" => verify_claims: Vec<JwtClaim>,
    }

    /// The required value of a JWT claim.
    pub struct JwtClaim {
        /// The keys that lead to the claim in the token's payload.
        "Path" => path: Vec<String>,
        "Value" => value: String,
    }
}

/// An L7 permission as it is stored and sent.
///
/// COMPAT: the first release stored permissions without normalizing or validating them, so stored
/// data can hold any JSON here. Even a `Parsed` permission may be invalid.
#[derive(Debug, Clone)]
pub enum IntentionPermission {
    /// A permission in the normalized form.
    Parsed(Box<Permission>),
    /// Any other JSON, kept verbatim. [`read_permissions`](super::read_permissions) can parse it.
    /// Code that authorizes requests must not treat it as allowing anything.
    Unparsed(Value),
}

impl IntentionPermission {
    /// Returns the permission as the API serializes it.
    pub fn to_value(&self) -> Value {
        match self {
            Self::Parsed(permission) => permission.encode(),
            Self::Unparsed(value) => value.clone(),
        }
    }
}

/// Compares the JSON in any key order, like [`ConfigEntry`](super::ConfigEntry).
impl PartialEq for IntentionPermission {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Parsed(a), Self::Parsed(b)) => a == b,
            _ => self.to_value() == other.to_value(),
        }
    }
}

impl From<Permission> for IntentionPermission {
    fn from(permission: Permission) -> Self {
        Self::Parsed(Box::new(permission))
    }
}

impl From<Value> for IntentionPermission {
    fn from(value: Value) -> Self {
        let permission = Permission::decode(&value);
        let is_lossless = is_identical(&permission.encode(), &value);
        if is_lossless { permission.into() } else { Self::Unparsed(value) }
    }
}

impl From<IntentionPermission> for Value {
    fn from(permission: IntentionPermission) -> Self {
        permission.to_value()
    }
}

impl Serialize for IntentionPermission {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.to_value().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for IntentionPermission {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Value::deserialize(deserializer).map(Self::from)
    }
}

entries! {
    /// A `service-intentions` entry as a client sends it. It is converted to [`ServiceIntentions`]
    /// for storage. That type has its own serialization, which omits different fields than the
    /// other kinds do.
    pub(super) struct IntentionsRequest: SERVICE_INTENTIONS {
        "Sources" => sources: Vec<SourceRequest>,
        "JWT" => jwt: Option<JwtRequirement>,
    }
}

records! {
    pub(super) struct SourceRequest {
        "Name" always => name: String,
        "Peer" => peer: String,
        "SamenessGroup" = SAMENESS_GROUP,
        "Action" => action: Option<IntentionAction> =
            OneOf(&["allow", "deny"], "{at} must be set to 'allow' or 'deny'"),
        "Permissions" => permissions: Vec<Permission>,
        "Precedence" => precedence: i64,
        "Type" => source_type: String,
        "Description" => description: String,
        "LegacyID" => legacy_id: String,
        "LegacyMeta" => legacy_meta: StringMap,
        "LegacyCreateTime" = Dropped,
        "LegacyUpdateTime" = Dropped,
    }
}

impl IntentionsRequest {
    /// Validates the permissions and returns the stored form. Servers check the other fields.
    pub(super) fn validate(self) -> Result<ServiceIntentions, InvalidEntry> {
        for (index, source) in self.sources.iter().enumerate() {
            rules::check_permissions(&source.permissions)
                .map_err(|problem| InvalidEntry::Rule(format!("Sources[{index}].{problem}")))?;
        }
        let sources = self.sources.into_iter().map(SourceRequest::into_stored);
        Ok(ServiceIntentions {
            name: self.name,
            sources: sources.collect::<Result<_, _>>()?,
            jwt: self.jwt.filter(|jwt| !jwt.providers.is_empty()),
            meta: self.meta.into_iter().collect(),
            ..ServiceIntentions::default()
        })
    }
}

impl SourceRequest {
    fn into_stored(self) -> Result<SourceIntention, InvalidEntry> {
        let precedence = u32::deserialize(Value::from(self.precedence))
            .map_err(|error| InvalidEntry::Document(error.to_string()))?;
        Ok(SourceIntention {
            name: crate::peer_name::join(&self.peer, &self.name).into_owned(),
            peer: String::new(),
            action: self.action,
            permissions: self.permissions.into_iter().map(IntentionPermission::from).collect(),
            precedence,
            source_type: self.source_type,
            description: self.description,
            legacy_id: self.legacy_id,
            legacy_meta: self.legacy_meta.into_iter().collect(),
            written: WrittenForm::default(),
        })
    }
}
