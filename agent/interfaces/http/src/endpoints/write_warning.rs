//! The warning that follows a successful write of a config entry or an intention.

use std::time::{Duration, Instant};

use lictor_api::types::config_entry::{ConfigEntry, unapplied::WARNING_HEADER};
use lictor_mesh::{gateway_names::omitted_hosts_warning, inspection::Inspection, validation};
use lictor_server::ca::gateway_names::reserved_names;
use tokio::task;

use crate::{Context, Response};

/// Time after which the entry is compared with no further instance or service name.
const MAX_INSPECTION_TIME: Duration = Duration::from_secs(2);

/// Warns about the unapplied settings and likely mistakes of a written `entry`, in the log and in a
/// response header. The body is unchanged, because clients parse it. `of_owner` concerns the
/// Kubernetes resource that manages the entry.
///
/// The write is already committed, so a failure here only omits the warning.
pub(super) async fn with_warning(
    cx: &Context,
    response: Response,
    entry: ConfigEntry,
    of_owner: Option<String>,
) -> Response {
    let Ok(viewer) = cx.viewer() else { return response };
    let state = cx.agent.store.snapshot();
    let (config, tls) = (cx.agent.config.load_full(), cx.agent.tls.clone());
    let (kind, name) = (entry.kind().to_owned(), entry.name().to_owned());
    let mut datacenters = cx.agent.forwarder.servers().datacenters();
    datacenters.push(config.datacenter.clone());
    let is_held = cx.agent.require_rebuilt(&state).is_err() && entry.operator().is_none();
    let inspected = task::spawn_blocking(move || {
        let started = Instant::now();
        let inspection = Inspection {
            state: &state,
            datacenter: &config.datacenter,
            remote: None,
            viewer: viewer.as_ref(),
            is_expired: &|| started.elapsed() >= MAX_INSPECTION_TIME,
        };
        let mut warnings = Vec::from_iter(of_owner);
        warnings.extend(validation::write_warning(inspection, &entry));
        warnings.extend(validation::unknown_datacenters(&entry, &datacenters));
        if let ConfigEntry::IngressGateway(gateway) = &entry {
            let reserved = reserved_names(&config, &tls, &state);
            warnings.extend(omitted_hosts_warning(gateway, &config.datacenter, &reserved));
        }
        if is_held {
            warnings.push(
                "proxies get this change only after the rebuild: run lictor doctor".to_owned(),
            );
        }
        (!warnings.is_empty()).then(|| warnings.join("; "))
    });
    let Ok(Some(warning)) = inspected.await else { return response };
    tracing::warn!(kind = kind.as_str(), name = name.as_str(), "{warning}");
    response.with_header(WARNING_HEADER, &warning)
}
