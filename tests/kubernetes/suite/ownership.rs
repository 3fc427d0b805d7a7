//! Keeps the suite away from objects that it did not create.
//!
//! Steps and cleanup delete namespaces, CRDs and the release by name. They can delete only the
//! run's own objects, because the suite starts only if none of those names exists.

use std::{env, process::Command};

use harness::{deadline, tools};

use crate::kubectl::{ALL_NAMESPACES, Cluster, SYSTEM};

/// Marks the release's namespace, so that single steps can continue an earlier run.
pub(crate) const SUITE_LABEL: &str = "lictor.dev/test-suite=true";
/// Namespaces that helm or a documented command creates.
const OTHER_NAMESPACES: [&str; 2] = ["consul", "lictor-second"];
const CRD_SUFFIXES: [&str; 3] = [".consul.hashicorp.com", ".lictor.dev", ".other.example.com"];
const CLUSTER_SCOPED_KINDS: &str =
    "crd,clusterroles,mutatingwebhookconfigurations,validatingwebhookconfigurations";

/// Panics if the cluster has lictor, Consul or a namespace that the suite uses.
pub(crate) fn require_unused_cluster() {
    let is_continued = env::var_os("LICTOR_STEPS").is_some()
        && list_names("namespaces", SUITE_LABEL).iter().any(|name| name == SYSTEM);
    if is_continued {
        return;
    }
    let mut found = list_names("namespaces,crd", "");
    found.retain(|name| {
        ALL_NAMESPACES.iter().chain(&OTHER_NAMESPACES).any(|used| name == used)
            || CRD_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
    });
    for selector in ["app.kubernetes.io/name=lictor", "app=consul"] {
        found.extend(list_names(CLUSTER_SCOPED_KINDS, selector));
    }
    found.sort();
    found.dedup();
    assert!(
        found.is_empty(),
        "the cluster already has {}; the suite could delete these, so use an empty cluster",
        found.join(", ")
    );
}

fn list_names(kinds: &str, selector: &str) -> Vec<String> {
    let get = ["get", kinds, "-l", selector, "-o", "jsonpath={.items[*].metadata.name}"];
    tools::must("kubectl", &get).split_whitespace().map(str::to_owned).collect()
}

/// Starts the suite again while the release is installed.
pub(crate) fn second_run_is_refused(cluster: &Cluster) {
    let mut suite = Command::new(env::current_exe().expect("this program has a path"));
    suite.args(["--nocapture", "the_mesh_works_on_a_real_cluster"]).env_remove("LICTOR_STEPS");
    let output = deadline::output(&mut suite).expect("the suite starts");
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("the cluster already has"), "{error}");
    let phase = cluster.kubectl(&["get", "namespace", SYSTEM, "-o", "jsonpath={.status.phase}"]);
    assert_eq!(phase, "Active");
    cluster.kubectl(&["-n", SYSTEM, "get", "statefulset", "lictor-server"]);
}
