//! Reference table of the annotations and labels of lictor and Consul on Kubernetes.
//!
//! `docs/kubernetes/annotations.md` is generated from this table (`UPDATE_GOLDEN=1`). The webhook
//! uses it to warn about annotations that have no effect. A trailing `*` in a name is a wildcard.

use lictor_api::{
    contract::{CONSUL_PREFIX, LICTOR_PREFIX},
    go::parse_bool,
};

use super::Pairs;

/// A pod annotation.
#[derive(Debug)]
pub struct Annotation {
    /// Name without the prefix.
    pub name: &'static str,
    /// An example value that differs from the default.
    pub example: &'static str,
    /// Behavior when the annotation is not set.
    pub default: &'static str,
    /// Description for users.
    pub meaning: &'static str,
}

const fn pod_annotation(
    name: &'static str,
    example: &'static str,
    default: &'static str,
    meaning: &'static str,
) -> Annotation {
    Annotation { name, example, default, meaning }
}

/// Annotations that users set on pods.
#[rustfmt::skip]
pub const PODS: &[Annotation] = &[
    pod_annotation("connect-inject", "true",
        "the namespace's label, otherwise the chart's `connectInject.default`",
        "whether the pod gets a sidecar"),
    pod_annotation("connect-service", "web",
        "the Service that selects the pod, otherwise the pod's ServiceAccount",
        "the pod's [service name](inject.md#service-names), or one name per port: `web,web-admin`"),
    pod_annotation("kubernetes-service", "web", "",
        "the Service that names the pod, if several select it"),
    pod_annotation("connect-service-port", "http",
        "the target port of the Service's [main port](inject.md#port-protocols), otherwise the first \
         container port",
        "application ports, by number or name: `http,admin`. With several services, list one port \
         per service, in the same order"),
    pod_annotation("connect-service-default-port", "admin", "the first port",
        "the port that upstreams and `NAME.virtual.consul` reach"),
    pod_annotation("connect-service-upstreams", "db:5432", "",
        "upstream services, each with its local port: `db:5432,api:8080`"),
    pod_annotation("service-tags", "v1,canary", "",
        "comma-separated service tags; `\\,` is a literal comma, `$POD_NAME` is the pod's name"),
    pod_annotation("service-meta-*", "blue", "",
        "service metadata; the rest of the annotation name is the key"),
    pod_annotation("sidecar-proxy-cpu-request", "50m", "10m", "CPU request of the sidecar"),
    pod_annotation("sidecar-proxy-cpu-limit", "1", "", "CPU limit of the sidecar"),
    pod_annotation("sidecar-proxy-memory-request", "32Mi", "16Mi", "memory request of the sidecar"),
    pod_annotation("sidecar-proxy-memory-limit", "128Mi", "64Mi", "memory limit of the sidecar"),
    pod_annotation("sidecar-proxy-startup-failure-seconds", "60", "600",
        "startup timeout of the sidecar; with 0, the application does not wait for it"),
    pod_annotation("sidecar-initial-probe-check-delay-seconds", "2", "0",
        "initial delay of the sidecar's startup probe"),
    pod_annotation("sidecar-probe-period-seconds", "2", "1", "interval of the startup probe"),
    pod_annotation("sidecar-probe-check-timeout-seconds", "5",
        "13, because the probe waits up to 10 seconds for the sidecar",
        "timeout of the startup probe, which then does not wait"),
    pod_annotation("sidecar-probe-failure-threshold", "30",
        "derived from `sidecar-proxy-startup-failure-seconds`",
        "failed startup probes before the sidecar is restarted"),
    pod_annotation("sidecar-proxy-liveness-failure-seconds", "60", "0",
        "seconds that a started sidecar may be unready before it is restarted; 0 means never"),
    pod_annotation("use-proxy-health-check", "true", "false",
        "whether the pod stays ready only while its sidecar has a certificate and all its ports"),
    pod_annotation("enable-sidecar-proxy-lifecycle", "false", "true",
        "whether open connections may drain when the pod terminates"),
    pod_annotation("enable-sidecar-proxy-lifecycle-shutdown-drain-listeners", "false", "true",
        "whether new mesh connections are refused during the drain"),
    pod_annotation("sidecar-proxy-lifecycle-shutdown-grace-period-seconds", "10", "30",
        "drain timeout in seconds"),
    pod_annotation("sidecar-proxy-lifecycle-graceful-port", "20601", "20600",
        "loopback port of the two lifecycle endpoints below"),
    pod_annotation("sidecar-proxy-lifecycle-graceful-shutdown-path", "/stop", "/graceful_shutdown",
        "a `POST` to this path stops the sidecar"),
    pod_annotation("sidecar-proxy-lifecycle-graceful-startup-path", "/started", "/graceful_startup",
        "a request to this path returns once the sidecar is ready"),
    pod_annotation("enable-metrics", "true", "the chart's `connectInject.metrics`",
        "whether to add `prometheus.io/` annotations for the sidecar's metrics"),
    pod_annotation("prometheus-scrape-port", "9102", "20200", "port of the sidecar's metrics"),
    pod_annotation("prometheus-scrape-path", "/stats", "/metrics", "path of the sidecar's metrics"),
    pod_annotation("enable-metrics-merging", "true",
        "false; true for a transparent pod with `prometheus.io/scrape` whose port is closed",
        "whether the sidecar's metrics endpoint includes the application's metrics"),
    pod_annotation("service-metrics-port", "9090",
        "`prometheus.io/port`, otherwise the application's port",
        "port of the application's metrics, a number or the name of a container port"),
    pod_annotation("service-metrics-path", "/stats", "`prometheus.io/path`, otherwise /metrics",
        "path of the application's metrics"),
    pod_annotation("proxy-config-map", r#"{"local_connect_timeout_ms": 500}"#, "",
        "a JSON object; `local_connect_timeout_ms`, `local_idle_timeout_ms`, \
         `local_request_timeout_ms`, `handshake_timeout_ms`, `max_inbound_connections`, \
         `max_request_headers_kb` and the `tracing_*` keys have an effect"),
    pod_annotation("consul-envoy-proxy-concurrency", "4", "one per CPU, up to 2",
        "number of sidecar worker threads"),
    pod_annotation("inbound-port-ranges", "4369,9100-9200", "",
        "further ports that mesh callers may reach, for applications that [choose their \
         ports](inject.md#pods-with-several-ports) at run time"),
    pod_annotation("probe-localhost", "true", "false",
        "whether kubelet's probes and hooks go through the sidecar, for applications that listen \
         on 127.0.0.1"),
    pod_annotation("hook-sources", "node,10.244.0.2", "the chart's `connectInject.hookSources`",
        "the clients that may call the pod's [HTTP hooks](inject.md#probes-and-hooks)"),
    pod_annotation("transparent-proxy", "true",
        "the namespace's label, otherwise the chart's \
         `connectInject.transparentProxy.defaultEnabled`",
        "whether the pod uses the [transparent proxy](transparent.md)"),
    pod_annotation("transparent-proxy-caller-address", "false",
        "the chart's `connectInject.transparentProxy.defaultCallerAddress`",
        "whether the application sees [its callers' addresses](transparent.md#the-callers-address) \
         instead of its own"),
    pod_annotation("transparent-proxy-exclude-inbound-ports", "9090", "",
        "ports that stay reachable without mTLS, for all clients or for one network: \
         `9090,8443=10.0.0.0/16`"),
    pod_annotation("transparent-proxy-exclude-outbound-ports", "5432", "",
        "destination ports that bypass the sidecar"),
    pod_annotation("transparent-proxy-exclude-outbound-cidrs", "192.0.2.0/24", "",
        "destination networks that bypass the sidecar"),
    pod_annotation("transparent-proxy-exclude-uids", "1000", "",
        "user IDs whose connections bypass the sidecar"),
    pod_annotation("transparent-proxy-overwrite-probes", "false",
        "the chart's `connectInject.transparentProxy.defaultOverwriteProbes` if the transparent \
         proxy is enabled",
        "like `probe-localhost`; with `false`, the ports of probes and hooks stay open without mTLS"),
];

