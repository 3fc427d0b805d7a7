//! Tests the ownership of qualified names, and the conversion of a namespace with plain names.

use serde_json::json;

use super::{
    LEGACY, NAMESPACES, PG, PRODUCTION, STAGING, TILL_ADMIN_IN_LEGACY, TILL_IN_DEFAULT,
    TILL_IN_LEGACY, apply_workloads,
    calls::{assert_calls, wait_for_calls},
    intentions::{assert_not_configurable_from_legacy, set_sources},
    pod_address, wait_for_all, wait_for_record,
};
use crate::{
    kubectl::{Cluster, QUALIFIED_LABEL, eventually, request},
    workloads::{FOREVER, pod, single},
};

/// Returns the sorted names that `namespace` owns.
pub(crate) fn owned_names(cluster: &Cluster, namespace: &str) -> Vec<String> {
    let table = eventually("the claims are listed", 30, || cluster.lictor(&["claims"]));
    let owned = table.lines().filter_map(|row| {
        let mut columns = row.split_whitespace();
        let name = columns.next()?;
        (columns.next()? == namespace).then(|| name.to_owned())
    });
    let mut names: Vec<String> = owned.collect();
    names.sort();
    names
}

/// Waits for the Event that tells a labeled namespace with plain names how to convert them.
pub(crate) fn wait_for_conversion_event(cluster: &Cluster, namespace: &str) {
    let (reason, messages) = ("reason=NamesNotQualified", "jsonpath={.items[*].message}");
    let get = ["-n", namespace, "get", "events", "--field-selector", reason, "-o", messages];
    let command = format!("lictor claims qualify {namespace}");
    eventually("an Event names the conversion command", 60, || {
        match cluster.try_kubectl(&get)? {
            messages if messages.contains(&command) => Ok(()),
            messages => Err(messages),
        }
    });
}

/// Production has no service `vault`, so only its claim on the suffix protects that name.
pub(crate) fn foreign_names_are_refused(cluster: &Cluster) {
    let name = format!("vault.{PRODUCTION}");
    cluster.kubectl(&["-n", LEGACY, "create", "serviceaccount", &name]);
    let impostor = single("impostor", &pod(cluster, &name, "", "true", FOREVER));
    cluster.apply_to(LEGACY, &impostor).unwrap_or_else(|error| panic!("{error}"));
    assert_not_configurable_from_legacy(cluster, &name);

    let message = cluster.event(LEGACY, "ServiceNameTaken", "impostor");
    assert!(message.contains(&name), "{message}");
    let stand_in = format!("{name}.{LEGACY}");
    eventually("the pod has a name of its own namespace", 60, || {
        let log =
            cluster.try_kubectl(&["-n", LEGACY, "logs", "impostor", "-c", "lictor-sidecar"])?;
        assert!(!log.contains(&format!("/svc/{name} ")), "{log}");
        log.contains(&format!("/svc/{stand_in} ")).then_some(()).ok_or(log)
    });
    let catalog = cluster.client(&request("GET", "/v1/catalog/services", cluster.token(), ""));
    assert!(catalog.contains(&format!("shop.{PRODUCTION}")), "{catalog}");
    assert!(!catalog.contains(&format!("\"{name}\"")), "{catalog}");
    let objects = ["pod/impostor", &format!("serviceaccount/{name}")];
    cluster.kubectl(&[&["-n", LEGACY, "delete"], &objects[..]].concat());
    eventually("the stand-in is free", 30, || cluster.lictor(&["claims", "release", &stand_in]));
    assert_eq!(owned_names(cluster, LEGACY), ["till", "till-admin"]);
}

pub(crate) fn label_renames_nothing(cluster: &Cluster) {
    cluster.kubectl(&["label", "--overwrite", "namespace", LEGACY, QUALIFIED_LABEL]);
    wait_for_conversion_event(cluster, LEGACY);
    assert_eq!(owned_names(cluster, LEGACY), ["till", "till-admin"]);
    assert_calls(cluster, &[TILL_IN_DEFAULT, TILL_IN_LEGACY].map(|to| PG.reaches(to, "till")));
    let address = pod_address(cluster, LEGACY, "app=till");
    for name in ["till.service.consul", &format!("till.service.{LEGACY}.ns.consul")] {
        wait_for_record(cluster, name, &address);
    }
}

/// References that name the namespace keep working after the conversion.
pub(crate) fn qualify_converts_the_namespace(cluster: &Cluster) {
    let qualify = || cluster.lictor(&["claims", "qualify", LEGACY]);
    qualify().expect_err("the namespace still has a registered pod");
    assert_eq!(owned_names(cluster, LEGACY), ["till", "till-admin"]);
    cluster.kubectl(&["-n", LEGACY, "delete", "pod", "till"]);
    eventually("the namespace is converted", 30, qualify);
    apply_workloads(cluster, "app=till");
    wait_for_all(cluster, LEGACY, "pod", "Ready");

    wait_for_calls(
        cluster,
        &[
            PG.reaches(TILL_IN_LEGACY, "till"),
            PG.reaches(&format!("till.{LEGACY}"), "till"),
            PG.fails(TILL_IN_DEFAULT),
        ],
    );
    let names = owned_names(cluster, LEGACY);
    let suffix = format!(".{LEGACY}");
    assert!(names.contains(&format!("*{suffix}")), "{names:?}");
    assert!(names.iter().all(|name| name.ends_with(&suffix)), "{names:?}");
    let address = pod_address(cluster, LEGACY, "app=till");
    wait_for_record(cluster, &format!("till.service.{LEGACY}.ns.consul"), &address);
    wait_for_record(cluster, "till.service.consul", "");
}

pub(crate) fn each_service_of_a_pod_is_qualified(cluster: &Cluster) {
    let service = format!("till-admin.{LEGACY}");
    let admin = [service.as_str(), TILL_ADMIN_IN_LEGACY];
    let set_action = |action: &str| {
        let sources = json!([{"name": "pg", "namespace": STAGING, "action": action}]);
        set_sources(cluster, LEGACY, "till-admin", sources);
    };
    set_action("allow");
    wait_for_calls(cluster, &admin.map(|to| PG.reaches(to, "till-admin")));
    set_action("deny");
    wait_for_calls(cluster, &admin.map(|to| PG.fails(to)));
    assert_calls(cluster, &[PG.reaches(TILL_IN_LEGACY, "till")]);
    let listed = cluster.lictor(&["catalog", "services"]).unwrap_or_else(|error| panic!("{error}"));
    assert!(listed.lines().any(|name| name == service), "{listed}");
}

pub(crate) fn deleted_namespaces_own_nothing(cluster: &Cluster) {
    for namespace in NAMESPACES {
        let name = format!("namespace/{namespace}");
        cluster.kubectl(&["wait", "--for=delete", &name, "--timeout=60s"]);
        eventually("the names are free", 20, || match owned_names(cluster, namespace) {
            names if names.is_empty() => Ok(()),
            names => Err(format!("{namespace} owns {names:?}")),
        });
    }
}
