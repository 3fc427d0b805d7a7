//! Collects the [`SecurityRecords`] of a state.

use lictor_api::{
    contract::{META_K8S_CLUSTER, META_POD_UID},
    names::{ANY, fold},
    pod::PodId,
    types::{
        catalog::ServiceKind,
        config_entry::{
            ConfigEntry, JWT_PROVIDER, MESH, PROXY_DEFAULTS, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
        },
        security_records::{Origin, SecurityRecords},
    },
};
use lictor_core::state::State;

/// Intentions come last, because they need protocols and providers.
const SAVED_KINDS: [&str; 5] =
    [PROXY_DEFAULTS, MESH, SERVICE_DEFAULTS, JWT_PROVIDER, SERVICE_INTENTIONS];

/// With `cluster`, the running pods of other clusters are omitted.
pub fn collect(state: &State, datacenter: &str, cluster: Option<&str>) -> SecurityRecords {
    let mut records = SecurityRecords::default();
    for (service, pods) in state.catalog.revoked() {
        // The pods of other datacenters return through replication.
        let row = |pod| state.holders.rows().get(&(pod, Some(service.clone())));
        for pod in pods.keys().filter(|it| row(**it).is_none_or(|row| row.confirmed_at > 0)) {
            records.pods.entry(service.as_str().to_owned()).or_default().0.insert(*pod);
        }
    }
    for service in state.catalog.instances().map(|it| it.service) {
        if service.aliased_identity().is_some() {
            continue;
        }
        let meta = |key| service.meta.get(key).map(String::as_str);
        let Some(pod) = meta(META_POD_UID).and_then(PodId::of_uid) else { continue };
        let name = match service.kind {
            ServiceKind::ConnectProxy => fold(&service.proxy.destination_service_name),
            _ => fold(&service.service),
        };
        if cluster.is_none() || cluster == meta(META_K8S_CLUSTER) {
            records.pods.entry(name.into_owned()).or_default().0.insert(pod);
            if service.kind == ServiceKind::MeshGateway {
                records.pods.entry(ANY.to_owned()).or_default().0.insert(pod);
            }
        }
    }
    if state.replication.followed_datacenter().is_none() {
        records.remote_entries = operator_entries(state, |of| of != datacenter).collect();
        records.version = records.remote_entries.first().map(|_| state.entries_version());
    }
    records
}

pub fn origin(state: &State, has_created_ca: bool) -> Option<Origin> {
    let ca = state.ca.as_ref()?;
    Some(Origin {
        trust_domain: ca.cluster_id.clone(),
        roots: ca.roots.iter().map(|it| it.id.clone()).collect(),
        has_whole_history: has_created_ca && state.restored_at() == 0,
    })
}

/// Returns a hash of the restricting entries that the operators of `datacenter` have written.
pub fn digest(state: &State, datacenter: &str) -> u64 {
    operator_entries(state, |of| of == datacenter).fold(0, |hash, entry| {
        lictor_rules::stable_hash(serde_json::json!(entry).to_string().as_bytes(), hash)
    })
}

/// Returns whether an operator of `datacenter` has written a restricting entry.
pub fn has_entries_of(state: &State, datacenter: &str) -> bool {
    operator_entries(state, |of| of == datacenter).next().is_some()
}

/// Returns the entries as the operators of the selected datacenters have written them.
fn operator_entries(
    state: &State,
    is_selected: impl Fn(&str) -> bool,
) -> impl Iterator<Item = ConfigEntry> {
    let entries = SAVED_KINDS.iter().flat_map(|kind| state.config_entries.list(kind));
    entries.filter(move |it| it.operator().is_some_and(|(of, _)| is_selected(of))).map(|entry| {
        let mut entry = entry.to_written_form();
        entry.set_indexes(0, 0);
        entry
    })
}
