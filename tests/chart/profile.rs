//! Checks `global.profile`.

use serde_json::json;

use crate::{
    helm, rejection,
    released::{parse_settings_file, render_chart},
};

const STRICT: &str = r#"global.profile="strict""#;

/// `null` stands for the values that `--reuse-values` takes from an older release.
#[test]
#[ignore = "needs helm"]
fn only_the_strict_profile_gives_qualified_names() {
    let helm = helm();
    for setting in [STRICT, r#"global.profile="consul""#, "global.profile=null"] {
        let operator = parse_settings_file(&render_chart(&helm, &[setting]), "operator");
        assert_eq!(operator["inject"]["qualifiedNames"] == true, setting == STRICT, "{setting}");
    }
}

#[test]
#[ignore = "needs helm"]
fn typo_and_contradiction_are_reported() {
    let helm = helm();
    assert!(rejection(&helm, &[r#"global.profile="strcit""#]).contains("/global/profile"));
    let render = render_chart(&helm, &[STRICT, "connectInject.enabled=false"]);
    assert!(render.contains("global.profile is ignored"));
    for (value, is_noted) in [("false", true), ("true", false)] {
        let render =
            render_chart(&helm, &[STRICT, &format!("global.enableConsulNamespaces={value}")]);
        assert_eq!(render.contains("enableConsulNamespaces=false is ignored"), is_noted);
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
        let mount = [r#"_key_file": "/etc/lictor-encryption/keys""#, "path: keys}]}"];
        assert_eq!(mount.map(|text| render.contains(text)), [is_mounted; 2], "{settings:?}");
        let optional = ["optional_encryption_key_file", "path: keys}], optional: true}"];
        let is_optional = settings.is_empty();
        assert_eq!(optional.map(|text| render.contains(text)), [is_optional; 2], "{settings:?}");
        let creation = [r#""encryptionKeySecret": "#, "-encryption-key], verbs"];
        assert_eq!(creation.map(|it| render.contains(it)), [is_generated; 2], "{settings:?}");
    }
    assert!(rejection(&helm, &[named, file]).contains("are both set"));
}

/// `helm template` reads no cluster, so the test passes the live StatefulSet to the check itself.
#[test]
#[ignore = "needs helm"]
fn upgrade_cannot_drop_the_encryption_key() {
    for (installed, setting, is_rejected) in [
        ("lictor-encryption-key", STRICT, false),
        ("lictor-encryption-key", r#"global.profile="consul""#, false),
        ("own", r#"server.encryptionKeySecret="own""#, false),
        ("own", r#"global.profile="consul""#, true),
        ("own", STRICT, true),
    ] {
        let volume = json!({"name": "encryption-key", "secret": {"secretName": installed}});
        let live = json!({"spec": {"template": {"spec": {"volumes": [volume]}}}});
        let call = format!("include `lictor.encryptionKeyError` (list . (fromJson `{live}`))");
        let object = format!("kind: Check\nmetadata: {{name: a}}\ntext: {{{{ {call} | quote }}}}");
        let render =
            render_chart(&helm(), &[setting, &format!("extraObjects={}", json!([object]))]);
        let advice = format!("set server.encryptionKeySecret={installed}");
        assert_eq!(render.contains(&advice), is_rejected, "{installed} {setting}");
    }
}
