//! Validates a peer's resources, and converts them to changes of its imports. This module does no
//! I/O.

mod instance;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use lictor_api::{
    ServiceName,
    limits::MAX_CATALOG_NAME_BYTES,
    names::prefix,
    types::catalog::{Node, NodeService},
};
use lictor_core::{
    fsm::peering::{ImportChange, admit_roots},
    state::{
        State,
        catalog::fold,
        peering::{
            StoredPeering,
            imports::{ImportedInstance, Imports, Resource, ResourceChange},
        },
    },
};
use prost::{Message, encoding};

use crate::{
    token,
    wire::{self, ResourceKind, Update},
};

/// Maximum number of exported services, and of instances per service.
const MAX_ITEMS: usize = 20_000;
const MAX_NAMES_BYTES: usize = 2 << 20;
/// Maximum approximate memory use of one peer's instances.
const MAX_PEER_BYTES: u64 = 256 << 20;
/// Approximate size above which the changes of a service are split, to bound a log entry.
pub(crate) const MAX_CHANGE_BYTES: u64 = 1 << 20;

/// The result of one [`Update`].
#[derive(Debug, Default)]
pub struct Imported {
    /// Each change has its approximate size in bytes.
    pub changes: Vec<(ImportChange, u64)>,
    /// The reason if the resource is rejected. A rejected service loses its instances.
    pub error: Option<String>,
}

/// Compares `update` with the stored imports of `peering`.
pub fn import(
    state: &State,
    peering: &StoredPeering,
    kind: ResourceKind,
    update: &Update,
) -> Imported {
    let none = Imports::default();
    let imports = state.peerings.imports(&peering.name).unwrap_or(&none);
    let value = update.value().ok_or_else(|| "the update has no resource".to_owned());
    let size = value.as_ref().map_or(0, |it| it.len() as u64);
    let change = match kind {
        ResourceKind::Roots => value.and_then(|it| import_roots(state, peering, it)),
        ResourceKind::ServerAddresses => value.and_then(|it| import_addresses(peering, it)),
        ResourceKind::Names => value.and_then(|it| import_names(imports, it)),
        ResourceKind::Service => {
            if let Err(error) = check_name("service name", &update.id) {
                return Imported { changes: Vec::new(), error: Some(error) };
            }
            let name = ServiceName::from(update.id.as_str());
            let decoded = value.and_then(|it| decode_service(imports, &name, it));
            let error = decoded.as_ref().err().cloned();
            let (resource, instances) = decoded.unwrap_or_default();
            return Imported { changes: compare(imports, &name, &resource, instances), error };
        }
    };
    match change {
        Ok(change) => {
            Imported { changes: Vec::from_iter(change.map(|it| (it, size))), error: None }
        }
        Err(error) => Imported { changes: Vec::new(), error: Some(error) },
    }
}

fn check_name(field: &str, name: &str) -> Result<(), String> {
    let is_valid = (1..=MAX_CATALOG_NAME_BYTES).contains(&name.len());
    match is_valid && !name.contains(char::is_control) {
        true => Ok(()),
        false => Err(format!("{:?} is not a valid {field}", prefix(name, 64))),
    }
}

/// Counts the fields first, because an empty item of two bytes is far larger once decoded.
fn decode_list<M: Message + Default>(value: &Bytes) -> Result<M, String> {
    let malformed = |error: prost::DecodeError| error.to_string();
    let mut rest = &value[..];
    for _ in 0..=MAX_ITEMS {
        if rest.is_empty() {
            return M::decode(value.clone()).map_err(malformed);
        }
        let (tag, wire_type) = encoding::decode_key(&mut rest).map_err(malformed)?;
        encoding::skip_field(wire_type, tag, &mut rest, <_>::default()).map_err(malformed)?;
    }
    Err(format!("it has more than {MAX_ITEMS} items"))
}

fn import_roots(
    state: &State,
    peering: &StoredPeering,
    value: &Bytes,
) -> Result<Option<ImportChange>, String> {
    let bundle: wire::TrustBundle = decode_list(value)?;
    let roots = token::validate_roots(&bundle.trust_domain, bundle.pems)?;
    let roots = admit_roots(state, &peering.name, roots).map_err(|it| it.to_string())?;
    Ok((roots != peering.roots).then_some(ImportChange::Roots(roots)))
}

