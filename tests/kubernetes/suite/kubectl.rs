//! Runs kubectl and helm against the cluster under test.

use std::{
    fmt::Write as _,
    path::Path,
    process::Command,
    sync::OnceLock,
    time::{Duration, Instant},
};

use harness::deadline;
use serde_json::{Value, json};

use crate::ownership;

/// Namespace of the release.
pub(crate) const SYSTEM: &str = "lictor";
/// Namespace of the workloads.
pub(crate) const DEMO: &str = "lictor-demo";
/// Namespace that tries to take over the workloads' identities.
pub(crate) const EVIL: &str = "lictor-evil";
/// Namespace that opts in to injection with a label.
pub(crate) const SHOP: &str = "lictor-shop";
/// Namespace that enforces no Pod Security, because its pods need NET_ADMIN.
pub(crate) const TRANSPARENT: &str = "lictor-transparent";
/// Namespace outside the mesh, with the same Services and pods as [`MESH_NAMESPACE`].
pub(crate) const PLAIN_NAMESPACE: &str = "lictor-plain";
/// Transparent namespace whose Services must behave like those of [`PLAIN_NAMESPACE`].
pub(crate) const MESH_NAMESPACE: &str = "lictor-mesh";
/// Transparent namespace of etcd, PostgreSQL and Redis.
pub(crate) const PROGRAMS_NAMESPACE: &str = "lictor-programs";
/// Transparent namespace that enforces the Pod Security level `restricted`.
pub(crate) const RESTRICTED_NAMESPACE: &str = "lictor-restricted";
/// Transparent namespace whose pods keep calling each other during an upgrade.
pub(crate) const UPGRADE_NAMESPACE: &str = "lictor-upgrade";
/// Transparent namespace of the canary and failover test.
pub(crate) const ROUTING_NAMESPACE: &str = "lictor-routing";
/// Transparent namespace whose pods have probes, hooks and several ports.
pub(crate) const PROTECTED_NAMESPACE: &str = "lictor-protected";
/// Qualified namespace with the example, a canary and Patroni's Services.
pub(crate) const STAGING_NAMESPACE: &str = "lictor-staging";
/// Qualified namespace with the example and Flagger's Services.
pub(crate) const PRODUCTION_NAMESPACE: &str = "lictor-production";
/// Namespace that starts with plain names and is converted to qualified names.
pub(crate) const LEGACY_NAMESPACE: &str = "lictor-legacy";
/// Namespace without labels that runs the example in a release with default values.
pub(crate) const EXAMPLE_NAMESPACE: &str = "lictor-example";
/// Namespace of a Gateway and its backend. It enforces the Pod Security level `restricted`.
pub(crate) const GATEWAY_NAMESPACE: &str = "lictor-gateway";
/// Transparent namespace whose pods call another datacenter.
pub(crate) const FEDERATED_NAMESPACE: &str = "lictor-federated";
/// Transparent namespace whose pods use the chart's gateways.
pub(crate) const EGRESS_NAMESPACE: &str = "lictor-egress";
/// Namespace that joins the mesh under load, and then outlives the servers' state.
pub(crate) const ADOPTED_NAMESPACE: &str = "lictor-adopted";
/// Qualified, transparent namespace whose Services have HTTPRoutes.
pub(crate) const CANARY_NAMESPACE: &str = "lictor-canary";
/// Qualified namespace in which the suite plays Flagger.
pub(crate) const FLAGGER_NAMESPACE: &str = "lictor-flagger";
/// Qualified namespace in which the suite plays Argo Rollouts.
pub(crate) const ARGO_NAMESPACE: &str = "lictor-argo";
/// Transparent namespace whose pod calls a peer.
pub(crate) const PEERED_NAMESPACE: &str = "lictor-peered";
pub(crate) const ALL_NAMESPACES: [&str; 24] = [
    FLAGGER_NAMESPACE,
    ARGO_NAMESPACE,
    PEERED_NAMESPACE,
    CANARY_NAMESPACE,
    ADOPTED_NAMESPACE,
    PROTECTED_NAMESPACE,
    SYSTEM,
    DEMO,
    EVIL,
    SHOP,
    TRANSPARENT,
    PLAIN_NAMESPACE,
    MESH_NAMESPACE,
    PROGRAMS_NAMESPACE,
    RESTRICTED_NAMESPACE,
    UPGRADE_NAMESPACE,
    ROUTING_NAMESPACE,
    STAGING_NAMESPACE,
    PRODUCTION_NAMESPACE,
    LEGACY_NAMESPACE,
    EXAMPLE_NAMESPACE,
    GATEWAY_NAMESPACE,
    FEDERATED_NAMESPACE,
    EGRESS_NAMESPACE,
];

