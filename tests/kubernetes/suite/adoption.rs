//! Follows the install guide and the adoption page, with the strict profile.

pub(crate) mod load;

use self::load::Load;
use crate::{
    chain, docs, install,
    kubectl::{
        ADOPTED_NAMESPACE as NAMESPACE, Cluster, DEMO, STAGING_NAMESPACE, SYSTEM, eventually,
    },
    stream::Stream,
};

const PAGE: &str = "adopt.md";
/// The page of `web` that calls `api`.
pub(crate) const ENTRY_URL: &str = "http://web/cgi-bin/api";

pub(crate) fn install_with_strict_profile(cluster: &Cluster) {
    install::prepare_if_missing(cluster);
    let registry = format!("--set global.imageRegistry={} --wait", cluster.registry);
    let commands = docs::below("install.md", "## Install the chart").replace("--wait", &registry);
    run_script(cluster, &commands);
    let example = STAGING_NAMESPACE;
    run_script(cluster, &docs::below("install.md", "## Run the example").replace("demo", example));
    cluster.wait_for_default_objects(example);
    let application = include_str!("adoption.yaml").replace("TOOLS_IMAGE", &cluster.tools);
    cluster.recreate_namespace(NAMESPACE, &[]);
    for (namespace, manifests) in [(example, chain::manifests(cluster)), (NAMESPACE, application)] {
        cluster.apply_to(namespace, &manifests).unwrap_or_else(|error| panic!("{error}"));
    }
    cluster.kubectl(&["-n", DEMO, "wait", "--for=condition=Ready", "pod/client", "--timeout=60s"]);
    cluster.kubectl(&["-n", example, "rollout", "status", "deployment", "--timeout=120s"]);
    let port = harness::ports::free();
    let ports = format!("{port}:8080");
    let _forward =
        Stream::kubectl(&["-n", example, "port-forward", "service/hashicorpjapan-app", &ports]);
    wait_for_text("HashiCorp Japan", || cluster.run("curl", &[&format!("127.0.0.1:{port}")], ""));
    let from_outside = format!("timeout 5 wget -qO- http://japan-app.{example}:8080");
    wait_for_text("reset by peer", || Ok(cluster.client(&from_outside)));
    cluster.kubectl(&["delete", "namespace", example, "--wait=false"]);
}

pub(crate) fn page_fails_no_call(cluster: &Cluster) {
    let directory = tempfile::tempdir().expect("a directory");
    let follow = |heading| {
        let commands = docs::below(PAGE, heading).replace("shop", NAMESPACE);
        run_script(cluster, &format!("cd {}\n{commands}", directory.path().display()))
    };
    cluster.kubectl(&["-n", NAMESPACE, "rollout", "status", "deployment", "--timeout=90s"]);
    wait_for_text("ok", || call(cluster, "visitor", ENTRY_URL));
    let load = Load::start(cluster, "visitor", ENTRY_URL);
    follow("## 1.");
    follow("## 2.");
    for source in ["~web.NS", "~NS/visitor"] {
        wait_for_text(&format!("{source} api.NS - plaintext"), || {
            // Right after the rollout, a call can still reach an old pod, which counts nothing.
            assert_eq!(call(cluster, "visitor", "http://api").as_deref(), Ok("ok"));
            Ok(follow("## 3."))
        });
    }
    wait_for_text("without mTLS bypassed the intentions", || Ok(doctor(cluster)));
    wait_for_text("but the calls bypass the mesh", || explain(cluster, "web"));
    wait_for_text("has no sidecar, and api.NS is in permissive", || explain(cluster, "visitor"));
    wait_for_text("they work only without mTLS", || {
        cluster.lictor(&["intention", "plan", "-default-deny"])
    });
    let notes = follow("## 4.");
    assert!(notes.contains("inferred from an address") && notes.contains("/visitor =>"), "{notes}");
    let plan = follow("## 5.");
    assert!(!plan.contains("work only without mTLS"), "{plan}");
    wait_for_text("web.NS api.NS - - ", || Ok(follow("## 3.")));
    follow("## 6.");
    wait_for_text("reset by peer", || Ok(format!("{:?}", call(cluster, "visitor", "http://api"))));
    assert!(explain(cluster, "visitor").is_err_and(|report| report.contains("requires mTLS")));
    load.finish(true);
}