fn import_addresses(
    peering: &StoredPeering,
    value: &Bytes,
) -> Result<Option<ImportChange>, String> {
    let wire::Strings { items } = decode_list(value)?;
    token::check_addresses(&items)?;
    let is_new = peering.acceptor.as_ref().is_some_and(|it| it.addresses != items);
    Ok((is_new && !items.is_empty()).then_some(ImportChange::ServerAddresses(items)))
}

fn import_names(imports: &Imports, value: &Bytes) -> Result<Option<ImportChange>, String> {
    if value.len() > MAX_NAMES_BYTES {
        return Err(format!("it exceeds {MAX_NAMES_BYTES} bytes"));
    }
    let wire::Strings { items } = decode_list(value)?;
    // One invalid name must not keep the services whose export has ended.
    let names = BTreeSet::from_iter(items.into_iter().filter(|it| check_name("name", it).is_ok()));
    let is_new = *imports.names != names || !imports.unlisted_resources(&names).is_empty();
    Ok(is_new.then_some(ImportChange::Names(names)))
}

/// Each instance has its approximate memory use.
type SizedInstances = Vec<(ImportedInstance, u64)>;

fn decode_service(
    imports: &Imports,
    name: &ServiceName,
    value: &Bytes,
) -> Result<(Resource, SizedInstances), String> {
    let others = imports.size() - imports.resource(name).map_or(0, |old| old.size);
    let (mut resource, mut instances) = (Resource::default(), BTreeMap::new());
    for row in decode_list::<wire::Instances>(value)?.rows {
        let Some(decoded) = instance::decode(name, row)? else { continue };
        resource.size += decoded.size;
        if others + resource.size > MAX_PEER_BYTES {
            return Err(format!("the peer's instances exceed {} MiB", MAX_PEER_BYTES >> 20));
        }
        resource.dialing = resource.dialing.or(decoded.dialing);
        let key = (fold(&decoded.instance.node.name), decoded.instance.service.id.clone());
        instances.insert(key, (decoded.instance, decoded.size));
    }
    Ok((resource, instances.into_values().collect()))
}

/// Returns the changes that replace the stored instances of the service `name`.
fn compare(
    imports: &Imports,
    name: &ServiceName,
    resource: &Resource,
    instances: SizedInstances,
) -> Vec<(ImportChange, u64)> {
    let stored = imports.catalog.service_instances(name);
    let mut stored =
        BTreeMap::from_iter(stored.map(|it| ((fold(&it.node.name), it.service.id.clone()), it)));
    let empty = ResourceChange { name: name.clone(), resource: resource.clone(), ..<_>::default() };
    let (mut changes, mut change, mut bytes) = (Vec::new(), empty.clone(), 0);
    let mut add_bytes = |change: &mut ResourceChange, size: u64| {
        bytes += size;
        if bytes >= MAX_CHANGE_BYTES {
            let full = std::mem::replace(change, empty.clone());
            changes.push((ImportChange::Resource(full), std::mem::take(&mut bytes)));
        }
    };
    for (new, size) in instances {
        let old = stored.remove(&(fold(&new.node.name), new.service.id.clone()));
        let is_same = old.is_some_and(|old| {
            old.checks().next().map(|check| check.status) == new.status
                && is_same_node(old.node, &new.node)
                && is_same_service(old.service, &new.service)
        });
        if !is_same {
            change.updated.push(new);
            add_bytes(&mut change, size);
        }
    }
    for old in stored.into_values() {
        change.removed.push((old.node.name.clone(), old.service.id.clone()));
        add_bytes(&mut change, (old.node.name.len() + old.service.id.len()) as u64);
    }
    if change != empty || imports.resource(name).cloned().unwrap_or_default() != *resource {
        changes.push((ImportChange::Resource(change), bytes));
    }
    changes
}

fn is_same_node(stored: &Node, new: &Node) -> bool {
    Node { peer_name: String::new(), create_index: 0, modify_index: 0, ..stored.clone() } == *new
}

fn is_same_service(stored: &NodeService, new: &NodeService) -> bool {
    let peer_name = String::new();
    NodeService { peer_name, create_index: 0, modify_index: 0, ..stored.clone() } == *new
}
