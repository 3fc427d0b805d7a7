//! Operator configuration: one JSON file, which the chart renders from its values.
//!
//! The file is read once at startup, so a change requires a rollout of the Deployment. Missing keys
//! take the values in `defaults`. Unknown keys are rejected.

mod defaults;
mod gateway_api;
mod peering;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use lictor_api::{
    contract::{CONSUL_PREFIX, GRPC_TLS_PORT, LICTOR_PREFIX, META_K8S_CLUSTER, server_name},
    pod_relay::HookSource,
};
use serde::Deserialize;
use serde_json::Value;

pub use gateway_api::{GatewayApi, ServiceType};
pub use peering::Peering;

/// Kubernetes system namespaces.
const SYSTEM_NAMESPACES: [&str; 3] = ["kube-system", "kube-public", "kube-node-lease"];

/// A failure to load the configuration file.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("failed to read configuration file {path}")]
    Read { path: PathBuf, source: io::Error },
    /// The file is not valid JSON, or has an unknown key or an invalid value.
    #[error("invalid configuration file {path}")]
    Invalid {
        path: PathBuf,
        /// Includes the key and its position.
        source: serde_json::Error,
    },
}

/// Operator configuration.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Config {
    /// The release's namespace.
    pub namespace: String,
    /// The release's full name, which prefixes the names of its objects.
    pub fullname: String,
    /// Identity in leader election.
    #[serde(skip)]
    pub pod_name: String,
    /// Name of this cluster in the catalog (metadata key `k8s-cluster`). If empty, a unique name is
    /// derived from the UID of `kube-system`.
    pub cluster: String,
    /// The cluster's name before it was renamed. Set while the operator takes over the catalog
    /// records that still carry that name.
    #[serde(skip)]
    pub former_cluster: Option<String>,
    /// The servers' datacenter.
    pub datacenter: String,
    /// The servers' DNS domain.
    pub domain: String,
    /// Path of the projected ServiceAccount token that the operator presents to the servers.
    pub token_file: PathBuf,
    /// Audience of the projected tokens of injected sidecars.
    pub audience: String,
    pub servers: Servers,
    pub webhook: Webhook,
    /// HTTP listen address for `/healthz`, `/readyz` and `/metrics`.
    pub health_listen: SocketAddr,
    /// Log level, or per-module filter directives.
    pub log_level: String,
    /// Whether to log one JSON object per line.
    pub log_json: bool,
    /// Namespace of the CNI plugin's DaemonSet, if the release has one.
    pub cni_namespace: Option<String>,
    pub inject: Inject,
    pub sidecar: Sidecar,
    pub dns: Dns,
    pub sync_catalog: SyncCatalog,
    pub gateway_api: GatewayApi,
    pub peering: Peering,
}

/// Settings for connecting to the servers.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Servers {
    /// HTTPS addresses, `host:port`.
    pub https: Vec<String>,
    /// Comma-separated gRPC-TLS addresses (`host:port`) for sidecars.
    pub grpc: String,
    /// Name expected in the servers' certificate. Defaults to `server.DATACENTER.DOMAIN`.
    pub name: String,
    /// Whether the servers run outside this release and outlive it.
    pub external: bool,
    /// Whether the release's own servers federate with other datacenters.
    pub federated: bool,
    /// Whether the operator creates the Secret that the servers use to authenticate each other.
    pub make_keys: bool,
    /// Name of the Secret to create with the servers' encryption key.
    pub encryption_key_secret: Option<String>,
}

/// Admission webhook settings.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Webhook {
    /// Name of the webhook's Service.
    pub service: String,
    /// Name of the MutatingWebhookConfiguration whose `caBundle` the operator maintains.
    pub configuration: String,
    /// HTTPS listen address.
    pub listen: SocketAddr,
}

