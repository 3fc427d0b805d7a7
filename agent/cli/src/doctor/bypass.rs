//! The check of `lictor doctor` for Kubernetes traffic that can bypass the mesh.

use std::collections::BTreeMap;

use lictor_api::{
    client::Client,
    contract::{META_POD_UID, POD_PROXY_PORT, SIDECAR_PROXY_SUFFIX},
};
use serde::de::IgnoredAny;

use crate::diagnosis::{
    Fetched, Finding, Verdict, fetch,
    mtls::{MtlsModes, STRICT_MODE_ADVICE},
};

/// Maximum number of services that a finding names.
const MAX_NAMED_SERVICES: usize = 5;

/// The services whose pods accept connections without mTLS.
#[derive(Debug, Default)]
pub(super) struct OpenServices {
    /// Services with at least one pod that has no transparent proxy.
    pub(super) not_transparent: Vec<String>,
    /// Services with pods that are in permissive mode.
    pub(super) permissive: Vec<String>,
}

impl OpenServices {
    /// Reads the services that the token may see. A failed request counts as no services, because
    /// other checks report unresponsive servers.
    pub(super) async fn read(client: &Client) -> Self {
        let pods =
            format!("ServiceKind == \"connect-proxy\" and \"{META_POD_UID}\" in ServiceMeta");
        // Only a pod's first proxy shows whether the pod is transparent.
        let direct = format!(
            "{pods} and ServicePort == {POD_PROXY_PORT} and ServiceProxy.Mode != \"transparent\""
        );
        let (mut permissive, not_transparent, modes) = tokio::join!(
            proxied_services(client, &pods),
            proxied_services(client, &direct),
            MtlsModes::read(client),
        );
        permissive.retain(|service| modes.is_permissive(service));
        Self { not_transparent, permissive }
    }

    /// Returns one warning for each kind of bypass.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let warning = |services: &[String], cause: &str, mend: &str| {
            let text = format!("traffic of {} can bypass the mesh: {cause}", list(services)?);
            Some(Finding::new(Verdict::Warning, "bypass", text, mend))
        };
        let direct = warning(
            &self.not_transparent,
            "pods without a transparent proxy use mTLS and intentions only for their upstreams",
            "set the chart value connectInject.transparentProxy.defaultEnabled=true and restart \
             the pods, unless a NetworkPolicy closes their ports",
        );
        let cause = "permissive mode accepts connections without mTLS or intentions";
        direct.into_iter().chain(warning(&self.permissive, cause, STRICT_MODE_ADVICE)).collect()
    }
}

/// Returns the services of the pod proxies that match `filter`. The servers return only names, so
/// the response does not grow with the number of pods.
async fn proxied_services(client: &Client, filter: &str) -> Vec<String> {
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

/// Joins the first few names. Returns `None` if there are none.
fn list(names: &[String]) -> Option<String> {
    match names.split_at_checked(MAX_NAMED_SERVICES) {
        Some((first, rest)) if !rest.is_empty() => {
            Some(format!("{} and {} more services", first.join(", "), rest.len()))
        }
        _ => (!names.is_empty()).then(|| names.join(", ")),
    }
}
