//! The suite's own workloads. All meet the "restricted" Pod Security Standard.

use std::collections::BTreeSet;

use crate::{
    chain, dns,
    kubectl::{Cluster, DEMO, eventually},
    stream::Stream,
};

/// Returns a pod template that runs the shell command `line` in the tools image. `account` is the
/// ServiceAccount, which determines the service name.
pub(crate) fn pod(
    cluster: &Cluster,
    account: &str,
    annotations: &str,
    probe: &str,
    line: &str,
) -> String {
    format!(
        r#"
metadata:
  labels: {{app: {account}}}
  annotations: {{suite: lictor{annotations}}}
spec:
  serviceAccountName: {account}
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: 1
  securityContext: {{runAsNonRoot: true, runAsUser: 10001, seccompProfile: {{type: RuntimeDefault}}}}
  volumes: [{{name: tmp, emptyDir: {{}}}}]
  containers:
    - name: app
      image: {image}
      imagePullPolicy: IfNotPresent
      command: [sh, -c, {line:?}]
      ports: [{{name: http, containerPort: 8080}}]
      readinessProbe: {{exec: {{command: [sh, -c, {probe:?}]}}, periodSeconds: 1, timeoutSeconds: 5, failureThreshold: 1}}
      volumeMounts: [{{name: tmp, mountPath: /tmp}}]
      securityContext: {{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {{drop: [ALL]}}}}
"#,
        image = cluster.tools,
    )
}

/// Indents `text` by `spaces`, for embedding in another YAML object.
pub(crate) fn indent(spaces: usize, text: &str) -> String {
    let margin = " ".repeat(spaces);
    text.trim().lines().map(|line| format!("\n{margin}{line}")).collect()
}

/// Returns the injection annotation followed by `more`, in the format that [`pod`] takes.
pub(crate) fn inject(more: &str) -> String {
    format!(", lictor.dev/connect-inject: \"true\"{more}")
}

/// Converts a pod template into the manifest of a standalone pod.
pub(crate) fn single(name: &str, pod: &str) -> String {
    let named = pod.replacen("metadata:", &format!("metadata:\n  name: {name}"), 1);
    format!("---\napiVersion: v1\nkind: Pod{named}")
}

/// A shell command that sleeps until SIGTERM.
pub(crate) const FOREVER: &str = "trap 'exit 0' TERM; while :; do sleep 3600 & wait; done";

fn apply_manifests(cluster: &Cluster, yaml: &str) {
    cluster.apply(yaml).unwrap_or_else(|error| panic!("{error}"));
}

/// Creates the client pod, which is outside the mesh.
pub(crate) fn apply_client(cluster: &Cluster) {
    apply_manifests(cluster, &single("client", &pod(cluster, "default", "", "true", FOREVER)));
    cluster.kubectl(&["-n", DEMO, "wait", "--for=condition=Ready", "pod/client", "--timeout=90s"]);
}

/// Creates `holder`, an identity-only pod of `corp-app` that no Service selects and that never
/// becomes ready. The pod can call upstreams as `corp-app`, but receives no calls.
pub(crate) fn apply_holder(cluster: &Cluster) {
    let upstream = inject(
        ", lictor.dev/connect-service: corp-app, lictor.dev/connect-service-upstreams: \"japan-app:5000\"",
    );
    let pod = pod(cluster, "corp-app", &upstream, "false", FOREVER);
    apply_manifests(cluster, &single("holder", &pod.replacen("app: corp-app", "app: holder", 1)));
    let running = "--for=jsonpath={.status.containerStatuses[0].started}=true";
    cluster.kubectl(&["-n", DEMO, "wait", running, "pod/holder", "--timeout=60s"]);
}

