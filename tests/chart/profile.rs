//! Checks `global.profile`.

use serde_json::json;

use crate::{
    helm,
    notes::install_notes,
    rejection,
    released::{parse_settings_file, render_chart},
};

const STRICT: &str = r#"global.profile="strict""#;

/// `null` stands for the values that `--reuse-values` takes from an older release.
#[test]
#[ignore = "needs helm"]
fn only_the_strict_profile_gives_transparent_pods_with_qualified_names() {
    let helm = helm();
    for setting in [STRICT, r#"global.profile="consul""#, "global.profile=null"] {
        let render = render_chart(&helm, &[setting]);
        let operator = parse_settings_file(&render, "operator");
        let effects = [
            operator["sidecar"]["transparentProxy"]["enabled"] == true,
            operator["inject"]["qualifiedNames"] == true,
            operator["requireSecurityRecords"] == true,
            !render.contains("The transparent proxy is off"),
        ];
        assert_eq!(effects, [setting == STRICT; 4], "{setting}");
    }
    assert!(install_notes(&helm, "global.profile=strict").contains("To protect a new namespace"));
}

#[test]
#[ignore = "needs helm"]
fn typo_and_contradiction_are_reported() {
    let helm = helm();
    assert!(rejection(&helm, &[r#"global.profile="strcit""#]).contains("/global/profile"));
    let error = rejection(&helm, &[STRICT, "connectInject.transparentProxy.defaultEnabled=false"]);
    assert!(error.contains("false contradicts global.profile=strict"), "{error}");
    let render = render_chart(&helm, &[STRICT, "connectInject.enabled=false"]);
    assert!(render.contains("global.profile is ignored"));
}

#[test]
#[ignore = "needs helm"]
fn callers_are_identified_with_the_profile_or_on_request() {
    let helm = helm();
    for (settings, expected) in [
        (&[][..], false),
        (&[STRICT], true),
        (&[STRICT, "server.identifyCallers=false"], false),
        (&["server.identifyCallers=true"], true),
    ] {
        let render = render_chart(&helm, settings);
        let effects = ["identify_callers", "[pods], verbs: [list]"].map(|it| render.contains(it));
        assert_eq!(effects, [expected; 2], "{settings:?}");
    }
    for (value, is_noted) in [("false", true), ("true", false)] {
        let render =
            render_chart(&helm, &[STRICT, &format!("global.enableConsulNamespaces={value}")]);
        assert_eq!(render.contains("enableConsulNamespaces=false is ignored"), is_noted);
    }
}

#[test]
#[ignore = "needs helm"]
fn ca_is_backed_up_with_the_profile_or_on_request() {
    let helm = helm();
    for (settings, expected) in [
        (&[][..], false),
        (&[STRICT], true),
        (&[STRICT, "server.caBackup=false"], false),
        (&["server.caBackup=true"], true),
    ] {
        let render = render_chart(&helm, settings);
        let effects = ["ca_backup_secret", "-ca-backup], verbs", "-ca-backup\n  namespace"];
        assert_eq!(effects.map(|it| render.contains(it)), [expected; 3], "{settings:?}");
    }
}

#[test]
#[ignore = "needs helm"]
fn secondary_has_no_ca_backup() {
    let federation = r#"global.federation={"enabled": true, "primaryDatacenter": "dc1",
        "secretName": "keys", "joinAddresses": ["10.0.0.1"]}"#;
    for (setting, is_noted) in [(STRICT, false), ("server.caBackup=true", true)] {
        let render = render_chart(&helm(), &[r#"global.datacenter="dc2""#, federation, setting]);
        assert!(!render.contains("-ca-backup"), "{setting}");
        assert_eq!(render.contains("server.caBackup is ignored"), is_noted);
    }
}

#[test]
#[ignore = "needs helm"]
fn data_is_encrypted_with_the_profile_or_a_named_secret() {
    let helm = helm();
    let named = r#"server.encryptionKeySecret="own""#;
    let file = r#"server.extraConfig={"connect": {"ca_encryption_key_file": "/own"}}"#;
    for (settings, is_mounted, is_generated) in [
        (&[][..], false, false),
        (&[STRICT], true, true),
        (&[named], true, false),
        (&[STRICT, named], true, false),
        (&[STRICT, file], false, false),
    ] {
        let render = render_chart(&helm, settings);
        let mount = ["/etc/lictor-encryption/keys", "- name: encryption-key"];
        assert_eq!(mount.map(|it| render.contains(it)), [is_mounted; 2], "{settings:?}");
        let creation = [r#""encryptionKeySecret": "#, "-encryption-key], verbs"];
        assert_eq!(creation.map(|it| render.contains(it)), [is_generated; 2], "{settings:?}");
    }
    assert!(rejection(&helm, &[named, file]).contains("are both set"));
}

/// `helm template` reads no cluster, so the test passes the live StatefulSet to the check itself.
#[test]
#[ignore = "needs helm"]
fn upgrade_cannot_drop_the_encryption_key() {
    let volume =
        json!({"name": "encryption-key", "secret": {"secretName": "lictor-encryption-key"}});
    let live = json!({"spec": {"template": {"spec": {"volumes": [volume]}}}});
    let call = format!("include `lictor.encryptionKeyError` (list . (fromJson `{live}`))");
    let object = format!("kind: Check\nmetadata: {{name: a}}\ntext: {{{{ {call} | quote }}}}");
    let check = format!("extraObjects={}", json!([object]));
    for (setting, is_rejected) in [
        (STRICT, false),
        (r#"global.profile="consul""#, true),
        (r#"server.encryptionKeySecret="own""#, false),
    ] {
        let render = render_chart(&helm(), &[setting, &check]);
        assert_eq!(
            render.contains("server.encryptionKeySecret=lictor-encryption-key"),
            is_rejected
        );
    }
}