/// Selects the pods to inject and the naming of their services.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Inject {
    /// Whether pods without the annotation are injected, unless their namespace label is `false`.
    /// The webhook configuration enforces this. The operator uses it only to detect pods that
    /// missed injection.
    pub default: bool,
    /// Namespaces whose pods may be injected. If empty, all except the excluded namespaces.
    pub allowed_namespaces: Vec<String>,
    /// Label selector, in query syntax, for the namespaces whose pods may be injected. If empty,
    /// all namespaces match.
    pub namespace_selector: String,
    /// Namespaces that are never injected. The Kubernetes system namespaces and the release
    /// namespace are always excluded.
    pub excluded_namespaces: Vec<String>,
    /// Namespaces in which a NetworkPolicy allows only mTLS traffic to injected pods. In other
    /// namespaces, application ports are directly reachable.
    pub closed_namespaces: Vec<String>,
    /// Namespaces whose custom resources have the same rights as those in the release namespace.
    pub admin_namespaces: Vec<String>,
    /// Whether services are named `NAME-NAMESPACE`. Names from pod annotations get no suffix.
    pub namespace_suffix: bool,
    /// Whether a namespace that owns no name gets qualified names unless its label says otherwise.
    pub qualified_names: bool,
    /// Whether to ignore `consul.hashicorp.com/` annotations, so that Consul on Kubernetes can run
    /// in the same cluster.
    pub ignore_consul_annotations: bool,
    /// Whether connections that match no intention are allowed. Mirrors the servers' setting.
    pub allow_by_default: bool,
    /// Whether pods that missed their sidecar or their redirect rules are only reported, instead of
    /// also being replaced.
    pub keep_unprotected_pods: bool,
}

/// Defaults for injected sidecars. Pod annotations override them.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Sidecar {
    pub image: String,
    /// Image pull policy. If empty, the Kubernetes default applies.
    pub image_pull_policy: String,
    /// Pull secrets to add to the pod.
    pub image_pull_secrets: Vec<String>,
    /// User and group ID. `None` lets the cluster assign them, as OpenShift requires.
    pub run_as_user: Option<u32>,
    /// `requests` and `limits`, by resource name.
    pub resources: BTreeMap<String, BTreeMap<String, Value>>,
    pub metrics: Metrics,
    pub lifecycle: Lifecycle,
    pub transparent_proxy: TransparentProxy,
    /// The clients that may call a pod's relayed hooks. An empty list admits all.
    pub hook_sources: Vec<HookSource>,
    /// Startup timeout in seconds, including time spent waiting for the servers.
    pub startup_failure_seconds: u32,
    /// Seconds of failed liveness probes before a restart. 0 disables the probe.
    pub liveness_failure_seconds: u32,
    /// Number of worker threads. 0 means one per CPU, up to 2.
    pub concurrency: u8,
    /// Whether mTLS handshakes offer a post-quantum key exchange.
    pub post_quantum: bool,
    pub log_level: String,
    /// Whether to log one JSON object per line.
    pub log_json: bool,
}

/// Sidecar metrics settings.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Metrics {
    /// Whether pods are annotated for Prometheus.
    pub enabled: bool,
    /// Listen address. A loopback address restricts the metrics to the pod.
    pub address: IpAddr,
    pub port: u16,
    pub path: String,
    /// Whether to include the application's metrics.
    pub merging: bool,
}

/// Sidecar shutdown and startup settings.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Lifecycle {
    /// Whether to reject new mesh connections once shutdown starts.
    pub drain_listeners: bool,
    /// Seconds that open connections have to finish.
    pub shutdown_grace_period_seconds: u32,
    /// Loopback port that serves the graceful shutdown and startup paths.
    pub graceful_port: u16,
    /// A `POST` to this path stops the sidecar.
    pub graceful_shutdown_path: String,
    /// A `GET` of this path returns once the sidecar is ready.
    pub graceful_startup_path: String,
}

/// Settings for redirecting a pod's inbound and outbound connections through its sidecar.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct TransparentProxy {
    /// Default for pods that neither set the annotation nor inherit it from their namespace.
    pub enabled: bool,
    /// Whether kubelet probes of pods with a transparent proxy go through the sidecar.
    pub overwrite_probes: bool,
    /// Whether applications see their callers' addresses instead of their own.
    pub caller_address: bool,
    /// Whether the CNI plugin installs the redirection rules, instead of a privileged init
    /// container.
    pub cni: bool,
}

