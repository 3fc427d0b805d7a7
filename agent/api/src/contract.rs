//! Names shared between lictor's programs, such as gossip tags, metadata keys and check IDs.
//!
//! These values must never change. The writer and the reader are different programs, and they run
//! different versions during an upgrade. Names from Consul and Consul on Kubernetes are kept,
//! because other tools read them.
//!
//! Message formats are defined in [`crate::types`] and the `.proto` files, and gRPC metadata keys
//! in [`crate::mesh`]. A name that only one crate uses belongs in that crate.

// HTTP response headers

/// Set when ACLs removed results from the response. Only callers with a token receive this header.
pub const FILTERED_HEADER: &str = "x-consul-results-filtered-by-acls";
/// Set when the caller has no token and ACLs could be hiding results. Read by the CLI and the web
/// UI.
pub const MAY_BE_FILTERED_HEADER: &str = "x-lictor-results-may-be-filtered";

// Catalog entries that the leader maintains for gossip members

/// ID of the check that reflects a member's gossip liveness.
///
/// The leader writes it when reconciling the catalog with the gossip pool. Anti-entropy skips it,
/// health queries include it, and sessions depend on it by default.
pub const SERF_CHECK_ID: &str = "serfHealth";
/// Name of the check [`SERF_CHECK_ID`]. Written by the leader, read by UIs.
pub const SERF_CHECK_NAME: &str = "Serf Health Status";
/// HTTP response header of a configuration reload. It lists the changed configuration keys that
/// take effect only after a restart.
pub const RESTART_REQUIRED_HEADER: &str = "x-lictor-restart-required";
/// Name and ID of the service that the leader registers for each server. DNS uses its instances as
/// name servers, and anti-entropy skips it.
pub const CONSUL_SERVICE: &str = "consul";
/// Node metadata with the names in a server's certificates, separated by commas. The prefix is
/// reserved, so `node_meta` cannot set it.
pub const META_SERVER_NAMES: &str = "consul-server-names";
/// Gossip tag with the agent's role: [`ROLE_SERVER`] or [`ROLE_CLIENT`].
pub const TAG_ROLE: &str = "role";
/// Value of [`TAG_ROLE`] for a server.
pub const ROLE_SERVER: &str = "consul";
/// Value of [`TAG_ROLE`] for a client agent.
pub const ROLE_CLIENT: &str = "node";

/// Gossip tag with a server's cluster ID. Absent until the cluster has an ID.
pub const TAG_CLUSTER: &str = "cluster";

// Catalog entries that the operator registers

