//! Computes the status conditions of a custom resource. Performs no I/O.
//!
//! `Synced` reports whether the servers have stored the resource's config entry. `Effective`
//! reports whether the entry is enforced. Intentions also depend on their pods (`effect`).

use std::collections::BTreeMap;

use lictor_api::types::attached_route::OverriddenEntry;
use lictor_crds::{peering::Refusal, schema::Condition};
use lictor_operator_base::config::Config;

use super::{
    conflict::{Conflict, UNKNOWN_NAMESPACE},
    objects::Object,
};
use crate::servers::ServersError;

/// The reason why an object is not synced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncFailure {
    /// Machine-readable condition reason.
    pub reason: &'static str,
    /// Human-readable condition message.
    pub text: String,
    /// False if the object may not configure its service, or if another entry takes its place.
    pub leaves_rules_missing: bool,
}

impl SyncFailure {
    /// Returns a failure that leaves no access rule missing.
    pub fn new(reason: &'static str, text: String) -> Self {
        Self { reason, text, leaves_rules_missing: false }
    }
}

impl From<Refusal> for SyncFailure {
    fn from(refusal: Refusal) -> Self {
        Self::new(refusal.reason, refusal.text)
    }
}

impl From<&Conflict> for SyncFailure {
    fn from(conflict: &Conflict) -> Self {
        let leaves_rules_missing = matches!(
            conflict,
            Conflict::Invalid(_)
                | Conflict::UnknownNamespace(_)
                | Conflict::ExternallyManagedConfigError { .. }
        );
        Self { reason: conflict.reason(), text: conflict.to_string(), leaves_rules_missing }
    }
}

impl From<&ServersError> for SyncFailure {
    fn from(error: &ServersError) -> Self {
        let text = match error {
            ServersError::Refused { body, .. } => body.clone(),
            // Omit the error's sources, because a message that varies would cause a status update
            // on every retry.
            other => other.to_string(),
        };
        Self { reason: "ConsulAgentError", text, leaves_rules_missing: true }
    }
}

/// Returns the conditions of an object, without transition times.
pub fn conditions(
    object: &Object,
    refusal: Option<SyncFailure>,
    config: &Config,
) -> Vec<Condition> {
    let condition = |name: &str, is_true: bool, reason: &str, message: String| Condition {
        r#type: name.to_owned(),
        status: if is_true { "True" } else { "False" }.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: String::new(),
        observed_generation: object.data.metadata.generation.unwrap_or_default(),
    };
    if let Some(SyncFailure { reason, text, .. }) = refusal {
        let effective = condition("Effective", false, "NotSynced", String::new());
        return vec![condition("Synced", false, reason, text), effective];
    }
    let synced = condition("Synced", true, "Synced", String::new());
    let unknown = object.resolved.as_ref().and_then(|resolved| resolved.problem.clone());
    let warning = object.kind.ignored_destination(object.namespace(), object.spec(), config);
    let warning = warning.or_else(|| object.kind.warning(object.name(), object.spec()));
    let effective = match (unknown, warning) {
        (Some(problem), _) => condition("Effective", false, UNKNOWN_NAMESPACE, problem),
        (None, Some(warning)) => condition("Effective", false, "NotFollowed", warning),
        (None, None) => condition("Effective", true, "Effective", String::new()),
    };
    vec![synced, effective]
}

/// Makes `Effective` false if a route on a Service takes precedence over the object's entry.
pub fn mark_overridden(
    conditions: &mut [Condition],
    object: &Object,
    warnings: &BTreeMap<OverriddenEntry, String>,
) {
    let effective =
        conditions.iter_mut().find(|it| it.r#type == "Effective" && it.status == "True");
    let Some(effective) = effective.filter(|_| !warnings.is_empty()) else { return };
    let Some(name) = object.configured_service_name() else { return };
    if let Some(warning) = warnings.get(&OverriddenEntry { kind: object.kind.entry.into(), name }) {
        (effective.status, effective.reason) = ("False".into(), "OverriddenByRoute".into());
        effective.message.clone_from(warning);
    }
}

/// Compares two lists of conditions, ignoring their transition times.
pub fn is_same(a: &[Condition], b: &[Condition]) -> bool {
    let mut pairs = a.iter().zip(b);
    a.len() == b.len()
        && pairs
            .all(|(a, b)| a.observed_generation == b.observed_generation && has_same_content(a, b))
}

/// Compares two conditions, ignoring their transition times and observed generations.
pub fn has_same_content(a: &Condition, b: &Condition) -> bool {
    (&a.r#type, &a.status, &a.reason, &a.message) == (&b.r#type, &b.status, &b.reason, &b.message)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::objects::object, *};

    #[test]
    fn a_synced_object_is_effective_unless_it_has_unapplied_fields() {
        for (kind, spec, status, message) in [
            (
                "ServiceDefaults",
                json!({"protocol": "http", "expose": {"checks": false}}),
                "True",
                "",
            ),
            ("ServiceDefaults", json!({"mutualTLSMode": "permissive"}), "True", ""),
            ("ServiceSplitter", json!({"splits": [{"weight": 100}]}), "True", ""),
            ("ServiceDefaults", json!({"meshGateway": {"mode": "local"}}), "True", ""),
            (
                "ServiceDefaults",
                json!({"balanceInboundConnections": "exact_balance"}),
                "False",
                "BalanceInboundConnections is stored but not applied: neither lictor's sidecar nor \
                 Envoy receives such settings; remove these fields",
            ),
        ] {
            let conditions =
                conditions(&object(kind, "shop/web", spec), None, &Config::for_tests());
            let [synced, effective] = &conditions[..] else { panic!("{conditions:?}") };
            assert_eq!(synced.status, "True");
            assert_eq!((&*effective.status, &*effective.message), (status, message));
        }
    }

    #[test]
    fn an_object_that_is_not_synced_is_not_effective() {
        let failure =
            SyncFailure { reason: "Invalid", text: String::new(), leaves_rules_missing: true };
        let conditions = conditions(
            &object("Mesh", "shop/mesh", json!({})),
            Some(failure),
            &Config::for_tests(),
        );
        let shown: Vec<_> = conditions.iter().map(|it| (&*it.r#type, &*it.status)).collect();
        assert_eq!(shown, [("Synced", "False"), ("Effective", "False")]);
    }
}