/// The namespace labels that give every pod a transparent proxy.
pub(crate) const TRANSPARENT_LABELS: [&str; 2] =
    ["lictor.dev/connect-inject=true", "lictor.dev/transparent-proxy=true"];
/// The namespace label that leaves the pods' own ports open. A restricted namespace needs it unless the
/// release has the CNI plugin.
pub(crate) const DIRECT_LABEL: &str = "lictor.dev/transparent-proxy=false";
/// The namespace label that requests qualified names.
pub(crate) const QUALIFIED_LABEL: &str = "lictor.dev/qualified-names=true";
/// The namespace label that enforces the Pod Security level `restricted`.
pub(crate) const RESTRICTED_LABEL: &str = "pod-security.kubernetes.io/enforce=restricted";
/// The Secret in [`DEMO`] that keeps the management token for later runs of single steps.
const TOKEN_SECRET: &str = "suite-token";

/// The cluster under test and its image sources.
pub(crate) struct Cluster {
    /// Registry of the `lictor`, `lictor-sidecar` and `lictor-operator` images.
    pub(crate) registry: String,
    /// Image of client pods.
    pub(crate) tools: String,
    keep: bool,
    token: OnceLock<String>,
}

impl Cluster {
    /// Returns the cluster that `LICTOR_TEST_KUBECONFIG` names.
    ///
    /// Panics without changing the cluster if it has objects that the suite could delete.
    pub(crate) fn from_environment() -> Self {
        let selected = std::env::var_os("LICTOR_TEST_KUBECONFIG").filter(|file| !file.is_empty());
        assert!(
            selected.is_some() && selected == std::env::var_os("KUBECONFIG"),
            "no test cluster is selected; run this suite with tests/kubernetes/run.sh"
        );
        // This check precedes the value, because dropping the value deletes objects.
        ownership::require_unused_cluster();
        let text =
            |name: &str, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
        Self {
            registry: text("LICTOR_REGISTRY", "localhost"),
            tools: text("LICTOR_TOOLS_IMAGE", "localhost/lictor-test-tools:1"),
            keep: ["LICTOR_KEEP", "LICTOR_STEPS"]
                .iter()
                .any(|name| std::env::var_os(name).is_some()),
            token: OnceLock::new(),
        }
    }

    /// Returns whether `tests/kubernetes/cluster` has created the cluster.
    pub(crate) fn is_test_cluster(&self) -> bool {
        std::env::var_os("LICTOR_KUBE_DIR").is_some()
    }

    /// Runs `program` with `input` on stdin. Returns stdout on success, and all output on failure.
    pub(crate) fn run(
        &self,
        program: &str,
        arguments: &[&str],
        input: &str,
    ) -> Result<String, String> {
        let mut command = Command::new(program);
        command.args(arguments);
        command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace"));
        let output = deadline::output_within(&mut command, input, deadline::COMMAND_TIMEOUT)
            .map_err(|error| format!("run {program}: {error}"))?;
        let text = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        if output.status.success() {
            Ok(text)
        } else {
            Err(format!(
                "{program} {}: {text}{}",
                arguments.join(" "),
                String::from_utf8_lossy(&output.stderr)
            ))
        }
    }

    /// Runs kubectl and panics if it fails.
    pub(crate) fn kubectl(&self, arguments: &[&str]) -> String {
        self.try_kubectl(arguments).unwrap_or_else(|error| panic!("{error}"))
    }

