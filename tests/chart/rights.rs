//! Checks that each ServiceAccount has exactly the permissions that its program needs. The lists
//! here mirror the API requests in the code.

use std::collections::BTreeSet;

use serde_yaml::Value;

use crate::objects::{shipped, text, title};

/// The custom resources that the operator always follows.
const RESOURCE_KINDS: [&str; 14] = [
    "exportedservices",
    "ingressgateways",
    "jwtproviders",
    "meshes",
    "peeringacceptors",
    "peeringdialers",
    "proxydefaults",
    "registrations",
    "servicedefaults",
    "serviceintentions",
    "serviceresolvers",
    "servicerouters",
    "servicesplitters",
    "terminatinggateways",
];

/// The operator's additional permissions with `gatewayAPI.enabled`.
const GATEWAY_API_PERMISSIONS: [&str; 28] = [
    "clusterrolebindings mesh-system:mesh-cleanup-gateways: delete patch",
    "clusterroles mesh-system:mesh-cleanup-gateways: delete patch",
    "backendtlspolicies: list watch",
    "backendtlspolicies/status: patch",
    "configmaps: get list watch",
    "deployments: create delete get list patch watch",
    "gatewayaccesspolicies: list watch",
    "gatewayaccesspolicies/status: patch",
    "gatewayclasses: create",
    "gatewayclasses: list watch",
    "gatewayclasses/status: patch",
    "gateways: list watch",
    "gateways/status: patch",
    "grpcroutes: list watch",
    "grpcroutes/status: patch",
    "httproutes: list watch",
    "httproutes/status: patch",
    "listenersets: list watch",
    "listenersets/status: patch",
    "poddisruptionbudgets: create delete list patch watch",
    "referencegrants: list watch",
    "secrets: get list watch",
    "serviceaccounts: create delete get list patch watch",
    "services: create delete get list patch watch",
    "tcproutes: list watch",
    "tcproutes/status: patch",
    "tlsroutes: list watch",
    "tlsroutes/status: patch",
];

/// Returns the RBAC permissions of one component, as one line per resource and resource name. `set`
/// names the values file that the chart was rendered with.
fn rbac_permissions(shipped: &[(String, Value)], set: &str, component: &str) -> BTreeSet<String> {
    let objects: Vec<_> = shipped
        .iter()
        .filter(|(name, _)| name.split(':').next() == Some(set))
        .map(|(_, object)| object)
        .collect();
    let bound = objects.iter().filter(|object| {
        text(&object["kind"]).ends_with("Binding")
            && text(&object["metadata"]["name"]).contains(component)
    });
    let roles: BTreeSet<_> = bound
        .map(|binding| {
            format!("{}/{}", text(&binding["roleRef"]["kind"]), text(&binding["roleRef"]["name"]))
        })
        .collect();
    objects
        .iter()
        .filter(|object| roles.contains(&title(object)))
        .flat_map(|role| role["rules"].as_sequence().into_iter().flatten())
        .flat_map(format_rbac_rule)
        .collect()
}

/// Formats a rule as one `RESOURCE[ NAME]: VERBS` line per resource and name.
fn format_rbac_rule(rule: &Value) -> Vec<String> {
    let list = |key: &str| -> Vec<String> {
        rule[key].as_sequence().into_iter().flatten().map(|item| text(item).to_owned()).collect()
    };
    let mut verbs = list("verbs");
    verbs.sort();
    let names = match list("resourceNames") {
        names if names.is_empty() => vec![String::new()],
        names => names.iter().map(|name| format!(" {name}")).collect(),
    };
    list("resources")
        .iter()
        .flat_map(|resource| names.iter().map(move |name| format!("{resource}{name}")))
        .map(|what| format!("{what}: {}", verbs.join(" ")))
        .collect()
}

/// Asserts that a component has exactly the `expect` permissions when the chart is rendered with
/// the values `set`.
fn assert_permissions(set: &str, component: &str, expect: &[&str]) {
    let shipped = shipped();
    let expect: BTreeSet<_> = expect.iter().map(|line| (*line).to_owned()).collect();
    assert_eq!(rbac_permissions(&shipped, set, component), expect, "{component} in {set}");
}

