//! Selects the addresses at which a peer calls an exported service: the mesh gateways, or else the
//! service's own proxies.
//!
//! INVARIANT: a gateway is exported as healthy only while the service has a healthy proxy. The peer
//! can therefore fail over without a failed call.

use std::collections::BTreeSet;

use lictor_api::{SpiffeId, go, spiffe::is_service_name, types::health::CheckStatus};
use lictor_core::state::{Instance, State, peering::imports::DialingData};

use super::{
    gateways,
    targets::{ExportTarget, ExportTargets},
};
use crate::{chain, routing::SubsetFilter, server_name::peer_server_name};

/// The metadata of an exported endpoint. A mesh gateway has `COUNT:HASH` of the healthy proxies
/// behind it, and any other endpoint has [`DIRECT`]. Consul sets neither.
pub const BACKENDS_META: &str = "lictor-backends";
pub(super) const DIRECT: &str = "direct";
/// Only aliases and the letter case of the registrations add identities.
const MAX_SPELLINGS: usize = 7;

pub struct MeshExport<'a> {
    pub dialing: DialingData,
    pub endpoints: Vec<ExportedEndpoint<'a>>,
    /// The value of [`BACKENDS_META`].
    pub backends: String,
}

pub struct ExportedEndpoint<'a> {
    pub instance: Instance<'a>,
    pub status: CheckStatus,
}

/// Describes how `peer` calls the exported `name`. Returns `None` if the service is not in the mesh.
pub fn mesh_export<'a>(
    state: &'a State,
    datacenter: &str,
    peer: &str,
    name: &str,
    targets: &'a ExportTargets,
) -> Option<MeshExport<'a>> {
    let (trust_domain, has_gateways) =
        (state.ca.as_ref()?.trust_domain(), gateways::are_registered(state));
    let serving = targets.serving(has_gateways);
    let direct = targets.direct.as_ref().or(serving.first())?;
    let service = Some(direct.service.as_str()).filter(|it| is_service_name(it))?;
    let spellings = state.catalog.connect_instances(service);
    let spellings = spellings.filter_map(|it| it.service.endpoint_identity());
    let linked = state.catalog.link(service).map(|it| it.name.as_str());
    let mut spellings = BTreeSet::from_iter(spellings.chain(linked));
    if spellings.is_empty() {
        spellings.insert(service);
    }
    let identity = |name| SpiffeId::service(&trust_domain, datacenter, name);
    // The peer must know the gateway's identity before the first router is written.
    let of_gateway = has_gateways.then(|| SpiffeId::mesh_gateway(&trust_domain, datacenter));
    let identities = spellings.into_iter().take(MAX_SPELLINGS).map(identity).chain(of_gateway);
    let dialing = DialingData {
        server_name: peer_server_name(name, peer, &trust_domain),
        spiffe_ids: identities.map(|it| it.to_string()).collect(),
        protocol: chain::protocol(&state.config_entries, service),
    };
    let proxies = Vec::from_iter(serving.iter().filter_map(|it| find_proxies(state, it)).flatten());
    if !has_gateways {
        return Some(MeshExport { dialing, endpoints: proxies, backends: DIRECT.to_owned() });
    }
    let healthy = proxies.iter().filter(|it| it.status != CheckStatus::Critical);
    let healthy = healthy.map(|it| (it.instance.address(), it.instance.service.port));
    let healthy = gateways::format_addresses(healthy);
    // A new hash makes the peer's proxies replace their pooled connections.
    let inputs = format!("{healthy:?} {}", targets.routed.is_some());
    let backends = format!("{}:{}", healthy.len(), go::hash(inputs.as_bytes()));
    let endpoints = gateways::all(state).map(|it| exported(it, !healthy.is_empty())).collect();
    Some(MeshExport { dialing, endpoints, backends })
}

/// Returns the sidecars and terminating gateways of a target, whatever their health.
fn find_proxies<'a>(
    state: &'a State,
    target: &'a ExportTarget,
) -> Option<Vec<ExportedEndpoint<'a>>> {
    let subset = SubsetFilter::compile(&target.subset).ok()?;
    let sidecars = state.catalog.connect_instances(&target.service).filter(|it| subset.matches(it));
    let mut proxies = Vec::from_iter(sidecars.map(|it| {
        let has_weight = it.status != CheckStatus::Warning || it.service.weights.warning > 0;
        // A Connect-native application rejects every other trust domain.
        exported(it, subset.is_healthy(&it) && has_weight && !it.service.connect.native)
    }));
    if let Some(link) = state.catalog.link(&target.service) {
        let has_instance =
            link.destination.is_some() || link.instances().any(|it| subset.includes_healthy(&it));
        proxies.extend(link.gateways().map(|it| exported(it, has_instance)));
    }
    Some(proxies)
}

fn exported(instance: Instance<'_>, is_usable: bool) -> ExportedEndpoint<'_> {
    let status = if is_usable { instance.status } else { CheckStatus::Critical };
    ExportedEndpoint { instance, status }
}
