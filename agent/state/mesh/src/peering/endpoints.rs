//! Selects the addresses at which a peer calls an exported service: the mesh gateways, or else the
//! service's own proxies.
//!
//! INVARIANT: a gateway is exported as healthy only while the service has a healthy proxy. The peer
//! can therefore fail over without a failed call.

use std::collections::BTreeSet;

use lictor_api::{SpiffeId, go, spiffe::is_service_name, types::health::CheckStatus};
use lictor_core::state::{
    Instance, State,
    catalog::links::{ALL_SERVICES, Link},
    peering::imports::DialingData,
};

use super::ExportTarget;
use crate::{chain, routing::SubsetFilter, server_name::peer_server_name};

/// The metadata of an exported endpoint. A mesh gateway has `COUNT:HASH` of the healthy proxies
/// behind it, and any other endpoint has [`DIRECT`]. Consul sets neither.
pub const BACKENDS_META: &str = "lictor-backends";
pub(super) const DIRECT: &str = "direct";
/// An importer rejects a longer list. Only the letter case of the registrations adds identities.
const MAX_IDENTITIES: usize = 64;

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
    target: &'a ExportTarget,
) -> Option<MeshExport<'a>> {
    let trust_domain = state.ca.as_ref()?.trust_domain();
    let service = Some(target.service.as_str()).filter(|it| is_service_name(it))?;
    let (link, proxies) = (state.catalog.link(service), find_proxies(state, target)?);
    let spellings = proxies.iter().filter_map(|it| it.instance.service.mesh_destination());
    let mut spellings = BTreeSet::from_iter(spellings.chain(link.map(|it| it.name.as_str())));
    if spellings.is_empty() {
        spellings.insert(service);
    }
    let identity = |name| SpiffeId::service(&trust_domain, datacenter, name).to_string();
    let dialing = DialingData {
        server_name: peer_server_name(name, peer, &trust_domain),
        spiffe_ids: spellings.into_iter().take(MAX_IDENTITIES).map(identity).collect(),
        protocol: chain::protocol(&state.config_entries, service),
    };
    let mut gateways =
        state.catalog.link(ALL_SERVICES).into_iter().flat_map(Link::gateways).peekable();
    if gateways.peek().is_none() {
        return Some(MeshExport { dialing, endpoints: proxies, backends: DIRECT.to_owned() });
    }
    let healthy = Vec::from_iter(proxies.iter().filter(|it| it.status != CheckStatus::Critical));
    let sockets =
        healthy.iter().map(|it| format!("{} {},", it.instance.address(), it.instance.service.port));
    let backends = format!("{}:{}", healthy.len(), go::hash(String::from_iter(sockets).as_bytes()));
    let endpoints = gateways.map(|it| exported(it, !healthy.is_empty())).collect();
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
