//! Runs the commands in `docs/kubernetes` verbatim. Commands that cannot run in this suite are only
//! dry-run, by `tests/chart`.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{
    kubectl::{Cluster, DEMO, SYSTEM, eventually},
    workloads::{FOREVER, inject, pod, single},
};

/// Command blocks that contain any of these strings are not run here.
const EXCLUDED_COMMAND_MARKERS: [&str; 13] = [
    // Commands that change the Helm release. They are tested in the modules `install`, `servers`
    // and `drills`.
    "helm ",
    "delete pvc",
    "statefulset",
    // A retained volume would outlast the suite.
    "patch pv",
    // Commands that create a namespace. The module `namespaces` runs those for the example.
    "create namespace",
    // Commands that rotate keys. The modules `drills` and `operator` test them.
    "connect ca",
    "secret lictor-server-keys",
    // Commands for the example workloads. The module `admission` tests them.
    " shop ",
    // Commands that need an existing Consul installation to migrate from.
    "-n consul ",
    // Commands that need another datacenter. The module `datacenters` tests them.
    "lictor-federation",
    // Commands that need two Kubernetes clusters. The module `peering` tests their resources.
    "--context ",
    // Long-running commands. The modules `ui` and `drills` test them.
    "port-forward",
    "lictor agent",
];

/// A shell wrapper for `kubectl`. It uses the workloads' namespace by default, and replaces the
/// busybox image because the cluster may not reach that image's registry.
const KUBECTL_WRAPPER: &str = r#"
kubectl() {
  case "$*" in
    "run "*) shift; command kubectl run --command "${@/busybox/$TOOLS}" ;;
    *) command kubectl --namespace=lictor-demo "$@" ;;
  esac
}
"#;

fn docs_directory() -> PathBuf {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).parent();
    workspace.expect("this crate is inside the workspace").join("docs/kubernetes")
}

/// Returns the `sh` blocks of a page.
fn shell_blocks(text: &str) -> impl Iterator<Item = &str> {
    text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next())
}

/// Returns the first command block below `heading` in a page.
pub(crate) fn below(page: &str, heading: &str) -> String {
    let text = fs::read_to_string(docs_directory().join(page)).expect(page);
    let (_, section) = text.split_once(heading).expect(heading);
    shell_blocks(section).next().expect("commands follow").to_owned()
}

/// Runs a shell script, and returns its stdout and stderr.
pub(crate) fn run_script(cluster: &Cluster, script: &str) -> String {
    let done =
        cluster.run("bash", &["-euo", "pipefail", "-c", &format!("exec 2>&1\n{script}")], "");
    done.unwrap_or_else(|error| panic!("{error}"))
}

/// Runs all documented command blocks that are read-only or clean up after themselves.
pub(crate) fn commands(cluster: &Cluster) {
    let mut script = format!("TOOLS={}\n{KUBECTL_WRAPPER}", cluster.tools);
    let runs = |block: &&str| !EXCLUDED_COMMAND_MARKERS.iter().any(|word| block.contains(word));
    for page in fs::read_dir(docs_directory()).expect("there are pages") {
        let page = page.expect("a directory entry").path();
        // The modules `adoption` and `gateway` follow these pages.
        if ["adopt.md", "leave.md", "rollouts.md"].iter().any(|name| page.ends_with(name)) {
            continue;
        }
        let text = fs::read_to_string(&page).expect("pages are UTF-8");
        script.extend(shell_blocks(&text).filter(runs));
    }
    let rotation = fs::read_to_string(docs_directory().join("../operations/rotation.md"));
    let rotation = rotation.expect("the page exists");
    let (_, rotation) = rotation.split_once("\n## On Kubernetes\n").expect("the section exists");
    script.extend(shell_blocks(rotation).filter(runs));
    for expected in ["/lictor doctor", "nslookup", "lictor-operator-webhook-ca"] {
        assert!(script.contains(expected), "{expected} is run: {script}");
    }
    crate::intentions::wait_for_healthy_mesh(cluster);
    let done = cluster.run("bash", &["-euxo", "pipefail", "-c", &script], "");
    done.unwrap_or_else(|error| panic!("{error}"));
    cluster.kubectl(&["-n", SYSTEM, "delete", "secret", "lictor-metrics"]);
    wait_until_webhook_is_trusted(cluster);
}

/// Waits until the API server trusts the webhook's new CA and pods get sidecars again.
fn wait_until_webhook_is_trusted(cluster: &Cluster) {
    let authority = ["secret", "lictor-operator-webhook-ca", "-o", "jsonpath={.data.ca\\.crt}"];
    let trusted = ["mutatingwebhookconfigurations", "lictor-lictor-injector", "-o"];
    let trusted = [&trusted[..], &["jsonpath={.webhooks[*].clientConfig.caBundle}"]].concat();
    let get = ["-n", SYSTEM, "get"];
    let pod = single("trusting", &pod(cluster, "caller", &inject(""), "true", FOREVER));
    eventually("the webhook has a new CA", 30, || {
        let authority = cluster.try_kubectl(&[&get[..], &authority[..]].concat())?;
        let trusted = cluster.try_kubectl(&[&get[..], &trusted[..]].concat())?;
        if trusted.split(' ').any(|bundle| bundle != authority) {
            return Err(format!("{trusted} is trusted, not {authority}"));
        }
        let dry_run = ["-n", DEMO, "create", "--dry-run=server", "-f", "-"];
        cluster.run("kubectl", &dry_run, &pod)
    });
}
