//! Finds the services whose pods accept connections without mTLS because of permissive mode.

use lictor_api::{
    client::Client,
    types::config_entry::{PROXY_DEFAULTS, SERVICE_DEFAULTS},
};
use serde::Deserialize;

use super::fetch;

/// The suggested fix for a service in permissive mode.
pub(crate) const STRICT_MODE_ADVICE: &str =
    "set mutualTLSMode: strict in the ServiceDefaults once all callers have a sidecar";

/// The `MutualTLSMode` settings of all config entries that the token may read.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct MtlsModes {
    service_defaults: Vec<ModeEntry>,
    proxy_defaults: Vec<ModeEntry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ModeEntry {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "MutualTLSMode")]
    mode: String,
}

impl MtlsModes {
    /// Reads the settings. A failed request counts as no setting, because other checks report
    /// unresponsive servers.
    pub(crate) async fn read(client: &Client) -> Self {
        let path = |kind: &str| format!("/v1/config/{kind}");
        let (services, proxies) = (path(SERVICE_DEFAULTS), path(PROXY_DEFAULTS));
        let (services, proxies) = tokio::join!(
            fetch::<Vec<ModeEntry>>(client, &services, &[("stale", "")], ""),
            fetch::<Vec<ModeEntry>>(client, &proxies, &[("stale", "")], ""),
        );
        let mut service_defaults = services.unwrap_or_default();
        service_defaults.retain(|entry| !entry.mode.is_empty());
        Self { service_defaults, proxy_defaults: proxies.unwrap_or_default() }
    }

    /// Returns whether a service is permissive. `service-defaults` overrides `proxy-defaults`.
    pub(crate) fn is_permissive(&self, service: &str) -> bool {
        let own = self.service_defaults.iter().filter(|it| it.name.eq_ignore_ascii_case(service));
        let deciding = own.chain(&self.proxy_defaults).find(|entry| !entry.mode.is_empty());
        deciding.is_some_and(|entry| entry.mode == "permissive")
    }
}
