//! Defaults for keys that the configuration file omits.
//!
//! INVARIANT: the sidecar defaults equal the sidecar's built-in pod defaults (`sidecar/src/flags`),
//! because the webhook sets environment variables only for values that differ.

use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use lictor_api::contract::{DEFAULT_DATACENTER, DEFAULT_DOMAIN, POD_METRICS_PORT, TOKEN_AUDIENCE};

use super::{
    Config, Dns, GatewayApi, Inject, Lifecycle, Metrics, NodePortSyncType, Peering, Servers,
    Sidecar, SyncCatalog, TransparentProxy, Webhook,
};

/// The unspecified address. Listens on both IPv4 and IPv6 where available.
const UNSPECIFIED_ADDRESS: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

impl Default for Config {
    fn default() -> Self {
        Self {
            namespace: "lictor".to_owned(),
            fullname: "lictor".to_owned(),
            pod_name: "lictor-operator".to_owned(),
            cluster: String::new(),
            former_cluster: None,
            datacenter: DEFAULT_DATACENTER.to_owned(),
            domain: DEFAULT_DOMAIN.to_owned(),
            token_file: PathBuf::from("/var/run/lictor/token"),
            audience: TOKEN_AUDIENCE.to_owned(),
            servers: Servers::default(),
            webhook: Webhook::default(),
            health_listen: SocketAddr::new(UNSPECIFIED_ADDRESS, 8080),
            log_level: "info".to_owned(),
            log_json: false,
            cni_namespace: None,
            inject: Inject::default(),
            sidecar: Sidecar::default(),
            dns: Dns::default(),
            sync_catalog: SyncCatalog::default(),
            gateway_api: GatewayApi::default(),
            peering: Peering::default(),
        }
    }
}

impl Default for Servers {
    fn default() -> Self {
        let (https, grpc, name) = (Vec::new(), String::new(), String::new());
        Self {
            https,
            grpc,
            name,
            external: false,
            federated: false,
            make_keys: true,
            encryption_key_secret: None,
        }
    }
}

impl Default for Webhook {
    fn default() -> Self {
        let listen = SocketAddr::new(UNSPECIFIED_ADDRESS, 9443);
        Self { service: String::new(), configuration: String::new(), listen }
    }
}

impl Default for Sidecar {
    fn default() -> Self {
        let quantities = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect()
        };
        let resources = [
            ("requests".to_owned(), quantities(&[("cpu", "10m"), ("memory", "16Mi")])),
            ("limits".to_owned(), quantities(&[("memory", "64Mi")])),
        ];
        Self {
            image: concat!("localhost/lictor-sidecar:", env!("CARGO_PKG_VERSION")).to_owned(),
            image_pull_policy: String::new(),
            image_pull_secrets: Vec::new(),
            run_as_user: Some(65532),
            resources: resources.into(),
            metrics: Metrics::default(),
            lifecycle: Lifecycle::default(),
            transparent_proxy: TransparentProxy::default(),
            hook_sources: Vec::new(),
            startup_failure_seconds: 600,
            liveness_failure_seconds: 0,
            concurrency: 0,
            post_quantum: true,
            log_level: "info".to_owned(),
            log_json: false,
        }
    }
}

impl Default for Metrics {
    fn default() -> Self {
        let path = "/metrics".to_owned();
        Self {
            enabled: false,
            address: UNSPECIFIED_ADDRESS,
            port: POD_METRICS_PORT,
            path,
            merging: false,
        }
    }
}

impl Default for Lifecycle {
    fn default() -> Self {
        Self {
            drain_listeners: true,
            shutdown_grace_period_seconds: 30,
            graceful_port: 20600,
            graceful_shutdown_path: "/graceful_shutdown".to_owned(),
            graceful_startup_path: "/graceful_startup".to_owned(),
        }
    }
}

impl Default for TransparentProxy {
    fn default() -> Self {
        Self { enabled: false, overwrite_probes: true, caller_address: true, cni: false }
    }
}

impl Default for SyncCatalog {
    fn default() -> Self {
        Self {
            enabled: false,
            default: true,
            prefix: String::new(),
            tag: "k8s".to_owned(),
            node: String::new(),
            namespace_suffix: true,
            node_port_sync_type: NodePortSyncType::default(),
            cluster_ip_services: true,
            load_balancer_endpoints: false,
            allowed_namespaces: Vec::new(),
            denied_namespaces: Vec::new(),
        }
    }
}