/// Service meta key for the UID of the instance's pod. Servers use it to identify callers of `Sign`
/// and `Watch`. Only the operator may write or remove an instance that has this key.
pub const META_POD_UID: &str = "pod-uid";
/// Metadata key with the name in a pod's certificate. Set only on an alias, which registers the pod
/// under the name of a Service that selects it.
pub const META_POD_IDENTITY: &str = "k8s-pod-identity";
/// Service meta key for the name of the instance's pod. Written by the operator. Servers compare it
/// with the caller's token.
pub const META_POD_NAME: &str = "pod-name";
/// Service meta key for the namespace of the instance's pod. A newly elected operator reads it to
/// find the namespace that owns a service name. Servers compare it with the caller's token.
pub const META_K8S_NAMESPACE: &str = "k8s-namespace";
/// Service meta key for the instance's Kubernetes Service. Written by the operator for other tools.
pub const META_K8S_SERVICE_NAME: &str = "k8s-service-name";
/// Meta key for the name of the Kubernetes cluster that owns a service instance, an agentless node
/// or a config entry. An operator does not modify entries of other clusters.
pub const META_K8S_CLUSTER: &str = "k8s-cluster";
/// Meta key for the system that created a service instance or a config entry. Read by UIs.
pub const META_EXTERNAL_SOURCE: &str = "external-source";
/// Config entry meta key for the datacenter of the operator that manages the entry.
pub const META_SOURCE_DATACENTER: &str = "consul.hashicorp.com/source-datacenter";
/// Config entry meta key for the custom resource that defines the entry, as `namespace/name`.
pub const META_K8S_RESOURCE: &str = "k8s-resource";
/// Meta key of intentions from a namespace without qualified names. Lists the wildcard and
/// restricting sources that keep their meaning if the namespace is converted.
pub const META_K8S_PINNED_SOURCES: &str = "k8s-pinned-sources";
/// Description of a deny source such as `*.shop` or `web.shop` that the operator adds for a namespace
/// with plain names. Servers also apply such a source to the namespace's matching names that the
/// entry does not list yet.
pub const NEW_NAMES_SOURCE_DESCRIPTION: &str = "Added by the operator to cover new service names";
/// Service meta key for the program that registered the instance. Servers treat an instance as a
/// pod only if the operator registered it.
pub const META_MANAGED_BY: &str = "managed-by";
/// The operator's name, used as the value of [`META_MANAGED_BY`] and as its Kubernetes field
/// manager.
pub const OPERATOR: &str = "lictor-operator";
/// Node meta key, set to `true` on a node that represents a Kubernetes node and runs no agent. Only
/// the operator may write such a node.
pub const META_SYNTHETIC_NODE: &str = "synthetic-node";
/// Name of the check that the operator registers for an instance. Shown by UIs.
pub const K8S_CHECK_NAME: &str = "Kubernetes Readiness Check";
/// Type of the check that the operator registers for an instance. Read by other tools.
pub const K8S_CHECK_TYPE: &str = "kubernetes-readiness";
/// Type of the checks in which the operator lists pods that the mesh does not protect. The output
/// names the pods, and the notes give the fix. Read by `lictor doctor`.
pub const UNPROTECTED_PODS_CHECK_TYPE: &str = "kubernetes-unprotected-pods";
/// Type of the check in which an operator lists the Gateways and routes with a problem.
pub const GATEWAY_STATUS_CHECK_TYPE: &str = "kubernetes-gateways";
/// Suffix appended to a service's ID and name to form those of its sidecar. Used by agents (for
/// `sidecar_service`), the operator and `lictor demo`.
pub const SIDECAR_PROXY_SUFFIX: &str = "-sidecar-proxy";
/// Name of the health check that tests whether a sidecar accepts connections. Agents register it
/// for `sidecar_service`, and `lictor explain` reads it. COMPAT: Consul uses the same name.
pub const SIDECAR_LISTENING_CHECK: &str = "Connect Sidecar Listening";
/// The start of the name of a sidecar's alias check. The service's ID follows.
pub const SIDECAR_ALIAS_CHECK: &str = "Connect Sidecar Aliasing ";
/// The only `Type` of intention source that servers accept. Written by the CLI and the operator,
/// and filled in by the state machine if omitted.
pub const SOURCE_TYPE_CONSUL: &str = "consul";

// Server names, ports and credentials

/// Default datacenter for agents, `lictor tls` and the operator.
pub const DEFAULT_DATACENTER: &str = "dc1";
/// Default DNS domain for agents, `lictor tls` and the operator.
pub const DEFAULT_DOMAIN: &str = "consul";
/// Default port of a server's gRPC TLS listener. The operator puts it in the server address of
/// sidecars, and sidecars assume it for an `https` address without a port.
pub const GRPC_TLS_PORT: u16 = 8503;

/// Returns the DNS name in the certificates of a datacenter's servers, such as `server.dc1.consul`.
/// Agents, the operator and sidecars verify this name.
pub fn server_name(datacenter: &str, domain: &str) -> String {
    format!("server.{datacenter}.{domain}")
}

/// ConfigMap with the mesh's root certificates. Servers write it in their own namespace. The
/// operator copies it to other namespaces and mounts it into sidecars.
pub const ROOTS_CONFIG_MAP: &str = "lictor-roots";
/// Key of the root certificates in [`ROOTS_CONFIG_MAP`], and their file name in [`POD_FILES`].
pub const ROOTS_KEY: &str = "roots.pem";
/// Audience of the projected service account tokens of sidecars and the operator. Requested by the
/// webhook and the chart, and verified by servers.
pub const TOKEN_AUDIENCE: &str = "lictor";

// Files, environment variables and ports that the webhook configures for a sidecar

