//! Annotation, label, metadata and container names that only the operator uses.
//!
//! Users, manifests and dashboards depend on these names, so they never change. Names shared with
//! sidecars or servers are in [`lictor_api::contract`]. Annotations and labels are given without
//! their prefix, which [`crate::annotations`] adds, and are documented for users in
//! [`crate::annotations::table`]. Most annotations that affect only the sidecar container are named
//! in `lictor-injection`.

pub use lictor_api::contract::META_EXTERNAL_SOURCE;
use lictor_api::contract::{
    LICTOR_PREFIX, META_K8S_CLUSTER, META_K8S_NAMESPACE, META_K8S_SERVICE_NAME, META_MANAGED_BY,
    META_POD_NAME, META_POD_UID, OPERATOR, POD_ADMIN_PORT, POD_PROXY_PORT,
};

// === Pod annotations that users set ===

/// Whether the pod gets a sidecar.
pub const INJECT: &str = "connect-inject";
/// Pod annotation that selects the Kubernetes Service from which the pod takes its service name.
/// `connect-service` takes precedence.
pub const KUBERNETES_SERVICE: &str = "kubernetes-service";
/// The application's ports, as numbers or container port names.
pub const SERVICE_PORT: &str = "connect-service-port";
/// Annotation with the ranges of ports that mesh callers may reach without a further declaration.
pub const INBOUND_PORT_RANGES: &str = "inbound-port-ranges";
/// The port that receives mesh traffic. Defaults to the first port.
pub const SERVICE_DEFAULT_PORT: &str = "connect-service-default-port";
/// The instance's tags.
pub const SERVICE_TAGS: &str = "service-tags";
/// Prefix of annotations that become service metadata. The rest of the name is the key.
pub const SERVICE_META: &str = "service-meta-";
/// Whether the pod's connections are redirected to its sidecar. Also a Namespace label.
pub const TRANSPARENT_PROXY: &str = "transparent-proxy";
/// Proxy settings as a JSON object.
pub const PROXY_CONFIG: &str = "proxy-config-map";
/// The port of the application's own metrics, a number or the name of a container port.
pub const APP_METRICS_PORT: &str = "service-metrics-port";
/// The path of the application's own metrics.
pub const APP_METRICS_PATH: &str = "service-metrics-path";
/// A tag or meta value that is replaced by the pod's name.
pub const POD_NAME_VARIABLE: &str = "$POD_NAME";

// === labels ===

/// Service label that stops pods from taking their service name from this Service.
pub const SERVICE_IGNORE: &str = "service-ignore";
/// Annotation and label that the webhook sets on injected pods to [`INJECTED`].
pub const INJECT_STATUS: &str = "connect-inject-status";
/// Value of [`INJECT_STATUS`].
pub const INJECTED: &str = "injected";
/// Label that the webhook sets on injected pods. Names the program that registers them.
pub const INJECT_MANAGED_BY: &str = "connect-inject-managed-by";
/// Annotation that the webhook sets to [`ENABLED`] on pods whose connections are redirected.
pub const TRANSPARENT_STATUS: &str = "transparent-proxy-status";
/// Value of [`TRANSPARENT_STATUS`].
pub const ENABLED: &str = "enabled";
/// Annotation with a digest of the containers that the webhook injected.
pub const SIDECAR_DIGEST: &str = "sidecar-digest";
/// Pod label that records whether the webhook pointed a transparent proxy pod's `prometheus.io/`
/// annotations at the sidecar, or why it could not.
pub const SCRAPE_STATUS: &str = "prometheus-status";
/// Full key of the standard Kubernetes label for the program that manages an object.
pub const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
/// Full key of the standard Kubernetes label for the name of an application.
pub const APP_NAME_LABEL: &str = "app.kubernetes.io/name";
/// Full key of the standard Kubernetes label for the region of a node.
pub const REGION_LABEL: &str = "topology.kubernetes.io/region";
/// Full key of the standard Kubernetes label for the zone of a node.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// Full key of the label that holds the name of the Service that an EndpointSlice belongs to.
pub const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";

/// Returns the label selector of injected pods.
pub fn injected_pods() -> String {
    format!("{LICTOR_PREFIX}{INJECT_STATUS}={INJECTED}")
}

/// Returns the label selector of injected pods and gateway pods.
pub fn registered_pods() -> String {
    format!("{LICTOR_PREFIX}{INJECT_STATUS} in ({INJECTED},{GATEWAY_POD})")
}

// === Objects that the operator creates ===