/// Annotations and labels that users set on other objects: name, object kind, description.
#[rustfmt::skip]
pub const OTHERS: &[[&str; 3]] = &[
    ["connect-inject", "Namespace, label",
        "default for pods in the namespace that lack the annotation"],
    ["qualified-names", "Namespace, label",
        "whether the namespace's services are named [`NAME.NAMESPACE`](namespaces.md)"],
    ["transparent-proxy", "Namespace, label",
        "default for pods in the namespace that lack the annotation"],
    ["service-ignore", "Service, label",
        "if `true`, pods do not take their service name from this Service"],
    ["service-sync", "Service", "whether `syncCatalog` registers it; the chart sets the default"],
    ["service-name", "Service", "name of the synced service"],
    ["service-port", "Service", "port of the synced service, by number or name"],
    ["service-tags", "Service", "tags of the synced service"],
    ["service-meta-*", "Service", "metadata of the synced service"],
    ["service-weight", "Service", "DNS weight of the synced service"],
    ["migrate-entry", "custom resource", "if `true`, the object adopts an existing config entry"],
    ["peering-version", "PeeringAcceptor, PeeringDialer",
        "a higher number [renews the token](peering.md#renew-a-token)"],
    ["gateway-replicas", "Gateway",
        "fixed number of pods, from 0 to 1000; without it, an autoscaler may scale within the \
         chart's range"],
    ["gateway-service-type", "Gateway",
        "type of the Service: `LoadBalancer`, `NodePort` or `ClusterIP`; the chart sets the \
         default"],
    ["gateway-workload-name", "Gateway",
        "[name](../reference/gateway-api.md#names) of a new Gateway's objects and mesh service"],
    ["gateway-load-balancer-class", "Gateway", "`loadBalancerClass` of a new Service"],
    ["gateway-external-traffic-policy", "Gateway",
        "`externalTrafficPolicy` of the Service: `Cluster` or `Local`"],
    ["gateway-source-ranges", "Gateway",
        "`loadBalancerSourceRanges` of the Service, separated by commas"],
    ["gateway-node-ports", "Gateway", "node port for each listener port, as in `80:30080,443:30443`"],
    ["gateway-priority-class", "Gateway", "`priorityClassName` of the pods"],
    ["gateway-shutdown-delay-seconds", "Gateway",
        "time in which a terminating pod still accepts connections; the default is 5"],
    ["gateway-trusted-hops", "Gateway",
        "number of HTTP proxies in front of the gateway; needs `gateway-trusted-proxies`"],
    ["gateway-trusted-proxies", "Gateway",
        "networks that may send forwarded headers or the PROXY protocol, separated by commas"],
    ["gateway-proxy-protocol", "Gateway", "if `true`, all listeners require the PROXY protocol"],
    ["sidecar-proxy-cpu-request", "Gateway", "CPU request of each gateway pod"],
    ["sidecar-proxy-cpu-limit", "Gateway", "CPU limit of each gateway pod"],
    ["sidecar-proxy-memory-request", "Gateway", "memory request of each gateway pod"],
    ["sidecar-proxy-memory-limit", "Gateway", "memory limit of each gateway pod"],
    ["gateway-kind", "gateway pod",
        "`terminating-gateway`, `ingress-gateway` or `mesh-gateway`; applies only in the chart's \
         namespace"],
    ["gateway-consul-service-name", "gateway pod", "the gateway's service name"],
    ["mesh-gateway-container-port", "gateway pod",
        "port on which a mesh gateway listens; the default is 8443"],
    ["gateway-wan-address-source", "gateway pod",
        "source of the [WAN address](datacenters.md#connect-separate-pod-networks): `Service`, \
         `NodeIP`, `NodeName` or `Static`"],
    ["gateway-wan-address-static", "gateway pod", "WAN address for the source `Static`"],
    ["gateway-wan-port", "gateway pod",
        "port of the WAN address; the default is the Service's port for the source `Service`, \
         otherwise the gateway's port"],
];

