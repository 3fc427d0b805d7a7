//! Checks the install notes.

use std::path::Path;

use crate::{
    helm,
    objects::{objects, text, title},
    run,
};

/// Puts the notes into an object, because `helm template` does not print them.
const NOTES_AS_OBJECT: &str = concat!(
    r#"--set-json=extraObjects=["kind: Notes\nmetadata: {name: all}\n"#,
    r#"text: {{ include \"lictor/templates/NOTES.txt\" . | toJson }}"]"#,
);

/// Returns the install notes for `--set` settings.
pub(crate) fn install_notes(helm: &Path, settings: &str) -> String {
    install_notes_with_api(helm, settings, "v1")
}

/// Returns the install notes in a cluster that also serves `api`.
fn install_notes_with_api(helm: &Path, settings: &str, api: &str) -> String {
    let (set, api) = (format!("--set={settings}"), format!("--api-versions={api}"));
    let render = run(helm, "template", "default", &[NOTES_AS_OBJECT, &set, &api]);
    let objects = objects(&render.expect(settings));
    let notes = objects.iter().find(|object| title(object) == "Notes/all");
    text(&notes.expect("the notes are rendered")["text"]).to_owned()
}

#[test]
#[ignore = "needs helm"]
fn differing_defaults_are_named_until_the_value_is_set() {
    let helm = helm();
    for (base, says, setting) in [
        ("ui.enabled=true", "ACLs are always on", "global.acls.manageSystemACLs=true"),
        ("ui.enabled=true", "mesh.defaultIntention=allow", "mesh.defaultIntention=allow"),
        ("ui.enabled=true", ":8501, and port 8500 is closed", "global.tls.enabled=true"),
        ("ui.enabled=true", "1Gi instead of 10Gi", "server.storage=10Gi"),
        ("syncCatalog.enabled=true", "creates no Kubernetes Services", "syncCatalog.toK8S=false"),
        ("ui.enabled=true", "do not redirect DNS", "dns.coredns.manage=true"),
    ] {
        let unset = install_notes(&helm, base);
        assert!(unset.contains(says), "{says}: {unset}");
        let set = install_notes(&helm, &format!("{base},{setting}"));
        assert!(!set.contains(says), "{setting}: {set}");
    }
}

#[test]
#[ignore = "needs helm"]
fn notes_say_where_the_first_token_is() {
    let helm = helm();
    let generated = r#"secret lictor-bootstrap-acl-token -o go-template='{{index .data "token" |"#;
    for (settings, says) in [
        ("global.acls.manageSystemACLs=false", "/lictor acl bootstrap"),
        ("global.acls.manageSystemACLs=true", generated),
        ("global.acls.storeBootstrapToken=true", generated),
        (
            "global.acls.bootstrapToken.secretName=own,global.acls.bootstrapToken.secretKey=id",
            r#"secret own -o go-template='{{index .data "id" |"#,
        ),
    ] {
        let notes = install_notes(&helm, settings);
        assert!(notes.contains(says), "{settings}: {notes}");
        assert_ne!(notes.contains("get secret"), notes.contains("acl bootstrap"), "{notes}");
    }
}

#[test]
#[ignore = "needs helm"]
fn notes_list_ignored_deprecated_and_missing_values() {
    let settings = "client.enabled=true,operator.replicas=3,connectInject.webhookPort=null";
    let notes = install_notes(&helm(), settings);
    for line in [
        "client is ignored: there are no client agents",
        "operator.replicas still works, but is deprecated: use connectInject.replicas",
        "connectInject.webhookPort has no value, so the default 9443 applies",
    ] {
        assert!(notes.contains(line), "{line:?} is not in {notes}");
    }
}

#[test]
#[ignore = "needs helm"]
fn template_output_lists_differing_defaults_without_notes() {
    let helm = helm();
    for setting in ["--set=connectInject.enabled=true", "--set=global.acls.manageSystemACLs=true"] {
        let render = run(&helm, "template", "default", &[setting]).expect(setting);
        assert!(render.contains("#   - TLS is always on"), "{setting}");
        assert!(!render.contains("# Notes on your values"), "{setting}");
    }
}

#[test]
#[ignore = "needs helm"]
fn notes_name_the_traffic_that_the_network_policy_blocks() {
    let (helm, says) = (helm(), "connectInject.networkPolicy.ingress");
    assert!(install_notes(&helm, "connectInject.networkPolicy.namespaces={shop}").contains(says));
    assert!(!install_notes(&helm, "ui.enabled=true").contains(says));
}

#[test]
#[ignore = "needs helm"]
fn notes_report_missing_gateway_api_crds() {
    let (helm, on) = (helm(), "gatewayAPI.enabled=true");
    let (next_step, missing) = ("gatewayClassName: lictor", "CRDs are missing");
    let notes = install_notes(&helm, on);
    assert!(notes.contains(next_step) && notes.contains(missing), "{notes}");
    let notes = install_notes_with_api(&helm, on, "gateway.networking.k8s.io/v1/Gateway");
    assert!(notes.contains(next_step) && !notes.contains(missing), "{notes}");
    assert!(!install_notes(&helm, "ui.enabled=true").contains("Gateway"));
}
