//! The static listeners that publish Envoy's metrics and readiness.
//!
//! INVARIANT: every route matches one exact path. The admin API can stop Envoy and shows the ACL
//! token, so no other path may reach it.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::{Path, PathBuf},
};

use anyhow::Context;
use serde_json::{Value, json};

use super::{
    flags::PrometheusFlags,
    message::{extension, socket_address},
    read_ca,
    settings::Settings,
};
use crate::cli::connect_proxy::non_empty_flag;

const ADMIN_CLUSTER_NAME: &str = "self_admin";
const BACKEND_CLUSTER_NAME: &str = "prometheus_backend";
const PROMETHEUS_PATH: &str = "/stats/prometheus";

/// Static listeners, and the clusters to which they forward.
#[derive(Default)]
pub(super) struct AdminListeners {
    pub(super) listeners: Vec<Value>,
    pub(super) clusters: Vec<Value>,
}

impl AdminListeners {
    /// COMPAT: the names are Consul's, because they appear in metrics.
    pub(super) fn new(
        settings: &Settings,
        flags: &PrometheusFlags,
        admin_ip: IpAddr,
        admin: &Value,
    ) -> anyhow::Result<Self> {
        let (mut listeners, mut clusters) = (Vec::new(), Vec::new());
        if let Some(address) = settings.prometheus_address {
            let mut backend = ADMIN_CLUSTER_NAME;
            if let Some(port) = flags.prometheus_backend_port {
                backend = BACKEND_CLUSTER_NAME;
                clusters.push(cluster(backend, &local_address(admin_ip, port)));
            }
            let paths = [(flags.scrape_path(), PROMETHEUS_PATH)];
            let mut listener = listener("envoy_prometheus_metrics", address, backend, &paths);
            if let Some(tls) = transport_socket(flags)? {
                listener["filter_chains"][0]["transport_socket"] = tls;
            }
            listeners.push(listener);
        }
        if let Some(address) = settings.stats_address {
            let paths = [("/stats", "/stats"), (PROMETHEUS_PATH, PROMETHEUS_PATH)];
            listeners.push(listener("envoy_metrics", address, ADMIN_CLUSTER_NAME, &paths));
        }
        if let Some(address) = settings.ready_address {
            let paths = [("/ready", "/ready")];
            listeners.push(listener("envoy_ready", address, ADMIN_CLUSTER_NAME, &paths));
        }
        if !listeners.is_empty() {
            clusters.push(cluster(ADMIN_CLUSTER_NAME, admin));
        }
        // COMPAT: the user's own listeners may come with a cluster named `self_admin`.
        clusters.retain(|own| settings.clusters.iter().all(|given| given["name"] != own["name"]));
        Ok(Self { listeners, clusters })
    }
}

/// `paths` holds each public path with its path at the cluster.
fn listener(name: &str, address: SocketAddr, cluster: &str, paths: &[(&str, &str)]) -> Value {
    let mut routes = Vec::new();
    for (path, target) in paths {
        let route = json!({ "cluster": cluster, "prefix_rewrite": target });
        routes.push(json!({ "match": { "path": path }, "route": route }));
    }
    routes.push(json!({ "match": { "prefix": "/" }, "direct_response": { "status": 404 } }));
    let router = extension(
        "envoy.filters.http.router",
        "envoy.extensions.filters.http.router.v3.Router",
        json!({}),
    );
    let host = json!({ "name": name, "domains": ["*"], "routes": routes });
    let manager = extension(
        "envoy.filters.network.http_connection_manager",
        "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        json!({
            "stat_prefix": name,
            "codec_type": "HTTP1",
            "route_config": { "virtual_hosts": [host] },
            "http_filters": [router],
        }),
    );
    json!({
        "name": format!("{name}_listener"),
        "address": socket_address(address),
        "filter_chains": [{ "filters": [manager] }],
    })
}

/// Returns the address at which Envoy reaches a listener on its own host.
pub(super) fn local_address(ip: IpAddr, port: u16) -> Value {
    let ip = match ip {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        ip => ip,
    };
    socket_address(SocketAddr::new(ip, port))
}

fn cluster(name: &str, address: &Value) -> Value {
    let endpoint = json!({ "endpoint": { "address": address } });
    json!({
        "name": name,
        "type": "STATIC",
        "connect_timeout": "5s",
        "load_assignment": { "cluster_name": name, "endpoints": [{ "lb_endpoints": [endpoint] }] },
    })
}

/// Returns the TLS settings of the Prometheus listener, if the flags enable TLS.
fn transport_socket(flags: &PrometheusFlags) -> anyhow::Result<Option<Value>> {
    let certificate = non_empty_flag(&flags.prometheus_cert_file);
    let Some((certificate, key)) = certificate.zip(non_empty_flag(&flags.prometheus_key_file))
    else {
        return Ok(None);
    };
    let pair = json!({
        "certificate_chain": { "filename": certificate },
        "private_key": { "filename": key },
    });
    let mut context = json!({ "tls_certificates": [pair] });
    let ca_file = non_empty_flag(&flags.prometheus_ca_file);
    // Envoy cannot read a directory of CAs.
    if let Some(directory) = non_empty_flag(&flags.prometheus_ca_path) {
        let pem = read_ca(ca_file.map(PathBuf::from), Some(Path::new(directory)));
        let pem = pem.context("-prometheus-ca-path")?;
        context["validation_context"] = json!({ "trusted_ca": { "inline_string": pem } });
    } else if let Some(file) = ca_file {
        context["validation_context"] = json!({ "trusted_ca": { "filename": file } });
    }
    // COMPAT: Consul demands a CA flag, but its scrapers need no certificate.
    let tls = json!({ "common_tls_context": context, "require_client_certificate": false });
    let type_name = "envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext";
    Ok(Some(extension("tls", type_name, tls)))
}