fn explain(cluster: &Cluster, caller: &str) -> Result<String, String> {
    cluster.lictor(&["explain", &format!("{NAMESPACE}/{caller}"), "api"])
}

pub(crate) fn refused_callers_have_names(cluster: &Cluster) {
    for (caller, logger, text) in [
        ("deployment/batch", "batch", "dst.inferred=api.NS"),
        ("deployment/batch", "batch", "plaintext-fallback"),
        ("visitor", "api", "src.inferred=NS/visitor"),
    ] {
        wait_for_text(text, || {
            call(cluster, caller, "http://api").expect_err("the caller has no intention");
            let label = format!("app={logger}");
            let log = cluster.try_kubectl(&[
                "-n",
                NAMESPACE,
                "logs",
                "-l",
                &label,
                "-c",
                "lictor-sidecar",
            ])?;
            Ok(log.lines().filter(|line| line.contains("denied")).collect())
        });
    }
    // Calls reach api until batch's sidecar has the protected addresses. The row is then api's, which
    // marks the other name as inferred.
    let rows = ["batch.NS ~api.NS - plaintext", "~batch.NS api.NS - plaintext"];
    wait_for_any_text(&rows, || cluster.lictor(&["top", "-once"]));
    let suggest = |flag| cluster.lictor(&["intention", "suggest", flag]);
    wait_for_text("batch.NS", || suggest("-include-denied"));
    assert_eq!(suggest("-format=hcl").as_deref(), Ok(""), "a refused caller needs the flag");
}

pub(crate) fn remove_release(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", NAMESPACE, "--wait=false"]);
    install::delete_namespaces_and_crds(cluster);
    let owned = [
        "clusterroles,clusterrolebindings,mutatingwebhookconfigurations",
        "-l",
        "app.kubernetes.io/name=lictor",
    ];
    cluster.kubectl(&[&["delete", "--ignore-not-found"], &owned[..]].concat());
}

/// Ends a routine run. No release follows, so nothing waits for the deletion.
pub(crate) fn start_removal(cluster: &Cluster) {
    cluster.kubectl(&["delete", "namespace", NAMESPACE, SYSTEM, DEMO, "--wait=false"]);
    cluster.kubectl(&["delete", "crd", "-l", "app.kubernetes.io/name=lictor", "--wait=false"]);
}

pub(crate) fn call(cluster: &Cluster, pod: &str, url: &str) -> Result<String, String> {
    cluster.exec(NAMESPACE, pod, &format!("timeout 5 wget -qO- {url}"))
}

pub(crate) fn doctor(cluster: &Cluster) -> String {
    cluster.lictor(&["doctor"]).unwrap_or_else(|output| output)
}

/// `NS` in `text` stands for the namespace. Any run of whitespace counts as one space.
pub(crate) fn wait_for_text(text: &str, read: impl Fn() -> Result<String, String>) {
    wait_for_any_text(&[text], read);
}

fn wait_for_any_text(texts: &[&str], read: impl Fn() -> Result<String, String>) {
    let texts = Vec::from_iter(texts.iter().map(|text| text.replace("NS", NAMESPACE)));
    eventually(&texts.join(" or "), 90, || {
        let output = read()?;
        let words = Vec::from_iter(output.split_whitespace()).join(" ");
        texts.iter().any(|text| words.contains(text)).then_some(()).ok_or(output)
    });
}

/// Returns stdout and stderr.
fn run_script(cluster: &Cluster, script: &str) -> String {
    let done =
        cluster.run("bash", &["-euo", "pipefail", "-c", &format!("exec 2>&1\n{script}")], "");
    done.unwrap_or_else(|error| panic!("{error}"))
}
