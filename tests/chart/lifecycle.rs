//! Checks the effects of installing, upgrading and uninstalling, with and without Helm.

use std::{
    collections::BTreeSet,
    process::Command,
    time::{Duration, Instant},
};

use harness::Agent;
use serde_json::json;
use serde_yaml::Value;

use crate::{
    helm,
    objects::{objects, shipped, text, title},
    root, run,
};

fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    text(&object["metadata"]["annotations"][name])
}

/// The chart must not rely on Helm hooks. `helm template | kubectl apply` applies hooks like
/// ordinary objects, and Argo CD runs hooks on every sync.
#[test]
#[ignore = "needs helm"]
fn chart_has_no_jobs_or_install_hooks() {
    let shipped = shipped();
    for (name, object) in shipped {
        assert!(!matches!(text(&object["kind"]), "Job" | "CronJob"), "{name}");
        let hook = annotation(&object, "helm.sh/hook");
        assert!(matches!(hook, "" | "test"), "{name}: {hook}");
    }
}

#[test]
#[ignore = "needs helm"]
fn volumes_and_crds_survive_uninstall() {
    let shipped = shipped();
    let (mut claims, mut definitions) = (0, 0);
    for (name, object) in shipped.iter().filter(|(name, _)| name.starts_with("default")) {
        match text(&object["kind"]) {
            "StatefulSet" => {
                let retention = &object["spec"]["persistentVolumeClaimRetentionPolicy"];
                for end in ["whenDeleted", "whenScaled"] {
                    assert_eq!(text(&retention[end]), "Retain", "{name}");
                }
                claims += 1;
            }
            "CustomResourceDefinition" => {
                assert_eq!(annotation(object, "helm.sh/resource-policy"), "keep", "{name}");
                definitions += 1;
            }
            _ => {}
        }
    }
    assert!(claims == 1 && definitions > 0);
}

