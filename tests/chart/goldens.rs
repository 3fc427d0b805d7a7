//! Checks that the rendered chart is deterministic and matches the golden files.

use std::path::Path;

use crate::{VALUE_SETS, helm, root, run};

/// The files that hold the expected output of `helm template`. Each entry has the path, the name of
/// the values file and extra helm arguments. Users apply the files in `deploy` without Helm.
const EXPECTED_RENDER_FILES: [(&str, &str, &[&str]); 4] = [
    ("deploy/kubernetes/default.yaml", "default", &["--namespace=lictor", "--skip-tests"]),
    ("deploy/kubernetes/ha.yaml", "ha", &["--namespace=lictor", "--skip-tests"]),
    ("tests/golden/chart/everything.yaml", "everything", &[]),
    ("tests/golden/chart/external.yaml", "external", &[]),
];

/// Compares a generated file with its expected contents. `UPDATE_GOLDEN` rewrites the file.
pub(crate) fn check(path: &str, fresh: &str) {
    let golden = root().join(path);
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&golden, fresh).expect("goldens can be written");
    }
    let kept = std::fs::read_to_string(&golden).unwrap_or_default();
    let difference = fresh.lines().zip(kept.lines()).enumerate().find(|(_, (new, old))| new != old);
    assert!(fresh == kept, "{path} differs, first at {difference:?}; UPDATE_GOLDEN=1 writes it");
}

#[test]
#[ignore = "needs helm"]
fn rendered_chart_matches_golden_files() {
    let helm = helm();
    for (path, set, arguments) in EXPECTED_RENDER_FILES {
        let render = run(&helm, "template", set, arguments).expect("the value set is valid");
        // Advice on chart values does not help users who apply the files without Helm.
        let documents = render.split("---\n");
        let kept = documents.filter(|text| !text.contains("report.yaml\n# Defaults that differ"));
        check(path, &kept.collect::<Vec<_>>().join("---\n"));
    }
}

#[test]
#[ignore = "needs helm"]
fn render_depends_only_on_values() {
    let helm = helm();
    for set in VALUE_SETS {
        let first = run(&helm, "template", set, &[]);
        for kind in ["--is-upgrade", "--kube-version=1.37.0", "--api-versions=example.com/v1"] {
            assert_eq!(first, run(&helm, "template", set, &[kind]), "{set} with {kind:?}");
        }
    }
}

#[test]
fn templates_use_no_nondeterministic_functions() {
    let forbidden = [
        "lookup",
        "rand",
        "uuidv4",
        "now",
        "genCA",
        "genSelfSignedCert",
        "genSignedCert",
        "genPrivateKey",
        "htpasswd",
        "derivePassword",
        "Capabilities",
        "Revision",
        "IsUpgrade",
        "IsInstall",
    ];
    let mut texts = Vec::new();
    collect_templates(&root().join("charts/lictor/templates"), &mut texts);
    assert!(texts.len() > 10, "the chart has templates");
    for (path, text) in texts {
        for action in text.split("{{").skip(1).filter_map(|rest| rest.split("}}").next()) {
            for word in action.split(|c: char| !c.is_alphanumeric()) {
                // The scale-down check can reject an upgrade, but renders nothing.
                // The install notes, with their list from `_protection.tpl`, are not manifests.
                // The cleanup role is needed once, so a later render may omit it.
                let is_exempt = (matches!(word, "lookup" | "Capabilities")
                    && path.ends_with("/_gateway-cleanup.tpl"))
                    || (word == "lookup" && path.ends_with("/_scale-down.tpl"))
                    || (word == "lookup" && path.ends_with("/_protection.tpl"))
                    || (word == "Capabilities" && path.ends_with("/NOTES.txt"));
                let is_allowed = is_exempt || !forbidden.contains(&word);
                assert!(is_allowed, "{path} uses {word} in {{{{{action}}}}}");
            }
        }
    }
}

/// Collects the path and contents of every file below a directory.
fn collect_templates(directory: &Path, texts: &mut Vec<(String, String)>) {
    for entry in std::fs::read_dir(directory).expect("the chart has templates") {
        let path = entry.expect("a directory entry").path();
        if path.is_dir() {
            collect_templates(&path, texts);
        } else {
            let text = std::fs::read_to_string(&path).expect("templates are UTF-8");
            texts.push((path.display().to_string(), text));
        }
    }
}
