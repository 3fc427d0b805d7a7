//! Checks the defaults that protect pods.

use serde_json::json;

use crate::{
    helm,
    notes::install_notes,
    objects::text,
    rejection,
    released::{find_object, parse_settings_file, render_chart},
};

const TRANSPARENT: &str = "connectInject.transparentProxy.defaultEnabled";
const OPENSHIFT: &str = "global.openshift.enabled=true";

/// `null` stands for the values that `--reuse-values` takes from the last release.
#[test]
#[ignore = "needs helm"]
fn pods_are_transparent_unless_the_value_is_false() {
    let helm = helm();
    for (value, expected) in [("null", true), ("true", true), ("false", false)] {
        let setting = format!("{TRANSPARENT}={value}");
        let operator = parse_settings_file(&render_chart(&helm, &[&setting]), "operator");
        assert_eq!(operator["sidecar"]["transparentProxy"]["enabled"], expected, "{value}");
        let notes = install_notes(&helm, &setting);
        assert_eq!(notes.contains("only through the mesh"), expected, "{notes}");
    }
}

#[test]
#[ignore = "needs helm"]
fn openshift_needs_a_choice() {
    let helm = helm();
    assert!(rejection(&helm, &[OPENSHIFT]).contains("must be set on OpenShift"));
    for choice in [&format!("{TRANSPARENT}=false"), r#"global.profile="strict""#] {
        assert!(render_chart(&helm, &[OPENSHIFT, choice]).contains("kind: Deployment"));
    }
}

#[test]
#[ignore = "needs helm"]
fn injection_fails_closed_unless_the_value_says_otherwise() {
    let helm = helm();
    let ignore = r#"connectInject.failurePolicy="Ignore""#;
    for (settings, policy) in [(&[][..], "Fail"), (&[ignore], "Ignore")] {
        let render = render_chart(&helm, settings);
        let name = "MutatingWebhookConfiguration/mesh-system-lictor-injector";
        let webhooks = &find_object(&render, name)["webhooks"];
        let policies = [0, 1, 2].map(|index| text(&webhooks[index]["failurePolicy"]));
        assert_eq!(policies, ["Fail", policy, policy]);
        assert_eq!(render.contains("failurePolicy is Ignore"), policy == "Ignore");
    }
}

#[test]
#[ignore = "needs helm"]
fn callers_are_identified_and_the_ca_is_backed_up_by_default() {
    let helm = helm();
    for (value, effects) in [
        ("identifyCallers", &["identify_callers", "[pods], verbs: [list]"][..]),
        ("caBackup", &["ca_backup_secret", "-ca-backup], verbs", "-ca-backup\n  namespace"]),
    ] {
        for (given, expected) in [("null", true), ("true", true), ("false", false)] {
            let render = render_chart(&helm, &[&format!("server.{value}={given}")]);
            assert!(
                effects.iter().all(|text| render.contains(text) == expected),
                "{value}={given}"
            );
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn secondary_has_no_ca_backup() {
    let federation = r#"global.federation={"enabled": true, "primaryDatacenter": "dc1",
        "secretName": "keys", "joinAddresses": ["10.0.0.1"]}"#;
    for (setting, is_noted) in [("server.caBackup=null", false), ("server.caBackup=true", true)] {
        let render = render_chart(&helm(), &[r#"global.datacenter="dc2""#, federation, setting]);
        assert!(!render.contains("-ca-backup"), "{setting}");
        assert_eq!(render.contains("server.caBackup is ignored"), is_noted);
    }
}

#[test]
#[ignore = "needs helm"]
fn mesh_gateway_with_source_networks_sees_client_addresses() {
    let helm = helm();
    let (on, networks) = ("meshGateway.enabled=true", r#"meshGateway.sourceCIDRs=["10.0.0.0/8"]"#);
    let own = r#"meshGateway.service.additionalSpec="externalTrafficPolicy: Cluster""#;
    for (settings, policy) in
        [(&[on][..], ""), (&[on, networks], "Local"), (&[on, networks, own], "Cluster")]
    {
        let service = find_object(&render_chart(&helm, settings), "Service/lictor-mesh-gateway");
        assert_eq!(text(&service["spec"]["externalTrafficPolicy"]), policy, "{settings:?}");
    }
}

/// `helm template` reads no cluster, so the test passes the live objects to the helper itself.
#[test]
#[ignore = "needs helm"]
fn upgrade_notes_list_only_namespaces_that_follow_the_chart() {
    let off = json!({"lictor.dev/transparent-proxy": "false"});
    let namespaces =
        json!([{"metadata": {"name": "labeled", "labels": off}}, {"metadata": {"name": "shop"}}]);
    let injected = json!({"lictor.dev/connect-inject-status": "injected"});
    let pods = json!([
        {"metadata": {"namespace": "shop", "labels": injected}},
        {"metadata": {"namespace": "shop", "labels": injected}},
        {"metadata": {"namespace": "labeled", "labels": injected}},
        {"metadata": {"namespace": "annotated", "labels": injected, "annotations": off}},
        {"metadata": {"namespace": "outside"}},
    ]);
    let arguments = format!("(list . (fromJsonArray `{namespaces}`) (fromJsonArray `{pods}`))");
    let call = format!("include `lictor.namespacesWithoutChoice` {arguments}");
    let object = format!("kind: Check\nmetadata: {{name: a}}\ntext: {{{{ {call} | quote }}}}");
    let render = render_chart(&helm(), &[&format!("extraObjects={}", json!([object]))]);
    assert_eq!(text(&find_object(&render, "Check/a")["text"]), "- shop");
}