/// Cluster DNS settings.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Dns {
    /// Name of the release's DNS Service. The mesh domain is forwarded to its cluster IP.
    pub service: String,
    /// Whether the operator configures cluster DNS to forward the mesh domain.
    pub manage: bool,
}

/// Catalog sync settings. Catalog sync registers non-mesh Services, one instance per endpoint.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SyncCatalog {
    pub enabled: bool,
    /// Whether Services without the `service-sync` annotation are synced.
    pub default: bool,
    /// Prefix of each service name.
    pub prefix: String,
    /// Tag added to each instance.
    pub tag: String,
    /// Catalog node of the synced instances. Defaults to `k8s-sync-CLUSTER`.
    pub node: String,
    /// Whether services are named `NAME-NAMESPACE`.
    pub namespace_suffix: bool,
    pub node_port_sync_type: NodePortSyncType,
    /// Whether Services of type ClusterIP are registered.
    pub cluster_ip_services: bool,
    /// Whether to register the endpoints of a LoadBalancer Service instead of its external address.
    pub load_balancer_endpoints: bool,
    /// Namespaces to sync. If empty, all except the denied namespaces.
    pub allowed_namespaces: Vec<String>,
    /// Namespaces whose Services are not registered.
    pub denied_namespaces: Vec<String>,
}

/// The node address to register for a NodePort Service. The variant names match Consul's chart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub enum NodePortSyncType {
    /// The external IP if the node has one, otherwise the internal IP.
    #[default]
    ExternalFirst,
    ExternalOnly,
    InternalOnly,
}

impl Inject {
    /// Returns the annotation and label prefixes that the operator honors.
    pub fn prefixes(&self) -> &'static [&'static str] {
        match self.ignore_consul_annotations {
            true => &[LICTOR_PREFIX],
            false => &[LICTOR_PREFIX, CONSUL_PREFIX],
        }
    }
}

impl Config {
    /// Reads the configuration file at `path`.
    pub fn read(path: &Path, pod_name: String) -> Result<Self, ConfigError> {
        Ok(Self { pod_name, ..Self::parse(path)? }.with_derived_names())
    }

    /// Reads the configuration file at `path`, without deriving the names that it omits.
    pub fn parse(path: &Path) -> Result<Self, ConfigError> {
        let text = lictor_api::text_file::read_bytes(path)
            .map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
        serde_json::from_slice(&text)
            .map_err(|source| ConfigError::Invalid { path: path.to_owned(), source })
    }

    /// Derives defaults for the names and addresses that are empty.
    pub fn with_derived_names(mut self) -> Self {
        let fill = |value: &mut String, text: String| {
            if value.is_empty() {
                *value = text;
            }
        };
        let (name, namespace) = (&self.fullname, &self.namespace);
        fill(&mut self.servers.name, server_name(&self.datacenter, &self.domain));
        fill(&mut self.servers.grpc, format!("{name}-server.{namespace}.svc:{GRPC_TLS_PORT}"));
        if self.servers.https.is_empty() {
            self.servers.https = vec![format!("{name}-server.{namespace}.svc:8501")];
        }
        fill(&mut self.webhook.service, format!("{name}-webhook"));
        fill(&mut self.webhook.configuration, format!("{namespace}-{name}-injector"));
        fill(&mut self.dns.service, format!("{name}-dns"));
        self
    }

    /// Returns whether pods of `namespace` are never injected.
    pub fn excludes(&self, namespace: &str) -> bool {
        let lists = |list: &[String]| list.iter().any(|listed| listed == namespace);
        let Inject { allowed_namespaces: allowed, excluded_namespaces: excluded, .. } =
            &self.inject;
        namespace == self.namespace
            || SYSTEM_NAMESPACES.contains(&namespace)
            || lists(excluded)
            || !(allowed.is_empty() || lists(allowed))
    }

