//! Finds the services whose pods accept connections without mTLS because of permissive mode.

use lictor_api::{
    client::Client,
    types::config_entry::{MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS},
};
use serde::Deserialize;

use super::fetch;

/// The fix that `lictor doctor` and `lictor explain` suggest for a service in permissive mTLS mode.
pub const STRICT_MTLS_ADVICE: &str =
    "set mutualTLSMode: strict in the ServiceDefaults once all callers have a sidecar";

/// The `MutualTLSMode` settings of the `service-defaults` and `proxy-defaults` config entries that
/// the user's ACL token may read.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct MtlsModeSettings {
    service_defaults: Vec<ConfigEntryMtlsMode>,
    proxy_defaults: Vec<ConfigEntryMtlsMode>,
    mesh_forbids_permissive: bool,
}

#[derive(Debug, Deserialize)]
struct MeshPermission {
    #[serde(rename = "AllowEnablingPermissiveMutualTLS", default)]
    allows_permissive: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ConfigEntryMtlsMode {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "MutualTLSMode")]
    mode: String,
}

impl MtlsModeSettings {
    /// Fetches the mTLS modes from the config entries. A failed request is treated as an empty
    /// list, because other diagnostic checks report unresponsive servers.
    pub async fn fetch(client: &Client) -> Self {
        let path = |kind: &str| format!("/v1/config/{kind}");
        let (services, proxies) = (path(SERVICE_DEFAULTS), path(PROXY_DEFAULTS));
        let mesh = path(MESH);
        let (mesh, services, proxies) = tokio::join!(
            Box::pin(fetch::<Vec<MeshPermission>>(client, &mesh, &[("stale", "")], "")),
            fetch::<Vec<ConfigEntryMtlsMode>>(client, &services, &[("stale", "")], ""),
            fetch::<Vec<ConfigEntryMtlsMode>>(client, &proxies, &[("stale", "")], ""),
        );
        let mut service_defaults = services.unwrap_or_default();
        service_defaults.retain(|entry| !entry.mode.is_empty());
        Self {
            service_defaults,
            proxy_defaults: proxies.unwrap_or_default(),
            mesh_forbids_permissive: mesh
                .is_ok_and(|all| !all.iter().any(|it| it.allows_permissive)),
        }
    }

    /// Returns whether `service` is in permissive mTLS mode. The mode in its `service-defaults`
    /// entry overrides the mode in `proxy-defaults`.
    pub fn is_permissive(&self, service: &str) -> bool {
        if self.mesh_forbids_permissive {
            return false;
        }
        let own = self.service_defaults.iter().filter(|it| it.name.eq_ignore_ascii_case(service));
        let deciding = own.chain(&self.proxy_defaults).find(|entry| !entry.mode.is_empty());
        deciding.is_some_and(|entry| entry.mode == "permissive")
    }
}
