//! Checks `global.profile`.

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
            render.contains(r#""profile": "strict""#),
            !render.contains("The transparent proxy is off"),
        ];
        assert_eq!(effects, [setting == STRICT; 5], "{setting}");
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
