//! Checks qualified names during an upgrade from a version without them.

use serde_json::json;

use crate::{
    kubectl::{
        Cluster, DEMO, NEWCOMER_NAMESPACE, QUALIFIED_LABEL, TRANSPARENT_LABELS, UPGRADE_NAMESPACE,
        eventually,
    },
    namespaces::{
        calls::{Caller, assert_calls, wait_for_calls},
        claims::{owned_names, wait_for_conversion_event},
        intentions::set_sources,
    },
    workloads::{FOREVER, pod, single},
};

/// The namespaces that own names before the upgrade.
const EXISTING_NAMESPACES: [&str; 2] = [DEMO, UPGRADE_NAMESPACE];
const NEWCOMER: Caller = Caller { namespace: NEWCOMER_NAMESPACE, pod: "newcomer" };

/// The service names from before the upgrade.
pub(super) struct PlainNames<'a> {
    cluster: &'a Cluster,
    /// The claims of each of [`EXISTING_NAMESPACES`].
    owned: [Vec<String>; 2],
    catalog: Vec<String>,
}

impl<'a> PlainNames<'a> {
    /// Records the names, and requests qualified names for the namespaces that own them.
    pub(super) fn record_and_label(cluster: &'a Cluster) -> Self {
        let owned = EXISTING_NAMESPACES.map(|namespace| owned_names(cluster, namespace));
        assert!(owned.iter().all(|names| !names.is_empty()), "{owned:?}");
        set_label(cluster, QUALIFIED_LABEL);
        Self { cluster, owned, catalog: catalog_names(cluster) }
    }

    /// Waits until the operator has processed the labels, then compares the names.
    pub(super) fn assert_unchanged(&self) {
        for (namespace, before) in EXISTING_NAMESPACES.into_iter().zip(&self.owned) {
            wait_for_conversion_event(self.cluster, namespace);
            assert_eq!(&owned_names(self.cluster, namespace), before, "{namespace}");
        }
        assert_eq!(catalog_names(self.cluster), self.catalog);
    }

    /// Later drills reinstall the release, which would qualify a labeled namespace.
    pub(super) fn remove_labels(self) {
        set_label(self.cluster, &QUALIFIED_LABEL.replace("=true", "-"));
    }
}

fn set_label(cluster: &Cluster, label: &str) {
    for namespace in EXISTING_NAMESPACES {
        cluster.kubectl(&["label", "--overwrite", "namespace", namespace, label]);
    }
}

/// Returns the services in the catalog, except those of [`NEWCOMER_NAMESPACE`].
fn catalog_names(cluster: &Cluster) -> Vec<String> {
    let list = eventually("the catalog is listed", 30, || cluster.lictor(&["catalog", "services"]));
    list.lines().filter(|name| !name.contains(NEWCOMER_NAMESPACE)).map(str::to_owned).collect()
}

/// Checks that the old sidecars of `east` and `west` enforce intentions with a namespace source.
/// The caller starts last, so the servers must add its name to the expanded sources.
pub(super) fn check_namespace_intentions(cluster: &Cluster) {
    let labels = [&TRANSPARENT_LABELS[..], &[QUALIFIED_LABEL]].concat();
    cluster.recreate_namespace(NEWCOMER_NAMESPACE, &labels);
    let allow = |name: &str| json!({"name": name, "action": "allow"});
    let newcomers =
        |action: &str| json!({"name": "*", "namespace": NEWCOMER_NAMESPACE, "action": action});
    let set = |destination: &str, sources| {
        set_sources(cluster, UPGRADE_NAMESPACE, destination, sources);
    };
    set("west", json!([allow("east"), newcomers("allow")]));
    set("east", json!([allow("west"), newcomers("deny"), allow("*")]));
    start_newcomer(cluster);

    let services = ["west", "east"].map(|name| format!("{name}.{UPGRADE_NAMESPACE}"));
    let (west, east) =
        ([services[0].as_str(), "127.0.0.1:5000"], [services[1].as_str(), "127.0.0.1:5001"]);
    assert_calls(cluster, &east.map(|to| NEWCOMER.fails(to)));
    wait_for_calls(cluster, &west.map(|to| NEWCOMER.reaches(to, "west")));
    assert_calls(cluster, &east.map(|to| NEWCOMER.fails(to)));
    let qualified = format!("*.{NEWCOMER_NAMESPACE}");
    assert!(owned_names(cluster, NEWCOMER_NAMESPACE).contains(&qualified), "{qualified}");

    // The same calls succeed without the namespace's deny, so nothing else blocked them.
    set("east", json!([allow("west"), allow("*")]));
    wait_for_calls(cluster, &east.map(|to| NEWCOMER.reaches(to, "east")));

    set("west", json!([allow("east")]));
    set("east", json!([allow("west")]));
    cluster.kubectl(&["delete", "namespace", NEWCOMER_NAMESPACE, "--timeout=120s"]);
}

fn start_newcomer(cluster: &Cluster) {
    let Caller { namespace, pod: name } = NEWCOMER;
    let upstreams = format!(
        ", lictor.dev/connect-service-upstreams: \
         \"west.svc.{UPGRADE_NAMESPACE}.ns:5000,east.svc.{UPGRADE_NAMESPACE}.ns:5001\""
    );
    cluster.kubectl(&["-n", namespace, "create", "serviceaccount", name]);
    let manifest = single(name, &pod(cluster, name, &upstreams, "true", FOREVER));
    cluster.apply_to(namespace, &manifest).unwrap_or_else(|error| panic!("{error}"));
    let ready = "--for=condition=Ready";
    cluster.kubectl(&["-n", namespace, "wait", ready, "pod", name, "--timeout=120s"]);
}
