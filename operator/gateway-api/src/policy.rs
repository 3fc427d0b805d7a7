//! The compact, validated form of a GatewayAccessPolicy.

use k8s_openapi::api::core::v1::ObjectReference;
use lictor_api::types::gateway_api::{MAX_RECORD_BYTES, RecordKey, RecordKind};
use lictor_operator_base::contract::{OWN_GROUP, OWN_VERSION};

use crate::{
    names::object_name,
    objects::{AccessTarget, GatewayAccessPolicy, Object, PolicyStatus},
    problem::Problem,
    route::AccessRules,
};

/// Leaves room for the name of the authorization service's backend.
const MAX_POLICY_BYTES: usize = MAX_RECORD_BYTES - (4 << 10);

#[derive(Debug, PartialEq)]
pub struct Policy {
    pub(super) key: RecordKey,
    uid: Option<String>,
    resource_version: Option<String>,
    pub(super) generation: Option<i64>,
    pub(super) targets: Vec<AccessTarget>,
    pub(super) rules: Result<AccessRules, Problem>,
    pub(super) status: PolicyStatus,
}

impl Policy {
    pub fn of(Object { metadata, spec, status, .. }: GatewayAccessPolicy) -> Self {
        let namespace = metadata.namespace.unwrap_or_default();
        let name = object_name(&namespace, &metadata.name.unwrap_or_default());
        let rules = AccessRules::new(&namespace, &spec).and_then(check_size);
        Self {
            key: RecordKey { kind: RecordKind::GatewayAccessPolicy, name },
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            generation: metadata.generation,
            targets: spec.target_refs,
            rules: rules.map_err(|problem| problem.with_reason("Invalid")),
            status: status.unwrap_or_default(),
        }
    }

    pub fn resource_version(&self) -> Option<&str> {
        self.resource_version.as_deref()
    }

    /// Returns whether both policies are the same generation of the same object.
    pub fn has_same_spec(&self, other: &Self) -> bool {
        self.uid == other.uid && self.generation == other.generation
    }

    pub fn jwt_providers(&self) -> impl Iterator<Item = &str> {
        let requirement = self.rules.iter().flat_map(|rules| &rules.template.jwt);
        requirement.flat_map(|it| &it.0.providers).map(|provider| provider.name.as_str())
    }

    pub(super) fn reference(&self) -> ObjectReference {
        ObjectReference {
            api_version: Some(format!("{OWN_GROUP}/{OWN_VERSION}")),
            kind: Some(self.key.kind.as_str().to_owned()),
            namespace: Some(self.key.name.namespace.clone()),
            name: Some(self.key.name.name.clone()),
            uid: self.uid.clone(),
            ..ObjectReference::default()
        }
    }
}

fn check_size(rules: AccessRules) -> Result<AccessRules, Problem> {
    if serde_json::to_vec(&rules.template).is_ok_and(|json| json.len() <= MAX_POLICY_BYTES) {
        return Ok(rules);
    }
    let limit = MAX_POLICY_BYTES >> 10;
    Err(Problem::unsupported(format!("the policy exceeds {limit} KiB: use fewer, larger networks")))
}