/// Kubernetes rejects changes to some fields, such as a StatefulSet's selector. Changing one of
/// them in the chart would break every upgrade.
#[test]
#[ignore = "needs helm"]
fn immutable_fields_are_unchanged() {
    let helm = helm();
    let render = run(&helm, "template", "default", &[]).expect("the defaults are valid");
    let objects = objects(&render);
    let find = |name: &str| objects.iter().find(|object| title(object) == name).expect(name);
    let selector = |component: &str| {
        format!(
            "{{app.kubernetes.io/name: lictor, app.kubernetes.io/instance: lictor, \
             app.kubernetes.io/component: {component}}}"
        )
    };
    let yaml = |text: &str| serde_yaml::from_str::<Value>(text).expect("YAML");

    let servers = &find("StatefulSet/lictor-server")["spec"];
    assert_eq!(text(&servers["serviceName"]), "lictor-server-peers");
    assert_eq!(text(&servers["podManagementPolicy"]), "Parallel");
    assert_eq!(servers["selector"]["matchLabels"], yaml(&selector("server")));
    // The volume claim template must have `apiVersion` and `kind`. Otherwise server-side apply
    // would always report a difference.
    let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: \
                 {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    assert_eq!(servers["volumeClaimTemplates"], yaml(&format!("[{claim}]")));
    let operator = &find("Deployment/lictor-operator")["spec"];
    assert_eq!(operator["selector"]["matchLabels"], yaml(&selector("operator")));
    for name in ["lictor-server", "lictor-dns", "lictor-webhook"] {
        let service = &find(&format!("Service/{name}"))["spec"];
        assert_ne!(text(&service["clusterIP"]), "None", "{name} keeps its address");
    }
}

/// Two Helm releases would both own the CRDs. Helm refuses to install an object that another
/// release owns, so a second release cannot be installed.
#[test]
#[ignore = "needs helm"]
fn second_release_conflicts_on_crds() {
    let helm = helm();
    let names = |release: &str| -> Vec<String> {
        let arguments = [format!("--name-template={release}"), format!("--namespace={release}")];
        let render = run(&helm, "template", "default", &arguments.each_ref().map(String::as_str));
        let objects = objects(&render.expect("the defaults are valid"));
        let of_cluster = objects.iter().filter(|object| object["metadata"]["namespace"].is_null());
        of_cluster.map(title).collect()
    };
    let (first, second) = (names("one"), names("two"));
    let shared: Vec<_> = first.iter().filter(|name| second.contains(name)).collect();
    assert!(!shared.is_empty(), "{first:?}");
    let definitions = "CustomResourceDefinition/";
    assert!(shared.iter().all(|name| name.starts_with(definitions)), "{shared:?}");
}

#[test]
#[ignore = "needs helm"]
fn invalid_release_name_is_rejected_with_advice() {
    let helm = helm();
    let long = format!("--name-template={}", "a".repeat(46));
    for name in ["--name-template=1mesh", "--name-template=my.mesh", long.as_str()] {
        let rejection = run(&helm, "template", "default", &[name]).expect_err(name);
        assert!(rejection.contains("set global.name"), "{name}: {rejection}");
        run(&helm, "template", "default", &[name, "--set=global.name=mesh"]).expect(name);
    }
}

/// Flux appends the commit hash to the version of a chart that it fetches from Git. Labels that
/// contain the chart version must stay valid with such a suffix.
#[test]
#[ignore = "needs helm"]
fn labels_are_valid_for_any_chart_version() {
    let helm = helm();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let call = |arguments: &[&str]| {
        let mut command = Command::new(&helm);
        let output = command.args(arguments).current_dir(&directory).output();
        let output = output.expect("helm can be started");
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).expect("helm writes UTF-8")
    };
    let chart = root().join("charts/lictor").display().to_string();
    for commit in ["5440f899e459".to_owned(), "a.".repeat(40) + "a"] {
        let version = format!("1.2.3+{commit}");
        call(&["package", &chart, "--version", &version, "--app-version", &version]);
        let package = format!("lictor-{version}.tgz");
        let objects = objects(&call(&["template", &package, "--kube-version=1.33.0"]));
        let labels = objects.iter().flat_map(|object| object["metadata"]["labels"].as_mapping());
        let values: Vec<&str> = labels.flatten().map(|(_, value)| text(value)).collect();
        assert!(values.iter().any(|value| value.starts_with("1.2.3_")), "{values:?}");
        for value in values {
            let is_letter = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let is_valid = value.len() <= 63
                && value.chars().all(is_letter)
                && value.ends_with(|c: char| c.is_ascii_alphanumeric());
            assert!(is_valid, "{value}");
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn rejects_invalid_server_settings() {
    let helm = helm();
    for (setting, says) in [
        ("--set=server.enabled=false", "there are no servers"),
        (
            "--set=server.enabled=false,global.acls.storeBootstrapToken=true",
            "storeBootstrapToken needs servers in this cluster",
        ),
        ("--set=externalServers.enabled=true", "turn off one of them"),
        (
            "--set=server.enabled=false,externalServers.enabled=true,externalServers.hosts={a}",
            "externalServers.k8sAuthMethodHost is missing",
        ),
        ("--set=dns.enabled=false,dns.coredns.manage=true", "needs server.enabled and dns.enabled"),
    ] {
        let rejection = run(&helm, "template", "default", &[setting]).expect_err(setting);
        assert!(rejection.contains(says), "{setting}: {rejection}");
    }
}

/// The preStop hook is a blocking request. If it returned immediately, the server would stop while
/// Services still route to it.
#[test]
#[ignore = "needs helm"]
fn pre_stop_hook_blocks_for_five_seconds() {
    let shipped = shipped();
    let paths = shipped.iter().map(|(_, object)| {
        let container = &object["spec"]["template"]["spec"]["containers"][0];
        text(&container["lifecycle"]["preStop"]["httpGet"]["path"])
    });
    let paths: BTreeSet<&str> = paths.filter(|path| !path.is_empty()).collect();
    assert_eq!(paths.len(), 1, "{paths:?}");
    let agent = Agent::server(json!({"acl": {"enabled": true, "default_policy": "deny"}}));
    for path in paths {
        let asked = Instant::now();
        let response = agent.get(path);
        assert!(asked.elapsed() >= Duration::from_secs(5), "{path}: {response}");
    }
}

/// `helm template` reads no cluster, so the test passes the live StatefulSet to the check itself.
#[test]
#[ignore = "needs helm"]
fn scale_down_needs_servers_that_leave_raft() {
    let helm = helm();
    let servers = objects(&run(&helm, "template", "ha", &[]).expect("the value set is valid"));
    let servers = servers.iter().find(|object| title(object) == "StatefulSet/lictor-server");
    let metadata = &servers.expect("the chart has servers")["spec"]["template"]["metadata"];
    let marked = json!({"spec": {"replicas": 3, "template": {"metadata": metadata}}});
    let unmarked = json!({"spec": {"replicas": 3, "template": {"metadata": {}}}});
    for (live, wanted, is_rejected) in [
        (&unmarked, 1, true),
        (&unmarked, 0, false),
        (&unmarked, 3, false),
        (&unmarked, 5, false),
        (&marked, 1, false),
        (&json!({}), 1, false),
    ] {
        let call = format!("include `lictor.scaleDownError` (list (fromJson `{live}`) {wanted})");
        let object = format!("kind: Check\nmetadata: {{name: a}}\ntext: {{{{ {call} | quote }}}}");
        let setting = format!("--set-json=extraObjects={}", json!([object]));
        let render = run(&helm, "template", "default", &[&setting]).expect(&call);
        let check = objects(&render).into_iter().find(|object| title(object) == "Check/a");
        let check = check.expect("the check is rendered");
        let names_the_fix = text(&check["text"]).contains("upgrade with server.replicas=3 first");
        assert_eq!(names_the_fix, is_rejected, "{call}");
    }
}
