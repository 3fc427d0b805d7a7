//! Computes the resources for one peer from the state, and selects those that have changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use lictor_api::{
    contract::{META_POD_UID, META_SERVER_NAMES},
    types::{
        catalog::{Locality, ServiceKind, VIRTUAL_ADDRESS},
        config_entry::EXPORTED_SERVICES,
        peering::MAX_PEER_MESSAGE_BYTES,
    },
};
use lictor_core::state::{
    Instance, State, Topic, WatchSet, catalog::fold, peering::imports::OVERALL_CHECK,
};
use lictor_mesh::gateway::exported_to;
use prost::Message as _;
use uuid::Uuid;

use crate::wire::{self, ResourceKind, Update};

/// Leaves room for the envelope.
const MAX_RESOURCE_BYTES: usize = MAX_PEER_MESSAGE_BYTES - (16 << 10);

/// What one stream has sent.
#[derive(Default)]
pub(crate) struct Exporter {
    sent: BTreeMap<(ResourceKind, String), Version>,
    /// These services are exported without instances, because they exceed the message size.
    pub(crate) oversized: BTreeSet<String>,
}

#[derive(Clone, Copy)]
struct Version {
    /// The index of the resource's topic, which avoids encoding an unchanged service.
    index: Option<u64>,
    hash: u64,
}

/// The inputs of one round of updates.
pub(crate) struct Round<'a> {
    pub(crate) state: &'a State,
    pub(crate) peer: &'a str,
    pub(crate) subscribed: &'a BTreeSet<ResourceKind>,
    pub(crate) server_addresses: Vec<String>,
}

impl Exporter {
    pub(crate) fn has_sent(&self, id: &str) -> bool {
        ResourceKind::ALL.iter().any(|kind| self.sent.contains_key(&(*kind, id.to_owned())))
    }

    /// Returns the changed resources, and adds their inputs to `topics`.
    pub(crate) fn updates(&mut self, round: Round<'_>, topics: &mut WatchSet) -> Vec<Update> {
        let Round { state, peer, subscribed, server_addresses } = round;
        topics.add(Topic::Roots);
        topics.add(Topic::ConfigKind(EXPORTED_SERVICES.into()));
        // A wildcard depends on the names of all services.
        topics.add(Topic::Services);
        let names = exported_to(state, peer);
        let mut previous = std::mem::take(&mut self.sent);
        let mut updates = Vec::new();
        let mut offer =
            |kind, id: &str, index: Option<u64>, encode: &mut dyn FnMut() -> Vec<u8>| {
                if !subscribed.contains(&kind) {
                    return;
                }
                let key = (kind, id.to_owned());
                let old = previous.remove(&key);
                let version = old.filter(|old| index.is_some() && old.index == index);
                let version = version.unwrap_or_else(|| {
                    let (value, mut hasher) = (encode(), DefaultHasher::new());
                    value.hash(&mut hasher);
                    if old.is_none_or(|old| old.hash != hasher.finish()) {
                        updates.push(Update::new(kind, id, value));
                    }
                    Version { index, hash: hasher.finish() }
                });
                self.sent.insert(key, version);
            };
        if let Some(ca) = &state.ca {
            let pems = ca.roots.iter().map(|root| root.root_cert.clone()).collect();
            let bundle = wire::TrustBundle { trust_domain: ca.trust_domain(), pems };
            let kind = ResourceKind::Roots;
            offer(kind, kind.id(), None, &mut || bundle.encode_to_vec());
        }
        let listed = names.iter().map(|name| (*name).to_owned()).collect();
        for (kind, items) in
            [(ResourceKind::ServerAddresses, server_addresses), (ResourceKind::Names, listed)]
        {
            let list = wire::Strings { items };
            offer(kind, kind.id(), None, &mut || list.encode_to_vec());
        }
        self.oversized.retain(|name| names.contains(&name.as_str()));
        for name in names {
            let topic = Topic::Service(fold(&name.into()));
            offer(ResourceKind::Service, name, Some(state.topic_index(&topic)), &mut || {
                let instances = state.catalog.service_instances(name);
                let typical = instances.filter(|it| it.service.kind == ServiceKind::Typical);
                encode_instances(name, typical.map(describe), &mut self.oversized)
            });
            topics.add(topic);
        }
        updates
    }
}

fn encode_instances(
    name: &str,
    rows: impl Iterator<Item = wire::Instance>,
    oversized: &mut BTreeSet<String>,
) -> Vec<u8> {
    let rows = rows.map(|row| row.encode_to_vec().into()).collect();
    let value = wire::Instances { rows }.encode_to_vec();
    if value.len() > MAX_RESOURCE_BYTES {
        // Outdated instances would keep their last health.
        oversized.insert(name.to_owned());
        return Vec::new();
    }
    oversized.remove(name);
    value
}

fn describe(instance: Instance<'_>) -> wire::Instance {
    let Instance { node, service, .. } = instance;
    let locality = |it: &Option<Box<Locality>>| {
        it.as_ref().map(|it| wire::Locality { region: it.region.clone(), zone: it.zone.clone() })
    };
    let without = |meta: &BTreeMap<String, String>, key: &str| {
        meta.iter().filter(|it| it.0 != key).map(|(k, v)| (k.clone(), v.clone())).collect()
    };
    let weight = |value: u32| i32::try_from(value).unwrap_or(i32::MAX);
    let tagged = service.tagged_addresses.iter().filter(|(tag, _)| *tag != VIRTUAL_ADDRESS);
    let tagged = tagged.map(|(tag, it)| {
        (tag.clone(), wire::Address { address: it.address.clone(), port: it.port.into() })
    });
    // The names and outputs of checks stay private.
    let check = instance.checks().next().map(|_| wire::Check {
        node: node.name.to_string(),
        id: format!("{}:{OVERALL_CHECK}", service.id),
        name: OVERALL_CHECK.to_owned(),
        status: instance.status.as_str().to_owned(),
        service_id: service.id.to_string(),
        service_name: service.service.to_string(),
    });
    wire::Instance {
        node: Some(wire::Node {
            // COMPAT: Consul rejects any other ID.
            id: Uuid::parse_str(&node.id).map(|id| id.to_string()).unwrap_or_default(),
            name: node.name.to_string(),
            address: node.address.clone(),
            datacenter: node.datacenter.clone(),
            tagged_addresses: node.tagged_addresses.clone(),
            meta: without(&node.meta, META_SERVER_NAMES),
            locality: locality(&node.locality),
        }),
        service: Some(wire::Service {
            id: service.id.to_string(),
            name: service.service.to_string(),
            tags: service.tags.clone(),
            address: service.address.clone(),
            meta: without(&service.meta, META_POD_UID),
            port: service.port.into(),
            weights: Some(wire::Weights {
                passing: weight(service.weights.passing),
                warning: weight(service.weights.warning),
            }),
            tagged_addresses: tagged.collect(),
            locality: locality(&service.locality),
            ..wire::Service::default()
        }),
        checks: Vec::from_iter(check),
    }
}