/// Annotations and labels that the operator sets.
#[rustfmt::skip]
pub const WRITTEN: &[[&str; 2]] = &[
    ["connect-inject-status",
        "annotation and label of pods with a sidecar: `injected`; label of gateway pods: \
         `gateway`"],
    ["connect-inject-managed-by", "label of pods with a sidecar: `lictor-operator`"],
    ["transparent-proxy-status", "annotation of pods that have `transparent-proxy`: `enabled`"],
    ["container-ports", "numbers of the named container ports that upstreams refer to"],
    ["sidecar-services", "service names of a multi-service pod, fixed at creation"],
    ["sidecar-digest", "digest of the injected containers"],
    ["redirect-rules", "rules that the [CNI plugin](cni.md) installs in a transparent pod"],
    ["prometheus-status",
        "label of transparent pods with `prometheus.io/scrape`: `merged`, or the reason why \
         Prometheus cannot scrape the pod"],
    ["gateway",
        "annotation of a Gateway's Deployment, Service and ServiceAccount: the Gateway's name"],
    ["gateway-digest", "digest of the fields that the operator applied to these objects"],
    ["gateway-configured-replicas", "the replica setting that a gateway's Deployment last received"],
    ["gateway-account-uid",
        "UID of a gateway pod's ServiceAccount; a new account replaces the pods"],
    ["peering-token", "label of a PeeringAcceptor's Secret, with Consul's prefix: `true`"],
    ["peering-token-id", "annotation that ties this Secret to the servers' current token"],
];

