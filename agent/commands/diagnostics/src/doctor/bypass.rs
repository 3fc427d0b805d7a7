//! The check of `lictor doctor` for Kubernetes traffic that can bypass the mesh.

use std::collections::BTreeMap;

use lictor_api::{
    client::Client,
    contract::{META_POD_UID, POD_PROXY_PORT, SIDECAR_PROXY_SUFFIX, UNPROTECTED_PODS_CHECK_TYPE},
    types::health::HealthCheck,
};
use serde::de::IgnoredAny;

use crate::diagnosis::{
    Fetched, Finding, Verdict, fetch,
    mtls::{MtlsModeSettings, STRICT_MTLS_ADVICE},
};

/// Maximum number of service names listed in one `lictor doctor` warning about mesh bypass.
const MAX_SERVICE_NAMES_PER_FINDING: usize = 5;

/// The services whose pods accept connections without mTLS.
#[derive(Debug, Default)]
pub(super) struct MeshBypassServices {
    /// Services with at least one pod that has no transparent proxy.
    pub(super) not_transparent: Vec<String>,
    /// Services that run in Kubernetes pods and are in permissive mTLS mode.
    pub(super) permissive: Vec<String>,
    /// The checks in which the operators list the pods that the mesh does not protect.
    pub(super) unprotected_pods: Vec<HealthCheck>,
}

impl MeshBypassServices {
    /// Fetches the services whose pods accept connections without mTLS. A failed request is treated
    /// as an empty list, because other `lictor doctor` checks report unresponsive servers.
    pub(super) async fn fetch(client: &Client) -> Self {
        let pods =
            format!("ServiceKind == \"connect-proxy\" and \"{META_POD_UID}\" in ServiceMeta");
        // Only a pod's first proxy shows whether the pod is transparent.
        let direct = format!(
            "{pods} and ServicePort == {POD_PROXY_PORT} and ServiceProxy.Mode != \"transparent\""
        );
        let checks = format!("Type == \"{UNPROTECTED_PODS_CHECK_TYPE}\"");
        let checks = [("filter", checks.as_str()), ("stale", "")];
        let (unprotected_pods, mut permissive, not_transparent, modes) = tokio::join!(
            fetch(client, "/v1/health/state/any", &checks, ""),
            fetch_proxied_service_names(client, &pods),
            fetch_proxied_service_names(client, &direct),
            MtlsModeSettings::fetch(client),
        );
        permissive.retain(|service| modes.is_permissive(service));
        Self { not_transparent, permissive, unprotected_pods: unprotected_pods.unwrap_or_default() }
    }

    /// Returns warnings about traffic that can bypass the mesh: one for each list of unprotected
    /// pods, one for services without a transparent proxy, and one for services in permissive mode.
    pub(super) fn bypass_warnings(&self) -> Vec<Finding> {
        let warning = |services: &[String], cause: &str, mend: &str| {
            let text = format!(
                "traffic of {} can bypass the mesh: {cause}",
                format_service_names(services)?
            );
            Some(Finding::new(Verdict::Warning, "bypass", text, mend))
        };
        let direct = warning(
            &self.not_transparent,
            "pods without a transparent proxy use mTLS and intentions only for their upstreams",
            "follow docs/kubernetes/adopt.md, and remove any setting that turns the transparent \
             proxy off, unless a NetworkPolicy closes their ports",
        );
        let cause = "permissive mode accepts connections without mTLS or intentions";
        let pods = self.unprotected_pods.iter();
        let pods = pods.map(|it| Finding::new(Verdict::Warning, "bypass", &it.output, &it.notes));
        pods.chain(direct).chain(warning(&self.permissive, cause, STRICT_MTLS_ADVICE)).collect()
    }
}

/// Fetches the names of the services whose sidecar proxies match the catalog filter `filter`. The
/// servers return only names, so the response does not grow with the number of pods.
async fn fetch_proxied_service_names(client: &Client, filter: &str) -> Vec<String> {
    let query = [("filter", filter), ("stale", "")];
    let proxies: Fetched<BTreeMap<String, IgnoredAny>> =
        fetch(client, "/v1/catalog/services", &query, "").await;
    let proxies = proxies.unwrap_or_default();
    proxies
        .keys()
        .filter_map(|name| name.strip_suffix(SIDECAR_PROXY_SUFFIX))
        .map(str::to_owned)
        .collect()
}

/// Joins service names with commas, and replaces those beyond [`MAX_SERVICE_NAMES_PER_FINDING`]
/// with a count. Returns `None` if `names` is empty.
fn format_service_names(names: &[String]) -> Option<String> {
    match names.split_at_checked(MAX_SERVICE_NAMES_PER_FINDING) {
        Some((first, rest)) if !rest.is_empty() => {
            Some(format!("{} and {} more services", first.join(", "), rest.len()))
        }
        _ => (!names.is_empty()).then(|| names.join(", ")),
    }
}
