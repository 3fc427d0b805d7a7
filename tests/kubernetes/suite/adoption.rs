//! Follows the pages that move a running namespace into the mesh and out of it.

pub(crate) mod load;
pub(crate) mod ports;
pub(crate) mod release;

use self::load::Load;
use crate::{
    docs::{self, run_script},
    install,
    kubectl::{ADOPTED_NAMESPACE as NAMESPACE, Cluster, DEMO, SYSTEM, eventually},
};

/// The page of `web` that calls `api`.
pub(crate) const ENTRY_URL: &str = "http://web/cgi-bin/api";

/// Starts the application outside the mesh.
pub(crate) fn deploy(cluster: &Cluster) {
    cluster.recreate_namespace(NAMESPACE, &[]);
    let application = include_str!("adoption.yaml").replace("TOOLS_IMAGE", &cluster.tools);
    cluster.apply_to(NAMESPACE, &application).unwrap_or_else(|error| panic!("{error}"));
}

/// Returns the commands below `heading` in a page, for the namespace of this module.
fn commands(page: &str, heading: &str) -> String {
    docs::below(page, heading).replace("shop", NAMESPACE)
}

pub(crate) fn page_fails_no_call(cluster: &Cluster) {
    let directory = tempfile::tempdir().expect("a directory");
    let follow = |heading| {
        let commands = commands("adopt.md", heading);
        run_script(cluster, &format!("cd {}\n{commands}", directory.path().display()))
    };
    cluster.kubectl(&["-n", NAMESPACE, "rollout", "status", "deployment", "--timeout=90s"]);
    wait_for_text("ok", || call(cluster, "visitor", ENTRY_URL));
    let load = Load::start(cluster, "visitor", ENTRY_URL);
    follow("## 1.");
    follow("## 2.");
    for source in ["~web", "~NS/visitor"] {
        wait_for_text(&format!("{source} api - plaintext"), || {
            // Right after the rollout, a call can still reach an old pod, which counts nothing.
            assert_eq!(call(cluster, "visitor", "http://api").as_deref(), Ok("ok"));
            Ok(follow("## 3."))
        });
    }
    wait_for_text("without mTLS bypassed the intentions", || Ok(doctor(cluster)));
    wait_for_text("but the calls bypass the mesh", || explain(cluster, "web"));
    wait_for_text("has no sidecar, and api is in permissive", || explain(cluster, "visitor"));
    wait_for_text("they work only without mTLS", || {
        cluster.lictor(&["intention", "plan", "-default-deny"])
    });
    let notes = follow("## 4.");
    assert!(notes.contains("inferred from an address") && notes.contains("/visitor =>"), "{notes}");
    let plan = follow("## 5.");
    assert!(!plan.contains("work only without mTLS"), "{plan}");
    wait_for_text("web api - - ", || Ok(follow("## 3.")));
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
        ("deployment/batch", "batch", "dst.inferred=api"),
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
    let rows = ["batch ~api - plaintext", "~batch api - plaintext"];
    wait_for_any_text(&rows, || cluster.lictor(&["top", "-once"]));
    let suggest = |flag| cluster.lictor(&["intention", "suggest", flag]);
    wait_for_text("batch", || suggest("-include-denied"));
    assert_eq!(suggest("-format=hcl").as_deref(), Ok(""), "a refused caller needs the flag");
}

pub(crate) fn leaving_fails_no_call(cluster: &Cluster) {
    let load = Load::start(cluster, "visitor", ENTRY_URL);
    // The adoption page leaves the removal of this resource to the reader.
    cluster.kubectl(&["-n", SYSTEM, "delete", "mesh", "mesh"]);
    run_script(cluster, &commands("adopt.md", "## 1."));
    for heading in ["## 2.", "## 3."] {
        run_script(cluster, &commands("leave.md", heading));
    }
    assert!(run_script(cluster, &commands("leave.md", "## Check")).contains("No resources found"));
    assert_eq!(call(cluster, "visitor", "http://api").as_deref(), Ok("ok"));
    load.finish(true);
    cluster.kubectl(&["-n", SYSTEM, "delete", "mesh", "mesh"]);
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

/// `NS` in `text` stands for the namespace. Any run of whitespace counts as one space, and a qualified
/// name counts as its short name.
pub(crate) fn wait_for_text(text: &str, read: impl Fn() -> Result<String, String>) {
    wait_for_any_text(&[text], read);
}

fn wait_for_any_text(texts: &[&str], read: impl Fn() -> Result<String, String>) {
    let texts = Vec::from_iter(texts.iter().map(|text| text.replace("NS", NAMESPACE)));
    eventually(&texts.join(" or "), 90, || {
        let output = read()?;
        let words = Vec::from_iter(output.split_whitespace()).join(" ");
        let words = words.replace(&format!(".{NAMESPACE}"), "");
        texts.iter().any(|text| words.contains(text)).then_some(()).ok_or(output)
    });
}
