//! Installs, upgrades and uninstalls the release, and compares the cluster's objects before and
//! after.

use std::{collections::BTreeSet, thread};

use crate::{
    chain, cni, identity,
    kubectl::{Cluster, DEMO, DIRECT_LABEL, RESTRICTED_LABEL, SYSTEM, eventually},
    ownership::SUITE_LABEL,
    steps, workloads,
};

/// Chart values for the suite: three servers, metrics, cluster DNS and opt-in catalog sync. With the
/// policy `Ignore`, pods can miss their sidecar. The module `defaults` tests the default policy.
pub(crate) const CHART_VALUES: &str = "server.replicas=3,global.metrics.enabled=true,\
                      global.metrics.enableAgentMetrics=true,syncCatalog.enabled=true,\
                      syncCatalog.default=false,dns.coredns.manage=true,\
                      connectInject.failurePolicy=Ignore";
/// The CNI directories of each node of the test cluster.
const CNI_BIN_DIR: &str = "/run/cni/bin";
pub(crate) const CNI_NET_DIR: &str = "/run/cni/net.d";
/// The objects that `helm uninstall` keeps according to `docs/kubernetes/upgrade.md#uninstall`. Each entry
/// is a prefix of a line that `list_cluster_objects` returns. Kubernetes creates the APIService for
/// the CRDs.
const OBJECTS_KEPT_AFTER_UNINSTALL: [&str; 6] = [
    "Secret lictor lictor-encryption-key",
    "ConfigMap lictor lictor-security-records",
    "PersistentVolumeClaim lictor data-lictor-server-",
    "CustomResourceDefinition <none> ",
    "APIService <none> v1alpha1.consul.hashicorp.com",
    "APIService <none> v1alpha1.lictor.dev",
];
/// Objects that kubelets and API servers create for themselves at unpredictable times. They are
/// ignored when the cluster is compared with its state before the installation. For example, a node
/// can be ready ten seconds before it has a Lease. Other Leases are not ignored, because the
/// operator creates a Lease.
const NODE_OBJECTS: [&str; 4] =
    ["Node <none> ", "CSINode <none> ", "Lease kube-node-lease ", "Lease kube-system apiserver-"];

/// The cluster's objects and CoreDNS configuration before the installation.
pub(crate) struct Before {
    objects: BTreeSet<String>,
    corefile: Option<String>,
}

/// Creates the namespaces and the client pod, and records the cluster's state.
pub(crate) fn prepare(cluster: &Cluster) -> Before {
    for namespace in [SYSTEM, DEMO] {
        create_restricted_namespace(cluster, namespace);
    }
    workloads::apply_client(cluster);
    let objects = list_cluster_objects(cluster).unwrap_or_else(|error| panic!("{error}"));
    Before { objects, corefile: read_corefile(cluster) }
}

/// Creates the namespaces and the client pod, unless an earlier run has created them.
pub(crate) fn prepare_if_missing(cluster: &Cluster) {
    for namespace in [SYSTEM, DEMO] {
        if cluster.try_kubectl(&["get", "namespace", namespace]).is_err() {
            create_restricted_namespace(cluster, namespace);
        }
    }
    workloads::apply_client(cluster);
}

fn create_restricted_namespace(cluster: &Cluster, namespace: &str) {
    cluster.kubectl(&["create", "namespace", namespace]);
    cluster.kubectl(&[
        "label",
        "namespace",
        namespace,
        RESTRICTED_LABEL,
        DIRECT_LABEL,
        SUITE_LABEL,
    ]);
    let defaults = ["-n", namespace, "get", "serviceaccount/default", "configmap/kube-root-ca.crt"];
    eventually("the namespace has its default objects", 30, || cluster.try_kubectl(&defaults));
}

/// Lists the kind, namespace and name of all objects, except for transient ones.
fn list_cluster_objects(cluster: &Cluster) -> Result<BTreeSet<String>, String> {
    let kinds = cluster.try_kubectl(&["api-resources", "--verbs=list", "-o", "name"])?;
    let moving = [
        "events",
        "events.events.k8s.io",
        "endpoints",
        "endpointslices.discovery.k8s.io",
        "ipaddresses.networking.k8s.io",
        "componentstatuses",
    ];
    let kinds: Vec<_> =
        kinds.lines().filter(|kind| !moving.contains(kind) && !kind.contains("metrics")).collect();
    let names = "custom-columns=KIND:.kind,NAMESPACE:.metadata.namespace,NAME:.metadata.name";
    let list =
        cluster.try_kubectl(&["get", &kinds.join(","), "-A", "--no-headers", "-o", names])?;
    let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let stays = |object: &String| !NODE_OBJECTS.iter().any(|own| object.starts_with(own));
    Ok(list.lines().map(line).filter(stays).collect())
}

