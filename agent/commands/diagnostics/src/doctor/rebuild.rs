//! The check of `lictor doctor` for a running rebuild of the servers' state, and for a future one.

use lictor_api::types::{
    rebuild::{
        CHECKPOINT_CONFIG_MAP, LOST_DATA_EFFECT, LOST_DATA_FIX, RebuildRisk, RebuildState,
        RebuildStatus, heartbeat_node,
    },
    replication::FOLLOW_COMMAND,
    security_records::SECURITY_RECORDS_CONFIG_MAP,
};

use crate::diagnosis::{Finding, Verdict, one_line, reported_line, traffic::Evidence};

const SUBJECT: &str = "rebuild";
const CHECK_OPERATOR: &str = "check that the operator runs and reaches the servers";

pub(super) fn findings(status: &Evidence<RebuildStatus>, has_operator: bool) -> Vec<Finding> {
    let status = match status {
        Ok(Some(visible)) => visible,
        Ok(None) => return Vec::new(),
        Err(missing) => return vec![Finding::unknown(SUBJECT, missing)],
    };
    let RebuildStatus { clusters, risks, awaited_secondaries, .. } = &status.value;
    let mut findings = Vec::from_iter(risks.iter().map(risk_finding));
    if has_operator && !status.is_filtered && clusters.is_empty() {
        let text = "the operator has not synced these servers, so they may lack its intentions";
        findings.push(Finding::new(Verdict::Broken, SUBJECT, text, CHECK_OPERATOR));
    }
    findings.extend(clusters.iter().filter_map(|(cluster, state)| cluster_finding(cluster, state)));
    let responds = |name: &&String| {
        !risks.contains(&RebuildRisk::SilentSecondary { datacenter: (*name).clone() })
    };
    findings.extend(
        awaited_secondaries
            .iter()
            .filter(responds)
            .map(|name| secondary_finding("all proxies wait for", name)),
    );
    findings
}

fn secondary_finding(effect: &str, datacenter: &str) -> Finding {
    let text = format!(
        "{effect} datacenter {datacenter}: the servers may have lost changes to its custom resources"
    );
    let fix = format!(
        "restore the newest snapshot, run `{FOLLOW_COMMAND}` in {datacenter}, and check that its \
         operator runs; see docs/kubernetes/rebuild.md#several-clusters-and-datacenters"
    );
    Finding::new(Verdict::Broken, SUBJECT, text, fix)
}

fn cluster_finding(cluster: &str, state: &RebuildState) -> Option<Finding> {
    let (cause, fix) = match state {
        RebuildState::Synced => return None,
        RebuildState::AwaitingOperator | RebuildState::Unconfirmed => (
            "its operator has not rebuilt the servers' state".to_owned(),
            format!(
                "{CHECK_OPERATOR}; if the cluster is gone, deregister the node {} as \
                 docs/kubernetes/rebuild.md shows",
                heartbeat_node(cluster)
            ),
        ),
        RebuildState::Rebuilding { progress } | RebuildState::Installing { progress } => (
            one_line(progress),
            "if this persists, read the operator's log and docs/kubernetes/rebuild.md".to_owned(),
        ),
    };
    let text = match state.holds_all_proxies() {
        true => format!("all proxies wait for Kubernetes cluster {cluster}: {cause}"),
        false => format!("the pods of cluster {cluster} get no updates: {cause}"),
    };
    Some(Finding::new(Verdict::Broken, SUBJECT, text, &fix))
}