/// Full key of an annotation on each copy of the root CA ConfigMap. Its value is the Helm release
/// that wrote the copy.
pub const RELEASE: &str = "lictor.dev/release";
/// Server-side apply field manager for the webhook's `caBundle`. It differs from the operator's
/// other field manager, so that neither removes the other's fields.
pub const CA_BUNDLE_MANAGER: &str = "lictor-operator-webhook";

// === Injected pods ===

/// Name of the sidecar's container.
pub const SIDECAR: &str = "lictor-sidecar";
/// Path of the program in the sidecar image.
pub const SIDECAR_PROGRAM: &str = "/lictor-sidecar";
/// Name of the init container that installs the redirect rules, or checks that the CNI plugin did.
pub const REDIRECT: &str = "lictor-redirect";
/// Name of the volume with the sidecar's token, the root CA certificates, and the pod's annotations
/// and labels.
pub const VOLUME: &str = "lictor-sidecar";
/// Name of the in-memory volume with which the sidecar restarts while the servers are down.
pub const STATE_VOLUME: &str = "lictor-sidecar-state";
/// Port of the sidecar's optional HTTP readiness probe. COMPAT: same as Consul on Kubernetes.
pub const READY_PORT: u16 = 21000;
/// Default user ID of the sidecar image.
pub const SIDECAR_IMAGE_UID: u32 = 65532;
/// The sysctl that sets the lowest port on which an unprivileged process can listen.
pub const UNPRIVILEGED_PORT_SYSCTL: &str = "net.ipv4.ip_unprivileged_port_start";
/// Sidecar ports that cannot be changed. Applications and upstreams must not use them.
pub const FIXED_PORTS: [u16; 2] = [POD_ADMIN_PORT, POD_PROXY_PORT];

// === Gateway API ===

/// The `controllerName` of the GatewayClasses that the operator implements.
pub const GATEWAY_CONTROLLER: &str = "lictor.dev/gateway-controller";
/// Value of the label [`INJECT_STATUS`] on the pods of a Gateway.
pub const GATEWAY_POD: &str = "gateway";
/// Name of the proxy's container in a gateway pod.
pub const GATEWAY_CONTAINER: &str = "lictor-gateway";
/// Full key of the standard label for the Gateway that an object belongs to.
pub const GATEWAY_NAME_LABEL: &str = "gateway.networking.k8s.io/gateway-name";
/// Gateway annotation: a fixed number of pods.
pub const GATEWAY_REPLICAS: &str = "gateway-replicas";
/// Gateway annotation: the type of the Service.
pub const GATEWAY_SERVICE_TYPE: &str = "gateway-service-type";
// `annotations::table` describes these annotations of a Gateway.
pub const GATEWAY_WORKLOAD_NAME: &str = "gateway-workload-name";
pub const GATEWAY_LOAD_BALANCER_CLASS: &str = "gateway-load-balancer-class";
pub const GATEWAY_TRAFFIC_POLICY: &str = "gateway-external-traffic-policy";
pub const GATEWAY_SOURCE_RANGES: &str = "gateway-source-ranges";
pub const GATEWAY_NODE_PORTS: &str = "gateway-node-ports";
pub const GATEWAY_PRIORITY_CLASS: &str = "gateway-priority-class";
pub const GATEWAY_SHUTDOWN_DELAY: &str = "gateway-shutdown-delay-seconds";
pub const GATEWAY_TRUSTED_HOPS: &str = "gateway-trusted-hops";
pub const GATEWAY_TRUSTED_PROXIES: &str = "gateway-trusted-proxies";
pub const GATEWAY_PROXY_PROTOCOL: &str = "gateway-proxy-protocol";
/// Full key of an annotation on a gateway's Deployment. Only a change of its value overrides the
/// scaling of others.
pub const GATEWAY_CONFIGURED_REPLICAS: &str = "lictor.dev/gateway-configured-replicas";
/// Full key of an annotation on a Gateway's objects. Its value is the Gateway's name, which may be
/// too long for [`GATEWAY_NAME_LABEL`].
pub const GATEWAY_OWNER: &str = "lictor.dev/gateway";
/// Full key of an annotation with a digest of the fields that the operator applied to the object.
pub const GATEWAY_DIGEST: &str = "lictor.dev/gateway-digest";
/// Full key of an annotation on gateway pods. Its value is the UID of their ServiceAccount.
pub const GATEWAY_ACCOUNT_UID: &str = "lictor.dev/gateway-account-uid";