/// Returns the CoreDNS configuration, if the cluster has one.
fn read_corefile(cluster: &Cluster) -> Option<String> {
    cluster
        .try_kubectl(&[
            "-n",
            "kube-system",
            "get",
            "configmap",
            "coredns",
            "-o",
            "jsonpath={.data}",
        ])
        .ok()
}

/// Runs helm in the release's namespace.
pub(crate) fn run_helm(cluster: &Cluster, arguments: &[&str]) {
    let release = ["-n", SYSTEM];
    cluster
        .run("helm", &[&release, arguments].concat(), "")
        .unwrap_or_else(|error| panic!("{error}"));
}

/// Runs `helm install` and waits for three ready servers.
pub(crate) fn install(cluster: &Cluster) {
    let registry = &cluster.registry;
    let mut values =
        format!("{CHART_VALUES},global.peering.enabled=true,global.imageRegistry={registry}");
    // Another cluster may have the Gateway API's CRDs, and would then keep lictor's GatewayClasses.
    if cluster.is_test_cluster() {
        values += ",gatewayAPI.enabled=true,gatewayAPI.service.type=ClusterIP,\
                   gatewayAPI.tolerations[0].key=lictor.dev/test,gatewayAPI.tolerations[0].operator=Exists";
    }
    let arguments = ["install", "lictor", "charts/lictor", "--set", &values, "--wait"];
    run_helm(cluster, &[&arguments[..], &["--timeout=3m"]].concat());
    let ready = "jsonpath={.status.readyReplicas}";
    assert_eq!(
        cluster.kubectl(&["-n", SYSTEM, "get", "statefulset", "lictor-server", "-o", ready]),
        "3"
    );
}

/// Helm rejects a second release, because it would share the CRDs with the first.
pub(crate) fn second_is_refused(cluster: &Cluster) {
    let second = ["install", "second", "charts/lictor", "-n", "lictor-second"];
    let refusal = cluster.run("helm", &[&second[..], &["--create-namespace"]].concat(), "");
    let refusal = refusal.expect_err("a cluster has one release");
    assert!(refusal.contains("cannot be imported into the current release"), "{refusal}");
}

/// Runs `helm test`, as `NOTES.txt` suggests.
pub(crate) fn helm_test(cluster: &Cluster) {
    run_helm(cluster, &["test", "lictor", "--timeout=90s"]);
}

/// Runs `helm upgrade` with a change that restarts every pod of the release. The upgrade also
/// enables the CNI plugin, which saves the later steps an upgrade of their own.
pub(crate) fn upgrade(cluster: &Cluster) {
    let mut changes = "global.extraLabels.suite=upgraded".to_owned();
    if cluster.is_test_cluster() {
        changes += &format!(",{}", cni_values());
    }
    change_values(cluster, &changes);
}

/// Returns the values that enable the CNI plugin. It runs in `kube-system`, because the release's
/// namespace is `restricted`, which does not allow the plugin's volumes.
fn cni_values() -> String {
    format!(
        "connectInject.cni.enabled=true,connectInject.cni.namespace=kube-system,\
         connectInject.cni.cniBinDir={CNI_BIN_DIR},connectInject.cni.cniNetDir={CNI_NET_DIR}"
    )
}

fn change_values(cluster: &Cluster, changes: &str) {
    let arguments = ["upgrade", "lictor", "charts/lictor", "--reset-then-reuse-values", "--set"];
    run_helm(cluster, &[&arguments[..], &[changes, "--wait", "--timeout=4m"]].concat());
}

/// Reinstalls while the old operator is still cleaning up and an old server pod is still
/// terminating. Neither may affect the new release.
pub(crate) fn install_at_once(cluster: &Cluster, before: &Before) {
    let old_server = HeldPod::new(cluster, "lictor-server-1");
    run_helm(cluster, &["uninstall", "lictor"]);
    thread::scope(|scope| {
        scope.spawn(|| install_again(cluster, before));
        let servers = "statefulset/lictor-server";
        let available = ["-n", SYSTEM, "get", servers, "-o=jsonpath={.status.availableReplicas}"];
        eventually("the new StatefulSet exists", 60, || cluster.try_kubectl(&available));
        // Each change causes a failed pod creation, which doubles the controller's backoff.
        for attempt in 0..20 {
            let change = format!("suite={attempt}");
            cluster.kubectl(&["-n", SYSTEM, "annotate", servers, "--overwrite", &change]);
        }
        eventually("the other two servers are available", 120, || {
            let count = cluster.try_kubectl(&available)?;
            if count == "2" { Ok(()) } else { Err(format!("{count} are available")) }
        });
        let annotations =
            cluster.kubectl(&["-n", SYSTEM, "get", servers, "-o=jsonpath={.metadata.annotations}"]);
        assert!(annotations.contains("lictor.dev/pod-creation-retry"), "{annotations}");
        drop(old_server);
    });
}

