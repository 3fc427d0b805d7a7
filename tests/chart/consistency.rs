//! Checks references between objects: selectors, port names, images, roles and settings.

use std::collections::BTreeSet;

use serde_yaml::Value;

use crate::{
    objects::{containers, pod, shipped, text, title},
    read,
};

#[test]
#[ignore = "needs helm"]
fn services_select_pods_with_matching_ports() {
    let shipped = shipped();
    for (name, service) in shipped.iter().filter(|(_, object)| text(&object["kind"]) == "Service") {
        let set = name.split(':').next();
        let selected = shipped
            .iter()
            .filter(|(other, _)| other.split(':').next() == set)
            .filter_map(|(_, o)| pod(o));
        let selected: Vec<_> = selected
            .filter(|pod| selector_matches_pod(&service["spec"]["selector"], pod))
            .collect();
        assert_eq!(selected.len(), 1, "{name} selects one kind of pod");
        let ports: Vec<_> = containers(selected[0])
            .flat_map(|container| container["ports"].as_sequence().into_iter().flatten())
            .map(|port| text(&port["name"]))
            .collect();
        for port in service["spec"]["ports"].as_sequence().expect("services have ports") {
            let target = text(&port["targetPort"]);
            assert!(ports.contains(&target), "{name}: no container port is called {target:?}");
        }
    }
}

/// Returns whether a pod has all labels of a selector.
fn selector_matches_pod(selector: &Value, pod: &Value) -> bool {
    let wanted = selector.as_mapping().expect("selectors are mappings");
    wanted.iter().all(|(key, value)| pod["metadata"]["labels"].get(key) == Some(value))
}

#[test]
#[ignore = "needs helm"]
fn images_and_chart_use_workspace_version() {
    let shipped = shipped();
    let version = env!("CARGO_PKG_VERSION");
    let images: BTreeSet<_> = shipped
        .iter()
        .filter(|(name, _)| !name.starts_with("everything"))
        .filter_map(|(_, object)| pod(object))
        .flat_map(containers)
        .map(|container| text(&container["image"]).to_owned())
        .collect();
    let wanted = ["lictor", "lictor-operator"].map(|name| format!("localhost/{name}:{version}"));
    assert_eq!(images, wanted.into());
    let chart = read("charts/lictor/Chart.yaml");
    for line in [format!("\nversion: {version}\n"), format!("\nappVersion: {version}\n")] {
        assert!(chart.contains(&line), "Chart.yaml says {line:?}");
    }
    assert_eq!(
        chart.matches(&format!(":{version}\n")).count(),
        3,
        "Chart.yaml names the three images"
    );
}

#[test]
#[ignore = "needs helm"]
fn chart_metadata_lists_every_crd() {
    let shipped = shipped();
    let definitions = shipped.iter().filter(|(name, _)| {
        name.starts_with("default") && name.contains("CustomResourceDefinition/")
    });
    let definitions: BTreeSet<_> =
        definitions.map(|(_, object)| text(&object["metadata"]["name"]).to_owned()).collect();
    let chart: Value = serde_yaml::from_str(&read("charts/lictor/Chart.yaml")).expect("YAML");
    let named = text(&chart["annotations"]["artifacthub.io/crds"]);
    let named: Vec<Value> = serde_yaml::from_str(named).expect("YAML");
    let named: BTreeSet<_> = named.iter().map(|one| text(&one["name"]).to_owned()).collect();
    assert_eq!(named, definitions);
}

#[test]
#[ignore = "needs helm"]
fn roles_are_bound_and_have_no_wildcards() {
    let shipped = shipped();
    let titles: BTreeSet<_> = shipped.iter().map(|(name, _)| name.as_str()).collect();
    for (name, object) in &shipped {
        let set = name.split(':').next().unwrap_or_default();
        match text(&object["kind"]) {
            "Role" | "ClusterRole" => {
                let binding =
                    format!("{set}: {}", title(object).replacen("Role/", "RoleBinding/", 1));
                // Kubernetes aggregates these roles into its own.
                let is_aggregated =
                    object["metadata"]["labels"]["app.kubernetes.io/component"] == "user-role";
                assert_ne!(titles.contains(binding.as_str()), is_aggregated, "{name}: {binding}");
                let rules = serde_yaml::to_string(&object["rules"]).expect("YAML");
                assert!(!rules.contains('*'), "{name}: {rules}");
            }
            "RoleBinding" | "ClusterRoleBinding" => {
                let role = format!(
                    "{set}: {}/{}",
                    text(&object["roleRef"]["kind"]),
                    text(&object["roleRef"]["name"])
                );
                assert!(
                    titles.contains(role.as_str()),
                    "{name} binds {role}, which does not exist"
                );
                let subject =
                    format!("{set}: ServiceAccount/{}", text(&object["subjects"][0]["name"]));
                assert!(
                    titles.contains(subject.as_str()),
                    "{name} names {subject}, which does not exist"
                );
            }
            _ => {}
        }
    }
}

/// The operator must not create a CA if the servers use externally issued certificates, or if the
/// servers run outside the cluster.
#[test]
#[ignore = "needs helm"]
fn operator_creates_keys_only_if_servers_use_them() {
    let shipped = shipped();
    for (set, makes_keys) in [("default", true), ("consul", false), ("external", false)] {
        let in_set = || shipped.iter().filter(|(name, _)| name.split(':').next() == Some(set));
        let settings = in_set().find_map(|(_, object)| object["data"]["operator.json"].as_str());
        let settings: Value = serde_yaml::from_str(settings.expect("the operator has settings"))
            .expect("JSON is YAML");
        assert_eq!(settings["servers"]["makeKeys"], Value::Bool(makes_keys), "{set}");
        let servers = in_set().find(|(name, _)| name.contains("StatefulSet/"));
        let uses_keys = servers.is_some_and(|(_, servers)| {
            let pod = serde_yaml::to_string(&servers["spec"]["template"]).expect("YAML");
            pod.contains("-server-keys")
        });
        assert_eq!(uses_keys, makes_keys, "{set}");
    }
}