    /// Returns whether custom resources in `namespace` may configure any service and the whole
    /// mesh.
    pub fn is_admin_namespace(&self, namespace: &str) -> bool {
        namespace == self.namespace || self.inject.admin_namespaces.iter().any(|it| it == namespace)
    }

    /// Returns whether catalog metadata carries this cluster's current or former name.
    pub fn owns(&self, meta: &BTreeMap<String, String>) -> bool {
        meta.get(META_K8S_CLUSTER).is_some_and(|cluster| {
            *cluster == self.cluster || self.former_cluster.as_ref() == Some(cluster)
        })
    }

    /// Returns the release's unique identifier, `namespace/name`.
    pub fn release(&self) -> String {
        format!("{}/{}", self.namespace, self.fullname)
    }

    /// Returns the name of the operator's Deployment and ServiceAccount.
    pub fn operator_name(&self) -> String {
        format!("{}-operator", self.fullname)
    }

    /// Returns the name of the role that Helm keeps for the cleanup after an uninstall.
    pub fn cleanup_name(&self) -> String {
        format!("{}-cleanup", self.fullname)
    }

    /// Returns the name of the lease that the leader holds.
    pub fn lease_name(&self) -> String {
        self.operator_name()
    }

    /// Returns the name of the Secret that the servers use to authenticate each other.
    pub fn server_keys(&self) -> String {
        format!("{}-server-keys", self.fullname)
    }

    /// Returns the name of the Secret that holds the webhook's CA.
    pub fn webhook_secret(&self) -> String {
        format!("{}-operator-webhook-ca", self.fullname)
    }

    /// Returns the defaults, for tests. It lacks `#[cfg(test)]` because other crates' tests use it.
    pub fn for_tests() -> Self {
        Self { cluster: "kubernetes".to_owned(), ..Self::default() }.with_derived_names()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Config, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let read = Config::read(file.path(), "operator-0".to_owned());
        read.map_err(|error| lictor_api::error::chain(&error).to_string())
    }

    #[test]
    fn derives_names_from_release() {
        let config = read(r#"{"fullname": "mesh", "servers": {"https": ["a:1", "b:2"]}}"#).unwrap();
        assert_eq!(config.servers.https, ["a:1", "b:2"]);
        assert_eq!(config.servers.name, "server.dc1.consul");
        assert_eq!(config.servers.grpc, "mesh-server.lictor.svc:8503");
        assert_eq!(
            (config.lease_name(), config.pod_name),
            ("mesh-operator".into(), "operator-0".into())
        );
    }

    #[test]
    fn rejects_unknown_key_by_name() {
        let error = read(r#"{"sidecar": {"colour": "red"}}"#).unwrap_err();
        assert!(error.contains("colour") && error.contains("line 1"), "{error}");
    }

    #[test]
    fn errors_contain_no_rust_jargon() {
        const RUST_JARGON: [&str; 5] =
            ["invalid digit", "address syntax", "expected u", "..=", "(os"];
        let settings = [
            r#"{"healthListen": "8080"}"#,
            r#"{"sidecar": {"concurrency": 300}}"#,
            r#"{"sidecar": {"metrics": {"address": "x"}}}"#,
            r#"{"sidecar": {"metrics": {"port": 70000}}}"#,
            r#"{"sidecar": {"runAsUser": -1}}"#,
        ];
        let errors = settings.map(|text| read(text).unwrap_err());
        for message in errors {
            assert!(!RUST_JARGON.iter().any(|word| message.contains(word)), "{message}");
        }
    }

    #[test]
    fn system_namespaces_and_the_release_are_excluded() {
        let mut config = Config::for_tests();
        config.inject.excluded_namespaces = vec!["ci".into()];
        for namespace in ["kube-system", "lictor", "ci"] {
            assert!(config.excludes(namespace), "{namespace}");
        }
        assert!(!config.excludes("default"));
        config.inject.allowed_namespaces = vec!["shop".into()];
        assert!(config.excludes("default") && !config.excludes("shop"));
    }
}