fn risk_finding(risk: &RebuildRisk) -> Finding {
    let (text, fix) = match risk {
        RebuildRisk::UnreadableCheckpoint { error } => (
            format!(
                "the servers cannot read the ConfigMap {CHECKPOINT_CONFIG_MAP}, so they would not \
                 detect lost data: {}",
                one_line(error)
            ),
            "check that they reach the Kubernetes API server; helm upgrade restores their permissions",
        ),
        RebuildRisk::OutdatedCheckpoint => (
            format!(
                "the ConfigMap {CHECKPOINT_CONFIG_MAP} is missing or outdated, so a rebuild could \
                 lift denies or change service names"
            ),
            "check that the operator runs, and read its log; helm upgrade restores the ConfigMap",
        ),
        RebuildRisk::AwaitedCheckpoint { error } => {
            let text = format!(
                "all proxies wait until the server can read the ConfigMap {CHECKPOINT_CONFIG_MAP}: {}",
                one_line(error)
            );
            let fix = "restore its access to the Kubernetes API server; if its data is current, you \
                       can instead restart it with kubernetes.require_checkpoint = false";
            return Finding::new(Verdict::Broken, SUBJECT, text, fix);
        }
        RebuildRisk::AwaitedFirstSync => {
            let text = "all proxies wait for the first sync by the Kubernetes operator";
            let fix = format!("{CHECK_OPERATOR}; after an uninstall, restart them without kubernetes.json");
            return Finding::new(Verdict::Broken, SUBJECT, text, &fix);
        }
        RebuildRisk::OptionalCheckpoint => (
            "after a loss of the servers' data, proxies on VMs could lose the denies from Kubernetes".to_owned(),
            "set kubernetes.require_checkpoint = true, and restart the servers one at a time",
        ),
        RebuildRisk::UnsavedRecords { error } => (
            format!(
                "the operator cannot save the ConfigMap {SECURITY_RECORDS_CONFIG_MAP}, so a rebuild \
                 could lack the revocations of deleted pods: {}",
                one_line(error)
            ),
            "helm upgrade restores the ConfigMap; if it is too large, see docs/kubernetes/rebuild.md#limits",
        ),
        RebuildRisk::FailedCaBackup { error } => {
            (one_line(error), "helm upgrade restores the Secret and the servers' permissions")
        }
        RebuildRisk::UnusableCaBackup { error } => {
            let text = format!("the servers have no CA: {}", reported_line(error));
            return Finding::new(
                Verdict::Broken,
                SUBJECT,
                text,
                "see docs/kubernetes/rebuild.md#keep-the-ca",
            );
        }
        RebuildRisk::LostResources { datacenter } => {
            return secondary_finding("proxies may lack the denies of", datacenter);
        }
        RebuildRisk::SilentSecondary { datacenter } => return silence_finding(datacenter),
        RebuildRisk::UndeclaredSecondary { datacenter } => (
            format!(
                "if the servers lose their data while {datacenter} is unreachable, proxies lose the \
                 denies of its custom resources"
            ),
            "add that datacenter to kubernetes_secondaries, and restart the servers one at a time",
        ),
        RebuildRisk::UnknownSecondary { datacenter } => (
            format!("kubernetes_secondaries lists {datacenter}, but that secondary or its operator is unknown"),
            "correct or remove that name; after a restart of all servers, proxies wait until it responds",
        ),
        RebuildRisk::LostRevocations { until } => return revocations_finding(until),
        RebuildRisk::LostData { time } => {
            (format!("the servers lost their data at {time}: {LOST_DATA_EFFECT}"), LOST_DATA_FIX)
        }
        RebuildRisk::Unknown => {
            ("the servers report an unknown risk".to_owned(), "use the CLI of the servers' version")
        }
    };
    Finding::new(Verdict::Warning, SUBJECT, text, fix)
}

fn silence_finding(datacenter: &str) -> Finding {
    let text = format!(
        "all proxies wait for datacenter {datacenter}: it does not respond, so the servers \
         cannot confirm that they have its custom resources"
    );
    let fix = format!(
        "reconnect it; if the servers' data is current, you can instead run `lictor \
         force-leave -wan -prune NODE.{datacenter}` for each of its servers, or literally if it has \
         none; if it is gone or misspelled, also remove it from kubernetes_secondaries"
    );
    Finding::new(Verdict::Broken, SUBJECT, text, fix)
}

fn revocations_finding(until: &str) -> Finding {
    let text = format!(
        "the servers' data came back without its security records; if that data is \
         outdated, deleted pods may have valid certificates until {until}"
    );
    let fix = "rotate the mesh root CA, and remove the old root; see docs/kubernetes/rebuild.md#lost-records";
    Finding::new(Verdict::Warning, "revocations", text, fix)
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
            (json!({}), true, Some("lack its intentions")),
            (json!({"east": {"State": "synced"}}), true, None),
            (json!({"east": {"State": "awaiting-operator"}}), false, Some("servers' state")),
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

    #[test]
    fn lost_resources_are_broken_also_without_a_wait() {
        let finding = risk_finding(&RebuildRisk::LostResources { datacenter: "dc2".to_owned() });
        assert!(
            finding.verdict == Verdict::Broken && finding.text.contains("denies of datacenter dc2")
        );
    }

    #[test]
    fn each_risk_is_a_warning() {
        for (risk, expected) in [
            ("unreadable-checkpoint", "lost data: forbidden"),
            ("outdated-checkpoint", "service names"),
            ("optional-checkpoint", "from Kubernetes"),
            ("unsaved-records", "deleted pods: forbidden"),
            ("failed-ca-backup", "forbidden"),
            ("lost-data", "or the UI are gone"),
            ("newer", "unknown risk"),
        ] {
            let status = json!({"Risks": [{"Risk": risk, "Error": "forbidden", "Time": "noon"}]});
            let value = serde_json::from_value(status).unwrap();
            let found = findings(&Ok(Some(Visible { value, is_filtered: false })), false);
            assert!(found[0].verdict == Verdict::Warning && found[0].text.ends_with(expected));
        }
    }
}