/// Annotations that Consul on Kubernetes sets. Manifests copied from its pods contain them.
const CONSUL_WRITTEN_ANNOTATIONS: [&str; 4] =
    ["original-pod", "consul-k8s-version", "connect-k8s-version", "redirect-traffic-config"];

/// Consul pod annotations that lictor ignores: name, the value that matches lictor's fixed behavior
/// (and causes no warning), and the reason.
#[rustfmt::skip]
pub(crate) const WITHOUT_EFFECT: &[[&str; 3]] = &[
    ["consul-dns", "false", "cluster DNS resolves the mesh domain"],
    ["enable-consul-dataplane-as-sidecar", "true",
        "the sidecar always starts first and stops last"],
    ["sidecar-proxy-lifecycle-startup-grace-period-seconds", "0",
        "the application starts once the sidecar is ready"],
    ["merged-metrics-port", "", "all metrics are served on prometheus-scrape-port"],
    ["prometheus-ca-*", "", "metrics are served without TLS"],
    ["prometheus-cert-file", "", "metrics are served without TLS"],
    ["prometheus-key-file", "", "metrics are served without TLS"],
    ["consul-sidecar-user-volume*", "", "the sidecar reads no user-supplied files"],
    ["connect-inject-mount-volume", "", "lictor provides no files to other containers"],
    ["consul-sidecar-access-log-*", "", "the sidecar already logs each connection"],
    ["envoy-extra-args", "", "the sidecar is not Envoy"],
    ["gateway-*", "",
        "a pod with a sidecar cannot be a gateway; use a Gateway resource or the chart's gateways"],
    ["mesh-gateway-container-port", "", "use the chart value meshGateway.containerPort"],
    ["consul-namespace", "", "a pod's [namespace](namespaces.md) in the mesh follows from its Kubernetes namespace"],
    ["dual-stack", "", "the sidecar listens on IPv4 and IPv6"],
    ["mesh-inject", "", "use connect-inject instead"],
    ["telemetry-collector*", "", "there is no telemetry collector"],
];

/// Returns whether `name` matches the pattern `row`, which may end in `*`.
fn matches_pattern(row: &str, name: &str) -> bool {
    row.strip_suffix('*').map_or(row == name, |stem| name.starts_with(stem))
}

/// Returns a valid example of the pod annotation `name`, as a line of YAML.
pub fn example(name: &str) -> Option<String> {
    let value = PODS.iter().find(|row| matches_pattern(row.name, name))?.example;
    let quote = if value.contains('"') { '\'' } else { '"' };
    Some(format!("{LICTOR_PREFIX}{name}: {quote}{value}{quote}"))
}

/// Returns a warning for the first of lictor's annotations that has no effect on a Gateway. Those of
/// Services count as known, because the chart can copy them to the Gateway's Service.
pub fn ignored_gateway_annotation(pairs: &Pairs) -> Option<String> {
    let rows =
        |kind: &'static str| OTHERS.iter().filter(move |row| row[1] == kind).map(|row| row[0]);
    let mut names = pairs.keys().filter_map(|key| key.strip_prefix(LICTOR_PREFIX));
    let unknown = names.find(|name| {
        !rows("Gateway").chain(rows("Service")).any(|row| matches_pattern(row, name))
    })?;
    let known = Vec::from_iter(rows("Gateway")).join(", ");
    Some(format!(
        "the annotation {LICTOR_PREFIX}{unknown} has no effect on a Gateway: use one of {known}"
    ))
}

/// Returns a warning for each pod annotation that has no effect.
pub fn ignored_annotation_warnings(pairs: &Pairs) -> Vec<String> {
    // Skip empty values, because Helm templates often render them for unset options.
    let given = pairs.iter().filter(|(_, value)| !value.is_empty());
    let warnings = given.filter_map(|(key, value)| {
        let name = key.strip_prefix(LICTOR_PREFIX).or_else(|| key.strip_prefix(CONSUL_PREFIX))?;
        if WRITTEN.iter().any(|[row, _]| *row == name) {
            return None;
        }
        if let Some([_, anyway, why]) =
            WITHOUT_EFFECT.iter().find(|[row, ..]| matches_pattern(row, name))
        {
            let is_so = value == anyway
                || parse_bool(value).is_some_and(|value| parse_bool(anyway) == Some(value));
            return (!is_so).then(|| format!("{key} has no effect here: {why}"));
        }
        let is_known = PODS.iter().any(|row| matches_pattern(row.name, name))
            || CONSUL_WRITTEN_ANNOTATIONS.contains(&name);
        (!is_known).then(|| format!("{key} is unknown on pods and has no effect"))
    });
    warnings.collect()
}

#[cfg(test)]
mod tests;
