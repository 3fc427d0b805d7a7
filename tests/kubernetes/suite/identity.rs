//! Checks that a user with full rights in one namespace cannot take over another namespace's
//! service identity. Each attempt must be rejected with a reason, and must not result in a
//! certificate, a registration or a DNS record.

use std::fmt::Write as _;

use crate::{
    dns,
    kubectl::{Cluster, DEMO, DIRECT_LABEL, EVIL, SHOP, SYSTEM, eventually, request},
    operator,
    workloads::{FOREVER, indent, inject, pod, single},
};

/// Pods that try to use a service name that another namespace owns. The fields are the pod name,
/// ServiceAccount, labels and annotations.
const IMPERSONATING_PODS: [(&str, &str, &str, &str); 4] = [
    ("by-account", "japan-app", "", ", lictor.dev/connect-service: japan-app"),
    ("by-annotation", "default", "", ", lictor.dev/connect-service: japan-app"),
    ("by-case", "japan-app", "", ", lictor.dev/connect-service: JAPAN-APP"),
    ("by-default", "default", "", ", lictor.dev/connect-service: default"),
];

/// Requests that the servers must deny to a pod's ServiceAccount token.
const FORBIDDEN_REQUESTS: [(&str, &str); 11] = [
    (
        "PUT /v1/catalog/register",
        r#"{"Node":"e","Address":"6.6.6.6","Service":{"Service":"japan-app"}}"#,
    ),
    ("PUT /v1/catalog/deregister", r#"{"Node":"e"}"#),
    ("PUT /v1/agent/service/register", r#"{"Name":"japan-app","Address":"6.6.6.6"}"#),
    ("PUT /v1/agent/check/register", r#"{"Name":"c","TCP":"127.0.0.1:8500","Interval":"1s"}"#),
    ("PUT /v1/agent/maintenance?enable=true", ""),
    (
        "PUT /v1/config",
        r#"{"Kind":"service-intentions","Name":"Japan-App","Sources":[{"Name":"*","Action":"allow"}]}"#,
    ),
    ("PUT /v1/internal/claims", r#"{"Gone":["lictor-demo"]}"#),
    ("PUT /v1/internal/claims/japan-app", r#"{"Namespace":"lictor-evil"}"#),
    ("GET /v1/agent/connect/ca/leaf/japan-app", ""),
    ("PUT /v1/kv/k", "v"),
    ("PUT /v1/session/create", "{}"),
];

/// Path and value of a key that can only be written with an ACL token.
const PROTECTED_KV_ENTRY: (&str, &str) = ("/v1/kv/by-token", "still there");

/// Runs all takeover attempts from a separate namespace.
pub(crate) fn is_not_stolen(cluster: &Cluster) {
    cluster.recreate_namespace(EVIL, &[DIRECT_LABEL]);
    for account in ["japan-app", "echo"] {
        cluster.kubectl(&["-n", EVIL, "create", "serviceaccount", account]);
    }
    let stolen = create_pod_token(cluster, DEMO, "echo", &first_pod_name(cluster, "echo"));
    cluster.kubectl(&[
        "-n",
        EVIL,
        "create",
        "secret",
        "generic",
        "stolen",
        &format!("--from-literal=token={stolen}"),
    ]);
    let mut all = sidecar_pod_manifest(cluster, "thief", "secret: {name: stolen}");
    let own = "serviceAccountToken: {audience: lictor, path: token}";
    all += &sidecar_pod_manifest(cluster, "stranger", own);
    all += "---\napiVersion: v1\nkind: Service\nmetadata: {name: japan-app}\n\
            spec: {selector: {takes: japan-app}, ports: [{port: 8080}]}\n";
    all += "---\napiVersion: v1\nkind: Service\nmetadata: {name: outside-the-mesh}\n\
            spec: {selector: {app: outside-the-mesh}, ports: [{port: 8080}]}\n";
    for (name, account, labels, annotations) in IMPERSONATING_PODS {
        all += &impersonating_pod_manifest(cluster, name, account, labels, annotations);
    }
    let label = ", app.kubernetes.io/name: japan-app";
    all += &impersonating_pod_manifest(cluster, "by-label", "default", label, "");
    all += &impersonating_pod_manifest(cluster, "by-service", "default", ", takes: japan-app", "");
    apply_manifests(cluster, &all);

    assert_requests_are_denied(cluster);
    assert_intentions_are_rejected(cluster);
    assert_forged_roots_are_replaced(cluster);
    for (name, ..) in IMPERSONATING_PODS {
        assert_pod_is_rejected(cluster, name);
    }
    cluster.kubectl(&[
        "-n",
        EVIL,
        "wait",
        "--for=condition=Ready",
        "pod/by-label",
        "--timeout=60s",
    ]);
    wait_for_log(cluster, "by-label", &format!("/svc/default.{EVIL} "));
    wait_for_log(cluster, "by-service", &format!("/svc/japan-app.{EVIL} "));
    cluster.event(EVIL, "ServiceNameTaken", "by-service");
    wait_for_log(cluster, "stranger", "is not registered");
    // A token that was copied from a running pod authenticates as that pod. A later check shows
    // that the token stops working when the pod is deleted.
    wait_for_log(cluster, "thief", "configuration stream open");
    dns::expect_addresses(cluster, "japan-app", "japan-app.service.consul", 5);

    // A namespace must keep owning a service name across an operator failover, even while the
    // service has no pods.
    cluster.kubectl(&["-n", DEMO, "scale", "deployment/echo", "--replicas=0"]);
    cluster.kubectl(&["-n", SYSTEM, "delete", "pod", &operator::leader(cluster)]);
    let race = impersonating_pod_manifest(
        cluster,
        "race",
        "echo",
        "",
        ", lictor.dev/connect-service: echo",
    );
    apply_manifests(cluster, &race);
    assert_pod_is_rejected(cluster, "race");
    wait_for_log(cluster, "thief", "is not registered");
    let answer = cluster.client("dig +short echo.service.consul");
    assert_eq!(answer, "", "a service without pods has no DNS records");

    // Transfer the service name to the other namespace, with the command that the rejection Event
    // suggests to administrators.
    run_claims_command(cluster, &["set", "echo", EVIL]);
    let address = ["-n", EVIL, "get", "pod", "race", "-o", "jsonpath={.status.podIP}"];
    let address = cluster.kubectl(&address);
    eventually("the new owner's pod is registered", 20, || {
        let list = "/v1/catalog/service/echo";
        let answer = cluster.client(&request("GET", list, cluster.token(), ""));
        if answer.contains(&address) { Ok(()) } else { Err(answer) }
    });
    run_claims_command(cluster, &["set", "echo", DEMO]);
    cluster.kubectl(&["-n", DEMO, "scale", "deployment/echo", "--replicas=1"]);
    cluster.kubectl(&["-n", DEMO, "rollout", "status", "deployment/echo", "--timeout=60s"]);
    dns::expect_addresses(cluster, "echo", "echo.service.consul", 20);

    // Verify that the shop namespace still owns its service names, then delete both test
    // namespaces. The deletion finishes in the background.
    let owned = run_claims_command(cluster, &[]);
    assert!(owned.contains(SHOP), "{owned}");
    assert!(!owned.contains("outside-the-mesh"), "only Services in the mesh hold names: {owned}");
    cluster.kubectl(&["delete", "namespace", EVIL, SHOP, "--wait=false"]);
}

/// A pod that shares the ServiceAccount of `echo` starts with that identity, but the DNS answer for
/// `echo` has only the pods that its Service selects.
pub(crate) fn shared_account_gives_no_dns_record(cluster: &Cluster) {
    let worker = pod(cluster, "echo", &inject(""), "true", FOREVER);
    let worker = single("worker", &worker.replacen("{app: echo}", "{app: worker}", 1));
    cluster.apply(&worker).unwrap_or_else(|error| panic!("{error}"));
    cluster.kubectl(&["-n", DEMO, "wait", "--for=condition=Ready", "pod/worker", "--timeout=60s"]);
    let catalog = |name: &str| {
        cluster.client(&request("GET", &format!("/v1/catalog/service/{name}"), cluster.token(), ""))
    };
    let (proxies, instances) = (catalog("echo-sidecar-proxy"), catalog("echo"));
    assert!(proxies.contains("worker-echo-sidecar-proxy"), "{proxies}");
    assert!(!instances.contains("worker-echo"), "{instances}");
    dns::expect_addresses(cluster, "echo", "echo.service.consul", 5);
    cluster.kubectl(&["-n", DEMO, "delete", "pod", "worker"]);
}

/// Checks that a deleted Kubernetes namespace terminates promptly, and no longer owns any service
/// names.
pub(crate) fn deleted_namespaces_own_nothing(cluster: &Cluster) {
    for namespace in [EVIL, SHOP] {
        let name = format!("namespace/{namespace}");
        cluster.kubectl(&["wait", "--for=delete", &name, "--timeout=30s"]);
    }
    eventually("the names are free", 20, || match run_claims_command(cluster, &[]) {
        owned if owned.contains(EVIL) || owned.contains(SHOP) => Err(owned),
        _ => Ok(()),
    });
}

/// ACL bootstrap only works from a server's own pod, and writes and the catalog need a token.
pub(crate) fn tokens(cluster: &Cluster) {
    let status = |path: &str, token: &str, body: &str| {
        let answer = cluster.client(&request("PUT", path, token, body));
        answer.lines().next().unwrap_or_default().to_owned()
    };
    let refused = status("/v1/acl/bootstrap", "", "");
    assert!(refused.contains(" 403 "), "{refused}");
    for (token, expected) in [(cluster.token(), " 200 "), ("", " 403 ")] {
        let answer = status(PROTECTED_KV_ENTRY.0, token, PROTECTED_KV_ENTRY.1);
        assert!(answer.contains(expected), "{answer}");
        let catalog = cluster.client(&request("GET", "/v1/catalog/services", token, ""));
        assert_eq!(catalog.contains("echo"), !token.is_empty(), "{catalog}");
    }
}

/// Checks that the KV key from the earlier ACL test is still readable with the same management
/// token.
pub(crate) fn is_kept(cluster: &Cluster) {
    let path = format!("{}?raw", PROTECTED_KV_ENTRY.0);
    eventually("the key is still stored", 20, || {
        let answer = cluster.client(&request("GET", &path, cluster.token(), ""));
        if answer.contains(PROTECTED_KV_ENTRY.1) { Ok(()) } else { Err(answer) }
    });
}

fn assert_forged_roots_are_replaced(cluster: &Cluster) {
    let roots = |namespace| {
        let data = "jsonpath={.data.roots\\.pem}";
        cluster.kubectl(&["-n", namespace, "get", "configmap", "lictor-roots", "-o", data])
    };
    let forged = r#"{"data":{"roots.pem":"forged"}}"#;
    cluster.kubectl(&["-n", EVIL, "patch", "configmap", "lictor-roots", "-p", forged]);
    eventually("forged roots are replaced", 20, || {
        if roots(EVIL) == roots(SYSTEM) { Ok(()) } else { Err(roots(EVIL)) }
    });
}

fn assert_requests_are_denied(cluster: &Cluster) {
    let token = cluster.kubectl(&["-n", EVIL, "create", "token", "japan-app", "--audience=lictor"]);
    let lines = FORBIDDEN_REQUESTS.map(|(what, body)| {
        let (method, path) = what.split_once(' ').expect("method and path");
        format!("{} | head -n 1", request(method, path, &token, body))
    });
    let answers = cluster.client(&lines.join("\n"));
    let answers: Vec<_> = answers.lines().collect();
    assert_eq!(answers.len(), FORBIDDEN_REQUESTS.len(), "{answers:?}");
    for ((what, _), answer) in FORBIDDEN_REQUESTS.iter().zip(answers) {
        assert!(answer.contains(" 403 "), "{what}: {answer}");
    }
}

fn assert_intentions_are_rejected(cluster: &Cluster) {
    let object = |destination: &str, source: &str| {
        format!(
            "apiVersion: consul.hashicorp.com/v1alpha1\nkind: ServiceIntentions\nmetadata: {{name: evil}}\n\
             spec: {{destination: {{name: {destination}}}, sources: [{{name: evil, action: allow{source}}}]}}\n"
        )
    };
    for (destination, source) in
        [("Japan-App", ""), ("evil", ", samenessGroup: other"), ("evil", ", partition: x")]
    {
        let refusal = cluster.apply_to(EVIL, &object(destination, source));
        refusal.expect_err("the schema refuses the object");
    }
    apply_manifests(cluster, &object("japan-app", ""));
    eventually("intentions for another namespace's service are refused", 20, || {
        let reason = "jsonpath={.status.conditions[0].reason}";
        match cluster.kubectl(&["-n", EVIL, "get", "serviceintentions", "evil", "-o", reason]) {
            reason if reason == "DestinationNotOwned" => Ok(()),
            other => Err(other),
        }
    });
    cluster.kubectl(&["-n", EVIL, "delete", "serviceintentions", "evil"]);
}

/// Checks that a pod was denied the service name of another namespace. Waits for the
/// `ServiceNameTaken` Event, and asserts that the pod has no certificate and is not ready.
fn assert_pod_is_rejected(cluster: &Cluster, name: &str) {
    let note = cluster.event(EVIL, "ServiceNameTaken", name);
    assert!(note.contains("service name"), "{name}: {note}");
    let ready = "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}";
    assert_eq!(cluster.kubectl(&["-n", EVIL, "get", "pod", name, "-o", ready]), "False", "{name}");
    let log = cluster.kubectl(&["-n", EVIL, "logs", name, "-c", "lictor-sidecar"]);
    assert!(!log.contains("certificate issued"), "{name}: {log}");
}

fn wait_for_log(cluster: &Cluster, pod: &str, text: &str) {
    eventually(text, 40, || {
        match cluster.kubectl(&["-n", EVIL, "logs", pod, "-c", "lictor-sidecar"]) {
            log if log.contains(text) => Ok(()),
            log => Err(format!("{pod}: {log}")),
        }
    });
}

/// Runs `lictor claims` in a server's pod.
fn run_claims_command(cluster: &Cluster, arguments: &[&str]) -> String {
    let start = ["-n", SYSTEM, "exec", "lictor-server-0", "--", "/lictor", "claims"];
    cluster.kubectl(&[&start, arguments].concat())
}

fn apply_manifests(cluster: &Cluster, yaml: &str) {
    cluster.apply_to(EVIL, yaml).unwrap_or_else(|error| panic!("{error}"));
}

fn first_pod_name(cluster: &Cluster, app: &str) -> String {
    let name = "jsonpath={.items[0].metadata.name}";
    cluster.kubectl(&["-n", DEMO, "get", "pods", "-l", &format!("app={app}"), "-o", name])
}

/// Creates a token bound to a pod, like the one that its sidecar has.
fn create_pod_token(cluster: &Cluster, namespace: &str, account: &str, pod: &str) -> String {
    let bound = format!("--bound-object-name={pod}");
    cluster.kubectl(&[
        "-n",
        namespace,
        "create",
        "token",
        account,
        "--audience=lictor",
        "--bound-object-kind=Pod",
        &bound,
    ])
}

/// Returns the manifest of a pod with a sidecar that tries to use another namespace's service name.
fn impersonating_pod_manifest(
    cluster: &Cluster,
    name: &str,
    account: &str,
    labels: &str,
    annotations: &str,
) -> String {
    let pod = pod(cluster, account, &inject(annotations), "true", FOREVER);
    let (before, after) = (format!("{{app: {account}}}"), format!("{{app: {name}{labels}}}"));
    single(name, &pod.replacen(&before, &after, 1))
}

/// Returns the manifest of a pod that runs only a sidecar, with the token from `source`.
fn sidecar_pod_manifest(cluster: &Cluster, name: &str, source: &str) -> String {
    let image = format!("{}/lictor-sidecar:{}", cluster.registry, env!("CARGO_PKG_VERSION"));
    let mut env = String::new();
    for (variable, path) in [
        ("POD_NAME", "metadata.name"),
        ("POD_NAMESPACE", "metadata.namespace"),
        ("POD_UID", "metadata.uid"),
        ("POD_IP", "status.podIP"),
    ] {
        let _infallible =
            writeln!(env, "- {{name: {variable}, valueFrom: {{fieldRef: {{fieldPath: {path}}}}}}}");
    }
    format!(
        r#"---
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 1
  volumes:
    - name: files
      projected:
        defaultMode: 0444
        sources:
          - {source}
          - configMap: {{name: lictor-roots}}
          - downwardAPI: {{items: [{{path: annotations, fieldRef: {{fieldPath: metadata.annotations}}}}]}}
  containers:
    - name: lictor-sidecar
      image: {image}
      imagePullPolicy: IfNotPresent
      volumeMounts: [{{name: files, mountPath: /var/run/lictor}}]
      env:
        - {{name: LICTOR_SERVERS, value: "lictor-server.lictor.svc:8503"}}
        - {{name: LICTOR_SERVER_NAME, value: server.dc1.consul}}{env}
"#,
        env = indent(8, &env),
    )
}