/// Returns the label selector of the Deployments, Services and ServiceAccounts of Gateways.
pub fn gateway_objects() -> String {
    format!("{MANAGED_BY_LABEL}={OPERATOR},{GATEWAY_NAME_LABEL}")
}

// === The chart's gateways ===

/// Pod annotation: `terminating-gateway`, `ingress-gateway` or `mesh-gateway`.
pub const GATEWAY_KIND: &str = "gateway-kind";
/// Pod annotation: the gateway's name in the catalog, which is also that of its config entry.
pub const GATEWAY_SERVICE_NAME: &str = "gateway-consul-service-name";
/// Pod annotation: the port on which a mesh gateway listens.
pub const GATEWAY_CONTAINER_PORT: &str = "mesh-gateway-container-port";
/// Pod annotation: the source of the address at which other datacenters reach the gateway.
pub const GATEWAY_WAN_SOURCE: &str = "gateway-wan-address-source";
/// Pod annotation: the address for the source `Static`.
pub const GATEWAY_WAN_STATIC: &str = "gateway-wan-address-static";
/// Pod annotation: the port at which other datacenters reach the gateway.
pub const GATEWAY_WAN_PORT: &str = "gateway-wan-port";

// === catalog ===

/// Tag of the service address at which other datacenters reach an instance.
pub const WAN_ADDRESS_TAG: &str = "wan";
/// Full key of an annotation on the leader election Lease. Its value is the name that identifies
/// this Kubernetes cluster in catalog metadata.
pub const LEASE_CLUSTER: &str = "lictor.dev/cluster";
/// Appended to a Kubernetes node's name to form the name of the catalog node that holds its pods.
pub const VIRTUAL_NODE_SUFFIX: &str = "-virtual";
/// Service metadata keys that only the operator may set.
pub const RESERVED_META: [&str; 6] = [
    META_POD_NAME,
    META_POD_UID,
    META_K8S_NAMESPACE,
    META_K8S_SERVICE_NAME,
    META_MANAGED_BY,
    META_K8S_CLUSTER,
];

// === Services and cluster DNS ===

/// Service annotation: whether to sync the Service to the catalog.
pub const SYNC: &str = "service-sync";
/// Service annotation: the name in the catalog.
pub const SYNC_NAME: &str = "service-name";
/// Service annotation: the port to register, by name or number.
pub const SYNC_PORT: &str = "service-port";
/// Service annotation: the DNS weight of the instances.
pub const SYNC_WEIGHT: &str = "service-weight";
/// Full annotation key on the `kube-dns` ConfigMap. Names the stub domain that the operator added.
pub const STUB_DOMAIN: &str = "lictor.dev/stub-domain";

// === config entries ===

/// Annotation that lets a custom resource adopt an existing config entry when set to `true`.
pub const MIGRATE_ENTRY: &str = "migrate-entry";
/// Value of [`META_EXTERNAL_SOURCE`].
pub const KUBERNETES: &str = "kubernetes";
/// Metadata key on a service instance created from a Registration resource. The value is the
/// resource's `UID/GENERATION`, followed by `/CHECK_ID` if the resource defines a check. On
/// the `exported-services` entry, the value is a digest of the exports.
pub const META_REVISION: &str = "k8s-revision";
/// Finalizer that older releases set on ServiceIntentions. Consul on Kubernetes sets it on all
/// kinds.
pub const FORMER_FINALIZER: &str = "finalizers.consul.hashicorp.com";

// === peerings ===

/// Annotation of a PeeringAcceptor or PeeringDialer. A higher number renews the peering's token.
pub const PEERING_VERSION: &str = "peering-version";
/// Label of a Secret with a peering token.
pub const PEERING_TOKEN: &str = "peering-token";
/// Annotation of a generated token's Secret. Equals the peering's [`META_PEERING_TOKEN_ID`].
pub const PEERING_TOKEN_ID: &str = "peering-token-id";
/// Peering metadata key: the kind of the resource that created the peering.
pub const META_KIND: &str = "k8s-kind";
/// Peering metadata key: the UID of that resource.
pub const META_UID: &str = "k8s-uid";
/// Peering metadata key: a random ID of a generated token, or the digest of a used token.
pub const META_PEERING_TOKEN_ID: &str = "k8s-token-id";
/// Peering metadata key: the resource's [`PEERING_VERSION`] at the time of the token.
pub const META_PEERING_VERSION: &str = "k8s-peering-version";

// === own kinds ===

/// The API group and version of lictor's own kinds.
pub const OWN_GROUP: &str = "lictor.dev";
pub const OWN_VERSION: &str = "v1alpha1";