/// A pod with a finalizer, which delays its deletion until this value is dropped.
struct HeldPod<'a> {
    cluster: &'a Cluster,
    name: &'a str,
}

impl<'a> HeldPod<'a> {
    fn new(cluster: &'a Cluster, name: &'a str) -> Self {
        let pod = Self { cluster, name };
        pod.set_finalizers(&["lictor.dev/suite"]).unwrap_or_else(|error| panic!("{error}"));
        pod
    }

    fn set_finalizers(&self, finalizers: &[&str]) -> Result<String, String> {
        let patch = serde_json::json!({"metadata": {"finalizers": finalizers}}).to_string();
        let arguments = ["-n", SYSTEM, "patch", "pod", self.name, "--type=merge", "-p", &patch];
        self.cluster.try_kubectl(&arguments)
    }
}

impl Drop for HeldPod<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.set_finalizers(&[]) {
            println!("failed to remove the finalizer of {}: {error}", self.name);
        }
    }
}

/// Uninstalls while workloads and intentions exist. The workloads must keep working, and only the
/// documented objects may remain.
pub(crate) fn uninstall(cluster: &Cluster, before: &Before) {
    run_helm(cluster, &["uninstall", "lictor", "--wait", "--timeout=2m"]);
    chain::answers(cluster);
    let reason =
        r#"--for=jsonpath={.status.conditions[?(@.type=="Effective")].reason}=Uninstalled"#;
    cluster.kubectl(&["-n", DEMO, "wait", reason, "serviceintentions/japan-app", "--timeout=60s"]);
    wait_for_only_expected_changes(cluster, before, |object| {
        let is_workload = object.split(' ').nth(1) == Some(DEMO);
        OBJECTS_KEPT_AFTER_UNINSTALL.iter().any(|kept| object.starts_with(kept))
            || (is_workload && !object.ends_with(" lictor-roots"))
    });
}

/// A new installation reuses the previous data and CRDs: keys, tokens, intentions and the root CA
/// that running sidecars trust.
pub(crate) fn install_again(cluster: &Cluster, _: &Before) {
    install(cluster);
    identity::is_kept(cluster);
    let japan = "deployment/japan-app";
    cluster.kubectl(&["-n", DEMO, "rollout", "restart", japan]);
    cluster.kubectl(&["-n", DEMO, "rollout", "status", japan, "--timeout=90s"]);
    chain::answers_within(cluster, 60);
}

/// Deleting the release's namespace without Helm removes everything except the CRDs, including the
/// Corefile block and the CNI plugin in another namespace.
pub(crate) fn delete_namespaces(cluster: &Cluster, before: &Before) {
    if cluster.is_test_cluster() && steps::is_full_run() {
        change_values(cluster, &cni_values());
        cni::wait_for_plugin_on(cluster, &cni::NODES);
    }
    delete_namespaces_and_crds(cluster);
    cni::uninstall_removes_plugin(cluster, before);
    wait_for_only_expected_changes(cluster, before, |object| {
        [SYSTEM, DEMO].iter().any(|own| object.split(' ').skip(1).any(|part| part == *own))
    });
}

pub(crate) fn delete_namespaces_and_crds(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", SYSTEM, DEMO, "--wait=false"]);
    let mut attempts = 0;
    for namespace in [SYSTEM, DEMO] {
        eventually("the namespace is gone", 120, || {
            let gone = ["wait", "--for=delete", "namespace", namespace, "--timeout=5s"];
            cluster.try_kubectl(&gone).inspect_err(|_| {
                // The namespace controller retries a deletion only after half of a pod's grace
                // period, or a few seconds after the namespace changes. Annotate the namespace to
                // trigger an earlier retry.
                attempts += 1;
                let change = format!("suite={attempts}");
                let change = ["annotate", "namespace", SYSTEM, DEMO, "--overwrite", &change];
                cluster.try_kubectl(&change).ok();
            })
        });
    }
    let ours = ["-l", "app.kubernetes.io/name=lictor", "--ignore-not-found", "--timeout=30s"];
    cluster.kubectl(&[&["delete", "crd"], &ours[..]].concat());
}

/// Waits until the CoreDNS configuration is restored and every added or removed object is
/// `expected`.
fn wait_for_only_expected_changes(
    cluster: &Cluster,
    before: &Before,
    expected: impl Fn(&str) -> bool,
) {
    eventually("the rest of the cluster is as it was", 60, || {
        let after = list_cluster_objects(cluster)?;
        let changed = after.symmetric_difference(&before.objects);
        let changed: Vec<_> = changed.filter(|object| !expected(object)).collect();
        match read_corefile(cluster) {
            corefile if corefile != before.corefile => Err(format!("cluster DNS has {corefile:?}")),
            _ if changed.is_empty() => Ok(()),
            _ => Err(format!("new or missing: {changed:#?}")),
        }
    });
}
