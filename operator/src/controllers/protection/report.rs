//! Lists the unprotected pods in the catalog, where `lictor doctor` reads them. Each kind of gap has
//! one health check on the operator's heartbeat node.

use lictor_api::{
    contract::UNPROTECTED_PODS_CHECK_TYPE,
    types::{
        health::{CheckStatus, HealthCheck},
        txn::{CheckTxnOp, TxnOp},
    },
};

use super::{UnprotectedPods, gap::Gap};
use crate::{catalog::plan, controllers::reporter::format_list};

/// Maximum number of listed ports of one pod.
const MAX_PORTS: usize = 10;

/// The health check for one kind of gap.
struct Section {
    id: &'static str,
    matches: fn(&Gap) -> bool,
    /// A gap that the user asked for is passing, so that it triggers no alert.
    status: CheckStatus,
    description: &'static str,
    fix: &'static str,
}

const SECTIONS: [Section; 11] = [
    Section {
        id: "no-sidecar",
        matches: |gap| matches!(gap, Gap::NoSidecar { .. }),
        status: CheckStatus::Warning,
        description: "pods that should have a sidecar but have none",
        fix: "restart their workloads with kubectl rollout restart, and recreate pods without one",
    },
    Section {
        id: "no-redirect-rules",
        matches: |gap| matches!(gap, Gap::NoRedirectRules { .. }),
        status: CheckStatus::Warning,
        description: "pods that cannot start, because their node lacked the CNI plugin",
        fix: "check that the plugin's DaemonSet is ready on their nodes, then delete the pods",
    },
    Section {
        id: "opted-out",
        matches: |gap| *gap == Gap::OptedOut,
        status: CheckStatus::Passing,
        description: "pods without a sidecar, because their annotation connect-inject is false",
        fix: "remove the annotation, unless the pods must run outside the mesh",
    },
    Section {
        id: "acme-solver",
        matches: |gap| *gap == Gap::AcmeSolver,
        status: CheckStatus::Passing,
        description: "pods without a sidecar, because they look like cert-manager's ACME solvers",
        fix: "if they stay for more than a few minutes, compare them with kubectl get challenges -A",
    },
    Section {
        id: "unsupported",
        matches: |gap| *gap == Gap::Unsupported,
        status: CheckStatus::Passing,
        description: "host network, Windows or static pods, which cannot have a sidecar",
        fix: "protect their ports with a firewall",
    },
    Section {
        id: "excluded-namespace",
        matches: |gap| *gap == Gap::ExcludedNamespace,
        status: CheckStatus::Passing,
        description: "pods without a sidecar, because the chart excludes their namespace",
        fix: "move the pods, or check the chart values k8sAllowNamespaces, k8sDenyNamespaces and \
              namespaceSelector in connectInject",
    },
    Section {
        id: "injection-off",
        matches: |gap| *gap == Gap::InjectionOff,
        status: CheckStatus::Passing,
        description: "pods without a sidecar, because their namespace has the label \
                      transparent-proxy but not connect-inject",
        fix: "label the namespace with lictor.dev/connect-inject=true, and restart its workloads",
    },
    Section {
        id: "not-transparent",
        matches: |gap| *gap == Gap::NotTransparent,
        status: CheckStatus::Passing,
        description: "pods of transparent namespaces whose ports are open, because they have no \
                      transparent proxy",
        fix: "remove the annotation transparent-proxy: \"false\", and restart the pods",
    },
    Section {
        id: "transparent-at-restart",
        matches: |gap| *gap == Gap::TransparentAtRestart { is_rejected: false },
        status: CheckStatus::Passing,
        description: "namespaces whose pods become transparent at their next restart, and then \
                      refuse callers without a sidecar or an intention",
        fix: "follow docs/kubernetes/adopt.md, or label them with lictor.dev/transparent-proxy=false",
    },
    Section {
        id: "rejected-at-restart",
        matches: |gap| *gap == Gap::TransparentAtRestart { is_rejected: true },
        status: CheckStatus::Warning,
        description: "namespaces whose pods cannot be replaced, because Pod Security forbids the \
                      transparent proxy's init container",
        fix: "set the chart value connectInject.cni.enabled=true and follow \
              docs/kubernetes/adopt.md, or label them with lictor.dev/transparent-proxy=false",
    },
    Section {
        id: "open-ports",
        matches: |gap| matches!(gap, Gap::OpenPorts(_)),
        status: CheckStatus::Passing,
        description: "transparent pods with ports that are open without mTLS",
        fix: "remove the ports from transparent-proxy-exclude-inbound-ports, do not turn off \
              transparent-proxy-overwrite-probes, and restart the pods",
    },
];

/// Returns the operations that write the check of each section with pods, and delete the others.
pub(super) fn operations(cluster: &str, pods: &UnprotectedPods) -> Vec<TxnOp> {
    let checks = SECTIONS.iter().map(|section| {
        let matching = pods.iter().filter(|(_, pod)| (section.matches)(&pod.gap));
        let mut names = Vec::from_iter(
            matching.map(|((namespace, name), pod)| describe(namespace, name, &pod.gap)),
        );
        names.dedup();
        let list = format_list(names.into_iter());
        let check = HealthCheck {
            node: plan::heartbeat_node(cluster),
            check_id: format!("kubernetes-pods-{}", section.id).into(),
            name: "Pods outside the mesh's protection".to_owned(),
            status: section.status,
            output: format!("{}: {list}", section.description),
            notes: section.fix.to_owned(),
            check_type: UNPROTECTED_PODS_CHECK_TYPE.to_owned(),
            ..HealthCheck::default()
        };
        let verb = if list.is_empty() { "delete" } else { "set" }.to_owned();
        TxnOp { check: Some(CheckTxnOp { verb, check }), ..TxnOp::default() }
    });
    [plan::set_heartbeat_node(cluster)].into_iter().chain(checks).collect()
}

fn describe(namespace: &str, name: &str, gap: &Gap) -> String {
    let ports = match gap {
        Gap::OpenPorts(ports) => ports,
        Gap::TransparentAtRestart { .. } => return namespace.to_owned(),
        _ => return format!("{namespace}/{name}"),
    };
    let listed: Vec<String> = ports.iter().take(MAX_PORTS).map(u16::to_string).collect();
    let more = if ports.len() > MAX_PORTS { " ..." } else { "" };
    format!("{namespace}/{name} ({}{more})", listed.join(" "))
}
