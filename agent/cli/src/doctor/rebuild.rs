//! The check of `lictor doctor` for pods that wait for a rebuild of the servers' state.

use lictor_api::types::rebuild::{RebuildState, RebuildStatus};

use crate::diagnosis::{Finding, Verdict, one_line, traffic::Evidence};

const SUBJECT: &str = "rebuild";
const CHECK_OPERATOR: &str = "check that the operator runs and reaches the servers";

pub(super) fn findings(status: &Evidence<RebuildStatus>, has_operator: bool) -> Vec<Finding> {
    let status = match status {
        Ok(Some(visible)) => visible,
        Ok(None) => return Vec::new(),
        Err(missing) => return vec![Finding::unknown(SUBJECT, missing)],
    };
    if has_operator && !status.is_filtered && status.value.clusters.is_empty() {
        let text = "the operator has not synced these servers, so pods get no configuration";
        return vec![Finding::new(Verdict::Broken, SUBJECT, text, CHECK_OPERATOR)];
    }
    let findings = status.value.clusters.iter().filter_map(|(cluster, state)| {
        let (cause, fix) = match state {
            RebuildState::Synced => return None,
            RebuildState::AwaitingOperator => {
                ("its operator has not rebuilt the restored state".to_owned(), CHECK_OPERATOR)
            }
            RebuildState::Rebuilding { progress } => (
                one_line(progress),
                "if this persists, read the operator's log and docs/kubernetes/rebuild.md",
            ),
        };
        let text = format!("the pods of cluster {cluster} get no updates: {cause}");
        Some(Finding::new(Verdict::Broken, SUBJECT, text, fix))
    });
    findings.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::diagnosis::traffic::Visible;

    #[test]
    fn each_incomplete_state_is_broken() {
        for (clusters, has_operator, expected) in [
            (json!({}), false, None),
            (json!({}), true, Some("get no configuration")),
            (json!({"east": {"State": "synced"}}), true, None),
            (json!({"east": {"State": "awaiting-operator"}}), false, Some("the restored state")),
            (json!({"east": {"State": "rebuilding", "Progress": "routes"}}), true, Some("routes")),
        ] {
            let value = serde_json::from_value(json!({"Clusters": clusters})).unwrap();
            let found = findings(&Ok(Some(Visible { value, is_filtered: false })), has_operator);
            assert_eq!(found.len(), expected.iter().len(), "{found:?}");
            for (finding, end) in found.iter().zip(expected) {
                assert!(finding.verdict == Verdict::Broken && finding.text.ends_with(end));
            }
        }
    }
}