/// Directory in which the webhook mounts a sidecar's files.
pub const POD_FILES: &str = "/var/run/lictor";
/// Mount path of the in-memory volume in which a pod's proxy saves its state.
pub const POD_STATE: &str = "/var/run/lictor-state";
/// File in [`POD_FILES`] with the projected service account token.
pub const TOKEN_FILE: &str = "token";
/// File in [`POD_FILES`] with the pod's annotations. The sidecar watches it for changes.
pub const ANNOTATIONS_FILE: &str = "annotations";
/// Environment variable with the pod's UID. When it is set, the sidecar runs in pod mode and uses
/// the files and ports defined in this module.
pub const ENV_POD_UID: &str = "POD_UID";
/// Environment variable with the server addresses.
pub const ENV_SERVERS: &str = "LICTOR_SERVERS";
/// Sidecar variable: `ADDR:PORT` of the metrics listener. The webhook sets this and the following
/// variables only to override a default.
pub const ENV_METRICS: &str = "LICTOR_METRICS";
/// Sidecar variable: HTTP path of the metrics endpoint.
pub const ENV_METRICS_PATH: &str = "LICTOR_METRICS_PATH";
/// Sidecar variable: URL of application metrics to merge with the sidecar's metrics.
pub const ENV_METRICS_MERGE: &str = "LICTOR_METRICS_MERGE";
/// Sidecar variable: time that open connections have to finish after SIGTERM, such as `30s`.
pub const ENV_DRAIN: &str = "LICTOR_DRAIN";
/// Sidecar variable: if `false`, inbound connections are still accepted while draining.
pub const ENV_DRAIN_LISTENERS: &str = "LICTOR_DRAIN_LISTENERS";
/// Sidecar variable: `ADDR:PORT` of the graceful startup and shutdown endpoints.
pub const ENV_LIFECYCLE: &str = "LICTOR_LIFECYCLE";
/// Sidecar variable: HTTP path that shuts the sidecar down.
pub const ENV_GRACEFUL_SHUTDOWN_PATH: &str = "LICTOR_GRACEFUL_SHUTDOWN_PATH";
/// Sidecar variable: HTTP path that responds once the sidecar is ready.
pub const ENV_GRACEFUL_STARTUP_PATH: &str = "LICTOR_GRACEFUL_STARTUP_PATH";
/// Sidecar variable: `ADDR:PORT` of the readiness endpoint that the kubelet probes.
pub const ENV_READY: &str = "LICTOR_READY";
/// How long a gateway keeps accepting connections after SIGTERM, such as `5s`.
pub const ENV_SHUTDOWN_DELAY: &str = "LICTOR_SHUTDOWN_DELAY";
/// Sidecar variable: comma-separated application probes to expose to the kubelet. Each has the form
/// `PORT=http://127.0.0.1:PORT/PATH` or `PORT=tcp://127.0.0.1:PORT`.
pub const ENV_EXPOSE: &str = "LICTOR_EXPOSE";
/// Sidecar variable: the [relays](crate::pod_relay) for kubelet's probes and hooks. A relay replaces
/// the item of [`ENV_EXPOSE`] that has the same port.
pub const ENV_RELAYS: &str = "LICTOR_RELAYS";
/// Sidecar variable: if `true`, a transparent pod may start before it has a service name.
pub const ENV_OPTIONAL_IDENTITY: &str = "LICTOR_OPTIONAL_IDENTITY";
/// Variable of `lictor-sidecar probe`: seconds to wait for a starting sidecar.
pub const ENV_PROBE_WAIT: &str = "LICTOR_PROBE_WAIT";
/// Sidecar variable: number of worker threads.
pub const ENV_THREADS: &str = "LICTOR_THREADS";
/// Sidecar variable: if `false`, post-quantum key exchange is not offered to other sidecars.
pub const ENV_POST_QUANTUM: &str = "LICTOR_POST_QUANTUM";
/// Sidecar variable: log level.
pub const ENV_LOG_LEVEL: &str = "LICTOR_LOG_LEVEL";
/// Sidecar variable: if `true`, logs are written as one JSON object per line.
pub const ENV_LOG_JSON: &str = "LICTOR_LOG_JSON";
/// Sidecar variable: if `true`, only annotations with [`LICTOR_PREFIX`] are read.
pub const ENV_IGNORE_CONSUL_ANNOTATIONS: &str = "LICTOR_IGNORE_CONSUL_ANNOTATIONS";
/// Sidecar variable: the [`server_name`] to verify.
pub const ENV_SERVER_NAME: &str = "LICTOR_SERVER_NAME";
/// Port of a sidecar's public listener in a pod. The operator registers this port.
pub const POD_PROXY_PORT: u16 = 20000;
/// Port of a sidecar's Prometheus metrics in a pod. The webhook declares it as a container port.
pub const POD_METRICS_PORT: u16 = 20200;
/// Loopback port of a sidecar's admin and readiness endpoints. The webhook rejects pods that use
/// it.
pub const POD_ADMIN_PORT: u16 = 19000;
/// Default loopback port to which an application's outbound connections are redirected. A sidecar's
/// registration can override it. The webhook rejects pods that use it. COMPAT: Consul's port.
pub const REDIRECTED_PORT: u16 = 15001;
/// Port to which the kernel redirects a transparent pod's inbound connections without mTLS. The
/// sidecar listens on it only in permissive mode. The webhook rejects transparent pods that use it.
pub const PLAINTEXT_PORT: u16 = 15006;
/// Variable of `lictor-sidecar redirect` that holds [`PLAINTEXT_PORT`]. The webhook does not use
/// the flag, because older sidecar images reject unknown flags.
pub const ENV_PLAINTEXT_PORT: &str = "LICTOR_PLAINTEXT_PORT";
/// User ID of the sidecar in transparent proxy pods. Its connections are not redirected. COMPAT:
/// same as Consul on Kubernetes.
pub const REDIRECTING_USER: u32 = 5995;
/// Variable that makes a transparent pod's application see its own address instead of its callers'.
pub const ENV_HIDE_CALLER_ADDRESS: &str = "LICTOR_HIDE_CALLER_ADDRESS";
/// Variable with the clients that may call a pod's HTTP hooks, separated by commas. See
/// [`HookSource`](crate::pod_relay::HookSource).
pub const ENV_HOOK_SOURCES: &str = "LICTOR_HOOK_SOURCES";
/// Variable with the address of a pod's node. It is set only with [`ENV_HOOK_SOURCES`].
pub const ENV_NODE_IP: &str = "LICTOR_NODE_IP";
/// A pod's rules redirect UDP datagrams for this loopback address to the same port of 127.0.0.1.
/// An unprivileged container uses this to check that the CNI plugin has installed the rules.
pub const RULES_CHECK_ADDRESS: std::net::SocketAddrV4 =
    std::net::SocketAddrV4::new(std::net::Ipv4Addr::new(127, 150, 0, 1), REDIRECTED_PORT);

