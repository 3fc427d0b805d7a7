//! Decodes and validates one instance of a peer.

use bytes::Bytes;
use lictor_api::{
    ServiceName,
    contract::{META_POD_UID, SIDECAR_PROXY_SUFFIX},
    ip,
    names::prefix,
    types::{
        catalog::{
            Locality, Node, NodeService, ServiceAddress, ServiceKind, VIRTUAL_ADDRESS, Weights,
        },
        health::CheckStatus,
    },
};
use lictor_core::state::peering::imports::{DialingData, ImportedInstance};
use prost::Message as _;

use super::check_name;
use crate::{token::is_dns_name, wire};

const MAX_ROW_BYTES: usize = 128 << 10;
/// Approximate memory use of an instance, and of each of its tags and pairs, without their text.
const INSTANCE_BYTES: usize = 2048;
const ITEM_BYTES: usize = 64;
const MAX_ADDRESS_BYTES: usize = 255;
const MAX_SPIFFE_IDS: usize = 64;
const MAX_SPIFFE_ID_BYTES: usize = 2048;

pub(super) struct Decoded {
    pub(super) instance: ImportedInstance,
    pub(super) dialing: Option<DialingData>,
    pub(super) size: u64,
}

/// Returns `None` for a kind of instance that cannot be imported.
pub(super) fn decode(name: &ServiceName, row: Bytes) -> Result<Option<Decoded>, String> {
    let bytes = row.len();
    if bytes > MAX_ROW_BYTES {
        return Err(format!("an instance exceeds {MAX_ROW_BYTES} bytes"));
    }
    let row = wire::Instance::decode(row).map_err(|error| error.to_string())?;
    let (Some(node), Some(mut service)) = (row.node, row.service) else {
        return Err("an instance lacks its node or its service".to_owned());
    };
    if !service.name.eq_ignore_ascii_case(name) {
        return Err(format!("an instance belongs to the service {:?}", prefix(&service.name, 64)));
    }
    let items = node.meta.len()
        + node.tagged_addresses.len()
        + service.meta.len()
        + service.tagged_addresses.len()
        // Each check has a copy of the tags.
        + 2 * service.tags.len();
    let destination = name.strip_suffix(SIDECAR_PROXY_SUFFIX).filter(|it| !it.is_empty());
    let dialing = service.connect.take().and_then(|it| it.dialing);
    let (service, dialing) = match (service.kind.as_str(), destination) {
        ("" | "typical", _) => (convert_service(service)?, None),
        ("connect-proxy", Some(destination)) => {
            let mut proxy = convert_service(service)?;
            proxy.kind = ServiceKind::ConnectProxy;
            destination.clone_into(&mut proxy.proxy.destination_service_name);
            (proxy, dialing.map(convert_dialing).transpose()?)
        }
        _ => return Ok(None),
    };
    let status = row.checks.iter().map(|check| match check.status.as_str() {
        "passing" => CheckStatus::Passing,
        "warning" => CheckStatus::Warning,
        _ => CheckStatus::Critical,
    });
    let instance = ImportedInstance { node: convert_node(node)?, service, status: status.max() };
    let size = (INSTANCE_BYTES + bytes + items * ITEM_BYTES) as u64;
    Ok(Some(Decoded { instance, dialing, size }))
}

fn convert_node(node: wire::Node) -> Result<Node, String> {
    check_name("node name", &node.name)?;
    let tagged = node.tagged_addresses.into_iter();
    let tagged = tagged.map(|(tag, it)| Ok::<_, String>((tag, convert_address(it)?)));
    Ok(Node {
        id: node.id,
        name: node.name.as_str().into(),
        address: convert_address(node.address)?,
        datacenter: node.datacenter,
        tagged_addresses: tagged.collect::<Result<_, _>>()?,
        meta: node.meta,
        locality: convert_locality(node.locality),
        ..Node::default()
    })
}

fn convert_service(mut service: wire::Service) -> Result<NodeService, String> {
    check_name("service ID", &service.id)?;
    // These values have a meaning only in the peer.
    service.meta.remove(META_POD_UID);
    service.tagged_addresses.remove(VIRTUAL_ADDRESS);
    let tagged = service.tagged_addresses.into_iter().map(|(tag, it)| {
        let (address, port) = (convert_address(it.address)?, convert_port(it.port)?);
        Ok::<_, String>((tag, ServiceAddress { address, port }))
    });
    let weight = |value: i32, min| value.clamp(min, u16::MAX.into()).unsigned_abs();
    let weights = service.weights.map_or_else(Weights::default, |it| Weights {
        passing: weight(it.passing, 1),
        warning: weight(it.warning, 0),
    });
    Ok(NodeService {
        id: service.id.as_str().into(),
        service: service.name.as_str().into(),
        tags: service.tags,
        address: convert_address(service.address)?,
        tagged_addresses: tagged.collect::<Result<_, _>>()?,
        meta: service.meta,
        port: convert_port(service.port)?,
        weights,
        locality: convert_locality(service.locality),
        ..NodeService::default()
    })
}

fn convert_dialing(dialing: wire::Dialing) -> Result<DialingData, String> {
    let server_name = dialing.server_names.into_iter().next().unwrap_or_default();
    if !is_dns_name(&server_name) {
        return Err(format!("{:?} is not a TLS server name", prefix(&server_name, 256)));
    }
    let ids = &dialing.spiffe_ids;
    if ids.len() > MAX_SPIFFE_IDS || ids.iter().any(|id| id.len() > MAX_SPIFFE_ID_BYTES) {
        return Err("an endpoint has too many SPIFFE IDs, or one that is too long".to_owned());
    }
    let protocol = match dialing.protocol.as_str() {
        "http" | "http2" | "grpc" => dialing.protocol,
        _ => "tcp".to_owned(),
    };
    Ok(DialingData { server_name, spiffe_ids: dialing.spiffe_ids, protocol })
}

fn convert_address(mut address: String) -> Result<String, String> {
    if address.len() > MAX_ADDRESS_BYTES || !address.bytes().all(|it| it.is_ascii_graphic()) {
        return Err(format!("{:?} is not an address", prefix(&address, 64)));
    }
    ip::normalize(&mut address);
    Ok(address)
}

fn convert_port(port: i32) -> Result<u16, String> {
    u16::try_from(port).map_err(|_| format!("{port} is not a port"))
}

fn convert_locality(locality: Option<wire::Locality>) -> Option<Box<Locality>> {
    locality.map(|it| Box::new(Locality { region: it.region, zone: it.zone }))
}