/// Creates a service that responds with its pod's name and is ready while `/tmp/ready` exists.
pub(crate) fn apply_echo(cluster: &Cluster) {
    let serve = "trap 'exit 0' TERM; touch /tmp/ready; hostname > /tmp/index.html; httpd -f -p 8080 -h /tmp & wait";
    let template = indent(4, &pod(cluster, "echo", &inject(""), "test -e /tmp/ready", serve));
    apply_manifests(
        cluster,
        &format!(
            "apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: echo}}\n---\n\
             apiVersion: v1\nkind: Service\nmetadata: {{name: echo}}\n\
             spec: {{selector: {{app: echo}}, ports: [{{port: 8080, targetPort: http}}]}}\n---\n\
             apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: echo}}\n\
             spec:\n  selector: {{matchLabels: {{app: echo}}}}\n  template:{template}\n---\n\
             apiVersion: consul.hashicorp.com/v1alpha1\nkind: ServiceIntentions\nmetadata: {{name: echo}}\n\
             spec: {{destination: {{name: echo}}, sources: [{{name: caller, action: allow}}]}}\n"
        ),
    );
    cluster.kubectl(&["-n", DEMO, "rollout", "status", "deployment/echo", "--timeout=90s"]);
}

/// Shell command that calls the service `echo` from a pod of the service `caller`.
const CALL_ECHO_COMMAND: &str = "timeout 5 wget -qO- http://127.0.0.1:5000";

/// Creates the pod `caller`, which has the service `echo` as an upstream. The pod is ready while
/// its sidecar is ready. On SIGTERM, it calls `echo` twenty times. Later steps of the suite create
/// its other upstream services.
pub(crate) fn apply_caller(cluster: &Cluster) {
    let end = format!("for i in $(seq 20); do {CALL_ECHO_COMMAND} || echo failed; sleep 0.1; done");
    let line = format!("trap '{end}; sleep 1; exit 0' TERM; httpd -f -p 8080 -h /tmp & wait");
    let upstreams = "echo:5000,web:5002,web-admin:5003,prepared_query:nearby:5004";
    let settings = inject(&format!(
        ", lictor.dev/connect-service-upstreams: \"{upstreams}\", \
         lictor.dev/use-proxy-health-check: \"true\""
    ));
    let pod = pod(cluster, "caller", &settings, "true", &line);
    let (short, long) = ("terminationGracePeriodSeconds: 1", "terminationGracePeriodSeconds: 30");
    let pod = pod.replacen(short, long, 1);
    let account = "apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: caller}\n";
    apply_manifests(cluster, &format!("{account}{}", single("caller", &pod)));
}

/// Runs a shell command in the caller's pod.
pub(crate) fn in_caller(cluster: &Cluster, line: &str) -> Result<String, String> {
    cluster.exec(DEMO, "caller", line)
}

/// With three replicas of a service, DNS lists all three pods and calls reach each pod. This step
/// also scales `japan-app`, the last service that the example calls.
pub(crate) fn replicas_share_the_load(cluster: &Cluster) {
    let apps = ["japan-app", "echo"];
    let scale = |replicas| {
        let deployments = apps.map(|app| format!("deployment/{app}"));
        let [first, second] = deployments.each_ref().map(String::as_str);
        cluster.kubectl(&["-n", DEMO, "scale", first, second, replicas]);
    };
    scale("--replicas=3");
    for app in apps {
        let deployment = format!("deployment/{app}");
        cluster.kubectl(&["-n", DEMO, "rollout", "status", &deployment, "--timeout=90s"]);
        dns::expect_addresses(cluster, app, &format!("{app}.service.consul"), 20);
        assert_eq!(cluster.addresses(app).len(), 3, "{app}");
    }
    let calls = format!("for i in $(seq 60); do {CALL_ECHO_COMMAND} || exit 1; done");
    let output = in_caller(cluster, &calls).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(output.lines().count(), 60, "every call is answered: {output}");
    let pods: BTreeSet<_> = output.lines().collect();
    assert_eq!(pods.len(), 3, "{pods:?}");
    let calls = cluster
        .client(&format!("for i in $(seq 30); do {} || echo error; echo; done", chain::CALL));
    assert_eq!(calls.matches("HashiCorp Japan").count(), 30, "{calls}");
    scale("--replicas=1");
}