#[test]
#[ignore = "needs helm"]
fn operator_has_exactly_required_permissions() {
    let always = [
        "configmaps lictor-roots: create list patch watch",
        "endpointslices: list watch",
        "events: create",
        "leases: create",
        "limitranges: list watch",
        "mutatingwebhookconfigurations: list",
        "namespaces mesh-system: get",
        "namespaces: list watch",
        "nodes: list watch",
        "pods: list watch",
        "pods/eviction: create",
        "resourcequotas: list watch",
        "services: list watch",
        "serviceintentions: patch",
    ];
    let named = |fullname: &str| {
        let mut lines = always.map(str::to_owned).to_vec();
        lines.extend(RESOURCE_KINDS.map(|kind| format!("{kind}: list watch")));
        lines.extend(RESOURCE_KINDS.map(|kind| format!("{kind}/status: patch")));
        lines.extend([
            format!("configmaps {fullname}-injection-history: get patch"),
            "configmaps lictor-checkpoint: get patch".to_owned(),
            "configmaps lictor-security-records: get patch".to_owned(),
            format!("leases {fullname}-operator: get update"),
            format!("secrets {fullname}-operator-webhook-ca: create get list patch update watch"),
            format!("secrets {fullname}-server-keys: create get patch"),
            format!("statefulsets {fullname}-server: get"),
            format!("statefulsets/status {fullname}-server: patch"),
        ]);
        let injector = format!("mutatingwebhookconfigurations mesh-system-{fullname}-injector");
        lines.push(format!("{injector}: get list patch watch"));
        for component in ["cleanup", "operator", "server"] {
            for kind in ["clusterroles", "clusterrolebindings"] {
                lines.push(format!("{kind} mesh-system:{fullname}-{component}: delete patch"));
            }
        }
        for role in ["view", "edit"] {
            lines.push(format!("clusterroles mesh-system:{fullname}-{role}: delete patch"));
        }
        for component in ["cleanup", "operator"] {
            for kind in ["roles", "rolebindings"] {
                lines.push(format!("{kind} mesh-system:{fullname}-{component}-dns: delete patch"));
            }
        }
        lines
    };
    let lines = named("lictor");
    assert_permissions(
        "default",
        "lictor-operator",
        &lines.iter().map(String::as_str).collect::<Vec<_>>(),
    );
    let mut lines = named("mesh");
    let more = [
        "configmaps coredns-custom: create delete get list patch update watch",
        "configmaps coredns: get list update watch",
        "configmaps kube-dns: get list update watch",
    ];
    lines.extend(more.map(str::to_owned));
    lines.extend(GATEWAY_API_PERMISSIONS.map(str::to_owned));
    assert_permissions(
        "everything",
        "mesh-operator",
        &lines.iter().map(String::as_str).collect::<Vec<_>>(),
    );
}

/// The operator needs the cleanup permissions after the release is uninstalled, so Helm must keep
/// the objects that grant them.
#[test]
#[ignore = "needs helm"]
fn cleanup_permissions_survive_uninstall() {
    let expect = [
        "clusterrolebindings mesh-system:mesh-cleanup: delete patch",
        "configmaps coredns-custom: delete get update",
        "configmaps coredns: get update",
        "configmaps kube-dns: get update",
        "configmaps lictor-roots: delete list",
        "configmaps mesh-operator: get",
        "deployments mesh-operator: get",
        "gatewayclasses: list",
        "gatewayclasses/status: patch",
        "gateways: list",
        "gateways/status: patch",
        "grpcroutes: list",
        "grpcroutes/status: patch",
        "httproutes: list",
        "httproutes/status: patch",
        "backendtlspolicies: list",
        "backendtlspolicies/status: patch",
        "gatewayaccesspolicies: list",
        "gatewayaccesspolicies/status: patch",
        "listenersets: list",
        "listenersets/status: patch",
        "tlsroutes: list",
        "tlsroutes/status: patch",
        "tcproutes: list",
        "tcproutes/status: patch",
        "leases mesh-operator: delete",
        "mutatingwebhookconfigurations mesh-system-mesh-injector: delete",
        "namespaces mesh-system: get",
        "rolebindings mesh-cleanup: delete patch",
        "rolebindings mesh-system:mesh-cleanup-dns: delete patch",
        "roles mesh-cleanup: delete patch",
        "roles mesh-system:mesh-cleanup-dns: delete patch",
        "secrets mesh-operator-webhook-ca: delete get",
        "secrets mesh-server-keys: delete get",
        "serviceaccounts mesh-operator: delete",
        "serviceaccounts mesh-operator: patch",
        "serviceintentions: list",
        "serviceintentions/status: patch",
        "services mesh-webhook: get",
        "statefulsets mesh-server: get",
    ];
    assert_permissions("everything", "mesh-cleanup", &expect);
    let shipped = shipped();
    // Servers outside the cluster use the `lictor-server` ServiceAccount to validate the operator's
    // token, so that account is deleted during cleanup.
    let reviews = "serviceaccounts lictor-server: delete patch";
    assert!(rbac_permissions(&shipped, "external", "lictor-cleanup").contains(reviews));
    let reviewers = [
        "external: ServiceAccount/lictor-server",
        "external: Secret/lictor-server",
        "external: ClusterRole/mesh-system:lictor-server",
        "external: ClusterRoleBinding/mesh-system:lictor-server",
    ];
    let is_kept = |object: &Value| {
        text(&object["metadata"]["annotations"]["helm.sh/resource-policy"]) == "keep"
    };
    for (name, object) in shipped.iter().filter(|(name, _)| !name.starts_with("example")) {
        let is_account = name.contains("ServiceAccount/") && name.ends_with("-operator");
        let is_needed = is_account
            || name.contains("-cleanup")
            || name.ends_with("-security-records")
            || reviewers.contains(&name.as_str());
        if !name.contains("CustomResourceDefinition/") {
            assert_eq!(is_kept(object), is_needed, "{name}");
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn servers_have_exactly_required_permissions() {
    let one = [
        "configmaps lictor-checkpoint: get",
        "configmaps lictor-roots: create get list patch watch",
        "configmaps lictor-security-records: get",
        "pods: list",
        "secrets lictor-ca-backup: get patch",
        "statefulsets/scale lictor-server: get",
        "tokenreviews: create",
    ];
    assert_permissions("default", "lictor-server", &one);
    assert_permissions("ha", "lictor-server", &one);
}