// Annotations that both the operator and the sidecar read

/// Prefix of lictor's annotations and labels. Takes precedence over [`CONSUL_PREFIX`].
pub const LICTOR_PREFIX: &str = "lictor.dev/";
/// Prefix used by Consul on Kubernetes. Accepted as an alternative to [`LICTOR_PREFIX`].
pub const CONSUL_PREFIX: &str = "consul.hashicorp.com/";
/// Annotation with the pod's service name, set by users. The operator registers this service, and
/// the sidecar requests a certificate for it.
pub const ANNOTATION_SERVICE: &str = "connect-service";
/// Annotation with the comma-separated services of a pod that has several.
///
/// The webhook copies it from [`ANNOTATION_SERVICE`], so later edits of that annotation have no
/// effect. The services get consecutive public ports, starting at [`POD_PROXY_PORT`].
pub const ANNOTATION_SERVICES: &str = "sidecar-services";
/// Annotation with the pod's upstreams, in the syntax of [`crate::upstream`]. The webhook validates
/// it, and the sidecar watches it for changes.
pub const ANNOTATION_UPSTREAMS: &str = "connect-service-upstreams";
/// Annotation with the named container ports that [`ANNOTATION_UPSTREAMS`] refers to, as
/// comma-separated `NAME=NUMBER` pairs. Written by the webhook.
pub const ANNOTATION_PORTS: &str = "container-ports";