    pub(crate) fn try_kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        self.run("kubectl", arguments, "")
    }

    /// Runs kubectl as a dry run in the API server, and returns its warnings, of which there must be one.
    pub(crate) fn warnings(&self, arguments: &[&str], input: &str) -> String {
        let arguments = [arguments, &["--dry-run=server", "--warnings-as-errors"]].concat();
        self.run("kubectl", &arguments, input).expect_err("there is a warning")
    }

    /// Applies manifests to the workloads' namespace.
    pub(crate) fn apply(&self, yaml: &str) -> Result<String, String> {
        self.apply_to(DEMO, yaml)
    }

    /// Applies manifests to a namespace.
    pub(crate) fn apply_to(&self, namespace: &str, yaml: &str) -> Result<String, String> {
        self.run("kubectl", &["-n", namespace, "apply", "-f", "-"], yaml)
    }

    /// Applies custom resources, each given as kind, name and spec, and waits for a `condition`
    /// such as `Synced` or `Effective=False`.
    pub(crate) fn apply_resources(
        &self,
        namespace: &str,
        condition: &str,
        resources: &[(&str, &str, Value)],
    ) {
        let manifest = |(kind, name, spec): &(&str, &str, Value)| {
            let version = "consul.hashicorp.com/v1alpha1";
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec})
        };
        let items: Vec<Value> = resources.iter().map(manifest).collect();
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
        self.apply_to(namespace, &list).unwrap_or_else(|error| panic!("{error}"));
        let condition = format!("--for=condition={condition}");
        let wait = ["-n", namespace, "wait", &condition, "--timeout=30s", "-f", "-"];
        self.run("kubectl", &wait, &list).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Runs the `lictor` CLI in a server's pod.
    pub(crate) fn lictor(&self, arguments: &[&str]) -> Result<String, String> {
        let exec = ["-n", SYSTEM, "exec", "lictor-server-0", "--", "/lictor"];
        self.try_kubectl(&[&exec[..], arguments].concat())
    }

    /// Runs a shell command in the client pod and returns its output, regardless of the exit code.
    pub(crate) fn client(&self, line: &str) -> String {
        let line = format!("{{ {line}\n}} 2>&1 || true");
        self.kubectl(&["-n", DEMO, "exec", "client", "--", "sh", "-c", &line])
    }

    /// Runs a shell command in the container `app` of a pod or workload.
    pub(crate) fn exec(&self, namespace: &str, pod: &str, line: &str) -> Result<String, String> {
        self.try_kubectl(&["-n", namespace, "exec", pod, "-c", "app", "--", "sh", "-c", line])
    }

    /// Asserts that `address`, given as `HOST:PORT`, refuses a client outside the mesh. The sidecar
    /// resets the connection to name the client, and refuses it before it has a configuration.
    pub(crate) fn assert_refuses_plaintext(&self, address: &str) {
        let response = self.client(&format!("timeout 10 wget -qO- http://{address}"));
        let is_refused =
            ["Connection refused", "reset by peer"].map(|text| response.contains(text));
        assert!(is_refused.contains(&true), "{address}: {response}");
    }

    /// Creates an empty namespace with `labels`, and waits until pods can start in it. Deletes a
    /// namespace of that name first, so that a step can run again after a failure.
    pub(crate) fn recreate_namespace(&self, name: &str, labels: &[&str]) {
        self.kubectl(&["delete", "namespace", name, "--ignore-not-found", "--timeout=120s"]);
        self.kubectl(&["create", "namespace", name]);
        if !labels.is_empty() {
            self.kubectl(&[&["label", "namespace", name], labels].concat());
        }
        self.wait_for_default_objects(name);
    }

    /// Waits until pods can start in the new namespace `name`.
    pub(crate) fn wait_for_default_objects(&self, name: &str) {
        eventually("the namespace has its default objects", 30, || {
            self.try_kubectl(&[
                "-n",
                name,
                "get",
                "serviceaccount/default",
                "configmap/lictor-roots",
            ])
        });
    }

    /// Returns the management token. The first call bootstraps ACLs from a server's pod.
    pub(crate) fn token(&self) -> &str {
        self.token.get_or_init(|| {
            let field = "go-template={{.data.token | base64decode}}";
            let saved = self.try_kubectl(&["-n", DEMO, "get", "secret", TOKEN_SECRET, "-o", field]);
            saved.unwrap_or_else(|_| self.bootstrap_acls())
        })
    }

    fn bootstrap_acls(&self) -> String {
        let command = "exec lictor-server-1 -- /lictor acl bootstrap -format=json";
        let command: Vec<&str> = ["-n", SYSTEM].into_iter().chain(command.split(' ')).collect();
        let made: Value = serde_json::from_str(&self.kubectl(&command)).expect("a token");
        let token = made["SecretID"].as_str().expect("its secret");
        let save = ["create", "secret", "generic", TOKEN_SECRET, "--from-file=token=/dev/stdin"];
        let saved = self.run("kubectl", &[&["-n", DEMO], &save[..]].concat(), token);
        saved.unwrap_or_else(|error| panic!("{error}"));
        token.to_owned()
    }

    /// Waits for an Event about an object and returns its message.
    pub(crate) fn event(&self, namespace: &str, reason: &str, about: &str) -> String {
        let which = format!("reason={reason},involvedObject.name={about}");
        let note = "jsonpath={.items[*].message}";
        let get = ["-n", namespace, "get", "events", "--field-selector", &which, "-o", note];
        eventually("an Event names the reason", 30, || match self.try_kubectl(&get)? {
            note if note.is_empty() => Err(format!("none with {which}")),
            note => Ok(note),
        })
    }

    /// Returns the sorted addresses of the running pods with the label `app`.
    pub(crate) fn addresses(&self, app: &str) -> Vec<String> {
        let ready = "jsonpath={range .items[?(@.status.phase==\"Running\")]}{.metadata.deletionTimestamp} {.status.podIP}{\"\\n\"}{end}";
        let pods =
            self.kubectl(&["-n", DEMO, "get", "pods", "-l", &format!("app={app}"), "-o", ready]);
        let alive = pods
            .lines()
            .filter_map(|line| line.strip_prefix(' ').or(Some(line).filter(|l| !l.contains(' '))));
        let mut addresses: Vec<_> = alive.map(str::to_owned).collect();
        addresses.sort();
        addresses
    }

    /// Collects pods, events and logs for diagnosing a failed step.
    fn describe(&self) -> String {
        let mut text = String::new();
        let mut show = |arguments: &[&str]| {
            let output = self.try_kubectl(arguments).unwrap_or_else(|error| error);
            let tail: Vec<_> = output.lines().rev().take(60).collect();
            let _: std::fmt::Result = writeln!(text, "--- kubectl {}", arguments.join(" "));
            for line in tail.iter().rev() {
                let _: std::fmt::Result = writeln!(text, "{line}");
            }
        };
        let exists = |name: &&str| self.try_kubectl(&["get", "namespace", name]).is_ok();
        let namespaces: Vec<&str> = ALL_NAMESPACES.into_iter().filter(exists).collect();
        for &namespace in &namespaces {
            show(&["-n", namespace, "get", "pods,services", "-o", "wide"]);
            show(&["-n", namespace, "get", "events", "--sort-by=.lastTimestamp"]);
        }
        let ours = "serviceintentions,servicedefaults,serviceresolvers,servicesplitters,\
                    servicerouters,proxydefaults,meshes,registrations,jwtproviders,\
                    terminatinggateways,ingressgateways,gatewayaccesspolicies";
        show(&["get", ours, "-A"]);
        // Only a release with `global.peering.enabled` has these kinds.
        show(&["get", "peeringacceptors,peeringdialers,exportedservices", "-A"]);
        for component in
            ["server", "operator", "terminating-gateway", "ingress-gateway", "mesh-gateway"]
        {
            let label = format!("app.kubernetes.io/component={component}");
            show(&["-n", SYSTEM, "logs", "-l", &label, "--prefix", "--tail=50"]);
        }
        let injected = "lictor.dev/connect-inject-status=injected";
        let sidecars = ["-c", "lictor-sidecar", "--max-log-requests=50", "--prefix", "--tail=5"];
        for namespace in namespaces.into_iter().filter(|name| *name != SYSTEM) {
            show(&[&["-n", namespace, "logs", "-l", injected], &sidecars[..]].concat());
        }
        text
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        println!("{}", self.describe());
        if !self.keep {
            // Ignore cleanup errors, because they would hide the failure that caused the panic.
            drop(self.run(
                "helm",
                &["-n", SYSTEM, "uninstall", "lictor", "--wait", "--timeout=60s"],
                "",
            ));
            let quietly = ["--wait=false", "--ignore-not-found"];
            let delete = ["delete", "namespace"];
            drop(self.try_kubectl(&[&delete[..], &ALL_NAMESPACES[..], &quietly[..]].concat()));
            let definitions = ["delete", "crd", "-l", "app.kubernetes.io/name=lictor"];
            drop(self.try_kubectl(&[&definitions[..], &quietly[..]].concat()));
        }
    }
}

