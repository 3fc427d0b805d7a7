//! Checks Consul's namespace values, which turn on qualified service names.

use serde_json::Value;

use crate::{
    helm, rejection,
    released::{parse_settings_file, render_chart},
};

const ENABLE: &str = "global.enableConsulNamespaces=true";
const SYNC: &str = "syncCatalog.enabled=true";

/// Settings that the chart cannot honor, with the fix that their error names.
const UNSUPPORTED: [(&str, &str, &str); 6] = [
    ("connectInject.consulNamespaces.mirroringK8S", "false", "set the value to true"),
    ("connectInject.consulNamespaces.mirroringK8SPrefix", r#""k8s-""#, "remove the prefix"),
    ("connectInject.consulNamespaces.mirroringK8s", "false", "did you mean mirroringK8S?"),
    ("syncCatalog.consulNamespaces.mirroringK8S", "true", "addK8SNamespaceSuffix"),
    ("syncCatalog.consulNamespaces.mirroringK8SPrefix", r#""k8s-""#, "consulPrefix"),
    ("syncCatalog.consulNamespaces.consulDestinationNamespace", r#""k8s""#, "consulPrefix"),
];

/// Returns the operator's key `inject.qualifiedNames`, if the render has it.
fn qualified_names(render: &str) -> Option<Value> {
    parse_settings_file(render, "operator")["inject"].get("qualifiedNames").cloned()
}

/// The `null` block stands for the values that `--reuse-values` takes from an older release.
#[test]
#[ignore = "needs helm"]
fn consul_namespaces_turn_on_qualified_names() {
    let helm = helm();
    for block in [
        "{}",
        "null",
        r#"{"mirroringK8S":"true"}"#,
        r#"{"mirroringK8S":true,"mirroringK8SPrefix":"","consulDestinationNamespace":"default"}"#,
    ] {
        let block = format!("connectInject.consulNamespaces={block}");
        let render = render_chart(&helm, &[ENABLE, &block]);
        assert_eq!(qualified_names(&render), Some(Value::Bool(true)), "{block}");
        assert!(!render.contains("# Notes on your values"), "{block}");
        // An older operator image does not start if the key is present.
        assert_eq!(qualified_names(&render_chart(&helm, &[&block])), None, "{block}");
    }
}

#[test]
#[ignore = "needs helm"]
fn unsupported_settings_are_rejected_only_with_namespaces() {
    let helm = helm();
    for (key, value, fix) in UNSUPPORTED {
        let setting = format!("{key}={value}");
        let rejection = rejection(&helm, &[ENABLE, SYNC, &setting]);
        let names_fix = |line: &str| line.contains(&format!("{key}: ")) && line.contains(fix);
        assert!(rejection.lines().any(names_fix), "{key}: {rejection}");

        let render = render_chart(&helm, &[SYNC, &setting]);
        let (block, _) = key.rsplit_once('.').unwrap();
        let is_note = |line: &str| line.starts_with("#   - ") && line.contains(block);
        assert!(render.lines().any(is_note), "{key} has no note");
    }
}

#[test]
#[ignore = "needs helm"]
fn settings_without_effect_get_a_note() {
    let helm = helm();
    let destination = r#"connectInject.consulNamespaces.consulDestinationNamespace="k8s""#;
    let render = render_chart(&helm, &[ENABLE, destination]);
    assert!(render.contains("consulDestinationNamespace is ignored: as in Consul"));

    let render = render_chart(&helm, &[ENABLE, "connectInject.enabled=false"]);
    assert!(render.contains("global.enableConsulNamespaces is ignored"));
    assert_eq!(qualified_names(&render), None);
}

/// Consul's catalog sync mirrors namespaces by default.
#[test]
#[ignore = "needs helm"]
fn unqualified_sync_is_named_until_the_value_is_set() {
    let helm = helm();
    let is_named = |settings: &[&str]| {
        render_chart(&helm, settings).contains("Catalog sync does not qualify names")
    };
    assert!(is_named(&[ENABLE, SYNC]));
    assert!(!is_named(&[ENABLE, SYNC, "syncCatalog.consulNamespaces.mirroringK8S=false"]));
    assert!(!is_named(&[ENABLE, "syncCatalog.consulNamespaces.mirroringK8S=true"]));
    assert!(!is_named(&[SYNC]));
}
