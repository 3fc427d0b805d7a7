//! Checks that every value of a released chart still works, including deprecated values.

#[path = "../compat/released/lists.rs"]
mod lists;

use std::path::Path;

use serde_yaml::Value;

use crate::{
    helm,
    objects::{objects, text, title},
    read, rejection, run,
    schema_file::{deprecated, keys},
};

/// Renders the chart with `--set-json` settings.
pub(crate) fn render_chart(helm: &Path, settings: &[&str]) -> String {
    let arguments: Vec<String> = settings.iter().map(|one| format!("--set-json={one}")).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    run(helm, "template", "default", &arguments).unwrap_or_else(|error| panic!("{error}"))
}

/// Returns the rendered object called `name`, which has the form `kind/name`.
pub(crate) fn find_object(render: &str, name: &str) -> Value {
    objects(render).into_iter().find(|object| title(object) == name).expect(name)
}

/// Returns the settings file of the server or the operator.
pub(crate) fn parse_settings_file(render: &str, program: &str) -> serde_json::Value {
    let map = find_object(render, &format!("ConfigMap/lictor-{program}"));
    serde_json::from_str(text(&map["data"][format!("{program}.json")])).expect("JSON")
}

#[test]
fn released_values_still_exist() {
    let all = keys().1.into_iter().chain(deprecated().into_keys());
    lists::check("chart.txt", all.map(|key| (key, Vec::new())));
}

#[test]
#[ignore = "needs helm"]
fn deprecated_values_render_like_their_replacements() {
    let helm = helm();
    let resources = r#"{"limits":{"cpu":"1","memory":null}}"#;
    let deprecated = [
        r#"global.image={"registry":"r.example","tag":"v2","pullPolicy":"Always","pullSecrets":["s"]}"#,
        r#"server.storage={"size":"2Gi","storageClass":"fast","whenDeleted":"Delete"}"#,
        "server.networkPolicy=true",
        &format!(r#"operator={{"replicas":3,"resources":{resources}}}"#),
        r#"connectInject.excludedNamespaces=["ci"]"#,
        r#"connectInject.k8sDenyNamespaces=["build"]"#,
    ];
    let current = [
        r#"global={"imageRegistry":"r.example","imageTag":"v2","imagePullPolicy":"Always"}"#,
        r#"global.imagePullSecrets=["s"]"#,
        r#"server={"storage":"2Gi","storageClass":"fast","networkPolicy":{"enabled":true}}"#,
        r#"server.persistentVolumeClaimRetentionPolicy.whenDeleted="Delete""#,
        &format!(r#"connectInject={{"replicas":3,"resources":{resources}}}"#),
        r#"connectInject.k8sDenyNamespaces=["build","ci"]"#,
    ];
    assert_eq!(objects(&render_chart(&helm, &deprecated)), objects(&render_chart(&helm, &current)));
}

#[test]
#[ignore = "needs helm"]
fn replacement_overrides_deprecated_value() {
    let helm = helm();
    let current = [r#"global.imageTag="new""#, "connectInject.replicas=3"];
    let deprecated = [
        r#"global.image.tag="old""#,
        "operator.replicas=1",
        r#"server.storage={"storageClass":""}"#,
        "server.networkPolicy=false",
    ];
    assert_eq!(
        objects(&render_chart(&helm, &[&deprecated[..], &current].concat())),
        objects(&render_chart(&helm, &current))
    );
}

#[test]
fn deprecation_table_has_current_defaults() {
    let values: Value = serde_yaml::from_str(&read("charts/lictor/values.yaml")).expect("YAML");
    for (key, row) in deprecated().iter().filter(|(_, row)| !row["default"].is_null()) {
        let default = text(&row["use"]).split('.').fold(&values, |block, key| &block[key]);
        assert_eq!(row["default"], *default, "{key}");
    }
}

#[test]
#[ignore = "needs helm"]
fn audience_reaches_servers_operator_and_sidecars() {
    let helm = helm();
    let render = render_chart(&helm, &[r#"connectInject.audience="mesh""#]);
    assert_eq!(parse_settings_file(&render, "server")["kubernetes"]["audience"], "mesh");
    assert_eq!(parse_settings_file(&render, "operator")["audience"], "mesh");
    let operator = serde_yaml::to_string(&find_object(&render, "Deployment/lictor-operator"));
    assert!(operator.expect("YAML").contains("audience: mesh\n"));
}

#[test]
#[ignore = "needs helm"]
fn own_keys_secret_disables_key_generation() {
    let helm = helm();
    let render = render_chart(&helm, &[r#"server.keysSecret="own-keys""#]);
    let servers = serde_yaml::to_string(&find_object(&render, "StatefulSet/lictor-server"));
    let servers = servers.expect("YAML");
    assert!(servers.contains("name: own-keys\n") && !servers.contains("lictor-server-keys"));
    assert_eq!(parse_settings_file(&render, "operator")["servers"]["makeKeys"], false);
}

#[test]
#[ignore = "needs helm"]
fn invalid_deprecated_values_are_rejected_by_key() {
    let helm = helm();
    let settings =
        ["operator.replicas=0", r#"server.storage.size="big""#, r#"server.networkPolicy="yes""#];
    let rejection = rejection(&helm, &settings);
    for key in ["/operator/replicas", "/server/storage/size", "/server/networkPolicy"] {
        assert!(rejection.contains(key), "{key}: {rejection}");
    }
}