/// Returns a shell command for the client pod that sends a request to the servers.
pub(crate) fn request(method: &str, path: &str, token: &str, body: &str) -> String {
    request_to("lictor-server.lictor.svc:8501", method, path, token, body)
}

/// Returns a shell command for the client pod that sends an HTTPS request to `address`.
pub(crate) fn request_to(
    address: &str,
    method: &str,
    path: &str,
    token: &str,
    body: &str,
) -> String {
    let length = body.len();
    format!(
        "printf '{method} {path} HTTP/1.1\\r\\nHost: lictor-server\\r\\nX-Consul-Token: {token}\\r\\n\
         Content-Length: {length}\\r\\nConnection: close\\r\\n\\r\\n%s' '{body}' | \
         timeout 8 openssl s_client -quiet -ign_eof -connect {address} 2>/dev/null"
    )
}

/// Retries `attempt` for up to `seconds`, then panics with the last error.
pub(crate) fn eventually<T>(
    what: &str,
    seconds: u64,
    mut attempt: impl FnMut() -> Result<T, String>,
) -> T {
    let _watchdog = deadline::Watchdog::for_wait(Duration::from_secs(seconds), what);
    let deadline = Instant::now() + Duration::from_secs(seconds);
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(reason) if Instant::now() >= deadline => {
                panic!("{what}, after {seconds} s: {reason}")
            }
            Err(_) => pause(),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the polling interval of a condition")]
fn pause() {
    std::thread::sleep(Duration::from_millis(100));
}