/// An upstream on the application's own port is invalid. The sidecar keeps its previous upstreams,
/// the pod stays ready and an Event gives the reason. The next valid edit is applied.
pub(crate) fn bad_edit_changes_nothing(cluster: &Cluster) {
    let edit = |upstreams: &str| {
        let annotation = format!("lictor.dev/connect-service-upstreams={upstreams}");
        cluster.kubectl(&["-n", DEMO, "annotate", "pod", "caller", "--overwrite", &annotation]);
    };
    edit("echo:8080");
    let probe = ["exec", "caller", "-c", "lictor-sidecar", "--", "/lictor-sidecar", "probe"];
    // kubelet takes up to about a minute to propagate an edit, unless it is configured to be
    // faster.
    eventually("the sidecar refuses the list", 100, || {
        match cluster.try_kubectl(&[&["-n", DEMO], &probe[..]].concat())? {
            state if state.contains("8080 is already in use") => Ok(()),
            state => Err(state),
        }
    });
    let note = cluster.event(DEMO, "InvalidAnnotation", "caller");
    assert!(note.contains("echo:8080"), "{note}");
    let ready = "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}";
    assert_eq!(cluster.kubectl(&["-n", DEMO, "get", "pod", "caller", "-o", ready]), "True");
    let answer = in_caller(cluster, CALL_ECHO_COMMAND).unwrap_or_else(|error| panic!("{error}"));
    assert!(answer.starts_with("echo-"), "{answer}");
    edit("echo:5000,echo:5001");
    let next = CALL_ECHO_COMMAND.replace(":5000", ":5001");
    eventually("the next list is applied", 100, || in_caller(cluster, &next));
}

/// The sidecar outlives the application, which can use its upstreams until it exits.
pub(crate) fn sidecar_ends_last(cluster: &Cluster) {
    let log = Stream::kubectl(&["-n", DEMO, "logs", "-f", "caller", "-c", "app"]);
    cluster.kubectl(&["-n", DEMO, "delete", "pod", "caller", "--wait=false"]);
    for _ in 0..20 {
        log.wait_for("calls of a pod that ends are answered", 20, |line| {
            assert_ne!(line, "failed");
            line.starts_with("echo-")
        });
    }
}

/// Returns the manifest of a Job of the service `caller`.
fn job_manifest(cluster: &Cluster, name: &str, line: &str) -> String {
    let settings = inject(
        ", lictor.dev/connect-service: caller, lictor.dev/connect-service-upstreams: \"echo:5000\"",
    );
    let template = pod(cluster, "caller", &settings, "true", line);
    let template = template.replacen("spec:", "spec:\n  restartPolicy: Never", 1);
    format!(
        "---\napiVersion: batch/v1\nkind: Job\nmetadata: {{name: {name}}}\n\
         spec:\n  backoffLimit: 0\n  template:{}\n",
        indent(4, &template)
    )
}

/// Each Job calls its upstream immediately, so the sidecar must start first and stop last. One Job
/// shuts its sidecar down explicitly, as Consul on Kubernetes requires.
pub(crate) fn jobs_complete(cluster: &Cluster) {
    let ending = "wget -qO- --post-data= http://127.0.0.1:20600/graceful_shutdown";
    let jobs = [
        ("plain", CALL_ECHO_COMMAND.to_owned(), "echo-"),
        ("ending", format!("{CALL_ECHO_COMMAND} && {ending}"), "shutting down"),
    ];
    let manifests = jobs.each_ref().map(|(name, line, _)| job_manifest(cluster, name, line));
    apply_manifests(cluster, &manifests.concat());
    for (name, _, expected) in &jobs {
        let (job, complete) = (format!("job/{name}"), "--for=condition=Complete");
        cluster.kubectl(&["-n", DEMO, "wait", complete, &job, "--timeout=60s"]);
        let output = cluster.kubectl(&["-n", DEMO, "logs", &job, "-c", "app"]);
        assert!(output.contains(expected), "{name}: {output}");
    }
    let ask = "dig +short caller.service.consul";
    eventually("finished Jobs leave the catalog", 20, || match cluster.client(ask) {
        answer if answer.is_empty() => Ok(()),
        answer => Err(answer),
    });
    cluster.kubectl(&["-n", DEMO, "delete", "jobs", "plain", "ending", "--wait=false"]);
}
